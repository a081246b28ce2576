//! The requests of voters that run Apache Kafka, while this one can still return to them. They are told that it is not
//! available.
//!
//! Apache Kafka logs a stack trace for each request that a voter does not advertise, many times a second. It takes
//! BROKER_NOT_AVAILABLE for a voter that is down, and logs nothing.

use std::time::Duration;

use dohle_network::Outcome;
use dohle_protocol::messages::{
    BeginQuorumEpochRequest, BeginQuorumEpochResponse, EndQuorumEpochRequest,
    EndQuorumEpochResponse, FetchRequest, FetchResponse, FetchSnapshotRequest,
    FetchSnapshotResponse, VoteRequest, VoteResponse,
};
use dohle_protocol::{ApiKey, ErrorCode, Message, VersionRange};
use tokio::time::sleep;

use crate::request::controller_context::{ControllerContext, NO_REDIRECTION};

/// The delay of each response, which keeps Apache Kafka from asking again at once. A voter that looks for its leader
/// asks the others only afterwards.
const DELAY: Duration = Duration::from_millis(100);
/// The first version of Fetch that a controller sends. Early ones have no error for the whole request.
const FETCH_FROM: i16 = 12;

/// The APIs of Apache Kafka's consensus.
pub(crate) const APIS: [(ApiKey, VersionRange); 5] = [
    (
        ApiKey::Fetch,
        VersionRange::new(FETCH_FROM, FetchRequest::MAX_VERSION),
    ),
    (ApiKey::Vote, VersionRange::new(0, VoteRequest::MAX_VERSION)),
    (
        ApiKey::BeginQuorumEpoch,
        VersionRange::new(0, BeginQuorumEpochRequest::MAX_VERSION),
    ),
    (
        ApiKey::EndQuorumEpoch,
        VersionRange::new(0, EndQuorumEpochRequest::MAX_VERSION),
    ),
    (
        ApiKey::FetchSnapshot,
        VersionRange::new(0, FetchSnapshotRequest::MAX_VERSION),
    ),
];

/// Answers a request of one of the [`APIS`]. The answer is the same for everyone, so the request is neither read nor
/// authorized.
pub(crate) fn refuse(context: ControllerContext<'_>) -> Outcome {
    let error_code = ErrorCode::BrokerNotAvailable.code();

    match context.key {
        ApiKey::Fetch => later(
            &context,
            FetchResponse {
                error_code,
                ..Default::default()
            },
        ),
        ApiKey::Vote => later(
            &context,
            VoteResponse {
                error_code,
                ..Default::default()
            },
        ),
        ApiKey::BeginQuorumEpoch => later(
            &context,
            BeginQuorumEpochResponse {
                error_code,
                ..Default::default()
            },
        ),
        ApiKey::EndQuorumEpoch => later(
            &context,
            EndQuorumEpochResponse {
                error_code,
                ..Default::default()
            },
        ),
        ApiKey::FetchSnapshot => later(
            &context,
            FetchSnapshotResponse {
                error_code,
                ..Default::default()
            },
        ),
        _ => unreachable!("checked against the tables of what is served"),
    }
}

fn later<R: Message + Send + 'static>(context: &ControllerContext<'_>, response: R) -> Outcome {
    let encode = context.encoder();
    Outcome::Later(Box::pin(async move {
        sleep(DELAY).await;
        encode((response, NO_REDIRECTION))
    }))
}
