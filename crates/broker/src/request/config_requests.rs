//! The broker's part in requests that change settings. It rejects invalid requests, validates its own settings, which
//! no other node can do, and changes the levels of its loggers. The rest goes to the controller.

use std::collections::{BTreeMap, BTreeSet};

use dohle_config::property::Scope;
use dohle_config::{
    ConfigOperation, DynamicLayers, Layer, ServerConfig, change_broker_settings,
    validate_dynamic_settings,
};
use dohle_controller::check_own_setting;
use dohle_metadata::Image;
use dohle_metadata::config_resource_type::{GROUP, TOPIC};
use dohle_model::BrokerId;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::incremental_alter_configs_request::AlterableConfig;
use dohle_security::Operation;

use crate::authorization::access::Access;
use crate::process::loggers::{LogLevel, Loggers, ROOT};
use crate::state::BrokerState;

/// Error code and message. The message is `None` if Kafka has none.
pub(crate) type AlterConfigError = (ErrorCode, Option<String>);

/// The remaining work for a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// The controller processes the resource.
    Forward,
    /// This broker has already processed the resource.
    Done,
}

/// INVALID_REQUEST with this message.
pub(crate) fn invalid(message: impl Into<String>) -> AlterConfigError {
    (ErrorCode::InvalidRequest, Some(message.into()))
}

/// The error if a client may not change the settings of a resource.
pub(crate) fn authorization_error(
    access: &Access,
    resource_type: i8,
    name: &str,
) -> Option<ErrorCode> {
    let (is_allowed, error) = match resource_type {
        TOPIC => (
            access.topic(Operation::AlterConfigs, name),
            ErrorCode::TopicAuthorizationFailed,
        ),
        GROUP => (
            access.group(Operation::AlterConfigs, name),
            ErrorCode::GroupAuthorizationFailed,
        ),
        _ => (
            access.cluster(Operation::AlterConfigs),
            ErrorCode::ClusterAuthorizationFailed,
        ),
    };

    (!is_allowed).then_some(error)
}

/// Rejects duplicate names first, then null values.
pub(crate) fn check_entries<'a>(
    names: impl Iterator<Item = &'a str>,
    without_value: impl Iterator<Item = &'a str>,
) -> Result<(), AlterConfigError> {
    let mut seen = BTreeSet::new();
    for name in names {
        if !seen.insert(name) {
            return Err(invalid("Error due to duplicate config keys"));
        }
    }

    let nulls: Vec<&str> = without_value.collect();
    if nulls.is_empty() {
        Ok(())
    } else {
        Err(invalid(format!(
            "Null value not supported for : {}",
            nulls.join(", ")
        )))
    }
}

/// Kafka's error for an unknown resource type, or one that the request does not support.
pub(crate) fn unknown_resource_type(resource_type: i8) -> AlterConfigError {
    invalid(format!("Unknown resource type {resource_type}"))
}

/// Returns which settings a request of type BROKER refers to: the defaults of all brokers, or those of this one.
pub(crate) fn layer_of(node_id: BrokerId, name: &str) -> Result<Layer, AlterConfigError> {
    if name.is_empty() {
        return Ok(Layer::Default);
    }

    let id: i32 = name
        .parse()
        .map_err(|_| invalid(format!("Node id must be an integer, but it is: {name}")))?;

    // Here Kafka accepts `01` as 1, and then stores settings that apply to no broker.
    if id != node_id.0 || name != id.to_string() {
        return Err(invalid(format!(
            "Unexpected broker id, expected {node_id}, but received {name}"
        )));
    }

    Ok(Layer::Broker)
}

/// Validates the complete settings of a layer for this broker. Returns the configuration that they lead to.
pub(crate) fn check_broker_settings(
    effective: &ServerConfig,
    image: &Image,
    layer: Layer,
    settings: &BTreeMap<String, String>,
) -> Result<ServerConfig, AlterConfigError> {
    // A controller of Apache Kafka or of an earlier release would store any setting of a broker.
    for (name, value) in settings
        .iter()
        .filter(|(name, value)| effective.layers().layer(layer).get(*name) != Some(value))
    {
        check_own_setting(image, Scope::Broker, name, value)
            .map_err(|error| invalid(error.to_string()))?;
    }

    validate_dynamic_settings(effective, layer, settings)
        .map_err(|error| invalid(error.to_string()))
}

/// Tries the key and trust stores of a configuration that a change of `layer` would lead to. A broken file that only
/// the settings file names prevents no change.
pub(crate) async fn check_stores(
    broker: &BrokerState,
    layer: Layer,
    changed: ServerConfig,
) -> Result<(), AlterConfigError> {
    let has_tls = |config: &ServerConfig| {
        config
            .layers()
            .layer(layer)
            .keys()
            .any(|name| name.contains("ssl."))
    };

    if !has_tls(&changed) && !has_tls(&broker.effective.load()) {
        return Ok(());
    }

    broker
        .network
        .check_stores(changed)
        .await
        .map_err(|error| invalid(error.reason))
}

/// Same as [`check_broker_settings`], for individual changes to the layer's settings in `image`.
pub(crate) fn check_broker_changes(
    effective: &ServerConfig,
    image: &Image,
    layer: Layer,
    changes: &[AlterableConfig],
) -> Result<ServerConfig, AlterConfigError> {
    let mut operations = Vec::with_capacity(changes.len());
    for change in changes {
        let operation = ConfigOperation::from_code(change.config_operation).ok_or_else(|| {
            invalid(format!(
                "Unknown operations type {}",
                change.config_operation
            ))
        })?;

        operations.push((
            change.name.as_str(),
            operation,
            change.value.as_deref().unwrap_or_default(),
        ));
    }

    let stored = |id| image.broker_overrides(id);
    // Stored settings that are not in effect must not prevent valid changes.
    let (layers, _) = DynamicLayers::of_stored(stored(None), stored(Some(effective.node_id)));
    let mut settings = layers.layer(layer).clone();
    for (name, operation, value) in operations {
        change_broker_settings(&mut settings, name, operation, value)
            .map_err(|error| (ErrorCode::InvalidConfig, Some(error.to_string())))?;
    }

    check_broker_settings(effective, image, layer, &settings)
}

/// Changes the levels of loggers. If there is an error, none of them changes.
pub(crate) fn change_loggers(
    loggers: &dyn Loggers,
    node_id: BrokerId,
    name: &str,
    changes: &[AlterableConfig],
    validate_only: bool,
) -> Result<(), AlterConfigError> {
    let id: i32 = name
        .parse()
        .map_err(|_| invalid(format!("Node id must be an integer, but it is: {name}")))?;
    if id != node_id.0 {
        return Err(invalid(format!(
            "Unexpected node id. Expected {node_id}, but received {id}"
        )));
    }

    let levels = changes
        .iter()
        .map(|change| new_level(loggers, change))
        .collect::<Result<Vec<_>, _>>()?;

    if validate_only {
        return Ok(());
    }

    for (change, level) in changes.iter().zip(levels) {
        let logger = change.name.as_str();

        match level {
            Some(level) => {
                loggers.set(logger, level);
                tracing::warn!(logger, level = level.name(), "logger level changed");
            }
            None => {
                loggers.unset(logger);
                tracing::warn!(logger, "logger level removed");
            }
        }
    }

    Ok(())
}

/// Returns the logger's new level, or `None` if it inherits one.
fn new_level(
    loggers: &dyn Loggers,
    change: &AlterableConfig,
) -> Result<Option<LogLevel>, AlterConfigError> {
    let logger = change.name.as_str();
    let exists = || match loggers.exists(logger) {
        true => Ok(()),
        false => Err((
            ErrorCode::InvalidConfig,
            Some(format!("Logger {logger} does not exist!")),
        )),
    };

    match ConfigOperation::from_code(change.config_operation) {
        Some(ConfigOperation::Set) => {
            exists()?;

            let name = change.value.as_deref().unwrap_or_default();
            let level = LogLevel::from_name(name).ok_or_else(|| {
                let valid = LogLevel::SETTABLE.map(LogLevel::name).join(", ");
                let message = format!(
                    "Cannot set the log level of {logger} to {name} as it is not a supported log level. Valid log levels \
                     are {valid}"
                );
                (ErrorCode::InvalidConfig, Some(message))
            })?;

            Ok(Some(level))
        }
        Some(ConfigOperation::Delete) => {
            exists()?;

            if logger == ROOT {
                return Err(invalid(format!(
                    "Removing the log level of the {ROOT} logger is not allowed"
                )));
            }

            Ok(None)
        }
        Some(operation) => {
            let operation = operation.name();
            Err(invalid(format!(
                "{operation} operation is not allowed for the BROKER_LOGGER resource"
            )))
        }
        // Kafka fails with an unexpected exception.
        None => Err((ErrorCode::UnknownServerError, None)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::process::loggers::RememberedLevels;

    fn change(name: &str, config_operation: i8, value: &str) -> AlterableConfig {
        AlterableConfig {
            name: name.to_owned(),
            config_operation,
            value: Some(value.to_owned()),
        }
    }

    #[test]
    fn broker_name_must_be_empty_or_the_own_id() {
        let layer =
            |name| layer_of(BrokerId(1), name).map_err(|(_, message)| message.unwrap_or_default());
        assert_eq!(
            (layer(""), layer("1")),
            (Ok(Layer::Default), Ok(Layer::Broker))
        );

        for name in ["2", "01", "+1", "-1"] {
            assert_eq!(
                layer(name),
                Err(format!(
                    "Unexpected broker id, expected 1, but received {name}"
                ))
            );
        }

        assert_eq!(
            layer("x"),
            Err("Node id must be an integer, but it is: x".to_owned())
        );
    }

    #[test]
    fn changes_apply_to_valid_stored_settings() {
        let server = ServerConfig::zero_config(None).unwrap();
        let check = |changes: &[AlterableConfig]| {
            check_broker_changes(&server, &Image::default(), Layer::Broker, changes)
                .map(drop)
                .map_err(|(code, message)| {
                    let message = message.unwrap_or_default();
                    assert_eq!(
                        code == ErrorCode::InvalidConfig,
                        message.starts_with("Unknown config name"),
                        "{message}"
                    );

                    message
                })
        };

        assert_eq!(
            check(&[
                change("log.retention.ms", 0, "5"),
                change("log.cleanup.policy", 2, "compact")
            ]),
            Ok(())
        );
        assert_eq!(
            check(&[change("zzz", 7, "5")]),
            Err("Unknown operations type 7".to_owned())
        );
        assert_eq!(
            check(&[change("zzz", 2, "5")]),
            Err("Unknown config name: zzz".to_owned())
        );
        assert_eq!(
            check(&[change("node.id", 0, "5")]),
            Err("Cannot update these configs dynamically: [node.id]".to_owned())
        );
    }

    #[test]
    fn loggers_are_changed_atomically() {
        let loggers = RememberedLevels::new(LogLevel::Info, &["dohle_broker"]);
        let change_all = |changes: &[AlterableConfig], validate_only| {
            change_loggers(&loggers, BrokerId(1), "1", changes, validate_only)
                .map_err(|(_, message)| message.unwrap_or_default())
        };
        for (wrong, message) in [
            (change("nobody", 0, "INFO"), "Logger nobody does not exist!"),
            (change("nobody", 1, ""), "Logger nobody does not exist!"),
            (
                change("root", 0, "info"),
                "Cannot set the log level of root to info as it is not a supported log level. Valid log levels are DEBUG, \
                 ERROR, FATAL, INFO, TRACE, WARN",
            ),
            (
                change("root", 1, ""),
                "Removing the log level of the root logger is not allowed",
            ),
            (
                change("root", 2, "INFO"),
                "APPEND operation is not allowed for the BROKER_LOGGER resource",
            ),
            (
                change("root", 3, "INFO"),
                "SUBTRACT operation is not allowed for the BROKER_LOGGER resource",
            ),
            (change("root", 9, "INFO"), ""),
        ] {
            assert_eq!(
                change_all(&[change("root", 0, "DEBUG"), wrong], false),
                Err(message.to_owned())
            );
        }

        assert_eq!(change_all(&[change("root", 0, "DEBUG")], true), Ok(()));
        assert_eq!(
            loggers.levels()["root"],
            LogLevel::Info,
            "nothing has changed yet"
        );
        assert_eq!(
            change_all(
                &[
                    change("root", 0, "WARN"),
                    change("dohle_broker", 0, "TRACE")
                ],
                false
            ),
            Ok(())
        );
        assert_eq!(
            (loggers.levels()["root"], loggers.levels()["dohle_broker"]),
            (LogLevel::Warn, LogLevel::Trace)
        );
        assert_eq!(change_all(&[change("dohle_broker", 1, "")], false), Ok(()));
        assert_eq!(loggers.levels()["dohle_broker"], LogLevel::Warn);

        let other = change_loggers(&loggers, BrokerId(1), "2", &[], false);
        assert_eq!(
            other,
            Err(invalid("Unexpected node id. Expected 1, but received 2"))
        );
    }
}
