//! A TCP connection with or without TLS, blocking or not. With TLS it makes few and large system calls: the library's
//! own streams read 4 KiB at a time, which would raise the floor.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use rustix::buffer::spare_capacity;
use rustls::{ClientConfig, ClientConnection, Connection, ServerConfig, ServerConnection};

/// The most encrypted bytes in one system call.
const CALL_BYTES: usize = 256 * 1024;
const HANDSHAKE_LIMIT: Duration = Duration::from_secs(60);

/// A listener of a server.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    /// The address of the listener.
    pub(crate) address: SocketAddr,
    /// The settings of the listener's clients, if it has TLS.
    pub(crate) tls: Option<Arc<ClientConfig>>,
}

impl From<SocketAddr> for Target {
    fn from(address: SocketAddr) -> Self {
        Self { address, tls: None }
    }
}

/// A connection. Written bytes may wait for a flush. A read that leaves room in its buffer leaves no complete record
/// behind.
#[derive(Debug)]
pub(crate) struct Socket {
    tcp: TcpStream,
    tls: Option<Box<Connection>>,
    /// Encrypted bytes, of which the library has taken the first `taken`.
    received: Vec<u8>,
    taken: usize,
}

impl Socket {
    /// Connects, and completes the handshake.
    ///
    /// # Errors
    /// If nothing listens on the address, or the handshake fails.
    pub(crate) fn connect(Target { address, tls }: Target) -> Result<Self> {
        let tcp = TcpStream::connect(address).with_context(|| format!("connect to {address}"))?;
        tcp.set_read_timeout(Some(HANDSHAKE_LIMIT))?;
        let tls = tls
            .map(|config| ClientConnection::new(config, address.ip().into()))
            .transpose()?;
        Self::new(tcp, tls.map(Connection::from))
    }

    /// Completes the handshake of an accepted connection.
    ///
    /// # Errors
    /// If the handshake fails.
    pub(crate) fn accept(tcp: TcpStream, tls: Option<Arc<ServerConfig>>) -> Result<Self> {
        Self::new(
            tcp,
            tls.map(ServerConnection::new)
                .transpose()?
                .map(Connection::from),
        )
    }

    fn new(mut tcp: TcpStream, mut tls: Option<Connection>) -> Result<Self> {
        tcp.set_nodelay(true)?;

        if let Some(tls) = &mut tls {
            tls.set_buffer_limit(Some(CALL_BYTES));
            tls.complete_io(&mut tcp).context("TLS handshake")?;
        }

        Ok(Self {
            tcp,
            tls: tls.map(Box::new),
            received: Vec::new(),
            taken: 0,
        })
    }

    /// The connection below TLS.
    pub(crate) fn tcp(&self) -> &TcpStream {
        &self.tcp
    }

    /// Whether all bytes must pass through this process.
    pub(crate) fn has_tls(&self) -> bool {
        self.tls.is_some()
    }
}

impl Read for Socket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else {
            return self.tcp.read(buffer);
        };

        let mut count = 0;
        while count < buffer.len() {
            match tls.reader().read(&mut buffer[count..]) {
                Ok(0) => break,
                Ok(decrypted) => count += decrypted,
                Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error),
                Err(_) if self.taken < self.received.len() => {
                    self.taken += tls.read_tls(&mut &self.received[self.taken..])?;
                    tls.process_new_packets().map_err(io::Error::other)?;
                }
                Err(_) if count > 0 => break,
                Err(_) => {
                    self.taken = 0;
                    self.received.clear();
                    self.received.reserve(CALL_BYTES);

                    if rustix::io::read(&self.tcp, spare_capacity(&mut self.received))? == 0 {
                        break;
                    }
                }
            }
        }

        Ok(count)
    }
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.flush()?;
        match &mut self.tls {
            Some(tls) => tls.writer().write(bytes),
            None => self.tcp.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        while let Some(tls) = self.tls.as_mut().filter(|tls| tls.wants_write()) {
            tls.write_tls(&mut self.tcp)?;
        }

        Ok(())
    }
}
