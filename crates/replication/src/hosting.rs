//! How the partitions of this broker follow the cluster's metadata.
//!
//! A change of the metadata only decides which partitions have something to do. Everything that needs a disk, or a log
//! that another thread may be using, runs in the pools of the log directories: one step at a time for each partition,
//! until it is as the newest metadata wants it. So a partition on its way misses no change that arrives meanwhile, and
//! holds up no other one.
//!
//! The publisher of the metadata waits a moment for these steps, so that clients usually find new partitions ready.

pub(crate) mod log_opening;
pub(crate) mod obsolete_copies;
mod steps;
pub(crate) mod strays;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use dohle_config::TopicConfig;
use dohle_log::{OpenFiles, ProducerBudget};
use dohle_metadata::features::{ELIGIBLE_LEADER_REPLICAS, RETAINS_DELETES};
use dohle_metadata::founding::Founding;
use dohle_metadata::mirrors::MirrorTopic;
use dohle_metadata::{Delta, Image, PartitionImage, TopicImage};
use dohle_model::{PartitionIndex, TopicId, TopicName, TopicPartition};
use futures_util::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, mpsc};
use tokio::time::timeout;

use crate::directories::UnopenedDirectory;
use crate::directories::hosted_directory::HostedDirectory;
use crate::directory_moves::DirectoryMoves;
use crate::hosting::log_opening::Placement;
use crate::hosting::log_opening::found_folders::FoundFolders;
use crate::partition::leading::record_source::{MirrorLeadership, RecordSource};
use crate::partition::{CloseReason, Partition};
use crate::repair::Repairs;
use crate::repair::waiting::compares_logs;
use crate::replicas::HostedReplicas;
use crate::replicas::start_error::StartError;
use crate::replicating::replica_fetcher::ReplicaFetchers;

/// How long the publisher waits for the partitions that a change affects. Usually they take some milliseconds.
const PATIENCE: Duration = Duration::from_secs(1);
/// How long it waits while earlier partitions are still on their way: a disk seems to hang, and must not delay every
/// change.
const PATIENCE_WHEN_BEHIND: Duration = Duration::from_millis(50);
/// The number of partitions after which a task yields, so that other tasks on the thread can run, heartbeats among
/// them.
const PARTITIONS_AT_ONCE: usize = 64;

/// Resolves a topic's configuration from its overrides.
pub type ResolveTopicConfig = dyn Fn(&BTreeMap<String, String>) -> TopicConfig + Send + Sync;

/// Whether the log directory configured with this path accepts no new partitions (KIP-1066).
pub type IsCordoned = dyn Fn(&Path) -> bool + Send + Sync;

/// What the configuration of the broker says about the logs that it opens.
pub(crate) struct HostingSettings {
    pub(crate) resolve_topic_config: Box<ResolveTopicConfig>,
    pub(crate) is_cordoned: Box<IsCordoned>,
    pub(crate) unopened_directories: Vec<UnopenedDirectory>,
    pub(crate) producer_id_expiration_ms: AtomicI64,
    pub(crate) producer_budget: Option<Arc<ProducerBudget>>,
    /// At least 1.
    pub(crate) recovery_threads_per_directory: usize,
}

/// Opens, changes and removes the replicas of this broker, until they are as the newest metadata wants them.
pub(crate) struct Hosting {
    replicas: Arc<HostedReplicas>,
    moves: Arc<DirectoryMoves>,
    repairs: Arc<Repairs>,
    settings: HostingSettings,
    open_files: Arc<OpenFiles>,
    /// Whether the broker's defaults for topics have changed since the last change of the metadata.
    has_other_defaults: AtomicBool,
    /// The fetchers, which are locked so that a partition is never assigned twice at a time.
    fetchers: Mutex<ReplicaFetchers>,
    state: Mutex<State>,
    /// The topics of partitions that became ready only after the publisher had stopped waiting.
    late: Mutex<BTreeSet<TopicId>>,
    has_late: Notify,
}

#[derive(Default)]
struct State {
    /// The partitions that are on their way. Exactly one task works on each, and ends once nothing is left to do.
    changing: BTreeMap<TopicPartition, Change>,
    /// The topics with a log that could not be opened. The next change of any of their partitions tries again.
    unopened: BTreeSet<TopicId>,
    phase: Phase,
    /// Why partitions could not be opened during the start.
    failures: Vec<StartError>,
    /// The folders that the start has renamed as strays. The checkpoints with their names describe other logs.
    strays: BTreeSet<TopicPartition>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    /// The start waits until all logs are open, and is refused if one cannot be opened.
    #[default]
    Starting,
    Running,
    Stopped,
}

/// A partition on its way.
#[derive(Default)]
struct Change {
    /// Whether a missing log is expected.
    is_new: bool,
    /// The topic in which this broker has seen the creation of the partition.
    created_in: Option<TopicId>,
    /// A replica that is no longer wanted. Its folder is renamed for its deletion before anything else happens.
    leaving: Option<Arc<Partition>>,
    /// The last state that was reached, or that could not be reached.
    done: Option<Placement>,
    /// The number of attempts to open the log that failed for lack of open files or memory.
    shortages: u32,
    /// A sender that is dropped at the end, for the publisher that waits for it.
    awaited: Option<mpsc::Sender<Infallible>>,
    /// Whether the publisher no longer waits.
    is_late: bool,
}

/// A partition that a change of the metadata affects.
struct AffectedPartition {
    topic_partition: TopicPartition,
    is_new: bool,
    created_in: Option<TopicId>,
    leaving: Option<Arc<Partition>>,
}

/// The next step of a partition.
enum Step {
    Remove(Arc<Partition>),
    Open(Placement),
    Follow(Arc<Partition>, Placement),
}

/// The next steps of several partitions, by the position of their log directory.
#[derive(Default)]
struct Steps {
    leaving: BTreeMap<u16, Vec<Arc<Partition>>>,
    following: BTreeMap<u16, Vec<(Arc<Partition>, Placement)>>,
    opening: Vec<Placement>,
}

/// The configurations of topics in one image, each resolved once.
#[derive(Default)]
struct Configs {
    image: Arc<Image>,
    resolved: BTreeMap<TopicId, Arc<TopicConfig>>,
}

/// A partition with the state that it has reached, if any.
type StepResult = (TopicPartition, Option<Placement>);

impl Hosting {
    pub(crate) fn new(
        replicas: &Arc<HostedReplicas>,
        moves: &Arc<DirectoryMoves>,
        repairs: &Arc<Repairs>,
        fetchers: ReplicaFetchers,
        settings: HostingSettings,
    ) -> Arc<Self> {
        Arc::new(Self {
            replicas: Arc::clone(replicas),
            moves: Arc::clone(moves),
            repairs: Arc::clone(repairs),
            settings,
            open_files: OpenFiles::of(&*replicas.environment().disk),
            has_other_defaults: AtomicBool::new(false),
            fetchers: Mutex::new(fetchers),
            state: Mutex::default(),
            late: Mutex::default(),
            has_late: Notify::new(),
        })
    }

    /// Brings the log directories in order, and hosts all partitions that `image` places on this broker.
    pub(crate) async fn start(self: &Arc<Self>, image: &Arc<Image>) -> Result<(), StartError> {
        // Nothing on the disks changes before all folders are explained.
        let FoundFolders {
            strays,
            deleted_topics,
            unsigned,
            replaced,
        } = self.explain_folders(image).await?;

        self.forget_clean_shutdowns().await?;
        self.state.lock().strays = strays
            .iter()
            .map(|(_, topic_partition)| topic_partition.clone())
            .collect();
        self.rename_strays(strays).await?;

        let interrupted = self.moves.finish_interrupted_moves(replaced, image).await?;
        self.host_all(image).await?;
        self.replicas.vouch_for_segments();
        self.replicas.replace_stale_checkpoints().await;

        self.sign_folders_in_background(&unsigned, image.metadata_offset());
        self.moves.remove_leftovers_in_background();
        self.delete_copies_in_background(deleted_topics);
        self.moves.repeat_moves(interrupted);

        Ok(())
    }

    pub(crate) fn settings(&self) -> &HostingSettings {
        &self.settings
    }

    pub(crate) fn open_files(&self) -> &Arc<OpenFiles> {
        &self.open_files
    }

    pub(crate) fn fetchers(&self) -> &Mutex<ReplicaFetchers> {
        &self.fetchers
    }

    pub(crate) fn is_cordoned(&self, directory: &HostedDirectory) -> bool {
        (self.settings.is_cordoned)(directory.path())
    }

    pub(crate) fn topic_defaults_changed(&self) {
        self.has_other_defaults.store(true, Ordering::Release);
    }

    fn producer_id_expiration_ms(&self) -> i64 {
        self.settings
            .producer_id_expiration_ms
            .load(Ordering::Relaxed)
    }

    /// Applies a new `producer.id.expiration.ms` to all partitions, in the background.
    pub(crate) fn set_producer_id_expiration(self: &Arc<Self>, milliseconds: i64) {
        let before = self
            .settings
            .producer_id_expiration_ms
            .swap(milliseconds, Ordering::Relaxed);
        if before == milliseconds {
            return;
        }

        for directory in self.replicas.directories() {
            let hosting = Arc::clone(self);
            let at = Arc::clone(directory);
            directory.pools().upkeep.spawn(Box::new(move || {
                for partition in hosting.replicas.partitions_in(&at) {
                    partition.set_producer_id_expiration(|| hosting.producer_id_expiration_ms());
                }
            }));
        }
    }

    fn had_stray(&self, topic_partition: &TopicPartition) -> bool {
        self.state.lock().strays.contains(topic_partition)
    }

    /// Ends all changes after their current step, and stops the fetchers.
    pub(crate) fn stop(&self) {
        let mut state = self.state.lock();
        state.phase = Phase::Stopped;
        state.changing.clear();
        drop(state);

        self.fetchers.lock().stop();
    }

    /// Opens the logs of all partitions that `image` places on this broker, and takes over leadership where assigned.
    ///
    /// # Errors
    /// If a log cannot be opened. Partitions in offline directories are skipped.
    async fn host_all(self: &Arc<Self>, image: &Arc<Image>) -> Result<(), StartError> {
        self.note_rebuild(image);
        self.follow_image(image);

        let mut placed = Vec::new();
        for (topic, index, partition) in image.partitions() {
            if partition.replicas.contains(&self.replicas.node_id()) {
                let topic_partition = TopicPartition {
                    topic: topic.name.clone(),
                    partition: index,
                };
                placed.push(AffectedPartition {
                    topic_partition,
                    is_new: false,
                    created_in: None,
                    leaving: None,
                });
            }
        }

        self.begin(placed).await.recv().await;

        let mut state = self.state.lock();
        state.phase = Phase::Running;

        // Such partitions stay offline, and must not keep the others from being served.
        let is_tolerated = |failure: &StartError| {
            matches!(
                failure,
                StartError::NoDirectory(_) | StartError::FolderTaken { .. }
            )
        };
        let refusal = state
            .failures
            .drain(..)
            .find(|failure| !is_tolerated(failure));
        refusal.map_or(Ok(()), Err)
    }

    /// See [`ReplicaManager::apply`](crate::ReplicaManager::apply).
    pub(crate) async fn apply(self: &Arc<Self>, delta: &Delta, publish: impl FnOnce()) {
        self.note_rebuild(&delta.to);

        // Changes that end from now on compare their partition with this image.
        let before = self.follow_image(&delta.to);
        let mut touched_brokers = delta.touched.brokers();
        if touched_brokers.any(|id| before.is_active(id) != delta.to.is_active(id)) {
            self.replicas.shared().clocks.compare_again();
        }

        let gone_brokers = delta
            .touched
            .brokers()
            .filter(|id| *id != self.replicas.node_id() && !delta.to.is_active(*id));
        for broker in gone_brokers {
            for partition in self.replicas.partitions() {
                partition.on_broker_gone(broker);
            }
        }

        let mut now = Vec::new();
        let mut after_publishing = Vec::new();
        let mut gone = Vec::new();
        let mut done = 0;
        for id in delta.touched.topics() {
            let hosted = self.replicas.topic_by_id(id);
            let topic = delta.to.topic_by_id(id);
            let known = before.topic_by_id(id);
            let is_placed =
                |partition: &PartitionImage| partition.replicas.contains(&self.replicas.node_id());
            for partition in hosted.iter().flat_map(|hosted| hosted.partitions()) {
                let placed = topic.and_then(|topic| topic.partition(partition.index()));
                if !placed.is_some_and(is_placed) {
                    gone.push(Arc::clone(partition));
                }
            }

            let tries_again = self.state.lock().unopened.remove(&id);
            let Some(topic) = topic else { continue };
            // A partition that is added to such a topic may have existed before, and have records in the bucket.
            let may_have_past = known.is_some() && delta.to.rebuild_after(topic).is_some();
            let partitions: Vec<_> = if tries_again {
                topic.partitions().collect()
            } else {
                delta.touched.partitions_of(topic).collect()
            };

            for (index, partition) in partitions {
                done += 1;
                if done % PARTITIONS_AT_ONCE == 0 {
                    tokio::task::yield_now().await;
                }

                let known = known.and_then(|topic| topic.partition(index));
                let hosted = hosted.as_ref().and_then(|hosted| hosted.partition(index));
                if !is_placed(partition) || (hosted.is_some() && known == Some(partition)) {
                    continue;
                }

                if hosted.is_some_and(|hosted| self.follow_at_once(hosted, partition)) {
                    continue;
                }

                let topic_partition = TopicPartition {
                    topic: topic.name.clone(),
                    partition: index,
                };
                let affected = AffectedPartition {
                    topic_partition,
                    is_new: !known.is_some_and(is_placed),
                    created_in: (known.is_none() && !may_have_past).then_some(id),
                    leaving: None,
                };

                let gives_up = hosted.is_some_and(|hosted| self.gives_up(hosted, partition));
                let when = if gives_up {
                    &mut after_publishing
                } else {
                    &mut now
                };
                when.push(affected);
            }
        }

        for partition in self.with_other_config(delta).await {
            let topic = delta.to.topic_by_id(partition.topic_id());
            let image = topic.and_then(|topic| topic.partition(partition.index()));
            if image.is_some_and(|image| !self.gives_up(&partition, image)) {
                let topic_partition = partition.topic_partition().clone();
                now.push(AffectedPartition {
                    topic_partition,
                    is_new: false,
                    created_in: None,
                    leaving: None,
                });
            }
        }

        self.stop_serving(&gone);

        let leaving = gone.into_iter().map(|partition| AffectedPartition {
            topic_partition: partition.topic_partition().clone(),
            is_new: false,
            created_in: None,
            leaving: Some(partition),
        });
        self.follow_for_a_while(leaving.chain(now).collect()).await;
        publish();
        self.follow_for_a_while(after_publishing).await;

        let has_set_aside = self
            .replicas
            .directories()
            .iter()
            .any(|directory| directory.set_aside_bytes() > 0);
        if has_set_aside {
            let deleted = delta
                .touched
                .topics()
                .filter(|id| delta.to.topic_by_id(*id).is_none());
            self.delete_copies_in_background(
                deleted
                    .filter_map(|id| Some(before.topic_by_id(id)?.name.clone()))
                    .collect(),
            );
        }
    }

    /// Makes `image` the newest metadata, and returns the former one. No step is being chosen meanwhile.
    fn follow_image(&self, image: &Arc<Image>) -> Arc<Image> {
        let _serialized = self.state.lock();
        self.replicas.replace_image(image)
    }

    /// Whether this broker leads the partition, and others do in `image`.
    fn gives_up(&self, partition: &Partition, image: &PartitionImage) -> bool {
        image.leader != Some(self.replicas.node_id()) && partition.leader_epoch().is_some()
    }

    /// The hosted partitions whose configuration has changed.
    async fn with_other_config(&self, delta: &Delta) -> Vec<Arc<Partition>> {
        let topics: Vec<_> = if self.has_other_defaults.swap(false, Ordering::AcqRel) {
            self.replicas.topics().load().iter().cloned().collect()
        } else {
            delta
                .touched
                .topic_configs()
                .filter_map(|name| self.replicas.topic(&name))
                .collect()
        };

        let mut affected = Vec::new();
        for (number, hosted) in topics.iter().enumerate() {
            if number % PARTITIONS_AT_ONCE == PARTITIONS_AT_ONCE - 1 {
                tokio::task::yield_now().await;
            }

            let Some(topic) = delta.to.topic_by_id(hosted.id) else {
                continue;
            };

            let config = self.config_of(&delta.to, topic);
            affected.extend(
                hosted
                    .partitions()
                    .filter(|partition| *partition.config() != config)
                    .cloned(),
            );
        }

        affected
    }

    pub(crate) fn config_of(&self, image: &Image, topic: &TopicImage) -> TopicConfig {
        let config = (self.settings.resolve_topic_config)(&image.topic_overrides(&topic.name));
        let is_suspended = image
            .mirrors()
            .topic(topic.id)
            .is_some_and(MirrorTopic::suspends_retention);
        if is_suspended {
            TopicConfig {
                retention_ms: -1,
                retention_bytes: -1,
                is_retention_suspended: true,
                ..config
            }
        } else {
            config
        }
    }

    /// Notes a rebuild of the quorum in all log directories. This must come before any partition gets the settings of
    /// `image`.
    fn note_rebuild(&self, image: &Image) {
        if let Some(rebuild) = image.founding().and_then(Founding::rebuild) {
            for directory in self.replicas.directories() {
                directory
                    .set_aside_records()
                    .note_rebuild(rebuild.leader_epoch);
            }
        }
    }

    /// Ends the service of partitions that are no longer wanted. Touches no files.
    fn stop_serving(&self, gone: &[Arc<Partition>]) {
        self.change_hosted(&self.state.lock(), gone.to_vec(), |slot, _| *slot = None);

        for partition in gone {
            partition.close(CloseReason::NotHosted);
            self.fetchers.lock().assign(partition, None);
        }
    }

    /// Replaces the map of hosted partitions with a changed copy.
    fn change_hosted(
        &self,
        _serialized: &MutexGuard<'_, State>,
        partitions: Vec<Arc<Partition>>,
        change: impl Fn(&mut Option<Arc<Partition>>, Arc<Partition>),
    ) {
        if !partitions.is_empty() {
            let changed = self.replicas.topics().load().with(partitions, change);
            self.replicas.topics().store(Arc::new(changed));
        }
    }

    /// Lets partitions follow the newest metadata, and waits for them as long as the next change may be delayed.
    async fn follow_for_a_while(self: &Arc<Self>, affected: Vec<AffectedPartition>) {
        if affected.is_empty() {
            return;
        }

        let is_behind = self
            .state
            .lock()
            .changing
            .values()
            .any(|change| change.is_late);
        let patience = if is_behind {
            PATIENCE_WHEN_BEHIND
        } else {
            PATIENCE
        };

        let mut ended = self.begin(affected).await;
        if timeout(patience, ended.recv()).await.is_err() {
            let mut state = self.state.lock();
            let mut late = 0;
            for change in state.changing.values_mut() {
                if change.awaited.take().is_some() {
                    change.is_late = true;
                    late += 1;
                }
            }

            drop(state);

            if !is_behind {
                tracing::warn!(
                    partitions = late,
                    "opening, changing or removing partitions takes long; later changes of the metadata do not wait for them"
                );
            }
        }
    }

    /// Begins to change partitions. The returned channel ends with the last of these changes, except those of
    /// partitions that were on their way before.
    async fn begin(
        self: &Arc<Self>,
        affected: Vec<AffectedPartition>,
    ) -> mpsc::Receiver<Infallible> {
        let (awaited, ended) = mpsc::channel(1);
        let mut begun = Vec::new();

        for (number, partition) in affected.into_iter().enumerate() {
            if number % PARTITIONS_AT_ONCE == PARTITIONS_AT_ONCE - 1 {
                tokio::task::yield_now().await;
            }

            let mut state = self.state.lock();
            if state.phase == Phase::Stopped {
                break;
            }

            let AffectedPartition {
                topic_partition,
                is_new,
                created_in,
                leaving,
            } = partition;
            let change = state
                .changing
                .entry(topic_partition.clone())
                .or_insert_with(|| {
                    begun.push((topic_partition, None));
                    Change {
                        is_new,
                        awaited: Some(awaited.clone()),
                        ..Change::default()
                    }
                });

            change.created_in = created_in.or(change.created_in);

            if leaving.is_some() {
                assert!(change.leaving.is_none(), "a partition is hosted once");
                change.leaving = leaving;
            }
        }
        drop(awaited);
        self.advance(begun).await;
        ended
    }

    /// Begins the next step of partitions after the last one, and releases those for which nothing is left to do.
    fn advance(self: &Arc<Self>, reached: Vec<StepResult>) -> BoxFuture<'static, ()> {
        let hosting = Arc::clone(self);
        Box::pin(async move {
            let mut steps = Steps::default();
            let mut configs = Configs::default();
            let mut reached = reached.into_iter().peekable();
            while reached.peek().is_some() {
                hosting.choose_steps(
                    reached.by_ref().take(PARTITIONS_AT_ONCE),
                    &mut configs,
                    &mut steps,
                );
                if reached.peek().is_some() {
                    tokio::task::yield_now().await;
                }
            }

            hosting.begin_steps(steps);
        })
    }

    fn choose_steps(
        &self,
        reached: impl Iterator<Item = StepResult>,
        configs: &mut Configs,
        steps: &mut Steps,
    ) {
        let mut state = self.state.lock();
        let newest = self.replicas.newest_image();
        let hosted = self.replicas.topics().load();
        let position =
            |partition: &Arc<Partition>| self.replicas.shared().position_of(partition.directory());

        let mut late = Vec::new();
        for (topic_partition, done) in reached {
            let wanted = self.wanted(&newest, &topic_partition, configs);
            // After a stop, no partition has a change.
            let Some(change) = state.changing.get_mut(&topic_partition) else {
                continue;
            };

            if done.is_some() {
                change.done = done;
            }

            match next_step(change, wanted, hosted.partition(&topic_partition)) {
                Some(Step::Remove(partition)) => {
                    steps
                        .leaving
                        .entry(position(&partition))
                        .or_default()
                        .push(partition);
                }
                Some(Step::Follow(partition, placement)) => {
                    steps
                        .following
                        .entry(position(&partition))
                        .or_default()
                        .push((partition, placement));
                }
                Some(Step::Open(placement)) => steps.opening.push(placement),
                None => {
                    if change.is_late {
                        late.extend(change.done.take().map(|done| done.topic.id));
                    }
                    state.changing.remove(&topic_partition);
                }
            }
        }

        drop(state);

        if !late.is_empty() {
            for topic in &late {
                self.moves.note_directory(*topic);
            }
            self.late.lock().extend(late);
            self.has_late.notify_one();
        }
    }

    /// The state of a partition according to `image`, or `None` if it does not belong on this broker.
    fn wanted(
        &self,
        image: &Arc<Image>,
        wanted: &TopicPartition,
        configs: &mut Configs,
    ) -> Option<Placement> {
        let topic = image.topic(wanted.topic.as_str())?;
        let partition = topic.partition(wanted.partition)?;
        if !partition.replicas.contains(&self.replicas.node_id()) {
            return None;
        }

        if !Arc::ptr_eq(&configs.image, image) {
            *configs = Configs {
                image: Arc::clone(image),
                resolved: BTreeMap::new(),
            };
        }

        let config = configs
            .resolved
            .entry(topic.id)
            .or_insert_with(|| Arc::new(self.config_of(image, topic)));
        let leader = partition.leader.and_then(|leader| image.broker(leader));

        Some(Placement {
            is_new: false,
            is_just_created: false,
            topic_partition: wanted.clone(),
            topic: Arc::clone(topic),
            config: Arc::clone(config),
            metadata_offset: image.metadata_offset(),
            leader_retains_deletes: leader
                .is_some_and(|leader| leader.features.contains_key(RETAINS_DELETES.0)),
            has_elr: image.feature_level(ELIGIBLE_LEADER_REPLICAS).is_some(),
            compares_logs: compares_logs(image),
            awaited_founding: image
                .awaits_first_election(partition)
                .then(|| image.founding())
                .flatten(),
            source: RecordSource::of(image.mirrors(), topic.id),
            mirror: MirrorLeadership::of(
                image.mirrors(),
                (topic.id, wanted.partition),
                partition.leader_epoch,
            ),
        })
    }

    /// The name of the topic with this id, if it exists according to the newest metadata.
    pub(crate) fn name_of_existing_topic(&self, id: TopicId) -> Option<TopicName> {
        self.replicas
            .newest_image()
            .topic_by_id(id)
            .map(|topic| topic.name.clone())
    }

    /// Whether a partition of a deleted topic, whose name differs only in case, has yet to give up its folder.
    pub(crate) fn has_leaving_twin(&self, of: &TopicPartition) -> bool {
        let hosted = self.replicas.partitions();
        let state = self.state.lock();
        let newest = self.replicas.newest_image();
        let is_twin = |other: &TopicPartition| {
            other.partition == of.partition
                && other.topic != of.topic
                && other.topic.eq_ignore_ascii_case(&of.topic)
        };

        let known = state
            .changing
            .keys()
            .chain(hosted.iter().map(|partition| partition.topic_partition()));
        known
            .filter(|other| is_twin(other))
            .any(|twin| newest.topic(twin.topic.as_str()).is_none())
    }

    /// See [`ReplicaManager::is_opening`](crate::ReplicaManager::is_opening).
    pub(crate) fn is_opening(&self, topic: &str, index: PartitionIndex) -> bool {
        let topic_partition = TopicPartition {
            topic: TopicName::from(topic),
            partition: index,
        };

        self.state.lock().changing.contains_key(&topic_partition)
    }

    /// See [`ReplicaManager::late_topics`](crate::ReplicaManager::late_topics).
    pub(crate) async fn late_topics(&self) -> BTreeSet<TopicId> {
        loop {
            let late = std::mem::take(&mut *self.late.lock());
            if !late.is_empty() {
                return late;
            }
            self.has_late.notified().await;
        }
    }
}

/// Decides the next step of a partition. Returns `None` if it is as the metadata wants it, or cannot get there.
fn next_step(
    change: &mut Change,
    wanted: Option<Placement>,
    hosted: Option<&Arc<Partition>>,
) -> Option<Step> {
    if let Some(partition) = change.leaving.take() {
        // If the partition returns, it begins again.
        change.is_new = true;
        change.done = None;
        return Some(Step::Remove(partition));
    }

    let wanted = wanted?;
    let wanted = Placement {
        is_new: change.is_new,
        is_just_created: change.created_in == Some(wanted.topic.id),
        ..wanted
    };
    if let Some(done) = &change.done
        && done.is_same_state(&wanted)
    {
        return None;
    }

    match hosted {
        Some(partition) if partition.topic_id() == wanted.topic.id => {
            Some(Step::Follow(Arc::clone(partition), wanted))
        }
        // The hosted partition belongs to a deleted topic. The publisher is about to remove it, which begins a new
        // change.
        Some(_) => None,
        None => Some(Step::Open(wanted)),
    }
}
