//! The epochs of a group, of its target assignment and of its members.

use dohle_protocol::ErrorCode;

use crate::error::GroupError;
use crate::rebalances::RebalanceHistory;

/// The first epoch of a group. It is 1, because members join with 0.
const INITIAL_EPOCH: i32 = 1;
/// The epoch with which a member joins.
pub(crate) const JOIN_EPOCH: i32 = 0;
/// The epoch with which a member leaves.
pub(crate) const LEAVE_EPOCH: i32 = -1;
/// The epoch of a static member that has stopped, and keeps its partitions until it returns or its session expires.
pub(crate) const STATIC_LEAVE_EPOCH: i32 = -2;

/// The epoch of a group.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct GroupEpoch {
    pub(crate) number: i32,
    /// The hash of the subscribed topics at the start of the epoch.
    pub(crate) metadata_hash: i64,
    /// Why this epoch and the ones before it began. The history is not stored in the log, but it travels with the
    /// record, so that it lacks the epochs that could not be written.
    pub(crate) rebalances: RebalanceHistory,
}

impl GroupEpoch {
    /// The epoch of a group without records.
    pub(crate) const INITIAL: Self = Self {
        number: INITIAL_EPOCH,
        metadata_hash: 0,
        rebalances: RebalanceHistory::EMPTY,
    };
}

/// The group epoch for which the target assignment was computed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AssignmentEpoch {
    pub(crate) number: i32,
    /// When the target was computed, in milliseconds since 1970. With 0, the next one may be computed at once.
    pub(crate) timestamp_ms: i64,
}

impl AssignmentEpoch {
    /// The assignment epoch of a group without records.
    pub(crate) const INITIAL: Self = Self {
        number: INITIAL_EPOCH,
        timestamp_ms: 0,
    };
}

/// Checks the epoch that a member has `sent` against the `known` one. A smaller one passes if the member
/// `has_missed_response`.
///
/// # Errors
/// `FENCED_MEMBER_EPOCH`, with Kafka's message for this type of group.
pub(crate) fn validate_member_epoch(
    group_type: &str,
    sent: i32,
    known: i32,
    has_missed_response: impl FnOnce() -> bool,
) -> Result<(), GroupError> {
    if sent == known || (sent < known && has_missed_response()) {
        return Ok(());
    }

    let message = format!(
        "The {group_type} group member has a {} member epoch ({sent}) than the one known by the group coordinator ({known}). \
         The member must abandon all its partitions and rejoin.",
        if sent > known { "greater" } else { "smaller" },
    );
    Err(GroupError::new(ErrorCode::FencedMemberEpoch, message))
}
