//! Sets aside the data that a recovery removes from a log.
//!
//! A log must end at the first damage, because offsets without records cannot be told apart from lost ones. After a
//! crash, that is usually an incomplete last write. But a failing disk may have damaged an acknowledged batch, and a
//! power failure may have kept later writes. So the rest goes to files that nothing reads: an operator can search them
//! for records that no other replica has.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dohle_model::{Offset, TopicPartition};
use dohle_seams::{Disk, DiskFile, Fault, OpenMode};

use crate::folder::{DAMAGED_SUFFIX, Folder};
use crate::recovery::batch_search::BatchSearch;
use crate::segment::batch_walk::SWEEP_BYTES;

/// Data that was removed from a log, and set aside.
#[derive(Debug)]
pub(crate) struct DamagedTail {
    path: PathBuf,
    size_bytes: u64,
    batch_count: u64,
    /// The offsets of the valid batches, both inclusive.
    offsets: Option<(i64, i64)>,
}

impl DamagedTail {
    /// Whether the recovery goes on although the data could not be set aside, with a warning. A full disk is a common
    /// cause of an incomplete write, and the node has to start to make room.
    fn may_be_discarded_after(&self, error: &io::Error) -> bool {
        let is_discarded = self.batch_count == 0 && Fault::of(error) == Fault::Shortage;
        if is_discarded {
            tracing::warn!(path = %self.path.display(), %error, "cannot set aside an incomplete batch; discarding it");
        }
        is_discarded
    }

    pub(crate) fn report(&self, topic_partition: &TopicPartition) {
        tracing::warn!(
            %topic_partition,
            path = %self.path.display(),
            size_bytes = self.size_bytes,
            valid_batches = self.batch_count,
            first_offset = self.offsets.map(|(first, _)| first),
            last_offset = self.offsets.map(|(_, last)| last),
            "set aside what recovery has cut from a log; the file can be deleted if other replicas have the records"
        );
    }
}

/// Copies the end of a segment's file from `position` on, unless it is all zeros, and syncs the copy. `base_offset` is
/// that of the segment, and `offset` the new end of the log. The caller may then truncate the file.
///
/// # Errors
/// Returns the disk's error, for example if there is no space for the copy of valid batches. The file must then not be
/// truncated.
pub(crate) fn copy_end(
    folder: &Folder,
    file: &Arc<dyn DiskFile>,
    position: u64,
    base_offset: Offset,
    offset: Offset,
) -> io::Result<Option<DamagedTail>> {
    let size = file.size_bytes()?;
    let Some(mut tail) = look_for_batches(file, position, size, base_offset)? else {
        return Ok(None);
    };

    tail.path = unused_path(folder, offset)?;

    let copied =
        copy_region(&*folder.disk, file, position..size, &tail.path).and_then(|()| folder.sync());
    if let Err(error) = copied {
        // An incomplete copy is of no use, and the next attempt would choose another name.
        let _ = folder.remove_if_there(&tail.path);

        if tail.may_be_discarded_after(&error) {
            return Ok(None);
        }

        let message = format!(
            "cannot set aside {} bytes that follow damage at byte {position}: {error}",
            size - position
        );
        return Err(io::Error::new(error.kind(), message));
    }

    Ok(Some(tail))
}

/// Copies a region of a file to a new one, and syncs that. Its name is not synced.
pub(crate) fn copy_region(
    disk: &dyn Disk,
    file: &Arc<dyn DiskFile>,
    region: Range<u64>,
    path: &Path,
) -> io::Result<()> {
    let Range {
        start: from,
        end: to,
    } = region;
    let target = disk.open(path, OpenMode::CreateNew)?;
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

    target.sync()
}

/// Renames the `.log` file of a segment unless it is empty or all zeros. The caller removes the other files, and syncs
/// the folder.
pub(crate) fn rename_segment(
    folder: &Folder,
    base_offset: Offset,
) -> io::Result<Option<DamagedTail>> {
    let path = folder.file(base_offset, "log");
    let file = folder.disk.open(&path, OpenMode::Read)?;
    let Some(mut tail) = look_for_batches(&file, 0, file.size_bytes()?, base_offset)? else {
        return Ok(None);
    };

    tail.path = unused_path(folder, base_offset)?;

    match folder.disk.rename(&path, &tail.path) {
        Err(error) if tail.may_be_discarded_after(&error) => Ok(None),
        renamed => renamed.map(|()| Some(tail)),
    }
}

/// Counts the valid batches between two positions of a file. Returns `None` if there are only zeros.
fn look_for_batches(
    file: &Arc<dyn DiskFile>,
    from: u64,
    to: u64,
    offset: Offset,
) -> io::Result<Option<DamagedTail>> {
    let mut search = BatchSearch::new(Arc::clone(file), from..to, offset..Offset(i64::MAX));
    let mut tail = DamagedTail {
        path: PathBuf::new(),
        size_bytes: to - from,
        batch_count: 0,
        offsets: None,
    };

    while let Some(found) = search.next_batch()? {
        let first = tail
            .offsets
            .map_or(found.header.base_offset, |(first, _)| first);
        tail.offsets = Some((first, found.header.last_offset()));
        tail.batch_count += 1;
    }

    // Zeros are space that was reserved, or never written.
    for position in (from..to).step_by(SWEEP_BYTES) {
        let bytes = file.read_region(position, SWEEP_BYTES)?;
        if bytes.iter().any(|byte| *byte != 0) {
            return Ok(Some(tail));
        }
    }

    Ok(None)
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
