//! ShareGroupHeartbeat and ShareGroupDescribe (KIP-932).

use dohle_coordinator_runtime::join_all;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::share_group_describe_response::DescribedGroup;
use dohle_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use tokio::time::{Instant, timeout_at};

use super::{GroupCoordinator, RequestInfo, is_blank};
use crate::error::GroupError;
use crate::modern::epochs::{JOIN_EPOCH, LEAVE_EPOCH};
use crate::modern::subscriptions::sorted;
use crate::share::heartbeat::{Heartbeat, HeartbeatReply};
use crate::share::initialization::JoinPreparation;
use crate::share::manager::ShareRequest;
use crate::share::persister::SharePersister;
use crate::share::state_lock::Attempt;

/// The maximum length of a member id in UTF-16 units, which is that of a UUID with hyphens.
const MEMBER_ID_LENGTH_MAX: usize = 36;

impl GroupCoordinator {
    /// ShareGroupHeartbeat, version 1. A join waits until its topics are initialized, but at most for half of the
    /// heartbeat interval, so that its response can have the assignment.
    pub async fn share_group_heartbeat(
        &self,
        info: RequestInfo,
        request: ShareGroupHeartbeatRequest,
        persister: &impl SharePersister,
    ) -> ShareGroupHeartbeatResponse {
        self.decide_share_heartbeat(info, request, persister)
            .await
            .unwrap_or_else(|GroupError { code, message }| ShareGroupHeartbeatResponse {
                error_code: code.code(),
                error_message: message,
                ..Default::default()
            })
    }

    /// ShareGroupDescribe, version 1. The caller adds the authorized operations.
    pub async fn share_group_describe(&self, mut group_ids: Vec<String>) -> Vec<DescribedGroup> {
        // Kafka reports invalid ids first.
        group_ids.sort_by_key(|id| !id.is_empty());

        let described = group_ids.into_iter().map(|group_id| async move {
            let described = if group_id.is_empty() {
                Err(ErrorCode::InvalidGroupId.into())
            } else {
                let describe = |responder| ShareRequest::Describe(group_id.clone(), responder);
                self.share_request(self.partition_for(&group_id), describe)
                    .await
                    .map_err(GroupError::with_default_message)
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

    async fn decide_share_heartbeat(
        &self,
        RequestInfo {
            client_id,
            client_address,
            ..
        }: RequestInfo,
        mut request: ShareGroupHeartbeatRequest,
        persister: &impl SharePersister,
    ) -> Result<ShareGroupHeartbeatResponse, GroupError> {
        validate(&request)?;
        request.subscribed_topic_names = request.subscribed_topic_names.map(sorted);

        let partition = self.partition_for(&request.group_id);
        if request.member_epoch == JOIN_EPOCH {
            // Boxed, so that the futures of all other heartbeats stay small.
            Box::pin(self.prepare_join(partition, &request, persister)).await?;
        }

        let heartbeat = Box::new(Heartbeat {
            request,
            client_id,
            client_address,
        });
        let HeartbeatReply {
            response,
            initialization,
        } = self
            .share_request(partition, |responder| {
                ShareRequest::Heartbeat(heartbeat, responder)
            })
            .await?;

        if let Some(initialization) = initialization {
            // The task goes on by itself.
            drop(self.initialize_subscribed_topics(initialization, persister));
        }

        Ok(response)
    }

    /// Initializes the topics of a joining member, or waits for another member that does so. If that fails or takes too
    /// long, the member joins without partitions, and a later heartbeat assigns them.
    async fn prepare_join(
        &self,
        partition: i32,
        request: &ShareGroupHeartbeatRequest,
        persister: &impl SharePersister,
    ) -> Result<(), GroupError> {
        let arrival = Instant::now();
        let prepare = |responder| ShareRequest::PrepareJoin {
            group_id: request.group_id.clone(),
            member_id: request.member_id.clone(),
            topics: request.subscribed_topic_names.clone().unwrap_or_default(),
            responder,
        };

        while let Some(JoinPreparation { attempt, wait_max }) =
            self.share_request(partition, prepare).await?
        {
            match attempt {
                Attempt::Started(initialization) => {
                    let task = self.initialize_subscribed_topics(initialization, persister);
                    // The task logs its failures.
                    let _ = timeout_at(arrival + wait_max, task).await;
                    break;
                }
                Attempt::Blocked(lock) => {
                    if timeout_at(arrival + wait_max, lock.wait()).await.is_err() {
                        break;
                    }
                }
            }
        }

        Ok(())
    }
}

/// The checks that do not depend on the group, in Kafka's order and with its messages.
fn validate(request: &ShareGroupHeartbeatRequest) -> Result<(), GroupError> {
    if !(1..=MEMBER_ID_LENGTH_MAX).contains(&request.member_id.encode_utf16().count()) {
        return Err(ErrorCode::InvalidRequest.into());
    }

    let lacks_topics = request
        .subscribed_topic_names
        .as_ref()
        .is_none_or(Vec::is_empty);
    let checks = [
        (is_blank(&request.member_id), "MemberId can't be empty."),
        (is_blank(&request.group_id), "GroupId can't be empty."),
        (
            request.rack_id.as_deref().is_some_and(is_blank),
            "RackId can't be empty.",
        ),
        (
            request.member_epoch == JOIN_EPOCH && lacks_topics,
            "SubscribedTopicNames must be set in first request.",
        ),
        (
            request.member_epoch < LEAVE_EPOCH,
            "MemberEpoch is invalid.",
        ),
    ];
    match checks.into_iter().find(|(applies, _)| *applies) {
        Some((_, message)) => Err(GroupError::new(ErrorCode::InvalidRequest, message)),
        None => Ok(()),
    }
}
