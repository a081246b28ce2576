//! The handlers for the listeners of controllers. Most requests are changes of the metadata, which the controller
//! decides.

pub(crate) mod brokers;
pub(crate) mod describing;
pub(crate) mod kafka_voters;
mod node_requests;
pub(crate) mod quorum;

use std::sync::Arc;

use dohle_network::Outcome;
use dohle_protocol::DecodeError;
use dohle_protocol::header::ResponderRole;

use crate::authorization::api::Completion;
use crate::metadata::controller_change::{Forwarded, if_authorized};
use crate::request::controller_context::ControllerContext;

/// Decodes and authorizes a request, and responds with the controller's decision.
pub(crate) async fn decide<Q: Forwarded>(
    mut context: ControllerContext<'_>,
) -> Result<Outcome, DecodeError> {
    // The decision authorizes every client. An earlier check is only needed for requests that no broker has checked.
    if context.is_forwarded() {
        context.access = None;
    }

    match context.decode_authorized::<Q>()? {
        Ok((request, complete)) => decide_request(context, request, complete).await,
        Err(denial) => Ok(denial),
    }
}

async fn decide_request<Q: Forwarded>(
    context: ControllerContext<'_>,
    request: Q,
    complete: Completion<Q::Response>,
) -> Result<Outcome, DecodeError> {
    let version = context.version;
    let request = request.in_newest_form(version);
    let error_response = request.error_response();
    let state = Arc::clone(context.state);
    let requester = context.requester.clone();
    let listener = context.connection.listener_name().to_owned();

    // The client's broker waits until it has the change itself.
    let awaits_change = context.is_forwarded();
    let response = async move {
        let controller = &state.controller;
        let answer = controller
            .decide_here(request, requester, if_authorized(state.authorizer.clone()))
            .await;

        let metadata_offset = awaits_change.then(|| controller.image().metadata_offset());
        let responder = state
            .redirection(&listener, answer.as_ref().err())
            .unwrap_or(ResponderRole::Active { metadata_offset });

        let mut response = Q::in_form_of(
            answer.unwrap_or_else(|error| error_response(&error)),
            version,
        );
        complete(&mut response);

        (response, responder)
    };

    Ok(context.answer(Box::pin(response)).await)
}
