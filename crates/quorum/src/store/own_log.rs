//! Reads the metadata log of this broker while it is stopped.

use std::io;
use std::path::Path;
use std::sync::Arc;

use dohle_seams::Disk;

use crate::consensus::codec;
use crate::consensus::types::{LogId, StoredMembership};
use crate::error::QuorumError;
use crate::store::folder::STORE_FOLDER;
use crate::store::snapshot::{self, SnapshotContents};
use crate::store::{MetadataLogStore, StoredValue};

/// How many bytes of entries are read at a time.
const READ_BYTES: usize = 1024 * 1024;
const END_MISSING: &str = "the end of the metadata log is missing";

/// Opens the store in a folder.
pub(crate) type Opener<'a> = &'a dyn Fn(&Path) -> io::Result<Arc<dyn MetadataLogStore>>;

/// The metadata up to and including one entry.
#[derive(Clone, Debug)]
pub(crate) struct Prefix {
    pub(crate) last: LogId,
    pub(crate) contents: SnapshotContents,
}

/// What a stopped replica has.
#[derive(Debug)]
pub(crate) struct OwnLog {
    /// The whole log.
    pub(crate) end: Prefix,
    /// The part of the log that is known to be committed.
    pub(crate) committed: Option<Prefix>,
    /// The last term that the replica knows.
    pub(crate) term: u64,
}

impl OwnLog {
    /// Opens the store as a start does, but changes no metadata. Blocks.
    pub(crate) fn read(
        disk: &Arc<dyn Disk>,
        folder: &Path,
        open_store: Opener<'_>,
    ) -> Result<Self, QuorumError> {
        let missing = || {
            QuorumError::storage(folder)(io::Error::new(io::ErrorKind::InvalidData, END_MISSING))
        };
        Self::read_if_any(disk, folder, open_store)?.ok_or_else(missing)
    }

    /// Like [`read`](Self::read), but returns `None` for a replica that has never had an entry.
    pub(crate) fn read_if_any(
        disk: &Arc<dyn Disk>,
        folder: &Path,
        open_store: Opener<'_>,
    ) -> Result<Option<Self>, QuorumError> {
        let store_folder = folder.join(STORE_FOLDER);
        let store = open_store(&store_folder).map_err(QuorumError::storage(&store_folder))?;
        let read = Self::replay(disk, folder, &*store);
        store.close();
        read.map_err(QuorumError::storage(folder))
    }

    fn replay(
        disk: &Arc<dyn Disk>,
        folder: &Path,
        store: &dyn MetadataLogStore,
    ) -> io::Result<Option<Self>> {
        let position = |value| {
            store
                .value(value)?
                .map(|bytes| codec::decode_log_id(&bytes))
                .transpose()
        };

        let purged = position(StoredValue::Purged)?;
        let committed_end = position(StoredValue::Committed)?;
        let mut contents = SnapshotContents {
            image: Arc::default(),
            membership: StoredMembership::default(),
            last_decided_at_ms: 0,
        };
        let mut last = None;
        let mut committed = None;

        if let Some((meta, snapshot)) = snapshot::newest(disk, folder, purged.is_some())?
            && let Some(end) = meta.last_log_id
        {
            contents = snapshot.read(&end)?;
            last = Some(end);
            committed = Some(Prefix {
                last: end,
                contents: contents.clone(),
            });
        }

        let damaged = |reason: &str| io::Error::new(io::ErrorKind::InvalidData, reason.to_owned());
        'reading: loop {
            let next = last.map_or(0, |last: LogId| last.index + 1);
            let entries = store.entries(next..u64::MAX, READ_BYTES)?;
            if entries.is_empty() {
                break;
            }

            for (entry, index) in entries.iter().zip(next..) {
                let entry = codec::decode_entry(entry)?;
                if entry.log_id.index != index {
                    return Err(damaged("the metadata log has a gap"));
                }

                // The replica has received a snapshot, and ended before it removed its diverging entries.
                if Some(entry.log_id) < last {
                    break 'reading;
                }

                contents.apply(entry.log_id, entry.payload)?;
                last = Some(entry.log_id);

                if last == committed_end {
                    committed = Some(Prefix {
                        last: entry.log_id,
                        contents: contents.clone(),
                    });
                }
            }
        }

        if last.is_none() && purged.is_none() {
            return Ok(None);
        }

        let last = last.filter(|last| purged.is_none_or(|purged| purged.index <= last.index));
        let last = last.ok_or_else(|| damaged(END_MISSING))?;
        let vote = store
            .value(StoredValue::Vote)?
            .map(|bytes| codec::decode_vote(&bytes))
            .transpose()?;
        let term = vote
            .map_or(0, |vote| vote.leader_id.term)
            .max(last.leader_id.term);

        Ok(Some(Self {
            end: Prefix { last, contents },
            committed,
            term,
        }))
    }
}
