//! The controller's decisions as pure functions: image, sessions, time and request in, records and
//! response out. No async, no IO.
//!
//! The caller of the [`Controller`] is a single actor on the leader of the quorum. It decides requests one
//! after another, proposes all their records as one entry, and answers once that entry is committed. Entries
//! only contain the results of decisions, so replay needs neither clock nor randomness. Errors and their
//! messages are Kafka's, word for word.

mod access_changes;
mod alter_partition;
mod assign_replicas;
mod balancing;
mod bootstrap;
mod config_changes;
mod controller;
mod controller_registration;
mod create_partitions;
mod create_topics;
mod credential_changes;
mod decision;
mod delegation_tokens;
mod delete_topics;
mod elect_leaders;
mod footprint;
mod heartbeat;
mod leadership;
mod mirrors;
mod mutation_quota;
mod new_partition;
mod own_settings;
mod partition_budget;
mod partition_change;
mod partition_reassignments;
mod producer_ids;
mod quota_changes;
mod readable_records;
mod rebuild;
mod registration;
pub mod replica_placement;
mod restore_topic;
mod safe_stop;
mod sessions;
mod tiering;
mod unclean_election;
mod update_features;

#[cfg(test)]
mod tests;

pub use balancing::{BalanceStep, Balancer, LoadReports, room_bytes};
pub use controller::{Controller, ControllerSettings};
pub use decision::Requester;
pub use delegation_tokens::named_owner;
pub use elect_leaders::awaits_logs;
pub use mirrors::{MirrorConfigs, RETENTION_SETTINGS, severity_of_uncopied};
pub use own_settings::{
    BalanceSettings, OwnSettingError, check_own_setting, safe_shutdown_timeout, scope_of,
};
pub use partition_budget::{partition_budget_feature, partition_budget_use};
pub use rebuild::{RebuildError, RebuildOptions, rebuilt_image};
pub use safe_stop::{VoterContact, partitions_in_need};
pub use update_features::QuorumKind;
