//! Derives the numbers of partitions of a topology's internal topics from those of its source topics.
//!
//! The numbers must equal Kafka's in every case. An application whose internal topics exist with other numbers gets no
//! tasks, so it could not move between the two brokers otherwise.

use std::collections::{BTreeMap, BTreeSet};

use dohle_config::hash_order::{DEFAULT_BUCKETS, in_buckets, string_hash};
use dohle_protocol::records::group::streams_group_topology_value::{CopartitionGroup, Subtopology};

use super::{Topology, input_topics, invalid, names};
use crate::cluster_view::ClusterView;
use crate::error::GroupError;

/// Numbers of partitions, by topic.
type Counts<'a> = BTreeMap<&'a str, i32>;

/// The reason why a topology does not fit the cluster's topics.
#[derive(Debug)]
pub(super) enum ConfigurationError {
    /// The names of the missing topics, sorted.
    MissingSourceTopics(Vec<String>),
    /// The message for the members.
    IncorrectlyPartitionedTopics(String),
    /// The topology itself is at fault.
    InvalidTopology(GroupError),
}

impl ConfigurationError {
    fn invalid(message: impl Into<String>) -> Self {
        Self::InvalidTopology(invalid(message))
    }

    fn unequal(counts: &Counts<'_>) -> Self {
        let counts: Vec<_> = counts
            .iter()
            .map(|(name, count)| format!("{name}={count}"))
            .collect();
        let counts = counts.join(", ");
        Self::IncorrectlyPartitionedTopics(format!(
            "Following topics do not have the same number of partitions: [{{{counts}}}]"
        ))
    }
}

/// The numbers of partitions of the topics that a topology requires.
#[derive(Debug)]
pub(super) struct PartitionCounts<'a> {
    /// The numbers of the topics that exist in the cluster.
    existing: Counts<'a>,
    /// The numbers that the internal topics need, whether they exist or not.
    derived: Counts<'a>,
}

impl<'a> PartitionCounts<'a> {
    pub(super) fn derive(
        topology: &'a Topology,
        cluster: &dyn ClusterView,
    ) -> Result<Self, ConfigurationError> {
        let existing = topology
            .required_topics()
            .filter_map(|name| Some((name, cluster.topic(name)?.partition_count)));
        let mut counts = Self {
            existing: existing.collect(),
            derived: Counts::new(),
        };

        // A repartition topic gets its number from the inputs that are known when its turn comes, so Kafka's order
        // matters.
        let subtopologies: Vec<&Subtopology> = topology.record.subtopologies.iter().collect();
        let subtopologies = in_buckets(subtopologies, DEFAULT_BUCKETS, |it| {
            string_hash(&it.subtopology_id)
        });

        counts.require_source_topics(&subtopologies)?;
        counts.derive_repartition_topics(&subtopologies)?;
        counts.enforce_copartitioning(&subtopologies)?;
        counts.derive_changelogs(&subtopologies)?;

        Ok(counts)
    }

    /// The number of partitions of a topic in the cluster.
    pub(super) fn existing(&self, topic: &str) -> Option<i32> {
        self.existing.get(topic).copied()
    }

    /// The number of partitions that an internal topic needs, or 0 for any other topic.
    pub(super) fn derived(&self, topic: &str) -> i32 {
        self.derived.get(topic).copied().unwrap_or(0)
    }

    /// The number of partitions that a required topic has, or will have once it is created.
    pub(super) fn of(&self, topic: &str) -> i32 {
        self.existing(topic).unwrap_or_else(|| self.derived(topic))
    }

    /// The number of tasks of a subtopology, which is that of the partitions of its largest input. 0 if it reads no
    /// topic.
    pub(super) fn task_count(&self, subtopology: &Subtopology) -> i32 {
        input_topics(subtopology)
            .map(|name| self.of(name))
            .max()
            .unwrap_or(0)
    }

    fn require_source_topics(
        &self,
        subtopologies: &[&Subtopology],
    ) -> Result<(), ConfigurationError> {
        let sources = subtopologies.iter().flat_map(|it| &it.source_topics);
        let missing: BTreeSet<&String> = sources
            .filter(|name| self.existing(name).is_none())
            .collect();
        if missing.is_empty() {
            return Ok(());
        }

        Err(ConfigurationError::MissingSourceTopics(
            missing.into_iter().cloned().collect(),
        ))
    }

    /// Unless the application sets its number, a repartition topic is as large as the largest input of its writer. That
    /// input may be a repartition topic itself, so this takes several passes.
    fn derive_repartition_topics(
        &mut self,
        subtopologies: &[&'a Subtopology],
    ) -> Result<(), ConfigurationError> {
        let topics = || {
            subtopologies
                .iter()
                .copied()
                .flat_map(|it| &it.repartition_source_topics)
        };

        self.derived.extend(
            topics()
                .filter(|it| it.partitions != 0)
                .map(|it| (it.name.as_str(), it.partitions)),
        );

        let mut writers = subtopologies.to_vec();
        loop {
            let count_before = writers.len();
            writers.retain(|writer| !self.derive_sinks(writer));
            if writers.is_empty() {
                break;
            }
            if writers.len() == count_before {
                return Err(ConfigurationError::invalid(
                    "Failed to compute number of partitions for all repartition topics. There may be loops in the \
                     topology that cannot be resolved.",
                ));
            }
        }

        if topics().any(|topic| !self.derived.contains_key(topic.name.as_str())) {
            return Err(ConfigurationError::invalid(
                "Failed to compute number of partitions for all repartition topics, because a repartition source topic \
                 is never used as a sink topic.",
            ));
        }

        Ok(())
    }

    /// Returns whether all topics that a subtopology writes have their numbers now.
    fn derive_sinks(&mut self, writer: &'a Subtopology) -> bool {
        let sources = writer
            .source_topics
            .iter()
            .filter_map(|name| self.existing(name));
        let repartitions = names(&writer.repartition_source_topics)
            .filter_map(|name| self.derived.get(name).copied());

        let mut sinks = writer.repartition_sink_topics.iter().map(String::as_str);
        let Some(count) = sources.chain(repartitions).max() else {
            return sinks.all(|name| self.derived.contains_key(name));
        };

        for name in sinks {
            self.derived.entry(name).or_insert(count);
        }

        true
    }

    /// Gives the repartition topics of each copartition group the same number as its other topics.
    fn enforce_copartitioning(
        &mut self,
        subtopologies: &[&'a Subtopology],
    ) -> Result<(), ConfigurationError> {
        let topics = || {
            subtopologies
                .iter()
                .copied()
                .flat_map(|it| &it.repartition_source_topics)
        };

        let repartitions: BTreeSet<&str> = topics().map(|it| it.name.as_str()).collect();
        let fixed: BTreeSet<&str> = topics()
            .filter(|it| it.partitions != 0)
            .map(|it| it.name.as_str())
            .collect();
        let fixed_counts: BTreeSet<i32> = fixed.iter().map(|name| self.of(name)).collect();

        for subtopology in subtopologies.iter().copied() {
            for group in &subtopology.copartition_groups {
                let counts =
                    copartitioned_topics(subtopology, group).map(|name| (name, self.of(name)));
                let (internal, sources): (Counts<'a>, Counts<'a>) =
                    counts.partition(|(name, _)| repartitions.contains(name));
                let Some(common) = common_count(&sources, &internal, &fixed_counts)? else {
                    continue;
                };

                for (name, count) in internal {
                    if count != common && fixed.contains(name) {
                        return Err(ConfigurationError::IncorrectlyPartitionedTopics(format!(
                            "Number of partitions [{count}] of repartition topic [{name}] doesn't match number of \
                             partitions [{common}] of the source topic."
                        )));
                    }

                    self.derived.insert(name, common);
                }
            }
        }

        Ok(())
    }

    /// A changelog has one partition for each task.
    fn derive_changelogs(
        &mut self,
        subtopologies: &[&'a Subtopology],
    ) -> Result<(), ConfigurationError> {
        let mut changelogs = Counts::new();
        for subtopology in subtopologies.iter().copied() {
            let id = &subtopology.subtopology_id;
            let task_count = self.task_count(subtopology);
            if task_count <= 0 {
                return Err(ConfigurationError::invalid(format!(
                    "No source topics found for subtopology {id}"
                )));
            }

            changelogs
                .extend(names(&subtopology.state_changelog_topics).map(|name| (name, task_count)));
        }

        self.derived.append(&mut changelogs);
        Ok(())
    }
}

fn copartitioned_topics<'a>(
    subtopology: &'a Subtopology,
    group: &'a CopartitionGroup,
) -> impl Iterator<Item = &'a str> {
    let positions = |indexes: &'a [i16]| {
        indexes
            .iter()
            .filter_map(|index| usize::try_from(*index).ok())
    };
    let sources =
        positions(&group.source_topics).filter_map(|at| subtopology.source_topics.get(at));
    let repartitions = positions(&group.repartition_source_topics)
        .filter_map(|at| subtopology.repartition_source_topics.get(at))
        .map(|topic| &topic.name);
    sources.chain(repartitions).map(String::as_str)
}

/// The number of partitions of a copartition group, or `None` if it is empty. Its source topics decide. Without any,
/// the numbers that the application has set decide, and without those the largest repartition topic does.
///
/// As in Kafka, `fixed_counts` are those of the whole topology, including the topics outside the group.
fn common_count(
    sources: &Counts<'_>,
    repartitions: &Counts<'_>,
    fixed_counts: &BTreeSet<i32>,
) -> Result<Option<i32>, ConfigurationError> {
    if let Some(first) = sources.values().next() {
        let are_equal = sources.values().all(|count| count == first);
        return if are_equal {
            Ok(Some(*first))
        } else {
            Err(ConfigurationError::unequal(sources))
        };
    }

    let Some(largest) = repartitions.values().max() else {
        return Ok(None);
    };
    if fixed_counts.len() > 1 {
        return Err(ConfigurationError::unequal(repartitions));
    }

    Ok(Some(*fixed_counts.first().unwrap_or(largest)))
}
