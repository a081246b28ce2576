//! Consumer groups, share groups, streams groups and committed offsets.
//!
//! [`GroupCoordinator`] takes the generated requests and returns complete responses, with errors in the form that the
//! request's version expects. Behind it, each partition of `__consumer_offsets` has a shard whose rules are pure: they
//! take a request, timer or completion together with the current time, and produce records, replies and timers.
//!
//! Committed offsets change only once their records are in the log. The members and phases of a classic group live in
//! memory during a rebalance. The log holds a snapshot of each assigned generation, of each empty group, and of each
//! replacement of a static member. A coordinator that loads the log continues from the last snapshot: groups with
//! members are `Stable`, and members that were joining have to ask again.
//!
//! The members and assignments of a consumer group (KIP-848), a share group (KIP-932) or a streams group (KIP-1071) are
//! all in the log, so the next coordinator continues exactly there. The progress of a share group is stored elsewhere,
//! and reached through a [`SharePersister`].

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
pub use offsets::backup::{SavedOffset, SavedOffsets};
pub use rebalances::RebalanceHistory;
pub use service::{GroupCoordinator, RequestInfo};
pub use share::persister::SharePersister;
pub use stale_records::{RawRecord, StaleRecords};
pub use streams::heartbeat::StreamsHeartbeatReply;
pub use streams::topology::MISSING_INTERNAL_TOPICS;
pub use summary::{GroupSummary, UncommittedPartitions};
