//! Copies of the checkpoints on which the removal of records depends. No checksum covers those files.
//!
//! An Apache Kafka also empties two of them when it ends before it has loaded the logs, as it does whenever it is
//! started under Dohle's controllers. It cannot be locked out of a broker's directories, because the controllers may
//! return to Kafka while the broker is down.
//!
//! A copy is outdated once Kafka or an earlier release has used the logs, and could then hide the records of a newer
//! topic with the same name. So the copies count only while the high watermarks have an entry that [`mark`]s them. Both
//! programs ignore that entry, and write the file without it as soon as they have loaded the logs.

use std::io;
use std::path::{Path, PathBuf};

use dohle_model::{Offset, PartitionIndex, TopicPartition};
use dohle_seams::Disk;

use crate::checkpoint;
use crate::directory::log_directory::{Offsets, read_offsets};

/// The entry among the high watermarks that says that the copies are current. No topic can have its name.
pub(crate) fn mark() -> TopicPartition {
    TopicPartition {
        topic: "dohle:copies".into(),
        partition: PartitionIndex(0),
    }
}

/// The path of the copy of a checkpoint.
pub(crate) fn copy_of(checkpoint: &Path) -> PathBuf {
    checkpoint.with_extension("copy")
}

/// Lowers each offset from `checkpoint` to that in its copy. A log start offset that damage has raised would remove
/// records from all replicas. A raised end of a compaction would let tombstones expire before the values that they
/// delete, and a raised recovery point would look like lost records. The copy is written first, so it is never the
/// older one.
///
/// # Errors
/// Returns the disk's error.
pub(crate) fn lower_to_copy(
    disk: &dyn Disk,
    checkpoint: &Path,
    offsets: &mut Offsets,
    consequence: &str,
) -> io::Result<()> {
    let copy = copy_of(checkpoint);
    if offsets.is_empty() || disk.facts(&copy)?.is_none_or(|facts| facts.size_bytes == 0) {
        return Ok(());
    }

    let copied = match read_offsets(disk, &copy, "none") {
        Err(error) if error.kind() == io::ErrorKind::InvalidData => return Ok(()),
        other => other?,
    };
    for (topic_partition, offset) in offsets {
        let in_copy = copied.get(topic_partition).copied().unwrap_or(Offset(0));
        if in_copy < *offset {
            tracing::warn!(
                %topic_partition,
                path = %checkpoint.display(),
                checkpoint = offset.0,
                copy = in_copy.0,
                "an offset in a checkpoint differs from its copy; using the lower one, so {consequence}"
            );

            *offset = in_copy;
        }
    }

    Ok(())
}

/// Whether all of these checkpoints are intact and without entries, although one of their copies is not.
///
/// # Errors
/// Returns the disk's error.
pub(crate) fn are_emptied(disk: &dyn Disk, checkpoints: &[PathBuf]) -> io::Result<bool> {
    let is_empty = |path: &Path| match disk.read_to_end(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        bytes => bytes.map(|bytes| Some(bytes == checkpoint::encode(&[]))),
    };
    let mut had_entries = false;
    for path in checkpoints {
        if is_empty(path)? != Some(true) {
            return Ok(false);
        }
        had_entries |= is_empty(&copy_of(path))? == Some(false);
    }

    Ok(had_entries)
}
