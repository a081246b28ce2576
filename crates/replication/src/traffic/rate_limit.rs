//! A limit in bytes per second, as an average over a window.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

const UNLIMITED: u64 = u64::MAX;
/// The time that the bytes of one call take at most, however low the rate is.
const COST_MAX: Duration = Duration::from_secs(24 * 3600);

/// Counts bytes, and says how long to wait so that their rate stays below the limit.
#[derive(Debug)]
pub struct RateLimit {
    /// The window. After an idle time, the bytes of this time may pass at once.
    window: Duration,
    /// The limit, in bytes per second.
    rate: AtomicU64,
    /// When the bytes recorded so far would have passed at exactly this rate.
    passed_at: Mutex<Instant>,
}

impl RateLimit {
    /// Creates a rate limit that has no limit at first.
    pub fn new(window: Duration) -> Self {
        Self {
            window,
            rate: AtomicU64::new(UNLIMITED),
            passed_at: Mutex::new(Instant::now()),
        }
    }

    /// Sets the limit in bytes per second. The largest number stands for no limit, as in Kafka.
    pub fn set(&self, rate: i64) {
        let rate = if rate == i64::MAX {
            UNLIMITED
        } else {
            u64::try_from(rate).unwrap_or(0)
        };

        if self.rate.swap(rate, Ordering::Relaxed) != rate {
            *self.passed_at.lock() = Instant::now();
        }
    }

    /// Whether there is a limit.
    pub(crate) fn is_set(&self) -> bool {
        self.rate.load(Ordering::Relaxed) != UNLIMITED
    }

    /// The limit in bytes per second, if there is one.
    pub(crate) fn get(&self) -> Option<u64> {
        Some(self.rate.load(Ordering::Relaxed)).filter(|rate| *rate != UNLIMITED)
    }

    /// Counts bytes.
    pub fn record(&self, size_bytes: usize) {
        let rate = self.rate.load(Ordering::Relaxed);
        if rate == UNLIMITED || size_bytes == 0 {
            return;
        }

        let nanoseconds = size_bytes as u128 * 1_000_000_000 / u128::from(rate.max(1));
        let cost = u64::try_from(nanoseconds).map_or(COST_MAX, |nanoseconds| {
            Duration::from_nanos(nanoseconds).min(COST_MAX)
        });

        let mut passed_at = self.passed_at.lock();
        *passed_at = (*passed_at).max(Instant::now()) + cost;
    }

    /// If the limit is exceeded, the time from which more bytes may pass.
    pub fn blocked_until(&self) -> Option<Instant> {
        if !self.is_set() {
            return None;
        }

        let passed_at = *self.passed_at.lock();
        (passed_at > Instant::now() + self.window).then(|| passed_at - self.window)
    }
}
