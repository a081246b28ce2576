//! Looks for messages in the formats 0 and 1. They are the oldest of a partition, so its first batch shows them.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use dohle_model::BrokerId;
use dohle_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use dohle_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use dohle_protocol::messages::{FetchRequest, FetchResponse, ListOffsetsRequest};
use dohle_protocol::mirrors::MirrorSeverity::{Note, Warning};
use dohle_protocol::stored_batch::old_message_size;
use futures_util::{FutureExt, StreamExt, stream};
use parking_lot::Mutex;
use tokio::time::timeout;

use super::report::{Report, StepError};
use super::{BROKERS_AT_ONCE, Selection};
use crate::source::{SourceCluster, SourceConnection, SourceError};

/// The most bytes that a check reads. The source may be in production, and has to read them from its disks.
const READ_BYTES_MAX: usize = 128 * 1024 * 1024;
const TIME_MAX: Duration = Duration::from_secs(10);
/// The size that a fetch asks of each partition. A larger batch arrives only if it is the first of its response.
const PARTITION_BYTES: i32 = 16 * 1024;
pub(super) const PARTITIONS_PER_FETCH: usize = 64;
/// The last version of Fetch with the names of topics.
pub(super) const FETCH_VERSION_MAX: i16 = 12;
const EARLIEST_TIMESTAMP: i64 = -2;

/// The indexes of the partitions that a broker leads, by topic.
pub(super) type LedPartitions<'a> = BTreeMap<&'a str, Vec<i32>>;

/// The log start offset of a partition. The first partitions of all topics sort before their second ones, in case the
/// time does not suffice for all.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LogStart<'a> {
    pub(super) index: i32,
    pub(super) topic: &'a str,
    pub(super) offset: i64,
}

#[derive(Debug, Default)]
pub(super) struct Tally {
    read_bytes: usize,
    pub(super) seen: usize,
    pub(super) old: Vec<String>,
}

impl Tally {
    /// Counts the first batches in a response. Returns the partitions whose first batch did not fit into it.
    pub(super) fn count<'a>(
        &mut self,
        mut asked: Vec<LogStart<'a>>,
        response: &FetchResponse,
    ) -> Vec<LogStart<'a>> {
        asked.retain(|start| {
            let mut of_topic = response
                .responses
                .iter()
                .filter(|it| it.topic == start.topic)
                .flat_map(|it| &it.partitions);
            let Some(found) =
                of_topic.find(|it| it.partition_index == start.index && it.error_code == 0)
            else {
                return response.throttle_time_ms > 0;
            };

            let records = found.records.as_deref().unwrap_or_default();
            let is_seen = !records.is_empty() || found.high_watermark <= start.offset;
            self.read_bytes += records.len();
            self.seen += usize::from(is_seen);
            if old_message_size(records).is_some() {
                self.old.push(format!("{}-{}", start.topic, start.index));
            }

            !is_seen
        });

        asked
    }
}

pub(super) async fn check(
    source: &SourceCluster,
    topics: &Selection<'_>,
    report: &Report,
) -> Result<(), StepError> {
    let mut leaders = BTreeMap::<i32, LedPartitions<'_>>::new();
    let mut count = 0;
    for (name, topic) in topics {
        count += topic.partitions.len();
        for partition in topic
            .partitions
            .iter()
            .filter(|partition| partition.leader_id >= 0)
        {
            leaders
                .entry(partition.leader_id)
                .or_default()
                .entry(name)
                .or_default()
                .push(partition.partition_index);
        }
    }

    let tally = Mutex::default();
    let reads: Vec<_> = leaders
        .iter()
        .map(|(leader, led)| read(source, BrokerId(*leader), led, &tally))
        .collect();
    let reading = stream::iter(reads)
        .buffer_unordered(BROKERS_AT_ONCE)
        .collect::<Vec<_>>()
        .boxed();
    let outcomes = timeout(TIME_MAX.min(report.time_left() / 2), reading)
        .await
        .unwrap_or_default();

    let Tally { seen, mut old, .. } = tally.into_inner();
    old.sort();

    let remedy = "They will fail until `dohle mirror recover` continues after these messages, which are not copied.";
    report.add_list(
        Warning,
        "These partitions begin with messages in the old format 0 or 1",
        &old,
        remedy,
    );

    if seen < count {
        report.add(
            Note,
            format!("Only {seen} of {count} partitions could be searched for old message formats."),
        );
    }

    Ok(outcomes.into_iter().collect::<Result<(), SourceError>>()?)
}

async fn read(
    source: &SourceCluster,
    leader: BrokerId,
    led: &LedPartitions<'_>,
    tally: &Mutex<Tally>,
) -> Result<(), SourceError> {
    let connection = source.connect(leader).await?;
    let mut waiting = VecDeque::from(log_starts(&connection, led).await?);
    while !waiting.is_empty() && tally.lock().read_bytes < READ_BYTES_MAX {
        let asked: Vec<_> = waiting
            .drain(..waiting.len().min(PARTITIONS_PER_FETCH))
            .collect();
        let request = FetchRequest {
            topics: asked.iter().map(fetch_topic).collect(),
            ..Default::default()
        };
        let response = connection
            .request_at_most(FETCH_VERSION_MAX, &request)
            .await?;

        let unseen = tally.lock().count(asked, &response);
        if unseen.len() < request.topics.len() || response.throttle_time_ms > 0 {
            waiting.extend(unseen);
        }
    }

    Ok(())
}

pub(super) fn fetch_topic(start: &LogStart<'_>) -> FetchTopic {
    let partition = FetchPartition {
        partition: start.index,
        fetch_offset: start.offset,
        partition_max_bytes: PARTITION_BYTES,
        ..Default::default()
    };

    FetchTopic {
        topic: start.topic.to_owned(),
        partitions: vec![partition],
        ..Default::default()
    }
}

pub(super) async fn log_starts<'a>(
    connection: &SourceConnection,
    led: &LedPartitions<'a>,
) -> Result<Vec<LogStart<'a>>, SourceError> {
    let mut request = ListOffsetsRequest {
        replica_id: -1,
        ..Default::default()
    };
    for (name, indexes) in led {
        let earliest = |partition_index| ListOffsetsPartition {
            partition_index,
            timestamp: EARLIEST_TIMESTAMP,
            ..Default::default()
        };
        request.topics.push(ListOffsetsTopic {
            name: (*name).to_owned(),
            partitions: indexes.iter().copied().map(earliest).collect(),
        });
    }

    let mut starts = Vec::new();
    for listed in connection.request(&request).await?.topics {
        let Some((&topic, _)) = led.get_key_value(listed.name.as_str()) else {
            continue;
        };

        let found = listed
            .partitions
            .iter()
            .filter(|partition| partition.error_code == 0);
        starts.extend(found.map(|it| LogStart {
            index: it.partition_index,
            topic,
            offset: it.offset,
        }));
    }

    starts.sort_unstable();
    Ok(starts)
}
