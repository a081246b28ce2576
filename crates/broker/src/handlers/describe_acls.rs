//! DescribeAcls (API key 29): the ACLs that a filter selects.

use dohle_metadata::Image;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use dohle_protocol::messages::{DescribeAclsRequest, DescribeAclsResponse};
use dohle_security::Operation;
use dohle_security::{Acl, AclBindingFilter};

use super::{Answer, RequestContext};
use crate::authorization::access::{Access, message};
use crate::authorization::api::{Api, Authorization};

impl Api for DescribeAclsRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<DescribeAclsResponse> {
        Authorization::all_or_nothing(access.cluster(Operation::Describe), || {
            DescribeAclsResponse {
                error_code: ErrorCode::ClusterAuthorizationFailed.code(),
                error_message: message(ErrorCode::ClusterAuthorizationFailed),
                ..Default::default()
            }
        })
    }
}

/// The code for an unknown type, pattern, operation or permission. It is not allowed in requests.
pub(crate) const UNKNOWN: i8 = 0;

/// Responds from the metadata.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: DescribeAclsRequest,
) -> Answer<DescribeAclsResponse> {
    match respond(&context.image, context.access.is_some(), request) {
        Ok(response) => Answer::Now(response),
        Err(why) => Answer::Malformed(why),
    }
}

/// Returns the selected ACLs, with those of one resource together.
///
/// # Errors
/// Why the request is malformed.
pub(crate) fn respond(
    image: &Image,
    has_authorizer: bool,
    request: DescribeAclsRequest,
) -> Result<DescribeAclsResponse, &'static str> {
    let filter = AclBindingFilter {
        resource: request.resource_type_filter,
        name: request.resource_name_filter,
        pattern: request.pattern_type_filter,
        principal: request.principal_filter,
        host: request.host_filter,
        operation: request.operation,
        permission: request.permission_type,
    };

    let elements = [
        filter.resource,
        filter.pattern,
        filter.operation,
        filter.permission,
    ];
    if elements.contains(&UNKNOWN) {
        return Err("the filter contains an UNKNOWN element");
    }

    if !has_authorizer {
        return Ok(DescribeAclsResponse {
            error_code: ErrorCode::SecurityDisabled.code(),
            error_message: Some("No Authorizer is configured on the broker".to_owned()),
            ..Default::default()
        });
    }

    let selected = image.acls().selected_by(&filter);
    let mut acls: Vec<&Acl> = selected.into_iter().map(|(_, acl)| acl).collect();
    acls.sort_unstable();

    let resource = |acl: &Acl| (acl.resource, acl.pattern, acl.name.clone());
    let resources = acls
        .chunk_by(|a, b| resource(a) == resource(b))
        .map(|acls| DescribeAclsResource {
            resource_type: acls[0].resource.code(),
            resource_name: acls[0].name.clone(),
            pattern_type: acls[0].pattern.code(),
            acls: acls
                .iter()
                .map(|acl| AclDescription {
                    principal: acl.principal.clone(),
                    host: acl.host.clone(),
                    operation: acl.operation.code(),
                    permission_type: acl.permission.code(),
                })
                .collect(),
        });

    Ok(DescribeAclsResponse {
        resources: resources.collect(),
        ..Default::default()
    })
}
