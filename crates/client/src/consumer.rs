//! Reads topics, alone or as a member of a group, and commits the offsets of the records that its caller has taken.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use dohle_protocol::messages::MetadataRequest;
use dohle_protocol::messages::metadata_request::MetadataRequestTopic;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use crate::cluster::{Cluster, Route};
use crate::errors::ClientError;
use crate::fetcher::{ConsumerRecord, Fetcher, PartitionName, Position, Start};
use crate::membership::Membership;
use crate::properties::{Properties, PropertyError};

/// The longest interval in which topics are looked up again, to find new partitions.
const REFRESH: Duration = Duration::from_secs(30);
/// The pause before a topic that does not exist is looked up again.
const ASK_AGAIN: Duration = Duration::from_millis(500);
/// Stands for a time that never ends.
const FAR: Duration = Duration::from_secs(365 * 24 * 3600);
/// Properties of the Java consumer whose effect is missing.
const IGNORED: [&str; 3] = ["client.rack", "interceptor.classes", "metric.reporters"];

/// Topics with their numbers of partitions.
type Topics = BTreeMap<String, usize>;

/// The receiver of the records.
pub trait Sink {
    /// Takes records of one partition from the front, and returns their number. It takes all unless it is done afterwards. May be
    /// cancelled, and is then called again with the same records.
    fn take(&mut self, records: &[ConsumerRecord]) -> impl Future<Output = usize>;

    /// Whether it takes no more records.
    fn is_done(&self) -> bool;

    /// Learns that the consumer has partitions, after this time without any.
    fn assigned(&mut self, _waited: Duration) {}
}

/// The topics to read.
pub enum Subscription {
    /// The one with this name.
    Topic(String),
    /// All whose names pass this test, including those that are created later.
    Matching(Box<dyn Fn(&str) -> bool + Send + Sync>),
}

/// Why a consumer has stopped reading without an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadOutcome {
    /// The sink is done.
    Done,
    /// No record has arrived in time.
    TimedOut,
}

/// Why a consumer cannot go on.
#[derive(Debug, thiserror::Error)]
pub enum ConsumerError {
    /// A broker has refused, or has sent damaged records.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// A partition has no committed offset, and `auto.offset.reset` is `none`.
    #[error(
        "org.apache.kafka.clients.consumer.NoOffsetForPartitionException: Undefined offset with no reset policy for partitions: [{}-{}]",
        .0.0,
        .0.1
    )]
    NoOffset(PartitionName),
}

/// A consumer with its connections.
pub struct Consumer {
    cluster: Cluster,
    fetcher: Fetcher,
    membership: Option<Membership>,
    subscription: Subscription,
    /// The only partition to read, and where to begin.
    only: Option<(i32, Start)>,
    /// Since when the consumer has no partitions.
    unassigned: Option<Instant>,
    /// `None` if no offsets are committed.
    commit_interval: Option<Duration>,
    refresh_interval: Duration,
    creates_topics: bool,
    excludes_internal_topics: bool,
    /// Records of one partition that were fetched, and that the sink has not taken yet.
    offered: Vec<ConsumerRecord>,
    /// The positions of the last successful commit.
    committed: BTreeMap<PartitionName, Position>,
}

impl Consumer {
    /// The usual time for the last commit before partitions are given up. Java's consumer has the same.
    pub const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);

    /// Prepares to read. Without a group, it reads all partitions, or `only` one from a given start. `report` receives warnings.
    ///
    /// # Errors
    /// If a property is invalid or not supported.
    pub fn new(
        properties: &Properties,
        client_id: &str,
        subscription: Subscription,
        group: Option<&str>,
        only: Option<(i32, Start)>,
        report: fn(&str),
    ) -> Result<Self, PropertyError> {
        let commits = properties.flag("enable.auto.commit", true)? && group.is_some();
        let cluster = Cluster::new(properties, client_id, report)?;
        cluster.warn_of_ignored(properties, &IGNORED);
        Ok(Self {
            cluster,
            refresh_interval: properties.milliseconds("metadata.max.age.ms", 300_000)?.clamp(ASK_AGAIN, REFRESH),
            creates_topics: properties.flag("allow.auto.create.topics", true)?,
            excludes_internal_topics: properties.flag("exclude.internal.topics", true)?,
            offered: Vec::new(),
            committed: BTreeMap::new(),
            fetcher: Fetcher::new(properties)?,
            membership: group.map(|group| Membership::new(group, properties, report)).transpose()?,
            subscription,
            only,
            unassigned: Some(Instant::now()),
            commit_interval: commits.then(|| properties.milliseconds("auto.commit.interval.ms", 5000)).transpose()?,
        })
    }

    /// Lets the sink finish the records that it was taking when [`read`](Self::read) was cancelled.
    pub async fn finish_delivery(&mut self, sink: &mut impl Sink) {
        if !self.offered.is_empty() {
            let taken = sink.take(&self.offered).await;
            self.offered.drain(..taken);
        }
    }

    /// Commits what the sink has taken, and leaves the group. Waits `patience` for each of the two.
    pub async fn close(mut self, patience: Duration) {
        self.membership.iter_mut().for_each(Membership::disconnect);
        if self.positions() != self.committed && timeout(patience + ASK_AGAIN, self.commit(patience)).await.is_err() {
            self.cluster.warn("Offset commit failed: the coordinator did not answer in time");
        }
        if let Some(membership) = &mut self.membership {
            // The session ends by itself otherwise.
            let _ = timeout(patience, membership.leave(&mut self.cluster)).await;
        }
    }

    /// Reads until the sink is done, or no record arrives within `patience`. May be cancelled.
    ///
    /// # Errors
    /// If a topic or the group cannot be used, and that will not pass.
    pub async fn read(
        &mut self,
        sink: &mut impl Sink,
        patience: Option<Duration>,
    ) -> Result<ReadOutcome, ConsumerError> {
        let patience = patience.map_or(FAR, |patience| patience.min(FAR));
        let started = async {
            let topics = self.wait_for_topics().await?;
            self.assign(&topics).await?;
            Ok::<_, ConsumerError>(topics)
        };
        let Ok(started) = timeout(patience, started).await else { return Ok(ReadOutcome::TimedOut) };
        let mut topics = started?;
        let mut last_record = Instant::now();
        let (mut heartbeat, mut commit, mut refresh) = (Instant::now(), Instant::now(), Instant::now());
        let mut must_assign = false;
        while !sink.is_done() {
            // A partition is given up only when it is known how much of it the sink has taken.
            if self.offered.is_empty() && std::mem::take(&mut must_assign) {
                let Ok(assigned) = timeout_at(last_record + patience, self.assign(&topics)).await else {
                    return Ok(ReadOutcome::TimedOut);
                };
                assigned?;
            }
            if let Some(since) = self.unassigned.take_if(|_| !self.fetcher.positions().is_empty()) {
                sink.assigned(since.elapsed());
            }
            let heartbeat_due = heartbeat + self.membership.as_ref().map_or(FAR, Membership::heartbeat_interval);
            let is_offering = !self.offered.is_empty();
            tokio::select! {
                biased;
                () = sleep_until(heartbeat_due) => {
                    if let Some(membership) = &mut self.membership {
                        must_assign |= membership.heartbeat(&mut self.cluster).await?;
                    }
                    heartbeat = Instant::now();
                }
                () = sleep_until(commit + self.commit_interval.unwrap_or(FAR)) => {
                    self.commit(Duration::ZERO).await;
                    commit = Instant::now();
                }
                () = sleep_until(refresh + self.refresh_interval) => {
                    // A topic that is missing for a while keeps its positions.
                    let mut found = topics.clone();
                    found.extend(self.topics(Duration::ZERO).await?.0);
                    must_assign |= found != topics;
                    (topics, refresh) = (found, Instant::now());
                }
                taken = sink.take(&self.offered), if is_offering => {
                    self.offered.drain(..taken);
                    last_record = Instant::now();
                }
                received = self.fetcher.next(&mut self.cluster), if !is_offering => self.offered = received?,
                () = sleep_until(last_record + patience), if !is_offering => return Ok(ReadOutcome::TimedOut),
            }
        }
        Ok(ReadOutcome::Done)
    }

    /// The position in each partition after the records that the sink has taken.
    fn positions(&self) -> BTreeMap<PartitionName, Position> {
        let mut positions = self.fetcher.positions().clone();
        if let Some(next) = self.offered.first() {
            positions.insert(next.partition.clone(), Position { offset: next.offset, leader_epoch: next.leader_epoch });
        }
        positions
    }

    async fn commit(&mut self, patience: Duration) {
        let positions = self.positions();
        let (Some(membership), Some(_)) = (&mut self.membership, self.commit_interval) else { return };
        match membership.commit(&mut self.cluster, &positions, patience).await {
            Ok(()) => self.committed = positions,
            Err(error) if positions != self.committed => self.cluster.warn(&format!("Offset commit failed: {error}")),
            Err(_) => {}
        }
    }

    /// Waits until there is a topic to read, however long that takes.
    async fn wait_for_topics(&mut self) -> Result<Topics, ConsumerError> {
        let mut is_reported = false;
        loop {
            let (topics, missing) = self.topics(REFRESH).await?;
            if !topics.is_empty() {
                return Ok(topics);
            }
            if let Some(missing) = missing.filter(|_| !is_reported) {
                self.cluster.warn(&missing);
                is_reported = true;
            }
            sleep(ASK_AGAIN).await;
        }
    }

    /// The topics to read that brokers name within `patience`, and a text about one that is not there yet.
    async fn topics(&mut self, patience: Duration) -> Result<(Topics, Option<String>), ConsumerError> {
        let named = match &self.subscription {
            Subscription::Topic(name) => Some(MetadataRequestTopic { name: Some(name.clone()), ..Default::default() }),
            Subscription::Matching(_) => None,
        };
        let request = MetadataRequest {
            // Like the Java client: brokers create the topic if they are configured to.
            allow_auto_topic_creation: named.is_some() && self.creates_topics,
            topics: named.map(|topic| vec![topic]),
            ..Default::default()
        };
        self.cluster.begin_within("metadata", patience);
        let (mut topics, mut missing) = (Topics::new(), None);
        let found = match self.cluster.call(Route::Any, &request).await {
            Err(error) if error.is_temporary() => Vec::new(),
            other => other?.topics,
        };
        for topic in found {
            let name = topic.name.unwrap_or_default();
            if let Subscription::Matching(filter) = &self.subscription
                && (topic.is_internal && self.excludes_internal_topics || !filter(&name))
            {
                continue;
            }
            match ClientError::check_topic(topic.error_code, &name) {
                Ok(()) => drop(topics.insert(name, topic.partitions.len())),
                Err(error) if error.is_transient() => missing = Some(format!("waiting for topic {name}: {error}")),
                Err(error) => return Err(error.into()),
            }
        }
        Ok((topics, missing))
    }

    /// Finds out which partitions to read and where to begin. Waits for a coordinator however long that takes.
    async fn assign(&mut self, topics: &Topics) -> Result<(), ConsumerError> {
        let starts = loop {
            match self.starts(topics).await {
                Err(ConsumerError::Client(error)) if error.is_temporary() => {
                    self.cluster.warn(&format!("waiting for the group: {error}"))
                }
                other => break other?,
            }
        };
        Ok(self.fetcher.assign(&mut self.cluster, starts).await?)
    }

    async fn starts(&mut self, topics: &Topics) -> Result<BTreeMap<PartitionName, Start>, ConsumerError> {
        let policy = self.fetcher.reset();
        let reset = |partition: &PartitionName| policy.ok_or_else(|| ConsumerError::NoOffset(partition.clone()));
        // While the group rebalances, members may still commit.
        self.commit(Self::CLOSE_TIMEOUT).await;
        let mut starts = self.fetcher.assignment();
        if let Some(membership) = &mut self.membership {
            if !membership.keeps_partitions() {
                self.unassigned.get_or_insert_with(Instant::now);
            }
            let names: Vec<String> = topics.keys().cloned().collect();
            let (assigned, keeps_positions) = membership.join(&mut self.cluster, &names).await?;
            starts.retain(|partition, _| keeps_positions && assigned.contains(partition));
            // The tool may end before the offsets are known, and must not commit the partitions of other members then.
            self.fetcher.assign(&mut self.cluster, starts.clone()).await?;
            let committed = membership.committed(&mut self.cluster, &assigned).await?;
            for partition in assigned {
                if let Entry::Vacant(entry) = starts.entry(partition) {
                    let start =
                        committed.get(entry.key()).map_or_else(|| reset(entry.key()), |it| Ok(Start::At(*it)))?;
                    entry.insert(start);
                }
            }
        } else if let (Some((index, start)), Some(topic)) = (self.only, topics.keys().next()) {
            starts.entry((topic.clone(), index)).or_insert(start);
        } else {
            // Partitions that are already being read go on where they are. New ones are read from their start.
            let is_first = starts.is_empty();
            for (topic, count) in topics {
                for partition in (0..).take(*count).map(|index| (topic.clone(), index)) {
                    let start = if is_first { reset(&partition)? } else { Start::Earliest };
                    starts.entry(partition).or_insert(start);
                }
            }
        }
        Ok(starts)
    }
}
