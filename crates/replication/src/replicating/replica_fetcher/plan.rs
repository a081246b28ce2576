//! Which partitions a lane fetches next, and from where.
//!
//! A partition whose position stays the same from one request to the next becomes idle: it stays in the fetch session,
//! but is not looked at until a response contains it, it is assigned again, or it changes here.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::{AwaitedFlush, FollowedPartition, Lane, awaits_disk};
use crate::partition::fetch_waiters::FetchWaiter;
use crate::partition::following::{Destination, FollowerPosition};
use crate::partition::leading::idle_partitions::IdlePartitions;
use crate::partition::{Partition, PartitionKey};
use crate::replicating::fetch_session::FetchSession;
use crate::replicating::throttle::Throttle;
use crate::traffic::rate_limit::RateLimit;

/// The partitions that the next request leaves out, and when to look at them again.
#[derive(Default)]
pub(super) struct FetchPlan {
    /// When the next partition that is left out is due.
    pub(super) next: Option<Instant>,
    /// When the next urgent partition that is left out is due.
    pub(super) next_urgent: Option<Instant>,
    /// Partitions whose records have to reach the disk first.
    pub(super) flushing: Vec<AwaitedFlush>,
    /// Whether a partition is about to report a new log start offset, for which a DeleteRecords may wait.
    pub(super) is_storing_log_start: bool,
    /// Partitions whose disk has no room for records.
    pub(super) without_room: Vec<Arc<Partition>>,
}

/// What may keep a partition from being fetched.
pub(super) struct Obstacles<'a> {
    pub(super) throttle: &'a Throttle,
    /// `replica.fetch.backoff.ms`
    pub(super) backoff: Duration,
    /// The waiter that is woken when a partition that waits for its disk may be fetched again.
    pub(super) flushed: &'a Arc<FetchWaiter>,
}

/// The partitions of a lane as its task has last seen them.
#[derive(Default)]
pub(super) struct Planner {
    pub(super) session: FetchSession<FollowerPosition>,
    /// The partitions in the session.
    fetched: BTreeMap<PartitionKey, Arc<Partition>>,
    /// The partitions to look at before each request: all that are not idle.
    active: BTreeSet<PartitionKey>,
    idle: IdlePartitions<PartitionKey>,
}

impl Planner {
    pub(super) fn new(lane: &Lane) -> Self {
        Self {
            active: lane.partitions.lock().keys().copied().collect(),
            ..Self::default()
        }
    }

    /// Makes the next plan look at a partition.
    pub(super) fn activate(&mut self, key: PartitionKey) {
        if self.active.insert(key) {
            self.idle.remove(key);
        }
    }

    /// A partition of the session, with the position that the leader was told.
    pub(super) fn fetched(&self, key: PartitionKey) -> Option<(Arc<Partition>, FollowerPosition)> {
        Some((
            Arc::clone(self.fetched.get(&key)?),
            self.session.position(key)?,
        ))
    }

    /// When the first urgent partition is due.
    pub(super) fn next_urgent(&self, lane: &Lane) -> Option<Instant> {
        let partitions = lane.partitions.lock();
        let reassigned = lane.reassigned.lock();
        let followed = self
            .active
            .iter()
            .chain(&*reassigned)
            .filter_map(|key| partitions.get(key));

        followed
            .filter(|it| it.is_urgent)
            .map(|it| it.retry_at.unwrap_or_else(Instant::now))
            .min()
    }

    /// Brings the session up to date with the partitions that may have changed.
    pub(super) fn plan(&mut self, lane: &Lane, obstacles: &Obstacles<'_>) -> FetchPlan {
        let mut partitions = lane.partitions.lock();
        let reassigned = std::mem::take(&mut *lane.reassigned.lock());
        for key in reassigned {
            self.activate(key);
        }
        while let Some((key, _)) = self.idle.take_marked() {
            self.active.insert(key);
        }

        // A disk that fills up marks no partitions.
        let lacks_space = partitions
            .values()
            .next()
            .is_some_and(|it| it.partition.shared.has_directory_without_space());
        if lacks_space && !self.idle.is_empty() {
            self.idle = IdlePartitions::default();
            self.active.extend(partitions.keys());
        }

        let Self {
            session,
            fetched,
            active,
            idle,
        } = self;
        idle.check(|partition, key| {
            !partition.lags() && partition.follower_position() == session.position(*key)
        });

        let now = Instant::now();
        // Checked again after a while, because the limit may be changed or removed.
        let throttled_until = obstacles
            .throttle
            .blocked_until()
            .map(|until| until.min(now + obstacles.backoff));

        let mut plan = FetchPlan::default();
        active.retain(|key| {
            let mut followed = partitions.get_mut(key);
            let position = followed
                .as_mut()
                .and_then(|it| plan.position_of(it, obstacles, throttled_until, now));
            let has_changed = session.set_position(*key, position);

            let (Some(FollowedPartition { partition, .. }), Some(position)) =
                (followed.as_deref(), position)
            else {
                fetched.remove(key);
                return followed.is_some();
            };

            fetched.insert(*key, Arc::clone(partition));

            let is_storing_log_start = partition.is_storing_log_start();
            plan.is_storing_log_start |= is_storing_log_start;

            let is_busy = has_changed
                || is_storing_log_start
                || lacks_space
                || partition.lags()
                || position.destination != Destination::Log;
            let is_idle = || {
                !awaits_disk(partition)
                    && !partition.lags()
                    && partition.follower_position() == Some(position)
            };
            is_busy || !idle.insert(partition, *key, is_idle)
        });

        plan
    }
}

impl FetchPlan {
    /// The position from which to fetch a partition now. If there is none, the plan notes what it waits for.
    fn position_of(
        &mut self,
        followed: &mut FollowedPartition,
        obstacles: &Obstacles<'_>,
        throttled_until: Option<Instant>,
        now: Instant,
    ) -> Option<FollowerPosition> {
        let earliest =
            |next: Option<Instant>, at: Instant| Some(next.map_or(at, |next| next.min(at)));
        let partition = &followed.partition;

        // Replicas in the ISR do not wait, because producers may wait for them.
        let is_throttled = |_: &Instant| partition.lags() && obstacles.throttle.covers(partition);
        let waits_for_space = partition.waits_for_space().then(|| now + obstacles.backoff);
        if waits_for_space.is_some() {
            self.without_room.push(Arc::clone(partition));
        }

        let blocked = throttled_until.filter(is_throttled).max(waits_for_space);
        if let Some(at) = followed.retry_at.max(blocked).filter(|at| *at > now) {
            self.next = earliest(self.next, at);
            followed.is_urgent &= blocked.is_none_or(|until| until <= now);
            if followed.is_urgent {
                self.next_urgent = earliest(self.next_urgent, at);
            }

            return None;
        }

        followed.retry_at = None;
        followed.is_urgent = false;

        if let Some(flush) = AwaitedFlush::new(partition, obstacles.flushed) {
            self.flushing.push(flush);
            return None;
        }

        let position = partition.follower_position()?;
        if position.destination == Destination::NoRoom {
            self.without_room.push(Arc::clone(partition));
            self.next = earliest(self.next, now + obstacles.backoff);
            return None;
        }

        if position.destination == Destination::Resync
            && let Some(until) = partition.resync_limit().and_then(RateLimit::blocked_until)
        {
            self.next = earliest(self.next, until);
            return None;
        }

        Some(position)
    }
}
