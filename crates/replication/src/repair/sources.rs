//! Asks the other replicas of a partition and its bucket for records that this one lacks, and answers such requests.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dohle_log::{IntactRecords, ReadError, RemoteError, batch_headers};
use dohle_model::{BrokerId, Offset};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{FetchRepairRequest, FetchRepairResponse};
use tokio::time::{Instant, sleep};

use super::checking::on_disk;
use crate::partition::{Partition, PartitionError};
use crate::peers::Peers;

/// The size of the records in a response, unless one batch is larger.
const RESPONSE_BYTES: usize = 1024 * 1024;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The time between two checks for a download from the bucket.
const DOWNLOAD_CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Asks one replica for the records with these offsets. `None` if it cannot answer.
pub(crate) async fn ask(
    peers: &dyn Peers,
    broker: BrokerId,
    partition: &Partition,
    offsets: Range<Offset>,
) -> Option<FetchRepairResponse> {
    let request = FetchRepairRequest {
        topic_id: partition.topic_id().0,
        partition_index: partition.index().0,
        start_offset: offsets.start.0,
        end_offset: offsets.end.0,
    };

    let response = peers
        .fetch_repair(broker, request, Instant::now() + REQUEST_TIMEOUT)
        .await
        .ok()?;
    (response.error_code == ErrorCode::None.code()).then_some(response)
}

/// What the other replicas have at the start of a hole.
pub(super) enum Supply {
    /// Verified batches that fit this log.
    Records(Bytes),
    /// A replica has batches up to this offset that do not fit. Either it has diverged, and will truncate them, or this
    /// log has wrong leader epochs. They do not count as lost.
    Unfit(Offset),
    /// No replica has the records, and the bucket cannot answer, for this reason.
    Unknown(String),
    /// None of the replicas that answer has the records before `end`.
    Nothing {
        end: Offset,
        /// Whether an operator has given them up on one of these replicas, or all others agree that the log has a gap
        /// there, as a topic may that was once compacted.
        is_accepted: bool,
    },
}

/// The other replicas of a partition, during one attempt to repair it.
pub(super) struct Sources {
    peers: Arc<dyn Peers>,
    partition: Arc<Partition>,
    /// The replicas that answer. The one that has provided records last comes first.
    pub(super) answering: Vec<BrokerId>,
    pub(super) absent: Vec<BrokerId>,
}

impl Sources {
    pub(super) fn new(
        peers: Arc<dyn Peers>,
        partition: Arc<Partition>,
        live: Vec<BrokerId>,
        down: Vec<BrokerId>,
    ) -> Self {
        Self {
            peers,
            partition,
            answering: live,
            absent: down,
        }
    }

    /// Asks all replicas for the batch at `offset`, and returns their answers.
    pub(super) async fn ask_all(&mut self, offset: Offset) -> Vec<(BrokerId, FetchRepairResponse)> {
        let mut answers = Vec::new();
        for broker in self.answering.clone() {
            if let Some(answer) = self.ask(broker, offset..offset.plus(1)).await {
                answers.push((broker, answer));
            }
        }

        answers
    }

    /// Asks one replica after the other for the first records of a hole, and then the bucket.
    pub(super) async fn supply(&mut self, hole: &Range<Offset>) -> Supply {
        let mut end = hole.end;
        let mut is_accepted = false;
        let mut gap_count = 0;
        let mut has_unfit = false;
        for broker in self.answering.clone() {
            let Some(answer) = self.ask(broker, hole.clone()).await else {
                continue;
            };
            if self.partition.reader().fitting_end(&answer.records, hole) > hole.start {
                self.answering.sort_by_key(|other| *other != broker);
                return Supply::Records(answer.records);
            }

            has_unfit |= !answer.records.is_empty();
            let unfit_end = batch_headers(&answer.records)
                .last()
                .map(|last| last.last_offset().saturating_add(1));
            end = end.min(
                Offset(unfit_end.unwrap_or(answer.lacking_end_offset)).max(hole.start.plus(1)),
            );
            is_accepted |= answer.is_accepted;
            gap_count += usize::from(answer.is_gap);
        }

        match self.ask_bucket(hole.start).await {
            Ok(records) if self.partition.reader().fitting_end(&records, hole) > hole.start => {
                return Supply::Records(records);
            }
            Ok(_) => {}
            Err(error) => return Supply::Unknown(error.to_string()),
        }

        if has_unfit {
            return Supply::Unfit(end);
        }

        let is_gap = gap_count > 0 && gap_count == self.answering.len() && self.absent.is_empty();
        Supply::Nothing {
            end,
            is_accepted: is_accepted || is_gap,
        }
    }

    /// Reads records from the bucket. Returns no bytes if the topic is not tiered, or the record was never uploaded.
    async fn ask_bucket(&self, offset: Offset) -> Result<Bytes, ReadError> {
        if !self.partition.reader().was_tiered() {
            return Ok(Bytes::new());
        }

        let deadline = Instant::now() + REQUEST_TIMEOUT;
        loop {
            let read = move |partition: &Arc<Partition>| {
                partition.reader().read_uploaded(offset, RESPONSE_BYTES)
            };
            match on_disk(&self.partition, read).await {
                Some(Err(ReadError::Remote(RemoteError::Downloading)))
                    if Instant::now() < deadline => {}
                Some(answer) => return answer,
                None => {
                    return Err(RemoteError::Unavailable("the replica is offline".into()).into());
                }
            }

            sleep(DOWNLOAD_CHECK_INTERVAL).await;
        }
    }

    async fn ask(
        &mut self,
        broker: BrokerId,
        offsets: Range<Offset>,
    ) -> Option<FetchRepairResponse> {
        let answer = ask(&*self.peers, broker, &self.partition, offsets).await;
        if answer.is_none() {
            self.answering.retain(|other| *other != broker);
            self.absent.push(broker);
        }
        answer
    }
}

/// Answers a replica that lacks the records with these offsets. Any role will do, because that replica compares
/// their leader epochs with its own. Blocks.
///
/// # Errors
/// If the partition is closed, or its disk fails.
pub fn records_for_repair(
    partition: &Partition,
    offsets: &Range<Offset>,
) -> Result<FetchRepairResponse, PartitionError> {
    if partition.is_closed() {
        return Err(partition.why_not_leading());
    }

    let reader = partition.reader();
    let mut response = FetchRepairResponse {
        log_start_offset: reader.log_start_offset().0,
        has_damage: reader.has_unreadable_records() || partition.is_resyncing(),
        ..FetchRepairResponse::default()
    };

    let intact = reader.read_intact(offsets, RESPONSE_BYTES);
    match intact.map_err(|error| partition.read_error(error))? {
        IntactRecords::Found(records) => response.records = records,
        IntactRecords::Absent { end } => response.lacking_end_offset = end.0,
        IntactRecords::Gap { end } => {
            response.lacking_end_offset = end.0;
            response.is_gap = true;
        }
        IntactRecords::Damaged { end, is_accepted } => {
            response.lacking_end_offset = end.0;
            response.is_accepted = is_accepted;
            response.is_unreadable = !is_accepted;
            response.has_damage |= !is_accepted;

            let is_known = reader
                .damage()
                .iter()
                .any(|known| known.offsets.contains(&offsets.start));
            if !is_known {
                partition.suspect_damage(offsets.start);
            }
        }
    }

    Ok(response)
}
