//! The part that every broker plays in a mirror: it copies the partitions that it leads, and answers the coordinator.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use dohle_config::ServerConfig;
use dohle_metadata::dohle_state::PartitionKey;
use dohle_metadata::mirrors::MirrorTopic;
use dohle_metadata::{Delta, Image, TopicImage};
use dohle_model::{BrokerId, TopicId};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::sync_mirror_response::PartitionProgress;
use dohle_protocol::messages::{SyncMirrorRequest, SyncMirrorResponse};
use dohle_protocol::mirrors::MirrorState;
use dohle_replication::{MirrorProgress, ReplicaManager};
use dohle_seams::Environment;
use parking_lot::Mutex;
use tokio::sync::{RwLock, watch};
use tokio::time::Instant;

use crate::coordinator::status::Status;
use crate::{
    CopyFence, Destination, PartitionStatus, RecordCopier, RecordCopierOptions, SourceCluster,
};

/// What all mirrors of a broker share.
pub(crate) struct LocalBroker {
    pub(crate) cluster_id: String,
    pub(crate) environment: Environment,
    pub(crate) effective: Arc<ArcSwap<ServerConfig>>,
    pub(crate) image: Arc<ArcSwap<Image>>,
    pub(crate) published: watch::Receiver<i64>,
    pub(crate) replicas: Arc<ReplicaManager>,
    pub(crate) destination: Arc<dyn Destination>,
    pub(crate) started_at: Instant,
    /// Numbers the copies of offsets that this broker sends as the coordinator.
    pub(crate) copy_count: AtomicI64,
}

impl LocalBroker {
    pub(crate) fn id(&self) -> BrokerId {
        self.replicas.node_id()
    }

    /// The progress of a partition. `None` unless this broker leads it.
    pub(crate) fn progress(&self, (topic, index): PartitionKey) -> Option<MirrorProgress> {
        let hosted = self.replicas.topic_by_id(topic)?;
        MirrorProgress::of(hosted.partition(index)?)
    }

    /// Returns the first published metadata that meets a condition.
    pub(crate) async fn image_with(&self, is_met: impl Fn(&Image) -> bool) -> Arc<Image> {
        let mut published = self.published.clone();
        loop {
            let image = self.image.load_full();
            if is_met(&image) {
                return image;
            }
            if published.changed().await.is_err() {
                // The node is shutting down.
                return std::future::pending().await;
            }
        }
    }
}

/// One mirror on one broker. It outlasts changes of the settings and of the coordinator.
pub(crate) struct LocalMirror {
    pub(crate) name: String,
    pub(crate) broker: Arc<LocalBroker>,
    /// The coordinator's status, which only means something while this broker is the coordinator.
    pub(crate) status: Mutex<Status>,
    copier: Mutex<Option<RecordCopier>>,
    /// The coordinator's epoch and number of the newest copy of offsets. A request that the coordinator has given up
    /// may arrive after a later one.
    newest_copy: Mutex<(i64, i64)>,
    /// A lock that the copies of offsets share while they are under way, so that a stop can wait for them.
    copies: RwLock<()>,
    /// The offset of the metadata with the last truncation. A copy that was decided before may lie beyond the records.
    truncated_at: AtomicI64,
}

impl LocalMirror {
    pub(crate) fn new(name: String, broker: Arc<LocalBroker>) -> Self {
        Self {
            name,
            broker,
            status: Mutex::new(Status::new()),
            copier: Mutex::default(),
            newest_copy: Mutex::default(),
            copies: RwLock::default(),
            truncated_at: AtomicI64::default(),
        }
    }

    /// Starts, redirects or ends the copying of records.
    pub(crate) fn copy_from(&self, source: Option<Arc<SourceCluster>>) {
        let LocalBroker {
            environment,
            effective,
            image,
            replicas,
            destination,
            ..
        } = &*self.broker;

        match (source, &mut *self.copier.lock()) {
            (Some(source), Some(copier)) => copier.set_source(source),
            (None, copier) => *copier = None,
            (Some(source), copier) => {
                *copier = Some(RecordCopier::start(RecordCopierOptions {
                    name: self.name.clone(),
                    source,
                    destination: Arc::clone(destination),
                    replicas: Arc::clone(replicas),
                    image: Arc::clone(image),
                    environment: environment.clone(),
                    fetches_bytes: effective
                        .load()
                        .memory_budget()
                        .map(|budget| budget.mirror_fetches_bytes),
                }));
            }
        }
    }

    pub(crate) fn wake(&self) {
        if let Some(copier) = &*self.copier.lock() {
            copier.wake();
        }
    }

    /// Refuses the copies of offsets that were decided before a truncation.
    pub(crate) fn follow_truncations(&self, delta: &Delta) {
        let is_own = |id| {
            delta
                .to
                .mirrors()
                .topic(id)
                .is_some_and(|topic| topic.mirror_name == self.name)
        };

        if delta.new_truncations().keys().any(|(id, _)| is_own(*id)) {
            self.truncated_at
                .store(delta.to.metadata_offset(), Ordering::SeqCst);
        }
    }

    pub(crate) fn partition_status(&self, key: PartitionKey) -> Option<PartitionStatus> {
        self.copier.lock().as_ref()?.status(key)
    }

    /// The ids of the mirror's topics in a state.
    pub(crate) fn topics(&self, image: &Image, state: MirrorState) -> Vec<TopicId> {
        image
            .mirrors()
            .topics_of(&self.name)
            .filter(|(_, topic)| topic.state == state)
            .map(|(id, _)| id)
            .collect()
    }

    /// Whether anything is to be copied from the source.
    pub(crate) fn is_copying(&self, image: &Image) -> bool {
        takes_new_topics(image, &self.name)
            || !self.topics(image, MirrorState::Mirroring).is_empty()
    }

    /// Answers the coordinator, whose metadata this broker has.
    pub(crate) async fn sync(self: &Arc<Self>, request: SyncMirrorRequest) -> SyncMirrorResponse {
        let image = self.broker.image.load_full();
        let mut response = SyncMirrorResponse::default();

        if coordinator_epoch(&image) != Some(request.coordinator_epoch) {
            return SyncMirrorResponse {
                error_code: ErrorCode::StaleBrokerEpoch.code(),
                ..response
            };
        }

        if !request.groups.is_empty() {
            let fence = self.fence(
                request.coordinator_epoch,
                request.copy_number,
                request.metadata_offset,
            );

            let _under_way = self.copies.read().await;
            response.refused_groups = self
                .broker
                .destination
                .copy_offsets(request.groups, fence)
                .await;
        }

        if let Ok(uptime) = u64::try_from(request.copied_at_uptime_ms).map(Duration::from_millis)
            && uptime <= self.broker.started_at.elapsed()
            && let Some(copier) = &*self.copier.lock()
        {
            copier.on_offsets_copied(self.broker.started_at + uptime);
        }

        if !request.expiring_topics.is_empty() {
            let topics = request.expiring_topics.into_iter().map(TopicId).collect();
            self.broker.destination.expire_offsets(topics).await;
        }

        if !request.own_offsets_topics.is_empty() {
            let topics = request.own_offsets_topics.into_iter().map(TopicId);

            // What a former source has committed before its reversal has not moved here.
            let since_ms = |id| {
                image
                    .mirrors()
                    .topic(id)
                    .filter(|it| it.is_reversed)
                    .map_or(0, |it| it.changed_at_ms)
            };

            let topics = topics.map(|id| (id, since_ms(id))).collect();
            match self.broker.destination.own_offsets(topics).await {
                Ok(offsets) => response.own_offsets = offsets,
                Err(code) => {
                    return SyncMirrorResponse {
                        error_code: code.code(),
                        ..response
                    };
                }
            }
        }

        let is_stopping = |id| {
            image
                .mirrors()
                .topic(TopicId(id))
                .is_some_and(|it| it.state == MirrorState::Stopping)
        };

        if request.topics.iter().copied().any(is_stopping) {
            // Waits for the copies of offsets that are under way.
            drop(self.copies.write().await);
        }

        let ids: BTreeSet<_> = request.topics.into_iter().map(TopicId).collect();
        for topic in ids.into_iter().filter_map(|id| image.topic_by_id(id)) {
            response.partitions.extend(
                topic
                    .partitions()
                    .filter_map(|(index, _)| self.report((topic.id, index))),
            );
        }

        SyncMirrorResponse {
            uptime_ms: milliseconds(self.broker.started_at.elapsed()),
            ..response
        }
    }

    fn fence(self: &Arc<Self>, epoch: i64, number: i64, decided_at: i64) -> CopyFence {
        let mut newest = self.newest_copy.lock();
        if newest.0 != epoch || newest.1 < number {
            *newest = (epoch, number);
        }

        let mirror = Arc::clone(self);
        Box::new(move |topic| {
            let image = mirror.broker.image.load();
            *mirror.newest_copy.lock() == (epoch, number)
                && mirror.truncated_at.load(Ordering::SeqCst) <= decided_at
                && coordinator_epoch(&image) == Some(epoch)
                && find_topic(&image, &mirror.name, topic)
                    .is_some_and(|(_, it)| it.state == MirrorState::Mirroring)
        })
    }

    fn report(&self, key: PartitionKey) -> Option<PartitionProgress> {
        let progress = self.broker.progress(key)?;
        let status = self.partition_status(key);
        Some(PartitionProgress {
            topic_id: key.0.0,
            partition_index: key.1.0,
            leader_epoch: progress.leader_epoch.0,
            mirrored_end: progress.mirrored_end.0,
            stable_end: progress.stable_end.0,
            has_open_transaction: progress.has_open_transaction,
            is_reset_committed: progress.is_reset_committed,
            is_damaged: progress.is_damaged,
            confirmed_age_ms: age_ms(status.as_ref().and_then(|status| status.confirmed_at)),
            is_topic_deleted: status.is_some_and(|status| status.is_topic_deleted),
        })
    }
}

/// Finds a topic of a mirror, in any state.
pub(crate) fn find_topic<'a>(
    image: &'a Image,
    mirror: &str,
    name: &str,
) -> Option<(&'a TopicImage, &'a MirrorTopic)> {
    let topic = image.topic(name)?;
    let mirrored = image.mirrors().topic(topic.id)?;
    (mirrored.mirror_name == mirror).then_some((topic, mirrored))
}

fn takes_new_topics(image: &Image, mirror: &str) -> bool {
    image
        .mirrors()
        .get(mirror)
        .is_some_and(|mirror| mirror.state == MirrorState::Mirroring)
}

/// The broker epoch of the coordinator. No two registrations have the same epoch, so it also names the broker.
fn coordinator_epoch(image: &Image) -> Option<i64> {
    Some(image.broker(image.mirror_coordinator()?)?.epoch.0)
}

pub(crate) fn milliseconds(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

/// The time since an event, or -1 without one. It is rounded up, so that nothing seems newer than it is.
pub(crate) fn age_ms(at: Option<Instant>) -> i64 {
    at.map_or(-1, |at| {
        i64::try_from(at.elapsed().as_nanos().div_ceil(1_000_000)).unwrap_or(i64::MAX)
    })
}
