//! ConsumerGroupHeartbeat (API key 68): keeps a member in its consumer group, and gives it its partitions (KIP-848).

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};

impl Api for ConsumerGroupHeartbeatRequest {
    fn authorize(
        &mut self,
        access: &Access,
        _: i16,
    ) -> Authorization<ConsumerGroupHeartbeatResponse> {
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

fn refusal(error: ErrorCode) -> ConsumerGroupHeartbeatResponse {
    ConsumerGroupHeartbeatResponse {
        error_code: error.code(),
        ..Default::default()
    }
}

/// Forwards the request to the group coordinator. Commits use the same connection, and responses keep their order, so
/// the next frame ends the wait for news.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: ConsumerGroupHeartbeatRequest,
) -> Answer<ConsumerGroupHeartbeatResponse> {
    if !context.serves_consumer_groups() {
        return Answer::Now(refusal(ErrorCode::UnsupportedVersion));
    }

    let groups = context.broker.coordinators.groups.clone();
    let info = context.group_request_info();
    Answer::Later(Box::pin(groups.consumer_group_heartbeat(
        info,
        request,
        context.connection.next_frame(),
    )))
}
