//! Tiered storage (KIP-405). `docs/decisions/tiered-storage.md` has the layout of the bucket and the reasons.
//!
//! A broker with a bucket has one [`RemoteLogManager`]. It runs a task for each tiered replica, which uploads segments
//! and applies retention (`task`), and it downloads what readers ask for (`reader`). A [`Manifest`] lists the remote
//! segments of a partition, and makes the decisions about them. Quiet partitions share objects (`tails`), and compacted
//! ones use manifests and segments for their backups.

pub mod backup;
mod bucket_watch;
mod cache;
mod downloads;
pub mod encoding;
mod error;
mod manager;
mod manifest;
mod memory;
mod reader;
mod removal;
mod segment_index;
mod services;
mod status;
mod store;
mod tails;
mod task;
mod token;

pub use error::TieringError;
pub use manager::{RemoteLogManager, RemoteLogManagerOptions};
pub use manifest::rebuilding::{Ambiguity, RebuiltManifest, StoredSegment};
pub use manifest::{Manifest, RemoteSegment, SegmentId, UnlistedSegment};
pub use removal::BucketRemoval;
pub use segment_index::{ChunkEntry, SegmentIndex};
pub use status::{BucketStatus, PartitionStatus, RemoteCount, RemoteCounts, RemoteSummary};
pub use store::{OWNER_CHECK_INTERVAL, RemotePartition, Store};
pub use tails::Tail;
pub use token::TokenController;
