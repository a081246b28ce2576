//! Reads records from partitions, a task for each leader, so that none waits for another.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use dohle_model::Uuid;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::FetchRequest;
use dohle_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use dohle_protocol::messages::fetch_response::{AbortedTransaction, PartitionData};
use dohle_protocol::record_batch::{BatchHeader, records};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::cluster::{Cluster, Route};
use crate::connection::Connection;
use crate::errors::ClientError;
use crate::leaders::no_leader;
use crate::offsets::{end_offsets, start_offsets};
use crate::properties::{Properties, PropertyError};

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
pub struct Received {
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
    /// There.
    At(Position),
}

/// What a leader has answered.
enum Answer {
    /// Records of a partition, and where to continue.
    Records(PartitionName, Vec<Received>, Position),
    /// The partition cannot be read there.
    Refused(PartitionName, ClientError),
    /// The leader cannot be asked.
    Lost(ClientError),
}

#[derive(Clone, Copy, Debug)]
struct Limits {
    max_wait_ms: i32,
    min_bytes: i32,
    max_bytes: i32,
    partition_bytes: i32,
    is_committed_only: bool,
}

/// Reads from a set of partitions.
pub struct Fetcher {
    limits: Limits,
    reset: Option<Start>,
    /// After the records that were taken.
    positions: BTreeMap<PartitionName, Position>,
    tasks: JoinSet<()>,
    answers: Option<mpsc::Receiver<Answer>>,
}

impl std::fmt::Debug for Fetcher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Fetcher").field("positions", &self.positions).finish_non_exhaustive()
    }
}

impl Fetcher {
    /// Reads the settings of the Java consumer that have an effect.
    ///
    /// # Errors
    /// If one is invalid.
    pub fn new(properties: &Properties) -> Result<Self, PropertyError> {
        let invalid = |name: &str, value: &str, reason: &str| PropertyError::Value {
            name: name.to_owned(),
            value: value.to_owned(),
            reason: reason.to_owned(),
        };
        let is_committed_only = match properties.get("isolation.level").unwrap_or("read_uncommitted") {
            "read_committed" => true,
            "read_uncommitted" => false,
            other => {
                let reason = "String must be one of: read_committed, read_uncommitted";
                return Err(invalid("isolation.level", other, reason));
            }
        };
        let reset = match properties.get("auto.offset.reset").unwrap_or("latest") {
            "earliest" => Some(Start::Earliest),
            "latest" => Some(Start::Latest),
            "none" => None,
            other => {
                let reason = format!(
                    "Invalid value `{other}` for configuration auto.offset.reset. The value must be either 'earliest', 'latest', \
                     'none' or of the format 'by_duration:<PnDTnHnMn.nS.>'."
                );
                return Err(invalid("auto.offset.reset", other, &reason));
            }
        };
        let limits = Limits {
            max_wait_ms: properties.number("fetch.max.wait.ms", 500)?,
            min_bytes: properties.number("fetch.min.bytes", 1)?,
            max_bytes: properties.number("fetch.max.bytes", 52_428_800)?,
            partition_bytes: properties.number("max.partition.fetch.bytes", 1_048_576)?,
            is_committed_only,
        };
        Ok(Self { limits, reset, positions: BTreeMap::new(), tasks: JoinSet::new(), answers: None })
    }

    /// Where to begin without a committed offset. `None` if that is an error (`auto.offset.reset=none`).
    #[must_use]
    pub fn reset(&self) -> Option<Start> {
        self.reset
    }

    /// The position in each partition, after the records that were taken.
    #[must_use]
    pub fn positions(&self) -> &BTreeMap<PartitionName, Position> {
        &self.positions
    }

    /// Marks records as not taken: they begin there.
    pub fn give_back(&mut self, partition: &PartitionName, position: Position) {
        self.stop();
        self.positions.insert(partition.clone(), position);
    }

    /// Reads these partitions from now on, and no others.
    ///
    /// # Errors
    /// If the offsets cannot be found.
    pub async fn assign(
        &mut self,
        cluster: &mut Cluster,
        partitions: BTreeMap<PartitionName, Start>,
    ) -> Result<(), ClientError> {
        self.stop();
        self.positions.clear();
        for (partition, start) in partitions {
            let position = self.position(cluster, &partition, start).await?;
            self.positions.insert(partition, position);
        }
        Ok(())
    }

    /// Ends the tasks. Records that were read but not taken are read again.
    fn stop(&mut self) {
        self.tasks.abort_all();
        self.tasks = JoinSet::new();
        self.answers = None;
    }

    async fn position(
        &self,
        cluster: &mut Cluster,
        partition: &PartitionName,
        start: Start,
    ) -> Result<Position, ClientError> {
        let only = BTreeSet::from([partition.clone()]);
        cluster.begin("listOffsets");
        loop {
            let found = match start {
                Start::At(position) => return Ok(position),
                Start::Earliest => start_offsets(cluster, &only).await?,
                Start::Latest => end_offsets(cluster, &only).await?,
            };
            match found.get(partition) {
                Some(offset) => return Ok(Position::from(*offset)),
                None => cluster.wait_after(&no_leader()).await?,
            }
        }
    }

    /// Connects to the leaders, and starts a task for each.
    async fn start(&mut self, cluster: &mut Cluster) -> Result<(), ClientError> {
        let topics: Vec<String> = self.positions.keys().map(|(topic, _)| topic.clone()).collect();
        let leaders = leaders(cluster, &topics).await?;
        let mut by_leader: BTreeMap<i32, BTreeMap<PartitionName, (Uuid, i64)>> = BTreeMap::new();
        for (partition, position) in &self.positions {
            let Some((leader, id)) = leaders.get(partition).filter(|(leader, _)| *leader >= 0) else {
                return Err(no_leader());
            };
            by_leader.entry(*leader).or_default().insert(partition.clone(), (*id, position.offset));
        }
        let (sender, answers) = mpsc::channel(ANSWERS_AHEAD);
        for (leader, partitions) in by_leader {
            let connection = cluster.open(Route::Node(leader)).await?;
            self.tasks.spawn(read(connection, partitions, self.limits, sender.clone()));
        }
        self.answers = Some(answers);
        Ok(())
    }

    /// Waits for the next records. May be cancelled at any time.
    ///
    /// # Errors
    /// If a partition cannot be read, and that will not pass.
    pub async fn next(&mut self, cluster: &mut Cluster) -> Result<Vec<Received>, ClientError> {
        if self.positions.is_empty() {
            return std::future::pending().await;
        }
        loop {
            let Some(answers) = &mut self.answers else {
                cluster.begin("fetch");
                if let Err(error) = self.start(cluster).await {
                    self.stop();
                    if !error.is_transient() {
                        return Err(error);
                    }
                    cluster.wait_after(&error).await?;
                }
                continue;
            };
            match answers.recv().await {
                Some(Answer::Records(partition, records, next)) => {
                    self.positions.insert(partition, next);
                    if !records.is_empty() {
                        return Ok(records);
                    }
                }
                Some(Answer::Refused(partition, error)) => {
                    self.stop();
                    if error.code() == Some(ErrorCode::OffsetOutOfRange)
                        && let Some(reset) = self.reset
                    {
                        let position = self.position(cluster, &partition, reset).await?;
                        self.positions.insert(partition, position);
                    } else if !error.is_transient() {
                        return Err(error);
                    } else {
                        cluster.begin("fetch");
                        cluster.wait_after(&error).await?;
                    }
                }
                // Each leader is looked up again.
                Some(Answer::Lost(error)) => {
                    self.stop();
                    cluster.begin("fetch");
                    cluster.wait_after(&error).await?;
                }
                None => self.stop(),
            }
        }
    }
}

/// The leader and the topic's id of each partition. The leader is negative if there is none.
async fn leaders(
    cluster: &mut Cluster,
    topics: &[String],
) -> Result<BTreeMap<PartitionName, (i32, Uuid)>, ClientError> {
    let metadata = cluster.metadata(Some(topics)).await?;
    let mut leaders = BTreeMap::new();
    for topic in metadata.topics {
        ClientError::check(topic.error_code, None)?;
        let name = topic.name.unwrap_or_default();
        for partition in topic.partitions {
            leaders.insert((name.clone(), partition.partition_index), (partition.leader_id, topic.topic_id));
        }
    }
    Ok(leaders)
}

/// Reads partitions from their leader until something fails or nobody takes the records.
async fn read(
    mut connection: Connection,
    mut partitions: BTreeMap<PartitionName, (Uuid, i64)>,
    limits: Limits,
    answers: mpsc::Sender<Answer>,
) {
    let mut turn = 0;
    loop {
        let mut request = request(&partitions, limits);
        // Each partition is the first in turn: if the answer is full, the others get nothing.
        let count = request.topics.len().max(1);
        request.topics.rotate_left(turn % count);
        turn += 1;
        let answer = match connection
            .call(&request)
            .await
            .and_then(|answer| ClientError::check(answer.error_code, None).map(|()| answer))
        {
            Ok(answer) => answer,
            Err(error) => {
                // The receiver is gone if nobody needs the records.
                let _ = answers.send(Answer::Lost(error)).await;
                return;
            }
        };
        for topic in answer.responses {
            for data in topic.partitions {
                let found = partitions.iter_mut().find(|((name, index), (id, _))| {
                    *index == data.partition_index && (*name == topic.topic || *id == topic.topic_id && !id.is_zero())
                });
                let Some((partition, (_, offset))) = found else { continue };
                if let Err(error) = ClientError::check(data.error_code, None) {
                    let _ = answers.send(Answer::Refused(partition.clone(), error)).await;
                    return;
                }
                let answer = match received(partition, &data, *offset) {
                    Ok((_, next)) if next.offset == *offset => continue,
                    Ok((records, next)) => {
                        *offset = next.offset;
                        Answer::Records(partition.clone(), records, next)
                    }
                    Err(error) => Answer::Refused(partition.clone(), error),
                };
                let is_end = matches!(answer, Answer::Refused(..));
                if answers.send(answer).await.is_err() || is_end {
                    return;
                }
            }
        }
    }
}

fn request(partitions: &BTreeMap<PartitionName, (Uuid, i64)>, limits: Limits) -> FetchRequest {
    let mut topics: Vec<FetchTopic> = Vec::new();
    for ((name, index), (topic_id, offset)) in partitions {
        let partition = FetchPartition {
            partition: *index,
            current_leader_epoch: -1,
            fetch_offset: *offset,
            last_fetched_epoch: -1,
            log_start_offset: -1,
            partition_max_bytes: limits.partition_bytes,
            ..Default::default()
        };
        match topics.last_mut().filter(|last| last.topic == *name) {
            Some(last) => last.partitions.push(partition),
            None => topics.push(FetchTopic { topic: name.clone(), topic_id: *topic_id, partitions: vec![partition] }),
        }
    }
    FetchRequest {
        replica_id: -1,
        max_wait_ms: limits.max_wait_ms,
        min_bytes: limits.min_bytes,
        max_bytes: limits.max_bytes,
        isolation_level: i8::from(limits.is_committed_only),
        session_id: 0,
        // No session.
        session_epoch: -1,
        topics,
        ..Default::default()
    }
}

/// Returns the records from `offset` on, and the position after them. Leaves out those of aborted transactions.
fn received(
    partition: &PartitionName,
    data: &PartitionData,
    offset: i64,
) -> Result<(Vec<Received>, Position), ClientError> {
    let mut aborted: Vec<&AbortedTransaction> = data.aborted_transactions.iter().flatten().collect();
    aborted.sort_by_key(|transaction| transaction.first_offset);
    let mut aborted = aborted.into_iter().peekable();
    // Producers whose open transaction will be aborted.
    let mut aborting = BTreeSet::new();
    let mut rest = data.records.clone().unwrap_or_default();
    let mut taken = Vec::new();
    let corrupt = |error: &dyn std::fmt::Display| {
        ClientError::refused(
            ErrorCode::CorruptMessage.code(),
            Some(&format!(
                "Record for partition {}-{} at offset {offset} is invalid, cause: {error}",
                partition.0, partition.1
            )),
        )
    };
    let mut position = Position::from(offset);
    while rest.len() >= BatchHeader::SIZE_BYTES {
        let header = BatchHeader::decode(&rest).map_err(|error| corrupt(&error))?;
        if rest.len() < header.size_bytes() {
            // The answer ends within a batch. The next one begins with it.
            break;
        }
        let batch = rest.split_to(header.size_bytes());
        while let Some(transaction) = aborted.next_if(|transaction| transaction.first_offset <= header.last_offset()) {
            aborting.insert(transaction.producer_id);
        }
        position = Position {
            offset: position.offset.max(header.last_offset() + 1),
            leader_epoch: header.partition_leader_epoch,
        };
        if header.is_control() {
            aborting.remove(&header.producer_id);
            continue;
        }
        if header.is_transactional() && aborting.contains(&header.producer_id) {
            continue;
        }
        for record in records(&batch).map_err(|error| corrupt(&error))? {
            if record.offset >= offset {
                taken.push(Received {
                    partition: partition.clone(),
                    offset: record.offset,
                    leader_epoch: header.partition_leader_epoch,
                    timestamp_ms: record.timestamp,
                    is_log_append_time: header.is_log_append_time(),
                    key: record.key,
                    value: record.value,
                    headers: record.headers,
                });
            }
        }
    }
    Ok((taken, position))
}

#[cfg(test)]
mod tests {
    use dohle_protocol::compression::Compression;
    use dohle_protocol::record_batch::BatchBuilder;

    use super::*;

    fn batch(producer: i64, base_offset: i64, values: &[&str]) -> Vec<u8> {
        let mut builder = BatchBuilder::new(Compression::None).producer(producer, 0, 0).transactional();
        values.iter().for_each(|value| builder.record(7, None, Some(value.as_bytes()), &[]));
        let mut bytes = builder.build().to_vec();
        bytes[..8].copy_from_slice(&base_offset.to_be_bytes());
        bytes
    }

    #[test]
    fn records_of_aborted_transactions_and_cut_batches_are_left_out() {
        let mut bytes = [batch(1, 0, &["a", "b"]), batch(2, 2, &["c"]), batch(1, 3, &["d"])].concat();
        bytes.extend(&batch(2, 4, &["e"])[..65]);
        let data = PartitionData {
            records: Some(bytes.into()),
            aborted_transactions: Some(vec![AbortedTransaction { producer_id: 2, first_offset: 2 }]),
            ..Default::default()
        };
        let (records, next) = received(&("t".to_owned(), 0), &data, 1).unwrap();
        let values: Vec<_> = records.iter().map(|record| (record.offset, record.value.as_deref().unwrap())).collect();
        assert_eq!((values, next.offset), (vec![(1, &b"b"[..]), (3, &b"d"[..])], 4));
    }
}
