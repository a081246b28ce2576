//! The epochs with which members of a consumer group may commit and fetch offsets.

use dohle_model::{PartitionIndex, TopicId};
use dohle_protocol::ErrorCode;

use super::group::ConsumerGroup;
use crate::offsets::commit::{Commit, CommitTopic};
use crate::offsets::fetch::Fetch;

impl ConsumerGroup {
    /// Whether the sender of a commit may change the offsets. An older epoch suffices for partitions that the member has had
    /// since then (KIP-1251).
    pub(crate) fn validate_commit(&self, commit: &Commit) -> Result<(), ErrorCode> {
        let (epoch, is_transactional) = (commit.generation_id, commit.transaction.is_some());
        // The producer of a transaction may be an old one, which does not know the member.
        let is_anonymous = epoch == -1 && commit.member_id.is_empty() && commit.instance_id.is_none();
        if (epoch < 0 && self.members.is_empty()) || (is_transactional && is_anonymous) {
            return Ok(());
        }
        let member = self.members.get(commit.member_id.as_str()).ok_or(ErrorCode::UnknownMemberId)?;
        let expects_generations = is_transactional || member.classic_member_metadata.is_some();
        if !expects_generations && !commit.knows_member_epochs {
            return Err(ErrorCode::UnsupportedVersion);
        }
        let current = self.current_assignment(&commit.member_id);
        let has_kept = |topic: &CommitTopic| {
            let mut partitions = topic.partitions.iter();
            partitions.all(|it| {
                current
                    .since(&(TopicId(topic.topic_id), PartitionIndex(it.partition)))
                    .is_some_and(|since| since <= epoch)
            })
        };
        if epoch == current.epoch || (epoch < current.epoch && commit.topics.iter().all(has_kept)) {
            return Ok(());
        }
        Err(if expects_generations { ErrorCode::IllegalGeneration } else { ErrorCode::StaleMemberEpoch })
    }

    /// A fetch that names a member needs its exact epoch.
    pub(crate) fn validate_fetch(&self, fetch: &Fetch) -> Result<(), ErrorCode> {
        let id = match &fetch.member_id {
            None if fetch.member_epoch < 0 => return Ok(()),
            None => return Err(ErrorCode::UnknownMemberId),
            Some(member_id) => self.find_member(member_id, None)?,
        };
        if self.current_assignment(id).epoch == fetch.member_epoch {
            return Ok(());
        }
        Err(if self.is_classic(id) { ErrorCode::IllegalGeneration } else { ErrorCode::StaleMemberEpoch })
    }
}
