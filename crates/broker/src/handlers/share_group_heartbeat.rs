//! ShareGroupHeartbeat (API key 76): keeps a member in its share group, and gives it its partitions (KIP-932).

use std::sync::Arc;

use dohle_metadata::features::has_share_groups;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};

impl Api for ShareGroupHeartbeatRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<ShareGroupHeartbeatResponse> {
        if !access.group(Operation::Read, &self.group_id) {
            return Authorization::Denied(refusal(ErrorCode::GroupAuthorizationFailed));
        }

        let sees_all = self
            .subscribed_topic_names
            .iter()
            .flatten()
            .all(|name| access.topic(Operation::Describe, name));
        Authorization::all_or_nothing(sees_all, || refusal(ErrorCode::TopicAuthorizationFailed))
    }
}

fn refusal(error: ErrorCode) -> ShareGroupHeartbeatResponse {
    ShareGroupHeartbeatResponse {
        error_code: error.code(),
        ..Default::default()
    }
}

/// Forwards the request to the group coordinator.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: ShareGroupHeartbeatRequest,
) -> Answer<ShareGroupHeartbeatResponse> {
    if !has_share_groups(&context.image) {
        return Answer::Now(refusal(ErrorCode::UnsupportedVersion));
    }

    let broker = Arc::clone(context.broker);
    let info = context.group_request_info();
    Answer::Later(Box::pin(async move {
        broker
            .coordinators
            .groups
            .share_group_heartbeat(info, request, &broker.share_group_states)
            .await
    }))
}
