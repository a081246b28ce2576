//! What each reason permits, and whether its records are deleted or set aside. Nothing here has an effect.
//!
//! A replica that was away cannot tell whether an election was unclean, so every replica outside the ISR sets aside
//! what it truncates. One in the ISR loses only uncommitted records, and must not delay the failover by copying them.
//!
//! A follower also sets aside a log that it gives up as a whole, and the segments below the start of a new leader's
//! log. It cannot tell whether that leader has compacted or deleted records, or has lost them.
//!
//! Most of these copies are routine, and disposable. Only those that may hold committed records which the leader should
//! have are reported to the operator, and stay for as long as the disk can.
//!
//! The metadata of a rebuilt quorum may have limits of retention that were raised since. So for a time, what retention
//! removes is set aside, too. A pause of retention would instead fill the disks of all whose limits are right.

use std::sync::Arc;

use dohle_config::TopicConfig;
use dohle_log::SetAsideCause;
use dohle_model::Offset;

use super::Removal;
use crate::partition::locked_log::LockedLog;
use crate::partition::offsets::Offsets;
use crate::partition::role::Standing;

/// What becomes of removed records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Disposal {
    Delete,
    /// The records stay in a folder beside the partition's, within the limits for what is set aside.
    SetAside(SetAsideCause),
}

/// Why the gate refuses a removal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// The role or the settings have changed since the caller decided.
    Outdated,
    Forbidden(ForbiddenRemoval),
}

/// A removal that its reason never permits. It comes from a defect, or from an offset that was not validated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a removal for {reason} at offset {offset} is refused, because {rule} ({offsets})")]
pub struct ForbiddenRemoval {
    reason: &'static str,
    offset: Offset,
    rule: &'static str,
    offsets: Offsets,
}

/// What the rules know of a replica whose log is locked.
#[derive(Clone, Debug)]
pub(super) struct Replica {
    standing: Standing,
    /// Whether the replica follows, and was in the ISR when it began to.
    was_in_sync: bool,
    /// Whether the replica follows, and has accepted a response of this leader.
    is_compared_with_leader: bool,
    is_resyncing: bool,
    /// Whether the replica's log ends where it did at a clean shutdown under load. It is only known for a divergence.
    was_handed_over: bool,
    offsets: Offsets,
    /// The size of the log on this disk.
    size_bytes: u64,
    /// The end of the records that have been compacted.
    cleaned_end: Offset,
    config: Arc<TopicConfig>,
    was_tiered: bool,
    has_stale_limits: bool,
    gives_up_remote_records: bool,
}

impl Replica {
    /// Collects the facts about a replica that the rules need for `removal`. Blocks.
    pub(super) fn of(log: &LockedLog<'_>, removal: &Removal<'_>) -> Self {
        let partition = log.partition();
        let standing = partition.standing();

        let state = partition.role.follower();
        let follower = state.as_deref();
        let was_in_sync = follower.is_some_and(|it| it.followed.was_in_sync);
        let is_resyncing = follower.is_some_and(|it| it.resync.is_some());
        let is_compared_with_leader = follower.is_some_and(|it| it.is_compared_with_leader());
        drop(state);

        Self {
            standing,
            was_in_sync,
            is_compared_with_leader,
            is_resyncing,
            was_handed_over: matches!(removal, Removal::Divergence { .. }) && log.was_handed_over(),
            offsets: partition.offsets.current(),
            size_bytes: partition.reader().size_bytes(),
            cleaned_end: partition.reader().cleaned_end(),
            config: partition.config(),
            was_tiered: partition.reader().was_tiered(),
            has_stale_limits: partition.may_have_stale_limits(),
            gives_up_remote_records: partition.gives_up_remote_records(),
        }
    }

    /// The disposal of records that a follower gives up because of its leader's start.
    fn given_up(&self) -> Disposal {
        let may_exceed_size_limit = u64::try_from(self.config.retention_bytes)
            .is_ok_and(|limit| self.was_tiered || self.size_bytes >= limit);

        // A replica in the ISR has taken part in every DeleteRecords, but replicas differ in what a size limit removes.
        let is_unexplained =
            self.was_in_sync && !self.is_compared_with_leader && !may_exceed_size_limit;

        Disposal::SetAside(if self.has_stale_limits {
            // Stale limits may have moved the leader's start past records that only this replica has.
            SetAsideCause::Retention
        } else if is_unexplained {
            SetAsideCause::Divergence
        } else {
            SetAsideCause::Replacement
        })
    }

    /// The disposal of the records from `end` on, which the leader lacks.
    fn truncated(&self, end: Offset) -> Disposal {
        let may_be_uncommitted = end >= self.offsets.high_watermark;
        if end >= self.offsets.log_end || (may_be_uncommitted && self.was_in_sync) {
            Disposal::Delete
        } else if may_be_uncommitted && self.was_handed_over && !self.has_stale_limits {
            // Every broker that is restarted under load leaves some.
            Disposal::SetAside(SetAsideCause::Replacement)
        } else {
            Disposal::SetAside(SetAsideCause::Divergence)
        }
    }
}

/// Decides whether `replica` may carry out `removal`, and what becomes of the records.
pub(super) fn decide(removal: &Removal<'_>, replica: &Replica) -> Result<Disposal, Refusal> {
    let Replica {
        standing,
        offsets,
        config,
        ..
    } = replica;

    let is_leader = matches!(standing, Standing::Leader | Standing::MirrorLeader);
    let is_follower = *standing == Standing::Follower;

    let require = |holds: bool, offset: Offset, rule: &'static str| {
        let forbidden = ForbiddenRemoval {
            reason: removal.reason(),
            offset,
            rule,
            offsets: *offsets,
        };
        if holds {
            Ok(())
        } else {
            Err(Refusal::Forbidden(forbidden))
        }
    };

    let only_committed = |end: Offset| {
        require(
            end <= offsets.high_watermark,
            end,
            "it includes uncommitted records",
        )
    };

    let only_forwards =
        |start: Offset| require(start >= offsets.log_end, start, "the log would end earlier");
    let not_negative =
        |offset: Offset| require(offset >= Offset(0), offset, "no offset is negative");

    match *removal {
        // The log chooses the segments, and only those below the high watermark.
        Removal::Retention if replica.has_stale_limits => {
            Ok(Disposal::SetAside(SetAsideCause::Retention))
        }
        Removal::Retention => Ok(Disposal::Delete),
        Removal::DeleteRecords { start } => {
            ensure_current(*standing == Standing::Leader)?;
            only_committed(start)?;
            Ok(Disposal::Delete)
        }
        Removal::Compaction(compacted) => {
            ensure_current(config.cleanup_policy.compact)?;
            ensure_current(!replica.is_resyncing)?;
            // Otherwise the log was truncated while the segment was written.
            ensure_current(compacted.offsets().end <= offsets.high_watermark)?;
            Ok(Disposal::Delete)
        }
        Removal::Upload { end } => {
            ensure_current(replica.was_tiered)?;
            ensure_current(config.remote_storage_enable && !config.remote_log_copy_disable)?;
            only_committed(end)?;
            Ok(Disposal::Delete)
        }
        Removal::RemoteRetention { start } => {
            ensure_current(is_leader || *standing == Standing::Restoring)?;
            only_committed(start)?;
            Ok(Disposal::Delete)
        }
        Removal::RemoteStorageDisabled => {
            ensure_current(is_leader)?;
            ensure_current(replica.gives_up_remote_records)?;
            Ok(Disposal::Delete)
        }
        Removal::LeaderStart { .. } => {
            ensure_current(is_follower)?;
            Ok(Disposal::Delete)
        }
        Removal::NewLeaderStart { .. } => {
            ensure_current(is_follower)?;
            Ok(replica.given_up())
        }
        Removal::Divergence { end } => {
            ensure_current(is_follower)?;
            not_negative(end)?;
            Ok(replica.truncated(end))
        }
        Removal::BehindLeader { start } => {
            ensure_current(is_follower)?;
            only_forwards(start)?;
            Ok(replica.given_up())
        }
        Removal::BehindBucket { state } => {
            ensure_current(is_follower || *standing == Standing::Restoring)?;
            require(
                state.is_valid(),
                state.offset,
                "the state before that offset is damaged",
            )?;

            // The bucket need not have the records from that offset on.
            let has_later_records = offsets.log_end > state.offset.max(offsets.local_log_start);

            // The other replicas are lost, so those before it may have no other copy on a disk.
            let is_last_copy =
                *standing == Standing::Restoring && offsets.log_end > offsets.local_log_start;
            Ok(match (is_last_copy, has_later_records) {
                (true, _) => Disposal::SetAside(SetAsideCause::Divergence),
                (false, true) => Disposal::SetAside(SetAsideCause::Replacement),
                (false, false) => Disposal::Delete,
            })
        }
        Removal::BehindBackup { start } => {
            ensure_current(*standing == Standing::Restoring)?;
            not_negative(start)?;
            Ok(Disposal::SetAside(SetAsideCause::Divergence))
        }
        Removal::Resync(ref copy) => {
            ensure_current(is_follower)?;
            only_forwards(copy.reader().log_end_offset())?;
            Ok(Disposal::SetAside(SetAsideCause::Replacement))
        }
        Removal::Repair(_) => Ok(Disposal::SetAside(SetAsideCause::Replacement)),
        Removal::SourceStart { start } => {
            ensure_current(*standing == Standing::MirrorLeader)?;
            only_committed(start)?;
            Ok(Disposal::Delete)
        }
        Removal::BehindSource { start } => {
            ensure_current(*standing == Standing::MirrorLeader)?;
            require(start > offsets.log_end, start, "it skips no offset")?;
            Ok(Disposal::Delete)
        }
        Removal::MirrorTruncation { end } => {
            // The high watermark goes back, so the former leadership must have ended.
            ensure_current(*standing == Standing::Idle)?;

            let is_remote =
                replica.was_tiered && config.remote_storage_enable && end >= offsets.log_start;
            require(
                end >= offsets.local_log_start || is_remote,
                end,
                "the records there are not on this disk",
            )?;
            require(
                end >= replica.cleaned_end,
                end,
                "the records there have replaced earlier ones",
            )?;

            Ok(Disposal::SetAside(SetAsideCause::Divergence))
        }
        Removal::MirrorRestart { start } => {
            ensure_current(*standing == Standing::Idle)?;
            not_negative(start)?;
            Ok(Disposal::SetAside(SetAsideCause::Divergence))
        }
    }
}

/// Requires a condition that held when the caller decided, and may have ended without any defect.
fn ensure_current(holds: bool) -> Result<(), Refusal> {
    if holds {
        Ok(())
    } else {
        Err(Refusal::Outdated)
    }
}
