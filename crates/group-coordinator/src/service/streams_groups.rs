//! The APIs of streams groups (KIP-1071).

use std::sync::Arc;

use dohle_coordinator_runtime::join_all;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::streams_group_describe_response::DescribedGroup;
use dohle_protocol::messages::streams_group_heartbeat_request::{TaskIds, TaskOffset};
use dohle_protocol::messages::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};

use super::{GroupCoordinator, RequestInfo, flatten, is_blank};
use crate::error::GroupError;
use crate::inputs::GroupRequest;
use crate::modern::epochs::{JOIN_EPOCH, STATIC_LEAVE_EPOCH};
use crate::modern::heartbeat_timing::UNCHANGED_TIMEOUT;
use crate::streams::heartbeat::{Heartbeat, StreamsHeartbeatReply};
use crate::streams::manager::StreamsRequest;
use crate::streams::tasks::{TaskId, TaskOffsets, Tasks, TasksTuple, of_subtopology};
use crate::streams::topology::{self, Topology};

/// The status of a topology's description in a cluster that stores none. Kafka needs a plug-in to store them.
const DESCRIPTION_NOT_STORED: i8 = 1;

impl GroupCoordinator {
    /// StreamsGroupHeartbeat, versions 0 and 1. The caller has checked the names of the topics and the access to them.
    pub fn streams_group_heartbeat(
        &self,
        info: RequestInfo,
        request: StreamsGroupHeartbeatRequest,
    ) -> impl Future<Output = StreamsHeartbeatReply> + Send + use<> {
        let reply = Heartbeat::parse(info, request).map(|heartbeat| {
            self.0.runtime.request(
                self.partition_for(&heartbeat.request.group_id),
                |responder| {
                    GroupRequest::Streams(StreamsRequest::Heartbeat(Box::new(heartbeat), responder))
                },
            )
        });

        async move {
            let decided = match reply {
                Ok(reply) => flatten(reply.await),
                Err(error) => Err(error),
            };
            decided.unwrap_or_else(|GroupError { code, message }| StreamsHeartbeatReply {
                response: StreamsGroupHeartbeatResponse {
                    error_code: code.code(),
                    error_message: message,
                    ..Default::default()
                },
                missing_topics: Vec::new(),
            })
        }
    }

    /// StreamsGroupDescribe, versions 0 and 1. The caller adds the authorized operations.
    pub async fn streams_group_describe(
        &self,
        mut group_ids: Vec<String>,
        includes_topology_description: bool,
    ) -> Vec<DescribedGroup> {
        // Kafka reports invalid ids first.
        group_ids.sort_by_key(|id| !id.is_empty());

        let described = group_ids.into_iter().map(|group_id| async move {
            let described = if group_id.is_empty() {
                Err(ErrorCode::InvalidGroupId.into())
            } else {
                let describe = |responder| {
                    GroupRequest::Streams(StreamsRequest::Describe(group_id.clone(), responder))
                };
                flatten(self.request(&group_id, describe).await)
            };
            match described {
                Ok(group) if includes_topology_description => DescribedGroup {
                    topology_description_status: DESCRIPTION_NOT_STORED,
                    ..group
                },
                Ok(group) => group,
                Err(GroupError { code, message }) => DescribedGroup {
                    group_id,
                    error_code: code.code(),
                    error_message: message,
                    ..DescribedGroup::default()
                },
            }
        });

        join_all(described).await
    }
}

impl Heartbeat {
    /// Validates and converts a request, which spares the shard that work.
    ///
    /// # Errors
    /// `INVALID_REQUEST` or `STREAMS_INVALID_TOPOLOGY`, with Kafka's message.
    pub(crate) fn parse(
        info: RequestInfo,
        mut request: StreamsGroupHeartbeatRequest,
    ) -> Result<Self, GroupError> {
        validate(&request)?;

        if let Some(tags) = &mut request.client_tags {
            tags.sort_by(|one, other| one.key.cmp(&other.key));
            if let Some(pair) = tags.windows(2).find(|pair| pair[0].key == pair[1].key) {
                return Err(invalid(format!(
                    "ClientTags contain the key {} more than once.",
                    pair[0].key
                )));
            }
        }

        let reported = match (
            request.active_tasks.take(),
            request.standby_tasks.take(),
            request.warmup_tasks.take(),
        ) {
            (Some(active), Some(standby), Some(warmup)) => {
                Some(TasksTuple::from([active, standby, warmup].map(tasks_of)))
            }
            _ => None,
        };

        Ok(Self {
            topology: request
                .topology
                .take()
                .map(|topology| Arc::new(Topology::from_request(&topology))),
            reported,
            task_offsets: request.task_offsets.take().map(offsets_of).transpose()?,
            task_end_offsets: request
                .task_end_offsets
                .take()
                .map(offsets_of)
                .transpose()?,
            client_host: format!("/{}", info.client_address),
            client_id: info.client_id,
            knows_missing_client_tags: info.api_version >= 1,
            request,
        })
    }
}

/// The checks that do not depend on the group, in Kafka's order and with its messages.
fn validate(request: &StreamsGroupHeartbeatRequest) -> Result<(), GroupError> {
    let epoch = request.member_epoch;
    let joins = epoch == JOIN_EPOCH;
    let tasks = [
        &request.active_tasks,
        &request.standby_tasks,
        &request.warmup_tasks,
    ];
    let [has_active, has_standby, has_warmup] =
        tasks.map(|tasks| !tasks.as_ref().is_some_and(Vec::is_empty));

    let invalid_epoch = (epoch < STATIC_LEAVE_EPOCH)
        .then(|| format!("MemberEpoch is {epoch}, but must be greater than or equal to -2."));
    let checks = [
        (is_blank(&request.member_id), "MemberId can't be empty."),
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
            joins && has_active,
            "ActiveTasks must be empty when (re-)joining.",
        ),
        (
            joins && has_standby,
            "StandbyTasks must be empty when (re-)joining.",
        ),
        (
            joins && has_warmup,
            "WarmupTasks must be empty when (re-)joining.",
        ),
        (
            joins && request.topology.is_none(),
            "Topology must be non-null when (re-)joining.",
        ),
        (
            epoch == STATIC_LEAVE_EPOCH && request.instance_id.is_none(),
            "InstanceId can't be null.",
        ),
        (
            invalid_epoch.is_some(),
            invalid_epoch.as_deref().unwrap_or_default(),
        ),
        (
            tasks
                .iter()
                .any(|it| it.is_some() != request.active_tasks.is_some()),
            "If one task-type is non-null, all must be non-null.",
        ),
        (
            !joins && request.topology.is_some(),
            "Topology can only be provided when (re-)joining.",
        ),
    ];
    if let Some((_, message)) = checks.into_iter().find(|(applies, _)| *applies) {
        return Err(invalid(message));
    }

    if let Some(sent) = &request.topology {
        topology::validate(sent)?;
    }

    Ok(())
}

fn tasks_of(sent: Vec<TaskIds>) -> Tasks {
    sent.iter()
        .flat_map(|it| of_subtopology(&it.subtopology_id, &it.partitions))
        .collect()
}

fn offsets_of(sent: Vec<TaskOffset>) -> Result<TaskOffsets, GroupError> {
    let mut offsets = TaskOffsets::new();
    for TaskOffset {
        subtopology_id,
        partition,
        offset,
    } in sent
    {
        let task = TaskId {
            subtopology: subtopology_id.as_str().into(),
            partition,
        };
        if offsets.insert(task, offset).is_some() {
            return Err(invalid(format!(
                "Task offsets contain a duplicate entry for subtopology {subtopology_id} and partition {partition}."
            )));
        }
    }

    Ok(offsets)
}

fn invalid(message: impl Into<String>) -> GroupError {
    GroupError::new(ErrorCode::InvalidRequest, message)
}
