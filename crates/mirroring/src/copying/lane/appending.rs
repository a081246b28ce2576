//! Applies the answers of the source to the log of one partition.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dohle_log::{batch_headers, has_gap, shows_compaction};
use dohle_metadata::mirrors::MirrorTopic;
use dohle_model::Offset;
use dohle_protocol::messages::fetch_response::PartitionData;
use dohle_protocol::record_batch::BatchHeader;
use dohle_replication::{MirrorError, MirrorPosition};
use dohle_seams::OffloadExt;
use tokio::time::Instant;

use super::{CopyError, Cursor, LanePartition};
use crate::copying::assigning::copied_topic;
use crate::copying::checks::{
    BatchObstacle, Failure, OFFSET_MAX, begins_with_corrupt_batch, gaps, inspect_batches,
    is_same_batch,
};
use crate::copying::{LedPartition, Shared};

/// How far a leader may run ahead of the high watermark. More would drive slower followers out of the ISR.
const UNCOMMITTED_BYTES_MAX: usize = 64 << 20;
/// A batch that arrives damaged this many times in a row is damaged at the source, and not on its way.
const DAMAGED_ATTEMPTS: u32 = 4;
/// The most gaps that a leader logs in its epoch. A topic that was once compacted may have millions.
const LOGGED_GAPS_MAX: usize = 10;

impl LanePartition {
    /// The offset for the next fetch. `None` while the followers are too far behind.
    pub(super) fn fetch_offset(&mut self) -> Result<Option<Offset>, CopyError> {
        let cursor = self.cursor.as_mut().ok_or(MirrorError::Outdated)?;
        let partition = &self.route.led.partition;
        if let Some(obstacle) = partition.mirror_obstacle() {
            return Err(CopyError::Transient(obstacle.to_owned()));
        }

        if partition.high_watermark() >= cursor.uncommitted.0 {
            cursor.uncommitted = (cursor.end, 0);
        }

        if cursor.uncommitted.1 >= UNCOMMITTED_BYTES_MAX {
            cursor.source_offsets = None;
            return Ok(None);
        }

        let doubted = cursor
            .doubted
            .and_then(|it| BatchHeader::decode(&it).ok())
            .map(|it| Offset(it.last_offset()));

        // An unconfirmed last batch is fetched again, so that it can be compared.
        let next = cursor.end.plus(-i64::from(cursor.unconfirmed.is_some()));
        Ok(Some(cursor.gap_end.or(doubted).unwrap_or(next)))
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

        let source_end = Offset(answer.high_watermark.clamp(0, OFFSET_MAX));
        let begins_response = cursor.unconfirmed.is_none();

        // A topic keeps an empty policy even if its source compacts again.
        let may_compact = || {
            led.partition.config().cleanup_policy.compact
                || !led.partition.config().cleanup_policy.delete
        };

        let fetched = answer.records.unwrap_or_default();
        let Some(mut records) = cursor.new_records(fetched, source_end, may_compact)? else {
            return Ok(());
        };

        if let Some(start) = cursor.gap_end {
            if records.is_empty() && source_end > start {
                // The source may need a smaller fetch.
                cursor.source_offsets = Some(Offset(0)..source_end);
                return Ok(());
            }

            // The start of the source may lie within a batch.
            let first = batch_headers(&records)
                .next()
                .map_or(start, |first| start.min(Offset(first.base_offset)));
            cursor.end = led.pass_gap(cursor.end, first).await?;
            cursor.gap_end = None;
        }

        if !records.is_empty() {
            self.fetch_size.on_records(sent_at);
        } else if cursor.doubted.is_some() {
            return Ok(());
        }

        let doubted = cursor.doubted.take();
        // Another batch has the offsets that the doubted one claims.
        let misplaced = doubted.filter(|header| !records.starts_with(header));
        if let Some(header) = misplaced {
            // Compaction may have changed it meanwhile, but not twice.
            if self.misplaced.replace(header) != misplaced {
                return Err(damaged_batch(cursor.end));
            }
            records = Bytes::copy_from_slice(&header);
        }

        // The log finds a wrong checksum first, so that no healthy batch is verified twice.
        let overlaps = batch_headers(&records)
            .next()
            .is_some_and(|first| first.base_offset < cursor.end.0);
        let is_corrupt = (self.errors > 0 || overlaps) && begins_with_corrupt_batch(&records);

        // No checksum covers the length or the leader epoch of a batch. A source never cuts its first batch short.
        let is_cut_short = begins_response
            && (1..self.fetch_size.bytes().unsigned_abs() as usize).contains(&records.len());
        let is_from_future =
            |it: BatchHeader| (0..it.partition_leader_epoch).contains(&self.source_epoch.0);
        let accepted = inspect_batches(&records, cursor.end, source_end, topic.base_epoch);
        let malformed = (0, Some(BatchObstacle::Malformed));
        let mut found = match (accepted.size_bytes, accepted.obstacle) {
            _ if is_corrupt || misplaced.is_some() => malformed,
            (0, None) if is_cut_short => malformed,
            (0, Some(BatchObstacle::LateEpoch))
                if BatchHeader::decode(&records).is_ok_and(is_from_future) =>
            {
                malformed
            }
            other => other,
        };
        let gap = led.unexplained_gap(shared, cursor.end, &records[..found.0]);

        // A response ends with its segment, so a gap before its last batch may be a wrong offset.
        match accepted.unconfirmed_position {
            _ if found == malformed => {}
            Some(0) if doubted.is_none() => {
                cursor.doubted = records.first_chunk().copied();
                found = (0, None);
            }
            Some(position @ 1..) => found = (position, None),
            Some(0) | None => {}
        }

        if let Some((position @ 1.., _)) = gap {
            found = (position, None);
        }

        match found {
            (0, None) => {}
            (0, Some(obstacle)) => {
                cursor.end = led
                    .handle_obstacle(
                        shared,
                        cursor.end,
                        obstacle,
                        &records,
                        source_end,
                        self.errors,
                    )
                    .await?;
            }
            (size_bytes, obstacle) => {
                let batches = records.slice(..size_bytes);
                let was_empty = led.partition.reader().log_start_offset() == cursor.end;

                if let Some((0, next)) = gap {
                    cursor.end = led
                        .handle_gap(
                            shared,
                            cursor.end,
                            Offset(next.base_offset),
                            &batches,
                            self.errors,
                        )
                        .await?;
                }

                if was_empty {
                    led.progress.lock().empty_at = Some(sent_at);
                } else if overlaps {
                    return Err(CopyError::Failed(Failure::replaced(cursor.end)));
                } else if has_gap(&batches, cursor.end)
                    && led.may_have_missed_deletes(shared, topic)
                {
                    return Err(CopyError::Failed(Failure::compacted(cursor.end)));
                }

                let end = led
                    .append(shared, cursor.end, batches.clone(), source_end)
                    .await?;
                led.log_gaps(std::mem::replace(&mut cursor.end, end), &batches);
                cursor.uncommitted.1 += size_bytes;

                // Kafka passes over a batch whose offset is too low, unless the fetch begins with the one before it.
                if obstacle == Some(BatchObstacle::Malformed) {
                    return Err(damaged_batch(cursor.end));
                }
            }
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

fn damaged_batch(end: Offset) -> CopyError {
    CopyError::Transient(format!(
        "The source returns a damaged batch for offset {end}."
    ))
}

impl Cursor {
    /// The fetched records without the last batch of the log. `None` as long as that batch is unconfirmed.
    fn new_records(
        &mut self,
        records: Bytes,
        source_end: Offset,
        is_compacted: impl Fn() -> bool,
    ) -> Result<Option<Bytes>, CopyError> {
        let Some(own) = self.unconfirmed else {
            return Ok(Some(records));
        };

        let known_bytes = match BatchHeader::decode_complete(&records) {
            Ok(Some(first)) if is_same_batch(&own, &first, is_compacted()) => {
                if first.base_offset == own.base_offset {
                    first.size_bytes()
                } else {
                    0
                }
            }
            // Kafka before 4.0 may compact the last batch away.
            Ok(None) if records.is_empty() && source_end == self.end && is_compacted() => 0,
            Ok(None) => return Ok(None),
            Ok(Some(_)) | Err(_) => return Err(CopyError::Failed(Failure::replaced(self.end))),
        };

        self.unconfirmed = None;
        Ok(Some(records.slice(known_bytes..)))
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
                .spawn(Box::new(move || changed.raise_mirrored_start(epoch, start)));
        }
    }

    /// Returns the new end if the obstacle with which `records` begin may be skipped. There were `errors` in a row.
    async fn handle_obstacle(
        &self,
        shared: &Shared,
        end: Offset,
        obstacle: BatchObstacle,
        records: &[u8],
        source_end: Offset,
        errors: u32,
    ) -> Result<Offset, CopyError> {
        match obstacle {
            BatchObstacle::OldFormat(messages_end) => {
                self.skip_or_fail(shared, end, Failure::old_format(end, messages_end))
                    .await
            }
            BatchObstacle::LateEpoch => Err(CopyError::Transient(
                "The leader epochs have yet to be raised above the source's.".to_owned(),
            )),
            BatchObstacle::Malformed if errors < DAMAGED_ATTEMPTS => Err(damaged_batch(end)),
            BatchObstacle::Malformed => {
                let failure = Failure::damaged(end, records, source_end);
                self.pass_damage_or_fail(shared, end, records, failure)
                    .await
            }
        }
    }

    /// Like [`Self::handle_obstacle`], for an unexplained gap before `batches`, which begin at `next`.
    async fn handle_gap(
        &self,
        shared: &Shared,
        end: Offset,
        next: Offset,
        batches: &[u8],
        errors: u32,
    ) -> Result<Offset, CopyError> {
        // The topic may be about to get another `cleanup.policy`.
        if errors < DAMAGED_ATTEMPTS {
            return Err(CopyError::Transient(format!(
                "The source returns no records for offset {end}."
            )));
        }

        let has_open_transaction = self.partition.reader().last_stable_offset(end) < end;
        let failure = Failure::gap(end, next, has_open_transaction);
        self.pass_damage_or_fail(shared, end, batches, failure)
            .await
    }

    /// Logs the gaps that compaction does not explain. A topic that was once compacted may also have gaps from damage.
    fn log_gaps(&self, end: Offset, batches: &[u8]) {
        if self.partition.config().cleanup_policy.compact || shows_compaction(batches) {
            return;
        }

        let mut progress = self.progress.lock();
        for gap in gaps(batches, end).take(LOGGED_GAPS_MAX - progress.logged_gaps) {
            progress.logged_gaps += 1;
            tracing::warn!(
                topic_partition = %self.partition.topic_partition(),
                first_offset = gap.start.0,
                last_offset = gap.end.0 - 1,
                "the source of a mirror returns no records for these offsets, and the mirror continues after them. Unless \
                 the topic was once compacted, the source has lost them or hides a damaged batch: check its replicas"
            );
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
            .try_disk(|| self.partition.append_mirrored(at, &batches, source_end))
        {
            return appended;
        }

        let partition = Arc::clone(&self.partition);
        let workers = Arc::clone(&shared.environment.workers);
        let append =
            move || workers.measure(|| partition.append_mirrored(at, &batches, source_end));
        self.partition.directory().pools().appends.run(append).await
    }

    /// Whether the source has had the time to remove a tombstone or a marker that this log needs.
    fn may_have_missed_deletes(&self, shared: &Shared, topic: &MirrorTopic) -> bool {
        let time =
            |milliseconds: i64| Duration::from_millis(u64::try_from(milliseconds).unwrap_or(0));
        let stored_age = || {
            let now_ms = shared.environment.clock.now_ms();
            time(now_ms.saturating_sub(topic.complete_at_ms))
        };

        let config = self.partition.config();
        let age = self.progress.lock().consistent_at().map(|at| at.elapsed());

        // The first copy also finds the gaps of a topic that is no longer compacted.
        (config.cleanup_policy.compact || topic.has_caught_up)
            && age.unwrap_or_else(stored_age) >= time(config.delete_retention_ms)
            && shared.source.load().config().delete_retention_check_enable
    }
}
