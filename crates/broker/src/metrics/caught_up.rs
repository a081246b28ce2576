//! Why a node is not ready or has not caught up, and whether the replicas of a broker are back in sync after its start.

use dohle_metadata::{Image, TopicImage};
use dohle_model::{BrokerId, PartitionIndex, TopicPartition};

/// Why a node fails a health check.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HealthError {
    /// The node has not completed its start.
    #[error("the node is starting")]
    Starting,
    /// The broker serves no more requests.
    #[error("the broker has stopped")]
    BrokerStopped,
    /// The broker leads no partitions until the controller unfences it.
    #[error("the broker is fenced: the controller has received no heartbeat from it")]
    BrokerFenced,
    /// The quorum has no leader that this controller is in contact with.
    #[error("there is no active controller")]
    NoActiveController,
    /// This controller has not caught up with the active one.
    #[error("the controller lacks committed metadata, or has no contact with the active one")]
    ControllerBehind,
    /// This controller is meant to be a voter, but is still an observer.
    #[error("the controller has not joined the voters yet")]
    NotVoter,
    /// The broker is not in the in-sync replicas of this partition.
    #[error("the replica of {0} is out of sync")]
    ReplicaOutOfSync(TopicPartition),
    /// The broker is not in the in-sync replicas of this partition, and of this number of others.
    #[error("the replicas of {0} and of {1} more partitions are out of sync")]
    ReplicasOutOfSync(TopicPartition, usize),
}

/// Names the partitions whose in-sync replicas the broker has yet to join, or returns `None` if there are none. A
/// partition without a leader has no replica to copy from, and a replica that a reassignment is adding was never in
/// sync.
///
/// For a replica without room, `min_while_full` returns `min.insync.replicas`. Such a replica counts only if producers
/// would notice the next restart. With a single in-sync replica, all disks may be full, and the brokers must stay
/// within reach of the administrator and of the rolling restart that makes room.
pub(super) fn lagging_replicas(
    image: &Image,
    broker: BrokerId,
    min_while_full: impl Fn(&TopicImage, PartitionIndex) -> Option<usize>,
) -> Option<HealthError> {
    let mut lagging = image.partitions().filter(|(topic, index, partition)| {
        partition.replicas.contains(&broker)
            && !partition.isr.contains(&broker)
            && !partition.adding_replicas.contains(&broker)
            && partition.leader.is_some()
            && min_while_full(topic, *index)
                .is_none_or(|min| (2..=min).contains(&partition.isr.len()))
    });

    let (topic, index, _) = lagging.next()?;
    let first = TopicPartition {
        topic: topic.name.clone(),
        partition: index,
    };

    Some(match lagging.count() {
        0 => HealthError::ReplicaOutOfSync(first),
        more => HealthError::ReplicasOutOfSync(first, more),
    })
}

#[cfg(test)]
mod tests {
    use dohle_model::Uuid;
    use dohle_protocol::records::metadata::{MetadataRecord, PartitionRecord, TopicRecord};

    use super::*;

    /// Broker 2 has a replica of each partition, which is given by its leader, its in-sync replicas and those that are
    /// being added.
    fn lagging(partitions: &[(i32, &[i32], &[i32])]) -> Option<String> {
        lagging_while_full(partitions, None)
    }

    fn lagging_while_full(
        partitions: &[(i32, &[i32], &[i32])],
        min: Option<usize>,
    ) -> Option<String> {
        let topic_id = Uuid([7; 16]);
        let mut records = vec![MetadataRecord::from(TopicRecord {
            name: "t".to_owned(),
            topic_id,
        })];
        records.extend(
            (0..)
                .zip(partitions)
                .map(|(partition_id, (leader, isr, adding))| {
                    MetadataRecord::from(PartitionRecord {
                        partition_id,
                        topic_id,
                        replicas: vec![1, 2, 3, 4],
                        directories: vec![Uuid::ZERO; 4],
                        isr: isr.to_vec(),
                        adding_replicas: adding.to_vec(),
                        leader: *leader,
                        ..Default::default()
                    })
                }),
        );

        let image = Image::from_records(0, &records).unwrap();
        lagging_replicas(&image, BrokerId(2), |_, _| min).map(|error| error.to_string())
    }

    #[test]
    fn leaderless_partitions_and_new_replicas_do_not_count() {
        assert_eq!(
            lagging(&[(1, &[1, 2], &[]), (-1, &[1], &[]), (1, &[1], &[2])]),
            None
        );
        assert_eq!(
            lagging(&[(1, &[1, 2], &[]), (1, &[1], &[])]).unwrap(),
            "the replica of t-1 is out of sync"
        );
        assert!(
            lagging(&[(1, &[1], &[]), (1, &[1], &[])])
                .unwrap()
                .contains("t-0 and of 1 more")
        );
    }

    #[test]
    fn replica_without_room_counts_if_its_partition_has_none_to_spare_and_more_than_one() {
        let counts = |isr: &[i32], min| lagging_while_full(&[(1, isr, &[])], Some(min)).is_some();
        assert!(counts(&[1, 3], 2) && counts(&[1, 3], 3));
        assert!(!counts(&[1, 3, 4], 2) && !counts(&[1, 3], 1) && !counts(&[1], 2));
    }
}
