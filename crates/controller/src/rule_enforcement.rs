//! Whether all nodes enforce the rules for topics. Apache Kafka would store them, and ignore them.

use std::collections::BTreeMap;

use dohle_config::ServerConfig;
use dohle_metadata::features::TOPIC_RULES;
use dohle_metadata::{FeatureRange, Image};

/// The digest of a file without rules.
const NO_RULES: i16 = 1;

/// The mark in the registration of a node with this configuration.
#[must_use]
pub fn topic_rules_feature(config: &ServerConfig) -> (&'static str, FeatureRange) {
    let max = config.digest_of_static_topic_rules();
    (TOPIC_RULES, FeatureRange { min: 0, max })
}

/// What the registrations say about the rules for topics.
#[derive(Debug)]
pub struct RuleEnforcement {
    /// The digest of the rules in the file of each node, by id. `None` if the node knows no rules.
    digests: BTreeMap<i32, Option<i16>>,
}

impl RuleEnforcement {
    /// Looks at all brokers, also those that are down, and at the `voters`. Without any, it takes the registered
    /// controllers.
    #[must_use]
    pub fn of(image: &Image, voters: &[i32]) -> Self {
        let digest =
            |features: &BTreeMap<String, FeatureRange>| Some(features.get(TOPIC_RULES)?.max);

        let controllers = match voters {
            [] => image
                .controllers()
                .map(|controller| controller.id)
                .collect(),
            voters => voters.to_vec(),
        };

        let brokers = image
            .brokers()
            .map(|broker| (broker.id.0, digest(&broker.features)));
        let mut digests: BTreeMap<_, _> = brokers.collect();
        for id in controllers {
            let of_controller = image.controller(id).and_then(|it| digest(&it.features));

            // A combined node registers its two roles one after the other.
            let known = digests.entry(id).or_insert(of_controller);
            *known = of_controller.and(*known);
        }

        Self { digests }
    }

    /// The nodes that run Apache Kafka, or have never registered.
    pub fn nodes_without_support(&self) -> impl Iterator<Item = i32> {
        self.digests
            .iter()
            .filter(|(_, digest)| digest.is_none())
            .map(|(id, _)| *id)
    }

    /// Whether the file of any node has rules.
    #[must_use]
    pub fn has_static_rules(&self) -> bool {
        self.digests
            .values()
            .flatten()
            .any(|digest| *digest != NO_RULES)
    }

    /// The nodes whose files have other rules than most. Of equally common ones, no rules count as the exception.
    #[must_use]
    pub fn nodes_with_other_rules(&self) -> Vec<i32> {
        let mut counts = BTreeMap::<i16, usize>::new();
        for digest in self.digests.values().flatten() {
            *counts.entry(*digest).or_default() += 1;
        }

        let usual = counts
            .into_iter()
            .max_by_key(|(_, count)| *count)
            .map(|(digest, _)| digest);
        let others = self
            .digests
            .iter()
            .filter(|(_, digest)| digest.is_some() && **digest != usual);
        others.map(|(id, _)| *id).collect()
    }
}
