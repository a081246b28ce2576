//! Finds the dead-letter topics that would refuse letters, or lose their records, before the first one is written.

use std::collections::{BTreeMap, BTreeSet};

use dohle_config::{ServerConfig, ShareGroupConfig, TopicConfig};
use dohle_metadata::{ConfigResource, Image, features};
use dohle_model::TopicName;

use super::batch::size_without_record;
use super::destination::{self, batch_bytes_max};

/// What is wrong with a dead-letter topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Problem {
    /// The label of the metric.
    pub(crate) cause: &'static str,
    /// One line that names the topic and the setting.
    pub(crate) reason: String,
}

/// The problem of each group that has one, whether the group exists or not. `reads` has the topics of the groups, as
/// far as this broker knows them.
pub(crate) fn find(
    image: &Image,
    server: &ServerConfig,
    reads: &BTreeMap<&str, BTreeSet<&TopicName>>,
) -> Vec<(String, Problem)> {
    let of_group = |resource: &ConfigResource| {
        let ConfigResource::Group(group_id) = resource else {
            return None;
        };

        let sources = Vec::from_iter(reads.get(group_id.as_str()).into_iter().flatten().copied());
        let problem = check(image, server, group_id, &sources).err()?;
        Some((group_id.clone(), problem))
    };

    image.configured().filter_map(of_group).collect()
}

fn check(
    image: &Image,
    server: &ServerConfig,
    group_id: &str,
    sources: &[&TopicName],
) -> Result<(), Problem> {
    let group = ShareGroupConfig::resolve(server, &image.group_overrides(group_id));
    let Some(name) = group.dead_letter_topic else {
        return Ok(());
    };

    let problem = |cause, reason| Err(Problem { cause, reason });

    if !features::has_dead_letter_queues(image) {
        return problem(
            "feature_level",
            format!("the topic {name} gets no letters until share.version is 2"),
        );
    }

    destination::check(image, server, &name)?;

    let config_of =
        |topic| TopicConfig::resolve(&server.topic_defaults, &image.topic_overrides(topic));
    let config = config_of(&name);
    if config.cleanup_policy.compact {
        return problem(
            "compacted",
            format!("the topic {name} is compacted, and refuses letters without a key"),
        );
    }

    let longest = sources
        .iter()
        .max_by_key(|topic| topic.len())
        .map_or_else(|| "".into(), |topic| (*topic).clone());
    let limit = batch_bytes_max(&config);
    let needed = size_without_record(longest, group_id);

    let too_small = |what| {
        problem(
            "too_small",
            format!("the topic {name} takes {limit} bytes (max.message.bytes), but {what}"),
        )
    };

    if limit < needed {
        return too_small(format!("a letter needs up to {needed}"));
    }

    if !group.dead_letter_copy_record_enable {
        return Ok(());
    }

    let sizes = sources
        .iter()
        .map(|topic| (batch_bytes_max(&config_of(topic)), topic));
    match sizes.max() {
        Some((size, topic)) if limit < size => {
            too_small(format!("a record of {topic} can have {size}"))
        }
        _ => Ok(()),
    }
}
