//! The entries of DescribeConfigs responses for topics, brokers, groups and client metrics subscriptions.

use std::collections::BTreeMap;

use crate::dynamic_rules::{find_dynamic, listener_property};
use crate::group_config;
use crate::property::{DefaultValue, Property, Scope, properties};
use crate::server_config::{ConfigSource, ServerConfig};
use crate::synonyms::broker_synonyms;
use crate::topic_config::{TopicConfig, broker_default};
use crate::value::{ConfigType, Value};

/// A value of a property at one level, with the name under which it is set there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigSynonym {
    /// The name at this level: for a topic property, the broker property that provides its default.
    pub name: String,
    /// The value; `None` if it is sensitive.
    pub value: Option<String>,
    /// The level at which the value is set.
    pub source: ConfigSource,
}

/// One entry of a DescribeConfigs response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedConfig {
    /// The name of the property.
    pub name: String,
    /// The value; `None` if it is not set or sensitive.
    pub value: Option<String>,
    /// Whether the property cannot be changed dynamically.
    pub read_only: bool,
    /// Whether the property has its default value. Version 0 of the response contains this instead of the source.
    pub is_default: bool,
    /// The level that the value comes from.
    pub source: ConfigSource,
    /// Whether the value must not be disclosed.
    pub is_sensitive: bool,
    /// The values at all levels in order of precedence; empty unless requested.
    pub synonyms: Vec<ConfigSynonym>,
    /// The type of the property.
    pub config_type: ConfigType,
    /// A sentence that explains the property; `None` unless requested.
    pub documentation: Option<&'static str>,
}

/// What a request asks for.
#[derive(Clone, Copy, Debug)]
struct DescribeOptions<'a> {
    names: Option<&'a [String]>,
    synonyms: bool,
    documentation: bool,
}

impl DescribeOptions<'_> {
    fn includes(&self, name: &str) -> bool {
        self.names
            .is_none_or(|names| names.iter().any(|wanted| wanted == name))
    }
}

/// Describes a topic with `overrides`, ordered by property name. If `requested` is set, describes only these
/// properties, and leaves out unknown ones.
#[must_use]
pub fn describe_topic(
    server: &ServerConfig,
    overrides: &BTreeMap<String, String>,
    requested: Option<&[String]>,
    include_synonyms: bool,
    include_documentation: bool,
) -> Vec<DescribedConfig> {
    let wanted = DescribeOptions {
        names: requested,
        synonyms: include_synonyms,
        documentation: include_documentation,
    };

    let mut described = Vec::new();
    for property in properties().of(Scope::Topic) {
        let name = property.name;
        let own = overrides.get(name);
        if !wanted.includes(name) || (property.is_internal && own.is_none()) {
            continue;
        }

        let mut value = match own {
            Some(text) => value_of(Some(property), text),
            None => broker_default(property, |name| server.value(name).clone()),
        };
        if let ("cleanup.policy", Value::List(policies)) = (name, &mut value)
            && TopicConfig::resolve(&server.topic_defaults, overrides).remote_storage_enable
        {
            policies.retain(|policy| policy != "compact");
        }

        let mut layers = Vec::new();

        if own.is_some() {
            layers.push(ConfigSynonym {
                name: name.to_owned(),
                value: value.text(),
                source: ConfigSource::Topic,
            });
        }

        if let Some(synonym) = property.synonyms.first() {
            layers.extend(broker_layers(server, synonym.name, false));
        }

        described.push(entry(name, Some(property), value, false, layers, wanted));
    }

    described
}

/// The settings of a new topic with `overrides` in a CreateTopics response, ordered by property name. If the broker
/// sets a default under several names, the one from the source with the highest precedence counts.
#[must_use]
pub fn describe_new_topic(
    server: &ServerConfig,
    overrides: &BTreeMap<String, String>,
) -> Vec<DescribedConfig> {
    let layers = [
        (&server.layers().broker, ConfigSource::DynamicBroker),
        (&server.layers().default, ConfigSource::DynamicDefaultBroker),
        (server.static_values(), ConfigSource::StaticBroker),
    ];

    let wanted = DescribeOptions {
        names: None,
        synonyms: false,
        documentation: false,
    };

    let mut described = Vec::new();
    for property in properties().of(Scope::Topic) {
        let own = overrides.get(property.name);
        if property.is_internal && own.is_none() {
            continue;
        }

        let set_for_brokers = || {
            let set = layers.iter().flat_map(|(layer, source)| {
                let of_layer = move |synonym: &crate::property::Synonym| {
                    let text = layer.get(synonym.name)?;
                    let text = match text.parse::<i64>() {
                        Ok(number) if synonym.factor != 1 => (number * synonym.factor).to_string(),
                        _ => text.clone(),
                    };
                    Some((text, *source))
                };

                property.synonyms.iter().filter_map(of_layer)
            });

            set.into_iter().next()
        };

        let (value, source) = match own
            .map(|text| (text.clone(), ConfigSource::Topic))
            .or_else(set_for_brokers)
        {
            Some((text, source)) => (Value::Text(text), source),
            None => (property.default_value(), ConfigSource::Default),
        };

        let layer = ConfigSynonym {
            name: property.name.to_owned(),
            value: None,
            source,
        };
        described.push(entry(
            property.name,
            Some(property),
            value,
            false,
            vec![layer],
            wanted,
        ));
    }

    described
}

/// Describes the broker, ordered by property name. If `requested` is set, describes only these properties, and leaves
/// out unknown ones that are not set.
#[must_use]
pub fn describe_broker(
    server: &ServerConfig,
    requested: Option<&[String]>,
    include_synonyms: bool,
    include_documentation: bool,
) -> Vec<DescribedConfig> {
    let wanted = DescribeOptions {
        names: requested,
        synonyms: include_synonyms,
        documentation: include_documentation,
    };

    let known = properties().of(Scope::Broker);
    let shown = known
        .iter()
        .filter(|property| !property.is_internal)
        .map(|property| property.name);
    let mut names: Vec<&str> = shown
        .chain(server.set_values().keys().map(String::as_str))
        .collect();
    names.sort_unstable();
    names.dedup();

    let mut described = Vec::new();
    for name in names.into_iter().filter(|name| wanted.includes(name)) {
        let value = match (
            properties().find(Scope::Broker, name),
            server.set_values().get(name),
        ) {
            (Some(_), _) => server.value(name).clone(),
            (None, Some(text)) => value_of(find_broker_property(name), text),
            (None, None) => Value::Null,
        };

        described.push(broker_entry(server, name, value, |_| true, wanted));
    }

    described
}

/// Describes the dynamic cluster-wide defaults, ordered by property name.
#[must_use]
pub fn describe_broker_default(
    server: &ServerConfig,
    requested: Option<&[String]>,
    include_synonyms: bool,
    include_documentation: bool,
) -> Vec<DescribedConfig> {
    let wanted = DescribeOptions {
        names: requested,
        synonyms: include_synonyms,
        documentation: include_documentation,
    };
    let set = server
        .layers()
        .default
        .iter()
        .filter(|(name, _)| wanted.includes(name));

    let is_shown = |source| source == ConfigSource::DynamicDefaultBroker;
    set.map(|(name, text)| broker_entry(server, name, Value::Text(text.clone()), is_shown, wanted))
        .collect()
}

fn broker_entry(
    server: &ServerConfig,
    name: &str,
    value: Value,
    shows: impl Fn(ConfigSource) -> bool,
    wanted: DescribeOptions<'_>,
) -> DescribedConfig {
    let property = find_broker_property(name);

    // Kafka looks up the whole name, so every name with a listener prefix counts as read-only.
    let is_read_only = find_dynamic(name).is_none();
    let is_sensitive = property.is_none_or(Property::is_sensitive);
    let mut layers = broker_layers(server, name, is_sensitive);
    layers.retain(|layer| shows(layer.source));

    entry(name, property, value, is_read_only, layers, wanted)
}

/// Describes a group with `overrides`, whether it exists or not, ordered by property name. If `requested` is set,
/// describes only these properties, and leaves out unknown ones.
#[must_use]
pub fn describe_group(
    server: &ServerConfig,
    overrides: &BTreeMap<String, String>,
    requested: Option<&[String]>,
    include_synonyms: bool,
    include_documentation: bool,
) -> Vec<DescribedConfig> {
    let wanted = DescribeOptions {
        names: requested,
        synonyms: include_synonyms,
        documentation: include_documentation,
    };
    let describe = |property: &'static Property| {
        let name = property.name;
        let own = overrides
            .get(name)
            .map(|text| value_of(Some(property), text));
        let mut layers = Vec::new();

        if let Some(value) = &own {
            layers.push(ConfigSynonym {
                name: name.to_owned(),
                value: value.text(),
                source: ConfigSource::Group,
            });
        }

        match property.synonyms.first() {
            Some(synonym) => layers.extend(broker_layers(server, synonym.name, false)),
            None => layers.push(ConfigSynonym {
                name: name.to_owned(),
                value: property.default_value().text(),
                source: ConfigSource::Default,
            }),
        }

        let value = own.unwrap_or_else(|| group_config::fallback(server, name));
        entry(name, Some(property), value, false, layers, wanted)
    };

    let is_shown = |property: &&Property| {
        let is_set_for_broker = || {
            property
                .synonyms
                .iter()
                .any(|synonym| server.set_values().contains_key(synonym.name))
        };

        wanted.includes(property.name)
            && (!property.is_internal
                || overrides.contains_key(property.name)
                || is_set_for_broker())
    };

    properties()
        .of(Scope::Group)
        .iter()
        .filter(is_shown)
        .map(describe)
        .collect()
}

/// Describes a client metrics subscription, whether it exists or not, ordered by property name. If `requested` is set,
/// describes only these properties, and leaves out unknown ones.
#[must_use]
pub fn describe_client_metrics(
    settings: &BTreeMap<String, String>,
    requested: Option<&[String]>,
    include_synonyms: bool,
    include_documentation: bool,
) -> Vec<DescribedConfig> {
    let wanted = DescribeOptions {
        names: requested,
        synonyms: include_synonyms,
        documentation: include_documentation,
    };
    let describe = |property: &'static Property| {
        let name = property.name;
        let own = settings
            .get(name)
            .map(|text| value_of(Some(property), text));
        let layer = own.as_ref().map(|value| ConfigSynonym {
            name: name.to_owned(),
            value: value.text(),
            source: ConfigSource::ClientMetrics,
        });

        let value = own.unwrap_or_else(|| property.default_value());
        entry(
            name,
            Some(property),
            value,
            false,
            layer.into_iter().collect(),
            wanted,
        )
    };

    properties()
        .of(Scope::ClientMetrics)
        .iter()
        .filter(|property| wanted.includes(property.name))
        .map(describe)
        .collect()
}

/// The broker property with this name, ignoring a listener prefix.
fn find_broker_property(name: &str) -> Option<&'static Property> {
    let of_kafka = properties()
        .find(Scope::Broker, name)
        .or_else(|| find_dynamic(name));

    // Dohle's texts are hidden like unknown ones, because some are URLs that may contain a password.
    let is_plain = |it: &&Property| {
        matches!(
            it.config_type,
            ConfigType::Boolean | ConfigType::Int | ConfigType::Long
        )
    };

    of_kafka
        .or_else(|| listener_property(name))
        .or_else(|| properties().find(Scope::Dohle, name).filter(is_plain))
}

fn value_of(property: Option<&Property>, text: &str) -> Value {
    property
        .and_then(|property| property.parse(text).ok())
        .unwrap_or_else(|| Value::Text(text.to_owned()))
}

fn entry(
    name: &str,
    property: Option<&'static Property>,
    value: Value,
    read_only: bool,
    layers: Vec<ConfigSynonym>,
    wanted: DescribeOptions<'_>,
) -> DescribedConfig {
    // The value of an unknown property may be a secret.
    let is_sensitive = property.is_none_or(Property::is_sensitive);
    let source = layers
        .first()
        .map_or(ConfigSource::Default, |layer| layer.source);

    DescribedConfig {
        name: name.to_owned(),
        value: if is_sensitive { None } else { value.text() },
        read_only,
        is_default: source == ConfigSource::Default,
        source,
        is_sensitive,
        synonyms: if wanted.synonyms { layers } else { Vec::new() },
        config_type: property.map_or(ConfigType::Unknown, |property| property.config_type),
        documentation: match property {
            Some(property) if wanted.documentation => Some(property.sentence),
            _ => None,
        },
    }
}

/// The values of a broker property in order of precedence. As in Kafka, the list starts with the first value that is
/// set under `name` itself: `log.retention.ms` is not set if only `log.retention.hours` is.
fn broker_layers(server: &ServerConfig, name: &str, is_sensitive: bool) -> Vec<ConfigSynonym> {
    let names = names_of_broker_property(name);
    let hide = |text: String| (!is_sensitive).then_some(text);
    let layers = [
        (&server.layers().broker, ConfigSource::DynamicBroker),
        (&server.layers().default, ConfigSource::DynamicDefaultBroker),
        (server.static_values(), ConfigSource::StaticBroker),
    ];
    let set = layers.iter().flat_map(|(layer, source)| {
        names.iter().filter_map(move |name| {
            let value = layer.get(*name)?.clone();
            Some(ConfigSynonym {
                name: (*name).to_owned(),
                value: hide(value),
                source: *source,
            })
        })
    });

    let defaults =
        names.iter().filter_map(
            |name| match properties().find(Scope::Broker, name)?.default {
                DefaultValue::Text(text) => Some(ConfigSynonym {
                    name: (*name).to_owned(),
                    value: hide(text.to_owned()),
                    source: ConfigSource::Default,
                }),
                DefaultValue::Required | DefaultValue::Null => None,
            },
        );

    set.chain(defaults)
        .skip_while(|layer| layer.name != name)
        .collect()
}

/// The names under which a broker property can be set, in order of precedence.
fn names_of_broker_property(name: &str) -> Vec<&str> {
    match listener_property(name) {
        Some(property) => vec![name, property.name],
        None => broker_synonyms(name),
    }
}

#[cfg(test)]
mod tests;
