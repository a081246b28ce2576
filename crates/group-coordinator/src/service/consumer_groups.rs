//! The APIs of consumer groups (KIP-848).

use std::pin::pin;
use std::sync::Arc;

use dohle_coordinator_runtime::join_all;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::consumer_group_describe_response::DescribedGroup;
use dohle_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use dohle_seams::RandomnessExt as _;
use tokio::time::sleep_until;

use super::{GroupCoordinator, RequestInfo, flatten, is_blank};
use crate::cluster_view::MetadataChange;
use crate::consumer::assignors::Assignor;
use crate::consumer::heartbeat::{Heartbeat, HeartbeatReply, Hold};
use crate::error::GroupError;
use crate::inputs::GroupRequest;
use crate::modern::epochs::{JOIN_EPOCH, STATIC_LEAVE_EPOCH};
use crate::modern::heartbeat_timing::UNCHANGED_TIMEOUT;

impl GroupCoordinator {
    /// ConsumerGroupHeartbeat, versions 0 and 1. If heartbeats are held, a response that changes nothing may wait for
    /// most of the heartbeat interval, until the member's assignment changes or `interruption` resolves.
    pub async fn consumer_group_heartbeat(
        self,
        info: RequestInfo,
        mut request: ConsumerGroupHeartbeatRequest,
        interruption: impl Future<Output = ()>,
    ) -> ConsumerGroupHeartbeatResponse {
        if let Err(error) = validate(&request, info.api_version, &self.0.config.assignors) {
            return error.into_response();
        }

        if request.member_id.is_empty() && request.member_epoch == JOIN_EPOCH {
            request.member_id = self.0.randomness.uuid().to_string();
        }

        let partition = self.partition_for(&request.group_id);
        let RequestInfo {
            client_id,
            client_address,
            visible_topics: visible,
            ..
        } = info;
        let mut heartbeat = Box::new(Heartbeat {
            request,
            client_id,
            client_address,
            visible,
            resumes: None,
        });

        // Each time that a held heartbeat is woken, the shard decides it again. An assignment in a response that was
        // held back is carried over to the next one.
        let mut interruption = pin!(interruption);
        let mut unsent_assignment = None;
        loop {
            let reply = self
                .0
                .runtime
                .request(partition, |responder| {
                    GroupRequest::ConsumerHeartbeat(heartbeat, responder)
                })
                .await;
            let HeartbeatReply { mut response, hold } = match flatten(reply) {
                Ok(reply) => reply,
                Err(error) => return error.into_response(),
            };
            response.assignment = response.assignment.or(unsent_assignment);

            let Some(Hold {
                until,
                wakeup,
                resumption,
            }) = hold
            else {
                return response;
            };

            tokio::select! {
                biased;
                // The end of the shard wakes the heartbeat as well.
                _ = wakeup => {
                    heartbeat = resumption;
                    unsent_assignment = response.assignment;
                }
                () = &mut interruption => return response,
                () = sleep_until(until) => return response,
            }
        }
    }

    /// ConsumerGroupDescribe, versions 0 and 1. The caller adds the authorized operations.
    pub async fn consumer_group_describe(&self, mut group_ids: Vec<String>) -> Vec<DescribedGroup> {
        // Kafka reports invalid ids first.
        group_ids.sort_by_key(|id| !id.is_empty());

        let described = group_ids.into_iter().map(|group_id| async move {
            let described = if group_id.is_empty() {
                Err(ErrorCode::InvalidGroupId.into())
            } else {
                let reply = self
                    .request(&group_id, |responder| {
                        GroupRequest::DescribeConsumerGroup(group_id.clone(), responder)
                    })
                    .await;
                flatten(reply)
            };
            described.unwrap_or_else(|GroupError { code, message }| DescribedGroup {
                group_id,
                error_code: code.code(),
                error_message: message,
                ..DescribedGroup::default()
            })
        });

        join_all(described).await
    }

    /// Reports that topics, racks, ACLs or the settings of groups have changed. The future only has to be polled for
    /// shards whose mailboxes are full; all others have the report when this returns.
    pub fn on_metadata_changed(
        &self,
        change: MetadataChange,
    ) -> impl Future<Output = ()> + Send + use<> {
        let runtime = &self.0.runtime;
        let change = Arc::new(change);
        let report = |partition| {
            runtime.request(partition, |responder| {
                GroupRequest::MetadataChanged(Arc::clone(&change), responder)
            })
        };
        let reports: Vec<_> = runtime.partitions().into_iter().map(report).collect();

        // A shard that is loading or gone has nothing that could be outdated.
        async move {
            join_all(reports).await;
        }
    }
}

/// The checks that do not depend on the group, in Kafka's order and with its messages.
fn validate(
    request: &ConsumerGroupHeartbeatRequest,
    version: i16,
    assignors: &[Assignor],
) -> Result<(), GroupError> {
    let epoch = request.member_epoch;
    let joins = epoch == JOIN_EPOCH;
    let needs_member_id = version >= 1 || (epoch > STATIC_LEAVE_EPOCH && !joins);
    let lacks_subscription =
        request.subscribed_topic_names.is_none() && request.subscribed_topic_regex.is_none();
    let checks = [
        (
            needs_member_id && is_blank(&request.member_id),
            "MemberId can't be empty.",
        ),
        (is_blank(&request.group_id), "GroupId can't be empty."),
        (
            request.instance_id.as_deref().is_some_and(is_blank),
            "InstanceId can't be empty.",
        ),
        (
            request.rack_id.as_deref().is_some_and(is_blank),
            "RackId can't be empty.",
        ),
        (
            joins && request.rebalance_timeout_ms == UNCHANGED_TIMEOUT,
            "RebalanceTimeoutMs must be provided in first request.",
        ),
        (
            joins && !request.topic_partitions.as_ref().is_some_and(Vec::is_empty),
            "TopicPartitions must be empty when (re-)joining.",
        ),
        (
            joins && lacks_subscription,
            "Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when (re-)joining.",
        ),
        (
            epoch == STATIC_LEAVE_EPOCH && request.instance_id.is_none(),
            "InstanceId can't be null.",
        ),
        (epoch < STATIC_LEAVE_EPOCH, "MemberEpoch is invalid."),
    ];
    if let Some((_, message)) = checks.into_iter().find(|(applies, _)| *applies) {
        return Err(GroupError::new(ErrorCode::InvalidRequest, message));
    }

    let names = || assignors.iter().map(|assignor| assignor.name());
    let asked = request.server_assignor.as_ref();
    match asked.filter(|asked| !names().any(|name| name == *asked)) {
        None => Ok(()),
        Some(asked) => {
            let supported = names().collect::<Vec<_>>().join(", ");
            let message = format!(
                "ServerAssignor {asked} is not supported. Supported assignors: {supported}."
            );
            Err(GroupError::new(ErrorCode::UnsupportedAssignor, message))
        }
    }
}
