//! What the groups share whose assignment the coordinator computes: consumer groups (KIP-848), share groups (KIP-932)
//! and streams groups (KIP-1071). A type of group takes part by implementing [`group::ModernGroup`].
//!
//! Three epochs describe a group. The *group epoch* grows when the members or their topics change. The *assignment
//! epoch* is the group epoch for which the target assignment was computed. A *member epoch* is the assignment epoch
//! that a member has reached.
//!
//! A group consists of records only. Decisions write them to a [`draft::Draft`], so that each step sees the result of
//! the previous one, and an error leaves nothing behind. Deadlines and held heartbeats are not in the log: they belong
//! to the [`manager::ModernGroupManager`].

pub(crate) mod draft;
pub(crate) mod epochs;
pub(crate) mod group;
pub(crate) mod heartbeat_timing;
pub(crate) mod manager;
mod metadata_hash;
pub(crate) mod offsets;
pub(crate) mod partitions;
pub(crate) mod records;
pub(crate) mod sessions;
pub(crate) mod static_members;
pub(crate) mod subscriptions;
pub(crate) mod target_assignment;
mod topic_metadata;
