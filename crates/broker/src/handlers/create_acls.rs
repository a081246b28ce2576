//! CreateAcls (API key 30). Forwarded to the controller, unless there is no authorizer that would enforce the ACLs.

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::create_acls_request::AclCreation;
use dohle_protocol::messages::create_acls_response::AclCreationResult;
use dohle_protocol::messages::{CreateAclsRequest, CreateAclsResponse};
use dohle_security::{Operation, is_network};

use super::describe_acls::UNKNOWN;
use super::{Answer, RequestContext};
use crate::authorization::access::{Access, message};
use crate::authorization::api::{Api, Authorization};
use crate::metadata::controller_change::{ErrorResponse, Forwarded, error_fields};
use crate::request::forwarding::forward;

impl Api for CreateAclsRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<CreateAclsResponse> {
        let count = self.creations.len();
        Authorization::all_or_nothing(access.cluster(Operation::Alter), || CreateAclsResponse {
            results: vec![
                AclCreationResult {
                    error_code: ErrorCode::ClusterAuthorizationFailed.code(),
                    error_message: message(ErrorCode::ClusterAuthorizationFailed),
                };
                count
            ],
            ..Default::default()
        })
    }
}

/// Responds once this broker applies the new ACLs.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: CreateAclsRequest,
) -> Answer<CreateAclsResponse> {
    let is_unknown = |acl: &AclCreation| {
        let elements = [
            acl.resource_type,
            acl.resource_pattern_type,
            acl.operation,
            acl.permission_type,
        ];
        elements.contains(&UNKNOWN)
    };

    if request.creations.iter().any(is_unknown) {
        return Answer::Malformed("an ACL contains an UNKNOWN element");
    }

    if context.access.is_some() {
        return forward(context, request);
    }

    let message = Some("No Authorizer is configured.".to_owned());
    Answer::Now(refuse(
        request.creations.len(),
        (ErrorCode::SecurityDisabled.code(), message),
    ))
}

fn refuse(count: usize, (error_code, error_message): (i16, Option<String>)) -> CreateAclsResponse {
    CreateAclsResponse {
        results: vec![
            AclCreationResult {
                error_code,
                error_message
            };
            count
        ],
        ..Default::default()
    }
}

impl Forwarded for CreateAclsRequest {
    /// An ACL for a network gets the same error, but permanently, so it must not wait.
    fn needs_registrations(&self) -> bool {
        !self
            .creations
            .iter()
            .all(|creation| is_network(&creation.host))
    }

    fn error_response(&self) -> ErrorResponse<CreateAclsResponse> {
        let count = self.creations.len();
        Box::new(move |error| refuse(count, error_fields(error)))
    }
}
