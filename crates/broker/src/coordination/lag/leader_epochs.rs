//! Asks the leaders of partitions for their epochs and ends, which this broker's metadata may lack.

use std::collections::BTreeMap;
use std::time::Duration;

use dohle_model::{LeaderEpoch, PartitionIndex, TopicId};
use dohle_protocol::ErrorCode;
use tokio::time::{Instant, sleep};

use super::{LagMonitor, REQUEST_TIMEOUT, WantedOffsets, ask_all};

/// How long the metadata may take to name another leader, after a broker has answered that it does not lead.
const NEW_LEADER_WAIT_MAX: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(100);

type Partition = (TopicId, PartitionIndex);

/// What the leader of a partition has answered.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Leadership {
    pub(crate) leader_epoch: LeaderEpoch,
    /// The high watermark, if the leader knows it.
    pub(crate) end_offset: Option<i64>,
}

/// Returns how each partition is led, or `NOT_LEADER_OR_FOLLOWER` if the metadata keeps naming a broker
/// that does not lead. A partition is missing if it has no leader that answers, or if that runs Apache Kafka or an
/// earlier release.
pub(crate) async fn ask(
    monitor: &LagMonitor,
    partitions: &[Partition],
) -> BTreeMap<Partition, Result<Leadership, ErrorCode>> {
    let deadline = Instant::now() + NEW_LEADER_WAIT_MAX;
    let mut epochs = BTreeMap::new();

    let mut moved = ask_once(monitor, partitions, &mut epochs).await;
    while !moved.is_empty() && Instant::now() < deadline {
        sleep(RETRY_DELAY).await;
        moved = ask_once(monitor, &moved, &mut epochs).await;
    }

    let known = epochs
        .into_iter()
        .map(|(partition, epoch)| (partition, Ok(epoch)));
    let failed = moved
        .into_iter()
        .map(|partition| (partition, Err(ErrorCode::NotLeaderOrFollower)));
    known.chain(failed).collect()
}

/// Adds the answers to `epochs`, and returns the partitions whose supposed leader does not lead.
async fn ask_once(
    monitor: &LagMonitor,
    partitions: &[Partition],
    epochs: &mut BTreeMap<Partition, Leadership>,
) -> Vec<Partition> {
    let image = monitor.image.load_full();
    let mut wanted = WantedOffsets::default();
    for partition in partitions {
        wanted.add(&image, *partition);
    }
    wanted
        .0
        .retain(|leader, _| !monitor.peers.runs_kafka(*leader));

    let mut moved = Vec::new();
    for (topic, _, answer) in ask_all(monitor, wanted, Instant::now() + REQUEST_TIMEOUT).await {
        let partition = (topic, PartitionIndex(answer.partition_index));
        if answer.leader_epoch >= 0 {
            let leadership = Leadership {
                leader_epoch: LeaderEpoch(answer.leader_epoch),
                end_offset: (answer.error_code == ErrorCode::None.code())
                    .then_some(answer.end_offset),
            };
            epochs.insert(partition, leadership);
        } else if is_not_leader(answer.error_code) {
            moved.push(partition);
        }
    }

    moved
}

/// Whether an error code says that a broker only follows a partition, or no longer has it.
fn is_not_leader(code: i16) -> bool {
    matches!(
        ErrorCode::from_code(code),
        Some(ErrorCode::NotLeaderOrFollower | ErrorCode::UnknownTopicOrPartition)
    )
}
