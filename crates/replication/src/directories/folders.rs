//! The gate for the whole folder of a partition. It renames the folder: one that ends in `-delete` is deleted later,
//! and one that ends in `-stray` stays until an operator deletes it.

#![expect(clippy::disallowed_methods, reason = "this is the gate")]

use std::io;
use std::path::{Path, PathBuf};

use dohle_model::{TopicId, TopicPartition};
use dohle_seams::{Disk, Environment, RandomnessExt};

use super::deleting::delete_folders_later;
use crate::directories::hosted_directory::{HostedDirectory, is_no_space};

/// Why the folder of a partition leaves its log directory. No open log may use it afterwards.
#[derive(Clone, Copy, Debug)]
pub(crate) enum FolderRemoval<'a> {
    /// The metadata has deleted the topic with this id.
    DeletedTopic(TopicId),
    /// The metadata has moved this replica of the topic with this id to another broker.
    Reassignment(TopicId),
    /// The folder `successor` in another log directory has all records. `unique` names the move, if that is running.
    FinishedMove {
        successor: &'a Path,
        unique: Option<&'a str>,
    },
    /// The move with this name has ended, and its incomplete copy is of no use.
    AbandonedMove { unique: &'a str },
    /// The metadata does not place the folder here, and the node has not seen why.
    Stray,
}

impl FolderRemoval<'_> {
    /// The word for the removal in the node's log and in the manual.
    fn reason(self) -> &'static str {
        match self {
            Self::DeletedTopic(_) => "deleted-topic",
            Self::Reassignment(_) => "reassignment",
            Self::FinishedMove { .. } => "finished-move",
            Self::AbandonedMove { .. } => "abandoned-move",
            Self::Stray => "stray",
        }
    }
}

/// What the gate has done with a folder. Its new name is durable after `LogDirectory::sync_names`.
#[derive(Debug)]
pub(crate) enum RemovedFolder {
    Renamed(PathBuf),
    /// A full disk had no room for the longer name.
    Deleted,
}

/// Why a folder is still in its place.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FolderError {
    /// The folder belongs to another topic. The gate has logged this.
    #[error("the folder belongs to the topic with the id {0}")]
    OtherTopic(TopicId),
    /// The folder that should replace it is missing. The gate has logged this.
    #[error("its successor {0} cannot be found")]
    NoSuccessor(PathBuf),
    #[error(transparent)]
    Storage(#[from] io::Error),
}

impl From<FolderError> for io::Error {
    fn from(error: FolderError) -> Self {
        match error {
            FolderError::Storage(error) => error,
            refusal => Self::new(io::ErrorKind::InvalidData, refusal),
        }
    }
}

impl HostedDirectory {
    /// Takes the folder of a partition out of service, if the reason permits it. Blocks.
    pub(crate) fn remove_folder(
        &self,
        environment: &Environment,
        topic_partition: &TopicPartition,
        removal: FolderRemoval<'_>,
    ) -> Result<RemovedFolder, FolderError> {
        let reason = removal.reason();
        if let Err(error) = self.check_folder_removal(environment, topic_partition, removal) {
            let directory = self.path().display();
            tracing::error!(%topic_partition, %reason, %directory, %error, "a check has failed; keeping a folder");
            return Err(error);
        }

        let removed = self.rename_or_delete(environment, topic_partition, removal)?;
        match (&removed, removal) {
            (RemovedFolder::Renamed(path), FolderRemoval::Stray) => tracing::warn!(
                %topic_partition,
                %reason,
                path = %path.display(),
                "set aside the log of a partition that the cluster does not place here"
            ),
            (RemovedFolder::Renamed(path), _) => {
                tracing::info!(%topic_partition, %reason, path = %path.display(), "renamed a folder for its deletion");
            }
            (RemovedFolder::Deleted, _) => {
                tracing::info!(%topic_partition, %reason, "deleted a partition's files")
            }
        }

        Ok(removed)
    }

    fn check_folder_removal(
        &self,
        environment: &Environment,
        topic_partition: &TopicPartition,
        removal: FolderRemoval<'_>,
    ) -> Result<(), FolderError> {
        match removal {
            FolderRemoval::DeletedTopic(topic_id) | FolderRemoval::Reassignment(topic_id) => {
                // A partition whose files are damaged can be deleted, too.
                let metadata = self
                    .log_directory()
                    .partition_metadata(topic_partition)
                    .ok()
                    .flatten();
                match metadata {
                    Some(metadata) if metadata.topic_id != topic_id => {
                        Err(FolderError::OtherTopic(metadata.topic_id))
                    }
                    _ => Ok(()),
                }
            }
            FolderRemoval::FinishedMove { successor, .. } => {
                let has_successor = matches!(environment.disk.facts(successor), Ok(Some(_)));
                if has_successor {
                    Ok(())
                } else {
                    Err(FolderError::NoSuccessor(successor.to_owned()))
                }
            }
            // The first takes only a folder that ends in `-future`, and the second deletes nothing.
            FolderRemoval::AbandonedMove { .. } | FolderRemoval::Stray => Ok(()),
        }
    }

    fn rename_or_delete(
        &self,
        environment: &Environment,
        topic_partition: &TopicPartition,
        removal: FolderRemoval<'_>,
    ) -> io::Result<RemovedFolder> {
        let log_directory = self.log_directory();
        let disk = &environment.disk;
        let fresh_name = || hex::encode(environment.randomness.uuid().0);

        match removal {
            FolderRemoval::DeletedTopic(_) | FolderRemoval::Reassignment(_) => {
                match log_directory.rename_with_suffix(topic_partition, &fresh_name(), "delete") {
                    Err(error) if is_no_space(&error) => {
                        delete_now(&**disk, &log_directory.partition_path(topic_partition))
                    }
                    renamed => renamed.map(RemovedFolder::Renamed),
                }
            }
            FolderRemoval::FinishedMove { unique, .. } => {
                let unique = unique.map_or_else(fresh_name, str::to_owned);
                log_directory
                    .rename_with_suffix(topic_partition, &unique, "delete")
                    .map(RemovedFolder::Renamed)
            }
            FolderRemoval::AbandonedMove { unique } => {
                let copy = self
                    .path()
                    .join(format!("{topic_partition}.{unique}-future"));
                let renamed = self
                    .path()
                    .join(format!("{topic_partition}.{unique}-delete"));
                match disk.rename(&copy, &renamed) {
                    Ok(()) => Ok(RemovedFolder::Renamed(renamed)),
                    Err(error) if is_no_space(&error) => delete_now(&**disk, &copy),
                    Err(error) => Err(error),
                }
            }
            FolderRemoval::Stray => log_directory
                .rename_with_suffix(topic_partition, &fresh_name(), "stray")
                .map(RemovedFolder::Renamed),
        }
    }

    /// Deletes the folders that [`Self::remove_folder`] has renamed for that, after `delay_ms`.
    pub(crate) fn delete_folders_later(
        &self,
        environment: &Environment,
        folders: Vec<RemovedFolder>,
        delay_ms: i64,
    ) {
        let renamed = |folder| match folder {
            RemovedFolder::Renamed(path) => Some(path),
            RemovedFolder::Deleted => None,
        };
        delete_folders_later(
            environment,
            self,
            folders.into_iter().filter_map(renamed).collect(),
            delay_ms,
        );
    }

    /// Deletes the folders that earlier runs have renamed for that, except those that `is_kept`. Blocks.
    pub(crate) fn remove_leftovers(&self, is_kept: impl Fn(&Path) -> bool) {
        if let Err(error) = self.log_directory().remove_leftovers(is_kept) {
            let path = self.path().display();
            tracing::warn!(%path, %error, "cannot delete the folders that earlier runs set aside for deletion");
        }
    }
}

fn delete_now(disk: &dyn Disk, folder: &Path) -> io::Result<RemovedFolder> {
    for entry in disk.list(folder)? {
        // If the process ends meanwhile, the next start needs this file to explain the folder.
        if !entry.is_directory && entry.name != "partition.metadata" {
            disk.remove_file(&folder.join(&entry.name))?;
        }
    }

    disk.remove_directory_all(folder)?;
    Ok(RemovedFolder::Deleted)
}
