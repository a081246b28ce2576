//! Reads topics for a tool, alone or as a member of a group, and commits the offsets of the records that the tool has taken.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::process::ExitCode;
use std::time::Duration;

use dohle_client::{
    ClientError, Cluster, Fetcher, Membership, PartitionName, Position, Properties, Received, Route, Start,
};
use dohle_protocol::messages::MetadataRequest;
use dohle_protocol::messages::metadata_request::MetadataRequestTopic;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use crate::options::Options;
use crate::signals::{GRACE, interrupted, within_grace};
use crate::tool::{Ended, Failure, warn};
use crate::topics::TopicFilter;

/// The longest interval in which topics are looked up again, to find new partitions.
const REFRESH: Duration = Duration::from_secs(30);
/// The longest time for the last commit before partitions are given up. Java's consumer has the same.
const CLOSE_MAX: Duration = Duration::from_secs(30);
/// The pause before a topic that does not exist is looked up again.
const ASK_AGAIN: Duration = Duration::from_millis(500);
/// Stands for a time that never ends.
const FAR: Duration = Duration::from_secs(365 * 24 * 3600);
/// Properties of the Java consumer whose effect is missing.
const IGNORED: [&str; 3] = ["client.rack", "interceptor.classes", "metric.reporters"];

/// Topics with their numbers of partitions.
type Topics = BTreeMap<String, usize>;

/// The receiver of the records.
pub(crate) trait Sink {
    /// Takes records of one partition from the front. Returns their number, and an exit status if the tool must end. It
    /// takes all unless it is done or the tool must end. May be cancelled, and is then called again with the same records.
    async fn take(&mut self, records: &[Received]) -> (usize, Option<ExitCode>);

    /// Whether it has enough records.
    fn is_done(&self) -> bool;

    /// The result of the tool if no record arrives in time.
    fn time_out(&mut self) -> Ended;

    /// Learns that the consumer has partitions, after this time without any.
    fn assigned(&mut self, _waited: Duration) {}
}

/// The topics to read.
pub(crate) enum Subscription {
    Topic(String),
    Matching(TopicFilter),
}

impl Subscription {
    /// Reads `--include`, or else `--topic`.
    pub(crate) fn of(options: &Options) -> Result<Self, Failure> {
        Ok(match options.value("include")? {
            Some(text) => Self::Matching(TopicFilter::new(text)?),
            None => Self::Topic(options.text("topic")?.to_owned()),
        })
    }
}

/// A consumer with its connections.
pub(crate) struct Consumer {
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
    offered: Vec<Received>,
    /// The positions of the last successful commit.
    committed: BTreeMap<PartitionName, Position>,
}

impl Consumer {
    /// Prepares to read. Without a group, it reads all partitions, or `only` one from a given start.
    pub(crate) fn new(
        properties: &Properties,
        client_id: &str,
        subscription: Subscription,
        group: Option<&str>,
        only: Option<(i32, Start)>,
    ) -> Result<Self, Failure> {
        let commits = properties.flag("enable.auto.commit", true)? && group.is_some();
        let cluster = Cluster::new(properties, client_id, warn)?;
        cluster.warn_of_ignored(properties, &IGNORED);
        Ok(Self {
            cluster,
            refresh_interval: properties.milliseconds("metadata.max.age.ms", 300_000)?.clamp(ASK_AGAIN, REFRESH),
            creates_topics: properties.flag("allow.auto.create.topics", true)?,
            excludes_internal_topics: properties.flag("exclude.internal.topics", true)?,
            offered: Vec::new(),
            committed: BTreeMap::new(),
            fetcher: Fetcher::new(properties)?,
            membership: group.map(|group| Membership::new(group, properties, warn)).transpose()?,
            subscription,
            only,
            unassigned: Some(Instant::now()),
            commit_interval: commits.then(|| properties.milliseconds("auto.commit.interval.ms", 5000)).transpose()?,
        })
    }

    /// Reads until the sink is done, no record arrives within `patience`, or a signal ends the tool.
    pub(crate) async fn run(mut self, sink: &mut impl Sink, patience: Option<Duration>) -> Ended {
        let ended = tokio::select! {
            biased;
            status = interrupted() => Err(status),
            ended = self.read(sink, patience.map_or(FAR, |patience| patience.min(FAR))) => Ok(ended),
        };
        if ended.is_err()
            && !self.offered.is_empty()
            && let Some((taken, _)) = within_grace(sink.take(&self.offered)).await
        {
            self.offered.drain(..taken);
        }
        let is_closed = tokio::select! {
            () = self.close(if ended.is_err() { GRACE } else { CLOSE_MAX }) => true,
            _ = interrupted() => false,
        };
        if !is_closed {
            warn("The consumer has not left its group, whose next member may read the last records again");
        }
        ended.unwrap_or_else(Ok)
    }

    /// Commits what the sink has taken, and leaves the group.
    async fn close(&mut self, patience: Duration) {
        self.membership.iter_mut().for_each(Membership::disconnect);
        if self.positions() != self.committed && timeout(patience + ASK_AGAIN, self.commit(patience)).await.is_err() {
            warn("Offset commit failed: the coordinator did not answer in time");
        }
        if let Some(membership) = &mut self.membership {
            // The session ends by itself otherwise.
            let _ = timeout(patience, membership.leave(&mut self.cluster)).await;
        }
    }

    async fn read(&mut self, sink: &mut impl Sink, patience: Duration) -> Ended {
        let started = async {
            let topics = self.wait_for_topics().await?;
            self.assign(&topics).await?;
            Ok::<_, Failure>(topics)
        };
        let Ok(started) = timeout(patience, started).await else { return sink.time_out() };
        let mut topics = started?;
        let mut last_record = Instant::now();
        let (mut heartbeat, mut commit, mut refresh) = (Instant::now(), Instant::now(), Instant::now());
        let mut must_assign = false;
        while !sink.is_done() {
            // A partition is given up only when it is known how much of it the sink has taken.
            if self.offered.is_empty() && std::mem::take(&mut must_assign) {
                let Ok(assigned) = timeout_at(last_record + patience, self.assign(&topics)).await else {
                    return sink.time_out();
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
                (taken, status) = sink.take(&self.offered), if is_offering => {
                    self.offered.drain(..taken);
                    if let Some(status) = status {
                        return Ok(status);
                    }
                    last_record = Instant::now();
                }
                received = self.fetcher.next(&mut self.cluster), if !is_offering => self.offered = received?,
                () = sleep_until(last_record + patience), if !is_offering => return sink.time_out(),
            }
        }
        Ok(ExitCode::SUCCESS)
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
            Err(error) if positions != self.committed => warn(&format!("Offset commit failed: {error}")),
            Err(_) => {}
        }
    }

    /// Waits until there is a topic to read, however long that takes.
    async fn wait_for_topics(&mut self) -> Result<Topics, Failure> {
        let mut is_reported = false;
        loop {
            let (topics, missing) = self.topics(REFRESH).await?;
            if !topics.is_empty() {
                return Ok(topics);
            }
            if let Some(missing) = missing.filter(|_| !is_reported) {
                warn(&missing);
                is_reported = true;
            }
            sleep(ASK_AGAIN).await;
        }
    }

    /// The topics to read that brokers name within `patience`, and a text about one that is not there yet.
    async fn topics(&mut self, patience: Duration) -> Result<(Topics, Option<String>), Failure> {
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
                && (topic.is_internal && self.excludes_internal_topics || !filter.matches(&name))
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
    async fn assign(&mut self, topics: &Topics) -> Result<(), Failure> {
        let starts = loop {
            match self.starts(topics).await {
                Err(Failure::Client(error)) if error.is_temporary() => warn(&format!("waiting for the group: {error}")),
                other => break other?,
            }
        };
        Ok(self.fetcher.assign(&mut self.cluster, starts).await?)
    }

    async fn starts(&mut self, topics: &Topics) -> Result<BTreeMap<PartitionName, Start>, Failure> {
        let policy = self.fetcher.reset();
        let reset = |(topic, index): &PartitionName| {
            policy.ok_or_else(|| {
                Failure::text(format!(
                    "org.apache.kafka.clients.consumer.NoOffsetForPartitionException: Undefined offset with no reset policy for \
                     partitions: [{topic}-{index}]"
                ))
            })
        };
        // While the group rebalances, members may still commit.
        self.commit(CLOSE_MAX).await;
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
