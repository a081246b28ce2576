//! Decides whether the log of a mirror agrees with that of its source, and which fetched batches may follow it. Nothing
//! here has an effect.

#[cfg(test)]
pub(super) mod tests;

use dohle_log::{BatchDamage, JudgedBatch, Verdict, judge_batches, judge_headers};
use dohle_model::{LeaderEpoch, Offset};
use dohle_protocol::mirrors::MirrorFailureCause;
use dohle_protocol::record_batch::{BatchError, BatchHeader, crc_is_right};
use dohle_protocol::stored_batch::old_message_size;

/// No real log gets this far, and sums of offsets below it cannot overflow.
pub(super) const OFFSET_MAX: i64 = i64::MAX / 2;
const EPOCHS_AT_ONCE: u32 = 256;
const LAST_OFFSET_DELTA_AT: usize = 23;

/// Why a partition fails.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Failure {
    pub(super) cause: MirrorFailureCause,
    pub(super) recovery_offset: Offset,
    pub(super) message: String,
}

impl Failure {
    pub(super) fn replaced(end: Offset) -> Self {
        let message = format!(
            "The source no longer has the same records before offset {end}, and uses their leader epoch again. It may \
             have come back from a backup, or created the topic again."
        );

        Self {
            cause: MirrorFailureCause::Replaced,
            recovery_offset: end,
            message,
        }
    }

    pub(super) fn overtaken(end: Offset, start: Offset) -> Self {
        let message = format!(
            "The source has deleted the offsets {end} to {} before they were copied.",
            start.0 - 1
        );

        Self {
            cause: MirrorFailureCause::Overtaken,
            recovery_offset: start,
            message,
        }
    }

    pub(super) fn compacted(end: Offset) -> Self {
        let message = format!(
            "The source has compacted records after offset {end} while the mirror was behind for longer than \
             delete.retention.ms. Tombstones or transaction markers may be missing."
        );

        Self {
            cause: MirrorFailureCause::Compacted,
            recovery_offset: Offset(0),
            message,
        }
    }

    /// The failure for the damaged batch that begins `bytes`. Its header is only a hint, so the next one counts first.
    pub(super) fn damaged(end: Offset, bytes: &[u8], source_end: Offset) -> Self {
        let header = BatchHeader::decode(bytes).ok();
        if header.is_some_and(|header| header.is_control()) {
            return Self::unreadable(end, "has a damaged transaction marker");
        }

        let next =
            header.and_then(|header| BatchHeader::decode(bytes.get(header.size_bytes()..)?).ok());
        let next = next
            .map(|next| Offset(next.base_offset))
            .filter(|next| *next > end && *next <= source_end);

        // Either count may be the damage, so the higher one applies only once the source returns the batch again.
        let count = header.map_or(1, |header| {
            match i64::from(header.last_offset_delta.max(0)) + 1 {
                _ if header.base_offset == end.0 && has_only_wrong_delta(&header, bytes) => {
                    header.record_count.into()
                }
                span if (0..end.0).contains(&header.base_offset) => {
                    header.base_offset + span - end.0
                }
                span => span.min(header.record_count.into()),
            }
        });

        let count = count.max(1);
        let recovery_offset = next.unwrap_or(end.plus(count).min(source_end.max(end.plus(1))));
        let message = format!(
            "The source has a damaged batch at the offsets {end} to {}.",
            recovery_offset.0 - 1
        );

        Self {
            cause: MirrorFailureCause::Damaged,
            recovery_offset,
            message,
        }
    }

    /// The source continues at `next`, and nothing shows that compaction has removed the offsets before it.
    pub(super) fn gap(end: Offset, next: Offset, has_open_transaction: bool) -> Self {
        // The gap may have had the marker that aborts it.
        let (recovery_offset, consequence) = if has_open_transaction {
            (
                end,
                " A recovery cannot skip them, because a transaction is open there.",
            )
        } else {
            (next, "")
        };

        let message = format!(
            "The source returns no records for the offsets {end} to {}, so it may hide a damaged batch, or have lost a \
             segment.{consequence} If it has compacted the topic, name that in mirror.delete.retention.check.exclude \
             until it has caught up, and resume it.",
            next.0 - 1
        );

        Self {
            cause: MirrorFailureCause::Damaged,
            recovery_offset,
            message,
        }
    }

    /// A failure that no recovery can pass, because it is unknown what it would skip.
    pub(super) fn unreadable(end: Offset, predicate: &str) -> Self {
        let message =
            format!("The source {predicate} at offset {end}, which a recovery cannot skip.");
        Self {
            cause: MirrorFailureCause::Damaged,
            recovery_offset: end,
            message,
        }
    }

    /// The failure for a gap that is too narrow. Each open transaction needs an offset of it for its abort marker.
    pub(super) fn narrow_gap(end: Offset) -> Self {
        let message = format!(
            "The gap at offset {end} has too few offsets to abort the open transactions. Once the source has deleted \
             more records, resume the mirror, and recover again."
        );

        Self {
            cause: MirrorFailureCause::Damaged,
            recovery_offset: end,
            message,
        }
    }

    pub(super) fn old_format(end: Offset, messages_end: Offset) -> Self {
        let message = format!(
            "The source has messages in format 0 or 1 from offset {end} on, which Dohle cannot store."
        );
        Self {
            cause: MirrorFailureCause::OldFormat,
            recovery_offset: messages_end,
            message,
        }
    }
}

/// Whether the checksum of the batch with which `bytes` begin is right once it has one offset for each record.
fn has_only_wrong_delta(header: &BatchHeader, bytes: &[u8]) -> bool {
    let delta = header.record_count.saturating_sub(1);
    if delta == header.last_offset_delta {
        return false;
    }
    let Some(batch) = bytes.get(..header.size_bytes()) else {
        return false;
    };

    let mut batch = batch.to_vec();
    batch[LAST_OFFSET_DELTA_AT..][..4].copy_from_slice(&delta.to_be_bytes());
    crc_is_right(&batch)
}

/// The end of a mirror's log.
#[derive(Clone, Copy, Debug)]
pub(super) struct LogEnd {
    pub(super) offset: Offset,
    /// The leader epoch of the last record, even if that is deleted.
    pub(super) epoch: Option<LeaderEpoch>,
    pub(super) batch: Option<BatchHeader>,
    /// The log cannot be truncated below this offset, see `Partition::truncation_limit`.
    pub(super) truncation_limit: Offset,
    /// The log start offset, if the mirror keeps records for longer than its source.
    pub(super) own_start: Option<Offset>,
}

/// What the leader at the source reports about its log.
#[derive(Clone, Copy, Debug)]
pub(super) struct SourceLog {
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) start: Offset,
    /// The source's last epoch up to the mirror's last one, with its end. A log in an old format has no epochs.
    pub(super) epoch_end: Option<(LeaderEpoch, Offset)>,
}

/// Compares the leader epochs (KIP-101). `own_end_of` returns where an epoch ends in the mirror.
pub(super) fn compare_epochs(
    own: LogEnd,
    source: SourceLog,
    own_end_of: impl FnOnce(LeaderEpoch) -> Option<Offset>,
) -> Result<(), Failure> {
    let shared = source.epoch_end.map_or(own.offset, |(epoch, end)| {
        own_end_of(epoch).map_or(end, |own| own.min(end))
    });
    let has_lost = shared < own.offset;
    if own.epoch > Some(source.leader_epoch) || (has_lost && own.epoch == Some(source.leader_epoch))
    {
        return Err(Failure::replaced(own.offset));
    }

    if !has_lost {
        return Ok(());
    }

    // The source forgets epochs with their records, so the logs may also differ before its start.
    let (cause, recovery_offset, consequence) = if shared > source.start
        && shared >= own.truncation_limit
    {
        (MirrorFailureCause::Diverged, shared, "")
    } else if own.own_start.is_some_and(|start| start < source.start) {
        let why = " They cannot be truncated alone, and a new copy would lack the records that only this cluster keeps.";
        (MirrorFailureCause::Replaced, own.offset, why)
    } else {
        (
            MirrorFailureCause::Diverged,
            Offset(0),
            " A recovery has to copy the whole partition again.",
        )
    };

    let last = own.offset.0 - 1;
    let message = format!(
        "The source does not have the records at the offsets {shared} to {last}.{consequence}"
    );

    Err(Failure {
        cause,
        recovery_offset,
        message,
    })
}

/// Whether the batch that the source returns for the last offset of `own` is that batch, or is what compaction on
/// either side has left.
pub(super) fn is_same_batch(own: &BatchHeader, fetched: &BatchHeader, is_compacted: bool) -> bool {
    if fetched.base_offset > own.last_offset() {
        return is_compacted;
    }

    let origin = |it: &BatchHeader| {
        (
            it.base_offset,
            it.last_offset_delta,
            it.partition_leader_epoch,
            it.producer_id,
            it.base_sequence,
        )
    };

    let is_rewritten = |it: &BatchHeader| {
        it.record_count <= it.last_offset_delta || it.delete_horizon_ms().is_some()
    };
    origin(own) == origin(fetched)
        && (own.crc == fetched.crc || is_rewritten(own) || is_rewritten(fetched))
}

/// Whether `records` begin with a whole batch whose checksum is wrong.
pub(super) fn begins_with_corrupt_batch(records: &[u8]) -> bool {
    judge_batches(records, Offset(0)..Offset(i64::MAX))
        .next()
        .is_some_and(|first| first.verdict == Verdict::Damaged(BatchDamage::Checksum))
}

/// Why the next fetched bytes cannot be appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchObstacle {
    /// The bytes are messages in format 0 or 1, which end at this offset or later.
    OldFormat(Offset),
    /// The leader epoch of the batch is not below the base epoch of the topic, or the source has not reached it.
    LateEpoch,
    /// The header is impossible, or its offsets are out of order.
    Malformed,
}

/// The batches at the start of a response that may follow the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AcceptableBatches {
    /// The size of the batches in bytes.
    pub size_bytes: usize,
    /// The position of the last of them, if it begins after a gap and nothing confirms its offset.
    pub unconfirmed_position: Option<usize>,
    /// What is wrong with the bytes after them.
    pub obstacle: Option<BatchObstacle>,
}

/// Finds the whole batches at the start of `records` that may follow a log that ends at `end`. The first batch may
/// begin before `end`, and their leader epochs are below `late_epoch`. The log verifies the checksums.
#[must_use]
pub fn inspect_batches(
    records: &[u8],
    mut end: Offset,
    source_end: Offset,
    late_epoch: LeaderEpoch,
) -> AcceptableBatches {
    let mut accepted = AcceptableBatches::default();
    let mut first = None;
    for batch in judge_headers(records, end..source_end) {
        accepted.obstacle = obstacle_of(&batch, source_end, late_epoch);
        if accepted.obstacle.is_some() {
            return accepted;
        }

        // Each new epoch and each distant offset costs a file, so one append takes only a few of them.
        let header = batch.header;
        let first = first.get_or_insert(header);
        let epoch_count = header
            .partition_leader_epoch
            .abs_diff(first.partition_leader_epoch);
        if header.last_offset() - first.last_offset() > i64::from(i32::MAX)
            || epoch_count > EPOCHS_AT_ONCE
        {
            return accepted;
        }

        accepted.size_bytes = batch.bytes().end;
        accepted.unconfirmed_position =
            (batch.verdict == Verdict::Unconfirmed).then_some(batch.position);
        end = Offset(header.last_offset() + 1);
    }

    let rest = &records[accepted.size_bytes..];
    accepted.obstacle = match BatchHeader::decode_complete(rest) {
        Ok(_) => None,
        Err(BatchError::Magic(0 | 1)) => {
            let next = old_messages_end(rest).filter(|next| *next > end);
            Some(next.map_or(BatchObstacle::Malformed, BatchObstacle::OldFormat))
        }
        Err(_) => Some(BatchObstacle::Malformed),
    };

    accepted
}

/// What keeps a mirror from storing a batch of a source whose records end at `source_end`.
fn obstacle_of(
    batch: &JudgedBatch,
    source_end: Offset,
    late_epoch: LeaderEpoch,
) -> Option<BatchObstacle> {
    let header = &batch.header;
    let is_in_place = match batch.verdict {
        Verdict::Intact | Verdict::AfterGap => true,
        // An offset that is too high would make the log skip all records up to it.
        Verdict::Unconfirmed => header.last_offset() < source_end.0,
        Verdict::Damaged(BatchDamage::LoweredOffset) => {
            batch.position == 0 && header.last_offset() >= batch.expected_offset.0
        }
        Verdict::Damaged(_) => false,
    };

    // A source need not be Apache Kafka, so a right checksum does not prove that these numbers make sense.
    let is_possible = header.base_offset < OFFSET_MAX
        && header.last_offset_delta < i32::MAX
        && (0..=header.last_offset_delta + 1).contains(&header.record_count);

    if !is_in_place || !is_possible {
        Some(BatchObstacle::Malformed)
    } else if header.partition_leader_epoch >= late_epoch.0 {
        Some(BatchObstacle::LateEpoch)
    } else {
        None
    }
}

/// The offset after the old messages at the start of `bytes`. A compressed one has the offset of its last record.
fn old_messages_end(mut bytes: &[u8]) -> Option<Offset> {
    let mut last = None;
    while let Some(size_bytes) = old_message_size(bytes) {
        last = bytes.first_chunk().copied().map(i64::from_be_bytes);
        bytes = bytes.get(size_bytes..).unwrap_or_default();
    }

    last.filter(|last| *last < OFFSET_MAX)
        .map(|last| Offset(last + 1))
}
