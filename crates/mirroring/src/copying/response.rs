//! Decides what a fetch response means for the log of one partition. Nothing here has an effect.

#[cfg(test)]
mod tests;

use std::ops::Range;

use dohle_log::{batch_headers, has_gap};
use dohle_model::{LeaderEpoch, Offset};
use dohle_protocol::record_batch::BatchHeader;

use super::checks::{
    BatchObstacle, Failure, begins_with_corrupt_batch, inspect_batches, is_same_batch,
};
use super::gaps::{GapFacts, GapRule, first_refused_gap, looks_compacted};

/// A batch that arrives damaged this many times in a row is damaged at the source, and not on its way.
pub(super) const DAMAGED_ATTEMPTS: u32 = 4;

/// The header of a batch as the source has returned it.
pub(super) type RawHeader = [u8; BatchHeader::SIZE_BYTES];

/// What the next response has to begin with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expectation {
    /// The records after the end of the log.
    NextRecords,
    /// The last batch of the log, which shows that the source still has the same records.
    LastBatch(BatchHeader),
    /// The first records of a source that has overtaken the log, which keeps its records.
    SourceStart(Offset),
    /// A batch after a gap, whose offsets no later batch has confirmed.
    DoubtedBatch(RawHeader),
}

impl Expectation {
    /// The offset to fetch for a log that ends at `end`.
    pub(super) fn fetch_offset(&self, end: Offset) -> Offset {
        match self {
            Self::NextRecords => end,
            Self::LastBatch(_) => end.plus(-1),
            Self::SourceStart(start) => *start,
            Self::DoubtedBatch(header) => {
                BatchHeader::decode(header).map_or(end, |header| Offset(header.last_offset()))
            }
        }
    }
}

/// The log of a mirror partition, and what its leader remembers of earlier responses.
#[derive(Clone, Copy, Debug)]
pub(super) struct MirrorLog {
    pub(super) end: Offset,
    pub(super) is_empty: bool,
    /// Whether the policy of the topic lets the source compact it.
    pub(super) may_compact: bool,
    /// The first leader epoch that belongs to this cluster.
    pub(super) base_epoch: LeaderEpoch,
    pub(super) expectation: Expectation,
    /// The number of errors in a row.
    pub(super) errors: u32,
    /// The last batch that the source has not returned for the offsets that it claims.
    pub(super) misplaced: Option<RawHeader>,
}

/// The answer of the source for one partition.
#[derive(Clone, Copy, Debug)]
pub(super) struct Response<'a> {
    pub(super) records: &'a [u8],
    /// The high watermark of the source.
    pub(super) source_end: Offset,
    pub(super) source_epoch: LeaderEpoch,
    /// The size that the fetch has asked for.
    pub(super) size_bytes_max: usize,
}

impl Response<'_> {
    /// The first leader epoch that the source has not reached. Only a damaged batch has it, or a later one.
    fn future_epoch(&self) -> LeaderEpoch {
        match self.source_epoch.0 {
            ..0 => LeaderEpoch(i32::MAX),
            known => LeaderEpoch(known.saturating_add(1)),
        }
    }
}

/// What a leader does with a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// The response lacks what was expected, and shows nothing.
    Wait,
    /// Like [`Self::Wait`], but the source has the records, and may need a smaller fetch.
    Starve,
    /// The log agrees with the source, and there is nothing to append.
    Confirm,
    /// The next fetch asks for this batch by its last offset.
    FetchAgain(RawHeader),
    /// The log continues at this offset, and the same response is judged again.
    PassDeleted(Offset),
    /// These bytes of the response follow the log.
    Append {
        bytes: Range<usize>,
        /// Whether a damaged batch comes next. Kafka would pass over one whose offset is too low, unless the next fetch
        /// begins with the last batch of the log.
        precedes_damage: bool,
        /// Whether compaction has made the gaps of the response, which then also explains those of the next ones.
        shows_compaction: bool,
    },
    /// The source has another batch at the offsets that this one claims.
    Misplaced(RawHeader),
    /// The partition is compared with the source again later, for this reason.
    Retry(String),
    /// The partition fails, unless it may continue at the recovery offset.
    Skip {
        failure: Failure,
        /// The leader epoch for the skipped offsets.
        epoch: Option<LeaderEpoch>,
    },
    /// The partition fails.
    Fail(Failure),
}

/// Decides about a response. `gap_facts` are those from before it.
pub(super) fn decide(log: &MirrorLog, response: Response<'_>, gap_facts: GapFacts) -> Step {
    let records = response.records;

    let known_bytes = match log.expectation {
        Expectation::NextRecords => 0,
        Expectation::LastBatch(own) => match compare_last_batch(log, &own, response) {
            Ok(known_bytes) => known_bytes,
            Err(step) => return step,
        },
        Expectation::SourceStart(start) => return reach_source_start(start, response),
        Expectation::DoubtedBatch(_) if records.is_empty() => return Step::Wait,
        Expectation::DoubtedBatch(header) if records.starts_with(&header) => 0,
        // Compaction may have changed the batch meanwhile, but not twice.
        Expectation::DoubtedBatch(header) if log.misplaced != Some(header) => {
            return Step::Misplaced(header);
        }
        Expectation::DoubtedBatch(header) => return at_damage(log, &header, response),
    };

    judge_new_records(log, response, known_bytes, gap_facts)
}

/// The number of bytes with which the response repeats the last batch of the log, or the step if it does not.
fn compare_last_batch(
    log: &MirrorLog,
    own: &BatchHeader,
    response: Response<'_>,
) -> Result<usize, Step> {
    let is_at_end = response.records.is_empty() && response.source_end == log.end;

    match BatchHeader::decode_complete(response.records) {
        Ok(Some(first)) if !is_same_batch(own, &first, log.may_compact) => {
            Err(Step::Fail(Failure::replaced(log.end)))
        }
        Ok(Some(first)) if first.base_offset == own.base_offset => Ok(first.size_bytes()),
        Ok(Some(_)) => Ok(0),
        // Kafka before 4.0 may compact the last batch away.
        Ok(None) if is_at_end && log.may_compact => Ok(0),
        Ok(None) => Err(Step::Wait),
        Err(_) => Err(Step::Fail(Failure::replaced(log.end))),
    }
}

fn reach_source_start(start: Offset, response: Response<'_>) -> Step {
    match batch_headers(response.records).next() {
        // The start of the source may lie within a batch.
        Some(first) => Step::PassDeleted(start.min(Offset(first.base_offset))),
        None if response.records.is_empty() && response.source_end > start => Step::Starve,
        None => Step::PassDeleted(start),
    }
}

/// Decides about the records after the first `known_bytes` of a response.
fn judge_new_records(
    log: &MirrorLog,
    response: Response<'_>,
    known_bytes: usize,
    gap_facts: GapFacts,
) -> Step {
    let records = &response.records[known_bytes..];
    let overlaps = batch_headers(records)
        .next()
        .is_some_and(|first| first.base_offset < log.end.0);

    // The log finds a wrong checksum first, so that no healthy batch is verified twice.
    if (log.errors > 0 || overlaps) && begins_with_corrupt_batch(records) {
        return at_damage(log, records, response);
    }

    let late_epoch = log.base_epoch.min(response.future_epoch());
    let accepted = inspect_batches(records, log.end, response.source_end, late_epoch);
    if accepted.size_bytes == 0 {
        return at_obstacle(log, response, records, accepted.obstacle);
    }

    // A response ends with its segment, so a gap before its last batch may be a wrong offset.
    let is_doubted = matches!(log.expectation, Expectation::DoubtedBatch(_));
    let confirmed_bytes = match (accepted.unconfirmed_position, records.first_chunk()) {
        (Some(0), Some(header)) if !is_doubted => return Step::FetchAgain(*header),
        (Some(position @ 1..), _) => position,
        _ => accepted.size_bytes,
    };

    if overlaps && !log.is_empty {
        return Step::Fail(Failure::replaced(log.end));
    }

    let batches = &records[..confirmed_bytes];
    let has_gap = has_gap(batches, log.end);
    let shows_compaction = has_gap && looks_compacted(&records[..accepted.size_bytes], log.end);
    let gap_facts = GapFacts {
        is_compacted: gap_facts.is_compacted || shows_compaction,
        ..gap_facts
    };

    let size_bytes = if has_gap {
        match bytes_before_gap(log, batches, gap_facts) {
            Ok(size_bytes) => size_bytes,
            Err(step) => return step,
        }
    } else {
        confirmed_bytes
    };

    Step::Append {
        bytes: known_bytes..known_bytes + size_bytes,
        precedes_damage: size_bytes == accepted.size_bytes
            && accepted.obstacle == Some(BatchObstacle::Malformed),
        shows_compaction,
    }
}

/// The size of the `batches` before the first gap that the log must not take, or the step if there are none.
fn bytes_before_gap(log: &MirrorLog, batches: &[u8], facts: GapFacts) -> Result<usize, Step> {
    let rule = facts.rule();

    match first_refused_gap(batches, log.end, rule) {
        None => Ok(batches.len()),
        Some(_) if rule == GapRule::MissedDeletes => Err(Step::Fail(Failure::compacted(log.end))),
        Some((position @ 1.., _)) => Ok(position),
        // The topic may be about to get another `cleanup.policy`.
        Some(_) if log.errors < DAMAGED_ATTEMPTS => Err(Step::Retry(format!(
            "The source returns no records for offset {}.",
            log.end
        ))),
        Some((_, next)) => Err(Step::Skip {
            failure: Failure::gap(
                log.end,
                Offset(next.base_offset),
                facts.has_open_transaction,
            ),
            epoch: Some(LeaderEpoch(next.partition_leader_epoch)),
        }),
    }
}

/// Decides about `records` of a response that do not begin with an acceptable batch.
fn at_obstacle(
    log: &MirrorLog,
    response: Response<'_>,
    records: &[u8],
    obstacle: Option<BatchObstacle>,
) -> Step {
    // No checksum covers the length or the leader epoch of a batch. A source never cuts its first batch short.
    let begins_response = !matches!(log.expectation, Expectation::LastBatch(_));
    let is_cut_short = begins_response && (1..response.size_bytes_max).contains(&records.len());
    let is_from_future = BatchHeader::decode(records)
        .is_ok_and(|it| it.partition_leader_epoch >= response.future_epoch().0);

    match obstacle {
        None if is_cut_short => at_damage(log, records, response),
        None => Step::Confirm,
        Some(BatchObstacle::Malformed) => at_damage(log, records, response),
        Some(BatchObstacle::LateEpoch) if is_from_future => at_damage(log, records, response),
        Some(BatchObstacle::LateEpoch) => {
            Step::Retry("The leader epochs have yet to be raised above the source's.".to_owned())
        }
        Some(BatchObstacle::OldFormat(messages_end)) => Step::Skip {
            failure: Failure::old_format(log.end, messages_end),
            epoch: None,
        },
    }
}

/// Decides about `bytes` that begin with a damaged batch.
fn at_damage(log: &MirrorLog, bytes: &[u8], response: Response<'_>) -> Step {
    if log.errors < DAMAGED_ATTEMPTS {
        return Step::Retry(damaged_batch(log.end));
    }

    let header = BatchHeader::decode(bytes).ok();
    let epoch = header.map(|header| LeaderEpoch(header.partition_leader_epoch));
    Step::Skip {
        failure: Failure::damaged(log.end, bytes, response.source_end),
        epoch: epoch.filter(|epoch| *epoch < response.future_epoch()),
    }
}

/// The problem of a log that ends at `end`, while the damage may still be on the way from the source.
pub(super) fn damaged_batch(end: Offset) -> String {
    format!("The source returns a damaged batch for offset {end}.")
}
