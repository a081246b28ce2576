//! Decides whether a mirror takes a gap between the batches of its source. Nothing here has an effect.
//!
//! Compaction leaves gaps. But Kafka also answers for a lost segment, and for a batch with a damaged offset or length,
//! with the records after it.

use std::collections::BTreeSet;
use std::ops::Range;

use dohle_log::{batch_headers, shows_compaction};
use dohle_model::Offset;
use dohle_protocol::record_batch::BatchHeader;

/// What a leader knows when it meets a gap.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct GapFacts {
    /// Whether an operator has turned the check off for the topic.
    pub(super) is_waived: bool,
    /// Whether the topic's policy, the source's batches or this log show that the source has compacted the partition.
    pub(super) is_compacted: bool,
    /// Whether the source has had the time to remove a tombstone or a marker that this log needs.
    pub(super) may_have_missed_deletes: bool,
    /// Whether the log has yet to reach the end of the source for the first time.
    pub(super) is_first_copy: bool,
    /// Whether a transaction is open at the end of the log.
    pub(super) has_open_transaction: bool,
}

/// What becomes of the gaps in a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GapRule {
    /// The log takes all gaps.
    Take,
    /// The log takes the gaps that cannot hide the marker of a transaction.
    TakeOutsideTransactions,
    /// The partition fails as compacted.
    MissedDeletes,
    /// The partition fails as damaged.
    Unexplained,
}

impl GapFacts {
    pub(super) fn rule(self) -> GapRule {
        match self {
            Self {
                is_waived: true, ..
            } => GapRule::Take,
            Self {
                is_compacted: true,
                may_have_missed_deletes: true,
                ..
            } => GapRule::MissedDeletes,
            Self {
                is_compacted: true, ..
            } => GapRule::Take,
            Self {
                is_first_copy: true,
                has_open_transaction: false,
                ..
            } => GapRule::TakeOutsideTransactions,
            _ => GapRule::Unexplained,
        }
    }
}

/// The offsets that `batches` leave out, if they follow a log that ends at `end`.
pub(super) fn gaps(batches: &[u8], mut end: Offset) -> impl Iterator<Item = Range<Offset>> {
    batch_headers(batches).filter_map(move |header| {
        let gap = end..Offset(header.base_offset);
        end = Offset(header.last_offset() + 1);
        (!gap.is_empty()).then_some(gap)
    })
}

/// Whether compaction has made the gaps of `batches`. A response ends with its segment, so a damaged batch or a lost
/// segment leaves only one.
pub(super) fn looks_compacted(batches: &[u8], end: Offset) -> bool {
    shows_compaction(batches) || gaps(batches, end).nth(1).is_some()
}

/// The position and the header of the batch after the first gap that `rule` does not take. `batches` follow a log that
/// ends at `end`.
pub(super) fn first_refused_gap(
    batches: &[u8],
    mut end: Offset,
    rule: GapRule,
) -> Option<(usize, BatchHeader)> {
    let mut open_producers = BTreeSet::new();
    let mut position = 0;

    for header in batch_headers(batches) {
        let is_taken = match rule {
            GapRule::Take => return None,
            GapRule::TakeOutsideTransactions => open_producers.is_empty(),
            GapRule::MissedDeletes | GapRule::Unexplained => false,
        };
        if header.base_offset > end.0 && !is_taken {
            return Some((position, header));
        }

        if header.is_control() {
            open_producers.remove(&header.producer_id);
        } else if header.is_transactional() {
            open_producers.insert(header.producer_id);
        }

        position += header.size_bytes();
        end = Offset(header.last_offset() + 1);
    }

    None
}
