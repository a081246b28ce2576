//! Stores the offsets that a mirror has read at its source.

use dohle_protocol::ErrorCode;

use crate::cluster_view::TopicFilter;
use crate::context::Context;
use crate::groups::Groups;
use crate::offsets::commit::Commit;
use crate::offsets::{OffsetManager, tombstone};

impl OffsetManager {
    /// Commits the offsets that differ, and renews those that are halfway to their expiry. A negative one is deleted.
    pub(crate) fn copy(
        &self,
        groups: &mut Groups,
        context: &mut Context<'_>,
        mut commit: Commit,
        mirrored: &TopicFilter,
    ) -> ErrorCode {
        if !commit.topics.iter().all(|topic| mirrored.includes(&topic.name)) {
            return ErrorCode::OperationNotAttempted;
        }
        if groups.get(&commit.group_id).is_some_and(|group| !group.is_empty()) {
            return ErrorCode::NonEmptyGroup;
        }
        let age_max_ms = i64::try_from(context.config.offsets_retention.as_millis() / 2).unwrap_or(i64::MAX);
        for topic in &mut commit.topics {
            topic.partitions.retain(|copied| {
                let stored = self.committed.get(&commit.group_id, &topic.name, copied.partition);
                if copied.offset < 0 {
                    let deletion = |_| tombstone(&commit.group_id.as_str().into(), &topic.name, copied.partition);
                    context.effects.records.extend(stored.map(deletion));
                    return false;
                }
                !stored.is_some_and(|stored| {
                    (stored.topic_id, stored.offset, stored.leader_epoch, &stored.metadata)
                        == (topic.topic_id, copied.offset, copied.leader_epoch, &copied.metadata)
                        && stored.expire_timestamp_ms.is_none()
                        && context.now.wall_ms.saturating_sub(stored.commit_timestamp_ms) < age_max_ms
                })
            });
        }
        context.effects.allow_split();
        match self.commit(groups, context, &commit) {
            Ok(refused) => refused.first().map_or(ErrorCode::None, |(_, _, code)| *code),
            Err(code) => code,
        }
    }
}
