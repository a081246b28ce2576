//! Incremental changes of settings (KIP-339): set, delete, append and subtract.

use std::collections::BTreeMap;

use crate::property::{Property, Scope, properties};
use crate::setting_error::SettingError;
use crate::value::ConfigType;

/// An operation on a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigOperation {
    /// Sets this value.
    Set,
    /// Removes the setting.
    Delete,
    /// Adds these entries to a list.
    Append,
    /// Removes these entries from a list.
    Subtract,
}

impl ConfigOperation {
    /// The operation with this code in IncrementalAlterConfigs.
    #[must_use]
    pub fn from_code(code: i8) -> Option<Self> {
        match code {
            0 => Some(Self::Set),
            1 => Some(Self::Delete),
            2 => Some(Self::Append),
            3 => Some(Self::Subtract),
            _ => None,
        }
    }

    /// Kafka's name of the operation, in capitals.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Set => "SET",
            Self::Delete => "DELETE",
            Self::Append => "APPEND",
            Self::Subtract => "SUBTRACT",
        }
    }
}

/// The list property of a topic or broker with this name. Only list properties support append and subtract.
#[must_use]
pub fn list_property(scope: Scope, name: &str) -> Option<&'static Property> {
    let is_known = matches!(scope, Scope::Topic | Scope::Broker);
    properties()
        .find(scope, name)
        .filter(|property| is_known && property.config_type == ConfigType::List)
}

/// Adds `entries` to the `current` value of `property`, or removes them, and returns the new value. A property that is
/// not set starts from its default, regardless of the broker's file.
#[must_use]
pub fn change_list(
    property: &Property,
    current: Option<&str>,
    operation: ConfigOperation,
    entries: &str,
) -> String {
    let default = property.default_value().text();
    let before = current.map(str::to_owned).or(default).unwrap_or_default();
    let mut list: Vec<&str> = before
        .split(',')
        .filter(|entry| !entry.is_empty())
        .collect();
    for entry in split(entries) {
        let at = list.iter().position(|known| *known == entry);
        match (operation, at) {
            (ConfigOperation::Append, None) => list.push(entry),
            (ConfigOperation::Subtract, Some(at)) => {
                list.remove(at);
            }
            _ => {}
        }
    }

    list.join(",")
}

/// Splits like Java: drops empty entries at the end, but returns one empty entry for an empty text.
fn split(text: &str) -> Vec<&str> {
    if text.is_empty() {
        return vec![""];
    }

    let mut entries: Vec<&str> = text.split(',').collect();
    while entries.last() == Some(&"") {
        entries.pop();
    }

    entries
}

/// Changes the settings of a broker, without validating them.
///
/// # Errors
/// Kafka's message for INVALID_CONFIG if an append or subtract does not apply to a list.
pub fn change_broker_settings(
    settings: &mut BTreeMap<String, String>,
    name: &str,
    operation: ConfigOperation,
    value: &str,
) -> Result<(), SettingError> {
    match operation {
        ConfigOperation::Set => {
            settings.insert(name.to_owned(), value.to_owned());
        }
        ConfigOperation::Delete => {
            settings.remove(name);
        }
        ConfigOperation::Append | ConfigOperation::Subtract => {
            let Some(property) = list_property(Scope::Broker, name) else {
                return Err(match properties().find(Scope::Broker, name) {
                    None => SettingError::UnknownToBrokers(name.to_owned()),
                    Some(_) => SettingError::Rule(format!(
                        "Config value {} is not allowed for config key: {name}",
                        operation.name().to_ascii_lowercase()
                    )),
                });
            };

            let changed = change_list(
                property,
                settings.get(name).map(String::as_str),
                operation,
                value,
            );

            settings.insert(name.to_owned(), changed);
        }
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Results of a Kafka 4.3.1 broker.
    #[test]
    fn lists_change_as_in_kafka() {
        use ConfigOperation::{Append, Subtract};

        let policy = list_property(Scope::Topic, "cleanup.policy").unwrap();
        for (current, operation, entries, expected) in [
            (None, Append, "compact", "delete,compact"),
            (
                Some("delete,compact"),
                Append,
                "compact,delete,compact",
                "delete,compact",
            ),
            (Some("delete,compact"), Subtract, "delete", "compact"),
            (Some("compact"), Subtract, "compact", ""),
            (None, Subtract, "delete", ""),
            (Some(""), Append, "", ""),
            (Some("delete"), Append, "", "delete,"),
            (Some("delete"), Append, ",,", "delete"),
            (Some("delete"), Subtract, "none", "delete"),
        ] {
            assert_eq!(
                change_list(policy, current, operation, entries),
                expected,
                "{current:?} {operation:?} {entries}"
            );
        }

        assert!(list_property(Scope::Topic, "retention.ms").is_none());
        assert!(list_property(Scope::ClientMetrics, "metrics").is_none());
    }

    #[test]
    fn only_lists_support_append_and_subtract() {
        let mut settings = BTreeMap::new();
        let mut change = |name: &str, operation, value: &str| {
            change_broker_settings(&mut settings, name, operation, value)
                .map(|()| settings.clone())
                .map_err(|error| error.to_string())
        };
        assert_eq!(
            change("zzz", ConfigOperation::Append, "a"),
            Err("Unknown config name: zzz".to_owned())
        );
        assert_eq!(
            change("log.retention.ms", ConfigOperation::Subtract, "a"),
            Err("Config value subtract is not allowed for config key: log.retention.ms".to_owned())
        );

        let map =
            |value: &str| BTreeMap::from([("log.cleanup.policy".to_owned(), value.to_owned())]);
        assert_eq!(
            change("log.cleanup.policy", ConfigOperation::Append, "compact"),
            Ok(map("delete,compact"))
        );
        assert_eq!(
            change("log.cleanup.policy", ConfigOperation::Delete, ""),
            Ok(BTreeMap::new())
        );
    }
}
