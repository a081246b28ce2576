//! Replaces the log of a follower with a new copy of its leader's log.
//!
//! The copy is a log of its own in the subfolder `resync`, which Apache Kafka and earlier releases ignore. So it is
//! deleted together with the partition, and the old log stays as it is until the copy is complete. A start removes an
//! incomplete copy.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use dohle_model::{Offset, TopicId};

use crate::directory::partition_metadata;
use crate::error::LogError;
use crate::folder::Folder;
use crate::open_options::OpenOptions;
use crate::partition_log::PartitionLog;

/// The name of the subfolder.
pub(crate) const RESYNC_FOLDER: &str = "resync";

/// The place for the new copy of a log. Using it does not require the lock of that log.
#[derive(Clone, Debug)]
pub struct ReplacementFolder {
    parent: Arc<Folder>,
    options: OpenOptions,
}

impl ReplacementFolder {
    /// Removes the copy, if there is one. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn remove(&self) -> io::Result<()> {
        let disk = &self.parent.disk;
        match disk.remove_directory_all(&self.options.directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        }
    }

    /// Creates an empty log that begins at `log_start_offset`, in the place of any earlier copy. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn create(&self, log_start_offset: Offset) -> io::Result<PartitionLog> {
        self.remove()?;

        let disk = &self.parent.disk;
        let path = &self.options.directory;
        let metadata = disk.read_to_end(&self.parent.path.join(partition_metadata::FILE_NAME))?;
        disk.create_directories(path)?;
        disk.replace_file(&path.join(partition_metadata::FILE_NAME), &metadata)?;

        open(OpenOptions {
            log_start_offset,
            ..self.options.clone()
        })
    }

    /// Whether both are the same place. They are not if the replica has moved to another log directory in between.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.parent, &other.parent)
    }
}

fn open(options: OpenOptions) -> io::Result<PartitionLog> {
    PartitionLog::open(options).map_err(|error| match error {
        LogError::Storage { source, .. } => source,
        other => io::Error::new(io::ErrorKind::InvalidData, other),
    })
}

impl PartitionLog {
    /// Returns the place for a new copy of this log.
    #[must_use]
    pub fn replacement_folder(&self, topic_id: TopicId, now_ms: i64) -> ReplacementFolder {
        let options = self.options_for(self.folder.path.join(RESYNC_FOLDER), topic_id, now_ms);
        ReplacementFolder {
            parent: Arc::clone(&self.folder),
            options,
        }
    }

    fn options_for(&self, directory: PathBuf, topic_id: TopicId, now_ms: i64) -> OpenOptions {
        OpenOptions {
            disk: Arc::clone(&self.folder.disk),
            open_files: Arc::clone(&self.folder.open_files),
            directory,
            topic_partition: self.topic_partition.clone(),
            topic_id,
            config: Arc::clone(&self.config),
            recovery_point: Offset(0),
            log_start_offset: Offset(0),
            cleaned_end: Offset(0),
            clean_shutdown: true,
            has_current_segments: false,
            has_other_replicas: false,
            leader_epoch: None,
            producer_id_expiration_ms: self.producer_id_expiration_ms,
            producer_budget: self.account.as_ref().map(|account| account.budget()),
            now_ms,
        }
    }

    /// Forgets how far the log was compacted, which will not hold for its replacement. A running compaction has no
    /// further effect.
    pub fn forget_compaction(&mut self) {
        self.reader.cleaned_end.store(0, Ordering::Release);
        self.truncations = self.truncations.wrapping_add(1);
    }

    /// Continues with the records of `copy`, which must be closed. The caller has just renamed the folder of this log
    /// to `old_folder`, and syncs the log directory afterwards. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error. The log must then be reopened.
    pub fn replace_with(
        &mut self,
        copy: Self,
        old_folder: &Path,
        topic_id: TopicId,
        now_ms: i64,
    ) -> io::Result<()> {
        let start = copy.reader.log_start_offset();
        let end = copy.reader.log_end_offset();

        let Folder { disk, path, .. } = &*self.folder;
        if let Err(error) = disk.rename(&old_folder.join(RESYNC_FOLDER), path) {
            disk.rename(old_folder, path)?;
            return Err(error);
        }

        let options = self.options_for(path.clone(), topic_id, now_ms);
        let mut new = open(OpenOptions {
            recovery_point: end,
            log_start_offset: start,
            producer_budget: None,
            ..options
        })?;

        // A snapshot has only the last batch of each producer, while retries are recognized by the last five.
        new.producers = copy.producers;
        new.account = copy.account;
        new.truncations = self.truncations.wrapping_add(1);

        // Readers share the old `LogReader`, so it stays, and gets the content of the new one.
        let opened = std::mem::replace(&mut new.reader, Arc::clone(&self.reader));
        *self = new;

        *self.reader.epochs.write() = opened.epochs.read().clone();
        self.reader.segments.store(opened.segments.load_full());
        self.reader.set_damage(opened.known_damage());
        self.reader.cleaned_end.store(0, Ordering::Release);
        self.reader
            .durability
            .on_replaced(opened.durability.recovery_point());
        self.reader
            .log_end_offset
            .store(opened.log_end_offset().0, Ordering::Release);
        self.reader
            .log_start_offset
            .store(opened.log_start_offset().0, Ordering::Release);
        self.reader
            .remote
            .has_start_file
            .store(false, Ordering::Release);
        self.reader
            .remote
            .lacks_first_snapshot
            .store(false, Ordering::Release);

        self.publish_transactions(&self.active(), &[]);

        Ok(())
    }
}
