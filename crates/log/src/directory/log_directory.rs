//! A log directory, that is, an entry in `log.dirs`: its lock, identity (`meta.properties`), checkpoints and clean
//! shutdown marker.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use dohle_model::{DirectoryId, Offset, PartitionIndex, TopicName, TopicPartition};
use dohle_seams::{Disk, DiskLock};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::checkpoint;
use crate::directory::check_progress::CheckProgress;
use crate::directory::checkpoint_copies::{self, copy_of};
use crate::directory::move_record::MoveRecord;
use crate::directory::partition_metadata::{self, PartitionMetadata};
use crate::error::LogError;
use crate::folder::base_offset_of;
use crate::journal::{self, Journal};

pub(crate) const META_PROPERTIES: &str = "meta.properties";
pub(crate) const CLEAN_SHUTDOWN: &str = ".kafka_cleanshutdown";
pub(crate) const RECOVERY_POINTS: &str = "recovery-point-offset-checkpoint";
pub(crate) const LOG_START_OFFSETS: &str = "log-start-offset-checkpoint";
pub(crate) const HIGH_WATERMARKS: &str = "replication-offset-checkpoint";
pub(crate) const CLEANED_ENDS: &str = "cleaner-offset-checkpoint";

/// The longest name of a folder that file systems accept.
pub(crate) const NAME_BYTES_MAX: usize = 255;

/// The owner and identity of a log directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetaProperties {
    /// The id of the cluster.
    pub cluster_id: String,
    /// The id of the node.
    pub node_id: i32,
    /// The id of the directory.
    pub directory_id: DirectoryId,
}

/// The reason why a log directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum LogDirectoryError {
    /// The directory is not formatted.
    #[error(
        "No `meta.properties` found in {0} (have you run `dohle storage format` to format the directory?)"
    )]
    NotFormatted(PathBuf),
    /// Another process is using the directory.
    #[error(
        "Failed to acquire lock on file .lock in {0}. A broker or another process is using this directory."
    )]
    Locked(PathBuf),
    /// The directory is already formatted.
    #[error(
        "Log directory {0} is already formatted. Use --ignore-formatted to ignore this directory and format the others."
    )]
    AlreadyFormatted(PathBuf),
    /// A file has unexpected content.
    #[error("{path}: {reason}")]
    Malformed {
        /// The file.
        path: PathBuf,
        /// The problem.
        reason: String,
    },
    /// The directory cannot be locked.
    #[error(
        "cannot lock {path}, which prevents other processes from using the log directory: {source}. The file system \
         must be writable and support file locks"
    )]
    NoLock {
        /// The lock file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The disk failed.
    #[error("{}", dohle_seams::with_path(path, source))]
    Storage {
        /// The directory.
        path: PathBuf,
        /// The disk's error.
        #[source]
        source: io::Error,
    },
}

impl LogDirectoryError {
    /// Whether the disk is the cause. A node with other log directories can then start without this one.
    #[must_use]
    pub fn is_of_the_disk(&self) -> bool {
        match self {
            Self::Malformed { .. } | Self::NoLock { .. } | Self::Storage { .. } => true,
            Self::NotFormatted(_) | Self::Locked(_) | Self::AlreadyFormatted(_) => false,
        }
    }
}

/// The content of `.kafka_cleanshutdown`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct CleanShutdown {
    version: i32,
    #[serde(rename = "brokerEpoch")]
    broker_epoch: i64,
}

/// A folder with a partition's log that is not in use: `TOPIC-P.<unique>-SUFFIX`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SuffixedFolder {
    /// The partition.
    pub partition: TopicPartition,
    /// The unique part of the name: 32 hexadecimal digits.
    pub unique: String,
    /// The path of the folder.
    pub path: PathBuf,
}

pub(crate) type Offsets = BTreeMap<TopicPartition, Offset>;

/// The state of the [copies of the checkpoints](checkpoint_copies).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Copies {
    /// Another program has used the logs last, or none has.
    Unmarked,
    /// The copies are current, unless a crash has interrupted a write.
    Marked,
    /// The copies were read in place of the checkpoints, which an Apache Kafka has emptied.
    Needed,
    /// This process keeps the copies equal to the checkpoints.
    Maintained,
}

/// An opened and locked log directory.
#[derive(Debug)]
pub struct LogDirectory {
    pub(crate) disk: Arc<dyn Disk>,
    path: PathBuf,
    meta: MetaProperties,
    clean_broker_epoch: Option<i64>,
    last_used_ms: Option<i64>,
    recovery_points: Offsets,
    log_start_offsets: Offsets,
    high_watermarks: Offsets,
    cleaned_ends: Offsets,
    copies: Mutex<Copies>,
    pub(crate) check_progress: Mutex<CheckProgress>,
    had_current_segments: bool,
    /// Whether the high watermarks are written with the entry that says that the files `segment-checkpoint` are
    /// current.
    vouches_for_segments: AtomicBool,
    journal: Journal,
    _lock: Mutex<Box<dyn DiskLock>>,
}

impl LogDirectory {
    /// Reads the owner and identity of a directory without opening it.
    ///
    /// # Errors
    /// Returns [`LogDirectoryError::NotFormatted`], or why the file cannot be read.
    pub fn read_meta(disk: &dyn Disk, path: &Path) -> Result<MetaProperties, LogDirectoryError> {
        let file = path.join(META_PROPERTIES);
        let bytes = match disk.read_to_end(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(LogDirectoryError::NotFormatted(path.to_owned()));
            }
            other => other.map_err(|source| LogDirectoryError::Storage {
                path: file.clone(),
                source,
            })?,
        };

        // Not `properties_file`: a cluster id may be any text, and is stored as UTF-8 without escapes.
        let text = String::from_utf8_lossy(&bytes).into_owned();
        let properties: BTreeMap<&str, &str> = text
            .lines()
            .filter(|line| !line.trim_start().starts_with('#'))
            .filter_map(|line| line.split_once('='))
            .map(|(key, value)| (key.trim(), value.trim()))
            .collect();

        let malformed = |reason: &str| LogDirectoryError::Malformed {
            path: file.clone(),
            reason: reason.to_owned(),
        };

        // The file is synced before anything else is written, so this only happens on disks that lose synced data.
        if bytes.iter().all(|byte| *byte == 0) {
            return Err(malformed(
                "the file is empty. Restore it, or write it again: version=1, node.id, directory.id, and the \
                 cluster.id of the other log directories",
            ));
        }

        match properties.get("version") {
            Some(&"1") => {}
            Some(&"0") => {
                return Err(malformed(
                    "version 0 belongs to an Apache Kafka with ZooKeeper",
                ));
            }
            _ => return Err(malformed("the version is not 1")),
        }

        let cluster_id = properties
            .get("cluster.id")
            .ok_or_else(|| malformed("cluster.id is missing"))?;
        let node_id = properties.get("node.id").and_then(|id| id.parse().ok());

        let directory_id = match properties.get("directory.id") {
            Some(id) => DirectoryId(
                id.parse()
                    .map_err(|_| malformed("directory.id is not a uuid"))?,
            ),
            None => {
                return Err(malformed(
                    "directory.id is missing. If the folder is that of an Apache Kafka before 3.7, start a later Kafka \
                     with it once, which adds the id",
                ));
            }
        };

        Ok(MetaProperties {
            cluster_id: (*cluster_id).to_owned(),
            node_id: node_id.ok_or_else(|| malformed("node.id is missing"))?,
            directory_id,
        })
    }

    /// Formats a directory under its lock, and creates it if needed.
    ///
    /// # Errors
    /// Returns [`LogDirectoryError::AlreadyFormatted`], [`LogDirectoryError::Locked`], or the disk's error.
    pub fn format(
        disk: &dyn Disk,
        path: &Path,
        meta: &MetaProperties,
    ) -> Result<(), LogDirectoryError> {
        let storage = |source| LogDirectoryError::Storage {
            path: path.to_owned(),
            source,
        };

        disk.create_directories(path).map_err(storage)?;

        let _lock = lock(disk, path)?;
        let file = path.join(META_PROPERTIES);
        if disk.facts(&file).map_err(storage)?.is_some() {
            return Err(LogDirectoryError::AlreadyFormatted(path.to_owned()));
        }

        // `rm -rf FOLDER/*` leaves the clean shutdown marker, with the broker epoch of another cluster.
        match disk.remove_file(&path.join(CLEAN_SHUTDOWN)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(storage(error)),
            _ => {}
        }

        // Java's properties format. The values contain no characters that need escaping.
        let text = format!(
            "cluster.id={}\ndirectory.id={}\nnode.id={}\nversion=1\n",
            meta.cluster_id, meta.directory_id, meta.node_id
        );
        disk.replace_file(&file, text.as_bytes()).map_err(storage)
    }

    /// Locks and opens a directory, and replays its journal after a crash. The clean shutdown marker is kept until
    /// [`Self::forget_clean_shutdown`], so that a process that exits before opening a log changes nothing else.
    ///
    /// # Errors
    /// See [`LogDirectoryError`].
    pub fn open(disk: Arc<dyn Disk>, path: &Path) -> Result<Self, LogDirectoryError> {
        Self::open_among(disk, path, &[])
    }

    /// Like [`Self::open`]. The replay also finds the folders that were moved by hand to one of the node's `log_dirs`.
    ///
    /// # Errors
    /// See [`LogDirectoryError`].
    pub fn open_among(
        disk: Arc<dyn Disk>,
        path: &Path,
        log_dirs: &[PathBuf],
    ) -> Result<Self, LogDirectoryError> {
        let storage = |source| LogDirectoryError::Storage {
            path: path.to_owned(),
            source,
        };

        let meta = Self::read_meta(&*disk, path)?;
        let lock = lock(&*disk, path)?;

        let mark = path.join(CLEAN_SHUTDOWN);
        let clean_broker_epoch = match disk.read_to_end(&mark) {
            Ok(bytes) => match serde_json::from_slice::<CleanShutdown>(&bytes) {
                Ok(mark) => Some(mark.broker_epoch),
                // Kafka trusts such a marker. However, a disk that has lost its content may have lost more.
                Err(_) => {
                    tracing::warn!(path = %mark.display(), "clean shutdown marker is damaged; recovering all logs");
                    None
                }
            },
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(storage(error)),
        };

        // As in Kafka, a damaged file is treated as empty.
        let read_or_reset = |file: &Path, consequence: &str| {
            let read = read_offsets(&*disk, file, consequence);
            match read {
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                    tracing::warn!(%error, consequence, "a checkpoint file is damaged and treated as empty");
                    Ok(Offsets::new())
                }
                other => other.map_err(storage),
            }
        };

        let file = path.join(HIGH_WATERMARKS);
        let read = read_offsets(&*disk, &file, "high watermarks are determined again");
        let mut high_watermarks = match read {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                let reason = "the file is damaged. Restore it, or delete it: high watermarks are then determined again";
                return Err(LogDirectoryError::Malformed {
                    path: file,
                    reason: reason.to_owned(),
                });
            }
            other => other.map_err(storage)?,
        };

        let had_current_segments = high_watermarks.remove(&current_segments_mark()).is_some();

        let has_journal_mark = high_watermarks.remove(&journal_mark()).is_some();
        // Another program would have left a file. Without one, an operator has deleted it because it was damaged.
        let is_journal_current = has_journal_mark || disk.facts(&file).map_err(storage)?.is_none();
        journal::replay(&disk, path, log_dirs, is_journal_current).map_err(storage)?;

        let files = [RECOVERY_POINTS, LOG_START_OFFSETS].map(|name| path.join(name));
        let copies = match high_watermarks.remove(&checkpoint_copies::mark()) {
            None => Copies::Unmarked,
            Some(_) if checkpoint_copies::are_emptied(&*disk, &files).map_err(storage)? => {
                Copies::Needed
            }
            Some(_) => Copies::Marked,
        };

        let [recovery_points, log_start_offsets] = files.map(|file| {
            if copies == Copies::Needed {
                copy_of(&file)
            } else {
                file
            }
        });

        let read_lower = |file: &Path, has_current_copy: bool, consequence: &str| {
            let mut offsets = read_or_reset(file, consequence)?;
            if has_current_copy {
                checkpoint_copies::lower_to_copy(&*disk, file, &mut offsets, consequence)
                    .map_err(storage)?;
            }

            Ok::<_, LogDirectoryError>(offsets)
        };

        let is_marked = copies == Copies::Marked;
        // Release 0.2.0 keeps the mark of the copies, but not this copy. It drops the mark of the segments.
        let has_cleaner_copy = is_marked && had_current_segments;

        let modified_ms = |file: &PathBuf| Some(disk.facts(file).ok()??.modified_ms);
        let last_used_ms = [mark, path.join(HIGH_WATERMARKS)]
            .iter()
            .filter_map(modified_ms)
            .max();

        Ok(Self {
            path: path.to_owned(),
            meta,
            clean_broker_epoch,
            last_used_ms,
            recovery_points: read_lower(&recovery_points, is_marked, "more batches are verified")?,
            log_start_offsets: read_lower(
                &log_start_offsets,
                is_marked,
                "deleted records may be readable again",
            )?,
            high_watermarks,
            cleaned_ends: read_lower(
                &path.join(CLEANED_ENDS),
                has_cleaner_copy,
                "compacted logs are compacted again",
            )?,
            copies: Mutex::new(copies),
            check_progress: Mutex::new(CheckProgress::read(&*disk, path).map_err(storage)?),
            had_current_segments,
            vouches_for_segments: AtomicBool::new(had_current_segments),
            journal: Journal::new(Arc::clone(&disk), path, has_journal_mark),
            _lock: Mutex::new(lock),
            disk,
        })
    }

    /// Returns the path of the directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the owner and identity.
    #[must_use]
    pub fn meta(&self) -> &MetaProperties {
        &self.meta
    }

    /// Returns the journal.
    #[must_use]
    pub fn journal(&self) -> &Journal {
        &self.journal
    }

    /// Whether all logs in the directory were closed cleanly.
    #[must_use]
    pub fn was_cleanly_shut_down(&self) -> bool {
        self.clean_broker_epoch.is_some()
    }

    /// When an earlier process has shut down here, or else has last stored high watermarks, in milliseconds since 1970.
    #[must_use]
    pub fn last_used_ms(&self) -> Option<i64> {
        self.last_used_ms
    }

    /// Whether the files `segment-checkpoint` of the logs were current when the directory was opened.
    #[must_use]
    pub fn has_current_segments(&self) -> bool {
        self.had_current_segments
    }

    /// Lets the next checkpoint of the high watermarks say that all files `segment-checkpoint` are current. All logs
    /// must have been opened.
    pub fn vouch_for_segments(&self) {
        self.vouches_for_segments.store(true, Ordering::Relaxed);
    }

    /// Returns the broker epoch of the process that shut down cleanly, or -1 if it is unknown (KIP-966). `None` without
    /// a clean shutdown.
    #[must_use]
    pub fn clean_broker_epoch(&self) -> Option<i64> {
        self.clean_broker_epoch
    }

    /// Returns the path of a partition's folder, which may not exist.
    #[must_use]
    pub fn partition_path(&self, partition: &TopicPartition) -> PathBuf {
        self.path.join(partition.to_string())
    }

    /// Lists the partitions that have a folder in this directory.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn partitions(&self) -> io::Result<Vec<TopicPartition>> {
        let entries = self.disk.list(&self.path)?;
        Ok(entries
            .iter()
            .filter(|entry| entry.is_directory)
            .filter_map(|entry| parse_partition(&entry.name))
            .collect())
    }

    /// Whether a partition has a folder in this directory.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn has_partition(&self, partition: &TopicPartition) -> io::Result<bool> {
        Ok(self
            .disk
            .facts(&self.partition_path(partition))?
            .is_some_and(|facts| facts.is_directory))
    }

    /// Returns the number of partitions with a folder in this directory. Reads the entire directory.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn partition_count(&self) -> io::Result<usize> {
        Ok(self.partitions()?.len())
    }

    /// Removes the folders that earlier runs have marked for deletion (`TOPIC-P.<32 hexadecimal digits>-delete`),
    /// except those for which `is_kept` returns true.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn remove_leftovers(&self, is_kept: impl Fn(&Path) -> bool) -> io::Result<()> {
        for entry in self.disk.list(&self.path)? {
            let path = self.path.join(&entry.name);
            if entry.is_directory && split_name(&entry.name, "delete").is_some() && !is_kept(&path)
            {
                self.disk.remove_directory_all(&path)?;
            }
        }

        Ok(())
    }

    /// Lists the folders named `TOPIC-P.<32 hexadecimal digits>-SUFFIX`. A long topic name may have been cut.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn folders_with_suffix(&self, suffix: &str) -> io::Result<Vec<SuffixedFolder>> {
        let folder = |name: &str| {
            let (partition, unique) = split_name(name, suffix)?;
            let partition = parse_partition(partition)?;
            let unique = unique.to_owned();
            Some(SuffixedFolder {
                partition,
                unique,
                path: self.path.join(name),
            })
        };

        let entries = self.disk.list(&self.path)?;
        Ok(entries
            .iter()
            .filter(|entry| entry.is_directory)
            .filter_map(|entry| folder(&entry.name))
            .collect())
    }

    /// Creates the folder `TOPIC-P.<unique>-future` for a replica that moves to this directory, including
    /// `partition.metadata`.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn make_future_folder(
        &self,
        partition: &TopicPartition,
        unique: &str,
        metadata: &PartitionMetadata,
        record: &MoveRecord,
    ) -> io::Result<PathBuf> {
        let path = self.path.join(format!("{partition}.{unique}-future"));
        self.disk.create_directories(&path)?;
        partition_metadata::write(&*self.disk, &path, metadata)?;
        record.write(&*self.disk, &path)?;
        self.sync_names()?;
        Ok(path)
    }

    /// Returns how far the log of a partition reaches: the base offset of its last segment, and the size of that one in
    /// bytes.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn reach(&self, partition: &TopicPartition) -> io::Result<(Offset, u64)> {
        let folder = self.partition_path(partition);
        let entries = self.disk.list(&folder)?;
        let last = entries
            .iter()
            .filter_map(|entry| Some((base_offset_of(&entry.name, "log")?, &entry.name)))
            .max();
        let Some((base_offset, name)) = last else {
            return Ok((Offset(-1), 0));
        };

        let facts = self.disk.facts(&folder.join(name))?;
        Ok((base_offset, facts.map_or(0, |facts| facts.size_bytes)))
    }

    /// Gives a folder in this directory the name of the partition that it contains. The name is durable after
    /// [`Self::sync_names`].
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn adopt(&self, folder: &Path, partition: &TopicPartition) -> io::Result<PathBuf> {
        let path = self.partition_path(partition);
        self.disk.rename(folder, &path)?;
        Ok(path)
    }

    /// Creates the folder of a partition, including `partition.metadata`. It is durable after [`Self::sync_names`].
    ///
    /// # Errors
    /// Returns the disk's error. A new folder is removed then.
    pub fn make_partition_folder(
        &self,
        partition: &TopicPartition,
        metadata: &PartitionMetadata,
    ) -> io::Result<()> {
        let path = self.partition_path(partition);
        let is_new = self.disk.facts(&path)?.is_none();
        self.disk.create_directories(&path)?;

        self.write_partition_metadata(partition, metadata)
            .inspect_err(|_| {
                if is_new {
                    self.unmake_partition_folder(partition);
                }
            })
    }

    /// Removes the folder of a partition that has never had records, if possible.
    pub fn unmake_partition_folder(&self, partition: &TopicPartition) {
        let path = self.partition_path(partition);
        if let Err(error) = self.disk.remove_directory_all(&path) {
            tracing::warn!(path = %path.display(), %error, "cannot remove the folder of a partition that could not be created");
        }
    }

    /// Replaces `partition.metadata` in the existing folder of a partition.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn write_partition_metadata(
        &self,
        partition: &TopicPartition,
        metadata: &PartitionMetadata,
    ) -> io::Result<()> {
        partition_metadata::write(&*self.disk, &self.partition_path(partition), metadata)
    }

    /// Reads `partition.metadata` in the folder of a partition. Returns `None` if it does not exist.
    ///
    /// # Errors
    /// Returns the disk's error, or [`LogError::Malformed`].
    pub fn partition_metadata(
        &self,
        partition: &TopicPartition,
    ) -> Result<Option<PartitionMetadata>, LogError> {
        partition_metadata::read(&*self.disk, &self.partition_path(partition))
    }

    /// Makes the names of all folders in the directory durable. One call is sufficient for many created or renamed
    /// folders.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn sync_names(&self) -> io::Result<()> {
        self.disk.sync_directory(&self.path)
    }

    /// Renames the folder of a partition that is no longer in use to `TOPIC-P.<unique>-delete` or `-stray`. The name is
    /// durable after [`Self::sync_names`].
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn rename_with_suffix(
        &self,
        partition: &TopicPartition,
        unique: &str,
        suffix: &str,
    ) -> io::Result<PathBuf> {
        let to = self.suffixed_path(partition, unique, suffix);
        self.disk.rename(&self.partition_path(partition), &to)?;
        Ok(to)
    }

    /// Returns the path `TOPIC-P.<unique>-SUFFIX`.
    pub(crate) fn suffixed_path(
        &self,
        partition: &TopicPartition,
        unique: &str,
        suffix: &str,
    ) -> PathBuf {
        // Only the topic's name is cut: Kafka does not start beside a folder without the number of a partition.
        let ending = format!("-{}.{unique}-{suffix}", partition.partition);
        let mut name = partition.topic.to_string();
        name.truncate(NAME_BYTES_MAX - ending.len());
        self.path.join(name + &ending)
    }

    /// Returns the offset below which all records of a partition are durable.
    #[must_use]
    pub fn recovery_point(&self, partition: &TopicPartition) -> Offset {
        self.recovery_points
            .get(partition)
            .copied()
            .unwrap_or_default()
    }

    /// Returns the first readable offset of a partition, if it is above the base offset of the first segment.
    #[must_use]
    pub fn log_start_offset(&self, partition: &TopicPartition) -> Offset {
        self.log_start_offsets
            .get(partition)
            .copied()
            .unwrap_or_default()
    }

    /// Returns the last stored high watermark of a partition.
    #[must_use]
    pub fn high_watermark(&self, partition: &TopicPartition) -> Offset {
        self.high_watermarks
            .get(partition)
            .copied()
            .unwrap_or_default()
    }

    /// Returns the offset up to which the log of a partition was compacted.
    #[must_use]
    pub fn cleaned_end(&self, partition: &TopicPartition) -> Offset {
        self.cleaned_ends
            .get(partition)
            .copied()
            .unwrap_or_default()
    }

    /// Returns all recovery points as of opening the directory.
    #[must_use]
    pub fn found_recovery_points(&self) -> &BTreeMap<TopicPartition, Offset> {
        &self.recovery_points
    }

    /// Returns all log start offsets as of opening the directory.
    #[must_use]
    pub fn found_log_start_offsets(&self) -> &BTreeMap<TopicPartition, Offset> {
        &self.log_start_offsets
    }

    /// Returns all high watermarks as of opening the directory.
    #[must_use]
    pub fn found_high_watermarks(&self) -> &BTreeMap<TopicPartition, Offset> {
        &self.high_watermarks
    }

    /// Returns the ends of the compacted parts of all logs as of opening the directory.
    #[must_use]
    pub fn found_cleaned_ends(&self) -> &BTreeMap<TopicPartition, Offset> {
        &self.cleaned_ends
    }

    /// Writes all recovery points. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn write_recovery_points(&self, offsets: &[(TopicPartition, Offset)]) -> io::Result<()> {
        self.write_with_copy(RECOVERY_POINTS, offsets)
    }

    /// Writes all log start offsets. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn write_log_start_offsets(&self, offsets: &[(TopicPartition, Offset)]) -> io::Result<()> {
        self.write_with_copy(LOG_START_OFFSETS, offsets)
    }

    /// Writes all high watermarks. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn write_high_watermarks(&self, offsets: &[(TopicPartition, Offset)]) -> io::Result<()> {
        self.protect_checkpoints()?;
        self.write_marked_high_watermarks(lines(pairs(offsets)))
    }

    /// Writes the ends of the compacted parts of all logs. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn write_cleaned_ends(&self, offsets: &[(TopicPartition, Offset)]) -> io::Result<()> {
        self.write_with_copy(CLEANED_ENDS, offsets)
    }

    /// Restores the checkpoints that an Apache Kafka has emptied, and makes the copies that the next restoration needs.
    /// The first write of a checkpoint does this, too. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn protect_checkpoints(&self) -> io::Result<()> {
        let mut copies = self.copies.lock();
        if *copies == Copies::Maintained {
            return Ok(());
        }

        // After a crash between the first two files, the second is not restored. Missing recovery points only cost
        // time.
        let found = [
            (LOG_START_OFFSETS, &self.log_start_offsets),
            (RECOVERY_POINTS, &self.recovery_points),
            (CLEANED_ENDS, &self.cleaned_ends),
        ];

        for (name, offsets) in found {
            let file = self.path.join(name);
            if *copies == Copies::Needed && name != CLEANED_ENDS {
                self.write(&file, &lines(offsets))?;
                tracing::warn!(path = %file.display(), "restored a checkpoint that a start of Apache Kafka had emptied");
            } else if !read_offsets(&*self.disk, &copy_of(&file), "none")
                .is_ok_and(|copied| copied == *offsets)
            {
                self.write(&copy_of(&file), &lines(offsets))?;
            }
        }

        // A new directory gets the mark with its first high watermarks.
        if *copies == Copies::Unmarked && found.iter().any(|(_, offsets)| !offsets.is_empty()) {
            self.write_marked_high_watermarks(lines(&self.high_watermarks))?;
        }

        *copies = Copies::Maintained;
        Ok(())
    }

    fn write_marked_high_watermarks(&self, mut entries: Vec<String>) -> io::Result<()> {
        entries.extend(lines([(&checkpoint_copies::mark(), &Offset(0))]));
        if self.vouches_for_segments.load(Ordering::Relaxed) {
            entries.extend(lines([(&current_segments_mark(), &Offset(0))]));
        }
        entries.extend(lines([(&journal_mark(), &Offset(0))]));

        self.write(&self.path.join(HIGH_WATERMARKS), &entries)?;
        self.journal.on_marked();
        Ok(())
    }

    fn write_with_copy(&self, name: &str, offsets: &[(TopicPartition, Offset)]) -> io::Result<()> {
        self.protect_checkpoints()?;
        let file = self.path.join(name);
        let entries = lines(pairs(offsets));

        // The copy comes first, so that it never brings back an entry that was removed on purpose.
        self.write(&copy_of(&file), &entries)?;
        self.write(&file, &entries)
    }

    fn write(&self, file: &Path, entries: &[String]) -> io::Result<()> {
        self.disk.replace_file(file, &checkpoint::encode(entries))
    }

    /// Removes the clean shutdown marker. Must be called before the first log is opened, so that the next start
    /// recovers the logs if this process crashes. [`Self::was_cleanly_shut_down`] is not affected. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn forget_clean_shutdown(&self) -> io::Result<()> {
        match self.disk.remove_file(&self.path.join(CLEAN_SHUTDOWN)) {
            Ok(()) => self.disk.sync_directory(&self.path),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Empties the journal, and writes the clean shutdown marker. Must be the last write. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn mark_clean_shutdown(&self, broker_epoch: i64) -> io::Result<()> {
        self.journal.empty()?;

        let mark = serde_json::to_vec(&CleanShutdown {
            version: 0,
            broker_epoch,
        })
        .map_err(io::Error::other)?;

        self.disk
            .replace_file(&self.path.join(CLEAN_SHUTDOWN), &mark)
    }
}

/// The entry among the high watermarks that says that no other program has changed segments. Apache Kafka and earlier
/// releases drop it as soon as they have loaded the logs. No topic can have its name.
fn current_segments_mark() -> TopicPartition {
    TopicPartition {
        topic: "dohle:segments".into(),
        partition: PartitionIndex(0),
    }
}

/// The entry among the high watermarks that says that no program without a journal has used the logs since. Release
/// 0.4.0 drops it at its start, and Apache Kafka with its first checkpoint.
pub(crate) fn journal_mark() -> TopicPartition {
    TopicPartition {
        topic: "dohle:journal".into(),
        partition: PartitionIndex(0),
    }
}

/// Returns whether a folder contains a partition's log or parts of it: `partition.metadata` or a segment.
///
/// # Errors
/// Returns the disk's error.
pub fn is_partition_folder(disk: &dyn Disk, folder: &Path) -> io::Result<bool> {
    let is_of_log =
        |name: &str| name == partition_metadata::FILE_NAME || base_offset_of(name, "log").is_some();
    Ok(disk
        .list(folder)?
        .iter()
        .any(|entry| is_of_log(&entry.name)))
}

pub(crate) fn lock(disk: &dyn Disk, path: &Path) -> Result<Box<dyn DiskLock>, LogDirectoryError> {
    let file = path.join(".lock");
    disk.lock(&file).map_err(|source| match source.kind() {
        io::ErrorKind::WouldBlock => LogDirectoryError::Locked(path.to_owned()),
        _ => LogDirectoryError::NoLock { path: file, source },
    })
}

fn pairs(offsets: &[(TopicPartition, Offset)]) -> impl Iterator<Item = (&TopicPartition, &Offset)> {
    offsets
        .iter()
        .map(|(partition, offset)| (partition, offset))
}

fn lines<'a>(offsets: impl IntoIterator<Item = (&'a TopicPartition, &'a Offset)>) -> Vec<String> {
    offsets
        .into_iter()
        .map(|(it, offset)| format!("{} {} {offset}", it.topic, it.partition))
        .collect()
}

pub(crate) fn read_offsets(disk: &dyn Disk, path: &Path, consequence: &str) -> io::Result<Offsets> {
    let mut offsets = Offsets::new();
    for line in checkpoint::read(disk, path, consequence)? {
        let mut words = line.split(' ');
        let entry = (|| {
            let topic = TopicName::from(words.next()?);
            let partition = PartitionIndex(words.next()?.parse().ok()?);
            let offset = Offset(words.next()?.parse().ok()?);
            Some((TopicPartition { topic, partition }, offset))
        })();

        let (partition, offset) = entry.ok_or_else(|| {
            checkpoint::malformed(
                path,
                "an entry does not consist of topic, partition and offset",
            )
        })?;

        offsets.insert(partition, offset);
    }

    Ok(offsets)
}

/// Splits a folder name of the form `TOPIC-P.<32 hexadecimal digits>-SUFFIX` at the dot.
fn split_name<'a>(name: &'a str, suffix: &str) -> Option<(&'a str, &'a str)> {
    let (partition, unique) = name
        .strip_suffix(suffix)?
        .strip_suffix('-')?
        .rsplit_once('.')?;
    let is_unique = unique.len() == 32 && unique.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_unique.then_some((partition, unique))
}

/// Parses a folder name of the form `TOPIC-P`. Returns `None` for other names and for the metadata partition.
pub(crate) fn parse_partition(name: &str) -> Option<TopicPartition> {
    let (topic, partition) = name.rsplit_once('-')?;
    let topic = TopicName::from(topic);
    let index: i32 = partition.parse().ok().filter(|index| *index >= 0)?;
    let is_partition = topic.validate().is_ok() && topic.as_str() != "__cluster_metadata";
    is_partition.then_some(TopicPartition {
        topic,
        partition: PartitionIndex(index),
    })
}
