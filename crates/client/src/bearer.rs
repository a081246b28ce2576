//! The tokens of a client that logs in with OAUTHBEARER.

use std::io;
use std::sync::Arc;

use dohle_network::{ByteStream, Connect};
use dohle_oauth::{Outside, TokenSource};
use dohle_protocol::ErrorCode;
use dohle_seams::Environment;
use dohle_security::login::Exchange;
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;

use crate::errors::ClientError;
use crate::security::open;

#[derive(Debug)]
struct Tcp;

impl Connect for Tcp {
    fn connect<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<Box<dyn ByteStream>>> {
        Box::pin(open(host, port))
    }
}

/// Begins a login with the current token.
///
/// # Errors
/// [`ClientError::Refused`] if there is none.
pub(crate) async fn begin(source: &TokenSource) -> Result<Exchange, ClientError> {
    let outside =
        Outside { network: Arc::new(Tcp), environment: Environment::live(Handle::current(), Handle::current()) };
    let refused = |reason: String| ClientError::refused(ErrorCode::SaslAuthenticationFailed.code(), Some(&reason));
    source.message(&outside).await.map(Exchange::of_bearer).map_err(refused)
}
