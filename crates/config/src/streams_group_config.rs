//! The effective settings of a streams group (KIP-1071).

use std::collections::BTreeMap;
use std::time::Duration;

use crate::group_config::{group_duration, group_number, group_value};
use crate::server_config::ServerConfig;
use crate::value::Value;

/// The name of the only task assignor.
pub const STICKY_ASSIGNOR: &str = "sticky";

/// The setting of a group that names the client tags of its members.
pub(crate) const RACK_AWARE_TAGS: &str = "streams.rack.aware.assignment.tags";

/// The settings of a streams group: its own overrides within the broker's bounds, then the broker's settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamsGroupConfig {
    /// `streams.acceptable.recovery.lag`, in records.
    pub acceptable_recovery_lag: i64,
    /// `streams.assignment.interval.ms`
    pub assignment_interval: Duration,
    /// `streams.heartbeat.interval.ms`
    pub heartbeat_interval: Duration,
    /// `streams.initial.rebalance.delay.ms`
    pub initial_rebalance_delay: Duration,
    /// `streams.num.standby.replicas`
    pub num_standby_replicas: u32,
    /// `streams.rack.aware.assignment.tags`, in the order of the setting.
    pub rack_aware_assignment_tags: Vec<String>,
    /// `streams.session.timeout.ms`
    pub session_timeout: Duration,
    /// `streams.task.offset.interval.ms`
    pub task_offset_interval: Duration,
}

impl StreamsGroupConfig {
    /// Applies a group's `overrides` to the broker's settings. Invalid overrides are ignored: they were validated when
    /// they were set.
    #[must_use]
    pub fn resolve(server: &ServerConfig, overrides: &BTreeMap<String, String>) -> Self {
        let number = |name| group_number(server, overrides, name);
        let duration = |name| group_duration(server, overrides, name);
        Self {
            acceptable_recovery_lag: number("streams.acceptable.recovery.lag"),
            assignment_interval: duration("streams.assignment.interval.ms"),
            heartbeat_interval: duration("streams.heartbeat.interval.ms"),
            initial_rebalance_delay: duration("streams.initial.rebalance.delay.ms"),
            num_standby_replicas: u32::try_from(number("streams.num.standby.replicas"))
                .unwrap_or(0),
            rack_aware_assignment_tags: match group_value(server, overrides, RACK_AWARE_TAGS) {
                Value::List(tags) => tags,
                _ => Vec::new(),
            },
            session_timeout: duration("streams.session.timeout.ms"),
            task_offset_interval: duration("streams.task.offset.interval.ms"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Origin, Settings};

    #[test]
    fn overrides_apply_within_the_bounds_of_the_broker() {
        let mut settings = Settings::built_in();
        settings.set(
            "group.streams.rack.aware.assignment.tags",
            "zone",
            Origin::BuiltIn,
        );

        settings.set(
            "group.streams.initial.rebalance.delay.ms",
            "7",
            Origin::BuiltIn,
        );

        let server = ServerConfig::resolve(&settings).unwrap().0;

        let of_broker = StreamsGroupConfig {
            acceptable_recovery_lag: 10_000,
            assignment_interval: Duration::from_secs(1),
            heartbeat_interval: Duration::from_secs(5),
            initial_rebalance_delay: Duration::from_millis(7),
            num_standby_replicas: 0,
            rack_aware_assignment_tags: vec!["zone".to_owned()],
            session_timeout: Duration::from_secs(45),
            task_offset_interval: Duration::from_mins(1),
        };

        assert_eq!(
            StreamsGroupConfig::resolve(&server, &BTreeMap::new()),
            of_broker
        );

        let overrides = [
            ("streams.acceptable.recovery.lag", "5000000000"),
            ("streams.num.standby.replicas", "9"),
            (RACK_AWARE_TAGS, "room, rack"),
            ("streams.task.offset.interval.ms", "1"),
        ];

        let overrides =
            BTreeMap::from(overrides.map(|(name, value)| (name.to_owned(), value.to_owned())));

        let expected = StreamsGroupConfig {
            acceptable_recovery_lag: 5_000_000_000,
            num_standby_replicas: 2,
            rack_aware_assignment_tags: vec!["room".to_owned(), "rack".to_owned()],
            task_offset_interval: Duration::from_secs(15),
            ..of_broker
        };

        assert_eq!(StreamsGroupConfig::resolve(&server, &overrides), expected);
    }
}
