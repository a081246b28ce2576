//! Applies the answers of the source to the log of one partition.

use std::sync::Arc;

use bytes::Bytes;
use dohle_metadata::mirrors::MirrorTopic;
use dohle_model::{LeaderEpoch, Offset};
use dohle_protocol::messages::fetch_response::PartitionData;
use dohle_protocol::mirrors::MirrorFailureCause;
use dohle_replication::{
    LeaderState, MirrorError, MirrorPosition, MirrorWriter, Partition, Removal,
};
use dohle_seams::OffloadExt;
use tokio::time::Instant;

use super::{CopyError, Cursor, LanePartition};
use crate::copying::assigning::copied_topic;
use crate::copying::checks::OFFSET_MAX;
use crate::copying::response::{Expectation, MirrorLog, Response, Step, damaged_batch, decide};
use crate::copying::{LedPartition, Shared};

/// How far a leader may run ahead of the high watermark. More would drive slower followers out of the ISR.
const UNCOMMITTED_BYTES_MAX: usize = 64 << 20;

impl LanePartition {
    /// The offset for the next fetch. `None` while the followers are too far behind.
    pub(super) fn fetch_offset(&mut self) -> Result<Option<Offset>, CopyError> {
        let cursor = self.cursor.as_mut().ok_or(MirrorError::Outdated)?;
        let partition = &self.route.led.partition;
        if let Some(obstacle) = obstacle(partition) {
            return Err(CopyError::Transient(obstacle.to_owned()));
        }

        if partition.high_watermark() >= cursor.uncommitted.0 {
            cursor.uncommitted = (cursor.end, 0);
        }

        if cursor.uncommitted.1 >= UNCOMMITTED_BYTES_MAX {
            cursor.source_offsets = None;
            return Ok(None);
        }

        Ok(Some(cursor.expectation.fetch_offset(cursor.end)))
    }

    /// Applies the answer to a fetch that was sent at `sent_at`.
    pub(super) async fn apply_response(
        &mut self,
        shared: &Shared,
        answer: PartitionData,
        sent_at: Instant,
    ) -> Result<(), CopyError> {
        if answer.error_code != 0 {
            return Err(CopyError::Refused(answer.error_code));
        }

        let led = &self.route.led;
        let image = shared.image.load_full();
        let (Some(cursor), Some(topic)) =
            (&mut self.cursor, copied_topic(&image, led.partition.key()))
        else {
            return Err(MirrorError::Outdated.into());
        };

        let records = answer.records.unwrap_or_default();
        let source_end = Offset(answer.high_watermark.clamp(0, OFFSET_MAX));
        let response = Response {
            records: &records,
            source_end,
            source_epoch: self.source_epoch,
            size_bytes_max: self.fetch_size.bytes().unsigned_abs() as usize,
        };

        loop {
            let log = MirrorLog {
                end: cursor.end,
                is_empty: led.is_empty_at(cursor.end),
                may_compact: led.may_compact(),
                base_epoch: topic.base_epoch,
                expectation: cursor.expectation,
                errors: self.errors,
                misplaced: self.misplaced,
            };
            let gap_facts = led.gap_facts(shared, &image, topic, log.end);

            cursor.expectation = match decide(&log, response, gap_facts) {
                Step::Wait => return Ok(()),
                Step::Starve => {
                    cursor.source_offsets = Some(Offset(0)..source_end);
                    return Ok(());
                }
                Step::Confirm => Expectation::NextRecords,
                Step::FetchAgain(header) => Expectation::DoubtedBatch(header),
                Step::PassDeleted(start) => {
                    cursor.end = led.pass_gap(cursor.end, start).await?;
                    cursor.expectation = Expectation::NextRecords;
                    continue;
                }
                Step::Append {
                    bytes,
                    precedes_damage,
                    shows_compaction,
                } => {
                    if log.is_empty {
                        led.progress.lock().empty_at = Some(sent_at);
                    }
                    if shows_compaction {
                        led.progress.lock().has_seen_compaction = true;
                    }

                    let batches = records.slice(bytes);
                    cursor.end = led
                        .append(shared, log.end, batches.clone(), source_end)
                        .await?;
                    cursor.uncommitted.1 += batches.len();
                    self.fetch_size.on_records(sent_at);
                    led.name_gaps(log.end, &batches);

                    if precedes_damage {
                        return Err(CopyError::Transient(damaged_batch(cursor.end)));
                    }
                    Expectation::NextRecords
                }
                Step::Misplaced(header) => {
                    self.misplaced = Some(header);
                    return Err(CopyError::Transient(damaged_batch(cursor.end)));
                }
                Step::Retry(problem) => return Err(CopyError::Transient(problem)),
                Step::Skip { failure, epoch } => {
                    cursor.end = if failure.cause == MirrorFailureCause::OldFormat {
                        led.skip_or_fail(shared, cursor.end, failure).await?
                    } else {
                        led.pass_damage_or_fail(shared, cursor.end, epoch, failure)
                            .await?
                    };
                    Expectation::NextRecords
                }
                Step::Fail(failure) => return Err(CopyError::Failed(failure)),
            };
            break;
        }

        // This log deletes records by that start, so one that no log can have does not count.
        let source_start = Offset(answer.log_start_offset);
        let source_start = if source_start <= source_end {
            source_start
        } else {
            Offset(0)
        };
        cursor.source_offsets = Some(source_start..source_end);
        self.confirm(sent_at);

        Ok(())
    }

    /// Notes that the last answer for this partition still held for the fetch that was sent at `sent_at`.
    pub(super) fn confirm(&mut self, sent_at: Instant) {
        if let Some(Cursor {
            end,
            source_offsets: Some(source),
            uncommitted,
            ..
        }) = &self.cursor
        {
            self.route
                .led
                .progress
                .lock()
                .confirm(*end, source.end, sent_at);

            if *end >= source.end || uncommitted.1 > 0 {
                self.errors = 0;
            }
        }
    }
}

impl LedPartition {
    /// Adopts the source's log start offset in the background, once that is due or the disk needs the room.
    pub(super) fn follow_start(&self, shared: &Shared, start: Offset) {
        let Self {
            partition,
            leader_epoch,
            progress,
            ..
        } = self;

        let due = || {
            progress
                .lock()
                .due_start(start, *shared.offsets_read_at.lock(), Instant::now())
        };

        if start <= partition.reader().log_start_offset() {
            return;
        }
        let follows_start = copied_topic(&shared.image.load(), partition.key())
            .is_some_and(MirrorTopic::follows_log_start);
        if !follows_start {
            return;
        }

        let start = if partition.directory().is_almost_full() {
            Some(start)
        } else {
            due()
        };
        if let Some(start) = start {
            let changed = Arc::clone(partition);
            let epoch = *leader_epoch;
            partition
                .directory()
                .pools()
                .upkeep
                .spawn(Box::new(move || raise_start(&changed, epoch, start)));
        }
    }

    async fn append(
        &self,
        shared: &Shared,
        end: Offset,
        batches: Bytes,
        source_end: Offset,
    ) -> Result<Offset, MirrorError> {
        let at = MirrorPosition {
            leader_epoch: self.leader_epoch,
            end,
        };
        if let Some(appended) = self
            .partition
            .try_disk(|| MirrorWriter::new(&self.partition, at).append(&batches, source_end))
        {
            return appended;
        }

        let partition = Arc::clone(&self.partition);
        let workers = Arc::clone(&shared.environment.workers);
        let append = move || {
            workers.measure(|| MirrorWriter::new(&partition, at).append(&batches, source_end))
        };
        self.partition.directory().pools().appends.run(append).await
    }
}

/// Why the mirror of a partition should not fetch now, if it should not.
fn obstacle(partition: &Partition) -> Option<&'static str> {
    if partition.directory().is_almost_full() {
        return Some("The disk of the leader is almost full.");
    }

    let lacks_replicas =
        partition.with_leader(LeaderState::has_enough_insync_replicas) == Some(false);
    lacks_replicas.then_some("Too few replicas are in sync.")
}

/// Adopts the log start offset of the source as far as records are committed, unless `epoch` has ended. Blocks.
fn raise_start(partition: &Partition, epoch: LeaderEpoch, start: Offset) {
    // An error has taken the partition offline.
    let _ = partition.remove_records(|| {
        let is_current = partition.mirror_epoch() == Some(epoch);
        is_current.then(|| Removal::SourceStart {
            start: start.min(partition.high_watermark()),
        })
    });

    partition.wake_watchers();
}
