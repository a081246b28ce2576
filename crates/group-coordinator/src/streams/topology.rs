//! The topology of a streams group: its subtopologies, and the topics that they read and write.
//!
//! A [`Topology`] is what the first member has sent. Together with the cluster's topics it gives a
//! [`ConfiguredTopology`], which has the numbers of partitions and tasks.

mod configured;
mod partition_counts;
#[cfg(test)]
pub(super) mod tests;
mod validation;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dohle_coordinator_runtime::footprint::{
    block_bytes, shared_bytes, text_bytes, texts_bytes, tree_bytes,
};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{
    streams_group_describe_response as described, streams_group_heartbeat_request as sent,
};
use dohle_protocol::records::group::StreamsGroupTopologyValue;
use dohle_protocol::records::group::streams_group_topology_value::{
    CopartitionGroup, Subtopology, TopicConfig, TopicInfo,
};

use self::configured::ConfiguredSubtopology;
pub(crate) use self::configured::ConfiguredTopology;
pub use self::configured::MISSING_INTERNAL_TOPICS;
pub(crate) use self::validation::validate;
use crate::cluster_view::ClusterView;
use crate::error::GroupError;
use crate::streams::group::tag_bytes;

/// The topology that the members of a group run.
#[derive(Clone, Debug)]
pub(crate) struct Topology {
    record: StreamsGroupTopologyValue,
    /// The id of the subtopology that reads each source topic and each repartition topic.
    readers: BTreeMap<String, Arc<str>>,
    required_topics: BTreeSet<String>,
}

impl Topology {
    /// Converts a topology that has passed [`validate`].
    pub(crate) fn from_request(topology: &sent::Topology) -> Self {
        let subtopologies = topology
            .subtopologies
            .iter()
            .map(stored_subtopology)
            .collect();
        Self::from_record(StreamsGroupTopologyValue {
            epoch: topology.epoch,
            subtopologies,
        })
    }

    pub(crate) fn from_record(record: StreamsGroupTopologyValue) -> Self {
        let mut readers = BTreeMap::new();
        let mut required_topics = BTreeSet::new();
        for subtopology in &record.subtopologies {
            let id: Arc<str> = subtopology.subtopology_id.as_str().into();
            readers
                .extend(input_topics(subtopology).map(|name| (name.to_owned(), Arc::clone(&id))));

            let changelogs = names(&subtopology.state_changelog_topics);
            required_topics.extend(
                input_topics(subtopology)
                    .chain(changelogs)
                    .map(str::to_owned),
            );
        }

        Self {
            record,
            readers,
            required_topics,
        }
    }

    pub(crate) fn to_record(&self) -> StreamsGroupTopologyValue {
        self.record.clone()
    }

    pub(crate) fn epoch(&self) -> i32 {
        self.record.epoch
    }

    /// The topics that must exist before tasks are assigned: sources, repartition topics and changelogs. Sorted, and
    /// each only once.
    pub(crate) fn required_topics(&self) -> impl Iterator<Item = &str> {
        self.required_topics.iter().map(String::as_str)
    }

    /// The topics for which the group commits offsets: sources and repartition topics. Sorted, and each only once.
    pub(crate) fn source_topics(&self) -> impl Iterator<Item = &str> {
        self.readers.keys().map(String::as_str)
    }

    /// The id of the subtopology that reads one of the [`source_topics`](Self::source_topics).
    pub(crate) fn subtopology_of_source(&self, topic: &str) -> Option<&Arc<str>> {
        self.readers.get(topic)
    }

    /// An estimate of the memory of the topology, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        let names = self.source_topics().chain(self.required_topics());
        shared_bytes::<Self>()
            + self
                .record
                .subtopologies
                .iter()
                .map(subtopology_bytes)
                .sum::<usize>()
            + tree_bytes::<String, Arc<str>>(self.readers.len())
            + tree_bytes::<String, ()>(self.required_topics.len())
            + names.map(text_bytes).sum::<usize>()
    }

    /// An estimate of the memory of the [`ConfiguredTopology`] in bytes, which repeats the topology for each
    /// subtopology and each missing topic.
    pub(crate) fn configured_bytes(&self) -> usize {
        let subtopologies = &self.record.subtopologies;
        let copies = subtopologies
            .iter()
            .map(|it| 2 * subtopology_bytes(it) + tree_bytes::<String, i32>(1));
        tree_bytes::<Arc<str>, ConfiguredSubtopology>(subtopologies.len()) + copies.sum::<usize>()
    }

    /// Describes the topology as it was sent. An internal topic has 0 partitions unless the application has set the
    /// number.
    pub(crate) fn describe(&self) -> described::Topology {
        let subtopologies = self
            .by_id()
            .into_values()
            .map(|it| describe_subtopology(it, |topic| topic.partitions));

        described::Topology {
            epoch: self.epoch(),
            subtopologies: Some(subtopologies.collect()),
        }
    }

    /// Derives the numbers of partitions and tasks from the cluster's topics. Missing or wrongly partitioned topics are
    /// no error: the result has a status for them.
    ///
    /// # Errors
    /// `STREAMS_INVALID_TOPOLOGY` if the numbers cannot be derived, or if there would be more than a million tasks.
    pub(crate) fn configure(
        &self,
        cluster: &dyn ClusterView,
    ) -> Result<ConfiguredTopology, GroupError> {
        ConfiguredTopology::new(self, cluster)
    }

    fn by_id(&self) -> BTreeMap<&str, &Subtopology> {
        self.record
            .subtopologies
            .iter()
            .map(|it| (it.subtopology_id.as_str(), it))
            .collect()
    }
}

/// As in Kafka, the order of the subtopologies does not matter, but that of the topics within one does.
impl PartialEq for Topology {
    fn eq(&self, other: &Self) -> bool {
        self.epoch() == other.epoch() && self.by_id() == other.by_id()
    }
}

fn invalid(message: impl Into<String>) -> GroupError {
    GroupError::new(ErrorCode::StreamsInvalidTopology, message)
}

fn names(topics: &[TopicInfo]) -> impl Iterator<Item = &str> {
    topics.iter().map(|topic| topic.name.as_str())
}

/// The topics that a subtopology reads.
fn input_topics(subtopology: &Subtopology) -> impl Iterator<Item = &str> {
    subtopology
        .source_topics
        .iter()
        .map(String::as_str)
        .chain(names(&subtopology.repartition_source_topics))
}

fn subtopology_bytes(subtopology: &Subtopology) -> usize {
    let names = [
        &subtopology.source_topics,
        &subtopology.source_topic_regex,
        &subtopology.repartition_sink_topics,
    ];

    let topics = subtopology
        .state_changelog_topics
        .iter()
        .chain(&subtopology.repartition_source_topics)
        .map(|topic| {
            let settings = topic
                .topic_configs
                .iter()
                .map(|setting| tag_bytes(&setting.key, &setting.value));
            size_of::<TopicInfo>() + text_bytes(&topic.name) + settings.sum::<usize>()
        });

    let copartitions = subtopology.copartition_groups.iter().map(|group| {
        let indexes = [
            &group.source_topics,
            &group.source_topic_regex,
            &group.repartition_source_topics,
        ];
        size_of::<CopartitionGroup>()
            + indexes
                .iter()
                .map(|it| block_bytes(size_of_val(it.as_slice())))
                .sum::<usize>()
    });

    size_of::<Subtopology>()
        + text_bytes(&subtopology.subtopology_id)
        + topics
            .chain(copartitions)
            .chain(names.map(|names| texts_bytes(names)))
            .sum::<usize>()
}

fn stored_subtopology(subtopology: &sent::Subtopology) -> Subtopology {
    let group = |group: &sent::CopartitionGroup| CopartitionGroup {
        source_topics: group.source_topics.clone(),
        source_topic_regex: group.source_topic_regex.clone(),
        repartition_source_topics: group.repartition_source_topics.clone(),
    };

    Subtopology {
        subtopology_id: subtopology.subtopology_id.clone(),
        source_topics: subtopology.source_topics.clone(),
        source_topic_regex: subtopology.source_topic_regex.clone(),
        state_changelog_topics: subtopology
            .state_changelog_topics
            .iter()
            .map(stored_topic)
            .collect(),
        repartition_sink_topics: subtopology.repartition_sink_topics.clone(),
        repartition_source_topics: subtopology
            .repartition_source_topics
            .iter()
            .map(stored_topic)
            .collect(),
        copartition_groups: subtopology.copartition_groups.iter().map(group).collect(),
    }
}

fn stored_topic(topic: &sent::TopicInfo) -> TopicInfo {
    let config = |config: &sent::KeyValue| TopicConfig {
        key: config.key.clone(),
        value: config.value.clone(),
    };

    TopicInfo {
        name: topic.name.clone(),
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        topic_configs: topic.topic_configs.iter().map(config).collect(),
    }
}

/// Describes a subtopology with its topics in the order of their names. `partitions` gives the size of an internal
/// topic.
fn describe_subtopology(
    subtopology: &Subtopology,
    partitions: impl Fn(&TopicInfo) -> i32,
) -> described::Subtopology {
    let sorted = |names: &[String]| -> Vec<String> {
        BTreeSet::from_iter(names).into_iter().cloned().collect()
    };
    let config = |config: &TopicConfig| described::KeyValue {
        key: config.key.clone(),
        value: config.value.clone(),
    };
    let topic = |topic: &TopicInfo| described::TopicInfo {
        name: topic.name.clone(),
        partitions: partitions(topic),
        replication_factor: topic.replication_factor,
        topic_configs: topic.topic_configs.iter().map(config).collect(),
    };

    let internal = |topics: &[TopicInfo]| {
        let mut topics: Vec<_> = topics.iter().map(topic).collect();
        topics.sort_by(|one, other| one.name.cmp(&other.name));
        topics
    };

    described::Subtopology {
        subtopology_id: subtopology.subtopology_id.clone(),
        source_topics: sorted(&subtopology.source_topics),
        repartition_sink_topics: sorted(&subtopology.repartition_sink_topics),
        state_changelog_topics: internal(&subtopology.state_changelog_topics),
        repartition_source_topics: internal(&subtopology.repartition_source_topics),
    }
}
