//! Appends to the log of a follower. Batches keep the offsets and leader epochs that the leader assigned.

use std::io::{self, IoSlice};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use dohle_model::{LeaderEpoch, Offset};
use dohle_protocol::record_batch::BatchHeader;
use dohle_protocol::transactions::TransactionMarker;
use dohle_seams::Fault;

use crate::judge::{BatchDamage, Verdict, judge_batches};
use crate::leader_epochs::LeaderEpochs;
use crate::partition_log::{PartitionLog, segment_bytes};
use crate::producers::sequence_repair;
use crate::producers::state::ProducerStates;
use crate::remote::{NEWEST_FILE, START_FILE};
use crate::segment::{BatchPosition, NextBatch, PendingBatches, RELATIVE_MAX, RollReason, Segment};
use crate::set_aside::folders::SetAsideWriter;

/// Why batches from a leader could not be appended. The batches before the rejected one are in the log.
#[derive(Debug, thiserror::Error)]
pub enum FollowError {
    /// A batch is damaged.
    #[error("a batch at offset {0} is damaged")]
    Corrupt(Offset),
    /// A batch starts before the end of this log, which is not empty.
    #[error("the batch at {found} starts before the end of the log, {expected}")]
    UnexpectedOffset {
        /// The base offset of the batch.
        found: Offset,
        /// The end of this log.
        expected: Offset,
    },
    /// The disk failed.
    #[error("cannot write the log: {0}")]
    Storage(#[from] io::Error),
}

/// Batches to be written to one segment at once.
#[derive(Default)]
struct Region {
    /// The position of the batches in the fetched records.
    start: usize,
    end: usize,
    headers: Vec<BatchHeader>,
    first_timestamp: Option<i64>,
}

impl Region {
    fn gathered(&self) -> PendingBatches {
        PendingBatches {
            size_bytes: self.end - self.start,
            batch_count: self.headers.len(),
            first_timestamp: self.first_timestamp,
        }
    }
}

impl PartitionLog {
    /// Appends complete batches without changing them. Ignores an incomplete batch at the end, and everything from the
    /// first batch with an epoch after `followed`: a later leader wrote it, and this log must first be compared with
    /// that leader's (KAFKA-18723). Offsets may have gaps, which compaction leaves.
    ///
    /// # Errors
    /// See [`FollowError`].
    pub fn append_as_follower(
        &mut self,
        records: &Bytes,
        followed: LeaderEpoch,
        now_ms: i64,
    ) -> Result<(), FollowError> {
        let records = &*sequence_repair::repair_fetched(&self.topic_partition, records);
        self.verifications.forget();

        self.note_append(now_ms);

        let mut region = Region::default();
        let offsets = self.reader.log_end_offset()..Offset(i64::MAX);
        for batch in judge_batches(records, offsets) {
            let header = batch.header;
            if header.partition_leader_epoch > followed.0 {
                break;
            }

            let checked = match batch.verdict {
                Verdict::Intact | Verdict::AfterGap | Verdict::Unconfirmed => Ok(()),
                Verdict::Damaged(BatchDamage::LoweredOffset) => {
                    self.begin_before(&header, batch.expected_offset, now_ms)
                }
                Verdict::Damaged(BatchDamage::Checksum) => {
                    Err(FollowError::Corrupt(Offset(header.base_offset)))
                }
                Verdict::Damaged(_) => Err(FollowError::Corrupt(batch.expected_offset)),
            };

            if let Err(error) = checked {
                self.write_region(records, &mut region)?;
                return Err(error);
            }

            self.make_room_for(&header, records, &mut region, now_ms)?;

            region.end += header.size_bytes();
            region.first_timestamp.get_or_insert(header.max_timestamp);
            region.headers.push(header);
        }

        self.write_region(records, &mut region)?;
        Ok(())
    }

    /// Moves the start of an empty log back to its first batch, if the leader has deleted only a part of that batch.
    fn begin_before(
        &mut self,
        header: &BatchHeader,
        end: Offset,
        now_ms: i64,
    ) -> Result<(), FollowError> {
        let found = Offset(header.base_offset);
        let start = self.reader.log_start_offset();
        if start != self.reader.log_end_offset() || end != start || header.last_offset() < start.0 {
            return Err(FollowError::UnexpectedOffset {
                found,
                expected: end,
            });
        }

        self.restart_at(found, now_ms)?;
        Ok(())
    }

    /// Writes the gathered batches and rolls the segment, if the next batch must not go into the same segment.
    fn make_room_for(
        &mut self,
        header: &BatchHeader,
        records: &Bytes,
        region: &mut Region,
        now_ms: i64,
    ) -> io::Result<()> {
        let next = NextBatch {
            size_bytes: header.size_bytes(),
            max_timestamp: header.max_timestamp,
            last_offset: Offset(header.last_offset()),
        };

        loop {
            let active = self.active();
            let limits = self.roll_limits(&active);
            let Some(reason) = active.must_roll_before(region.gathered(), next, &limits, now_ms)
            else {
                return Ok(());
            };

            self.write_region(records, region)?;

            if reason == RollReason::IndexMayBeFull {
                continue;
            }

            // The new segment continues the old one without a gap, if its index can reach the batch from there.
            let end = self.reader.log_end_offset();
            if header.last_offset() - end.0 <= RELATIVE_MAX {
                // An empty segment takes the batch, even if `segment.index.bytes` has no room for a single entry.
                return self.roll(now_ms);
            }

            return self.roll_to(Offset(header.base_offset), now_ms);
        }
    }

    fn write_region(&mut self, records: &Bytes, region: &mut Region) -> io::Result<()> {
        let headers = std::mem::take(&mut region.headers);
        region.first_timestamp = None;

        let bytes = &records[std::mem::replace(&mut region.start, region.end)..region.end];
        let Some(last) = headers.last() else {
            return Ok(());
        };

        let end_offset = Offset(last.last_offset() + 1);

        for header in &headers {
            let epoch = LeaderEpoch(header.partition_leader_epoch);
            let is_new = |latest: Option<LeaderEpoch>| latest.is_none_or(|latest| latest < epoch);
            if epoch.0 >= 0 && is_new(self.reader.latest_epoch()) {
                self.assign_leader_epoch(epoch, Offset(header.base_offset));
            }
        }

        let segment = self.active();
        let start = segment.size_bytes();
        let written = segment.file_for_appends().and_then(|file| {
            segment.reserve_ahead(
                &*file,
                start + bytes.len() as u64,
                segment_bytes(&self.config),
            );
            file.write_vectored_at(&[IoSlice::new(bytes)], start)
        });

        if let Err(error) = written {
            // A shortage is reported for the whole directory, not for every append.
            if Fault::of(&error) != Fault::Shortage {
                tracing::error!(topic_partition = %self.topic_partition, %error, "could not append to the log");
            }

            // If this fails too, the next append overwrites the remains, or recovery truncates them.
            let _ = segment
                .file_for_appends()
                .and_then(|file| file.set_size(start));
            return Err(error);
        }

        self.note_written(start..start + bytes.len() as u64);

        let mut end = start;
        let mut positions = Vec::with_capacity(headers.len());
        let mut rest = bytes;
        let mut aborted = Vec::new();
        for header in &headers {
            let position = BatchPosition::new(header, end);
            end += position.size_bytes() as u64;
            self.has_unflushed_records = true;

            let (batch, after) = rest.split_at(position.size_bytes());
            rest = after;

            if header.has_producer_id() {
                let marker = header
                    .is_control()
                    .then(|| TransactionMarker::decode(batch))
                    .flatten();
                aborted.extend(self.producers.update(header, marker).aborted);
            } else if header.is_producer_reset() {
                *self.producers = ProducerStates::default();
            }

            positions.push(position);
        }

        self.count_producers();
        segment.append(&positions, self.index_interval_bytes());
        self.publish_transactions(&segment, &aborted);

        if let Err(error) = segment.write_index()
            && Fault::of(&error) != Fault::Shortage
        {
            // This affects only speed: the index file is completed or rebuilt later.
            tracing::warn!(topic_partition = %self.topic_partition, %error, "could not write index entries");
        }

        // Readers see the batches only from here on.
        segment.publish_appended(end);
        self.reader
            .log_end_offset
            .store(end_offset.0, Ordering::Release);

        Ok(())
    }

    /// Deletes all records and continues with an empty log at `offset`. For a follower whose log ends before the start
    /// of its leader's log. Blocks.
    ///
    /// # Errors
    /// The disk's error. The log must then be reopened.
    pub fn restart_at(&mut self, offset: Offset, now_ms: i64) -> io::Result<()> {
        self.remove_content()?;

        let fresh = self.create_segment(offset, now_ms)?;
        self.folder.sync()?;

        self.forget_content(offset);
        *self.producers = ProducerStates::default();
        self.count_producers();
        self.publish_transactions(&self.active(), &[]);

        let remote = &self.reader.remote;
        remote.has_start_file.store(false, Ordering::Release);
        remote.is_unconfirmed.store(true, Ordering::Release);

        // Readers that see the new bounds must not find the old segments.
        self.reader.segments.store(Arc::new(vec![Arc::new(fresh)]));
        self.reader
            .log_start_offset
            .store(offset.0, Ordering::Release);
        self.reader
            .log_end_offset
            .store(offset.0, Ordering::Release);

        Ok(())
    }

    /// Sets aside the files of the segments with records from `kept_from` on, through `writer`. Copies nothing. The log
    /// has to be restarted next. Blocks.
    ///
    /// # Errors
    /// The disk's error. The log must then be reopened.
    pub fn set_segments_aside(
        &mut self,
        kept_from: Offset,
        writer: &mut SetAsideWriter,
    ) -> io::Result<()> {
        self.forget_synced_segments()?;

        let segments = self.reader.segments.load_full();
        // Newest first, so that a crash in between leaves a shorter log, not one with a gap.
        let kept = segments
            .iter()
            .rev()
            .filter(|segment| segment.next_offset() > kept_from);
        writer.set_aside(&self.folder, None, kept)
    }

    /// Deletes the files of all records, epochs and producers.
    pub(crate) fn remove_content(&mut self) -> io::Result<()> {
        self.forget_synced_segments()?;

        let segments = Arc::clone(&self.reader.segments.load());
        // Newest first, so that a crash in between leaves a shorter log, not one with a gap.
        for segment in segments.iter().rev() {
            self.folder.remove_segment(segment.base_offset())?;
        }

        for snapshot in self.folder.offsets_of("snapshot")? {
            self.folder
                .remove_if_there(&self.folder.file(snapshot, "snapshot"))?;
        }

        self.reader.change_epochs(LeaderEpochs::clear)?;
        self.change_damage(|damage| damage.remove_holes(&(Offset(0)..Offset(i64::MAX))))?;

        if self.reader.was_tiered() {
            *self.reader.remote.newest.lock() = None;
            self.folder
                .remove_if_there(&self.folder.path.join(NEWEST_FILE))?;

            // A segment that outlived this file would become the start of the log.
            self.folder.sync()?;
            self.folder
                .remove_if_there(&self.folder.path.join(START_FILE))?;
        }

        Ok(())
    }

    fn create_segment(&self, offset: Offset, now_ms: i64) -> io::Result<Segment> {
        Segment::create(
            &self.folder,
            offset,
            self.index_bytes(),
            self.reserve_bytes(),
            now_ms,
        )
    }
}
