//! The APIs that administer the offsets of share groups (KIP-932).

use std::collections::BTreeMap;

use dohle_model::{PartitionIndex, TopicId};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition as AlteredPartition,
    AlterShareGroupOffsetsResponseTopic as AlteredTopic,
};
use dohle_protocol::messages::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic as DeletedTopic;
use dohle_protocol::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsResponse,
};

use super::GroupCoordinator;
use crate::cluster_view::TopicFilter;
use crate::error::GroupError;
use crate::share::initialization::StartOffset;
use crate::share::manager::ShareRequest;
use crate::share::persister::SharePersister;

impl GroupCoordinator {
    /// The partitions in which a share group has an offset, sorted. They may belong to deleted topics. A missing group,
    /// or one of another kind, has none.
    ///
    /// # Errors
    /// If this broker is not the group's coordinator, or is loading it.
    pub async fn initialized_share_partitions(
        &self,
        group_id: &str,
    ) -> Result<Vec<(TopicId, PartitionIndex)>, GroupError> {
        let request =
            |responder| ShareRequest::InitializedPartitions(group_id.to_owned(), responder);
        self.share_request(self.partition_for(group_id), request)
            .await
    }

    /// AlterShareGroupOffsets, version 0: sets start offsets of an empty group, which is created if necessary. The
    /// delivery counts of these partitions start again. If a partition is named more than once, its last offset
    /// applies.
    pub async fn alter_share_group_offsets(
        &self,
        request: AlterShareGroupOffsetsRequest,
        persister: &impl SharePersister,
    ) -> AlterShareGroupOffsetsResponse {
        let altered = self.alter_offsets(request, persister).await;
        let (error_code, error_message) = error_fields(altered.as_ref().err());
        let responses = altered.unwrap_or_default();
        AlterShareGroupOffsetsResponse {
            error_code,
            error_message,
            responses,
            ..Default::default()
        }
    }

    /// DeleteShareGroupOffsets, version 0: deletes the state of an empty group in topics. A topic that is named more
    /// than once is reported once.
    pub async fn delete_share_group_offsets(
        &self,
        request: DeleteShareGroupOffsetsRequest,
        persister: &impl SharePersister,
    ) -> DeleteShareGroupOffsetsResponse {
        let deleted = self.delete_share_offsets(request, persister).await;
        let (error_code, error_message) = error_fields(deleted.as_ref().err());
        let responses = deleted.unwrap_or_default();
        DeleteShareGroupOffsetsResponse {
            error_code,
            error_message,
            responses,
            ..Default::default()
        }
    }

    async fn alter_offsets(
        &self,
        AlterShareGroupOffsetsRequest { group_id, topics }: AlterShareGroupOffsetsRequest,
        persister: &impl SharePersister,
    ) -> Result<Vec<AlteredTopic>, GroupError> {
        if group_id.is_empty() {
            return Err(ErrorCode::InvalidGroupId.into());
        }

        let mut requested = BTreeMap::<_, Vec<_>>::new();
        for topic in topics {
            requested
                .entry(topic.topic_name)
                .or_default()
                .extend(topic.partitions);
        }

        let mut responses = Vec::new();
        let mut offsets = BTreeMap::new();
        for (topic_name, partitions) in requested {
            let topic = self.0.cluster.topic(&topic_name);
            let mut response = AlteredTopic {
                topic_name,
                ..Default::default()
            };
            response.topic_id = topic.as_ref().map(|topic| topic.id.0).unwrap_or_default();

            for asked in partitions {
                let partition_index = asked.partition_index;
                if let Some(topic) = topic
                    .as_ref()
                    .filter(|it| (0..it.partition_count).contains(&partition_index))
                {
                    let partition = (topic.id, PartitionIndex(partition_index));
                    let offset = asked.start_offset;
                    offsets.insert(
                        partition,
                        StartOffset {
                            topic: topic.name.clone(),
                            partition,
                            offset,
                        },
                    );
                }

                response.partitions.push(AlteredPartition {
                    partition_index,
                    ..Default::default()
                });
            }

            responses.push(response);
        }

        let start = |reply| {
            ShareRequest::AlterOffsets(
                group_id.clone(),
                offsets.values().cloned().collect(),
                TopicFilter::default(),
                reply,
            )
        };
        let initialization = self.start_change(&group_id, start).await?;
        let outcomes = self.set_start_offsets(initialization, persister).await?;

        let unknown = Err(GroupError::from(ErrorCode::UnknownTopicOrPartition));
        for topic in &mut responses {
            for partition in &mut topic.partitions {
                let outcome = outcomes.get(&(
                    TopicId(topic.topic_id),
                    PartitionIndex(partition.partition_index),
                ));
                (partition.error_code, partition.error_message) =
                    error_fields(outcome.unwrap_or(&unknown).as_ref().err());
            }
        }

        // Kafka reports unknown topics first.
        responses.sort_by_key(|topic| !topic.topic_id.is_zero());
        Ok(responses)
    }

    async fn delete_share_offsets(
        &self,
        DeleteShareGroupOffsetsRequest { group_id, topics }: DeleteShareGroupOffsetsRequest,
        persister: &impl SharePersister,
    ) -> Result<Vec<DeletedTopic>, GroupError> {
        if group_id.is_empty() {
            return Err(ErrorCode::InvalidGroupId.into());
        }

        let mut requested = BTreeMap::new();
        for topic in topics {
            requested
                .entry(topic.topic_name)
                .or_insert_with_key(|name| self.0.cluster.topic(name));
        }

        let start = |responder| {
            ShareRequest::DeleteOffsets(
                group_id.clone(),
                requested.values().flatten().cloned().collect(),
                responder,
            )
        };
        let deletion = self.start_change(&group_id, start).await?;
        let mut outcomes = self.delete_topic_state(deletion, persister).await?;

        let mut responses = Vec::new();
        for (topic_name, topic) in requested {
            let mut response = DeletedTopic {
                topic_name,
                ..Default::default()
            };
            let outcome = match topic.map(|topic| outcomes.remove_entry(&topic.id)) {
                Some(Some((topic_id, outcome))) => {
                    response.topic_id = topic_id.0;
                    outcome
                }
                Some(None) => Err(GroupError::new(
                    ErrorCode::UnknownTopicOrPartition,
                    "There is no offset information to delete.",
                )),
                None => Err(ErrorCode::UnknownTopicOrPartition.into()),
            };
            (response.error_code, response.error_message) = error_fields(outcome.as_ref().err());
            responses.push(response);
        }

        // Kafka reports failures last.
        responses.sort_by_key(|topic| topic.error_code != ErrorCode::None.code());
        Ok(responses)
    }
}

/// The error code and the message of a response.
fn error_fields(error: Option<&GroupError>) -> (i16, Option<String>) {
    let GroupError { code, message } = error.map_or(ErrorCode::None.into(), |error| {
        error.clone().with_default_message()
    });
    (code.code(), message)
}
