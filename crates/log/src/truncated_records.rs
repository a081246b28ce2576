//! Keeps the records that a follower truncates because its leader lacks them. After an unclean election, they may be
//! the last copy. A log that a follower gives up as a whole is kept in the same way, and so are segments that expire by
//! limits which may be stale.
//!
//! Each truncation gets a folder with plain segments beside the partition's. Apache Kafka and earlier releases accept
//! only their own suffixes there, so it is named like that of a stray partition. Its unique part tells it apart:
//! the mark of its cause, twelve hexadecimal digits with the time in milliseconds since 1970, and twelve random ones.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dohle_model::{Offset, TopicPartition};
use dohle_seams::{Disk, Fault, OpenMode};

use crate::folder::Folder;
use crate::kept_aside::copy_region;
use crate::log_directory::LogDirectory;
use crate::partition_metadata;
use crate::segment::Segment;
use crate::strays::{STRAY, segment_bytes_in};
use crate::waiting::Waiting;

const DIGITS: usize = 12;
const DIGITS_MASK: u64 = (1 << (4 * DIGITS)) - 1;

/// Why records have left a log. Those of the first cause are less likely to be needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TruncationCause {
    /// The follower has replaced its whole log, because its leader has compacted or deleted records that it lacked.
    Replacement,
    /// They were beyond the topic's retention.
    Retention,
    /// The leader lacks them.
    Divergence,
}

impl TruncationCause {
    const ALL: [Self; 3] = [Self::Replacement, Self::Retention, Self::Divergence];

    /// The unique part of a folder's name.
    fn unique_name(self, now_ms: i64, random: u64) -> String {
        let (time, random) = (now_ms.unsigned_abs() & DIGITS_MASK, random & DIGITS_MASK);
        format!("{}{time:0DIGITS$x}{random:0DIGITS$x}", self.mark())
    }

    fn mark(self) -> &'static str {
        match self {
            Self::Replacement => "00000002",
            Self::Retention => "00000001",
            Self::Divergence => "00000000",
        }
    }
}

/// The folder with the records of one truncation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TruncatedFolder {
    /// Why the log was truncated.
    pub cause: TruncationCause,
    /// When the log was truncated, in milliseconds since 1970.
    pub truncated_at_ms: i64,
    /// Its path.
    pub path: PathBuf,
    /// The size of its segments.
    pub size_bytes: u64,
}

/// Takes the records of one truncation.
#[derive(Debug)]
pub struct TruncationKeeper {
    disk: Arc<dyn Disk>,
    /// The most that may be copied. Whole segments are moved, and need no room.
    room_bytes: u64,
    kept: KeptTruncation,
}

/// What has become of the records of a truncation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptTruncation {
    /// The folder, which exists only if something was kept.
    pub path: PathBuf,
    /// The size of the records in it.
    pub kept_bytes: u64,
    /// The size of those for which the disk had no room.
    pub discarded_bytes: u64,
}

impl LogDirectory {
    /// Prepares to keep the records of a truncation. At most `room_bytes` are copied. Changes nothing yet.
    #[must_use]
    pub fn truncation_keeper(
        &self,
        of: &TopicPartition,
        cause: TruncationCause,
        now_ms: i64,
        random: u64,
        room_bytes: u64,
    ) -> TruncationKeeper {
        let path = self.suffixed_path(of, &cause.unique_name(now_ms, random), STRAY);
        let kept = KeptTruncation { path, kept_bytes: 0, discarded_bytes: 0 };
        TruncationKeeper { disk: Arc::clone(&self.disk), room_bytes, kept }
    }

    /// Renames the folder of a log whose new copy is about to take its place. Nothing deletes it before
    /// [`Self::keep_replaced`], so a crash in between loses neither of the two. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn set_aside_for_replacement(&self, of: &TopicPartition, now_ms: i64, random: u64) -> io::Result<PathBuf> {
        self.set_aside(of, &TruncationCause::Replacement.unique_name(now_ms, random), STRAY)
    }

    /// Makes the `folder` of a replaced log one of truncated records. Returns their size in bytes. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error. The folder may then stay a stray partition.
    pub fn keep_replaced(&self, folder: &Path) -> io::Result<u64> {
        self.disk.remove_file(&folder.join(partition_metadata::FILE_NAME))?;
        self.disk.sync_directory(folder)?;
        segment_bytes_in(&*self.disk, folder)
    }

    /// Lists the folders with truncated records by their cause, and then beginning with the oldest. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn truncated_folders(&self) -> io::Result<Vec<TruncatedFolder>> {
        let mut found = Vec::new();
        for folder in self.folders_with_suffix(STRAY)? {
            let marked = TruncationCause::ALL.into_iter().find_map(|cause| {
                let rest = folder.unique.strip_prefix(cause.mark())?;
                Some((cause, i64::from_str_radix(&rest[..DIGITS], 16).ok()?))
            });
            // The random name of a whole partition may begin with the mark, too.
            if let Some((cause, truncated_at_ms)) = marked
                && self.disk.facts(&folder.path.join(partition_metadata::FILE_NAME))?.is_none()
            {
                let size_bytes = segment_bytes_in(&*self.disk, &folder.path)?;
                found.push(TruncatedFolder { cause, truncated_at_ms, path: folder.path, size_bytes });
            }
        }
        found.sort();
        Ok(found)
    }
}

impl TruncationKeeper {
    /// What has been kept so far.
    #[must_use]
    pub fn kept(&self) -> &KeptTruncation {
        &self.kept
    }

    /// Durably keeps the batches of the segment in `tail` from its offset on, and takes the files of the `whole`
    /// segments out of `folder`, in their order. What the disk has no room for stays where it is.
    pub(crate) fn keep<'a>(
        &mut self,
        folder: &Folder,
        tail: Option<(&Segment, Offset)>,
        whole: impl Iterator<Item = &'a Arc<Segment>> + Clone,
    ) -> io::Result<()> {
        let first = match tail {
            Some((active, end)) => active.find(end, Waiting::ForDisk)?.map(|batch| (active, batch)),
            None => None,
        };
        let tail_bytes = first.map_or(0, |(active, batch)| active.size_bytes() - batch.position);
        let total_bytes = tail_bytes + whole.clone().map(|segment| segment.size_bytes()).sum::<u64>();
        self.kept.discarded_bytes = total_bytes;
        let (disk, path) = (Arc::clone(&self.disk), self.kept.path.clone());
        if total_bytes == 0 || !has_room(disk.create_directories(&path))? {
            return Ok(());
        }
        path.parent().map_or(Ok(()), |directory| disk.sync_directory(directory))?;
        let target = |base_offset: Offset| path.join(format!("{:020}.log", base_offset.0));
        if let Some((active, batch)) = first.filter(|_| tail_bytes <= self.room_bytes) {
            let copy = target(batch.base_offset);
            if has_room(copy_region(&*disk, &active.file()?, batch.position..active.size_bytes(), &copy))? {
                self.count(tail_bytes);
            } else {
                folder.remove_if_there(&copy)?;
            }
        }
        for segment in whole.filter(|segment| segment.size_bytes() > 0) {
            let file = folder.file(segment.base_offset(), "log");
            let opened = disk.open(&file, OpenMode::ReadWrite)?;
            // A preallocated file ends with zeros.
            opened.set_size(segment.size_bytes())?;
            opened.sync()?;
            if has_room(disk.rename(&file, &target(segment.base_offset())))? {
                self.count(segment.size_bytes());
            }
        }
        if self.kept.kept_bytes == 0 { disk.remove_directory_all(&path) } else { disk.sync_directory(&path) }
    }

    fn count(&mut self, size_bytes: u64) {
        self.kept.kept_bytes += size_bytes;
        self.kept.discarded_bytes -= size_bytes;
    }
}

/// Tells a lack of room, after which the truncation goes on, from other errors.
fn has_room(result: io::Result<()>) -> io::Result<bool> {
    match result {
        Err(error) if Fault::of(&error) == Fault::Shortage => Ok(false),
        other => other.map(|()| true),
    }
}
