//! Listeners that accept TLS connections only.

use std::io;
use std::net::SocketAddr;
use std::task::{Context, Poll};

use dohle_network::{Acceptor, ByteStream};

use crate::endpoint::ServerTls;

/// Encrypts the connections of another acceptor. Their handshakes run in their own tasks, so a slow client delays no
/// other.
#[derive(Debug)]
pub struct TlsAcceptor {
    acceptor: Box<dyn Acceptor>,
    tls: ServerTls,
}

impl TlsAcceptor {
    /// Wraps an acceptor.
    #[must_use]
    pub fn new(acceptor: Box<dyn Acceptor>, tls: ServerTls) -> Self {
        Self { acceptor, tls }
    }
}

impl Acceptor for TlsAcceptor {
    fn local_address(&self) -> SocketAddr {
        self.acceptor.local_address()
    }

    fn listen(&mut self) -> io::Result<()> {
        self.acceptor.listen()
    }

    fn poll_accept(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Box<dyn ByteStream>>> {
        self.acceptor
            .poll_accept(context)
            .map_ok(|stream| self.tls.accept(stream))
    }
}
