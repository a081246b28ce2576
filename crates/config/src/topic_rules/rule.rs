//! One rule, and whether a topic obeys it.

use std::collections::{BTreeMap, BTreeSet};

use crate::mirror_config::NamePatterns;
use crate::property::{Property, Scope, Synonym, properties};
use crate::server_config::ServerConfig;
use crate::topic_config::broker_default;
use crate::value::Value;

/// The value of `local.retention.ms` and `local.retention.bytes` that stands for the whole retention.
const AS_RETENTION: i64 = -2;

/// What rules can see of a topic.
#[derive(Clone, Copy, Debug)]
pub struct TopicState<'a> {
    /// The number of partitions.
    pub partitions: usize,
    /// The number of replicas of the partition in question, once its reassignment is complete.
    pub replicas: usize,
    /// The topic's own settings.
    pub overrides: &'a BTreeMap<String, String>,
}

/// How a topic breaks a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// What the topic has, such as `500 partitions`.
    pub found: String,
    /// The rule with its allowed values, such as `topic.rules.partitions.max allows at most 100`.
    pub demand: String,
}

/// What a minimum or a maximum is about.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Quantity {
    Partitions,
    Replicas,
    Setting(&'static Property),
}

/// What a rule demands. Limits are in the order of [`Quantity::magnitude`].
#[derive(Debug)]
pub(super) enum Demand {
    AtLeast(Quantity, i64),
    AtMost(Quantity, i64),
    /// The setting has one of these values. A list consists of them.
    OneOf(&'static Property, BTreeSet<String>),
    Name(NamePatterns),
    Protection,
}

#[derive(Debug)]
pub(super) struct Rule {
    /// The whole name of the setting.
    pub(super) setting: String,
    /// The value of the setting.
    pub(super) text: String,
    pub(super) demand: Demand,
}

impl Rule {
    /// A topic that breaks the rule already may change in any way that does not take it further from the rule.
    pub(super) fn violation(
        &self,
        config: &ServerConfig,
        name: &str,
        before: Option<&TopicState<'_>>,
        after: &TopicState<'_>,
    ) -> Option<Violation> {
        let (found, verb) = match &self.demand {
            Demand::AtLeast(quantity, limit) => {
                let shortfall =
                    |state| Some(limit.saturating_sub(quantity.of(config, state)?).max(0));
                let is_broken = is_further(before.map(shortfall), shortfall(after));
                is_broken.then(|| (quantity.describe(config, after), "demands at least"))?
            }
            Demand::AtMost(quantity, limit) => {
                let excess =
                    |state| Some(quantity.of(config, state)?.saturating_sub(*limit).max(0));
                let is_broken = is_further(before.map(excess), excess(after));
                is_broken.then(|| (quantity.describe(config, after), "allows at most"))?
            }
            Demand::OneOf(property, allowed) => {
                let words = |state| value(property, config, state).as_ref().map(words);
                let former = before.and_then(words).unwrap_or_default();
                let is_foreign = |word: &String| !allowed.contains(word) && !former.contains(word);

                let foreign = words(after).map(|words| i64::from(words.iter().any(is_foreign)));
                let is_broken = is_further(before.map(|state| words(state).and(Some(0))), foreign);
                is_broken.then(|| (describe_setting(property, config, after), "allows only"))?
            }
            Demand::Name(patterns) => {
                let is_broken = before.is_none() && !patterns.matches(name);
                is_broken.then(|| ("this name".to_owned(), "demands a match of"))?
            }
            Demand::Protection => return None,
        };

        Some(Violation {
            found,
            demand: format!("{} {verb} {}", self.setting, self.text),
        })
    }

    pub(super) fn limits_replicas(&self) -> bool {
        matches!(
            self.demand,
            Demand::AtLeast(Quantity::Replicas, _) | Demand::AtMost(Quantity::Replicas, _)
        )
    }

    /// The name of the setting, if it protects topics from deletion.
    pub(super) fn protection(&self) -> Option<&str> {
        matches!(self.demand, Demand::Protection).then_some(&self.setting)
    }
}

/// Whether a change takes a topic further from a rule. A distance is `None` if it depends on an unknown default, and
/// `before` is `None` for a new topic.
fn is_further(before: Option<Option<i64>>, after: Option<i64>) -> bool {
    match (before, after) {
        (Some(None), None) => false,
        (None | Some(Some(_)), None) => true,
        (None | Some(None), Some(distance)) => distance > 0,
        (Some(Some(former)), Some(distance)) => distance > former,
    }
}

impl Quantity {
    /// A number that is greater if it means more. A negative retention is no limit, so it is the greatest.
    pub(super) fn magnitude(self, number: i64) -> i64 {
        match self {
            Self::Setting(property) if number < 0 && property.name.contains("retention.") => {
                i64::MAX
            }
            _ => number,
        }
    }

    /// `None` if it is a default that is not known.
    fn of(self, config: &ServerConfig, state: &TopicState<'_>) -> Option<i64> {
        let number = match self {
            Self::Partitions => i64::try_from(state.partitions).ok(),
            Self::Replicas => i64::try_from(state.replicas).ok(),
            Self::Setting(property) => value(property, config, state)?.as_i64(),
        };

        Some(self.magnitude(number.unwrap_or(i64::MAX)))
    }

    fn describe(self, config: &ServerConfig, state: &TopicState<'_>) -> String {
        match (self, state.partitions) {
            (Self::Partitions, 1) => "1 partition".to_owned(),
            (Self::Partitions, count) => format!("{count} partitions"),
            (Self::Replicas, _) => format!("a replication factor of {}", state.replicas),
            (Self::Setting(property), _) => describe_setting(property, config, state),
        }
    }
}

/// The value that takes effect, if it is known. Otherwise a topic could evade a rule by a default, or by another
/// setting.
fn value(property: &Property, config: &ServerConfig, state: &TopicState<'_>) -> Option<Value> {
    let value = own_value(property, state).or_else(|| known_default(property, config))?;

    let whole_retention = property
        .name
        .strip_prefix("local.")
        .filter(|_| value.as_i64() == Some(AS_RETENTION))
        .and_then(|name| properties().find(Scope::Topic, name));

    whole_retention.map_or(Some(value), |whole| self::value(whole, config, state))
}

/// The default that the brokers use. It usually stands only in their files, so a node that is no broker knows it only
/// if it has been told.
fn known_default(property: &Property, config: &ServerConfig) -> Option<Value> {
    let is_set = |synonym: &Synonym| config.set_values().contains_key(synonym.name);
    let is_known =
        config.roles.broker || property.synonyms.is_empty() || property.synonyms.iter().any(is_set);

    is_known.then(|| broker_default(property, |name| config.value(name).clone()))
}

fn own_value(property: &Property, state: &TopicState<'_>) -> Option<Value> {
    // `internal.segment.bytes` takes the place of `segment.bytes`.
    let internal = properties().find(Scope::Topic, &format!("internal.{}", property.name));

    let mut candidates = internal.into_iter().chain([property]);
    candidates.find_map(|it| it.parse(state.overrides.get(it.name)?).ok())
}

fn describe_setting(property: &Property, config: &ServerConfig, state: &TopicState<'_>) -> String {
    let name = property.name;
    match (value(property, config, state), own_value(property, state)) {
        (Some(value), Some(_)) => format!("{name}={value}"),
        (Some(value), None) => format!("{name}={value} by default"),
        (None, _) => format!("the brokers' default of {name}, which the controller does not know"),
    }
}

/// The elements of a list, or else the value itself. An empty list is a value of its own.
pub(super) fn words(value: &Value) -> BTreeSet<String> {
    match value {
        Value::List(items) if !items.is_empty() => items.iter().cloned().collect(),
        other => [other.to_string()].into(),
    }
}
