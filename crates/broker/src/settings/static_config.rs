//! The settings that keep their values for as long as a broker runs.

use std::sync::Arc;

use dohle_config::{Listener, MemoryBudget, Roles, ServerConfig};

/// The settings that handlers read without loading the effective configuration. Fields have the names of those in
/// [`ServerConfig`].
///
/// A property that can be changed at runtime must not get a field here, because its readers would miss the change.
#[derive(Debug)]
pub(crate) struct StaticConfig {
    pub(crate) roles: Roles,
    /// The listeners that were opened at the start.
    pub(crate) listeners: Vec<Listener>,
    pub(crate) broker_rack: Option<String>,
    pub(crate) selects_replicas_by_rack: bool,
    pub(crate) auto_create_topics_enable: bool,
    pub(crate) delete_topic_enable: bool,
    pub(crate) fetch_max_bytes: i32,
    pub(crate) max_request_partition_size_limit: i32,
    pub(crate) group_coordinator_rebalance_protocols: Vec<String>,
    /// The budgets for memory. `None` if the memory has no limit.
    pub(crate) memory_budget: Option<MemoryBudget>,
    as_started: Arc<ServerConfig>,
}

impl StaticConfig {
    pub(crate) fn new(config: Arc<ServerConfig>) -> Self {
        Self {
            roles: config.roles,
            listeners: config.listeners.clone(),
            broker_rack: config.broker_rack.clone(),
            selects_replicas_by_rack: config.selects_replicas_by_rack(),
            auto_create_topics_enable: config.auto_create_topics_enable,
            delete_topic_enable: config.delete_topic_enable,
            fetch_max_bytes: config.fetch_max_bytes,
            max_request_partition_size_limit: config.max_request_partition_size_limit,
            group_coordinator_rebalance_protocols: config
                .group_coordinator_rebalance_protocols
                .clone(),
            memory_budget: config.memory_budget(),
            as_started: config,
        }
    }

    /// The whole configuration of the start, for functions that controllers use, too. Its dynamic settings are out of
    /// date.
    pub(crate) fn as_started(&self) -> &Arc<ServerConfig> {
        &self.as_started
    }
}
