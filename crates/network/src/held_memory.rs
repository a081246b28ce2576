//! Memory held on behalf of peers, across all connections: responses that they do not read, and requests
//! that they do not complete.
//!
//! A slow peer is normally served at its own speed. But when this memory exceeds its limit, a peer that holds much of
//! it is disconnected sooner than an idle one. Otherwise a few requests with large responses, or large requests that
//! never complete, on each of many connections could exhaust the memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// By how much the limit is exceeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum MemoryPressure {
    /// Within the limit.
    None,
    /// Above the limit.
    Some,
    /// Above twice the limit.
    Severe,
    /// Above four times the limit.
    Extreme,
}

/// The memory held by all connections of a server.
#[derive(Debug)]
pub(crate) struct HeldMemory {
    limit_bytes: usize,
    held_bytes: AtomicUsize,
}

impl HeldMemory {
    pub(crate) fn new(limit_bytes: usize) -> Self {
        Self {
            limit_bytes,
            held_bytes: AtomicUsize::new(0),
        }
    }

    pub(crate) fn shortage(&self) -> MemoryPressure {
        let held_bytes = self.held_bytes.load(Ordering::Relaxed);
        if held_bytes <= self.limit_bytes {
            MemoryPressure::None
        } else if held_bytes <= self.limit_bytes.saturating_mul(2) {
            MemoryPressure::Some
        } else if held_bytes <= self.limit_bytes.saturating_mul(4) {
            MemoryPressure::Severe
        } else {
            MemoryPressure::Extreme
        }
    }
}

/// The share of one connection, released when the connection ends for any reason.
#[derive(Debug)]
pub(crate) struct HeldShare {
    memory: Arc<HeldMemory>,
    held_bytes: usize,
}

impl HeldShare {
    pub(crate) fn new(memory: Arc<HeldMemory>) -> Self {
        Self {
            memory,
            held_bytes: 0,
        }
    }

    /// Updates the number of bytes that this connection holds.
    pub(crate) fn set(&mut self, held_bytes: usize) {
        let total = &self.memory.held_bytes;
        if held_bytes > self.held_bytes {
            total.fetch_add(held_bytes - self.held_bytes, Ordering::Relaxed);
        } else if held_bytes < self.held_bytes {
            total.fetch_sub(self.held_bytes - held_bytes, Ordering::Relaxed);
        }

        self.held_bytes = held_bytes;
    }

    /// The current shortage, based on what all connections hold.
    pub(crate) fn shortage(&self) -> MemoryPressure {
        self.memory.shortage()
    }
}

impl Drop for HeldShare {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shortage_depends_on_the_total_of_all_connections() {
        let memory = Arc::new(HeldMemory::new(100));
        let mut first = HeldShare::new(Arc::clone(&memory));
        let mut second = HeldShare::new(Arc::clone(&memory));
        first.set(100);
        assert_eq!(second.shortage(), MemoryPressure::None);

        second.set(1);
        assert_eq!(first.shortage(), MemoryPressure::Some);

        second.set(101);
        assert_eq!(first.shortage(), MemoryPressure::Severe);

        second.set(301);
        assert_eq!(first.shortage(), MemoryPressure::Extreme);
        drop(second);
        first.set(40);
        assert_eq!(first.shortage(), MemoryPressure::None);
        assert_eq!(memory.held_bytes.load(Ordering::Relaxed), 40);
    }
}
