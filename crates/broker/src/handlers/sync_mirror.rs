//! SyncMirror (API key 10025, ours): tells the coordinator of a mirror this broker's progress, and accepts its offsets.

use std::sync::Arc;

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{SyncMirrorRequest, SyncMirrorResponse};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};

impl Api for SyncMirrorRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<SyncMirrorResponse> {
        Authorization::all_or_nothing(access.cluster(Operation::ClusterAction), || {
            SyncMirrorResponse {
                error_code: ErrorCode::ClusterAuthorizationFailed.code(),
                ..Default::default()
            }
        })
    }
}

pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: SyncMirrorRequest,
) -> Answer<SyncMirrorResponse> {
    let mirrors = Arc::clone(&context.broker.mirrors);
    Answer::Later(Box::pin(async move { mirrors.sync(request).await }))
}
