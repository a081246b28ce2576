//! The feature levels of a cluster (KIP-584).

use std::collections::BTreeMap;

use dohle_protocol::messages::UpdateFeaturesRequest;
use dohle_protocol::messages::update_features_request::FeatureUpdateKey;

use super::{Admin, Execution, Results};
use crate::cluster::Route;
use crate::errors::ClientError;

/// The features of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FeatureMetadata {
    /// The features that the node supports, by name.
    pub features: BTreeMap<String, FeatureLevels>,
    /// A number that grows with each change of a finalized level. `None` if the node knows no levels.
    pub epoch: Option<i64>,
}

/// The levels of a feature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FeatureLevels {
    /// The lowest level that the node supports.
    pub min: i16,
    /// The highest level that the node supports.
    pub max: i16,
    /// The level in effect. 0 means that the feature is disabled.
    pub finalized: i16,
}

/// The direction in which levels change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpgradeType {
    /// To a higher level.
    Upgrade = 1,
    /// To a lower level, unless that loses metadata.
    SafeDowngrade = 2,
    /// To a lower level, even if that loses metadata.
    UnsafeDowngrade = 3,
}

impl Admin {
    /// The features of a node, or of any node with `None`.
    pub async fn describe_features(
        &self,
        node: Option<i32>,
    ) -> Result<FeatureMetadata, ClientError> {
        // A node names its levels when a connection opens, so an older connection may know former ones.
        let cluster = self.cluster.operation("describeFeatures");
        let connection = loop {
            match cluster.open(node.map_or(Route::Any, Route::Node)).await {
                Err(error) if error.is_transient() => cluster.wait_for_node(&error).await?,
                opened => break opened?,
            }
        };

        let known = connection.versions();
        let features = known.supported_features.iter().map(|feature| {
            let finalized = known
                .finalized_features
                .iter()
                .find(|it| it.name == feature.name);
            let finalized = finalized.map_or(0, |it| it.max_version_level);

            (
                feature.name.clone(),
                FeatureLevels {
                    min: feature.min_version,
                    max: feature.max_version,
                    finalized,
                },
            )
        });

        let epoch = Some(known.finalized_features_epoch).filter(|epoch| *epoch >= 0);
        Ok(FeatureMetadata {
            features: features.collect(),
            epoch,
        })
    }

    /// Gives features new levels. From Kafka 4.0 on, all fail together, with an error about the first one that cannot
    /// change. Before Kafka 3.3, a mere validation fails with [`ClientError::TooOld`].
    pub async fn update_features(
        &self,
        levels: &[(String, i16)],
        kind: UpgradeType,
        execution: Execution,
    ) -> Results<String, ()> {
        let cluster = self.cluster.operation("updateFeatures");

        let updates = levels
            .iter()
            .cloned()
            .map(|(feature, max_version_level)| FeatureUpdateKey {
                feature,
                max_version_level,
                allow_downgrade: kind != UpgradeType::Upgrade,
                upgrade_type: kind as i8,
            });

        let request = UpdateFeaturesRequest {
            timeout_ms: cluster.remaining_ms(),
            feature_updates: updates.collect(),
            validate_only: execution == Execution::ValidateOnly,
        };
        let updating = async {
            if request.validate_only {
                cluster
                    .require::<UpdateFeaturesRequest>(Route::Any, 1, "a validation")
                    .await?;
            }

            cluster
                .ask(Route::Any, &request, |it| {
                    ClientError::check(it.error_code, it.error_message.as_deref())
                })
                .await
        };

        let updated = updating.await;
        let result = |name: &String| {
            // Only before version 2 has each feature a result of its own.
            let mut own = updated
                .as_ref()
                .map_err(Clone::clone)?
                .results
                .iter()
                .filter(|it| it.feature == *name);

            own.try_for_each(|it| ClientError::check(it.error_code, it.error_message.as_deref()))
        };

        levels
            .iter()
            .map(|(name, _)| (name.clone(), result(name)))
            .collect()
    }
}
