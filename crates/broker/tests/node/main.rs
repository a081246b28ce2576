//! Sends requests to a node in a simulated environment. Covers every version of every API, the meaning of responses,
//! power loss, startup and shutdown. All tests are in one binary because linking a complete node takes long.
#![expect(clippy::unwrap_used, reason = "errors fail the test")]

mod admin;
mod aged_coordinators;
mod authorization;
mod beside_kafka;
mod clients_and_traffic;
mod cluster_administration;
mod consumer_groups;
mod delegation_tokens;
mod dynamic_settings;
mod every_api;
mod forwarded_requests;
mod group_lag;
mod hostile_requests;
mod idle_partitions;
mod logins;
mod mirror_requests;
mod open_transactions;
mod partition_admin;
mod power_loss;
mod produce_and_fetch;
mod quotas;
mod refused_requests;
mod remote_storage_reports;
mod repeated_names;
mod requests;
mod share_group_acls;
mod share_groups;
mod share_state;
mod simulation;
mod start_and_stop;
mod streams_groups;
mod telemetry;
mod tiered_storage;
mod transactions;
