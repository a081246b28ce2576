//! How far groups are behind: in records, and in time.
//!
//! The coordinator of a group knows its committed offsets; the leader of a partition knows the end of the log and when it
//! grew. So coordinators ask the leaders, with one request for each.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dohle_group_coordinator::GroupSummary;
use dohle_metadata::Image;
use dohle_model::{BrokerId, Offset, PartitionIndex, TopicId, TopicName};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::describe_lag_request::{LagPartition, LagTopic};
use dohle_protocol::messages::describe_lag_response::{LagPartitionResult, LagTopicResult};
use dohle_protocol::messages::{DescribeLagRequest, DescribeLagResponse};
use dohle_replication::{Partition, PartitionError, ReplicaManager, run_for_topics};
use futures_util::future::join_all;
use tokio::time::{Instant, timeout_at};

use crate::state::BrokerState;

/// How long another broker may take. The lag in partitions that it leads is then left out.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// The number of committed offsets whose lag is reported. Groups beyond it are left out, because every one costs the
/// monitoring system a time series.
const OFFSETS_MAX: usize = 10_000;

/// The lag of one group in one partition.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct GroupLag {
    pub(crate) group_id: String,
    pub(crate) topic: TopicName,
    pub(crate) partition: i32,
    /// The committed offset.
    pub(crate) offset: i64,
    /// The number of records after it.
    pub(crate) records: i64,
    /// The time since the first of them was appended. `None` if it is not known.
    pub(crate) time: Option<Duration>,
}

/// The lag of all groups, and the number of groups left out.
#[derive(Debug, Default)]
pub(crate) struct Lags {
    pub(crate) lags: Vec<GroupLag>,
    pub(crate) groups_omitted: usize,
}

/// Collects the lag of groups that this broker coordinates.
pub(crate) async fn collect(state: &Arc<BrokerState>, groups: &[GroupSummary]) -> Lags {
    let image = state.image.load_full();
    let mut reported = 0;
    let mut offsets = 0;
    for group in groups {
        offsets += group.offsets.len();
        if offsets > OFFSETS_MAX {
            break;
        }
        reported += 1;
    }
    let (groups, omitted) = groups.split_at(reported);
    let deadline = Instant::now() + REQUEST_TIMEOUT;
    let committed = groups.iter().flat_map(|group| &group.offsets).filter_map(|(topic, partition, offset)| {
        Some((image.topic(topic)?.id, PartitionIndex(*partition), Some(*offset)))
    });
    let answers = requests(&image, committed).into_iter().map(|(leader, request)| async move {
        let response = ask(state, leader, &request, deadline).await?;
        Some((request, response))
    });
    let known: BTreeMap<_, _> = join_all(answers).await.into_iter().flatten().flat_map(results).collect();
    let mut lags = Vec::new();
    for group in groups {
        for (topic, partition, offset) in &group.offsets {
            let Some(topic_id) = image.topic(topic).map(|topic| topic.id) else { continue };
            let Some(found) = known.get(&(topic_id, *partition)) else { continue };
            let records = (found.end_offset - offset).max(0);
            let age =
                found.ages_ms.get(offset).and_then(|age_ms| u64::try_from(*age_ms).ok()).map(Duration::from_millis);
            lags.push(GroupLag {
                group_id: group.group_id.clone(),
                topic: topic.clone(),
                partition: *partition,
                offset: *offset,
                records,
                time: if records == 0 { Some(Duration::ZERO) } else { age },
            });
        }
    }
    Lags { lags, groups_omitted: omitted.len() }
}

/// Returns the high watermarks of partitions, or the error codes of their leaders. A partition is missing if it has no leader, or
/// if that has not answered by the `deadline`.
pub(crate) async fn end_offsets(
    state: &BrokerState,
    partitions: &[(TopicId, PartitionIndex)],
    deadline: Instant,
) -> BTreeMap<(TopicId, PartitionIndex), Result<i64, i16>> {
    let requests = requests(&state.image.load(), partitions.iter().map(|(topic, index)| (*topic, *index, None)));
    let answers =
        requests.into_iter().map(|(leader, request)| async move { ask(state, leader, &request, deadline).await });
    let mut ends = BTreeMap::new();
    for topic in join_all(answers).await.into_iter().flatten().flat_map(|response| response.topics) {
        for LagPartitionResult { partition_index, error_code, end_offset, .. } in topic.partitions {
            let end = if error_code == ErrorCode::None.code() { Ok(end_offset) } else { Err(error_code) };
            ends.insert((TopicId(topic.topic_id), PartitionIndex(partition_index)), end);
        }
    }
    ends
}

/// Sends a request to a leader, which may be this broker. Returns `None` if there is no response by the `deadline`.
async fn ask(
    state: &BrokerState,
    leader: BrokerId,
    request: &DescribeLagRequest,
    deadline: Instant,
) -> Option<DescribeLagResponse> {
    if leader == state.node_id {
        // A disk that hangs may take longer than another broker.
        return timeout_at(deadline, describe(&state.replicas, request)).await.ok();
    }
    let response = state.peers.describe_lag(leader, request, deadline).await;
    response
        .inspect_err(|error| tracing::debug!(%leader, %error, "the lag in partitions of this leader is not known"))
        .ok()
}

/// The answer for one partition.
struct PartitionLag {
    end_offset: i64,
    /// By committed offset. -1 if it is not known.
    ages_ms: BTreeMap<i64, i64>,
}

/// Combines the offsets of a request with the ages in its response, by topic and partition.
fn results(
    (request, response): (DescribeLagRequest, DescribeLagResponse),
) -> impl Iterator<Item = ((TopicId, i32), PartitionLag)> {
    request.topics.into_iter().zip(response.topics).flat_map(|(asked, answered)| {
        let topic = TopicId(asked.topic_id);
        let pairs = asked.partitions.into_iter().zip(answered.partitions);
        pairs.filter(|(_, answered)| answered.error_code == ErrorCode::None.code()).map(move |(asked, answered)| {
            let ages_ms = asked.offsets.into_iter().zip(answered.ages_ms).collect();
            ((topic, asked.partition_index), PartitionLag { end_offset: answered.end_offset, ages_ms })
        })
    })
}

/// Asks each leader for the ends of its partitions, and for the ages of the records at the offsets that are given.
fn requests(
    image: &Image,
    wanted: impl Iterator<Item = (TopicId, PartitionIndex, Option<i64>)>,
) -> BTreeMap<BrokerId, DescribeLagRequest> {
    let mut by_leader: BTreeMap<BrokerId, BTreeMap<TopicId, BTreeMap<i32, Vec<i64>>>> = BTreeMap::new();
    for (topic, partition, offset) in wanted {
        let Some(leader) = image.topic_by_id(topic).and_then(|topic| topic.partition(partition)?.leader) else {
            continue;
        };
        by_leader.entry(leader).or_default().entry(topic).or_default().entry(partition.0).or_default().extend(offset);
    }
    let topic = |(id, partitions): (TopicId, BTreeMap<i32, Vec<i64>>)| LagTopic {
        topic_id: id.0,
        partitions: partitions
            .into_iter()
            .map(|(partition_index, offsets)| LagPartition { partition_index, offsets })
            .collect(),
    };
    by_leader
        .into_iter()
        .map(|(leader, topics)| (leader, DescribeLagRequest { topics: topics.into_iter().map(topic).collect() }))
        .collect()
}

/// Answers for the partitions that this broker leads.
pub(crate) async fn describe(replicas: &Arc<ReplicaManager>, request: &DescribeLagRequest) -> DescribeLagResponse {
    type RequestedPartition = (LagPartition, Option<Arc<Partition>>);
    let topic = |asked: &LagTopic| {
        let hosted = replicas.topic_by_id(TopicId(asked.topic_id));
        let partition = |asked: &LagPartition| -> RequestedPartition {
            let hosted = hosted.as_ref().and_then(|topic| topic.partition(PartitionIndex(asked.partition_index)));
            (asked.clone(), hosted.cloned())
        };
        (asked.topic_id, asked.partitions.iter().map(partition).collect::<Vec<_>>())
    };
    let manager = Arc::clone(replicas);
    let describe = move |(asked, hosted): RequestedPartition| {
        let described = match hosted {
            Some(partition) => describe_partition(&manager, &partition, &asked.offsets),
            None => Err(PartitionError::NotHosted),
        };
        let result = LagPartitionResult { partition_index: asked.partition_index, ..Default::default() };
        match described {
            Ok((end_offset, ages_ms)) => LagPartitionResult { end_offset, ages_ms, ..result },
            Err(error) => LagPartitionResult { error_code: error.error_code().code(), ..result },
        }
    };
    let topics: Vec<(_, Vec<RequestedPartition>)> = request.topics.iter().map(topic).collect();
    let described = run_for_topics(topics, |(_, hosted)| hosted.as_ref(), |pools| &pools.reads, describe).await;
    let topics = described.into_iter().map(|(topic_id, partitions)| LagTopicResult { topic_id, partitions }).collect();
    DescribeLagResponse { topics }
}

fn describe_partition(
    replicas: &ReplicaManager,
    partition: &Partition,
    offsets: &[i64],
) -> Result<(i64, Vec<i64>), PartitionError> {
    partition.check_leadership(None)?;
    let (start, end) = (partition.reader().log_start_offset(), partition.high_watermark());
    let age = |offset: &i64| {
        // Records before the start of the log are gone: the group can only continue there.
        let next = Offset(*offset).max(start);
        let age = if next < end { replicas.record_age(partition, next)? } else { None };
        Ok(age.map_or(-1, |age| i64::try_from(age.as_millis()).unwrap_or(i64::MAX)))
    };
    Ok((end.0, offsets.iter().map(age).collect::<Result<_, PartitionError>>()?))
}
