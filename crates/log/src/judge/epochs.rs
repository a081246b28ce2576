//! Compares the leader epochs of batches with the list of their log. That list has no checksum either, so a batch is
//! only blamed if its neighbours side with the list.

use dohle_model::{LeaderEpoch, Offset};
use dohle_protocol::record_batch::BatchHeader;

use super::Successor;

/// The leader epoch of a batch that has none.
const UNKNOWN_EPOCH: i32 = -1;

/// What the leader epochs of a segment's batches are compared with.
#[derive(Clone, Debug, Default)]
pub(crate) struct ExpectedEpochs {
    /// The leader epochs of the log with their start offsets. Empty if the epochs of the batches are not judged.
    listed: Vec<(LeaderEpoch, Offset)>,
    /// The epoch of the batch before the segment, if that can be read and agrees with the list.
    before: Option<i32>,
    /// The epoch of the batch after the segment, under the same conditions.
    after: Option<i32>,
    /// Whether batches may have later epochs than the list.
    may_lack_newest: bool,
}

impl ExpectedEpochs {
    /// The expected epochs of a segment that lies between the batches `before` and `after`.
    pub(crate) fn new(
        listed: Vec<(LeaderEpoch, Offset)>,
        before: Option<BatchHeader>,
        after: Option<BatchHeader>,
    ) -> Self {
        let mut epochs = Self {
            listed,
            before: None,
            after: None,
            may_lack_newest: false,
        };

        epochs.before = before.and_then(|header| epochs.agreed_epoch(&header));
        epochs.after = after.and_then(|header| epochs.agreed_epoch(&header));
        epochs
    }

    /// The same epochs for batches that begin in the middle of the segment.
    pub(crate) fn without_predecessor(self) -> Self {
        Self {
            before: None,
            ..self
        }
    }

    /// The same epochs from a file that may lack the newest ones, because its node runs or has crashed.
    pub(crate) fn possibly_outdated(self) -> Self {
        Self {
            may_lack_newest: true,
            ..self
        }
    }

    fn agreed_epoch(&self, header: &BatchHeader) -> Option<i32> {
        self.at(header.base_offset)
            .filter(|listed| *listed == header.partition_leader_epoch)
    }

    /// The number of epochs that have begun at `offset`.
    fn begun_count(&self, offset: i64) -> usize {
        self.listed.partition_point(|(_, start)| start.0 <= offset)
    }

    fn at(&self, offset: i64) -> Option<i32> {
        self.listed[..self.begun_count(offset)]
            .last()
            .map(|(epoch, _)| epoch.0)
    }
}

/// The part of the judge that follows the leader epochs.
#[derive(Debug, Default)]
pub(super) struct EpochJudge {
    expected: ExpectedEpochs,
    /// The epoch of the last intact batch.
    last_epoch: Option<i32>,
    /// Whether the last intact batch had another epoch than the list, which then may be what is damaged.
    doubts_list: bool,
}

impl EpochJudge {
    pub(super) fn new(expected: ExpectedEpochs) -> Self {
        Self {
            last_epoch: expected.before,
            expected,
            doubts_list: false,
        }
    }

    /// Whether the log lists another leader epoch at the offset of a batch.
    pub(super) fn differs(&self, header: &BatchHeader) -> bool {
        let epoch = header.partition_leader_epoch;
        self.expected
            .at(header.base_offset)
            .is_some_and(|listed| epoch != UNKNOWN_EPOCH && epoch != listed)
    }

    /// Whether a batch alone differs from the list, and is out of order with its neighbours.
    pub(super) fn is_damaged(&self, header: &BatchHeader, successor: Successor) -> bool {
        if self.doubts_list || !self.differs(header) {
            return false;
        }

        let next_epoch = match successor {
            Successor::Batch(next) if self.differs(&next) => return false,
            Successor::Batch(next) => Some(next.partition_leader_epoch),
            Successor::EndOfSegment => self.expected.after,
            Successor::Unknown => None,
        };

        // Entries of the list stand for the neighbours that are unknown.
        let entries = &self.expected.listed;
        let listed = |at: usize| entries[at.min(entries.len() - 1)].0.0;
        let begun = self.expected.begun_count(header.base_offset);
        let lowest = self
            .last_epoch
            .unwrap_or_else(|| listed(begun.saturating_sub(2)));
        let highest = match next_epoch {
            Some(epoch) => epoch,
            None if self.expected.may_lack_newest => i32::MAX,
            None => listed(begun),
        };

        !(lowest..=highest).contains(&header.partition_leader_epoch)
    }

    /// Moves past an intact batch.
    pub(super) fn pass(&mut self, header: &BatchHeader) {
        self.doubts_list = self.differs(header);
        self.last_epoch = Some(header.partition_leader_epoch);
    }
}
