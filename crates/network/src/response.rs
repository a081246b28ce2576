//! The outcome of a request: a response now or later, none, or the end of the connection.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dohle_protocol::Writer;
use dohle_seams::DiskFile;

/// A response that is not ready yet.
pub type LaterResponse = Pin<Box<dyn Future<Output = Response> + Send>>;

/// The outcome of stage one of a request.
pub enum Outcome {
    /// The response is ready.
    Now(Response),
    /// The response is ready when the future resolves. It is polled in the connection's task, and dropped
    /// when the peer disconnects.
    Later(LaterResponse),
    /// Like [`Self::Later`], but the connection takes no frame for this time from now on. Requests that overlap would
    /// otherwise go on until the response is ready.
    Throttled(LaterResponse, Duration),
    /// There is no response, and nothing is left to wait for (Produce with acks=0).
    NoResponse,
    /// The connection closes once all earlier requests are answered.
    Close {
        /// The reason.
        reason: CloseReason,
    },
}

impl Outcome {
    /// Stops reading from the connection for this duration from now on (KIP-219).
    #[must_use]
    pub fn with_throttle(self, throttle: Duration) -> Self {
        let ready = |response| Self::Throttled(Box::pin(std::future::ready(response)), throttle);

        match self {
            _ if throttle.is_zero() => self,
            Self::Close { .. } => self,
            Self::Now(response) => ready(response),
            Self::NoResponse => ready(Response::nothing()),
            Self::Later(later) => Self::Throttled(later, throttle),
            Self::Throttled(later, other) => Self::Throttled(later, throttle.max(other)),
        }
    }

    /// Wraps the response if it is not ready yet.
    #[must_use]
    pub fn map_later(self, wrap: impl FnOnce(LaterResponse) -> LaterResponse) -> Self {
        match self {
            Self::Later(later) => Self::Later(wrap(later)),
            Self::Throttled(later, throttle) => Self::Throttled(wrap(later), throttle),
            Self::Now(_) | Self::NoResponse | Self::Close { .. } => self,
        }
    }
}

impl fmt::Debug for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Now(response) => f.debug_tuple("Now").field(response).finish(),
            Self::Later(_) => f.debug_tuple("Later").finish_non_exhaustive(),
            Self::Throttled(_, throttle) => f
                .debug_tuple("Throttled")
                .field(throttle)
                .finish_non_exhaustive(),
            Self::NoResponse => f.write_str("NoResponse"),
            Self::Close { reason } => f.debug_struct("Close").field("reason", reason).finish(),
        }
    }
}

/// Why a connection was closed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CloseReason {
    /// The peer closed the connection.
    #[error("the peer closed the connection")]
    PeerClosed,
    /// A request could not be decoded. The text names the request and the error.
    #[error("malformed request: {0}")]
    Malformed(String),
    /// A request used an unsupported API or version. The text names it.
    #[error("unsupported request: {0}")]
    UnsupportedVersion(String),
    /// A request without a response (acks=0) failed. Closing the connection makes the client refresh its metadata.
    #[error("a request without a response failed")]
    UnansweredFailure,
    /// The client's login was refused, and the response has told it so. The text gives the reason.
    #[error("the login failed: {0}")]
    LoginFailed(String),
    /// The size prefix of a frame was negative or exceeded `socket.request.max.bytes`.
    #[error("invalid frame size {size_bytes}{}", foreign_protocol(*.size_bytes))]
    InvalidFrameSize {
        /// The value of the prefix.
        size_bytes: i32,
    },
    /// No bytes were received or sent for `connections.max.idle.ms`.
    #[error("idle for too long")]
    Idle,
    /// Idle for too long, with an incomplete request.
    #[error(
        "idle for too long, with {received_bytes} bytes of a request received and the rest missing"
    )]
    IdleInRequest {
        /// The number of bytes received of the request.
        received_bytes: usize,
    },
    /// Idle for too long, with responses that the peer has not read.
    #[error("idle for too long, with {unsent_bytes} bytes of responses unread")]
    IdleInResponse {
        /// The number of bytes left to send.
        unsent_bytes: usize,
    },
    /// The peer did not read its responses while the memory for unsent responses was exhausted.
    #[error(
        "{unsent_bytes} bytes of responses unread while memory for unsent responses is exhausted"
    )]
    NotReading {
        /// The number of bytes left to send.
        unsent_bytes: usize,
    },
    /// The peer sent a large request slowly while the memory for incomplete requests was exhausted.
    #[error(
        "{received_bytes} bytes of a request received too slowly while memory for incomplete requests is exhausted"
    )]
    Sluggish {
        /// The number of bytes received of the request.
        received_bytes: usize,
    },
    /// The response exceeded the maximum size that the protocol can represent.
    #[error("a response of {size_bytes} bytes is too large to send")]
    ResponseTooLarge {
        /// Size without the prefix.
        size_bytes: usize,
    },
    /// The TLS handshake failed. The text gives the reason.
    #[error("the TLS handshake failed: {0}")]
    HandshakeFailed(String),
    /// The client has not logged in, or its session has ended. The text gives the reason.
    #[error("not authenticated: {0}")]
    NotAuthenticated(String),
    /// The server is shutting down.
    #[error("the server is shutting down")]
    ShuttingDown,
    /// The stream failed.
    #[error("the connection failed: {0}")]
    Failed(std::io::ErrorKind),
    /// A file region could not be read while the response was being sent.
    #[error("cannot read a file for a response: {0}")]
    RegionFailed(String),
}

/// Recognizes protocols that are often sent to the wrong port by their first four bytes.
fn foreign_protocol(size_bytes: i32) -> &'static str {
    match &size_bytes.to_be_bytes() {
        b"GET " | b"POST" | b"HEAD" | b"PUT " | b"OPTI" | b"DELE" | b"CONN" | b"PRI " => {
            " (it looks like HTTP)"
        }
        [0x16, 3, ..] => " (it looks like TLS, on a plaintext listener)",
        b"SSH-" => " (it looks like SSH)",
        _ => "",
    }
}

/// A part of a response.
#[derive(Clone, Debug)]
pub enum ResponsePart {
    /// Bytes in memory.
    Bytes(Bytes),
    /// Bytes of a file, sent directly from the page cache if the stream supports it. The file must keep all of them
    /// until the response is sent.
    Region {
        /// The file.
        file: Arc<dyn DiskFile>,
        /// The position of the first byte.
        position: u64,
        /// The number of bytes.
        size_bytes: usize,
    },
}

impl ResponsePart {
    /// The size of the part on the wire, in bytes.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        match self {
            Self::Bytes(bytes) => bytes.len(),
            Self::Region { size_bytes, .. } => *size_bytes,
        }
    }
}

/// A complete response, including its size prefix. Usually a single run of bytes; fetch responses
/// also contain file regions.
#[derive(Clone, Debug, Default)]
pub struct Response {
    pub(crate) first: Bytes,
    pub(crate) rest: Vec<ResponsePart>,
    pub(crate) throttle: Option<Duration>,
    pub(crate) close: Option<CloseReason>,
    pub(crate) is_replication: bool,
}

/// Size of the size prefix.
const PREFIX_BYTES: usize = 4;
/// The initial capacity of a writer, which is enough for small responses.
const WRITER_CAPACITY: usize = 256;

impl Response {
    /// Creates a writer that reserves the first four bytes for the size prefix. Append the
    /// response header and the body.
    #[must_use]
    pub fn writer() -> Writer {
        let mut writer = Writer::with_capacity(WRITER_CAPACITY);
        writer.raw(&[0; PREFIX_BYTES]);
        writer
    }

    /// Creates a response from a writer returned by [`Response::writer`]. A response of 2 GiB or more
    /// closes the connection instead.
    ///
    /// # Panics
    /// If the first four bytes are missing.
    #[must_use]
    pub fn from_writer(mut writer: Writer) -> Self {
        let size_bytes = writer.len() - PREFIX_BYTES;
        match write_prefix(&mut writer, size_bytes) {
            Ok(()) => Self {
                first: writer.into_bytes(),
                ..Self::default()
            },
            Err(reason) => Self::close(reason),
        }
    }

    /// No bytes at all: for an [`Outcome::Later`] of a request without a response.
    #[must_use]
    pub fn nothing() -> Self {
        Self::default()
    }

    /// Sends nothing and closes the connection: for an [`Outcome::Later`] of a request without
    /// a response that has failed.
    #[must_use]
    pub fn close(reason: CloseReason) -> Self {
        Self {
            close: Some(reason),
            ..Self::default()
        }
    }

    /// Stops reading from the connection for this duration (KIP-219). The response itself is sent immediately.
    #[must_use]
    pub fn with_throttle(mut self, throttle: Duration) -> Self {
        self.throttle = Some(throttle).filter(|throttle| !throttle.is_zero());
        self
    }

    /// Counts the request as one with which another broker replicates partitions.
    #[must_use]
    pub fn for_replication(mut self) -> Self {
        self.is_replication = true;
        self
    }

    /// Drops `guard` once the bytes in memory before the first region are sent, or the connection has ended.
    #[must_use]
    pub fn holding(mut self, guard: impl Send + 'static) -> Self {
        struct Guarded<G> {
            bytes: Bytes,
            _guard: G,
        }

        impl<G> AsRef<[u8]> for Guarded<G> {
            fn as_ref(&self) -> &[u8] {
                &self.bytes
            }
        }

        self.first = Bytes::from_owner(Guarded {
            bytes: self.first,
            _guard: guard,
        });

        self
    }

    /// Closes the connection once the response is sent, and adds it to the server's failed logins.
    #[must_use]
    pub fn with_failed_login(mut self, reason: String) -> Self {
        self.close = Some(CloseReason::LoginFailed(reason));
        self
    }

    /// The size on the wire in bytes, including the size prefix.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        let rest_bytes: usize = self.rest.iter().map(ResponsePart::size_bytes).sum();
        self.first.len() + rest_bytes
    }

    /// The parts in order, including the size prefix.
    pub fn parts(&self) -> impl Iterator<Item = ResponsePart> + '_ {
        std::iter::once(ResponsePart::Bytes(self.first.clone())).chain(self.rest.iter().cloned())
    }
}

/// Builds a response that combines written bytes with file regions and shared bytes, which are not copied.
#[derive(Debug)]
pub struct ResponseBuilder {
    writer: Writer,
    /// Each part, with the writer offset at which it is inserted.
    parts: Vec<(usize, ResponsePart)>,
    parts_size_bytes: usize,
}

impl Default for ResponseBuilder {
    fn default() -> Self {
        Self::new()
    }
}

impl ResponseBuilder {
    /// An empty response.
    #[must_use]
    pub fn new() -> Self {
        Self::from_writer(Response::writer())
    }

    /// Continues a writer returned by [`Response::writer`].
    #[must_use]
    pub fn from_writer(writer: Writer) -> Self {
        Self {
            writer,
            parts: Vec::new(),
            parts_size_bytes: 0,
        }
    }

    /// The writer for the next bytes.
    pub fn writer(&mut self) -> &mut Writer {
        &mut self.writer
    }

    /// Appends a file region.
    pub fn region(&mut self, file: Arc<dyn DiskFile>, position: u64, size_bytes: usize) {
        self.part(ResponsePart::Region {
            file,
            position,
            size_bytes,
        });
    }

    /// Appends shared bytes without copying them.
    pub fn bytes(&mut self, bytes: Bytes) {
        self.part(ResponsePart::Bytes(bytes));
    }

    fn part(&mut self, part: ResponsePart) {
        let size_bytes = part.size_bytes();
        if size_bytes > 0 {
            self.parts_size_bytes += size_bytes;
            self.parts.push((self.writer.len(), part));
        }
    }

    /// Finishes the response. A response of 2 GiB or more closes the connection instead.
    #[must_use]
    pub fn finish(mut self) -> Response {
        let size_bytes = self.writer.len() - PREFIX_BYTES + self.parts_size_bytes;
        if let Err(reason) = write_prefix(&mut self.writer, size_bytes) {
            return Response::close(reason);
        }

        let mut written = self.writer.into_bytes();
        let Some(&(first_end, _)) = self.parts.first() else {
            return Response {
                first: written,
                ..Response::default()
            };
        };

        let first = written.split_to(first_end);
        let mut taken = first_end;
        let mut rest = Vec::with_capacity(self.parts.len() * 2);
        for (at, part) in self.parts {
            if at > taken {
                rest.push(ResponsePart::Bytes(written.split_to(at - taken)));
                taken = at;
            }
            rest.push(part);
        }

        if !written.is_empty() {
            rest.push(ResponsePart::Bytes(written));
        }

        Response {
            first,
            rest,
            ..Response::default()
        }
    }
}

fn write_prefix(writer: &mut Writer, size_bytes: usize) -> Result<(), CloseReason> {
    let prefix =
        i32::try_from(size_bytes).map_err(|_| CloseReason::ResponseTooLarge { size_bytes })?;
    writer.as_mut_slice()[..PREFIX_BYTES].copy_from_slice(&prefix.to_be_bytes());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn size_prefix_includes_regions_and_shared_bytes() {
        let mut builder = ResponseBuilder::new();
        builder.writer().raw(b"ab");
        builder.bytes(Bytes::from_static(b"12345"));
        builder.bytes(Bytes::new());
        builder.bytes(Bytes::from_static(b"6"));
        builder.writer().raw(b"cd");

        let response = builder.finish();
        let bytes: Vec<u8> = response
            .parts()
            .flat_map(|part| match part {
                ResponsePart::Bytes(bytes) => bytes.to_vec(),
                ResponsePart::Region { .. } => unreachable!("the response has no regions"),
            })
            .collect();

        assert_eq!(bytes, b"\0\0\0\x0aab123456cd");
        assert_eq!(response.size_bytes(), bytes.len());
    }
}
