//! Keeps records out of the metadata until every node can read them: a node of Apache Kafka may stop at them.

use std::collections::BTreeMap;

use dohle_config::property::Scope;
use dohle_config::{DEAD_LETTER_SETTINGS, is_unknown_to_kafka_4_3};
use dohle_metadata::FeatureRange;
use dohle_metadata::features::{
    KAFKA_4_3_LEVEL, METADATA_VERSION, READABLE_RECORDS, SHARE_VERSION,
};
use dohle_protocol::ErrorCode;

use crate::decision::{ApiError, Context};
use crate::own_settings::check_own_setting;

/// The level of ACLs, credentials, quotas and delegation tokens.
const SECURITY: i16 = 1;

/// What a refusal says after the name of a node.
pub(crate) const REMEDY: &str = "runs Apache Kafka, or has not registered since it was upgraded. Upgrade it, or \
    unregister it if it is gone. A controller of Apache Kafka has to be adopted, and also finalized if its release \
    lacks this.";

/// Checks that every node can read records about access and accounts.
///
/// # Errors
/// UNSUPPORTED_VERSION, with the name of a node that has to be upgraded first.
pub(crate) fn check(context: &Context<'_>) -> Result<(), ApiError> {
    let Some(node) = node_without(context, READABLE_RECORDS.0, SECURITY) else {
        return Ok(());
    };

    let message = format!("The metadata cannot contain ACLs, users or quotas yet: {node} {REMEDY}");
    Err(ApiError::new(ErrorCode::UnsupportedVersion, message))
}

/// Checks that every node knows a setting. A broker of an earlier Kafka would ignore it, and such a controller would
/// refuse every later change of the same topic or group.
///
/// # Errors
/// INVALID_CONFIG, with the node or the feature that has to be upgraded first.
pub(crate) fn check_setting(
    context: &Context<'_>,
    scope: Scope,
    name: &str,
    value: &str,
) -> Result<(), ApiError> {
    check_own_setting(context.image, scope, name, value)
        .map_err(|error| ApiError::new(ErrorCode::InvalidConfig, error.to_string()))?;

    let (feature, level) = match name {
        _ if name.starts_with(DEAD_LETTER_SETTINGS) => (SHARE_VERSION, 2),
        _ if is_unknown_to_kafka_4_3(name) => (METADATA_VERSION, KAFKA_4_3_LEVEL + 1),
        _ => return Ok(()),
    };

    // No node runs without support for the level of its cluster.
    if context.image.feature_level(feature) >= Some(level) {
        return Ok(());
    }
    let Some(node) = node_without(context, feature, level) else {
        return Ok(());
    };

    Err(ApiError::new(
        ErrorCode::InvalidConfig,
        format!("{name} cannot be set yet: {node} {REMEDY}"),
    ))
}

/// Names a registered broker or voter that does not support a level. Nodes that are down count, too.
fn node_without(context: &Context<'_>, feature: &str, level: i16) -> Option<String> {
    let lacks_level = |features: &BTreeMap<String, FeatureRange>| {
        features.get(feature).is_none_or(|range| range.max < level)
    };

    let image = context.image;
    if let Some(broker) = image.brokers().find(|broker| lacks_level(&broker.features)) {
        return Some(format!("broker {}", broker.id));
    }

    let mut voters = context.voters.iter().filter_map(|id| image.controller(*id));
    let voter = voters.find(|voter| lacks_level(&voter.features))?;

    Some(format!("controller {}", voter.id))
}
