//! The handlers for the listeners of controllers. Most requests are changes of the metadata, which the controller decides.

pub(crate) mod brokers;
pub(crate) mod describing;
mod node_requests;
pub(crate) mod quorum;

use std::sync::Arc;

use dohle_network::Outcome;
use dohle_protocol::DecodeError;
use dohle_protocol::header::Responder;

use crate::controller_change::{Forwarded, if_authorized};
use crate::request::api::Completion;
use crate::request::controller_context::Call;

pub(crate) async fn decide<Q: Forwarded>(mut call: Call<'_>) -> Result<Outcome, DecodeError> {
    // Every client is checked as part of the decision. Before that, only those are kept away that no broker has checked.
    if call.is_forwarded() {
        call.access = None;
    }
    match call.admit::<Q>()? {
        Ok((request, complete)) => decide_request(call, request, complete).await,
        Err(refusal) => Ok(refusal),
    }
}

async fn decide_request<Q: Forwarded>(
    call: Call<'_>,
    request: Q,
    complete: Completion<Q::Response>,
) -> Result<Outcome, DecodeError> {
    let version = call.version;
    let request = request.in_newest_form(version);
    let refusal = request.refusal();
    let (state, requester) = (Arc::clone(call.state), call.requester.clone());
    let listener = call.connection.listener_name().to_owned();
    // The client's broker waits until it has the change itself.
    let awaits_change = call.is_forwarded();
    let response = async move {
        let controller = &state.controller;
        let answer = controller.decide_here(request, requester, if_authorized(state.guard.clone())).await;
        let metadata_offset = awaits_change.then(|| controller.image().metadata_offset());
        let responder =
            state.redirection(&listener, answer.as_ref().err()).unwrap_or(Responder::Competent { metadata_offset });
        let mut response = Q::in_form_of(answer.unwrap_or_else(|error| refusal(&error)), version);
        complete(&mut response);
        (response, responder)
    };
    Ok(call.answer(Box::pin(response)).await)
}
