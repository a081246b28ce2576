//! One connection to a broker of the source, with one fetch in flight. A partition enters the fetch session once its
//! log was compared with the source's, and leaves it at every error.

mod appending;
mod comparing;
mod explaining;
mod pacing;
mod probing;
mod skipping;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use dohle_model::{BrokerId, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicName, Uuid};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::FetchRequest;
use dohle_protocol::messages::fetch_request::FetchPartition;
use dohle_protocol::messages::update_mirror_request::FailedPartition;
use dohle_replication::{FetchSession, MirrorError, PartitionKey};
use dohle_seams::Backoff;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use self::pacing::{FetchSize, ResponseSize};
use super::checks::Failure;
use super::progress::Problem;
use super::response::{Expectation, RawHeader};
use super::{LedPartition, Shared};
use crate::source::{SourceCluster, SourceConnection, SourceError};

/// How long the source holds a fetch without records.
const WAIT_MAX: Duration = Duration::from_millis(500);
/// The least time between two looks at the partitions that responses leave out.
const SWEEP_INTERVAL: Duration = Duration::from_millis(400);
/// A source that answers at once without records is not asked more often than this.
const EMPTY_FETCH_MIN: Duration = Duration::from_millis(20);
/// How often a partition looks whether its followers can take more.
const HOLD_INTERVAL: Duration = Duration::from_millis(100);
/// How long a source may only throttle before that is reported. Kafka never returns a batch beyond its quota's window.
const THROTTLED_MAX: Duration = Duration::from_secs(30);
/// The memory for the fetches of all mirrors on a node without a memory limit.
const FETCHES_BYTES: usize = 256 << 20;
/// A partition fails once the source has called its records corrupt this many times in a row. That takes a minute, in
/// which a source that is Dohle may repair them.
const CORRUPT_ATTEMPTS: u32 = 24;
/// The last version of Fetch that names topics.
const FETCH_BY_NAME_MAX: i16 = 12;

/// A partition, and how the source knows it.
#[derive(Clone)]
pub(super) struct Route {
    pub(super) led: Arc<LedPartition>,
    pub(super) source_epoch: LeaderEpoch,
    /// The topic's id at the source, or zero if the source has no ids.
    pub(super) source_topic_id: TopicId,
}

impl PartialEq for Route {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.led, &other.led)
            && (self.source_epoch, self.source_topic_id)
                == (other.source_epoch, other.source_topic_id)
    }
}

/// The partitions of a lane.
pub(super) type Assignment = BTreeMap<PartitionKey, Route>;

/// Why a partition has to be compared again.
enum CopyError {
    /// An error code of the source.
    Refused(i16),
    Transient(String),
    Failed(Failure),
}

impl From<MirrorError> for CopyError {
    fn from(error: MirrorError) -> Self {
        Self::Transient(format!("The log cannot be changed: {error}."))
    }
}

/// A partition whose leader epochs agree with those of the source.
struct Cursor {
    /// The end of the partition's log.
    end: Offset,
    expectation: Expectation,
    /// The source's log start offset and high watermark in the last response since the partition entered the session.
    source_offsets: Option<Range<Offset>>,
    /// An earlier end that is not committed yet, and the bytes after it.
    uncommitted: (Offset, usize),
}

/// The state of a partition in its lane.
struct LanePartition {
    route: Route,
    /// The leader epoch that requests name.
    source_epoch: LeaderEpoch,
    cursor: Option<Cursor>,
    /// The number of errors in a row.
    errors: u32,
    fetch_size: FetchSize,
    /// The end of the log at the last sweep, if the source had more then.
    behind_at: Option<Offset>,
    /// The header of the last batch that the source has not returned for the offsets that it claims.
    misplaced: Option<RawHeader>,
}

pub(super) struct Lane {
    shared: Arc<Shared>,
    source: Arc<SourceCluster>,
    leader: BrokerId,
    assignment: watch::Receiver<Assignment>,
    partitions: BTreeMap<PartitionKey, LanePartition>,
    /// The ids that the topics have here.
    by_name: BTreeMap<TopicName, TopicId>,
    by_source_id: BTreeMap<TopicId, TopicId>,
    /// The partitions outside the session, with the time of their next attempt.
    waiting: BTreeMap<PartitionKey, Instant>,
    /// The partitions that may have caused a response which was too large.
    suspects: BTreeSet<PartitionKey>,
    /// The fetch session, with the leader epoch, the offset and the size that each partition asks for.
    session: FetchSession<(LeaderEpoch, Offset, i32)>,
    /// Whether partitions have left the session since the last fetch, which the source does not know yet.
    has_departures: bool,
    response_size: ResponseSize,
    /// The number of fetches on this connection.
    fetches: usize,
    swept_at: Instant,
}

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_millis(3200));

impl Lane {
    pub(super) fn new(
        shared: Arc<Shared>,
        source: Arc<SourceCluster>,
        leader: BrokerId,
        assignment: watch::Receiver<Assignment>,
    ) -> Self {
        Self {
            response_size: ResponseSize::new(source.config().fetch_max_bytes),
            shared,
            source,
            leader,
            assignment,
            partitions: BTreeMap::new(),
            by_name: BTreeMap::new(),
            by_source_id: BTreeMap::new(),
            waiting: BTreeMap::new(),
            suspects: BTreeSet::new(),
            session: FetchSession::default(),
            has_departures: false,
            fetches: 0,
            swept_at: Instant::now(),
        }
    }

    /// Runs until it is dropped.
    pub(super) async fn run(mut self) {
        let mut errors = 0;
        loop {
            let Err(error) = self.copy().await else {
                return;
            };

            errors = if std::mem::take(&mut self.fetches) > 1 {
                0
            } else {
                errors + 1
            };

            // A single error is usual when a broker restarts.
            if errors == 2 {
                tracing::warn!(mirror = self.shared.name, broker = %self.leader, %error, "cannot fetch from the source; retrying");
            }

            self.follow_assignment();
            self.report(&error.to_string());

            if matches!(error, SourceError::TooLarge(_)) {
                self.suspects = self.partitions.keys().copied().collect();
            }

            for (key, partition) in &mut self.partitions {
                partition.cursor = None;
                self.session.set_position(*key, None);
                self.waiting.insert(*key, Instant::now());
            }

            self.shared.needs_leaders.notify_one();
            sleep(BACKOFF.delay_after(errors)).await;
        }
    }

    /// Sets a problem of all partitions.
    fn report(&self, problem: &str) {
        for partition in self.partitions.values() {
            partition.route.led.progress.lock().problem =
                Some(Problem::Transient(problem.to_owned()));
        }
    }

    /// Copies until the connection fails, or until no assignment can follow.
    async fn copy(&mut self) -> Result<(), SourceError> {
        let connection = self.source.connect(self.leader).await?;
        while let Ok(has_changed) = self.assignment.has_changed() {
            if has_changed {
                self.follow_assignment();
            }

            let now = Instant::now();
            let due: Vec<_> = self
                .waiting
                .extract_if(.., |_, at| *at <= now)
                .map(|(key, _)| key)
                .collect();
            let (held, unchecked): (Vec<_>, Vec<_>) = due
                .into_iter()
                .partition(|key| self.partitions[key].cursor.is_some());
            for key in held {
                self.settle(key, Ok(()), now);
            }

            if !unchecked.is_empty() {
                self.compare(&connection, &unchecked).await?;
                self.probe(&unchecked).await?;
            }

            let next = self
                .waiting
                .values()
                .copied()
                .fold(Instant::now() + WAIT_MAX, Instant::min);

            if !self.session.is_empty() {
                self.fetch(&connection, next).await?;
            } else if timeout_at(next, self.assignment.changed()).await.is_ok() {
                self.follow_assignment();
            }
        }

        Ok(())
    }

    fn follow_assignment(&mut self) {
        let assignment = self.assignment.borrow_and_update().clone();
        let removed = self.partitions.extract_if(.., |key, partition| {
            assignment.get(key) != Some(&partition.route)
        });
        for (key, _) in removed {
            self.waiting.remove(&key);
            self.session.set_position(key, None);
        }

        // A new session needs no names of the topics that are gone.
        self.session.reset();
        self.by_name.clear();
        self.by_source_id.clear();

        for (key, route) in assignment {
            self.by_name
                .insert(route.led.partition.topic_partition().topic.clone(), key.0);
            self.by_source_id.insert(route.source_topic_id, key.0);

            self.partitions.entry(key).or_insert_with(|| {
                self.waiting.insert(key, Instant::now());

                let source_epoch = route.source_epoch;
                let fetch_size = FetchSize::new(self.source.config().fetch_max_bytes);
                LanePartition {
                    source_epoch,
                    route,
                    cursor: None,
                    errors: 0,
                    fetch_size,
                    behind_at: None,
                    misplaced: None,
                }
            });
        }
    }

    /// Decides after a step of a partition whether it is in the next fetch. Those with the same `now` retry together.
    fn settle(&mut self, key: PartitionKey, step: Result<(), CopyError>, now: Instant) {
        let Some(partition) = self.partitions.get_mut(&key) else {
            return;
        };

        let offset = match step.and_then(|()| partition.fetch_offset()) {
            Ok(offset) => offset,
            Err(error) => {
                self.waiting
                    .insert(key, now + BACKOFF.delay_after(partition.errors));
                partition.on_error(&self.shared, error);
                None
            }
        };

        if offset.is_none() {
            self.waiting.entry(key).or_insert(now + HOLD_INTERVAL);
        }

        match (self.session.position(key), offset) {
            (Some(_), None) => self.has_departures = true,
            // The source would not answer for an idle partition that it has never seen leave.
            (None, Some(_)) if self.has_departures => self.session.reset(),
            _ => {}
        }

        self.session.set_position(
            key,
            offset.map(|offset| (partition.source_epoch, offset, partition.fetch_size.bytes())),
        );
    }

    /// The name and the source's id of the topic with this id here.
    fn at_source(&self, id: Uuid) -> (String, Uuid) {
        let first = self
            .partitions
            .range((TopicId(id), PartitionIndex(0))..)
            .next()
            .map(|(_, first)| &first.route);

        first
            .map(|it| {
                (
                    it.led.partition.topic_partition().topic.to_string(),
                    it.source_topic_id.0,
                )
            })
            .unwrap_or_default()
    }

    fn has_topic_ids(&self) -> bool {
        !self.by_source_id.contains_key(&TopicId(Uuid::default()))
    }

    fn fetch_version_max(&self) -> i16 {
        if self.has_topic_ids() {
            i16::MAX
        } else {
            FETCH_BY_NAME_MAX
        }
    }

    fn fetch_request(&mut self, until: Instant) -> FetchRequest {
        let shared = &self.shared;
        let lanes = shared.lane_count.load(Ordering::Relaxed)
            * shared.image.load().mirrors().all().count().max(1);
        let rate = usize::try_from(self.source.config().throttled_rate).unwrap_or(usize::MAX);
        let share_bytes = shared.fetches_bytes.unwrap_or(FETCHES_BYTES).min(rate) / lanes;

        let mut request = FetchRequest {
            max_wait_ms: i32::try_from((until - Instant::now()).as_millis()).unwrap_or(0),
            min_bytes: 1,
            max_bytes: i32::try_from(share_bytes.max(1))
                .unwrap_or(i32::MAX)
                .min(self.response_size.bytes()),
            ..FetchRequest::default()
        };

        self.session
            .fill(&mut request, |(epoch, offset, size_bytes)| FetchPartition {
                current_leader_epoch: epoch.0,
                fetch_offset: offset.0,
                partition_max_bytes: size_bytes,
                ..FetchPartition::default()
            });

        // A source that has no room for a session would always fill its response with the same partitions.
        let topics = request.topics.len().max(1);
        request.topics.rotate_left(self.fetches % topics);

        for topic in &mut request.topics {
            (topic.topic, topic.topic_id) = self.at_source(topic.topic_id);
            let first = self.fetches / topics % topic.partitions.len();
            topic.partitions.rotate_left(first);
        }

        for topic in &mut request.forgotten_topics_data {
            (topic.topic, topic.topic_id) = self.at_source(topic.topic_id);
        }

        request
    }

    /// Fetches once. The source may hold the request `until` then.
    async fn fetch(
        &mut self,
        connection: &SourceConnection,
        until: Instant,
    ) -> Result<(), SourceError> {
        if let Some(at) = self.shared.rate.blocked_until() {
            sleep_until(at).await;
        }

        let has_ids = self.has_topic_ids();
        let request = self.fetch_request(until);
        let sent_at = Instant::now();
        let response = connection
            .request_at_most(self.fetch_version_max(), &request)
            .await?;
        self.fetches += 1;
        self.has_departures = false;

        // Unless the fetch was refused, a partition that the response leaves out has not changed.
        let is_over_quota = response.throttle_time_ms > 0 && response.responses.is_empty();
        let is_refused = !self.session.on_response(&response) || is_over_quota;

        let now = Instant::now();
        self.response_size.on_response(is_over_quota, now);

        let mut size_bytes = 0;
        let mut has_moved = false;
        for topic in response.responses {
            let mut id = self.by_name.get(topic.topic.as_str());
            if id.is_none() && has_ids {
                id = self.by_source_id.get(&TopicId(topic.topic_id));
            }
            let Some(&id) = id else { continue };

            for answer in topic.partitions {
                size_bytes += answer.records.as_ref().map_or(0, |records| records.len());

                let key = (id, PartitionIndex(answer.partition_index));
                if let Some(before) = self.session.position(key)
                    && let Some(partition) = self.partitions.get_mut(&key)
                {
                    let step = partition
                        .apply_response(&self.shared, answer, sent_at)
                        .await;
                    self.settle(key, step, now);
                    has_moved |= self
                        .session
                        .position(key)
                        .is_some_and(|after| after.1 > before.1);
                }
            }
        }

        self.shared.rate.record(size_bytes);

        if !is_refused && now - self.swept_at >= SWEEP_INTERVAL {
            self.swept_at = now;
            let had_room = size_bytes < request.max_bytes.unsigned_abs() as usize / 2;
            self.sweep(sent_at, had_room);
        }

        if response.throttle_time_ms > 0 && now - self.swept_at >= THROTTLED_MAX {
            self.report("The source throttles the mirror. Raise consumer_byte_rate for its user or client id.");
        }

        if !has_moved && now < sent_at + EMPTY_FETCH_MIN {
            sleep_until(sent_at + EMPTY_FETCH_MIN).await;
        }

        Ok(())
    }

    /// Looks at all partitions after the fetch that was sent at `sent_at`, whose response `had_room` for more records.
    fn sweep(&mut self, sent_at: Instant, had_room: bool) {
        for (key, partition) in &mut self.partitions {
            partition.confirm(sent_at);

            let Some(Cursor {
                end,
                source_offsets: Some(source),
                ..
            }) = &partition.cursor
            else {
                continue;
            };

            partition.route.led.follow_start(&self.shared, source.start);

            let before = std::mem::replace(
                &mut partition.behind_at,
                (*end < source.end).then_some(*end),
            );
            let is_starved = had_room && before == Some(*end);
            if is_starved && let Some((epoch, offset, _)) = self.session.position(*key) {
                partition.fetch_size.on_starved(Instant::now());
                self.session
                    .set_position(*key, Some((epoch, offset, partition.fetch_size.bytes())));
            }
        }
    }
}

impl LanePartition {
    fn on_error(&mut self, shared: &Shared, mut error: CopyError) {
        let Route {
            led,
            source_epoch,
            source_topic_id,
        } = &self.route;

        let is_corrupt =
            matches!(error, CopyError::Refused(code) if code == ErrorCode::CorruptMessage.code());
        if is_corrupt
            && self.errors >= CORRUPT_ATTEMPTS
            && let Some(cursor) = &self.cursor
        {
            error = CopyError::Failed(Failure::unreadable(cursor.end, "cannot read its records"));
        }

        self.cursor = None;
        self.errors = self.errors.saturating_add(1);
        shared.needs_leaders.notify_one();

        let problem = match error {
            CopyError::Refused(code) => {
                // The metadata of Kafka 2.3 has an earlier epoch for as long as a partition is moved (KAFKA-9212).
                let is_behind =
                    code == ErrorCode::FencedLeaderEpoch.code() && source_topic_id.0.is_zero();
                self.source_epoch.0 = if is_behind {
                    self.source_epoch.0.saturating_add(1)
                } else {
                    source_epoch.0
                };

                Problem::answered(code)
            }
            CopyError::Transient(text) => Problem::Transient(text),
            CopyError::Failed(Failure {
                cause,
                recovery_offset,
                message,
            }) => {
                let (cause, is_damaged) = cause.to_stored();
                let failed = FailedPartition {
                    topic_id: led.partition.topic_id().0,
                    partition_index: led.partition.index().0,
                    leader_epoch: led.leader_epoch.0,
                    cause,
                    is_damaged,
                    recovery_offset: recovery_offset.0,
                    message: message.clone(),
                };

                shared.failures.lock().insert(led.partition.key(), failed);
                shared.has_failures.notify_one();
                Problem::Transient(message)
            }
        };

        tracing::debug!(topic_partition = %led.partition.topic_partition(), ?problem, "copying again later");
        led.progress.lock().problem = Some(problem);
    }
}
