//! The memory for requests, shared by all connections.
//!
//! With `queued.max.request.bytes` alone, a connection reserves memory until it has read its requests, and any request may have to wait,
//! as in Kafka. If the memory of the node is limited, the budget is *strict*: records keep their reservation for as long as they are in
//! memory, which may be until other brokers have fetched them. So small requests of other APIs never wait then.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicI64};
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use dohle_protocol::ApiKey;
use parking_lot::Mutex;

/// The size prefix and the API key.
const HEAD_BYTES: usize = 6;
/// Requests up to this size, other than Produce, are read even if a strict budget is exhausted. A connection has at most two of them.
const EXEMPT_BYTES_MAX: usize = 256 * 1024;
/// A frame up to this size that has partly arrived overdraws the budget, because waiting would hold as much.
const OVERDRAFT_BYTES_MAX: usize = 2 * 1024 * 1024;

#[derive(Debug, Default)]
struct Waiters {
    /// The ids of connections, in the order of their arrival.
    line: VecDeque<u64>,
    /// The bytes that each wants, and its task. The task is `None` once the bytes are granted.
    wishes: BTreeMap<u64, (usize, Option<Waker>)>,
}

/// A memory budget. As in Kafka, a reservation is granted in full while anything is left, so no request is too large to be read.
#[derive(Debug)]
pub(crate) struct RequestMemory {
    /// Negative if the last reservation exceeded the limit.
    available: AtomicI64,
    /// While this is false, the lock is not taken.
    has_waiters: AtomicBool,
    waiters: Mutex<Waiters>,
    is_strict: bool,
}

impl RequestMemory {
    pub(crate) fn new(limit_bytes: usize, is_strict: bool) -> Self {
        let available = AtomicI64::new(signed(limit_bytes));
        Self { available, has_waiters: AtomicBool::new(false), waiters: Mutex::default(), is_strict }
    }

    fn take(&self, size_bytes: usize) -> bool {
        self.available.fetch_update(SeqCst, SeqCst, |left| (left > 0).then(|| left - signed(size_bytes))).is_ok()
    }

    /// Reserves bytes unless that would mean waiting, or passing those who do.
    fn try_reserve(&self, size_bytes: usize) -> bool {
        !self.has_waiters.load(SeqCst) && self.take(size_bytes)
    }

    /// Waits in line. Returns the number of bytes granted, which is what the first call has asked for.
    fn poll_reserve(&self, connection_id: u64, size_bytes: usize, context: &mut Context<'_>) -> Poll<usize> {
        let mut waiters = self.waiters.lock();
        match waiters.wishes.get_mut(&connection_id) {
            Some((_, Some(waker))) => waker.clone_from(context.waker()),
            Some((_, None)) => {}
            None => {
                waiters.line.push_back(connection_id);
                waiters.wishes.insert(connection_id, (size_bytes, Some(context.waker().clone())));
                self.has_waiters.store(true, SeqCst);
                // A release may have come before the flag.
                self.grant(&mut waiters);
            }
        }
        let Some(&(granted, None)) = waiters.wishes.get(&connection_id) else { return Poll::Pending };
        waiters.wishes.remove(&connection_id);
        Poll::Ready(granted)
    }

    fn grant(&self, Waiters { line, wishes }: &mut Waiters) {
        while let Some(id) = line.front() {
            if let Some((size_bytes, waker)) = wishes.get_mut(id) {
                if !self.take(*size_bytes) {
                    return;
                }
                waker.take().into_iter().for_each(Waker::wake);
            }
            line.pop_front();
        }
        self.has_waiters.store(false, SeqCst);
    }

    fn release(&self, size_bytes: usize) {
        self.available.fetch_add(signed(size_bytes), SeqCst);
        if self.has_waiters.load(SeqCst) {
            self.grant(&mut self.waiters.lock());
        }
    }

    /// Removes a connection from the line.
    fn forget(&self, connection_id: u64) {
        let wish = self.waiters.lock().wishes.remove(&connection_id);
        self.release(if let Some((granted, None)) = wish { granted } else { 0 });
    }
}

fn signed(size_bytes: usize) -> i64 {
    i64::try_from(size_bytes).unwrap_or(i64::MAX)
}

/// Bytes that return to the budget when this is dropped.
#[derive(Debug)]
struct Reservation {
    memory: Arc<RequestMemory>,
    size_bytes: usize,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.memory.release(self.size_bytes);
    }
}

/// A frame that keeps the reservation of its buffer.
struct ReservedFrame {
    frame: Bytes,
    _reservation: Arc<Reservation>,
}

impl AsRef<[u8]> for ReservedFrame {
    fn as_ref(&self) -> &[u8] {
        &self.frame
    }
}

/// How much a connection may read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Room {
    /// As much as it likes to.
    Block,
    /// Until it holds this number of bytes, in a buffer of that size.
    Exactly(usize),
}

/// The part of one connection in the budget.
#[derive(Debug)]
pub(crate) struct RequestShare {
    memory: Arc<RequestMemory>,
    connection_id: u64,
    reservation: Option<Arc<Reservation>>,
    is_waiting: bool,
}

impl RequestShare {
    pub(crate) fn new(memory: Arc<RequestMemory>, connection_id: u64) -> Self {
        Self { memory, connection_id, reservation: None, is_waiting: false }
    }

    /// Reserves memory for the next read of a connection that has received `held`, and would like a buffer of `block_bytes`.
    /// `frame_bytes` is the size of the first frame with its prefix, or 0 if that is unknown or invalid. Returns `Pending` without a
    /// wake-up if there is no memory beyond a complete or invalid frame.
    pub(crate) fn poll_room(
        &mut self,
        held: &[u8],
        frame_bytes: usize,
        block_bytes: usize,
        context: &mut Context<'_>,
    ) -> Poll<Room> {
        // The whole frame is reserved at once, so that no connection waits for more memory while holding some.
        let block_bytes = block_bytes.max(frame_bytes);
        // Frames that were taken keep their buffer, so the next read needs another one.
        let own = self.reservation.as_ref().filter(|reservation| Arc::strong_count(reservation) == 1);
        let reserved = own.map_or(0, |reservation| reservation.size_bytes);
        let is_strict = self.memory.is_strict;
        let whole =
            if is_strict && frame_bytes > OVERDRAFT_BYTES_MAX { Room::Exactly(frame_bytes) } else { Room::Block };
        let is_frame_read = held.len() >= size_of::<i32>() && frame_bytes <= held.len();
        if is_frame_read && frame_bytes > OVERDRAFT_BYTES_MAX {
            return Poll::Pending;
        }
        if reserved >= block_bytes {
            return Poll::Ready(whole);
        }
        if !self.is_waiting && self.memory.try_reserve(block_bytes) {
            self.hold(block_bytes);
            return Poll::Ready(whole);
        }
        if is_frame_read {
            return Poll::Pending;
        }
        if !is_strict {
            ready!(self.poll_line(block_bytes, context));
            return Poll::Ready(Room::Block);
        }
        let Some(&[.., high, low]) = held.first_chunk::<HEAD_BYTES>() else {
            return Poll::Ready(Room::Exactly(if frame_bytes == 0 { HEAD_BYTES } else { frame_bytes.min(HEAD_BYTES) }));
        };
        let is_exempt = match ApiKey::from_code(i16::from_be_bytes([high, low])) {
            Some(ApiKey::Produce) => false,
            // The first request of a follower names all its partitions.
            Some(ApiKey::Fetch) => frame_bytes <= OVERDRAFT_BYTES_MAX,
            _ => frame_bytes <= EXEMPT_BYTES_MAX,
        };
        if is_exempt {
            self.reservation = None;
        } else if reserved >= frame_bytes {
            // The frame goes on arriving.
        } else if !self.is_waiting && self.reservation.is_some() && frame_bytes <= OVERDRAFT_BYTES_MAX {
            self.memory.available.fetch_sub(signed(frame_bytes), SeqCst);
            self.hold(frame_bytes);
        } else {
            ready!(self.poll_line(frame_bytes, context));
        }
        Poll::Ready(Room::Exactly(frame_bytes))
    }

    fn poll_line(&mut self, size_bytes: usize, context: &mut Context<'_>) -> Poll<()> {
        (self.reservation, self.is_waiting) = (None, true);
        let granted = ready!(self.memory.poll_reserve(self.connection_id, size_bytes, context));
        self.is_waiting = false;
        self.hold(granted);
        Poll::Ready(())
    }

    fn hold(&mut self, size_bytes: usize) {
        self.reservation = Some(Arc::new(Reservation { memory: Arc::clone(&self.memory), size_bytes }));
    }

    /// Lets a frame with records keep the reservation of its buffer, if the budget is strict.
    pub(crate) fn attach(&self, frame: Bytes, api_key: Option<i16>) -> Bytes {
        match &self.reservation {
            Some(reservation) if self.memory.is_strict && api_key == Some(ApiKey::Produce.code()) => {
                Bytes::from_owner(ReservedFrame { frame, _reservation: Arc::clone(reservation) })
            }
            _ => frame,
        }
    }

    /// Gives up the reservation of a buffer that is empty.
    pub(crate) fn release(&mut self) {
        self.reservation = None;
    }

    pub(crate) fn is_waiting(&self) -> bool {
        self.is_waiting
    }

    /// Whether the connection holds a part of a strict budget.
    pub(crate) fn may_delay_others(&self) -> bool {
        self.memory.is_strict && self.reservation.is_some()
    }

    /// Whether it does so while others wait.
    pub(crate) fn delays_others(&self) -> bool {
        self.may_delay_others() && self.memory.has_waiters.load(SeqCst)
    }
}

impl Drop for RequestShare {
    fn drop(&mut self) {
        if self.is_waiting {
            self.memory.forget(self.connection_id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PRODUCE: [u8; 6] = [0, 0, 0, 96, 0, 0];
    const FETCH: [u8; 6] = [0, 0, 0, 96, 0, 1];

    fn shares<const COUNT: usize>(is_strict: bool) -> [RequestShare; COUNT] {
        let memory = Arc::new(RequestMemory::new(100, is_strict));
        std::array::from_fn(|id| RequestShare::new(Arc::clone(&memory), id as u64))
    }

    fn room(share: &mut RequestShare, held: &[u8], block_bytes: usize) -> Poll<Room> {
        let frame_bytes = if held.is_empty() { 0 } else { 100 };
        share.poll_room(held, frame_bytes, block_bytes, &mut Context::from_waker(Waker::noop()))
    }

    #[test]
    fn reservation_is_granted_while_anything_is_left() {
        let [mut first, mut second, mut third] = shares(false);
        assert!(room(&mut first, &[], 99).is_ready() && room(&mut second, &[], 1000).is_ready());
        assert!(room(&mut third, &[], 1).is_pending());
        first.release();
        assert!(room(&mut third, &[], 1).is_pending());
        second.release();
        assert!(room(&mut third, &[], 1).is_ready());
    }

    #[test]
    fn records_keep_their_memory_and_only_producers_wait_for_it_in_turns() {
        let [mut first, mut second, mut third, mut follower] = shares(true);
        assert_eq!(room(&mut first, &[], 1000), Poll::Ready(Room::Block));
        let records = first.attach(Bytes::from_static(b"records"), Some(0));
        first.release();
        assert_eq!(room(&mut follower, &[], 1000), Poll::Ready(Room::Exactly(HEAD_BYTES)));
        assert_eq!(room(&mut follower, &FETCH, 1000), Poll::Ready(Room::Exactly(100)));
        assert!(room(&mut second, &PRODUCE, 1000).is_pending() && room(&mut third, &PRODUCE, 1000).is_pending());
        drop(records);
        assert!(room(&mut first, &PRODUCE, 1000).is_pending() && room(&mut third, &PRODUCE, 1000).is_pending());
        // It has not even collected its memory.
        drop(second);
        assert!(room(&mut first, &PRODUCE, 1000).is_pending());
        assert_eq!(room(&mut third, &PRODUCE, 1000), Poll::Ready(Room::Exactly(100)));
        assert!(third.delays_others());
        drop(third);
        assert_eq!(room(&mut first, &PRODUCE, 1000), Poll::Ready(Room::Exactly(100)));
    }
}
