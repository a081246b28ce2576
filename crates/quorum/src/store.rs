//! What a replica keeps on disk: its log and its snapshots. This file has the contract of the log's store: entries by
//! index, three values, and reliable information about when they are durable.

pub mod conformance;
pub(crate) mod file_store;
pub(crate) mod folder;
pub(crate) mod log_store;
pub(crate) mod metadata_copy;
pub(crate) mod own_log;
pub(crate) mod snapshot;
pub(crate) mod snapshot_space;
pub(crate) mod snapshot_store;
pub(crate) mod snapshot_trigger;
pub(crate) mod stalls;
pub(crate) mod synced_end;

use std::fmt::Debug;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::mpsc::channel;

use bytes::Bytes;

/// Called once, on any thread, when everything written before is durable, or when it never will be.
pub type SyncCallback = Box<dyn FnOnce(io::Result<()>) + Send>;

/// A value stored alongside the entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum StoredValue {
    /// The candidate that this replica has voted for, and the term.
    Vote,
    /// The position up to which the log is known to be committed. May lag behind.
    Committed,
    /// The position up to which the log has been removed.
    Purged,
}

impl StoredValue {
    /// All stored values.
    pub const ALL: [Self; 3] = [Self::Vote, Self::Committed, Self::Purged];

    /// The value's persistent name, which must never change.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Vote => "vote",
            Self::Committed => "committed",
            Self::Purged => "purged",
        }
    }
}

/// An atomic change. Its parts are applied in this order.
#[derive(Clone, Debug, Default)]
pub struct Change {
    /// The range of indexes whose entries are removed.
    pub removed: Option<Range<u64>>,
    /// The entries to append, with their indexes. The first one directly follows the last
    /// existing entry, if there is one.
    pub appended: Vec<(u64, Bytes)>,
    /// The values to set.
    pub values: Vec<(StoredValue, Bytes)>,
}

/// Stores the log, the vote and a few other values of one replica.
///
/// Changes are written one at a time. A change can be read as soon as `write` returns, and survives a machine crash
/// once a later `sync` has called back. Changes become durable in the order in which they were written, so a crash only
/// loses the most recent ones, never one from the middle. Errors are final: after an error, the store no longer
/// guarantees anything, and the replica must stop.
pub trait MetadataLogStore: Send + Sync + Debug + 'static {
    /// Returns the existing entries with indexes in `indexes`, in order. Stops before the total size exceeds
    /// `size_bytes_max`, but returns at least one entry if there is any.
    ///
    /// # Errors
    /// Returns the disk's error, or `InvalidData`.
    fn entries(&self, indexes: Range<u64>, size_bytes_max: usize) -> io::Result<Vec<Bytes>>;

    /// Returns the entry with the highest index.
    ///
    /// # Errors
    /// Same as [`Self::entries`].
    fn last_entry(&self) -> io::Result<Option<Bytes>>;

    /// Returns the last stored value.
    ///
    /// # Errors
    /// Same as [`Self::entries`].
    fn value(&self, value: StoredValue) -> io::Result<Option<Bytes>>;

    /// Writes a change.
    ///
    /// # Errors
    /// Returns the disk's error.
    fn write(&self, change: Change) -> io::Result<()>;

    /// Makes everything written so far durable, without waiting for it. Callbacks run in the order of the calls.
    fn sync(&self, when_durable: SyncCallback);

    /// Makes everything durable and closes the files. Subsequent writes fail. Blocks.
    fn close(&self);
}

/// Opens the store in a folder, which must exist. Blocks.
pub type OpenStore =
    Box<dyn FnOnce(&std::path::Path) -> io::Result<Arc<dyn MetadataLogStore>> + Send>;

/// Writes the first change of a new store durably, and closes the store. Blocks.
pub(crate) fn write_store(store: &dyn MetadataLogStore, change: Change) -> io::Result<()> {
    let (sender, durable) = channel();
    let written = store.write(change);

    // Closing the store calls back at the latest.
    store.sync(Box::new(move |result| drop(sender.send(result))));
    store.close();
    written.and(
        durable
            .recv()
            .unwrap_or_else(|_| Err(io::Error::other("the store was closed too early"))),
    )
}
