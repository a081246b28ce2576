//! Reads records from partitions, with a task for each broker, so that no broker delays another.
//!
//! A partition whose leader is not known waits, and is looked up again for as long as it takes. The others are read
//! meanwhile.

mod batches;
mod settings;
mod task;
mod topic_reader;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use dohle_model::{BrokerId, LeaderEpoch, Uuid};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::MetadataResponse;
use dohle_protocol::messages::metadata_response::MetadataResponsePartition;
use dohle_seams::Backoff;
use futures_util::future::BoxFuture;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

use crate::cluster::Cluster;
use crate::consumer::ConsumerError;
use crate::errors::ClientError;
use crate::properties::{Properties, PropertyError};
pub(crate) use batches::CorruptBatch;
use settings::Settings;
use task::{Event, FetchTask, PartitionEvent, Target, Targets, TaskId};
pub use topic_reader::{
    FetchPosition, FetchedBatch, FetchedPartition, IsolationLevel, TopicReader, TransactionOutcome,
};

/// The number of events that wait to be taken, so that reading goes on while records are being printed.
const EVENTS_AHEAD: usize = 4;

/// A topic and the index of a partition.
pub type PartitionName = (String, i32);

/// The next offset to read in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The offset of the next record.
    pub offset: i64,
    /// The leader epoch of the record before it, if that is known. By it a consumer notices that the log was truncated
    /// (KIP-320).
    pub leader_epoch: Option<LeaderEpoch>,
}

impl From<i64> for Position {
    fn from(offset: i64) -> Self {
        Self {
            offset,
            leader_epoch: None,
        }
    }
}

/// Reads a leader epoch of the protocol, in which -1 stands for none.
pub(crate) fn known_epoch(epoch: i32) -> Option<LeaderEpoch> {
    (epoch >= 0).then_some(LeaderEpoch(epoch))
}

/// Writes a leader epoch for the protocol.
pub(crate) fn epoch_field(epoch: Option<LeaderEpoch>) -> i32 {
    epoch.map_or(-1, |epoch| epoch.0)
}

/// A record as a consumer sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerRecord {
    /// The topic and the partition of the record.
    pub partition: PartitionName,
    /// The record's offset.
    pub offset: i64,
    /// The epoch of the leader that has written the record, unless the batch lacks it.
    pub leader_epoch: Option<LeaderEpoch>,
    /// The record's time in milliseconds since 1970; negative if it has none.
    pub timestamp_ms: i64,
    /// Whether the broker has set the time.
    pub is_log_append_time: bool,
    /// The record's key.
    pub key: Option<Bytes>,
    /// The record's value.
    pub value: Option<Bytes>,
    /// The record's headers.
    pub headers: Vec<(String, Option<Bytes>)>,
}

/// Where to begin in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// With the first record that is there.
    Earliest,
    /// With the next record that is written.
    Latest,
    /// With the first record from this time on, in milliseconds since 1970.
    Since(i64),
    /// At this position.
    At(Position),
}

/// What a fetcher knows of one of its partitions.
#[derive(Debug)]
struct PartitionState {
    /// Once the offset is known, the position after the records that were returned.
    start: Start,
    /// The id of the topic; zero until metadata has named it.
    topic_id: Uuid,
    /// The highest leader epoch that metadata has named. A broker that names a lower one lags.
    leader_epoch: Option<LeaderEpoch>,
    /// The follower that the leader has recommended (KIP-392), and the time at which the leader is asked again.
    read_replica: Option<(BrokerId, Instant)>,
}

impl PartitionState {
    fn new(start: Start) -> Self {
        Self {
            start,
            topic_id: Uuid::ZERO,
            leader_epoch: None,
            read_replica: None,
        }
    }

    /// Notes the metadata of the partition, and returns the broker to read it from.
    fn update(&mut self, metadata: &MetadataResponsePartition, now: Instant) -> Option<BrokerId> {
        let leader_epoch = known_epoch(metadata.leader_epoch);
        if leader_epoch.is_some() && leader_epoch < self.leader_epoch || metadata.leader_id < 0 {
            return None;
        }

        self.leader_epoch = leader_epoch;
        self.read_replica
            .take_if(|(replica, until)| *until <= now || !metadata.isr_nodes.contains(&replica.0));
        Some(
            self.read_replica
                .map_or(BrokerId(metadata.leader_id), |(replica, _)| replica),
        )
    }
}

/// Reads from a set of partitions.
pub struct Fetcher {
    cluster: Cluster,
    settings: Settings,
    partitions: BTreeMap<PartitionName, PartitionState>,
    tasks: BTreeMap<BrokerId, FetchTask>,
    tasks_started: u64,
    sender: mpsc::Sender<(TaskId, Event)>,
    events: mpsc::Receiver<(TaskId, Event)>,
    /// The next request for metadata, with the time at which it is sent. It outlives a cancelled call of `next`.
    lookup: Option<(
        Instant,
        BoxFuture<'static, Result<MetadataResponse, ClientError>>,
    )>,
    last_lookup: Instant,
    backoff: Backoff,
}

impl Fetcher {
    /// Reads the properties of the Java consumer that concern fetching.
    ///
    /// # Errors
    /// If one is invalid.
    pub fn new(cluster: Cluster, properties: &Properties) -> Result<Self, PropertyError> {
        let (sender, events) = mpsc::channel(EVENTS_AHEAD);
        let settings = Settings::of(properties)?;
        Ok(Self {
            cluster,
            backoff: Backoff::new(settings.backoff, settings.backoff_max),
            settings,
            partitions: BTreeMap::new(),
            tasks: BTreeMap::new(),
            tasks_started: 0,
            sender,
            events,
            lookup: None,
            last_lookup: Instant::now(),
        })
    }

    /// Where to begin without a committed offset. `None` if that is an error (`auto.offset.reset=none`).
    #[must_use]
    pub fn reset(&self) -> Option<Start> {
        self.settings.reset.start()
    }

    /// All partitions, each with the place where reading goes on after the records that were returned.
    #[must_use]
    pub fn assignment(&self) -> BTreeMap<PartitionName, Start> {
        self.partitions
            .iter()
            .map(|(partition, state)| (partition.clone(), state.start))
            .collect()
    }

    /// Reads these partitions from now on, and no others.
    pub fn assign(&mut self, partitions: BTreeMap<PartitionName, Start>) {
        let mut former = std::mem::take(&mut self.partitions);
        for (partition, start) in partitions {
            let state = match former.remove(&partition) {
                Some(state) => PartitionState {
                    start,
                    read_replica: None,
                    ..state
                },
                None => PartitionState::new(start),
            };

            self.partitions.insert(partition, state);
        }

        self.tasks.clear();
        self.lookup = None;

        if !self.partitions.is_empty() {
            self.look_up_at(Instant::now());
        }
    }

    /// Waits until every partition has a position, and returns the records that have arrived meanwhile.
    ///
    /// # Errors
    /// The errors of [`next`](Self::next), and if a partition has no position after `default.api.timeout.ms`.
    pub async fn locate_all(&mut self) -> Result<Vec<ConsumerRecord>, ConsumerError> {
        let patience = self.cluster.api_timeout();

        let locating = async {
            let mut records = Vec::new();
            while self
                .partitions
                .values()
                .any(|state| !matches!(state.start, Start::At(_)))
            {
                records.extend(self.step().await?);
            }

            Ok(records)
        };

        let late = |_| {
            ClientError::TimedOut(
                "Not all leaders have named the offsets of their partitions".to_owned(),
            )
        };
        timeout(patience, locating).await.map_err(late)?
    }

    /// Waits for the next records, which are of one partition. Outlasts any outage, and may be cancelled at any time.
    ///
    /// # Errors
    /// If a partition cannot be read, and the error is permanent. A damaged batch is an error once the records before
    /// it were returned.
    pub async fn next(&mut self) -> Result<Vec<ConsumerRecord>, ConsumerError> {
        loop {
            let records = self.step().await?;
            if !records.is_empty() {
                return Ok(records);
            }
        }
    }

    /// Takes the next metadata, or the next event of a task.
    async fn step(&mut self) -> Result<Vec<ConsumerRecord>, ConsumerError> {
        let lookup = async {
            match &mut self.lookup {
                Some((_, lookup)) => lookup.await,
                None => std::future::pending().await,
            }
        };

        tokio::select! {
            biased;
            metadata = lookup => {
                self.lookup = None;
                self.last_lookup = Instant::now();
                match metadata {
                    Err(error) if error.is_temporary() => self.look_up_soon(),
                    metadata => self.start_tasks(metadata?)?,
                }

                Ok(Vec::new())
            }
            Some((id, event)) = self.events.recv() => self.accept(id, event),
        }
    }

    /// Asks for the metadata at this time, unless an earlier request is planned.
    fn look_up_at(&mut self, due: Instant) {
        if self
            .lookup
            .as_ref()
            .is_some_and(|(planned, _)| *planned <= due)
        {
            return;
        }

        let topics: BTreeSet<&String> = self.partitions.keys().map(|(topic, _)| topic).collect();
        let cluster = self.cluster.clone();
        let topics: Vec<String> = topics.into_iter().cloned().collect();
        let lookup = async move {
            // A timer would round up to the next millisecond.
            if due > Instant::now() {
                tokio::time::sleep_until(due).await;
            }

            cluster
                .single_attempt("fetch")
                .metadata(Some(&topics))
                .await
        };

        self.lookup = Some((due, Box::pin(lookup)));
    }

    /// Plans a lookup. The delay before it doubles as long as one follows the other.
    fn look_up_soon(&mut self) {
        let backoff_max = self.settings.backoff_max;
        let now = Instant::now();
        if self
            .lookup
            .as_ref()
            .is_none_or(|(planned, _)| *planned > now + backoff_max)
        {
            let is_repeated = self.last_lookup.elapsed() < backoff_max;
            if !is_repeated {
                self.backoff.reset();
            }

            let delay = self.backoff.next_delay();
            self.look_up_at(now + delay);
        }
    }

    /// Gives each partition that has a leader to the task for its broker.
    fn start_tasks(&mut self, metadata: MetadataResponse) -> Result<(), ClientError> {
        let by_broker = self.targets(metadata)?;
        self.tasks.retain(|broker, task| {
            by_broker
                .get(broker)
                .is_some_and(|targets| task.reads(targets))
        });

        for (broker, targets) in by_broker {
            if !self.tasks.contains_key(&broker)
                && let Some(opening) = self.cluster.opening(broker.0)
            {
                self.tasks_started += 1;

                let id = TaskId {
                    broker,
                    number: self.tasks_started,
                };
                let task = FetchTask::start(
                    id,
                    opening,
                    targets,
                    self.settings.clone(),
                    self.sender.clone(),
                );

                self.tasks.insert(broker, task);
            }
        }

        let is_read = |partition| {
            self.tasks
                .values()
                .any(|task| task.partitions.contains_key(partition))
        };
        let unread: Vec<&PartitionName> = self
            .partitions
            .keys()
            .filter(|partition| !is_read(*partition))
            .collect();

        if let Some((topic, index)) = unread.first() {
            // An election is over before the delays have grown so long.
            if self.backoff.has_reached_max() {
                let others = if unread.len() > 1 {
                    format!(" and {} more", unread.len() - 1)
                } else {
                    String::new()
                };
                self.cluster.warn_once(format!(
                    "Waiting for a leader of partition {topic}-{index}{others}"
                ));
            }

            self.look_up_soon();
        } else if let Some(until) = self
            .partitions
            .values()
            .filter_map(|state| Some(state.read_replica?.1))
            .min()
        {
            self.look_up_at(until);
        }

        Ok(())
    }

    /// Notes the metadata, and returns the partitions that each broker can serve.
    fn targets(
        &mut self,
        metadata: MetadataResponse,
    ) -> Result<BTreeMap<BrokerId, Targets>, ClientError> {
        let mut by_broker = BTreeMap::<BrokerId, Targets>::new();
        let now = Instant::now();
        for topic in metadata.topics {
            let name = topic.name.unwrap_or_default();
            match ClientError::check_topic(topic.error_code, &name) {
                Err(error) if error.is_transient() => continue,
                checked => checked?,
            }

            let mut is_recreated = false;
            for described in &topic.partitions {
                let partition = (name.clone(), described.partition_index);
                let Some(state) = self.partitions.get_mut(&partition) else {
                    continue;
                };

                if !state.topic_id.is_zero()
                    && !topic.topic_id.is_zero()
                    && state.topic_id != topic.topic_id
                {
                    // The old offset would skip records of the new topic.
                    *state = PartitionState::new(Start::Earliest);
                    is_recreated = true;
                }

                state.topic_id = topic.topic_id;

                if let Some(broker) = state.update(described, now) {
                    let PartitionState {
                        start,
                        topic_id,
                        leader_epoch,
                        ..
                    } = *state;

                    by_broker.entry(broker).or_default().insert(
                        partition,
                        Target {
                            start,
                            topic_id,
                            leader_epoch,
                        },
                    );
                }
            }

            if is_recreated {
                self.cluster.warn(&format!(
                    "Topic {name} was deleted and created again, reading it from its start"
                ));
            }
        }

        Ok(by_broker)
    }

    fn accept(&mut self, id: TaskId, event: Event) -> Result<Vec<ConsumerRecord>, ConsumerError> {
        // The successor of a task reads the same records again.
        let Some(task) = self.tasks.get_mut(&id.broker).filter(|task| task.id == id) else {
            return Ok(Vec::new());
        };

        match event {
            Event::Records(partition, records, next) => {
                if let Some(state) = self.partitions.get_mut(&partition) {
                    state.start = Start::At(next);
                }
                return Ok(records);
            }
            Event::Stalled((topic, index), offset) => self.cluster.warn_once(format!(
                "Broker {} sends no records of partition {topic}-{index} from offset {offset} on, although it has some. Its log may \
                 be damaged",
                id.broker
            )),
            Event::Dropped(partition, event) => {
                task.partitions.remove(&partition);
                self.look_up_soon();
                self.recover(partition, event)?;
            }
            Event::Ended(error) => {
                self.tasks.remove(&id.broker);
                self.cluster.avoid_node(id.broker.0);

                for state in self.partitions.values_mut() {
                    state.read_replica.take_if(|(replica, _)| *replica == id.broker);
                }

                self.look_up_soon();

                if !error.is_transient() && error.code() != Some(ErrorCode::UnknownServerError) {
                    return Err(error.into());
                }

                self.cluster.warn_once(error.message());
            }
        }

        Ok(Vec::new())
    }

    /// Decides where a partition that a task has dropped is read next.
    fn recover(
        &mut self,
        partition: PartitionName,
        event: PartitionEvent,
    ) -> Result<(), ConsumerError> {
        let reset = self.reset();
        let Some(state) = self.partitions.get_mut(&partition) else {
            return Ok(());
        };

        let was_follower = state.read_replica.take().is_some();
        let (topic, index) = &partition;

        match (event, state.start) {
            (PartitionEvent::Redirected(replica), _) => {
                state.read_replica =
                    Some((replica, Instant::now() + self.settings.read_replica_age));
            }
            (PartitionEvent::Diverged(end), Start::At(Position { offset, .. })) => {
                if end.offset < offset {
                    if reset.is_none() {
                        return Err(ConsumerError::LogTruncation {
                            partition,
                            offset,
                            end_offset: end.offset,
                        });
                    }

                    self.cluster.warn(&format!(
                        "Truncation detected for partition {topic}-{index} at offset {offset}, resetting offset to {}: the records \
                         that were read from there on are lost",
                        end.offset
                    ));
                }

                state.start = Start::At(Position {
                    offset: end.offset.min(offset),
                    ..end
                });
            }
            (PartitionEvent::Diverged(_), _) => {}
            (PartitionEvent::Failed(error), start) => match (error.code(), start, reset) {
                // Only the leader knows where the log ends.
                (Some(ErrorCode::OffsetOutOfRange), _, _) if was_follower => {}
                (
                    Some(ErrorCode::OffsetOutOfRange),
                    Start::At(Position { offset, .. }),
                    Some(reset),
                ) => {
                    self.cluster.warn(&format!(
                        "Offset {offset} is out of range for partition {topic}-{index}, following auto.offset.reset"
                    ));
                    state.start = reset;
                }
                // Java's consumer tries again, too.
                (Some(ErrorCode::UnknownServerError), ..) => {
                    self.cluster
                        .warn_once(format!("Retrying partition {topic}-{index} after {error}"));
                }
                (Some(code @ ErrorCode::CorruptMessage), ..) => {
                    let text =
                        format!("The broker has a damaged batch in partition {topic}-{index}");
                    return Err(ClientError::refused(code.code(), Some(&text)).into());
                }
                _ if !error.is_transient() => return Err(error.into()),
                _ if self.backoff.has_reached_max() => {
                    self.cluster.warn_once(format!(
                        "Partition {topic}-{index} cannot be read yet: {error}"
                    ));
                }
                _ => {}
            },
        }

        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn metadata(leader_id: i32, leader_epoch: i32, isr: &[i32]) -> MetadataResponsePartition {
        MetadataResponsePartition {
            leader_id,
            leader_epoch,
            isr_nodes: isr.to_vec(),
            ..Default::default()
        }
    }

    #[test]
    fn metadata_of_a_broker_that_lags_is_not_followed() {
        let mut state = PartitionState::new(Start::Earliest);
        let now = Instant::now();
        assert_eq!(state.update(&metadata(2, 5, &[2]), now), Some(BrokerId(2)));
        assert_eq!(state.update(&metadata(1, 4, &[1, 2]), now), None);
        assert_eq!(
            state.update(&metadata(1, 6, &[1, 2]), now),
            Some(BrokerId(1))
        );
    }

    #[test]
    fn unknown_server_error_does_not_end_reading() {
        let properties = Properties::from_file(b"bootstrap.servers=localhost:9092").unwrap();
        let mut fetcher = Fetcher::new(
            Cluster::new(&properties, "test", |_| {}).unwrap(),
            &properties,
        )
        .unwrap();
        let assignment = BTreeMap::from([(("t".to_owned(), 0), Start::At(7.into()))]);
        fetcher.assign(assignment.clone());

        for (code, goes_on) in [
            (ErrorCode::UnknownServerError, true),
            (ErrorCode::TopicAuthorizationFailed, false),
        ] {
            let failed = PartitionEvent::Failed(ClientError::refused(code.code(), None));
            assert_eq!(
                fetcher.recover(("t".to_owned(), 0), failed).is_ok(),
                goes_on,
                "{code:?}"
            );
        }

        assert_eq!(fetcher.assignment(), assignment);
    }

    #[test]
    fn follower_is_read_until_it_expires_or_leaves_the_in_sync_replicas() {
        let now = Instant::now();
        let until = now + Duration::from_secs(1);
        for (isr, time, broker) in [(&[1, 2][..], now, 2), (&[1], now, 1), (&[1, 2], until, 1)] {
            let mut state = PartitionState {
                read_replica: Some((BrokerId(2), until)),
                ..PartitionState::new(Start::Earliest)
            };
            assert_eq!(
                state.update(&metadata(1, 0, isr), time),
                Some(BrokerId(broker))
            );
        }
    }
}
