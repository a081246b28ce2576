//! The coordinator's view of the cluster's metadata.

use std::fmt;
use std::sync::Arc;

use dohle_model::{PartitionIndex, TopicId, TopicName};
use dohle_protocol::mirrors::Truncations;

use crate::config::{GroupSettings, StreamsSettings};

/// A topic of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownTopic {
    /// The name of the topic.
    pub name: TopicName,
    /// The id of the topic.
    pub id: TopicId,
    /// The number of partitions.
    pub partition_count: i32,
}

impl KnownTopic {
    /// All partitions of the topic, in ascending order.
    pub(crate) fn partitions(&self) -> impl Iterator<Item = (TopicId, PartitionIndex)> + use<> {
        let id = self.id;
        (0..self.partition_count).map(move |index| (id, PartitionIndex(index)))
    }
}

/// A change of the metadata that matters to modern groups. They read their settings again after any, so the default
/// stands for a change of settings alone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MetadataChange {
    /// The topics that were created or deleted, or that have other partitions or replicas.
    pub topics: Vec<TopicName>,
    /// Whether a broker has another rack.
    pub racks: bool,
    /// Whether ACLs were created or deleted.
    pub acls: bool,
}

/// How a topic relates to the source of a mirror.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mirroring {
    /// The topic's offsets come from the source.
    Following,
    /// The topic's offsets came from the source until this time, in milliseconds since 1970.
    StoppedAt(i64),
}

/// Looks up topics and settings. Implemented by the broker, which reports changes with
/// [`GroupCoordinator::on_metadata_changed`](crate::GroupCoordinator::on_metadata_changed).
pub trait ClusterView: Send + Sync + 'static {
    /// Returns a topic by name, or `None` if it does not exist.
    fn topic(&self, name: &str) -> Option<KnownTopic>;

    /// Returns a topic by id, or `None` if it does not exist.
    fn topic_by_id(&self, id: TopicId) -> Option<KnownTopic>;

    /// Returns the names of topics for which `is_wanted` holds, internal ones included, in any order.
    fn topic_names(&self, is_wanted: &dyn Fn(&str) -> bool) -> Vec<String>;

    /// Returns for each partition of a topic the racks of those replicas that have one.
    fn racks(&self, id: TopicId) -> Vec<Vec<String>>;

    /// Returns the effective settings of a consumer group.
    fn group_settings(&self, group_id: &str) -> GroupSettings;

    /// Returns the effective settings of a share group.
    fn share_group_settings(&self, group_id: &str) -> GroupSettings;

    /// Returns the effective settings of a streams group.
    fn streams_group_settings(&self, group_id: &str) -> StreamsSettings;

    /// Returns where and when mirrors have truncated partitions.
    fn truncations(&self) -> Truncations {
        Truncations::new()
    }

    /// Returns how a topic relates to its source, or `None` if it was never mirrored.
    fn mirroring(&self, _id: TopicId) -> Option<Mirroring> {
        None
    }
}

/// A cluster without racks that never changes, for tests and fuzzing.
#[derive(Clone, Debug)]
pub struct FixedCluster(pub Vec<KnownTopic>);

impl ClusterView for FixedCluster {
    fn topic(&self, name: &str) -> Option<KnownTopic> {
        self.0
            .iter()
            .find(|topic| topic.name.as_str() == name)
            .cloned()
    }

    fn topic_by_id(&self, id: TopicId) -> Option<KnownTopic> {
        self.0.iter().find(|topic| topic.id == id).cloned()
    }

    fn topic_names(&self, is_wanted: &dyn Fn(&str) -> bool) -> Vec<String> {
        self.0
            .iter()
            .map(|topic| topic.name.to_string())
            .filter(|name| is_wanted(name))
            .collect()
    }

    fn racks(&self, id: TopicId) -> Vec<Vec<String>> {
        self.topic_by_id(id)
            .iter()
            .flat_map(|topic| 0..topic.partition_count)
            .map(|_| Vec::new())
            .collect()
    }

    fn group_settings(&self, _: &str) -> GroupSettings {
        GroupSettings::default()
    }

    fn share_group_settings(&self, _: &str) -> GroupSettings {
        GroupSettings::default()
    }

    fn streams_group_settings(&self, _: &str) -> StreamsSettings {
        StreamsSettings::default()
    }
}

type NamePredicate = dyn Fn(&str) -> bool + Send + Sync;

/// The topics that a client may see, and that regular expressions therefore match on its behalf. The default has all.
#[derive(Clone, Default)]
pub struct TopicFilter(Option<Arc<NamePredicate>>);

impl TopicFilter {
    /// Creates a filter from a test of names.
    pub fn new(includes: impl Fn(&str) -> bool + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(includes)))
    }

    pub(crate) fn includes(&self, name: &str) -> bool {
        self.0.as_ref().is_none_or(|includes| includes(name))
    }
}

impl fmt::Debug for TopicFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_some() {
            "some topics"
        } else {
            "all topics"
        })
    }
}
