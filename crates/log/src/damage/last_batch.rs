//! The last batch of a log that is being opened. No checksum covers its offset or its leader epoch, and no later batch
//! can contradict them.

use std::io;

use dohle_model::{LeaderEpoch, Offset};

use crate::log_reader::LogReader;
use crate::partition_log::PartitionLog;
use crate::waiting::Waiting;

/// A last batch that makes its log seem further than anything else confirms. It may be intact: compaction leaves gaps,
/// and a power cut may take an entry of `leader-epoch-checkpoint`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnconfirmedBatch {
    /// Where the log ends without the batch.
    pub previous_end: Offset,
    /// Whether the batch begins after `previous_end`.
    pub follows_gap: bool,
    /// The latest leader epoch that is confirmed, if only this batch claims a later one.
    pub earlier_epoch: Option<LeaderEpoch>,
}

impl LogReader {
    /// Returns the last batch of a log that has just been opened, unless it is confirmed. `is_end_confirmed` says
    /// whether a checkpoint has the log end offset. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn unconfirmed_last_batch(
        &self,
        is_end_confirmed: bool,
    ) -> io::Result<Option<UnconfirmedBatch>> {
        let segments = self.segments.load();
        // The name of the next segment confirms the end of a sealed one.
        let Some(active) = segments.last().filter(|active| active.size_bytes() > 0) else {
            return Ok(None);
        };

        let end = active.next_offset();
        if is_end_confirmed && self.stored_last_epoch == self.leader_epoch_at(end.plus(-1)) {
            return Ok(None);
        }

        let Some(last) = active.find(end.plus(-1), Waiting::ForDisk)? else {
            return Ok(None);
        };

        let previous_end = active.end_before(last.base_offset)?;
        let gap = previous_end..last.base_offset;
        let follows_gap =
            !gap.is_empty() && !is_end_confirmed && !self.known_damage().has_hole_in(&gap);

        let earlier_epoch = self.stored_last_epoch.and_then(|stored| {
            let earlier = self
                .leader_epoch_at(last.base_offset.plus(-1))
                .map_or(stored, |before| before.max(stored));
            (Some(earlier) < self.leader_epoch_at(last.base_offset)).then_some(earlier)
        });

        let is_unconfirmed =
            (follows_gap || earlier_epoch.is_some()) && previous_end >= self.log_start_offset();
        Ok(is_unconfirmed.then_some(UnconfirmedBatch {
            previous_end,
            follows_gap,
            earlier_epoch,
        }))
    }

    /// Returns the leader epoch of the last batches and the offset at which it begins, if the log lists another one
    /// for them, and theirs is above that of the batch before. Blocks.
    fn unlisted_epoch_entry(&self) -> io::Result<Option<(LeaderEpoch, Offset)>> {
        let Some(epoch) = self.unlisted_last_epoch()? else {
            return Ok(None);
        };

        let mut start = None;
        let mut before = None;
        for segment in self.segments.load().iter().rev() {
            let mut start_in_segment = None;
            segment.for_each_batch(segment.base_offset(), |header, _| {
                if header.partition_leader_epoch == epoch.0 {
                    start_in_segment.get_or_insert(Offset(header.base_offset));
                } else {
                    start_in_segment = None;
                    before = Some(LeaderEpoch(header.partition_leader_epoch));
                }
            })?;

            start = start_in_segment.or(start);
            if before.is_some() {
                break;
            }
        }

        match start {
            Some(start) if before < Some(epoch) => Ok(Some((epoch, start))),
            _ => Ok(None),
        }
    }
}

impl PartitionLog {
    /// Lists the leader epoch of the last batches, if it is possible in a partition whose epoch is `current`. Followers
    /// take their epochs from the batches. If their leader listed another one, they would truncate those batches and
    /// fetch them again for ever. Blocks.
    pub(crate) fn list_last_epoch(&self, current: LeaderEpoch) {
        // A segment that cannot be read is checked when a reader needs it.
        let found = self.reader.unlisted_epoch_entry().ok().flatten();
        let Some((epoch, start)) = found.filter(|(epoch, _)| *epoch <= current) else {
            return;
        };

        let topic_partition = &self.topic_partition;
        tracing::warn!(%topic_partition, %epoch, %start, "listing the leader epoch of the last batch again");

        let start = start.max(self.reader.log_start_offset());
        let mut entries = self.reader.leader_epochs();
        entries.retain(|entry| entry.0 <= epoch && entry.1 < start);
        entries.push((epoch, start));

        let replaced = self
            .reader
            .change_epochs(|epochs| epochs.replace(entries.into_iter()));
        if let Err(error) = replaced {
            // The next flush writes them or fails.
            tracing::warn!(%topic_partition, %error, "cannot write the leader epochs");
        }
    }
}
