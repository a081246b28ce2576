//! Gives the base sequence 0 to the batches of `__consumer_offsets` in which earlier releases wrote -1: those with the
//! offsets of a transaction. Kafka's cleaner gives up on a partition once it has to remove a part of such a batch.
//!
//! A log is repaired before it is opened, and a follower repairs what it copies. Batches keep their sizes, so indexes
//! stay valid. The sequences of these batches are never checked, so replicas may differ in them.

use std::borrow::Cow;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use dohle_model::{Offset, TopicPartition};
use dohle_protocol::record_batch::{BatchHeader, crc_is_right};
use dohle_seams::{DiskFile, Fault, OpenMode};

use crate::folder::{FileRole, Folder};
use crate::gaps::batch_headers;
use crate::segment::batch_walk::{BatchWalk, SWEEP_BYTES};

/// An empty file in the folder of a log that needs no repair. Its suffix makes Kafka and earlier releases remove it
/// when they open the log, to which they may then add such batches again.
pub(crate) const REPAIRED_FILE: &str = "sequences-repaired.deleted";

const CONSUMER_OFFSETS: &str = "__consumer_offsets";
/// The position of the checksum in a batch. It covers all that follows.
const CRC: Range<usize> = 17..21;
const BASE_SEQUENCE: Range<usize> = 53..57;

/// Returns the fetched `records` with all complete batches repaired. Copies them only if one needs it.
pub(crate) fn repair_fetched<'a>(
    topic_partition: &TopicPartition,
    records: &'a Bytes,
) -> Cow<'a, Bytes> {
    if topic_partition.topic.as_str() != CONSUMER_OFFSETS {
        return Cow::Borrowed(records);
    }

    let mut copy = None;
    let mut position = 0;
    for header in batch_headers(records) {
        let end = position + header.size_bytes();
        if lacks_sequence(&header) {
            repair_batch(&mut copy.get_or_insert_with(|| records.to_vec())[position..end]);
        }
        position = end;
    }

    copy.map_or(Cow::Borrowed(records), |copy| Cow::Owned(copy.into()))
}

/// Repairs all segments of a log, unless that has been done. None may be open or await a swap. Blocks.
///
/// # Errors
/// Returns the error of a failing disk. If only space is lacking or one file is at fault, the next start tries again.
pub(crate) fn repair_log(topic_partition: &TopicPartition, folder: &Folder) -> io::Result<()> {
    if topic_partition.topic.as_str() != CONSUMER_OFFSETS {
        return Ok(());
    }

    let mark = folder.path.join(REPAIRED_FILE);
    if folder.disk.facts(&mark)?.is_some() {
        return Ok(());
    }

    let bases = folder.offsets_of("log")?;
    let repaired = bases
        .iter()
        .try_for_each(|base| repair_segment(folder, *base));

    if !bases.is_empty() {
        // Also after a failure: a replaced segment must not return once its successor has taken appends.
        folder.sync()?;
    }

    match repaired.and_then(|()| folder.disk.open(&mark, OpenMode::CreateOrOpen)) {
        Err(error) if Fault::of(&error) != Fault::Disk => {
            tracing::warn!(
                %topic_partition,
                %error,
                "cannot make sure that Apache Kafka can compact this log; the next start tries again"
            );

            Ok(())
        }
        other => other.map(drop),
    }
}

/// Replaces a segment's file as a whole, because a power failure could tear a sequence from its checksum. Every
/// release, and Kafka, removes an unfinished copy.
fn repair_segment(folder: &Folder, base_offset: Offset) -> io::Result<()> {
    let path = folder.file(base_offset, "log");
    let copy_path = folder.file_as(base_offset, "log", FileRole::Cleaned);

    let file = folder.disk.open(&path, OpenMode::Read)?;
    if !needs_repair(&file)? {
        return Ok(());
    }

    let copy = folder.disk.open(&copy_path, OpenMode::CreateNew)?;
    let replaced =
        write_repaired(&file, &*copy).and_then(|()| folder.disk.rename(&copy_path, &path));
    if let Err(error) = replaced {
        folder.remove_if_there(&copy_path)?;
        return Err(error);
    }

    tracing::info!(path = %path.display(), "rewrote batches of an earlier release, so that Apache Kafka can compact them");
    Ok(())
}

fn needs_repair(file: &Arc<dyn DiskFile>) -> io::Result<bool> {
    let mut walk = BatchWalk::new(Arc::clone(file), 0, file.size_bytes()?, SWEEP_BYTES);
    while let Some(header) = walk.header()? {
        if lacks_sequence(&header) {
            return Ok(true);
        }
        walk.advance(&header);
    }

    Ok(false)
}

/// Writes and syncs the copy. Whatever is not a valid batch stays as it is, for recovery to judge.
fn write_repaired(file: &Arc<dyn DiskFile>, copy: &dyn DiskFile) -> io::Result<()> {
    let size = file.size_bytes()?;
    let mut walk = BatchWalk::new(Arc::clone(file), 0, size, SWEEP_BYTES);
    let mut position = 0;
    while position < size {
        let mut bytes = Vec::new();
        while bytes.len() < SWEEP_BYTES
            && let Some(header) = walk.header()?
        {
            let start = bytes.len();
            bytes.extend_from_slice(walk.batch(&header)?.ok_or(io::ErrorKind::UnexpectedEof)?);
            if lacks_sequence(&header) {
                repair_batch(&mut bytes[start..]);
            }
            walk.advance(&header);
        }

        if bytes.is_empty() {
            bytes = file.read_region(position, SWEEP_BYTES)?;
        }
        if bytes.is_empty() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }

        copy.write_vectored_at(&[IoSlice::new(&bytes)], position)?;
        position += bytes.len() as u64;
    }

    copy.sync()
}

fn lacks_sequence(header: &BatchHeader) -> bool {
    header.has_producer_id() && !header.is_control() && header.base_sequence < 0
}

fn repair_batch(batch: &mut [u8]) {
    // A new checksum would hide damage.
    if crc_is_right(batch) {
        batch[BASE_SEQUENCE].fill(0);
        let crc = crc32c::crc32c(&batch[CRC.end..]);
        batch[CRC].copy_from_slice(&crc.to_be_bytes());
    }
}
