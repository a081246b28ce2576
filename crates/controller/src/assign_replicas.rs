//! AssignReplicasToDirs: a broker reports which of its log directories holds each replica (KIP-858).
//!
//! The controller needs this to replace the leaders in a log directory that fails, and to recognize a broker that
//! returns without the disk of a replica. Such a broker reports [`DirectoryId::LOST`] before the new directory. It
//! does the same for a replica that has only lost the end of its log, and then adds Dohle's field `HasLostEnd`.

use dohle_metadata::BrokerImage;
use dohle_model::{BrokerId, DirectoryId, PartitionIndex, TopicId};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::assign_replicas_to_dirs_response::{
    DirectoryData, PartitionData, TopicData,
};
use dohle_protocol::messages::{AssignReplicasToDirsRequest, AssignReplicasToDirsResponse};
use dohle_protocol::records::metadata::PartitionChangeRecord;

use crate::decision::{Context, Decision};
use crate::leadership::allowed_election;
use crate::partition_change::PartitionChange;
use crate::registration::check_epoch;

/// Records the directories of all replicas that the broker has. Each partition has its own result.
pub(crate) fn assign_replicas_to_dirs(
    context: &Context<'_>,
    request: &AssignReplicasToDirsRequest,
) -> Decision<AssignReplicasToDirsResponse> {
    let broker = match check_epoch(
        context.image,
        BrokerId(request.broker_id),
        request.broker_epoch,
    ) {
        Ok(broker) => broker,
        Err(error) => {
            let response = AssignReplicasToDirsResponse {
                error_code: error.code(),
                ..Default::default()
            };
            return Decision::unchanged(response);
        }
    };

    let mut records = Vec::new();
    let mut directories = Vec::with_capacity(request.directories.len());
    for directory in &request.directories {
        let mut topics = Vec::with_capacity(directory.topics.len());
        for topic in &directory.topics {
            let mut assign = |index: i32| {
                let key = (TopicId(topic.topic_id), PartitionIndex(index));
                let assigned = assign_one(
                    context,
                    broker,
                    DirectoryId(directory.id),
                    key,
                    request.has_lost_end,
                );

                let error = match assigned {
                    Ok(record) => {
                        records.extend(record.map(Into::into));
                        ErrorCode::None
                    }
                    Err(error) => error,
                };

                PartitionData {
                    partition_index: index,
                    error_code: error.code(),
                }
            };

            let partitions = topic
                .partitions
                .iter()
                .map(|partition| assign(partition.partition_index))
                .collect();
            topics.push(TopicData {
                topic_id: topic.topic_id,
                partitions,
            });
        }

        directories.push(DirectoryData {
            id: directory.id,
            topics,
        });
    }

    Decision {
        records,
        response: AssignReplicasToDirsResponse {
            directories,
            ..Default::default()
        },
    }
}

fn assign_one(
    context: &Context<'_>,
    broker: &BrokerImage,
    directory: DirectoryId,
    (topic, index): (TopicId, PartitionIndex),
    has_lost_end: bool,
) -> Result<Option<PartitionChangeRecord>, ErrorCode> {
    let topic = context
        .image
        .topic_by_id(topic)
        .ok_or(ErrorCode::UnknownTopicId)?;
    let partition = topic
        .partition(index)
        .ok_or(ErrorCode::UnknownTopicOrPartition)?;
    if !partition.replicas.contains(&broker.id) {
        return Err(ErrorCode::NotLeaderOrFollower);
    }

    let change = PartitionChange::new(context, topic, partition)
        .elect(allowed_election(context, topic))
        .place(broker.id, directory);
    let change = if directory == DirectoryId::LOST && has_lost_end {
        // As after an unclean shutdown.
        change.without_damaged(broker.id)
    } else if directory == DirectoryId::LOST {
        change.without_emptied(broker.id)
    } else if broker.log_directories.contains(&directory) {
        change
    } else {
        // The directory has failed before the controller knew that the replica is in it.
        change.without(broker.id)
    };

    Ok(change.record(topic.id, index))
}
