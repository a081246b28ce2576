//! DeleteGroups (API key 42): deletes groups without members, and their offsets (KIP-229) or share partitions
//! (KIP-932).

use std::sync::Arc;

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::delete_groups_response::DeletableGroupResult;
use dohle_protocol::messages::{DeleteGroupsRequest, DeleteGroupsResponse};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};

impl Api for DeleteGroupsRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<DeleteGroupsResponse> {
        let denied: Vec<String> = self
            .groups_names
            .extract_if(.., |id| !access.group(Operation::Delete, id))
            .collect();

        Authorization::partial(move |response: &mut DeleteGroupsResponse| {
            let error_code = ErrorCode::GroupAuthorizationFailed.code();
            let refuse = |group_id| DeletableGroupResult {
                group_id,
                error_code,
                error_message: None,
            };
            response.results.extend(denied.into_iter().map(refuse));
        })
    }
}

/// Forwards the request to the group coordinator, which responds once the underlying state is committed.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: DeleteGroupsRequest,
) -> Answer<DeleteGroupsResponse> {
    let broker = Arc::clone(context.broker);
    Answer::Later(Box::pin(async move {
        broker
            .coordinators
            .groups
            .delete_groups(request, &broker.share_group_states)
            .await
    }))
}
