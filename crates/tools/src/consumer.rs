//! Reads topics for a tool, alone or as a member of a group, and commits the offsets of the records that the tool has taken.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use dohle_client::{
    ClientError, Cluster, Fetcher, Membership, PartitionName, Position, Properties, Received, Route, Start,
};
use dohle_protocol::messages::MetadataRequest;
use dohle_protocol::messages::metadata_request::MetadataRequestTopic;
use tokio::time::{Instant, sleep, sleep_until};

use crate::options::Options;
use crate::tool::{Ended, Failure, interrupted, warn};
use crate::topics::{self, TopicFilter};

/// The interval in which topics are looked up again, to find new partitions.
const REFRESH: Duration = Duration::from_secs(30);
/// The longest time for leaving a group. Java's consumer has the same.
const CLOSE_MAX: Duration = Duration::from_secs(30);
/// The pause before a topic that does not exist is looked up again.
const ASK_AGAIN: Duration = Duration::from_millis(500);

/// The receiver of the records.
pub(crate) trait Sink {
    /// Takes records of one partition from the front. Returns their number, and an exit status if the tool must end.
    fn take(&mut self, records: &[Received]) -> (usize, Option<ExitCode>);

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
        let commits = group.is_some() && properties.get("enable.auto.commit") != Some("false");
        Ok(Self {
            cluster: Cluster::new(properties, client_id, warn)?,
            fetcher: Fetcher::new(properties)?,
            membership: group.map(|group| Membership::new(group, properties)).transpose()?,
            subscription,
            only,
            unassigned: Some(Instant::now()),
            commit_interval: commits.then(|| properties.milliseconds("auto.commit.interval.ms", 5000)).transpose()?,
        })
    }

    /// Reads until the sink is done, no record arrives within `timeout`, or a signal ends the tool.
    pub(crate) async fn run(mut self, sink: &mut dyn Sink, timeout: Option<Duration>) -> Ended {
        let mut interrupted = std::pin::pin!(interrupted());
        let ended = tokio::select! {
            ended = self.read(sink, timeout) => ended,
            code = &mut interrupted => Ok(code),
        };
        // After that, the session of the member expires, and the next one reads the last records again.
        let _ = tokio::time::timeout(CLOSE_MAX, self.close()).await;
        ended
    }

    /// Commits what was read, and leaves the group.
    async fn close(&mut self) {
        let Some(membership) = &mut self.membership else { return };
        membership.disconnect();
        if self.commit_interval.is_some() {
            let _ = membership.commit(&mut self.cluster, self.fetcher.positions()).await;
        }
        membership.leave(&mut self.cluster).await;
    }

    async fn read(&mut self, sink: &mut dyn Sink, timeout: Option<Duration>) -> Ended {
        let far = Duration::from_secs(365 * 24 * 3600);
        let patience = timeout.unwrap_or(far);
        let started = async {
            let topics = self.topics().await?;
            self.assign(&topics).await?;
            Ok::<_, Failure>(topics)
        };
        let Ok(started) = tokio::time::timeout(patience, started).await else { return sink.time_out() };
        let mut topics = started?;
        let mut last_record = Instant::now();
        let (mut heartbeat, mut commit, mut refresh) = (Instant::now(), Instant::now(), Instant::now());
        while !sink.is_done() {
            if let Some(since) = self.unassigned.take_if(|_| !self.fetcher.positions().is_empty()) {
                sink.assigned(since.elapsed());
            }
            let heartbeat_due = heartbeat + self.membership.as_ref().map_or(far, Membership::heartbeat_interval);
            let commit_due = commit + self.commit_interval.unwrap_or(far);
            tokio::select! {
                biased;
                () = sleep_until(heartbeat_due) => {
                    heartbeat = Instant::now();
                    self.keep_membership(&topics).await?;
                }
                () = sleep_until(commit_due) => {
                    commit = Instant::now();
                    self.commit().await;
                }
                () = sleep_until(refresh + REFRESH) => {
                    refresh = Instant::now();
                    let now = self.topics().await?;
                    if now != topics {
                        topics = now;
                        self.assign(&topics).await?;
                    }
                }
                received = self.fetcher.next(&mut self.cluster) => {
                    if let Some(status) = self.deliver(&received?, sink) {
                        return Ok(status);
                    }
                    last_record = Instant::now();
                }
                () = sleep_until(last_record + patience) => {
                    return sink.time_out();
                }
            }
        }
        Ok(ExitCode::SUCCESS)
    }

    /// Returns an exit status if the tool must end.
    fn deliver(&mut self, received: &[Received], sink: &mut dyn Sink) -> Option<ExitCode> {
        let (taken, status) = sink.take(received);
        if let Some(left) = received.get(taken) {
            self.fetcher.give_back(&left.partition, Position { offset: left.offset, leader_epoch: left.leader_epoch });
        }
        status
    }

    async fn commit(&mut self) {
        let Some(membership) = &mut self.membership else { return };
        if let Err(error) = membership.commit(&mut self.cluster, self.fetcher.positions()).await {
            warn(&format!("Offset commit failed: {error}"));
        }
    }

    async fn keep_membership(&mut self, topics: &BTreeMap<String, usize>) -> Result<(), Failure> {
        let Some(membership) = &mut self.membership else { return Ok(()) };
        if membership.heartbeat(&mut self.cluster).await? {
            self.assign(topics).await?;
        }
        Ok(())
    }

    /// The topics to read, with their numbers of partitions. Waits until there is one.
    async fn topics(&mut self) -> Result<BTreeMap<String, usize>, Failure> {
        let mut is_reported = false;
        loop {
            let names = match &self.subscription {
                Subscription::Topic(name) => vec![name.clone()],
                Subscription::Matching(filter) => topics::names(&mut self.cluster, Some(filter), true).await?,
            };
            let topic = |name: &String| MetadataRequestTopic { name: Some(name.clone()), ..Default::default() };
            let request = MetadataRequest {
                topics: Some(names.iter().map(topic).collect()),
                // Like the Java client: brokers create the topic if they are configured to.
                allow_auto_topic_creation: matches!(self.subscription, Subscription::Topic(_)),
                ..Default::default()
            };
            self.cluster.begin("metadata");
            let metadata = self.cluster.call(Route::Any, &request).await?;
            let mut topics = BTreeMap::new();
            for topic in metadata.topics {
                let name = topic.name.unwrap_or_default();
                match ClientError::check_topic(topic.error_code, &name) {
                    Ok(()) => drop(topics.insert(name, topic.partitions.len())),
                    Err(error) if error.is_transient() => {
                        if !std::mem::replace(&mut is_reported, true) {
                            warn(&format!("waiting for topic {name}: {error}"));
                        }
                    }
                    Err(error) => return Err(error.into()),
                }
            }
            if !topics.is_empty() {
                return Ok(topics);
            }
            sleep(ASK_AGAIN).await;
        }
    }

    /// Finds out which partitions to read and where to begin.
    async fn assign(&mut self, topics: &BTreeMap<String, usize>) -> Result<(), Failure> {
        let reset = |partition: &PartitionName, reset: Option<Start>| {
            reset.ok_or_else(|| {
                Failure::text(format!(
                    "org.apache.kafka.clients.consumer.NoOffsetForPartitionException: Undefined offset with no reset policy for \
                     partitions: [{}-{}]",
                    partition.0, partition.1
                ))
            })
        };
        let mut starts = BTreeMap::new();
        if let Some(membership) = &mut self.membership {
            if self.commit_interval.is_some() {
                // While the group rebalances, members may still commit.
                let _ = membership.commit(&mut self.cluster, self.fetcher.positions()).await;
            }
            let keeps_partitions = membership.keeps_partitions();
            if !keeps_partitions {
                self.unassigned.get_or_insert_with(Instant::now);
            }
            let names: Vec<String> = topics.keys().cloned().collect();
            let assigned = membership.join(&mut self.cluster, &names).await?;
            let committed = membership.committed(&mut self.cluster, &assigned).await?;
            for partition in assigned {
                let kept = self.fetcher.positions().get(&partition).filter(|_| keeps_partitions);
                let start = match kept.or_else(|| committed.get(&partition)) {
                    Some(position) => Start::At(*position),
                    None => reset(&partition, self.fetcher.reset())?,
                };
                starts.insert(partition, start);
            }
        } else if let (Some((index, start)), Some(topic)) = (self.only, topics.keys().next()) {
            let partition = (topic.clone(), index);
            let start = self.fetcher.positions().get(&partition).map_or(start, |position| Start::At(*position));
            starts.insert(partition, start);
        } else {
            // Partitions that are already being read go on where they are. New ones are read from their start.
            let before = self.fetcher.positions().clone();
            for (topic, count) in topics {
                for index in 0..i32::try_from(*count).unwrap_or(i32::MAX) {
                    let partition = (topic.clone(), index);
                    let start = match before.get(&partition) {
                        Some(position) => Start::At(*position),
                        None if before.is_empty() => reset(&partition, self.fetcher.reset())?,
                        None => Start::Earliest,
                    };
                    starts.insert(partition, start);
                }
            }
        }
        Ok(self.fetcher.assign(&mut self.cluster, starts).await?)
    }
}
