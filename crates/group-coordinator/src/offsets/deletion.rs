//! The deletion of offsets: with their topics, with their groups, and on request.

use dohle_model::{TopicName, Uuid};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use dohle_protocol::messages::{OffsetDeleteRequest, OffsetDeleteResponse};

use super::{OffsetManager, tombstone};
use crate::context::GroupEffects;
use crate::group::Group;
use crate::groups::Groups;

impl OffsetManager {
    /// Removes the offsets of deleted topics.
    pub(crate) fn delete_offsets_of_topics(
        &self,
        deleted: &[(TopicName, Uuid)],
        effects: &mut GroupEffects,
    ) {
        effects.allow_split();

        for (name, id) in deleted {
            for (group_id, offsets) in self.committed.groups() {
                let Some((topic, partitions)) = offsets.topic(name) else {
                    continue;
                };

                for (partition, committed) in partitions {
                    if committed.is_of_topic(*id) {
                        effects.append(tombstone(group_id, topic, *partition));
                    }
                }
            }

            for pending in self.pending.iter() {
                if pending.topic == *name && pending.committed.is_of_topic(*id) {
                    effects.append(tombstone(
                        &pending.group_id,
                        &pending.topic,
                        pending.partition,
                    ));
                }
            }
        }
    }

    /// Deletes an empty group and its offsets (DeleteGroups).
    pub(crate) fn delete_group(
        &self,
        groups: &Groups,
        group_id: &str,
        effects: &mut GroupEffects,
    ) -> ErrorCode {
        let Some(group) = groups.get(group_id) else {
            return ErrorCode::GroupIdNotFound;
        };

        // The state of a share group is deleted first. If it has some now, the group has been used since.
        if !group.is_empty() || group.has_share_state() {
            return ErrorCode::NonEmptyGroup;
        }

        effects.allow_split();
        for (topic, partitions) in self.committed.topics_of(group_id) {
            for partition in partitions.keys() {
                effects.append(tombstone(group.id(), topic, *partition));
            }
        }

        for pending in self.pending.of_group(group_id) {
            if self
                .committed
                .get(group_id, &pending.topic, pending.partition)
                .is_none()
            {
                effects.append(tombstone(group.id(), &pending.topic, pending.partition));
            }
        }

        effects.records.extend(group.tombstones());
        ErrorCode::None
    }

    /// Deletes offsets of topics that no member is subscribed to (OffsetDelete).
    pub(crate) fn delete_offsets(
        &self,
        groups: &Groups,
        request: OffsetDeleteRequest,
        effects: &mut GroupEffects,
    ) -> OffsetDeleteResponse {
        let refuse = |code: ErrorCode| OffsetDeleteResponse {
            error_code: code.code(),
            ..OffsetDeleteResponse::default()
        };
        let Some(group) = groups
            .get(&request.group_id)
            .filter(|group| !matches!(group, Group::Share(_)))
        else {
            return refuse(ErrorCode::GroupIdNotFound);
        };

        if !group.is_empty() && !group.has_known_subscriptions() {
            return refuse(ErrorCode::NonEmptyGroup);
        }

        effects.allow_split();

        let group_id = group.id();
        let mut response = OffsetDeleteResponse::default();
        for topic in request.topics {
            let name = TopicName::from(topic.name.as_str());
            let code = if group.is_reading(&topic.name) {
                ErrorCode::GroupSubscribedToTopic
            } else {
                ErrorCode::None
            };

            let mut partitions = Vec::with_capacity(topic.partitions.len());
            for partition in topic.partitions {
                let partition_index = partition.partition_index;
                let exists = self
                    .committed
                    .get(group_id, &topic.name, partition_index)
                    .is_some()
                    || self
                        .pending
                        .contains(group_id, &topic.name, partition_index);
                if code == ErrorCode::None && exists {
                    effects.append(tombstone(group_id, &name, partition_index));
                }

                partitions.push(OffsetDeleteResponsePartition {
                    partition_index,
                    error_code: code.code(),
                });
            }

            response.topics.push(OffsetDeleteResponseTopic {
                name: topic.name,
                partitions,
            });
        }

        response
    }
}
