//! The segments that a log has synced, stored in `segment-checkpoint`. A start compares the files with it, and so
//! notices what has been lost without reading any records.
//!
//! The file is only evidence, so it is never synced, and a log works without it. It is removed before segments are, and
//! written again afterwards. Apache Kafka and earlier releases change segments without updating it, so it counts only
//! while the log directory says that it does ([`LogDirectory::has_current_segments`](crate::LogDirectory)).

use std::io::{self, IoSlice};
use std::sync::Arc;

use dohle_model::Offset;
use dohle_seams::{Fault, OpenMode};

use crate::checkpoint;
use crate::folder::Folder;
use crate::partition_log::PartitionLog;
use crate::segment::Segment;
use crate::waiting::Waiting;

pub(crate) const FILE_NAME: &str = "segment-checkpoint";

/// What a segment had when it was synced. One that was active then may have grown since.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SyncedSegment {
    pub(crate) base_offset: Offset,
    pub(crate) next_offset: Offset,
    pub(crate) size_bytes: u64,
    /// The checksum of the segment's `.txnindex`.
    pub(crate) aborted_checksum: u32,
}

impl SyncedSegment {
    fn of(segment: &Arc<Segment>) -> Self {
        Self {
            base_offset: segment.base_offset(),
            next_offset: segment.next_offset(),
            size_bytes: segment.size_bytes(),
            aborted_checksum: segment.aborted_checksum(),
        }
    }

    fn parse(line: &str) -> Option<Self> {
        let mut words = line.split(' ');
        Some(Self {
            base_offset: Offset(words.next()?.parse().ok()?),
            next_offset: Offset(words.next()?.parse().ok()?),
            size_bytes: words.next()?.parse().ok()?,
            aborted_checksum: words.next()?.parse().ok()?,
        })
    }

    fn line(self) -> String {
        format!(
            "{} {} {} {}",
            self.base_offset, self.next_offset, self.size_bytes, self.aborted_checksum
        )
    }
}

/// Returns the listed segments in ascending order. A file that is missing or damaged lists none.
pub(crate) fn read(folder: &Folder) -> io::Result<Vec<SyncedSegment>> {
    let lines =
        checkpoint::read_checked(&*folder.disk, &folder.path.join(FILE_NAME))?.unwrap_or_default();
    Ok(lines
        .iter()
        .filter_map(|line| SyncedSegment::parse(line))
        .collect())
}

fn write(folder: &Folder, segments: Vec<SyncedSegment>) -> io::Result<()> {
    let path = folder.path.join(FILE_NAME);
    let temporary = path.with_extension("tmp");
    let bytes = checkpoint::encode_checked(segments.into_iter().map(SyncedSegment::line).collect());
    let file = folder.disk.open(&temporary, OpenMode::CreateOrOpen)?;
    file.set_size(0)?;
    file.write_vectored_at(&[IoSlice::new(&bytes)], 0)?;

    // ext4 writes a file out at once if it is renamed over another one.
    folder.remove_if_there(&path)?;
    folder.disk.rename(&temporary, &path)
}

impl PartitionLog {
    /// Removes the file. This has to precede each change that takes a segment away or shortens one.
    pub(crate) fn forget_synced_segments(&self) -> io::Result<()> {
        self.folder
            .remove_if_there(&self.folder.path.join(FILE_NAME))
    }

    /// The part of the active segment that is known to be synced, if there is one.
    fn synced_part(&self, active: &Arc<Segment>) -> Option<SyncedSegment> {
        let end = self.recovery_point();
        if end == active.next_offset() {
            return (active.size_bytes() > 0).then(|| SyncedSegment::of(active));
        }

        // After a crash, the checkpoint of the recovery point may be older than a truncation.
        if !self.has_flushed || end <= active.base_offset() {
            return None;
        }

        let unsynced = active
            .find(end, Waiting::ForDisk)
            .ok()?
            .filter(|batch| batch.base_offset == end)?;

        Some(SyncedSegment {
            next_offset: end,
            size_bytes: unsynced.position,
            ..SyncedSegment::of(active)
        })
    }

    /// Lists what is durable, so that a start notices its loss. A flush does that only if it covers a sealed segment.
    /// Blocks.
    pub fn note_synced_segments(&mut self) {
        let segments = self.reader.segments.load_full();
        let (active, sealed) = segments.split_last().expect("a log has a segment at least");
        let durable = sealed
            .iter()
            .filter(|segment| segment.is_durable())
            .map(SyncedSegment::of);
        let listed: Vec<_> = durable.chain(self.synced_part(active)).collect();
        if listed.is_empty() {
            return;
        }

        // The former file may be the only evidence of that damage.
        let written = self
            .save_damage()
            .and_then(|()| write(&self.folder, listed));
        if let Err(error) = written
            && Fault::of(&error) != Fault::Shortage
        {
            tracing::warn!(topic_partition = %self.topic_partition, %error, "cannot write the list of synced segments");
        }
    }
}
