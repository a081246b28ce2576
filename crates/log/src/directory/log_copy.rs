//! A copy of a log in another log directory, which grows while the log is written, until the log can continue there
//! (KIP-113).
//!
//! The copy has the same segments as the log. Their batches are copied without changes, and indexed again. Retention
//! and compaction may go on meanwhile: segments that they replace are dropped from the copy, and copied again if it has
//! a successor. After a truncation, the copy begins again.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::path::PathBuf;
use std::sync::Arc;

use dohle_config::TopicConfig;
use dohle_model::Offset;
use dohle_protocol::record_batch::BatchHeader;
use dohle_seams::{DiskFile, OpenMode};

use crate::flush::files_of_sealed;
use crate::folder::{COMPACTED_SUFFIXES, Folder, SEGMENT_SUFFIXES};
use crate::judge::{Verdict, judge_batches};
use crate::leader_epochs::LeaderEpochs;
use crate::log_reader::LogReader;
use crate::partition_log::{
    NO_SNAPSHOT, PartitionLog, index_bytes, index_interval_bytes, reserve_bytes,
};
use crate::remote::write_start;
use crate::segment::{BatchPosition, Segment};
use crate::waiting::Waiting;

/// The number of bytes that are read at once.
const CHUNK_BYTES: usize = 1024 * 1024;
/// The least that is read at once, even if fewer bytes are wanted. A batch's header is smaller than this.
const CHUNK_BYTES_MIN: usize = 512;

/// Why a log cannot be copied.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// The log cannot be read.
    #[error("cannot read the log: {0}")]
    Source(#[source] io::Error),
    /// The copy cannot be written.
    #[error("cannot write the copy: {0}")]
    Copy(#[source] io::Error),
}

/// The content of a log at one point in time, for [`LogCopy::advance`].
#[derive(Clone, Debug)]
pub struct CopySource {
    folder: Arc<Folder>,
    reader: Arc<LogReader>,
    segments: Arc<Vec<Arc<Segment>>>,
    truncations: u16,
    config: Arc<TopicConfig>,
    now_ms: i64,
}

/// The state of a copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CopyProgress {
    /// The number of bytes that were copied by this call.
    pub copied_bytes: usize,
    /// The number of bytes of the log that the copy still lacks.
    pub missing_bytes: u64,
    /// The size of the copy in bytes.
    pub size_bytes: u64,
    /// The end of the copied records.
    pub end_offset: Offset,
}

#[derive(Debug)]
struct CopiedSegment {
    source: Arc<Segment>,
    segment: Segment,
    /// Open for writing; `None` once the segment is complete, sealed and durable.
    file: Option<Arc<dyn DiskFile>>,
}

/// What [`LogCopy::prepare`] has made durable.
#[derive(Debug)]
struct DurablePart {
    /// The base offset of the active segment. Earlier ones are durable, including their names.
    active: Offset,
    /// Everything before this offset is durable.
    end: Offset,
    epochs: LeaderEpochs,
}

/// A copy of a log that is not in use yet.
#[derive(Debug)]
pub struct LogCopy {
    folder: Arc<Folder>,
    /// The copied segments, by base offset.
    segments: BTreeMap<Offset, CopiedSegment>,
    truncations: Option<u16>,
    prepared: Option<DurablePart>,
}

impl CopiedSegment {
    fn create(
        source: &Arc<Segment>,
        folder: &Arc<Folder>,
        from: &CopySource,
        is_active: bool,
    ) -> io::Result<Self> {
        folder.remove_if_there(&folder.file(source.base_offset(), "txnindex"))?;

        let reserve = if is_active {
            reserve_bytes(&from.config)
        } else {
            None
        };
        let segment = Segment::create(
            folder,
            source.base_offset(),
            index_bytes(&from.config),
            reserve,
            from.now_ms,
        )?;

        let file = folder
            .disk
            .open(&segment.path("log"), OpenMode::ReadWrite)?;
        Ok(Self {
            source: Arc::clone(source),
            segment,
            file: Some(file),
        })
    }

    fn missing_bytes(&self) -> u64 {
        self.source
            .size_bytes()
            .saturating_sub(self.segment.size_bytes())
    }

    /// Copies the next batches: at least one, and otherwise about as many bytes as requested. Returns their size, or 0
    /// at the end of the segment.
    fn copy_some(
        &self,
        wanted_bytes: usize,
        index_interval_bytes: usize,
    ) -> Result<usize, CopyError> {
        let Some(target) = &self.file else {
            return Ok(0);
        };

        let position = self.segment.size_bytes();
        let available = usize::try_from(self.missing_bytes()).unwrap_or(usize::MAX);
        if available == 0 {
            return Ok(0);
        }

        // The header after the last batch confirms its offset.
        let file = self.source.file().map_err(CopyError::Source)?;
        let read = |size: usize| {
            let read_bytes = size.saturating_add(BatchHeader::SIZE_BYTES).min(available);
            file.read_region(position, read_bytes)
                .map_err(CopyError::Source)
        };

        let mut size_max = wanted_bytes.max(CHUNK_BYTES_MIN);
        let mut bytes = read(size_max)?;

        // A batch that is larger than the requested size is read as a whole.
        if let Ok(first) = BatchHeader::decode(&bytes)
            && (size_max + 1..=available).contains(&first.size_bytes())
        {
            size_max = first.size_bytes();
            bytes = read(size_max)?;
        }

        let mut batches = Vec::new();
        let mut size = 0;
        let offsets = self.segment.next_offset()..self.source.next_offset();
        for batch in judge_batches(&bytes, offsets) {
            if batch.bytes().end > size_max || matches!(batch.verdict, Verdict::Damaged(_)) {
                break;
            }

            batches.push(BatchPosition::new(&batch.header, position + size as u64));
            size = batch.bytes().end;
        }

        if batches.is_empty() {
            let path = self.source.path("log");
            let message = format!(
                "{}: no intact batch found where one is expected, at byte {position}",
                path.display()
            );
            return Err(CopyError::Source(io::Error::new(
                io::ErrorKind::InvalidData,
                message,
            )));
        }

        target
            .write_vectored_at(&[IoSlice::new(&bytes[..size])], position)
            .map_err(CopyError::Copy)?;
        self.segment.append(&batches, index_interval_bytes);

        // First, so that another attempt after an error does not add the batches twice.
        self.segment.publish(position + size as u64);
        self.segment.write_index().map_err(CopyError::Copy)?;
        Ok(size)
    }

    /// Adopts what does not follow from the batches of the segment alone. Repeated if the end of a move fails: more
    /// transactions may have been aborted until then.
    fn finish_content(&self) -> Result<(), CopyError> {
        self.source.verify_aborted().map_err(CopyError::Source)?;
        self.segment.set_next_offset(self.source.next_offset());

        let unknown_from = self
            .segment
            .last_aborted()
            .map_or(Offset(0), |last| last.plus(1));
        let unknown = unknown_from..Offset(i64::MAX);
        let mut aborted = Vec::new();
        self.source
            .find_aborted(&unknown, Waiting::ForDisk, &mut aborted)
            .map_err(CopyError::Source)?;
        if !aborted.is_empty() {
            self.segment.add_aborted(&aborted);
        }

        Ok(())
    }

    /// Completes the copy of a sealed segment, with the producer snapshot that was taken when it was sealed, and makes
    /// it durable.
    fn complete(&mut self, from: &Folder, to: &Folder) -> Result<(), CopyError> {
        self.finish_content()?;
        copy_snapshot(from, to, self.source.next_offset())?;
        self.segment.seal().map_err(CopyError::Copy)?;

        for file in files_of_sealed(to, &self.segment).map_err(CopyError::Copy)? {
            file.sync().map_err(CopyError::Copy)?;
        }

        self.segment.set_durable();
        self.file = None;
        Ok(())
    }
}

/// Copies the producer snapshot at `offset`, if there is one, and makes it durable.
fn copy_snapshot(from: &Folder, to: &Folder, offset: Offset) -> Result<(), CopyError> {
    let bytes = match from.disk.read_to_end(&from.file(offset, "snapshot")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        other => other.map_err(CopyError::Source)?,
    };

    let write = || {
        let file = to
            .disk
            .open(&to.file(offset, "snapshot"), OpenMode::CreateOrOpen)?;
        file.set_size(0)?;
        file.write_vectored_at(&[IoSlice::new(&bytes)], 0)?;
        file.sync()
    };

    write().map_err(CopyError::Copy)
}

impl LogCopy {
    /// Begins a copy in an existing folder, for a log with the same disk as `source`.
    #[must_use]
    pub fn new(source: &CopySource, folder: PathBuf) -> Self {
        let Folder {
            disk, open_files, ..
        } = &*source.folder;
        let folder = Folder {
            disk: Arc::clone(disk),
            path: folder,
            open_files: Arc::clone(open_files),
        };

        Self {
            folder: Arc::new(folder),
            segments: BTreeMap::new(),
            truncations: None,
            prepared: None,
        }
    }

    /// Copies about `bytes_max` bytes of batches that are missing. Blocks.
    ///
    /// # Errors
    /// See [`CopyError`]. If [`PartitionLog::has_changed_since`] the source was determined, an error in reading it has
    /// no meaning, and the copy can continue with a new one.
    pub fn advance(
        &mut self,
        source: &CopySource,
        bytes_max: usize,
    ) -> Result<CopyProgress, CopyError> {
        if !source.reader.damaged_segments().is_empty() {
            let message = "it has damaged records, which have to be repaired or given up first";
            return Err(CopyError::Source(io::Error::new(
                io::ErrorKind::InvalidData,
                message,
            )));
        }

        self.drop_outdated(source).map_err(CopyError::Copy)?;

        let mut copied_bytes = 0;
        let interval = index_interval_bytes(&source.config);
        let last = source.segments.len() - 1;
        for (at, from) in source.segments.iter().enumerate() {
            let copied = match self.segments.entry(from.base_offset()) {
                std::collections::btree_map::Entry::Occupied(entry) => entry.into_mut(),
                std::collections::btree_map::Entry::Vacant(entry) => {
                    if at == 0 {
                        // The other snapshots are copied with the segment before them.
                        copy_snapshot(&source.folder, &self.folder, from.base_offset())?;
                    }

                    let created = CopiedSegment::create(from, &self.folder, source, at == last);
                    entry.insert(created.map_err(CopyError::Copy)?)
                }
            };

            if copied.file.is_none() {
                continue;
            }

            while copied_bytes < bytes_max {
                match copied.copy_some((bytes_max - copied_bytes).min(CHUNK_BYTES), interval)? {
                    0 => break,
                    size => copied_bytes += size,
                }
            }

            if copied.missing_bytes() > 0 {
                break;
            }

            if at < last {
                copied.complete(&source.folder, &self.folder)?;
            }

            if copied_bytes >= bytes_max {
                break;
            }
        }

        let size_of = |segments: &[Arc<Segment>]| {
            segments
                .iter()
                .map(|segment| segment.size_bytes())
                .sum::<u64>()
        };

        let size_bytes = self
            .segments
            .values()
            .map(|copied| copied.segment.size_bytes())
            .sum();

        Ok(CopyProgress {
            copied_bytes,
            missing_bytes: size_of(&source.segments).saturating_sub(size_bytes),
            size_bytes,
            end_offset: self
                .segments
                .values()
                .next_back()
                .map_or(Offset(0), |copied| copied.segment.next_offset()),
        })
    }

    /// Drops the segments that the log no longer has.
    fn drop_outdated(&mut self, source: &CopySource) -> io::Result<()> {
        if self.truncations != Some(source.truncations) {
            // Any offset may belong to other records now.
            self.segments.clear();

            for base_offset in self.folder.offsets_of("log")? {
                self.folder.remove_segment(base_offset)?;
            }

            for offset in self.folder.offsets_of("snapshot")? {
                self.folder
                    .remove_if_there(&self.folder.file(offset, "snapshot"))?;
            }

            self.prepared = None;
            self.truncations = Some(source.truncations);
            return Ok(());
        }

        let position = |base: Offset| {
            source
                .segments
                .binary_search_by_key(&base, |segment| segment.base_offset())
        };
        let is_current = |base: Offset, copied: &CopiedSegment| {
            position(base).is_ok_and(|at| Arc::ptr_eq(&source.segments[at], &copied.source))
        };

        let outdated: Vec<_> = self
            .segments
            .iter()
            .filter(|(base, copied)| !is_current(**base, copied))
            .map(|(base, _)| *base)
            .collect();

        for base in outdated {
            self.prepared = None;

            // A segment that was compacted still begins with the same snapshot.
            let suffixes = if position(base).is_ok() {
                &COMPACTED_SUFFIXES[..]
            } else {
                &SEGMENT_SUFFIXES
            };

            for suffix in suffixes {
                self.folder
                    .remove_if_there(&self.folder.file(base, suffix))?;
            }

            // Last, so that another attempt after an error removes the other files.
            self.segments.remove(&base);
        }

        Ok(())
    }

    /// Makes the copy durable as far as it has come, so that little is left to do while the log is locked. Blocks.
    ///
    /// # Errors
    /// Returns [`CopyError::Copy`].
    pub fn prepare(&mut self, source: &CopySource) -> Result<(), CopyError> {
        let Some((base, copied)) = self.segments.last_key_value() else {
            return Ok(());
        };

        let end = copied.segment.next_offset();
        let prepared = (|| {
            if let Some(file) = &copied.file {
                file.sync()?;
            }

            let current = source.reader.epochs.read().clone();
            let mut epochs = current.copy_to(&self.folder.path)?;
            if let Some(path) = epochs.file_to_sync()? {
                self.folder.disk.open(&path, OpenMode::Read)?.sync()?;
            }

            self.folder.sync()?;
            Ok(DurablePart {
                active: *base,
                end,
                epochs,
            })
        })();

        self.prepared = Some(prepared.map_err(CopyError::Copy)?);
        Ok(())
    }

    /// Returns the folder of the copy.
    #[must_use]
    pub fn path(&self) -> &std::path::Path {
        &self.folder.path
    }

    /// Whether all but at most `missing_max` bytes of the active segment are there and prepared.
    fn is_nearly_complete(&self, source: &CopySource, missing_max: u64) -> bool {
        let (active, sealed) = source
            .segments
            .split_last()
            .expect("a log has a segment at least");
        let is_copied = |segment: &Arc<Segment>| {
            let copied = self.segments.get(&segment.base_offset());
            copied.filter(|copied| Arc::ptr_eq(&copied.source, segment))
        };

        self.truncations == Some(source.truncations)
            && self.segments.len() == source.segments.len()
            && self
                .prepared
                .as_ref()
                .is_some_and(|prepared| prepared.active == active.base_offset())
            && is_copied(active).is_some_and(|copied| copied.missing_bytes() <= missing_max)
            && sealed
                .iter()
                .all(|segment| is_copied(segment).is_some_and(|copied| copied.file.is_none()))
    }
}

impl PartitionLog {
    /// Returns what a copy needs to know.
    #[must_use]
    pub fn copy_source(&self, now_ms: i64) -> CopySource {
        CopySource {
            folder: Arc::clone(&self.folder),
            reader: Arc::clone(&self.reader),
            segments: Arc::clone(&self.reader.segments.load()),
            truncations: self.truncations,
            config: Arc::clone(&self.config),
            now_ms,
        }
    }

    /// Whether segments were added, replaced, removed or truncated.
    #[must_use]
    pub fn has_changed_since(&self, source: &CopySource) -> bool {
        self.truncations != source.truncations
            || !Arc::ptr_eq(&self.reader.segments.load(), &source.segments)
    }

    /// Copies the last records, if these are at most `missing_max` bytes. Returns false if there are more, or if
    /// [`LogCopy::prepare`] was not called since the log was rolled. All records below the recovery point are then
    /// durable in the copy, too. Blocks.
    ///
    /// # Errors
    /// See [`CopyError`]. The log is unchanged. After a [`Fault::Shortage`](dohle_seams::Fault), the copy can be
    /// completed later; otherwise it must be discarded.
    pub fn complete_copy(
        &self,
        copy: &mut LogCopy,
        missing_max: u64,
        now_ms: i64,
    ) -> Result<bool, CopyError> {
        let source = self.copy_source(now_ms);
        if !copy.is_nearly_complete(&source, missing_max) {
            return Ok(false);
        }

        let progress = copy.advance(&source, usize::MAX)?;
        assert_eq!(
            progress.missing_bytes, 0,
            "{}: a locked log has no other writer",
            self.topic_partition
        );

        let LogCopy {
            folder,
            segments,
            prepared: Some(prepared),
            ..
        } = copy
        else {
            return Ok(false);
        };

        let active = segments
            .values()
            .next_back()
            .expect("a log has a segment at least");
        active.finish_content()?;

        if self.reader.was_tiered() {
            write_start(folder, self.reader.log_start_offset()).map_err(CopyError::Copy)?;
        }

        let damage = self.reader.known_damage();
        if !damage.is_empty() {
            damage.write(folder).map_err(CopyError::Copy)?;
        }

        let epochs = self.reader.epochs.read().clone();
        if !epochs.has_same_entries(&prepared.epochs) {
            prepared.epochs = epochs.copy_to(&folder.path).map_err(CopyError::Copy)?;
        }

        if self.reader.durable_end() > prepared.end
            && let Some(file) = &active.file
        {
            file.sync().map_err(CopyError::Copy)?;
        }

        Ok(true)
    }

    /// Continues with a completed copy, whose folder has been renamed to `path`. Readers of the old files can go on.
    ///
    /// # Panics
    /// If the copy was not completed by [`Self::complete_copy`].
    pub fn continue_in(&mut self, copy: &mut LogCopy, path: PathBuf) {
        let prepared = copy.prepared.take().expect("completed before");
        let Folder {
            disk, open_files, ..
        } = &*copy.folder;
        let folder = Arc::new(Folder {
            disk: Arc::clone(disk),
            path,
            open_files: Arc::clone(open_files),
        });

        let segments: Vec<_> = std::mem::take(&mut copy.segments)
            .into_values()
            .map(|copied| {
                let mut segment = copied.segment;
                segment.set_folder(&folder);
                Arc::new(segment)
            })
            .collect();

        let mut epochs = prepared.epochs;
        epochs.set_folder(&folder.path);
        *self.reader.epochs.write() = epochs;
        self.reader.segments.store(Arc::new(segments));

        self.folder = folder;
        self.names_changed = true;
        self.has_unflushed_records = true;
        self.snapshot_offset = NO_SNAPSHOT;
        self.note_synced_segments();
    }
}
