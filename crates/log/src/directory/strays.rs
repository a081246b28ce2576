//! Stray logs, whose folders were renamed because the metadata does not place them here: `TOPIC-P.<unique>-stray`.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dohle_model::{LeaderEpoch, Offset, TopicPartition};
use dohle_seams::Disk;

use crate::directory::log_directory::LogDirectory;
use crate::directory::partition_metadata::{self, PartitionMetadata};
use crate::folder::base_offset_of;
use crate::leader_epochs::LeaderEpochs;
use crate::recovery::segment_checkpoint;

/// The suffix of folders that neither Apache Kafka nor an earlier release uses or deletes.
pub(crate) const STRAY: &str = "stray";

/// A stray log: one that the metadata does not place in its directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StrayPartition {
    /// The partition that the log belonged to. A long topic name may have been cut.
    pub partition: TopicPartition,
    /// The folder of the log.
    pub path: PathBuf,
    /// The content of `partition.metadata`.
    pub metadata: PartitionMetadata,
    /// The last epoch in `leader-epoch-checkpoint`, if that can be read and has any.
    pub latest_epoch: Option<LeaderEpoch>,
    /// The size of the log's segments.
    pub size_bytes: u64,
}

/// What the names and sizes of the segments in a folder show.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SegmentFiles {
    /// The size of all segments.
    pub size_bytes: u64,
    /// The base offset of the last segment.
    pub last_base_offset: Offset,
}

impl SegmentFiles {
    pub(crate) fn of(disk: &dyn Disk, folder: &Path) -> io::Result<Self> {
        let mut files = Self::default();
        for entry in disk.list(folder)? {
            let Some(base_offset) = base_offset_of(&entry.name, "log") else {
                continue;
            };
            let Some(facts) = disk.facts(&folder.join(&entry.name))? else {
                continue;
            };

            files.size_bytes += facts.size_bytes;
            files.last_base_offset = files.last_base_offset.max(base_offset);
        }

        Ok(files)
    }
}

impl LogDirectory {
    /// Lists the stray logs that name their topic. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn stray_partitions(&self) -> io::Result<Vec<StrayPartition>> {
        let mut strays = Vec::new();
        for folder in self.folders_with_suffix(STRAY)? {
            let Ok(Some(metadata)) = partition_metadata::read(&*self.disk, &folder.path) else {
                continue;
            };

            let epochs = LeaderEpochs::open(Arc::clone(&self.disk), &folder.path);
            strays.push(StrayPartition {
                size_bytes: SegmentFiles::of(&*self.disk, &folder.path)?.size_bytes,
                latest_epoch: epochs.ok().and_then(|epochs| epochs.latest()),
                partition: folder.partition,
                path: folder.path,
                metadata,
            });
        }

        Ok(strays)
    }

    /// Durably removes the lists of synced segments from the stray logs, if another program may have changed those. A
    /// stray log is not opened, so nothing else corrects its list. Must precede [`Self::vouch_for_segments`]. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn forget_outdated_stray_segments(&self) -> io::Result<()> {
        if self.has_current_segments() {
            return Ok(());
        }

        for folder in self.folders_with_suffix(STRAY)? {
            let list = folder.path.join(segment_checkpoint::FILE_NAME);
            match self.disk.remove_file(&list) {
                Ok(()) => self.disk.sync_directory(&folder.path)?,
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }

        Ok(())
    }

    /// Durably makes a stray log that of `partition`, whose folder gets `metadata`. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error. The stray folder may have the new `metadata` then.
    pub fn restore(
        &self,
        stray: &Path,
        partition: &TopicPartition,
        metadata: &PartitionMetadata,
    ) -> io::Result<()> {
        partition_metadata::write(&*self.disk, stray, metadata)?;
        self.adopt(stray, partition)?;
        self.sync_names()
    }
}
