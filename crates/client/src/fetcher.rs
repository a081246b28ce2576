//! Reads records from partitions, a task for each leader, so that none waits for another.
//!
//! A partition whose leader or offset is not known waits, and is looked up again for as long as it takes. The others are read meanwhile.

mod batches;
mod reader;
mod settings;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use dohle_model::Uuid;
use dohle_protocol::ErrorCode;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use crate::cluster::Cluster;
use crate::errors::ClientError;
use crate::offsets::{EARLIEST, LATEST, list_visible_offsets};
use crate::properties::{Properties, PropertyError};
use reader::{Answer, Reader, ReaderId};
use settings::Settings;

/// Answers that wait to be taken, so that reading goes on while records are being printed.
const ANSWERS_AHEAD: usize = 4;

/// A topic and the index of a partition.
pub type PartitionName = (String, i32);

/// The next offset to read in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The offset.
    pub offset: i64,
    /// The leader epoch of the record before it, by which a consumer notices that records were lost; -1 if it is not known.
    pub leader_epoch: i32,
}

impl From<i64> for Position {
    fn from(offset: i64) -> Self {
        Self { offset, leader_epoch: -1 }
    }
}

/// A record as a consumer sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerRecord {
    /// Where it is from.
    pub partition: PartitionName,
    /// Its offset.
    pub offset: i64,
    /// The epoch of the leader that has written it.
    pub leader_epoch: i32,
    /// Its time in milliseconds since 1970; negative if it has none.
    pub timestamp_ms: i64,
    /// Whether the broker has set the time.
    pub is_log_append_time: bool,
    /// Its key.
    pub key: Option<Bytes>,
    /// Its value.
    pub value: Option<Bytes>,
    /// Its headers.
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
    /// There.
    At(Position),
}

/// Reads from a set of partitions.
#[derive(Debug)]
pub struct Fetcher {
    settings: Settings,
    /// After the records that were returned.
    positions: BTreeMap<PartitionName, Position>,
    /// The partitions that have no position yet.
    unlocated: BTreeMap<PartitionName, Start>,
    /// By the id of their leader.
    readers: BTreeMap<i32, Reader>,
    readers_started: u64,
    sender: mpsc::Sender<(ReaderId, Answer)>,
    answers: mpsc::Receiver<(ReaderId, Answer)>,
    /// When the partitions without a reader are looked up, if there are any.
    lookup_due: Option<Instant>,
    last_lookup: Instant,
    backoff: Duration,
}

impl Fetcher {
    /// Reads the settings of the Java consumer that have an effect.
    ///
    /// # Errors
    /// If one is invalid.
    pub fn new(properties: &Properties) -> Result<Self, PropertyError> {
        let (sender, answers) = mpsc::channel(ANSWERS_AHEAD);
        Ok(Self {
            settings: Settings::of(properties)?,
            positions: BTreeMap::new(),
            unlocated: BTreeMap::new(),
            readers: BTreeMap::new(),
            readers_started: 0,
            sender,
            answers,
            lookup_due: None,
            last_lookup: Instant::now(),
            backoff: Duration::ZERO,
        })
    }

    /// Where to begin without a committed offset. `None` if that is an error (`auto.offset.reset=none`).
    #[must_use]
    pub fn reset(&self) -> Option<Start> {
        self.settings.reset.start()
    }

    /// The position in each partition, after the records that were returned. Those whose offset is not known yet are missing.
    #[must_use]
    pub fn positions(&self) -> &BTreeMap<PartitionName, Position> {
        &self.positions
    }

    /// All partitions, each with the place where reading would go on.
    #[must_use]
    pub fn assignment(&self) -> BTreeMap<PartitionName, Start> {
        let located = self.positions.iter().map(|(partition, position)| (partition.clone(), Start::At(*position)));
        located.chain(self.unlocated.clone()).collect()
    }

    /// Reads these partitions from now on, and no others. Asks once for the offsets that are not given.
    ///
    /// # Errors
    /// If a leader refuses, and that will not pass.
    pub async fn assign(
        &mut self,
        cluster: &mut Cluster,
        partitions: BTreeMap<PartitionName, Start>,
    ) -> Result<(), ClientError> {
        self.readers.clear();
        self.positions.clear();
        self.unlocated.clear();
        partitions.into_iter().for_each(|(partition, start)| self.seek(partition, start));
        self.lookup_due = Some(Instant::now());
        self.locate(cluster).await
    }

    /// Waits until every partition has a position.
    ///
    /// # Errors
    /// If a leader refuses, or one has no position after `default.api.timeout.ms`.
    pub async fn locate_all(&mut self, cluster: &mut Cluster) -> Result<(), ClientError> {
        let deadline = Instant::now() + cluster.api_timeout();
        while let Some((topic, index)) = self.unlocated.keys().next() {
            if Instant::now() >= deadline {
                return Err(ClientError::TimedOut(format!("No leader has named an offset of {topic}-{index}")));
            }
            sleep_until(Instant::now() + self.settings.backoff).await;
            self.locate(cluster).await?;
        }
        Ok(())
    }

    fn seek(&mut self, partition: PartitionName, start: Start) {
        if let Start::At(position) = start {
            self.positions.insert(partition, position);
        } else {
            self.positions.remove(&partition);
            self.unlocated.insert(partition, start);
        }
    }

    /// Asks each leader once for the missing positions that have the same start.
    async fn locate(&mut self, cluster: &mut Cluster) -> Result<(), ClientError> {
        let mut by_timestamp: BTreeMap<i64, BTreeSet<PartitionName>> = BTreeMap::new();
        for (partition, start) in &self.unlocated {
            let timestamp = match start {
                Start::Earliest => EARLIEST,
                Start::Latest => LATEST,
                Start::Since(timestamp_ms) => (*timestamp_ms).max(0),
                Start::At(_) => continue,
            };
            by_timestamp.entry(timestamp).or_default().insert(partition.clone());
        }
        for (timestamp, partitions) in by_timestamp {
            cluster.begin_within("listOffsets", Duration::ZERO);
            let listed = list_visible_offsets(cluster, &partitions, timestamp, self.settings.is_committed_only).await;
            for (partition, outcome) in unless_temporary(listed)?.into_iter().flatten() {
                // It is negative as long as no record is recent enough.
                if let Some(offset @ 0..) = unless_temporary(outcome)? {
                    self.unlocated.remove(&partition);
                    self.positions.insert(partition, offset.into());
                }
            }
        }
        Ok(())
    }

    /// Gives each partition that has a position and a leader to the reader of that leader. Returns whether all are being read.
    async fn start_readers(&mut self, cluster: &mut Cluster) -> Result<bool, ClientError> {
        let topics: BTreeSet<&String> = self.positions.keys().map(|(topic, _)| topic).collect();
        let topics: Vec<String> = topics.into_iter().cloned().collect();
        cluster.begin_within("fetch", Duration::ZERO);
        let Some(metadata) = unless_temporary(cluster.metadata(Some(&topics)).await)? else { return Ok(false) };
        let mut by_leader: BTreeMap<i32, BTreeMap<PartitionName, (Uuid, i64)>> = BTreeMap::new();
        for topic in metadata.topics {
            let name = topic.name.unwrap_or_default();
            unless_temporary(ClientError::check_topic(topic.error_code, &name))?;
            for led in topic.partitions.iter().filter(|partition| partition.leader_id >= 0) {
                let partition = (name.clone(), led.partition_index);
                if let Some(position) = self.positions.get(&partition) {
                    by_leader.entry(led.leader_id).or_default().insert(partition, (topic.topic_id, position.offset));
                }
            }
        }
        self.readers
            .retain(|leader, reader| by_leader.get(leader).is_some_and(|led| led.keys().eq(&reader.partitions)));
        for (leader, partitions) in by_leader {
            if !self.readers.contains_key(&leader)
                && let Some(opening) = cluster.opening(leader)
            {
                self.readers_started += 1;
                let id = ReaderId { leader, number: self.readers_started };
                self.readers.insert(leader, Reader::start(id, opening, partitions, self.settings, self.sender.clone()));
            }
        }
        let read: usize = self.readers.values().map(|reader| reader.partitions.len()).sum();
        Ok(read == self.positions.len() && self.unlocated.is_empty())
    }

    /// Plans a lookup. The pause before it doubles as long as one follows the other.
    fn look_up_soon(&mut self) {
        if self.lookup_due.is_none() {
            let Settings { backoff, backoff_max, .. } = self.settings;
            let is_repeated = self.last_lookup.elapsed() < backoff_max;
            self.backoff = if is_repeated { (self.backoff * 2).max(backoff).min(backoff_max) } else { backoff };
            self.lookup_due = Some(Instant::now() + self.backoff);
        }
    }

    /// Waits for the next records, which are of one partition. Outlasts any outage, and may be cancelled at any time.
    ///
    /// # Errors
    /// If a partition cannot be read, and that will not pass. A damaged batch is an error once the records before it were returned.
    pub async fn next(&mut self, cluster: &mut Cluster) -> Result<Vec<ConsumerRecord>, ClientError> {
        if self.positions.is_empty() && self.unlocated.is_empty() {
            return std::future::pending().await;
        }
        loop {
            tokio::select! {
                biased;
                () = sleep_until(self.lookup_due.unwrap_or_else(Instant::now)), if self.lookup_due.is_some() => {
                    self.locate(cluster).await?;
                    let is_complete = self.start_readers(cluster).await?;
                    (self.lookup_due, self.last_lookup) = (None, Instant::now());
                    if !is_complete {
                        self.look_up_soon();
                    }
                }
                Some((id, answer)) = self.answers.recv() => {
                    let records = self.accept(cluster, id, answer)?;
                    if !records.is_empty() {
                        return Ok(records);
                    }
                }
            }
        }
    }

    fn accept(
        &mut self,
        cluster: &mut Cluster,
        id: ReaderId,
        answer: Answer,
    ) -> Result<Vec<ConsumerRecord>, ClientError> {
        // The successor of a reader reads the same records again.
        let Some(reader) = self.readers.get_mut(&id.leader).filter(|reader| reader.id == id) else {
            return Ok(Vec::new());
        };
        match answer {
            Answer::Records(partition, records, next) => {
                self.positions.insert(partition, next);
                return Ok(records);
            }
            Answer::Refused(partition, error) => {
                reader.partitions.remove(&partition);
                self.look_up_soon();
                match (error.code(), self.reset()) {
                    (Some(ErrorCode::OffsetOutOfRange), Some(start)) => {
                        let ((topic, index), offset) = (&partition, self.positions[&partition].offset);
                        cluster.warn(&format!(
                            "Offset {offset} is out of range for partition {topic}-{index}, following auto.offset.reset"
                        ));
                        self.seek(partition, start);
                    }
                    (code, _) if code == Some(ErrorCode::CorruptMessage) || !error.is_transient() => return Err(error),
                    _ => {}
                }
            }
            Answer::Lost(error) => {
                self.readers.remove(&id.leader);
                self.look_up_soon();
                if !error.is_transient() {
                    return Err(error);
                }
                cluster.warn_once(error.message());
            }
        }
        Ok(Vec::new())
    }
}

/// Turns an error that a later attempt may not have into `None`.
fn unless_temporary<T>(result: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match result {
        Err(error) if error.is_temporary() => Ok(None),
        other => other.map(Some),
    }
}
