//! The effective settings of a share group (KIP-932) and of its dead-letter queue (KIP-1191).

use std::collections::BTreeMap;
use std::time::Duration;

use dohle_model::TopicName;

use crate::group_config::{group_duration, group_number, group_value};
use crate::server_config::ServerConfig;
use crate::value::{OffsetReset, Value};

/// The prefix of all settings of dead-letter queues, for brokers, topics and groups. Kafka knows them from 4.4 on.
pub const DEAD_LETTER_SETTINGS: &str = "errors.deadletterqueue.";

/// The setting of a group that names its dead-letter topic.
pub(crate) const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";

/// The setting of a group with the first delay between two deliveries.
pub(crate) const RETRY_BACKOFF: &str = "share.retry.backoff.ms";
/// The setting of a group with the longest delay between two deliveries.
pub(crate) const RETRY_BACKOFF_MAX: &str = "share.retry.backoff.max.ms";
/// The setting of a group with the factor by which these delays grow.
pub(crate) const RETRY_BACKOFF_MULTIPLIER: &str = "share.retry.backoff.multiplier";

/// The settings of a share group: its own overrides within the broker's bounds, then the broker's settings.
#[derive(Clone, Debug, PartialEq)]
pub struct ShareGroupConfig {
    /// `share.assignment.interval.ms`
    pub assignment_interval: Duration,
    /// `share.auto.offset.reset`
    pub auto_offset_reset: OffsetReset,
    /// `share.delivery.count.limit`, from 2 to 25.
    pub delivery_count_limit: i16,
    /// `share.heartbeat.interval.ms`
    pub heartbeat_interval: Duration,
    /// Whether `share.isolation.level` is `read_committed`.
    pub reads_committed: bool,
    /// `share.partition.max.record.locks`, from 100 to 10,000.
    pub partition_max_record_locks: u32,
    /// `share.record.lock.duration.ms`
    pub record_lock_duration: Duration,
    /// `share.renew.acknowledge.enable`
    pub renew_acknowledge_enable: bool,
    /// `share.retry.backoff.ms`; zero for no delays.
    pub retry_backoff: Duration,
    /// `share.retry.backoff.max.ms`
    pub retry_backoff_max: Duration,
    /// `share.retry.backoff.multiplier`, from 1 to 100.
    pub retry_backoff_multiplier: f64,
    /// `share.session.timeout.ms`
    pub session_timeout: Duration,
    /// `errors.deadletterqueue.topic.name`, or `None` if it is empty. It has no effect below level 2 of
    /// `share.version`, and may not be a valid name.
    pub dead_letter_topic: Option<TopicName>,
    /// `errors.deadletterqueue.copy.record.enable`
    pub dead_letter_copy_record_enable: bool,
}

impl ShareGroupConfig {
    /// Applies a group's `overrides` to the broker's settings. Invalid overrides are ignored: they were validated when
    /// they were set.
    #[must_use]
    pub fn resolve(server: &ServerConfig, overrides: &BTreeMap<String, String>) -> Self {
        let number = |name| group_number(server, overrides, name);
        let duration = |name| group_duration(server, overrides, name);
        let text = |name: &str| overrides.get(name).map_or("", |text| text.trim());
        Self {
            assignment_interval: duration("share.assignment.interval.ms"),
            auto_offset_reset: OffsetReset::parse(text("share.auto.offset.reset"))
                .unwrap_or(OffsetReset::Latest),
            delivery_count_limit: i16::try_from(number("share.delivery.count.limit"))
                .unwrap_or(i16::MAX),
            heartbeat_interval: duration("share.heartbeat.interval.ms"),
            reads_committed: text("share.isolation.level") == "read_committed",
            partition_max_record_locks: u32::try_from(number("share.partition.max.record.locks"))
                .unwrap_or(u32::MAX),
            record_lock_duration: duration("share.record.lock.duration.ms"),
            renew_acknowledge_enable: !text("share.renew.acknowledge.enable")
                .eq_ignore_ascii_case("false"),
            retry_backoff: duration(RETRY_BACKOFF),
            retry_backoff_max: duration(RETRY_BACKOFF_MAX),
            retry_backoff_multiplier: match group_value(server, overrides, RETRY_BACKOFF_MULTIPLIER)
            {
                Value::Double(multiplier) => multiplier,
                _ => 1.0,
            },
            session_timeout: duration("share.session.timeout.ms"),
            dead_letter_topic: Some(text(DEAD_LETTER_TOPIC))
                .filter(|name| !name.is_empty())
                .map(TopicName::from),
            dead_letter_copy_record_enable: text("errors.deadletterqueue.copy.record.enable")
                .eq_ignore_ascii_case("true"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::property::{DefaultValue, Scope, properties};

    fn resolve<'a>(overrides: impl IntoIterator<Item = (&'a str, &'a str)>) -> ShareGroupConfig {
        let overrides = overrides
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect();
        ShareGroupConfig::resolve(&ServerConfig::zero_config(None).unwrap(), &overrides)
    }

    #[test]
    fn group_without_overrides_has_the_defaults_of_the_table() {
        let defaults =
            properties()
                .of(Scope::Group)
                .iter()
                .filter_map(|property| match property.default {
                    DefaultValue::Text(text) => Some((property.name, text)),
                    DefaultValue::Required | DefaultValue::Null => None,
                });

        assert_eq!(resolve([]), resolve(defaults));
    }

    #[test]
    fn overrides_apply_within_the_bounds_of_the_broker() {
        let config = resolve([
            ("share.auto.offset.reset", " by_duration:PT1M"),
            ("share.delivery.count.limit", "20"),
            ("share.isolation.level", "read_committed"),
            ("share.partition.max.record.locks", "500"),
            ("share.record.lock.duration.ms", "1000"),
            ("share.renew.acknowledge.enable", "FALSE"),
            ("share.retry.backoff.ms", "250"),
            ("share.retry.backoff.multiplier", "1.5"),
            ("errors.deadletterqueue.topic.name", "dlq.jobs "),
            ("errors.deadletterqueue.copy.record.enable", "true"),
        ]);

        let expected = ShareGroupConfig {
            auto_offset_reset: OffsetReset::ByDuration(Duration::from_mins(1)),
            delivery_count_limit: 10,
            reads_committed: true,
            partition_max_record_locks: 500,
            record_lock_duration: Duration::from_secs(15),
            renew_acknowledge_enable: false,
            retry_backoff: Duration::from_millis(250),
            retry_backoff_max: Duration::from_mins(15),
            retry_backoff_multiplier: 1.5,
            dead_letter_topic: Some("dlq.jobs".into()),
            dead_letter_copy_record_enable: true,
            ..resolve([])
        };

        assert_eq!(config, expected);
    }
}
