//! DescribeGroups (API key 15): the members and states of classic groups.

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::describe_groups_response::DescribedGroup;
use dohle_protocol::messages::{DescribeGroupsRequest, DescribeGroupsResponse};
use dohle_security::{Operation, ResourceType};

use super::authorized_operations::GROUP_OPERATIONS;
use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};
use crate::request::repeats::limit_names;

impl Api for DescribeGroupsRequest {
    fn limit_repeats(&mut self) {
        limit_names(&mut self.groups);
    }

    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<DescribeGroupsResponse> {
        let denied: Vec<String> = self
            .groups
            .extract_if(.., |id| !access.group(Operation::Describe, id))
            .collect();
        let access = access.clone();

        Authorization::partial(move |response: &mut DescribeGroupsResponse| {
            for group in &mut response.groups {
                if group.authorized_operations != i32::MIN {
                    group.authorized_operations = access.operations(
                        group.authorized_operations,
                        ResourceType::Group,
                        &group.group_id,
                    );
                }
            }

            response
                .groups
                .extend(denied.into_iter().map(|group_id| DescribedGroup {
                    group_id,
                    error_code: ErrorCode::GroupAuthorizationFailed.code(),
                    ..Default::default()
                }));
        })
    }
}

/// Forwards the request to the group coordinator. It responds once the state that the response is based on is
/// committed. Authorized operations are included if requested, for groups without an error. Up to version 5, this
/// includes groups that do not exist.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: DescribeGroupsRequest,
) -> Answer<DescribeGroupsResponse> {
    let groups = context.broker.coordinators.groups.clone();
    let info = context.group_request_info();
    let include_operations = request.include_authorized_operations;
    Answer::Later(Box::pin(async move {
        let mut response = groups.describe_groups(&info, request).await;

        if include_operations {
            for group in &mut response.groups {
                if group.error_code == 0 {
                    group.authorized_operations = GROUP_OPERATIONS;
                }
            }
        }

        response
    }))
}
