//! Finds segments in the message formats 0 and 1, which Apache Kafka wrote before 0.11, and on request before 3.0.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dohle_protocol::record_batch::BatchHeader;
use dohle_protocol::stored_batch::{is_old_message, old_message_size};
use dohle_seams::{Disk, OpenMode};

use crate::folder::base_offset_of;
use crate::segment::batch_walk::{BatchWalk, LOOKUP_BYTES};

/// What an operator can do about such a segment, in whole sentences.
pub const OLD_MESSAGES_REMEDY: &str = "Let these records expire, delete them with kafka-delete-records.sh, or copy the topic to \
    a new one. Compaction does not convert them.";

/// Returns the first segment in the folder of a partition that has a message in format 0 or 1. The partition may be in
/// use. Blocks.
///
/// Kafka forgets all leader epochs whenever it appends such a message. So only segments that begin before the first
/// epoch are read to their end, which spares a running broker a pass over all its data. Of the others, this reads one
/// message.
///
/// # Errors
/// The disk's error, unless a file or the folder has just been deleted.
pub fn first_old_segment(disk: &dyn Disk, partition_folder: &Path) -> io::Result<Option<PathBuf>> {
    let entries = unless_deleted(disk.list(partition_folder))?;
    let epochs_start = first_epoch_start(disk, partition_folder);
    for entry in entries {
        let Some(base_offset) = base_offset_of(&entry.name, "log") else {
            continue;
        };

        let segment = partition_folder.join(&entry.name);
        let is_suspect = epochs_start.is_none_or(|start| base_offset.0 < start);
        if unless_deleted(has_old_message(disk, &segment, is_suspect))? {
            return Ok(Some(segment));
        }
    }

    Ok(None)
}

/// The offset at which the first leader epoch begins. `None` if there is none, or if the file cannot be read.
fn first_epoch_start(disk: &dyn Disk, partition_folder: &Path) -> Option<i64> {
    let bytes = disk
        .read_to_end(&partition_folder.join("leader-epoch-checkpoint"))
        .ok()?;
    let entry = str::from_utf8(&bytes).ok()?.split_inclusive('\n').nth(2)?;
    entry.strip_suffix('\n')?.split_once(' ')?.1.parse().ok()
}

fn has_old_message(disk: &dyn Disk, segment: &Path, is_suspect: bool) -> io::Result<bool> {
    let file = disk.open(segment, OpenMode::Read)?;
    let file_size = file.size_bytes()?;
    let end = if is_suspect { file_size } else { 0 };
    let mut walk = BatchWalk::new(Arc::clone(&file), 0, end, LOOKUP_BYTES);
    loop {
        match walk.header() {
            Ok(Some(header)) => walk.advance(&header),
            Err(error) if error.kind() != io::ErrorKind::Unsupported => return Err(error),
            // A last message may be shorter than the header of a batch.
            Ok(None) | Err(_) => break,
        }
    }

    let position = walk.position();
    // Unused space and damaged batches may have the same magic, but not a matching CRC.
    match old_message_size(&file.read_region(position, BatchHeader::SIZE_BYTES)?) {
        Some(size) if position + size as u64 <= file_size => {
            Ok(is_old_message(&file.read_region(position, size)?))
        }
        _ => Ok(false),
    }
}

fn unless_deleted<T: Default>(result: io::Result<T>) -> io::Result<T> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(T::default()),
        other => other,
    }
}
