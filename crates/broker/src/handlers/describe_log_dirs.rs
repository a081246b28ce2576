//! DescribeLogDirs (API key 35): the content of each log directory of this broker, and its free space (KIP-113,
//! KIP-827, KIP-1066).

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use dohle_model::PartitionIndex;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use dohle_protocol::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse};
use dohle_replication::{DirectoryContent, DirectoryDescription, ReplicaDescription};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};

impl Api for DescribeLogDirsRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<DescribeLogDirsResponse> {
        Authorization::all_or_nothing(access.cluster(Operation::Describe), || {
            DescribeLogDirsResponse {
                error_code: ErrorCode::ClusterAuthorizationFailed.code(),
                ..Default::default()
            }
        })
    }
}

/// The requested partitions. `None` for all.
type RequestedPartitions = Option<BTreeMap<String, BTreeSet<PartitionIndex>>>;

/// Describes every directory, but only the requested replicas.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: DescribeLogDirsRequest,
) -> Answer<DescribeLogDirsResponse> {
    let wanted: RequestedPartitions = request.topics.map(|topics| {
        let mut wanted = BTreeMap::<_, BTreeSet<_>>::new();
        for topic in topics {
            wanted
                .entry(topic.topic)
                .or_default()
                .extend(topic.partitions.into_iter().map(PartitionIndex));
        }

        wanted
    });

    let replicas = Arc::clone(&context.broker.replicas);
    Answer::Later(Box::pin(async move {
        let directories = replicas.describe_directories().await;
        DescribeLogDirsResponse {
            results: directories
                .into_iter()
                .map(|directory| result(directory, &wanted, request.wants_room))
                .collect(),
            ..DescribeLogDirsResponse::default()
        }
    }))
}

/// Describes one directory. Only Dohle's own client asks for the fields about the room, so that no other client gets
/// unknown tags.
fn result(
    directory: DirectoryDescription,
    wanted: &RequestedPartitions,
    wants_room: bool,
) -> DescribeLogDirsResult {
    let log_dir = text(&directory.path);

    match directory.content {
        Ok(DirectoryContent {
            space,
            is_almost_full,
            disposable_bytes,
            replicas,
        }) => DescribeLogDirsResult {
            error_code: ErrorCode::None.code(),
            log_dir,
            topics: topics(replicas, wanted),
            total_bytes: bytes(space.total_bytes),
            usable_bytes: bytes(space.usable_bytes),
            is_cordoned: directory.is_cordoned,
            reserve_bytes: if wants_room {
                bytes(space.reserve_bytes)
            } else {
                -1
            },
            disposable_bytes: if wants_room {
                bytes(disposable_bytes)
            } else {
                0
            },
            is_almost_full: wants_room && is_almost_full,
        },
        Err(reason) => {
            tracing::warn!(directory = log_dir, %reason, "cannot describe an offline log directory");
            DescribeLogDirsResult {
                error_code: ErrorCode::KafkaStorageError.code(),
                log_dir,
                ..DescribeLogDirsResult::default()
            }
        }
    }
}

fn topics(
    replicas: Vec<ReplicaDescription>,
    wanted: &RequestedPartitions,
) -> Vec<DescribeLogDirsTopic> {
    let mut topics: Vec<DescribeLogDirsTopic> = Vec::new();
    for ReplicaDescription {
        topic_partition,
        size_bytes,
        offset_lag,
        is_future,
    } in replicas
    {
        let name = topic_partition.topic.as_str();
        let has_partition = |indexes: &BTreeSet<_>| indexes.contains(&topic_partition.partition);
        if let Some(wanted) = wanted
            && !wanted.get(name).is_some_and(has_partition)
        {
            continue;
        }

        let partition = DescribeLogDirsPartition {
            partition_index: topic_partition.partition.0,
            partition_size: bytes(size_bytes),
            offset_lag,
            is_future_key: is_future,
        };

        match topics.last_mut().filter(|last| last.name == name) {
            Some(last) => last.partitions.push(partition),
            None => topics.push(DescribeLogDirsTopic {
                name: name.to_owned(),
                partitions: vec![partition],
            }),
        }
    }

    topics
}

/// Converts a size, because a file system may be larger than the maximum in the protocol.
fn bytes(count: u64) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}

fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}
