//! Reads topics, alone or as a member of a group, and commits the offsets of the records that its caller has taken.
//!
//! The consumer does one thing at a time for its group, and `feed` delivers records meanwhile. So a slow coordinator
//! delays no record, and a sink that blocks delays no heartbeat.

mod feed;
mod subscription;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep_until, timeout};

use crate::catalog::{ClientKind, warning_without_group};
use crate::cluster::Cluster;
use crate::errors::ClientError;
use crate::fetcher::{ConsumerRecord, Fetcher, PartitionName, Position, Start};
use crate::membership::Membership;
use crate::properties::{Properties, PropertyError};
use feed::{End, Feed};
pub use subscription::Subscription;
use subscription::{TopicLookup, Topics, have_changed};

/// Stands for a time that never ends.
const FAR: Duration = Duration::from_secs(365 * 24 * 3600);
/// The time that a request to the coordinator gets when reading ends, or the time of its operation is over.
const LAST_ANSWER: Duration = Duration::from_millis(500);
/// The shortest interval between commits. A commit that is always due would keep the consumer from fetching while it
/// has no position to commit.
const COMMIT_INTERVAL_MIN: Duration = Duration::from_millis(10);

/// The receiver of the records.
pub trait Sink {
    /// Takes records of one partition from the front, and returns their number. It takes all unless it is done
    /// afterwards. May be cancelled, and is then called again with the same records.
    fn take(&mut self, records: &[ConsumerRecord]) -> impl Future<Output = usize>;

    /// Whether the sink takes no more records.
    fn is_done(&self) -> bool;

    /// Learns that the consumer has partitions, after this time without any.
    fn assigned(&mut self, _waited: Duration) {}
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
    /// An unclean election has removed records that were read, and `auto.offset.reset` is `none`.
    #[error(
        "org.apache.kafka.clients.consumer.LogTruncationException: Detected truncated partitions: {}-{} was read up to offset {offset}, \
         and diverges at offset {end_offset}",
        .partition.0,
        .partition.1
    )]
    LogTruncation {
        /// The partition.
        partition: PartitionName,
        /// The consumer's position.
        offset: i64,
        /// The first offset whose record is lost.
        end_offset: i64,
    },
}

/// The next step towards the partitions that the consumer should read.
enum Rebalance {
    /// The topics have changed, or the group asks its members to join.
    Join,
    /// The group has assigned these partitions.
    Apply(BTreeSet<PartitionName>),
}

/// The result of a lookup of the topics.
struct TopicUpdate {
    /// The topics of the subscription.
    topics: Topics,
    /// Whether the consumer has assigned other partitions than there are now, as the leader of its group.
    is_assignment_outdated: bool,
}

/// A consumer with its connections.
pub struct Consumer {
    cluster: Cluster,
    feed: Feed,
    lookup: Arc<TopicLookup>,
    /// The topics that were found. One that is missing for a while stays, and so keeps its positions.
    topics: Topics,
    membership: Option<Membership>,
    rebalance: Option<Rebalance>,
    /// The only partition to read, and where to begin.
    only: Option<(i32, Start)>,
    /// Since when the consumer has no partitions.
    unassigned: Option<Instant>,
    /// The time between two commits. `None` if no offsets are committed.
    commit_interval: Option<Duration>,
    /// The positions of the last successful commit, or the committed offsets at which the consumer began.
    committed: BTreeMap<PartitionName, Position>,
}

impl Consumer {
    /// The usual time for the last commit when the consumer is closed. Java's consumer has the same.
    pub const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);

    /// Prepares to read. Without a group, it reads all partitions, or `only` one from a given start. `report` receives
    /// warnings.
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
        let cluster = Cluster::of_kind(ClientKind::Consumer, properties, client_id, report)?;

        if group.is_none()
            && let Some(text) = warning_without_group(properties)
        {
            report(&text);
        }

        let commits = properties.flag("enable.auto.commit", true)? && group.is_some();
        let records_max = properties
            .number_from("max.poll.records", 1, 500)?
            .unsigned_abs() as usize;
        let commit_interval = commits
            .then(|| properties.milliseconds("auto.commit.interval.ms", 5000))
            .transpose()?;

        Ok(Self {
            feed: Feed::new(Fetcher::new(cluster.clone(), properties)?, records_max),
            lookup: Arc::new(TopicLookup::new(subscription, properties)?),
            topics: Topics::new(),
            membership: group
                .map(|group| Membership::new(cluster.clone(), group, properties))
                .transpose()?,
            rebalance: Some(Rebalance::Join),
            only,
            unassigned: Some(Instant::now()),
            commit_interval: commit_interval.map(|interval| interval.max(COMMIT_INTERVAL_MIN)),
            committed: BTreeMap::new(),
            cluster,
        })
    }

    /// Reads until the sink is done, or no record arrives within `patience`. May be cancelled.
    ///
    /// # Errors
    /// If a topic or the group cannot be used, and the error is permanent.
    pub async fn read(
        &mut self,
        sink: &mut impl Sink,
        patience: Option<Duration>,
    ) -> Result<ReadOutcome, ConsumerError> {
        if sink.is_done() {
            return Ok(ReadOutcome::Done);
        }

        let Err(end) = self
            .run(sink, patience.map_or(FAR, |patience| patience.min(FAR)))
            .await;
        end
    }

    /// Lets the sink finish the records that it was taking when [`read`](Self::read) was cancelled.
    pub async fn finish_delivery(&mut self, sink: &mut impl Sink) {
        self.feed.finish(sink).await;
    }

    /// Commits what the sink has taken, and leaves the group. Waits `patience` for each of the two.
    pub async fn close(mut self, patience: Duration) {
        let Some(membership) = &mut self.membership else {
            return;
        };

        let positions = self.feed.positions();
        if self.commit_interval.is_some() && positions != self.committed {
            let late = |_| {
                Err(ClientError::TimedOut(
                    "the coordinator did not answer in time".to_owned(),
                ))
            };

            let committed = timeout(
                patience + LAST_ANSWER,
                membership.commit(&positions, patience),
            )
            .await;

            if let Err(error) = committed.unwrap_or_else(late) {
                self.cluster.warn(&format!("Offset commit failed: {error}"));
            }
        }

        // The session ends by itself otherwise.
        let _ = timeout(patience, membership.leave()).await;
    }

    async fn run(&mut self, sink: &mut impl Sink, patience: Duration) -> Result<Infallible, End> {
        self.feed.wait_at_most(patience);

        if self.topics.is_empty() {
            self.topics = self
                .feed
                .during(sink, self.lookup.wait_for_topics(&self.cluster))
                .await?
                .map_err(failure)?;
        }

        let mut commit = Instant::now();
        let mut refresh_due = Instant::now() + self.lookup.interval;
        let mut refresh = self.refresh_at(refresh_due);
        let mut is_first = true;
        loop {
            match &self.membership {
                Some(membership) if membership.is_expelled() => {
                    self.rebalance = Some(Rebalance::Join)
                }
                // An assignment that waits is applied first.
                Some(membership) if membership.must_join() && self.rebalance.is_none() => {
                    self.rebalance = Some(Rebalance::Join);
                }
                _ => {}
            }

            self.feed.is_paused = self.rebalance.is_some();

            let busy_since = self.feed.busy_since();
            if busy_since.is_none() && self.rebalance.is_some() {
                self.advance_rebalance(sink).await?;
                refresh = self.refresh_at(refresh_due);

                // The time for the first join does not count as a wait for records.
                if self.rebalance.is_none() && std::mem::take(&mut is_first) {
                    self.feed.wait_at_most(patience);
                }

                continue;
            }

            let member = self
                .membership
                .as_ref()
                .filter(|membership| !membership.is_expelled());
            let now = Instant::now();
            let heartbeat_due = member.map_or(now + FAR, Membership::heartbeat_due);
            let poll_due =
                busy_since.unwrap_or(now) + member.map_or(FAR, Membership::poll_interval_max);
            let commit_due = commit + member.and(self.commit_interval).unwrap_or(FAR);

            if busy_since.is_some() && poll_due <= now {
                self.leave_for_slow_sink(sink).await?;
            } else if heartbeat_due <= now {
                self.heartbeat(sink).await?;
            } else if commit_due <= now {
                self.commit(sink, Duration::ZERO).await?;
                commit = Instant::now();
            } else {
                tokio::select! {
                    biased;
                    () = sleep_until(heartbeat_due.min(poll_due).min(commit_due)) => {}
                    found = &mut refresh => {
                        self.update_topics(found.map_err(failure)?);
                        refresh_due = Instant::now() + self.lookup.interval;
                        refresh = self.refresh_at(refresh_due);
                    }
                    stepped = self.feed.step(sink) => stepped?,
                }
            }
        }
    }

    async fn heartbeat(&mut self, sink: &mut impl Sink) -> Result<(), End> {
        let Some(membership) = &mut self.membership else {
            return Ok(());
        };
        let (beaten, end) = to_its_end(&mut self.feed, sink, membership.heartbeat()).await?;
        beaten.map_err(failure)?;
        end.map_or(Ok(()), Err)
    }

    /// Commits what the sink has taken, if the consumer commits at all. A failure is a warning.
    async fn commit(&mut self, sink: &mut impl Sink, patience: Duration) -> Result<(), End> {
        let (Some(membership), Some(_)) = (&mut self.membership, self.commit_interval) else {
            return Ok(());
        };

        let positions = self.feed.positions();
        let (committed, end) = to_its_end(
            &mut self.feed,
            sink,
            membership.commit(&positions, patience),
        )
        .await?;

        match committed {
            Ok(()) => self.committed = positions,
            Err(error) if positions != self.committed => {
                self.cluster.warn(&format!("Offset commit failed: {error}"))
            }
            Err(_) => {}
        }

        end.map_or(Ok(()), Err)
    }

    /// Looks up the topics at a time, beside all other work: a broker that does not answer must not cost the member its
    /// session.
    fn refresh_at(&self, due: Instant) -> BoxFuture<'static, Result<TopicUpdate, ClientError>> {
        let lookup = Arc::clone(&self.lookup);
        let operation = self.cluster.single_attempt("metadata");
        let group_topics = self
            .membership
            .as_ref()
            .map(Membership::group_topics)
            .cloned()
            .unwrap_or_default();

        Box::pin(async move {
            sleep_until(due).await;

            let (topics, _) = lookup.topics(operation.clone()).await?;
            Ok(TopicUpdate {
                topics,
                is_assignment_outdated: have_changed(&operation, &group_topics).await?,
            })
        })
    }

    fn update_topics(&mut self, update: TopicUpdate) {
        let mut topics = self.topics.clone();
        topics.extend(update.topics);
        if (topics != self.topics || update.is_assignment_outdated) && self.rebalance.is_none() {
            self.topics = topics;
            self.rebalance = Some(Rebalance::Join);
        }
    }

    /// Commits before partitions pass to other members. As in Java, that may take as long as the group waits for this
    /// one.
    async fn commit_for_rebalance(&mut self, sink: &mut impl Sink) -> Result<(), End> {
        let patience = self
            .membership
            .as_ref()
            .map_or(Duration::ZERO, Membership::poll_interval_max);
        self.commit(sink, patience).await
    }

    /// Lets other members have the partitions, because the sink has blocked for `max.poll.interval.ms`.
    async fn leave_for_slow_sink(&mut self, sink: &mut impl Sink) -> Result<(), End> {
        self.commit(sink, Duration::ZERO).await?;

        let Some(membership) = &mut self.membership else {
            return Ok(());
        };

        self.cluster.warn(
            "consumer poll timeout has expired: the output has blocked for longer than max.poll.interval.ms. The consumer leaves its \
             group, and joins again when the output goes on",
        );
        self.feed.is_paused = true;

        to_its_end(&mut self.feed, sink, membership.leave())
            .await?
            .1
            .map_or(Ok(()), Err)
    }

    /// Takes the next step of a rebalance. The sink is not busy.
    async fn advance_rebalance(&mut self, sink: &mut impl Sink) -> Result<(), End> {
        match &self.rebalance {
            Some(Rebalance::Apply(assigned)) => self.apply(sink, assigned.clone()).await?,
            _ if self.membership.is_some() => self.join(sink).await?,
            _ => self.assign_without_group().map_err(Err)?,
        }

        if self.rebalance.is_none()
            && !self.feed.assignment().is_empty()
            && let Some(since) = self.unassigned.take()
        {
            sink.assigned(since.elapsed());
        }

        Ok(())
    }

    /// Asks the group for an assignment.
    async fn join(&mut self, sink: &mut impl Sink) -> Result<(), End> {
        // While the group rebalances, members may still commit.
        if self.feed.positions() != self.committed
            && self
                .membership
                .as_ref()
                .is_some_and(|it| !it.has_lost_partitions())
        {
            self.commit_for_rebalance(sink).await?;
        }

        let Some(membership) = &mut self.membership else {
            return Ok(());
        };

        if !membership.keeps_partitions() {
            self.unassigned.get_or_insert_with(Instant::now);
        }

        self.feed.is_paused = !membership.reads_while_joining();

        let names: Vec<String> = self.topics.keys().cloned().collect();
        let joined = self.feed.during(sink, membership.join(&names)).await?;
        if let Some(assigned) = unless_temporary(&self.cluster, joined)?.flatten() {
            self.rebalance = Some(Rebalance::Apply(assigned));
        }

        Ok(())
    }

    /// Gives up the partitions that are no longer assigned, and finds out where to begin in the new ones.
    async fn apply(
        &mut self,
        sink: &mut impl Sink,
        assigned: BTreeSet<PartitionName>,
    ) -> Result<(), End> {
        let must_revoke = self
            .membership
            .as_ref()
            .is_some_and(|membership| membership.must_revoke(&assigned));
        if must_revoke {
            // The partitions have no reader until this member joins again.
            self.commit_for_rebalance(sink).await?;
        }

        let Some(membership) = &mut self.membership else {
            return Ok(());
        };

        let mut starts = self.feed.assignment();
        starts.retain(|partition, _| assigned.contains(partition));
        self.committed
            .retain(|partition, _| assigned.contains(partition));

        // Reading may end before the offsets are known, and the partitions of other members must not be committed then.
        self.feed.assign(starts.clone());

        let is_kept = |partition: &PartitionName| {
            membership.keeps_partitions() && starts.contains_key(partition)
        };
        let open: BTreeSet<PartitionName> = assigned
            .iter()
            .filter(|partition| !is_kept(partition))
            .cloned()
            .collect();
        let found = self.feed.during(sink, membership.committed(&open)).await?;
        let Some(found) = unless_temporary(&self.cluster, found)? else {
            return Ok(());
        };

        let Some(mut found) = found else {
            // Positions from before a loss of the partitions do not count until they are compared with the committed
            // ones.
            if !membership.has_lost_partitions() {
                membership.own(assigned);
            }

            self.rebalance = Some(Rebalance::Join);
            return Ok(());
        };

        for partition in open {
            let committed = found.remove(&partition);
            // If no other member has committed meanwhile, the consumer's own position is the latest.
            let is_unchanged = self.commit_interval.is_some()
                && committed.map(|it| it.offset)
                    == self.committed.get(&partition).map(|it| it.offset);
            if !(is_unchanged && starts.contains_key(&partition)) {
                let start = committed.map(Start::At).or(self.feed.reset());
                starts.insert(
                    partition.clone(),
                    start.ok_or_else(|| Err(ConsumerError::NoOffset(partition.clone())))?,
                );
                self.committed
                    .extend(committed.map(|position| (partition, position)));
            }
        }

        membership.own(assigned);
        self.feed.assign(starts);
        self.rebalance = must_revoke.then_some(Rebalance::Join);
        Ok(())
    }

    fn assign_without_group(&mut self) -> Result<(), ConsumerError> {
        let mut starts = self.feed.assignment();

        if let (Some((index, start)), Some(topic)) = (self.only, self.topics.keys().next()) {
            starts.entry((topic.clone(), index)).or_insert(start);
        } else {
            // Partitions that are already being read go on where they are. New ones are read from their start.
            let start = if starts.is_empty() {
                self.feed.reset()
            } else {
                Some(Start::Earliest)
            };

            for (topic, count) in &self.topics {
                for partition in (0..).take(*count).map(|index| (topic.clone(), index)) {
                    let start = start.ok_or_else(|| ConsumerError::NoOffset(partition.clone()))?;
                    starts.entry(partition).or_insert(start);
                }
            }
        }

        self.feed.assign(starts);
        self.rebalance = None;
        Ok(())
    }
}

fn failure(error: ClientError) -> End {
    Err(error.into())
}

/// Turns an error that a later attempt may not have into a warning, because a consumer waits for its group however long
/// that takes.
fn unless_temporary<T>(
    cluster: &Cluster,
    result: Result<T, ClientError>,
) -> Result<Option<T>, End> {
    match result {
        Err(error) if error.is_temporary() => {
            cluster.warn(&format!("waiting for the group: {error}"));
            Ok(None)
        }
        other => other.map(Some).map_err(failure),
    }
}

/// Like [`Feed::during`], but a request that is under way when reading ends gets a moment to finish, because its
/// response may carry the member epoch that the last commit needs. Returns its result, and why reading has ended if it
/// has.
async fn to_its_end<T>(
    feed: &mut Feed,
    sink: &mut impl Sink,
    request: impl Future<Output = T>,
) -> Result<(T, Option<End>), End> {
    let mut request = std::pin::pin!(request);
    match feed.during(sink, &mut request).await {
        Ok(result) => Ok((result, None)),
        Err(end) => match timeout(LAST_ANSWER, request).await {
            Ok(result) => Ok((result, Some(end))),
            Err(_) => Err(end),
        },
    }
}
