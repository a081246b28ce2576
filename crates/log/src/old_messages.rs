//! Finds segments in the message formats 0 and 1, which Apache Kafka wrote before 0.11, and on request before 3.0.

use std::io;
use std::path::{Path, PathBuf};

use dohle_protocol::record_batch::BatchHeader;
use dohle_protocol::stored_batch::{is_old_message, old_message_size};
use dohle_seams::{Disk, OpenMode};

use crate::folder::base_offset_of;

/// What an operator can do about such a segment, in whole sentences.
pub const OLD_MESSAGES_REMEDY: &str = "Let these records expire, delete them with kafka-delete-records.sh, or copy the topic to \
    a new one. Compaction does not convert them.";

/// Returns the first segment in the folder of a partition that begins in format 0 or 1. It reads one message of each segment, because
/// a topic changes to the newer format and stays there. The partition may be in use. Blocks.
///
/// # Errors
/// The disk's error, unless a file or the folder has just been deleted.
pub fn first_old_segment(disk: &dyn Disk, partition_folder: &Path) -> io::Result<Option<PathBuf>> {
    let entries = unless_deleted(disk.list(partition_folder))?;
    for entry in entries.iter().filter(|entry| base_offset_of(&entry.name, "log").is_some()) {
        let segment = partition_folder.join(&entry.name);
        if unless_deleted(begins_with_old_message(disk, &segment))? {
            return Ok(Some(segment));
        }
    }
    Ok(None)
}

fn begins_with_old_message(disk: &dyn Disk, segment: &Path) -> io::Result<bool> {
    let file = disk.open(segment, OpenMode::Read)?;
    // Unused space and damaged batches may have the same magic, but not a matching CRC.
    match old_message_size(&file.read_region(0, BatchHeader::SIZE_BYTES)?) {
        Some(size) if size as u64 <= file.size_bytes()? => Ok(is_old_message(&file.read_region(0, size)?)),
        _ => Ok(false),
    }
}

fn unless_deleted<T: Default>(result: io::Result<T>) -> io::Result<T> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(T::default()),
        other => other,
    }
}
