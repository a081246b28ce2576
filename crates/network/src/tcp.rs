//! TCP streams: tokio's readiness, `sendmsg` with `MSG_MORE`, and `sendfile` for file regions.

use std::fmt;
use std::future::Future;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{BufMut, BytesMut};
use dohle_seams::{DiskFile, os};
use futures_util::future::BoxFuture;
use rustix::net::sockopt;
use tokio::io::{AsyncReadExt, Interest};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use crate::byte_stream::{Acceptor, ByteStream, SocketBuffer, WriteHint};
use crate::connector::Connect;
use crate::lookup::look_up;

/// The default backlog, which the system reduces to its own maximum.
const BACKLOG_MAX: u32 = i32::MAX as u32;

/// Socket options of a TCP listener.
#[derive(Clone, Debug, Default)]
pub struct TcpOptions {
    /// How many connections may wait to be accepted (`socket.listen.backlog.size`); `None` for the system's maximum. A
    /// client that finds the backlog full retries after one second, then two, then four.
    pub backlog: Option<u32>,
    /// `SO_RCVBUF` in bytes (`socket.receive.buffer.bytes`). `None` lets the kernel adapt it to each connection, which
    /// works better than any fixed size.
    pub receive_buffer_bytes: Option<u32>,
    /// `SO_SNDBUF` in bytes (`socket.send.buffer.bytes`). `None` leaves it to the kernel.
    pub send_buffer_bytes: Option<u32>,
}

/// A TCP socket that listens, or that reserves its address until it may.
#[derive(Debug)]
pub struct TcpAcceptor {
    state: State,
    backlog: u32,
    local_address: SocketAddr,
}

#[derive(Debug)]
enum State {
    /// Connections are refused.
    Reserved(TcpSocket),
    Listening(TcpListener),
    /// `listen` has failed.
    Failed,
}

impl TcpAcceptor {
    /// Listens on `address`. Port 0 selects a free port. An unspecified IPv6 address also accepts IPv4.
    /// Must be called inside the runtime that will serve the connections. Connections wait in the backlog
    /// until the server accepts them.
    ///
    /// # Errors
    /// Returns the system's error, for example `AddrInUse`.
    pub fn bind(address: SocketAddr, options: &TcpOptions) -> io::Result<Self> {
        let mut acceptor = Self::reserve(address, options)?;
        acceptor.listen()?;
        Ok(acceptor)
    }

    /// Same as [`bind`](Self::bind), but refuses connections until [`listen`](Acceptor::listen) is called. Clients of a
    /// node that is starting then turn to another one, instead of waiting in the backlog.
    ///
    /// # Errors
    /// Same as for `bind`.
    pub fn reserve(address: SocketAddr, options: &TcpOptions) -> io::Result<Self> {
        let socket = if address.is_ipv4() {
            TcpSocket::new_v4()?
        } else {
            TcpSocket::new_v6()?
        };
        socket.set_reuseaddr(true)?;

        // Accepted connections inherit both. The receive buffer size must be set before the window is negotiated.
        if let Some(size) = options.receive_buffer_bytes {
            socket.set_recv_buffer_size(size)?;
        }
        if let Some(size) = options.send_buffer_bytes {
            socket.set_send_buffer_size(size)?;
        }

        socket.bind(address)?;
        let local_address = socket.local_addr()?;
        let backlog = options.backlog.unwrap_or(BACKLOG_MAX);

        Ok(Self {
            state: State::Reserved(socket),
            backlog,
            local_address,
        })
    }
}

impl Acceptor for TcpAcceptor {
    fn local_address(&self) -> SocketAddr {
        self.local_address
    }

    fn listen(&mut self) -> io::Result<()> {
        self.state = match std::mem::replace(&mut self.state, State::Failed) {
            State::Reserved(socket) => State::Listening(socket.listen(self.backlog)?),
            other => other,
        };
        Ok(())
    }

    fn poll_accept(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Box<dyn ByteStream>>> {
        let State::Listening(listener) = &self.state else {
            return Poll::Ready(Err(io::ErrorKind::NotConnected.into()));
        };

        let (stream, peer_address) = ready!(listener.poll_accept(context))?;
        let stream = TcpByteStream::new(stream, peer_address)?;
        Poll::Ready(Ok(Box::new(stream)))
    }
}

/// Opens TCP connections. The kernel adapts a buffer whose size is `None` to each connection.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tcp {
    /// `SO_RCVBUF` in bytes.
    pub receive_buffer_bytes: Option<u32>,
    /// `SO_SNDBUF` in bytes.
    pub send_buffer_bytes: Option<u32>,
}

impl Connect for Tcp {
    fn resolve<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(look_up(host, port))
    }

    fn connect(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn ByteStream>>> {
        Box::pin(async move {
            let socket = if address.is_ipv4() {
                TcpSocket::new_v4()?
            } else {
                TcpSocket::new_v6()?
            };
            if let Some(size) = self.receive_buffer_bytes {
                socket.set_recv_buffer_size(size)?;
            }
            if let Some(size) = self.send_buffer_bytes {
                socket.set_send_buffer_size(size)?;
            }

            let stream = TcpByteStream::new(socket.connect(address).await?, address)?;
            Ok(Box::new(stream) as Box<dyn ByteStream>)
        })
    }
}

/// A TCP connection.
pub struct TcpByteStream {
    /// The socket, which is only shared with `reset`.
    stream: Arc<TcpStream>,
    peer_address: SocketAddr,
    local_address: SocketAddr,
    /// Resolves when the connection is broken, for when nothing is being read.
    reset: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

impl fmt::Debug for TcpByteStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TcpByteStream")
            .field("peer_address", &self.peer_address)
            .finish_non_exhaustive()
    }
}

impl TcpByteStream {
    /// Wraps a connected stream. Enables `TCP_NODELAY` and keep-alive.
    ///
    /// # Errors
    /// If the connection is already gone.
    pub fn new(stream: TcpStream, peer_address: SocketAddr) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        sockopt::set_socket_keepalive(&stream, true)?;

        let local_address = canonical(stream.local_addr()?);
        Ok(Self {
            stream: Arc::new(stream),
            peer_address: canonical(peer_address),
            local_address,
            reset: None,
        })
    }

    /// Runs a system call that writes, once the socket is writable.
    fn poll_writing(
        &mut self,
        context: &mut Context<'_>,
        mut call: impl FnMut(&TcpStream) -> rustix::io::Result<usize>,
    ) -> Poll<io::Result<usize>> {
        loop {
            ready!(self.stream.poll_write_ready(context))?;

            let result = self.stream.try_io(Interest::WRITABLE, || {
                loop {
                    match call(&self.stream) {
                        Err(rustix::io::Errno::INTR) => {}
                        other => return other.map_err(io::Error::from),
                    }
                }
            });

            match result {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                other => return Poll::Ready(other),
            }
        }
    }
}

/// Presents an IPv4 client of a dual-stack socket with its IPv4 address.
fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

impl ByteStream for TcpByteStream {
    fn peer_address(&self) -> SocketAddr {
        self.peer_address
    }

    fn local_address(&self) -> SocketAddr {
        self.local_address
    }

    fn poll_readable(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream.poll_read_ready(context)
    }

    fn poll_read(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut BytesMut,
        limit: usize,
    ) -> Poll<io::Result<usize>> {
        self.reset = None;

        let stream =
            Arc::get_mut(&mut self.stream).expect("the only other owner was dropped above");
        debug_assert!(limit > 0 && buffer.capacity() - buffer.len() >= limit);

        let mut free = buffer.limit(limit);
        // Safe to cancel: a pending read has not consumed any bytes.
        pin!(stream.read_buf(&mut free)).poll(context)
    }

    fn poll_reset(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let stream = &self.stream;
        let reset = self.reset.get_or_insert_with(|| {
            let stream = Arc::clone(stream);
            // Waiting for readability would return at once while unread bytes are buffered, and at the end of the
            // stream.
            Box::pin(async move { drop(stream.ready(Interest::ERROR).await) })
        });

        reset.as_mut().poll(context)
    }

    fn abandon(&mut self) {
        // If the connection is already gone, nothing is left to discard.
        let _ = self.stream.set_zero_linger();
    }

    fn buffer_size(&self, buffer: SocketBuffer) -> Option<usize> {
        match buffer {
            SocketBuffer::Receive => sockopt::socket_recv_buffer_size(&self.stream).ok(),
            SocketBuffer::Send => sockopt::socket_send_buffer_size(&self.stream).ok(),
        }
    }

    fn fix_buffer_size(&mut self, buffer: SocketBuffer, size_bytes: usize) {
        let option = os::socket_buffer_option(size_bytes);
        // The caller sees a failure in the size.
        let _ = match buffer {
            SocketBuffer::Receive => sockopt::set_socket_recv_buffer_size(&self.stream, option),
            SocketBuffer::Send => sockopt::set_socket_send_buffer_size(&self.stream, option),
        };
    }

    fn poll_write(
        &mut self,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
        following: WriteHint,
    ) -> Poll<io::Result<usize>> {
        let has_more = matches!(following, WriteHint::More);
        self.poll_writing(context, |stream| os::send(stream.as_fd(), parts, has_more))
    }

    fn poll_send_region(
        &mut self,
        context: &mut Context<'_>,
        file: &dyn DiskFile,
        position: u64,
        size_bytes: usize,
    ) -> Poll<io::Result<Option<usize>>> {
        let Some(descriptor) = file.region_fd() else {
            return Poll::Ready(Ok(None));
        };

        self.poll_writing(context, |stream| {
            os::send_file(stream.as_fd(), descriptor, position, size_bytes)
        })
        .map_ok(Some)
    }
}
