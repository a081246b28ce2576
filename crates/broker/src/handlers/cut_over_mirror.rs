//! CutOverMirror (API key 10024, ours): stops topics of a mirror if nothing would be lost, or names the obstacles.

use std::sync::Arc;

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{CutOverMirrorRequest, CutOverMirrorResponse};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};

impl Api for CutOverMirrorRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<CutOverMirrorResponse> {
        Authorization::all_or_nothing(access.cluster(Operation::Alter), || CutOverMirrorResponse {
            error_code: ErrorCode::ClusterAuthorizationFailed.code(),
            ..Default::default()
        })
    }
}

pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: CutOverMirrorRequest,
) -> Answer<CutOverMirrorResponse> {
    let mirrors = Arc::clone(&context.broker.mirrors);
    // An operator who interrupts the command does not want the topics to stop minutes later.
    let called_off = context.connection.next_frame();
    Answer::Later(Box::pin(async move {
        mirrors.cut_over(request, called_off).await
    }))
}
