//! Starts and ends the tasks of mirrors as the metadata changes, and takes the requests about them.

mod describing;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicI64;
use std::time::Duration;

use arc_swap::ArcSwap;
use dohle_config::{MirrorConfig, ServerConfig};
use dohle_metadata::mirrors::MirrorImage;
use dohle_metadata::{Delta, Image};
use dohle_network::Connect;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{
    CutOverMirrorRequest, CutOverMirrorResponse, SyncMirrorRequest, SyncMirrorResponse,
};
use dohle_protocol::mirrors::MirrorState;
use dohle_replication::ReplicaManager;
use dohle_seams::Environment;
use dohle_seams::workers::rescuable;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use crate::coordinator::status::Status;
use crate::coordinator::{Coordinator, cut_over, stops};
use crate::local_mirror::{LocalBroker, LocalMirror};
use crate::{Destination, SourceCluster, SourceError, SourceOptions, SourceSecurity};

/// How long a request of the coordinator waits until this broker has the metadata on which it is based.
const METADATA_WAIT_MAX: Duration = Duration::from_secs(1);

/// What a [`MirrorManager`] needs of its broker.
pub struct MirrorManagerOptions {
    /// The id of this cluster.
    pub cluster_id: String,
    /// The clock and the runtimes.
    pub environment: Environment,
    /// The broker's settings, including dynamic overrides.
    pub effective: Arc<ArcSwap<ServerConfig>>,
    /// The published metadata.
    pub image: Arc<ArcSwap<Image>>,
    /// The offset of the metadata that all components of the broker have followed.
    pub published: watch::Receiver<i64>,
    /// The hosted partitions.
    pub replicas: Arc<ReplicaManager>,
    /// The rest of this cluster.
    pub destination: Arc<dyn Destination>,
    /// Opens connections to sources.
    pub network: Arc<dyn Connect>,
    /// Encrypts the connections, and logs in.
    pub security: Arc<dyn SourceSecurity>,
}

/// The mirrors on one broker. Without any, it has no task.
pub struct MirrorManager {
    broker: Arc<LocalBroker>,
    network: Arc<dyn Connect>,
    security: Arc<dyn SourceSecurity>,
    /// The mirrors by name, or `None` once the broker shuts down.
    running: Mutex<Option<BTreeMap<String, RunningMirror>>>,
}

struct RunningMirror {
    definition: MirrorImage,
    local: Arc<LocalMirror>,
    /// The source, or an error if the controller has accepted settings that this release does not know.
    source: Result<Arc<SourceCluster>, SourceError>,
    coordinator: Option<Arc<Coordinator>>,
    /// The coordinator's tasks. The set is empty unless this broker is the coordinator.
    tasks: JoinSet<()>,
}

impl fmt::Debug for MirrorManager {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MirrorManager").finish_non_exhaustive()
    }
}

impl MirrorManager {
    /// Starts the mirrors of the published metadata.
    #[must_use]
    pub fn start(options: MirrorManagerOptions) -> Arc<Self> {
        let MirrorManagerOptions {
            cluster_id,
            environment,
            effective,
            image,
            published,
            replicas,
            destination,
            network,
            security,
        } = options;

        let started_at = Instant::now();
        let copy_count = AtomicI64::new(0);
        let broker = LocalBroker {
            cluster_id,
            environment,
            effective,
            image,
            published,
            replicas,
            destination,
            started_at,
            copy_count,
        };

        let manager = Self {
            broker: Arc::new(broker),
            network,
            security,
            running: Mutex::new(Some(BTreeMap::new())),
        };

        manager.follow(None);
        Arc::new(manager)
    }

    /// Follows the metadata. To be called after each published change, and without one when logs were opened late.
    pub fn follow(&self, delta: Option<&Delta>) {
        let image = self.broker.image.load();
        let mut running = self.running.lock();
        let Some(running) = running.as_mut() else {
            return;
        };

        running.retain(|name, _| image.mirrors().get(name).is_some());

        for definition in image.mirrors().all() {
            let mirror = running.entry(definition.name.clone()).or_insert_with(|| {
                let local = Arc::new(LocalMirror::new(
                    definition.name.clone(),
                    Arc::clone(&self.broker),
                ));
                let source = self.connect(&local, definition);

                RunningMirror {
                    definition: definition.clone(),
                    local,
                    source,
                    coordinator: None,
                    tasks: JoinSet::new(),
                }
            });

            let known = &mirror.definition;
            let is_changed = mirror.definition != *definition;

            if (&known.configs, &known.source_cluster_id)
                != (&definition.configs, &definition.source_cluster_id)
            {
                mirror.source = self.connect(&mirror.local, definition);
            }

            if is_changed {
                mirror.definition = definition.clone();
            }

            if image.mirror_coordinator() != Some(self.broker.id()) {
                mirror.coordinator = None;
                mirror.tasks = JoinSet::new();
            } else if is_changed
                || mirror.tasks.is_empty()
                || delta.is_some_and(|it| resumes(it, &definition.name))
            {
                if delta.is_some_and(|it| !mirror.local.is_copying(&it.from)) {
                    mirror.local.status.lock().copying_since = Instant::now();
                }
                mirror.coordinate();
            }

            if let Some(delta) = delta {
                mirror.local.follow_truncations(delta);
            }

            mirror.local.wake();
        }
    }

    /// Ends all tasks for good.
    pub fn stop(&self) {
        *self.running.lock() = None;
    }

    /// Handles SyncMirror. A response without an error shows that this broker has the coordinator's metadata.
    pub async fn sync(&self, request: SyncMirrorRequest) -> SyncMirrorResponse {
        let mut published = self.broker.published.clone();
        let waiting = async {
            published
                .wait_for(|offset| *offset >= request.metadata_offset)
                .await
                .is_ok()
        };

        let refusal = |code: ErrorCode| SyncMirrorResponse {
            error_code: code.code(),
            ..Default::default()
        };

        if timeout(METADATA_WAIT_MAX, waiting).await != Ok(true) {
            return refusal(ErrorCode::RequestTimedOut);
        }

        match self.inspect(&request.name, |mirror| Arc::clone(&mirror.local)) {
            Some(local) => local.sync(request).await,
            None => refusal(ErrorCode::ResourceNotFound),
        }
    }

    /// Handles CutOverMirror. Nothing has changed if the response has obstacles. After `REQUEST_TIMED_OUT`, the stop
    /// may have begun. `called_off` ends the attempt, unless the controller has been asked already.
    pub async fn cut_over(
        &self,
        request: CutOverMirrorRequest,
        called_off: impl Future<Output = ()>,
    ) -> CutOverMirrorResponse {
        let found = self.inspect(&request.name, |mirror| {
            (mirror.coordinator.clone(), mirror.source.clone())
        });
        let exists = || {
            self.broker
                .image
                .load()
                .mirrors()
                .get(&request.name)
                .is_some()
        };

        match found {
            Some((Some(coordinator), _)) => coordinator.cut_over(&request, called_off).await,
            Some((None, Err(problem))) => {
                cut_over::refusal(ErrorCode::InvalidConfig, problem.to_string())
            }
            None if !exists() => cut_over::refusal(
                ErrorCode::ResourceNotFound,
                "There is no mirror of this name.".to_owned(),
            ),
            _ => cut_over::refusal(
                ErrorCode::NotCoordinator,
                "Another broker coordinates the mirror.".to_owned(),
            ),
        }
    }

    fn inspect<T>(&self, name: &str, read: impl FnOnce(&RunningMirror) -> T) -> Option<T> {
        self.running.lock().as_ref()?.get(name).map(read)
    }

    /// Lets the partitions of a mirror copy from the source that its settings describe.
    fn connect(
        &self,
        local: &LocalMirror,
        definition: &MirrorImage,
    ) -> Result<Arc<SourceCluster>, SourceError> {
        let source = MirrorConfig::parse(&definition.configs).map(|config| {
            Arc::new(SourceCluster::new(SourceOptions {
                name: definition.name.clone(),
                config,
                cluster_id: Some(definition.source_cluster_id.clone()),
                network: Arc::clone(&self.network),
                security: Arc::clone(&self.security),
                environment: self.broker.environment.clone(),
                memory_budget: self.broker.effective.load().memory_budget(),
            }))
        });

        local.copy_from(source.as_ref().ok().cloned());
        source.map_err(|error| {
            tracing::error!(mirror = definition.name, %error, "cannot use the settings of a mirror");
            SourceError::Settings(format!("Broker {} cannot use the settings of the mirror: {error}", self.broker.id()))
        })
    }
}

impl RunningMirror {
    /// Starts the coordinator's tasks again, so that each of them acts at once.
    fn coordinate(&mut self) {
        if self.tasks.is_empty() {
            tracing::info!(mirror = self.definition.name, "coordinating a mirror");
            *self.local.status.lock() = Status::new();
        }

        let runtime = &self.local.broker.environment.data_runtime;
        self.tasks = JoinSet::new();
        self.tasks
            .spawn_on(rescuable(stops::complete(Arc::clone(&self.local))), runtime);

        let earlier = self.coordinator.take();
        self.coordinator =
            self.source.clone().ok().map(|source| {
                Coordinator::new(Arc::clone(&self.local), source, earlier.as_deref())
            });

        if let Some(coordinator) = &self.coordinator {
            self.tasks
                .spawn_on(rescuable(Arc::clone(coordinator).run()), runtime);
        }
    }
}

impl Drop for RunningMirror {
    /// Ends the copying, because requests that are under way keep the [`LocalMirror`] alive.
    fn drop(&mut self) {
        self.local.copy_from(None);
    }
}

/// Whether an existing topic begins to follow the source, after a pause or by a reversal.
fn resumes(
    Delta {
        from, to, touched, ..
    }: &Delta,
    name: &str,
) -> bool {
    let is_mirroring = |image: &Image, id| {
        image
            .mirrors()
            .topic(id)
            .is_some_and(|it| it.state == MirrorState::Mirroring)
    };

    let begins =
        |id| is_mirroring(to, id) && !is_mirroring(from, id) && from.topic_by_id(id).is_some();
    touched.mirrors() && to.mirrors().topics_of(name).any(|(id, _)| begins(id))
}
