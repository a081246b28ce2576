//! The files of a log directory, and the logs in it.

use std::io;
use std::path::Path;
use std::sync::Arc;

use dohle_model::{Offset, TopicPartition};
use dohle_seams::Disk;

use super::{CheckContext, Finding, StoredLog, StoredLogs};
use crate::directory::log_directory::{
    CLEAN_SHUTDOWN, CLEANED_ENDS, CleanShutdown, HIGH_WATERMARKS, LOG_START_OFFSETS, LogDirectory,
    LogDirectoryError, META_PROPERTIES, Offsets, RECOVERY_POINTS, is_partition_folder,
    journal_mark, lock, parse_partition, read_offsets,
};
use crate::folder::base_offset_of;
use crate::journal;

/// What the checkpoints of a log directory say, and whether it is in use.
#[derive(Default)]
struct Directory {
    is_running: bool,
    is_clean: bool,
    recovery_points: Offsets,
    log_start_offsets: Offsets,
    high_watermarks: Offsets,
    cleaned_ends: Offsets,
    findings: Vec<Finding>,
}

pub(super) fn find(disk: &Arc<dyn Disk>, folder: &Path) -> Result<StoredLogs, LogDirectoryError> {
    let storage = |source| LogDirectoryError::Storage {
        path: folder.to_owned(),
        source,
    };

    // So that the parent of a relative path is known.
    let folder = disk.absolute(folder).map_err(storage)?;
    let folder = folder.as_path();
    let has_meta = |path: &Path| {
        Ok(disk
            .facts(&path.join(META_PROPERTIES))
            .map_err(storage)?
            .is_some())
    };

    let names: Vec<String> = disk
        .list(folder)
        .map_err(storage)?
        .into_iter()
        .filter(|entry| entry.is_directory && is_of_partition(&entry.name))
        .map(|entry| entry.name)
        .collect();

    if !has_meta(folder)? && is_partition_folder(&**disk, folder).map_err(storage)? {
        let directory = match folder.parent() {
            Some(parent) if has_meta(parent)? => Directory::read(&**disk, parent)?,
            _ => Directory::default(),
        };
        let log = directory.log(disk, folder)?;

        // Damage of the log directory is not that of this partition.
        return Ok(StoredLogs {
            logs: vec![log],
            is_running: directory.is_running,
            findings: Vec::new(),
        });
    }

    if names.is_empty() && !has_meta(folder)? {
        return Err(LogDirectoryError::Malformed {
            path: folder.to_owned(),
            reason: "neither a log directory nor the folder of a partition".to_owned(),
        });
    }

    let mut directory = Directory::read(&**disk, folder)?;
    let mut logs = Vec::new();
    for name in names {
        let path = folder.join(name);
        match is_partition_folder(&**disk, &path) {
            Ok(true) => logs.push(directory.log(disk, &path)?),
            Ok(false) => {}
            // Deleted since it was listed.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => directory.findings.push(unreadable(&path, &error)),
        }
    }

    Ok(StoredLogs {
        logs,
        is_running: directory.is_running,
        findings: directory.findings,
    })
}

/// Whether a folder's name is that of a partition, or of one that is being moved here. Folders that only wait for their
/// deletion do not count.
fn is_of_partition(name: &str) -> bool {
    let name = name
        .strip_suffix("-future")
        .and_then(|name| name.rsplit_once('.'))
        .map_or(name, |(name, _)| name);
    parse_partition(name).is_some() || name == "__cluster_metadata-0"
}

pub(super) fn unreadable(path: &Path, error: &io::Error) -> Finding {
    Finding::new(
        path,
        format!("cannot be read ({error})"),
        "its content was not checked",
    )
}

impl Directory {
    fn read(disk: &dyn Disk, path: &Path) -> Result<Self, LogDirectoryError> {
        let mut directory = Self {
            is_running: is_in_use(disk, path),
            ..Self::default()
        };

        match LogDirectory::read_meta(disk, path) {
            Ok(_) => {}
            Err(
                error @ (LogDirectoryError::NotFormatted(_) | LogDirectoryError::Malformed { .. }),
            ) => {
                let reason = match error {
                    LogDirectoryError::Malformed { reason, .. } => reason,
                    _ => "the file is missing".to_owned(),
                };
                let consequence = "a node does not start with this log directory";
                directory.findings.push(Finding::new(
                    path.join(META_PROPERTIES),
                    reason,
                    consequence,
                ));
            }
            Err(error) => return Err(error),
        }

        directory.read_clean_shutdown(disk, path);
        directory.recovery_points = directory.read_checkpoint(
            disk,
            path,
            RECOVERY_POINTS,
            "after a crash, all batches are verified",
        );

        let restored = "records that were deleted with DeleteRecords may be readable again after the next start";
        directory.log_start_offsets =
            directory.read_checkpoint(disk, path, LOG_START_OFFSETS, restored);

        let refused = "a node does not start with this log directory. Restore the file, or delete it: high watermarks are then \
                       determined again";
        directory.high_watermarks = directory.read_checkpoint(disk, path, HIGH_WATERMARKS, refused);

        let again = "compacted logs are compacted from their start again";
        directory.cleaned_ends = directory.read_checkpoint(disk, path, CLEANED_ENDS, again);

        if !directory.is_running && directory.high_watermarks.contains_key(&journal_mark()) {
            directory.check_journal(disk, path)?;
        }

        Ok(directory)
    }

    /// Refuses a directory that awaits a replay, because the findings about its logs would be wrong.
    fn check_journal(&mut self, disk: &dyn Disk, path: &Path) -> Result<(), LogDirectoryError> {
        match journal::is_needed(disk, path) {
            Ok(false) => {}
            Ok(true) => {
                let reason = "segments lack records that the journal has, as after a power cut. Change nothing, start the \
                              node, which restores them, and verify again";
                return Err(LogDirectoryError::Malformed {
                    path: path.to_owned(),
                    reason: reason.to_owned(),
                });
            }
            Err(error) => self.findings.push(unreadable(path, &error)),
        }

        Ok(())
    }

    fn read_clean_shutdown(&mut self, disk: &dyn Disk, path: &Path) {
        let mark = path.join(CLEAN_SHUTDOWN);
        match disk.read_to_end(&mark) {
            Ok(bytes) if serde_json::from_slice::<CleanShutdown>(&bytes).is_ok() => {
                self.is_clean = true
            }
            Ok(_) => {
                let consequence = "the next start verifies all batches after the recovery points";
                self.findings.push(Finding::new(
                    mark,
                    "the mark of the clean shutdown is damaged",
                    consequence,
                ));
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => self.findings.push(unreadable(&mark, &error)),
        }
    }

    fn read_checkpoint(
        &mut self,
        disk: &dyn Disk,
        path: &Path,
        name: &str,
        consequence: &str,
    ) -> Offsets {
        let file = path.join(name);

        // Kafka creates empty files, and writes these two at each clean shutdown.
        let is_written = self.is_clean && [RECOVERY_POINTS, HIGH_WATERMARKS].contains(&name);
        let is_empty = is_written
            && disk
                .facts(&file)
                .is_ok_and(|facts| facts.is_some_and(|facts| facts.size_bytes == 0));

        match read_offsets(disk, &file, consequence) {
            Ok(_) if is_empty => {
                self.findings
                    .push(Finding::new(file, "the file is empty", consequence))
            }
            Ok(offsets) => return offsets,
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                // The error names the file as well.
                let text = error.to_string();
                let reason = text
                    .strip_prefix(&format!("{}: ", file.display()))
                    .unwrap_or(&text)
                    .to_owned();
                self.findings.push(Finding::new(file, reason, consequence));
            }
            Err(error) => self.findings.push(unreadable(&file, &error)),
        }

        Offsets::new()
    }

    fn log(&self, disk: &Arc<dyn Disk>, folder: &Path) -> Result<StoredLog, LogDirectoryError> {
        let storage = |source| LogDirectoryError::Storage {
            path: folder.to_owned(),
            source,
        };

        let mut size_bytes = 0;
        for entry in disk.list(folder).map_err(storage)? {
            if base_offset_of(&entry.name, "log").is_some() {
                let facts = disk.facts(&folder.join(&entry.name)).map_err(storage)?;
                size_bytes += facts.map_or(0, |facts| facts.size_bytes);
            }
        }

        let partition = folder
            .file_name()
            .and_then(|name| parse_partition(name.to_str()?));
        let offset = |offsets: &Offsets| -> Offset {
            partition
                .as_ref()
                .and_then(|partition: &TopicPartition| offsets.get(partition))
                .copied()
                .unwrap_or_default()
        };

        let context = CheckContext {
            is_running: self.is_running,
            is_clean: self.is_clean && !self.is_running,
            recovery_point: offset(&self.recovery_points),
            high_watermark: offset(&self.high_watermarks),
            log_start_offset: offset(&self.log_start_offsets),
            cleaned_end: offset(&self.cleaned_ends),
        };

        Ok(StoredLog {
            disk: Arc::clone(disk),
            folder: folder.to_owned(),
            size_bytes,
            context,
        })
    }
}

/// Whether a node has locked the log directory. Without a lock file, none has.
fn is_in_use(disk: &dyn Disk, path: &Path) -> bool {
    if !matches!(disk.facts(&path.join(".lock")), Ok(Some(_))) {
        return false;
    }

    match lock(disk, path) {
        // Released at once, so that a node can start meanwhile.
        Ok(_lock) => false,
        Err(LogDirectoryError::NoLock { source, .. }) => {
            source.kind() != io::ErrorKind::ReadOnlyFilesystem
        }
        Err(_) => true,
    }
}
