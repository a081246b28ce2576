//! A topology with the numbers of partitions and tasks that follow from the cluster's topics.

use std::collections::BTreeMap;
use std::sync::Arc;

use dohle_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use dohle_protocol::messages::streams_group_describe_response as described;
use dohle_protocol::messages::streams_group_heartbeat_response::Status;
use dohle_protocol::records::group::streams_group_topology_value::{Subtopology, TopicInfo};

use super::partition_counts::{ConfigurationError, PartitionCounts};
use super::{Topology, describe_subtopology, input_topics, invalid};
use crate::cluster_view::ClusterView;
use crate::error::GroupError;

pub(super) const MISSING_SOURCE_TOPICS: i8 = 1;
pub(super) const INCORRECTLY_PARTITIONED_TOPICS: i8 = 2;
/// The code of the status with which members wait for the repartition topics and changelogs of their topology.
pub const MISSING_INTERNAL_TOPICS: i8 = 3;

/// The maximum number of tasks. Subtopologies may read the same large topic, so a small request could otherwise ask
/// for more tasks than fit into memory.
const TASKS_MAX: i64 = 1_000_000;

/// The number of topics that a status names.
const NAMED_TOPICS_MAX: usize = 3;

/// A subtopology whose number of tasks is known.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ConfiguredSubtopology {
    /// The number of tasks, at least 1. They have the partitions from 0 to one less than this.
    pub(crate) task_count: i32,
    /// The number of partitions of each topic that the subtopology reads. Some may have fewer than there are tasks.
    pub(crate) inputs: BTreeMap<String, i32>,
    description: described::Subtopology,
}

impl ConfiguredSubtopology {
    fn new(subtopology: &Subtopology, counts: &PartitionCounts<'_>) -> Self {
        Self {
            task_count: counts.task_count(subtopology),
            inputs: input_topics(subtopology)
                .map(|name| (name.to_owned(), counts.of(name)))
                .collect(),
            description: describe_subtopology(subtopology, |topic| {
                needed_partitions(topic, counts)
            }),
        }
    }

    /// Whether the tasks have state with a changelog, which a standby task can follow.
    pub(crate) fn is_stateful(&self) -> bool {
        !self.description.state_changelog_topics.is_empty()
    }
}

/// The result of [`Topology::configure`]. It is valid until one of the topology's required topics changes.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ConfiguredTopology {
    epoch: i32,
    /// The subtopologies by id. Empty if source topics are missing or wrongly partitioned.
    subtopologies: BTreeMap<Arc<str>, ConfiguredSubtopology>,
    missing_topics: Vec<CreatableTopic>,
    status: Option<Status>,
}

impl ConfiguredTopology {
    pub(super) fn new(topology: &Topology, cluster: &dyn ClusterView) -> Result<Self, GroupError> {
        let (status_code, status_detail) = match Self::with_counts(topology, cluster) {
            Ok(configured) => return Ok(configured),
            Err(ConfigurationError::InvalidTopology(error)) => return Err(error),
            Err(ConfigurationError::IncorrectlyPartitionedTopics(message)) => {
                (INCORRECTLY_PARTITIONED_TOPICS, message)
            }
            Err(ConfigurationError::MissingSourceTopics(names)) => (
                MISSING_SOURCE_TOPICS,
                format!("Source topics {} are missing.", summary(names.iter())),
            ),
        };

        let status = Some(Status {
            status_code,
            status_detail,
        });
        Ok(Self {
            epoch: topology.epoch(),
            subtopologies: BTreeMap::new(),
            missing_topics: Vec::new(),
            status,
        })
    }

    fn with_counts(
        topology: &Topology,
        cluster: &dyn ClusterView,
    ) -> Result<Self, ConfigurationError> {
        let counts = PartitionCounts::derive(topology, cluster)?;
        let stored = &topology.record.subtopologies;
        let task_count: i64 = stored
            .iter()
            .map(|it| i64::from(counts.task_count(it)))
            .sum();
        if task_count > TASKS_MAX {
            let message =
                format!("The topology has {task_count} tasks, but may have at most {TASKS_MAX}.");
            return Err(ConfigurationError::InvalidTopology(invalid(message)));
        }

        let missing_topics = missing_topics(stored, &counts)?;
        let status = (!missing_topics.is_empty()).then(|| {
            let names = summary(missing_topics.iter().map(|topic| &topic.name));
            Status {
                status_code: MISSING_INTERNAL_TOPICS,
                status_detail: format!("Internal topics are missing: {names}"),
            }
        });

        let subtopologies = stored.iter().map(|it| {
            (
                Arc::from(it.subtopology_id.as_str()),
                ConfiguredSubtopology::new(it, &counts),
            )
        });

        Ok(Self {
            epoch: topology.epoch(),
            subtopologies: subtopologies.collect(),
            missing_topics,
            status,
        })
    }

    /// Whether all required topics exist with the right numbers of partitions, so that tasks can be assigned.
    pub(crate) fn is_ready(&self) -> bool {
        self.status.is_none()
    }

    /// The status that tells the members why the topology is not ready.
    pub(crate) fn status(&self) -> Option<Status> {
        self.status.clone()
    }

    /// The internal topics that have to be created, sorted by name.
    pub(crate) fn missing_topics(&self) -> &[CreatableTopic] {
        &self.missing_topics
    }

    /// The subtopologies by their ids.
    pub(crate) fn subtopologies(&self) -> &BTreeMap<Arc<str>, ConfiguredSubtopology> {
        &self.subtopologies
    }

    /// The number of tasks of a subtopology, or `None` if there is no such subtopology.
    pub(crate) fn task_count(&self, subtopology: &str) -> Option<i32> {
        Some(self.subtopologies.get(subtopology)?.task_count)
    }

    /// Describes the topology with the numbers of partitions of its internal topics.
    pub(crate) fn describe(&self) -> described::Topology {
        let subtopologies = self.subtopologies.values().map(|it| it.description.clone());
        described::Topology {
            epoch: self.epoch,
            subtopologies: Some(subtopologies.collect()),
        }
    }

    /// The number of tasks of all subtopologies.
    pub(crate) fn total_task_count(&self) -> usize {
        self.subtopologies
            .values()
            .map(|it| usize::try_from(it.task_count).unwrap_or(0))
            .sum()
    }
}

fn needed_partitions(topic: &TopicInfo, counts: &PartitionCounts<'_>) -> i32 {
    if topic.partitions == 0 {
        counts.derived(&topic.name)
    } else {
        topic.partitions
    }
}

/// Returns the internal topics that do not exist, and checks the numbers of partitions of the others.
fn missing_topics(
    subtopologies: &[Subtopology],
    counts: &PartitionCounts<'_>,
) -> Result<Vec<CreatableTopic>, ConfigurationError> {
    let topics = subtopologies.iter().flat_map(|it| {
        it.repartition_source_topics
            .iter()
            .chain(&it.state_changelog_topics)
    });
    let topics: BTreeMap<&str, &TopicInfo> =
        topics.map(|topic| (topic.name.as_str(), topic)).collect();

    let mut missing = Vec::new();
    for (name, topic) in topics {
        let expected = needed_partitions(topic, counts);
        match counts.existing(name) {
            None => missing.push(creatable(topic, expected)),
            Some(found) if found == expected => {}
            Some(found) => {
                return Err(ConfigurationError::IncorrectlyPartitionedTopics(format!(
                    "Existing topic {name} has different number of partitions: expected {expected}, found {found}"
                )));
            }
        }
    }

    Ok(missing)
}

fn creatable(topic: &TopicInfo, num_partitions: i32) -> CreatableTopic {
    let configs = topic.topic_configs.iter().map(|it| CreatableTopicConfig {
        name: it.key.clone(),
        value: Some(it.value.clone()),
    });

    CreatableTopic {
        name: topic.name.clone(),
        num_partitions,
        // A topology asks for the cluster's default with 0, and CreateTopics does so with -1.
        replication_factor: if topic.replication_factor == 0 {
            -1
        } else {
            topic.replication_factor
        },
        configs: configs.collect(),
        ..CreatableTopic::default()
    }
}

/// Names the first topics, and counts the others.
fn summary<'a>(names: impl ExactSizeIterator<Item = &'a String>) -> String {
    let others = names.len().saturating_sub(NAMED_TOPICS_MAX);
    let named = names
        .take(NAMED_TOPICS_MAX)
        .map(String::as_str)
        .collect::<Vec<_>>()
        .join(", ");

    if others == 0 {
        named
    } else {
        format!("{named} and {others} additional topics")
    }
}
