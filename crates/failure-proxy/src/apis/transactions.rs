//! Producer ids and transactions.

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult,
};
use dohle_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use dohle_protocol::messages::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse, EndTxnRequest, EndTxnResponse, InitProducerIdRequest,
    InitProducerIdResponse, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};

use super::{Abilities, Failable, OF_COORDINATOR, Split};
use crate::selector::Selector;

impl Failable for InitProducerIdRequest {
    const ABILITIES: Abilities = Abilities {
        errors: [
            OF_COORDINATOR,
            &[
                ErrorCode::ClusterAuthorizationFailed,
                ErrorCode::ConcurrentTransactions,
                ErrorCode::InvalidProducerEpoch,
                ErrorCode::InvalidTransactionTimeout,
                ErrorCode::ProducerFenced,
                ErrorCode::TransactionalIdAuthorizationFailed,
                ErrorCode::TransactionAbortable,
            ],
        ],
        has_topics: false,
        has_groups: false,
    };

    fn split(self, _: &Selector<'_>) -> Split<Self> {
        Split::whole(true, self)
    }

    fn refusal(&self, error: ErrorCode, _: i16) -> InitProducerIdResponse {
        InitProducerIdResponse {
            error_code: error.code(),
            producer_epoch: -1,
            ..Default::default()
        }
    }
}

impl Failable for AddPartitionsToTxnRequest {
    const ABILITIES: Abilities = Abilities {
        errors: [
            OF_COORDINATOR,
            &[
                ErrorCode::ConcurrentTransactions,
                ErrorCode::InvalidProducerEpoch,
                ErrorCode::InvalidProducerIdMapping,
                ErrorCode::InvalidTxnState,
                ErrorCode::OperationNotAttempted,
                ErrorCode::ProducerFenced,
                ErrorCode::TopicAuthorizationFailed,
                ErrorCode::TransactionalIdAuthorizationFailed,
                ErrorCode::TransactionAbortable,
                ErrorCode::UnknownProducerId,
                ErrorCode::UnknownTopicOrPartition,
            ],
        ],
        has_topics: false,
        has_groups: false,
    };

    /// Kafka adds all partitions or none.
    fn split(self, _: &Selector<'_>) -> Split<Self> {
        Split::whole(true, self)
    }

    /// Clients send the versions up to 3. The later ones are for brokers.
    fn refusal(&self, error: ErrorCode, _: i16) -> AddPartitionsToTxnResponse {
        let result = |partition_index: &i32| AddPartitionsToTxnPartitionResult {
            partition_index: *partition_index,
            partition_error_code: error.code(),
        };

        let topics = self
            .v3_and_below_topics
            .iter()
            .map(|topic| AddPartitionsToTxnTopicResult {
                name: topic.name.clone(),
                results_by_partition: topic.partitions.iter().map(result).collect(),
            });

        AddPartitionsToTxnResponse {
            error_code: error.code(),
            results_by_topic_v3_and_below: topics.collect(),
            ..Default::default()
        }
    }
}

impl Failable for AddOffsetsToTxnRequest {
    const ABILITIES: Abilities = Abilities {
        errors: [
            OF_COORDINATOR,
            &[
                ErrorCode::ConcurrentTransactions,
                ErrorCode::GroupAuthorizationFailed,
                ErrorCode::InvalidProducerEpoch,
                ErrorCode::InvalidProducerIdMapping,
                ErrorCode::InvalidTxnState,
                ErrorCode::ProducerFenced,
                ErrorCode::TransactionalIdAuthorizationFailed,
                ErrorCode::TransactionAbortable,
                ErrorCode::UnknownProducerId,
            ],
        ],
        has_topics: false,
        has_groups: true,
    };

    fn split(self, selector: &Selector<'_>) -> Split<Self> {
        Split::whole(selector.has_group(&self.group_id), self)
    }

    fn refusal(&self, error: ErrorCode, _: i16) -> AddOffsetsToTxnResponse {
        AddOffsetsToTxnResponse {
            error_code: error.code(),
            ..Default::default()
        }
    }
}

impl Failable for TxnOffsetCommitRequest {
    const ABILITIES: Abilities = Abilities {
        errors: [
            OF_COORDINATOR,
            &[
                ErrorCode::ConcurrentTransactions,
                ErrorCode::FencedInstanceId,
                ErrorCode::GroupAuthorizationFailed,
                ErrorCode::GroupIdNotFound,
                ErrorCode::IllegalGeneration,
                ErrorCode::InvalidCommitOffsetSize,
                ErrorCode::InvalidGroupId,
                ErrorCode::InvalidProducerEpoch,
                ErrorCode::InvalidProducerIdMapping,
                ErrorCode::InvalidTxnState,
                ErrorCode::OffsetMetadataTooLarge,
                ErrorCode::ProducerFenced,
                ErrorCode::RebalanceInProgress,
                ErrorCode::RequestTimedOut,
                ErrorCode::StaleMemberEpoch,
                ErrorCode::TopicAuthorizationFailed,
                ErrorCode::TransactionalIdAuthorizationFailed,
                ErrorCode::TransactionAbortable,
                ErrorCode::UnknownMemberId,
                ErrorCode::UnknownProducerId,
                ErrorCode::UnknownTopicId,
                ErrorCode::UnknownTopicOrPartition,
                ErrorCode::UnsupportedForMessageFormat,
            ],
        ],
        has_topics: true,
        has_groups: true,
    };

    fn split(self, selector: &Selector<'_>) -> Split<Self> {
        let has_group = selector.has_group(&self.group_id);
        Split::by_items(
            self,
            |request| &mut request.topics,
            |topic| has_group && selector.has_topic(&topic.name, topic.topic_id),
        )
    }

    fn refusal(&self, error: ErrorCode, _: i16) -> TxnOffsetCommitResponse {
        let result = |partition_index| TxnOffsetCommitResponsePartition {
            partition_index,
            error_code: error.code(),
        };

        let topics = self
            .topics
            .iter()
            .map(|topic| TxnOffsetCommitResponseTopic {
                name: topic.name.clone(),
                topic_id: topic.topic_id,
                partitions: topic
                    .partitions
                    .iter()
                    .map(|it| result(it.partition_index))
                    .collect(),
            });

        TxnOffsetCommitResponse {
            topics: topics.collect(),
            ..Default::default()
        }
    }

    fn merge(response: &mut TxnOffsetCommitResponse, other: TxnOffsetCommitResponse) {
        response.topics.extend(other.topics);
    }
}

impl Failable for EndTxnRequest {
    const ABILITIES: Abilities = Abilities {
        errors: [
            OF_COORDINATOR,
            &[
                ErrorCode::ConcurrentTransactions,
                ErrorCode::InvalidProducerEpoch,
                ErrorCode::InvalidProducerIdMapping,
                ErrorCode::InvalidTxnState,
                ErrorCode::ProducerFenced,
                ErrorCode::TransactionalIdAuthorizationFailed,
                ErrorCode::TransactionAbortable,
                ErrorCode::UnknownProducerId,
            ],
        ],
        has_topics: false,
        has_groups: false,
    };

    fn split(self, _: &Selector<'_>) -> Split<Self> {
        Split::whole(true, self)
    }

    fn refusal(&self, error: ErrorCode, _: i16) -> EndTxnResponse {
        EndTxnResponse {
            error_code: error.code(),
            ..Default::default()
        }
    }
}
