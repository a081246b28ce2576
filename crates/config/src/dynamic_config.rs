//! The effective configuration of a running node: its static settings, overridden by the dynamic ones.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::dynamic_layers::{DynamicLayers, Layer};
use crate::server_config::ServerConfig;
use crate::settings::ConfigErrors;

/// Settings that Kafka applies while running. Here they are fixed by the time the metadata has been read.
const SETTLED_AT_START: [(&str, &str); 2] = [
    (
        "num.io.threads",
        "the number of workers depends on the cores and the settings file",
    ),
    (
        "num.recovery.threads.per.data.dir",
        "it takes effect at the next start",
    ),
];

/// Tracks the dynamic settings of a node. Its owner passes the stored settings whenever they change.
#[derive(Clone, Debug)]
pub struct DynamicConfig {
    file: Arc<ServerConfig>,
    stored: (BTreeMap<String, String>, BTreeMap<String, String>),
    effective: Arc<ServerConfig>,
    warnings: Vec<String>,
}

impl DynamicConfig {
    /// Starts with the static configuration.
    #[must_use]
    pub fn new(file: Arc<ServerConfig>) -> Self {
        Self {
            stored: Default::default(),
            effective: Arc::clone(&file),
            file,
            warnings: Vec::new(),
        }
    }

    /// The configuration currently in effect.
    #[must_use]
    pub fn effective(&self) -> &Arc<ServerConfig> {
        &self.effective
    }

    /// Applies the stored settings: the cluster-wide defaults, and those of this broker. Returns `None` if they have
    /// not changed, otherwise the warnings that are new.
    ///
    /// # Errors
    /// The settings contradict each other or the file. The effective configuration does not change.
    pub fn update(
        &mut self,
        default: BTreeMap<String, String>,
        broker: BTreeMap<String, String>,
    ) -> Result<Option<Vec<String>>, ConfigErrors> {
        let stored = (default, broker);
        if stored == self.stored {
            return Ok(None);
        }

        self.stored = stored.clone();

        let (layers, ignored) = DynamicLayers::of_stored(stored.0, stored.1);
        let layers = layers.clamped(self.file.values());
        let (effective, warnings) = self.file.with_layers(&layers)?;
        self.effective = Arc::new(effective);

        let is_set = |name| {
            layers.layer(Layer::Default).contains_key(name)
                || layers.layer(Layer::Broker).contains_key(name)
        };
        let settled = SETTLED_AT_START.iter().filter(|(name, _)| is_set(*name));
        let settled = settled.map(|(name, why)| format!("{name} was set on a running node: {why}"));
        let warnings: Vec<String> = ignored.into_iter().chain(warnings).chain(settled).collect();
        let new = warnings
            .iter()
            .filter(|warning| !self.warnings.contains(warning))
            .cloned()
            .collect();
        self.warnings = warnings;

        Ok(Some(new))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server_config::ConfigSource;

    fn map(entries: &[(&str, &str)]) -> BTreeMap<String, String> {
        entries
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect()
    }

    #[test]
    fn layers_are_applied_and_removed() {
        let file = Arc::new(ServerConfig::zero_config(None).unwrap());
        let mut config = DynamicConfig::new(Arc::clone(&file));
        assert_eq!(config.update(BTreeMap::new(), BTreeMap::new()), Ok(None));

        let default = map(&[("log.retention.ms", "1000"), ("message.max.bytes", "2000")]);
        assert_eq!(
            config.update(default.clone(), map(&[("log.retention.ms", "500")])),
            Ok(Some(Vec::new()))
        );

        let effective = config.effective();
        assert_eq!(effective.topic_defaults.retention_ms, 500);
        assert_eq!(
            (
                effective.message_max_bytes,
                effective.topic_defaults.max_message_bytes
            ),
            (2000, 2000)
        );
        assert_eq!(
            effective.origin("log.retention.ms"),
            ConfigSource::DynamicBroker
        );
        assert_eq!(
            effective.origin("message.max.bytes"),
            ConfigSource::DynamicDefaultBroker
        );
        assert_eq!(effective.origin("node.id"), ConfigSource::StaticBroker);
        assert_eq!(
            config.update(default, BTreeMap::new()),
            Ok(Some(Vec::new()))
        );
        assert_eq!(config.effective().topic_defaults.retention_ms, 1000);
        assert_eq!(
            config.update(BTreeMap::new(), BTreeMap::new()),
            Ok(Some(Vec::new()))
        );
        assert_eq!(**config.effective(), *file);
    }

    #[test]
    fn settings_without_effect_cause_one_warning() {
        let mut config = DynamicConfig::new(Arc::new(ServerConfig::zero_config(None).unwrap()));
        let unused = ("remote.log.reader.threads", "12");
        let warned = config
            .update(BTreeMap::new(), map(&[unused]))
            .unwrap()
            .unwrap();
        assert_eq!(
            warned,
            ["without effect (remote storage has no thread pools): remote.log.reader.threads"]
        );
        assert_eq!(
            config.update(BTreeMap::new(), map(&[unused, ("log.retention.ms", "5")])),
            Ok(Some(Vec::new()))
        );

        let warned = config
            .update(map(&[("num.io.threads", "9")]), map(&[unused]))
            .unwrap()
            .unwrap();
        assert_eq!(
            warned,
            [
                "num.io.threads was set on a running node: the number of workers depends on the cores and the settings file"
            ]
        );
    }

    #[test]
    fn contradictory_settings_are_not_applied() {
        let mut config = DynamicConfig::new(Arc::new(ServerConfig::zero_config(None).unwrap()));
        config
            .update(BTreeMap::new(), map(&[("log.retention.ms", "5")]))
            .unwrap();
        assert!(
            config
                .update(BTreeMap::new(), map(&[("log.retention.ms", "0")]))
                .is_err()
        );
        assert_eq!(config.effective().topic_defaults.retention_ms, 5);
    }
}
