//! The controller's decisions as pure functions: image, sessions, time and request in, records and response out.
//!
//! Every change of the cluster is decided here: topics, leaders, in-sync replicas, brokers, settings, ACLs, users,
//! quotas, feature levels and mirrors. The crate `quorum` runs the decisions and commits their records.
//!
//! # Main types
//! - [`Controller`] has a method for each request, and holds the decisions of one batch. [`Requester`] says on whose
//!   behalf a request is made.
//! - [`Balancer`] plans automatic balancing beside the controller's task, and hands it small [`BalanceStep`]s.
//! - [`rebuilt_image`] makes the metadata with which a quorum begins after a disaster.
//! - [`replica_placement`] places the replicas of new partitions.
//!
//! # The way of a request
//! The caller is a single actor on the leader of the quorum.
//! 1. The actor calls [`Controller::begin_batch`] with the committed image, and then one method for each waiting
//!    request, such as [`Controller::create_topics`].
//! 2. The method calls a function in the module of that request. The function reads the image from its `Context`, and
//!    returns a `Decision`: records and a response. Elections, fencing and reassignments all go through
//!    `PartitionChange`, so that they follow the same rules.
//! 3. The controller replays the records on its own image, so the next decision of the batch sees their effects.
//! 4. The actor proposes the result of [`Controller::take_records`] as one entry, and sends the responses once that
//!    entry is committed.
//!
//! # What this crate may not do
//! It has no async code and no IO. Time and randomness are passed in. Entries only contain the results of decisions, so
//! replay needs neither. State outside the image, such as the sessions of brokers, must be soft state that a new leader
//! can do without. Where Kafka refuses the same request, the error and its message are Kafka's, word for word.

mod access_changes;
mod alter_partition;
mod assign_replicas;
mod balancing;
mod bootstrap;
mod bucket_guards;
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
mod rule_enforcement;
mod safe_stop;
mod sessions;
mod tiering;
mod topic_gate;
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
pub use rule_enforcement::{RuleEnforcement, topic_rules_feature};
pub use safe_stop::{VoterContact, partitions_in_need};
pub use topic_gate::{protection_of_records, standing_violation};
pub use update_features::QuorumKind;
