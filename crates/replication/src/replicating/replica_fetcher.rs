//! Replicates partitions from their leaders.
//!
//! Each leader has `num.replica.fetchers` lanes, each with its own task and connection. A partition always uses the
//! same lane. A lane has one request in flight at a time, which the leader holds until new data arrives.
//!
//! The offset of a fetch tells the leader that all records before it are replicated. So a partition is fetched again
//! only once its records are on disk, as far as the settings require that. Other partitions of the lane do not wait for
//! a slow disk.

mod log_changes;
mod log_state;
mod plan;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use dohle_log::{BatchDamage, Verdict, batch_headers, judge_headers};
use dohle_model::{
    BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicName, TopicPartition,
};
use dohle_protocol::messages::fetch_request::{FetchPartition, ReplicaState};
use dohle_protocol::messages::fetch_response::PartitionData;
use dohle_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use dohle_protocol::messages::{FetchRequest, ListOffsetsRequest};
use dohle_protocol::{ErrorCode, OutOfSyncCause};
use dohle_seams::workers::rescuable;
use dohle_seams::{Backoff, Environment};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::partition::fetch_waiters::{AwaitedEnd, FetchWaiter};
use crate::partition::following::{
    Destination, FetchedRecords, Follower, FollowerPosition, LeaderBounds,
};
use crate::partition::{Partition, PartitionKey};
use crate::peers::{PeerError, Peers};
use crate::repair::sources;
use crate::replicating::throttle::Throttle;
use plan::{FetchPlan, Obstacles, Planner};

/// The delay before a partition is fetched again after its first error in a row. It doubles up to
/// `replica.fetch.backoff.ms`: at first the leader is likely to apply the same metadata as this broker, only later.
const FIRST_BACKOFF: Duration = Duration::from_millis(10);
/// The number of errors in a row after which a batch counts as damaged. They take about a second. Until then, this
/// broker may only lack the metadata with its leader epoch.
const FAILURES_UNTIL_REPORT: u32 = 7;
/// The time for a waiting request to return by itself before it is given up for another partition.
const GRACE: Duration = Duration::from_millis(5);
/// How long a lane waits for flushes and other changes before it continues without their partitions. Most disks are
/// faster.
const FLUSH_PATIENCE: Duration = Duration::from_millis(5);
/// The bounds of the wait at the leader while a partition of the lane is being flushed. Only the next request can tell
/// the leader that the flush has ended.
const WAIT_DURING_FLUSH_MIN: Duration = Duration::from_millis(1);
const WAIT_DURING_FLUSH_MAX: Duration = Duration::from_millis(20);
/// Within these bounds, the end of a flush is reported at most this part of its duration late.
const WAIT_DURING_FLUSH_DIVISOR: u32 = 4;
/// How often followers without room for records ask where the leader's log starts.
const STARTS_INTERVAL: Duration = Duration::from_secs(5);
const EARLIEST: i64 = -2;
const LATEST: i64 = -1;

/// The configuration of the replica fetchers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetcherSettings {
    /// `num.replica.fetchers`
    pub lanes: usize,
    /// `replica.fetch.wait.max.ms`
    pub wait_max: Duration,
    /// `replica.fetch.min.bytes`
    pub min_bytes: i32,
    /// `replica.fetch.max.bytes`
    pub partition_max_bytes: i32,
    /// `replica.fetch.response.max.bytes`
    pub response_max_bytes: i32,
    /// `replica.fetch.backoff.ms`
    pub backoff: Duration,
    /// `replica.socket.timeout.ms`
    pub request_timeout: Duration,
}

/// A partition in a lane.
#[derive(Clone)]
struct FollowedPartition {
    partition: Arc<Partition>,
    /// After an error, the partition is not fetched before this time.
    retry_at: Option<Instant>,
    /// Whether the partition has not been fetched since it was assigned or failed, and is not to wait for the end of a
    /// request that was sent without it: producers may wait for this follower.
    is_urgent: bool,
    /// Why its last fetch has failed, if it has.
    failure: Option<Box<str>>,
}

/// The partitions of one lane.
#[derive(Default)]
struct Lane {
    partitions: Mutex<BTreeMap<PartitionKey, FollowedPartition>>,
    /// The partitions that were added, replaced or removed since the last plan. Locked after `partitions`.
    reassigned: Mutex<BTreeSet<PartitionKey>>,
    changed: Notify,
    /// The number of the task that is appending on its worker, or 0. Resetting it from outside replaces that task.
    appending: AtomicU64,
    /// The partitions whose logs a pool has changed, with their next steps.
    ended_changes: Mutex<Vec<(Arc<Partition>, NextStep)>>,
    /// Why the requests to the leader fail, while they do.
    failure: Mutex<Option<String>>,
}

impl Lane {
    /// Adds or replaces a partition; `None` removes it.
    fn set(&self, key: PartitionKey, followed: Option<FollowedPartition>) {
        let mut partitions = self.partitions.lock();
        match followed {
            Some(followed) => {
                partitions.insert(key, followed);
            }
            None if partitions.remove(&key).is_none() => return,
            None => {}
        }

        self.reassigned.lock().insert(key);
        self.changed.notify_one();
    }
}

/// All lanes to all leaders. Their tasks end when this is dropped.
pub(crate) struct ReplicaFetchers {
    node_id: BrokerId,
    broker_epoch: BrokerEpoch,
    settings: FetcherSettings,
    /// `num.replica.fetchers`, which may change.
    lanes_per_leader: AtomicUsize,
    /// `follower.fetch.last.tiered.offset.enable`, which may change.
    pub(crate) skips_uploaded: Arc<AtomicBool>,
    environment: Arc<Environment>,
    peers: Arc<dyn Peers>,
    throttle: Arc<Throttle>,
    lanes: Mutex<Lanes>,
}

#[derive(Default)]
struct Lanes {
    by_leader: BTreeMap<(BrokerId, usize), Arc<Lane>>,
    tasks: JoinSet<()>,
    /// The number of tasks that were started.
    started: u64,
}

impl fmt::Debug for ReplicaFetchers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReplicaFetchers")
            .field("settings", &self.settings)
            .finish_non_exhaustive()
    }
}

impl ReplicaFetchers {
    pub(crate) fn new(
        node_id: BrokerId,
        broker_epoch: BrokerEpoch,
        settings: FetcherSettings,
        environment: Arc<Environment>,
        peers: Arc<dyn Peers>,
        throttle: Arc<Throttle>,
    ) -> Self {
        Self {
            node_id,
            broker_epoch,
            settings,
            lanes_per_leader: AtomicUsize::new(settings.lanes),
            skips_uploaded: Arc::default(),
            environment,
            peers,
            throttle,
            lanes: Mutex::default(),
        }
    }

    fn lane_of(&self, (topic, index): PartitionKey) -> usize {
        let topic = topic.0.0.iter().fold(0_usize, |hash, byte| {
            hash.wrapping_mul(31).wrapping_add((*byte).into())
        });
        topic.wrapping_add(usize::try_from(index.0).unwrap_or(0))
            % self.lanes_per_leader.load(Ordering::Relaxed).max(1)
    }

    /// Starts to replicate a partition from `leader`, and stops replicating it from any other broker. `None` only stops
    /// the replication.
    pub(crate) fn assign(&self, partition: &Arc<Partition>, leader: Option<BrokerId>) {
        let key = partition.key();
        let number = self.lane_of(key);

        let mut lanes = self.lanes.lock();
        for ((other, _), lane) in &lanes.by_leader {
            if Some(*other) != leader {
                lane.set(key, None);
            }
        }

        let Some(leader) = leader else { return };
        let lane = match lanes.by_leader.get(&(leader, number)) {
            Some(lane) => Arc::clone(lane),
            None => {
                let lane = Arc::<Lane>::default();
                lanes.by_leader.insert((leader, number), Arc::clone(&lane));
                self.start_task(&mut lanes, (leader, number), &lane);
                lane
            }
        };

        let followed = FollowedPartition {
            partition: Arc::clone(partition),
            retry_at: None,
            is_urgent: true,
            failure: None,
        };
        lane.set(key, Some(followed));
    }

    fn start_task(&self, lanes: &mut Lanes, (leader, number): (BrokerId, usize), lane: &Arc<Lane>) {
        lanes.started += 1;
        let copying = FetcherTask {
            leader,
            number,
            task: lanes.started,
            lane: Arc::clone(lane),
            node_id: self.node_id,
            broker_epoch: self.broker_epoch,
            settings: self.settings,
            peers: Arc::clone(&self.peers),
            throttle: Arc::clone(&self.throttle),
            skips_uploaded: Arc::clone(&self.skips_uploaded),
            planner: Planner::new(lane),
            failures: BTreeMap::new(),
            is_connected: true,
            is_replaced: false,
            flushed: FetchWaiter::new(AwaitedEnd::HighWatermark),
            flush_began: Instant::now(),
            starts_followed: None,
        };
        lanes
            .tasks
            .spawn_on(rescuable(copying.run()), &self.environment.data_runtime);
    }

    /// Gives a new task to each lane that is in the middle of an append, because a worker is blocked and may be that
    /// one.
    pub(crate) fn replace_appending_tasks(&self) {
        let mut lanes = self.lanes.lock();
        while lanes.tasks.try_join_next().is_some() {}

        for (key, lane) in lanes.by_leader.clone() {
            if lane.appending.swap(0, Ordering::SeqCst) != 0 {
                self.start_task(&mut lanes, key, &lane);
            }
        }
    }

    /// Changes the number of lanes to each leader, and moves the partitions to their new lanes.
    pub(crate) fn set_lanes(&self, count: usize) {
        if self.lanes_per_leader.swap(count, Ordering::Relaxed) == count {
            return;
        }

        let mut moving = Vec::new();
        for ((leader, _), lane) in &self.lanes.lock().by_leader {
            let partitions = std::mem::take(&mut *lane.partitions.lock());
            lane.reassigned.lock().extend(partitions.keys());
            moving.extend(
                partitions
                    .into_values()
                    .map(|copied| (copied.partition, *leader)),
            );
            lane.changed.notify_one();
        }

        for (partition, leader) in &moving {
            self.assign(partition, Some(*leader));
        }
    }

    /// Why a partition cannot be fetched from `leader`, with the error. `None` if its last fetch has succeeded.
    pub(crate) fn failure(
        &self,
        partition: &Partition,
        leader: BrokerId,
    ) -> Option<(OutOfSyncCause, String)> {
        let key = partition.key();
        let lane = Arc::clone(
            self.lanes
                .lock()
                .by_leader
                .get(&(leader, self.lane_of(key)))?,
        );

        if let Some(error) = lane.failure.lock().clone() {
            return Some((OutOfSyncCause::LeaderUnreachable, error));
        }

        let error = lane.partitions.lock().get(&key)?.failure.clone()?;
        Some((OutOfSyncCause::FetchFails, error.into()))
    }

    /// Stops all lanes.
    pub(crate) fn stop(&self) {
        *self.lanes.lock() = Lanes::default();
    }
}

/// The next step for a partition after a response.
enum NextStep {
    /// Fetch again immediately.
    Fetch,
    /// Fetch again later, with the reason. Usually the leader or this broker has not applied a change yet.
    Later(String),
    /// Like [`Self::Later`], because the batch with this offset is damaged. The leader may not know that yet.
    Damaged(Offset, String),
    /// Stop fetching until the metadata changes, because the log directory has failed.
    Wait,
    /// A pool is changing the log. The next step follows from that.
    Undecided,
    /// Another task has taken over the lane. The rest of the response may be outdated.
    Replaced,
}

/// A partition whose flush, or a change of whose log, wakes the lane. Ends when it is dropped.
struct AwaitedFlush {
    partition: Arc<Partition>,
    waiter: Arc<FetchWaiter>,
}

impl AwaitedFlush {
    /// Returns `None` if nothing waits for the disk.
    fn new(partition: &Arc<Partition>, waiter: &Arc<FetchWaiter>) -> Option<Self> {
        if !awaits_disk(partition) {
            return None;
        }

        partition.watch(waiter);
        let awaited = Self {
            partition: Arc::clone(partition),
            waiter: Arc::clone(waiter),
        };

        // A flush that has ended in the meantime has not woken the waiter.
        awaits_disk(partition).then_some(awaited)
    }
}

/// Whether the partition is not fetched until its log has been changed or flushed.
pub(crate) fn awaits_disk(partition: &Partition) -> bool {
    // In this order: a change may leave records that have to be flushed.
    partition.log_changes.are_awaited() || partition.awaits_flush()
}

impl Drop for AwaitedFlush {
    fn drop(&mut self) {
        self.partition.unwatch(&self.waiter);
    }
}

/// The task of one lane.
struct FetcherTask {
    leader: BrokerId,
    number: usize,
    /// Distinguishes this task from others of the same lane. Never 0.
    task: u64,
    lane: Arc<Lane>,
    node_id: BrokerId,
    broker_epoch: BrokerEpoch,
    settings: FetcherSettings,
    peers: Arc<dyn Peers>,
    throttle: Arc<Throttle>,
    skips_uploaded: Arc<AtomicBool>,
    planner: Planner,
    /// The number of errors in a row, for partitions with any.
    failures: BTreeMap<PartitionKey, u32>,
    /// Whether the last request succeeded, so that a persistent failure is logged only once.
    is_connected: bool,
    is_replaced: bool,
    /// Woken when a partition that this lane waits for has been flushed.
    flushed: Arc<FetchWaiter>,
    /// When a response has last started a flush.
    flush_began: Instant,
    /// When the starts of the leader's logs were last adopted by partitions without room.
    starts_followed: Option<Instant>,
}

impl FetcherTask {
    async fn run(mut self) {
        while !self.is_replaced {
            let ended = std::mem::take(&mut *self.lane.ended_changes.lock());
            for (partition, next) in ended {
                self.schedule(partition.key(), &partition, next);
            }

            let obstacles = Obstacles {
                throttle: &self.throttle,
                backoff: self.settings.backoff,
                flushed: &self.flushed,
            };
            let due = self.planner.plan(&self.lane, &obstacles);
            if !due.without_room.is_empty() {
                self.follow_starts(&due.without_room).await;
            }

            if self.planner.session.is_empty() {
                self.changed_until(due.next).await;
                continue;
            }

            if let Err(error) = self.fetch(&due).await {
                let was_connected = std::mem::take(&mut self.is_connected);
                if was_connected {
                    tracing::warn!(leader = %self.leader, %error, "cannot fetch from a leader; retrying");
                }

                *self.lane.failure.lock() = Some(error.to_string());
                self.planner.session.reset();

                // The first new attempt follows at once: it shows whether the leader is gone or only the connection. A
                // new partition means that the leader is back.
                if !was_connected {
                    tokio::select! {
                        () = sleep(self.settings.backoff) => {}
                        () = self.lane.changed.notified() => {}
                    }
                }
            }
        }
    }

    /// Waits until the lane's partitions change, or until a point in time.
    async fn changed_until(&self, until: Option<Instant>) {
        let passed = async {
            match until {
                Some(at) => sleep_until(at).await,
                None => std::future::pending().await,
            }
        };

        tokio::select! {
            () = self.lane.changed.notified() => {}
            () = self.flushed.woken() => {}
            () = passed => {}
        }
    }

    /// Resolves once an urgent partition is due, the first one of those known at `next`.
    async fn urgently_needed(&self, mut next: Option<Instant>) {
        while next.is_none_or(|at| at > Instant::now()) {
            self.changed_until(next).await;
            next = self.planner.next_urgent(&self.lane);
        }

        sleep(GRACE).await;
    }

    /// How long the leader may hold the next request. A flush that has just begun is likely to end soon, while one on a
    /// slow disk must not cause a request in every millisecond.
    fn wait_max(&self, due: &FetchPlan) -> Duration {
        let wait = if !due.flushing.is_empty() {
            let wait = self.flush_began.elapsed() / WAIT_DURING_FLUSH_DIVISOR;
            wait.clamp(WAIT_DURING_FLUSH_MIN, WAIT_DURING_FLUSH_MAX)
        } else if due.is_storing_log_start {
            WAIT_DURING_FLUSH_MAX
        } else {
            Duration::MAX
        };

        wait.min(self.settings.wait_max)
    }

    async fn fetch(&mut self, due: &FetchPlan) -> Result<(), PeerError> {
        let settings = self.settings;
        let wait_max = self.wait_max(due);
        let mut request = FetchRequest {
            replica_state: ReplicaState {
                replica_id: self.node_id.0,
                replica_epoch: self.broker_epoch.0,
            },
            max_wait_ms: i32::try_from(wait_max.as_millis()).unwrap_or(i32::MAX),
            min_bytes: settings.min_bytes,
            max_bytes: settings.response_max_bytes,
            ..FetchRequest::default()
        };

        self.planner
            .session
            .fill(&mut request, |position| FetchPartition {
                current_leader_epoch: position.leader_epoch.0,
                fetch_offset: position.offset.0,
                last_fetched_epoch: position.last_fetched_epoch.map_or(-1, |epoch| epoch.0),
                log_start_offset: position.log_start_offset.0,
                partition_max_bytes: settings.partition_max_bytes,
                high_watermark: position.high_watermark.0,
                ..FetchPartition::default()
            });

        let sent_at = Instant::now();
        let deadline = sent_at + settings.wait_max + settings.request_timeout;
        let response = tokio::select! {
            response = self.peers.fetch(self.leader, self.number, request, deadline) => response?,
            () = self.urgently_needed(due.next_urgent) => {
                self.planner.session.reset();
                return Ok(());
            }
        };

        if !std::mem::replace(&mut self.is_connected, true) {
            tracing::info!(leader = %self.leader, "fetching from a leader again");
            *self.lane.failure.lock() = None;
        }

        if !self.planner.session.on_response(&response) {
            return Ok(());
        }

        let mut flushes = Vec::new();
        for topic in response.responses {
            for answer in topic.partitions {
                let key = (
                    TopicId(topic.topic_id),
                    PartitionIndex(answer.partition_index),
                );

                // A leader may still return a partition that this request removed from the session.
                if let Some((partition, position)) = &self.planner.fetched(key) {
                    if self.throttle.is_limited() && self.throttle.covers(partition) {
                        self.throttle
                            .record(answer.records.as_ref().map_or(0, Bytes::len));
                    }

                    let next = self
                        .apply_response(partition, position, sent_at, &answer)
                        .await;
                    self.schedule(key, partition, next);
                    if self.is_replaced {
                        return Ok(());
                    }

                    flushes.extend(AwaitedFlush::new(partition, &self.flushed));
                }
            }
        }

        if !flushes.is_empty() {
            self.flush_began = Instant::now();

            let flushed = async {
                while flushes.iter().any(|flush| awaits_disk(&flush.partition)) {
                    self.flushed.woken().await;
                }
            };

            // The next request does without those that take longer.
            let _ = timeout(FLUSH_PATIENCE, flushed).await;
        }

        Ok(())
    }

    /// Adopts the starts of the leader's logs for partitions that have no room for records. Otherwise, deleting records
    /// would not make room here.
    async fn follow_starts(&mut self, partitions: &[Arc<Partition>]) {
        if self
            .starts_followed
            .is_some_and(|at| at.elapsed() < STARTS_INTERVAL)
        {
            return;
        }

        self.starts_followed = Some(Instant::now());

        let following: Vec<_> = partitions
            .iter()
            .filter(|partition| !partition.log_changes.are_awaited())
            .filter_map(|partition| Some((partition, partition.follower_position()?)))
            .collect();
        let asked = following
            .iter()
            .map(|(partition, position)| (&***partition, position.leader_epoch));

        // Without an answer, the next attempt follows later.
        let Ok(answers) = self.ask_for_offsets(asked, EARLIEST).await else {
            return;
        };

        for (partition, position) in following {
            let start = answers
                .get(partition.topic_partition())
                .and_then(|answer| answer.as_ref().ok())
                .copied();
            let Some(start) = start.filter(|start| *start > position.log_start_offset) else {
                continue;
            };

            let epoch = position.leader_epoch;
            let adopt = move |partition: &Partition| {
                if start > partition.reader().log_end_offset() {
                    return Follower::new(partition, epoch).restart(start);
                }

                // Only committed records are deleted.
                let bounds = LeaderBounds {
                    high_watermark: start,
                    log_start_offset: start,
                };
                Follower::new(partition, epoch).append_or_adopt_start(&FetchedRecords {
                    offset: position.offset,
                    sent_at: Instant::now(),
                    records: Bytes::new(),
                    bounds,
                })
            };

            self.change_in(&*partition.directory().pools().upkeep, partition, adopt);
        }
    }

    fn schedule(&mut self, key: PartitionKey, partition: &Arc<Partition>, next: NextStep) {
        self.planner.activate(key);

        match next {
            NextStep::Fetch => {
                if !self.failures.is_empty()
                    && self.failures.remove(&key).is_some()
                    && let Some(copied) = self.lane.partitions.lock().get_mut(&key)
                {
                    copied.failure = None;
                }
            }
            NextStep::Damaged(offset, reason) => {
                self.have_leader_verify(partition, offset);
                self.schedule(key, partition, NextStep::Later(reason));
            }
            NextStep::Later(reason) => {
                let failures = self.failures.entry(key).or_default();
                let backoff =
                    Backoff::new(FIRST_BACKOFF, self.settings.backoff).delay_after(*failures);
                *failures += 1;

                let topic_partition = partition.topic_partition();
                tracing::debug!(%topic_partition, reason, ?backoff, "fetching again later");
                if let Some(copied) = self.lane.partitions.lock().get_mut(&key) {
                    copied.retry_at = Some(Instant::now() + backoff);
                    copied.is_urgent = backoff < self.settings.backoff;
                    copied.failure = Some(reason.into());
                }
            }
            NextStep::Wait => {
                self.failures.remove(&key);

                let mut partitions = self.lane.partitions.lock();
                // A change that has hung with its disk may end when the partition has a successor.
                if partitions
                    .get(&key)
                    .is_some_and(|copied| Arc::ptr_eq(&copied.partition, partition))
                {
                    partitions.remove(&key);
                }
            }
            NextStep::Undecided => {}
            NextStep::Replaced => self.is_replaced = true,
        }
    }

    /// Has the leader verify the batch with this offset. It then checks that segment, and repairs it.
    fn have_leader_verify(&self, partition: &Arc<Partition>, offset: Offset) {
        let partition = Arc::clone(partition);
        let peers = Arc::clone(&self.peers);
        let leader = self.leader;
        let runtime = partition.shared.environment.control_runtime.clone();
        runtime.spawn(async move {
            let offsets = offset..Offset(offset.0.saturating_add(1));
            sources::ask(&*peers, leader, &partition, offsets).await;
        });
    }

    /// Applies the leader's response for one partition.
    async fn apply_response(
        &self,
        partition: &Arc<Partition>,
        position: &FollowerPosition,
        sent_at: Instant,
        answer: &PartitionData,
    ) -> NextStep {
        let epoch = position.leader_epoch;
        let bounds = LeaderBounds {
            high_watermark: Offset(answer.high_watermark),
            log_start_offset: Offset(answer.log_start_offset),
        };

        match ErrorCode::from_code(answer.error_code) {
            Some(ErrorCode::None) if answer.diverging_epoch.epoch >= 0 => {
                let end = Offset(answer.diverging_epoch.end_offset);
                if end < Offset(0) {
                    return NextStep::Later(format!(
                        "the leader names a divergence at the offset {end}"
                    ));
                }

                // If the last batch has come with a damaged leader epoch, the log would take it again and again.
                self.have_leader_verify(partition, position.offset.plus(-1));

                let diverging = (LeaderEpoch(answer.diverging_epoch.epoch), end);
                let start = bounds.log_start_offset;
                let truncate = move |partition: &Partition| {
                    Follower::new(partition, epoch).truncate_to_leader(diverging, start)
                };
                self.change_in(&*partition.directory().pools().upkeep, partition, truncate)
            }
            // A leader that is deleting records may read the two at different moments, so the next answer may do.
            Some(ErrorCode::None) if !bounds.are_ordered() => NextStep::Later(format!(
                "the leader names the log start offset {} and the high watermark {}",
                bounds.log_start_offset, bounds.high_watermark
            )),
            Some(ErrorCode::None) => {
                let records = match self.plausible_records(partition, position, answer).await {
                    Ok(records) => records,
                    Err(next) => return next,
                };

                let fetched = FetchedRecords {
                    offset: position.offset,
                    sent_at,
                    records,
                    bounds,
                };

                match position.destination {
                    Destination::Resync => {
                        let store = move |partition: &Partition| {
                            Follower::new(partition, epoch).continue_resync(&fetched)
                        };
                        self.change_in(&*partition.directory().pools().flushes, partition, store)
                    }
                    Destination::Comparison => {
                        let compare = move |partition: &Partition| {
                            Follower::new(partition, epoch).compare_last_batch(&fetched)
                        };
                        self.change_in(&*partition.directory().pools().appends, partition, compare)
                    }
                    Destination::Log | Destination::NoRoom => {
                        self.append(partition, epoch, fetched)
                    }
                }
            }
            Some(ErrorCode::OffsetOutOfRange) if position.destination == Destination::Resync => {
                Follower::new(partition, epoch).cancel_resync();
                NextStep::Fetch
            }
            Some(ErrorCode::OffsetOutOfRange) => self
                .find_range(partition, position)
                .await
                .unwrap_or_else(|error| NextStep::Later(error.0)),
            Some(ErrorCode::OffsetMovedToTieredStorage) => self
                .skip_remote_records(partition, epoch)
                .await
                .unwrap_or_else(|error| NextStep::Later(error.0)),
            error => NextStep::Later(format!(
                "the leader answers {}",
                error.map_or("with an unknown error", ErrorCode::name)
            )),
        }
    }

    /// The records of a response up to the first batch whose offset is damaged. A log that took such a batch would end
    /// beyond the leader's, be truncated, and take it again.
    ///
    /// # Errors
    /// If that batch is the first one, if the log could take none for its leader epoch, or if the leader does not
    /// report where its log ends.
    async fn plausible_records(
        &self,
        partition: &Partition,
        position: &FollowerPosition,
        answer: &PartitionData,
    ) -> Result<Bytes, NextStep> {
        let records = answer.records.clone().unwrap_or_default();

        // The log takes the batches before one of a later epoch, while a resync takes a response as a whole.
        let checked = if position.destination == Destination::Resync {
            usize::MAX
        } else {
            1
        };
        let mut headers = batch_headers(&records).take(checked);
        let of_later_epoch =
            headers.find(|header| header.partition_leader_epoch > position.leader_epoch.0);
        if let Some(header) = of_later_epoch {
            let offset = header.base_offset;
            let epoch = header.partition_leader_epoch;
            let reason = format!(
                "the leader's batch at offset {offset} has the unknown or damaged leader epoch {epoch}"
            );
            return Err(self.report_damage(partition, Offset(offset), &reason));
        }
        drop(headers);

        // A leader that looks for an offset skips its batch if damage has lowered the offset in its header.
        let begins_after_gap = batch_headers(&records)
            .next()
            .is_some_and(|it| it.base_offset > position.offset.0);
        if begins_after_gap
            && !partition.is_compacted()
            && self.is_damaged_at_leader(partition, position.offset).await
        {
            let reason = format!(
                "the leader's batch at offset {} is damaged",
                position.offset
            );
            return Err(self.report_damage(partition, position.offset, &reason));
        }

        // The log itself refuses all other damage.
        let doubtful = judge_headers(&records, position.offset..Offset(i64::MAX)).find(|batch| {
            matches!(
                batch.verdict,
                Verdict::Unconfirmed | Verdict::Damaged(BatchDamage::RaisedOffset)
            )
        });
        let Some(doubtful) = doubtful else {
            return Ok(records);
        };

        let expected = doubtful.expected_offset;
        let last = Offset(doubtful.header.last_offset());
        let is_committed = last < Offset(answer.high_watermark);

        let is_plausible = if doubtful.verdict != Verdict::Unconfirmed {
            false
        } else if is_committed && partition.is_compacted() {
            true
        } else if is_committed {
            // Only the leader sees the next batch, which may contradict this one. It has verified a first one above.
            doubtful.position == 0 || !self.is_damaged_at_leader(partition, expected).await
        } else {
            // Uncommitted records may follow a gap in a mirror, or while the high watermark comes from an old
            // checkpoint. Boxed, so that the task of a lane does not permanently reserve memory for this.
            let end = Box::pin(self.ask_for_offset(partition, position.leader_epoch, LATEST)).await;
            last < end.map_err(|error| NextStep::Later(error.0))?
        };

        if is_plausible {
            return Ok(records);
        }
        if doubtful.position > 0 {
            return Ok(records.slice(..doubtful.position));
        }

        let reason = format!(
            "the leader's batch at offset {expected} has a damaged offset, and claims to end at {last}"
        );
        Err(self.report_damage(partition, expected, &reason))
    }

    /// Has the leader verify the batch with an offset. If the leader cannot say, the batch counts as intact.
    async fn is_damaged_at_leader(&self, partition: &Partition, offset: Offset) -> bool {
        let verified = Box::pin(sources::ask(
            &*self.peers,
            self.leader,
            partition,
            offset..offset.plus(1),
        ))
        .await;
        verified.is_some_and(|answer| answer.is_unreadable)
    }

    /// Logs once that a partition cannot get past a batch, and returns the error with its remedy.
    fn report_damage(&self, partition: &Partition, offset: Offset, reason: &str) -> NextStep {
        let error = format!(
            "{reason}. Unless the leader repairs it, elect another leader, and copy this one's replica again"
        );

        if self.failures.get(&partition.key()) == Some(&FAILURES_UNTIL_REPORT) {
            let topic_partition = partition.topic_partition();
            let leader = self.leader;
            tracing::error!(%topic_partition, %leader, error, "cannot replicate a partition from its leader");
        }

        NextStep::Damaged(offset, error)
    }

    /// Handles a fetch offset that is outside the leader's log. Looks up the leader's range, then truncates or restarts
    /// this log.
    async fn find_range(
        &self,
        partition: &Arc<Partition>,
        position: &FollowerPosition,
    ) -> Result<NextStep, PeerError> {
        let epoch = position.leader_epoch;
        let fetch_offset = position.offset;
        let leader_end = self.ask_for_offset(partition, epoch, LATEST).await?;
        let own_end = partition.reader().log_end_offset();

        let leader_start = if leader_end < own_end {
            None
        } else {
            Some(self.ask_for_offset(partition, epoch, EARLIEST).await?)
        };

        let mend = move |partition: &Partition| match leader_start {
            None => Follower::new(partition, epoch).truncate(|| leader_end),
            Some(start) if start > fetch_offset && start >= own_end => {
                Follower::new(partition, epoch).restart(start)
            }
            // The leader's log has changed in the meantime. Fetching again is enough.
            Some(_) => Ok(()),
        };

        Ok(self.change_in(&*partition.directory().pools().upkeep, partition, mend))
    }

    async fn ask_for_offset(
        &self,
        partition: &Partition,
        epoch: LeaderEpoch,
        timestamp: i64,
    ) -> Result<Offset, PeerError> {
        let mut answers = self
            .ask_for_offsets(std::iter::once((partition, epoch)), timestamp)
            .await?;
        match answers.remove(partition.topic_partition()) {
            Some(Ok(offset)) => Ok(offset),
            other => Err(PeerError(format!(
                "the leader did not return the requested offset: {other:?}"
            ))),
        }
    }

    /// Asks the leader for an offset of each partition, which is followed in the given epoch.
    async fn ask_for_offsets<'a>(
        &self,
        partitions: impl Iterator<Item = (&'a Partition, LeaderEpoch)>,
        timestamp: i64,
    ) -> Result<BTreeMap<TopicPartition, Result<Offset, Option<ErrorCode>>>, PeerError> {
        let mut topics: BTreeMap<&TopicName, Vec<ListOffsetsPartition>> = BTreeMap::new();
        for (partition, epoch) in partitions {
            let partition_index = partition.index().0;
            let current_leader_epoch = epoch.0;
            topics
                .entry(&partition.topic_partition().topic)
                .or_default()
                .push(ListOffsetsPartition {
                    partition_index,
                    current_leader_epoch,
                    timestamp,
                });
        }

        let topics = topics
            .into_iter()
            .map(|(name, partitions)| ListOffsetsTopic {
                name: name.as_str().to_owned(),
                partitions,
            })
            .collect();
        let request = ListOffsetsRequest {
            replica_id: self.node_id.0,
            topics,
            ..ListOffsetsRequest::default()
        };

        let deadline = Instant::now() + self.settings.request_timeout;
        let response = self
            .peers
            .list_offsets(self.leader, self.number, request, deadline)
            .await?;

        let mut answers = BTreeMap::new();
        for topic in response.topics {
            let name = TopicName::from(topic.name.as_str());
            for answer in topic.partitions {
                let partition = PartitionIndex(answer.partition_index);
                let error = ErrorCode::from_code(answer.error_code);
                // Without a match, the offset is -1. A follower that truncated to it would give up its whole log.
                let is_found = error == Some(ErrorCode::None) && answer.offset >= 0;
                let offset = if is_found {
                    Ok(Offset(answer.offset))
                } else {
                    Err(error)
                };

                answers.insert(
                    TopicPartition {
                        topic: name.clone(),
                        partition,
                    },
                    offset,
                );
            }
        }

        Ok(answers)
    }
}
