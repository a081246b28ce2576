//! The APIs of the classic protocol: JoinGroup, SyncGroup, Heartbeat and LeaveGroup.

use bytes::Bytes;
use dohle_coordinator_runtime::CoordinatorError;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::leave_group_request::MemberIdentity;
use dohle_protocol::messages::leave_group_response::MemberResponse;
use dohle_protocol::messages::{
    HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest,
    LeaveGroupResponse, SyncGroupRequest, SyncGroupResponse,
};

use super::{GroupCoordinator, RequestInfo};
use crate::classic::join::{Join, join_error};
use crate::classic::member::{Protocol, milliseconds};
use crate::classic::sync::{Sync, sync_error};
use crate::inputs::GroupRequest;

/// Length of what follows the client's name in a member id: a dash and a UUID.
const MEMBER_ID_SUFFIX_BYTES: usize = 1 + 36;
/// The longest string that the protocol can carry.
const STRING_BYTES_MAX: usize = i16::MAX as usize;

impl GroupCoordinator {
    /// JoinGroup, versions 0 to 9. Resolves when the join phase ends, or immediately if there is none to wait for.
    pub async fn join_group(
        &self,
        info: &RequestInfo,
        request: JoinGroupRequest,
    ) -> JoinGroupResponse {
        let version = info.api_version;
        let config = &self.0.config;
        let mut response = if request.group_id.is_empty() {
            join_error(&request.member_id, ErrorCode::InvalidGroupId)
        } else if request.session_timeout_ms < 0
            || !(config.session_timeout_min..=config.session_timeout_max)
                .contains(&milliseconds(request.session_timeout_ms))
        {
            join_error(&request.member_id, ErrorCode::InvalidSessionTimeout)
        } else if request.member_id.is_empty() && !fits_member_id(info, &request) {
            // Kafka notices only when it fails to write the response.
            join_error("", ErrorCode::UnknownServerError)
        } else {
            let group_id = request.group_id.clone();
            let join = self.join_of(info, request);
            let request = |responder| GroupRequest::Join(Box::new(join), responder);
            self.request(&group_id, request)
                .await
                .unwrap_or_else(|error| join_error("", error.error_code()))
        };

        // The field is nullable since version 7, which also treats an empty name as null.
        if version >= 7 {
            response.protocol_name = response.protocol_name.filter(|name| !name.is_empty());
        } else {
            response.protocol_name.get_or_insert_default();
        }

        response
    }

    fn join_of(&self, info: &RequestInfo, request: JoinGroupRequest) -> Join {
        // Copies the metadata: a group must not keep a whole frame alive for a few bytes.
        let protocols = request.protocols.into_iter().map(|protocol| Protocol {
            name: protocol.name,
            metadata: Bytes::copy_from_slice(&protocol.metadata),
        });

        Join {
            protocols: protocols.collect(),
            unique_suffix: if request.member_id.is_empty() {
                self.unique_suffix()
            } else {
                String::new()
            },
            group_id: request.group_id,
            member_id: request.member_id,
            instance_id: request.group_instance_id,
            client_id: info.client_id.clone(),
            // The way Java formats addresses.
            client_host: format!("/{}", info.client_address),
            session_timeout_ms: request.session_timeout_ms,
            rebalance_timeout_ms: if info.api_version == 0 {
                request.session_timeout_ms
            } else {
                request.rebalance_timeout_ms
            },
            protocol_type: request.protocol_type,
            reason: request.reason,
            requires_known_member_id: info.api_version >= 4,
            supports_skipping_assignment: info.api_version >= 9,
            visible: info.visible_topics.clone(),
        }
    }

    /// A random UUID in Java's text form.
    fn unique_suffix(&self) -> String {
        let mut bytes = [0_u8; 16];
        self.0.randomness.fill(&mut bytes);
        uuid::Builder::from_random_bytes(bytes)
            .into_uuid()
            .to_string()
    }

    /// SyncGroup, versions 0 to 5. Resolves when the leader's assignment is stored.
    pub async fn sync_group(
        &self,
        info: &RequestInfo,
        request: SyncGroupRequest,
    ) -> SyncGroupResponse {
        if info.api_version >= 5
            && (request.protocol_type.is_none() || request.protocol_name.is_none())
        {
            return sync_error(ErrorCode::InconsistentGroupProtocol);
        }
        if request.group_id.is_empty() {
            return sync_error(ErrorCode::InvalidGroupId);
        }

        let assignments = request
            .assignments
            .into_iter()
            .map(|assignment| {
                (
                    assignment.member_id,
                    Bytes::copy_from_slice(&assignment.assignment),
                )
            })
            .collect();
        let group_id = request.group_id.clone();
        let sync = Sync {
            group_id: request.group_id,
            generation_id: request.generation_id,
            member_id: request.member_id,
            instance_id: request.group_instance_id,
            protocol_type: request.protocol_type,
            protocol_name: request.protocol_name,
            assignments,
        };

        let request = |responder| GroupRequest::Sync(Box::new(sync), responder);
        self.request(&group_id, request)
            .await
            .unwrap_or_else(|error| sync_error(error.error_code()))
    }

    /// Heartbeat, versions 0 to 4. While the group's partition is loading, every heartbeat succeeds, so that members
    /// survive a change of coordinator.
    pub fn heartbeat(
        &self,
        request: HeartbeatRequest,
    ) -> impl Future<Output = HeartbeatResponse> + Send + use<> {
        let partition =
            (!request.group_id.is_empty()).then(|| self.partition_for(&request.group_id));
        let reply = partition.map(|partition| {
            self.0.runtime.request(partition, |responder| {
                GroupRequest::Heartbeat(request, responder)
            })
        });

        async move {
            let code = match reply {
                None => ErrorCode::InvalidGroupId,
                Some(reply) => match reply.await {
                    Ok(code) => code,
                    Err(CoordinatorError::LoadInProgress) => ErrorCode::None,
                    Err(error) => error.error_code(),
                },
            };
            HeartbeatResponse {
                error_code: code.code(),
                ..HeartbeatResponse::default()
            }
        }
    }

    /// LeaveGroup, versions 0 to 5. Before version 3 there is only one member, whose error is returned at the top
    /// level.
    pub async fn leave_group(
        &self,
        info: &RequestInfo,
        request: LeaveGroupRequest,
    ) -> LeaveGroupResponse {
        let refuse = |code: ErrorCode| LeaveGroupResponse {
            error_code: code.code(),
            ..LeaveGroupResponse::default()
        };
        if request.group_id.is_empty() {
            return refuse(ErrorCode::InvalidGroupId);
        }

        let members = if info.api_version >= 3 {
            request.members
        } else {
            vec![MemberIdentity {
                member_id: request.member_id,
                ..MemberIdentity::default()
            }]
        };

        let leave = |responder| GroupRequest::Leave {
            group_id: request.group_id.clone(),
            members: members.clone(),
            responder,
        };
        let members = match self.request(&request.group_id, leave).await {
            Ok(Ok(members)) => members,
            // The group does not exist, so none of the members is in it.
            Ok(Err(code)) => members
                .into_iter()
                .map(|member| MemberResponse {
                    member_id: member.member_id,
                    group_instance_id: member.group_instance_id,
                    error_code: code.code(),
                })
                .collect(),
            Err(error) => return refuse(error.error_code()),
        };

        if info.api_version >= 3 {
            LeaveGroupResponse {
                members,
                ..LeaveGroupResponse::default()
            }
        } else {
            let error_code = members
                .first()
                .map_or(ErrorCode::None.code(), |member| member.error_code);
            LeaveGroupResponse {
                error_code,
                ..LeaveGroupResponse::default()
            }
        }
    }
}

/// Whether a member id derived from the client's name still fits into a response.
fn fits_member_id(info: &RequestInfo, request: &JoinGroupRequest) -> bool {
    let prefix = request
        .group_instance_id
        .as_ref()
        .unwrap_or(&info.client_id);
    prefix.len() + MEMBER_ID_SUFFIX_BYTES <= STRING_BYTES_MAX
}
