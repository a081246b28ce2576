//! Table-driven tests of decisions. The expected responses are those of a Kafka 4.3.1 controller.

mod access_changes;
mod alter_partition;
mod assign_replicas;
mod balancing;
mod cluster;
mod config_changes;
mod create_partitions;
mod create_topics;
mod credential_changes;
mod delegation_tokens;
mod delete_topics;
mod elect_leaders;
mod eligible_leaders;
mod heartbeat;
mod mirrors;
mod partition_budget;
mod partition_reassignments;
mod placement;
mod properties;
mod quota_changes;
mod recovery;
mod registration;
mod safe_stop;
mod tiering;
mod topic_rules;
mod update_features;
