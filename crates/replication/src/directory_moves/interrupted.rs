//! What a start does with the folders of moves that a crash or a shutdown has interrupted, or whose target is offline.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dohle_log::{MoveRecord, SuffixedFolder};
use dohle_metadata::Image;
use dohle_model::{DirectoryId, TopicId, TopicPartition};
use dohle_seams::OffloadExt;

use crate::directories::folders::FolderRemoval;
use crate::directories::hosted_directory::HostedDirectory;
use crate::directory_moves::DirectoryMoves;
use crate::replicas::start_error::StartError;

/// One of the two folders that a partition has if the power failed right after a move.
pub(crate) struct ReplacedFolder {
    directory: Arc<HostedDirectory>,
    topic_partition: TopicPartition,
    /// The other folder, whose log reaches at least as far.
    successor: PathBuf,
}

impl DirectoryMoves {
    /// Decides which of two folders of a partition counts if a power failure came right after a move: the log that
    /// reaches further. Returns the other one, or `None` if the folders do not come from a move.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub(crate) fn replaced_by_move(
        &self,
        topic_partition: &TopicPartition,
        [a, b]: [&Arc<HostedDirectory>; 2],
    ) -> io::Result<Option<ReplacedFolder>> {
        for (source, target) in [(a, b), (b, a)] {
            let folder = target.log_directory().partition_path(topic_partition);
            let record = MoveRecord::read(&*self.replicas.environment().disk, &folder)?;
            let is_this_move = record
                .is_some_and(|record| (record.source, record.target) == (source.id(), target.id()));
            if is_this_move {
                let reach =
                    |directory: &HostedDirectory| directory.log_directory().reach(topic_partition);
                let (replaced, kept) = if reach(source)? > reach(target)? {
                    (target, source)
                } else {
                    (source, target)
                };

                return Ok(Some(ReplacedFolder {
                    directory: Arc::clone(replaced),
                    topic_partition: topic_partition.clone(),
                    successor: kept.log_directory().partition_path(topic_partition),
                }));
            }
        }

        Ok(None)
    }

    /// Completes the moves that a crash has interrupted at their end, and removes the copies of the others. Returns
    /// the other moves, which are to be repeated.
    ///
    /// # Errors
    /// The disk's error.
    pub(crate) async fn finish_interrupted_moves(
        self: &Arc<Self>,
        replaced: Vec<ReplacedFolder>,
        image: &Arc<Image>,
    ) -> Result<Vec<(TopicPartition, Arc<HostedDirectory>)>, StartError> {
        let moves = Arc::clone(self);
        let image = Arc::clone(image);
        let finish = move || {
            for ReplacedFolder {
                directory,
                topic_partition,
                successor,
            } in &replaced
            {
                let removal = FolderRemoval::FinishedMove {
                    successor,
                    unique: None,
                };
                let removed =
                    directory.remove_folder(moves.replicas.environment(), topic_partition, removal);
                removed.map_err(|error| StartError::storage(directory, error.into()))?;
            }

            let mut interrupted = Vec::new();
            for directory in moves.replicas.directories() {
                let storage = |error| StartError::storage(directory, error);
                let folders = directory
                    .log_directory()
                    .folders_with_suffix("future")
                    .map_err(storage)?;

                for folder in &folders {
                    let topic_partition = &folder.partition;
                    if moves.is_only_log(folder, &image).map_err(storage)? {
                        tracing::info!(%topic_partition, path = %directory.path().display(), "completing a move");
                        directory
                            .log_directory()
                            .adopt(&folder.path, topic_partition)
                            .map_err(storage)?;
                    } else {
                        let removal = FolderRemoval::AbandonedMove {
                            unique: &folder.unique,
                        };
                        let removed = directory.remove_folder(
                            moves.replicas.environment(),
                            topic_partition,
                            removal,
                        );
                        removed.map_err(|error| storage(error.into()))?;
                        interrupted.push((topic_partition.clone(), Arc::clone(directory)));
                    }
                }

                if !folders.is_empty() {
                    directory.log_directory().sync_names().map_err(storage)?;
                }
            }

            Ok(interrupted)
        };

        self.replicas.environment().offload.run(finish).await
    }

    /// Whether a `-future` folder holds the log of a partition that this broker hosts, because the old folder was
    /// renamed for its deletion.
    fn is_only_log(&self, folder: &SuffixedFolder, image: &Image) -> io::Result<bool> {
        let topic_partition = &folder.partition;
        let Some(record) = MoveRecord::read(&*self.replicas.environment().disk, &folder.path)?
        else {
            return Ok(false);
        };

        let partition = image
            .topic_by_id(record.topic_id)
            .filter(|topic| topic.name == topic_partition.topic);
        let partition = partition.and_then(|topic| topic.partition(topic_partition.partition));
        if partition.is_none_or(|partition| !partition.replicas.contains(&self.replicas.node_id()))
        {
            return Ok(false);
        }

        let mut is_old_folder_renamed = false;
        for directory in self.replicas.directories() {
            let log_directory = directory.log_directory();
            if log_directory.has_partition(topic_partition)? {
                return Ok(false);
            }

            let renamed = log_directory.folders_with_suffix("delete")?;
            is_old_folder_renamed |= renamed
                .iter()
                .any(|it| it.partition == *topic_partition && it.unique == folder.unique);
        }

        Ok(is_old_folder_renamed)
    }

    /// Restarts the moves that were interrupted by the end of the process.
    pub(crate) fn repeat_moves(
        self: &Arc<Self>,
        interrupted: Vec<(TopicPartition, Arc<HostedDirectory>)>,
    ) {
        for (topic_partition, target) in interrupted {
            let topic = self.replicas.topic(topic_partition.topic.as_str());
            if let Some(topic) = &topic
                && let Some(partition) = topic.partition(topic_partition.partition)
            {
                self.move_replica(partition, &target);
            }
        }
    }

    fn is_online(&self, id: DirectoryId) -> bool {
        self.replicas
            .directories()
            .iter()
            .any(|directory| directory.id() == id && directory.failure().is_none())
    }

    /// Whether a folder belonged to a replica that has moved to a directory that is offline now.
    pub(crate) fn shows_offline_move(&self, folder: &Path) -> bool {
        let record = MoveRecord::read(&*self.replicas.environment().disk, folder);
        matches!(record, Ok(Some(record)) if !self.is_online(record.target))
    }

    /// Whether a partition without a log here has moved from `directory` to one that is offline now. Blocks.
    pub(crate) fn has_moved_offline(
        &self,
        directory: &HostedDirectory,
        topic_id: TopicId,
        topic_partition: &TopicPartition,
    ) -> bool {
        let Ok(folders) = directory.log_directory().folders_with_suffix("delete") else {
            return false;
        };

        for folder in folders
            .iter()
            .filter(|folder| folder.partition == *topic_partition)
        {
            if let Ok(Some(record)) =
                MoveRecord::read(&*self.replicas.environment().disk, &folder.path)
                && record.topic_id == topic_id
                && !self.is_online(record.target)
            {
                self.offline
                    .lock()
                    .insert((topic_id, topic_partition.partition), record.target);
                return true;
            }
        }

        false
    }

    /// Deletes the folders that earlier runs have renamed for that.
    pub(crate) fn remove_leftovers_in_background(self: &Arc<Self>) {
        for directory in self.replicas.directories() {
            let moves = Arc::clone(self);
            let at = Arc::clone(directory);
            directory.pools().deletions.spawn(Box::new(move || {
                at.remove_leftovers(|folder| moves.shows_offline_move(folder));
            }));
        }
    }
}
