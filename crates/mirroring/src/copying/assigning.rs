//! Finds the leaders at the source, and gives each partition that is to be copied to a lane.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use dohle_metadata::Image;
use dohle_metadata::mirrors::MirrorTopic;
use dohle_model::{BrokerId, DirectoryId, LeaderEpoch, TopicId};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::metadata_response::MetadataResponseTopic;
use dohle_protocol::mirrors::MirrorState;
use dohle_replication::{Partition, PartitionKey};
use dohle_seams::Backoff;
use dohle_seams::workers::rescuable;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::lane::{Assignment, Lane, Route};
use super::progress::{Problem, Progress};
use super::{LedPartition, Shared};
use crate::source::SourceCluster;

/// Changes of the metadata within this time share one look at all partitions.
const ASSIGNING_DELAY: Duration = Duration::from_millis(20);
/// The delays between two requests for the source's leaders, for as long as these are needed.
const LEADERS_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));

/// The last metadata of the source.
#[derive(Default)]
struct SourceLeaders {
    /// The topics by name, with their partitions in order.
    topics: BTreeMap<String, MetadataResponseTopic>,
    /// When the topics were asked for.
    asked_at: Option<Instant>,
    /// Why the last request has failed.
    error: Option<String>,
}

impl SourceLeaders {
    /// The leader of a partition, its epoch, and the id of the topic. The error is `None` until the source was asked.
    fn find(
        &self,
        mirrored: &MirrorTopic,
        partition: &Partition,
    ) -> Result<(BrokerId, LeaderEpoch, TopicId), Option<Problem>> {
        let name = partition.topic_partition().topic.as_str();
        let topic = self
            .topics
            .get(name)
            .ok_or_else(|| self.error.clone().map(Problem::Transient))?;
        let id = topic.topic_id;

        let expected = mirrored.source_topic_id.0;
        let is_another = id != expected && !id.is_zero() && !expected.is_zero();
        if is_another || topic.error_code == ErrorCode::UnknownTopicOrPartition.code() {
            return Err(Some(Problem::TopicDeleted));
        }
        if topic.error_code != ErrorCode::None.code() {
            return Err(Some(Problem::answered(topic.error_code)));
        }

        let at = topic
            .partitions
            .binary_search_by_key(&partition.index().0, |it| it.partition_index);
        match at.map(|at| &topic.partitions[at]) {
            Ok(it) if it.leader_id >= 0 => Ok((
                BrokerId(it.leader_id),
                LeaderEpoch(it.leader_epoch),
                TopicId(id),
            )),
            Err(_) if id.is_zero() => Err(Some(Problem::TopicDeleted)),
            _ => Err(Some(Problem::Transient(
                "The partition has no leader at the source.".to_owned(),
            ))),
        }
    }
}

/// The broker of the source, the log directory here, and one of `mirror.num.replica.fetchers`.
type LaneKey = (BrokerId, DirectoryId, usize);

/// The lanes with one version of the mirror's settings. A lane ends with its entry.
struct Lanes {
    source: Arc<SourceCluster>,
    running: BTreeMap<LaneKey, (watch::Sender<Assignment>, JoinSet<()>)>,
}

pub(super) async fn run(shared: Arc<Shared>) {
    let leaders = Mutex::default();
    let assigning = async {
        let mut lanes = Lanes {
            source: shared.source.load_full(),
            running: BTreeMap::new(),
        };
        loop {
            lanes.assign(&shared, &leaders.lock());
            sleep(ASSIGNING_DELAY).await;
            shared.needs_assigning.notified().await;
        }
    };

    tokio::join!(assigning, follow_leaders(&shared, &leaders));
}

async fn follow_leaders(shared: &Shared, leaders: &Mutex<SourceLeaders>) {
    let mut backoff = LEADERS_BACKOFF;
    loop {
        let idle_since = Instant::now();
        let interval = shared.source.load().config().metadata_refresh_interval;

        // Also without an error, because a leader that is cut off from its cluster does not know of its successor.
        let _ = timeout(interval, shared.needs_leaders.notified()).await;

        if idle_since.elapsed() > backoff.current_delay() {
            backoff.reset();
        }

        let names: BTreeSet<_> = {
            let image = shared.image.load();
            let led = shared.led.lock();
            let copied = led
                .iter()
                .filter(|(key, _)| copied_topic(&image, **key).is_some());

            copied
                .map(|(_, led)| led.partition.topic_partition().topic.clone())
                .collect()
        };

        if names.is_empty() {
            continue;
        }

        let asked_at = Some(Instant::now());
        let names = Vec::from_iter(names);
        let metadata = shared.source.load_full().metadata(Some(&names)).await;

        match metadata {
            Ok(response) => {
                let topics = response.topics.into_iter().filter_map(|mut topic| {
                    topic
                        .partitions
                        .sort_by_key(|partition| partition.partition_index);
                    Some((topic.name.take()?, topic))
                });

                *leaders.lock() = SourceLeaders {
                    topics: topics.collect(),
                    asked_at,
                    error: None,
                };
            }
            Err(error) => leaders.lock().error = Some(error.to_string()),
        }

        shared.needs_assigning.notify_one();
        sleep(backoff.next_delay()).await;
    }
}

/// The topic of a partition, unless that is paused, stopped or failed.
pub(super) fn copied_topic(image: &Image, (id, index): PartitionKey) -> Option<&MirrorTopic> {
    let mirrors = image.mirrors();
    mirrors.topic(id).filter(|topic| {
        topic.state == MirrorState::Mirroring && mirrors.failure(id, index).is_none()
    })
}

/// The partitions of the mirror that this broker leads. Those in the same epoch as before keep their progress.
fn led_partitions(shared: &Shared, image: &Image) -> BTreeMap<PartitionKey, Arc<LedPartition>> {
    let before = shared.led.lock().clone();
    let mut led = BTreeMap::new();
    let topics = image.mirrors().topics_of(&shared.name);
    for topic in topics.filter_map(|(id, _)| shared.replicas.topic_by_id(id)) {
        for partition in topic.partitions() {
            let Some(leader_epoch) = partition
                .restoring_epoch()
                .or_else(|| partition.leader_epoch())
            else {
                continue;
            };

            let known = before
                .get(&partition.key())
                .filter(|known| Arc::ptr_eq(&known.partition, partition));

            // After the stop, the last known lag tells what may be missing.
            let is_stopped = image
                .mirrors()
                .topic(topic.id)
                .is_some_and(|it| !it.state.follows_source());
            let entry = known
                .filter(|known| is_stopped || known.leader_epoch == leader_epoch)
                .cloned()
                .unwrap_or_else(|| {
                    let progress = Mutex::new(Progress::after(
                        known.and_then(|known| known.progress.lock().source_end()),
                    ));
                    Arc::new(LedPartition {
                        partition: Arc::clone(partition),
                        leader_epoch,
                        since: Instant::now(),
                        progress,
                    })
                });

            led.insert(partition.key(), entry);
        }
    }

    led
}

impl Lanes {
    fn assign(&mut self, shared: &Arc<Shared>, leaders: &SourceLeaders) {
        let image = shared.image.load_full();
        let source = shared.source.load_full();
        if !Arc::ptr_eq(&source, &self.source) {
            *self = Self {
                source,
                running: BTreeMap::new(),
            };
        }

        shared.rate.set(self.source.config().throttled_rate);

        let all_led = led_partitions(shared, &image);
        let mut wanted: BTreeMap<LaneKey, Assignment> = BTreeMap::new();
        for (key @ (id, index), led) in &all_led {
            let Some(mirrored) = copied_topic(&image, *key) else {
                led.progress.lock().problem = None;
                continue;
            };

            match leaders.find(mirrored, &led.partition) {
                Ok((leader, source_epoch, source_topic_id)) => {
                    let spread = usize::from(id.0.0[0]) + index.0.unsigned_abs() as usize;
                    let lane = (
                        leader,
                        led.partition.directory().id(),
                        spread % self.source.config().num_replica_fetchers,
                    );
                    wanted.entry(lane).or_default().insert(
                        *key,
                        Route {
                            led: Arc::clone(led),
                            source_epoch,
                            source_topic_id,
                        },
                    );
                }
                Err(problem) => {
                    // Older metadata says nothing about a new partition.
                    let is_current = leaders.asked_at >= Some(led.since);
                    led.progress.lock().problem = if is_current {
                        problem
                    } else {
                        leaders.error.clone().map(Problem::Transient)
                    };
                    shared.needs_leaders.notify_one();
                }
            }
        }

        *shared.led.lock() = all_led;
        shared
            .lane_count
            .store(wanted.len().max(1), Ordering::Relaxed);
        self.running.retain(|key, _| wanted.contains_key(key));

        for (key @ (leader, ..), assignment) in wanted {
            let (sender, _) = self.running.entry(key).or_insert_with(|| {
                let (sender, receiver) = watch::channel(Assignment::new());
                let mut task = JoinSet::new();
                let lane = Lane::new(
                    Arc::clone(shared),
                    Arc::clone(&self.source),
                    leader,
                    receiver,
                );

                task.spawn_on(rescuable(lane.run()), &shared.environment.data_runtime);
                (sender, task)
            });

            sender.send_if_modified(|known| std::mem::replace(known, assignment) != *known);
        }
    }
}
