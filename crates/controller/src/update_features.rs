//! UpdateFeatures: changes the feature levels of the cluster (KIP-584). Either all updates of a
//! request are applied, or none.

use std::collections::BTreeMap;

use dohle_config::ServerConfig;
use dohle_metadata::features::{
    self, DOHLE_VERSION, ELIGIBLE_LEADER_REPLICAS, KAFKA_4_3_LEVEL, KRAFT_VERSION,
    METADATA_VERSION, READABLE_RECORDS, TRANSACTION_VERSION, WAY_BACK,
};
use dohle_metadata::{ControllerImage, FeatureRange, dohle_state, metadata_versions};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::update_features_request::FeatureUpdateKey;
use dohle_protocol::messages::update_features_response::UpdatableFeatureResult;
use dohle_protocol::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};
use dohle_protocol::records::metadata::FeatureLevelRecord;

use crate::bootstrap::common_min_isr;
use crate::decision::{ApiError, Context, Decision};

/// The highest levels that every release supports. The controllers of the first one do not register.
const FIRST_RELEASE: [(&str, i16); 3] = [
    (METADATA_VERSION, KAFKA_4_3_LEVEL),
    (ELIGIBLE_LEADER_REPLICAS, 1),
    (TRANSACTION_VERSION, 2),
];

/// The range of a feature that is always off.
const OFF: FeatureRange = FeatureRange { min: 0, max: 0 };

/// Whether the voters of the metadata quorum can change (KIP-853).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuorumKind {
    /// The voters are fixed: `kraft.version` is 0.
    Static {
        /// A voter whose directory id the leader has not learned yet, without which the quorum cannot become dynamic.
        unidentified_voter: Option<i32>,
    },
    /// Voters can be added and removed: `kraft.version` is 1.
    Dynamic,
}

/// Changes finalized levels. `file` is the configuration from the node's file. On success, the response has one result
/// per feature, which versions 2 and later omit.
pub(crate) fn update_features(
    context: &Context<'_>,
    file: &ServerConfig,
    quorum: QuorumKind,
    request: &UpdateFeaturesRequest,
) -> Decision<UpdateFeaturesResponse> {
    // If a feature is updated twice, the last update wins.
    let updates: BTreeMap<&str, &FeatureUpdateKey> = request
        .feature_updates
        .iter()
        .map(|update| (update.feature.as_str(), update))
        .collect();

    let mut records = Vec::new();
    let enables_eligible_replicas = updates
        .get(ELIGIBLE_LEADER_REPLICAS)
        .is_some_and(|update| update.max_version_level > 0);
    if enables_eligible_replicas {
        records.extend(common_min_isr(context.image, file));
    }

    let metadata_version = match updates.get(METADATA_VERSION) {
        Some(update) => update.max_version_level,
        None => context.image.feature_level(METADATA_VERSION).unwrap_or(0),
    };
    for update in updates.into_values() {
        let current = current_level(context, quorum, &update.feature);
        let checked = check_way_back(context, update, current).and_then(|()| {
            let record = check_update(update, current, &nodes(context, &update.feature))?;
            check_voters_are_registered(context, update, current)?;

            if update.feature == KRAFT_VERSION && record.is_some() {
                check_voters_are_identified(quorum)?;
            }

            features::check_dependency(&update.feature, update.max_version_level, metadata_version)
                .map_err(|error| {
                    ApiError::new(ErrorCode::InvalidUpdateVersion, error.to_string())
                })?;
            Ok(record)
        });

        match checked {
            Ok(record) => {
                records.extend(record.map(Into::into));
                if update.feature == DOHLE_VERSION && current == 0 && update.max_version_level > 0 {
                    records.extend(dohle_state::migration_records(context.image));
                }
            }
            Err(error) => {
                let reason = error.message.unwrap_or_default();
                tracing::info!(
                    feature = update.feature,
                    level = update.max_version_level,
                    reason,
                    "rejected a feature update"
                );

                return Decision::unchanged(UpdateFeaturesResponse {
                    error_code: error.code.code(),
                    error_message: Some(format!(
                        "The update failed for all features since the following feature had an error: {reason}"
                    )),
                    ..Default::default()
                });
            }
        }
    }

    if request.validate_only {
        records.clear();
    } else {
        for update in &request.feature_updates {
            let feature = &update.feature;
            let level = update.max_version_level;
            if level > current_level(context, quorum, feature).max(level_of_first_release(feature))
            {
                tracing::info!(
                    feature,
                    level,
                    "raising a feature level: nodes cannot return to a release without it"
                );
            }
        }
    }

    let results = request
        .feature_updates
        .iter()
        .map(|update| UpdatableFeatureResult {
            feature: update.feature.clone(),
            error_code: ErrorCode::None.code(),
            // Kafka returns this text for successful updates.
            error_message: Some("NONE".to_owned()),
        });

    let response = UpdateFeaturesResponse {
        error_message: None,
        results: results.collect(),
        ..Default::default()
    };
    Decision { records, response }
}

fn current_level(context: &Context<'_>, quorum: QuorumKind, feature: &str) -> i16 {
    let without_record = i16::from(feature == KRAFT_VERSION && quorum == QuorumKind::Dynamic);
    context
        .image
        .feature_level(feature)
        .unwrap_or(without_record)
}

fn level_of_first_release(feature: &str) -> i16 {
    FIRST_RELEASE
        .iter()
        .find(|(name, _)| *name == feature)
        .map_or(0, |(_, level)| *level)
}

/// A voter that has no registration, and so may run any release.
pub(crate) fn unregistered_voter(context: &Context<'_>) -> Option<i32> {
    let is_unregistered =
        |id: &i32| *id != context.config.node_id.0 && context.image.controller(*id).is_none();
    context.voters.iter().copied().find(is_unregistered)
}

/// Refuses a new level while a voter has no registration. Such a voter may run any release, so it cannot be relied on
/// for more than the cluster has already.
fn check_voters_are_registered(
    context: &Context<'_>,
    update: &FeatureUpdateKey,
    current: i16,
) -> Result<(), ApiError> {
    let feature = update.feature.as_str();
    let level = update.max_version_level;
    if level <= current.max(level_of_first_release(feature)) {
        return Ok(());
    }

    let Some(voter) = unregistered_voter(context) else {
        return Ok(());
    };

    let message = format!(
        "Invalid update version {level} for feature {feature}. controller {voter} has not registered, and may not support this feature"
    );
    Err(ApiError::new(ErrorCode::InvalidUpdateVersion, message))
}

/// Refuses a level that would end a voter's way back. An adopted voter registers the ranges of the Apache Kafka to
/// which it can return.
fn check_way_back(
    context: &Context<'_>,
    update: &FeatureUpdateKey,
    current: i16,
) -> Result<(), ApiError> {
    let feature = update.feature.as_str();
    let level = update.max_version_level;
    if level <= current || !features::is_supported(feature, level) {
        return Ok(());
    }

    let holds_back = |voter: &&ControllerImage| {
        voter.features.contains_key(WAY_BACK.0)
            && voter
                .features
                .get(feature)
                .is_none_or(|range| range.max < level)
    };

    let mut voters = context
        .voters
        .iter()
        .filter_map(|id| context.image.controller(*id));
    let Some(voter) = voters.find(holds_back) else {
        return Ok(());
    };

    let message = format!(
        "Invalid update version {level} for feature {feature}. Controller {} can still return to an Apache Kafka without this level. \
         Run `dohle storage adopt --finalize` on each controller to end the way back.",
        voter.id
    );
    Err(ApiError::new(ErrorCode::InvalidUpdateVersion, message))
}

/// Whether a registration was left by a voter of Apache Kafka that has been removed. It cannot be unregistered at the
/// levels that it would hold back.
pub(crate) fn is_left_by_kafka(context: &Context<'_>, controller: &ControllerImage) -> bool {
    let is_kafkas = controller.features.contains_key(WAY_BACK.0)
        || !controller.features.contains_key(READABLE_RECORDS.0);
    let is_dohles = |id: &i32| {
        context
            .image
            .controller(*id)
            .is_some_and(|it| it.features.contains_key(READABLE_RECORDS.0))
    };

    is_kafkas && !context.voters.contains(&controller.id) && context.voters.iter().any(is_dohles)
}

fn check_voters_are_identified(quorum: QuorumKind) -> Result<(), ApiError> {
    let QuorumKind::Static {
        unidentified_voter: Some(voter),
    } = quorum
    else {
        return Ok(());
    };

    let message = format!(
        "Invalid upgrade of {KRAFT_VERSION} to 1 because voter {voter} has not reported its directory id. All voters must be running."
    );
    Err(ApiError::new(ErrorCode::InvalidUpdateVersion, message))
}

/// The registered nodes of the cluster, named as in Kafka's messages, with the levels of the feature that each
/// supports.
fn nodes(context: &Context<'_>, feature: &str) -> Vec<(String, FeatureRange)> {
    let local = context.config.node_id.0;
    let own = features::SUPPORTED
        .iter()
        .find(|(name, _)| *name == feature)
        .map_or(OFF, |(_, range)| *range);

    let range_in =
        |supported: &BTreeMap<String, FeatureRange>| supported.get(feature).copied().unwrap_or(OFF);

    let brokers = context
        .image
        .brokers()
        .map(|broker| (format!("Broker {}", broker.id), range_in(&broker.features)));

    let others = context
        .image
        .controllers()
        .filter(|controller| controller.id != local && !is_left_by_kafka(context, controller));
    let controllers = others.map(|other| {
        (
            format!("Controller {}", other.id),
            range_in(&other.features),
        )
    });

    [(format!("Local controller {local}"), own)]
        .into_iter()
        .chain(brokers)
        .chain(controllers)
        .collect()
}

/// Checks one update in Kafka's order, against the feature's current level and the levels that each node supports.
/// Returns `None` if there is nothing to record.
pub(crate) fn check_update(
    update: &FeatureUpdateKey,
    current: i16,
    nodes: &[(String, FeatureRange)],
) -> Result<Option<FeatureLevelRecord>, ApiError> {
    const UPGRADE: i8 = 1;
    const SAFE_DOWNGRADE: i8 = 2;
    const UNSAFE_DOWNGRADE: i8 = 3;

    let feature = update.feature.as_str();
    let level = update.max_version_level;
    let refuse = |message: String| {
        let message = format!("Invalid update version {level} for feature {feature}. {message}");
        Err(ApiError::new(ErrorCode::InvalidUpdateVersion, message))
    };

    if !(UPGRADE..=UNSAFE_DOWNGRADE).contains(&update.upgrade_type) {
        return refuse("The controller does not support the given upgrade type.".to_owned());
    }
    if level < 0 {
        return refuse("A feature version cannot be less than 0.".to_owned());
    }

    if let Some((node, range)) = nodes.iter().find(|(_, range)| !range.contains(level)) {
        return refuse(match (range.min, range.max) {
            (_, 0) => format!("{node} does not support this feature."),
            (min, max) if min == max => format!("{node} only supports versions {min}"),
            (min, max) => format!("{node} only supports versions {min}-{max}"),
        });
    }

    let is_upgrade = update.upgrade_type == UPGRADE;
    if level < current && is_upgrade {
        return refuse(
            "Can't downgrade the version of this feature without setting the upgrade type to either safe or unsafe \
             downgrade."
                .to_owned(),
        );
    }

    if level > current && !is_upgrade {
        return refuse("Can't downgrade to a newer version.".to_owned());
    }

    if feature == METADATA_VERSION && level < current {
        let reason = if update.upgrade_type == SAFE_DOWNGRADE {
            "Refusing to perform the requested downgrade because it might delete metadata information."
        } else {
            "Unsafe metadata downgrade is not supported in this version."
        };

        if metadata_versions::may_lose_records(current, level) {
            let message = format!(
                "Unsupported metadata.version downgrade from {current} to {level}. {reason}"
            );
            return Err(ApiError::new(ErrorCode::InvalidUpdateVersion, message));
        }
    }

    if [KRAFT_VERSION, DOHLE_VERSION].contains(&feature) && level < current {
        return refuse("Can't downgrade the version of this feature.".to_owned());
    }
    if feature == KRAFT_VERSION && level == current {
        return Ok(None);
    }
    if features::SUPPORTED.iter().all(|(name, _)| *name != feature) {
        return refuse(format!("Feature {feature} not found."));
    }

    Ok(Some(FeatureLevelRecord {
        name: feature.to_owned(),
        feature_level: level,
    }))
}
