//! ClaimBucket (API key 10032, ours): lets this cluster write to a bucket whose token it does not know.

use dohle_metadata::features::{BUCKET_GUARDS_FROM, DOHLE_VERSION, has_bucket_guards};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{ClaimBucketRequest, ClaimBucketResponse};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};

impl Api for ClaimBucketRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<ClaimBucketResponse> {
        let refuse = || failure(ErrorCode::ClusterAuthorizationFailed, None);
        Authorization::all_or_nothing(access.cluster(Operation::Alter), refuse)
    }
}

pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: ClaimBucketRequest,
) -> Answer<ClaimBucketResponse> {
    let Some(remote_logs) = context.broker.remote_logs.clone() else {
        let message = format!("Broker {} has no bucket.", context.broker.node_id);
        return Answer::Now(failure(ErrorCode::InvalidRequest, Some(message)));
    };

    let has_guards = has_bucket_guards(&context.image);
    if !request.validate_only && !has_guards {
        return Answer::Now(needs_level());
    }

    Answer::Later(Box::pin(async move {
        match remote_logs.claim_bucket(request.validate_only).await {
            // No token keeps another cluster out, so all is not well.
            Ok(None) if !has_guards => needs_level(),
            Ok(problem) => ClaimBucketResponse {
                problem: problem.map(|it| it.to_string()),
                ..Default::default()
            },
            Err(error) => failure(
                ErrorCode::UnknownServerError,
                Some(format!("The claim has failed: {error}.")),
            ),
        }
    }))
}

fn needs_level() -> ClaimBucketResponse {
    let message = format!("A claim needs {DOHLE_VERSION} {BUCKET_GUARDS_FROM}. Raise that first.");
    failure(ErrorCode::InvalidRequest, Some(message))
}

fn failure(error: ErrorCode, error_message: Option<String>) -> ClaimBucketResponse {
    ClaimBucketResponse {
        error_code: error.code(),
        error_message,
        problem: None,
    }
}
