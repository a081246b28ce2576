//! Tests of a replica in a simulated environment.

mod adoption;
mod bytes;
mod chaos;
mod conversion;
mod failures;
mod following;
mod kraft_leader;
mod kraft_version;
mod life;
mod long_work;
mod observing;
mod quorum_state;
mod restored;
mod snapshots;
mod stores;
mod translation;
mod voters;
mod wire;

use std::future::Future;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ::bytes::Bytes;
use dohle_config::ServerConfig;
use dohle_metadata::{Image, features};
use dohle_model::{BrokerId, DirectoryId, Uuid};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::broker_registration_request::Feature;
use dohle_protocol::messages::create_topics_request::CreatableTopic;
use dohle_protocol::messages::{
    BrokerHeartbeatRequest, BrokerRegistrationRequest, CreateTopicsRequest,
};
use dohle_seams::simulated::{SimulatedDisk, world_at};
use dohle_seams::{Disk, Environment, Offload, Randomness, RandomnessExt};
use tokio::runtime::{Builder, RngSeed};
use tokio::time::{Instant, sleep};

use self::wire::{Line, Wire};
use crate::{
    Change, ControllerHandle, ControllerLink, Endpoint, Endpoints, FileStore, MetadataLogStore,
    Quorum, QuorumError, QuorumOptions, Recovery, StandaloneLink, StoppedNode, StoredValue,
    SyncCallback,
};

const CLUSTER_ID: &str = "simulated-cluster-0001";
const DIRECTORY: DirectoryId = DirectoryId(Uuid([7; 16]));

/// Runs a test under a seed, with a paused clock.
fn simulate<T>(seed: u64, test: impl Future<Output = T>) -> T {
    let mut builder = Builder::new_current_thread();
    builder
        .enable_time()
        .start_paused(true)
        .rng_seed(RngSeed::from_bytes(&seed.to_le_bytes()));
    builder.build().unwrap().block_on(test)
}

/// Everything that outlives a replica.
struct Machine {
    seed: u64,
    lives: u64,
    disk: Arc<SimulatedDisk>,
    config: ServerConfig,
    directory: DirectoryId,
    wire: Arc<Wire>,
    disk_hangs: Arc<AtomicBool>,
    /// The longest time that writing or reading a snapshot takes, and other offloaded work but for the log's.
    work_max: Duration,
    /// How long each decision in the pool for them takes. Needs a `work_max`.
    decision_time: Duration,
    /// Whether it looks for the active controller itself, to observe the log and to become a voter.
    joins: bool,
    /// Whether the process of the last start is alive. Another one ends nothing that it has begun.
    is_alive: Arc<AtomicBool>,
    /// For the wall clock, which goes on while the machine is off.
    born: Instant,
}

/// Offloaded work that takes long.
#[derive(Debug)]
struct Slow {
    inner: Arc<dyn Offload>,
    randomness: Arc<dyn Randomness>,
    min: Duration,
    max: Duration,
    /// The `min` of the pool for decisions.
    decision_time: Duration,
    is_alive: Arc<AtomicBool>,
}

impl Offload for Slow {
    fn spawn(&self, work: Box<dyn FnOnce() + Send>) {
        let time = self.min
            + Duration::from_micros(
                self.randomness
                    .below(u64::try_from(self.max.as_micros()).unwrap().max(1)),
            );

        let inner = Arc::clone(&self.inner);
        let is_alive = Arc::clone(&self.is_alive);
        tokio::spawn(async move {
            sleep(time).await;

            if is_alive.load(Ordering::Relaxed) {
                inner.spawn(work);
            } else {
                // Tasks that wait for it must not go on either.
                std::mem::forget(work);
            }
        });
    }

    fn pool(&self, name: &'static str, threads_max: usize) -> Arc<dyn Offload> {
        let randomness = Arc::clone(&self.randomness);
        let is_alive = Arc::clone(&self.is_alive);

        // Only a sync of the store waits for the disk.
        let max = if name == crate::quorum::STORE_POOL {
            self.max / 100
        } else {
            self.max
        };

        let min = if name == crate::quorum::DECISIONS_POOL {
            self.decision_time
        } else {
            Duration::ZERO
        };

        Arc::new(Self {
            inner: self.inner.pool(name, threads_max),
            randomness,
            min,
            max,
            is_alive,
            ..*self
        })
    }

    fn pause(&self, time: Duration) {
        self.inner.pause(time);
    }
}

/// A copy of everything on a disk, as a backup has it. If the node is running, the copy is as after a crash.
fn copy_of(disk: &SimulatedDisk, seed: u64) -> Arc<SimulatedDisk> {
    fn copy(from: &SimulatedDisk, to: &SimulatedDisk, folder: &Path) {
        to.create_directories(folder).unwrap();

        for entry in from.list(folder).unwrap() {
            let path = folder.join(&entry.name);

            if entry.is_directory {
                copy(from, to, &path);
            } else {
                to.replace_file(&path, &from.read_to_end(&path).unwrap())
                    .unwrap();
            }
        }
    }

    let copied = SimulatedDisk::new(seed);
    copy(disk, &copied, Path::new("/data"));
    copied
}

/// A store whose disk stops finishing syncs while the flag is set.
#[derive(Debug)]
struct Hangable(FileStore, Arc<AtomicBool>);

impl MetadataLogStore for Hangable {
    fn entries(&self, indexes: Range<u64>, size_bytes_max: usize) -> io::Result<Vec<Bytes>> {
        self.0.entries(indexes, size_bytes_max)
    }

    fn last_entry(&self) -> io::Result<Option<Bytes>> {
        self.0.last_entry()
    }

    fn value(&self, value: StoredValue) -> io::Result<Option<Bytes>> {
        self.0.value(value)
    }

    fn write(&self, change: Change) -> io::Result<()> {
        self.0.write(change)
    }

    fn sync(&self, when_durable: SyncCallback) {
        if self.1.load(Ordering::Relaxed) {
            std::mem::forget(when_durable)
        } else {
            self.0.sync(when_durable)
        }
    }

    fn close(&self) {
        self.0.close();
    }
}

impl Machine {
    fn new(seed: u64) -> Self {
        let config = ServerConfig::zero_config(None).unwrap();
        let disk = SimulatedDisk::new(seed);
        Self {
            seed,
            lives: 0,
            disk,
            config,
            directory: DIRECTORY,
            wire: Arc::default(),
            disk_hangs: Arc::default(),
            work_max: Duration::ZERO,
            decision_time: Duration::ZERO,
            joins: false,
            is_alive: Arc::default(),
            born: Instant::now(),
        }
    }

    fn folder() -> PathBuf {
        PathBuf::from("/data/__cluster_metadata-0")
    }

    /// Where the others reach it.
    fn endpoints(&self) -> Endpoints {
        let port = u16::try_from(self.config.node_id.0).unwrap();
        Endpoints(vec![Endpoint {
            listener: "CONTROLLER".to_owned(),
            host: "h".to_owned(),
            port,
        }])
    }

    fn environment(&self) -> Environment {
        world_at(
            self.born.elapsed(),
            self.seed + (self.lives << 32),
            Arc::clone(&self.disk),
        )
    }

    async fn try_start(&mut self) -> Result<Quorum, QuorumError> {
        self.lives += 1;

        let mut environment = self.environment();
        let disk = Arc::clone(&environment.disk);
        let offload = Arc::clone(&environment.offload);

        if !self.work_max.is_zero() {
            let inner = Arc::clone(&offload);
            let randomness = Arc::clone(&environment.randomness);
            self.is_alive = Arc::new(AtomicBool::new(true));

            let is_alive = Arc::clone(&self.is_alive);
            let min = Duration::ZERO;
            let max = self.work_max;
            let decision_time = self.decision_time;
            environment.offload = Arc::new(Slow {
                inner,
                randomness,
                min,
                max,
                decision_time,
                is_alive,
            });
        }

        let disk_hangs = Arc::clone(&self.disk_hangs);
        let open_store = move |folder: &Path| {
            let store = FileStore::open(&*disk, offload, folder)?;
            Ok(Arc::new(Hangable(store, disk_hangs)) as Arc<dyn MetadataLogStore>)
        };

        let line = || Line {
            from: u16::try_from(self.config.node_id.0).unwrap(),
            wire: Arc::clone(&self.wire),
        };
        let controllers: Arc<dyn ControllerLink> = if self.joins {
            Arc::new(line())
        } else {
            Arc::new(StandaloneLink)
        };

        Quorum::start(QuorumOptions {
            environment,
            config: Arc::new(self.config.clone()),
            cluster_id: CLUSTER_ID.to_owned(),
            directory_id: self.directory,
            metadata_directory: "/data".into(),
            has_partitions: false,
            open_store: Box::new(open_store),
            replicas: Arc::new(line()),
            controllers,
            own_endpoints: if self.joins {
                self.endpoints()
            } else {
                Endpoints::default()
            },
        })
        .await
    }

    async fn start(&mut self) -> Quorum {
        self.try_start().await.unwrap()
    }

    fn stopped(&self) -> StoppedNode {
        StoppedNode {
            disk: Arc::clone(&self.disk) as _,
            directory: "/data".into(),
            cluster_id: CLUSTER_ID.to_owned(),
        }
    }

    /// Opens stores as the commands for stopped nodes do.
    fn opener(&self) -> impl Fn(&Path) -> io::Result<Arc<dyn MetadataLogStore>> {
        adoption::open_store(&self.disk)
    }

    /// Does what `dohle recover rebuild` does.
    fn rebuild(&self) {
        let environment = self.environment();
        let node = self.stopped();
        let stale = node.metadata(&self.opener()).unwrap().unwrap();
        let target = (&node, &self.config, self.directory);
        let recovery = Recovery::rebuild(
            target,
            &stale,
            environment.randomness.uuid(),
            environment.clock.now_ms(),
        );

        recovery.unwrap().carry_out(&self.opener()).unwrap();
    }

    /// Does what `dohle recover join` does.
    fn set_metadata_aside(&self) {
        Recovery::join(&self.stopped(), &self.config)
            .unwrap()
            .carry_out(&self.opener())
            .unwrap();
    }
}

fn registration(incarnation: u8) -> BrokerRegistrationRequest {
    BrokerRegistrationRequest {
        broker_id: 1,
        cluster_id: CLUSTER_ID.to_owned(),
        incarnation_id: Uuid([incarnation; 16]),
        features: features::SUPPORTED
            .iter()
            .map(|(name, range)| Feature {
                name: (*name).to_owned(),
                min_supported_version: range.min,
                max_supported_version: range.max,
            })
            .collect(),
        log_dirs: vec![DIRECTORY.0],
        ..Default::default()
    }
}

/// Registers broker 1 and unfences it.
async fn join(controller: &ControllerHandle, incarnation: u8) {
    let response = controller.ask(registration(incarnation)).await.unwrap();
    assert_eq!(response.error_code, 0);

    let heartbeat = BrokerHeartbeatRequest {
        broker_id: 1,
        broker_epoch: response.broker_epoch,
        current_metadata_offset: controller.image().metadata_offset(),
        ..Default::default()
    };

    let response = controller.ask(heartbeat).await.unwrap();
    assert_eq!((response.error_code, response.is_fenced), (0, false));
    assert!(
        controller.image().is_active(BrokerId(1)),
        "the answer is sent once the change is applied"
    );
}

async fn create_topic(controller: &ControllerHandle, name: &str) -> Result<ErrorCode, QuorumError> {
    let topic = CreatableTopic {
        name: name.to_owned(),
        num_partitions: 3,
        replication_factor: 1,
        ..Default::default()
    };

    let request = CreateTopicsRequest {
        topics: vec![topic],
        timeout_ms: 30_000,
        ..Default::default()
    };
    let response = controller.ask(request).await?;
    Ok(ErrorCode::from_code(response.topics[0].error_code).unwrap())
}

/// An image without its position, which advances at every restart.
fn contents(image: &Image) -> Image {
    image.at(0)
}
