//! The one gate at which the rules for topics judge every creation, change and deletion.
//!
//! It comes after Kafka's own checks, as a policy does. The balancer only moves replicas, which breaks no rule.

use std::collections::BTreeMap;

use dohle_config::{ServerConfig, TopicState, Violation};
use dohle_metadata::{Image, TopicImage};
use dohle_model::TopicName;
use dohle_protocol::ErrorCode;
use dohle_protocol::mirrors::MirrorState;

use crate::decision::{ApiError, Requester};
use crate::partition_reassignments::replication_factor;

/// Who wants a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A client of a broker.
    Client,
    /// Whoever else may use the listener of the controllers, such as a broker of Apache Kafka.
    DirectClient,
    /// A node for itself. It creates a dead-letter topic, whose letters would be lost without it.
    Node,
    /// A mirror, which copies what its source has.
    Mirror,
    /// A recovery, which brings back what the cluster has had.
    Restore,
}

impl Origin {
    pub(crate) fn of(requester: &Requester) -> Self {
        match requester {
            Requester::Client {
                is_forwarded: true, ..
            } => Self::Client,
            Requester::Client { .. } => Self::DirectClient,
            Requester::Node | Requester::ThisProcess => Self::Node,
        }
    }
}

/// Judges a change. `before` is `None` for a creation, and `after` for a deletion.
///
/// # Errors
/// POLICY_VIOLATION, with the rule and an allowed value.
pub(crate) fn check(
    config: &ServerConfig,
    origin: Origin,
    name: &TopicName,
    before: Option<&TopicState<'_>>,
    after: Option<&TopicState<'_>>,
) -> Result<(), ApiError> {
    let refusal = match (origin, before, after) {
        (Origin::Node | Origin::Mirror | Origin::Restore, ..) => None,
        // A client must not escape the rules by being the first to create an internal topic.
        (Origin::DirectClient, ..) | (Origin::Client, Some(_), _) if name.is_internal() => None,
        (_, _, Some(after)) => {
            violation(config, name, before, after).map(|Violation { found, demand }| {
                format!("The topic '{name}' cannot have {found}: {demand}")
            })
        }
        (_, _, None) => config
            .topic_rules
            .protection(name)
            .map(|setting| format!("The topic '{name}' cannot be deleted while {setting} is true")),
    };

    refusal.map_or(Ok(()), |message| {
        Err(ApiError::new(ErrorCode::PolicyViolation, message))
    })
}

/// The setting that keeps clients from deleting the records of a topic, if there is one.
#[must_use]
pub fn protection_of_records<'a>(config: &'a ServerConfig, name: &TopicName) -> Option<&'a str> {
    config
        .topic_rules
        .protection(name)
        .filter(|_| !name.is_of_repartitioning())
}

/// The first rule that a topic breaks as it is. Internal topics break none, and nor do those that a mirror copies.
#[must_use]
pub fn standing_violation(
    config: &ServerConfig,
    image: &Image,
    topic: &TopicImage,
) -> Option<Violation> {
    let is_copy = image
        .mirrors()
        .topic(topic.id)
        .is_some_and(|it| it.state != MirrorState::Stopped);
    if topic.name.is_internal() || is_copy {
        return None;
    }

    let overrides = image.topic_overrides(&topic.name);
    let factors = || {
        topic
            .partitions()
            .map(|(_, partition)| replication_factor(partition))
    };

    [factors().min()?, factors().max()?]
        .into_iter()
        .find_map(|replicas| {
            let state = TopicState {
                partitions: topic.partition_count(),
                replicas,
                overrides: &overrides,
            };

            violation(config, &topic.name, None, &state)
        })
}

/// The schema registry is an ordinary client, so anybody could take the names of its topics. They are therefore exempt
/// only while they have its single partition, and never from the limits of replicas, which its settings can meet.
fn violation(
    config: &ServerConfig,
    name: &str,
    before: Option<&TopicState<'_>>,
    after: &TopicState<'_>,
) -> Option<Violation> {
    let rules = &config.topic_rules;
    if rules.is_empty() {
        return None;
    }

    let schemas = config.own_value("registry.topic").to_string();
    let is_of_registry = matches!(name.strip_prefix(&schemas), Some("" | "-guard"));

    match is_of_registry && after.partitions == 1 {
        true => rules.violation_of_replicas(config, name, before, after),
        false => rules.violation(config, name, before, after),
    }
}

/// A topic as it is, with the replication factor of its first partition.
pub(crate) fn state_of<'a>(
    topic: &TopicImage,
    overrides: &'a BTreeMap<String, String>,
) -> TopicState<'a> {
    TopicState {
        partitions: topic.partition_count(),
        replicas: topic
            .partitions()
            .next()
            .map_or(0, |(_, first)| replication_factor(first)),
        overrides,
    }
}
