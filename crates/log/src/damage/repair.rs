//! Rewrites a damaged segment: with its intact batches, and with those that other replicas provide for its holes.
//!
//! The new segment replaces the old one as a compacted one does, so a crash leaves either of them. Holes that no
//! replica fills stay known as such.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use dohle_model::{LeaderEpoch, Offset};
use dohle_protocol::record_batch::BatchHeader;
use dohle_protocol::transactions::TransactionMarker;
use dohle_seams::Fault;

use super::KnownDamage;
use super::check::{ScanFindings, report_corrupt, scan_past_cache};
use crate::compaction::segment_writer::SegmentWriter;
use crate::compaction::{CompactionError, remove_cleaned};
use crate::folder::{FileRole, Folder};
use crate::judge::{BatchDamage, ExpectedEpochs, Verdict, judge_batches};
use crate::log_reader::LogReader;
use crate::partition_log::{NO_SNAPSHOT, PartitionLog};
use crate::producers;
use crate::producers::state::{LastBatch, ProducerStates};
use crate::retention::RemovedFiles;
use crate::segment::transaction_index::AbortedTransaction;
use crate::segment::{Segment, SegmentScan, epochs_around};
use crate::set_aside::folders::SetAsideWriter;
use crate::waiting::Waiting;

/// A segment that has holes or corrupt bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DamagedSegment {
    /// The offsets that the segment covers.
    pub offsets: Range<Offset>,
    /// The size of the segment's file.
    pub size_bytes: u64,
    /// The unreadable records from the log start offset on. Empty if the segment only has corrupt bytes that no reader
    /// needs.
    pub unreadable: Vec<Range<Offset>>,
}

/// What a repair needs next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RepairStep {
    /// The repair has copied this many bytes, and goes on.
    Copied(u64),
    /// The repair needs these records: [`SegmentRepair::add`] or [`SegmentRepair::leave_out`] has to follow.
    Lacks(Range<Offset>),
    /// [`SegmentRepair::finish`] has to follow.
    Complete,
}

/// Where and with which settings a segment is to be rewritten. Choosing it needs the log's lock, and nothing later
/// does until the replacement.
#[derive(Clone, Debug)]
pub struct RepairPlan {
    folder: Arc<Folder>,
    reader: Arc<LogReader>,
    config: Arc<dohle_config::TopicConfig>,
    /// All segments up to the damaged one.
    segments: Vec<Arc<Segment>>,
    epochs: ExpectedEpochs,
    truncations: u16,
    lacks_first_snapshot: bool,
    now_ms: i64,
}

/// A new segment that is being written.
pub struct SegmentRepair {
    plan: RepairPlan,
    scan: SegmentScan,
    writer: SegmentWriter,
    /// The known damage, including what this scan has found.
    damage: KnownDamage,
    findings: ScanFindings,
    /// The offset after the last batch of the new segment.
    written_end: Offset,
    /// All offsets before this one have been written or left out.
    next_offset: Offset,
    producers: ProducerStates,
    aborted: Vec<AbortedTransaction>,
}

/// A new segment that is not part of the log yet.
#[derive(Debug)]
pub struct RepairedSegment {
    plan: RepairPlan,
    segment: Arc<Segment>,
    findings: ScanFindings,
    /// The producer state at the end of the segment, unless batches or the state at its start are missing.
    producers: Option<ProducerStates>,
}

impl LogReader {
    /// Returns the segments that a repair would change, in ascending order.
    #[must_use]
    pub fn damaged_segments(&self) -> Vec<DamagedSegment> {
        let Some(known) = self.damage.load_full() else {
            return Vec::new();
        };

        let start = self.log_start_offset();
        let segments = self.segments.load();
        let mut found = Vec::new();
        for segment in segments
            .iter()
            .filter(|segment| segment.next_offset() > start)
        {
            let offsets = segment.base_offset()..segment.next_offset();
            let mut unreadable = Vec::new();
            let mut rest = offsets.start.max(start)..offsets.end;
            while let Some(hole) = known.first_unreadable_in(&rest) {
                rest.start = hole.end;
                unreadable.push(hole);
            }

            if !unreadable.is_empty() || !segment.corrupt_ranges().is_empty() {
                found.push(DamagedSegment {
                    offsets,
                    size_bytes: segment.size_bytes(),
                    unreadable,
                });
            }
        }

        found
    }

    /// Returns the offset up to which the batches of another replica continue this log from the start of `offsets`.
    /// They must be intact, end within `offsets`, and have the leader epochs that this log knows there.
    #[must_use]
    pub fn fitting_end(&self, records: &[u8], offsets: &Range<Offset>) -> Offset {
        let last = self.fitting_batches(records, offsets).last();
        last.map_or(offsets.start, |(header, _)| {
            Offset(header.last_offset() + 1)
        })
    }

    fn fitting_batches<'a>(
        &'a self,
        records: &'a [u8],
        offsets: &Range<Offset>,
    ) -> impl Iterator<Item = (BatchHeader, &'a [u8])> + use<'a> {
        let end = offsets.end;
        judge_batches(records, offsets.clone()).map_while(move |batch| {
            let header = batch.header;
            let wanted = batch.expected_offset;

            let begins_right = match batch.verdict {
                Verdict::Intact => true,
                // The log start offset may be within a batch.
                Verdict::Damaged(BatchDamage::LoweredOffset) => wanted == self.log_start_offset(),
                Verdict::AfterGap | Verdict::Unconfirmed | Verdict::Damaged(_) => false,
            };

            // Only one leader writes in an epoch, so an offset and an epoch identify a batch.
            let has_same_epoch =
                self.leader_epoch_at(wanted) == Some(LeaderEpoch(header.partition_leader_epoch));

            let fits = begins_right
                && has_same_epoch
                && (wanted..end).contains(&Offset(header.last_offset()));
            fits.then(|| (header, &records[batch.bytes()]))
        })
    }
}

impl RepairPlan {
    fn old(&self) -> &Arc<Segment> {
        self.segments
            .last()
            .expect("the damaged segment is the last one")
    }

    /// Creates the files of the new segment. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error. [`Self::discard`] has to follow, as after all errors of the repair.
    pub fn begin(&self) -> io::Result<SegmentRepair> {
        // A file that is there may have all its records, whatever keeps this process from reading it.
        match self.old().open_file("log") {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }

        let base_offset = self.old().base_offset();
        Ok(SegmentRepair {
            plan: self.clone(),
            scan: scan_past_cache(self.old(), 0)?.with_epochs(self.epochs.clone()),
            producers: producers::recovery::before_last(&self.segments)?,
            writer: SegmentWriter::create(&self.folder, &self.config, base_offset, self.now_ms)?,
            damage: self.reader.known_damage(),
            findings: ScanFindings::default(),
            written_end: base_offset,
            next_offset: base_offset,
            aborted: Vec::new(),
        })
    }

    /// Removes the files of a new segment that will not become part of the log. Blocks.
    pub fn discard(&self) {
        remove_cleaned(&self.folder, self.old().base_offset());
    }
}

impl SegmentRepair {
    /// Copies the next intact batches of the old segment, about `bytes_max` bytes. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn advance(&mut self, bytes_max: u64) -> io::Result<RepairStep> {
        let start = self.scan.position();
        while self.scan.position() - start < bytes_max {
            let header = self.scan.intact_batch()?;
            if header.is_none() && !self.scan.is_at_end() {
                let place = self.scan.skip_damage()?;
                self.damage.add_unreadable(place.offsets.clone());
                self.findings.corrupt.push(place);
                continue;
            }

            let own_offset = header.map_or(self.plan.old().next_offset(), |header| {
                Offset(header.base_offset)
            });
            let lacking = self.next_offset.max(self.plan.reader.log_start_offset())..own_offset;
            if let Some(hole) = self.damage.first_unreadable_in(&lacking) {
                let copied_bytes = self.scan.position() - start;
                return Ok(if copied_bytes > 0 {
                    RepairStep::Copied(copied_bytes)
                } else {
                    RepairStep::Lacks(hole)
                });
            }

            let Some(header) = header else {
                return Ok(RepairStep::Complete);
            };

            let batch = self.scan.bytes(&header)?.to_vec();
            self.write(&header, &batch)?;
            self.scan.advance(&header);
        }

        Ok(RepairStep::Copied(self.scan.position() - start))
    }

    /// Adds the batches of another replica as far as they [fit](LogReader::fitting_end) the `lacking` offsets. If none
    /// does, these are left out. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn add(&mut self, records: &[u8], lacking: &Range<Offset>) -> io::Result<()> {
        let reader = Arc::clone(&self.plan.reader);
        for (header, batch) in reader.fitting_batches(records, lacking) {
            if header.base_offset < self.written_end.0 {
                break;
            }
            self.write(&header, batch)?;
        }

        if self.next_offset <= lacking.start {
            self.leave_out(lacking.end);
        }

        Ok(())
    }

    /// Leaves the records before `end` unreadable.
    pub fn leave_out(&mut self, end: Offset) {
        self.next_offset = self.next_offset.max(end);
    }

    fn write(&mut self, header: &BatchHeader, batch: &[u8]) -> io::Result<()> {
        self.writer
            .push(header, batch)
            .map_err(|error| match error {
                CompactionError::Storage(error) => error,
                other => io::Error::new(io::ErrorKind::InvalidData, other),
            })?;

        let marker = header
            .is_control()
            .then(|| TransactionMarker::decode(batch))
            .flatten();
        let aborted = producers::recovery::apply(&mut self.producers, header, marker);
        self.aborted.extend(aborted);

        self.findings.note_intact(header, &self.damage);
        self.written_end = Offset(header.last_offset() + 1);
        self.next_offset = self.written_end;
        Ok(())
    }

    /// Completes the new segment and makes it durable. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn finish(mut self) -> io::Result<RepairedSegment> {
        let old = Arc::clone(self.plan.old());
        self.findings.apply_to(&mut self.damage);

        for transaction in with_lost_markers(self.aborted, &old, &self.damage)? {
            self.writer.add_aborted(transaction);
        }

        let segment = self.writer.finish()?;
        segment.set_next_offset(old.next_offset());

        let knows_start = old.base_offset() == Offset(0)
            || self.plan.segments.len() > 1
            || old.read_snapshot().is_ok();
        let is_whole = !self.damage.has_hole_in(&(Offset(0)..old.next_offset()));

        Ok(RepairedSegment {
            plan: self.plan,
            segment: Arc::new(segment),
            findings: self.findings,
            producers: (knows_start && is_whole).then_some(self.producers),
        })
    }
}

/// Replaces the index of a segment's aborted transactions, and moves `producers` from its base to its end.
pub(crate) fn derive_aborted(
    segment: &Segment,
    producers: &mut ProducerStates,
    damage: &KnownDamage,
) -> io::Result<()> {
    let mut aborted = Vec::new();
    segment.for_each_batch(segment.base_offset(), |header, marker| {
        aborted.extend(producers::recovery::apply(producers, header, marker));
    })?;
    segment.replace_aborted(&with_lost_markers(aborted, segment, damage)?)
}

/// Corrects the aborted transactions that follow from the batches of a segment by its former index, as far as holes
/// keep these batches from showing them: a transaction may have begun or ended there.
fn with_lost_markers(
    mut aborted: Vec<AbortedTransaction>,
    old: &Segment,
    damage: &KnownDamage,
) -> io::Result<Vec<AbortedTransaction>> {
    let mut former = Vec::new();
    match old.find_aborted(
        &(Offset(0)..Offset(i64::MAX)),
        Waiting::ForDisk,
        &mut former,
    ) {
        Err(error) if Fault::of(&error) != Fault::File => return Err(error),
        _ => {}
    }

    if !damage.has_hole_in(&(Offset(0)..old.next_offset())) || former.is_empty() {
        return Ok(aborted);
    }

    let is_known = |it: &AbortedTransaction| {
        former
            .binary_search_by_key(&it.last_offset, |it| it.last_offset)
            .is_ok()
    };
    aborted.retain(|transaction| !is_known(transaction));
    aborted.extend(former);
    aborted.sort_by_key(|transaction| transaction.last_offset);

    Ok(aborted)
}

impl RepairedSegment {
    /// Returns the offsets of the segment that this one replaces.
    #[must_use]
    pub fn offsets(&self) -> Range<Offset> {
        self.segment.base_offset()..self.segment.next_offset()
    }
}

impl PartitionLog {
    /// Plans the repair of the segment that begins at `base_offset`. `None` unless it is sealed and durable. Blocks.
    #[must_use]
    pub fn plan_repair(&self, base_offset: Offset, now_ms: i64) -> Option<RepairPlan> {
        let segments = self.reader.segments.load();
        let at = segments[..segments.len() - 1]
            .iter()
            .position(|segment| segment.base_offset() == base_offset)?;
        self.look_for_first_snapshot();

        (segments[at].next_offset() <= self.recovery_point()).then(|| RepairPlan {
            folder: Arc::clone(&self.folder),
            reader: Arc::clone(&self.reader),
            config: Arc::clone(&self.config),
            segments: segments[..=at].to_vec(),
            epochs: epochs_around(&segments, at, self.reader.leader_epochs()),
            truncations: self.truncations,
            lacks_first_snapshot: self.reader.lacks_first_snapshot(),
            now_ms,
        })
    }

    /// Puts a repaired segment in the place of the damaged one, whose batches `writer` sets aside. Returns its other
    /// files, to be deleted by the caller, or `None` if the log has changed meanwhile. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error. The log must then be reopened.
    pub fn replace_damaged(
        &mut self,
        repaired: RepairedSegment,
        writer: &mut SetAsideWriter,
    ) -> io::Result<Option<RemovedFiles>> {
        let RepairedSegment {
            plan,
            segment: new,
            findings,
            producers,
        } = repaired;

        let old = plan.old();
        let mut segments = Vec::clone(&self.reader.segments.load());
        let at = segments
            .iter()
            .position(|segment| Arc::ptr_eq(segment, old));

        let Some(at) = at else {
            return Ok(None);
        };
        let has_same_start = self.reader.lacks_first_snapshot() == plan.lacks_first_snapshot;
        if self.truncations != plan.truncations || !has_same_start {
            return Ok(None);
        }

        let former = old.corrupt_ranges();
        for place in &findings.corrupt {
            if !former.contains(place) {
                report_corrupt(&self.topic_partition, old, place);
            }
        }

        // The new segment has no trace of the corrupt bytes, so their offsets are stored first.
        self.change_damage(|damage| {
            for place in &findings.corrupt {
                damage.add_unreadable(place.offsets.clone());
            }
        })?;
        self.save_damage()?;
        self.forget_synced_segments()?;

        if let Some(producers) = producers {
            self.correct_producers(&segments[at + 1..], producers)?;
        }

        new.rename(FileRole::Swap)?;
        // From here on, the next start completes the replacement.
        self.folder.sync()?;

        let removed = RemovedFiles(old.rename(FileRole::Deleted)?);
        new.rename(FileRole::Current)?;
        segments[at] = new;
        self.reader.segments.store(Arc::new(segments));

        writer.set_aside(&self.folder, None, std::iter::once(old))?;
        self.folder.sync()?;
        self.change_damage(|damage| findings.apply_to(damage))?;
        self.note_synced_segments();

        Ok(Some(removed))
    }

    /// Derives the producers and the aborted transactions of the `later` segments again, if a start has derived them
    /// from batches with a hole. `producers` is the right state at the base of the first one.
    pub(crate) fn correct_producers(
        &mut self,
        later: &[Arc<Segment>],
        mut producers: ProducerStates,
    ) -> io::Result<()> {
        let stored = later[0]
            .read_snapshot()
            .ok()
            .and_then(|bytes| producers::snapshot::decode(&bytes));
        if stored.is_some_and(|stored| agree(&stored, &producers)) {
            return Ok(());
        }

        let Folder { disk, .. } = &*self.folder;
        let first_snapshot = producers::snapshot::encode(&producers);

        for offset in self.folder.offsets_of("snapshot")? {
            if offset > later[0].base_offset() {
                self.folder
                    .remove_if_there(&self.folder.file(offset, "snapshot"))?;
            }
        }

        let mut damage = self.reader.known_damage();
        damage.remove_holes(&(Offset(0)..later[0].base_offset()));

        for (at, segment) in later.iter().enumerate() {
            if at > 0 {
                let path = self.folder.file(segment.base_offset(), "snapshot");
                disk.replace_file(&path, &producers::snapshot::encode(&producers))?;
            }
            derive_aborted(segment, &mut producers, &damage)?;
        }

        // Last, so that the next repair begins again after a crash.
        disk.replace_file(
            &self.folder.file(later[0].base_offset(), "snapshot"),
            &first_snapshot,
        )?;

        self.snapshot_offset = NO_SNAPSHOT;
        *self.producers = producers;
        self.count_producers();
        self.publish_transactions(&self.active(), &[]);

        Ok(())
    }
}

/// Whether a stored state has the open transactions of the right one, and no outdated batch. It may lack producers
/// that have expired.
fn agree(stored: &ProducerStates, right: &ProducerStates) -> bool {
    let right_batches = right.last_batches();
    let is_outdated =
        |(producer, batch): (&_, &LastBatch)| match (batch, right_batches.get(producer)) {
            (LastBatch::Data(stored), Some(LastBatch::Data(right))) => stored < right,
            _ => false,
        };

    stored.open_transactions().eq(right.open_transactions())
        && !stored.last_batches().iter().any(is_outdated)
}
