//! The producers at the first local segment of a tiered log, if their snapshot is lost.
//!
//! Local batches do not show the transactions that began in remote records. So an index of aborted transactions that
//! is derived without this snapshot may lack them, and readers of remote records wait until the bucket has provided it.

use std::io;
use std::sync::atomic::Ordering;

use dohle_model::Offset;
use dohle_protocol::transactions::TransactionMarker;

use super::LogState;
use crate::damage::repair::derive_aborted;
use crate::gaps::batch_headers;
use crate::log_reader::LogReader;
use crate::partition_log::PartitionLog;
use crate::producers;

impl LogReader {
    /// Whether the log needs [`PartitionLog::restore_first_snapshot`].
    #[must_use]
    pub fn lacks_first_snapshot(&self) -> bool {
        self.remote.lacks_first_snapshot.load(Ordering::Acquire) && self.has_remote_records()
    }
}

impl LogState {
    /// Moves a valid state past the intact `batches` that lie between its offset and `end`.
    pub fn advance(&mut self, mut batches: &[u8], end: Offset) {
        let mut producers = self.producers().unwrap_or_default();
        for header in batch_headers(batches) {
            let (batch, rest) = batches.split_at(header.size_bytes());
            batches = rest;

            if (self.offset.0..end.0).contains(&header.last_offset()) {
                let marker = header
                    .is_control()
                    .then(|| TransactionMarker::decode(batch))
                    .flatten();
                producers::recovery::apply(&mut producers, &header, marker);
            }
        }

        self.offset = end;
        self.producer_snapshot = producers::snapshot::encode(&producers);
    }
}

impl PartitionLog {
    /// Notes whether the snapshot is lost. This has to precede whatever derives an index from it. Blocks.
    pub(crate) fn look_for_first_snapshot(&self) {
        let first = &self.reader.segments.load()[0];
        let is_lost = |read: io::Result<Vec<u8>>| match read {
            Ok(bytes) => producers::snapshot::decode(&bytes).is_none(),
            Err(error) => error.kind() == io::ErrorKind::NotFound,
        };
        if self.reader.has_remote_records() && is_lost(first.read_snapshot()) {
            self.reader
                .remote
                .lacks_first_snapshot
                .store(true, Ordering::Release);
        }
    }

    /// Writes the lost snapshot, and derives the aborted transactions and the producers again as far as they depend on
    /// it. Has no effect unless the first segment still begins at the offset of `state`. Blocks.
    ///
    /// # Errors
    /// The disk's error, after which the log must be reopened, or that `state` is not valid.
    pub fn restore_first_snapshot(&mut self, state: &LogState) -> io::Result<()> {
        let segments = self.reader.segments.load_full();
        let first = &segments[0];
        if first.base_offset() != state.offset {
            return Ok(());
        }

        let mut producers = state.producers().ok_or(io::ErrorKind::InvalidData)?;
        let snapshot = producers::snapshot::encode(&producers);

        if segments.len() == 1 {
            self.correct_producers(&segments, producers)?;
        } else {
            let damage = self.reader.known_damage();
            derive_aborted(first, &mut producers, &damage)?;

            // Otherwise, its repair corrects the later segments.
            if !damage.has_hole_in(&(first.base_offset()..first.next_offset())) {
                self.correct_producers(&segments[1..], producers)?;
            }

            // Last, so that the next start notices the loss again after a crash.
            self.folder
                .disk
                .replace_file(&self.folder.file(state.offset, "snapshot"), &snapshot)?;
        }

        self.note_synced_segments();
        self.reader
            .remote
            .lacks_first_snapshot
            .store(false, Ordering::Release);

        tracing::info!(
            topic_partition = %self.topic_partition,
            offset = state.offset.0,
            "restored a lost producer snapshot from the bucket"
        );

        Ok(())
    }
}
