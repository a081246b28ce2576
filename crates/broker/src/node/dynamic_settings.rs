//! The effective settings of the node: its configuration file, overridden by dynamic settings from the metadata
//! (KIP-226).

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use dohle_config::property::{Scope, properties};
use dohle_config::{DynamicConfig, ServerConfig};
use dohle_metadata::{Delta, Image};
use dohle_quorum::DeltaSubscription;

use crate::process::listen::Listen;

/// Tracks the dynamic settings of this node. Owned by the task that follows the metadata.
#[derive(Debug)]
pub(crate) struct DynamicSettings {
    file: Arc<ServerConfig>,
    config: DynamicConfig,
    effective: Arc<ArcSwap<ServerConfig>>,
    network: Arc<dyn Listen>,
}

impl DynamicSettings {
    /// Starts with the settings in `image`.
    pub(crate) async fn start(
        file: Arc<ServerConfig>,
        image: &Image,
        network: Arc<dyn Listen>,
    ) -> Self {
        let effective = Arc::new(ArcSwap::new(Arc::clone(&file)));
        let mut settings = Self {
            config: DynamicConfig::new(Arc::clone(&file)),
            file,
            effective,
            network,
        };

        settings.follow(image).await;
        settings
    }

    /// Applies changes until the subscription ends, on a node without the broker role.
    pub(crate) async fn run(mut self, mut subscription: DeltaSubscription) {
        while let Some(delta) = subscription.next().await {
            self.follow_change(&delta).await;
        }
    }

    /// Returns the effective settings, which are replaced as a whole when they change.
    pub(crate) fn effective(&self) -> &Arc<ArcSwap<ServerConfig>> {
        &self.effective
    }

    /// Applies the settings of a metadata change. Returns whether the effective settings have changed.
    pub(crate) async fn follow_change(&mut self, delta: &Delta) -> bool {
        let is_concerned = delta
            .touched
            .broker_configs()
            .any(|broker| broker.is_none_or(|id| id == self.file.node_id));
        is_concerned && self.follow(&delta.to).await
    }

    async fn follow(&mut self, image: &Image) -> bool {
        let has_changed = self.update(image);
        // As in Kafka, setting the same path again makes a node read the renewed file.
        self.network.use_stores(self.effective.load_full()).await;
        has_changed
    }

    /// Updates the effective settings. Settings that conflict with each other or with the file are not applied: the
    /// node keeps its previous ones.
    fn update(&mut self, image: &Image) -> bool {
        let default = image.broker_overrides(None);
        let own = image.broker_overrides(Some(self.file.node_id));
        match self.config.update(default, own) {
            Ok(None) => false,
            Ok(Some(warnings)) => {
                let lowered =
                    lowered_min_isr(&self.file, &self.effective.load(), self.config.effective());
                for warning in warnings.into_iter().chain(lowered) {
                    tracing::warn!("{warning}");
                }

                self.effective.store(Arc::clone(self.config.effective()));
                tracing::info!("changed settings are in effect");
                true
            }
            Err(errors) => {
                for error in errors.0 {
                    tracing::error!(%error, "changed settings are not in effect");
                }
                false
            }
        }
    }
}

/// A warning if a new stored `min.insync.replicas` is below that of the file. A cluster stores this setting without
/// being asked, so an operator who raises it in the files expects a protection that is not there.
fn lowered_min_isr(
    file: &ServerConfig,
    before: &ServerConfig,
    after: &ServerConfig,
) -> Option<String> {
    let [wanted, before, stored] =
        [file, before, after].map(|config| config.topic_defaults.min_insync_replicas);
    (stored < wanted && stored != before).then(|| {
        format!(
            "min.insync.replicas={wanted} in this node's settings has no effect, because the cluster has stored {stored}; \
             change it with `kafka-configs --alter --broker-defaults --add-config min.insync.replicas={wanted}`"
        )
    })
}

/// Lets connections use the key and trust stores that a starting controller has in its own metadata. With those of its
/// file, it may never reach the others, and so never get as far as following the settings. Faults are logged then.
pub(crate) async fn use_stored_stores(
    file: &Arc<ServerConfig>,
    image: &Image,
    network: &dyn Listen,
) {
    let mut config = DynamicConfig::new(Arc::clone(file));
    if let Ok(Some(_)) = config.update(
        image.broker_overrides(None),
        image.broker_overrides(Some(file.node_id)),
    ) {
        network.use_stores(Arc::clone(config.effective())).await;
    }
}

/// Logs a warning for new settings of topics, groups and client metrics subscriptions that have no effect.
pub(crate) fn warn_of_no_effect(delta: &Delta) {
    for name in delta.touched.topic_configs() {
        let before = delta.from.topic_overrides(&name);
        let after = delta.to.topic_overrides(&name);
        warn_of_new(Scope::Topic, name.as_str(), &before, &after);
    }

    for name in delta.touched.group_configs() {
        warn_of_new(
            Scope::Group,
            name,
            &delta.from.group_overrides(name),
            &delta.to.group_overrides(name),
        );
    }

    for name in delta.touched.client_metrics() {
        warn_of_new(
            Scope::ClientMetrics,
            name,
            &delta.from.client_metrics(name),
            &delta.to.client_metrics(name),
        );
    }
}

fn warn_of_new(
    scope: Scope,
    name: &str,
    before: &BTreeMap<String, String>,
    after: &BTreeMap<String, String>,
) {
    for (setting, why) in without_effect(scope, before, after) {
        tracing::warn!(
            of = name,
            setting,
            why,
            "setting is stored, but has no effect yet"
        );
    }
}

/// Returns the settings that are new in `after` and not supported, each with the missing feature.
fn without_effect(
    scope: Scope,
    before: &BTreeMap<String, String>,
    after: &BTreeMap<String, String>,
) -> Vec<(String, &'static str)> {
    let missing = |(name, value): (&String, &String)| {
        if before.get(name) == Some(value) {
            return None;
        }

        let property = properties().find(scope, name)?;
        Some((
            name.clone(),
            property.missing_for(&property.parse(value).ok()?)?,
        ))
    };

    after.iter().filter_map(missing).collect()
}

#[cfg(test)]
mod tests {
    use dohle_config::Settings;

    use super::*;

    #[test]
    fn stored_min_isr_below_that_of_the_file_causes_one_warning() {
        let [one, two, three] = [1, 2, 3].map(|count| {
            let mut settings = Settings::built_in();
            settings
                .set_override(&format!("min.insync.replicas={count}"))
                .unwrap();
            ServerConfig::resolve(&settings).unwrap().0
        });

        assert!(
            lowered_min_isr(&two, &two, &one)
                .unwrap()
                .contains("=2 in this node's settings has no effect")
        );

        for (before, after) in [(&one, &one), (&one, &two), (&two, &three)] {
            assert_eq!(lowered_min_isr(&two, before, after), None);
        }
    }

    #[test]
    fn warnings_name_only_new_settings_without_effect() {
        let map = |entries: &[(&str, &str)]| -> BTreeMap<String, String> {
            entries
                .iter()
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
                .collect()
        };

        let unused = ("streams.num.warmup.replicas", "7");
        let after = map(&[
            unused,
            ("consumer.session.timeout.ms", "50000"),
            ("share.assignor.offload.enable", "true"),
        ]);
        let found = without_effect(Scope::Group, &BTreeMap::new(), &after);
        assert_eq!(
            found,
            [(
                unused.0.to_owned(),
                "no warm-up tasks are assigned, as in Kafka"
            )]
        );
        assert!(without_effect(Scope::Group, &map(&[unused]), &after).is_empty());
    }
}
