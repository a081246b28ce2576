//! Bytes received on a connection but not taken yet, split into frames.
//!
//! Frames are slices of the buffer they were read into. The buffer is reused once they are dropped, and returned when
//! the connection has nothing to read, so an idle connection owns none.

use std::cell::RefCell;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};

use crate::byte_stream::ByteStream;
use crate::request_memory::{ReadLimit, RequestMemory, RequestShare};

/// The number of bytes read, or taken as frames, after which the connection yields to others.
pub(crate) const TURN_BYTES: usize = 256 * 1024;
/// The number of requests that a producer has in flight. A turn may be longer if it then holds this many. Their batches
/// for one partition share a write, which costs more than the bytes do if each request has small batches for many
/// partitions.
const TURN_FRAMES: usize = 5;
/// The limit for a turn that is longer because of [`TURN_FRAMES`].
const LONG_TURN_BYTES: usize = 1024 * 1024;
/// Size of the first buffer. Most connections never fill it.
const BUFFER_BYTES: usize = 64 * 1024;
/// Memory for a frame up to this size is allocated at once. For a larger frame, the peer must have sent a quarter of
/// what is allocated, so that a size prefix alone costs little. A batch of the default `max.message.bytes` fits.
const FRAME_AT_ONCE_BYTES: usize = 1024 * 1024 + BUFFER_BYTES;
/// A peer that pauses after sending no more than this much of a request holds no more memory than this:
/// there may be many slow peers.
const PAUSED_BYTES: usize = 1024;
/// Size of the size prefix.
const PREFIX_BYTES: usize = 4;

/// A frame at the front of the buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FrameHead {
    /// Size without the prefix.
    pub(crate) size_bytes: usize,
    /// The first two bytes of the frame, which should be the API key.
    pub(crate) api_key: Option<i16>,
    /// The next two bytes, which should be the version; 0 if they are missing.
    pub(crate) api_version: i16,
}

/// The size prefix is negative or exceeds the limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct InvalidFrameSize(pub(crate) i32);

#[derive(Debug)]
pub(crate) struct FrameBuffer {
    filled: BytesMut,
    /// The largest capacity that `filled` is known to have had.
    allocated: usize,
    /// The number of bytes to read at a time. Grows once the peer fills the first buffer.
    block_bytes: usize,
    /// The size of the frame that was taken last. The next one is probably like it.
    last_frame_bytes: usize,
    frame_max_bytes: usize,
    /// The maximum size of a frame until the client is known.
    restricted_max_bytes: usize,
    memory: Option<RequestShare>,
}

impl FrameBuffer {
    pub(crate) fn new(
        connection_id: u64,
        frame_max_bytes: usize,
        memory: Option<Arc<RequestMemory>>,
    ) -> Self {
        Self {
            filled: BytesMut::new(),
            allocated: 0,
            block_bytes: BUFFER_BYTES,
            last_frame_bytes: 0,
            frame_max_bytes,
            restricted_max_bytes: usize::MAX,
            memory: memory.map(|memory| RequestShare::new(memory, connection_id)),
        }
    }

    /// Limits the size of frames further, or no more.
    pub(crate) fn restrict(&mut self, frame_max_bytes: Option<usize>) {
        self.restricted_max_bytes = frame_max_bytes.unwrap_or(usize::MAX);
    }

    /// Returns the first frame, if it is complete.
    pub(crate) fn head(&self) -> Result<Option<FrameHead>, InvalidFrameSize> {
        let Some(size_bytes) = self.size_of_first()? else {
            return Ok(None);
        };
        if self.filled.len() < PREFIX_BYTES + size_bytes {
            return Ok(None);
        }

        let frame = &self.filled[PREFIX_BYTES..PREFIX_BYTES + size_bytes];
        let number_at = |at| {
            frame
                .get(at..at + 2)
                .map(|bytes| i16::from_be_bytes([bytes[0], bytes[1]]))
        };

        Ok(Some(FrameHead {
            size_bytes,
            api_key: number_at(0),
            api_version: number_at(2).unwrap_or(0),
        }))
    }

    fn size_of_first(&self) -> Result<Option<usize>, InvalidFrameSize> {
        let Some(prefix) = self.filled.first_chunk::<PREFIX_BYTES>() else {
            return Ok(None);
        };

        let size = i32::from_be_bytes(*prefix);
        match usize::try_from(size) {
            Ok(size_bytes) if size_bytes <= self.frame_max_bytes.min(self.restricted_max_bytes) => {
                Ok(Some(size_bytes))
            }
            _ => Err(InvalidFrameSize(size)),
        }
    }

    /// The number of received bytes that have not been taken as frames.
    pub(crate) fn held_bytes(&self) -> usize {
        self.filled.len()
    }

    /// Takes the frame found by [`Self::head`].
    pub(crate) fn take(&mut self, head: FrameHead) -> Bytes {
        self.last_frame_bytes = PREFIX_BYTES + head.size_bytes;
        if self.block_bytes > BUFFER_BYTES {
            self.block_bytes = self.turn_bytes();
        }

        self.filled.advance(PREFIX_BYTES);
        let frame = self.filled.split_to(head.size_bytes).freeze();
        match &mut self.memory {
            Some(memory) => memory.attach(frame, head.api_key),
            None => frame,
        }
    }

    /// The connection's part in the memory for requests, if that is limited.
    pub(crate) fn memory(&self) -> Option<&RequestShare> {
        self.memory.as_ref()
    }

    /// Lets others have the memory that is reserved for the buffer, if a copy of its bytes can be set aside. The copy
    /// has room for `further_bytes`, which are read without a new reservation.
    pub(crate) fn set_aside(&mut self, further_bytes: usize) {
        if self.filled.is_empty() {
            return;
        }

        let size_bytes = self.filled.len() + further_bytes;
        if let Some(memory) = &mut self.memory
            && memory.set_aside(size_bytes)
        {
            self.move_to_own_buffer(size_bytes);
        }
    }

    fn move_to_own_buffer(&mut self, size_bytes: usize) {
        let beginning = std::mem::replace(&mut self.filled, BytesMut::with_capacity(size_bytes));
        self.filled.extend_from_slice(&beginning);
        // Like the small buffer of a peer that pauses, it is not kept for others.
        self.allocated = PAUSED_BYTES;
    }

    /// The number of bytes after which a turn takes no further frame.
    pub(crate) fn turn_bytes(&self) -> usize {
        // A larger frame is read up to its end only, so that the beginning of the next one need not be moved.
        if self.last_frame_bytes > TURN_BYTES {
            return TURN_BYTES;
        }

        (self.last_frame_bytes * TURN_FRAMES).clamp(TURN_BYTES, LONG_TURN_BYTES)
    }

    /// Reads the bytes that have arrived, up to about one turn or the end of the first frame. Returns the number
    /// of bytes read, 0 at the end of the stream, which discards an incomplete frame. The first frame must be neither
    /// complete nor invalid.
    pub(crate) fn poll_fill(
        &mut self,
        stream: &mut dyn ByteStream,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        if self.filled.is_empty() {
            ready!(stream.poll_readable(context))?;
        }

        let mut received = 0;
        loop {
            let Poll::Ready(room) = self.poll_room(context) else {
                return if received > 0 {
                    Poll::Ready(Ok(received))
                } else {
                    Poll::Pending
                };
            };

            match stream.poll_read(context, &mut self.filled, room) {
                // The connection may last as long as its requests wait, and others need the memory meanwhile.
                Poll::Ready(Ok(0)) if received == 0 => {
                    self.filled.clear();
                    self.release_unused();
                    return Poll::Ready(Ok(0));
                }
                Poll::Ready(Ok(count)) => {
                    received += count;

                    if count < room || received >= TURN_BYTES {
                        return Poll::Ready(Ok(received));
                    }

                    // A small read that is full says nothing about the peer: memory was short, or a frame was nearly
                    // complete.
                    if room >= BUFFER_BYTES - PAUSED_BYTES {
                        self.block_bytes = self.turn_bytes();
                    }
                }
                // Bytes that arrived before an error or the end are served first. The next read
                // will report either again.
                Poll::Ready(Err(_)) | Poll::Pending if received > 0 => {
                    return Poll::Ready(Ok(received));
                }
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                Poll::Pending => {
                    self.release_unused();
                    self.release_most();
                    return Poll::Pending;
                }
            }
        }
    }

    /// Reads a single byte into the empty buffer, and reserves no memory for its frame. That distinguishes a further
    /// request from the end of the stream, for which it returns 0.
    pub(crate) fn poll_first_byte(
        &mut self,
        stream: &mut dyn ByteStream,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        debug_assert!(self.filled.is_empty());

        ready!(stream.poll_readable(context))?;

        let mut beginning = BytesMut::with_capacity(PAUSED_BYTES);
        let count = ready!(stream.poll_read(context, &mut beginning, 1))?;
        self.filled = beginning;
        self.allocated = PAUSED_BYTES;

        Poll::Ready(Ok(count))
    }

    /// Ensures free capacity for the rest of the first frame, or for one block. Returns how many bytes may be read. The
    /// actual capacity may be larger, depending on earlier use of the buffer. The amount read must not depend on that,
    /// or simulations would not be reproducible.
    fn poll_room(&mut self, context: &mut Context<'_>) -> Poll<usize> {
        let held = self.filled.len();
        let first = self
            .size_of_first()
            .ok()
            .flatten()
            .map_or(0, |size_bytes| PREFIX_BYTES + size_bytes);
        let target = if first > self.block_bytes && first > held {
            first.min(FRAME_AT_ONCE_BYTES.max(held.saturating_mul(4)))
        } else {
            self.block_bytes.max(held + BUFFER_BYTES)
        };

        // A buffer that has to grow for a large frame would copy its first block.
        let expected = if self.last_frame_bytes > TURN_BYTES {
            FRAME_AT_ONCE_BYTES
        } else {
            0
        };

        if let Some(memory) = &mut self.memory
            && let ReadLimit::UpTo(size_bytes) =
                ready!(memory.poll_room(&self.filled, first, target.max(expected), context))
        {
            if self.filled.capacity() < size_bytes || self.allocated > PAUSED_BYTES {
                self.move_to_own_buffer(size_bytes);
            }
            return Poll::Ready(size_bytes - held);
        }

        if self.filled.capacity() == 0 || self.allocated <= PAUSED_BYTES {
            let beginning = std::mem::replace(&mut self.filled, borrow(target.max(expected)));
            self.filled.extend_from_slice(&beginning);
        } else {
            self.filled.reserve(target - held);
        }

        self.allocated = self.allocated.max(self.filled.capacity());
        Poll::Ready(target - held)
    }

    /// Returns the buffer and the reservation if nothing is buffered.
    pub(crate) fn release_unused(&mut self) {
        if !self.filled.is_empty() {
            return;
        }

        let buffer = std::mem::take(&mut self.filled);
        let allocated = std::mem::take(&mut self.allocated);
        if allocated > PAUSED_BYTES {
            give_back(buffer, allocated);
        }

        if let Some(memory) = &mut self.memory {
            memory.release();
        }
    }

    /// Returns the buffer if it holds only a little, which is copied into a small one.
    fn release_most(&mut self) {
        if self.filled.is_empty()
            || self.filled.len() > PAUSED_BYTES
            || self.allocated <= PAUSED_BYTES
        {
            return;
        }

        let mut beginning = BytesMut::with_capacity(PAUSED_BYTES);
        beginning.extend_from_slice(&self.filled);

        let mut buffer = std::mem::replace(&mut self.filled, beginning);
        buffer.clear();
        give_back(buffer, std::mem::replace(&mut self.allocated, PAUSED_BYTES));
    }

    #[cfg(test)]
    pub(crate) fn owns_buffer(&self) -> bool {
        self.filled.capacity() > 0
    }

    #[cfg(test)]
    pub(crate) fn capacity_bytes(&self) -> usize {
        self.filled.capacity()
    }
}

/// The maximum size of the buffers that each thread keeps: enough for a few busy connections,
/// or one with large batches.
const KEPT_BYTES_MAX: usize = 2 * 1024 * 1024;

#[derive(Default)]
struct FreeBuffers {
    buffers: Vec<BytesMut>,
    size_bytes: usize,
}

thread_local! {
    /// The free buffers. They are per thread, to avoid a lock for every request of a connection that sends one at a
    /// time.
    static KEPT: RefCell<FreeBuffers> = RefCell::default();
}

fn borrow(capacity: usize) -> BytesMut {
    let kept = KEPT.with_borrow_mut(|kept| {
        let buffer = kept
            .buffers
            .pop_if(|buffer| buffer.capacity() >= capacity)?;
        kept.size_bytes -= buffer.capacity();
        Some(buffer)
    });

    kept.unwrap_or_else(|| BytesMut::with_capacity(capacity))
}

fn give_back(mut buffer: BytesMut, allocated: usize) {
    // If slices of the buffer are still alive, they keep its memory, and the last of them frees it.
    if !buffer.try_reclaim(allocated) {
        return;
    }

    KEPT.with_borrow_mut(|kept| {
        if kept.size_bytes + buffer.capacity() <= KEPT_BYTES_MAX {
            kept.size_bytes += buffer.capacity();
            kept.buffers.push(buffer);
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn buffer(bytes: &[u8]) -> FrameBuffer {
        let mut buffer = FrameBuffer::new(1, 100, None);
        buffer.filled.extend_from_slice(bytes);
        buffer
    }

    #[test]
    fn frame_is_found_once_complete() {
        let bytes = b"\0\0\0\x03\0\x12x\0\0\0\x01y\0\0";
        for end in 0..7 {
            assert_eq!(buffer(&bytes[..end]).head(), Ok(None), "{end} bytes");
        }

        let mut buffer = buffer(bytes);
        let head = buffer.head().unwrap().unwrap();
        assert_eq!(
            head,
            FrameHead {
                size_bytes: 3,
                api_key: Some(18),
                api_version: 0
            }
        );
        assert_eq!(buffer.take(head), &b"\0\x12x"[..]);

        let head = buffer.head().unwrap().unwrap();
        assert_eq!(
            head,
            FrameHead {
                size_bytes: 1,
                api_key: None,
                api_version: 0
            }
        );
        assert_eq!(buffer.take(head), &b"y"[..]);
        assert_eq!(buffer.head(), Ok(None));
    }

    #[test]
    fn invalid_frame_sizes_are_rejected() {
        assert_eq!(
            buffer(&(-1_i32).to_be_bytes()).head(),
            Err(InvalidFrameSize(-1))
        );
        assert_eq!(
            buffer(&101_i32.to_be_bytes()).head(),
            Err(InvalidFrameSize(101))
        );
        assert_eq!(buffer(&100_i32.to_be_bytes()).head(), Ok(None));
    }

    /// A buffer from which a frame of this size, with its prefix, was just taken.
    fn after_frame(size_bytes: usize) -> FrameBuffer {
        let mut buffer = FrameBuffer::new(1, usize::MAX, None);
        buffer.filled.extend_from_slice(
            &i32::try_from(size_bytes - PREFIX_BYTES)
                .unwrap()
                .to_be_bytes(),
        );
        buffer.filled.resize(size_bytes, 0);

        let head = buffer.head().unwrap().unwrap();
        buffer.take(head);
        buffer.release_unused();
        buffer
    }

    #[test]
    fn turn_is_long_enough_for_the_requests_that_a_producer_has_in_flight() {
        let turns =
            [100, 100_000, 250_000, 300_000].map(|size_bytes| after_frame(size_bytes).turn_bytes());
        assert_eq!(turns, [TURN_BYTES, 500_000, LONG_TURN_BYTES, TURN_BYTES]);
    }

    #[test]
    fn second_large_frame_is_not_moved_while_it_arrives() {
        let mut context = Context::from_waker(std::task::Waker::noop());
        let mut buffer = after_frame(900_000);
        assert!(buffer.poll_room(&mut context).is_ready());

        buffer
            .filled
            .extend_from_slice(&1_000_000_i32.to_be_bytes());

        let memory = buffer.filled.as_ptr();
        assert_eq!(buffer.poll_room(&mut context), Poll::Ready(1_000_000));
        assert_eq!(buffer.filled.as_ptr(), memory);
    }

    #[test]
    fn buffer_is_reused_once_its_frames_are_dropped() {
        let mut context = Context::from_waker(std::task::Waker::noop());
        let mut buffer = FrameBuffer::new(1, 100, None);
        assert!(buffer.poll_room(&mut context).is_ready());

        buffer.filled.extend_from_slice(b"\0\0\0\x01x");

        let head = buffer.head().unwrap().unwrap();
        let frame = buffer.take(head);
        let memory = frame.as_ptr();
        drop(frame);
        buffer.release_unused();
        assert!(!buffer.owns_buffer());
        assert!(buffer.poll_room(&mut context).is_ready());
        assert_eq!(buffer.filled.as_ptr(), memory.wrapping_sub(PREFIX_BYTES));
    }
}
