//! Whether the replicas of a broker that has started are back in the in-sync replicas.

use dohle_metadata::Image;
use dohle_model::BrokerId;

/// Names the partitions whose in-sync replicas the broker has yet to join, or returns `None` if there are none. A partition without a
/// leader has nobody to copy from, and a replica that a reassignment is adding was never in sync.
pub(super) fn lagging_replicas(image: &Image, broker: BrokerId) -> Option<String> {
    let mut lagging = image.partitions().filter(|(.., partition)| {
        partition.replicas.contains(&broker)
            && !partition.isr.contains(&broker)
            && !partition.adding_replicas.contains(&broker)
            && partition.leader.is_some()
    });
    let (topic, index, _) = lagging.next()?;
    Some(match lagging.count() {
        0 => format!("the replica of {}-{index} is out of sync", topic.name),
        more => format!("the replicas of {}-{index} and of {more} more partitions are out of sync", topic.name),
    })
}

#[cfg(test)]
mod tests {
    use dohle_model::Uuid;
    use dohle_protocol::records::metadata::{MetadataRecord, PartitionRecord, TopicRecord};

    use super::*;

    /// Broker 2 has a replica of each partition, which is given by its leader, its in-sync replicas and those that are being added.
    fn lagging(partitions: &[(i32, &[i32], &[i32])]) -> Option<String> {
        let topic_id = Uuid([7; 16]);
        let mut records = vec![MetadataRecord::from(TopicRecord { name: "t".to_owned(), topic_id })];
        records.extend((0..).zip(partitions).map(|(partition_id, (leader, isr, adding))| {
            MetadataRecord::from(PartitionRecord {
                partition_id,
                topic_id,
                replicas: vec![1, 2],
                directories: vec![Uuid::ZERO; 2],
                isr: isr.to_vec(),
                adding_replicas: adding.to_vec(),
                leader: *leader,
                ..Default::default()
            })
        }));
        lagging_replicas(&Image::from_records(0, &records).unwrap(), BrokerId(2))
    }

    #[test]
    fn leaderless_partitions_and_new_replicas_do_not_count() {
        assert_eq!(lagging(&[(1, &[1, 2], &[]), (-1, &[1], &[]), (1, &[1], &[2])]), None);
        assert_eq!(lagging(&[(1, &[1, 2], &[]), (1, &[1], &[])]).unwrap(), "the replica of t-1 is out of sync");
        assert!(lagging(&[(1, &[1], &[]), (1, &[1], &[])]).unwrap().contains("t-0 and of 1 more"));
    }
}
