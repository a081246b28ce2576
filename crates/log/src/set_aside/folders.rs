//! Sets aside the records that a follower truncates because its leader lacks them. After an unclean election, they may
//! be the last copy. A log that a follower gives up as a whole is set aside in the same way, and so are segments that
//! expire by limits which may be stale.
//!
//! Each such removal gets a folder with plain segments beside the partition's. Apache Kafka and earlier releases accept
//! only their own suffixes there, so it is named like that of a stray partition. Its unique part tells it apart:
//! the mark of its cause, twelve hexadecimal digits with the time in milliseconds since 1970, and twelve random ones.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dohle_model::{Offset, TopicPartition};
use dohle_seams::{Disk, Fault, OpenMode};

use crate::directory::log_directory::{LogDirectory, NAME_BYTES_MAX};
use crate::directory::partition_metadata;
use crate::directory::strays::{STRAY, SegmentFiles};
use crate::folder::Folder;
use crate::segment::Segment;
use crate::set_aside::damaged_tails::copy_region;
use crate::waiting::Waiting;

const DIGITS: usize = 12;
const DIGITS_MASK: u64 = (1 << (4 * DIGITS)) - 1;

/// Why records have left a log. Records of the first cause are less likely to be needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SetAsideCause {
    /// The replica has given the records up in the ordinary course of replication: its leader has compacted or deleted
    /// them, they were on their way when it handed over, or a repair has replaced them.
    Replacement,
    /// The records were beyond a retention that may be outdated.
    Retention,
    /// The leader lacks the records, although they may have been committed. They may be the last copy.
    Divergence,
}

impl SetAsideCause {
    const ALL: [Self; 3] = [Self::Replacement, Self::Retention, Self::Divergence];

    /// The unique part of a folder's name.
    fn unique_name(self, now_ms: i64, random: u64) -> String {
        let time = now_ms.unsigned_abs() & DIGITS_MASK;
        let random = random & DIGITS_MASK;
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

/// The folder with the records that were set aside at one time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SetAsideFolder {
    /// Why the records were set aside.
    pub cause: SetAsideCause,
    /// When the records were set aside, in milliseconds since 1970.
    pub set_aside_at_ms: i64,
    /// The path of the folder.
    pub path: PathBuf,
    /// The partition that the records were in, see [`Self::has_cut_name`].
    pub partition: TopicPartition,
    /// The segments in the folder.
    pub segments: SegmentFiles,
}

impl SetAsideFolder {
    /// Whether the topic's name may be longer than that in [`Self::partition`].
    #[must_use]
    pub fn has_cut_name(&self) -> bool {
        self.path
            .file_name()
            .is_some_and(|name| name.len() == NAME_BYTES_MAX)
    }
}

/// Sets aside the records that one removal takes out of a log.
#[derive(Debug)]
pub struct SetAsideWriter {
    disk: Arc<dyn Disk>,
    /// The most that may be copied. Whole segments are moved, and need no room.
    room_bytes: u64,
    outcome: SetAsideOutcome,
}

/// What has become of the records that were to be set aside.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetAsideOutcome {
    /// The folder, which exists only if something was set aside.
    pub path: PathBuf,
    /// The size of the records in the folder.
    pub set_aside_bytes: u64,
    /// The size of the records for which the disk had no room.
    pub discarded_bytes: u64,
}

impl LogDirectory {
    /// Prepares to set aside records of a partition. Changes nothing yet.
    #[must_use]
    pub fn set_aside_writer(
        &self,
        of: &TopicPartition,
        cause: SetAsideCause,
        now_ms: i64,
        random: u64,
    ) -> SetAsideWriter {
        let path = self.suffixed_path(of, &cause.unique_name(now_ms, random), STRAY);
        let outcome = SetAsideOutcome {
            path,
            set_aside_bytes: 0,
            discarded_bytes: 0,
        };

        SetAsideWriter {
            disk: Arc::clone(&self.disk),
            room_bytes: 0,
            outcome,
        }
    }

    /// Lists the folders with records that were set aside, by their cause, and then beginning with the oldest. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn set_aside_folders(&self) -> io::Result<Vec<SetAsideFolder>> {
        let mut found = Vec::new();
        for folder in self.folders_with_suffix(STRAY)? {
            let marked = SetAsideCause::ALL.into_iter().find_map(|cause| {
                let rest = folder.unique.strip_prefix(cause.mark())?;
                Some((cause, i64::from_str_radix(&rest[..DIGITS], 16).ok()?))
            });

            // The random name of a whole partition may begin with the mark, too.
            if let Some((cause, set_aside_at_ms)) = marked
                && self
                    .disk
                    .facts(&folder.path.join(partition_metadata::FILE_NAME))?
                    .is_none()
            {
                let segments = SegmentFiles::of(&*self.disk, &folder.path)?;
                found.push(SetAsideFolder {
                    cause,
                    set_aside_at_ms,
                    path: folder.path,
                    partition: folder.partition,
                    segments,
                });
            }
        }

        found.sort();
        Ok(found)
    }
}

impl SetAsideWriter {
    /// What has been set aside so far.
    #[must_use]
    pub fn outcome(&self) -> &SetAsideOutcome {
        &self.outcome
    }

    /// Lets the writer copy up to `room_bytes` from a segment that stays in the log. Without this, it copies nothing.
    pub fn allow_copy(&mut self, room_bytes: u64) {
        self.room_bytes = room_bytes;
    }

    /// Takes the whole `folder` of a log whose new copy is about to replace it, and returns its new path. Nothing
    /// deletes it before [`Self::set_taken_folder_aside`], so a crash in between loses neither of the two. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn take_folder(&self, folder: &Path) -> io::Result<PathBuf> {
        self.disk.rename(folder, &self.outcome.path)?;
        Ok(self.outcome.path.clone())
    }

    /// Turns the folder from [`Self::take_folder`] into a [`SetAsideFolder`], or deletes it if it has no records.
    /// Blocks.
    ///
    /// # Errors
    /// Returns the disk's error. The folder may then stay a stray partition.
    pub fn set_taken_folder_aside(&mut self) -> io::Result<()> {
        let folder = &self.outcome.path;
        let size_bytes = SegmentFiles::of(&*self.disk, folder)?.size_bytes;
        if size_bytes == 0 {
            return self.disk.remove_directory_all(folder);
        }

        self.disk
            .remove_file(&folder.join(partition_metadata::FILE_NAME))?;
        self.disk.sync_directory(folder)?;
        self.outcome.set_aside_bytes = size_bytes;

        Ok(())
    }

    /// Durably sets aside the batches of the segment in `tail` from its offset on, and takes the files of the `whole`
    /// segments out of `folder`, in their order. What the disk has no room for stays where it is.
    pub(crate) fn set_aside<'a>(
        &mut self,
        folder: &Folder,
        tail: Option<(&Segment, Offset)>,
        whole: impl Iterator<Item = &'a Arc<Segment>> + Clone,
    ) -> io::Result<()> {
        let first = match tail {
            Some((active, end)) => active
                .find(end, Waiting::ForDisk)?
                .map(|batch| (active, batch)),
            None => None,
        };

        let tail_bytes = first.map_or(0, |(active, batch)| active.size_bytes() - batch.position);
        let whole_bytes: u64 = whole.clone().map(|segment| segment.size_bytes()).sum();
        let total_bytes = tail_bytes + whole_bytes;
        // Everything counts as discarded until it is in the folder.
        self.outcome.discarded_bytes = total_bytes;

        let disk = Arc::clone(&self.disk);
        let path = self.outcome.path.clone();

        if total_bytes == 0 {
            return Ok(());
        }
        if room_for(disk.create_directories(&path))? == Room::Lacking {
            return Ok(());
        }

        if let Some(directory) = path.parent() {
            disk.sync_directory(directory)?;
        }

        let target = |base_offset: Offset| path.join(format!("{:020}.log", base_offset.0));

        if let Some((active, batch)) = first
            && tail_bytes <= self.room_bytes
        {
            let copy = target(batch.base_offset);
            let copied = copy_region(
                &*disk,
                &active.file()?,
                batch.position..active.size_bytes(),
                &copy,
            );

            match room_for(copied)? {
                Room::Enough => self.count(tail_bytes),
                Room::Lacking => folder.remove_if_there(&copy)?,
            }
        }

        for segment in whole.filter(|segment| segment.size_bytes() > 0) {
            let file = segment.path("log");
            let opened = match disk.open(&file, OpenMode::ReadWrite) {
                // Its loss may be the reason for the removal.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    self.outcome.discarded_bytes -= segment.size_bytes();
                    continue;
                }
                opened => opened?,
            };

            // A preallocated file ends with zeros.
            opened.set_size(segment.size_bytes())?;
            opened.sync()?;

            let moved = disk.rename(&file, &target(segment.base_offset()));
            if room_for(moved)? == Room::Enough {
                self.count(segment.size_bytes());
            }
        }

        if self.outcome.set_aside_bytes == 0 {
            disk.remove_directory_all(&path)
        } else {
            disk.sync_directory(&path)
        }
    }

    fn count(&mut self, size_bytes: u64) {
        self.outcome.set_aside_bytes += size_bytes;
        self.outcome.discarded_bytes -= size_bytes;
    }
}

/// Whether the disk had the room for an operation.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Room {
    Enough,
    Lacking,
}

/// Distinguishes a lack of room, after which the removal goes on, from other errors.
fn room_for(result: io::Result<()>) -> io::Result<Room> {
    match result {
        Ok(()) => Ok(Room::Enough),
        Err(error) if Fault::of(&error) == Fault::Shortage => Ok(Room::Lacking),
        Err(error) => Err(error),
    }
}
