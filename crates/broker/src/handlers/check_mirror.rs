//! CheckMirror (API key 10023, ours): connects to a source, and reports what stands in the way of mirroring it.

use std::sync::Arc;

use dohle_mirroring::{CheckOptions, check_mirror};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{CheckMirrorRequest, CheckMirrorResponse};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};

/// CheckMirror changes nothing, but makes the broker connect and log in wherever the client says.
impl Api for CheckMirrorRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<CheckMirrorResponse> {
        Authorization::all_or_nothing(access.cluster(Operation::Alter), || CheckMirrorResponse {
            error_code: ErrorCode::ClusterAuthorizationFailed.code(),
            ..Default::default()
        })
    }
}

pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: CheckMirrorRequest,
) -> Answer<CheckMirrorResponse> {
    let broker = &context.broker;
    let options = CheckOptions {
        cluster_id: broker.cluster_id.clone(),
        config: broker.effective.load_full(),
        image: Arc::clone(&context.image),
        network: broker.network.clone(),
        security: broker.network.source_security(),
        environment: broker.environment.clone(),
    };

    Answer::Later(Box::pin(check_mirror(request, options)))
}
