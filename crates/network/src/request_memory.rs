//! The memory for requests, shared by all connections.
//!
//! With `queued.max.request.bytes` alone, a connection reserves memory until it has read its requests, and any request
//! may have to wait, as in Kafka. If the memory of the node is limited, the budget is *strict*: records keep their
//! reservation until they are written, and requests of other APIs do not wait for them.
//!
//! A frame is reserved as a whole, so that no connection waits for this budget while it holds a part of it. A
//! connection that makes no progress gives its reservation back, and *sets aside* what it has received, within a
//! smaller budget.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicI64};
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use dohle_protocol::ApiKey;
use parking_lot::Mutex;

use crate::connection_limits::ConnectionMemory;

/// The size of the size prefix and the API key.
const HEAD_BYTES: usize = 6;
/// Requests up to this size, other than Produce, are read even if a strict budget is exhausted. A connection has at
/// most two of them.
const EXEMPT_BYTES_MAX: usize = 16 * 1024;
/// A frame up to this size that has partly arrived overdraws the budget, because waiting would hold as much. Larger
/// requests of other APIs than Produce wait with the producers.
const OVERDRAFT_BYTES_MAX: usize = 2 * 1024 * 1024;

#[derive(Debug, Default)]
struct Waiters {
    /// The ids of connections, in the order of their arrival.
    line: VecDeque<u64>,
    /// The bytes that each connection wants, and its task. The task is `None` once the bytes are granted.
    wishes: BTreeMap<u64, (usize, Option<Waker>)>,
}

/// A memory budget. As in Kafka, a reservation is granted in full while anything is left, so no request is too large to
/// be read.
#[derive(Debug)]
pub(crate) struct RequestMemory {
    /// The bytes that are left. Negative if the last reservation exceeded the limit.
    available: AtomicI64,
    /// Whether any connection waits. While this is false, the lock is not taken.
    has_waiters: AtomicBool,
    waiters: Mutex<Waiters>,
    /// The smaller budgets. `None` unless the budget is strict.
    reserves: Option<Reserves>,
}

/// The smaller budgets next to a strict one. A connection never waits for them: it takes what it needs at once, or does
/// without.
#[derive(Debug)]
struct Reserves {
    /// The budget for what connections have set aside.
    aside: Arc<RequestMemory>,
    /// The budget for APIs other than Produce, such as the first request of a follower, which names all its partitions.
    other_apis: Arc<RequestMemory>,
}

impl RequestMemory {
    pub(crate) fn new(limit_bytes: usize) -> Self {
        let available = AtomicI64::new(signed(limit_bytes));
        Self {
            available,
            has_waiters: AtomicBool::new(false),
            waiters: Mutex::default(),
            reserves: None,
        }
    }

    /// Creates a strict budget. If `queued.max.request.bytes` is lower than the budget, it lowers the reserves in
    /// proportion.
    pub(crate) fn strict(budgets: ConnectionMemory, queued_bytes_max: Option<usize>) -> Self {
        let limit_bytes = budgets
            .requests_bytes
            .min(queued_bytes_max.unwrap_or(usize::MAX));
        let reserve = |size_bytes: usize| {
            let lowered =
                size_bytes as u128 * limit_bytes as u128 / budgets.requests_bytes.max(1) as u128;
            Arc::new(Self::new(usize::try_from(lowered).unwrap_or(size_bytes)))
        };
        let reserves = Reserves {
            aside: reserve(budgets.paused_requests_bytes),
            other_apis: reserve(budgets.urgent_requests_bytes),
        };

        Self {
            reserves: Some(reserves),
            ..Self::new(limit_bytes)
        }
    }

    fn is_strict(&self) -> bool {
        self.reserves.is_some()
    }

    /// Reserves bytes only if all of them are left.
    fn reserve_within(self: &Arc<Self>, size_bytes: usize) -> Option<Arc<Reservation>> {
        let rest = |left: i64| Some(left - signed(size_bytes)).filter(|rest| *rest >= 0);
        self.available.fetch_update(SeqCst, SeqCst, rest).ok()?;
        Some(Arc::new(Reservation {
            memory: Arc::clone(self),
            size_bytes,
        }))
    }

    fn reserve_if_any_left(&self, size_bytes: usize) -> bool {
        self.available
            .fetch_update(SeqCst, SeqCst, |left| {
                (left > 0).then(|| left - signed(size_bytes))
            })
            .is_ok()
    }

    /// Reserves bytes unless that would mean waiting, or passing connections that wait.
    fn try_reserve(&self, size_bytes: usize) -> bool {
        !self.has_waiters.load(SeqCst) && self.reserve_if_any_left(size_bytes)
    }

    /// Waits in line. Returns the number of bytes granted, which is what the first call has asked for.
    fn poll_reserve(
        &self,
        connection_id: u64,
        size_bytes: usize,
        place: Place,
        context: &mut Context<'_>,
    ) -> Poll<usize> {
        let mut waiters = self.waiters.lock();
        match waiters.wishes.get_mut(&connection_id) {
            Some((_, Some(waker))) => waker.clone_from(context.waker()),
            Some((_, None)) => {}
            None => {
                match place {
                    Place::First => waiters.line.push_front(connection_id),
                    Place::Last => waiters.line.push_back(connection_id),
                }

                waiters
                    .wishes
                    .insert(connection_id, (size_bytes, Some(context.waker().clone())));
                self.has_waiters.store(true, SeqCst);

                // A release may have come before the flag.
                self.grant(&mut waiters);
            }
        }

        let Some(&(granted, None)) = waiters.wishes.get(&connection_id) else {
            return Poll::Pending;
        };

        waiters.wishes.remove(&connection_id);
        Poll::Ready(granted)
    }

    fn grant(&self, Waiters { line, wishes }: &mut Waiters) {
        while let Some(id) = line.front() {
            if let Some((size_bytes, waker)) = wishes.get_mut(id) {
                if !self.reserve_if_any_left(*size_bytes) {
                    return;
                }
                if let Some(waker) = waker.take() {
                    waker.wake();
                }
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
        let wish = {
            let mut waiters = self.waiters.lock();
            // The connection may join again, and would be served at both places.
            waiters.line.retain(|id| *id != connection_id);
            waiters.wishes.remove(&connection_id)
        };

        let granted = match wish {
            Some((granted, None)) => granted,
            _ => 0,
        };
        self.release(granted);
    }
}

/// Where a connection joins the line.
#[derive(Clone, Copy)]
enum Place {
    First,
    Last,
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
pub(crate) enum ReadLimit {
    /// The connection may fill the buffer that it has asked for, also with further frames.
    Unlimited,
    /// The connection may read until it holds this number of bytes, in a buffer of that size.
    UpTo(usize),
}

/// The part of one connection in the budget.
#[derive(Debug)]
pub(crate) struct RequestShare {
    memory: Arc<RequestMemory>,
    connection_id: u64,
    reservation: Option<Arc<Reservation>>,
    /// The reservation that covers the buffer instead of `reservation`, after the buffer was set aside.
    aside: Option<Arc<Reservation>>,
    /// The size of the buffer that was set aside, until a frame is taken. A peer that fills it has shown that it goes
    /// on.
    aside_bytes: usize,
    is_waiting: bool,
}

impl RequestShare {
    pub(crate) fn new(memory: Arc<RequestMemory>, connection_id: u64) -> Self {
        Self {
            memory,
            connection_id,
            reservation: None,
            aside: None,
            aside_bytes: 0,
            is_waiting: false,
        }
    }

    /// Reserves memory for the next read of a connection that has received `held`, and would like a buffer of
    /// `block_bytes`. `frame_bytes` is the size of the first frame with its prefix, or 0 if that is unknown or
    /// invalid. Returns `Pending` without a wake-up if there is no memory beyond a complete or invalid frame.
    ///
    /// For example, three connections share a strict budget of 100 KB, and each would like a buffer of 64 KB:
    ///
    /// 1. A and B each get [`ReadLimit::Unlimited`], because something was left when they asked. The budget is now at
    ///    -28 KB.
    /// 2. C holds nothing yet. It gets `UpTo(6)`, which is enough to learn the size and the API of its frame.
    /// 3. If that is a Heartbeat of 60 bytes, C gets `UpTo(60)` without a reservation. For a Fetch of 20 KB, it
    ///    reserves that much of the memory for other APIs. For a Produce request of 50 KB, it joins the line and gets
    ///    `Pending`.
    /// 4. The records of A are written, which raises the budget to 36 KB. The waiting C is woken with all of its 50 KB,
    ///    and gets `UpTo(50_000)`. It cannot read beyond that frame, so the next producer in line has its turn first.
    pub(crate) fn poll_room(
        &mut self,
        held: &[u8],
        frame_bytes: usize,
        block_bytes: usize,
        context: &mut Context<'_>,
    ) -> Poll<ReadLimit> {
        // The whole frame is reserved at once, so that no connection waits for more memory while holding some.
        let block_bytes = block_bytes.max(frame_bytes);

        // Frames that were taken keep their buffer, so the next read needs another one.
        let own = self
            .reservation
            .as_ref()
            .filter(|reservation| Arc::strong_count(reservation) == 1);
        let reserved = own.map_or(0, |reservation| reservation.size_bytes);

        let is_strict = self.memory.is_strict();
        let granted = if is_strict && frame_bytes > OVERDRAFT_BYTES_MAX {
            ReadLimit::UpTo(frame_bytes)
        } else {
            ReadLimit::Unlimited
        };

        let is_frame_read = held.len() >= size_of::<i32>() && frame_bytes <= held.len();
        if is_frame_read && frame_bytes > OVERDRAFT_BYTES_MAX {
            return Poll::Pending;
        }
        if held.len() < self.aside_bytes {
            return Poll::Ready(ReadLimit::UpTo(self.aside_bytes));
        }

        if reserved >= block_bytes {
            return Poll::Ready(granted);
        }
        if !self.is_waiting && self.memory.try_reserve(block_bytes) {
            self.hold(block_bytes);
            return Poll::Ready(granted);
        }

        if is_frame_read {
            return Poll::Pending;
        }
        let Some(reserves) = &self.memory.reserves else {
            ready!(self.poll_line(block_bytes, Place::Last, context));
            return Poll::Ready(ReadLimit::Unlimited);
        };

        let Some(&[.., high, low]) = held.first_chunk::<HEAD_BYTES>() else {
            let limit = if frame_bytes == 0 {
                HEAD_BYTES
            } else {
                frame_bytes.min(HEAD_BYTES)
            };
            return Poll::Ready(ReadLimit::UpTo(limit));
        };

        let is_urgent = i16::from_be_bytes([high, low]) != ApiKey::Produce.code()
            && frame_bytes <= OVERDRAFT_BYTES_MAX;
        if is_urgent && frame_bytes <= EXEMPT_BYTES_MAX {
            self.reservation = None;
        } else if reserved >= frame_bytes {
            // The reservation already covers the rest of the frame.
        } else if is_urgent
            && !self.is_waiting
            && let Some(reservation) = reserves.other_apis.reserve_within(frame_bytes)
        {
            self.release();
            self.reservation = Some(reservation);
        } else if !self.is_waiting
            && self.reservation.is_some()
            && frame_bytes <= OVERDRAFT_BYTES_MAX
        {
            self.memory.available.fetch_sub(signed(frame_bytes), SeqCst);
            self.hold(frame_bytes);
        } else {
            let place = if is_urgent || self.aside.is_some() {
                Place::First
            } else {
                Place::Last
            };
            ready!(self.poll_line(frame_bytes, place, context));
        }

        Poll::Ready(ReadLimit::UpTo(frame_bytes))
    }

    fn poll_line(
        &mut self,
        size_bytes: usize,
        place: Place,
        context: &mut Context<'_>,
    ) -> Poll<()> {
        self.reservation = None;
        self.is_waiting = true;

        let granting = self
            .memory
            .poll_reserve(self.connection_id, size_bytes, place, context);
        let granted = ready!(granting);

        self.is_waiting = false;
        self.hold(granted);

        Poll::Ready(())
    }

    fn hold(&mut self, size_bytes: usize) {
        self.release();
        self.reservation = Some(Arc::new(Reservation {
            memory: Arc::clone(&self.memory),
            size_bytes,
        }));
    }

    /// Lets a frame with records keep the reservation of its buffer, if the budget is strict.
    pub(crate) fn attach(&mut self, frame: Bytes, api_key: Option<i16>) -> Bytes {
        self.aside_bytes = 0;

        match self.reservation.as_ref().or(self.aside.as_ref()) {
            Some(reservation)
                if self.memory.is_strict() && api_key == Some(ApiKey::Produce.code()) =>
            {
                Bytes::from_owner(ReservedFrame {
                    frame,
                    _reservation: Arc::clone(reservation),
                })
            }
            _ => frame,
        }
    }

    /// Gives up the reservation of a buffer that is empty.
    pub(crate) fn release(&mut self) {
        self.reservation = None;
        self.aside = None;
        self.aside_bytes = 0;
    }

    /// Exchanges the reservation of a strict budget for one of `size_bytes` aside, if there is room. Returns whether it
    /// did. The connection also leaves the line, because it would not use what it is granted.
    pub(crate) fn set_aside(&mut self, size_bytes: usize) -> bool {
        if self.memory.is_strict() && std::mem::take(&mut self.is_waiting) {
            self.memory.forget(self.connection_id);
        }

        if self.reservation.is_none() {
            return false;
        }
        let Some(reserves) = &self.memory.reserves else {
            return false;
        };
        let Some(aside) = reserves.aside.reserve_within(size_bytes) else {
            return false;
        };

        self.reservation = None;
        self.aside = Some(aside);
        self.aside_bytes = size_bytes;
        true
    }

    pub(crate) fn is_waiting(&self) -> bool {
        self.is_waiting
    }

    /// Whether the connection holds a part of a strict budget.
    pub(crate) fn may_delay_others(&self) -> bool {
        self.memory.is_strict() && (self.reservation.is_some() || self.aside.is_some())
    }

    /// Whether the connection holds a part of a strict budget while others wait for it.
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
    const BUDGETS: ConnectionMemory = ConnectionMemory {
        requests_bytes: 100,
        paused_requests_bytes: 50,
        urgent_requests_bytes: 25,
        pending_requests_bytes: 25,
        sockets_bytes: 100,
    };

    fn shares<const COUNT: usize>(is_strict: bool) -> [RequestShare; COUNT] {
        let memory = Arc::new(if is_strict {
            RequestMemory::strict(BUDGETS, None)
        } else {
            RequestMemory::new(100)
        });
        std::array::from_fn(|id| RequestShare::new(Arc::clone(&memory), id as u64))
    }

    fn room(share: &mut RequestShare, held: &[u8], block_bytes: usize) -> Poll<ReadLimit> {
        let frame_bytes = if held.is_empty() { 0 } else { 100 };
        share.poll_room(
            held,
            frame_bytes,
            block_bytes,
            &mut Context::from_waker(Waker::noop()),
        )
    }

    #[test]
    fn limit_on_queued_requests_lowers_a_strict_budget_with_its_reserves() {
        let sizes = |queued_bytes_max| {
            let memory = RequestMemory::strict(BUDGETS, Some(queued_bytes_max));
            let Reserves { aside, other_apis } = memory.reserves.as_ref().unwrap();
            [&memory.available, &aside.available, &other_apis.available]
                .map(|available| available.load(SeqCst))
        };

        assert_eq!((sizes(40), sizes(1000)), ([40, 20, 10], [100, 50, 25]));
    }

    /// The example in the documentation of `poll_room`.
    #[test]
    fn exhausted_budget_lets_other_apis_pass_and_a_producer_wait() {
        let budgets = ConnectionMemory {
            requests_bytes: 100_000,
            urgent_requests_bytes: 25_000,
            ..BUDGETS
        };
        let memory = Arc::new(RequestMemory::strict(budgets, None));
        let [mut a, mut b, mut c] = [0, 1, 2].map(|id| RequestShare::new(Arc::clone(&memory), id));

        let poll = |share: &mut RequestShare, held: &[u8], frame_bytes| {
            share.poll_room(
                held,
                frame_bytes,
                64_000,
                &mut Context::from_waker(Waker::noop()),
            )
        };

        assert_eq!(
            [poll(&mut a, &[], 0), poll(&mut b, &[], 0)],
            [Poll::Ready(ReadLimit::Unlimited); 2]
        );
        assert_eq!(poll(&mut c, &[], 0), Poll::Ready(ReadLimit::UpTo(6)));
        assert_eq!(
            poll(&mut c, &[0, 0, 0, 56, 0, 12], 60),
            Poll::Ready(ReadLimit::UpTo(60))
        );
        assert_eq!(
            poll(&mut c, &FETCH, 20_000),
            Poll::Ready(ReadLimit::UpTo(20_000))
        );
        assert_eq!(memory.available.load(SeqCst), -28_000);

        c.release();
        assert_eq!(poll(&mut c, &PRODUCE, 50_000), Poll::Pending);

        a.release();
        assert_eq!(
            poll(&mut c, &PRODUCE, 50_000),
            Poll::Ready(ReadLimit::UpTo(50_000))
        );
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
    fn connection_that_stops_reading_keeps_neither_its_memory_nor_its_place() {
        let [mut first, mut second, mut third] = shares(true);
        assert_eq!(
            room(&mut first, &PRODUCE, 100),
            Poll::Ready(ReadLimit::Unlimited)
        );
        assert!(
            room(&mut second, &PRODUCE, 100).is_pending()
                && room(&mut third, &PRODUCE, 100).is_pending()
        );
        assert!(!first.set_aside(51), "half of the budget may be set aside");
        assert!(first.set_aside(7));
        assert_eq!(
            room(&mut first, &PRODUCE, 100),
            Poll::Ready(ReadLimit::UpTo(7))
        );
        assert!(room(&mut first, &[0, 0, 0, 96, 0, 0, 0], 100).is_pending());

        second.set_aside(0);
        assert!(
            room(&mut third, &PRODUCE, 100).is_pending(),
            "the first one had begun earlier"
        );

        first.set_aside(0);
        assert!(room(&mut third, &PRODUCE, 100).is_ready());
    }

    #[test]
    fn connection_that_joins_the_line_again_is_served_once() {
        let [mut first, mut second, mut third] = shares(true);
        let memory = Arc::clone(&first.memory);
        let small = |share: &mut RequestShare| {
            share.poll_room(&PRODUCE, 10, 10, &mut Context::from_waker(Waker::noop()))
        };
        assert!(room(&mut first, &PRODUCE, 100).is_ready());
        assert!(small(&mut second).is_pending() && small(&mut third).is_pending());

        third.set_aside(0);
        assert!(small(&mut third).is_pending());
        drop(first);
        assert!(small(&mut second).is_ready() && small(&mut third).is_ready());
        drop((second, third));
        assert_eq!(memory.available.load(SeqCst), 100);
    }

    #[test]
    fn records_keep_their_memory_and_only_producers_wait_for_it_in_turns() {
        let [mut first, mut second, mut third, mut follower] = shares(true);
        assert_eq!(
            room(&mut first, &[], 1000),
            Poll::Ready(ReadLimit::Unlimited)
        );

        let records = first.attach(Bytes::from_static(b"records"), Some(0));
        first.release();
        assert_eq!(
            room(&mut follower, &[], 1000),
            Poll::Ready(ReadLimit::UpTo(HEAD_BYTES))
        );
        assert_eq!(
            room(&mut follower, &FETCH, 1000),
            Poll::Ready(ReadLimit::UpTo(100))
        );
        assert!(
            room(&mut second, &PRODUCE, 1000).is_pending()
                && room(&mut third, &PRODUCE, 1000).is_pending()
        );
        drop(records);

        assert!(
            room(&mut first, &PRODUCE, 1000).is_pending()
                && room(&mut third, &PRODUCE, 1000).is_pending()
        );

        // The second connection ends before it has collected its memory.
        drop(second);
        assert!(room(&mut first, &PRODUCE, 1000).is_pending());
        assert_eq!(
            room(&mut third, &PRODUCE, 1000),
            Poll::Ready(ReadLimit::UpTo(100))
        );
        assert!(third.delays_others());
        drop(third);

        assert_eq!(
            room(&mut first, &PRODUCE, 1000),
            Poll::Ready(ReadLimit::UpTo(100))
        );
    }
}
