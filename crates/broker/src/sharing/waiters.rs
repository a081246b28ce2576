//! The fetches that wait for one share partition.
//!
//! A record goes to one member, so only the fetch that has waited longest is woken. The next one is woken when that
//! fetch has looked at the partition or has left, if records remain. A fetch in whose session the partition is idle
//! takes its place among them only when the partition has news.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use dohle_share_partitions::TopicIdPartition;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::partition::SharePartition;

static NEXT_TICKET: AtomicU64 = AtomicU64::new(0);

/// One fetch, shared by the share partitions that it waits for.
#[derive(Debug)]
pub(super) struct Waiter {
    ticket: u64,
    /// Whether the fetch may leave records where they are, because it waits for more bytes. It must not hold up the
    /// others then.
    is_selective: bool,
    notify: Notify,
    /// The share partitions that have made the fetch wait for them with a mark.
    joined: Mutex<Vec<Arc<SharePartition>>>,
}

impl Waiter {
    pub(super) fn new(is_selective: bool) -> Arc<Self> {
        let ticket = NEXT_TICKET.fetch_add(1, Ordering::Relaxed);
        Arc::new(Self {
            ticket,
            is_selective,
            notify: Notify::new(),
            joined: Mutex::default(),
        })
    }

    /// Waits until a partition has woken this fetch since the last call.
    pub(super) async fn woken(&self) {
        self.notify.notified().await;
    }

    /// The place of the fetch in line. Selective waiters come first, and then the others in the order of their arrival.
    fn place(&self) -> (bool, u64) {
        (!self.is_selective, self.ticket)
    }
}

/// One session, shared by the share partitions that are idle in it.
#[derive(Debug)]
pub(super) struct Marks {
    ticket: u64,
    state: Mutex<MarksState>,
}

#[derive(Debug, Default)]
struct MarksState {
    marked: Vec<TopicIdPartition>,
    waiter: Option<Arc<Waiter>>,
}

impl Marks {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self {
            ticket: NEXT_TICKET.fetch_add(1, Ordering::Relaxed),
            state: Mutex::default(),
        })
    }

    pub(super) fn take(&self) -> Vec<TopicIdPartition> {
        std::mem::take(&mut self.state.lock().marked)
    }

    /// Makes a fetch wait for the partitions that are marked from now on.
    pub(super) fn attach(&self, waiter: &Arc<Waiter>) {
        self.state.lock().waiter = Some(Arc::clone(waiter));
    }

    /// Reverses [`Self::attach`], and returns the share partitions that the fetch has to leave.
    pub(super) fn detach(&self, waiter: &Waiter) -> Vec<Arc<SharePartition>> {
        self.state
            .lock()
            .waiter
            .take_if(|attached| attached.ticket == waiter.ticket);
        std::mem::take(&mut waiter.joined.lock())
    }
}

#[derive(Debug, Default)]
pub(super) struct Waiters {
    /// The sessions in which the partition is idle.
    idle_in: BTreeMap<u64, Arc<Marks>>,
    waiting: BTreeMap<(bool, u64), Arc<Waiter>>,
    /// The ticket of the fetch that was woken and has not looked yet.
    woken: Option<u64>,
}

impl Waiters {
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && !self.has_sessions()
    }

    pub(super) fn has_sessions(&self) -> bool {
        !self.idle_in.is_empty()
    }

    pub(super) fn add_session(&mut self, marks: &Arc<Marks>) {
        self.idle_in.insert(marks.ticket, Arc::clone(marks));
    }

    pub(super) fn remove_session(&mut self, marks: &Marks) {
        self.idle_in.remove(&marks.ticket);
    }

    /// Marks the partition in its sessions, and puts their fetches in their place. It wakes none of them.
    pub(super) fn mark(&mut self, share: &Arc<SharePartition>) {
        for marks in std::mem::take(&mut self.idle_in).into_values() {
            let mut state = marks.state.lock();
            state.marked.push(share.id());

            if let Some(waiter) = &state.waiter {
                waiter.joined.lock().push(Arc::clone(share));
                self.waiting.insert(waiter.place(), Arc::clone(waiter));
            }
        }
    }

    /// Notes that a fetch looks at the partition now, and waits from now on.
    pub(super) fn visit(&mut self, waiter: &Arc<Waiter>) {
        self.woken.take_if(|ticket| *ticket == waiter.ticket);
        self.waiting
            .entry(waiter.place())
            .or_insert_with(|| Arc::clone(waiter));
    }

    /// Removes a fetch. Returns whether it was woken in vain, so that another one has to be.
    pub(super) fn leave(&mut self, waiter: &Waiter) -> bool {
        self.waiting.remove(&waiter.place());
        self.woken
            .take_if(|ticket| *ticket == waiter.ticket)
            .is_some()
    }

    /// Wakes a fetch that takes whatever there is, unless one is on its way, and all that wait for more bytes.
    pub(super) fn wake_next(&mut self) {
        for waiter in self.waiting.values() {
            if waiter.is_selective {
                waiter.notify.notify_one();
                continue;
            }

            if self.woken.is_none() {
                self.woken = Some(waiter.ticket);
                waiter.notify.notify_one();
            }

            return;
        }
    }

    pub(super) fn wake_all(&self) {
        for waiter in self.waiting.values() {
            waiter.notify.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn one_fetch_is_woken_at_a_time_beside_those_that_wait_for_more_bytes() {
        let all = [false, false, true, false].map(Waiter::new);
        let woken = || {
            all.each_ref()
                .map(|waiter| waiter.woken().now_or_never().is_some())
        };
        let mut waiters = Waiters::default();
        all.iter().for_each(|waiter| waiters.visit(waiter));
        waiters.wake_next();
        assert_eq!(woken(), [true, false, true, false]);

        waiters.wake_next();
        assert_eq!(
            woken(),
            [false, false, true, false],
            "the first has yet to look"
        );
        assert!(!waiters.leave(&all[2]) && waiters.leave(&all[0]));

        waiters.wake_next();
        assert_eq!(woken(), [false, true, false, false]);

        waiters.visit(&all[1]);
        waiters.wake_next();
        assert_eq!(
            woken(),
            [false, true, false, false],
            "it has found nothing, and keeps its place"
        );
    }
}
