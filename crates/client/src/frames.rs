//! Requests and responses over a byte stream: each is preceded by its size in four bytes.

use std::future::poll_fn;
use std::io::{self, IoSlice};

use bytes::{Buf, Bytes, BytesMut};
use dohle_network::{ByteStream, Following};

/// The size of a response that no broker sends. A larger size means that the peer is not a broker.
const RESPONSE_BYTES_MAX: usize = 1 << 30;
/// The limits of one read.
const READ_BYTES_MIN: usize = 4 * 1024;
const READ_BYTES_MAX: usize = 1024 * 1024;
/// The first bytes of an alert in TLS, with which some servers answer a request without encryption.
const TLS_ALERT: [u8; 2] = [21, 3];

/// A stream of frames. Of no further use after an error, or after a send that was cancelled.
#[derive(Debug)]
pub(crate) struct Frames {
    stream: Box<dyn ByteStream>,
    received: BytesMut,
    has_received: bool,
}

impl Frames {
    pub(crate) fn new(stream: Box<dyn ByteStream>) -> Self {
        Self { stream, received: BytesMut::new(), has_received: false }
    }

    /// Whether the peer has ever sent a whole frame.
    pub(crate) fn has_received(&self) -> bool {
        self.has_received
    }

    /// Sends a frame that begins with its size.
    ///
    /// # Errors
    /// The stream's error.
    pub(crate) async fn send(&mut self, frame: &[u8]) -> io::Result<()> {
        let mut rest = frame;
        while !rest.is_empty() {
            let sent = poll_fn(|context| self.stream.poll_write(context, &[IoSlice::new(rest)], Following::Nothing));
            rest = &rest[sent.await?..];
        }
        Ok(())
    }

    /// Receives a frame, and returns it without its size.
    ///
    /// # Errors
    /// The stream's error. `InvalidData` before the first frame means that one side speaks TLS and the other does not accept it.
    pub(crate) async fn receive(&mut self) -> io::Result<Bytes> {
        loop {
            let mut missing = 0;
            if let Some(prefix) = self.received.first_chunk::<4>() {
                if !self.has_received && prefix.starts_with(&TLS_ALERT) {
                    return Err(io::Error::new(io::ErrorKind::InvalidData, "the peer speaks TLS"));
                }
                let size = usize::try_from(i32::from_be_bytes(*prefix)).unwrap_or(usize::MAX);
                if size > RESPONSE_BYTES_MAX {
                    return Err(io::Error::other("this is not a Kafka broker"));
                }
                if self.received.len() >= 4 + size {
                    self.received.advance(4);
                    self.has_received = true;
                    return Ok(self.received.split_to(size).freeze());
                }
                missing = 4 + size - self.received.len();
            }
            // Grows as bytes arrive, whatever size the peer announces.
            let limit = missing.clamp(READ_BYTES_MIN, READ_BYTES_MAX);
            self.received.reserve(limit);
            if poll_fn(|context| self.stream.poll_read(context, &mut self.received, limit)).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }
}
