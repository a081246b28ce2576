//! Decides which settings a mirror topic stores, so that it behaves as at the source.

use std::collections::BTreeMap;

use dohle_config::property::{Scope, properties};
use dohle_config::{ConfigSource, TopicConfig, validate_topic_config};
use dohle_controller::{RETENTION_SETTINGS, severity_of_uncopied};
use dohle_metadata::mirrors::{CLEANUP_POLICY, RETENTION_LIMITS};
use dohle_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use dohle_protocol::messages::update_mirror_request::CopiedConfig;
use dohle_protocol::mirrors::MirrorSeverity::{Error, Note, Warning};

use super::Round;

/// A setting that is stored even if it equals our default, like those of retention: a later one could remove records.
const COMPACTION_LAG: &str = "min.compaction.lag.ms";
/// Kafka 3.6 has split this setting into the next two, and 4.0 has removed it.
const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";
const TIMESTAMP_LIMITS: [&str; 2] = [
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
];
/// Stands for no limit where a time is added to the setting.
const CENTURY_MS: &str = "3155760000000";
/// The longest value that is copied. The copied settings are numbers and a few words.
const VALUE_BYTES_MAX: usize = 100;

impl Round<'_> {
    /// The settings of a topic to set or to remove, given its effective ones at the source.
    pub(super) fn setting_changes(
        &mut self,
        topic: &str,
        configs: Vec<DescribeConfigsResourceResult>,
    ) -> Vec<CopiedConfig> {
        let stored = self.target.image.topic_overrides(&topic.into());
        let image = self.target.image;
        let entry = image
            .topic(topic)
            .and_then(|topic| image.mirrors().topic(topic.id));

        let mut described = with_current_names(configs);
        for (name, (value, _)) in &mut described {
            translate(name, value);
        }

        // A source that hides its retention must not bring this cluster's default into force.
        let is_gone = |name: &&String| {
            !described.contains_key(*name) && !RETENTION_SETTINGS.contains(&name.as_str())
        };
        let gone = stored
            .keys()
            .filter(is_gone)
            .filter(|name| self.config.copies_topic_config(name));
        let mut changes: Vec<_> = gone
            .map(|name| CopiedConfig {
                name: name.clone(),
                value: None,
            })
            .collect();

        for name in RETENTION_SETTINGS
            .iter()
            .filter(|name| !described.contains_key(**name))
        {
            self.findings.add(
                Warning,
                format!("The source does not report {name} of some topics, so it is not copied."),
            );
        }

        let own = TopicConfig::resolve(&self.target.config.topic_defaults, &stored);
        for (name, (value, origin)) in described {
            let is_excluded_limit = RETENTION_LIMITS.contains(&name.as_str())
                && !self.config.copies_topic_config(&name);
            if is_excluded_limit && own.compare_retention(&name, &value).is_gt() {
                let message = format!(
                    "The topic {topic} has a lower {name} here than the source's {value}, so it removes records that the \
                     source still keeps. For an archive, raise that setting here."
                );
                self.findings.add_for_topic(Warning, topic, message);
            }

            if let Some(entry) = entry.filter(|it| it.has_own_retention)
                && name == CLEANUP_POLICY
                && removes_more(&value, &own)
            {
                let message = format!(
                    "The topic {topic} does not take {name}={value} from the source, because that would also remove its \
                     older records. Set it here with kafka-configs, or keep the topic with `dohle mirror stop --force \
                     --topics`. Its policy here may be empty, which removes nothing, even after a stop."
                );
                self.findings.add_for_topic(Error, topic, message);

                // Its present policy would remove records that the source keeps. Only an archive has chosen its limits.
                let stops_compacting = own.cleanup_policy.compact && !value.contains("compact");
                let stops_deleting =
                    own.cleanup_policy.delete && !value.contains("delete") && entry.is_reversed;
                if stops_compacting || stops_deleting {
                    changes.push(CopiedConfig {
                        name,
                        value: Some(String::new()),
                    });
                }

                continue;
            }

            if !self.is_copied(topic, &name, &value, origin) {
                continue;
            }

            if entry.is_some_and(|it| it.keeps_setting(&name)) {
                let order = own.compare_retention(&name, &value);
                if order.is_lt() {
                    let message = format!(
                        "The reversed topic {topic} keeps its {name}, because the source has a lower one."
                    );
                    self.findings.add_for_topic(Note, topic, message);
                }

                if order.is_le() {
                    continue;
                }
            }

            let is_needed = origin == ConfigSource::Topic.code()
                || RETENTION_SETTINGS.contains(&name.as_str())
                || (name == COMPACTION_LAG && value != "0")
                || self.differs_from_default(&name, &value);
            let value = is_needed.then_some(value);
            if stored.get(&name) != value.as_ref() {
                changes.push(CopiedConfig { name, value });
            }
        }

        changes
    }

    fn differs_from_default(&self, name: &str, value: &str) -> bool {
        let defaults = &self.target.config.topic_defaults;
        let overrides = BTreeMap::from([(name.to_owned(), value.to_owned())]);
        TopicConfig::resolve(defaults, &overrides) != *defaults
    }

    /// Whether a setting is copied. One that is not is reported, unless it has its default at the source.
    fn is_copied(&mut self, topic: &str, name: &str, value: &str, origin: i8) -> bool {
        let is_set = origin != ConfigSource::Default.code();

        if !self.config.copies_topic_config(name) {
            if origin == ConfigSource::Topic.code()
                || (is_set && self.differs_from_default(name, value))
            {
                self.findings.add(
                    Note,
                    format!("The source sets {name} for topics, which the mirror does not copy."),
                );
            }

            return false;
        }

        if properties().find(Scope::Topic, name).is_none() {
            if is_set {
                self.findings.add(
                    Warning,
                    format!("The source sets {name} for topics, which is unknown here."),
                );
            }

            return false;
        }

        let reason = match validate_topic_config(name, Some(value)) {
            _ if value.len() > VALUE_BYTES_MAX => "Its value is too long.".to_owned(),
            Err(error) => error.to_string(),
            Ok(()) => return true,
        };
        let message = format!("The setting {name} of the topic {topic} is not copied: {reason}");
        self.findings
            .add_for_topic(severity_of_uncopied(name), topic, message);

        false
    }
}

/// Whether a `cleanup.policy` has a way to remove records that the topic lacks.
pub(crate) fn removes_more(policy: &str, own: &TopicConfig) -> bool {
    let gains = |word: &str, has: bool| policy.contains(word) && !has;
    gains("compact", own.cleanup_policy.compact) || gains("delete", own.cleanup_policy.delete)
}

/// Whether the source keeps records that the topic would remove, given its `cleanup.policy` or one of its limits.
pub(crate) fn keeps_more(name: &str, value: &str, own: &TopicConfig) -> bool {
    if name != CLEANUP_POLICY {
        return own.compare_retention(name, value).is_gt();
    }
    let lacks = |word: &str, has: bool| has && !value.contains(word);
    lacks("compact", own.cleanup_policy.compact) || lacks("delete", own.cleanup_policy.delete)
}

/// Replaces a value with which another product, such as Redpanda, turns something off, and which Kafka refuses.
fn translate(name: &str, value: &mut String) {
    let translated = match (name, value.as_str()) {
        ("delete.retention.ms" | "segment.ms", "-1") => CENTURY_MS,
        ("max.compaction.lag.ms", "-1") => &i64::MAX.to_string(),
        ("cleanup.policy", "none") => "",
        ("compression.type", "none") => "uncompressed",
        _ => return,
    };

    translated.clone_into(value);
}

/// The values with the codes of their origins.
fn with_current_names(
    configs: Vec<DescribeConfigsResourceResult>,
) -> BTreeMap<String, (String, i8)> {
    let mut values: BTreeMap<_, _> = configs
        .into_iter()
        .filter_map(|it| Some((it.name, (it.value?, it.config_source))))
        .collect();
    if let Some(difference) = values.remove(TIMESTAMP_DIFFERENCE) {
        for name in TIMESTAMP_LIMITS {
            if values
                .get(name)
                .is_none_or(|(value, _)| value.parse() == Ok(i64::MAX))
            {
                values.insert(name.to_owned(), difference.clone());
            }
        }
    }

    values
}
