//! Checks stored files without changing them: every batch, and whether indexes, snapshots and checkpoints match the
//! batches.
//!
//! [`StoredLogs::find`] lists the logs in a folder, and [`StoredLog::verify`] checks one. Logs can be checked in
//! parallel. Memory does not grow with the size of a log.
//!
//! The node of a log directory may be running. Records that it is writing do not count as damage then, and
//! neither do segments that it deletes or compacts meanwhile.

mod directory;
pub(crate) mod indexes;
mod log;
mod transactions;

use std::fmt::{self, Display, Formatter};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use dohle_model::Offset;
use dohle_seams::Disk;

use crate::directory::log_directory::LogDirectoryError;

/// Something wrong with a file. The [`Display`] form is a single line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The file or folder.
    pub path: PathBuf,
    /// The position of the first affected byte.
    pub position: Option<u64>,
    /// The offset of the first affected record.
    pub offset: Option<Offset>,
    /// The problem.
    pub problem: String,
    /// The consequence, and the remedy if the next start does not repair it.
    pub consequence: String,
}

impl Finding {
    pub(crate) fn new(
        path: impl Into<PathBuf>,
        problem: impl Into<String>,
        consequence: impl Into<String>,
    ) -> Self {
        Self {
            path: path.into(),
            position: None,
            offset: None,
            problem: problem.into(),
            consequence: consequence.into(),
        }
    }

    pub(crate) fn at(self, position: u64) -> Self {
        Self {
            position: Some(position),
            ..self
        }
    }

    pub(crate) fn starting_at(self, offset: Offset) -> Self {
        Self {
            offset: Some(offset),
            ..self
        }
    }
}

impl Display for Finding {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: ", self.path.display())?;

        match (self.position, self.offset) {
            (Some(position), Some(offset)) => {
                write!(formatter, "byte {position}, offset {offset}: ")?
            }
            (Some(position), None) => write!(formatter, "byte {position}: ")?,
            (None, Some(offset)) => write!(formatter, "offset {offset}: ")?,
            (None, None) => {}
        }

        write!(formatter, "{}: {}", self.problem, self.consequence)
    }
}

/// How much was checked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CheckedAmount {
    /// The number of partitions.
    pub partitions: u64,
    /// The number of segments.
    pub segments: u64,
    /// The number of valid batches.
    pub batches: u64,
    /// The number of records in the valid batches.
    pub records: u64,
    /// The size of the segments, without their indexes.
    pub bytes: u64,
    /// The number of files that an earlier recovery has set aside because valid batches followed the damage.
    pub kept_files: u64,
}

impl CheckedAmount {
    /// Adds what was checked elsewhere.
    pub fn add(&mut self, other: &Self) {
        self.partitions += other.partitions;
        self.segments += other.segments;
        self.batches += other.batches;
        self.records += other.records;
        self.bytes += other.bytes;
        self.kept_files += other.kept_files;
    }
}

/// How a log directory was left, and what its checkpoints say about a log.
#[derive(Clone, Copy, Debug, Default)]
struct CheckContext {
    /// Whether a node is using the log directory.
    is_running: bool,
    /// Whether the node was shut down cleanly, so that the next start trusts the files.
    is_clean: bool,
    /// All records below this offset are durable.
    recovery_point: Offset,
    high_watermark: Offset,
    log_start_offset: Offset,
    cleaned_end: Offset,
}

/// A log that can be checked.
#[derive(Clone, Debug)]
pub struct StoredLog {
    disk: Arc<dyn Disk>,
    folder: PathBuf,
    size_bytes: u64,
    context: CheckContext,
}

impl StoredLog {
    /// Returns the partition's folder.
    #[must_use]
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Returns the size of the segments, without their indexes.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    /// Checks the log, and calls `report` for everything wrong with it. Adds the number of bytes read so far to
    /// `progress`. Blocks.
    #[must_use]
    pub fn verify(&self, progress: &AtomicU64, report: &mut dyn FnMut(Finding)) -> CheckedAmount {
        let mut reported = 0;
        let verified = log::verify(self, report, &mut |bytes| {
            reported += bytes;
            progress.fetch_add(bytes, Ordering::Relaxed);
        });

        // Damaged segments are not read to their end.
        progress.fetch_add(self.size_bytes.saturating_sub(reported), Ordering::Relaxed);
        verified
    }
}

/// The logs in a folder.
#[derive(Clone, Debug)]
pub struct StoredLogs {
    /// The logs, in no particular order.
    pub logs: Vec<StoredLog>,
    /// Whether a node is using the log directory.
    pub is_running: bool,
    /// The problems of the log directory itself.
    pub findings: Vec<Finding>,
}

impl StoredLogs {
    /// Lists the logs in `folder`, which is a log directory or the folder of a partition, and checks the files of the
    /// log directory. Tries the lock of the log directory for a moment, to find out whether a node is running.
    ///
    /// # Errors
    /// If the folder cannot be read, or is neither.
    pub fn find(disk: &Arc<dyn Disk>, folder: &Path) -> Result<Self, LogDirectoryError> {
        directory::find(disk, folder)
    }
}
