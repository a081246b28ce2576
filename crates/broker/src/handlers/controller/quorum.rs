//! The requests of the metadata quorum: consensus, changes of the voters, and nodes that follow the metadata.

use dohle_controller::Requester;
use dohle_network::Outcome;
use dohle_protocol::header::Responder;
use dohle_protocol::messages::{ConsensusRequest, ConsensusResponse, FollowMetadataRequest, FollowMetadataResponse};
use dohle_protocol::{DecodeError, ErrorCode};
use dohle_quorum::{ReplicaService, VoterRequest};

use crate::controller_change;
use crate::request::api::Api;
use crate::request::controller_context::{Call, PLAIN};

pub(crate) async fn follow_metadata(call: Call<'_>) -> Result<Outcome, DecodeError> {
    let request = match call.admit::<FollowMetadataRequest>()? {
        Ok((request, _)) => request,
        Err(refusal) => return Ok(refusal),
    };
    if request.controller_id == call.state.config.node_id.0 {
        // Its own answer must not convince a controller that there is no metadata.
        let error_code = ErrorCode::InvalidRequest.code();
        return Ok(call.answer_now(FollowMetadataResponse { error_code, ..Default::default() }));
    }
    if request.controller_id < 0 && !call.state.controller.is_active() {
        return Ok(call.answer_as_controller(FollowMetadataResponse::default()));
    }
    // Metadata that has arrived since may have ACLs that deny this request. The feed only tells another cluster of its mistake.
    if call.precedes_metadata && request.cluster_id == call.state.cluster_id {
        // A broker tries again after a pause.
        let responder = if request.controller_id < 0 { Responder::Inactive(None) } else { PLAIN };
        return Ok(Outcome::Now(call.encoder()((FollowMetadataResponse::default(), responder))));
    }
    let feed = call.state.feed.clone();
    Ok(call.answer(Box::pin(async move { (feed.follow(request).await, PLAIN) })).await)
}

pub(crate) async fn exchange(call: Call<'_>) -> Result<Outcome, DecodeError> {
    let request = match call.admit::<ConsensusRequest>()? {
        Ok((request, _)) => request,
        Err(refusal) => return Ok(refusal),
    };
    if ReplicaService::is_for_leader(&request) && !call.state.controller.is_active() {
        return Ok(call.answer_as_controller(ConsensusResponse::default()));
    }
    let replica = call.state.replica.clone();
    let peer = call.connection.peer_address().ip();
    Ok(call.answer(Box::pin(async move { (replica.answer(request, peer).await, PLAIN) })).await)
}

pub(crate) async fn change_voters<Q: VoterRequest + Api>(call: Call<'_>) -> Result<Outcome, DecodeError> {
    let request = match call.admit::<Q>()? {
        Ok((request, _)) => request,
        Err(refusal) => return Ok(refusal),
    };
    let controller = call.state.controller.clone();
    if !controller.is_active() {
        return Ok(call.answer_as_controller(Q::response(ErrorCode::NotLeaderOrFollower.code(), None)));
    }
    let client = match call.requester.clone() {
        Requester::Client { client, .. } => Some(client),
        Requester::Node | Requester::ThisProcess => None,
    };
    let response = async move { (controller_change::change_voters(&controller, request, client).await, PLAIN) };
    Ok(call.answer(Box::pin(response)).await)
}
