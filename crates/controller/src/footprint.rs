//! Estimates the memory that topics take on the nodes. It follows the records, so that no request has to count the
//! whole cluster.
//!
//! The costs are measured, after records were written and after a restart, and then rounded up.

use std::collections::BTreeMap;

use dohle_metadata::{Image, TopicImage, config_resource_type};
use dohle_model::{BrokerId, PartitionIndex, TopicId};
use dohle_protocol::records::metadata::{MetadataRecord, MirrorRecord};

/// The cost of a partition in the metadata, which every node has.
const PARTITION_BYTES: usize = 1 << 10;
/// The cost of a replica and its log, on the broker that hosts it.
const REPLICA_BYTES: usize = 4 << 10;
/// The cost of the entry of a topic that is or was mirrored.
const MIRROR_TOPIC_BYTES: usize = 512;

/// The cost of an ACL, a quota or a setting that a mirror has copied. These count, because a source decides how many
/// there are.
fn copy_bytes(key: &str) -> usize {
    1024 + 4 * key.len()
}

fn copies_bytes(image: &Image, mirror: &str) -> usize {
    image.mirrors().copies(mirror).map(copy_bytes).sum()
}

/// The cost of a topic without its partitions. Several indexes have a copy of its name.
fn topic_bytes(name: &str) -> usize {
    2048 + 8 * name.len()
}

/// The cost of one setting of a topic. A value can be a long list, which brokers also keep in parsed form.
fn setting_bytes(value: &str) -> usize {
    512 + 4 * value.len()
}

/// The memory that all topics take.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Footprint {
    metadata_bytes: usize,
    /// The number of replicas on each broker that has any.
    replicas: BTreeMap<BrokerId, usize>,
}

impl Footprint {
    /// Counts all topics of an image.
    pub(crate) fn of(image: &Image) -> Self {
        let topics: usize = image
            .topics()
            .map(|topic| metadata_bytes(image, topic))
            .sum();
        let copies: usize = image
            .mirrors()
            .all()
            .map(|it| copies_bytes(image, &it.name))
            .sum();

        Self {
            metadata_bytes: topics + copies,
            replicas: image.partition_counts().replicas.clone(),
        }
    }

    /// The bytes on a node that hosts no replicas.
    pub(crate) fn metadata_bytes(&self) -> usize {
        self.metadata_bytes
    }

    /// The bytes on a broker: the metadata and its replicas.
    pub(crate) fn broker_bytes(&self, broker: BrokerId) -> usize {
        self.metadata_bytes
            + self
                .replicas
                .get(&broker)
                .map_or(0, |count| count * REPLICA_BYTES)
    }

    /// Counts a record. `before` is the image to which it has not been applied yet.
    pub(crate) fn follow(&mut self, before: &Image, record: &MetadataRecord) {
        match record {
            MetadataRecord::Topic(topic) => self.metadata_bytes += topic_bytes(&topic.name),
            MetadataRecord::Partition(partition) => {
                self.metadata_bytes += PARTITION_BYTES;
                self.add_replicas(partition.replicas.iter().copied().map(BrokerId));
            }
            MetadataRecord::PartitionChange(change) => {
                let Some(replicas) = &change.replicas else {
                    return;
                };
                let Some(topic) = before.topic_by_id(TopicId(change.topic_id)) else {
                    return;
                };
                let Some(partition) = topic.partition(PartitionIndex(change.partition_id)) else {
                    return;
                };

                self.remove_replicas(&partition.replicas);
                self.add_replicas(replicas.iter().copied().map(BrokerId));
            }
            MetadataRecord::Config(setting)
                if setting.resource_type == config_resource_type::TOPIC =>
            {
                let replaced =
                    before.topic_override(&setting.resource_name.as_str().into(), &setting.name);
                self.metadata_bytes += setting.value.as_deref().map_or(0, setting_bytes);
                self.metadata_bytes = self
                    .metadata_bytes
                    .saturating_sub(replaced.map_or(0, setting_bytes));
            }
            MetadataRecord::RemoveTopic(removal) => {
                let Some(topic) = before.topic_by_id(TopicId(removal.topic_id)) else {
                    return;
                };

                self.metadata_bytes = self
                    .metadata_bytes
                    .saturating_sub(metadata_bytes(before, topic));
                for (_, partition) in topic.partitions() {
                    self.remove_replicas(&partition.replicas);
                }
            }
            MetadataRecord::Mirror(record) => self.follow_mirrors(before, record),
            _ => {}
        }
    }

    fn follow_mirrors(&mut self, before: &Image, record: &MirrorRecord) {
        let new_topics = record
            .topics
            .iter()
            .filter(|it| before.mirrors().topic(TopicId(it.topic_id)).is_none());
        let copies = |is_removed| -> usize {
            record
                .copies
                .iter()
                .filter(|it| it.is_removed == is_removed)
                .map(|it| copy_bytes(&it.key))
                .sum()
        };
        let deleted = record
            .mirrors
            .iter()
            .filter(|it| it.state == 0)
            .map(|it| copies_bytes(before, &it.name));

        self.metadata_bytes += new_topics.count() * MIRROR_TOPIC_BYTES + copies(false);
        self.metadata_bytes = self
            .metadata_bytes
            .saturating_sub(copies(true) + deleted.sum::<usize>());
    }

    fn add_replicas(&mut self, brokers: impl Iterator<Item = BrokerId>) {
        for broker in brokers {
            *self.replicas.entry(broker).or_default() += 1;
        }
    }

    fn remove_replicas(&mut self, brokers: &[BrokerId]) {
        for broker in brokers {
            match self.replicas.get_mut(broker) {
                Some(count) if *count > 1 => *count -= 1,
                _ => {
                    self.replicas.remove(broker);
                }
            }
        }
    }
}

/// The cost of a topic in the metadata, with its settings and partitions.
fn metadata_bytes(image: &Image, topic: &TopicImage) -> usize {
    let settings: usize = image
        .topic_overrides(&topic.name)
        .values()
        .map(String::as_str)
        .map(setting_bytes)
        .sum();
    let mirrored = image
        .mirrors()
        .topic(topic.id)
        .map_or(0, |_| MIRROR_TOPIC_BYTES);

    topic_bytes(&topic.name) + settings + mirrored + topic.partition_count() * PARTITION_BYTES
}
