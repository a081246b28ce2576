//! Keeps the secrets of Kafka Connect out of the backups.
//!
//! All batches pass [`ReplicaTask::screen`] on their way to the bucket, so the guarantee rests on nothing that a
//! restart or an election could lose. The look at the beginning of a log only makes the decision known earlier, and
//! finds a topic whose secrets are already uploaded.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use dohle_log::LogReader;

use super::ReplicaTask;
use crate::connect::has_connect_secrets;
use crate::error::TieringError;

/// How much of its log a leader reads at each election. Connect begins with a secret, and compaction keeps the latest.
const BEGINNING_BYTES: usize = 64 * 1024;

/// Whether the first records of a log have secrets. `None` if it has no records, or they cannot be read. Blocks.
fn begins_with_secrets(reader: &LogReader) -> Option<bool> {
    let end = reader.log_end_offset();
    let mut offset = reader.local_log_start_offset();
    let mut read_bytes = 0;
    while offset < end && read_bytes < BEGINNING_BYTES {
        let part = reader.segment_part(offset..end)?;
        let chunk = part.chunk(offset, BEGINNING_BYTES - read_bytes).ok()?;
        if has_connect_secrets(&chunk.bytes) {
            return Some(true);
        }

        read_bytes += chunk.bytes.len();
        offset = chunk.end_offset;
    }

    (read_bytes > 0).then_some(false)
}

impl ReplicaTask {
    /// Whether the operator has asked for the records of this very topic in the bucket.
    fn is_asked_for(&self) -> bool {
        let topic = &self.partition.topic_partition().topic;
        self.partition.config().remote_storage_enable || self.replica.services.names(topic)
    }

    fn note_secrets(&self) {
        if !self.replica.has_secrets.swap(true, Ordering::Relaxed) {
            tracing::info!(
                topic_partition = %self.partition.topic_partition(),
                "not backing up the configurations of Kafka Connect, because remote.log.backup.topics does not name \
                 their topic"
            );
        }

        self.replica.changed.notify_one();
    }

    /// Fails if these batches must not reach the bucket. The partition is left out from then on.
    pub(super) async fn screen(&self, batches: &Bytes) -> Result<(), TieringError> {
        if self.is_asked_for() {
            return Ok(());
        }

        // Decompressing them would hold up a worker.
        let batches = batches.clone();
        let find = move |_: &_| Ok(has_connect_secrets(&batches));
        if !self.on_disk(find).await? {
            return Ok(());
        }

        self.note_secrets();
        Err(TieringError::LeftOut)
    }

    /// Leaves the partition out if its log begins with secrets. Returns whether that is settled.
    pub(super) async fn screen_beginning(&self) -> bool {
        let reader = self.partition.reader();
        let is_empty = reader.local_log_start_offset() >= reader.log_end_offset();
        if is_empty || self.is_asked_for() {
            return false;
        }

        let found = self
            .on_disk(|partition| {
                let _reading = partition.directory().reading();
                Ok(begins_with_secrets(partition.reader()))
            })
            .await;
        if found == Ok(Some(true)) {
            self.note_secrets();
        }

        matches!(found, Ok(Some(_)))
    }
}
