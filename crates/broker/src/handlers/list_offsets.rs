//! ListOffsets (API key 2): offsets by time, and the ends of the log (KIP-79, KIP-734, KIP-405, KIP-1005).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use dohle_coordinator_runtime::join_all;
use dohle_model::{LeaderEpoch, Offset, PartitionIndex};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use dohle_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use dohle_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};
use dohle_replication::{Partition, run_for_topics};
use dohle_security::Operation;
use dohle_tiering::RemoteLogManager;
use tokio::time::Instant;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};
use crate::fetching::cold_read::offset_for_timestamp;
use crate::fetching::sole_replicas::SyncingEnds;

impl Api for ListOffsetsRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<ListOffsetsResponse> {
        // A follower asks where the log begins or ends. It may fetch all of it, so it needs no right to describe the
        // topic.
        if self.replica_id >= 0 && access.permits_on_cluster(Operation::ClusterAction) {
            return Authorization::Allowed;
        }

        let denied: Vec<_> = self
            .topics
            .extract_if(.., |topic| !access.topic(Operation::Describe, &topic.name))
            .collect();

        Authorization::partial(move |response: &mut ListOffsetsResponse| {
            let refused = denied.into_iter().map(|topic| ListOffsetsTopicResponse {
                name: topic.name,
                partitions: topic
                    .partitions
                    .iter()
                    .map(|asked| {
                        respond(
                            asked.partition_index,
                            Err(ErrorCode::TopicAuthorizationFailed),
                        )
                    })
                    .collect(),
            });

            response.topics.extend(refused);
        })
    }
}

/// The special timestamps, and the first version that supports each of them.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;
const SINCE: [(i64, i16); 6] = [
    (LATEST, 1),
    (EARLIEST, 1),
    (MAX_TIMESTAMP, 7),
    (EARLIEST_LOCAL, 8),
    (LATEST_TIERED, 9),
    (EARLIEST_PENDING_UPLOAD, 11),
];

/// The replica id of consumers.
const CONSUMER: i32 = -1;
/// The leader epoch sent by clients that do not know it. Any other number is an epoch, even if it is outdated.
const NO_LEADER_EPOCH: i32 = -1;
const READ_UNCOMMITTED: i8 = 0;
const READ_COMMITTED: i8 = 1;
/// The first version with OFFSET_NOT_AVAILABLE. Earlier versions use LEADER_NOT_AVAILABLE instead.
const OFFSET_NOT_AVAILABLE_FROM: i16 = 5;

/// Returns one result per topic and partition. Partitions named more than once are rejected.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: ListOffsetsRequest,
) -> Answer<ListOffsetsResponse> {
    let version = context.header.api_version;
    if !matches!(request.isolation_level, READ_UNCOMMITTED | READ_COMMITTED) {
        return Answer::Now(refuse_all(request, ErrorCode::UnknownServerError));
    }

    let duplicates = duplicates(&request);
    let mut refused = BTreeSet::new();
    let mut topics: Vec<(String, Vec<RequestedPartition>)> =
        Vec::with_capacity(request.topics.len());
    let mut places = BTreeMap::new();
    for topic in &request.topics {
        let place = *places.entry(topic.name.as_str()).or_insert_with(|| {
            topics.push((topic.name.clone(), Vec::new()));
            topics.len() - 1
        });

        for asked in &topic.partitions {
            let key = (topic.name.as_str(), asked.partition_index);
            let partition = if duplicates.contains(&key) {
                if !refused.insert(key) {
                    continue;
                }
                Err(ErrorCode::InvalidRequest)
            } else if !is_supported(asked.timestamp, version) {
                Err(ErrorCode::UnsupportedVersion)
            } else {
                context.partition(&topic.name, PartitionIndex(asked.partition_index))
            };

            topics[place].1.push((asked.clone(), partition));
        }
    }

    topics.retain(|(_, partitions)| !partitions.is_empty());

    let reader = match request.isolation_level {
        _ if request.replica_id != CONSUMER => FetchIsolation::Replica,
        READ_COMMITTED => FetchIsolation::OfCommitted,
        _ => FetchIsolation::OfAll,
    };

    let remote_logs = context.broker.remote_logs.clone();
    let look_up = move |(asked, partition): &RequestedPartition| {
        let partition = partition.as_ref().map_err(|error| *error);
        let answer =
            partition.and_then(|it| lookup(it, asked, version, reader, remote_logs.as_deref()));
        respond(asked.partition_index, answer)
    };

    let requested = topics.iter().flat_map(|(_, partitions)| partitions);
    let up_to_end = requested.filter(|(asked, _)| asked.timestamp != EARLIEST);
    let syncing = SyncingEnds::of(up_to_end.filter_map(|(_, it)| it.as_ref().ok()));

    // Other timestamps are answered from memory.
    let mut all_asked = request.topics.iter().flat_map(|topic| &topic.partitions);
    if syncing.is_empty() && !all_asked.any(|asked| is_looked_up(asked.timestamp)) {
        let answer =
            |(name, partitions): (String, Vec<RequestedPartition>)| ListOffsetsTopicResponse {
                name,
                partitions: partitions.iter().map(&look_up).collect(),
            };
        let topics = topics.into_iter().map(answer).collect();
        return Answer::Now(ListOffsetsResponse {
            topics,
            ..ListOffsetsResponse::default()
        });
    }

    let asked_timeout = u64::try_from(request.timeout_ms)
        .ok()
        .filter(|it| *it > 0)
        .map(Duration::from_millis);
    let timeout = asked_timeout.unwrap_or_else(|| {
        context
            .broker
            .effective
            .load()
            .remote_log()
            .list_offsets_timeout
    });
    let deadline = Instant::now() + timeout.min(Duration::from_hours(24));

    // Lookups by timestamp may have to read the disk, which must not block a worker.
    Answer::Later(Box::pin(async move {
        let late = syncing.await_commits(deadline).await;
        for (_, partition) in topics.iter_mut().flat_map(|(_, partitions)| partitions) {
            if partition
                .as_ref()
                .is_ok_and(|it| late.contains(it.topic_partition()))
            {
                *partition = Err(ErrorCode::RequestTimedOut);
            }
        }

        let first_look = move |requested| (look_up(&requested), requested);
        let mut answers = run_for_topics(
            topics,
            |(_, it)| it.as_ref().ok(),
            |pools| &pools.reads,
            first_look,
        )
        .await;

        // A search that has reached remote records is repeated, and then waits for their download.
        let mut searches = Vec::new();
        for (answer, (asked, partition)) in
            answers.iter_mut().flat_map(|(_, partitions)| partitions)
        {
            if let Ok(partition) = partition
                && (asked.timestamp >= 0 || asked.timestamp == MAX_TIMESTAMP)
                && answer.error_code == ErrorCode::ReplicaNotAvailable.code()
            {
                searches.push(async move {
                    let found =
                        search_remote(partition, asked.timestamp, version, reader, deadline).await;
                    *answer = respond(asked.partition_index, found);
                });
            }
        }

        join_all(searches).await;

        let topics = answers
            .into_iter()
            .map(|(name, partitions)| ListOffsetsTopicResponse {
                name,
                partitions: partitions.into_iter().map(|(answer, _)| answer).collect(),
            });

        ListOffsetsResponse {
            topics: topics.collect(),
            ..ListOffsetsResponse::default()
        }
    }))
}

/// A requested partition, and either the hosted partition or an error.
type RequestedPartition = (ListOffsetsPartition, Result<Arc<Partition>, ErrorCode>);

/// The kind of reader that asks, which decides where the log ends for it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FetchIsolation {
    /// A consumer of all committed records.
    OfAll,
    /// A consumer with `read_committed`, which does not see open transactions.
    OfCommitted,
    /// Another broker, or a tool that reads like one.
    Replica,
}

impl FetchIsolation {
    fn end(self, partition: &Partition) -> Offset {
        match self {
            Self::OfAll => partition.high_watermark(),
            Self::OfCommitted => partition.last_stable_offset(),
            Self::Replica => partition.reader().log_end_offset(),
        }
    }
}

/// Whether the timestamp requires a lookup in the log's files.
fn is_looked_up(timestamp: i64) -> bool {
    timestamp >= 0 || timestamp == MAX_TIMESTAMP
}

/// Returns the same error for every partition, in the structure of the request.
fn refuse_all(request: ListOffsetsRequest, error: ErrorCode) -> ListOffsetsResponse {
    let refuse = |topic: ListOffsetsTopic| ListOffsetsTopicResponse {
        name: topic.name,
        partitions: topic
            .partitions
            .iter()
            .map(|asked| respond(asked.partition_index, Err(error)))
            .collect(),
    };

    ListOffsetsResponse {
        topics: request.topics.into_iter().map(refuse).collect(),
        ..ListOffsetsResponse::default()
    }
}

/// Returns the partitions named more than once.
fn duplicates(request: &ListOffsetsRequest) -> BTreeSet<(&str, i32)> {
    let mut seen = BTreeSet::new();
    let mut twice = BTreeSet::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            let key = (topic.name.as_str(), partition.partition_index);
            if !seen.insert(key) {
                twice.insert(key);
            }
        }
    }

    twice
}

/// An offset, with the timestamp and leader epoch of its record if there is one.
struct TimestampAndOffset {
    offset: Option<Offset>,
    timestamp: i64,
    leader_epoch: Option<LeaderEpoch>,
}

impl TimestampAndOffset {
    const NOTHING: Self = Self {
        offset: None,
        timestamp: -1,
        leader_epoch: None,
    };
}

/// Whether this version supports the timestamp.
fn is_supported(timestamp: i64, version: i16) -> bool {
    timestamp >= 0
        || SINCE
            .iter()
            .any(|(special, since)| *special == timestamp && version >= *since)
}

fn lookup(
    partition: &Partition,
    asked: &ListOffsetsPartition,
    version: i16,
    asker: FetchIsolation,
    remote_logs: Option<&RemoteLogManager>,
) -> Result<TimestampAndOffset, ErrorCode> {
    let requested = Some(asked.current_leader_epoch)
        .filter(|epoch| *epoch != NO_LEADER_EPOCH)
        .map(LeaderEpoch);

    let leader_epoch = partition
        .check_leadership(requested)
        .map_err(|error| error.error_code())?;

    let reader = partition.reader();
    let end = asker.end(partition);
    let at = |offset| TimestampAndOffset {
        offset: Some(offset),
        timestamp: -1,
        leader_epoch: reader.leader_epoch_at(offset),
    };

    let failed = |error| partition.read_error(error).error_code();
    let found = match asked.timestamp {
        EARLIEST => return Ok(at(reader.log_start_offset())),
        EARLIEST_LOCAL => return Ok(at(reader.local_log_start_offset())),
        LATEST_TIERED | EARLIEST_PENDING_UPLOAD => {
            let offset = tiered_offset(partition, asked.timestamp, remote_logs);
            return Ok(offset.map_or(TimestampAndOffset::NOTHING, at));
        }
        LATEST => {
            check_progress(partition, leader_epoch, version, asker)?;

            // The next records of a mirror have an epoch of its source.
            let leader_epoch = if partition.mirror_epoch().is_some() {
                at(end).leader_epoch
            } else {
                Some(leader_epoch)
            };
            return Ok(TimestampAndOffset {
                offset: Some(end),
                timestamp: -1,
                leader_epoch,
            });
        }
        MAX_TIMESTAMP => reader.max_timestamp(end).map_err(failed)?,
        timestamp => reader
            .offset_for_timestamp(timestamp, end)
            .map_err(failed)?,
    };

    conclude(partition, found, leader_epoch, version, asker)
}

/// The last uploaded offset, or the next one to upload.
fn tiered_offset(
    partition: &Partition,
    timestamp: i64,
    remote_logs: Option<&RemoteLogManager>,
) -> Option<Offset> {
    let remote_logs = remote_logs?;
    if !partition.config().remote_storage_enable {
        return None;
    }

    let remote = remote_logs.partition(partition)?.remote;
    let reader = partition.reader();

    let uploaded_end = remote
        .filter(|it| it.segment_count > 0)
        .map(|it| it.offsets.end);
    match uploaded_end {
        _ if timestamp == LATEST_TIERED => uploaded_end.map(|end| end.plus(-1)),
        Some(end) => Some(end.max(reader.log_start_offset())),
        // As in Kafka, a leader that has not read the bucket yet only answers if all records are local.
        None => (!reader.has_remote_records()).then(|| reader.log_start_offset()),
    }
}

/// Repeats a search by time that has to wait for downloads.
async fn search_remote(
    partition: &Arc<Partition>,
    timestamp: i64,
    version: i16,
    asker: FetchIsolation,
    deadline: Instant,
) -> Result<TimestampAndOffset, ErrorCode> {
    let timestamp = Some(timestamp).filter(|timestamp| *timestamp != MAX_TIMESTAMP);
    let found = offset_for_timestamp(partition, timestamp, asker.end(partition), deadline).await?;
    let leader_epoch = partition
        .check_leadership(None)
        .map_err(|error| error.error_code())?;
    conclude(partition, found, leader_epoch, version, asker)
}

/// The answer to a search by time.
fn conclude(
    partition: &Partition,
    found: Option<(Offset, i64, LeaderEpoch)>,
    leader_epoch: LeaderEpoch,
    version: i16,
    asker: FetchIsolation,
) -> Result<TimestampAndOffset, ErrorCode> {
    match found {
        Some((offset, timestamp, leader_epoch)) => Ok(TimestampAndOffset {
            offset: Some(offset),
            timestamp,
            leader_epoch: Some(leader_epoch),
        }),
        None => {
            check_progress(partition, leader_epoch, version, asker)?;
            Ok(TimestampAndOffset::NOTHING)
        }
    }
}

/// Refuses a consumer while the high watermark lags. A new leader only knows all committed records once the high
/// watermark has reached the start of its epoch. Until then, a consumer could receive an end offset below an earlier
/// one (KIP-207).
fn check_progress(
    partition: &Partition,
    leader_epoch: LeaderEpoch,
    version: i16,
    asker: FetchIsolation,
) -> Result<(), ErrorCode> {
    if !partition.is_high_watermark_behind(leader_epoch) || asker == FetchIsolation::Replica {
        return Ok(());
    }

    Err(if version >= OFFSET_NOT_AVAILABLE_FROM {
        ErrorCode::OffsetNotAvailable
    } else {
        ErrorCode::LeaderNotAvailable
    })
}

fn respond(
    partition_index: i32,
    answer: Result<TimestampAndOffset, ErrorCode>,
) -> ListOffsetsPartitionResponse {
    match answer {
        Ok(found) => ListOffsetsPartitionResponse {
            partition_index,
            error_code: ErrorCode::None.code(),
            timestamp: found.timestamp,
            offset: found.offset.map_or(-1, |offset| offset.0),
            leader_epoch: found.leader_epoch.map_or(-1, |epoch| epoch.0),
        },
        Err(error) => ListOffsetsPartitionResponse {
            partition_index,
            error_code: error.code(),
            ..ListOffsetsPartitionResponse::default()
        },
    }
}

#[cfg(test)]
mod tests {
    use super::is_supported;

    #[test]
    fn special_timestamps_depend_on_the_version() {
        assert!(is_supported(0, 1) && is_supported(-1, 1) && is_supported(-2, 1));
        assert!(!is_supported(-3, 6) && is_supported(-3, 7));
        assert!(!is_supported(-6, 10) && is_supported(-6, 11));
        assert!(!is_supported(-7, 11));
    }
}
