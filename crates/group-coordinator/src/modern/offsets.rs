//! The epochs with which members of consumer groups and streams groups may commit and fetch offsets.

use dohle_protocol::ErrorCode;

use super::group::ModernGroup;
use crate::offsets::commit::{Commit, CommitTopic};
use crate::offsets::fetch::Fetch;

/// A modern group whose members commit offsets.
pub(crate) trait CommittingGroup: ModernGroup {
    fn member_epoch(&self, member_id: &str) -> i32;

    /// Whether a member uses the classic protocol, in which its epoch is a generation.
    fn is_classic(&self, member_id: &str) -> bool;

    /// The epoch in which a partition was assigned to a member, if the member still has it.
    fn assigned_since(&self, member_id: &str, topic: &CommitTopic, partition: i32) -> Option<i32>;

    /// Whether the sender of a commit may change the offsets. An older epoch suffices for partitions that the member
    /// has had since then (KIP-1251).
    fn validate_commit(&self, commit: &Commit) -> Result<(), ErrorCode> {
        let epoch = commit.generation_id;
        let is_transactional = commit.transaction.is_some();

        // The producer of a transaction may be an old one, which does not know the member.
        let is_anonymous =
            epoch == -1 && commit.member_id.is_empty() && commit.instance_id.is_none();
        if (epoch < 0 && self.member_count() == 0) || (is_transactional && is_anonymous) {
            return Ok(());
        }

        let id = self
            .member_id(&commit.member_id)
            .ok_or(ErrorCode::UnknownMemberId)?;
        if !commit.knows_member_epochs && !is_transactional && !self.is_classic(id) {
            return Err(ErrorCode::UnsupportedVersion);
        }

        let has_kept = |topic: &CommitTopic| {
            let mut partitions = topic.partitions.iter();
            partitions.all(|it| {
                self.assigned_since(id, topic, it.partition)
                    .is_some_and(|since| since <= epoch)
            })
        };
        let known = self.member_epoch(id);
        if epoch == known || (epoch < known && commit.topics.iter().all(has_kept)) {
            return Ok(());
        }

        let expects_generations = !commit.knows_member_epochs || self.is_classic(id);
        Err(if expects_generations {
            ErrorCode::IllegalGeneration
        } else {
            ErrorCode::StaleMemberEpoch
        })
    }

    /// Whether the sender of a fetch may read the offsets. A fetch that names a member needs its exact epoch.
    fn validate_fetch(&self, fetch: &Fetch) -> Result<(), ErrorCode> {
        let id = match &fetch.member_id {
            None if fetch.member_epoch < 0 => return Ok(()),
            None => return Err(ErrorCode::UnknownMemberId),
            Some(member_id) => self.find_member(member_id, None)?,
        };

        if self.member_epoch(id) == fetch.member_epoch {
            return Ok(());
        }

        Err(if self.is_classic(id) {
            ErrorCode::IllegalGeneration
        } else {
            ErrorCode::StaleMemberEpoch
        })
    }
}
