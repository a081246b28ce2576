//! OffsetForLeaderEpoch (API key 23): returns the end offset of a leader epoch, so that readers can detect truncation
//! (KIP-101, KIP-320).

use dohle_model::{LeaderEpoch, PartitionIndex};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::offset_for_leader_epoch_request::OffsetForLeaderPartition;
use dohle_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use dohle_protocol::messages::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};

impl Api for OffsetForLeaderEpochRequest {
    fn authorize(
        &mut self,
        access: &Access,
        _: i16,
    ) -> Authorization<OffsetForLeaderEpochResponse> {
        if access.permits_on_cluster(Operation::ClusterAction) {
            return Authorization::Allowed;
        }

        let denied: Vec<_> = self
            .topics
            .extract_if(.., |topic| !access.topic(Operation::Describe, &topic.topic))
            .collect();

        Authorization::partial(move |response: &mut OffsetForLeaderEpochResponse| {
            let error_code = ErrorCode::TopicAuthorizationFailed.code();
            let refuse = |partition| EpochEndOffset {
                partition,
                error_code,
                ..Default::default()
            };
            response.topics.extend(denied.into_iter().map(|topic| {
                OffsetForLeaderTopicResult {
                    topic: topic.topic,
                    partitions: topic
                        .partitions
                        .into_iter()
                        .map(|asked| refuse(asked.partition))
                        .collect(),
                }
            }));
        })
    }
}

/// The epoch sent by clients that do not know it.
const UNDEFINED_EPOCH: i32 = -1;

/// Returns a separate result for each partition. An unknown epoch results in -1, without an error.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: OffsetForLeaderEpochRequest,
) -> Answer<OffsetForLeaderEpochResponse> {
    let topics = request
        .topics
        .into_iter()
        .map(|topic| OffsetForLeaderTopicResult {
            partitions: topic
                .partitions
                .iter()
                .map(|asked| lookup(context, &topic.topic, asked))
                .collect(),
            topic: topic.topic,
        })
        .collect();

    Answer::Now(OffsetForLeaderEpochResponse {
        topics,
        ..OffsetForLeaderEpochResponse::default()
    })
}

fn lookup(
    context: &RequestContext<'_>,
    topic: &str,
    asked: &OffsetForLeaderPartition,
) -> EpochEndOffset {
    // As in Kafka, any other number is an epoch, even if it never existed.
    let requested = Some(asked.current_leader_epoch)
        .filter(|epoch| *epoch != UNDEFINED_EPOCH)
        .map(LeaderEpoch);
    let found = context
        .partition(topic, PartitionIndex(asked.partition))
        .and_then(|partition| {
            partition
                .check_leadership(requested)
                .map_err(|error| error.error_code())?;
            let epoch = Some(asked.leader_epoch).filter(|epoch| *epoch != UNDEFINED_EPOCH);
            Ok(epoch.and_then(|epoch| partition.end_offset_for_epoch(LeaderEpoch(epoch))))
        });

    match found {
        Ok(Some((epoch, end))) => EpochEndOffset {
            error_code: ErrorCode::None.code(),
            partition: asked.partition,
            leader_epoch: epoch.0,
            end_offset: end.0,
        },
        Ok(None) => EpochEndOffset {
            partition: asked.partition,
            ..EpochEndOffset::default()
        },
        Err(error) => EpochEndOffset {
            error_code: error.code(),
            partition: asked.partition,
            ..EpochEndOffset::default()
        },
    }
}
