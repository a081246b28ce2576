//! What the APIs for delegation tokens have in common: which connections may use them.

use dohle_config::{SecurityProtocol, ServerConfig};
use dohle_network::{Connection, Outcome};
use dohle_protocol::{DecodeError, ErrorCode, Reader};
use dohle_security::Principal;
use dohle_security::delegation_tokens::SecretKey;

use super::controller::decide;
use super::{Answer, RequestContext};
use crate::metadata::controller_change::Forwarded;
use crate::request::controller_context::ControllerContext;
use crate::request::forwarding;

/// A request that creates, renews or expires a token.
pub(crate) trait TokenChange: Forwarded {
    /// The response for `client` if the request does not reach the controller.
    fn refusal(&self, client: &Principal, error: ErrorCode) -> Self::Response;
}

/// Returns the node's secret if the client of a connection may manage tokens.
///
/// # Errors
/// DELEGATION_TOKEN_REQUEST_NOT_ALLOWED if the client has not authenticated, or has done so with a token: it could
/// otherwise replace its token before that expires. DELEGATION_TOKEN_AUTH_DISABLED if the node has no secret.
pub(super) fn admit(
    config: &ServerConfig,
    connection: &Connection,
) -> Result<SecretKey, ErrorCode> {
    let session = connection.session();
    let is_authenticated = match config.protocol_of(connection.listener_name()) {
        SecurityProtocol::Plaintext => false,
        SecurityProtocol::Ssl => *session.principal() != Principal::anonymous(),
        SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl => true,
    };

    if !is_authenticated || session.is_token_authenticated() {
        return Err(ErrorCode::DelegationTokenRequestNotAllowed);
    }

    config
        .delegation_token_secret_key()
        .map(SecretKey::new)
        .ok_or(ErrorCode::DelegationTokenAuthDisabled)
}

/// Forwards a change to the controller, and responds once it applies to logins on this broker.
pub(super) fn forward<Q: TokenChange>(
    context: &RequestContext<'_>,
    request: Q,
) -> Answer<Q::Response> {
    match admit(
        context.broker.static_config.as_started(),
        context.connection,
    ) {
        Ok(_) => forwarding::forward(context, request),
        Err(error) => Answer::Now(request.refusal(context.connection.session().principal(), error)),
    }
}

/// Handles a change on the listener of a controller. If a broker forwards it, that broker has checked the client's
/// connection.
pub(crate) async fn at_controller<Q: TokenChange>(
    context: ControllerContext<'_>,
) -> Result<Outcome, DecodeError> {
    let session = context.connection.session();
    let is_checked = context.is_forwarded() && !session.is_token_authenticated();
    if !is_checked && let Err(error) = admit(&context.state.config, context.connection) {
        let request = Q::decode(&mut Reader::new(&context.body), context.version)?;
        return Ok(context.answer_now(request.refusal(session.principal(), error)));
    }

    decide::<Q>(context).await
}
