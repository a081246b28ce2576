//! What a leader knows about the replicas of its partition: the ISR, the position of each follower, and the resulting
//! high watermark. A pure state machine, tested with sequences of events.
//!
//! The leader proposes changes of the ISR, and the controller decides. Until the leader has the decision, the high
//! watermark waits for the members of both the committed and the proposed ISR, because either may be in effect.

use std::sync::Arc;
use std::time::Duration;

use dohle_model::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionEpoch};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::partition::leading::record_source::{MirrorLeadership, RecordSource};

/// The state of a follower that its fetch reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerFetch {
    /// The follower.
    pub follower: BrokerId,
    /// The leader epoch that the follower follows, if the request contains it.
    pub leader_epoch: Option<LeaderEpoch>,
    /// The epoch of the registration that sent the fetch, if the request contains it.
    pub broker_epoch: Option<BrokerEpoch>,
    /// The offset to fetch from. The follower has all records before it.
    pub offset: Offset,
    /// The first offset of the follower's log, if the request contains it.
    pub log_start_offset: Option<Offset>,
    /// Whether this registration is active according to the metadata: neither fenced nor shutting down.
    pub is_eligible: bool,
}

impl FollowerFetch {
    /// A fetch from `offset` on by a follower that follows this broker in `leader_epoch`, if it says so. The other
    /// fields are unknown.
    #[must_use]
    pub fn new(follower: BrokerId, leader_epoch: Option<LeaderEpoch>, offset: Offset) -> Self {
        Self {
            follower,
            leader_epoch,
            broker_epoch: None,
            offset,
            log_start_offset: None,
            is_eligible: false,
        }
    }
}

/// The time of the last request of a fetch session. Its idle partitions share it, so that a request changes none of
/// them.
#[derive(Clone, Debug)]
pub(crate) struct LastFetch(Arc<Mutex<Instant>>);

impl LastFetch {
    pub(crate) fn new(at: Instant) -> Self {
        Self(Arc::new(Mutex::new(at)))
    }

    pub(crate) fn set(&self, at: Instant) {
        *self.0.lock() = at;
    }

    fn get(&self) -> Instant {
        *self.0.lock()
    }
}

/// Two times are equal if they belong to the same session.
impl PartialEq for LastFetch {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for LastFetch {}

/// A follower whose fetch session asks for partitions in which it has all records.
#[derive(Clone, Debug)]
pub(crate) struct IdleFollower {
    pub(crate) id: BrokerId,
    pub(crate) epoch: Option<BrokerEpoch>,
    pub(crate) last_fetch: LastFetch,
}

/// The state of a follower, as far as the leader has learned it in this epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Follower {
    id: BrokerId,
    /// One past the follower's last record; `None` before its first fetch.
    end: Option<Offset>,
    /// The first offset of the follower's log.
    log_start: Option<Offset>,
    broker_epoch: Option<BrokerEpoch>,
    /// The last time at which the follower had all records that the leader had then.
    caught_up_at: Option<Instant>,
    /// The time of the last fetch, and the end of the leader's log at that time.
    last_fetch: Option<(Instant, Offset)>,
    /// Whether the follower is outside the ISR, but active and fast enough to join it. The high watermark then waits
    /// for it: under constant load it would otherwise always be slightly ahead, and the follower could never join.
    is_joining: bool,
    /// The time of its last fetch from outside the ISR.
    catching_up_at: Option<Instant>,
    /// The session in which the partition is idle. While the partition is idle in its session, each request counts as a
    /// fetch that has found it caught up.
    idle_in: Option<LastFetch>,
}

impl Follower {
    fn new(id: BrokerId, caught_up_at: Option<Instant>) -> Self {
        Self {
            id,
            end: None,
            log_start: None,
            broker_epoch: None,
            caught_up_at,
            last_fetch: None,
            is_joining: false,
            catching_up_at: None,
            idle_in: None,
        }
    }

    fn last_caught_up_at(&self) -> Option<Instant> {
        self.caught_up_at
            .max(self.idle_in.as_ref().map(LastFetch::get))
    }

    fn last_fetch_at(&self) -> Option<Instant> {
        self.last_fetch
            .map(|(at, _)| at)
            .max(self.idle_in.as_ref().map(LastFetch::get))
    }

    fn end_idleness(&mut self) {
        self.caught_up_at = self.last_caught_up_at();
        self.last_fetch = self
            .last_fetch_at()
            .zip(self.last_fetch.map(|(_, leader_end)| leader_end));
        self.idle_in = None;
    }

    fn is_caught_up(&self, leader_end: Offset, now: Instant, lag_max: Duration) -> bool {
        let is_recent = |at: Instant| now.duration_since(at) <= lag_max;
        self.end.is_some_and(|end| end >= leader_end)
            || self.last_caught_up_at().is_some_and(is_recent)
    }
}

/// How far a follower is behind its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerLag {
    /// The number of offsets that the follower lacks.
    pub records: i64,
    /// The time since the follower last had all records. `None` if it never had them in this leader epoch.
    pub since_caught_up: Option<Duration>,
    /// The time since the follower's last fetch.
    pub since_fetch: Duration,
}

/// For how long after its last fetch from outside the ISR a follower keeps tombstones and markers from expiring. The
/// followers of other releases rely on this time, so it must not become shorter.
pub(crate) const DELETES_RETAINED_FOR: Duration = Duration::from_secs(600);

/// A change of the ISR that a leader proposes to the controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IsrProposal {
    /// The epoch of the leader.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch on which the change is based.
    pub partition_epoch: PartitionEpoch,
    /// The new ISR, with the broker epoch of each member if it is known.
    pub isr: Vec<(BrokerId, Option<BrokerEpoch>)>,
}

/// The leader's view of one partition, for one leader epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderState {
    local: BrokerId,
    leader_epoch: LeaderEpoch,
    /// The epoch in which this broker began to lead, see [`Self::continue_after`].
    leading_since: LeaderEpoch,
    partition_epoch: PartitionEpoch,
    /// The ISR as committed by the controller.
    isr: Box<[BrokerId]>,
    /// The proposal that the controller has not answered yet.
    proposed: Option<Box<IsrProposal>>,
    /// Every replica except the leader. For so few, a linear search is as fast as a map and takes less memory.
    followers: Box<[Follower]>,
    min_insync_replicas: i32,
    /// The end of the log when this epoch began. A follower that has not reached it may lack records that were
    /// committed earlier.
    epoch_start: Offset,
    /// The partition epoch in which the metadata has marked the partition as `RECOVERING`, if it has.
    pub(crate) recovering_in: Option<PartitionEpoch>,
    pub(crate) source: RecordSource,
    /// The state of the mirror, or `None` unless the topic is or was mirrored.
    pub(crate) mirror: Option<Box<MirrorLeadership>>,
}

/// The parameters of a new leader epoch.
#[derive(Clone, Copy, Debug)]
pub struct Leadership<'a> {
    /// This broker.
    pub local: BrokerId,
    /// The leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch.
    pub partition_epoch: PartitionEpoch,
    /// All replicas, including this one.
    pub replicas: &'a [BrokerId],
    /// The in-sync replicas.
    pub isr: &'a [BrokerId],
    /// The topic's `min.insync.replicas`.
    pub min_insync_replicas: i32,
    /// The current time.
    pub now: Instant,
}

impl LeaderState {
    /// The state at the start of a leader epoch, before any follower has fetched.
    #[must_use]
    pub fn new(leadership: &Leadership<'_>) -> Self {
        let Leadership {
            local,
            leader_epoch,
            partition_epoch,
            replicas,
            isr,
            min_insync_replicas,
            now,
        } = *leadership;

        let followers = replicas.iter().filter(|replica| **replica != local);
        Self {
            local,
            leader_epoch,
            leading_since: leader_epoch,
            partition_epoch,
            isr: isr.into(),
            proposed: None,
            // Members of the ISR count as caught up at first, so that they have the full lag time to fetch.
            followers: followers
                .map(|id| Follower::new(*id, isr.contains(id).then_some(now)))
                .collect(),
            min_insync_replicas,
            epoch_start: Offset(0),
            recovering_in: None,
            source: RecordSource::Producers,
            mirror: None,
        }
    }

    /// Continues the leadership of `before`, the state until now, if no other broker can have led since: the controller
    /// raises the epoch by one for each change of the leader, but also if it removes a replica.
    pub fn continue_after(&mut self, before: &Self) {
        if self.leader_epoch.0 <= before.leader_epoch.0.saturating_add(1) {
            self.leading_since = before.leading_since;
        }

        if let (Some(mirror), Some(before)) = (&mut self.mirror, &before.mirror)
            && mirror.base_epoch == before.base_epoch
        {
            mirror.aborted_transactions += before.aborted_transactions;
        }
    }

    /// The epoch in which this broker began to lead without interruption.
    #[must_use]
    pub fn leading_since(&self) -> LeaderEpoch {
        self.leading_since
    }

    /// Whether `epoch` belongs to the current leadership.
    #[must_use]
    pub fn includes(&self, epoch: LeaderEpoch) -> bool {
        (self.leading_since..=self.leader_epoch).contains(&epoch)
    }

    /// Records the end of the leader's log at the start of the epoch.
    pub fn begin_at(&mut self, log_end_offset: Offset) {
        self.epoch_start = log_end_offset;
    }

    /// The end of the log when the epoch began.
    #[must_use]
    pub fn epoch_start(&self) -> Offset {
        self.epoch_start
    }

    /// Applies a change of the replicas or the ISR within the leader epoch. Positions of the remaining followers are
    /// kept. A newer partition epoch ends the pending proposal.
    pub fn update_replicas(
        &mut self,
        partition_epoch: PartitionEpoch,
        replicas: &[BrokerId],
        isr: &[BrokerId],
    ) {
        if partition_epoch < self.partition_epoch {
            return;
        }

        if partition_epoch > self.partition_epoch {
            self.proposed = None;
        }

        self.partition_epoch = partition_epoch;
        self.isr = isr.into();

        let known = std::mem::take(&mut self.followers);
        let followers = replicas.iter().filter(|replica| **replica != self.local);
        self.followers = followers
            .map(|id| {
                let known = known.iter().find(|follower| follower.id == *id).cloned();
                // Fenced brokers are removed from the ISR and must not be waited for. The next fetch of a live follower
                // sets this again.
                Follower {
                    is_joining: false,
                    ..known.unwrap_or(Follower::new(*id, None))
                }
            })
            .collect();
    }

    /// The epoch that this leader writes into batches.
    #[must_use]
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch
    }

    /// The version of leader and ISR that this state reflects.
    #[must_use]
    pub fn partition_epoch(&self) -> PartitionEpoch {
        self.partition_epoch
    }

    /// The in-sync replicas, including the leader.
    #[must_use]
    pub fn isr(&self) -> &[BrokerId] {
        &self.isr
    }

    /// The number of in-sync replicas that acks=all requires: `min.insync.replicas`, but never more than the number of
    /// replicas (KIP-966).
    #[must_use]
    pub fn effective_min_insync_replicas(&self) -> usize {
        usize::try_from(self.min_insync_replicas)
            .unwrap_or(1)
            .min(self.followers.len() + 1)
    }

    /// Whether enough replicas are in sync to accept a write with acks=all and to advance the high watermark.
    #[must_use]
    pub fn has_enough_insync_replicas(&self) -> bool {
        self.isr.len() >= self.effective_min_insync_replicas()
    }

    fn follower(&self, id: BrokerId) -> Option<&Follower> {
        self.followers.iter().find(|follower| follower.id == id)
    }

    fn follower_mut(&mut self, id: BrokerId) -> Option<&mut Follower> {
        self.followers.iter_mut().find(|follower| follower.id == id)
    }

    /// Whether `broker` hosts a follower of this partition.
    #[must_use]
    pub fn has_follower(&self, broker: BrokerId) -> bool {
        self.follower(broker).is_some()
    }

    /// How far a follower is behind. `None` if it has not fetched in this epoch.
    pub(crate) fn lag_of(
        &self,
        broker: BrokerId,
        log_end_offset: Offset,
        now: Instant,
    ) -> Option<FollowerLag> {
        let follower = self.follower(broker)?;
        Some(FollowerLag {
            records: (log_end_offset.0 - follower.end?.0).max(0),
            since_caught_up: follower
                .last_caught_up_at()
                .map(|at| now.duration_since(at)),
            since_fetch: now.duration_since(follower.last_fetch_at()?),
        })
    }

    /// The in-sync follower among `brokers` that has the most records, if it has the one at `offset` or is about to
    /// receive it. A consumer near these brokers can read from it.
    #[must_use]
    pub fn nearest_replica(&self, brokers: &[BrokerId], offset: Offset) -> Option<BrokerId> {
        let may_serve = |follower: &&Follower| {
            brokers.contains(&follower.id)
                && self.isr.contains(&follower.id)
                && follower.end.is_some_and(|end| end >= offset)
                && follower.log_start.is_none_or(|start| start <= offset)
        };

        self.followers
            .iter()
            .filter(may_serve)
            .max_by_key(|follower| follower.end)
            .map(|follower| follower.id)
    }

    /// Updates the state of a follower from its fetch. `log_end_offset` is the end of the leader's log. Returns whether
    /// its log start has changed. Ignores fetches of an earlier registration, because that process has ended and may
    /// have lost records, and those of another leader epoch: the same offsets may belong to other records.
    pub fn on_follower_fetch(
        &mut self,
        fetch: &FollowerFetch,
        log_end_offset: Offset,
        now: Instant,
        lag_max: Duration,
    ) -> bool {
        if let Some(epoch) = fetch.leader_epoch
            && epoch != self.leader_epoch
        {
            return false;
        }

        let is_in_isr = self.isr.contains(&fetch.follower);
        let Some(follower) = self.follower_mut(fetch.follower) else {
            return false;
        };
        if fetch.broker_epoch < follower.broker_epoch {
            return false;
        }

        follower.end_idleness();
        follower.broker_epoch = fetch.broker_epoch;

        if fetch.offset >= log_end_offset {
            follower.caught_up_at = Some(now);
        } else if let Some((at, leader_end)) = follower.last_fetch
            && fetch.offset >= leader_end
        {
            // It has all records that the leader had at the previous fetch.
            follower.caught_up_at = follower.caught_up_at.max(Some(at));
        }

        follower.last_fetch = Some((now, log_end_offset));
        follower.end = Some(fetch.offset);

        if !is_in_isr {
            follower.catching_up_at = Some(now);
        }

        follower.is_joining =
            !is_in_isr && fetch.is_eligible && follower.is_caught_up(log_end_offset, now, lag_max);

        fetch
            .log_start_offset
            .is_some_and(|start| follower.log_start.replace(start) != Some(start))
    }

    /// Counts every further request of a session as a fetch of its follower. Refuses, and returns false, unless the
    /// follower is in the ISR and its last fetch was at the end of the log. Also refuses if the partition is idle in
    /// another session: the last request of an abandoned one may end after its successor has begun.
    pub(crate) fn begin_idleness(&mut self, idle: &IdleFollower, log_end_offset: Offset) -> bool {
        let is_in_isr = self.isr.contains(&idle.id);
        let Some(follower) = self.follower_mut(idle.id).filter(|it| it.idle_in.is_none()) else {
            return false;
        };

        let is_caught_up = is_in_isr
            && follower.end == Some(log_end_offset)
            && follower.broker_epoch == idle.epoch;
        if is_caught_up {
            follower.idle_in = Some(idle.last_fetch.clone());
        }

        is_caught_up
    }

    /// Reverses [`Self::begin_idleness`]. The requests until now still count.
    pub(crate) fn end_idleness(&mut self, idle: &IdleFollower) {
        if let Some(follower) = self.follower_mut(idle.id)
            && follower.idle_in.as_ref() == Some(&idle.last_fetch)
        {
            follower.end_idleness();
        }
    }

    /// The session of the follower in which the partition is idle, if there is one.
    pub(crate) fn idle_in(&self, follower: BrokerId) -> Option<&LastFetch> {
        self.follower(follower)?.idle_in.as_ref()
    }

    /// Proposes to add a follower to the ISR if it has all committed records, and was eligible at its last fetch.
    pub fn propose_expansion(
        &mut self,
        follower: BrokerId,
        high_watermark: Offset,
    ) -> Option<IsrProposal> {
        let known = self.follower(follower)?;
        let has_everything = known
            .end
            .is_some_and(|end| end >= high_watermark && end >= self.epoch_start);
        if !known.is_joining || !has_everything || self.proposed.is_some() {
            return None;
        }

        let mut isr = self.isr.to_vec();
        isr.push(follower);
        Some(self.propose(isr))
    }

    /// Proposes an ISR without the followers that have lagged for longer than `lag_max`.
    pub fn propose_shrinking(
        &mut self,
        log_end_offset: Offset,
        now: Instant,
        lag_max: Duration,
    ) -> Option<IsrProposal> {
        for follower in &mut self.followers {
            if follower.is_joining {
                follower.is_joining = follower.is_caught_up(log_end_offset, now, lag_max);
            }
        }

        if self.proposed.is_some() {
            return None;
        }

        let keeps_up = |id: &BrokerId| {
            *id == self.local
                || self
                    .follower(*id)
                    .is_some_and(|follower| follower.is_caught_up(log_end_offset, now, lag_max))
        };

        let isr: Vec<BrokerId> = self.isr.iter().copied().filter(keeps_up).collect();
        (isr.len() < self.isr.len()).then(|| self.propose(isr))
    }

    /// Proposes the same ISR if the partition is still marked as `RECOVERING`. Any accepted proposal removes the mark,
    /// but a leader without followers makes no other.
    pub(crate) fn propose_recovered(&mut self) -> Option<IsrProposal> {
        // In a later epoch the mark may be gone. A proposal that changes nothing would then stay pending.
        let is_due = self.recovering_in == Some(self.partition_epoch) && self.proposed.is_none();
        is_due.then(|| self.propose(self.isr.to_vec()))
    }

    fn propose(&mut self, isr: Vec<BrokerId>) -> IsrProposal {
        let epoch_of = |id: &BrokerId| {
            self.follower(*id)
                .and_then(|follower| follower.broker_epoch)
        };
        let proposal = IsrProposal {
            leader_epoch: self.leader_epoch,
            partition_epoch: self.partition_epoch,
            isr: isr.iter().map(|id| (*id, epoch_of(id))).collect(),
        };
        self.proposed = Some(Box::new(proposal.clone()));

        proposal
    }

    /// Applies a proposed change that the controller has accepted.
    pub fn on_isr_changed(
        &mut self,
        leader_epoch: LeaderEpoch,
        partition_epoch: PartitionEpoch,
        isr: &[BrokerId],
    ) {
        if leader_epoch == self.leader_epoch && partition_epoch > self.partition_epoch {
            self.partition_epoch = partition_epoch;
            self.isr = isr.into();
            self.proposed = None;

            for member in isr {
                if let Some(follower) = self.follower_mut(*member) {
                    follower.is_joining = false;
                }
            }
        }
    }

    /// Discards a proposed change that the controller has rejected.
    pub fn on_isr_refused(&mut self, proposal: &IsrProposal) {
        if self.proposed.as_deref() == Some(proposal) {
            self.proposed = None;
        }
    }

    /// Stops waiting for a follower to join the ISR, because its broker is fenced or shutting down. Returns whether the
    /// high watermark was waiting for it.
    pub fn on_broker_gone(&mut self, broker: BrokerId) -> bool {
        self.follower_mut(broker)
            .is_some_and(|follower| std::mem::take(&mut follower.is_joining))
    }

    /// The low watermark: no live replica has a record before it. `own_log_start` is the start of the leader's own log.
    /// Returns `None` if a live follower has not yet reported its log start in this epoch.
    #[must_use]
    pub fn low_watermark(
        &self,
        own_log_start: Offset,
        is_live: impl Fn(BrokerId) -> bool,
    ) -> Option<Offset> {
        let live = self
            .followers
            .iter()
            .filter(|follower| is_live(follower.id));
        live.map(|follower| follower.log_start)
            .try_fold(own_log_start, |lowest, start| Some(lowest.min(start?)))
    }

    /// The first offset that a follower that is catching up has yet to copy. Tombstones and markers from there on must
    /// stay.
    pub(crate) fn deletes_needed_from(&self, now: Instant) -> Option<Offset> {
        let is_recent = |at: Instant| now.duration_since(at) < DELETES_RETAINED_FOR;
        self.followers
            .iter()
            .filter(|it| it.catching_up_at.is_some_and(is_recent))
            .filter_map(|it| it.end)
            .min()
    }

    /// Applies a change of the topic's `min.insync.replicas`.
    pub fn set_min_insync_replicas(&mut self, min_insync_replicas: i32) {
        self.min_insync_replicas = min_insync_replicas;
    }

    /// The offset up to which the high watermark may advance, given the end of the leader's own log: the lowest log end
    /// of all replicas that are in the ISR, proposed for it, or about to join it. Returns `None` if it may not move,
    /// because too few replicas are in sync or one of them has not fetched in this epoch.
    #[must_use]
    pub fn high_watermark(&self, log_end_offset: Offset) -> Option<Offset> {
        let is_held = self
            .mirror
            .as_ref()
            .is_some_and(|mirror| mirror.holds_high_watermark);
        if !self.has_enough_insync_replicas() || is_held {
            return None;
        }

        let counts = |follower: &&Follower| follower.is_joining || self.may_be_in_isr(follower.id);
        let counting = self.followers.iter().filter(counts);
        counting
            .map(|follower| follower.end)
            .try_fold(log_end_offset, |lowest, end| Some(lowest.min(end?)))
    }

    fn may_be_in_isr(&self, id: BrokerId) -> bool {
        let is_proposed =
            |proposed: &IsrProposal| proposed.isr.iter().any(|(member, _)| *member == id);
        self.isr.contains(&id) || self.proposed.as_deref().is_some_and(is_proposed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LAG_MAX: Duration = Duration::from_secs(30);

    /// A partition led by broker 1.
    struct Leader {
        state: LeaderState,
        now: Instant,
        end: i64,
    }

    impl Leader {
        fn new(replicas: &[i32], isr: &[i32], min_insync_replicas: i32) -> Self {
            let ids = |ids: &[i32]| ids.iter().map(|id| BrokerId(*id)).collect::<Vec<_>>();
            let now = Instant::now();
            let state = LeaderState::new(&Leadership {
                local: BrokerId(1),
                leader_epoch: LeaderEpoch(0),
                partition_epoch: PartitionEpoch(0),
                replicas: &ids(replicas),
                isr: &ids(isr),
                min_insync_replicas,
                now,
            });

            Self {
                state,
                now,
                end: 10,
            }
        }

        fn fetch(&mut self, follower: i32, offset: i64) {
            self.fetch_as(FollowerFetch {
                follower: BrokerId(follower),
                leader_epoch: Some(LeaderEpoch(0)),
                broker_epoch: Some(BrokerEpoch(1)),
                offset: Offset(offset),
                log_start_offset: None,
                is_eligible: true,
            });
        }

        fn fetch_as(&mut self, fetch: FollowerFetch) -> bool {
            self.state
                .on_follower_fetch(&fetch, Offset(self.end), self.now, LAG_MAX)
        }

        fn high_watermark(&self) -> Option<i64> {
            self.state
                .high_watermark(Offset(self.end))
                .map(|offset| offset.0)
        }

        fn wait(&mut self, seconds: u64) {
            self.now += Duration::from_secs(seconds);
        }

        fn shrink(&mut self) -> Option<Vec<i32>> {
            let proposal = self
                .state
                .propose_shrinking(Offset(self.end), self.now, LAG_MAX)?;
            Some(proposal.isr.iter().map(|(id, _)| id.0).collect())
        }

        fn expand(&mut self, follower: i32, high_watermark: i64) -> Option<Vec<i32>> {
            let proposal = self
                .state
                .propose_expansion(BrokerId(follower), Offset(high_watermark))?;
            Some(proposal.isr.iter().map(|(id, _)| id.0).collect())
        }

        fn committed(&mut self, partition_epoch: i32, isr: &[i32]) {
            let isr: Vec<_> = isr.iter().map(|id| BrokerId(*id)).collect();
            self.state
                .on_isr_changed(LeaderEpoch(0), PartitionEpoch(partition_epoch), &isr);
        }
    }

    #[test]
    fn sole_replica_commits_everything_in_its_log() {
        assert_eq!(Leader::new(&[1], &[1], 1).high_watermark(), Some(10));
    }

    #[test]
    fn required_insync_replicas_are_capped_at_the_number_of_replicas() {
        assert!(
            Leader::new(&[1], &[1], 3)
                .state
                .has_enough_insync_replicas()
        );
        assert!(
            !Leader::new(&[1, 2, 3], &[1], 2)
                .state
                .has_enough_insync_replicas()
        );
    }

    #[test]
    fn high_watermark_waits_for_the_slowest_in_sync_follower() {
        let mut leader = Leader::new(&[1, 2, 3], &[1, 2, 3], 1);
        leader.fetch(2, 10);
        assert_eq!(
            leader.high_watermark(),
            None,
            "broker 3 has fetched nothing yet"
        );

        leader.fetch(3, 7);
        assert_eq!(leader.high_watermark(), Some(7));
    }

    #[test]
    fn leader_reports_once_that_it_has_recovered() {
        let mut leader = Leader::new(&[1], &[1], 1);
        assert_eq!(leader.state.propose_recovered(), None);

        leader.state.recovering_in = Some(PartitionEpoch(0));
        let proposal = leader.state.propose_recovered().unwrap();
        assert_eq!(proposal.isr, [(BrokerId(1), None)]);
        assert_eq!(leader.state.propose_recovered(), None);

        leader.committed(1, &[1]);
        assert_eq!(leader.state.propose_recovered(), None);
    }

    #[test]
    fn high_watermark_does_not_move_below_min_insync_replicas() {
        assert_eq!(Leader::new(&[1, 2, 3], &[1], 2).high_watermark(), None);
    }

    #[test]
    fn fetch_of_an_earlier_registration_is_ignored() {
        let mut leader = Leader::new(&[1, 2], &[1, 2], 1);
        leader.fetch(2, 4);

        let late = FollowerFetch {
            follower: BrokerId(2),
            leader_epoch: None,
            broker_epoch: Some(BrokerEpoch(0)),
            offset: Offset(9),
            log_start_offset: None,
            is_eligible: true,
        };

        leader.fetch_as(late);
        assert_eq!(leader.high_watermark(), Some(4));
    }

    #[test]
    fn fetch_of_another_leader_epoch_is_ignored() {
        let mut leader = Leader::new(&[1, 2], &[1, 2], 1);
        leader.fetch(2, 4);

        for epoch in [-1, 1] {
            let late = FollowerFetch {
                broker_epoch: Some(BrokerEpoch(1)),
                ..FollowerFetch::new(BrokerId(2), Some(LeaderEpoch(epoch)), Offset(9))
            };
            leader.fetch_as(late);
            assert_eq!(leader.high_watermark(), Some(4));
        }
    }

    #[test]
    fn isr_change_keeps_follower_positions() {
        let mut leader = Leader::new(&[1, 2, 3], &[1, 2, 3], 1);
        leader.fetch(2, 10);
        leader.state.update_replicas(
            PartitionEpoch(1),
            &[1, 2, 3].map(BrokerId),
            &[1, 2].map(BrokerId),
        );
        assert_eq!(leader.high_watermark(), Some(10));

        leader.state.update_replicas(
            PartitionEpoch(0),
            &[1, 2, 3].map(BrokerId),
            &[1, 2, 3].map(BrokerId),
        );

        assert_eq!(
            leader.state.isr(),
            &[1, 2].map(BrokerId),
            "a change with an older partition epoch is ignored"
        );
    }

    #[test]
    fn follower_that_lags_for_too_long_is_removed_from_the_isr() {
        let mut leader = Leader::new(&[1, 2, 3], &[1, 2, 3], 1);
        leader.fetch(2, 10);
        leader.fetch(3, 4);
        leader.wait(30);
        assert_eq!(
            leader.shrink(),
            None,
            "the lag of broker 3 counts from the start of the epoch"
        );

        leader.wait(1);
        assert_eq!(leader.shrink(), Some(vec![1, 2]));
        assert_eq!(leader.shrink(), None, "one proposal at a time");
        assert_eq!(
            leader.high_watermark(),
            Some(4),
            "the follower counts until the change is committed"
        );

        leader.committed(1, &[1, 2]);
        assert_eq!(leader.high_watermark(), Some(10));
    }

    #[test]
    fn follower_that_keeps_up_under_load_stays_in_the_isr() {
        let mut leader = Leader::new(&[1, 2], &[1, 2], 1);
        for _ in 0..10 {
            // It always has the records that existed at its previous fetch, but never the newest ones.
            let end = leader.end;
            leader.end += 100;
            leader.fetch(2, end);
            leader.wait(10);
            assert_eq!(leader.shrink(), None);
        }
    }

    #[test]
    fn follower_joins_the_isr_once_it_has_all_committed_records() {
        let mut leader = Leader::new(&[1, 2], &[1], 1);
        leader.state.begin_at(Offset(6));
        leader.fetch(2, 3);
        assert_eq!(
            (leader.high_watermark(), leader.expand(2, 3)),
            (Some(10), None),
            "it lags"
        );

        leader.fetch(2, 10);
        leader.end = 15;
        assert_eq!(
            leader.high_watermark(),
            Some(10),
            "the high watermark waits for a follower that is about to join"
        );
        assert_eq!(leader.expand(2, 11), None);
        assert_eq!(leader.expand(2, 10), Some(vec![1, 2]));
        assert_eq!(
            leader.high_watermark(),
            Some(10),
            "a proposed member counts"
        );

        leader.committed(1, &[1, 2]);
        leader.fetch(2, 15);
        assert_eq!(leader.high_watermark(), Some(15));
    }

    #[test]
    fn high_watermark_does_not_wait_for_a_lost_broker() {
        let mut leader = Leader::new(&[1, 2], &[1], 1);
        leader.fetch(2, 10);
        leader.end = 15;
        assert_eq!(leader.high_watermark(), Some(10));
        assert!(leader.state.on_broker_gone(BrokerId(2)));
        assert_eq!(leader.high_watermark(), Some(15));
        assert_eq!(leader.expand(2, 10), None);
    }

    #[test]
    fn rejected_change_may_be_proposed_again() {
        let mut leader = Leader::new(&[1, 2], &[1], 1);
        leader.fetch(2, 10);

        let proposal = leader
            .state
            .propose_expansion(BrokerId(2), Offset(10))
            .unwrap();
        leader.state.on_isr_refused(&proposal);
        assert_eq!(leader.expand(2, 10), Some(vec![1, 2]));
    }

    #[test]
    fn low_watermark_waits_for_every_live_follower() {
        let mut leader = Leader::new(&[1, 2, 3], &[1, 2], 1);
        let low = |leader: &Leader, live: &[i32]| {
            leader
                .state
                .low_watermark(Offset(7), |id| live.contains(&id.0))
        };

        let starts_at = |follower, start| FollowerFetch {
            follower: BrokerId(follower),
            leader_epoch: None,
            broker_epoch: None,
            offset: Offset(9),
            log_start_offset: Some(Offset(start)),
            is_eligible: true,
        };

        assert_eq!(
            low(&leader, &[]),
            Some(Offset(7)),
            "dead followers do not count"
        );
        assert_eq!(
            low(&leader, &[2]),
            None,
            "broker 2 has not reported its log start yet"
        );
        assert!(leader.fetch_as(starts_at(2, 3)));
        assert!(!leader.fetch_as(starts_at(2, 3)), "unchanged");
        assert!(!leader.fetch_as(starts_at(9, 0)), "not a replica");
        assert_eq!(low(&leader, &[2]), Some(Offset(3)));
        assert_eq!(
            low(&leader, &[2, 3]),
            None,
            "replicas outside the ISR count too"
        );

        leader.fetch_as(starts_at(2, 9));
        assert_eq!(
            low(&leader, &[2]),
            Some(Offset(7)),
            "the leader's own log counts too"
        );
    }
}
