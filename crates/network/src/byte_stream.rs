//! The interface between connections and streams, so that TLS and simulated streams can take the place of TCP.

use std::fmt::Debug;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::task::{Context, Poll};

use bytes::BytesMut;
use dohle_seams::DiskFile;

/// Whether more bytes directly follow a write, so that the stream may delay a partial packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteHint {
    /// Nothing follows for now, so the stream sends immediately.
    Flush,
    /// More bytes follow at once.
    More,
}

/// One of the kernel's buffers for a socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SocketBuffer {
    /// The buffer for bytes that have not been read (`SO_RCVBUF`).
    Receive,
    /// The buffer for bytes that the peer has not acknowledged (`SO_SNDBUF`).
    Send,
}

/// A connected byte stream. Used by a single task: each `poll_` method remembers only the waker of its last call.
pub trait ByteStream: Send + Debug {
    /// The address of the peer.
    fn peer_address(&self) -> SocketAddr;

    /// The local address that the peer connected to.
    fn local_address(&self) -> SocketAddr;

    /// Ready once the stream can carry requests: after its TLS handshake, if it has one.
    ///
    /// # Errors
    /// The reason why the handshake failed. `ConnectionReset` if the peer left without beginning one, as probes do.
    fn poll_established(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let _ = context;
        Poll::Ready(Ok(()))
    }

    /// The distinguished name in the certificate that the peer has proven, as Java writes it (RFC 2253). None without
    /// one. It is known once the stream is established.
    fn peer_certificate_name(&self) -> Option<&str> {
        None
    }

    /// Ready when a read would probably return bytes, the end of the stream, or an error. Does not need a buffer.
    ///
    /// # Errors
    /// Returns the stream's error.
    fn poll_readable(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>>;

    /// Appends up to `limit` bytes to `buffer`, which must have enough spare capacity for them. Returns the number of
    /// bytes read, 0 at the end of the stream. `limit` is at least 1.
    ///
    /// # Errors
    /// Returns the stream's error.
    fn poll_read(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut BytesMut,
        limit: usize,
    ) -> Poll<io::Result<usize>>;

    /// Ready when the connection is broken, even if bytes that the peer sent before are still unread. A peer that has
    /// only closed its end of the stream may still read.
    fn poll_reset(&mut self, context: &mut Context<'_>) -> Poll<()>;

    /// Breaks the connection when the stream is dropped, instead of closing it: whatever has not reached the peer by
    /// then is discarded.
    fn abandon(&mut self) {}

    /// Frees the stream's own buffers for reading as far as possible, because nothing will be read for a while.
    fn pause_reading(&mut self) {}

    /// The bytes of memory that a buffer of the kernel may take at present. `None` if the stream has no such buffer.
    fn buffer_size(&self, buffer: SocketBuffer) -> Option<usize> {
        let _ = buffer;
        None
    }

    /// Sets the size of a kernel buffer, as far as the system permits. The kernel no longer adapts it to the
    /// connection.
    fn fix_buffer_size(&mut self, buffer: SocketBuffer, size_bytes: usize) {
        let _ = (buffer, size_bytes);
    }

    /// Writes from the start of `parts`. Returns the number of bytes written, at least 1 unless `parts` is empty. After
    /// a pending write, the next one must begin with the same bytes, because they may be encrypted already.
    ///
    /// # Errors
    /// Returns the stream's error.
    fn poll_write(
        &mut self,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
        following: WriteHint,
    ) -> Poll<io::Result<usize>>;

    /// Sends up to `size_bytes` of a file, starting at `position`, without copying them through this process. Returns
    /// the number of bytes sent, 0 at the end of the file. Returns `None` if the stream or the file does not support
    /// this; the caller then reads the file and writes the bytes.
    ///
    /// # Errors
    /// Returns the stream's or the disk's error.
    fn poll_send_region(
        &mut self,
        context: &mut Context<'_>,
        file: &dyn DiskFile,
        position: u64,
        size_bytes: usize,
    ) -> Poll<io::Result<Option<usize>>> {
        let _ = (context, file, position, size_bytes);
        Poll::Ready(Ok(None))
    }
}

/// Accepts the connections of one listener.
pub trait Acceptor: Send + Debug {
    /// The address that the listener is bound to.
    fn local_address(&self) -> SocketAddr;

    /// Opens the listener to connections if it only reserves its address so far. Called inside the runtime that will
    /// serve them.
    ///
    /// # Errors
    /// The system's error, for example `AddrInUse`.
    fn listen(&mut self) -> io::Result<()> {
        Ok(())
    }

    /// Accepts the next connection.
    ///
    /// # Errors
    /// If a connection could not be accepted. The listener may still accept others.
    fn poll_accept(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Box<dyn ByteStream>>>;
}
