//! AlterReplicaLogDirs (API key 34): moves replicas between the log directories of this broker (KIP-113). The response
//! does not wait for the moves: DescribeLogDirs shows their progress. If a replica is not here yet, the broker
//! remembers the directory for it.

use std::collections::BTreeMap;
use std::sync::Arc;

use dohle_model::{PartitionIndex, TopicPartition};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use dohle_protocol::messages::{AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse};
use dohle_replication::{HostedDirectory, Partition};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};

impl Api for AlterReplicaLogDirsRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<AlterReplicaLogDirsResponse> {
        if access.cluster(Operation::Alter) {
            return Authorization::Allowed;
        }

        let refuse = |partition_index| AlterReplicaLogDirPartitionResult {
            partition_index,
            error_code: ErrorCode::ClusterAuthorizationFailed.code(),
        };

        let topics = std::mem::take(&mut self.dirs)
            .into_iter()
            .flat_map(|directory| directory.topics);
        let results = topics.map(|topic| AlterReplicaLogDirTopicResult {
            topic_name: topic.name,
            partitions: topic.partitions.into_iter().map(refuse).collect(),
        });

        Authorization::Denied(AlterReplicaLogDirsResponse {
            results: results.collect(),
            ..Default::default()
        })
    }
}

/// The length of the suffix that Kafka adds to a partition's folder name during a move: `.`, 32 digits and `-future`.
const FUTURE_SUFFIX_BYTES: usize = 1 + 32 + 7;
/// The maximum length of a folder name.
const NAME_BYTES_MAX: usize = 255;

/// Returns one result per partition. If several directories are requested for one, the last counts.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: AlterReplicaLogDirsRequest,
) -> Answer<AlterReplicaLogDirsResponse> {
    let mut wanted: BTreeMap<(Arc<str>, i32), Arc<str>> = BTreeMap::new();
    for directory in request.dirs {
        let path: Arc<str> = directory.path.into();
        for topic in directory.topics {
            let name: Arc<str> = topic.name.into();
            for index in topic.partitions {
                wanted.insert((Arc::clone(&name), index), Arc::clone(&path));
            }
        }
    }

    let mut moves = Vec::new();
    let mut results: Vec<AlterReplicaLogDirTopicResult> = Vec::new();
    for ((topic, partition_index), path) in wanted {
        let error = match find(context, &topic, partition_index, &path) {
            Ok(found) => {
                moves.push(found);
                ErrorCode::None
            }
            Err(error) => error,
        };

        let partition = AlterReplicaLogDirPartitionResult {
            partition_index,
            error_code: error.code(),
        };

        match results.last_mut().filter(|last| *last.topic_name == *topic) {
            Some(last) => last.partitions.push(partition),
            None => results.push(AlterReplicaLogDirTopicResult {
                topic_name: topic.to_string(),
                partitions: vec![partition],
            }),
        }
    }

    let response = AlterReplicaLogDirsResponse {
        results,
        ..AlterReplicaLogDirsResponse::default()
    };
    let replicas = Arc::clone(&context.broker.replicas);
    Answer::Later(Box::pin(async move {
        if !moves.is_empty() {
            replicas.move_replicas(moves).await;
        }
        response
    }))
}

/// Finds the replica and its new directory.
fn find(
    context: &RequestContext<'_>,
    topic: &str,
    index: i32,
    path: &str,
) -> Result<(Arc<Partition>, Arc<HostedDirectory>), ErrorCode> {
    if format!("{topic}-{index}").len() + FUTURE_SUFFIX_BYTES > NAME_BYTES_MAX {
        return Err(ErrorCode::InvalidTopicException);
    }

    let replicas = &context.broker.replicas;
    let directory = replicas
        .directory_at(path)
        .map_err(|error| error.error_code())?;
    if replicas.is_cordoned(directory) {
        return Err(ErrorCode::InvalidReplicaAssignment);
    }

    let index = PartitionIndex(index);
    let partition = context
        .partition(topic, index)
        .map_err(|error| match error {
            ErrorCode::NotLeaderOrFollower | ErrorCode::UnknownTopicOrPartition => {
                replicas.prefer_directory(
                    TopicPartition {
                        topic: topic.into(),
                        partition: index,
                    },
                    directory,
                );

                // This API has its own error code in Kafka.
                if error == ErrorCode::NotLeaderOrFollower {
                    ErrorCode::ReplicaNotAvailable
                } else {
                    error
                }
            }
            other => other,
        })?;

    if partition.directory().failure().is_some() {
        return Err(ErrorCode::KafkaStorageError);
    }

    Ok((partition, Arc::clone(directory)))
}
