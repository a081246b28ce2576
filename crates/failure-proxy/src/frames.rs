//! Reads and writes whole frames.

use std::future::poll_fn;
use std::io::{self, IoSlice};

use bytes::{Buf, Bytes, BytesMut};
use dohle_network::{ByteStream, WriteHint};

/// The bytes in front of a frame, which have its size.
const SIZE_BYTES: usize = 4;
/// The most bytes of one read. Memory grows with the bytes that arrive, not with the size that a frame claims.
const READ_BYTES_MAX: usize = 64 * 1024;

/// One end of a connection.
pub(crate) struct Frames {
    stream: Box<dyn ByteStream>,
    received: BytesMut,
    frame_bytes_max: usize,
}

impl Frames {
    pub(crate) fn new(stream: Box<dyn ByteStream>, frame_bytes_max: usize) -> Self {
        Self {
            stream,
            received: BytesMut::new(),
            frame_bytes_max,
        }
    }

    /// Reads the next frame. The end of the stream is an error, too. Nothing is lost if the future is dropped.
    pub(crate) async fn read(&mut self) -> io::Result<Bytes> {
        loop {
            if let Some(frame) = self.take_frame()? {
                return Ok(frame);
            }

            self.received.reserve(READ_BYTES_MAX);
            let read = poll_fn(|context| {
                self.stream
                    .poll_read(context, &mut self.received, READ_BYTES_MAX)
            });
            if read.await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }

    fn take_frame(&mut self) -> io::Result<Option<Bytes>> {
        let Some(size) = self.received.first_chunk::<SIZE_BYTES>() else {
            return Ok(None);
        };

        let size_bytes = usize::try_from(i32::from_be_bytes(*size))
            .ok()
            .filter(|size_bytes| *size_bytes <= self.frame_bytes_max)
            .ok_or(io::ErrorKind::InvalidData)?;
        if self.received.len() - SIZE_BYTES < size_bytes {
            return Ok(None);
        }

        self.received.advance(SIZE_BYTES);
        Ok(Some(self.received.split_to(size_bytes).freeze()))
    }

    pub(crate) async fn write(&mut self, frame: &[u8]) -> io::Result<()> {
        let size = i32::try_from(frame.len())
            .map_err(io::Error::other)?
            .to_be_bytes();

        let mut parts = [IoSlice::new(&size), IoSlice::new(frame)];
        let mut unwritten = &mut parts[..];
        while !unwritten.is_empty() {
            let written =
                poll_fn(|context| self.stream.poll_write(context, unwritten, WriteHint::Flush))
                    .await?;
            IoSlice::advance_slices(&mut unwritten, written);
        }

        Ok(())
    }
}
