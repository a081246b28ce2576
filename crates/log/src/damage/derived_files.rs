//! Compares the indexes and the leader epochs of a log with the batches that a check has verified, and rebuilds them if
//! they differ. None of these files has a checksum in Kafka's format.

use std::io;
use std::sync::Arc;

use dohle_model::{LeaderEpoch, Offset};
use dohle_protocol::record_batch::BatchHeader;
use dohle_seams::Fault;

use crate::log_reader::LogReader;
use crate::partition_log::PartitionLog;
use crate::producers;
use crate::segment::batch_walk::{BatchWalk, LOOKUP_BYTES};
use crate::segment::{Segment, SegmentScan};
use crate::verification::indexes::Indexes;
use crate::waiting::Waiting;

/// A leader epoch, and the offset at which it begins.
type EpochEntry = (LeaderEpoch, Offset);

/// The derived files that a check has rebuilt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RebuiltFiles {
    /// Whether one of the segment's three indexes was rebuilt.
    pub has_index: bool,
    /// Whether the leader epochs of the log were rebuilt. The epochs of its other segments may then be wrong, too.
    pub has_leader_epochs: bool,
}

/// What the batches of one segment have shown so far.
#[derive(Debug, Default)]
pub(super) struct DerivedFiles {
    /// The offset and time index; `None` once they cannot be compared any further.
    indexes: Option<Indexes>,
    has_wrong_index: bool,
    has_rebuilt_index: bool,
    /// The first batch of each epoch, and the offset after its last one.
    epochs: Vec<(EpochEntry, Offset)>,
    /// The number of batches for which the log lists another epoch.
    contradicting_count: usize,
}

impl DerivedFiles {
    pub(super) fn of(segment: &Segment) -> io::Result<Self> {
        let opened = match segment.open_indexes() {
            Err(error) if Fault::of(&error) == Fault::Shortage => return Err(error),
            opened => opened,
        };

        Ok(Self {
            has_wrong_index: opened.is_err(),
            indexes: opened.ok().flatten(),
            ..Self::default()
        })
    }

    /// Notes the intact batch at which `scan` is.
    pub(super) fn note(&mut self, scan: &SegmentScan, header: &BatchHeader) {
        let position = scan.position();
        self.contradicting_count += usize::from(scan.differs_in_epoch(header));

        if let Some(indexes) = &mut self.indexes
            && indexes.note(position, header).is_err()
        {
            self.indexes = None;
            self.has_wrong_index = true;
        }

        let epoch = LeaderEpoch(header.partition_leader_epoch);
        let end = Offset(header.last_offset() + 1);
        match self.epochs.last_mut() {
            Some(((last, _), last_end)) if *last == epoch => *last_end = end,
            _ if epoch.0 < 0 => {}
            _ => self.epochs.push(((epoch, Offset(header.base_offset)), end)),
        }
    }

    /// Rebuilds the offset and time index if they differ from the batches, all of which were intact. Blocks.
    pub(super) fn mend_indexes(&mut self, segment: &Segment) -> io::Result<()> {
        let differs = |indexes: Indexes| {
            !indexes
                .finish(true)
                .is_ok_and(|findings| findings.is_empty())
        };

        self.has_wrong_index |= self.indexes.take().is_some_and(differs);
        if !self.has_wrong_index {
            return Ok(());
        }

        match segment.rebuild_index(Waiting::ForDisk) {
            Ok(()) => self.has_rebuilt_index = true,
            Err(error) if Fault::of(&error) == Fault::Shortage => return Err(error),
            // Retention may have removed the segment. Otherwise, the next check tries again.
            Err(error) => {
                tracing::warn!(path = %segment.path("index").display(), %error, "cannot rebuild an index");
            }
        }

        self.has_wrong_index = false;
        Ok(())
    }
}

/// Returns the `listed` epochs as the batches of one segment correct them, or `None` if both agree. Batches before the
/// first entry do not count, because the list is trimmed to the log start offset.
fn corrected_epochs(
    listed: &[EpochEntry],
    found: &[(EpochEntry, Offset)],
) -> Option<Vec<EpochEntry>> {
    let (_, list_start) = *listed.first()?;
    let clip =
        |&((epoch, start), end): &(EpochEntry, Offset)| ((epoch, start.max(list_start)), end);

    let found: Vec<_> = found
        .iter()
        .filter(|(_, end)| *end > list_start)
        .map(clip)
        .collect();

    let listed_at =
        |offset: Offset| listed[listed.partition_point(|(_, start)| *start <= offset) - 1].0;
    let agrees = |&((epoch, start), end): &(EpochEntry, Offset)| {
        listed_at(start) == epoch && listed_at(end.plus(-1)) == epoch
    };
    if found.iter().all(agrees) || !found.iter().is_sorted_by(|a, b| a.0.0 < b.0.0) {
        return None;
    }

    let ((first_epoch, first_start), _) = found[0];
    let ((last_epoch, _), end) = found[found.len() - 1];

    let before = listed
        .iter()
        .filter(|(epoch, start)| *epoch <= first_epoch && *start < first_start);
    let after = listed
        .iter()
        .filter(|(epoch, start)| *epoch > last_epoch && *start >= end);

    let mut corrected: Vec<_> = before
        .chain(found.iter().map(|(entry, _)| entry))
        .chain(after)
        .copied()
        .collect();
    corrected.dedup_by_key(|(epoch, _)| *epoch);

    Some(corrected)
}

impl LogReader {
    /// Returns the leader epoch of the last batch if the log lists another one for it. One of the two is damaged then,
    /// and replicas would conclude that they have diverged. Epochs never fall, so the result is at least that of the
    /// batch before. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn unlisted_last_epoch(&self) -> io::Result<Option<LeaderEpoch>> {
        let segments = self.segments.load();
        let Some(segment) = segments.iter().rfind(|segment| segment.size_bytes() > 0) else {
            return Ok(None);
        };

        let last_offset = segment.next_offset().plus(-1);
        let Some((own, base_offset)) = epoch_of_batch(segment, last_offset)? else {
            return Ok(None);
        };

        if self
            .leader_epoch_at(last_offset)
            .is_none_or(|listed| listed == own)
        {
            return Ok(None);
        }

        let earlier = segments
            .iter()
            .rfind(|segment| segment.base_offset() < base_offset);
        let before = earlier
            .and_then(|segment| epoch_of_batch(segment, base_offset.plus(-1)).ok().flatten());
        Ok(Some(before.map_or(own, |(epoch, _)| epoch.max(own))))
    }
}

/// The leader epoch and the base offset of the batch at `offset`, if it has an epoch. Blocks.
fn epoch_of_batch(segment: &Segment, offset: Offset) -> io::Result<Option<EpochEntry>> {
    let Some(batch) = segment.find(offset, Waiting::ForDisk)? else {
        return Ok(None);
    };

    let file = segment.file()?;
    let header =
        BatchWalk::new(file, batch.position, segment.size_bytes(), LOOKUP_BYTES).header()?;

    let epoch = header
        .map(|header| header.partition_leader_epoch)
        .filter(|epoch| *epoch >= 0);
    Ok(epoch.map(|epoch| (LeaderEpoch(epoch), batch.base_offset)))
}

impl PartitionLog {
    /// Corrects the files that need the log's lock, after the check of the last of `segments` has found no corrupt
    /// bytes. Blocks.
    pub(super) fn mend_derived_files(
        &mut self,
        segments: &[Arc<Segment>],
        derived: &DerivedFiles,
    ) -> io::Result<RebuiltFiles> {
        let mut rebuilt = RebuiltFiles {
            has_index: derived.has_rebuilt_index,
            has_leader_epochs: false,
        };
        let mended = self.mend_aborted(segments).and_then(|has_mended| {
            rebuilt.has_index |= has_mended;
            rebuilt.has_leader_epochs = self.mend_epochs(derived)?;
            Ok(())
        });

        match mended {
            // The next check tries again.
            Err(error) if Fault::of(&error) == Fault::Shortage => Ok(rebuilt),
            other => other.map(|()| rebuilt),
        }
    }

    fn mend_aborted(&mut self, segments: &[Arc<Segment>]) -> io::Result<bool> {
        let segment = &segments[segments.len() - 1];
        let offsets = segment.base_offset()..segment.next_offset();
        // A repair rebuilds the index, with the markers that are missing now.
        if self.reader.has_unreadable_in(&offsets) || segment.has_intact_aborted()? {
            return Ok(false);
        }

        let path = segment.path("txnindex");
        self.look_for_first_snapshot();

        let earlier = Offset(0)..segment.base_offset();
        let mut producers = match producers::recovery::before_last(segments) {
            // The check after the repair of the earlier segment tries again.
            Err(_) if self.reader.has_unreadable_in(&earlier) => {
                return Ok(false);
            }
            producers => producers?,
        };

        tracing::warn!(path = %path.display(), "an index of aborted transactions is damaged; rebuilding it");

        let mut aborted = Vec::new();
        segment.for_each_batch(segment.base_offset(), |header, marker| {
            aborted.extend(producers::recovery::apply(&mut producers, header, marker));
        })?;
        segment.replace_aborted(&aborted)?;
        self.note_synced_segments();

        Ok(true)
    }

    fn mend_epochs(&mut self, derived: &DerivedFiles) -> io::Result<bool> {
        // No checksum covers the epoch of a batch, so a single one may be what is damaged.
        if derived.contradicting_count < 2 {
            return Ok(false);
        }

        let Some(corrected) = corrected_epochs(&self.reader.leader_epochs(), &derived.epochs)
        else {
            return Ok(false);
        };

        tracing::warn!(
            topic_partition = %self.topic_partition,
            "leader-epoch-checkpoint does not match the batches; taking the leader epochs from them"
        );
        self.reader
            .change_epochs(|epochs| epochs.replace(corrected.into_iter()))?;

        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The segment has epoch 2 from offset 20 on, and epoch 5 from 30 to 39.
    fn corrected(listed: &[(i32, i64)]) -> Option<Vec<(i32, i64)>> {
        let entry = |&(epoch, start): &(i32, i64)| (LeaderEpoch(epoch), Offset(start));
        let found = [(entry(&(2, 20)), Offset(30)), (entry(&(5, 30)), Offset(40))];
        let corrected = corrected_epochs(&listed.iter().map(entry).collect::<Vec<_>>(), &found)?;
        Some(
            corrected
                .into_iter()
                .map(|(epoch, start)| (epoch.0, start.0))
                .collect(),
        )
    }

    #[test]
    fn batches_correct_only_the_entries_that_they_contradict() {
        let right = [(1, 0), (2, 10), (5, 30), (8, 40)];
        assert_eq!(corrected(&right), None);
        assert_eq!(
            corrected(&[(5, 35), (8, 40)]),
            None,
            "trimmed to the log start offset"
        );

        for wrong in [(5, 31), (5, 22), (4, 30), (7, 30)] {
            assert_eq!(
                corrected(&[(1, 0), (2, 10), wrong, (8, 40)]).unwrap(),
                right,
                "{wrong:?}"
            );
        }

        assert_eq!(
            corrected(&[(1, 0), (3, 10), (5, 30)]).unwrap(),
            [(1, 0), (2, 20), (5, 30)]
        );
    }
}
