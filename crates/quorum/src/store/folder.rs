//! The folder of the metadata log, `__cluster_metadata-0`: what it holds, found out without changing anything in it.

use std::io;
use std::path::Path;

use dohle_seams::{DirectoryEntry, Disk};

use crate::error::QuorumError;
use crate::store::synced_end;

/// The folder of the metadata partition within its log directory.
pub const METADATA_FOLDER: &str = "__cluster_metadata-0";
/// The store's folder within the metadata partition's; its files are unknown to Kafka's tools.
pub(crate) const STORE_FOLDER: &str = "quorum";
/// Where Apache Kafka keeps its vote.
pub(crate) const KAFKAS_VOTE: &str = "quorum-state";

/// The snapshot in which Apache Kafka's storage tool describes a new cluster. It precedes all metadata.
pub(crate) const INITIAL_SNAPSHOT: &str = "00000000000000000000-0000000000.checkpoint";

/// Where the metadata of an Apache Kafka is kept while the folder belongs to this broker.
pub(crate) const KEPT_FOLDER: &str = "kafka";
/// Where an adoption prepares the files of this broker.
pub(crate) const ADOPTION_FOLDER: &str = "adoption";
/// Where a release prepares the files of Apache Kafka.
pub(crate) const RELEASE_FOLDER: &str = "release";

/// The commands of `dohle recover` that replace the metadata. While one is under way, a folder has its name.
pub(crate) const REBUILD: &str = "rebuild";
pub(crate) const JOIN: &str = "join";
/// With a number, the name of a folder in which such a command has kept the former metadata.
pub(crate) const BEFORE_RECOVERY: &str = "before-recovery-";

/// Replaces Apache Kafka's vote while the folder belongs to this broker. An Apache Kafka reads its vote before it
/// changes anything, and reports this text. Without it, it would continue from the last snapshot, and delete newer
/// topics.
pub(crate) const OWNED: &[u8] =
    b"\"These log directories belong to Dohle. To use them with Apache Kafka again, run: \
      dohle storage release --config FILE\"\n";
/// The beginning of all versions of [`OWNED`].
const OWNED_PREFIX: &[u8] = b"\"These log directories belong to Dohle";

/// The owner of a metadata folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    /// There is no metadata.
    Unowned,
    /// This broker.
    Dohle,
    /// An Apache Kafka.
    Kafka,
    /// This broker, once an interrupted adoption is completed.
    Adopting,
    /// An Apache Kafka, once an interrupted release is completed.
    Releasing,
    /// This broker, but its store is missing.
    StoreMissing,
}

/// Finds out to whom the metadata folder of a log directory belongs. Changes nothing. Blocks.
pub(crate) fn owner(disk: &dyn Disk, metadata_directory: &Path) -> Result<Owner, QuorumError> {
    let folder = metadata_directory.join(METADATA_FOLDER);
    let has_files = |path: &Path| {
        list(disk, path)
            .map(|files| !files.is_empty())
            .map_err(QuorumError::storage(path))
    };

    let files = list(disk, &folder).map_err(QuorumError::storage(&folder))?;
    if let Some(command) = [REBUILD, JOIN]
        .into_iter()
        .find(|name| files.iter().any(|file| file.name == *name))
    {
        return Err(QuorumError::RecoveryInterrupted {
            path: folder,
            command,
        });
    }

    if has_files(&folder.join(STORE_FOLDER))? {
        return Ok(Owner::Dohle);
    }

    let vote = folder.join(KAFKAS_VOTE);
    if files.iter().any(|file| file.name == KAFKAS_VOTE)
        && disk
            .read_to_end(&vote)
            .map_err(QuorumError::storage(&vote))?
            .starts_with(OWNED_PREFIX)
    {
        // Whichever is under way has the store.
        let has_store = |name: &str| has_files(&folder.join(name).join(STORE_FOLDER));
        return Ok(
            match (has_store(RELEASE_FOLDER)?, has_store(ADOPTION_FOLDER)?) {
                (true, _) => Owner::Releasing,
                (false, true) => Owner::Adopting,
                (false, false) => Owner::StoreMissing,
            },
        );
    }

    // Segments also identify Apache Kafka if `quorum-state` was lost.
    if files
        .iter()
        .any(|file| file.name == KAFKAS_VOTE || file.name.ends_with(".log"))
    {
        return Ok(Owner::Kafka);
    }

    let is_trace = |name: &str| {
        name == synced_end::FILE || name.ends_with(".checkpoint") && name != INITIAL_SNAPSHOT
    };
    Ok(if files.iter().any(|file| is_trace(&file.name)) {
        Owner::StoreMissing
    } else {
        Owner::Unowned
    })
}

/// Returns whether a log directory holds a metadata log of this broker. Changes nothing. Blocks.
///
/// # Errors
/// [`QuorumError::KafkasLog`] for the log of an Apache Kafka, [`QuorumError::Interrupted`] for one that is
/// changing hands, [`QuorumError::StoreMissing`] where only traces of a log are left, or the disk's error.
pub fn has_metadata_log(disk: &dyn Disk, metadata_directory: &Path) -> Result<bool, QuorumError> {
    let folder = metadata_directory.join(METADATA_FOLDER);

    match owner(disk, metadata_directory)? {
        Owner::Unowned => Ok(false),
        Owner::Dohle => Ok(true),
        Owner::Kafka => Err(QuorumError::KafkasLog { path: folder }),
        Owner::Adopting => Err(QuorumError::Interrupted {
            path: folder,
            command: "adopt",
        }),
        Owner::Releasing => Err(QuorumError::Interrupted {
            path: folder,
            command: "release",
        }),
        Owner::StoreMissing => Err(QuorumError::StoreMissing {
            path: folder.join(STORE_FOLDER),
        }),
    }
}

/// Makes an Apache Kafka refuse the metadata folder of a running controller, as it refuses one that was adopted.
/// Blocks.
///
/// # Errors
/// The disk's error.
pub fn lock_kafka_out(disk: &dyn Disk, metadata_directory: &Path) -> io::Result<()> {
    let vote = metadata_directory.join(METADATA_FOLDER).join(KAFKAS_VOTE);
    if disk.facts(&vote)?.is_none() {
        disk.replace_file(&vote, OWNED)
    } else {
        Ok(())
    }
}

/// The entries of a folder; none where there is no folder.
pub(crate) fn list(disk: &dyn Disk, folder: &Path) -> io::Result<Vec<DirectoryEntry>> {
    match disk.list(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        other => other,
    }
}

/// Removes a folder if it exists. It may be back after a power failure.
pub(crate) fn remove_folder(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    if disk.facts(path)?.is_some() {
        disk.remove_directory_all(path)
    } else {
        Ok(())
    }
}

/// The highest number of the entries in a folder that `dohle recover` has kept. 0 if there are none.
pub(crate) fn last_recovery(disk: &dyn Disk, folder: &Path) -> io::Result<u32> {
    Ok(list(disk, folder)?
        .iter()
        .filter_map(|entry| recovery_number(&entry.name))
        .max()
        .unwrap_or(0))
}

/// The number in the name of a file or a folder that `dohle recover` has kept. `None` for any other name.
pub(crate) fn recovery_number(name: &str) -> Option<u32> {
    name.rsplit_once(BEFORE_RECOVERY)?.1.parse().ok()
}

#[cfg(test)]
mod tests {
    use dohle_seams::simulated::SimulatedDisk;

    use super::*;

    fn found(files: &[&str]) -> Result<bool, QuorumError> {
        let disk = SimulatedDisk::new(1);
        for file in files {
            let path = Path::new("/d").join(METADATA_FOLDER).join(file);
            disk.create_directories(path.parent().unwrap()).unwrap();
            disk.replace_file(&path, b"x").unwrap();
        }

        has_metadata_log(&*disk, Path::new("/d"))
    }

    #[test]
    fn metadata_log_is_told_from_kafkas_and_from_its_traces() {
        let segment = "00000000000000000000.log";
        assert!(!found(&[]).unwrap() && !found(&[INITIAL_SNAPSHOT]).unwrap());
        assert!(found(&["quorum/CURRENT"]).unwrap());
        assert!(matches!(
            found(&["quorum-state", segment]),
            Err(QuorumError::KafkasLog { .. })
        ));
        assert!(matches!(
            found(&[segment]),
            Err(QuorumError::KafkasLog { .. })
        ));
        assert!(
            found(&["quorum/CURRENT", "quorum-state"]).unwrap(),
            "an earlier release has taken the folder over"
        );

        for trace in [
            "log-end-checkpoint",
            "00000000000000000007-0000000001.checkpoint",
        ] {
            assert!(
                matches!(found(&[trace]), Err(QuorumError::StoreMissing { .. })),
                "{trace}"
            );
        }
    }
}
