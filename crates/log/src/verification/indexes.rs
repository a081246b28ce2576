//! Compares the offset and time index of a segment with its batches, entry by entry.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dohle_model::Offset;
use dohle_protocol::record_batch::BatchHeader;
use dohle_seams::{Disk, DiskFile, OpenMode};

use super::Finding;
use crate::segment::index::{OFFSET_ENTRY_BYTES, TIME_ENTRY_BYTES, offset_entry, time_entry};

/// The size of a read: a multiple of both entry sizes.
const CHUNK_BYTES: usize = 48 * 1024;
const REBUILT: &str = "the next start rebuilds the index if this is the last segment or the last entry. Otherwise, delete the file \
                       while the node is shut down";

/// The entries of an index, read in order.
#[derive(Debug)]
struct Entries<const N: usize> {
    path: PathBuf,
    file: Option<Arc<dyn DiskFile>>,
    /// The number of unread bytes, and their position.
    left: u64,
    position: u64,
    buffer: Vec<u8>,
    at: usize,
    /// Whether unused space, which contains zeros, may follow the entries.
    may_have_space: bool,
    problem: Option<(Option<u64>, String)>,
}

impl<const N: usize> Entries<N> {
    fn open(disk: &dyn Disk, path: PathBuf, may_have_space: bool) -> io::Result<Self> {
        let (file, problem) = match disk.open(&path, OpenMode::Read) {
            Ok(file) => (Some(file), None),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                (None, Some((None, "the index is missing".to_owned())))
            }
            Err(error) => return Err(error),
        };

        let left = file.as_ref().map_or(Ok(0), |file| file.size_bytes())?;
        let mut entries = Self {
            path,
            file,
            left,
            position: 0,
            buffer: Vec::new(),
            at: 0,
            may_have_space,
            problem,
        };

        if !left.is_multiple_of(N as u64) {
            entries.fail(left - left % N as u64, "the last entry is incomplete");
        }

        Ok(entries)
    }

    /// Notes the first problem. The others usually follow from it.
    fn fail(&mut self, position: u64, problem: impl Into<String>) {
        self.problem
            .get_or_insert_with(|| (Some(position), problem.into()));
        self.stop();
    }

    fn stop(&mut self) {
        self.file = None;
        self.left = 0;
        self.buffer.clear();
        self.at = 0;
    }

    /// The position of the current entry.
    fn entry_position(&self) -> u64 {
        self.position - (self.buffer.len() - self.at) as u64
    }

    /// Returns the current entry, or `None` after the last one.
    fn current(&mut self) -> io::Result<Option<[u8; N]>> {
        if self.at == self.buffer.len() {
            let Some(file) = &self.file else {
                return Ok(None);
            };
            if self.left < N as u64 {
                return Ok(None);
            }

            let wanted = CHUNK_BYTES.min(usize::try_from(self.left).unwrap_or(CHUNK_BYTES) / N * N);
            self.buffer = file.read_region(self.position, wanted)?;
            self.buffer.truncate(self.buffer.len() / N * N);
            self.at = 0;
            self.position += self.buffer.len() as u64;

            self.left = if self.buffer.is_empty() {
                0
            } else {
                self.left - self.buffer.len() as u64
            };
        }

        let Some(entry) = self.buffer[self.at..].first_chunk::<N>().copied() else {
            return Ok(None);
        };

        if entry == [0; N]
            && self.may_have_space
            && self.buffer[self.at..].iter().all(|byte| *byte == 0)
        {
            self.stop();
            return Ok(None);
        }

        Ok(Some(entry))
    }

    fn advance(&mut self) {
        self.at += N;
    }

    fn finding(self) -> Option<Finding> {
        let (position, problem) = self.problem?;
        Some(match position {
            None => Finding::new(self.path, problem, "the next start rebuilds it"),
            Some(position) => Finding::new(self.path, problem, REBUILT).at(position),
        })
    }
}

/// The indexes of a segment, as far as they match the batches seen so far.
#[derive(Debug)]
pub(crate) struct Indexes {
    base: Offset,
    offsets: Entries<OFFSET_ENTRY_BYTES>,
    times: Entries<TIME_ENTRY_BYTES>,
    /// The offset of the previous entry, and whether a batch with this last offset was found.
    last_offset: Option<(i64, bool)>,
    last_time: Option<(i64, u32)>,
    max_timestamp: i64,
}

impl Indexes {
    /// Opens the indexes of the segment whose `.log` file is at `path`.
    pub(crate) fn open(
        disk: &dyn Disk,
        path: &Path,
        base: Offset,
        may_have_space: bool,
    ) -> io::Result<Self> {
        Ok(Self {
            base,
            offsets: Entries::open(disk, path.with_extension("index"), may_have_space)?,
            times: Entries::open(disk, path.with_extension("timeindex"), may_have_space)?,
            last_offset: None,
            last_time: None,
            max_timestamp: -1,
        })
    }

    /// Ends the comparison: nothing is known about the batches that follow.
    pub(crate) fn ignore(&mut self) {
        self.offsets.stop();
        self.times.stop();
        self.last_offset = None;
    }

    /// Compares the entries that belong to the next batch.
    pub(crate) fn note(&mut self, position: u64, header: &BatchHeader) -> io::Result<()> {
        self.note_offset(position, header.last_offset())?;
        self.max_timestamp = self.max_timestamp.max(header.max_timestamp);
        self.note_time(header.last_offset())
    }

    fn note_offset(&mut self, position: u64, batch_end: i64) -> io::Result<()> {
        let relative = batch_end - self.base.0;

        // Earlier releases of Kafka write one entry for several batches: the position of the first, and the offset of
        // the last.
        if let Some((offset, is_found)) = &mut self.last_offset {
            *is_found |= *offset == relative;

            if !*is_found && *offset < relative {
                let at = self.offsets.entry_position();
                self.offsets.fail(
                    at.saturating_sub(OFFSET_ENTRY_BYTES as u64),
                    "no batch ends at the offset of the entry",
                );
            }
        }

        let Some(entry) = self.offsets.current()? else {
            return Ok(());
        };

        let (offset, indexed) = offset_entry(&entry);
        if u64::from(indexed) > position {
            return Ok(());
        }

        let at = self.offsets.entry_position();
        if u64::from(indexed) < position {
            self.offsets.fail(
                at,
                format!("no batch begins at byte {indexed}, as the entry says"),
            );
        } else if i64::from(offset) < relative
            || self
                .last_offset
                .is_some_and(|(last, _)| i64::from(offset) <= last)
        {
            self.offsets.fail(
                at,
                format!(
                    "the entry has offset {}, but its batch ends at {batch_end}",
                    self.base.0 + i64::from(offset)
                ),
            );
        } else {
            self.last_offset = Some((i64::from(offset), i64::from(offset) == relative));
            self.offsets.advance();
        }

        Ok(())
    }

    fn note_time(&mut self, batch_end: i64) -> io::Result<()> {
        while let Some(entry) = self.times.current()? {
            let (timestamp, offset) = time_entry(&entry);
            if self.base.0 + i64::from(offset) > batch_end {
                break;
            }

            let at = self.times.entry_position();
            if self
                .last_time
                .is_some_and(|last| timestamp <= last.0 || offset < last.1)
            {
                self.times.fail(at, "the entries are not in order");
            } else if timestamp != self.max_timestamp {
                let problem = format!(
                    "the entry has timestamp {timestamp}, but the latest one so far is {}",
                    self.max_timestamp
                );
                self.times.fail(at, problem);
            } else {
                self.last_time = Some((timestamp, offset));
                self.times.advance();
            }
        }

        Ok(())
    }

    /// Returns what is wrong, after the last batch. `is_sealed` says whether the indexes must be complete.
    pub(crate) fn finish(mut self, is_sealed: bool) -> io::Result<Vec<Finding>> {
        if self.offsets.current()?.is_some() {
            let at = self.offsets.entry_position();
            self.offsets
                .fail(at, "the entry points beyond the last batch");
        } else if let Some((_, false)) = self.last_offset {
            let at = self
                .offsets
                .entry_position()
                .saturating_sub(OFFSET_ENTRY_BYTES as u64);
            self.offsets
                .fail(at, "no batch ends at the offset of the entry");
        }

        if self.times.current()?.is_some() {
            let at = self.times.entry_position();
            self.times
                .fail(at, "the entry belongs to a record after the last one");
        } else if is_sealed
            && self.times.file.is_some()
            && self.last_time.map_or(-1, |last| last.0) != self.max_timestamp
        {
            let at = self.times.entry_position();
            self.times.fail(
                at,
                format!("the latest timestamp, {}, has no entry", self.max_timestamp),
            );
        }

        Ok([self.offsets.finding(), self.times.finding()]
            .into_iter()
            .flatten()
            .collect())
    }
}
