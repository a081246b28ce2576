//! How many bytes a fetch asks for. Nothing here has an effect.
//!
//! Kafka returns nothing instead of a part in two cases: if a read from its bucket takes longer than 500 ms, and if a
//! response would exceed what is left of a quota.

use std::time::Duration;

use tokio::time::Instant;

/// The smallest size that a fetch asks for, which is an eighth of what Kafka's consumers ask for.
const SIZE_BYTES_MIN: i32 = 128 * 1024;
/// How long after a fetch without records the size stays as it is. Each further one wastes half a second.
const HOLD_TIME: Duration = Duration::from_secs(10);

/// The size for one partition.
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

/// The size for all partitions of a fetch together.
#[derive(Clone, Copy, Debug)]
pub(super) struct ResponseSize {
    size: FetchSize,
    was_over_quota: bool,
}

impl ResponseSize {
    pub(super) fn new(configured_bytes: i32) -> Self {
        Self {
            size: FetchSize::new(configured_bytes),
            was_over_quota: false,
        }
    }

    pub(super) fn bytes(self) -> i32 {
        self.size.bytes()
    }

    /// Shrinks the size if it is still refused after the delay that the source has asked for. Other clients then take
    /// the room as soon as it is free.
    pub(super) fn on_response(&mut self, is_over_quota: bool, now: Instant) {
        match (self.was_over_quota, is_over_quota) {
            (true, true) => self.size.on_starved(now),
            (false, false) => self.size.on_records(now),
            _ => {}
        }

        self.was_over_quota = is_over_quota;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn response_shrinks_only_if_waiting_for_the_quota_does_not_help() {
        let mut size = ResponseSize::new(32 << 20);
        let now = Instant::now();
        for is_over_quota in [true, false, true, false] {
            size.on_response(is_over_quota, now);
        }
        assert_eq!(size.bytes(), 32 << 20);

        (0..3).for_each(|_| size.on_response(true, now));
        assert_eq!(size.bytes(), 2 << 20);

        (0..5).for_each(|_| size.on_response(false, now + HOLD_TIME));
        assert_eq!(size.bytes(), 32 << 20);
    }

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
