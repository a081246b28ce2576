//! Where the records of a leader come from. The controller begins a new leader epoch whenever that changes.

use dohle_log::LogAppendInfo;
use dohle_metadata::mirrors::{MirrorTopic, Mirrors};
use dohle_model::{LeaderEpoch, Offset, TopicId};
use dohle_protocol::ErrorCode;
use dohle_protocol::mirrors::{MirrorFailureCause, MirrorState};

use crate::partition::PartitionKey;
use crate::partition::leading::append_completion::ProduceError;
use crate::partition::leading::append_queue::PendingAppend;
use crate::partition::leading::leader_state::LeaderState;

/// The result for a marker of this cluster's transaction coordinator in a mirror. The source has ended that
/// transaction, and the coordinator would retry for ever after an error.
const DROPPED_MARKER: LogAppendInfo = LogAppendInfo {
    base_offset: Offset(-1),
    last_offset: Offset(-1),
    log_append_time_ms: -1,
    log_start_offset: Offset(-1),
    duplicate: true,
};

/// Who may append in a leader epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RecordSource {
    Producers,
    /// Only transaction coordinators, because the topic is read-only for a cut-over.
    Markers,
    /// The leader copies the batches of another cluster.
    Mirror,
    /// Only the leader itself, which resets the producers of that cluster.
    Reset,
}

impl RecordSource {
    pub(crate) fn of(mirrors: &Mirrors, topic: TopicId) -> Self {
        match mirrors.topic(topic).map(|topic| topic.state) {
            Some(MirrorState::Mirroring | MirrorState::Paused) => Self::Mirror,
            Some(MirrorState::Stopping) => Self::Reset,
            Some(MirrorState::Stopped) | None if mirrors.is_read_only(topic) => Self::Markers,
            Some(MirrorState::Stopped) | None => Self::Producers,
        }
    }
}

/// The state of a leader whose topic is or was mirrored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct MirrorLeadership {
    /// Batches with a lower epoch were copied.
    pub(crate) base_epoch: LeaderEpoch,
    /// When the stop began, if it has, in milliseconds since 1970.
    pub(crate) changed_at_ms: i64,
    /// The failure from which the log recovers before this epoch begins, and its recovery offset.
    pub(crate) recovery: Option<(MirrorFailureCause, Offset)>,
    /// Whether the topic's own retention applies instead of the log start offsets of the source.
    pub(crate) has_own_retention: bool,
    /// Whether the reset of the producers has yet to be written.
    pub(crate) lacks_reset: bool,
    /// The transactions that this broker has aborted with the reset.
    pub(crate) aborted_transactions: usize,
    /// Set while the log changes in a way that the positions of the followers say nothing about.
    pub(crate) holds_high_watermark: bool,
}

impl MirrorLeadership {
    pub(crate) fn of(
        mirrors: &Mirrors,
        (topic, index): PartitionKey,
        epoch: LeaderEpoch,
    ) -> Option<Box<Self>> {
        let MirrorTopic {
            base_epoch,
            changed_at_ms,
            has_own_retention,
            ..
        } = *mirrors.topic(topic)?;

        let failure = mirrors
            .last_failure(topic, index)
            .filter(|failure| failure.recovery_epoch == Some(epoch));
        Some(Box::new(Self {
            base_epoch,
            changed_at_ms,
            has_own_retention,
            recovery: failure.map(|it| (it.cause, it.recovery_offset)),
            ..Self::default()
        }))
    }
}

/// Why clients cannot change the records of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadOnly {
    /// The topic follows another cluster.
    #[error(
        "The topic is a read-only mirror. Write to its source, or stop the mirror with `dohle mirror stop`."
    )]
    Mirror,
    /// The topic is about to admit producers.
    #[error("The mirror of this topic is stopping.")]
    Stopping,
    /// Another cluster takes the topic over.
    #[error(
        "The topic is read-only for a cut-over to its mirror. `dohle mirror writable` admits producers again."
    )]
    CutOver,
}

impl ReadOnly {
    /// The error code returned to the client.
    #[must_use]
    pub fn error_code(self) -> ErrorCode {
        match self {
            Self::Mirror | Self::CutOver => ErrorCode::PolicyViolation,
            // Every client retries it, and knows that nothing was written.
            Self::Stopping => ErrorCode::NotEnoughReplicas,
        }
    }
}

impl LeaderState {
    /// Why producers are refused, if they are.
    pub(crate) fn read_only(&self) -> Option<ReadOnly> {
        match self.source {
            RecordSource::Mirror => Some(ReadOnly::Mirror),
            RecordSource::Reset => Some(ReadOnly::Stopping),
            _ if self
                .mirror
                .as_ref()
                .is_some_and(|mirror| mirror.lacks_reset) =>
            {
                Some(ReadOnly::Stopping)
            }
            RecordSource::Markers => Some(ReadOnly::CutOver),
            RecordSource::Producers => None,
        }
    }

    /// Removes the appends that must not reach the log. Completes markers, and passes the others to `refuse`.
    pub(crate) fn refuse_unwanted(
        &self,
        pending: &mut Vec<PendingAppend>,
        refuse: impl Fn(PendingAppend, ProduceError),
    ) {
        let Some(reason) = self.read_only() else {
            return;
        };

        let records = pending.extract_if(.., |append| !append.batch.header.is_control());
        records.for_each(|append| refuse(append, ProduceError::ReadOnly(reason)));

        if reason != ReadOnly::CutOver {
            for marker in pending.drain(..) {
                marker.completion.complete(marker.index, Ok(DROPPED_MARKER));
            }
        }
    }
}
