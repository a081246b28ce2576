//! Combines what two brokers of the source know about its leaders.

use std::collections::{BTreeMap, BTreeSet};

use dohle_protocol::messages::MetadataResponse;

/// Takes the partitions that `other` has in later leader epochs or in addition, with their leaders' addresses. Returns
/// whether there were any. Topics are not added, because `other` may have missed their deletion.
pub(super) fn adopt_later_leaders(own: &mut MetadataResponse, other: MetadataResponse) -> bool {
    let mut topics: BTreeMap<_, _> = other
        .topics
        .into_iter()
        .map(|it| ((it.name, it.topic_id), it.partitions))
        .collect();

    let mut leaders = BTreeSet::new();
    for topic in own.topics.iter_mut().filter(|topic| topic.error_code == 0) {
        let mut partitions: BTreeMap<_, _> = topic
            .partitions
            .drain(..)
            .map(|it| (it.partition_index, it))
            .collect();

        let of_other = topics.remove(&(topic.name.clone(), topic.topic_id));
        for partition in of_other.unwrap_or_default() {
            if partitions
                .get(&partition.partition_index)
                .is_none_or(|it| it.leader_epoch < partition.leader_epoch)
            {
                leaders.insert(partition.leader_id);
                partitions.insert(partition.partition_index, partition);
            }
        }

        topic.partitions.extend(partitions.into_values());
    }

    for broker in other
        .brokers
        .into_iter()
        .filter(|broker| leaders.contains(&broker.node_id))
    {
        own.brokers.retain(|known| known.node_id != broker.node_id);
        own.brokers.push(broker);
    }

    !leaders.is_empty()
}

#[cfg(test)]
mod tests {
    use dohle_protocol::messages::metadata_response::{
        MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
    };

    use super::*;

    /// A broker that leads all partitions of a topic, in these epochs.
    fn view(node_id: i32, name: &str, epochs: &[i32]) -> MetadataResponse {
        let partitions =
            (0..).zip(epochs).map(
                |(partition_index, &leader_epoch)| MetadataResponsePartition {
                    partition_index,
                    leader_epoch,
                    leader_id: node_id,
                    ..Default::default()
                },
            );

        MetadataResponse {
            brokers: vec![MetadataResponseBroker {
                node_id,
                ..Default::default()
            }],
            topics: vec![MetadataResponseTopic {
                name: Some(name.into()),
                partitions: partitions.collect(),
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    #[test]
    fn later_epoch_wins_in_each_partition() {
        let mut own = view(1, "a", &[5, 5]);
        assert!(
            !adopt_later_leaders(&mut own, view(2, "a", &[4, 5]))
                && !adopt_later_leaders(&mut own, view(2, "b", &[9]))
        );
        assert_eq!(own, view(1, "a", &[5, 5]));
        assert!(adopt_later_leaders(&mut own, view(2, "a", &[4, 6, 0])));

        let leaders: Vec<_> = own.topics[0]
            .partitions
            .iter()
            .map(|it| it.leader_id)
            .collect();
        assert_eq!((leaders, own.brokers.len()), (vec![1, 2, 2], 2));
    }
}
