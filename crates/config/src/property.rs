//! The table of all properties of Kafka 4.4 and of Dohle itself, from `properties.tsv`.

use std::sync::OnceLock;

use crate::setting_error::SettingError;
use crate::topic_rules::{self, is_topic_rule};
use crate::value::{ConfigType, Validator, Value, ValueError};

/// The kind of resource that a property belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// A broker or controller, in its settings file.
    Broker,
    /// A broker, but only as a dynamic setting.
    BrokerDynamic,
    /// An authorizer, in the broker's settings file.
    Authorizer,
    /// A topic.
    Topic,
    /// A group.
    Group,
    /// A client metrics subscription (KIP-714).
    ClientMetrics,
    /// A node, for a feature that Kafka does not have. Tools for Kafka see it only if it is set.
    Dohle,
}

const SCOPES: [(&str, Scope); 7] = [
    ("broker", Scope::Broker),
    ("broker-dynamic", Scope::BrokerDynamic),
    ("authorizer", Scope::Authorizer),
    ("topic", Scope::Topic),
    ("group", Scope::Group),
    ("client-metrics", Scope::ClientMetrics),
    ("dohle", Scope::Dohle),
];

/// The default of a property.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DefaultValue {
    /// No default: the property must be set.
    Required,
    /// No default: the property is null.
    Null,
    /// This value.
    Text(&'static str),
}

/// How a property can be changed (KIP-226).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpdateMode {
    /// With a restart.
    ReadOnly,
    /// Dynamically, for all brokers or for a single one.
    ClusterWide,
    /// Dynamically, for a single broker.
    PerBroker,
    /// At any time: topics, groups and the like.
    Dynamic,
}

impl UpdateMode {
    /// The name in the table and in `docs/configuration.md`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::ReadOnly => "read-only",
            Self::ClusterWide => "cluster-wide",
            Self::PerBroker => "per-broker",
            Self::Dynamic => "dynamic",
        }
    }
}

/// How far Dohle supports a property.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Support {
    /// The property works as in Kafka.
    Yes,
    /// The property is not supported yet. A value other than the default causes a warning.
    NotYet {
        /// What is missing.
        why: &'static str,
    },
    /// The property is not supported, and ignoring it would endanger security, roles or durability: a node does not
    /// start with a value other than the default.
    Refused {
        /// What is missing.
        why: &'static str,
    },
}

/// A broker property that provides the default of a topic or group property.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Synonym {
    /// The broker property.
    pub name: &'static str,
    /// The factor that converts its value to the unit of the property, such as hours to milliseconds.
    pub factor: i64,
}

/// One property.
#[derive(Clone, Debug, PartialEq)]
pub struct Property {
    /// The kind of resource that the property belongs to.
    pub scope: Scope,
    /// The name of the property in Kafka.
    pub name: &'static str,
    /// The type of the property.
    pub config_type: ConfigType,
    /// The default of the property.
    pub default: DefaultValue,
    /// The valid values.
    pub valid: Validator,
    /// The valid values as text; `-` if all are valid.
    pub valid_text: &'static str,
    /// The importance: `high`, `medium` or `low`.
    pub importance: &'static str,
    /// How the property can be changed.
    pub update_mode: UpdateMode,
    /// The broker properties that provide the default of a topic or group property; the first that is set counts.
    pub synonyms: Vec<Synonym>,
    /// Whether listings leave the property out unless it is set.
    pub is_internal: bool,
    /// Whether Apache Kafka lacks the property. Storing it in the metadata needs `dohle.version`.
    pub is_own: bool,
    /// How far Dohle supports the property.
    pub served: Support,
    /// The meaning of the property, in one sentence.
    pub sentence: &'static str,
}

impl Property {
    /// The default; [`Value::Null`] if there is none.
    #[must_use]
    pub fn default_value(&self) -> Value {
        match self.default {
            DefaultValue::Required | DefaultValue::Null => Value::Null,
            DefaultValue::Text(text) => self.config_type.parse(text).unwrap_or(Value::Null),
        }
    }

    /// The missing feature that keeps `value` from taking effect, or `None` if the value takes effect.
    #[must_use]
    pub fn missing_for(&self, value: &Value) -> Option<&'static str> {
        match self.served {
            Support::NotYet { why } | Support::Refused { why }
                if *value != self.default_value() =>
            {
                Some(why)
            }
            _ => None,
        }
    }

    /// Whether the value of the property must never be disclosed.
    #[must_use]
    pub fn is_sensitive(&self) -> bool {
        self.config_type == ConfigType::Password
    }

    /// Parses and validates a value.
    ///
    /// # Errors
    /// Kafka's message: `Invalid value -5 for configuration retention.ms: Value must be at least -1`.
    pub fn parse(&self, text: &str) -> Result<Value, SettingError> {
        let name = self.name;
        let shown = if self.is_sensitive() {
            "[hidden]"
        } else {
            text.trim()
        };

        let invalid = |value: &str, why: ValueError| SettingError::InvalidValue {
            name,
            value: value.to_owned(),
            reason: why.to_string(),
        };
        let value = self
            .config_type
            .parse(text)
            .map_err(|why| invalid(shown, why))?;
        if let Err(why) = self.valid.check(name, &value) {
            let value = match &value {
                // Kafka shows the invalid entry, or the whole list in brackets.
                Value::List(entries) => match &self.valid {
                    Validator::OneOf { words, .. } => entries
                        .iter()
                        .find(|entry| !words.contains(&entry.as_str()))
                        .cloned()
                        .unwrap_or_default(),
                    _ => format!("[{}]", entries.join(", ")),
                },
                Value::Double(_) => value.to_string(),
                _ => shown.to_owned(),
            };

            return Err(invalid(&value, why));
        }

        if let Value::List(entries) = &value {
            if entries.is_empty() && self.refuses_empty_list() {
                let valid = match &self.valid {
                    Validator::OneOf { words, .. } => format!("[{}]", words.join(", ")),
                    _ => "any non-empty value".to_owned(),
                };
                return Err(SettingError::Rule(format!(
                    "Configuration '{name}' must not be empty. Valid values include: {valid}"
                )));
            }

            if entries.iter().any(String::is_empty) && self.config_type == ConfigType::List {
                return Err(SettingError::Rule(format!(
                    "Configuration '{name}' values must not be empty."
                )));
            }
        }

        Ok(value)
    }

    fn refuses_empty_list(&self) -> bool {
        self.scope == Scope::Broker
            && matches!(
                self.name,
                "listeners"
                    | "advertised.listeners"
                    | "log.dirs"
                    | "log.dir"
                    | "process.roles"
                    | "controller.listener.names"
                    | "group.consumer.assignors"
                    | "group.coordinator.rebalance.protocols"
                    | "group.streams.assignors"
            )
    }
}

/// All properties, ordered by scope and name.
#[derive(Debug)]
pub struct PropertyTable {
    rows: Vec<Property>,
}

impl PropertyTable {
    /// The property with this name.
    #[must_use]
    pub fn find(&self, scope: Scope, name: &str) -> Option<&Property> {
        let name = if is_topic_rule(name) {
            topic_rules::PROPERTY
        } else {
            name
        };

        self.rows
            .binary_search_by(|row| (row.scope, row.name).cmp(&(scope, name)))
            .ok()
            .map(|index| &self.rows[index])
    }

    /// All properties of a scope, ordered by name.
    #[must_use]
    pub fn of(&self, scope: Scope) -> &[Property] {
        let start = self.rows.partition_point(|row| row.scope < scope);
        let end = self.rows.partition_point(|row| row.scope <= scope);
        &self.rows[start..end]
    }
}

/// The table of all properties.
pub fn properties() -> &'static PropertyTable {
    static TABLE: OnceLock<PropertyTable> = OnceLock::new();

    TABLE.get_or_init(|| {
        let text = include_str!("../properties.tsv");
        let rows = text
            .lines()
            .skip(1)
            .map(|line| row(line).unwrap_or_else(|| panic!("malformed row: {line}")))
            .collect();
        PropertyTable { rows }
    })
}

/// The dynamic setting of a broker, a topic or a group that has this name, if Apache Kafka lacks it.
#[must_use]
pub fn own_setting(scope: Scope, name: &str) -> Option<&'static Property> {
    let property = properties().find(
        if scope == Scope::Broker {
            Scope::Dohle
        } else {
            scope
        },
        name,
    )?;

    (property.is_own && property.update_mode != UpdateMode::ReadOnly).then_some(property)
}

/// Whether a setting of a topic, a group or a broker came with Kafka 4.4. Kafka 4.3 refuses to change the settings of a
/// topic or a group that has such a setting.
#[must_use]
pub fn is_unknown_to_kafka_4_3(name: &str) -> bool {
    const BEGINNINGS: [&str; 4] = [
        crate::DEAD_LETTER_SETTINGS,
        "remote.copy.lag.",
        "log.remote.copy.lag.",
        "max.decompressed.message.bytes",
    ];

    const OF_GROUPS: [&str; 8] = [
        "consumer.assignor.offload.enable",
        "share.assignor.offload.enable",
        "streams.acceptable.recovery.lag",
        "streams.assignor.name",
        "streams.assignor.offload.enable",
        "streams.num.warmup.replicas",
        "streams.rack.aware.assignment.tags",
        "streams.task.offset.interval.ms",
    ];

    BEGINNINGS
        .iter()
        .any(|beginning| name.starts_with(beginning))
        || OF_GROUPS.contains(&name.strip_prefix("group.").unwrap_or(name))
}

fn row(line: &'static str) -> Option<Property> {
    let mut cells = line.split('\t');
    let scope_name = cells.next()?;
    let (_, scope) = *SCOPES.iter().find(|(name, _)| *name == scope_name)?;
    let name = cells.next()?;
    let config_type = ConfigType::from_name(cells.next()?)?;

    let default = match cells.next()? {
        "(required)" => DefaultValue::Required,
        "null" => DefaultValue::Null,
        "(empty)" | "(empty list)" => DefaultValue::Text(""),
        text => DefaultValue::Text(text),
    };

    let valid_text = cells.next()?;
    let valid = Validator::parse(valid_text)?;
    let importance = cells.next()?;

    let update_mode = match cells.next()? {
        "read-only" => UpdateMode::ReadOnly,
        "cluster-wide" => UpdateMode::ClusterWide,
        "per-broker" => UpdateMode::PerBroker,
        "dynamic" => UpdateMode::Dynamic,
        _ => return None,
    };

    let synonyms = match cells.next()? {
        "-" => Vec::new(),
        text => text.split(',').map(synonym).collect::<Option<_>>()?,
    };

    // Clients that list the settings of a topic or a group expect Kafka's, so they see one of ours only where it is
    // set.
    let visibility = cells.next()?;
    let is_internal = visibility != "public";
    let is_own = visibility == "dohle" || scope == Scope::Dohle;
    let served = match cells.next()?.split_once(": ") {
        None => Support::Yes,
        Some(("later", why)) => Support::NotYet { why },
        Some(("refused", why)) => Support::Refused { why },
        Some(_) => return None,
    };

    let sentence = cells.next()?;
    let property = Property {
        scope,
        name,
        config_type,
        default,
        valid,
        valid_text,
        importance,
        update_mode,
        synonyms,
        is_internal,
        is_own,
        served,
        sentence,
    };

    cells.next().is_none().then_some(property)
}

fn synonym(text: &'static str) -> Option<Synonym> {
    match text.split_once("(x") {
        None => Some(Synonym {
            name: text,
            factor: 1,
        }),
        Some((name, factor)) => Some(Synonym {
            name,
            factor: factor.strip_suffix(')')?.parse().ok()?,
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_row_parses_its_own_default() {
        for (_, scope) in SCOPES {
            assert!(!properties().of(scope).is_empty());

            for property in properties().of(scope) {
                if let DefaultValue::Text(text) = property.default {
                    let value = property.config_type.parse(text).unwrap();
                    assert_eq!(value.to_string(), text, "{}", property.name);
                    property.valid.check(property.name, &value).unwrap();
                }
            }
        }
    }

    #[test]
    fn rows_are_ordered_and_every_synonym_exists() {
        let rows = &properties().rows;
        for pair in rows.windows(2) {
            assert!(
                (pair[0].scope, pair[0].name) < (pair[1].scope, pair[1].name),
                "{}",
                pair[1].name
            );
        }

        for synonym in rows.iter().flat_map(|row| &row.synonyms) {
            assert!(
                properties().find(Scope::Broker, synonym.name).is_some(),
                "{}",
                synonym.name
            );
        }
    }

    #[test]
    fn sentences_are_complete() {
        for property in &properties().rows {
            let sentence = property.sentence;
            assert!(
                sentence.ends_with('.') && sentence.len() > 20,
                "{}: {sentence}",
                property.name
            );
            assert!(
                ["high", "medium", "low"].contains(&property.importance),
                "{}",
                property.name
            );
        }
    }
}

#[cfg(test)]
mod documentation {
    use std::collections::{BTreeMap, BTreeSet};
    use std::fmt::Write;

    use super::*;

    const HEADINGS: [(Scope, &str); 7] = [
        (Scope::Broker, "Node"),
        (Scope::BrokerDynamic, "Node, dynamic settings only"),
        (Scope::Authorizer, "Authorizer"),
        (Scope::Topic, "Topic"),
        (Scope::Group, "Group"),
        (Scope::ClientMetrics, "Client metrics subscription"),
        (Scope::Dohle, "Node, only in Dohle"),
    ];

    fn listed(scope: Scope) -> impl Iterator<Item = &'static Property> {
        properties()
            .of(scope)
            .iter()
            .filter(|property| property.is_own || !property.is_internal)
    }

    /// The section with the properties of a scope that work; empty if there are none.
    fn supported(scope: Scope, heading: &str) -> String {
        let code = |text: &str| {
            if text.is_empty() {
                String::new()
            } else {
                format!("`{text}`")
            }
        };

        let mut rows = String::new();
        for property in listed(scope).filter(|property| property.served == Support::Yes) {
            let default = match property.default {
                DefaultValue::Required => "required".to_owned(),
                DefaultValue::Null => String::new(),
                DefaultValue::Text(text) => code(text),
            };
            let _ = writeln!(
                rows,
                "| `{}` | {} | {default} | {} | {} | {} |",
                property.name,
                property.sentence,
                property.config_type.name(),
                if property.valid_text == "-" {
                    String::new()
                } else {
                    code(property.valid_text)
                },
                property.update_mode.name(),
            );
        }

        if rows.is_empty() {
            return rows;
        }

        format!(
            "\n### {heading}\n\n| Property | Meaning | Default | Type | Values | Update |\n\
             | --- | --- | --- | --- | --- | --- |\n{rows}"
        )
    }

    /// A table with a row for each reason that `reason_of` gives, and the properties of all scopes that have it.
    fn by_reason(reason_of: fn(Support) -> Option<&'static str>) -> String {
        let mut names: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
        for property in HEADINGS.into_iter().flat_map(|(scope, _)| listed(scope)) {
            if let Some(reason) = reason_of(property.served) {
                names
                    .entry(reason)
                    .or_default()
                    .insert(format!("`{}`", property.name));
            }
        }

        let mut table = "| Missing feature or reason | Properties |\n| --- | --- |\n".to_owned();
        for (reason, names) in names {
            let _ = writeln!(table, "| {reason} | {} |", Vec::from_iter(names).join(", "));
        }

        table
    }

    fn tables() -> String {
        let supported: String = HEADINGS
            .into_iter()
            .map(|(scope, heading)| supported(scope, heading))
            .collect();

        let without_effect = by_reason(|served| {
            if let Support::NotYet { why } = served {
                Some(why)
            } else {
                None
            }
        });

        let refused = by_reason(|served| {
            if let Support::Refused { why } = served {
                Some(why)
            } else {
                None
            }
        });

        format!(
            "{supported}\n## Properties without effect\n\n\
             Dohle checks these properties as Kafka does, and then ignores them. A node warns if one of them does not have its\n\
             default value.\n\n{without_effect}\n\
             ## Refused properties\n\n\
             A node does not start if one of these does not have its default value. The same holds for an `authorizer.class.name`\n\
             other than `StandardAuthorizer`, and for SASL callback handlers other than Kafka's own for OAUTHBEARER.\n\n{refused}"
        )
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "updates the page on request")]
    fn documentation_lists_all_properties() {
        let page = include_str!("../../../docs/configuration.md");
        let (written, listed) = page.split_once("properties.tsv. -->\n").unwrap();
        let tables = tables();

        if std::env::var_os("DOHLE_UPDATE_DOCS").is_some() {
            // Read at run time: the test may have been compiled in another clone.
            let path = format!(
                "{}/../../docs/configuration.md",
                std::env::var("CARGO_MANIFEST_DIR").unwrap()
            );
            std::fs::write(path, format!("{written}properties.tsv. -->\n{tables}")).unwrap();
        } else {
            assert!(
                listed == tables,
                "docs/configuration.md is outdated: run the tests with DOHLE_UPDATE_DOCS=1"
            );
        }
    }
}
