//! The settings `topic.rules.*`, which limit what clients may do to topics.
//!
//! A setting is `topic.rules.RULE` for all topics, or `topic.rules.set.NAME.RULE` for those with that set's prefix.

mod reading;
mod rule;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use self::rule::Rule;
pub use self::rule::{TopicState, Violation};
use crate::hash_order::string_hash;
use crate::server_config::ServerConfig;

/// The beginning of the names of all these settings.
const PREFIX: &str = "topic.rules.";
/// The row of the table of properties that stands for all of them.
pub(crate) const PROPERTY: &str = "topic.rules.*";

/// The rules of one set, by their names without the set's, such as `partitions.max`.
type RuleSet = BTreeMap<String, Arc<Rule>>;

/// Whether a setting of a broker is one of the rules for topics. It may still be malformed.
#[must_use]
pub fn is_topic_rule(name: &str) -> bool {
    name.starts_with(PREFIX)
}

/// The rules for all topics.
#[derive(Clone, Debug, Default)]
pub struct TopicRules {
    /// The prefixes, the longest first, each with its own rules and those that it inherits from shorter ones.
    sets: Vec<(String, RuleSet)>,
    /// The settings that the rules were read from.
    settings: BTreeMap<String, String>,
    mistakes: Vec<TopicRuleError>,
}

impl PartialEq for TopicRules {
    fn eq(&self, other: &Self) -> bool {
        self.settings == other.settings
    }
}

/// A setting that is malformed, or contradicts another one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{setting}: {reason}")]
pub struct TopicRuleError {
    pub(crate) setting: String,
    reason: String,
}

impl TopicRules {
    /// Whether no such setting exists.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.settings.is_empty()
    }

    /// The settings that are malformed, and so have no effect, or that contradict others.
    #[must_use]
    pub fn mistakes(&self) -> &[TopicRuleError] {
        &self.mistakes
    }

    /// The first rule that a change breaks, or breaks further than before. `before` is `None` for a new topic. Where a
    /// topic has no setting of its own, the default in `config` counts.
    #[must_use]
    pub fn violation(
        &self,
        config: &ServerConfig,
        name: &str,
        before: Option<&TopicState<'_>>,
        after: &TopicState<'_>,
    ) -> Option<Violation> {
        self.of_topic(name)
            .find_map(|rule| rule.violation(config, name, before, after))
    }

    /// Like [`violation`](Self::violation), but only for the limits of replicas.
    #[must_use]
    pub fn violation_of_replicas(
        &self,
        config: &ServerConfig,
        name: &str,
        before: Option<&TopicState<'_>>,
        after: &TopicState<'_>,
    ) -> Option<Violation> {
        let mut rules = self.of_topic(name).filter(|rule| rule.limits_replicas());
        rules.find_map(|rule| rule.violation(config, name, before, after))
    }

    /// The setting that protects a topic from deletion, if there is one.
    #[must_use]
    pub fn protection(&self, name: &str) -> Option<&str> {
        self.of_topic(name).find_map(Rule::protection)
    }

    fn of_topic(&self, name: &str) -> impl Iterator<Item = &Rule> {
        let set = self
            .sets
            .iter()
            .find(|(prefix, _)| name.starts_with(prefix));
        set.into_iter()
            .flat_map(|(_, rules)| rules.values().map(Arc::as_ref))
    }
}

impl ServerConfig {
    /// A number from 1 that differs between nodes whose files have other rules, except in one of 32,766 cases. It is 1
    /// without rules.
    #[must_use]
    pub fn digest_of_static_topic_rules(&self) -> i16 {
        let rules = self
            .static_values()
            .iter()
            .filter(|(name, _)| is_topic_rule(name));
        let text: String = rules
            .map(|(name, value)| format!("{name}={}\n", value.trim()))
            .collect();
        if text.is_empty() {
            return 1;
        }

        let others = u32::from(i16::MAX.unsigned_abs()) - 1;
        i16::try_from(2 + string_hash(&text) % others).unwrap_or(i16::MAX)
    }

    /// Checks the rules that would follow from new dynamic defaults of all brokers, together with those of the file.
    ///
    /// # Errors
    /// The first mistake that the rules do not have already.
    pub fn check_dynamic_topic_rules(
        &self,
        defaults: &BTreeMap<String, String>,
    ) -> Result<(), TopicRuleError> {
        let settings = self.static_values().iter().chain(defaults);
        let rules = TopicRules::read(settings.map(|(name, value)| (name.as_str(), value.as_str())));

        let mut mistakes = rules.mistakes.into_iter();
        mistakes
            .find(|it| !self.topic_rules.mistakes.contains(it))
            .map_or(Ok(()), Err)
    }
}
