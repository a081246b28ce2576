//! What callers ask of a share coordinator, and what they receive.

use std::borrow::Cow;

use dohle_coordinator_runtime::CoordinatorError;
use dohle_model::LeaderEpoch;
use dohle_protocol::ErrorCode;

use crate::StateBatch;

/// The start offset of a share partition whose leader has yet to choose one, by the group's `share.auto.offset.reset`.
pub const UNINITIALIZED_START_OFFSET: i64 = -1;
/// The delivery complete count of a share partition for which it is unknown.
pub const UNINITIALIZED_DELIVERY_COMPLETE_COUNT: i32 = -1;

/// The state with which a share partition begins, or begins again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InitialState {
    /// The epoch of the group, not negative. It fences writes that are based on an earlier state.
    pub state_epoch: i32,
    /// The first offset to deliver, or [`UNINITIALIZED_START_OFFSET`].
    pub start_offset: i64,
    /// The leader epoch to which the start offset belongs. Without one, the coordinator takes the latest that it
    /// knows. That may be too low, which repeats jobs but skips none.
    pub offsets_epoch: Option<LeaderEpoch>,
}

/// A change that the leader of a partition makes to a share partition. Repeating it changes nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateUpdate {
    /// The epoch of the [`ShareState`] that the leader has read.
    pub state_epoch: i32,
    /// The epoch with which the leader has read the state, or a later one.
    pub leader_epoch: LeaderEpoch,
    /// Whether `leader_epoch` is the latest epoch of this leadership. Kafka's leaders keep the one of their first read.
    pub is_epoch_current: bool,
    /// The first offset whose delivery is not complete. The stored start offset never decreases.
    pub start_offset: i64,
    /// How many offsets from `start_offset` on are acknowledged or archived. The stored count does not decrease while
    /// the start offset stays the same.
    pub delivery_complete_count: i32,
    /// The offsets that have changed, in any order and without empty batches. An offset keeps its stored state if that
    /// has a higher delivery count, or the same count and a higher delivery state.
    pub state_batches: Vec<StateBatch>,
}

impl StateUpdate {
    /// An update that leaves the state as it is. It is still fenced and committed like any other. It repeats the
    /// delivery complete count, because the coordinator of Kafka 4.3 stores whichever it gets.
    #[must_use]
    pub fn empty(
        state_epoch: i32,
        leader_epoch: LeaderEpoch,
        delivery_complete_count: Option<i32>,
    ) -> Self {
        Self {
            state_epoch,
            leader_epoch,
            is_epoch_current: true,
            start_offset: UNINITIALIZED_START_OFFSET,
            delivery_complete_count: delivery_complete_count
                .unwrap_or(UNINITIALIZED_DELIVERY_COMPLETE_COUNT),
            state_batches: Vec::new(),
        }
    }
}

/// The stored state of a share partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShareState {
    /// The epoch of the latest [`InitialState`].
    pub state_epoch: i32,
    /// The first offset whose delivery is not complete, or [`UNINITIALIZED_START_OFFSET`].
    pub start_offset: i64,
    /// The states from the start offset on, in ascending order and without overlaps. There may be gaps.
    pub state_batches: Vec<StateBatch>,
    /// The leader epoch of the latest write or initialization. Offsets beyond the end of that epoch are those of lost
    /// records. `None` if Kafka's coordinator or one of version 0.2.0 has written last.
    pub offsets_epoch: Option<LeaderEpoch>,
}

/// The stored state of a share partition without its batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateSummary {
    /// The epoch of the latest [`InitialState`].
    pub state_epoch: i32,
    /// The epoch of the latest leader that has read this state, or 0.
    pub leader_epoch: LeaderEpoch,
    /// The first offset whose delivery is not complete, or [`UNINITIALIZED_START_OFFSET`].
    pub start_offset: i64,
    /// How many offsets from the start offset on are acknowledged or archived, or
    /// [`UNINITIALIZED_DELIVERY_COMPLETE_COUNT`].
    pub delivery_complete_count: i32,
    /// See [`ShareState::offsets_epoch`].
    pub offsets_epoch: Option<LeaderEpoch>,
}

impl StateSummary {
    /// The summary of a share partition without a state.
    pub const UNINITIALIZED: Self = Self {
        state_epoch: 0,
        leader_epoch: LeaderEpoch(0),
        start_offset: UNINITIALIZED_START_OFFSET,
        delivery_complete_count: UNINITIALIZED_DELIVERY_COMPLETE_COUNT,
        offsets_epoch: None,
    };

    /// Whether the start offset is that of the group's first fetch, and no record was finished or released since.
    /// Apache Kafka stores no start offset then. Its version 4.1 stores no count either, but neither an epoch.
    #[must_use]
    pub fn is_untouched(&self) -> bool {
        self.start_offset != UNINITIALIZED_START_OFFSET
            && self.delivery_complete_count == UNINITIALIZED_DELIVERY_COMPLETE_COUNT
            && self.offsets_epoch.is_some()
    }
}

/// Why an operation on a share partition has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ShareStateError {
    /// The error code of the partition in a response.
    pub code: ErrorCode,
    /// The message for that code: Kafka's, where it has one.
    pub message: Cow<'static, str>,
}

impl ShareStateError {
    pub(crate) const NEGATIVE_PARTITION: Self =
        Self::invalid("The partition id cannot be a negative number.");
    pub(crate) const NEGATIVE_LEADER_EPOCH: Self =
        Self::invalid("The leader epoch cannot be a negative number.");
    pub(crate) const NEGATIVE_STATE_EPOCH: Self =
        Self::invalid("The state epoch cannot be a negative number.");
    pub(crate) const EMPTY_BATCH: Self =
        Self::invalid("The last offset of a state batch cannot be below its first offset.");
    pub(crate) const READ_UNINITIALIZED: Self =
        Self::invalid("Read operation on uninitialized share partition not allowed.");
    pub(crate) const WRITE_UNINITIALIZED: Self =
        Self::invalid("Write operation on uninitialized share partition not allowed.");
    pub(crate) const FENCED_LEADER_EPOCH: Self = Self::new(
        ErrorCode::FencedLeaderEpoch,
        "The leader epoch in the request is older than the epoch on the broker.",
    );
    pub(crate) const FENCED_STATE_EPOCH: Self = Self::new(
        ErrorCode::FencedStateEpoch,
        "The coordinator rejected the request because the state epoch did not match.",
    );
    pub(crate) const NO_MEMORY: Self = Self::new(
        ErrorCode::CoordinatorLoadInProgress,
        "The coordinator has used up its memory. See memory.limit.bytes of the broker.",
    );
    pub(crate) const UNKNOWN_PARTITION: Self = Self::new(
        ErrorCode::UnknownTopicOrPartition,
        "This server does not host this topic-partition.",
    );

    /// Creates an error with a fixed message.
    #[must_use]
    pub const fn new(code: ErrorCode, message: &'static str) -> Self {
        Self {
            code,
            message: Cow::Borrowed(message),
        }
    }

    const fn invalid(message: &'static str) -> Self {
        Self::new(ErrorCode::InvalidRequest, message)
    }

    /// The error of a shard that could not do `action`, such as "write share group state".
    pub(crate) fn unable_to(action: &str, error: CoordinatorError) -> Self {
        let cause = match error {
            CoordinatorError::NotCoordinator => "This is not the correct coordinator.",
            CoordinatorError::LoadInProgress => {
                "The coordinator is loading and hence can't process requests."
            }
            CoordinatorError::NotAvailable | CoordinatorError::ShuttingDown => {
                "The coordinator is not available."
            }
            CoordinatorError::RecordsTooLarge => {
                "The state is larger than max.message.bytes of __share_group_state."
            }
            CoordinatorError::Refused(_) => "The log has refused the record.",
        };

        Self {
            code: error.error_code(),
            message: format!("Unable to {action}: {cause}").into(),
        }
    }
}
