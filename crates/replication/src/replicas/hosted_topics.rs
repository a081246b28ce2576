//! The topics with partitions on this broker, as an immutable map that is replaced as a whole.

use std::collections::hash_map::DefaultHasher;
use std::collections::{BTreeMap, HashMap};
use std::hash::BuildHasherDefault;
use std::sync::Arc;

use dohle_model::{PartitionIndex, TopicId, TopicName, TopicPartition};

use crate::partition::Partition;

/// Hash maps with fixed keys, so that a simulation iterates in the same order in every run.
pub(crate) type FixedHashMap<K, V> = HashMap<K, V, BuildHasherDefault<DefaultHasher>>;

/// A topic with partitions on this broker.
#[derive(Debug)]
pub struct HostedTopic {
    /// The topic's id.
    pub id: TopicId,
    /// The topic's name.
    pub name: TopicName,
    /// The partitions, by their index; `None` for partitions that are not hosted here.
    partitions: Vec<Option<Arc<Partition>>>,
}

impl HostedTopic {
    /// The partition with this index, if it is hosted here.
    #[must_use]
    pub fn partition(&self, index: PartitionIndex) -> Option<&Arc<Partition>> {
        self.partitions
            .get(usize::try_from(index.0).ok()?)?
            .as_ref()
    }

    /// The partitions hosted here, ordered by index.
    pub fn partitions(&self) -> impl Iterator<Item = &Arc<Partition>> {
        self.partitions.iter().flatten()
    }
}

/// The hosted topics, by id and by name.
#[derive(Clone, Debug, Default)]
pub(crate) struct HostedTopics {
    by_id: FixedHashMap<TopicId, Arc<HostedTopic>>,
    by_name: FixedHashMap<TopicName, Arc<HostedTopic>>,
}

impl HostedTopics {
    pub(crate) fn by_name(&self, name: &str) -> Option<&Arc<HostedTopic>> {
        self.by_name.get(name)
    }

    pub(crate) fn by_id(&self, id: TopicId) -> Option<&Arc<HostedTopic>> {
        self.by_id.get(&id)
    }

    /// All topics, in no particular order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<HostedTopic>> {
        self.by_name.values()
    }

    /// Finds a partition by the name of its topic.
    pub(crate) fn partition(&self, topic_partition: &TopicPartition) -> Option<&Arc<Partition>> {
        self.by_name(topic_partition.topic.as_str())?
            .partition(topic_partition.partition)
    }

    /// Returns a copy in which `change` was applied to the slots of these partitions.
    pub(crate) fn with(
        &self,
        partitions: Vec<Arc<Partition>>,
        change: impl Fn(&mut Option<Arc<Partition>>, Arc<Partition>),
    ) -> Self {
        let mut by_topic: BTreeMap<TopicId, Vec<Arc<Partition>>> = BTreeMap::new();
        for partition in partitions {
            by_topic
                .entry(partition.topic_id())
                .or_default()
                .push(partition);
        }

        let mut changed = self.clone();
        for (id, partitions) in by_topic {
            let name = partitions[0].topic_partition().topic.clone();
            let mut slots = changed
                .by_id
                .get(&id)
                .map(|topic| topic.partitions.clone())
                .unwrap_or_default();

            for partition in partitions {
                let slot = usize::try_from(partition.index().0)
                    .expect("partition indexes are not negative");
                if slots.len() <= slot {
                    slots.resize(slot + 1, None);
                }

                change(&mut slots[slot], partition);
            }

            changed.put(HostedTopic {
                id,
                name,
                partitions: slots,
            });
        }

        changed
    }

    /// Inserts or replaces a topic. Removes it if it has no partitions left.
    fn put(&mut self, topic: HostedTopic) {
        if topic.partitions().next().is_none() {
            self.by_id.remove(&topic.id);
            let named = self.by_name.get(&topic.name);
            if named.is_some_and(|named| named.id == topic.id) {
                self.by_name.remove(&topic.name);
            }

            return;
        }

        let topic = Arc::new(topic);
        self.by_id.insert(topic.id, Arc::clone(&topic));
        self.by_name.insert(topic.name.clone(), topic);
    }
}
