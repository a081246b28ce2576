//! The checks of a topology that do not depend on the cluster's topics.

use std::collections::BTreeSet;

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::streams_group_heartbeat_request::{Subtopology, TopicInfo, Topology};

use super::invalid;
use crate::error::GroupError;

/// The maximum number of subtopologies. The time for the partition counts can grow with the square of this number, and
/// the other groups of the shard wait meanwhile.
pub(super) const SUBTOPOLOGIES_MAX: usize = 5_000;

/// Checks the topology of a request.
///
/// # Errors
/// `INVALID_REQUEST` for regular expressions, which Kafka does not support either. `STREAMS_INVALID_TOPOLOGY` for all
/// other faults.
pub(crate) fn validate(topology: &Topology) -> Result<(), GroupError> {
    let Topology {
        epoch,
        subtopologies,
    } = topology;
    if subtopologies
        .iter()
        .any(|it| !it.source_topic_regex.is_empty())
    {
        let message = "Regular expressions for source topics are not supported yet.";
        return Err(GroupError::new(ErrorCode::InvalidRequest, message));
    }

    if *epoch < 0 {
        return Err(invalid("Topology epoch must be non-negative."));
    }

    if subtopologies.len() > SUBTOPOLOGIES_MAX {
        return Err(invalid(format!(
            "A topology may have at most {SUBTOPOLOGIES_MAX} subtopologies."
        )));
    }

    if let Some(id) = first_repeated(subtopologies.iter().map(|it| it.subtopology_id.as_str())) {
        return Err(invalid(format!(
            "Subtopology {id} is defined more than once."
        )));
    }

    subtopologies.iter().try_for_each(validate_subtopology)
}

fn validate_subtopology(subtopology: &Subtopology) -> Result<(), GroupError> {
    let id = &subtopology.subtopology_id;
    let changelogs = &subtopology.state_changelog_topics;
    let repartitions = &subtopology.repartition_source_topics;

    if let Some(TopicInfo {
        name, partitions, ..
    }) = changelogs.iter().find(|topic| topic.partitions != 0)
    {
        return Err(invalid(format!(
            "Changelog topic {name} must have an undefined partition count, but it is set to {partitions}."
        )));
    }

    if let Some(TopicInfo {
        name, partitions, ..
    }) = repartitions.iter().find(|topic| topic.partitions < 0)
    {
        return Err(invalid(format!(
            "Repartition topic {name} cannot have {partitions} partitions."
        )));
    }

    for topics in [changelogs, repartitions] {
        if let Some(name) = first_repeated(topics.iter().map(|topic| topic.name.as_str())) {
            return Err(invalid(format!(
                "Subtopology {id} defines topic {name} more than once."
            )));
        }
    }

    let are_below = |indexes: &[i16], count| {
        indexes
            .iter()
            .all(|it| usize::try_from(*it).is_ok_and(|it| it < count))
    };
    for group in &subtopology.copartition_groups {
        if !are_below(&group.source_topics, subtopology.source_topics.len())
            || !are_below(&group.repartition_source_topics, repartitions.len())
        {
            return Err(invalid(format!(
                "A copartition group of subtopology {id} refers to a topic that it lacks."
            )));
        }
    }

    Ok(())
}

fn first_repeated<'a>(mut names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let mut seen = BTreeSet::new();
    names.find(|name| !seen.insert(*name))
}
