//! How far groups are behind: in records, and in time.
//!
//! The coordinator of a group knows its committed offsets; the leader of a partition knows the end of the log and when
//! it grew. So coordinators ask the leaders, with one request for each. `progress` has the definition of lag and age.

pub(crate) mod history;
mod kafka_leaders;
pub(crate) mod leader_epochs;
mod progress;
pub(crate) mod sampling;
mod searches;
pub(crate) mod share_states;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicI64;
use std::time::Duration;

use arc_swap::ArcSwap;
use dohle_coordinator_runtime::join_all;
use dohle_group_coordinator::{GroupCoordinator, GroupSummary};
use dohle_metadata::Image;
use dohle_model::{BrokerId, LeaderEpoch, Offset, PartitionIndex, TopicId};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::describe_lag_request::{LagPartition, LagTopic};
use dohle_protocol::messages::describe_lag_response::{LagPartitionResult, LagTopicResult};
use dohle_protocol::messages::{DescribeLagRequest, DescribeLagResponse};
use dohle_replication::{NextRecord, Partition, PartitionError, ReplicaManager, run_for_topics};
use parking_lot::Mutex;
use tokio::task::coop::consume_budget;
use tokio::time::{Instant, timeout_at};

use self::history::LagHistory;
use self::kafka_leaders::DeniedTopics;
use self::progress::{CUT_SHORT, LogOffsets, Position};
pub(crate) use self::progress::{LagSum, PartitionProgress};
use self::searches::Searches;
use crate::coordination::share_state::ShareStatePersister;
use crate::outbound::peers::BrokerConnections;

/// How long another broker may take. The lag in the partitions that it leads, or whose share state it has, is then not
/// known.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// The number of partitions whose lag the metrics report, for share groups and for the others. Groups beyond it are
/// left out, because every one costs the monitoring system a time series.
pub(crate) const METRICS_PARTITIONS_MAX: usize = 10_000;
/// The number of partitions that one request of a client measures.
pub(crate) const REQUEST_PARTITIONS_MAX: usize = 200_000;
/// The number of batches whose headers a leader reads for one request. The lags at further offsets are not known.
const BATCHES_MAX: i64 = 20_000;

/// Measures the lag of the groups that this broker coordinates, and keeps its history.
#[derive(Debug)]
pub(crate) struct LagMonitor {
    image: Arc<ArcSwap<Image>>,
    replicas: Arc<ReplicaManager>,
    peers: Arc<BrokerConnections>,
    groups: GroupCoordinator,
    pub(super) share_state: ShareStatePersister,
    denied_topics: DeniedTopics,
    searches: Mutex<Searches>,
    /// The lag of the last hour, filled in by [`sampling::run`].
    pub(crate) history: Mutex<LagHistory>,
}

impl LagMonitor {
    pub(crate) fn new(
        replicas: Arc<ReplicaManager>,
        peers: Arc<BrokerConnections>,
        groups: GroupCoordinator,
        share_state: ShareStatePersister,
    ) -> Self {
        let image = Arc::clone(&peers.routes.image);
        let history = Mutex::new(LagHistory::new(Instant::now()));
        let denied_topics = DeniedTopics::default();
        let searches = Mutex::default();

        Self {
            image,
            replicas,
            peers,
            groups,
            share_state,
            denied_topics,
            searches,
            history,
        }
    }
}

/// Returns the partitions of each group, ordered by topic. A group is `None` if the partitions that are measured would
/// be more than `partitions_max` with it.
pub(crate) async fn measure(
    monitor: &LagMonitor,
    groups: &[&GroupSummary],
    partitions_max: usize,
) -> Vec<Option<Vec<PartitionProgress>>> {
    let image = &monitor.image.load_full();
    let deadline = Instant::now() + REQUEST_TIMEOUT;
    let mut room = partitions_max;
    let fitting = groups.iter().map(|group| {
        room = room.checked_sub(group.partition_count())?;
        Some(*group)
    });
    let fitting: Vec<Option<&GroupSummary>> = fitting.collect();
    let sharing = fitting
        .iter()
        .flatten()
        .filter(|group| !group.share_partitions.is_empty());

    let sharing: Vec<&GroupSummary> = sharing.copied().collect();
    let mut started = share_states::positions(monitor, image, &sharing, deadline)
        .await
        .into_iter();

    // With thousands of groups, the loops yield, so that the worker's connections are served in between.
    let mut measured = Vec::new();
    let mut wanted = WantedOffsets::default();
    for group in fitting {
        let partitions = group.map(|group| {
            let mut partitions = match group.share_partitions.is_empty() {
                true => committed_positions(image, group),
                false => started.next().unwrap_or_default(),
            };
            monitor
                .searches
                .lock()
                .resume(&group.group_id, &mut partitions);

            partitions
        });

        for progress in partitions
            .iter()
            .flatten()
            .filter(|it| it.position != Position::Unknown)
        {
            if let Some(question) = wanted.add(
                image,
                (progress.topic_id, PartitionIndex(progress.partition)),
            ) {
                question.offsets.insert(progress.search.reached);
            }
        }

        measured.push(partitions);
        consume_budget().await;
    }

    // The ends are read last, so that no offset is past its end.
    let answers = ask_all(monitor, wanted, Instant::now() + REQUEST_TIMEOUT).await;
    let known: BTreeMap<_, _> = answers
        .filter(|(.., answer)| answer.error_code == ErrorCode::None.code())
        .map(|(topic, asked, answer)| {
            (
                (topic, asked.partition_index),
                LogOffsets::new(asked.offsets, answer),
            )
        })
        .collect();

    for (group, partitions) in groups.iter().zip(&mut measured) {
        let Some(partitions) = partitions else {
            continue;
        };

        for progress in &mut *partitions {
            let log = known.get(&(progress.topic_id, progress.partition));
            progress.lag = log.and_then(|log| log.lag_at(progress.position, &mut progress.search));
        }

        monitor
            .searches
            .lock()
            .keep(&group.group_id, partitions, Instant::now());
        consume_budget().await;
    }

    measured
}

fn committed_positions(image: &Image, group: &GroupSummary) -> Vec<PartitionProgress> {
    let mut positions = BTreeMap::new();
    for topic in group
        .uncommitted
        .iter()
        .filter_map(|it| image.topic(&it.topic))
    {
        positions.extend(
            topic
                .partitions()
                .map(|(index, _)| ((&topic.name, index.0), Position::Uncommitted)),
        );
    }

    for (topic, index, offset) in &group.offsets {
        positions.insert(
            (topic, *index),
            Position::At {
                offset: *offset,
                finished: 0,
            },
        );
    }

    let progress = positions
        .into_iter()
        .filter_map(|((name, index), position)| {
            Some(PartitionProgress::new(image.topic(name)?, index, position))
        });
    progress.collect()
}

/// Returns the high watermarks of partitions, or the error codes of their leaders. A partition is missing if it has no
/// leader, or if that has not answered by the `deadline`.
pub(crate) async fn end_offsets(
    monitor: &LagMonitor,
    partitions: &[(TopicId, PartitionIndex)],
    deadline: Instant,
) -> BTreeMap<(TopicId, PartitionIndex), Result<i64, i16>> {
    let image = monitor.image.load_full();
    let mut wanted = WantedOffsets::default();
    for partition in partitions {
        wanted.add(&image, *partition);
    }

    let end = |(
        topic,
        _,
        LagPartitionResult {
            partition_index,
            error_code,
            end_offset,
            ..
        },
    )| {
        let end = if error_code == ErrorCode::None.code() {
            Ok(end_offset)
        } else {
            Err(error_code)
        };
        ((topic, PartitionIndex(partition_index)), end)
    };

    ask_all(monitor, wanted, deadline).await.map(end).collect()
}

/// Asks all leaders at once. Returns the question and the answer for each partition whose leader has responded.
async fn ask_all(
    monitor: &LagMonitor,
    wanted: WantedOffsets,
    deadline: Instant,
) -> impl Iterator<Item = (TopicId, LagPartition, LagPartitionResult)> {
    let calls = wanted
        .into_requests()
        .into_iter()
        .map(|(leader, request)| async move {
            let response = ask(monitor, leader, &request, deadline).await?;
            Some(request.topics.into_iter().zip(response.topics))
        });

    join_all(calls)
        .await
        .into_iter()
        .flatten()
        .flatten()
        .flat_map(|(asked, answered)| {
            let pairs = asked.partitions.into_iter().zip(answered.partitions);
            pairs.map(move |(question, answer)| (TopicId(asked.topic_id), question, answer))
        })
}

/// Sends a request to a leader, which may be this broker. Returns `None` if there is no response by the `deadline`.
async fn ask(
    monitor: &LagMonitor,
    leader: BrokerId,
    request: &DescribeLagRequest,
    deadline: Instant,
) -> Option<DescribeLagResponse> {
    if leader == monitor.peers.node_id {
        // A disk that hangs may take longer than another broker.
        return timeout_at(deadline, describe(&monitor.replicas, request))
            .await
            .ok();
    }

    let response = match monitor.peers.runs_kafka(leader) {
        true => {
            kafka_leaders::describe(
                &monitor.peers,
                &monitor.denied_topics,
                leader,
                request,
                deadline,
            )
            .await
        }
        false => monitor.peers.describe_lag(leader, request, deadline).await,
    };

    response
        .inspect_err(|error| tracing::debug!(%leader, %error, "the lag in partitions of this leader is not known"))
        .ok()
}

/// The partitions whose ends are wanted, by leader and topic.
#[derive(Default)]
struct WantedOffsets(BTreeMap<BrokerId, BTreeMap<TopicId, BTreeMap<i32, Question>>>);

/// What is wanted of a partition besides its end.
#[derive(Default)]
struct Question {
    /// The offsets whose ages are wanted.
    offsets: BTreeSet<i64>,
    /// The leader epochs whose ends are wanted.
    epochs: BTreeSet<i32>,
}

impl WantedOffsets {
    /// Returns `None` for a partition without a leader, which is left out.
    fn add(
        &mut self,
        image: &Image,
        (topic, partition): (TopicId, PartitionIndex),
    ) -> Option<&mut Question> {
        let leader = image.topic_by_id(topic)?.partition(partition)?.leader?;
        Some(
            self.0
                .entry(leader)
                .or_default()
                .entry(topic)
                .or_default()
                .entry(partition.0)
                .or_default(),
        )
    }

    fn into_requests(self) -> BTreeMap<BrokerId, DescribeLagRequest> {
        let partition = |(partition_index, Question { offsets, epochs })| LagPartition {
            partition_index,
            offsets: Vec::from_iter(offsets),
            epochs: Vec::from_iter(epochs),
        };
        let topic = |(id, partitions): (TopicId, BTreeMap<i32, Question>)| LagTopic {
            topic_id: id.0,
            partitions: partitions.into_iter().map(partition).collect(),
        };
        let request = |topics: BTreeMap<_, _>| DescribeLagRequest {
            topics: topics.into_iter().map(topic).collect(),
        };

        self.0
            .into_iter()
            .map(|(leader, topics)| (leader, request(topics)))
            .collect()
    }
}

/// Answers for the partitions that this broker leads.
pub(crate) async fn describe(
    replicas: &Arc<ReplicaManager>,
    request: &DescribeLagRequest,
) -> DescribeLagResponse {
    type RequestedPartition = (LagPartition, Option<Arc<Partition>>);

    let topic = |asked: &LagTopic| {
        let hosted = replicas.topic_by_id(TopicId(asked.topic_id));
        let partition = |asked: &LagPartition| -> RequestedPartition {
            let hosted = hosted
                .as_ref()
                .and_then(|topic| topic.partition(PartitionIndex(asked.partition_index)));
            (asked.clone(), hosted.cloned())
        };

        (
            asked.topic_id,
            asked.partitions.iter().map(partition).collect::<Vec<_>>(),
        )
    };

    let manager = Arc::clone(replicas);
    let batches_left = Arc::new(AtomicI64::new(BATCHES_MAX));
    let describe = move |(asked, hosted): RequestedPartition| {
        let described = match hosted {
            Some(partition) => describe_partition(&manager, &partition, &asked, &batches_left),
            None => Err(PartitionError::NotHosted),
        };
        let result = described.unwrap_or_else(|error| LagPartitionResult {
            error_code: error.error_code().code(),
            ..Default::default()
        });

        LagPartitionResult {
            partition_index: asked.partition_index,
            ..result
        }
    };

    let topics: Vec<(_, Vec<RequestedPartition>)> = request.topics.iter().map(topic).collect();
    let described = run_for_topics(
        topics,
        |(_, hosted)| hosted.as_ref(),
        |pools| &pools.reads,
        describe,
    )
    .await;

    let topics = described
        .into_iter()
        .map(|(topic_id, partitions)| LagTopicResult {
            topic_id,
            partitions,
        })
        .collect();

    DescribeLagResponse { topics }
}

fn describe_partition(
    replicas: &ReplicaManager,
    partition: &Partition,
    LagPartition {
        offsets, epochs, ..
    }: &LagPartition,
    batches_left: &AtomicI64,
) -> Result<LagPartitionResult, PartitionError> {
    let leader_epoch = partition.check_leadership(None)?;

    // With a high watermark that is too low, a group would seem to have less to do than it has.
    let wants_lag = epochs.is_empty() || !offsets.is_empty();
    if wants_lag && partition.is_high_watermark_behind(leader_epoch) {
        return Ok(LagPartitionResult {
            error_code: ErrorCode::OffsetNotAvailable.code(),
            leader_epoch: leader_epoch.0,
            ..Default::default()
        });
    }

    // Read first, so that the last stable offset is not past the high watermark.
    let last_stable_offset = partition.last_stable_offset().0;
    let end = partition.high_watermark();
    let mut result = LagPartitionResult {
        end_offset: end.0,
        last_stable_offset,
        leader_epoch: leader_epoch.0,
        ..Default::default()
    };

    for offset in offsets.iter().copied().map(Offset) {
        let next = match offset > partition.reader().log_end_offset() {
            true => NextRecord {
                offset,
                age: None,
                is_cut_short: false,
            },
            false => replicas.next_record(partition, offset, end, batches_left)?,
        };

        result.next_offsets.push(next.offset.0);

        let unknown = if next.is_cut_short { CUT_SHORT } else { -1 };
        result.ages_ms.push(next.age.map_or(unknown, |age| {
            i64::try_from(age.as_millis()).unwrap_or(i64::MAX)
        }));
    }

    let end_of = |epoch: &i32| partition.end_of_earlier_epoch(LeaderEpoch(*epoch));
    result.epoch_ends = epochs
        .iter()
        .map(|epoch| end_of(epoch).map_or(-1, |end| end.0))
        .collect();

    // Read last, so that records which were deleted during a search are not mistaken for markers.
    Ok(LagPartitionResult {
        log_start_offset: partition.reader().log_start_offset().min(end).0,
        ..result
    })
}
