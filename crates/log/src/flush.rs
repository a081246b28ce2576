//! Flushing a log: the files to sync are collected under the log's lock, and synced after releasing it.

use std::io;
use std::sync::Arc;

use dohle_model::Offset;
use dohle_seams::{DiskFile, Fault, OpenMode};

use crate::folder::Folder;
use crate::segment::Segment;

/// The files to sync. Created under the log's lock, run without it.
#[derive(Debug)]
pub struct FlushWork {
    /// The files to sync. They are opened in advance, so that retention may rename them in the meantime.
    pub(crate) files: io::Result<Vec<Arc<dyn DiskFile>>>,
    /// The folder, if names in it have changed.
    pub(crate) folder: Option<Arc<Folder>>,
    pub(crate) flushed: FlushResult,
}

/// The result of a flush.
#[derive(Debug)]
pub struct FlushResult {
    pub(crate) end_offset: Offset,
    pub(crate) sealed: Vec<Arc<Segment>>,
    pub(crate) active: Arc<Segment>,
    /// The size of the active segment when the flush started.
    pub(crate) active_bytes: u64,
    /// The log's number of truncations when the flush started.
    pub(crate) truncations: u16,
}

impl FlushWork {
    /// Syncs the files. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error. After a [`Fault::Shortage`](dohle_seams::Fault), the flush can be repeated once
    /// [`PartitionLog::on_flush_failed`](crate::PartitionLog::on_flush_failed) has been called. Otherwise the log
    /// directory must be taken offline because it is unknown which data is durable.
    pub fn run(self) -> io::Result<FlushResult> {
        self.run_reporting(|| ())
    }

    /// Like [`Self::run`], and calls `on_synced` after each sync, so that a slow disk can be told from a stalled one.
    ///
    /// # Errors
    /// The errors of [`Self::run`].
    pub fn run_reporting(self, on_synced: impl Fn()) -> io::Result<FlushResult> {
        for file in self.files? {
            file.sync().map_err(lost)?;
            on_synced();
        }

        if let Some(folder) = self.folder {
            folder.sync()?;
            on_synced();
        }

        Ok(self.flushed)
    }
}

/// Turns a shortage during a sync into a failure of the disk. If a disk turns out to be full only when it is synced, it
/// has lost data that it had accepted. Trying again does not help.
pub(crate) fn lost(error: io::Error) -> io::Error {
    if Fault::of(&error) == Fault::Shortage {
        io::Error::other(error)
    } else {
        error
    }
}

/// Opens all files of a sealed segment, and the producer snapshot taken when it was sealed.
pub(crate) fn files_of_sealed(
    folder: &Folder,
    segment: &Segment,
) -> io::Result<Vec<Arc<dyn DiskFile>>> {
    let mut files = Vec::new();
    let snapshot = folder.file(segment.next_offset(), "snapshot");
    let indexes = ["log", "index", "timeindex", "txnindex"].map(|suffix| segment.path(suffix));
    for path in indexes.into_iter().chain([snapshot]) {
        match folder.disk.open(&path, OpenMode::Read) {
            Ok(file) => files.push(file),
            // Segments sealed by recovery have no snapshot. If another file was removed, readers report it.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }

    Ok(files)
}
