//! Verifies the batches of a segment while its log is in use, and reads verified ones for the repair of another
//! replica.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use dohle_model::{Offset, TopicPartition};
use dohle_protocol::record_batch::BatchHeader;
use dohle_seams::{DiskFile, Fault};

use super::derived_files::{DerivedFiles, RebuiltFiles};
use super::{KnownDamage, overlap};
use crate::error::ReadError;
use crate::judge::ExpectedEpochs;
use crate::log_reader::LogReader;
use crate::partition_log::PartitionLog;
use crate::segment::{CorruptRange, Segment, SegmentScan, epochs_around};

/// The size of a page. A disk fails to read whole pages.
const PAGE_BYTES: usize = 4096;

/// What reading a segment has shown.
#[derive(Debug, Default)]
pub(crate) struct ScanFindings {
    pub(crate) corrupt: Vec<CorruptRange>,
    /// Offsets that were known as holes, and have an intact batch.
    present: Vec<Range<Offset>>,
}

impl ScanFindings {
    pub(crate) fn note_intact(&mut self, header: &BatchHeader, known: &KnownDamage) {
        let offsets = Offset(header.base_offset)..Offset(header.last_offset() + 1);
        match self.present.last_mut() {
            Some(last) if last.end == offsets.start => last.end = offsets.end,
            _ if known.has_hole_in(&offsets) => self.present.push(offsets),
            _ => {}
        }
    }

    pub(crate) fn apply_to(&self, damage: &mut KnownDamage) {
        for place in &self.corrupt {
            damage.add_unreadable(place.offsets.clone());
        }
        for offsets in &self.present {
            damage.remove_holes(offsets);
        }
    }
}

/// Logs corrupt bytes.
pub(crate) fn report_corrupt(
    topic_partition: &TopicPartition,
    segment: &Segment,
    place: &CorruptRange,
) {
    tracing::error!(
        %topic_partition,
        path = %segment.path("log").display(),
        position = place.bytes.start,
        size_bytes = place.bytes.end - place.bytes.start,
        first_offset = place.offsets.start.0,
        last_offset = place.offsets.end.0 - 1,
        "records are damaged and cannot be read, although they were once synced to the disk"
    );
}

/// Whether a check could open the file of its segment. If not, all its bytes count as corrupt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FileState {
    Open,
    Missing,
    /// The file is there, and may have all its records.
    Unopenable,
}

/// The check of one segment, up to the end that it had at the beginning. It needs no lock.
#[derive(Debug)]
pub struct SegmentCheck {
    segment: Arc<Segment>,
    end_offset: Offset,
    truncations: u16,
    scan: SegmentScan,
    file: FileState,
    known: KnownDamage,
    findings: ScanFindings,
    /// The comparison of the derived files. `None` if only the batches are checked, or if some are corrupt: their
    /// repair rebuilds the indexes.
    derived: Option<DerivedFiles>,
}

impl SegmentCheck {
    pub(crate) fn new(
        segment: &Arc<Segment>,
        epochs: ExpectedEpochs,
        known: KnownDamage,
    ) -> io::Result<Self> {
        let (opened, file) = CheckedFile::open(segment)?;
        Ok(Self {
            segment: Arc::clone(segment),
            end_offset: segment.next_offset(),
            truncations: 0,
            file,
            scan: segment.scan_of(opened, 0).with_epochs(epochs),
            known,
            findings: ScanFindings::default(),
            derived: None,
        })
    }

    /// The offset at which the next segment to check begins.
    #[must_use]
    pub fn end_offset(&self) -> Offset {
        self.end_offset
    }

    /// Verifies the next batches, about `bytes_max` bytes. Returns how many bytes it has passed, and 0 at the end,
    /// where it rebuilds an offset or time index that does not match. Blocks.
    ///
    /// # Errors
    /// Returns a shortage of memory or of open files, after which the check can go on. Whatever else keeps it from
    /// reading a batch counts as damage.
    pub fn advance(&mut self, bytes_max: u64) -> io::Result<u64> {
        let start = self.scan.position();
        while !self.scan.is_at_end() && self.scan.position() - start < bytes_max {
            let batch = match self.scan.intact_batch() {
                // Messages of the formats 0 and 1 cannot be served either.
                Err(error) if error.kind() == io::ErrorKind::Unsupported => None,
                batch => batch?,
            };

            match batch {
                Some(header) => {
                    self.findings.note_intact(&header, &self.known);
                    if let Some(derived) = &mut self.derived {
                        derived.note(&self.scan, &header);
                    }
                    self.scan.advance(&header);
                }
                None => {
                    self.derived = None;
                    self.findings.corrupt.push(self.scan.skip_damage()?);
                }
            }
        }

        if self.scan.is_at_end()
            && let Some(derived) = &mut self.derived
        {
            derived.mend_indexes(&self.segment)?;
        }

        Ok(self.scan.position() - start)
    }

    /// Logs new corrupt bytes, and makes lookups in the segment pass over all of them. `publish` gets `damage` with the
    /// findings, at a moment when no lookup runs. A reader would take the passed bytes for a gap without their hole.
    pub(crate) fn finish(
        self,
        topic_partition: &TopicPartition,
        mut damage: KnownDamage,
        publish: impl FnOnce(KnownDamage),
    ) {
        let covered = self.segment.base_offset()..self.end_offset;
        damage.forget_unopened(&covered);

        if self.file == FileState::Unopenable {
            damage.add_unopened(covered);
        } else {
            self.findings.apply_to(&mut damage);
        }

        let former = self.segment.corrupt_ranges();
        for place in &self.findings.corrupt {
            if !former.contains(place) {
                report_corrupt(topic_partition, &self.segment, place);
            }
        }

        self.segment
            .set_corrupt_ranges_and(&self.findings.corrupt, || publish(damage));
        self.segment.set_unopenable(self.file != FileState::Open);
    }
}

impl PartitionLog {
    /// Begins to check the first segment that has records from `offset` on. `None` if there is none. Blocks.
    ///
    /// # Errors
    /// Returns a shortage of memory or of open files.
    pub fn begin_check(&self, offset: Offset) -> io::Result<Option<SegmentCheck>> {
        let from = offset.max(self.reader.log_start_offset());
        let segments = self.reader.segments.load();
        let Some(at) = segments
            .iter()
            .position(|segment| segment.next_offset() > from)
        else {
            return Ok(None);
        };

        let segment = &segments[at];
        let epochs = epochs_around(&segments, at, self.reader.leader_epochs());
        let check = SegmentCheck::new(segment, epochs, self.reader.known_damage())?;
        Ok(Some(SegmentCheck {
            truncations: self.truncations,
            derived: Some(DerivedFiles::of(segment)?),
            ..check
        }))
    }

    /// Records the result of a check that has reached its end, unless the segment has changed meanwhile, and rebuilds
    /// the derived files that do not match it. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn on_checked(&mut self, mut check: SegmentCheck) -> io::Result<RebuiltFiles> {
        let segments = self.reader.segments.load_full();
        let at = segments
            .iter()
            .position(|segment| Arc::ptr_eq(segment, &check.segment));
        let Some(at) = at else {
            return Ok(RebuiltFiles::default());
        };
        if check.truncations != self.truncations || !check.scan.is_at_end() {
            return Ok(RebuiltFiles::default());
        }

        let derived = check.derived.take();
        let topic_partition = self.topic_partition.clone();
        let known = self.reader.known_damage();
        check.finish(&topic_partition, known, |damage| {
            self.publish_damage(damage)
        });
        self.save_damage_unless_full()?;

        match derived {
            Some(derived) => self.mend_derived_files(&segments[..=at], &derived),
            None => Ok(RebuiltFiles::default()),
        }
    }
}

/// What a replica has at an offset that another one lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IntactRecords {
    /// Verified batches without a gap, of which the first one contains the offset.
    Found(Bytes),
    /// A hole that is known, or corrupt bytes that no check has found yet.
    Damaged {
        /// The offset after the damage.
        end: Offset,
        /// Whether an operator has given up these records.
        is_accepted: bool,
    },
    /// The log has no record there, and knows of no damage. Compaction leaves such gaps.
    Gap {
        /// The offset after the gap.
        end: Offset,
    },
    /// The offset is outside the local log.
    Absent {
        /// The first later offset at which the log may have a record, or the largest offset.
        end: Offset,
    },
}

/// A segment whose file the last check could not open, after another attempt.
#[derive(Debug)]
pub struct UnopenedSegment {
    /// The offset at which the segment begins.
    pub base_offset: Offset,
    /// The `.log` file.
    pub path: PathBuf,
    /// The error of this attempt. `None` if the file can be opened again, so that another check may find it intact.
    pub error: Option<io::Error>,
}

impl LogReader {
    /// Tries again to open the segments that their last check could not open. Blocks.
    #[must_use]
    pub fn unopened_segments(&self) -> Vec<UnopenedSegment> {
        let segments = self.segments.load_full();
        let retry = |segment: &Arc<Segment>| UnopenedSegment {
            base_offset: segment.base_offset(),
            path: segment.path("log"),
            error: segment.open_file("log").err(),
        };

        segments
            .iter()
            .filter(|segment| segment.was_unopenable())
            .map(retry)
            .collect()
    }

    /// Reads and verifies the batches with the given offsets, about `bytes_max` bytes at most. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn read_intact(
        &self,
        offsets: &Range<Offset>,
        bytes_max: usize,
    ) -> Result<IntactRecords, ReadError> {
        let offset = offsets.start;
        let local_start = self.local_log_start_offset();
        if offset < local_start {
            return Ok(IntactRecords::Absent { end: local_start });
        }

        let known = self.known_damage();
        if let Some(hole) = known.holes().find(|hole| hole.offsets.contains(&offset)) {
            let is_accepted = hole.kind == super::DamageKind::Accepted;
            return Ok(IntactRecords::Damaged {
                end: hole.offsets.end,
                is_accepted,
            });
        }

        let segments = self.segments.load_full();
        let Some(at) = segments
            .iter()
            .position(|segment| segment.next_offset() > offset)
        else {
            return Ok(IntactRecords::Absent {
                end: Offset(i64::MAX),
            });
        };

        let epochs = epochs_around(&segments, at, self.leader_epochs());
        read_intact(&segments[at], epochs, offsets, bytes_max).map_err(ReadError::of(&segments[at]))
    }
}

fn read_intact(
    segment: &Segment,
    epochs: ExpectedEpochs,
    offsets: &Range<Offset>,
    bytes_max: usize,
) -> io::Result<IntactRecords> {
    // The batch before the first one confirms its offset.
    let (file, _) = CheckedFile::open(segment)?;
    let mut scan = segment
        .scan_of_before(file, offsets.start)?
        .with_epochs(epochs);
    let mut records = Vec::new();
    let mut wanted = offsets.start;
    let mut lacking = IntactRecords::Gap {
        end: segment.next_offset(),
    };

    while !scan.is_at_end() && wanted < offsets.end && records.len() < bytes_max {
        let Some(header) = scan.intact_batch()? else {
            let place = scan.skip_damage()?;
            if overlap(&place.offsets, &(wanted..wanted.plus(1))).is_some() {
                lacking = IntactRecords::Damaged {
                    end: place.offsets.end,
                    is_accepted: false,
                };
                break;
            }

            continue;
        };

        if header.base_offset > wanted.0 {
            lacking = IntactRecords::Gap {
                end: Offset(header.base_offset),
            };
            break;
        }

        if header.last_offset() >= wanted.0 {
            records.extend_from_slice(scan.bytes(&header)?);
            wanted = Offset(header.last_offset() + 1);
        }

        scan.advance(&header);
    }

    Ok(if records.is_empty() {
        lacking
    } else {
        IntactRecords::Found(records.into())
    })
}

/// Begins to read a segment from the disk, as a check does.
pub(crate) fn scan_past_cache(segment: &Segment, position: u64) -> io::Result<SegmentScan> {
    let (file, _) = CheckedFile::open(segment)?;
    Ok(segment.scan_of(file, position))
}

/// A file that is read past the page cache. Pages that cannot be read appear as zeros, and so count as damage: a bad
/// sector in old records must not take a whole log directory offline. A file that cannot be opened appears empty.
#[derive(Debug)]
struct CheckedFile(Option<Arc<dyn DiskFile>>);

impl CheckedFile {
    /// Fails only for a shortage.
    fn open(segment: &Segment) -> io::Result<(Arc<dyn DiskFile>, FileState)> {
        let (file, state) = match segment.open_file("log") {
            Ok(file) => (Some(file), FileState::Open),
            Err(error) if Fault::of(&error) == Fault::Shortage => return Err(error),
            Err(error) if error.kind() == io::ErrorKind::NotFound => (None, FileState::Missing),
            // Readers go on with a file that is open for appends. A read past the cache would spoil that handle.
            Err(_) => match segment.appended_file() {
                Some(file) => return Ok((file, FileState::Open)),
                None => (None, FileState::Unopenable),
            },
        };

        Ok((Arc::new(Self(file)), state))
    }
}

impl DiskFile for CheckedFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let Some(file) = &self.0 else { return Ok(0) };
        match file.read_past_cache(buffer, position) {
            Err(error) if Fault::of(&error) != Fault::Shortage => {}
            read => return read,
        }

        // Page by page, so that only the unreadable pages count as damage.
        let positions = (position..).step_by(PAGE_BYTES);
        for (page, at) in buffer.chunks_mut(PAGE_BYTES).zip(positions) {
            let count = file.read_past_cache(page, at).unwrap_or(0);
            page[count..].fill(0);
        }

        Ok(buffer.len())
    }

    fn read_in_memory(&self, _: &mut [u8], _: u64) -> io::Result<usize> {
        Err(io::ErrorKind::WouldBlock.into())
    }

    fn size_bytes(&self) -> io::Result<u64> {
        self.0.as_ref().map_or(Ok(0), |file| file.size_bytes())
    }

    fn is_in_memory(&self, _: u64, _: usize) -> bool {
        false
    }

    fn region_fd(&self) -> Option<BorrowedFd<'_>> {
        None
    }

    fn load(&self, _: u64, _: usize) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn write_vectored_at(&self, _: &[IoSlice<'_>], _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn sync(&self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn set_size(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn reserve(&self, _: u64, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
