//! Reads the settings, and finds those that are malformed or contradict each other.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dohle_model::TopicName;

use super::rule::{Demand, Quantity, Rule, words};
use super::{PREFIX, RuleSet, TopicRuleError, TopicRules, is_topic_rule};
use crate::mirror_config::NamePatterns;
use crate::property::{Property, Scope, properties};
use crate::value::{ConfigType, Value};

/// The most settings. Each set holds the rules of all sets with a shorter prefix.
const SETTINGS_MAX: usize = 1000;

const KNOWN_RULES: &str = "there is no such rule. The rules are partitions.min, partitions.max, replication.factor.min, \
    replication.factor.max, config.SETTING.min, config.SETTING.max, config.SETTING.values, name.pattern and protected, \
    after topic.rules. or topic.rules.set.NAME.";

/// The settings of one set.
#[derive(Default)]
struct WrittenSet {
    prefix: Option<String>,
    /// `None` lifts the rule of a shorter prefix.
    rules: BTreeMap<String, Option<Arc<Rule>>>,
}

impl TopicRules {
    /// Reads the rules among the settings of a node. Of two with one name, the later counts. A malformed setting is
    /// left out, and rules that contradict each other both hold.
    pub(crate) fn read<'a>(settings: impl Iterator<Item = (&'a str, &'a str)>) -> Self {
        let settings: BTreeMap<String, String> = settings
            .filter(|(name, _)| is_topic_rule(name))
            .map(|(name, text)| (name.to_owned(), text.trim().to_owned()))
            .collect();

        let mut errors = Vec::new();
        if let Some(setting) = settings.keys().nth(SETTINGS_MAX) {
            errors.push(error(
                setting,
                format!("at most {SETTINGS_MAX} settings can begin with {PREFIX}"),
            ));
        }

        let mut written = BTreeMap::new();
        for (setting, text) in settings.iter().take(SETTINGS_MAX) {
            if let Err(reason) = read_setting(setting, text, &mut written) {
                errors.push(error(setting, reason));
            }
        }

        let sets = inherit(by_prefix(written, &mut errors));
        for contradiction in sets
            .iter()
            .rev()
            .flat_map(|(_, rules)| contradictions(rules))
        {
            // A set inherits the contradictions of others, too.
            if !errors.contains(&contradiction) {
                errors.push(contradiction);
            }
        }

        Self {
            sets,
            settings,
            mistakes: errors,
        }
    }
}

fn error(setting: &str, reason: String) -> TopicRuleError {
    TopicRuleError {
        setting: setting.to_owned(),
        reason,
    }
}

/// Adds a setting to its set. The set `None` has the rules for all topics.
fn read_setting<'a>(
    setting: &'a str,
    text: &str,
    sets: &mut BTreeMap<Option<&'a str>, WrittenSet>,
) -> Result<(), String> {
    let rest = &setting[PREFIX.len()..];
    let (set, name) = match rest.strip_prefix("set.").and_then(|it| it.split_once('.')) {
        Some((set, name)) => (Some(set), name),
        None => (None, rest),
    };

    if set.is_some() && name == "prefix" {
        if text.is_empty()
            || TopicName::from(format!("{text}x").as_str())
                .validate()
                .is_err()
        {
            return Err(format!(
                "no name of a topic begins with '{text}'. A prefix is plain text, such as payments."
            ));
        }

        sets.entry(set).or_default().prefix = Some(text.to_owned());
        return Ok(());
    }

    let rule = read_demand(name, text)?.map(|demand| Rule {
        setting: setting.to_owned(),
        text: text.to_owned(),
        demand,
    });

    sets.entry(set)
        .or_default()
        .rules
        .insert(name.to_owned(), rule.map(Arc::new));
    Ok(())
}

/// `None` if the value demands nothing.
fn read_demand(name: &str, text: &str) -> Result<Option<Demand>, String> {
    let (subject, kind) = name.rsplit_once('.').unwrap_or(("", name));
    let property = subject
        .strip_prefix("config.")
        .map(topic_property)
        .transpose()?;

    let quantity = match subject {
        "partitions" => Some(Quantity::Partitions),
        "replication.factor" => Some(Quantity::Replicas),
        _ => property.map(Quantity::Setting),
    };

    let demand = match (name, kind, quantity, property) {
        (_, "min" | "max", Some(_), _)
        | (_, "values", _, Some(_))
        | ("name.pattern" | "protected", ..)
            if text.is_empty() =>
        {
            None
        }
        (_, "min", Some(quantity), _) => Some(Demand::AtLeast(quantity, limit(quantity, text)?)),
        (_, "max", Some(quantity), _) => Some(Demand::AtMost(quantity, limit(quantity, text)?)),
        (_, "values", _, Some(property)) => Some(Demand::OneOf(property, values(property, text)?)),
        ("name.pattern", ..) => Some(Demand::Name(patterns(text)?)),
        ("protected", ..) => match ConfigType::Boolean.parse(text) {
            Ok(Value::Boolean(is_protected)) => is_protected.then_some(Demand::Protection),
            _ => return Err(format!("expected true or false, but found '{text}'")),
        },
        _ => return Err(KNOWN_RULES.to_owned()),
    };

    Ok(demand)
}

fn topic_property(name: &str) -> Result<&'static Property, String> {
    match properties().find(Scope::Topic, name) {
        None => Err(format!(
            "{name} is no setting of a topic. A rule for one ends with .min, .max or .values"
        )),
        Some(_) if name.ends_with(".throttled.replicas") => Err(format!(
            "{name} cannot have a rule, because every move sets it"
        )),
        Some(property) if property.is_internal => {
            Err(format!("{name} cannot have a rule, because it is internal"))
        }
        Some(property) => Ok(property),
    }
}

fn limit(quantity: Quantity, text: &str) -> Result<i64, String> {
    let number = match quantity {
        Quantity::Partitions | Quantity::Replicas => {
            let number = text.parse().ok().filter(|number| *number > 0);
            number.ok_or_else(|| format!("expected a whole number from 1, but found '{text}'"))?
        }
        Quantity::Setting(property) => {
            if !matches!(property.config_type, ConfigType::Int | ConfigType::Long) {
                return Err(format!(
                    "{} is no whole number, so its rule has to end with .values",
                    property.name
                ));
            }

            let value = property.parse(text).map_err(|error| error.to_string())?;
            value.as_i64().unwrap_or_default()
        }
    };

    Ok(quantity.magnitude(number))
}

fn values(property: &Property, text: &str) -> Result<BTreeSet<String>, String> {
    let mut allowed = BTreeSet::new();
    for item in text.split(',') {
        let value = property
            .parse(item.trim())
            .map_err(|error| error.to_string())?;
        allowed.extend(words(&value));
    }

    Ok(allowed)
}

fn patterns(text: &str) -> Result<NamePatterns, String> {
    let patterns = NamePatterns::parse(text)?;
    match patterns.is_empty() {
        true => Err("the list has no pattern, so no name would match".to_owned()),
        false => Ok(patterns),
    }
}

/// The sets by their prefixes. That of the rules for all topics is empty.
fn by_prefix(
    written: BTreeMap<Option<&str>, WrittenSet>,
    errors: &mut Vec<TopicRuleError>,
) -> BTreeMap<String, WrittenSet> {
    let mut sets = BTreeMap::new();
    for (name, mut set) in written {
        let Some(name) = name else {
            sets.insert(String::new(), set);
            continue;
        };

        let setting = format!("{PREFIX}set.{name}.prefix");
        match set.prefix.take() {
            None if errors.iter().any(|it| it.setting == setting) => {}
            None => errors.push(error(
                &setting,
                "the set has rules, so it needs this setting".to_owned(),
            )),
            Some(prefix) if sets.contains_key(&prefix) => {
                errors.push(error(
                    &setting,
                    format!("another set has the prefix '{prefix}'"),
                ));
            }
            Some(prefix) => drop(sets.insert(prefix, set)),
        }
    }

    sets
}

/// Completes each set with the rules of the longest prefix of its prefix. The longer of two such prefixes comes first.
fn inherit(written: BTreeMap<String, WrittenSet>) -> Vec<(String, RuleSet)> {
    let mut sets: Vec<(String, RuleSet)> = Vec::new();

    // In the order of texts, a prefix precedes all that begin with it.
    for (prefix, set) in written {
        let parent = sets
            .iter()
            .rfind(|(shorter, _)| prefix.starts_with(shorter));
        let mut rules = parent.map(|(_, rules)| rules.clone()).unwrap_or_default();

        for (name, rule) in set.rules {
            match rule {
                Some(rule) => rules.insert(name, rule),
                None => rules.remove(&name),
            };
        }

        sets.push((prefix, rules));
    }

    sets.reverse();
    sets
}

/// The pairs of rules that no topic could obey together.
fn contradictions(rules: &RuleSet) -> Vec<TopicRuleError> {
    let mut errors = Vec::new();
    for first in rules.values() {
        let contradicted = rules
            .values()
            .filter(|second| contradicts(&first.demand, &second.demand));
        errors.extend(contradicted.map(|second| {
            let reason = format!(
                "{} contradicts {}={}",
                first.text, second.setting, second.text
            );
            error(&first.setting, reason)
        }));
    }

    errors
}

fn contradicts(first: &Demand, second: &Demand) -> bool {
    let is_min_isr =
        |quantity| matches!(quantity, Quantity::Setting(it) if it.name == "min.insync.replicas");

    match (first, second) {
        (Demand::AtLeast(one, min), Demand::AtMost(other, max)) => {
            let is_related = one == other || (is_min_isr(*one) && *other == Quantity::Replicas);
            is_related && min > max
        }
        (Demand::OneOf(property, values), Demand::AtLeast(quantity, min)) => {
            *quantity == Quantity::Setting(property)
                && magnitudes(*quantity, values).any(|it| it < *min)
        }
        (Demand::OneOf(property, values), Demand::AtMost(quantity, max)) => {
            *quantity == Quantity::Setting(property)
                && magnitudes(*quantity, values).any(|it| it > *max)
        }
        _ => false,
    }
}

fn magnitudes(quantity: Quantity, values: &BTreeSet<String>) -> impl Iterator<Item = i64> {
    values
        .iter()
        .filter_map(move |text| Some(quantity.magnitude(text.parse().ok()?)))
}
