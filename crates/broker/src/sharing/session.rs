//! A share session with its idle partitions: those without records to acquire, which its fetches do not visit.
//!
//! The first news of an idle partition marks it, and fetches visit it again from then on. A missed mark would hold up
//! its records, so builds with debug assertions look at all idle partitions at every fetch.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use dohle_share_partitions::{SessionError, SessionMember, ShareSession, TopicIdPartition};
use parking_lot::Mutex;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::time::{Instant, Sleep, sleep_until};

use super::lease::IDLE_INTERVAL;
use super::partition::SharePartition;
use super::waiters::{Marks, Waiter};
use crate::authorization::access::Rights;
use crate::coordination::share_state::LEASE;

/// How long another thread may take from a change to its mark before the mark counts as missed.
const MARK_DELAY_MAX: Duration = Duration::from_secs(5);

/// The session of one member.
#[derive(Debug)]
pub(crate) struct Session {
    member: SessionMember,
    /// The state, which is locked after the registry, and before the state of a share partition.
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    partitions: ShareSession,
    /// The idle partitions. They are weak, because a session that is no longer used must not keep closed share
    /// partitions in memory.
    idle: BTreeMap<TopicIdPartition, Weak<SharePartition>>,
    marks: Arc<Marks>,
    /// The rights under which the idle partitions were checked. Any connection may continue a session.
    rights: Option<Rights>,
    /// The number of the latest fetch, which alone has to do with the idle partitions.
    fetches: u64,
    last_fetch: Instant,
    last_full_visit: Instant,
    /// An idle partition that has news but no mark, and since when.
    unmarked: Option<(TopicIdPartition, Instant)>,
    /// The timer of the session's fetches. Putting a timer off costs next to nothing, while a new one can wake the
    /// thread that polls.
    timer: Option<Pin<Box<Sleep>>>,
}

impl State {
    /// Makes fetches visit a partition again. Returns its share partition if it was idle.
    fn end_idleness(&mut self, id: TopicIdPartition) -> Option<Weak<SharePartition>> {
        let share = self.idle.remove(&id)?;
        self.partitions.end_idleness(id);
        self.unmarked.take_if(|(other, _)| *other == id);

        if let Some(share) = share.upgrade() {
            share.end_idleness(&self.marks, self.last_fetch);
        }

        Some(share)
    }

    fn end_all_idleness(&mut self) {
        while let Some(id) = self.idle.keys().next().copied() {
            self.end_idleness(id);
        }
    }

    fn take_marked(&mut self) -> Vec<Weak<SharePartition>> {
        self.marks
            .take()
            .into_iter()
            .filter_map(|id| self.end_idleness(id))
            .collect()
    }

    /// Panics if a visit would find news in an idle partition, which has had the time to mark it.
    fn check(&mut self, now: Instant) {
        let has_news =
            |share: &Weak<SharePartition>| share.upgrade().is_none_or(|share| share.has_news());
        let found = self.idle.iter().find(|(_, share)| has_news(share));
        let earlier = self.unmarked.take();
        let Some((&id, _)) = found else { return };
        let since = earlier
            .filter(|(other, _)| *other == id)
            .map_or(now, |(_, since)| since);

        let is_simulated = Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread;
        let delay_max = if is_simulated {
            Duration::ZERO
        } else {
            MARK_DELAY_MAX
        };
        assert!(
            now - since <= delay_max,
            "the share partition {id:?} has news, but was not marked"
        );

        self.unmarked = Some((id, since));
    }
}

impl Drop for State {
    fn drop(&mut self) {
        self.end_all_idleness();
    }
}

impl Session {
    pub(super) fn new(member: SessionMember) -> Arc<Self> {
        let now = Instant::now();
        let state = State {
            partitions: ShareSession::default(),
            idle: BTreeMap::new(),
            marks: Marks::new(),
            rights: None,
            fetches: 0,
            last_fetch: now,
            last_full_visit: now,
            unmarked: None,
            timer: None,
        };

        Arc::new(Self {
            member,
            state: Mutex::new(state),
        })
    }

    /// See [`ShareSession::advance`].
    pub(super) fn advance(&self, epoch: i32) -> Result<(), SessionError> {
        self.state.lock().partitions.advance(epoch)
    }

    /// The number of the session's partitions.
    pub(super) fn size(&self) -> usize {
        self.state.lock().partitions.size()
    }

    /// Adds the partitions that a request names, and removes those that it forgets. Returns whether their number has
    /// changed.
    pub(crate) fn update(
        &self,
        named: impl Iterator<Item = TopicIdPartition>,
        forgotten: impl Iterator<Item = TopicIdPartition> + Clone,
    ) -> bool {
        let mut state = self.state.lock();
        for id in forgotten.clone() {
            state.end_idleness(id);
        }

        let size = state.partitions.size();
        state.partitions.update(named, forgotten);
        state.partitions.size() != size
    }

    /// Begins a fetch. Also returns the partitions to visit, each with whether it is new to the session. `rights` is
    /// `None` if the client may read all topics.
    pub(crate) fn begin_fetch(
        self: Arc<Self>,
        rights: Option<Rights>,
    ) -> (SessionFetch, Vec<(TopicIdPartition, bool)>) {
        let mut state = self.state.lock();
        let now = Instant::now();
        state.take_marked();

        if cfg!(debug_assertions) {
            state.check(now);
        }

        // Nothing marks a partition whose offsets were altered. A visit finds that out at the times of the lease.
        if rights != state.rights
            || now - state.last_fetch >= LEASE
            || now - state.last_full_visit >= IDLE_INTERVAL
        {
            state.end_all_idleness();
            state.last_full_visit = now;
        }

        // Equal rights are replaced, too, because only clones of the same ACLs are quick to compare.
        state.rights = rights;
        state.last_fetch = now;
        state.fetches += 1;

        let number = state.fetches;
        let idle_count = state.idle.len();
        let partitions = state.partitions.begin_fetch();
        drop(state);

        let fetch = SessionFetch {
            session: self,
            number,
            idle_count,
        };
        (fetch, partitions)
    }
}

/// A session as one of its fetches uses it.
#[derive(Clone, Debug)]
pub(crate) struct SessionFetch {
    session: Arc<Session>,
    number: u64,
    /// The number of idle partitions for whose news the fetch waits.
    pub(crate) idle_count: usize,
}

impl SessionFetch {
    pub(super) fn member(&self) -> &SessionMember {
        &self.session.member
    }

    /// Returns the share partitions that were marked since the last call, and lets `waiter` wait for the other idle
    /// ones until it [leaves](Self::leave). `None` if the fetch has to end: one is gone, or a later fetch has begun.
    pub(super) fn take_marked(&self, waiter: &Arc<Waiter>) -> Option<Vec<Arc<SharePartition>>> {
        if self.idle_count == 0 {
            return Some(Vec::new());
        }

        let mut state = self.session.state.lock();
        if state.fetches != self.number {
            return None;
        }

        state.marks.attach(waiter);
        state.take_marked().iter().map(Weak::upgrade).collect()
    }

    /// Ends the wait for the idle partitions.
    pub(super) fn leave(&self, waiter: &Waiter) {
        if self.idle_count > 0 {
            let joined = self.session.state.lock().marks.detach(waiter);
            for share in &joined {
                share.leave(waiter);
            }
        }
    }

    /// Lets `note_results` work on the session. Then makes the share partitions in `quiet` idle if they still have no
    /// news.
    pub(crate) fn end(
        &self,
        quiet: &[Arc<SharePartition>],
        note_results: impl FnOnce(&mut ShareSession),
    ) {
        let State {
            partitions,
            idle,
            marks,
            fetches,
            last_fetch,
            ..
        } = &mut *self.session.state.lock();

        note_results(partitions);

        // Only the latest fetch may make partitions idle.
        if *fetches != self.number {
            return;
        }

        for share in quiet {
            if partitions.begin_idleness(share.id(), || share.begin_idleness(marks, *last_fetch)) {
                idle.insert(share.id(), Arc::downgrade(share));
            }
        }
    }

    /// Waits for `future` with the timer of the session. `None` if it takes longer than `duration`.
    pub(crate) async fn timeout<T>(
        &self,
        duration: Duration,
        future: impl Future<Output = T>,
    ) -> Option<T> {
        let deadline = Instant::now() + duration;
        let kept = self.session.state.lock().timer.take();
        let mut timer = kept.unwrap_or_else(|| Box::pin(sleep_until(deadline)));
        timer.as_mut().reset(deadline);

        let output = tokio::select! {
            biased;
            output = future => Some(output),
            () = &mut timer => None,
        };
        self.session.state.lock().timer = Some(timer);

        output
    }
}
