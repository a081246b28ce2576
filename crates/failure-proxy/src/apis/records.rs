//! Producing and fetching.

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use dohle_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use dohle_protocol::messages::{
    FetchRequest, FetchResponse, ProduceRequest, ProduceResponse, ShareAcknowledgeRequest,
    ShareAcknowledgeResponse, ShareFetchRequest, ShareFetchResponse,
};

use super::{Abilities, Failable, OF_LEADER, Split};
use crate::gaps::Gaps;
use crate::selector::Selector;

/// The epoch of a fetch request that asks for a new session.
const INITIAL_EPOCH: i32 = 0;
/// The epoch of a fetch request without a session.
const FINAL_EPOCH: i32 = -1;

impl Failable for ProduceRequest {
    const ABILITIES: Abilities = Abilities {
        errors: [
            OF_LEADER,
            &[
                ErrorCode::ClusterAuthorizationFailed,
                ErrorCode::ConcurrentTransactions,
                ErrorCode::CorruptMessage,
                ErrorCode::DuplicateSequenceNumber,
                ErrorCode::InvalidProducerEpoch,
                ErrorCode::InvalidProducerIdMapping,
                ErrorCode::InvalidRecord,
                ErrorCode::InvalidRequiredAcks,
                ErrorCode::InvalidTimestamp,
                ErrorCode::InvalidTopicException,
                ErrorCode::InvalidTxnState,
                ErrorCode::LeaderNotAvailable,
                ErrorCode::MessageTooLarge,
                ErrorCode::NetworkException,
                ErrorCode::NotEnoughReplicas,
                ErrorCode::NotEnoughReplicasAfterAppend,
                ErrorCode::OutOfOrderSequenceNumber,
                ErrorCode::PolicyViolation,
                ErrorCode::RecordListTooLarge,
                ErrorCode::RequestTimedOut,
                ErrorCode::TransactionalIdAuthorizationFailed,
                ErrorCode::TransactionAbortable,
                ErrorCode::UnknownProducerId,
                ErrorCode::UnknownTopicId,
                ErrorCode::UnsupportedCompressionType,
                ErrorCode::UnsupportedForMessageFormat,
            ],
        ],
        has_topics: true,
        has_groups: false,
    };

    fn split(self, selector: &Selector<'_>) -> Split<Self> {
        Split::by_items(
            self,
            |request| &mut request.topic_data,
            |topic| selector.has_topic(&topic.name, topic.topic_id),
        )
    }

    fn refusal(&self, error: ErrorCode, _: i16) -> ProduceResponse {
        let result = |index| PartitionProduceResponse {
            index,
            error_code: error.code(),
            base_offset: -1,
            ..Default::default()
        };

        let topics = self.topic_data.iter().map(|topic| TopicProduceResponse {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partition_responses: topic
                .partition_data
                .iter()
                .map(|it| result(it.index))
                .collect(),
        });

        ProduceResponse {
            responses: topics.collect(),
            ..Default::default()
        }
    }

    /// A gap can divide the partitions of one topic, which clients expect together.
    fn merge(response: &mut ProduceResponse, other: ProduceResponse) {
        for topic in other.responses {
            let mut known = response.responses.iter_mut();
            match known.find(|it| it.name == topic.name && it.topic_id == topic.topic_id) {
                Some(known) => known.partition_responses.extend(topic.partition_responses),
                None => response.responses.push(topic),
            }
        }
    }

    fn open_gaps(&self, gaps: &mut Gaps) {
        gaps.open(self);
    }

    fn split_at_gaps(mut self, gaps: &mut Gaps) -> Split<Self> {
        let topic_data = gaps.take_overtaking(&mut self);
        if topic_data.is_empty() {
            return Split::whole(false, self);
        }

        self.topic_data
            .retain(|topic| !topic.partition_data.is_empty());
        Split {
            selected: Some(Self {
                topic_data,
                ..self.clone()
            }),
            rest: (!self.topic_data.is_empty()).then_some(self),
        }
    }

    fn expects_response(&self) -> bool {
        self.acks != 0
    }
}

impl Failable for FetchRequest {
    const ABILITIES: Abilities = Abilities {
        errors: [
            OF_LEADER,
            &[
                ErrorCode::CorruptMessage,
                ErrorCode::FencedLeaderEpoch,
                ErrorCode::InconsistentTopicId,
                ErrorCode::OffsetNotAvailable,
                ErrorCode::OffsetOutOfRange,
                ErrorCode::ReplicaNotAvailable,
                ErrorCode::UnknownLeaderEpoch,
                ErrorCode::UnknownTopicId,
                ErrorCode::UnsupportedCompressionType,
            ],
        ],
        has_topics: true,
        has_groups: false,
    };

    fn split(self, selector: &Selector<'_>) -> Split<Self> {
        let mut split = Split::by_items(
            self,
            |request| &mut request.topics,
            |topic| selector.has_topic(&topic.topic, topic.topic_id),
        );

        // Kafka does not wait for records if a partition has an error.
        if let (Some(_), Some(rest)) = (&split.selected, &mut split.rest) {
            rest.max_wait_ms = 0;
        }

        split
    }

    fn refusal(&self, error: ErrorCode, _: i16) -> FetchResponse {
        let result = |partition_index| PartitionData {
            partition_index,
            error_code: error.code(),
            high_watermark: -1,
            ..Default::default()
        };

        let topics = self.topics.iter().map(|topic| FetchableTopicResponse {
            topic: topic.topic.clone(),
            topic_id: topic.topic_id,
            partitions: topic
                .partitions
                .iter()
                .map(|it| result(it.partition))
                .collect(),
        });

        FetchResponse {
            responses: topics.collect(),
            ..Default::default()
        }
    }

    fn merge(response: &mut FetchResponse, other: FetchResponse) {
        response.responses.extend(other.responses);
    }

    /// The requests of a fetch session do not name their topics. So the client gets no session, as from a broker whose
    /// cache is full.
    fn adapt(&mut self) -> bool {
        let asks_for_session = self.session_epoch == INITIAL_EPOCH;
        if asks_for_session {
            self.session_epoch = FINAL_EPOCH;
        }

        asks_for_session
    }
}

impl Failable for ShareFetchRequest {
    const ABILITIES: Abilities = Abilities {
        errors: [
            &[],
            &[
                ErrorCode::GroupAuthorizationFailed,
                ErrorCode::InvalidShareSessionEpoch,
                ErrorCode::ShareSessionLimitReached,
                ErrorCode::ShareSessionNotFound,
                ErrorCode::UnknownMemberId,
            ],
        ],
        has_topics: false,
        has_groups: true,
    };

    fn split(self, selector: &Selector<'_>) -> Split<Self> {
        Split::whole(
            selector.has_group(self.group_id.as_deref().unwrap_or_default()),
            self,
        )
    }

    fn refusal(&self, error: ErrorCode, _: i16) -> ShareFetchResponse {
        ShareFetchResponse {
            error_code: error.code(),
            ..Default::default()
        }
    }
}

impl Failable for ShareAcknowledgeRequest {
    const ABILITIES: Abilities = Abilities {
        errors: [
            &[],
            &[
                ErrorCode::GroupAuthorizationFailed,
                ErrorCode::InvalidShareSessionEpoch,
                ErrorCode::ShareSessionNotFound,
                ErrorCode::UnknownMemberId,
            ],
        ],
        has_topics: false,
        has_groups: true,
    };

    fn split(self, selector: &Selector<'_>) -> Split<Self> {
        Split::whole(
            selector.has_group(self.group_id.as_deref().unwrap_or_default()),
            self,
        )
    }

    fn refusal(&self, error: ErrorCode, _: i16) -> ShareAcknowledgeResponse {
        ShareAcknowledgeResponse {
            error_code: error.code(),
            ..Default::default()
        }
    }
}
