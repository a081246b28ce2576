//! The tokens of a client that logs in with OAUTHBEARER.

use std::io;
use std::sync::Arc;

use dohle_network::{ByteStream, Connect};
use dohle_oauth::{OAuthContext, TokenSource};
use dohle_seams::Environment;
use dohle_security::login::Exchange;
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;

use crate::security::{SocketBuffers, open};

#[derive(Debug)]
struct Tcp;

impl Connect for Tcp {
    fn connect<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<Box<dyn ByteStream>>> {
        Box::pin(open(host, port, SocketBuffers::default()))
    }
}

/// Begins a login with the current token.
///
/// # Errors
/// The reason why there is none.
pub(crate) async fn begin(source: &TokenSource) -> Result<Exchange, String> {
    let oauth =
        OAuthContext { network: Arc::new(Tcp), environment: Environment::live(Handle::current(), Handle::current()) };
    source.message(&oauth).await.map(Exchange::of_bearer).map_err(|error| error.to_string())
}
