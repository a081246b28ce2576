//! BrokerRegistration (API key 62) and BrokerHeartbeat (63), from which the controller also learns how to notice a lost broker.

use dohle_model::{BrokerEpoch, BrokerId};
use dohle_network::Outcome;
use dohle_protocol::messages::{BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerRegistrationRequest};
use dohle_protocol::{DecodeError, ErrorCode};

use super::decide_request;
use crate::controller_change::as_refusal;
use crate::request::controller_context::{Call, PLAIN};

pub(crate) async fn register(call: Call<'_>) -> Result<Outcome, DecodeError> {
    let (mut request, complete) = match call.admit::<BrokerRegistrationRequest>()? {
        Ok(admitted) => admitted,
        Err(refusal) => return Ok(refusal),
    };
    // A listener without a host: the others reach the broker at the address from which it has reached this controller.
    for listener in request.listeners.iter_mut().filter(|listener| listener.host.is_empty()) {
        listener.host = call.connection.peer_address().ip().to_string();
    }
    call.state.lost_brokers.on_registration(&request).await;
    decide_request(call, request, complete).await
}

pub(crate) async fn heartbeat(call: Call<'_>) -> Result<Outcome, DecodeError> {
    let request = match call.admit::<BrokerHeartbeatRequest>()? {
        Ok((request, _)) => request,
        Err(refusal) => return Ok(refusal),
    };
    let (broker, epoch) = (BrokerId(request.broker_id), BrokerEpoch(request.broker_epoch));
    let answer = call.state.controller.ask_here(request, call.requester.clone()).await;
    if answer.as_ref().is_ok_and(|answer| answer.error_code == ErrorCode::None.code() && !answer.is_fenced) {
        call.state.lost_brokers.on_heartbeat(call.connection, broker, epoch);
    }
    let responder = call.state.redirection(call.connection.listener_name(), answer.as_ref().err()).unwrap_or(PLAIN);
    let response = answer
        .unwrap_or_else(|error| BrokerHeartbeatResponse { error_code: as_refusal(&error).0, ..Default::default() });
    Ok(Outcome::Now(call.encoder()((response, responder))))
}
