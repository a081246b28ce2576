//! State shared between a connection's task and the server.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Context;
use std::time::Duration;

use futures_util::task::AtomicWaker;
use tokio::time::Instant;

use crate::request_times::RequestTimes;

/// The counters of all connections of a server.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    pub(crate) request_times: RequestTimes,
    pub(crate) received_bytes: AtomicU64,
    pub(crate) sent_bytes: AtomicU64,
}

/// The state of one connection that its task and the server share.
#[derive(Debug)]
pub(crate) struct ConnectionControl {
    draining: AtomicBool,
    waker: AtomicWaker,
    traffic: Arc<Traffic>,
    opened: Instant,
    /// When bytes were last received or sent, in milliseconds since `opened`.
    last_active_ms: AtomicU64,
    /// When the latest throttle ends, in milliseconds since `opened`. 0 if there was none.
    throttled_until_ms: AtomicU64,
    received_bytes: AtomicU64,
    sent_bytes: AtomicU64,
}

impl ConnectionControl {
    pub(crate) fn new(traffic: Arc<Traffic>) -> Self {
        Self {
            draining: AtomicBool::new(false),
            waker: AtomicWaker::new(),
            traffic,
            opened: Instant::now(),
            last_active_ms: AtomicU64::new(0),
            throttled_until_ms: AtomicU64::new(0),
            received_bytes: AtomicU64::new(0),
            sent_bytes: AtomicU64::new(0),
        }
    }

    /// Lets the connection finish the requests that it has started, and then close.
    pub(crate) fn drain(&self) {
        self.draining.store(true, Ordering::Release);
        self.waker.wake();
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.draining.load(Ordering::Acquire)
    }

    /// Like [`Self::is_draining`], but also wakes the task when the value changes.
    pub(crate) fn poll_draining(&self, context: &Context<'_>) -> bool {
        self.waker.register(context.waker());
        self.is_draining()
    }

    /// The times of the requests on all connections of the server.
    pub(crate) fn request_times(&self) -> &RequestTimes {
        &self.traffic.request_times
    }

    pub(crate) fn received(&self, size_bytes: usize, now: Instant) {
        self.traffic
            .received_bytes
            .fetch_add(size_bytes as u64, Ordering::Relaxed);
        add_as_only_writer(&self.received_bytes, size_bytes);
        self.touch(now);
    }

    pub(crate) fn sent(&self, size_bytes: usize, now: Instant) {
        self.traffic
            .sent_bytes
            .fetch_add(size_bytes as u64, Ordering::Relaxed);
        add_as_only_writer(&self.sent_bytes, size_bytes);
        self.touch(now);
    }

    fn touch(&self, now: Instant) {
        self.last_active_ms
            .store(self.since_opened_ms(now), Ordering::Relaxed);
    }

    /// Notes that the connection takes no frame before `until`.
    pub(crate) fn throttled(&self, until: Instant) {
        self.throttled_until_ms
            .fetch_max(self.since_opened_ms(until).max(1), Ordering::Relaxed);
    }

    fn since_opened_ms(&self, at: Instant) -> u64 {
        u64::try_from(at.duration_since(self.opened).as_millis()).unwrap_or(u64::MAX)
    }

    pub(crate) fn opened(&self) -> Instant {
        self.opened
    }

    /// When the latest throttle ends or has ended.
    pub(crate) fn throttled_until(&self) -> Option<Instant> {
        let until_ms = self.throttled_until_ms.load(Ordering::Relaxed);
        (until_ms > 0).then(|| self.opened + Duration::from_millis(until_ms))
    }

    pub(crate) fn received_bytes(&self) -> u64 {
        self.received_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn sent_bytes(&self) -> u64 {
        self.sent_bytes.load(Ordering::Relaxed)
    }

    /// When bytes were last received or sent.
    pub(crate) fn last_active(&self) -> Instant {
        self.opened + Duration::from_millis(self.last_active_ms.load(Ordering::Relaxed))
    }
}

/// Adds to a counter of the connection. Only its task counts, so it needs no atomic addition, which would cost as much
/// as a lock.
fn add_as_only_writer(counter: &AtomicU64, amount: usize) {
    counter.store(
        counter.load(Ordering::Relaxed).wrapping_add(amount as u64),
        Ordering::Relaxed,
    );
}
