//! The properties that Apache Kafka does not have: when they may be stored, and those of safe stops and of automatic
//! balancing.

use std::time::Duration;

use dohle_config::property::{Scope, own_setting};
use dohle_config::{BACKUP_TOPICS, FSYNC_ENABLE, ServerConfig, SettingError, Value, is_topic_rule};
use dohle_metadata::{ConfigResource, Image, features};

use crate::rule_enforcement::RuleEnforcement;

/// Why a dynamic setting that Apache Kafka lacks cannot be stored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OwnSettingError {
    /// `dohle.version` is too low, so some nodes may not know the setting.
    #[error(
        "{0} cannot be set dynamically before dohle.version is 1. Once all nodes run a release of Dohle that supports it, run \
         `kafka-features upgrade --feature dohle.version=1`."
    )]
    Level(&'static str),
    /// A node would ignore a rule for topics.
    #[error(
        "Rules for topics cannot be set yet, because node {0} would not enforce them: it runs Apache Kafka or an earlier \
         release, or has not registered since its upgrade. Upgrade it, or unregister it if it is gone."
    )]
    NotEnforced(i32),
    /// No controller has registered, as those of Apache Kafka do not before `metadata.version` 3.7.
    #[error(
        "Rules for topics cannot be set yet, because no controller has registered that would enforce them."
    )]
    NoEnforcer,
    /// The value is invalid, with a message like Kafka's.
    #[error(transparent)]
    Value(SettingError),
}

/// The properties that a resource can have.
#[must_use]
pub fn scope_of(resource: &ConfigResource) -> Scope {
    match resource {
        ConfigResource::Topic(_) => Scope::Topic,
        ConfigResource::Broker(_) => Scope::Broker,
        ConfigResource::ClientMetrics(_) => Scope::ClientMetrics,
        ConfigResource::Group(_) => Scope::Group,
    }
}

/// Checks a new value for a dynamic setting. Kafka's settings pass.
///
/// # Errors
/// The setting is Dohle's own, and cannot be stored.
pub fn check_own_setting(
    image: &Image,
    scope: Scope,
    name: &str,
    value: &str,
) -> Result<(), OwnSettingError> {
    let Some(property) = own_setting(scope, name) else {
        return Ok(());
    };

    // Unlike a level, which cannot be lowered, rules can be removed again.
    if is_topic_rule(name) {
        return check_enforcement(image, &[]);
    }

    // The selection has to precede the first backup, and has no effect before all nodes know it. A broker that does
    // not know about syncs makes none.
    let needs_level = ![BACKUP_TOPICS, FSYNC_ENABLE].contains(&property.name);
    if needs_level && !features::has_dohle_state(image) {
        return Err(OwnSettingError::Level(property.name));
    }

    property
        .parse(value)
        .map(drop)
        .map_err(OwnSettingError::Value)
}

/// Checks that all nodes would enforce a new rule for topics. Without `voters`, the registered controllers count.
pub(crate) fn check_enforcement(image: &Image, voters: &[i32]) -> Result<(), OwnSettingError> {
    if image.controllers().next().is_none() {
        return Err(OwnSettingError::NoEnforcer);
    }

    let lacking = RuleEnforcement::of(image, voters)
        .nodes_without_support()
        .next();
    lacking.map_or(Ok(()), |id| Err(OwnSettingError::NotEnforced(id)))
}

/// The value of `safe.shutdown.timeout.ms`. `None` if a node stops without asking.
#[must_use]
pub fn safe_shutdown_timeout(config: &ServerConfig) -> Option<Duration> {
    duration(config, "safe.shutdown.timeout.ms").filter(|timeout| !timeout.is_zero())
}

/// The properties `auto.balance.*`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BalanceSettings {
    /// Whether the controller starts moves.
    pub is_enabled: bool,
    /// How long nothing starts after a broker has joined or left, or a user has reassigned a partition.
    pub delay: Duration,
    /// How long a broker may stay away and keep its replicas. `None` for ever.
    pub absence_max: Option<Duration>,
    /// By how much the load of a broker may differ from the average.
    pub imbalance_percentage: u64,
    /// How long an imbalance must last.
    pub imbalance_duration: Duration,
    /// How long an imbalance does not move a partition that has been moved.
    pub cooldown: Duration,
    /// How long a move of the balancer or of a user is waited for.
    pub move_timeout: Duration,
    /// The number of partitions that are copied at a time.
    pub moves_max: usize,
    /// The throttled rate of each broker, in bytes per second.
    pub throttled_rate: u64,
}

impl BalanceSettings {
    /// Reads the settings of a node, including the dynamic ones that `config` has.
    #[must_use]
    pub fn of(config: &ServerConfig) -> Self {
        let time = |name| duration(config, name).unwrap_or_default();
        let count = |name| number(config, name).unwrap_or(1);

        Self {
            is_enabled: config.own_value("auto.balance.enable") == Value::Boolean(true),
            delay: time("auto.balance.delay.ms"),
            absence_max: duration(config, "auto.balance.broker.absence.ms"),
            imbalance_percentage: count("auto.balance.imbalance.percentage"),
            imbalance_duration: time("auto.balance.imbalance.duration.ms"),
            cooldown: time("auto.balance.partition.cooldown.ms"),
            move_timeout: time("auto.balance.move.timeout.ms"),
            moves_max: usize::try_from(count("auto.balance.max.concurrent.moves"))
                .unwrap_or(usize::MAX),
            throttled_rate: count("auto.balance.throttle.bytes.per.second"),
        }
    }

    /// How often brokers report their load, and the controller looks for an imbalance: several times within both waits.
    #[must_use]
    pub fn report_interval(&self) -> Duration {
        (self.delay / 2)
            .min(self.imbalance_duration / 10)
            .clamp(Duration::from_secs(1), Duration::from_secs(30))
    }
}

/// The value of a numeric property. `None` if it is negative.
fn number(config: &ServerConfig, name: &str) -> Option<u64> {
    u64::try_from(config.own_value(name).as_i64()?).ok()
}

pub(crate) fn duration(config: &ServerConfig, name: &str) -> Option<Duration> {
    number(config, name).map(Duration::from_millis)
}
