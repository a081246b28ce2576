//! Adapts a store to the consensus library, and encodes entries, votes and positions in our own formats.
//!
//! The library's tasks share their thread with the heartbeats and the jobs of all log directories, so each of their
//! calls of the store is offloaded. The library awaits one change before it makes the next, which keeps them in order.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;

use bytes::Bytes;
use dohle_seams::{DiskProgress, Offload, OffloadExt, Operation};
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogState, OptionalSend, RaftLogReader};
use tokio::sync::oneshot;

use crate::consensus::codec;
use crate::consensus::types::{Entry, LogId, Payload, StoredMembership, Types, Vote};
use crate::error::JOIN_OR_RECOVER;
use crate::store::synced_end::{Position, SyncedEnd};
use crate::store::{Change, MetadataLogStore, StoredValue, SyncCallback};

/// The maximum number of bytes of entries that are read at a time to be sent.
const SENT_BYTES_MAX: usize = 1024 * 1024;

/// A store together with its codec.
#[derive(Clone, Debug)]
pub(crate) struct LogStore {
    store: Arc<dyn MetadataLogStore>,
    synced_end: Arc<SyncedEnd>,
    offload: Arc<dyn Offload>,
    reads: Arc<DiskProgress>,
    writes: Arc<DiskProgress>,
    syncs: Arc<DiskProgress>,
}

pub(crate) fn position(log_id: &LogId) -> Position {
    (log_id.leader_id.term, log_id.index)
}

impl LogStore {
    pub(crate) fn new(
        store: Arc<dyn MetadataLogStore>,
        synced_end: Arc<SyncedEnd>,
        offload: Arc<dyn Offload>,
    ) -> Self {
        Self {
            store,
            synced_end,
            offload,
            reads: Arc::default(),
            writes: Arc::default(),
            syncs: Arc::default(),
        }
    }

    /// Shows whether the disk still finishes each kind of operation. They are apart because the system's cache may
    /// serve reads and accept writes for a disk that hangs.
    pub(crate) fn progress(&self) -> Vec<(&'static str, Arc<DiskProgress>)> {
        let kinds = [
            ("write", &self.writes),
            ("write", &self.syncs),
            ("read", &self.reads),
        ];

        kinds
            .map(|(name, progress)| (name, Arc::clone(progress)))
            .into()
    }

    async fn offloaded<T: Send + 'static>(
        &self,
        progress: &Arc<DiskProgress>,
        call: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> T {
        let this = self.clone();
        let operation = Operation::begin(Arc::clone(progress));
        let work = move || {
            let _operation = operation;
            call(&this)
        };
        self.offload.run(work).await
    }

    async fn write(&self, change: Change) -> io::Result<()> {
        self.offloaded(&self.writes, |log| log.store.write(change))
            .await
    }

    async fn value(&self, value: StoredValue) -> io::Result<Option<Bytes>> {
        self.offloaded(&self.reads, move |log| log.store.value(value))
            .await
    }

    fn call_when_synced(&self, when_durable: SyncCallback) {
        let operation = Operation::begin(Arc::clone(&self.syncs));
        self.store.sync(Box::new(move |result| {
            drop(operation);
            when_durable(result);
        }));
    }

    /// The position of the last entry, or of the last removed one if the log is empty. Blocks.
    pub(crate) fn end(&self) -> io::Result<Option<LogId>> {
        match self.store.last_entry()? {
            Some(entry) => codec::decode_entry_log_id(&entry).map(Some),
            None => self.purged(),
        }
    }

    /// The position of the last entry that was removed because a snapshot includes it. Blocks.
    pub(crate) fn purged(&self) -> io::Result<Option<LogId>> {
        self.store
            .value(StoredValue::Purged)?
            .map(|bytes| codec::decode_log_id(&bytes))
            .transpose()
    }

    /// The last change of the members in the log. Blocks.
    pub(crate) fn last_membership(&self) -> io::Result<Option<StoredMembership>> {
        let mut next = 0;
        let mut last = None;
        loop {
            let entries = self.read(next..u64::MAX, SENT_BYTES_MAX)?;
            let Some(end) = entries.last().map(|entry| entry.log_id.index) else {
                return Ok(last);
            };

            next = end + 1;

            for entry in entries {
                if let Payload::Membership(membership) = entry.payload {
                    last = Some(StoredMembership::new(Some(entry.log_id), membership));
                }
            }
        }
    }

    /// Removes all entries, so that the log continues after `end`, the end of a snapshot. Blocks.
    pub(crate) fn restart_after(&self, end: LogId) -> io::Result<()> {
        let value = codec::encode_log_id(&end);
        let values = vec![
            (StoredValue::Purged, value.clone()),
            (StoredValue::Committed, value),
        ];

        self.store.write(Change {
            removed: Some(0..u64::MAX),
            values,
            ..Change::default()
        })
    }

    fn read(&self, indexes: Range<u64>, size_bytes_max: usize) -> io::Result<Vec<Entry>> {
        // The store notices some damage only now. An entry that cannot be decoded is more likely of a later release.
        let stored = self
            .store
            .entries(indexes, size_bytes_max)
            .map_err(|error| match error.kind() {
                io::ErrorKind::InvalidData => {
                    io::Error::new(error.kind(), format!("{error}. {JOIN_OR_RECOVER}"))
                }
                _ => error,
            })?;

        let entries: Vec<Entry> = stored
            .iter()
            .map(codec::decode_entry)
            .collect::<io::Result<_>>()?;
        let hole = entries
            .windows(2)
            .find(|pair| pair[0].log_id.index + 1 != pair[1].log_id.index);
        match hole {
            Some(pair) => Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!(
                    "the metadata log has a gap after entry {}",
                    pair[0].log_id.index
                ),
            )),
            None => Ok(entries),
        }
    }

    /// Makes everything written so far durable.
    pub(crate) async fn sync(&self) -> io::Result<()> {
        let (sender, receiver) = oneshot::channel();
        // The caller may have stopped waiting for the result.
        self.call_when_synced(Box::new(move |result| drop(sender.send(result))));
        receiver
            .await
            .map_err(|_| io::Error::new(io::ErrorKind::BrokenPipe, "the store is closed"))?
    }
}

fn indexes(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };

    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let indexes = indexes(&range);
        self.offloaded(&self.reads, |log| log.read(indexes, usize::MAX))
            .await
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        self.value(StoredValue::Vote)
            .await?
            .map(|bytes| codec::decode_vote(&bytes))
            .transpose()
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, io::Error> {
        self.offloaded(&self.reads, move |log| log.read(start..end, SENT_BYTES_MAX))
            .await
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, io::Error> {
        let state = |log: &Self| {
            Ok(LogState {
                last_purged_log_id: log.purged()?,
                last_log_id: log.end()?,
            })
        };

        self.offloaded(&self.reads, state).await
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let values = vec![(StoredValue::Vote, codec::encode_vote(vote))];
        self.write(Change {
            values,
            ..Change::default()
        })
        .await?;

        self.sync().await
    }

    // Not synced: this is only a lower bound, and later syncs include it.
    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        let Some(committed) = committed else {
            return Ok(());
        };

        let values = vec![(StoredValue::Committed, codec::encode_log_id(&committed))];
        self.write(Change {
            values,
            ..Change::default()
        })
        .await
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        self.value(StoredValue::Committed)
            .await?
            .map(|bytes| codec::decode_log_id(&bytes))
            .transpose()
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut last = None;
        let encode = |entry: Entry| {
            last = Some(position(&entry.log_id));
            (entry.log_id.index, codec::encode_entry(&entry))
        };
        let appended = entries.into_iter().map(encode).collect();
        self.write(Change {
            appended,
            ..Change::default()
        })
        .await?;

        let synced_end = Arc::clone(&self.synced_end);
        let generation = self.synced_end.generation();
        self.call_when_synced(Box::new(move |result| {
            if let (Ok(()), Some(last)) = (&result, last) {
                synced_end.advance(last, generation);
            }

            callback.io_completed(result);
        }));

        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        self.synced_end
            .truncate(last_log_id.as_ref().map(position))
            .await?;

        let start = last_log_id.map_or(0, |last| last.index + 1);
        self.write(Change {
            removed: Some(start..u64::MAX),
            ..Change::default()
        })
        .await
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        self.write(Change {
            removed: Some(0..log_id.index + 1),
            values: vec![(StoredValue::Purged, codec::encode_log_id(&log_id))],
            ..Change::default()
        })
        .await
    }
}
