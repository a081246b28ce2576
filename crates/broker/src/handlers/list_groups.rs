//! ListGroups (API key 16): lists the groups coordinated by this broker.

use dohle_protocol::messages::{ListGroupsRequest, ListGroupsResponse};
use dohle_security::{Operation, ResourceType};

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};

impl Api for ListGroupsRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<ListGroupsResponse> {
        if access.permits_on_cluster(Operation::Describe) {
            return Authorization::Allowed;
        }

        let access = access.clone();
        Authorization::partial(move |response: &mut ListGroupsResponse| {
            response.groups.retain(|group| {
                access.permits(Operation::Describe, ResourceType::Group, &group.group_id)
            });
        })
    }
}

/// Forwards the request to the group coordinator, which responds once the underlying state is committed.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: ListGroupsRequest,
) -> Answer<ListGroupsResponse> {
    let groups = context.broker.coordinators.groups.clone();
    let info = context.group_request_info();
    Answer::Later(Box::pin(
        async move { groups.list_groups(&info, request).await },
    ))
}
