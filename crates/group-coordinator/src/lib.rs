//! The coordinator of classic groups, consumer groups, share groups and streams groups, and of committed offsets.
//!
//! [`GroupCoordinator`] takes the generated requests and returns complete responses, with errors in the form that the
//! request's version expects. It has a shard for each partition of `__consumer_offsets` that this broker leads. The
//! broker provides the settings ([`GroupCoordinatorConfig`]), a view of the topics ([`ClusterView`]), and the way to
//! the share coordinators ([`SharePersister`]).
//!
//! # The way of a request
//! 1. `service` makes the checks that do not depend on the group, and sends the request to the group's shard.
//! 2. If the node has a memory limit, `admission` refuses a request for which there is no room.
//! 3. `shard` passes the request on to `offsets`, or to the rules of one kind of group: `classic`, `consumer`, `share`
//!    or `streams`. `modern` has the epochs, sessions and target assignments that the last three have in common.
//! 4. The rules take the request together with the current time, and produce records, replies and timers.
//! 5. [`dohle_coordinator_runtime`] appends the records, and has the shard apply them. A reply that depends on the log
//!    is sent once they are committed.
//!
//! # What is in the log
//! Committed offsets change only once their records are in the log. The members and phases of a classic group live in
//! memory during a rebalance. The log holds a snapshot of each assigned generation, of each empty group, and of each
//! replacement of a static member. A coordinator that loads the log continues from the last snapshot: groups with
//! members are `Stable`, and members that were joining have to ask again.
//!
//! The members and assignments of a consumer group (KIP-848), a share group (KIP-932) or a streams group (KIP-1071) are
//! all in the log, so the next coordinator continues exactly there. The progress of a share group is stored by the
//! share coordinator.
//!
//! # What this crate may not do
//! It opens no socket and no file, and depends neither on the crate that stores logs nor on the other coordinators.
//! The rules of a shard never wait: whatever has to, such as a held heartbeat or a call of the persister, does so in
//! `service`. The broker's handlers authorize requests, and pass in the topics that a client may see as a
//! [`TopicFilter`].

mod admission;
mod classic;
mod cluster_view;
mod config;
mod consumer;
mod context;
mod error;
mod footprint;
mod group;
mod groups;
mod inputs;
mod modern;
mod offsets;
mod rebalances;
mod records;
mod service;
mod shard;
mod share;
mod stale_records;
mod streams;
mod summary;
#[cfg(test)]
mod tests;

pub use cluster_view::{
    ClusterView, FixedCluster, KnownTopic, MetadataChange, Mirroring, TopicFilter,
};
pub use config::{GroupCoordinatorConfig, GroupSettings, MigrationPolicy, StreamsSettings};
pub use consumer::assignors::Assignor;
pub use error::GroupError;
pub use offsets::backup::{OffsetsBackup, SavedOffset, SavedOffsets};
pub use rebalances::RebalanceHistory;
pub use service::{GroupCoordinator, RequestInfo};
pub use share::persister::{InitialPosition, SharePersister};
pub use stale_records::{RawRecord, StaleRecords};
pub use streams::heartbeat::StreamsHeartbeatReply;
pub use streams::topology::MISSING_INTERNAL_TOPICS;
pub use summary::{GroupSummary, UncommittedPartitions};
