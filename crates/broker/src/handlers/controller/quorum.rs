//! The requests of the metadata quorum: consensus, changes of the voters, and nodes that follow the metadata.

use std::sync::Arc;

use dohle_controller::Requester;
use dohle_network::Outcome;
use dohle_protocol::header::ResponderRole;
use dohle_protocol::messages::{
    ConsensusRequest, ConsensusResponse, FollowMetadataRequest, FollowMetadataResponse,
};
use dohle_protocol::{DecodeError, ErrorCode};
use dohle_quorum::{ReplicaService, VoterRequest};
use dohle_seams::OffloadExt;

use crate::authorization::api::Api;
use crate::metadata::controller_change;
use crate::metadata::snapshot_budget::FREE_BYTES;
use crate::request::controller_context::{ControllerContext, NO_REDIRECTION, now_or_later};

/// Handles FollowMetadata, by which brokers and other controllers fetch committed metadata.
pub(crate) async fn follow_metadata(
    context: ControllerContext<'_>,
) -> Result<Outcome, DecodeError> {
    let request = match context.decode_authorized::<FollowMetadataRequest>()? {
        Ok((request, _)) => request,
        Err(denial) => return Ok(denial),
    };

    if request.controller_id == context.state.config.node_id.0 {
        // Its own answer must not convince a controller that there is no metadata.
        let error_code = ErrorCode::InvalidRequest.code();
        return Ok(context.answer_now(FollowMetadataResponse {
            error_code,
            ..Default::default()
        }));
    }

    if request.controller_id < 0 && !context.state.controller.is_active() {
        return Ok(context.answer_as_controller(FollowMetadataResponse::default()));
    }

    // Metadata that has arrived since may have ACLs that deny this request. The feed only tells another cluster of its
    // mistake.
    if context.precedes_metadata && request.cluster_id == context.state.cluster_id {
        // A broker tries again after a delay.
        let responder = if request.controller_id < 0 {
            ResponderRole::Inactive(None)
        } else {
            NO_REDIRECTION
        };
        let response = FollowMetadataResponse::default();
        return Ok(Outcome::Now(context.encoder()((response, responder))));
    }

    let state = Arc::clone(context.state);
    let encode = context.encoder();
    let response = async move {
        let is_broker = request.controller_id < 0;
        let response = state.feed.follow(request).await;

        let size_bytes = response
            .snapshot
            .as_ref()
            .map_or(0, |snapshot| snapshot.len());
        if size_bytes <= FREE_BYTES || !is_broker {
            return encode((response, NO_REDIRECTION));
        }

        let Some(reservation) = state.snapshot_budget.reserve(size_bytes).await else {
            let error_code = ErrorCode::RequestTimedOut.code();
            let error_message =
                Some("the controller is still sending the metadata to other brokers".to_owned());
            let refusal = FollowMetadataResponse {
                error_code,
                error_message,
                ..Default::default()
            };
            return encode((refusal, NO_REDIRECTION));
        };

        // Encoding copies the snapshot.
        state
            .environment
            .offload
            .run(move || encode((response, NO_REDIRECTION)))
            .await
            .holding(reservation)
    };

    Ok(now_or_later(Box::pin(response)).await)
}

/// Handles a message of the consensus protocol from another replica.
pub(crate) async fn exchange(context: ControllerContext<'_>) -> Result<Outcome, DecodeError> {
    let request = match context.decode_authorized::<ConsensusRequest>()? {
        Ok((request, _)) => request,
        Err(denial) => return Ok(denial),
    };

    if ReplicaService::is_for_leader(&request) && !context.state.controller.is_active() {
        return Ok(context.answer_as_controller(ConsensusResponse::default()));
    }

    let replica = context.state.replica.clone();
    let peer = context.connection.peer_address().ip();
    let response = async move { (replica.answer(request, peer).await, NO_REDIRECTION) };
    Ok(context.answer(Box::pin(response)).await)
}

/// Handles a request that changes the voters, which only the active controller can do.
pub(crate) async fn change_voters<Q: VoterRequest + Api>(
    context: ControllerContext<'_>,
) -> Result<Outcome, DecodeError> {
    let request = match context.decode_authorized::<Q>()? {
        Ok((request, _)) => request,
        Err(denial) => return Ok(denial),
    };

    let controller = context.state.controller.clone();
    if !controller.is_active() {
        return Ok(
            context.answer_as_controller(Q::response(ErrorCode::NotLeaderOrFollower.code(), None))
        );
    }

    let client = match context.requester.clone() {
        Requester::Client { client, .. } => Some(client),
        Requester::Node | Requester::ThisProcess => None,
    };
    let response = async move {
        let response = controller_change::change_voters(&controller, request, client).await;
        (response, NO_REDIRECTION)
    };

    Ok(context.answer(Box::pin(response)).await)
}
