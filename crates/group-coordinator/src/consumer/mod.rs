//! Consumer groups (KIP-848): the coordinator computes a target assignment, and each member moves towards it at its own pace.
//!
//! Three epochs describe a group. The *group epoch* grows when the members or their topics change. The *assignment epoch* is the
//! group epoch for which the target was computed. A *member epoch* is the assignment epoch that a member has reached.
//!
//! A [`group::ConsumerGroup`] consists of records only. Decisions write them to a [`draft::Draft`], so that each step sees the
//! result of the previous one, and an error leaves nothing behind. Deadlines and held heartbeats are in
//! [`sessions::GroupSessions`], which a new coordinator starts afresh.

pub(crate) mod assignors;
pub(crate) mod classic_members;
mod consumer_protocol;
pub(crate) mod describe;
mod draft;
pub(crate) mod group;
pub(crate) mod heartbeat;
mod heartbeat_timing;
pub(crate) mod manager;
mod metadata;
pub(crate) mod metadata_hash;
mod migration;
mod offsets;
pub(crate) mod partitions;
pub(crate) mod reconciliation;
pub(crate) mod records;
mod regular_expressions;
pub(crate) mod removal;
pub(crate) mod sessions;
