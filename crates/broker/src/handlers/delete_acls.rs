//! DeleteAcls (API key 31). Forwarded to the controller, unless there is no authorizer.

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::delete_acls_request::DeleteAclsFilter;
use dohle_protocol::messages::delete_acls_response::DeleteAclsFilterResult;
use dohle_protocol::messages::{DeleteAclsRequest, DeleteAclsResponse};
use dohle_security::Operation;

use super::describe_acls::UNKNOWN;
use super::{Answer, RequestContext};
use crate::authorization::access::{Access, message};
use crate::authorization::api::{Api, Authorization};
use crate::metadata::controller_change::{ErrorResponse, Forwarded, error_fields};
use crate::request::forwarding::forward;

impl Api for DeleteAclsRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<DeleteAclsResponse> {
        let count = self.filters.len();
        Authorization::all_or_nothing(access.cluster(Operation::Alter), || DeleteAclsResponse {
            filter_results: vec![
                DeleteAclsFilterResult {
                    error_code: ErrorCode::ClusterAuthorizationFailed.code(),
                    error_message: message(ErrorCode::ClusterAuthorizationFailed),
                    matching_acls: Vec::new(),
                };
                count
            ],
            ..Default::default()
        })
    }
}

/// Responds once this broker no longer applies the ACLs.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: DeleteAclsRequest,
) -> Answer<DeleteAclsResponse> {
    let is_unknown = |filter: &DeleteAclsFilter| {
        let elements = [
            filter.resource_type_filter,
            filter.pattern_type_filter,
            filter.operation,
            filter.permission_type,
        ];
        elements.contains(&UNKNOWN)
    };

    if request.filters.iter().any(is_unknown) {
        return Answer::Malformed("a filter contains an UNKNOWN element");
    }

    if context.access.is_some() {
        return forward(context, request);
    }

    let message = Some("No Authorizer is configured.".to_owned());
    Answer::Now(refuse(
        request.filters.len(),
        (ErrorCode::SecurityDisabled.code(), message),
    ))
}

fn refuse(count: usize, (error_code, error_message): (i16, Option<String>)) -> DeleteAclsResponse {
    let refused = DeleteAclsFilterResult {
        error_code,
        error_message,
        matching_acls: Vec::new(),
    };

    DeleteAclsResponse {
        filter_results: vec![refused; count],
        ..Default::default()
    }
}

impl Forwarded for DeleteAclsRequest {
    fn error_response(&self) -> ErrorResponse<DeleteAclsResponse> {
        let count = self.filters.len();
        Box::new(move |error| refuse(count, error_fields(error)))
    }
}
