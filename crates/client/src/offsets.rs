//! The offsets at which partitions start and end, and those of points in time.

use std::collections::BTreeSet;

use dohle_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use dohle_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};

use crate::cluster::Cluster;
use crate::errors::ClientError;
use crate::fetcher::PartitionName;
use crate::leaders::{Outcomes, ask_leaders, by_topic};

pub(crate) const EARLIEST: i64 = -2;
pub(crate) const EARLIEST_LOCAL: i64 = -4;
pub(crate) const LATEST: i64 = -1;

/// The offset of each partition for a `timestamp` as ListOffsets defines it: milliseconds since 1970, or a negative
/// code. The offset is -1 if there is no such record.
///
/// # Errors
/// If no broker answers with metadata in time.
pub(crate) async fn list_offsets(
    cluster: &Cluster,
    partitions: &BTreeSet<PartitionName>,
    timestamp: i64,
) -> Result<Outcomes<i64>, ClientError> {
    let timeout_ms = cluster.remaining_ms();
    ask_leaders(
        cluster,
        partitions,
        |led| request(led, timestamp, timeout_ms),
        outcomes,
    )
    .await
}

/// The request for the partitions of one leader.
pub(crate) fn request(
    partitions: &[PartitionName],
    timestamp: i64,
    timeout_ms: i32,
) -> ListOffsetsRequest {
    let partition = |partition_index| ListOffsetsPartition {
        partition_index,
        current_leader_epoch: -1,
        timestamp,
    };
    let topics = by_topic(partitions).map(|(name, indexes)| ListOffsetsTopic {
        name,
        partitions: indexes.into_iter().map(partition).collect(),
    });

    ListOffsetsRequest {
        replica_id: -1,
        isolation_level: 0,
        topics: topics.collect(),
        timeout_ms,
    }
}

/// The offset of each partition in a response.
pub(crate) fn outcomes(response: ListOffsetsResponse) -> Outcomes<i64> {
    let mut outcomes = Outcomes::new();
    for topic in response.topics {
        for it in topic.partitions {
            let offset = ClientError::check(it.error_code, None).map(|()| it.offset);
            outcomes.insert((topic.name.clone(), it.partition_index), offset);
        }
    }

    outcomes
}
