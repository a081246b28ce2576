//! The offsets at which partitions start and end, and those of points in time.

use std::collections::BTreeSet;

use dohle_protocol::messages::ListOffsetsRequest;
use dohle_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};

use crate::cluster::Cluster;
use crate::errors::ClientError;
use crate::fetcher::PartitionName;
use crate::leaders::{Outcomes, ask_leaders, by_topic};

pub(crate) const EARLIEST: i64 = -2;
pub(crate) const LATEST: i64 = -1;

/// The offset of each partition for a `timestamp` as ListOffsets defines it: milliseconds since 1970, or a negative code. The offset
/// is -1 if there is no such record. With `is_committed_only`, a partition ends before its first open transaction.
pub(crate) async fn list_visible_offsets(
    cluster: &Cluster,
    partitions: &BTreeSet<PartitionName>,
    timestamp: i64,
    is_committed_only: bool,
) -> Result<Outcomes<i64>, ClientError> {
    let isolation_level = i8::from(is_committed_only);
    let timeout_ms = cluster.remaining_ms();
    let request = |led: &[PartitionName]| {
        let partition = |partition_index| ListOffsetsPartition { partition_index, current_leader_epoch: -1, timestamp };
        let topics = by_topic(led)
            .map(|(name, indexes)| ListOffsetsTopic { name, partitions: indexes.into_iter().map(partition).collect() });
        ListOffsetsRequest { replica_id: -1, isolation_level, topics: topics.collect(), timeout_ms }
    };
    ask_leaders(cluster, partitions, request, |listed| {
        let mut outcomes = Outcomes::new();
        for topic in listed.topics {
            for it in topic.partitions {
                let offset = ClientError::check(it.error_code, None).map(|()| it.offset);
                outcomes.insert((topic.name.clone(), it.partition_index), offset);
            }
        }
        outcomes
    })
    .await
}
