//! Copies the records of the partitions of one mirror that this broker leads.
//!
//! One task follows the metadata of both clusters, and assigns the partitions to lanes. Each lane has a connection to
//! one broker of the source, and writes to one log directory, so it waits for no other broker or disk.

mod assigning;
mod checks;
mod gaps;
mod lane;
mod progress;
mod response;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use arc_swap::ArcSwap;
use dohle_metadata::Image;
use dohle_model::LeaderEpoch;
use dohle_protocol::messages::UpdateMirrorRequest;
use dohle_protocol::messages::update_mirror_request::FailedPartition;
use dohle_replication::{Partition, PartitionKey, RateLimit, ReplicaManager};
use dohle_seams::Environment;
use dohle_seams::workers::rescuable;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::Instant;

pub use self::checks::{AcceptableBatches, BatchObstacle, inspect_batches};
pub use self::progress::PartitionStatus;
use self::progress::Progress;
use crate::destination::Destination;
use crate::source::SourceCluster;

/// The number of failures that share a request to the controller.
const FAILURES_AT_ONCE: usize = 500;

/// What a [`RecordCopier`] needs.
pub struct RecordCopierOptions {
    /// The name of the mirror.
    pub name: String,
    /// The cluster to copy from.
    pub source: Arc<SourceCluster>,
    /// The way to the controller.
    pub destination: Arc<dyn Destination>,
    /// The partitions of this broker.
    pub replicas: Arc<ReplicaManager>,
    /// The published metadata.
    pub image: Arc<ArcSwap<Image>>,
    /// The operating system.
    pub environment: Environment,
    /// The memory for the fetches of all mirrors, if it is limited.
    pub fetches_bytes: Option<usize>,
}

/// A partition in one leader epoch.
struct LedPartition {
    partition: Arc<Partition>,
    leader_epoch: LeaderEpoch,
    since: Instant,
    progress: Mutex<Progress>,
}

/// What the tasks of a copier share.
struct Shared {
    name: String,
    source: ArcSwap<SourceCluster>,
    replicas: Arc<ReplicaManager>,
    image: Arc<ArcSwap<Image>>,
    environment: Environment,
    fetches_bytes: Option<usize>,
    lane_count: AtomicUsize,
    rate: RateLimit,
    /// The partitions that this broker leads. Only the assigning task changes them.
    led: Mutex<BTreeMap<PartitionKey, Arc<LedPartition>>>,
    /// When the reading of the last copied offsets began.
    offsets_read_at: Mutex<Option<Instant>>,
    failures: Mutex<BTreeMap<PartitionKey, FailedPartition>>,
    has_failures: Notify,
    needs_assigning: Notify,
    needs_leaders: Notify,
}

/// Copies records until it is dropped.
pub struct RecordCopier {
    shared: Arc<Shared>,
    _tasks: JoinSet<()>,
}

impl fmt::Debug for RecordCopier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RecordCopier")
            .field("name", &self.shared.name)
            .finish_non_exhaustive()
    }
}

impl RecordCopier {
    /// Starts the tasks.
    #[must_use]
    pub fn start(options: RecordCopierOptions) -> Self {
        let RecordCopierOptions {
            name,
            source,
            destination,
            replicas,
            image,
            environment,
            fetches_bytes,
        } = options;

        let shared = Arc::new(Shared {
            name,
            source: ArcSwap::new(source),
            replicas,
            image,
            environment,
            fetches_bytes,
            lane_count: AtomicUsize::new(1),
            rate: RateLimit::new(Duration::from_secs(1)),
            led: Mutex::default(),
            offsets_read_at: Mutex::default(),
            failures: Mutex::default(),
            has_failures: Notify::new(),
            needs_assigning: Notify::new(),
            needs_leaders: Notify::new(),
        });

        let mut tasks = JoinSet::new();
        let runtime = &shared.environment.data_runtime;
        tasks.spawn_on(rescuable(assigning::run(Arc::clone(&shared))), runtime);
        tasks.spawn_on(
            rescuable(report_failures(Arc::clone(&shared), destination)),
            runtime,
        );

        Self {
            shared,
            _tasks: tasks,
        }
    }

    /// Assigns the partitions again. To be called when the metadata, or the partitions of this broker, have changed.
    pub fn wake(&self) {
        self.shared.needs_assigning.notify_one();
    }

    /// Continues with other settings, on new connections.
    pub fn set_source(&self, source: Arc<SourceCluster>) {
        self.shared.source.store(source);
        self.shared.needs_leaders.notify_one();
        self.wake();
    }

    /// Permits the log start offsets that the source had before `read_at`, when the reading of copied offsets began.
    pub fn on_offsets_copied(&self, read_at: Instant) {
        *self.shared.offsets_read_at.lock() = Some(read_at);
    }

    /// The status of a partition. `None` unless this broker leads it.
    #[must_use]
    pub fn status(&self, key: PartitionKey) -> Option<PartitionStatus> {
        let led = self.shared.led.lock().get(&key).cloned()?;
        let end = led.partition.reader().log_end_offset();
        Some(led.progress.lock().status(end, Instant::now()))
    }
}

/// Reports failed partitions to the controller. A report may get lost: the lane then finds the failure again.
async fn report_failures(shared: Arc<Shared>, destination: Arc<dyn Destination>) {
    loop {
        shared.has_failures.notified().await;

        let failures = Vec::from_iter(std::mem::take(&mut *shared.failures.lock()).into_values());
        for some in failures.chunks(FAILURES_AT_ONCE) {
            let request = UpdateMirrorRequest {
                name: shared.name.clone(),
                failures: some.to_vec(),
                ..Default::default()
            };

            if let Err(error) = destination.update(request).await {
                tracing::warn!(mirror = shared.name, %error, "cannot report failed partitions to the controller");
            }
        }
    }
}
