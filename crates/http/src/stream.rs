//! Lets hyper use one of our streams.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::BytesMut;
use dohle_network::{ByteStream, WriteHint};
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::{Connected, Connection};
use tokio::time::{Sleep, sleep};

/// The most bytes that one read takes. They pass through a buffer, because hyper offers only memory that is not
/// initialised.
const READ_BYTES_MAX: usize = 64 * 1024;
/// A connection fails if its peer takes no byte for this long. hyper closes a connection only after it has written what
/// it holds, so an upload that its caller has given up would otherwise keep its memory and its socket for ever.
pub(crate) const BLOCKED_TIME_MAX: Duration = Duration::from_mins(1);

pub(crate) struct HttpStream {
    pub(crate) inner: Box<dyn ByteStream>,
    /// Whether the peer is a proxy that passes requests on by their URL.
    pub(crate) is_proxied: bool,
    /// The buffer for a read, which is empty between two reads.
    buffer: BytesMut,
    /// The timer that runs while a write waits.
    blocked: Option<Pin<Box<Sleep>>>,
}

impl HttpStream {
    pub(crate) fn new(inner: Box<dyn ByteStream>) -> Self {
        Self {
            inner,
            is_proxied: false,
            buffer: BytesMut::new(),
            blocked: None,
        }
    }
}

impl Connection for HttpStream {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.is_proxied)
    }
}

impl Read for HttpStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        mut cursor: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { inner, buffer, .. } = self.get_mut();
        let limit = cursor.remaining().min(READ_BYTES_MAX);
        buffer.reserve(limit);

        let read = inner
            .poll_read(context, buffer, limit)
            .map_ok(|_| cursor.put_slice(buffer));
        buffer.clear();

        read
    }
}

impl Write for HttpStream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = self.inner.poll_write(context, parts, WriteHint::Flush);
        if written.is_ready() {
            self.blocked = None;
            return written;
        }

        ready!(
            self.blocked
                .get_or_insert_with(|| Box::pin(sleep(BLOCKED_TIME_MAX)))
                .as_mut()
                .poll(context)
        );

        self.inner.abandon();
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }

    /// Always true. Otherwise hyper would copy each body to the end of its head.
    fn is_write_vectored(&self) -> bool {
        true
    }

    /// Our streams hold nothing back.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// Our streams close when they are dropped.
    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
