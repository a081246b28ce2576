//! BrokerRegistration (API key 62) and BrokerHeartbeat (63), from which the controller also learns how to notice a lost
//! broker.

use dohle_model::{BrokerEpoch, BrokerId};
use dohle_network::Outcome;
use dohle_protocol::messages::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerRegistrationRequest,
};
use dohle_protocol::{DecodeError, ErrorCode};

use super::decide_request;
use crate::metadata::controller_change::error_fields;
use crate::request::controller_context::{ControllerContext, NO_REDIRECTION};

/// Handles BrokerRegistration.
pub(crate) async fn register(context: ControllerContext<'_>) -> Result<Outcome, DecodeError> {
    let (mut request, complete) = match context.decode_authorized::<BrokerRegistrationRequest>()? {
        Ok(authorized) => authorized,
        Err(denial) => return Ok(denial),
    };

    // If a listener has no host, the others reach the broker at the address from which it has reached this controller.
    for listener in &mut request.listeners {
        if listener.host.is_empty() {
            listener.host = context.connection.peer_address().ip().to_string();
        }
    }

    context.state.lost_brokers.on_registration(&request).await;
    decide_request(context, request, complete).await
}

/// Handles BrokerHeartbeat, and watches the connection of an unfenced broker.
pub(crate) async fn heartbeat(context: ControllerContext<'_>) -> Result<Outcome, DecodeError> {
    let request = match context.decode_authorized::<BrokerHeartbeatRequest>()? {
        Ok((request, _)) => request,
        Err(denial) => return Ok(denial),
    };
    let broker = BrokerId(request.broker_id);
    let epoch = BrokerEpoch(request.broker_epoch);

    let answer = context
        .state
        .controller
        .ask_here(request, context.requester.clone())
        .await;

    if let Ok(response) = &answer
        && response.error_code == ErrorCode::None.code()
        && !response.is_fenced
    {
        context
            .state
            .lost_brokers
            .on_heartbeat(context.connection, broker, epoch);
    }

    let responder = context
        .state
        .redirection(context.connection.listener_name(), answer.as_ref().err())
        .unwrap_or(NO_REDIRECTION);
    let response = answer.unwrap_or_else(|error| BrokerHeartbeatResponse {
        error_code: error_fields(&error).0,
        ..Default::default()
    });
    Ok(Outcome::Now(context.encoder()((response, responder))))
}
