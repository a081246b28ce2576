//! The tokens of a client that logs in with OAUTHBEARER.

use std::sync::Arc;

use dohle_network::LoginError;
use dohle_network::tcp::Tcp;
use dohle_oauth::{OAuthContext, TokenSource};
use dohle_seams::Environment;
use dohle_security::login::Exchange;
use tokio::runtime::Handle;

/// Begins a login with the current token.
///
/// # Errors
/// The reason why there is no token.
pub(crate) async fn begin(source: &TokenSource) -> Result<Exchange, LoginError> {
    let oauth = OAuthContext {
        network: Arc::new(Tcp::default()),
        environment: Environment::live(Handle::current(), Handle::current()),
    };

    source
        .message(&oauth)
        .await
        .map(Exchange::of_bearer)
        .map_err(|error| LoginError::Failed(error.to_string()))
}
