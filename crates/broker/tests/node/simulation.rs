#![allow(
    dead_code,
    unreachable_pub,
    reason = "each test binary uses only a part"
)]
#![allow(clippy::unwrap_used, reason = "this is test code")]
//! A broker in a simulated environment. Disk, network, metadata store, clock and randomness are driven by one seed.

mod client;
pub mod share_consumer;
pub mod transactions;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use dohle_broker::{Listen, LogLevel, Node, NodeError, NodeOptions, RememberedLevels};
use dohle_bucket::simulated::SimulatedBucket;
use dohle_config::{Listener, ServerConfig, Settings};
use dohle_log::{LogDirectory, MetaProperties};
use dohle_model::DirectoryId;
use dohle_network::simulated::SimulatedNetwork;
use dohle_network::{Acceptor, ByteStream, Connect};
use dohle_protocol::messages::describe_node_security_response::NodeSecurity;
use dohle_quorum::{FileStore, MetadataLogStore};
use dohle_seams::simulated::{SeededRandomness, SimulatedDisk, world};
use dohle_seams::{Disk, Environment, RandomnessExt};
use futures_util::future::BoxFuture;
use tokio::runtime::{Builder, RngSeed};
use tokio::time::Instant;

pub use client::Client;

/// The only listener.
const LISTENER: &str = "PLAINTEXT";
const CLUSTER_ID: &str = "simulated-cluster-0001";

/// A log of events with timestamps, one per line.
#[derive(Clone, Default)]
pub struct Trace(Arc<Mutex<String>>);

impl Trace {
    pub fn note(&self, started: Instant, what: impl std::fmt::Display) {
        let mut text = self.0.lock().unwrap();
        writeln!(text, "{:>9} us  {what}", started.elapsed().as_micros()).unwrap();
    }

    pub fn text(&self) -> String {
        self.0.lock().unwrap().clone()
    }
}

/// Listens on a simulated network.
#[derive(Debug)]
struct SimulatedListen(Arc<SimulatedNetwork>);

/// A single node calls no other node.
fn refuse<'a>() -> BoxFuture<'a, io::Result<Box<dyn ByteStream>>> {
    Box::pin(async { Err(io::ErrorKind::ConnectionRefused.into()) })
}

impl Connect for SimulatedListen {
    fn resolve<'a>(
        &'a self,
        _host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(async move { Ok(vec![(Ipv4Addr::LOCALHOST, port).into()]) })
    }

    fn connect(&self, _: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn ByteStream>>> {
        refuse()
    }
}

impl Listen for SimulatedListen {
    fn listen<'a>(
        &'a self,
        listener: &'a Listener,
    ) -> BoxFuture<'a, io::Result<Vec<Box<dyn Acceptor>>>> {
        let address = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), listener.port);
        let acceptor = self
            .0
            .listen(&listener.name, address)
            .map(|acceptor| Box::new(acceptor) as Box<dyn Acceptor>);
        Box::pin(async move { Ok(vec![acceptor?]) })
    }
}

/// Fails because all addresses are in use.
#[derive(Debug)]
struct AddressesInUse;

impl Connect for AddressesInUse {
    fn connect(&self, _: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn ByteStream>>> {
        refuse()
    }
}

impl Listen for AddressesInUse {
    fn listen<'a>(
        &'a self,
        _listener: &'a Listener,
    ) -> BoxFuture<'a, io::Result<Vec<Box<dyn Acceptor>>>> {
        Box::pin(async { Err(io::ErrorKind::AddrInUse.into()) })
    }
}

/// Everything that survives a restart of the broker.
pub struct World {
    seed: u64,
    started: Instant,
    first: Environment,
    lives: u64,
    config: Arc<ServerConfig>,
    pub disk: Arc<SimulatedDisk>,
    pub bucket: Arc<SimulatedBucket>,
    pub network: Arc<SimulatedNetwork>,
    pub randomness: SeededRandomness,
    pub trace: Trace,
}

impl World {
    fn new(seed: u64) -> Self {
        let disk = SimulatedDisk::new(seed);
        let first = world(seed, Arc::clone(&disk));
        let config = ServerConfig::zero_config(None).unwrap();
        let meta = MetaProperties {
            cluster_id: CLUSTER_ID.to_owned(),
            node_id: config.node_id.0,
            directory_id: DirectoryId(first.randomness.uuid()),
        };
        LogDirectory::format(&*disk, Path::new(&config.metadata_log_dir), &meta).unwrap();

        Self {
            seed,
            started: Instant::now(),
            first,
            lives: 0,
            config: Arc::new(config),
            disk,
            bucket: SimulatedBucket::new(seed),
            network: SimulatedNetwork::new(seed),
            randomness: SeededRandomness::new(!seed),
            trace: Trace::default(),
        }
    }

    /// Gives the next life of the broker other settings, as lines of a file.
    pub fn configure(&mut self, lines: &str) {
        let mut settings = Settings::built_in();
        lines
            .lines()
            .for_each(|line| settings.set_override(line).unwrap());
        self.config = Arc::new(ServerConfig::resolve(&settings).unwrap().0);
    }

    /// Starts the broker with the content of the disk.
    pub async fn start(&mut self) -> Node {
        let node = self
            .start_with(Arc::new(SimulatedListen(Arc::clone(&self.network))))
            .await
            .unwrap();
        self.note(format_args!("started, life {}", self.lives));
        node
    }

    /// Starts the broker while all addresses are in use.
    pub async fn start_without_network(&mut self) -> Result<Node, NodeError> {
        self.start_with(Arc::new(AddressesInUse)).await
    }

    async fn start_with(&mut self, network: Arc<dyn Listen>) -> Result<Node, NodeError> {
        self.lives += 1;

        let fresh = world(self.seed + (self.lives << 32), Arc::clone(&self.disk));
        // The clock continues after a restart, and randomness does not repeat.
        let environment = Environment {
            clock: Arc::clone(&self.first.clock),
            ..fresh
        };
        let disk = Arc::clone(&environment.disk);
        let offload = Arc::clone(&environment.offload);
        let open_store = move |folder: &Path| {
            let store = FileStore::open(&*disk, offload, folder)?;
            Ok(Arc::new(store) as Arc<dyn MetadataLogStore>)
        };

        let options = NodeOptions {
            inspection: Arc::new(NodeSecurity::default()),
            bucket: self
                .config
                .remote_log()
                .system_enable
                .then(|| Arc::clone(&self.bucket) as _),
            environment,
            config: Arc::clone(&self.config),
            cluster_id: CLUSTER_ID.to_owned(),
            network,
            loggers: Arc::new(RememberedLevels::new(LogLevel::Info, &["dohle_broker"])),
            open_store: Box::new(open_store),
        };

        Node::start(options).await
    }

    pub fn connect(&self) -> Client {
        Client::new(self.network.connect(LISTENER).unwrap())
    }

    /// Simulates a power loss: unsynced data is lost, connections break, and the process ends.
    pub async fn cut_the_power(&self, node: Node) {
        self.note("power loss");
        self.disk.power_loss();
        self.network.reset_connections(LISTENER);
        drop(node);
        // The broker's tasks end when they are next scheduled.
        tokio::time::sleep(Duration::from_millis(1)).await;
    }

    pub fn note(&self, what: impl std::fmt::Display) {
        self.trace.note(self.started, what);
    }

    pub fn log_directory(&self) -> &Path {
        &self.config.log_dirs[0]
    }

    /// Whether the log directory contains the marker of a clean shutdown.
    pub fn was_stopped_in_order(&self) -> bool {
        let mark = self.config.log_dirs[0].join(".kafka_cleanshutdown");
        self.disk.facts(&mark).unwrap().is_some()
    }

    pub fn started(&self) -> Instant {
        self.started
    }
}

/// Runs a simulation with a seed and returns its trace. Panics after 20 simulated minutes, so that a test which waits
/// in vain fails.
pub fn simulate<F: Future<Output = ()>>(seed: u64, run: impl FnOnce(World) -> F) -> String {
    const TIME_MAX: Duration = Duration::from_mins(20);

    let runtime = Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .rng_seed(RngSeed::from_bytes(&seed.to_be_bytes()))
        .build()
        .unwrap();

    runtime.block_on(async {
        let world = World::new(seed);
        let trace = world.trace.clone();
        let outcome = tokio::time::timeout(TIME_MAX, run(world)).await;
        assert!(
            outcome.is_ok(),
            "seed {seed}: the test still waits after {TIME_MAX:?}"
        );

        trace.text()
    })
}

/// Acknowledged records: values by partition and offset.
pub type Acknowledged = Arc<Mutex<BTreeMap<i32, BTreeMap<i64, String>>>>;
