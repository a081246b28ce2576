//! OffsetCommit, TxnOffsetCommit, and the end of a transaction with offsets.

use dohle_coordinator_runtime::{CoordinatorError, EndedTransaction, TransactionalProducer};
use dohle_model::TopicId;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use dohle_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use dohle_protocol::messages::txn_offset_commit_request::TxnOffsetCommitRequestPartition;
use dohle_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use dohle_protocol::messages::{
    OffsetCommitRequest, OffsetCommitResponse, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};
use dohle_protocol::transactions::TransactionCheck;

use super::GroupCoordinator;
use crate::inputs::GroupRequest;
use crate::offsets::commit::{Commit, CommitPartition, CommitTopic};
use crate::offsets::store::leader_epoch;

/// A version of OffsetCommit that names topics and has no retention time.
const OFFSET_COMMIT_BY_NAME: i16 = 8;
/// The first version of OffsetCommit with topic ids. Version 6 of TxnOffsetCommit has the same ids and errors.
const OFFSET_COMMIT_BY_ID: i16 = 10;

impl GroupCoordinator {
    /// OffsetCommit, versions 2 to 10. Nonexistent topics and partitions are refused individually.
    pub fn offset_commit(
        &self,
        api_version: i16,
        request: OffsetCommitRequest,
    ) -> impl Future<Output = OffsetCommitResponse> + Send + use<> {
        let (response, commit) = self.commit_of(api_version, request);
        self.commit(response, commit)
    }

    /// TxnOffsetCommit, versions 0 to 6: commits offsets in a transaction. `check` is the condition for the first write
    /// of the transaction to the partition of the group.
    pub fn txn_offset_commit(
        &self,
        api_version: i16,
        request: TxnOffsetCommitRequest,
        check: TransactionCheck,
    ) -> impl Future<Output = TxnOffsetCommitResponse> + Send + use<> {
        let partition_of =
            |partition: TxnOffsetCommitRequestPartition| OffsetCommitRequestPartition {
                partition_index: partition.partition_index,
                committed_offset: partition.committed_offset,
                committed_leader_epoch: partition.committed_leader_epoch,
                committed_metadata: partition.committed_metadata,
            };
        let topics = request
            .topics
            .into_iter()
            .map(|topic| OffsetCommitRequestTopic {
                name: topic.name,
                topic_id: topic.topic_id,
                partitions: topic.partitions.into_iter().map(partition_of).collect(),
            });
        let commit = OffsetCommitRequest {
            group_id: request.group_id,
            generation_id_or_member_epoch: request.generation_id_or_member_epoch,
            member_id: request.member_id,
            group_instance_id: request.group_instance_id,
            topics: topics.collect(),
            ..OffsetCommitRequest::default()
        };

        // The commit takes the way of an OffsetCommit, with the producer added.
        let equivalent_version = if api_version >= 6 {
            OFFSET_COMMIT_BY_ID
        } else {
            OFFSET_COMMIT_BY_NAME
        };
        let (response, mut commit) = self.commit_of(equivalent_version, commit);
        if let Some(commit) = &mut commit {
            let producer_id = request.producer_id;
            let producer_epoch = request.producer_epoch;
            commit.transaction = Some(TransactionalProducer {
                producer_id,
                producer_epoch,
                check,
            });
        }

        let committing = self.commit(response, commit);
        async move {
            let topics =
                committing
                    .await
                    .topics
                    .into_iter()
                    .map(|topic| TxnOffsetCommitResponseTopic {
                        name: topic.name,
                        topic_id: topic.topic_id,
                        partitions: topic
                            .partitions
                            .into_iter()
                            .map(|partition| TxnOffsetCommitResponsePartition {
                                partition_index: partition.partition_index,
                                error_code: partition.error_code,
                            })
                            .collect(),
                    });

            TxnOffsetCommitResponse {
                topics: topics.collect(),
                ..TxnOffsetCommitResponse::default()
            }
        }
    }

    /// Ends a transaction in a partition of `__consumer_offsets`, so that its offsets take effect or are discarded.
    ///
    /// # Errors
    /// The log's refusal of a fenced producer or coordinator, or else `NOT_LEADER_OR_FOLLOWER`, after which the marker
    /// is sent again. Kafka's transaction coordinator gives up for good at the errors that a group's clients get.
    pub async fn end_transaction(
        &self,
        partition: i32,
        ended: EndedTransaction,
    ) -> Result<(), ErrorCode> {
        self.0
            .runtime
            .end_transaction(partition, ended)
            .await
            .map_err(|error| match error {
                CoordinatorError::Refused(code) => code,
                CoordinatorError::NotCoordinator
                | CoordinatorError::LoadInProgress
                | CoordinatorError::NotAvailable
                | CoordinatorError::RecordsTooLarge
                | CoordinatorError::ShuttingDown => ErrorCode::NotLeaderOrFollower,
            })
    }

    /// Commits what is left to commit, and completes the response.
    fn commit(
        &self,
        mut response: OffsetCommitResponse,
        commit: Option<Commit>,
    ) -> impl Future<Output = OffsetCommitResponse> + Send + use<> {
        let reply = commit.map(|commit| {
            let partition = self.partition_for(&commit.group_id);
            self.0.runtime.request(partition, |responder| {
                GroupRequest::Commit(commit, responder)
            })
        });

        async move {
            let Some(reply) = reply else { return response };
            let failed = match reply.await {
                Ok(Ok(refused)) => {
                    for (topic, partition, code) in refused {
                        response.topics[topic].partitions[partition].error_code = code.code();
                    }
                    return response;
                }
                Ok(Err(code)) => code,
                Err(error) => error.error_code(),
            };

            for partition in response
                .topics
                .iter_mut()
                .flat_map(|topic| &mut topic.partitions)
            {
                if partition.error_code == ErrorCode::None.code() {
                    partition.error_code = failed.code();
                }
            }

            response
        }
    }

    /// Returns the response as far as it is known, and the request for the group's shard if there is anything left to
    /// commit.
    fn commit_of(
        &self,
        api_version: i16,
        request: OffsetCommitRequest,
    ) -> (OffsetCommitResponse, Option<Commit>) {
        let uses_topic_ids = api_version >= OFFSET_COMMIT_BY_ID;
        let mut response = OffsetCommitResponse {
            topics: Vec::with_capacity(request.topics.len()),
            ..Default::default()
        };
        let mut topics = Vec::with_capacity(request.topics.len());
        for topic in request.topics {
            let resolved = if uses_topic_ids {
                self.0
                    .cluster
                    .topic_by_id(TopicId(topic.topic_id))
                    .ok_or(ErrorCode::UnknownTopicId)
            } else {
                self.0
                    .cluster
                    .topic(&topic.name)
                    .ok_or(ErrorCode::UnknownTopicOrPartition)
            };

            // Kafka omits existing topics for which the request has no partitions.
            if resolved.is_ok() && topic.partitions.is_empty() {
                continue;
            }

            let mut answers = Vec::with_capacity(topic.partitions.len());
            let mut partitions = Vec::with_capacity(topic.partitions.len());
            for (partition_index, partition) in topic.partitions.into_iter().enumerate() {
                let code = match &resolved {
                    Err(code) => *code,
                    Ok(known)
                        if !(0..known.partition_count).contains(&partition.partition_index) =>
                    {
                        ErrorCode::UnknownTopicOrPartition
                    }
                    Ok(_) => ErrorCode::None,
                };
                answers.push(OffsetCommitResponsePartition {
                    partition_index: partition.partition_index,
                    error_code: code.code(),
                });

                if code == ErrorCode::None {
                    partitions.push(CommitPartition {
                        index: partition_index,
                        partition: partition.partition_index,
                        offset: partition.committed_offset,
                        leader_epoch: leader_epoch(partition.committed_leader_epoch),
                        metadata: partition.committed_metadata.unwrap_or_default(),
                    });
                }
            }

            let index = response.topics.len();
            response.topics.push(OffsetCommitResponseTopic {
                name: topic.name,
                topic_id: topic.topic_id,
                partitions: answers,
            });

            if let Ok(known) = resolved
                && !partitions.is_empty()
            {
                topics.push(CommitTopic {
                    index,
                    name: known.name,
                    topic_id: known.id.0,
                    partitions,
                });
            }
        }

        let commit = (!topics.is_empty()).then(|| Commit {
            group_id: request.group_id,
            generation_id: request.generation_id_or_member_epoch,
            member_id: request.member_id,
            instance_id: request.group_instance_id,
            retention_ms: (request.retention_time_ms != -1).then_some(request.retention_time_ms),
            topics,
            knows_member_epochs: api_version >= 9,
            transaction: None,
        });

        (response, commit)
    }
}
