//! Keeps records out of the metadata until every node can read them: a node of an earlier release would stop at them.

use std::collections::BTreeMap;

use dohle_metadata::features::{GROUP_VERSION, READABLE_RECORDS};
use dohle_metadata::{Accounts, FeatureRange, Image};
use dohle_protocol::ErrorCode;
use dohle_protocol::records::metadata::MetadataRecord;

use crate::decision::{ApiError, Context};

/// The level of ACLs, credentials, quotas and delegation tokens.
const SECURITY: i16 = 1;

/// Checks that every node can read records about access and accounts. Nodes that are down count, too. The first release has no
/// registration, so a voter without one counts as long as that release could replay the metadata.
///
/// # Errors
/// UNSUPPORTED_VERSION, with the name of a node that has to be upgraded first.
pub(crate) fn check(context: &Context<'_>) -> Result<(), ApiError> {
    let can_read = |features: &BTreeMap<String, FeatureRange>| {
        features.get(READABLE_RECORDS.0).is_some_and(|range| range.contains(SECURITY))
    };
    let image = context.image;
    let broker =
        image.brokers().find(|broker| !can_read(&broker.features)).map(|broker| format!("broker {}", broker.id));
    let lacks = |voter: &&i32| match image.controller(**voter) {
        Some(controller) => !can_read(&controller.features),
        None => suits_first_release(image),
    };
    let controller = || context.voters.iter().find(lacks).map(|voter| format!("controller {voter}"));
    match broker.or_else(controller) {
        None => Ok(()),
        Some(node) => Err(ApiError::new(
            ErrorCode::UnsupportedVersion,
            format!(
                "The metadata cannot contain ACLs, users or quotas yet: {node} runs an earlier release, or has not \
                 registered since it was upgraded. Upgrade it, or unregister it if it is gone."
            ),
        )),
    }
}

/// Logs that the first record about access or accounts ends the way back to the first release.
pub(crate) fn announce(context: &Context<'_>, records: &[MetadataRecord]) {
    if !records.is_empty() && suits_first_release(context.image) {
        tracing::info!(
            "the metadata gets its first ACL or account: nodes cannot return to an earlier release any more"
        );
    }
}

/// Whether a node of the first release could replay the metadata. It stops at `group.version`, with which new clusters begin.
fn suits_first_release(image: &Image) -> bool {
    image.feature_level(GROUP_VERSION).is_none() && image.acls().is_empty() && *image.accounts() == Accounts::default()
}

#[cfg(test)]
mod tests {
    use dohle_config::ServerConfig;
    use dohle_protocol::records::metadata::{FeatureLevelRecord, RegisterControllerRecord, UserScramCredentialRecord};
    use dohle_seams::simulated::SeededRandomness;

    use super::*;

    /// The refusal in a cluster whose only voter is controller 3.
    fn refusal(records: &[MetadataRecord]) -> Option<String> {
        let (image, config) = (Image::from_records(0, records).unwrap(), ServerConfig::zero_config(None).unwrap());
        let context = Context { image: &image, config: &config, randomness: &SeededRandomness::new(1), voters: &[3] };
        ApiError::parts(check(&context).err()).1
    }

    #[test]
    fn voter_without_a_registration_counts_only_while_it_could_run_the_first_release() {
        assert!(refusal(&[]).unwrap().contains("controller 3 runs an earlier release"));
        let groups = MetadataRecord::from(FeatureLevelRecord { name: GROUP_VERSION.to_owned(), feature_level: 1 });
        let user = UserScramCredentialRecord { name: "admin".to_owned(), mechanism: 1, ..Default::default() };
        assert_eq!(refusal(std::slice::from_ref(&groups)), None);
        assert_eq!(refusal(&[user.into()]), None);
        let without_the_feature = RegisterControllerRecord { controller_id: 3, ..Default::default() };
        assert!(refusal(&[groups, without_the_feature.into()]).is_some());
    }
}
