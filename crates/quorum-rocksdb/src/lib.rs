//! The metadata log in RocksDB: entries and values in two column families that share one write-ahead log.
//!
//! [`RocksDbStore`] implements the [`MetadataLogStore`](dohle_quorum::MetadataLogStore) of the crate `quorum`. Only
//! this crate uses RocksDB. It stores bytes, and knows nothing of their meaning.
//!
//! A change is written to the page cache of the write-ahead log and is visible immediately. One thread makes changes
//! durable, many with a single fsync, and only then calls back. Because everything shares one write-ahead log, a
//! durable change implies that all earlier changes are durable.

mod options;
mod store;
mod sync_thread;

pub use store::RocksDbStore;
