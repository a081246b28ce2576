//! Validation of dynamic broker settings: Kafka's checks, in Kafka's order and with its messages, followed by checks
//! for features that Dohle lacks.

use std::collections::BTreeMap;

use crate::cores::REPLICA_FETCHERS;
use crate::dynamic_layers::Layer;
use crate::dynamic_rules::{
    base_name, find_dynamic, in_order_of_java, is_per_broker, is_read_only, listener_and_rest,
    listener_property, needs_listener_prefix,
};
use crate::references::ReferenceError;
use crate::server_config::ServerConfig;
use crate::setting_error::SettingError;
use crate::topic_rules::{TopicRuleError, is_topic_rule};

/// Why new dynamic settings of a broker are refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DynamicSettingError {
    /// A setting is invalid, by itself or together with others.
    #[error(transparent)]
    Setting(#[from] SettingError),
    /// A setting defines a provider, or has a reference that is not allowed.
    #[error(transparent)]
    Reference(#[from] ReferenceError),
    /// A rule for topics is malformed, or contradicts another one.
    #[error(transparent)]
    TopicRule(#[from] TopicRuleError),
    /// Some settings cannot be made in this layer, or not without a listener prefix.
    #[error("{refusal}: [{}]", .names.join(", "))]
    Names {
        /// The beginning of Kafka's message.
        refusal: &'static str,
        /// The settings, in Kafka's order.
        names: Vec<String>,
    },
    /// The settings break a rule that Kafka calls a requirement.
    #[error("requirement failed: {0}")]
    Requirement(String),
    /// The current configuration cannot change to the new one.
    #[error(
        "Invalid value org.apache.kafka.common.config.ConfigException: {0} for configuration Invalid dynamic \
         configuration"
    )]
    Change(String),
    /// Kafka supports the change, and Dohle does not.
    #[error("{0}")]
    NotSupported(String),
}

/// Thread counts that can at most be halved or doubled in one change.
const THREAD_POOLS: [&str; 4] = [
    "num.io.threads",
    REPLICA_FETCHERS,
    "num.recovery.threads.per.data.dir",
    "background.threads",
];

/// The thread counts of remote storage that can at most be halved or doubled. Kafka checks them later.
const REMOTE_THREAD_POOLS: [&str; 4] = [
    "remote.log.reader.threads",
    "remote.log.manager.copier.thread.pool.size",
    "remote.log.manager.expiration.thread.pool.size",
    "remote.log.manager.follower.thread.pool.size",
];

/// The only metrics reporter that is part of Kafka.
const JMX_REPORTER: &str = "org.apache.kafka.common.metrics.JmxReporter";

/// Checks the new settings of a layer, together with all other settings in `current`. Returns the resulting
/// configuration.
///
/// # Errors
/// Kafka's message for INVALID_REQUEST, word for word, or the unsupported feature.
pub fn validate_dynamic_settings(
    current: &ServerConfig,
    layer: Layer,
    settings: &BTreeMap<String, String>,
) -> Result<ServerConfig, DynamicSettingError> {
    // Stored settings, such as those from a Kafka, must not prevent other changes.
    let mut changed = settings
        .iter()
        .filter(|(name, text)| current.layers().layer(layer).get(*name) != Some(*text));
    changed.try_for_each(|(name, text)| current.providers().check_dynamic(name, text))?;
    check_names(layer, settings)?;
    check_connection_overrides(settings)?;

    if layer == Layer::Default {
        current.check_dynamic_topic_rules(settings)?;
    }

    let layers = current.layers().with(layer, settings.clone());
    let (new, _) =
        current
            .with_layers(&layers)
            .map_err(|errors| match errors.0.into_iter().next() {
                Some(error) if error.is_requirement => {
                    DynamicSettingError::Requirement(error.message)
                }
                other => {
                    SettingError::Rule(other.map(|error| error.message).unwrap_or_default()).into()
                }
            })?;

    check_changes(current, &new)?;
    check_served(current, &new)?;
    Ok(new)
}

/// Checks every name and value individually.
fn check_names(
    layer: Layer,
    settings: &BTreeMap<String, String>,
) -> Result<(), DynamicSettingError> {
    let refuse = |refusal: &'static str, is_wrong: fn(&str) -> bool| {
        let wrong = in_order_of_java(
            settings
                .keys()
                .map(String::as_str)
                .filter(|name| is_wrong(name)),
        );

        let names: Vec<String> = wrong.into_iter().map(String::from).collect();
        if names.is_empty() {
            Ok(())
        } else {
            Err(DynamicSettingError::Names { refusal, names })
        }
    };

    refuse("Cannot update these configs dynamically", is_read_only)?;
    refuse(
        "These security configs can be dynamically updated only per-listener using the listener prefix",
        needs_listener_prefix,
    )?;

    for (name, text) in settings {
        if let Some(property) = find_dynamic(base_name(name)) {
            property.parse(text)?;
        }
    }

    match layer {
        Layer::Default => refuse(
            "Cannot update these configs at default cluster level, broker id must be specified",
            is_per_broker,
        ),
        Layer::Broker => refuse(
            "Rules for topics can be set only at default cluster level, without a broker id",
            is_topic_rule,
        ),
    }
}

/// Checks `host:count` entries like Kafka.
fn check_connection_overrides(settings: &BTreeMap<String, String>) -> Result<(), SettingError> {
    const NAME: &str = "max.connections.per.ip.overrides";

    let text = settings.get(NAME).map(String::as_str).unwrap_or_default();
    let mut invalid = Vec::new();
    for entry in text
        .split(',')
        .map(str::trim)
        .filter(|entry| !entry.is_empty())
    {
        let (host, count) = entry.rsplit_once(':').ok_or_else(|| {
            let length = entry.len();
            SettingError::Rule(format!(
                "Error parsing configuration property '{NAME}': begin 0, end -1, length {length}"
            ))
        })?;

        if count.trim().parse::<i32>().is_err() {
            return Err(SettingError::Rule(format!(
                "For input string: \"{}\"",
                count.trim()
            )));
        }

        let is_of_host =
            |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '%' | '.' | '_' | ':');
        if !host.trim().chars().all(is_of_host) {
            invalid.push(host.trim());
        }
    }

    if invalid.is_empty() {
        Ok(())
    } else {
        Err(SettingError::Rule(format!(
            "{NAME} contains invalid addresses : {}",
            invalid.join(",")
        )))
    }
}

/// Checks the rules that depend on the current configuration.
fn check_changes(current: &ServerConfig, new: &ServerConfig) -> Result<(), DynamicSettingError> {
    let changes = |name: &str| current.value(name) != new.value(name);
    if changes("metric.reporters") {
        let reporters = new.value("metric.reporters").to_string();
        if reporters
            .split(',')
            .any(|class| !class.is_empty() && class != JMX_REPORTER)
        {
            return Err(DynamicSettingError::Change(
                "Validation of dynamic config update of Set(metric.reporters) failed with class class \
                        kafka.server.DynamicMetricsReporters"
                    .to_owned(),
            ));
        }
    }

    for listener in &new.listeners {
        let number = |config: &ServerConfig, name: &str| {
            config
                .listener_number(&listener.name, name)
                .or_else(|| config.value(name).as_i64())
        };
        let name = "num.network.threads";
        check_threads(name, number(current, name), number(new, name))?;

        for name in ["max.connections", "max.connection.creation.rate"] {
            if let Some(limit) = number(new, name)
                .filter(|limit| *limit <= 0 && number(current, name) != Some(*limit))
            {
                return Err(DynamicSettingError::Change(format!(
                    "Invalid {name} {limit}"
                )));
            }
        }
    }

    check_cleaner_threads(current, new)?;

    for name in THREAD_POOLS {
        let described = check_threads(name, current.value(name).as_i64(), new.value(name).as_i64());
        if name == REPLICA_FETCHERS {
            described.or_else(|_| check_running_fetchers(current, new))?;
        } else {
            described?;
        }
    }

    check_local_retention(current, new)
        .map_err(|error| DynamicSettingError::Change(error.to_string()))?;

    for name in REMOTE_THREAD_POOLS {
        check_threads(name, current.value(name).as_i64(), new.value(name).as_i64())?;
    }

    Ok(())
}

/// A node may run more replica fetchers than the default that it describes. Scripts for Kafka start from that default,
/// and operators from the real number, so a change has to pass only one of the two checks.
fn check_running_fetchers(
    current: &ServerConfig,
    new: &ServerConfig,
) -> Result<(), DynamicSettingError> {
    let running = |config: &ServerConfig| i64::try_from(config.replica_fetchers()).ok();
    check_threads(REPLICA_FETCHERS, running(current), running(new))
}

fn check_threads(
    name: &str,
    before: Option<i64>,
    after: Option<i64>,
) -> Result<(), DynamicSettingError> {
    let (Some(before), Some(after)) = (before, after) else {
        return Ok(());
    };

    let failed = |why: String| {
        let message = format!(
            "Dynamic thread count update validation failed for {name}={after}, value {why}"
        );
        Err(DynamicSettingError::Change(message))
    };

    if after == before {
        Ok(())
    } else if after <= 0 {
        failed("should be at least 1".to_owned())
    } else if after < before / 2 {
        failed(format!(
            "should be at least half the current value {before}"
        ))
    } else if after > before * 2 {
        failed(format!(
            "should not be greater than double the current value {before}"
        ))
    } else {
        Ok(())
    }
}

fn check_cleaner_threads(
    current: &ServerConfig,
    new: &ServerConfig,
) -> Result<(), DynamicSettingError> {
    let before = i64::from(current.log_cleaner_threads);
    let after = i64::from(new.log_cleaner_threads);
    if after == before {
        Ok(())
    } else if after < 1 {
        Err(DynamicSettingError::Change(
            "Log cleaner threads should be at least 1".to_owned(),
        ))
    } else if after < before / 2 {
        Err(DynamicSettingError::Change(format!(
            "Log cleaner threads cannot be reduced to less than half the current value {before}"
        )))
    } else if after > before * 2 {
        Err(DynamicSettingError::Change(format!(
            "Log cleaner threads cannot be increased to more than double the current value {before}"
        )))
    } else {
        Ok(())
    }
}

/// Checks that local retention must not exceed total retention, nor the copy lag local retention.
fn check_local_retention(current: &ServerConfig, new: &ServerConfig) -> Result<(), SettingError> {
    let limits = |config: &ServerConfig| {
        [
            config.topic_defaults.time_limits(),
            config.topic_defaults.size_limits(),
        ]
    };

    if limits(current) == limits(new) {
        return Ok(());
    }

    limits(new)
        .iter()
        .try_for_each(|limits| limits.check_retention("log."))?;
    limits(new)
        .iter()
        .try_for_each(|limits| limits.check_copy_lag("log."))
}

/// Whether a setting decides about logins on a listener of this node. The node reads these only from its file.
fn concerns_logins(config: &ServerConfig, name: &str) -> bool {
    let own = listener_and_rest(name).map(|(listener, _)| listener);
    let mut listeners = config.listeners.iter().chain(&config.controller_listeners);
    (base_name(name).contains("sasl.") || name.ends_with("connections.max.reauth.ms"))
        && listeners.any(|it| {
            it.protocol.has_sasl() && own.is_none_or(|own| own.eq_ignore_ascii_case(&it.name))
        })
}

/// Refuses changes that Kafka supports and Dohle does not.
fn check_served(current: &ServerConfig, new: &ServerConfig) -> Result<(), DynamicSettingError> {
    if current.listeners != new.listeners
        || current.controller_listeners != new.controller_listeners
    {
        return Err(DynamicSettingError::NotSupported(
            "Listeners cannot be opened, closed or changed while the broker runs: change them in its file and \
                    restart it"
                .to_owned(),
        ));
    }

    let changed = new
        .set_values()
        .iter()
        .filter(|(name, text)| current.set_values().get(*name) != Some(*text));
    for (name, text) in changed {
        let needs_restart = concerns_logins(new, name) || name.starts_with(new.bucket_prefix());
        if needs_restart && new.static_values().get(name) != Some(text) {
            return Err(DynamicSettingError::NotSupported(format!(
                "{name} cannot be changed while the broker runs: change it in its file and restart it"
            )));
        }

        let (Some((_, rest)), Some(property)) = (listener_and_rest(name), listener_property(name))
        else {
            continue;
        };

        if let crate::property::Support::Refused { why } = property.served
            && property
                .parse(text)
                .is_ok_and(|value| value != property.default_value())
        {
            return Err(DynamicSettingError::NotSupported(format!(
                "{rest} is not supported ({why}): {name}"
            )));
        }
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(entries: &[(&str, &str)]) -> BTreeMap<String, String> {
        entries
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect()
    }

    fn server() -> ServerConfig {
        let text = "process.roles=broker,controller\nnode.id=1\ncontroller.quorum.voters=1@127.0.0.1:19192\n\
                    listeners=PLAINTEXT://127.0.0.1:19092,CONTROLLER://127.0.0.1:19192\n\
                    controller.listener.names=CONTROLLER\nlog.dirs=/data\nlog.retention.hours=24\n";
        ServerConfig::resolve(&crate::Settings::from_properties("s", text.as_bytes()).unwrap())
            .unwrap()
            .0
    }

    const WRAPPED: &str = "Invalid value org.apache.kafka.common.config.ConfigException: ";
    const WRAPPED_END: &str = " for configuration Invalid dynamic configuration";

    #[test]
    fn settings_of_dohle_that_need_a_restart_are_refused_and_stored_ones_are_ignored() {
        for (name, value) in [
            ("memory.limit.bytes", "1073741824"),
            ("safe.shutdown.timeout.ms", "1"),
        ] {
            let settings = map(&[(name, value)]);
            let refusal = validate_dynamic_settings(&server(), Layer::Broker, &settings)
                .unwrap_err()
                .to_string();
            assert_eq!(
                refusal,
                format!("Cannot update these configs dynamically: [{name}]")
            );

            let (layers, ignored) = crate::DynamicLayers::of_stored(settings, BTreeMap::new());
            assert!(
                layers.is_empty() && ignored[0].ends_with("only be changed with a restart"),
                "{ignored:?}"
            );
        }
    }

    /// Responses of a Kafka 4.3.1 broker to IncrementalAlterConfigs.
    #[test]
    fn errors_are_kafkas_word_for_word() {
        for (name, value, message) in [
            (
                "node.id",
                "5",
                "Cannot update these configs dynamically: [node.id]",
            ),
            (
                "log.retention.hours",
                "5",
                "Cannot update these configs dynamically: [log.retention.hours]",
            ),
            (
                "ssl.keystore.location",
                "10",
                "These security configs can be dynamically updated only per-listener using the listener prefix: \
                 [ssl.keystore.location]",
            ),
            (
                "log.retention.ms",
                "abc",
                "Invalid value abc for configuration log.retention.ms: Not a number of type LONG",
            ),
            (
                "log.retention.ms",
                "0",
                "requirement failed: log.retention.ms must be unlimited (-1) or, greater than or equal to 1",
            ),
            (
                "log.roll.ms",
                "0",
                "requirement failed: log.roll.ms must be greater than or equal to 1",
            ),
            (
                "log.roll.jitter.ms",
                "-1",
                "requirement failed: log.roll.jitter.ms must be greater than or equal to 0",
            ),
            (
                "listener.name.plaintext.max.connections",
                "a",
                "Invalid value a for configuration max.connections: Not a number of type INT",
            ),
            (
                "num.io.threads",
                "0",
                "Invalid value 0 for configuration num.io.threads: Value must be at least 1",
            ),
            (
                "log.cleaner.dedupe.buffer.size",
                "9",
                "requirement failed: log.cleaner.dedupe.buffer.size must be at least 1MB per cleaner thread.",
            ),
            (
                "max.connections.per.ip",
                "0",
                "requirement failed: max.connections.per.ip can be set to zero only if max.connections.per.ip.overrides \
                 property is set.",
            ),
            (
                "max.connections.per.ip.overrides",
                "foo",
                "Error parsing configuration property 'max.connections.per.ip.overrides': begin 0, end -1, length 3",
            ),
            (
                "max.connections.per.ip.overrides",
                "foo:x",
                "For input string: \"x\"",
            ),
            (
                "max.connections.per.ip.overrides",
                "a/b:5",
                "max.connections.per.ip.overrides contains invalid addresses : a/b",
            ),
            (
                "cordoned.log.dirs",
                "/nowhere",
                "requirement failed: All entries in cordoned.log.dirs must be present in log.dirs or log.dir. Missing \
                 entries : /nowhere",
            ),
            (
                "cordoned.log.dirs",
                "*,/x",
                "requirement failed: When cordoned.log.dirs is set to *, it must not contain other values",
            ),
            (
                "group.consumer.assignment.interval.ms",
                "99999",
                "group.consumer.assignment.interval.ms must be less than or equal to \
                 group.consumer.max.assignment.interval.ms",
            ),
            (
                "leader.replication.throttled.rate",
                "-5",
                "Invalid value -5 for configuration leader.replication.throttled.rate: Value must be at least 0",
            ),
            (
                "unclean.leader.election.enable",
                "maybe",
                "Invalid value maybe for configuration unclean.leader.election.enable: Expected value to be either true \
                 or false",
            ),
            (
                "listeners",
                "PLAINTEXT://127.0.0.1:19092",
                "requirement failed: controller.listener.names must contain at least one value appearing in the \
                 'listeners' configuration when running the KRaft controller role",
            ),
        ] {
            let result =
                validate_dynamic_settings(&server(), Layer::Broker, &map(&[(name, value)]));
            assert_eq!(result.unwrap_err().to_string(), message, "{name}={value}");
        }

        for (name, value, message) in [
            (
                "num.io.threads",
                "40",
                "Dynamic thread count update validation failed for num.io.threads=40, value should not be greater than \
                 double the current value 8",
            ),
            (
                "num.io.threads",
                "3",
                "Dynamic thread count update validation failed for num.io.threads=3, value should be at least half the \
                 current value 8",
            ),
            (
                "num.network.threads",
                "90",
                "Dynamic thread count update validation failed for num.network.threads=90, value should not be greater \
                 than double the current value 3",
            ),
            (
                "listener.name.plaintext.num.network.threads",
                "40",
                "Dynamic thread count update validation failed for num.network.threads=40, value should not be greater \
                 than double the current value 3",
            ),
            (
                "log.cleaner.threads",
                "5",
                "Log cleaner threads cannot be increased to more than double the current value 1",
            ),
            ("max.connections", "0", "Invalid max.connections 0"),
            (
                "listener.name.plaintext.max.connections",
                "0",
                "Invalid max.connections 0",
            ),
            (
                "max.connection.creation.rate",
                "0",
                "Invalid max.connection.creation.rate 0",
            ),
            (
                "metric.reporters",
                "foo",
                "Validation of dynamic config update of Set(metric.reporters) failed with class class \
                 kafka.server.DynamicMetricsReporters",
            ),
            (
                "log.local.retention.ms",
                "-1",
                "Invalid value -1 for configuration log.local.retention.ms: Value must not be -1 as log.retention.ms \
                 value is set as 86400000.",
            ),
            (
                "log.local.retention.ms",
                "99999999999",
                "Invalid value 99999999999 for configuration log.local.retention.ms: Value must not be more than \
                 log.retention.ms property value: 86400000",
            ),
        ] {
            let result =
                validate_dynamic_settings(&server(), Layer::Broker, &map(&[(name, value)]));
            assert_eq!(
                result.unwrap_err().to_string(),
                format!("{WRAPPED}{message}{WRAPPED_END}"),
                "{name}={value}"
            );
        }
    }

    #[test]
    fn some_settings_need_a_broker_id() {
        let alone =
            "Cannot update these configs at default cluster level, broker id must be specified";
        for name in [
            "listeners",
            "cordoned.log.dirs",
            "listener.name.plaintext.ssl.keystore.location",
        ] {
            let result = validate_dynamic_settings(&server(), Layer::Default, &map(&[(name, "*")]));
            assert_eq!(
                result.unwrap_err().to_string(),
                format!("{alone}: [{name}]")
            );
        }
    }

    #[test]
    fn valid_settings_are_accepted() {
        for (name, value) in [
            ("zzz", "5"),
            ("log.retention.ms", "-5"),
            ("log.retention.ms", "   55  "),
            ("log.cleanup.policy", " delete , compact "),
            ("num.io.threads", "16"),
            ("num.network.threads", "6"),
            ("listener.name.plaintext.max.connections", "40"),
            ("listener.name.nowhere.max.connections", "7"),
            ("listener.name.plaintext.zzz", "7"),
            ("ssl.client.auth", "required"),
            ("sasl.jaas.config", "secret"),
            ("cordoned.log.dirs", "*"),
            ("max.connections.per.ip.overrides", "127.0.0.9:5"),
            (
                "listeners",
                "PLAINTEXT://127.0.0.1:19092,CONTROLLER://127.0.0.1:19192",
            ),
            ("leader.replication.throttled.rate", "5"),
            ("log.local.retention.bytes", "-1"),
            ("metric.reporters", ""),
        ] {
            let result =
                validate_dynamic_settings(&server(), Layer::Broker, &map(&[(name, value)]));
            assert_eq!(result.err(), None, "{name}={value}");
        }
    }

    #[test]
    fn logins_of_an_open_listener_do_not_change() {
        let mut settings = crate::Settings::built_in();
        settings
            .set_override(
                "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
            )
            .unwrap();

        let (server, _) = ServerConfig::resolve(&settings).unwrap();
        for name in [
            "sasl.enabled.mechanisms",
            "listener.name.plaintext.plain.sasl.jaas.config",
        ] {
            let message =
                validate_dynamic_settings(&server, Layer::Broker, &map(&[(name, "PLAIN")]))
                    .unwrap_err()
                    .to_string();
            assert!(
                message.contains("cannot be changed while the broker runs"),
                "{message}"
            );
        }
    }

    #[test]
    fn unsupported_settings_are_refused() {
        for (name, value, why) in [
            (
                "config.providers",
                "file",
                "config.providers may only repeat the settings file",
            ),
            (
                "principal.builder.class",
                "x.Y",
                "principal.builder.class is not supported",
            ),
            (
                "listener.name.plaintext.principal.builder.class",
                "x.Y",
                "principal.builder.class is not supported",
            ),
            (
                "listeners",
                "PLAINTEXT://127.0.0.1:19093,CONTROLLER://127.0.0.1:19192",
                "Listeners cannot be opened, closed or changed while the broker runs",
            ),
        ] {
            let message =
                validate_dynamic_settings(&server(), Layer::Broker, &map(&[(name, value)]))
                    .unwrap_err()
                    .to_string();
            assert!(message.contains(why), "{name}={value}: {message}");
        }
    }
}
