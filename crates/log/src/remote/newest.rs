//! Remembers how recent the remote records of a log may be, so that a search for a later time needs no bucket.

use std::io;
use std::sync::Arc;

use dohle_model::Offset;
use dohle_seams::Fault;

use crate::checkpoint;
use crate::folder::Folder;
use crate::log_reader::LogReader;
use crate::partition_log::PartitionLog;
use crate::segment::Segment;

/// The file that stores the [`NewestRemote`]. Apache Kafka and earlier releases ignore it.
pub(crate) const NEWEST_FILE: &str = "remote-log-newest";

/// A timestamp that no record before `end` exceeds. It counts only while the first segment begins there, because
/// earlier releases remove segments without updating it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NewestRemote {
    end: Offset,
    timestamp: i64,
}

impl NewestRemote {
    /// Reads the file. `None` if the file is missing or damaged.
    pub(crate) fn read(folder: &Folder) -> io::Result<Option<Self>> {
        let lines = checkpoint::read_checked(&*folder.disk, &folder.path.join(NEWEST_FILE))?
            .unwrap_or_default();

        let parse = |line: &String| {
            let (end, timestamp) = line.split_once(' ')?;
            Some(Self {
                end: Offset(end.parse().ok()?),
                timestamp: timestamp.parse().ok()?,
            })
        };

        Ok(lines.first().and_then(parse))
    }
}

impl LogReader {
    /// A timestamp that no record before `local_base` exceeds, or -1 if there are none. `None` if that is unknown.
    pub(crate) fn remote_timestamp_max(&self, local_base: Offset) -> Option<i64> {
        if !self.was_tiered() || self.log_start_offset() >= local_base {
            return Some(-1);
        }

        self.remote
            .newest
            .lock()
            .as_ref()
            .filter(|newest| newest.end == local_base)
            .map(|newest| newest.timestamp)
    }

    /// Whether every search by time needs the bucket until [`PartitionLog::note_newest_remote`].
    #[must_use]
    pub fn lacks_newest_remote(&self) -> bool {
        self.remote_timestamp_max(self.first_base_offset())
            .is_none()
    }
}

impl PartitionLog {
    /// Notes that no record before `end` has a later timestamp, in milliseconds since 1970. Blocks.
    ///
    /// # Errors
    /// The disk's error, unless it is only full.
    pub fn note_newest_remote(&mut self, end: Offset, timestamp: i64) -> io::Result<()> {
        *self.reader.remote.newest.lock() = Some(Box::new(NewestRemote { end, timestamp }));

        let bytes = checkpoint::encode_checked(vec![format!("{end} {timestamp}")]);
        let path = self.folder.path.join(NEWEST_FILE);
        match self.folder.disk.replace_file(&path, &bytes) {
            Err(error) if Fault::of(&error) == Fault::Shortage => Ok(()),
            written => written,
        }
    }

    /// Notes that the oldest segments are about to be left to the bucket. Blocks.
    pub(crate) fn note_leaving(&mut self, leaving: &[Arc<Segment>]) -> io::Result<()> {
        let Some((first, last)) = leaving.first().zip(leaving.last()) else {
            return Ok(());
        };

        // The timestamps in a hole are unknown.
        let offsets = first.base_offset()..last.next_offset();
        let has_hole = self.reader.known_damage().has_hole_in(&offsets);
        let Some(before) = self.reader.remote_timestamp_max(first.base_offset()) else {
            return Ok(());
        };
        if has_hole {
            return Ok(());
        }

        let timestamp = leaving
            .iter()
            .map(|segment| segment.max_timestamp().0)
            .fold(before, i64::max);
        self.note_newest_remote(last.next_offset(), timestamp)
    }
}
