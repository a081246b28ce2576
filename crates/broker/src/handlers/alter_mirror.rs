//! AlterMirror (API key 10020, ours): creates, changes, stops and deletes mirrors. Forwarded to the controller.

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{AlterMirrorRequest, AlterMirrorResponse};
use dohle_quorum::QuorumError;
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};
use crate::metadata::controller_change::{ErrorResponse, Forwarded, error_fields};
use crate::request::forwarding::forward;

/// AlterMirror needs the permission that changes ACLs: a mirror copies them, and makes brokers connect elsewhere.
impl Api for AlterMirrorRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<AlterMirrorResponse> {
        Authorization::all_or_nothing(access.cluster(Operation::Alter), || {
            self.error_response()(&QuorumError::Refused(ErrorCode::ClusterAuthorizationFailed))
        })
    }
}

pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: AlterMirrorRequest,
) -> Answer<AlterMirrorResponse> {
    forward(context, request)
}

impl Forwarded for AlterMirrorRequest {
    fn error_response(&self) -> ErrorResponse<AlterMirrorResponse> {
        Box::new(|error| {
            let (error_code, error_message) = error_fields(error);
            AlterMirrorResponse {
                error_code,
                error_message,
                ..Default::default()
            }
        })
    }
}
