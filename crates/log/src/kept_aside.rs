//! Keeps data that a recovery removes from a log, although it contains valid batches.
//!
//! After a crash, only the last writes are incomplete, and nothing follows them. If valid batches follow the damage, the disk has
//! failed, or a power failure has kept later writes but lost earlier ones. The log must still end at the damage, because offsets
//! without records cannot be told apart from lost ones. The rest is kept in files that nothing reads: an operator can search
//! them for records that no other replica has.

use std::io::{self, IoSlice};
use std::path::PathBuf;
use std::sync::Arc;

use dohle_model::{Offset, TopicPartition};
use dohle_seams::{DiskFile, OpenMode};

use crate::batch_search::BatchSearch;
use crate::batch_walk::SWEEP_BYTES;
use crate::folder::{DAMAGED_SUFFIX, Folder};

/// Data that was removed from a log, and kept.
#[derive(Debug)]
pub(crate) struct QuarantinedData {
    path: PathBuf,
    size_bytes: u64,
    batch_count: u64,
    /// The offsets of the valid batches, both inclusive.
    first_offset: Offset,
    last_offset: Offset,
}

impl QuarantinedData {
    pub(crate) fn report(&self, topic_partition: &TopicPartition) {
        tracing::warn!(
            %topic_partition,
            path = %self.path.display(),
            size_bytes = self.size_bytes,
            valid_batches = self.batch_count,
            first_offset = self.first_offset.0,
            last_offset = self.last_offset.0,
            "kept data that follows damage in a log; it is no longer part of the log, and can be deleted if other replicas have it"
        );
    }
}

/// Copies the end of a segment's file from `position` on, if it contains valid batches, and syncs the copy.
/// `base_offset` is that of the segment, and `offset` the new end of the log. The caller
/// may then truncate the file.
///
/// # Errors
/// Returns the disk's error, for example if there is no space for the copy. The file must then not be truncated.
pub(crate) fn copy_end(
    folder: &Folder,
    file: &Arc<dyn DiskFile>,
    position: u64,
    base_offset: Offset,
    offset: Offset,
) -> io::Result<Option<QuarantinedData>> {
    let size = file.size_bytes()?;
    let Some(mut kept) = look_for_batches(file, position, size, base_offset)? else { return Ok(None) };
    kept.path = unused_path(folder, offset)?;
    let copied = copy(folder, file, position, size, &kept);
    if let Err(error) = copied {
        // An incomplete copy is of no use, and the next attempt would choose another name.
        let _ = folder.remove_if_there(&kept.path);
        let message = format!("cannot keep {} bytes that follow damage at byte {position}: {error}", size - position);
        return Err(io::Error::new(error.kind(), message));
    }
    Ok(Some(kept))
}

fn copy(folder: &Folder, file: &Arc<dyn DiskFile>, from: u64, to: u64, kept: &QuarantinedData) -> io::Result<()> {
    let target = folder.disk.open(&kept.path, OpenMode::CreateNew)?;
    let mut position = from;
    while position < to {
        let wanted = SWEEP_BYTES.min(usize::try_from(to - position).unwrap_or(SWEEP_BYTES));
        let bytes = file.read_region(position, wanted)?;
        if bytes.is_empty() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        target.write_vectored_at(&[IoSlice::new(&bytes)], position - from)?;
        position += bytes.len() as u64;
    }
    target.sync()?;
    folder.sync()
}

/// Renames the `.log` file of a segment if it contains valid batches. The caller removes the other files, and syncs the folder.
pub(crate) fn rename_segment(folder: &Folder, base_offset: Offset) -> io::Result<Option<QuarantinedData>> {
    let path = folder.file(base_offset, "log");
    let file = folder.disk.open(&path, OpenMode::Read)?;
    let Some(mut kept) = look_for_batches(&file, 0, file.size_bytes()?, base_offset)? else { return Ok(None) };
    kept.path = unused_path(folder, base_offset)?;
    folder.disk.rename(&path, &kept.path)?;
    Ok(Some(kept))
}

fn look_for_batches(
    file: &Arc<dyn DiskFile>,
    from: u64,
    to: u64,
    offset: Offset,
) -> io::Result<Option<QuarantinedData>> {
    let mut search = BatchSearch::new(Arc::clone(file), from..to, offset..Offset(i64::MAX));
    let Some(first) = search.next_batch()? else { return Ok(None) };
    let (mut last, mut batch_count) = (first, 1);
    while let Some(found) = search.next_batch()? {
        last = found;
        batch_count += 1;
    }
    Ok(Some(QuarantinedData {
        path: PathBuf::new(),
        size_bytes: to - from,
        batch_count,
        first_offset: Offset(first.header.base_offset),
        last_offset: Offset(last.header.last_offset()),
    }))
}

/// Returns a path that no earlier recovery has used.
fn unused_path(folder: &Folder, offset: Offset) -> io::Result<PathBuf> {
    let mut path = folder.file(offset, &format!("log{DAMAGED_SUFFIX}"));
    let mut number = 1;
    while folder.disk.facts(&path)?.is_some() {
        number += 1;
        path = folder.file(offset, &format!("log.{number}{DAMAGED_SUFFIX}"));
    }
    Ok(path)
}
