//! Appending: batches that are waiting are written together, with one vectored write per segment.
//!
//! All decisions are made before the write and take effect after it. If the write fails, the log, its indexes and the
//! producer state are unchanged.

use std::io::{self, IoSlice};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use dohle_model::{LeaderEpoch, Offset, ProducerId};
use dohle_protocol::record_batch::BatchHeader;
use dohle_protocol::transactions::{TransactionCheck, TransactionMarker};
use dohle_protocol::validation::ValidatedBatch;
use dohle_seams::{DiskFile, Fault};

use crate::error::AppendError;
use crate::partition_log::{PartitionLog, segment_bytes};
use crate::producers::state::{ProducerEntry, ProducerStateError};
use crate::segment::transaction_index::AbortedTransaction;
use crate::segment::{BatchPosition, NextBatch, PendingBatches, RollReason, Segment};

/// The position of an appended batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogAppendInfo {
    /// The offset of the batch's first record.
    pub base_offset: Offset,
    /// The offset of the batch's last record.
    pub last_offset: Offset,
    /// The append time that the broker set in the records, or -1 if they keep the producer's timestamps.
    pub log_append_time_ms: i64,
    /// The first offset of the log.
    pub log_start_offset: Offset,
    /// Whether the log already contained the batch because the producer had sent it before.
    pub duplicate: bool,
}

type AppendResult = Result<LogAppendInfo, AppendError>;

/// A vectored write that is being assembled.
struct GatheredWrite {
    segment: Arc<Segment>,
    next_offset: Offset,
    gathered: PendingBatches,
    /// The index of each batch, and its header with the assigned offsets.
    pending: Vec<(usize, BatchHeader)>,
    /// Batches that are already in the log, or appear twice in this write.
    duplicates: Vec<usize>,
    /// The producer state before this write.
    undo: Vec<(ProducerId, Option<ProducerEntry>)>,
    /// The transactions that end in this write and were aborted.
    aborted: Vec<AbortedTransaction>,
    /// The error of a failed write. Nothing more is written after it.
    failure: Option<Arc<io::Error>>,
}

impl GatheredWrite {
    fn new(log: &PartitionLog) -> Self {
        Self {
            segment: log.active(),
            next_offset: log.reader.log_end_offset(),
            gathered: PendingBatches::default(),
            pending: Vec::new(),
            duplicates: Vec::new(),
            undo: Vec::new(),
            aborted: Vec::new(),
            failure: None,
        }
    }
}

impl PartitionLog {
    /// Appends all batches in order, with one vectored write per segment, and returns a result for each. A batch that
    /// does not match its producer's sequence is rejected individually. If the disk fails, all batches in that write
    /// and after it fail, and they change neither the log nor the producer state.
    pub fn append_as_leader(
        &mut self,
        batches: &[&ValidatedBatch],
        leader_epoch: LeaderEpoch,
        now_ms: i64,
    ) -> Vec<AppendResult> {
        let mut results: Vec<Option<AppendResult>> = vec![None; batches.len()];

        self.note_append(now_ms);

        let mut write = GatheredWrite::new(self);
        for (index, batch) in batches.iter().enumerate() {
            if let Some(error) = &write.failure {
                // This batch may be the successor of a batch that was not written.
                results[index] = Some(Err(AppendError::Storage(Arc::clone(error))));
                continue;
            }

            let marker = batch
                .header
                .is_control()
                .then(|| TransactionMarker::decode(&batch.bytes))
                .flatten();

            if let Some(known) = self.check_producer(batch, marker, now_ms) {
                if known.is_ok() {
                    write.duplicates.push(index);
                }
                results[index] = Some(known);
                continue;
            }

            if let Err(error) = self.make_room(
                &mut write,
                batches,
                &mut results,
                batch,
                leader_epoch,
                now_ms,
            ) {
                results[index] = Some(Err(AppendError::Storage(Arc::clone(&error))));
                write.failure = Some(error);
                continue;
            }

            let header = BatchHeader {
                base_offset: write.next_offset.0,
                ..batch.header
            };

            if header.has_producer_id() {
                let update = self.producers.update(&header, marker);
                write
                    .undo
                    .push((ProducerId(header.producer_id), update.before));
                write.aborted.extend(update.aborted);

                if header.is_transactional() {
                    self.verifications.end(&header);
                }

                if header.is_control() && update.before.is_none() {
                    self.limit_marked_producer(ProducerId(header.producer_id));
                }
            }

            write.next_offset = Offset(header.last_offset() + 1);
            write.gathered.size_bytes += batch.bytes.len();
            write.gathered.batch_count += 1;
            write
                .gathered
                .first_timestamp
                .get_or_insert(header.max_timestamp);
            write.pending.push((index, header));
        }

        self.finish_write(&mut write, batches, &mut results, leader_epoch);
        self.count_producers();

        results
            .into_iter()
            .map(|result| result.expect("every batch was written or rejected"))
            .collect()
    }

    /// Returns the result for a batch that must not be written, or `None` if it must be written.
    fn check_producer(
        &mut self,
        batch: &ValidatedBatch,
        marker: Option<TransactionMarker>,
        now_ms: i64,
    ) -> Option<AppendResult> {
        let header = &batch.header;
        if !header.has_producer_id() {
            return None;
        }

        let log_start_offset = self.reader.log_start_offset();
        let known_at = |base_offset, last_offset, log_append_time_ms| {
            Some(Ok(LogAppendInfo {
                base_offset,
                last_offset,
                log_append_time_ms,
                log_start_offset,
                duplicate: true,
            }))
        };

        if let Some(marker) = marker {
            let has_new_epoch = batch.transaction == TransactionCheck::HasNewEpoch;
            return match self.producers.check_marker(header, marker, has_new_epoch) {
                Ok(true) => None,
                Ok(false) => {
                    // The log has this marker already. Its offset is not remembered, but it is not after the end.
                    let last = self.reader.log_end_offset().plus(-1);
                    known_at(last, last, -1)
                }
                Err(error) => Some(Err(error.into())),
            };
        }

        if let Some(known) = self.producers.duplicate_of(header)
            && self.is_retry(batch, known.first_offset())
        {
            self.producers.note_retry(ProducerId(header.producer_id));
            // As in Kafka, the timestamp is returned regardless of who set it.
            return known_at(known.first_offset(), known.last_offset, known.timestamp);
        }

        let checked = self
            .admit_producer(header, now_ms)
            .and_then(|()| self.verifications.check(batch, &self.producers))
            .and_then(|()| {
                if self.may_have_lost_sequence(header) {
                    Ok(())
                } else {
                    self.producers.check(header)
                }
            });

        let error = checked.err()?;
        if matches!(error, ProducerStateError::OutOfOrder { .. }) {
            match self.search_duplicate(header) {
                Ok(Some(it)) if self.is_retry(batch, Offset(it.base_offset)) => {
                    self.producers.note_retry(ProducerId(header.producer_id));
                    return known_at(
                        Offset(it.base_offset),
                        Offset(it.last_offset()),
                        it.max_timestamp,
                    );
                }
                Ok(_) => {}
                Err(error) => return Some(Err(AppendError::Storage(Arc::new(error)))),
            }
        }

        Some(Err(error.into()))
    }

    /// Whether the producer of a batch is known to have written all sequences before it.
    #[must_use]
    pub fn has_predecessor_of(&self, header: &BatchHeader) -> bool {
        self.producers.has_predecessor_of(header)
    }

    /// If `batch` must go into a new segment, writes the pending batches and rolls the log.
    fn make_room(
        &mut self,
        write: &mut GatheredWrite,
        batches: &[&ValidatedBatch],
        results: &mut [Option<AppendResult>],
        batch: &ValidatedBatch,
        leader_epoch: LeaderEpoch,
        now_ms: i64,
    ) -> Result<(), Arc<io::Error>> {
        let limits = self.roll_limits(&write.segment);
        loop {
            let next = NextBatch {
                size_bytes: batch.bytes.len(),
                max_timestamp: batch.header.max_timestamp,
                last_offset: write
                    .next_offset
                    .plus(i64::from(batch.header.last_offset_delta)),
            };

            let segment = &write.segment;
            let Some(reason) = segment.must_roll_before(write.gathered, next, &limits, now_ms)
            else {
                return Ok(());
            };

            self.finish_write(write, batches, results, leader_epoch);
            if let Some(error) = &write.failure {
                return Err(Arc::clone(error));
            }

            *write = GatheredWrite::new(self);

            // If the index only may have been full, the next round decides again, now that nothing is pending.
            if reason != RollReason::IndexMayBeFull {
                self.roll(now_ms).map_err(Arc::new)?;
                *write = GatheredWrite::new(self);
                return Ok(());
            }
        }
    }

    /// Writes the pending batches, and shows them to readers. If the write fails, they get its error.
    fn finish_write(
        &mut self,
        write: &mut GatheredWrite,
        batches: &[&ValidatedBatch],
        results: &mut [Option<AppendResult>],
        leader_epoch: LeaderEpoch,
    ) {
        let Some((_, first)) = write.pending.first() else {
            return;
        };

        let start = write.segment.size_bytes();
        let latest_epoch = self.reader.latest_epoch();
        if latest_epoch.is_none_or(|latest| latest < leader_epoch) {
            self.assign_leader_epoch(leader_epoch, Offset(first.base_offset));
        }

        let written = write.segment.file_for_appends().and_then(|file| {
            let end = start + write.gathered.size_bytes as u64;
            write
                .segment
                .reserve_ahead(&*file, end, segment_bytes(&self.config));
            write_batches(&*file, start, &write.pending, batches, leader_epoch)
        });

        if let Err(error) = written {
            let error = Arc::new(error);
            self.undo_write(write, results, start, &error);
            write.failure = Some(error);
            return;
        }

        let log_start_offset = self.reader.log_start_offset();
        let mut end = start;
        let mut positions = Vec::with_capacity(write.pending.len());
        for (index, header) in write.pending.drain(..) {
            let position = BatchPosition::new(&header, end);
            end += position.size_bytes() as u64;
            self.has_unflushed_records = true;

            results[index] = Some(Ok(LogAppendInfo {
                base_offset: position.base_offset,
                last_offset: position.last_offset,
                log_append_time_ms: batches[index].log_append_time_ms,
                log_start_offset,
                duplicate: false,
            }));

            positions.push(position);
        }

        write
            .segment
            .append(&positions, self.index_interval_bytes());
        self.note_written(start..end);

        self.publish_transactions(&write.segment, &std::mem::take(&mut write.aborted));

        if let Err(error) = write.segment.write_index()
            && Fault::of(&error) != Fault::Shortage
        {
            // This only affects speed: the index file is completed later or rebuilt.
            tracing::warn!(topic_partition = %self.topic_partition, %error, "cannot write index entries");
        }

        // Readers see the batches only from here on.
        write.segment.publish_appended(end);
        self.reader
            .log_end_offset
            .store(write.next_offset.0, Ordering::Release);
    }

    /// Reverts all effects of a failed write.
    fn undo_write(
        &mut self,
        write: &mut GatheredWrite,
        results: &mut [Option<AppendResult>],
        start: u64,
        error: &Arc<io::Error>,
    ) {
        // A shortage is reported for the whole directory, not for every append.
        if Fault::of(error) != Fault::Shortage {
            tracing::error!(topic_partition = %self.topic_partition, %error, "cannot append to the log");
        }

        for (producer_id, before) in write.undo.drain(..).rev() {
            self.producers.set(producer_id, before);
        }

        let truncated = write
            .segment
            .file_for_appends()
            .and_then(|file| file.set_size(start));
        if let Err(error) = truncated
            && Fault::of(&error) != Fault::Shortage
        {
            // Data left beyond the end is overwritten by the next append, or truncated by recovery.
            tracing::warn!(topic_partition = %self.topic_partition, %error, "cannot truncate a failed append");
        }

        // Duplicates of batches in this write are not in the log either.
        let end = self.reader.log_end_offset();
        for index in write.duplicates.drain(..) {
            if matches!(&results[index], Some(Ok(appended)) if appended.base_offset >= end) {
                results[index] = Some(Err(AppendError::Storage(Arc::clone(error))));
            }
        }

        for (index, _) in write.pending.drain(..) {
            results[index] = Some(Err(AppendError::Storage(Arc::clone(error))));
        }
    }
}

/// Writes batches consecutively, each with the offset and epoch assigned by the leader.
fn write_batches(
    file: &dyn DiskFile,
    start: u64,
    pending: &[(usize, BatchHeader)],
    batches: &[&ValidatedBatch],
    leader_epoch: LeaderEpoch,
) -> io::Result<()> {
    if let [(index, header)] = pending {
        // The usual case.
        let prefix = header.patched_prefix(header.base_offset, leader_epoch.0);
        let rest = &batches[*index].bytes[BatchHeader::PREFIX_BYTES..];
        return file.write_vectored_at(&[IoSlice::new(&prefix), IoSlice::new(rest)], start);
    }

    let prefixes: Vec<[u8; BatchHeader::PREFIX_BYTES]> = pending
        .iter()
        .map(|(_, header)| header.patched_prefix(header.base_offset, leader_epoch.0))
        .collect();

    let mut parts = Vec::with_capacity(2 * prefixes.len());
    for (prefix, (index, _)) in prefixes.iter().zip(pending) {
        parts.push(IoSlice::new(prefix));
        parts.push(IoSlice::new(
            &batches[*index].bytes[BatchHeader::PREFIX_BYTES..],
        ));
    }

    file.write_vectored_at(&parts, start)
}
