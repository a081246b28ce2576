//! Dynamic broker settings (KIP-226): cluster-wide defaults, overridden by those of a single broker. Both override the
//! broker's file.

use std::collections::BTreeMap;

use crate::broker_values::BrokerValues;
use crate::dynamic_rules::{
    base_name, find_dynamic, is_per_broker, is_read_only, needs_listener_prefix,
};
use crate::setting_error::SettingError;
use crate::settings::{Origin, Settings};
use crate::synonyms::broker_synonyms;
use crate::topic_rules::is_topic_rule;

/// The dynamic settings that apply to one broker, by property name. Invalid ones are left out.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DynamicLayers {
    pub(crate) default: BTreeMap<String, String>,
    pub(crate) broker: BTreeMap<String, String>,
}

impl DynamicLayers {
    /// Builds the layers from the stored cluster-wide defaults and the settings of this broker. Returns a message for
    /// every setting that is left out: settings were validated when they were made, but perhaps by another release or
    /// against another file.
    #[must_use]
    pub fn of_stored(
        default: BTreeMap<String, String>,
        broker: BTreeMap<String, String>,
    ) -> (Self, Vec<String>) {
        let mut ignored = Vec::new();
        let mut keep =
            |name: &String, text: &String, layer: Layer| match takes_effect(name, text, layer) {
                Ok(()) => true,
                Err(why) => {
                    ignored.push(format!("{} of {name} is ignored: {why}", layer.origin()));
                    false
                }
            };

        let default = default
            .into_iter()
            .filter(|(name, text)| keep(name, text, Layer::Default))
            .collect();
        let broker = broker
            .into_iter()
            .filter(|(name, text)| keep(name, text, Layer::Broker))
            .collect();
        (Self { default, broker }, ignored)
    }

    /// Whether there are no dynamic settings.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.default.is_empty() && self.broker.is_empty()
    }

    /// The settings of one layer.
    #[must_use]
    pub fn layer(&self, layer: Layer) -> &BTreeMap<String, String> {
        match layer {
            Layer::Default => &self.default,
            Layer::Broker => &self.broker,
        }
    }

    /// Replaces one layer.
    #[must_use]
    pub(crate) fn with(&self, layer: Layer, settings: BTreeMap<String, String>) -> Self {
        match layer {
            Layer::Default => Self {
                default: settings,
                broker: self.broker.clone(),
            },
            Layer::Broker => Self {
                default: self.default.clone(),
                broker: settings,
            },
        }
    }

    /// Clamps intervals to the bounds in the file. If these have changed since the interval was set, the node must
    /// still start.
    #[must_use]
    pub(crate) fn clamped(mut self, file: &BrokerValues) -> Self {
        for kind in ["consumer", "share", "streams"] {
            let bound =
                |bound: &str| file.number(&format!("group.{kind}.{bound}.assignment.interval.ms"));
            let name = format!("group.{kind}.assignment.interval.ms");
            for settings in [&mut self.default, &mut self.broker] {
                if let Some(text) = settings.get_mut(&name)
                    && let (Some(min), Some(max), Ok(interval)) =
                        (bound("min"), bound("max"), text.trim().parse::<i64>())
                {
                    *text = interval.min(max).max(min).to_string();
                }
            }
        }

        self
    }

    /// Applies the layers to the settings of a file. As in Kafka, a dynamic setting hides its synonyms in the file,
    /// even those with higher precedence.
    pub(crate) fn over(&self, file: &Settings) -> Settings {
        let mut settings = file.clone();
        for layer in [Layer::Default, Layer::Broker] {
            for (name, text) in self.layer(layer) {
                for synonym in broker_synonyms(name) {
                    settings.remove(synonym);
                }

                settings.set(name, text, layer.origin());
            }
        }

        settings
    }
}

/// The resource that a dynamic setting belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layer {
    /// The default for all brokers of the cluster.
    Default,
    /// One broker.
    Broker,
}

impl Layer {
    pub(crate) fn origin(self) -> Origin {
        Origin::Dynamic {
            layer: match self {
                Self::Default => "cluster-wide dynamic configuration",
                Self::Broker => "dynamic configuration of this broker",
            },
        }
    }
}

/// Why a stored setting is left out.
#[derive(Debug, thiserror::Error)]
enum StoredSettingError {
    #[error(transparent)]
    Invalid(#[from] SettingError),
    #[error("it can only be changed with a restart")]
    ReadOnly,
    #[error("it can only be set for a single listener")]
    PerListener,
    #[error("it can only be set for a single broker")]
    PerBroker,
    #[error("it can only be set for all brokers")]
    ClusterWide,
}

fn takes_effect(name: &str, text: &str, layer: Layer) -> Result<(), StoredSettingError> {
    if let Some(property) = find_dynamic(base_name(name)) {
        property.parse(text)?;
    }

    if is_read_only(name) {
        return Err(StoredSettingError::ReadOnly);
    }
    if needs_listener_prefix(name) {
        return Err(StoredSettingError::PerListener);
    }
    if layer == Layer::Default && is_per_broker(name) {
        return Err(StoredSettingError::PerBroker);
    }
    if layer == Layer::Broker && is_topic_rule(name) {
        return Err(StoredSettingError::ClusterWide);
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::value::Value;

    fn map(entries: &[(&str, &str)]) -> BTreeMap<String, String> {
        entries
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect()
    }

    #[test]
    fn invalid_settings_are_left_out() {
        let stored = map(&[
            ("log.retention.ms", "5"),
            ("log.segment.bytes", "x"),
            ("node.id", "7"),
            ("ssl.keystore.location", "/x"),
            ("listeners", "PLAINTEXT://:1"),
            ("listener.name.plaintext.max.connections", "5"),
            ("listener.name.plaintext.ssl.keystore.location", "/x"),
            ("custom", "1"),
        ]);

        let (layers, ignored) = DynamicLayers::of_stored(stored.clone(), stored);
        let names =
            |settings: &BTreeMap<String, String>| settings.keys().cloned().collect::<Vec<_>>();
        let common = ["custom", "listener.name.plaintext.max.connections"];
        assert_eq!(
            names(&layers.default),
            [&common[..], &["log.retention.ms"]].concat()
        );

        let own = [
            "listener.name.plaintext.ssl.keystore.location",
            "listeners",
            "log.retention.ms",
        ];
        assert_eq!(names(&layers.broker), [&common[..], &own[..]].concat());
        assert_eq!(ignored.len(), 8);
        assert!(
            ignored[0]
                .starts_with("cluster-wide dynamic configuration of listener.name.plaintext.ssl")
        );
    }

    #[test]
    fn dynamic_setting_hides_its_synonyms() {
        let file = Settings::from_properties(
            "s",
            b"log.retention.ms=1\nlog.roll.hours=2\nnum.partitions=3\n",
        )
        .unwrap();

        let layers = DynamicLayers {
            default: map(&[("log.retention.ms", "10"), ("log.roll.ms", "20")]),
            broker: map(&[("log.roll.ms", "30")]),
        };
        let settings = layers.over(&file);
        let shown: Vec<_> = settings
            .iter()
            .map(|(name, setting)| format!("{name}={}", setting.value))
            .collect();
        assert_eq!(
            shown,
            ["log.retention.ms=10", "log.roll.ms=30", "num.partitions=3"]
        );
    }

    #[test]
    fn assignment_intervals_stay_within_their_bounds() {
        let mut file = BrokerValues::defaults();
        file.set("group.share.max.assignment.interval.ms", Value::Int(1000));

        let interval = |kind: &str| format!("group.{kind}.assignment.interval.ms");
        let settings = map(&[
            (&interval("share"), "5000"),
            (&interval("consumer"), "5000"),
        ]);
        let layers = DynamicLayers {
            default: settings,
            ..DynamicLayers::default()
        }
        .clamped(&file);
        assert_eq!(
            (
                &*layers.default[&interval("share")],
                &*layers.default[&interval("consumer")]
            ),
            ("1000", "5000")
        );
    }
}
