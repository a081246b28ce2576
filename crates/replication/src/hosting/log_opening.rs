//! Chooses the log directory of a partition, and opens its log.

pub(crate) mod found_folders;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use dohle_config::TopicConfig;
use dohle_log::{LogError, OpenOptions, PartitionLog, PartitionMetadata, PartitionOrigin};
use dohle_metadata::founding::Founding;
use dohle_metadata::{LeaderRecoveryState, PartitionImage, TopicImage};
use dohle_model::{BrokerId, DirectoryId, Offset, TopicId, TopicPartition};
use dohle_seams::{OffloadExt, without_path};

use crate::directories::folders::FolderRemoval;
use crate::directories::hosted_directory::HostedDirectory;
use crate::hosting::Hosting;
use crate::partition::Partition;
use crate::partition::evidence::OpeningMetadata;
use crate::partition::leading::record_source::{MirrorLeadership, RecordSource};
use crate::partition::opening::OpenedLog;
use crate::replicas::start_error::StartError;

/// A partition to host.
#[derive(Clone, Debug)]
pub(crate) struct Placement {
    /// The partition has just been placed on this broker, so a missing log is expected.
    pub(crate) is_new: bool,
    /// The partition did not exist in the metadata that this broker had before.
    pub(crate) is_just_created: bool,
    pub(crate) topic_partition: TopicPartition,
    /// The topic that contains the partition.
    pub(crate) topic: Arc<TopicImage>,
    pub(crate) config: Arc<TopicConfig>,
    /// The offset of the image that places the partition here.
    pub(crate) metadata_offset: i64,
    /// See [`FollowedLeader::retains_deletes`](crate::FollowedLeader::retains_deletes).
    pub(crate) leader_retains_deletes: bool,
    /// See [`OpeningMetadata::has_elr`].
    pub(crate) has_elr: bool,
    /// See [`OpeningMetadata::compares_logs`].
    pub(crate) compares_logs: bool,
    /// The rebuilt founding, while the partition awaits its first election in it.
    pub(crate) awaited_founding: Option<Founding>,
    /// Who may append. This and `mirror` change only together with the leader epoch.
    pub(crate) source: RecordSource,
    pub(crate) mirror: Option<Box<MirrorLeadership>>,
}

impl Placement {
    /// Whether both placements want the same of the partition.
    pub(crate) fn is_same_state(&self, other: &Self) -> bool {
        let is_same = self.topic.id == other.topic.id && self.image() == other.image();
        is_same && (Arc::ptr_eq(&self.config, &other.config) || self.config == other.config)
    }

    /// What the metadata says about the replica on the broker `local`, whose log is being opened.
    fn opening_metadata(&self, local: BrokerId) -> OpeningMetadata {
        let image = self.image();

        // A broker that has been cut off learns of the creation together with all that has happened since.
        let has_missed_nothing = image.isr.contains(&local)
            && image.leader_recovery_state == LeaderRecoveryState::Recovered;

        OpeningMetadata {
            is_new_partition: self.is_just_created && has_missed_nothing,
            leader_epoch: image.leader_epoch,
            has_elr: self.has_elr,
            compares_logs: self.compares_logs,
        }
    }

    /// The partition's metadata.
    pub(crate) fn image(&self) -> &PartitionImage {
        self.topic
            .partition(self.topic_partition.partition)
            .expect("the topic has the partition")
    }
}

/// A placement, with the opened partition or the reason why it could not be opened.
pub(crate) type OpenResult = (Placement, Result<Arc<Partition>, StartError>);

/// A placement with the directory that holds its log, or will hold it, or the reason why there is none.
pub(crate) type DirectoryChoice = (Placement, Result<Arc<HostedDirectory>, StartError>);

/// Whether the partition's folder already existed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Folder {
    Found,
    Made,
}

/// The maximum number of partitions named in one log line.
const NAMED_MAX: usize = 10;

impl Hosting {
    /// Opens the logs of partitions in a directory, and returns them in the order of `placements`. Blocks.
    pub(crate) fn open_logs(
        &self,
        directory: &Arc<HostedDirectory>,
        placements: Vec<Placement>,
    ) -> Vec<OpenResult> {
        let mut missing = Vec::new();
        let found = self.find_or_make_folders(directory, &placements);
        let open_one = |(placement, found): (Placement, io::Result<Folder>)| {
            let opened = match found {
                Ok(folder) => {
                    if folder == Folder::Made && !placement.is_new {
                        missing.push(placement.topic_partition.clone());
                    }

                    let opened = self.open_log(&placement, directory, folder);
                    // The partition may no longer belong here when there is room again.
                    if opened.is_err() && folder == Folder::Made && directory.failure().is_none() {
                        let _operation = directory.operation();
                        directory
                            .log_directory()
                            .unmake_partition_folder(&placement.topic_partition);
                    }

                    opened
                }
                Err(error) => Err(StartError::storage(directory, error)),
            };

            (placement, opened)
        };

        let opened = placements.into_iter().zip(found).map(open_one).collect();
        warn_of_missing_logs(&missing);
        opened
    }

    /// Removes the clean-shutdown markers of earlier runs, because logs are written from now on.
    pub(crate) async fn forget_clean_shutdowns(self: &Arc<Self>) -> Result<(), StartError> {
        let hosting = Arc::clone(self);
        let forget = move || {
            hosting
                .replicas
                .directories()
                .iter()
                .try_for_each(|directory| {
                    let forgotten = directory.log_directory().forget_clean_shutdown();
                    forgotten.map_err(|error| StartError::storage(directory, error))
                })
        };

        self.replicas.environment().offload.run(forget).await
    }

    /// Returns the directory that holds each partition. A new partition goes to the directory that the controller
    /// assigned, or else to the one with the fewest partitions among those that accept new ones. Fails for a
    /// partition whose directory is offline: it must not be recreated empty elsewhere.
    ///
    /// A directory that does not answer within `patience` gets no partitions.
    pub(crate) async fn choose_directories(
        self: &Arc<Self>,
        placements: Vec<Placement>,
        patience: Option<Duration>,
    ) -> Vec<DirectoryChoice> {
        let online: Vec<_> = self
            .replicas
            .directories()
            .iter()
            .filter(|directory| directory.failure().is_none())
            .collect();
        let some_offline = online.len() < self.replicas.directories().len()
            || !self.settings.unopened_directories.is_empty();

        if let [only] = online[..]
            && !some_offline
        {
            return placements
                .into_iter()
                .map(|placement| (placement, Ok(Arc::clone(only))))
                .collect();
        }

        // Each directory says which of the logs it has.
        let placements = Arc::new(placements);
        let asked = Arc::clone(&placements);
        let found = self
            .replicas
            .ask_directories(patience, move |_, directory| {
                let has_log = |placement: &Placement| {
                    directory
                        .log_directory()
                        .has_partition(&placement.topic_partition)
                        .unwrap_or_else(|error| {
                            directory.fail(&error);
                            false
                        })
                };

                asked.iter().map(has_log).collect::<Vec<_>>()
            });
        let found = found.await;

        // A missing log may have moved to a directory that is offline now.
        let is_found = |number: usize| {
            found
                .iter()
                .any(|(_, logs)| logs.as_ref().is_some_and(|logs| logs[number]))
        };
        let is_missing =
            |(number, placement): &(usize, &Placement)| !placement.is_new && !is_found(*number);
        let missing: Vec<_> = placements
            .iter()
            .enumerate()
            .filter(is_missing)
            .map(|(number, _)| number)
            .collect();

        let mut elsewhere = BTreeSet::new();
        if some_offline && !missing.is_empty() {
            let asked = Arc::clone(&placements);
            let missing = Arc::new(missing);
            let moves = Arc::clone(&self.moves);
            let moved = self
                .replicas
                .ask_directories(patience, move |_, directory| {
                    let has_moved = |number: &usize| {
                        let placement = &asked[*number];
                        moves.has_moved_offline(
                            directory,
                            placement.topic.id,
                            &placement.topic_partition,
                        )
                    };

                    missing
                        .iter()
                        .copied()
                        .filter(has_moved)
                        .collect::<Vec<_>>()
                });

            let moved = moved.await;
            elsewhere.extend(moved.into_iter().filter_map(|(_, moved)| moved).flatten());
        }

        let mut counts: BTreeMap<DirectoryId, usize> = BTreeMap::new();
        for partition in self.replicas.partitions() {
            *counts.entry(partition.directory().id()).or_default() += 1;
        }

        let is_silent = found
            .iter()
            .any(|(directory, logs)| logs.is_none() && directory.failure().is_none());
        let mut choose = |number: usize, placement: &Placement| {
            let with_log = found
                .iter()
                .find(|(_, logs)| logs.as_ref().is_some_and(|logs| logs[number]));
            if let Some((directory, _)) = with_log {
                *counts.entry(directory.id()).or_default() += 1;
                return Some(Arc::clone(directory));
            }

            // The log may be in the directory that does not answer.
            if elsewhere.contains(&number) || (is_silent && !placement.is_new) {
                return None;
            }

            let answering = || {
                found
                    .iter()
                    .filter(|(_, logs)| logs.is_some())
                    .map(|(directory, _)| directory)
            };

            let assigned = placement.image().directory_of(self.replicas.node_id());
            let is_elsewhere = some_offline
                && assigned.is_some_and(|id| {
                    !matches!(id, DirectoryId::UNASSIGNED | DirectoryId::MIGRATING)
                        && online.iter().all(|directory| directory.id() != id)
                });

            let preferred = self.moves.take_preferred(&placement.topic_partition);
            let chosen = answering()
                .find(|directory| Some(directory.id()) == preferred)
                .or_else(|| answering().find(|directory| Some(directory.id()) == assigned))
                .or_else(|| {
                    // If every directory is cordoned, the controller does not know yet; host the partition anyway.
                    let emptiest = answering().min_by_key(|it| {
                        (
                            self.is_cordoned(it),
                            it.is_almost_full(),
                            counts.get(&it.id()).copied().unwrap_or(0),
                        )
                    });

                    // As in Kafka: a missing log may be in the offline directory. Creating an empty one here would hide
                    // it.
                    let may_create = !is_elsewhere && (placement.is_new || !some_offline);
                    if may_create { emptiest } else { None }
                })?;

            *counts.entry(chosen.id()).or_default() += 1;
            Some(Arc::clone(chosen))
        };

        let mut choose_or_fail = |(number, placement): (usize, &Placement)| {
            choose(number, placement).ok_or_else(|| {
                let partition = placement.topic_partition.clone();
                if is_silent {
                    StartError::Unanswered(partition)
                } else {
                    StartError::NoDirectory(partition)
                }
            })
        };

        let directories: Vec<_> = placements
            .iter()
            .enumerate()
            .map(&mut choose_or_fail)
            .collect();
        let placements = Arc::try_unwrap(placements).unwrap_or_else(|shared| shared.to_vec());
        placements.into_iter().zip(directories).collect()
    }

    /// Finds the folder of each partition, or durably creates it. Blocks.
    fn find_or_make_folders(
        &self,
        directory: &Arc<HostedDirectory>,
        placements: &[Placement],
    ) -> Vec<io::Result<Folder>> {
        let log_directory = directory.log_directory();
        let find_or_make = |placement: &Placement| {
            // One operation for each folder: if none ends for a while, the disk counts as failed.
            let _operation = directory.operation();
            let _name = directory.lock_folder_name(&placement.topic_partition);

            if log_directory.has_partition(&placement.topic_partition)? {
                return Ok(Folder::Found);
            }

            let metadata =
                signed_metadata(directory, placement.topic.id, placement.metadata_offset);
            log_directory.make_partition_folder(&placement.topic_partition, &metadata)?;
            Ok(Folder::Made)
        };

        let mut folders: Vec<io::Result<Folder>> = placements.iter().map(find_or_make).collect();

        let has_made_any = folders
            .iter()
            .any(|folder| matches!(folder, Ok(Folder::Made)));
        if has_made_any && let Err(error) = log_directory.sync_names() {
            for folder in &mut folders {
                let copy = without_path(&error)
                    .raw_os_error()
                    .map(io::Error::from_raw_os_error);
                *folder = Err(copy.unwrap_or_else(|| error.kind().into()));
            }
        }

        folders
    }

    /// Opens one log. Blocks.
    fn open_log(
        &self,
        placement: &Placement,
        directory: &Arc<HostedDirectory>,
        folder: Folder,
    ) -> Result<Arc<Partition>, StartError> {
        let Placement {
            topic_partition,
            topic,
            config,
            ..
        } = placement;
        let topic_id = topic.id;
        let log_directory = directory.log_directory();
        let environment = self.replicas.environment();

        // The folder of a new partition is there if an earlier attempt to open its log has failed.
        let existing = folder == Folder::Found && !placement.is_new;
        let is_restored = placement.awaited_founding.is_some();

        // The checkpoints then show which records are missing.
        let has_lost_folder =
            folder == Folder::Made && !placement.is_new && !self.had_stray(topic_partition);

        let open = |existing: bool| {
            // Checkpoints describe the existing log, not a new one created under the same name.
            let known = |offset: Offset| if existing { offset } else { Offset(0) };
            let recovery_point = log_directory.recovery_point(topic_partition);
            PartitionLog::open(OpenOptions {
                disk: Arc::clone(&environment.disk),
                open_files: Arc::clone(self.open_files()),
                directory: log_directory.partition_path(topic_partition),
                topic_partition: topic_partition.clone(),
                topic_id,
                config: Arc::clone(config),
                recovery_point: if has_lost_folder {
                    recovery_point
                } else {
                    known(recovery_point)
                },
                log_start_offset: known(log_directory.log_start_offset(topic_partition)),
                cleaned_end: known(log_directory.cleaned_end(topic_partition)),
                // A log that is restored has not taken part in the last shutdown.
                clean_shutdown: log_directory.was_cleanly_shut_down() && !is_restored,
                // A restored stray folder belongs to a new partition, but brings its own list.
                has_current_segments: (existing || is_restored)
                    && log_directory.has_current_segments(),
                has_other_replicas: placement.image().replicas.len() > 1,
                leader_epoch: Some(placement.image().leader_epoch),
                producer_id_expiration_ms: self.producer_id_expiration_ms(),
                producer_budget: self.settings.producer_budget.clone(),
                now_ms: environment.clock.now_ms(),
            })
        };

        let mut known_high_watermark = if existing {
            log_directory.high_watermark(topic_partition)
        } else {
            Offset(0)
        };

        let is_of_deleted_topic = || {
            let metadata = log_directory.partition_metadata(topic_partition);
            matches!(metadata, Ok(Some(metadata)) if was_placed_by(directory, &metadata, placement.metadata_offset))
        };

        let opened = open(existing);
        if let Err(LogError::TopicId { found, .. }) = &opened {
            self.check_folder_is_unused(directory, topic_partition, *found)?;
        }

        let opened = match opened {
            Err(LogError::TopicId { found, .. }) if is_of_deleted_topic() => {
                tracing::warn!(%topic_partition, %topic_id, %found, "found the log of an earlier topic of this name");
                let removed = directory.remove_folder(
                    self.replicas.environment(),
                    topic_partition,
                    FolderRemoval::Stray,
                );
                removed.map_err(|error| StartError::storage(directory, error.into()))?;
                known_high_watermark = Offset(0);
                open(false)
            }
            other => other,
        };

        let log = opened.map_err(|source| {
            if let LogError::Storage { source, .. } = &source {
                directory.fail(source);
            }

            StartError::Log {
                topic_partition: topic_partition.clone(),
                source,
            }
        })?;

        let opened = OpenedLog {
            topic_partition: topic_partition.clone(),
            config: Arc::clone(config),
            log,
            high_watermark: known_high_watermark,
            directory,
        };
        let traffic = self.replicas.traffic().of(topic_id, &topic_partition.topic);
        let metadata = placement.opening_metadata(self.replicas.node_id());

        Ok(opened.host(traffic, self.replicas.shared(), metadata))
    }

    /// Checks that no other partition uses the folder of `topic_partition`, which has the topic id `found`. On a disk
    /// that ignores case, several names lead to one folder.
    fn check_folder_is_unused(
        &self,
        directory: &HostedDirectory,
        topic_partition: &TopicPartition,
        found: TopicId,
    ) -> Result<(), StartError> {
        if let Some(owner) = self.name_of_existing_topic(found) {
            let topic_partition = topic_partition.clone();
            let directory = directory.path().to_owned();
            return Err(StartError::FolderTaken {
                topic_partition,
                directory,
                owner,
            });
        }

        if self.has_leaving_twin(topic_partition) {
            return Err(StartError::FolderInUse(topic_partition.clone()));
        }

        Ok(())
    }
}

/// The content of `partition.metadata` for a partition that this cluster places in a directory.
pub(crate) fn signed_metadata(
    directory: &HostedDirectory,
    topic_id: TopicId,
    metadata_offset: i64,
) -> PartitionMetadata {
    let cluster_id = directory.log_directory().meta().cluster_id.clone();
    PartitionMetadata {
        topic_id,
        placed_by: Some(PartitionOrigin {
            cluster_id,
            metadata_offset,
        }),
    }
}

/// Whether this cluster's metadata, known up to `metadata_offset`, has placed a partition here. Where it no longer
/// does, the partition was deleted.
fn was_placed_by(
    directory: &HostedDirectory,
    metadata: &PartitionMetadata,
    metadata_offset: i64,
) -> bool {
    metadata.placed_by.as_ref().is_some_and(|placed_by| {
        placed_by.cluster_id == directory.log_directory().meta().cluster_id
            && placed_by.metadata_offset <= metadata_offset
    })
}

/// The names of partitions, for a message: the first of many.
fn name_some(partitions: &[TopicPartition]) -> String {
    let mut names: Vec<String> = partitions
        .iter()
        .take(NAMED_MAX)
        .map(ToString::to_string)
        .collect();

    if partitions.len() > NAMED_MAX {
        names.push("...".to_owned());
    }

    names.join(",")
}

/// Warns about partitions whose logs are created although the metadata already knew them. A node that was killed right
/// after it learned of them has lost nothing. If the folders were removed, data is lost, and the operator should
/// know.
fn warn_of_missing_logs(missing: &[TopicPartition]) {
    if missing.is_empty() {
        return;
    }

    tracing::warn!(
        count = missing.len(),
        partitions = name_some(missing),
        "no log found for partitions that the metadata places here: their logs are created again, without records"
    );
}
