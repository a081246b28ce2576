//! Answers the requests of clients that the active controller decides, see [`crate::metadata::controller_change`].

use dohle_quorum::VoterRequest;

use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};
use crate::metadata::controller_change::{Forwarded, change_voters};
use crate::request::context::RequestContext;
use crate::request::response::Answer;

/// Checks a request about the quorum, which is allowed or denied as a whole, for the case that the active controller is
/// in this process: its ACLs may be newer than those that the broker has published. Returns the response if the request
/// is denied.
pub(crate) fn denial_by_own_controller<Q: Api>(
    context: &RequestContext<'_>,
    request: &mut Q,
) -> Option<Q::Response> {
    let controller = &context.broker.controller;
    let authorizer = context.broker.authorizer.clone()?;
    if controller.link().is_some() {
        return None;
    }

    let access = Access::at_controller(authorizer, controller.image(), &context.client(), Q::KEY);
    match request.authorize(&access, context.header.api_version) {
        Authorization::Denied(response) => Some(response),
        Authorization::Allowed | Authorization::Partial(_) => None,
    }
}

/// Forwards a request to the controller, and responds once the change is visible to requests on this broker.
pub(crate) fn forward<Q: Forwarded>(
    context: &RequestContext<'_>,
    request: Q,
) -> Answer<Q::Response> {
    let broker = context.broker.clone();
    let version = context.header.api_version;
    let client = context.client();
    let request = request.in_newest_form(version);

    Answer::Later(Box::pin(async move {
        let error_response = request.error_response();
        let response = match request.needs_registrations() {
            true => broker.forwarder.after_registrations(request, client).await,
            false => broker.forwarder.after_change(request, client).await,
        };

        Q::in_form_of(
            response.unwrap_or_else(|error| error_response(&error)),
            version,
        )
    }))
}

/// Forwards a client's change of the voters to the active controller.
pub(crate) fn forward_voter_change<Q: VoterRequest + Api>(
    context: &RequestContext<'_>,
    mut request: Q,
) -> Answer<Q::Response> {
    if let Some(denial) = denial_by_own_controller(context, &mut request) {
        return Answer::Now(denial);
    }

    let controller = context.broker.controller.clone();
    let client = Some(context.client());
    Answer::Later(Box::pin(async move {
        change_voters(&controller, request, client).await
    }))
}
