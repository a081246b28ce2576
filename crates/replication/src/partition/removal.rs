//! The gate through which records leave a disk. `docs/architecture.md` has the table of its reasons.
//!
//! A caller names a [`Removal`]. The gate checks what that reason permits, and decides between deleting and setting
//! aside (`rules`). It then changes the log (`applying`), and logs what has gone (`reporting`). Whole folders pass
//! through `directories/folders.rs`, and what was set aside leaves through `directories/set_aside.rs`.
//!
//! No other module calls the methods of the log that remove records. The crate's `clippy.toml` forbids them.

mod applying;
mod reporting;
pub(super) mod retention;
mod rules;

use std::io;

use dohle_log::{CompactedSegment, LogState, PartitionLog, RepairedSegment};
use dohle_model::Offset;
use dohle_seams::Fault;

use self::applying::Remover;
use self::reporting::Report;
pub use self::rules::ForbiddenRemoval;
use self::rules::{Refusal, Replica};
use crate::partition::locked_log::LockedLog;
use crate::partition::{Partition, PartitionError};

/// Why records leave a log, and which ones. The records before a new `start` become unreadable at once, and their
/// segments go with the next [`Self::Retention`].
#[derive(Debug)]
pub enum Removal<'a> {
    /// The oldest segments are before the log start offset or, on the leader, beyond the topic's retention.
    Retention,
    /// A client has asked the leader for it.
    DeleteRecords {
        /// The new log start offset.
        start: Offset,
    },
    /// Later records have the same keys. This segment replaces those from which it was made.
    Compaction(&'a CompactedSegment),
    /// The bucket has the records, and they are beyond the local retention.
    Upload {
        /// The manifest lists all local records before this offset.
        end: Offset,
    },
    /// The manifest in the bucket begins later than the leader's log.
    RemoteRetention {
        /// The new log start offset.
        start: Offset,
    },
    /// The topic's settings give up all records that are only in the bucket.
    RemoteStorageDisabled,
    /// The leader has raised its log start offset.
    LeaderStart {
        /// The new log start offset.
        start: Offset,
    },
    /// The log of a new leader begins after segments of this one. That leader may have lost them.
    NewLeaderStart {
        /// The new log start offset.
        start: Offset,
    },
    /// The leader lacks the last records of this log.
    Divergence {
        /// The first offset at which the logs may differ.
        end: Offset,
    },
    /// The leader's log begins at or after the end of this one.
    BehindLeader {
        /// Where the empty log continues.
        start: Offset,
    },
    /// The records with which this log would continue are only in the bucket.
    BehindBucket {
        /// Where the empty log continues, and what it has to know of the records before.
        state: &'a LogState,
    },
    /// The backup of a compacted log has later records, and may lack the tombstones for those of this one.
    BehindBackup {
        /// Where the backup begins.
        start: Offset,
    },
    /// A follower has copied its leader's log again. The copy must be closed.
    Resync(Box<PartitionLog>),
    /// A segment was written again without its corrupt bytes, and with the records that other replicas have provided.
    Repair(Box<RepairedSegment>),
    /// The source of a mirror has raised its log start offset.
    SourceStart {
        /// The new log start offset.
        start: Offset,
    },
    /// The source of a mirror lacks the next records, and the mirror may skip them.
    BehindSource {
        /// Where the empty log continues.
        start: Offset,
    },
    /// An operator recovers a mirror whose source lacks its last records.
    MirrorTruncation {
        /// The first offset at which the logs may differ.
        end: Offset,
    },
    /// An operator recovers a mirror that has nothing in common with its source.
    MirrorRestart {
        /// Where the empty log continues.
        start: Offset,
    },
}

impl Removal<'_> {
    /// The word for the removal in the node's log and in the manual.
    #[must_use]
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Retention => "retention",
            Self::DeleteRecords { .. } => "delete-records",
            Self::Compaction(_) => "compaction",
            Self::Upload { .. } => "upload",
            Self::RemoteRetention { .. } => "remote-retention",
            Self::RemoteStorageDisabled => "remote-storage-disabled",
            Self::LeaderStart { .. } => "leader-start",
            Self::NewLeaderStart { .. } => "new-leader-start",
            Self::Divergence { .. } => "divergence",
            Self::BehindLeader { .. } => "behind-leader",
            Self::BehindBucket { .. } | Self::BehindBackup { .. } => "behind-bucket",
            Self::Resync(_) => "resync",
            Self::Repair(_) => "repair",
            Self::SourceStart { .. } => "source-start",
            Self::BehindSource { .. } => "behind-source",
            Self::MirrorTruncation { .. } => "mirror-truncation",
            Self::MirrorRestart { .. } => "mirror-restart",
        }
    }

    /// Whether it only takes records from the start of the log. Otherwise, it may change or replace a segment, and a
    /// replay of the journal would bring removed records back.
    fn only_shortens_start(&self) -> bool {
        matches!(
            self,
            Self::Retention
                | Self::DeleteRecords { .. }
                | Self::Upload { .. }
                | Self::RemoteRetention { .. }
                | Self::RemoteStorageDisabled
                | Self::LeaderStart { .. }
                | Self::SourceStart { .. }
        )
    }
}

/// Why records were not removed. The gate has dealt with the partition and its directory already.
#[derive(Debug, thiserror::Error)]
pub enum RemovalError {
    /// The role, the settings or the log have changed since the caller decided. Nothing has happened.
    #[error("the partition has changed meanwhile")]
    Outdated,
    /// The reason does not permit this removal. The partition is offline, and has all its files.
    #[error(transparent)]
    Forbidden(#[from] ForbiddenRemoval),
    /// The disk has failed, or is full.
    #[error(transparent)]
    Storage(#[from] io::Error),
}

/// The error of a change that may have stopped halfway. The partition must not continue before its log is reopened,
/// even if the disk was only full.
pub(crate) fn partial_change(error: io::Error) -> io::Error {
    if Fault::of(&error) == Fault::Shortage {
        io::Error::new(io::ErrorKind::InvalidData, error)
    } else {
        error
    }
}

impl LockedLog<'_> {
    /// Removes records, if their reason permits it. Blocks.
    pub(crate) fn remove(&mut self, removal: Removal<'_>) -> Result<(), RemovalError> {
        let partition = self.partition();
        if partition.is_closed() {
            return Err(RemovalError::Outdated);
        }

        let disposal = match rules::decide(&removal, &Replica::of(self, &removal)) {
            Ok(disposal) => disposal,
            Err(Refusal::Outdated) => return Err(RemovalError::Outdated),
            Err(Refusal::Forbidden(violation)) => {
                partition.fail_check(&violation);
                return Err(violation.into());
            }
        };

        let operation = partition.directory().operation();
        if !removal.only_shortens_start() {
            self.leave_own_journal()
                .inspect_err(|error| partition.fail(error))?;
        }

        let report = Report::begin(partition, &removal);
        let before = partition.offsets.current();

        let mut remover = Remover::new(partition, disposal);
        let applied = remover.apply(self, removal);
        let set_aside = remover.finish();
        drop(operation);

        if let Err(RemovalError::Storage(error)) = &applied {
            partition.fail(error);
        }

        // A removal that has failed may have moved the bounds, too.
        self.fit_high_watermark();

        let after = partition.offsets.current();
        if after.log_start < before.log_start || after.log_end < before.log_end {
            self.note_gone_back();
        }

        report.end(applied.is_ok(), set_aside);

        if self.take_rolled() {
            partition.flush_in_background();
        }

        applied
    }
}

impl Partition {
    /// Removes the records that `choose` names while the log is locked, if any. Blocks.
    ///
    /// # Errors
    /// If the partition is offline now. A removal that is outdated is no error: its caller decides again later.
    pub fn remove_records<'a>(
        &self,
        choose: impl FnOnce() -> Option<Removal<'a>>,
    ) -> Result<(), PartitionError> {
        let mut log = self.lock_log();
        if self.is_closed() {
            return Err(self.why_not_leading());
        }
        let Some(removal) = choose() else {
            return Ok(());
        };

        match log.remove(removal) {
            Ok(()) | Err(RemovalError::Outdated) => Ok(()),
            Err(error) => Err(PartitionError::Offline(error.to_string().into())),
        }
    }

    /// Notes that the uncommitted records of this former leader were only on their way, if it has any. Blocks.
    pub(crate) fn note_hand_over(&self) {
        if self.high_watermark() < self.reader().log_end_offset()
            && let Some(Err(error)) = self.with_open_log(|log| log.note_hand_over())
        {
            // Without the note, these records are only treated with more care than they need.
            tracing::debug!(topic_partition = %self.topic_partition(), %error, "cannot note a hand-over");
        }
    }
}

impl LockedLog<'_> {
    /// Notes the end of a log whose broker shuts down, if the next start could not explain it otherwise. Blocks.
    pub(super) fn note_shutdown(&self) {
        /// Older records are uncommitted because too few replicas are in sync, and `acks=1` may have confirmed many.
        const ON_THEIR_WAY_MAX_MS: i64 = 300_000;

        let partition = self.partition();
        let since_ms = partition.environment.clock.now_ms() - ON_THEIR_WAY_MAX_MS;
        let is_on_its_way = self.was_appended_since(partition.high_watermark(), since_ms);

        let reader = partition.reader();
        let is_empty = reader.log_start_offset() == reader.log_end_offset();
        let may_wait_for_bucket = is_empty && partition.may_have_backup();

        let noted = match (may_wait_for_bucket, reader.is_unconfirmed()) {
            (true, true) => self.forget_hand_over(),
            (true, false) => self.note_hand_over(),
            (false, _) if is_on_its_way => self.note_hand_over(),
            (false, _) => Ok(()),
        };

        // Without the note, the log is only treated with more care than it needs.
        if let Err(error) = noted {
            tracing::debug!(topic_partition = %partition.topic_partition(), %error, "cannot note a shutdown");
        }
    }
}
