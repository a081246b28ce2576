//! Tiered storage (KIP-405). `docs/decisions/tiered-storage.md` has the layout of the bucket and the reasons.
//!
//! This crate copies the segments of a broker's partitions to a bucket, deletes the local copies, and serves reads
//! from the bucket. It also keeps the backups of compacted topics, of the metadata and of committed offsets.
//!
//! # Main types
//! - [`RemoteLogManager`] is the tiered storage of one broker. It gives each tiered or compacted replica a task
//!   (`task`) and a reader (`reader`).
//! - [`Store`] is the cluster's folder in the bucket, and [`RemotePartition`] the folder of one partition.
//! - [`Manifest`] lists the remote segments of a partition, and makes the decisions about them. [`SegmentIndex`] lists
//!   the chunks of one segment.
//! - [`Tail`] holds the newest records of a quiet partition. Many tails share one object (`tails`).
//! - [`backup::BackupWriter`] writes the backups of the metadata or of offsets.
//!
//! # The way of a segment
//! A new leader first claims the manifest with a conditional write, which fences earlier leaders. When a segment is
//! due, the leader uploads its chunks, then its index and its producer snapshot, and only then lists it in the
//! manifest. A replica deletes its local copy once local retention asks for that, and the replica has found the
//! objects in the bucket. When the segment expires, the leader unlists it, and deletes its objects after a grace
//! period.
//!
//! # The way of a read
//! The log asks the reader for an offset before its first local segment. The reader needs the manifest, the index of
//! the segment, and one chunk. If one of them is not cached, the reader starts its download (`downloads`) and returns
//! at once. The end of the download wakes the partition's watchers, and the fetch tries again.
//!
//! # What it may not do
//! - Only the module `removal` unlists segments and deletes objects. A deletion needs a [`BucketRemoval`].
//! - No backup gets a record with secrets of Kafka Connect (`connect`), unless the operator has named its topic.
//! - Local records go only through the gate of the crate `replication`.
//! - The writes of a broker go through [`Store::writable`], which checks that this cluster still owns the bucket. Only
//!   the renewal of the token and an operator's claim bypass it.
//! - It does not depend on `broker` or `controller`. It reaches the controller through [`TokenController`].

pub mod backup;
mod bucket_watch;
mod cache;
mod connect;
mod download_failure;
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
