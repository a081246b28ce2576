//! The first records of a cluster.

use dohle_config::ServerConfig;
use dohle_metadata::config_resource_type::BROKER;
use dohle_metadata::features::{ELIGIBLE_LEADER_REPLICAS, METADATA_VERSION};
use dohle_metadata::{ConfigResource, Image};
use dohle_protocol::records::metadata::{
    ConfigRecord, FeatureLevelRecord, MetadataRecord, UserScramCredentialRecord,
};

use crate::decision::MIN_INSYNC_REPLICAS;

/// The records that a new leader writes before it makes any decisions: the feature levels and accounts of a new
/// cluster, if they have not been written yet. `file` is the configuration from the node's file.
pub(crate) fn activation_records(
    image: &Image,
    levels: &[(String, i16)],
    accounts: &[UserScramCredentialRecord],
    file: &ServerConfig,
) -> Vec<MetadataRecord> {
    if image.feature_level(METADATA_VERSION).is_some() {
        return Vec::new();
    }

    let enabled = levels.iter().filter(|(_, level)| *level > 0);
    let mut records: Vec<MetadataRecord> = enabled
        .map(|(name, level)| {
            FeatureLevelRecord {
                name: name.clone(),
                feature_level: *level,
            }
            .into()
        })
        .collect();

    let keeps_eligible_replicas = levels
        .iter()
        .any(|(name, level)| name == ELIGIBLE_LEADER_REPLICAS && *level > 0);
    if keeps_eligible_replicas {
        records.extend(common_min_isr(image, file));
    }

    records.extend(accounts.iter().cloned().map(MetadataRecord::from));
    records
}

/// The records that give all brokers the same default of `min.insync.replicas`, which eligible leader replicas require:
/// the value in the controller's file, unless there is a default already. Values of individual brokers are removed.
pub(crate) fn common_min_isr(image: &Image, file: &ServerConfig) -> Vec<MetadataRecord> {
    let record = |resource_name: String, value| ConfigRecord {
        resource_type: BROKER,
        resource_name,
        name: MIN_INSYNC_REPLICAS.to_owned(),
        value,
    };

    let has_default = image
        .broker_overrides(None)
        .contains_key(MIN_INSYNC_REPLICAS);
    let default = (!has_default).then(|| file.topic_defaults.min_insync_replicas.to_string());
    let default = default.map(|value| record(String::new(), Some(value)));

    let own = image.configured().filter_map(|resource| match resource {
        ConfigResource::Broker(Some(id))
            if image
                .broker_overrides(Some(*id))
                .contains_key(MIN_INSYNC_REPLICAS) =>
        {
            Some(record(id.to_string(), None))
        }
        _ => None,
    });

    default
        .into_iter()
        .chain(own)
        .map(MetadataRecord::from)
        .collect()
}
