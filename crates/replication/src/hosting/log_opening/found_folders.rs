//! Compares the folders that a start finds with the metadata, and renames the strays among them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use dohle_log::{LogError, PartitionMetadata, is_partition_folder};
use dohle_metadata::Image;
use dohle_model::{TopicId, TopicName, TopicPartition};
use dohle_seams::{Fault, OffloadExt};

use super::{name_some, signed_metadata, was_placed_by};
use crate::directories::folders::FolderRemoval;
use crate::directories::hosted_directory::HostedDirectory;
use crate::directory_moves::interrupted::ReplacedFolder;
use crate::hosting::Hosting;
use crate::hosting::obsolete_copies::knows_all_topics;
use crate::replicas::start_error::StartError;

/// What a start has found in the log directories.
#[derive(Default)]
pub(crate) struct FoundFolders {
    /// Partitions that were deleted or moved away.
    pub(crate) strays: Vec<(Arc<HostedDirectory>, TopicPartition)>,
    /// The names of the topics among the strays that were deleted.
    pub(crate) deleted_topics: BTreeSet<TopicName>,
    /// Hosted partitions whose folders do not name the cluster that placed them.
    pub(crate) unsigned: Vec<(Arc<HostedDirectory>, TopicPartition, TopicId)>,
    /// Folders that another one replaces: a crash has interrupted the end of a move.
    pub(crate) replaced: Vec<ReplacedFolder>,
}

impl Hosting {
    /// Compares the partitions' folders with `image`. Changes nothing: a start that is refused leaves them as they
    /// were.
    ///
    /// # Errors
    /// [`StartError::Unexplained`] for folders that the image neither places here nor is known to have dropped,
    /// [`StartError::Duplicate`], or the disk's error.
    pub(crate) async fn explain_folders(
        self: &Arc<Self>,
        image: &Arc<Image>,
    ) -> Result<FoundFolders, StartError> {
        let hosting = Arc::clone(self);
        let image = Arc::clone(image);
        self.replicas
            .environment()
            .offload
            .run(move || hosting.explain_folders_now(&image))
            .await
    }

    fn explain_folders_now(&self, image: &Image) -> Result<FoundFolders, StartError> {
        let mut found = FoundFolders::default();
        let mut placed: BTreeMap<TopicPartition, &Arc<HostedDirectory>> = BTreeMap::new();
        for directory in self.replicas.directories() {
            let storage = |error| StartError::storage(directory, error);
            let log_directory = directory.log_directory();
            let mut unexplained = Vec::new();
            for topic_partition in log_directory.partitions().map_err(storage)? {
                let metadata = log_directory.partition_metadata(&topic_partition);
                let metadata = metadata.map_err(|source| {
                    if let LogError::Storage { source, .. } = &source {
                        directory.fail(source);
                    }

                    StartError::Log {
                        topic_partition: topic_partition.clone(),
                        source,
                    }
                })?;

                let topic = image.topic(&topic_partition.topic).filter(|topic| {
                    let partition = topic.partition(topic_partition.partition);
                    let is_same = metadata
                        .as_ref()
                        .is_none_or(|metadata| metadata.belongs_to(topic.id));
                    is_same
                        && partition.is_some_and(|partition| {
                            partition.replicas.contains(&self.replicas.node_id())
                        })
                });

                if let Some(topic) = topic {
                    if metadata.is_none_or(|metadata| metadata.placed_by.is_none()) {
                        found.unsigned.push((
                            Arc::clone(directory),
                            topic_partition.clone(),
                            topic.id,
                        ));
                    }

                    if let Some(other) = placed.insert(topic_partition.clone(), directory) {
                        let replaced = self
                            .moves
                            .replaced_by_move(&topic_partition, [other, directory]);
                        if let Some(replaced) = replaced.map_err(storage)? {
                            found.replaced.push(replaced);
                            continue;
                        }

                        let directories = [other.path().to_owned(), directory.path().to_owned()];
                        return Err(StartError::Duplicate {
                            topic_partition,
                            directories,
                        });
                    }

                    continue;
                }

                let is_explained = match &metadata {
                    Some(metadata)
                        if let Some(owner) =
                            self.placed_under_other_name(image, &topic_partition, metadata) =>
                    {
                        let has_own_folder = self.has_folder_of(&owner, metadata.topic_id);
                        // A disk that ignores case may list a name in another case than it was created with.
                        if has_own_folder
                            && owner.topic.eq_ignore_ascii_case(&topic_partition.topic)
                        {
                            continue;
                        }

                        // Otherwise this is no copy, but the only log of that partition.
                        has_own_folder
                    }
                    Some(metadata) => {
                        let moved_away =
                            image.topic_by_id(metadata.topic_id).is_some_and(|topic| {
                                topic.name == topic_partition.topic
                                    && topic.partition(topic_partition.partition).is_some()
                            });
                        moved_away || was_placed_by(directory, metadata, image.metadata_offset())
                    }
                    None => {
                        let folder = log_directory.partition_path(&topic_partition);
                        let is_partition =
                            is_partition_folder(&*self.replicas.environment().disk, &folder)
                                .map_err(storage)?;
                        if !is_partition {
                            continue;
                        }

                        false
                    }
                };

                if is_explained {
                    if knows_all_topics(image)
                        && metadata.is_some_and(|it| image.topic_by_id(it.topic_id).is_none())
                    {
                        found.deleted_topics.insert(topic_partition.topic.clone());
                    }

                    found.strays.push((Arc::clone(directory), topic_partition));
                } else {
                    unexplained.push(topic_partition);
                }
            }

            if !unexplained.is_empty() {
                let directory = directory.path().to_owned();
                return Err(StartError::Unexplained {
                    directory,
                    partitions: name_some(&unexplained),
                });
            }
        }

        Ok(found)
    }

    /// The partition to which a folder belongs by its topic id, if that has another name and is placed on this broker.
    fn placed_under_other_name(
        &self,
        image: &Image,
        folder: &TopicPartition,
        metadata: &PartitionMetadata,
    ) -> Option<TopicPartition> {
        let topic = image
            .topic_by_id(metadata.topic_id)
            .filter(|topic| topic.name != folder.topic)?;
        let is_placed = topic
            .partition(folder.partition)?
            .replicas
            .contains(&self.replicas.node_id());

        is_placed.then(|| TopicPartition {
            topic: topic.name.clone(),
            partition: folder.partition,
        })
    }

    /// Whether the name of a partition leads to a folder with this topic id. Blocks.
    fn has_folder_of(&self, topic_partition: &TopicPartition, topic_id: TopicId) -> bool {
        self.replicas.directories().iter().any(|directory| {
            let metadata = directory
                .log_directory()
                .partition_metadata(topic_partition);
            matches!(metadata, Ok(Some(metadata)) if metadata.topic_id == topic_id)
        })
    }

    /// Renames the folders of partitions that were deleted or moved away while this node did not follow the metadata:
    /// they are kept, and no longer served.
    ///
    /// # Errors
    /// The disk's error.
    pub(crate) async fn rename_strays(
        self: &Arc<Self>,
        strays: Vec<(Arc<HostedDirectory>, TopicPartition)>,
    ) -> Result<(), StartError> {
        let hosting = Arc::clone(self);
        let job = move || {
            for (directory, topic_partition) in &strays {
                let removed = directory.remove_folder(
                    hosting.replicas.environment(),
                    topic_partition,
                    FolderRemoval::Stray,
                );
                match removed.map_err(io::Error::from) {
                    Ok(_) => {}
                    // A full disk may have no room for the longer name. The folder does no harm: it names its topic.
                    Err(error) if Fault::of(&error) == Fault::Shortage => {}
                    Err(error) => return Err(StartError::storage(directory, error)),
                }
            }

            for directory in hosting.replicas.directories() {
                let log_directory = directory.log_directory();
                let storage = |error| StartError::storage(directory, error);
                log_directory.sync_names().map_err(storage)?;
                log_directory
                    .forget_outdated_stray_segments()
                    .map_err(storage)?;

                if !log_directory.was_cleanly_shut_down()
                    && !log_directory.partitions().map_err(storage)?.is_empty()
                {
                    let path = log_directory.path().display();
                    tracing::info!(directory = %path, "recovering a log directory that was not shut down cleanly");
                }
            }

            Ok(())
        };

        self.replicas.environment().offload.run(job).await
    }

    /// Names this cluster in the folders of partitions that an earlier release has made.
    pub(crate) fn sign_folders_in_background(
        self: &Arc<Self>,
        unsigned: &[(Arc<HostedDirectory>, TopicPartition, TopicId)],
        metadata_offset: i64,
    ) {
        for directory in self.replicas.directories() {
            let is_here = |(at, ..): &(Arc<HostedDirectory>, TopicPartition, TopicId)| {
                Arc::ptr_eq(at, directory)
            };
            let unsigned: Vec<_> = unsigned.iter().filter(|it| is_here(it)).cloned().collect();
            if unsigned.is_empty() {
                continue;
            }

            directory.pools().upkeep.spawn(Box::new(move || {
                for (directory, topic_partition, topic_id) in unsigned {
                    let metadata = signed_metadata(&directory, topic_id, metadata_offset);
                    match directory.log_directory().write_partition_metadata(&topic_partition, &metadata) {
                        // Deleted meanwhile.
                        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                        Err(error) => tracing::warn!(%topic_partition, %error, "cannot write partition.metadata"),
                        Ok(()) => {}
                    }
                }
            }));
        }
    }
}
