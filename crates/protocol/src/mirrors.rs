//! The values in the requests and in the metadata record of mirrors. The code 0 stands for none.

use std::collections::BTreeMap;
use std::time::Duration;

use dohle_model::{LeaderEpoch, Offset, PartitionIndex, TopicId};

use crate::ErrorCode;

/// The reason in SyncMirror for a group that keeps offsets which it has committed here, beyond those of the source.
pub const AHEAD_OF_SOURCE: ErrorCode = ErrorCode::OffsetOutOfRange;
/// How long a source may be silent. After that, its last end offset says nothing about the lag.
pub const CONTACT_AGE_MAX: Duration = Duration::from_secs(30);
/// Stands for an offset in CheckMirror that the source has not reported.
pub const UNKNOWN_OFFSET: i64 = -2;

/// Whether Kafka Streams deletes the records of a topic as soon as it has processed them. Other topics may have such a
/// name, so it also needs the `segment.bytes` that Kafka Streams sets.
#[must_use]
pub fn is_repartition_topic(name: &str, segment_bytes: i32) -> bool {
    const SEGMENT_BYTES: i32 = 50 << 20;

    let is_of_foreign_key_join = || {
        let name = name.to_ascii_lowercase();
        name.contains("-subscription-registration-") || name.contains("-subscription-response-")
    };

    segment_bytes == SEGMENT_BYTES
        && (name.ends_with("-repartition")
            || (name.ends_with("-topic") && is_of_foreign_key_join()))
}

/// A mirror has removed the last records of a partition, and other records may get their offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Truncation {
    /// The new end.
    pub end: Offset,
    /// When it happened, in milliseconds since 1970.
    pub at_ms: i64,
    /// The epoch of the leader that has truncated its log. It is -1 if release 0.3.0 or an earlier one has noted that.
    pub leader_epoch: LeaderEpoch,
}

impl Truncation {
    /// The offset from which a partition has lost the records that it had at a time, if it has lost any.
    #[must_use]
    pub fn end_since(truncations: &[Self], at_ms: i64) -> Option<Offset> {
        truncations
            .iter()
            .filter(|truncation| truncation.at_ms >= at_ms)
            .map(|truncation| truncation.end)
            .min()
    }
}

/// The truncations of each partition that has any.
pub type Truncations = BTreeMap<(TopicId, PartitionIndex), Vec<Truncation>>;

macro_rules! codes {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $code:literal, $text:literal;)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $name {
            $($(#[$variant_doc])* $variant = $code,)*
        }

        impl $name {
            /// The value with this code. `None` for 0, and for the code of a later release.
            #[must_use]
            pub fn from_code(code: i8) -> Option<Self> {
                [$(Self::$variant),*].into_iter().find(|known| known.code() == code)
            }

            /// The number in requests and records.
            #[must_use]
            pub fn code(self) -> i8 {
                self as i8
            }

            /// The word in outputs and metrics.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $text,)*
                }
            }
        }
    };
}

codes! {
    /// The state of a mirror, or of one of its topics.
    MirrorState {
        /// The mirror or topic follows the source.
        Mirroring = 1, "mirroring";
        /// The mirror or topic is read-only, and nothing is copied.
        Paused = 2, "paused";
        /// The leaders abort open transactions and reset the producers. Only a topic has this state.
        Stopping = 3, "stopping";
        /// Nothing is copied any more, and producers are admitted.
        Stopped = 4, "stopped";
    }
}

impl MirrorState {
    /// Whether no stop has begun.
    #[must_use]
    pub fn follows_source(self) -> bool {
        matches!(self, Self::Mirroring | Self::Paused)
    }
}

codes! {
    /// What AlterMirror does.
    MirrorOperation {
        /// Creates a mirror.
        Create = 1, "create";
        /// Sets or removes settings.
        Alter = 2, "alter";
        /// Pauses a mirror or some topics.
        Pause = 3, "pause";
        /// Ends a pause, and lets failed partitions try again with their records.
        Resume = 4, "resume";
        /// Lets failed partitions give up the records that stand in their way.
        Recover = 5, "recover";
        /// Stops without asking the source.
        ForceStop = 6, "stop";
        /// Deletes a mirror whose topics are all stopped or deleted.
        Delete = 7, "delete";
        /// Makes existing topics follow the cluster that has once mirrored them.
        Reverse = 8, "reverse";
        /// Lets topics of a source refuse producers.
        MakeReadOnly = 9, "read-only";
        /// Admits producers to such topics again.
        MakeWritable = 10, "writable";
    }
}

codes! {
    /// How much a finding about a mirror matters.
    MirrorSeverity {
        /// Nothing has to be done.
        Note = 1, "note";
        /// Something is left out, or needs attention before a cut-over.
        Warning = 2, "warning";
        /// Something cannot be copied.
        Error = 3, "error";
    }
}

codes! {
    /// Why a mirror partition has failed. It keeps its records.
    MirrorFailureCause {
        /// The source has lost records that the mirror has. A recovery truncates to the recovery offset.
        Diverged = 1, "diverged";
        /// The source has deleted records before they were copied. A recovery continues at the recovery offset.
        Overtaken = 2, "overtaken";
        /// The source may have removed tombstones or markers before they were copied. A recovery copies the partition
        /// again.
        Compacted = 3, "compacted";
        /// The next messages have format 0 or 1. A recovery restarts after them.
        OldFormat = 4, "old-format";
        /// The source has other records under the same offsets and leader epochs, or is about to write some.
        Replaced = 5, "replaced";
        /// The source no longer has the topic. This cause is not stored, and ends if the topic returns.
        TopicDeleted = 6, "topic-deleted";
        /// The next batch of the source is damaged. A recovery continues after it.
        Damaged = 7, "damaged";
    }
}

impl MirrorFailureCause {
    /// Whether [`MirrorOperation::Recover`] applies.
    #[must_use]
    pub fn is_recoverable(self) -> bool {
        !matches!(self, Self::Replaced | Self::TopicDeleted)
    }

    /// Whether a recovery keeps all records, and passes over the offsets that cannot be copied. A gap in a compacted
    /// log may have had tombstones, and a log without a retention of its own would soon follow the start of its source.
    #[must_use]
    pub fn keeps_records(self, has_own_retention: bool, is_compacted: bool) -> bool {
        self == Self::Damaged || (self == Self::Overtaken && has_own_retention && !is_compacted)
    }

    /// The code and the field `IsDamaged` for the controller and its records. Release 0.2.0 stops at an unknown code,
    /// and has the same remedy for old formats.
    #[must_use]
    pub fn to_stored(self) -> (i8, bool) {
        if self == Self::Damaged {
            (Self::OldFormat.code(), true)
        } else {
            (self.code(), false)
        }
    }

    /// Reverses [`Self::to_stored`]. `None` for a code that is never stored.
    #[must_use]
    pub fn from_stored(code: i8, is_damaged: bool) -> Option<Self> {
        match Self::from_code(code)? {
            Self::OldFormat if is_damaged => Some(Self::Damaged),
            Self::TopicDeleted | Self::Damaged => None,
            cause => Some(cause),
        }
    }

    /// What an operator can do, in whole sentences.
    #[must_use]
    pub fn remedy(self) -> &'static str {
        match self {
            Self::Diverged => {
                "This may be the only copy of these records. Save them, and truncate with `dohle mirror recover`."
            }
            Self::Overtaken => {
                "`dohle mirror recover` continues at the start of the source, and shows first what that removes."
            }
            Self::Damaged => {
                "Repair the source, and run `dohle mirror resume`. Or see what `dohle mirror recover` would skip."
            }
            Self::Compacted => {
                "`dohle mirror recover` copies the partition again. If that fails, raise delete.retention.ms at the source."
            }
            Self::OldFormat => {
                "`dohle mirror recover` empties the partition, and continues after these messages."
            }
            Self::Replaced | Self::TopicDeleted => {
                "Keep the topic with `dohle mirror stop --force --topics TOPIC`, or delete it here to copy it again."
            }
        }
    }
}
