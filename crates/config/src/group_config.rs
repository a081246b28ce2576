//! Values and validation of group settings (KIP-848, KIP-932, KIP-1071), including the bounds that the broker's
//! settings define.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::property::{Scope, properties};
use crate::server_config::ServerConfig;
use crate::setting_error::SettingError;
use crate::share_group_config::{
    DEAD_LETTER_TOPIC, RETRY_BACKOFF, RETRY_BACKOFF_MAX, RETRY_BACKOFF_MULTIPLIER,
};
use crate::streams_group_config::{RACK_AWARE_TAGS, STICKY_ASSIGNOR};
use crate::value::Value;

/// The settings with bounds, in the order in which Kafka checks them.
const BOUNDED: [&str; 15] = [
    "consumer.heartbeat.interval.ms",
    "consumer.session.timeout.ms",
    "consumer.assignment.interval.ms",
    "share.heartbeat.interval.ms",
    "share.session.timeout.ms",
    "share.record.lock.duration.ms",
    "share.delivery.count.limit",
    "share.partition.max.record.locks",
    "share.assignment.interval.ms",
    "streams.heartbeat.interval.ms",
    "streams.session.timeout.ms",
    "streams.num.standby.replicas",
    "streams.assignment.interval.ms",
    "streams.task.offset.interval.ms",
    "streams.num.warmup.replicas",
];

/// The setting of a streams group that names its task assignor.
const STREAMS_ASSIGNOR: &str = "streams.assignor.name";

/// The value of `name` for a group that does not set it: the broker's value, or the default.
pub(crate) fn fallback(server: &ServerConfig, name: &str) -> Value {
    let Some(property) = properties().find(Scope::Group, name) else {
        return Value::Null;
    };

    match property.synonyms.first() {
        // The broker's setting is a list, which may name Java classes.
        Some(_) if name == STREAMS_ASSIGNOR => Value::Text(STICKY_ASSIGNOR.to_owned()),
        Some(synonym) => server.value(synonym.name).clone(),
        None => property.default_value(),
    }
}

/// The value of a setting of a group, regardless of the broker's bounds.
pub(crate) fn group_value(
    server: &ServerConfig,
    overrides: &BTreeMap<String, String>,
    name: &str,
) -> Value {
    let own = overrides.get(name).and_then(|text| {
        properties()
            .find(Scope::Group, name)?
            .config_type
            .parse(text)
            .ok()
    });

    own.unwrap_or_else(|| fallback(server, name))
}

/// The value of a numeric setting of a group, such as `consumer.session.timeout.ms`. The broker's bounds may have
/// changed since it was stored, and win.
#[must_use]
pub fn group_number(
    server: &ServerConfig,
    overrides: &BTreeMap<String, String>,
    name: &str,
) -> i64 {
    let value = group_value(server, overrides, name)
        .as_i64()
        .unwrap_or_default();
    let (min, max) = bounds_of(server, name);

    value
        .max(min.unwrap_or(i64::MIN))
        .min(max.unwrap_or(i64::MAX))
}

/// Like [`group_number`], for a setting in milliseconds.
pub(crate) fn group_duration(
    server: &ServerConfig,
    overrides: &BTreeMap<String, String>,
    name: &str,
) -> Duration {
    Duration::from_millis(u64::try_from(group_number(server, overrides, name)).unwrap_or(0))
}

/// The broker's lower and upper bound for a setting, where it has them. Both are inclusive.
fn bounds_of(server: &ServerConfig, name: &str) -> (Option<i64>, Option<i64>) {
    let (kind, rest) = name.split_once('.').unwrap_or((name, ""));
    let rest = rest.strip_prefix("num.").unwrap_or(rest);
    let bound = |end: &str| server.value(&format!("group.{kind}.{end}.{rest}")).as_i64();
    (bound("min"), bound("max"))
}

/// Whether a list, as it was written, has an entry twice. Parsing drops the second one.
pub(crate) fn has_duplicates(list: &str) -> bool {
    let mut seen = BTreeSet::new();
    !list.split(',').all(|entry| seen.insert(entry.trim()))
}

/// The name of the assignor that an entry of `group.consumer.assignors` stands for. `None` for a class of the user's
/// own.
#[must_use]
pub fn built_in_assignor(entry: &str) -> Option<&'static str> {
    match entry {
        "uniform" | "org.apache.kafka.coordinator.group.assignor.UniformAssignor" => {
            Some("uniform")
        }
        "range" | "org.apache.kafka.coordinator.group.assignor.RangeAssignor" => Some("range"),
        _ => None,
    }
}

/// Checks all settings of a group individually, against each other and against the broker's bounds.
///
/// # Errors
/// Kafka's message for INVALID_CONFIG, word for word.
pub fn validate_group_configs(
    server: &ServerConfig,
    overrides: &BTreeMap<String, String>,
) -> Result<(), SettingError> {
    if let Some(name) = overrides
        .keys()
        .find(|name| properties().find(Scope::Group, name).is_none())
    {
        return Err(SettingError::UnknownToGroups(name.clone()));
    }

    if overrides
        .get(RACK_AWARE_TAGS)
        .is_some_and(|tags| has_duplicates(tags))
    {
        return Err(SettingError::Rule(format!(
            "{RACK_AWARE_TAGS} must not contain duplicate tag keys."
        )));
    }

    for property in properties().of(Scope::Group) {
        if let Some(text) = overrides.get(property.name) {
            property.parse(text)?;
        }
    }

    let number = |name: &str| {
        group_value(server, overrides, name)
            .as_i64()
            .unwrap_or_default()
    };

    for name in BOUNDED
        .into_iter()
        .filter(|name| overrides.contains_key(*name))
    {
        let value = number(name);

        match bounds_of(server, name) {
            (Some(min), Some(max)) if !(min..=max).contains(&value) => {
                return Err(SettingError::Rule(format!(
                    "{name} must be in the range {min} to {max} inclusive."
                )));
            }
            (Some(min), None) if value < min => {
                return Err(SettingError::Rule(format!(
                    "{name} must be greater than or equal to {min}"
                )));
            }
            (None, Some(max)) if value > max => {
                return Err(SettingError::Rule(format!(
                    "{name} must be less than or equal to {max}"
                )));
            }
            _ => {}
        }
    }

    if let Some(assignor) = overrides
        .get(STREAMS_ASSIGNOR)
        .map(|name| name.trim())
        .filter(|name| *name != STICKY_ASSIGNOR)
    {
        return Err(SettingError::Rule(format!(
            "{STREAMS_ASSIGNOR} '{assignor}' is not a registered task assignor. Registered assignors are: [{STICKY_ASSIGNOR}]."
        )));
    }

    for kind in ["consumer", "share", "streams"] {
        let session = format!("{kind}.session.timeout.ms");
        let heartbeat = format!("{kind}.heartbeat.interval.ms");
        if number(&session) <= number(&heartbeat) {
            return Err(SettingError::Rule(format!(
                "{session} must be greater than {heartbeat}"
            )));
        }
    }

    if number(RETRY_BACKOFF) > number(RETRY_BACKOFF_MAX) {
        return Err(SettingError::Rule(format!(
            "{RETRY_BACKOFF} must not be greater than {RETRY_BACKOFF_MAX}"
        )));
    }

    // As in Kafka, a range admits NaN.
    if matches!(group_value(server, overrides, RETRY_BACKOFF_MULTIPLIER), Value::Double(factor) if factor.is_nan())
    {
        return Err(SettingError::Rule(format!(
            "{RETRY_BACKOFF_MULTIPLIER} must be a number"
        )));
    }

    if overrides
        .get(DEAD_LETTER_TOPIC)
        .is_some_and(|topic| topic.trim().starts_with("__"))
    {
        return Err(SettingError::Rule(format!(
            "{DEAD_LETTER_TOPIC}: DLQ topic name must not start with '__'"
        )));
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(changes: &[(&str, &str)]) -> Result<(), String> {
        let server = ServerConfig::zero_config(None).unwrap();
        let overrides = changes
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect();
        validate_group_configs(&server, &overrides).map_err(|error| error.to_string())
    }

    /// Responses of a Kafka 4.4.0 broker.
    #[test]
    fn errors_are_kafkas_word_for_word() {
        let reset = "Invalid value x for configuration share.auto.offset.reset: Invalid value `x` for configuration \
                     share.auto.offset.reset. The value must be either 'earliest', 'latest' or of the format \
                     'by_duration:<PnDTnHnMn.nS>'.";
        for (name, value, message) in [
            (
                "consumer.session.timeout.ms",
                "5",
                "consumer.session.timeout.ms must be in the range 45000 to 60000 inclusive.",
            ),
            (
                "consumer.session.timeout.ms",
                "500000",
                "consumer.session.timeout.ms must be in the range 45000 to 60000 inclusive.",
            ),
            (
                "consumer.session.timeout.ms",
                "-5",
                "Invalid value -5 for configuration consumer.session.timeout.ms: Value must be at least 1",
            ),
            (
                "consumer.session.timeout.ms",
                "a",
                "Invalid value a for configuration consumer.session.timeout.ms: Not a number of type INT",
            ),
            ("zzz", "5", "Unknown group config name: zzz"),
            (
                "consumer.assignment.interval.ms",
                "99999",
                "consumer.assignment.interval.ms must be in the range 0 to 15000 inclusive.",
            ),
            ("share.auto.offset.reset", "x", reset),
            (
                "share.isolation.level",
                "READ_COMMITTED",
                "Invalid value READ_COMMITTED for configuration share.isolation.level: String must be one of: \
                 read_committed, read_uncommitted",
            ),
            (
                "share.delivery.count.limit",
                "1",
                "Invalid value 1 for configuration share.delivery.count.limit: Value must be at least 2",
            ),
            (
                "share.delivery.count.limit",
                "11",
                "share.delivery.count.limit must be in the range 2 to 10 inclusive.",
            ),
            (
                "share.record.lock.duration.ms",
                "1000",
                "share.record.lock.duration.ms must be in the range 15000 to 60000 inclusive.",
            ),
            (
                "streams.num.standby.replicas",
                "9",
                "streams.num.standby.replicas must be less than or equal to 2",
            ),
            (
                "streams.num.warmup.replicas",
                "21",
                "streams.num.warmup.replicas must be less than or equal to 20",
            ),
            (
                "streams.task.offset.interval.ms",
                "1",
                "streams.task.offset.interval.ms must be greater than or equal to 15000",
            ),
            (
                RACK_AWARE_TAGS,
                "a, b,a",
                "streams.rack.aware.assignment.tags must not contain duplicate tag keys.",
            ),
            (
                STREAMS_ASSIGNOR,
                "range",
                "streams.assignor.name 'range' is not a registered task assignor. Registered assignors are: [sticky].",
            ),
        ] {
            assert_eq!(
                check(&[(name, value)]),
                Err(message.to_owned()),
                "{name}={value}"
            );
        }

        for (name, value) in [
            ("consumer.session.timeout.ms", "50000"),
            ("consumer.assignment.interval.ms", "5"),
            ("share.auto.offset.reset", "by_duration:PT5S"),
            ("streams.initial.rebalance.delay.ms", "9"),
            (STREAMS_ASSIGNOR, "sticky"),
            (RACK_AWARE_TAGS, ""),
        ] {
            assert_eq!(check(&[(name, value)]), Ok(()), "{name}={value}");
        }

        assert_eq!(
            check(&[("consumer.session.timeout.ms", "a"), ("zzz", "5")]),
            Err("Unknown group config name: zzz".to_owned())
        );
    }

    /// The responses of Kafka 4.4.0. The prefix of the cluster is checked when a letter is written.
    #[test]
    fn dead_letter_topic_cannot_be_an_internal_one() {
        let refusal = "errors.deadletterqueue.topic.name: DLQ topic name must not start with '__'";
        assert_eq!(
            check(&[(DEAD_LETTER_TOPIC, " __consumer_offsets")]),
            Err(refusal.to_owned())
        );

        for accepted in ["", "dlq.jobs", "_jobs"] {
            assert_eq!(
                check(&[(DEAD_LETTER_TOPIC, accepted)]),
                Ok(()),
                "{accepted}"
            );
        }
    }

    #[test]
    fn pauses_grow_and_end_within_15_minutes() {
        assert_eq!(
            check(&[(RETRY_BACKOFF, "900000"), (RETRY_BACKOFF_MULTIPLIER, "1")]),
            Ok(())
        );

        for wrong in [
            &[(RETRY_BACKOFF, "2000"), (RETRY_BACKOFF_MAX, "1000")][..],
            &[(RETRY_BACKOFF_MAX, "900001")],
            &[(RETRY_BACKOFF_MULTIPLIER, "0.5")],
            &[(RETRY_BACKOFF_MULTIPLIER, "NaN")],
        ] {
            assert!(
                check(wrong).is_err_and(|message| message.contains(wrong[0].0)),
                "{wrong:?}"
            );
        }
    }

    #[test]
    fn stored_values_are_clamped_to_the_bounds() {
        const NAME: &str = "consumer.session.timeout.ms";

        let server = ServerConfig::zero_config(None).unwrap();
        let effective = |text: &str| {
            group_number(
                &server,
                &BTreeMap::from([(NAME.to_owned(), text.to_owned())]),
                NAME,
            )
        };

        assert_eq!(
            ["7", " 50000", "900000"].map(effective),
            [45_000, 50_000, 60_000]
        );
    }

    #[test]
    fn bounds_come_from_broker_settings() {
        for name in BOUNDED {
            let property = properties().find(Scope::Group, name).unwrap();
            let server = ServerConfig::zero_config(None).unwrap();
            assert!(fallback(&server, name).as_i64().is_some());
            assert_ne!(bounds_of(&server, name), (None, None), "{name}");
            assert_eq!(property.synonyms[0].name, format!("group.{name}"));
        }

        let mut settings = crate::Settings::built_in();
        settings.set(
            "group.share.max.delivery.count.limit",
            "20",
            crate::Origin::BuiltIn,
        );

        let server = ServerConfig::resolve(&settings).unwrap().0;
        let overrides =
            BTreeMap::from([("share.delivery.count.limit".to_owned(), "20".to_owned())]);
        assert_eq!(validate_group_configs(&server, &overrides), Ok(()));
    }
}
