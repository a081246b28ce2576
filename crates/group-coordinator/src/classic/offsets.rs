//! The rules of a classic group for its offsets: which clients may commit them, and which offsets are in use.

use dohle_protocol::ErrorCode;

use crate::classic::group::{ClassicGroup, GroupState};
use crate::context::Context;
use crate::offsets::commit::Commit;
use crate::offsets::store::CommittedOffset;

impl ClassicGroup {
    /// Whether the sender of a commit may change the offsets.
    pub(crate) fn validate_commit(&self, commit: &Commit) -> Result<(), ErrorCode> {
        if commit.generation_id < 0 && self.state == GroupState::Empty {
            return Ok(());
        }

        let names_member = commit.generation_id >= 0
            || !commit.member_id.is_empty()
            || commit.instance_id.is_some();
        if !names_member {
            // A non-member must not move the offsets of active members. The producer of a transaction may be an old
            // one, which does not know the member.
            return if commit.transaction.is_some() {
                Ok(())
            } else {
                Err(ErrorCode::UnknownMemberId)
            };
        }

        self.validate_member(&commit.member_id, commit.instance_id.as_deref())?;

        if commit.generation_id != self.generation_id {
            return Err(ErrorCode::IllegalGeneration);
        }

        // The member knows the new generation but has no assignment in it yet.
        if self.state == GroupState::CompletingRebalance && commit.transaction.is_none() {
            return Err(ErrorCode::RebalanceInProgress);
        }

        Ok(())
    }

    /// A commit extends the member's session like a heartbeat.
    pub(crate) fn on_commit(&mut self, context: &mut Context<'_>, member_id: &str) {
        if matches!(
            self.state,
            GroupState::Stable | GroupState::PreparingRebalance
        ) {
            self.restart_session(context, member_id);
        }
    }

    /// The time since which an offset is unused; `None` while it is in use.
    pub(crate) fn unused_since_ms(&self, topic: &str, committed: &CommittedOffset) -> Option<i64> {
        let committed_at = Some(committed.commit_timestamp_ms);

        if self.protocol_type.is_none() {
            return committed_at;
        }

        match self.state {
            // Records older than version 2 do not say when the group became empty.
            GroupState::Empty => self.state_timestamp_ms.or(committed_at),
            GroupState::Stable
                if self.uses_consumer_protocol() && !self.is_subscribed_to(topic) =>
            {
                committed_at
            }
            _ => None,
        }
    }
}
