//! How many bytes a fetch asks of one partition. Nothing here has an effect.
//!
//! Kafka gives up a read from its bucket after 500 ms, and then returns nothing instead of what it has read so far.

use std::time::Duration;

use tokio::time::Instant;

/// The smallest size that a fetch asks for, which is an eighth of what Kafka's consumers ask for.
const SIZE_BYTES_MIN: i32 = 128 * 1024;
/// How long after a fetch without records the size stays as it is. Each further one wastes half a second.
const HOLD_TIME: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug)]
pub(super) struct FetchSize {
    size_bytes: i32,
    configured_bytes: i32,
    held_until: Option<Instant>,
}

impl FetchSize {
    pub(super) fn new(configured_bytes: i32) -> Self {
        Self {
            size_bytes: configured_bytes,
            configured_bytes,
            held_until: None,
        }
    }

    pub(super) fn bytes(self) -> i32 {
        self.size_bytes
    }

    /// Shrinks the size, because the source has records, and has returned none although its response had room.
    pub(super) fn on_starved(&mut self, now: Instant) {
        self.size_bytes = (self.size_bytes / 4)
            .max(SIZE_BYTES_MIN)
            .min(self.configured_bytes);
        self.held_until = Some(now + HOLD_TIME);
    }

    pub(super) fn on_records(&mut self, now: Instant) {
        if self.held_until.is_none_or(|until| now >= until) {
            self.size_bytes = self.size_bytes.saturating_mul(2).min(self.configured_bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn size_falls_to_what_the_source_delivers_and_returns_later() {
        let mut size = FetchSize::new(32 << 20);
        let now = Instant::now();
        size.on_starved(now);
        size.on_records(now);
        assert_eq!(size.bytes(), 8 << 20);

        (0..9).for_each(|_| size.on_starved(now));
        assert_eq!(size.bytes(), SIZE_BYTES_MIN);

        (0..9).for_each(|_| size.on_records(now + HOLD_TIME));
        assert_eq!(size.bytes(), 32 << 20);

        let mut small = FetchSize::new(1000);
        small.on_starved(now);
        assert_eq!(small.bytes(), 1000);
    }
}
