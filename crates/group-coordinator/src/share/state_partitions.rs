//! Which partitions of a share group have state in the share coordinator.

use std::collections::{BTreeMap, BTreeSet};

use dohle_coordinator_runtime::footprint::{shared_bytes, text_bytes, tree_bytes};
use dohle_model::TopicId;

use crate::cluster_view::KnownTopic;
use crate::modern::partitions::Partition;

/// How many names of topics a group awaits at most. It forgets the oldest ones first.
pub(crate) const AWAITED_MAX: usize = 1000;

/// Some partitions of one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TopicPartitions {
    pub(crate) name: String,
    pub(crate) partitions: BTreeSet<i32>,
}

/// Partitions by the id of their topic.
pub(crate) type Topics = BTreeMap<TopicId, TopicPartitions>;

/// The content of a group's record of type 15. It may name topics that were deleted while the group had no coordinator.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct StatePartitions {
    /// The partitions that may have state. A partition whose offset is being altered is in `initialized` as well.
    pub(crate) initializing: Topics,
    /// The partitions that have state, and can be assigned.
    pub(crate) initialized: Topics,
    /// The names of the topics whose partitions may still have state.
    pub(crate) deleting: BTreeMap<TopicId, String>,
    /// The names that the group has subscribed to while no such topic existed, or whose topic was deleted.
    pub(crate) awaited: Vec<String>,
}

fn contains(topics: &Topics, (topic, index): Partition) -> bool {
    topics
        .get(&topic)
        .is_some_and(|topic| topic.partitions.contains(&index.0))
}

fn insert(topics: &mut Topics, (topic, index): Partition, name: &str) {
    let new = || TopicPartitions {
        name: name.to_owned(),
        partitions: BTreeSet::new(),
    };
    topics
        .entry(topic)
        .or_insert_with(new)
        .partitions
        .insert(index.0);
}

impl StatePartitions {
    pub(crate) fn is_initializing(&self, partition: Partition) -> bool {
        contains(&self.initializing, partition)
    }

    pub(crate) fn is_initialized(&self, partition: Partition) -> bool {
        contains(&self.initialized, partition)
    }

    /// Whether the group has asked for a topic before its partitions without state were created.
    pub(crate) fn has_awaited(&self, topic: &KnownTopic) -> bool {
        let name = topic.name.as_str();

        // The entry may be that of an earlier topic with this name.
        self.initialized.values().any(|it| it.name == name) || self.awaits(name)
    }

    pub(crate) fn awaits(&self, name: &str) -> bool {
        self.awaited.iter().any(|it| it == name)
    }

    pub(crate) fn start_awaiting(&mut self, name: &str) {
        if !self.awaits(name) {
            self.awaited.push(name.to_owned());
        }

        if self.awaited.len() > AWAITED_MAX {
            self.awaited.remove(0);
        }
    }

    /// Whether any topic is initializing or initialized.
    pub(crate) fn has_live_topics(&self) -> bool {
        !self.initializing.is_empty() || !self.initialized.is_empty()
    }

    /// Whether a topic may have state.
    pub(crate) fn has_topic(&self, topic: TopicId) -> bool {
        self.initializing.contains_key(&topic)
            || self.initialized.contains_key(&topic)
            || self.deleting.contains_key(&topic)
    }

    /// The topics that may have state.
    pub(crate) fn topic_ids(&self) -> BTreeSet<TopicId> {
        self.initializing
            .keys()
            .chain(self.initialized.keys())
            .chain(self.deleting.keys())
            .copied()
            .collect()
    }

    pub(crate) fn start_initializing(&mut self, partition: Partition, topic_name: &str) {
        self.deleting.remove(&partition.0);
        insert(&mut self.initializing, partition, topic_name);
    }

    /// Notes that a partition has state. Does nothing if the topic was deleted in the meantime.
    pub(crate) fn finish_initializing(&mut self, partition: Partition) {
        let Some(topic) = self.initializing.get_mut(&partition.0) else {
            return;
        };

        if topic.partitions.remove(&partition.1.0) {
            insert(&mut self.initialized, partition, &topic.name);
            self.awaited.retain(|name| *name != topic.name);
        }

        if topic.partitions.is_empty() {
            self.initializing.remove(&partition.0);
        }
    }

    pub(crate) fn start_deleting(&mut self, topic: &KnownTopic) {
        self.remove(topic.id);
        self.awaited.retain(|name| name != topic.name.as_str());
        self.deleting.insert(topic.id, topic.name.to_string());
    }

    /// Forgets a topic that has no state any more.
    pub(crate) fn remove(&mut self, topic: TopicId) {
        self.initializing.remove(&topic);
        self.initialized.remove(&topic);
        self.deleting.remove(&topic);
    }

    /// Forgets a deleted topic, and awaits its successor.
    pub(crate) fn forget_deleted(&mut self, topic: TopicId) {
        let live = self
            .initialized
            .get(&topic)
            .or(self.initializing.get(&topic));
        if let Some(name) = live.map(|it| it.name.clone()) {
            self.start_awaiting(&name);
        }

        self.remove(topic);
    }

    /// An estimate of the memory, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        // The map of initializing topics keeps a node when they are done.
        let maps = [&self.initializing, &self.initialized]
            .map(|it| tree_bytes::<TopicId, TopicPartitions>(it.len().max(1)));
        let topics = (self.initializing.values().chain(self.initialized.values()))
            .map(|topic| text_bytes(&topic.name) + tree_bytes::<i32, ()>(topic.partitions.len()));
        let names = self.deleting.values().chain(&self.awaited);
        let names = names.map(|name| text_bytes(name));

        shared_bytes::<Self>()
            + tree_bytes::<TopicId, String>(self.deleting.len())
            + self.awaited.capacity() * size_of::<String>()
            + topics.chain(maps).chain(names).sum::<usize>()
    }
}
