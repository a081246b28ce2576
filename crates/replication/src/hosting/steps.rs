//! How partitions take the steps that [`hosting`](super) decides: in the pools of their log directories.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dohle_metadata::{LeaderRecoveryState, PartitionImage};
use dohle_model::BrokerId;
use dohle_seams::{Backoff, OffloadExt};
use tokio::time::Instant;

use super::{Phase, State, Steps};
use crate::directories::SHORTAGE_DELAY;
use crate::directories::folders::{FolderError, FolderRemoval, RemovedFolder};
use crate::directories::hosted_directory::HostedDirectory;
use crate::hosting::Hosting;
use crate::hosting::log_opening::{OpenResult, Placement};
use crate::partition::following::FollowedLeader;
use crate::partition::leading::leader_state::{LeaderState, Leadership};
use crate::partition::role::Election;
use crate::partition::{CloseReason, Partition};
use crate::replicas::start_error::StartError;

/// How long a log directory may take to say which partitions it has. Otherwise it gets no new ones.
const ANSWER_MAX: Duration = Duration::from_millis(500);
/// How many logs of new partitions are created at a time in a directory: most of the time is spent in fsync.
const CREATION_LANES: usize = 8;
/// The delays after a shortage of open files or memory.
const SHORTAGE_BACKOFF: Backoff = Backoff::new(SHORTAGE_DELAY, SHORTAGE_DELAY.saturating_mul(32));
/// How often a start tries to open a log in spite of such a shortage: for half a minute.
const STARTING_ATTEMPTS_MAX: u32 = 14;

impl Hosting {
    pub(super) fn begin_steps(self: &Arc<Self>, steps: Steps) {
        let runtime = &self.replicas.environment().control_runtime;
        let directory = |at: u16| Arc::clone(&self.replicas.directories()[usize::from(at)]);

        for (at, partitions) in steps.leaving {
            runtime.spawn(Arc::clone(self).remove_all(directory(at), partitions));
        }

        for (at, partitions) in steps.following {
            runtime.spawn(Arc::clone(self).follow_all(directory(at), partitions));
        }

        if !steps.opening.is_empty() {
            runtime.spawn(Arc::clone(self).open_all(steps.opening));
        }
    }

    async fn follow_all(
        self: Arc<Self>,
        directory: Arc<HostedDirectory>,
        partitions: Vec<(Arc<Partition>, Placement)>,
    ) {
        let hosting = Arc::clone(&self);
        let following = partitions.clone();
        let follow = move || {
            for (partition, placement) in &following {
                hosting.follow(partition, placement);
            }
        };

        // In a directory that has failed, partitions are closed.
        let _ = directory
            .unless_failed(directory.pools().roles.run(follow))
            .await;

        let reached =
            |(_, placement): (_, Placement)| (placement.topic_partition.clone(), Some(placement));
        self.advance(partitions.into_iter().map(reached).collect())
            .await;
    }

    /// Applies the metadata to a hosted partition. Blocks.
    fn follow(&self, partition: &Arc<Partition>, placement: &Placement) {
        // A disk that hangs may keep the log of a closed partition locked for ever.
        if partition.is_closed() {
            return;
        }

        if *partition.config() != *placement.config {
            partition.set_config(Arc::clone(&placement.config));
        }

        let image = placement.image();
        if self.follow_at_once(partition, image) {
            return;
        }

        let is_withdrawn = partition.lacks_remote_storage();
        if is_withdrawn {
            let topic_partition = &placement.topic_partition;
            tracing::warn!(%topic_partition, "the replica of a tiered topic stays offline on a broker without remote storage");
        }

        let leader = if is_withdrawn { None } else { image.leader };
        match leader {
            Some(leader) if leader != self.replicas.node_id() => {
                let retains_deletes = placement.leader_retains_deletes;
                let leader_epoch = image.leader_epoch;
                let was_in_sync = image.isr.contains(&self.replicas.node_id());
                let hands_over = self.hands_over(partition, image);
                partition.follow(FollowedLeader {
                    leader,
                    leader_epoch,
                    retains_deletes,
                    was_in_sync,
                });
                if hands_over {
                    partition.note_hand_over();
                }

                self.replicate(partition, Some(leader));
            }
            Some(_) => {
                self.replicate(partition, None);

                let mut state = LeaderState::new(&Leadership {
                    local: self.replicas.node_id(),
                    leader_epoch: image.leader_epoch,
                    partition_epoch: image.partition_epoch,
                    replicas: &image.replicas,
                    isr: &image.isr,
                    min_insync_replicas: placement.config.min_insync_replicas,
                    now: Instant::now(),
                });
                let is_recovering = image.leader_recovery_state == LeaderRecoveryState::Recovering;
                state.recovering_in = is_recovering.then_some(image.partition_epoch);
                state.source = placement.source;
                state.mirror = placement.mirror.clone();
                partition.become_leader(state, election_of(partition, image));

                if let Some(mirror) = &placement.mirror
                    && mirror.recovery.is_some()
                {
                    // The entries of the former log must not vouch for the records that are copied next.
                    self.replicas.write_all_checkpoints(partition.directory());
                }
            }
            None => {
                self.replicate(partition, None);
                partition.resign();
            }
        }
    }

    /// Whether this broker is shutting down, and `image` passes its leadership straight to an in-sync follower.
    fn hands_over(&self, partition: &Partition, image: &PartitionImage) -> bool {
        let is_next_epoch = partition
            .leader_epoch()
            .is_some_and(|epoch| epoch.0 == image.leader_epoch.0 - 1);
        is_next_epoch
            && image.leader.is_some_and(|leader| {
                partition.with_leader(|own| own.isr().contains(&leader)) == Some(true)
            })
            && self
                .replicas
                .newest_image()
                .broker(self.replicas.node_id())
                .is_some_and(|own| own.in_controlled_shutdown)
    }

    /// Applies a change that leaves the leader and its epoch as they are. It needs neither the disk nor the log, and a
    /// follower keeps its fetch in flight. Returns false for any other change.
    pub(super) fn follow_at_once(
        &self,
        partition: &Arc<Partition>,
        image: &PartitionImage,
    ) -> bool {
        partition.set_sole_replica(image.replicas.len() == 1);
        partition.set_being_added(image.adding_replicas.contains(&self.replicas.node_id()));

        // Without a leader, no replica misses a record.
        if image.leader.is_some() {
            self.replicas
                .log_ends()
                .set_in_sync(partition, image.isr.contains(&self.replicas.node_id()));
        }

        if image.leader.is_none() || partition.lacks_remote_storage() {
            return false;
        }

        match image.leader {
            Some(leader) if leader != self.replicas.node_id() => partition
                .followed()
                .is_some_and(|it| it.leader == leader && it.leader_epoch == image.leader_epoch),
            Some(_) if partition.leader_epoch() == Some(image.leader_epoch) => {
                partition.update_replicas(image.partition_epoch, &image.replicas, &image.isr);
                true
            }
            _ => false,
        }
    }

    /// Starts to replicate a partition from `leader`, or stops replicating it.
    fn replicate(&self, partition: &Arc<Partition>, leader: Option<BrokerId>) {
        let fetchers = self.fetchers.lock();
        // A fetcher that starts after the others were stopped would never end. A closed partition may have a successor,
        // which a thread that has hung with the disk must not affect.
        if !partition.is_closed() && self.state.lock().phase != Phase::Stopped {
            fetchers.assign(partition, leader);
        }
    }

    /// Renames the folders of closed partitions, and has them deleted after `file.delete.delay.ms`.
    async fn remove_all(
        self: Arc<Self>,
        directory: Arc<HostedDirectory>,
        gone: Vec<Arc<Partition>>,
    ) {
        let reached = gone
            .iter()
            .map(|partition| (partition.topic_partition().clone(), None))
            .collect();

        let hosting = Arc::clone(&self);
        let at = Arc::clone(&directory);
        let rename = move || hosting.rename_for_deletion(at, &gone);
        if let Some(renamed) = directory.run_upkeep(rename).await {
            for (delay_ms, folders) in renamed {
                directory.delete_folders_later(self.replicas.environment(), folders, delay_ms);
            }
        }

        self.advance(reached).await;
    }

    /// Renames the folders of closed partitions, and returns them by the delay after which they may be deleted. Blocks.
    fn rename_for_deletion(
        &self,
        directory: Arc<HostedDirectory>,
        gone: &[Arc<Partition>],
    ) -> BTreeMap<i64, Vec<RemovedFolder>> {
        let mut renamed: BTreeMap<i64, Vec<RemovedFolder>> = BTreeMap::new();
        let mut changed = vec![directory];
        for partition in gone {
            partition.release_files();

            let directory = partition.directory();
            if directory.failure().is_some() {
                continue;
            }

            // A replica that was being moved when it was closed may have arrived.
            if !changed.iter().any(|known| Arc::ptr_eq(known, directory)) {
                changed.push(Arc::clone(directory));
            }

            let _operation = directory.operation();
            let topic_id = partition.topic_id();
            let removal = match self.name_of_existing_topic(topic_id) {
                Some(_) => FolderRemoval::Reassignment(topic_id),
                None => FolderRemoval::DeletedTopic(topic_id),
            };
            match directory.remove_folder(
                self.replicas.environment(),
                partition.topic_partition(),
                removal,
            ) {
                Ok(folder) => renamed
                    .entry(partition.config().file_delete_delay_ms)
                    .or_default()
                    .push(folder),
                Err(FolderError::Storage(error)) => directory.fail(&error),
                Err(FolderError::OtherTopic(_) | FolderError::NoSuccessor(_)) => {}
            }
        }

        for directory in changed
            .iter()
            .filter(|directory| directory.failure().is_none())
        {
            let operation = directory.operation();
            let synced = directory.log_directory().sync_names();
            drop(operation);
            if let Err(error) = synced {
                directory.fail(&error);
            }

            // The checkpoint entries of these partitions must not apply to later partitions with the same names.
            self.replicas.write_all_checkpoints(directory);
        }

        renamed
    }

    async fn open_all(self: Arc<Self>, placements: Vec<Placement>) {
        let is_starting = self.state.lock().phase == Phase::Starting;
        let lanes = if is_starting {
            self.settings.recovery_threads_per_directory
        } else {
            CREATION_LANES
        };
        let patience = (!is_starting).then_some(ANSWER_MAX);

        self.restore_strays(&placements).await;

        let mut by_directory: BTreeMap<u16, Vec<Placement>> = BTreeMap::new();
        let mut homeless = Vec::new();
        for (placement, directory) in self.choose_directories(placements, patience).await {
            match directory {
                Ok(directory) => {
                    let at = self.replicas.shared().position_of(&directory);
                    by_directory.entry(at).or_default().push(placement);
                }
                Err(error) => homeless.push((placement, Err(error))),
            }
        }

        for (at, placements) in by_directory {
            let share = placements.len().div_ceil(lanes.max(1));
            for chunk in placements.chunks(share) {
                let open = Arc::clone(&self).open_in(
                    Arc::clone(&self.replicas.directories()[usize::from(at)]),
                    chunk.to_vec(),
                );
                self.replicas.environment().control_runtime.spawn(open);
            }
        }

        self.on_opened(homeless).await;
    }

    async fn open_in(self: Arc<Self>, directory: Arc<HostedDirectory>, placements: Vec<Placement>) {
        let hosting = Arc::clone(&self);
        let at = Arc::clone(&directory);
        let opening = placements.clone();
        let opened = directory
            .run_upkeep(move || hosting.open_logs(&at, opening))
            .await;
        let opened =
            opened.unwrap_or_else(|| placements.into_iter().map(without_directory).collect());
        self.on_opened(opened).await;
    }

    /// Hosts the partitions whose logs are open, unless they are no longer wanted.
    async fn on_opened(self: &Arc<Self>, opened: Vec<OpenResult>) {
        let mut reached = Vec::new();
        let mut postponed = Vec::new();
        let mut delay = SHORTAGE_DELAY;
        {
            let mut state = self.state.lock();
            let newest = self.replicas.newest_image();
            let State {
                changing,
                unopened,
                phase,
                failures,
                ..
            } = &mut *state;

            let mut added = Vec::new();
            for (placement, partition) in opened {
                let topic_partition = placement.topic_partition.clone();
                // After a stop, no partition has a change.
                let Some(change) = changing.get_mut(&topic_partition) else {
                    continue;
                };

                match partition {
                    Ok(partition) => {
                        let topic = newest.topic_by_id(placement.topic.id);
                        let image =
                            topic.and_then(|topic| topic.partition(topic_partition.partition));
                        if image
                            .is_some_and(|image| image.replicas.contains(&self.replicas.node_id()))
                        {
                            self.repairs.note_damage(&partition);
                            added.push(partition);
                        } else {
                            partition.close(CloseReason::NotHosted);
                            change.leaving = Some(partition);
                        }

                        reached.push((topic_partition, None));
                    }
                    Err(error)
                        if error.is_shortage()
                            && (*phase != Phase::Starting
                                || change.shortages < STARTING_ATTEMPTS_MAX) =>
                    {
                        delay = delay.max(SHORTAGE_BACKOFF.delay_after(change.shortages));
                        change.shortages += 1;
                        postponed.push((topic_partition, None));
                    }
                    Err(error) => {
                        tracing::error!(%topic_partition, error = &error as &dyn std::error::Error, "cannot open a log");
                        if *phase == Phase::Starting {
                            failures.push(error);
                        }

                        unopened.insert(placement.topic.id);
                        reached.push((topic_partition, Some(placement)));
                    }
                }
            }

            self.change_hosted(&state, added, |slot, partition| *slot = Some(partition));
        }

        if !postponed.is_empty() {
            let hosting = Arc::downgrade(self);
            self.replicas
                .environment()
                .control_runtime
                .spawn(async move {
                    tokio::time::sleep(delay).await;
                    if let Some(hosting) = hosting.upgrade() {
                        hosting.advance(postponed).await;
                    }
                });
        }

        self.advance(reached).await;
    }
}

/// How `image` has made this replica the leader.
fn election_of(partition: &Partition, image: &PartitionImage) -> Election {
    // The mark of an unclean election stays until the leader has reported that it leads.
    let goes_on_leading = partition
        .leader_epoch()
        .is_some_and(|own| image.leader_epoch.0 <= own.0.saturating_add(1));

    if image.leader_recovery_state == LeaderRecoveryState::Recovering && !goes_on_leading {
        Election::Unclean
    } else {
        Election::Clean
    }
}

fn without_directory(placement: Placement) -> OpenResult {
    let error = StartError::NoDirectory(placement.topic_partition.clone());
    (placement, Err(error))
}
