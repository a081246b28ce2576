//! Limits the partitions for which the fetches of consumers wait at a time, because each takes memory until the
//! response.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

/// The most partitions of a fetch that is not counted. Such a fetch takes less memory than its connection.
const UNCOUNTED_PARTITIONS_MAX: usize = 16;

/// The number of partitions that are left. The default has no limit.
#[derive(Debug, Default)]
pub(crate) struct WaitingRoom(Option<Arc<AtomicUsize>>);

/// The room for one fetch, which is free again when this is dropped.
#[derive(Debug, Default)]
pub(crate) struct WaitingPlace(Option<(Arc<AtomicUsize>, usize)>);

impl WaitingRoom {
    pub(crate) fn new(partitions_max: usize) -> Self {
        Self(Some(Arc::new(AtomicUsize::new(partitions_max))))
    }

    /// Takes the room for a fetch. `None` if too little is left.
    pub(crate) fn enter(&self, partitions: usize) -> Option<WaitingPlace> {
        if partitions <= UNCOUNTED_PARTITIONS_MAX {
            return Some(WaitingPlace::default());
        }

        let Some(left) = &self.0 else {
            return Some(WaitingPlace::default());
        };

        left.fetch_update(Relaxed, Relaxed, |left| left.checked_sub(partitions))
            .ok()?;
        Some(WaitingPlace(Some((Arc::clone(left), partitions))))
    }
}

impl Drop for WaitingPlace {
    fn drop(&mut self) {
        if let Some((left, partitions)) = &self.0 {
            left.fetch_add(*partitions, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_fetches_share_the_room_and_small_ones_need_none() {
        let room = WaitingRoom::new(100);
        let first = room.enter(90).unwrap();
        assert!(room.enter(20).is_none() && room.enter(UNCOUNTED_PARTITIONS_MAX).is_some());
        drop(first);
        assert!(room.enter(100).is_some() && WaitingRoom::default().enter(usize::MAX).is_some());
    }
}
