//! The topics in which coordinators store their state.

use dohle_config::ServerConfig;
use dohle_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};

/// The topic of the group coordinator.
pub(crate) const CONSUMER_OFFSETS: &str = "__consumer_offsets";
/// The topic of the transaction coordinator.
pub(crate) const TRANSACTION_STATE: &str = "__transaction_state";
/// The topic of the share coordinator.
pub(crate) const SHARE_GROUP_STATE: &str = "__share_group_state";

/// Returns how a coordinator's topic is created. `None` for any other topic.
pub(crate) fn creatable(name: &str, config: &ServerConfig) -> Option<CreatableTopic> {
    let (num_partitions, replication_factor, configs) = match name {
        CONSUMER_OFFSETS => (
            config.offsets_topic_num_partitions,
            config.offsets_topic_replication_factor,
            vec![
                ("cleanup.policy", "compact".to_owned()),
                ("compression.type", "producer".to_owned()),
                (
                    "segment.bytes",
                    config.offsets_topic_segment_bytes.to_string(),
                ),
            ],
        ),
        TRANSACTION_STATE => (
            config.transaction_state_log_num_partitions,
            config.transaction_state_log_replication_factor,
            vec![
                ("unclean.leader.election.enable", "false".to_owned()),
                ("compression.type", "uncompressed".to_owned()),
                ("cleanup.policy", "compact".to_owned()),
                (
                    "min.insync.replicas",
                    config.transaction_state_log_min_isr.to_string(),
                ),
                (
                    "segment.bytes",
                    config.transaction_state_log_segment_bytes.to_string(),
                ),
            ],
        ),
        SHARE_GROUP_STATE => (
            config.share_coordinator_state_topic_num_partitions,
            config.share_coordinator_state_topic_replication_factor,
            vec![
                // The coordinator deletes the records that it no longer needs.
                ("cleanup.policy", "delete".to_owned()),
                ("retention.ms", "-1".to_owned()),
                ("compression.type", "producer".to_owned()),
                (
                    "min.insync.replicas",
                    config.share_coordinator_state_topic_min_isr.to_string(),
                ),
                (
                    "segment.bytes",
                    config
                        .share_coordinator_state_topic_segment_bytes
                        .to_string(),
                ),
            ],
        ),
        _ => return None,
    };

    let configs = configs
        .into_iter()
        .map(|(name, value)| CreatableTopicConfig {
            name: name.to_owned(),
            value: Some(value),
        });

    Some(CreatableTopic {
        name: name.to_owned(),
        num_partitions,
        replication_factor,
        configs: configs.collect(),
        ..CreatableTopic::default()
    })
}
