//! Stores the offsets that a mirror has read at its source.
//!
//! A client may have committed a later offset here: its group has moved first, or it is a trial reader with the id of
//! a group in production. Only a later change at the source shows which, so that offset stays until then.

use std::collections::BTreeMap;

use dohle_model::TopicId;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::sync_mirror_response::OwnOffset;
use dohle_protocol::mirrors::AHEAD_OF_SOURCE;

use crate::cluster_view::TopicFilter;
use crate::context::Context;
use crate::groups::Groups;
use crate::offsets::commit::Commit;
use crate::offsets::store::CommittedOffset;
use crate::offsets::{OffsetManager, tombstone};
use crate::share::describe::initialized_partitions;

/// The offsets that a group has at the source.
#[derive(Clone, Debug)]
pub(crate) struct CopiedCommit {
    pub(crate) commit: Commit,
    /// For each topic, the time after which its offsets have changed at the source, in milliseconds since 1970.
    pub(crate) overrides_before_ms: Vec<i64>,
}

impl OffsetManager {
    /// The offsets in `topics` that clients have committed since each topic's time, and all share partitions in them.
    pub(crate) fn own(&self, groups: &Groups, topics: &BTreeMap<TopicId, i64>) -> Vec<OwnOffset> {
        let is_own = |it: &CommittedOffset| {
            !it.is_copied
                && topics
                    .get(&TopicId(it.topic_id))
                    .is_some_and(|since_ms| it.commit_timestamp_ms >= *since_ms)
        };

        let mut found = Vec::new();
        for (group_id, offsets) in self.committed.groups() {
            let all = offsets.topics().flat_map(|(_, partitions)| partitions);
            for (index, own) in all.filter(|(_, it)| is_own(it)) {
                found.push(OwnOffset {
                    group_id: group_id.to_string(),
                    is_share_group: false,
                    topic_id: own.topic_id,
                    partition_index: *index,
                });
            }
        }

        for group in groups.iter() {
            let partitions = initialized_partitions(Some(group))
                .into_iter()
                .filter(|(id, _)| topics.contains_key(id));
            found.extend(partitions.map(|(topic_id, index)| OwnOffset {
                group_id: group.id().to_string(),
                is_share_group: true,
                topic_id: topic_id.0,
                partition_index: index.0,
            }));
        }

        found
    }

    /// Commits the offsets that differ, and renews the copies that are halfway to their expiry. A negative one is
    /// deleted.
    pub(crate) fn copy(
        &self,
        groups: &mut Groups,
        context: &mut Context<'_>,
        CopiedCommit {
            mut commit,
            overrides_before_ms,
        }: CopiedCommit,
        mirrored: &TopicFilter,
    ) -> ErrorCode {
        if !commit
            .topics
            .iter()
            .all(|topic| mirrored.includes(&topic.name))
        {
            return ErrorCode::OperationNotAttempted;
        }

        // A copy would be the later record, and so void the offsets of an open transaction.
        if groups
            .get(&commit.group_id)
            .is_some_and(|it| !it.is_empty())
            || self.has_pending_offsets(&commit.group_id)
        {
            return ErrorCode::NonEmptyGroup;
        }

        let age_max_ms =
            i64::try_from(context.config.offsets_retention.as_millis() / 2).unwrap_or(i64::MAX);
        let mut outcome = ErrorCode::None;
        for (topic, before_ms) in commit.topics.iter_mut().zip(overrides_before_ms) {
            topic.partitions.retain(|copied| {
                let stored = self
                    .committed
                    .get(&commit.group_id, &topic.name, copied.partition);
                let is_own =
                    |it: &&CommittedOffset| !it.is_copied && it.commit_timestamp_ms >= before_ms;
                let own = stored
                    .filter(is_own)
                    .filter(|own| own.is_of_topic(topic.topic_id));
                // As a copy, the offset of a group that has moved and is level would go with that of the source.
                if let Some(own) = own.filter(|own| own.offset >= copied.offset) {
                    if (0..own.offset).contains(&copied.offset) {
                        outcome = AHEAD_OF_SOURCE;
                    }
                    return false;
                }

                if copied.offset < 0 {
                    if stored.is_some() {
                        let group_id = commit.group_id.as_str().into();
                        context.effects.records.push(tombstone(
                            &group_id,
                            &topic.name,
                            copied.partition,
                        ));
                    }
                    return false;
                }

                !stored.is_some_and(|stored| {
                    let is_same_copy = stored.is_copied
                        && (stored.topic_id, stored.leader_epoch, &stored.metadata)
                            == (topic.topic_id, copied.leader_epoch, &copied.metadata);

                    stored.offset == copied.offset
                        && is_same_copy
                        && stored.expire_timestamp_ms.is_none()
                        && context
                            .now
                            .wall_ms
                            .saturating_sub(stored.commit_timestamp_ms)
                            < age_max_ms
                })
            });
        }

        context.effects.allow_split();
        match self.commit_as(groups, context, &commit, true) {
            Ok(refused) => refused.first().map_or(outcome, |(_, _, code)| *code),
            Err(code) => code,
        }
    }
}
