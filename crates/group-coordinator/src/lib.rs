//! Consumer groups, share groups and committed offsets.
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
//! The members and assignments of a consumer group (KIP-848) or a share group (KIP-932) are all in the log, so the next coordinator
//! continues exactly there. The progress of a share group is stored elsewhere, and reached through a [`SharePersister`].
//!
//! Loading ignores the records of streams groups, with one warning per type. They stay in the log until another group takes their
//! id. The committed offsets of such groups are served.

mod classic;
mod cluster_view;
mod config;
mod consumer;
mod context;
mod error;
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
mod summary;
#[cfg(test)]
mod tests;
mod unserved;

pub use cluster_view::{ClusterView, FixedCluster, KnownTopic, MetadataChange, TopicFilter};
pub use config::{GroupCoordinatorConfig, GroupSettings, MigrationPolicy};
pub use consumer::assignors::Assignor;
pub use error::GroupError;
pub use rebalances::RebalanceHistory;
pub use service::{GroupCoordinator, RequestInfo};
pub use share::persister::SharePersister;
pub use stale_records::{RawRecord, StaleRecords};
pub use summary::GroupSummary;
