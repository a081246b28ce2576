//! Consumer groups (KIP-848): the coordinator computes a target assignment, and each member moves towards it at its own pace.
//!
//! Three epochs describe a group. The *group epoch* grows when the members or their topics change. The *assignment epoch* is the
//! group epoch for which the target was computed. A *member epoch* is the assignment epoch that a member has reached.
//!
//! A [`group::ConsumerGroup`] consists of records only. Decisions write them to a [`draft::Draft`], so that each step sees the
//! result of the previous one, and a refusal leaves nothing behind. Deadlines and held heartbeats are in
//! [`attendance::Attendance`], which a new coordinator starts afresh.

pub(crate) mod assignors;
pub(crate) mod attendance;
mod classic_members;
mod describe;
mod draft;
mod embedded;
pub(crate) mod group;
pub(crate) mod heartbeat;
mod metadata;
pub(crate) mod metadata_hash;
mod migration;
mod offsets;
mod pace;
pub(crate) mod partitions;
mod patterns;
pub(crate) mod reconciliation;
pub(crate) mod records;
pub(crate) mod refusal;
mod removal;
