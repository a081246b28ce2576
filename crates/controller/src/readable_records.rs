//! Keeps records out of the metadata until every node can read them: a node of an earlier release would stop at them.

use std::collections::BTreeMap;

use dohle_config::property::Scope;
use dohle_config::{DEAD_LETTER_SETTINGS, is_unknown_to_kafka_4_3};
use dohle_metadata::features::{
    GROUP_VERSION, KAFKA_4_3_LEVEL, METADATA_VERSION, READABLE_RECORDS, SHARE_VERSION,
};
use dohle_metadata::{Accounts, FeatureRange, Image};
use dohle_protocol::ErrorCode;
use dohle_protocol::records::metadata::MetadataRecord;

use crate::decision::{ApiError, Context};
use crate::own_settings::check_own_setting;

/// The level of ACLs, credentials, quotas and delegation tokens.
const SECURITY: i16 = 1;

/// What a refusal says after the name of a node.
pub(crate) const REMEDY: &str = "runs an earlier release, or has not registered since it was upgraded. Upgrade it, or \
    unregister it if it is gone. A controller of Apache Kafka has to be adopted, and also finalized if its release \
    lacks this.";

/// Checks that every node can read records about access and accounts.
///
/// # Errors
/// UNSUPPORTED_VERSION, with the name of a node that has to be upgraded first.
pub(crate) fn check(context: &Context<'_>) -> Result<(), ApiError> {
    let Some(node) = earlier_node(context, READABLE_RECORDS.0, SECURITY) else {
        return Ok(());
    };

    let message = format!("The metadata cannot contain ACLs, users or quotas yet: {node} {REMEDY}");
    Err(ApiError::new(ErrorCode::UnsupportedVersion, message))
}

/// Checks that every node knows a setting. A broker of an earlier release would ignore it, and such a controller would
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
    let Some(node) = earlier_node(context, feature, level) else {
        return Ok(());
    };

    Err(ApiError::new(
        ErrorCode::InvalidConfig,
        format!("{name} cannot be set yet: {node} {REMEDY}"),
    ))
}

/// Names a broker or voter that does not support a level. Nodes that are down count, too. The first release has no
/// registration, so a voter without one counts as long as that release could replay the metadata.
fn earlier_node(context: &Context<'_>, feature: &str, level: i16) -> Option<String> {
    let lacks_level = |features: &BTreeMap<String, FeatureRange>| {
        features.get(feature).is_none_or(|range| range.max < level)
    };
    let image = context.image;
    let broker = image.brokers().find(|broker| lacks_level(&broker.features));

    let is_earlier = |voter: &&i32| match image.controller(**voter) {
        Some(controller) => lacks_level(&controller.features),
        None => suits_first_release(image),
    };
    let controller = || {
        context
            .voters
            .iter()
            .find(is_earlier)
            .map(|voter| format!("controller {voter}"))
    };

    broker
        .map(|broker| format!("broker {}", broker.id))
        .or_else(controller)
}

/// Logs that the first record about access or accounts ends the way back to the first release.
pub(crate) fn announce(context: &Context<'_>, records: &[MetadataRecord]) {
    if !records.is_empty() && suits_first_release(context.image) {
        tracing::info!(
            "the metadata gets its first ACL or account: nodes cannot return to an earlier release any more"
        );
    }
}

/// Whether a node of the first release could replay the metadata. It stops at `group.version`, with which new clusters
/// begin.
fn suits_first_release(image: &Image) -> bool {
    image.feature_level(GROUP_VERSION).is_none()
        && image.acls().is_empty()
        && *image.accounts() == Accounts::default()
}

#[cfg(test)]
mod tests {
    use dohle_config::ServerConfig;
    use dohle_protocol::records::metadata::{
        FeatureLevelRecord, RegisterControllerRecord, UserScramCredentialRecord,
    };
    use dohle_seams::simulated::SeededRandomness;

    use super::*;

    /// The refusal in a cluster whose only voter is controller 3.
    fn refusal(records: &[MetadataRecord]) -> Option<String> {
        let image = Image::from_records(0, records).unwrap();
        let config = ServerConfig::zero_config(None).unwrap();
        let context = Context {
            image: &image,
            config: &config,
            randomness: &SeededRandomness::new(1),
            voters: &[3],
        };

        ApiError::parts(check(&context).err()).1
    }

    #[test]
    fn voter_without_a_registration_counts_only_while_it_could_run_the_first_release() {
        assert!(
            refusal(&[])
                .unwrap()
                .contains("controller 3 runs an earlier release")
        );

        let groups = MetadataRecord::from(FeatureLevelRecord {
            name: GROUP_VERSION.to_owned(),
            feature_level: 1,
        });
        let user = UserScramCredentialRecord {
            name: "admin".to_owned(),
            mechanism: 1,
            ..Default::default()
        };
        assert_eq!(refusal(std::slice::from_ref(&groups)), None);
        assert_eq!(refusal(&[user.into()]), None);

        let without_the_feature = RegisterControllerRecord {
            controller_id: 3,
            ..Default::default()
        };
        assert!(refusal(&[groups, without_the_feature.into()]).is_some());
    }
}
