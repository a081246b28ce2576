//! ShareAcknowledge (API key 79): ends deliveries of a share group's member, or renews their locks (KIP-932, KIP-1222).
//! ShareFetch carries the same acknowledgements, and uses the functions here.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dohle_metadata::Image;
use dohle_metadata::features::has_share_groups;
use dohle_model::{Offset, PartitionIndex, TopicId};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::share_acknowledge_response::{
    LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareAcknowledgeTopicResponse,
};
use dohle_protocol::messages::{ShareAcknowledgeRequest, ShareAcknowledgeResponse};
use dohle_security::Operation;
use dohle_share_partitions::{
    AcknowledgementBatch, Acknowledgements, FINAL_EPOCH, SessionKey, TopicIdPartition,
};

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};
use crate::request::leader_hints::LeaderHints;
use crate::sharing::partition::PendingAcknowledgement;

/// The length of a UUID with hyphens.
const MEMBER_ID_LENGTH_MAX: usize = 36;

impl Api for ShareAcknowledgeRequest {
    /// Topics are checked by the handler, in the same way for both requests.
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<ShareAcknowledgeResponse> {
        let is_allowed = may_use_group(access, self.group_id.as_deref());
        Authorization::all_or_nothing(is_allowed, || refusal(ErrorCode::GroupAuthorizationFailed))
    }
}

fn refusal(error: ErrorCode) -> ShareAcknowledgeResponse {
    ShareAcknowledgeResponse {
        error_code: error.code(),
        ..Default::default()
    }
}

/// Responds once the acknowledgements are written.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: ShareAcknowledgeRequest,
) -> Answer<ShareAcknowledgeResponse> {
    let manager = &context.broker.share_partitions;
    let epoch = request.share_session_epoch;
    let entered = session_key(context, request.group_id, request.member_id).and_then(|key| {
        let (_, lock_duration) = manager
            .continue_session(&key, epoch)
            .map_err(|it| it.error_code())?;
        Ok((key, lock_duration))
    });
    let (key, lock_duration) = match entered {
        Ok(entered) => entered,
        Err(error) => return Answer::Now(refusal(error)),
    };

    let mut batches = BatchesByPartition::new();
    for topic in request.topics {
        for partition in topic.partitions {
            let id = (
                TopicId(topic.topic_id),
                PartitionIndex(partition.partition_index),
            );
            let sent = partition.acknowledgement_batches.into_iter();
            let sent = sent.map(|it| batch(it.first_offset, it.last_offset, it.acknowledge_types));
            batches.entry(id).or_default().extend(sent);
        }
    }

    if epoch == FINAL_EPOCH {
        manager.hand_over(&key);
    }

    let pending = acknowledge(
        context,
        &mut TopicChecks::new(context),
        &key,
        batches,
        request.is_renew_ack,
    );

    if epoch == FINAL_EPOCH {
        manager.close_session(&key);
    }

    let broker = Arc::clone(context.broker);
    let listener = context.listener();
    Answer::Later(Box::pin(async move {
        let mut results = Vec::with_capacity(pending.len());
        for (id, pending) in pending {
            results.push((id, pending.result().await.err()));
        }

        let image = broker.image.load();
        let mut hints = LeaderHints::new(&broker, &listener, &image);
        let mut responses: Vec<ShareAcknowledgeTopicResponse> = Vec::new();
        for (id @ (TopicId(topic_id), index), refusal) in results {
            let error = refusal
                .as_ref()
                .map_or(ErrorCode::None, |refusal| refusal.code);
            let (leader_id, leader_epoch) =
                current_leader(&mut hints, &image, id, error).unwrap_or_default();

            let partition = PartitionData {
                partition_index: index.0,
                error_code: error.code(),
                error_message: refusal
                    .and_then(|refusal| refusal.message)
                    .map(Cow::into_owned),
                current_leader: LeaderIdAndEpoch {
                    leader_id,
                    leader_epoch,
                },
            };

            match responses
                .last_mut()
                .filter(|topic| topic.topic_id == topic_id)
            {
                Some(topic) => topic.partitions.push(partition),
                None => responses.push(ShareAcknowledgeTopicResponse {
                    topic_id,
                    partitions: vec![partition],
                }),
            }
        }

        let endpoints = hints.endpoints().iter().cloned();
        let endpoints = endpoints.map(|it| NodeEndpoint {
            node_id: it.node_id,
            host: it.host,
            port: it.port,
            rack: it.rack,
        });

        ShareAcknowledgeResponse {
            acquisition_lock_timeout_ms: milliseconds(lock_duration),
            responses,
            node_endpoints: endpoints.collect(),
            ..Default::default()
        }
    }))
}

/// Whether the client may read the group. A request without a group passes, because it is refused as invalid.
pub(super) fn may_use_group(access: &Access, group_id: Option<&str>) -> bool {
    group_id.is_none_or(|group_id| access.group(Operation::Read, group_id))
}

/// Checks that share groups are enabled, and that a request names its group and its member.
pub(super) fn session_key(
    context: &RequestContext<'_>,
    group_id: Option<String>,
    member_id: Option<String>,
) -> Result<SessionKey, ErrorCode> {
    if !has_share_groups(&context.image) {
        return Err(ErrorCode::UnsupportedVersion);
    }

    let member_id =
        member_id.filter(|id| (1..=MEMBER_ID_LENGTH_MAX).contains(&id.encode_utf16().count()));
    let (group_id, member_id) = group_id.zip(member_id).ok_or(ErrorCode::InvalidRequest)?;
    Ok(SessionKey {
        group_id: group_id.into(),
        member_id: member_id.into(),
    })
}

/// Checks that partitions exist and that the client may read them, with one decision for each topic.
pub(super) struct TopicChecks<'a> {
    context: &'a RequestContext<'a>,
    /// The number of partitions of each topic that was checked, or its error.
    topics: BTreeMap<TopicId, Result<usize, ErrorCode>>,
}

impl<'a> TopicChecks<'a> {
    pub(super) fn new(context: &'a RequestContext<'a>) -> Self {
        Self {
            context,
            topics: BTreeMap::new(),
        }
    }

    pub(super) fn check(&mut self, (topic_id, index): TopicIdPartition) -> Result<(), ErrorCode> {
        let RequestContext { image, access, .. } = self.context;
        let count = (*self.topics.entry(topic_id).or_insert_with(|| {
            let topic = image
                .topic_by_id(topic_id)
                .ok_or(ErrorCode::UnknownTopicId)?;
            let is_allowed = access
                .as_ref()
                .is_none_or(|access| access.topic(Operation::Read, &topic.name));
            if is_allowed {
                Ok(topic.partition_count())
            } else {
                Err(ErrorCode::TopicAuthorizationFailed)
            }
        }))?;

        let exists = usize::try_from(index.0).is_ok_and(|index| index < count);
        if exists {
            Ok(())
        } else {
            Err(ErrorCode::UnknownTopicOrPartition)
        }
    }
}

/// The acknowledgements of a request. A partition that it names twice has the batches of both.
pub(super) type BatchesByPartition = BTreeMap<TopicIdPartition, Vec<AcknowledgementBatch>>;

pub(super) fn batch(first_offset: i64, last_offset: i64, types: Vec<i8>) -> AcknowledgementBatch {
    AcknowledgementBatch {
        first_offset: Offset(first_offset),
        last_offset: Offset(last_offset),
        types,
    }
}

/// Applies the acknowledgements of a request, and returns the results in the order of the partitions.
pub(super) fn acknowledge(
    context: &RequestContext<'_>,
    checks: &mut TopicChecks<'_>,
    key: &SessionKey,
    batches: BatchesByPartition,
    announces_renewal: bool,
) -> Vec<(TopicIdPartition, PendingAcknowledgement)> {
    let mut has_applied = false;
    let apply = |(id, batches)| {
        let checked = match (
            checks.check(id),
            Acknowledgements::new(batches, announces_renewal),
        ) {
            (Err(error @ ErrorCode::UnknownTopicId), _) | (Err(error), Ok(_)) => Err(error),
            (_, Err(_)) => Err(ErrorCode::InvalidRequest),
            (Ok(()), Ok(acknowledgements)) => Ok(acknowledgements),
        };

        let pending = match checked {
            Err(error) => PendingAcknowledgement::Done(Err(error.into())),
            Ok(acknowledgements) if acknowledgements.is_empty() => {
                PendingAcknowledgement::Done(Ok(()))
            }
            Ok(acknowledgements) => {
                has_applied = true;
                context
                    .broker
                    .share_partitions
                    .acknowledge(key, id, &acknowledgements)
            }
        };

        (id, pending)
    };

    let mut results: Vec<_> = batches.into_iter().map(apply).collect();

    // Kafka reports partitions without acknowledgements only beside others that have valid ones.
    results.retain(|(_, pending)| {
        has_applied || !matches!(pending, PendingAcknowledgement::Done(Ok(())))
    });

    results
}

/// Returns the leader and its epoch if `error` sends the client there (KIP-951).
pub(super) fn current_leader(
    hints: &mut LeaderHints<'_>,
    image: &Image,
    (topic_id, index): TopicIdPartition,
    error: ErrorCode,
) -> Option<(i32, i32)> {
    if !matches!(
        error,
        ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch
    ) {
        return None;
    }

    let topic = image.topic_by_id(topic_id);
    let leader = topic.and_then(|topic| hints.of(topic, index));
    Some(leader.unwrap_or((-1, -1)))
}

pub(super) fn milliseconds(duration: Duration) -> i32 {
    i32::try_from(duration.as_millis()).unwrap_or(i32::MAX)
}
