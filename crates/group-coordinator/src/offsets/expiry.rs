//! Removal of offsets: expiry, deleted topics, and deletion on request.

use std::sync::Arc;

use dohle_coordinator_runtime::Now;
use dohle_model::{TopicName, Uuid};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::offset_delete_response::{OffsetDeleteResponsePartition, OffsetDeleteResponseTopic};
use dohle_protocol::messages::{OffsetDeleteRequest, OffsetDeleteResponse};

use crate::records::GroupRecord;
use crate::shard::{GroupEffects, GroupShard, GroupTimer};

fn offset_tombstone(group_id: &Arc<str>, topic: &TopicName, partition: i32) -> GroupRecord {
    GroupRecord::Offset { group_id: Arc::clone(group_id), topic: topic.clone(), partition, committed: None }
}

impl GroupShard {
    /// Schedules the next check for expired offsets.
    pub(crate) fn schedule_expiry(&self, now: Now, effects: &mut GroupEffects) {
        effects.set_timer(GroupTimer::Expiry, now.instant + self.config.offsets_retention_check_interval);
    }

    /// Removes expired offsets, and empty groups that have none left.
    pub(crate) fn expire_offsets(&mut self, now: Now, effects: &mut GroupEffects) {
        effects.allow_split();
        let retention_ms = i64::try_from(self.config.offsets_retention.as_millis()).unwrap_or(i64::MAX);
        for (group_id, group) in &self.groups {
            let mut keeps_offsets = false;
            for (topic, partitions) in self.offsets.topics_of(group_id) {
                let id = self.id_of(topic);
                for (partition, committed) in partitions {
                    // Nobody uses the offset of a deleted topic. It is kept as long as others, because the topic may
                    // return with a backup of the metadata.
                    let is_current = id.is_some_and(|id| committed.is_of_topic(id));
                    let unused_since = if is_current {
                        group.unused_since_ms(topic, committed)
                    } else {
                        Some(committed.commit_timestamp_ms)
                    };
                    let expired = unused_since.is_some_and(|since| match committed.expire_timestamp_ms {
                        Some(expires_at) => now.wall_ms >= expires_at,
                        None => now.wall_ms.saturating_sub(since) >= retention_ms,
                    });
                    if expired && !self.transactions.contains(group_id, topic, *partition) {
                        effects.append(offset_tombstone(group_id, topic, *partition));
                    } else {
                        keeps_offsets = true;
                    }
                }
            }
            let in_use = keeps_offsets
                || !group.is_empty()
                || group.awaits_members()
                || self.transactions.of_group(group_id).next().is_some();
            if !in_use {
                tracing::info!(%group_id, "removing an unused group");
                effects.records.extend(group.tombstones());
            }
        }
    }

    /// Removes the offsets of deleted topics.
    pub(crate) fn delete_offsets_of_topics(&mut self, deleted: &[(TopicName, Uuid)], effects: &mut GroupEffects) {
        effects.allow_split();
        for (name, id) in deleted {
            for (group_id, offsets) in self.offsets.groups() {
                let Some((topic, partitions)) = offsets.topic(name) else { continue };
                for (partition, committed) in partitions {
                    if committed.is_of_topic(*id) {
                        effects.append(offset_tombstone(group_id, topic, *partition));
                    }
                }
            }
            for pending in self.transactions.iter() {
                if pending.topic == *name && pending.committed.is_of_topic(*id) {
                    effects.append(GroupRecord::Offset {
                        group_id: Arc::clone(&pending.group_id),
                        topic: pending.topic.clone(),
                        partition: pending.partition,
                        committed: None,
                    });
                }
            }
        }
    }

    /// Deletes empty groups and their offsets (DeleteGroups).
    pub(crate) fn delete_groups(
        &mut self,
        group_ids: Vec<String>,
        effects: &mut GroupEffects,
    ) -> Vec<(String, ErrorCode)> {
        effects.allow_split();
        let mut results = Vec::with_capacity(group_ids.len());
        for group_id in group_ids {
            let code = match self.groups.get_key_value(group_id.as_str()) {
                None => ErrorCode::GroupIdNotFound,
                Some((_, group)) if !group.is_empty() => ErrorCode::NonEmptyGroup,
                Some((id, group)) => {
                    for (topic, partitions) in self.offsets.topics_of(id) {
                        for partition in partitions.keys() {
                            effects.append(offset_tombstone(id, topic, *partition));
                        }
                    }
                    for pending in self.transactions.of_group(id) {
                        if self.offsets.get(id, &pending.topic, pending.partition).is_none() {
                            effects.append(offset_tombstone(id, &pending.topic, pending.partition));
                        }
                    }
                    effects.records.extend(group.tombstones());
                    ErrorCode::None
                }
            };
            results.push((group_id, code));
        }
        results
    }

    /// Deletes offsets of topics that no member is subscribed to (OffsetDelete).
    pub(crate) fn delete_offsets(
        &mut self,
        request: OffsetDeleteRequest,
        effects: &mut GroupEffects,
    ) -> OffsetDeleteResponse {
        let refuse =
            |code: ErrorCode| OffsetDeleteResponse { error_code: code.code(), ..OffsetDeleteResponse::default() };
        let Some((group_id, group)) = self.groups.get_key_value(request.group_id.as_str()) else {
            return refuse(ErrorCode::GroupIdNotFound);
        };
        if !group.is_empty() && !group.has_known_subscriptions() {
            return refuse(ErrorCode::NonEmptyGroup);
        }
        effects.allow_split();
        let mut response = OffsetDeleteResponse::default();
        for topic in request.topics {
            let name = TopicName::from(topic.name.as_str());
            let code = if group.is_reading(&topic.name) { ErrorCode::GroupSubscribedToTopic } else { ErrorCode::None };
            let mut partitions = Vec::with_capacity(topic.partitions.len());
            for partition in topic.partitions {
                let partition_index = partition.partition_index;
                let exists = self.offsets.get(group_id, &topic.name, partition_index).is_some()
                    || self.transactions.contains(group_id, &topic.name, partition_index);
                if code == ErrorCode::None && exists {
                    effects.append(offset_tombstone(group_id, &name, partition_index));
                }
                partitions.push(OffsetDeleteResponsePartition { partition_index, error_code: code.code() });
            }
            response.topics.push(OffsetDeleteResponseTopic { name: topic.name, partitions });
        }
        response
    }
}
