//! Fetches that wait for new data: registered with every partition they request, and woken by the first change.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering, fence};
use std::task::Waker;

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::partition::PartitionKey;

/// The offset whose advance a fetch waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum AwaitedEnd {
    /// The high watermark, for consumers.
    HighWatermark = 1,
    /// The end of the log, for followers. The high watermark in turn waits for their fetches.
    Log = 2,
}

/// The kind of waiters that collect marks or pass them on, beside the kind of their [`AwaitedEnd`].
const MARKS: u8 = 4;

/// One waiting fetch, shared by the partitions that it watches.
#[derive(Debug)]
pub struct FetchWaiter {
    id: u64,
    awaited: AwaitedEnd,
    notify: Notify,
    wakeup: Wakeup,
}

#[derive(Debug)]
enum Wakeup {
    Notify,
    /// Takes the place of `notify`.
    Waker(Waker),
    /// The partitions that have changed. Each ends its registration with its first change.
    Marks(Mutex<BTreeSet<PartitionKey>>),
}

static NEXT_ID: AtomicU64 = AtomicU64::new(0);

impl FetchWaiter {
    /// Creates a waiter that is not registered anywhere yet.
    #[must_use]
    pub fn new(awaited: AwaitedEnd) -> Arc<Self> {
        Self::with(awaited, Wakeup::Notify)
    }

    /// Creates a waiter that calls `waker` at every change, for an owner that decides itself which of its fetches to
    /// wake. The call is part of an append: it must be brief, and must not use the partition's locks or its
    /// watchers.
    #[must_use]
    pub fn with_waker(awaited: AwaitedEnd, waker: Waker) -> Arc<Self> {
        Self::with(awaited, Wakeup::Waker(waker))
    }

    /// Creates a waiter for idle partitions, which remembers those that have changed.
    pub(crate) fn with_marks(awaited: AwaitedEnd) -> Arc<Self> {
        Self::with(awaited, Wakeup::Marks(Mutex::default()))
    }

    fn with(awaited: AwaitedEnd, wakeup: Wakeup) -> Arc<Self> {
        Arc::new(Self {
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            awaited,
            notify: Notify::new(),
            wakeup,
        })
    }

    /// Waits until a watched partition has changed since the last call.
    pub async fn woken(&self) {
        self.notify.notified().await;
    }

    /// Gives a wakeup back, for another task that waits with this waiter.
    pub fn pass_on(&self) {
        self.notify.notify_one();
    }

    pub(crate) fn take_mark(&self) -> Option<PartitionKey> {
        let Wakeup::Marks(marks) = &self.wakeup else {
            return None;
        };
        marks.lock().pop_first()
    }

    pub(crate) fn has_mark(&self, partition: PartitionKey) -> bool {
        matches!(&self.wakeup, Wakeup::Marks(marks) if marks.lock().contains(&partition))
    }

    fn kinds(&self) -> u8 {
        let marks = if matches!(self.wakeup, Wakeup::Notify) {
            0
        } else {
            MARKS
        };
        self.awaited as u8 | marks
    }

    /// Wakes the waiter. Returns whether it stays registered.
    fn wake(&self, partition: PartitionKey) -> bool {
        match &self.wakeup {
            Wakeup::Notify => self.notify.notify_one(),
            Wakeup::Waker(waker) => waker.wake_by_ref(),
            Wakeup::Marks(marks) => {
                marks.lock().insert(partition);
                self.notify.notify_one();
                return false;
            }
        }

        true
    }
}

/// A partition keeps room for this many waiters after they have left.
const KEPT_CAPACITY: usize = 64;

/// The fetches that watch one partition.
#[derive(Debug, Default)]
pub(crate) struct FetchWaiters {
    /// The kinds of fetches that `waiting` may contain, so that a partition without waiters costs only one load.
    kinds: AtomicU8,
    /// The waiters, ordered by id. Most partitions have so few waiters that the list fits into one cache line.
    waiting: Mutex<Vec<(u64, Arc<FetchWaiter>)>>,
}

impl FetchWaiters {
    pub(crate) fn register(&self, waiter: &Arc<FetchWaiter>) {
        let mut waiting = self.waiting.lock();
        if let Err(at) = waiting.binary_search_by_key(&waiter.id, |(id, _)| *id) {
            waiting.insert(at, (waiter.id, Arc::clone(waiter)));
        }

        self.kinds.fetch_or(waiter.kinds(), Ordering::Relaxed);

        // With the fence in `wake`: either the waiter reads a change from now on, or that change finds the waiter.
        fence(Ordering::SeqCst);
    }

    pub(crate) fn deregister(&self, waiter: &FetchWaiter) {
        let mut waiting = self.waiting.lock();
        if let Ok(at) = waiting.binary_search_by_key(&waiter.id, |(id, _)| *id) {
            waiting.remove(at);
        }

        if waiting.capacity() > KEPT_CAPACITY.max(4 * waiting.len()) {
            waiting.shrink_to_fit();
        }

        if waiting.is_empty() {
            self.kinds.store(0, Ordering::Relaxed);
        }
    }

    /// Wakes the fetches that wait for the end of the log to advance.
    pub(crate) fn wake_followers(&self, partition: PartitionKey) {
        self.wake(AwaitedEnd::Log as u8, partition);
    }

    /// Marks the partition in the sessions in which it is idle.
    pub(crate) fn mark(&self, partition: PartitionKey) {
        self.wake(MARKS, partition);
    }

    /// Wakes every watching fetch. Each checks again, then waits on or deregisters.
    pub(crate) fn wake_all(&self, partition: PartitionKey) {
        self.wake(u8::MAX, partition);
    }

    fn wake(&self, kinds: u8, partition: PartitionKey) {
        fence(Ordering::SeqCst);
        if self.kinds.load(Ordering::Relaxed) & kinds == 0 {
            return;
        }

        let mut waiting = self.waiting.lock();
        let mut remaining = 0;
        waiting.retain(|(_, waiter)| {
            let stays = waiter.kinds() & kinds == 0 || waiter.wake(partition);
            remaining |= if stays { waiter.kinds() } else { 0 };
            stays
        });
        self.kinds.store(remaining, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dohle_model::{PartitionIndex, TopicId, Uuid};
    use std::time::Duration;
    use tokio::time::timeout;

    const KEY: PartitionKey = (TopicId(Uuid([1; 16])), PartitionIndex(0));

    #[tokio::test(start_paused = true)]
    async fn wakeup_between_check_and_wait_is_not_lost() {
        let waiters = FetchWaiters::default();
        let waiter = FetchWaiter::new(AwaitedEnd::HighWatermark);
        waiters.register(&waiter);
        waiters.wake_all(KEY);
        timeout(Duration::from_secs(1), waiter.woken())
            .await
            .expect("woken by the earlier wake");

        waiters.deregister(&waiter);
        waiters.wake_all(KEY);
        timeout(Duration::from_secs(1), waiter.woken())
            .await
            .expect_err("no longer registered");
    }

    #[tokio::test(start_paused = true)]
    async fn growth_of_the_log_wakes_only_followers() {
        let waiters = FetchWaiters::default();
        let consumer = FetchWaiter::new(AwaitedEnd::HighWatermark);
        let follower = FetchWaiter::new(AwaitedEnd::Log);
        waiters.register(&consumer);
        waiters.register(&follower);
        waiters.wake_followers(KEY);

        timeout(Duration::from_secs(1), follower.woken())
            .await
            .expect("the log has grown");
        timeout(Duration::from_secs(1), consumer.woken())
            .await
            .expect_err("nothing more is committed");
    }
}
