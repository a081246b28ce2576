//! A simulated cluster. Each node has its own runtime and disk, and can be paused, stopped, killed and started again.
//!
//! The runtimes are single-threaded and paused, and advance in turn by one millisecond, so that a seed always produces
//! the same run. Dropping a node's runtime kills the node with all its tasks.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use dohle_broker::{Listen, LogLevel, Node, NodeOptions, RememberedLevels};
use dohle_bucket::simulated::SimulatedBucket;
use dohle_config::{Listener, ServerConfig, Settings};
use dohle_log::{LogDirectory, MetaProperties};
use dohle_model::{DirectoryId, Uuid};
use dohle_network::simulated::SimulatedNetwork;
use dohle_network::{Acceptor, ByteStream, Connect};
use dohle_protocol::messages::describe_node_security_response::NodeSecurity;
use dohle_quorum::{Endpoints, FileStore, MetadataLogStore, NewCluster, ReplicaKey};
use dohle_seams::simulated::{SeededRandomness, SimulatedDisk, world_at};
use dohle_seams::{RandomnessExt, WallClock};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::runtime::{Builder, Handle, RngSeed, Runtime, UnhandledPanic};
use tokio::task::AbortHandle;

use crate::client::Client;
use crate::logs;
use crate::name_server::{Elsewhere, NameServer, listen_elsewhere};
use crate::slow_disks::{Pace, PacedDisk, PacedOffload, SharedPace};

pub(crate) const CLUSTER_ID: &str = "simulated-cluster-0001";
const STEP: Duration = Duration::from_millis(1);
/// The interval between checks whether a node has failed.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The interval between restarts of failed nodes.
const RESTART_INTERVAL: Duration = Duration::from_secs(1);
/// What a container with a tenth of a core gets in each period of Linux's scheduler.
const TIME_SLICE: Duration = Duration::from_millis(10);
/// The number in the address of all clients.
pub(crate) const CLIENTS: u8 = 200;

pub(crate) fn address_of(node: u8) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(10, 0, 0, node))
}

/// The address of a node's controller. It differs from that of the broker, so that links to controllers can fail alone.
pub(crate) fn controller_address(node: u8) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(10, 0, 1, node))
}

/// The network from the perspective of one node.
#[derive(Debug)]
struct NodeNetwork {
    network: Arc<SimulatedNetwork>,
    names: Arc<NameServer>,
    node: u8,
    /// Part of the listener names, which must be unique in the network.
    life: u64,
}

impl Connect for NodeNetwork {
    fn resolve<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(self.names.resolve(host, port))
    }

    fn connect(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn ByteStream>>> {
        Box::pin(async move {
            if address.ip() == Elsewhere::Silent.address() {
                std::future::pending::<()>().await;
            }
            let stream = self.network.reach(address_of(self.node), address).await?;
            Ok(Box::new(stream) as Box<dyn ByteStream>)
        })
    }

    /// Takes as long as the handshake of TLS 1.2, and leaves the stream as it is.
    fn encrypt<'a>(
        &'a self,
        _: &'a str,
        _: &'a str,
        stream: Box<dyn ByteStream>,
    ) -> BoxFuture<'a, io::Result<Box<dyn ByteStream>>> {
        Box::pin(async move {
            tokio::time::sleep(
                2 * self
                    .network
                    .round_trip(stream.local_address().ip(), stream.peer_address().ip()),
            )
            .await;

            Ok(stream)
        })
    }
}

impl Listen for NodeNetwork {
    fn listen<'a>(
        &'a self,
        listener: &'a Listener,
    ) -> BoxFuture<'a, io::Result<Vec<Box<dyn Acceptor>>>> {
        let name = format!("{}/{}/{}", self.node, self.life, listener.name);
        let address = listener.host.as_deref().and_then(|host| host.parse().ok());
        let address = SocketAddr::new(
            address.unwrap_or_else(|| address_of(self.node)),
            listener.port,
        );
        let acceptor = self.network.listen(&name, address);
        Box::pin(async move { Ok(vec![Box::new(acceptor?) as Box<dyn Acceptor>]) })
    }
}

/// The addresses between which nothing passes when the link from one node to another is cut.
fn links(from: u8, to: u8) -> impl Iterator<Item = (IpAddr, IpAddr)> {
    let addresses = |node| [address_of(node), controller_address(node)];
    addresses(from)
        .into_iter()
        .flat_map(move |from| addresses(to).map(|to| (from, to)))
}

/// The wall clock of a machine, which may be wrong.
#[derive(Debug)]
struct MachineClock {
    right: Arc<dyn WallClock>,
    error_ms: Arc<AtomicI64>,
}

impl WallClock for MachineClock {
    fn now_ms(&self) -> i64 {
        self.right.now_ms() + self.error_ms.load(Ordering::Relaxed)
    }
}

/// A node that is starting, running or stopping.
struct Life {
    runtime: Runtime,
    node: Arc<Mutex<Option<Node>>>,
    /// Why the node did not start.
    refusal: Arc<Mutex<Option<String>>>,
    has_stopped: Arc<AtomicBool>,
    /// The time at which the node was paused.
    paused: Option<Duration>,
}

/// The schedule of a process that has no CPU to spare.
struct Starvation {
    pause_max: Duration,
    randomness: SeededRandomness,
    /// The end of its current time slice or pause.
    until: Duration,
}

struct Machine {
    id: u8,
    disk: Arc<SimulatedDisk>,
    pace: SharedPace,
    bucket: Option<Arc<SimulatedBucket>>,
    /// False if another cluster owns the bucket.
    may_change_bucket: bool,
    properties: String,
    config: Arc<ServerConfig>,
    cluster_id: String,
    clock_error_ms: Arc<AtomicI64>,
    /// Whether a failure is part of the test.
    may_fail: bool,
    /// Whether the process is started again when it has failed, as by systemd.
    is_supervised: bool,
    /// Whether it is stopping, and is started again afterwards.
    is_restarting: bool,
    starvation: Option<Starvation>,
    lives: u64,
    life: Option<Life>,
}

impl Machine {
    /// Formats a disk for a node.
    fn new(seed: u64, id: u8, node_id: u8, cluster_id: &str, controllers: u8, extra: &str) -> Self {
        Self::of(
            seed,
            id,
            properties(id, node_id, controllers, extra),
            cluster_id,
        )
    }

    fn of(seed: u64, id: u8, properties: String, cluster_id: &str) -> Self {
        let config = config(&properties);
        Self {
            id,
            properties,
            disk: formatted_disk(
                seed + (u64::from(id) << 8),
                &config,
                cluster_id,
                DirectoryId(Uuid([id; 16])),
            ),
            pace: SharedPace::default(),
            bucket: None,
            may_change_bucket: true,
            config,
            cluster_id: cluster_id.to_owned(),
            clock_error_ms: Arc::default(),
            may_fail: false,
            is_supervised: false,
            is_restarting: false,
            starvation: None,
            lives: 0,
            life: None,
        }
    }
}

fn formatted_disk(
    seed: u64,
    config: &ServerConfig,
    cluster_id: &str,
    directory_id: DirectoryId,
) -> Arc<SimulatedDisk> {
    let disk = SimulatedDisk::new(seed);
    let meta = MetaProperties {
        cluster_id: cluster_id.to_owned(),
        node_id: config.node_id.0,
        directory_id,
    };
    let mut new_cluster = NewCluster::default();
    new_cluster.found_with_static_voters(config);

    if config.static_voters.is_empty() {
        let founder = (
            ReplicaKey {
                id: config.node_id.0,
                directory: directory_id,
            },
            Endpoints::default(),
        );

        new_cluster.set_founders(if config.node_id.0 == 1 && config.founders().is_empty() {
            vec![founder]
        } else {
            Vec::new()
        });
    }

    new_cluster.write(&*disk, Path::new("/data")).unwrap();
    LogDirectory::format(&*disk, Path::new("/data"), &meta).unwrap();
    disk
}

/// For how long the process of each node has been dead or paused. Zero if it runs.
pub(crate) type Absences = Arc<Mutex<BTreeMap<u8, Duration>>>;

/// All nodes are brokers, and the first ones also controllers.
pub(crate) struct Cluster {
    seed: u64,
    time: Duration,
    step: Duration,
    pub(crate) network: Arc<SimulatedNetwork>,
    pub(crate) names: Arc<NameServer>,
    pub(crate) absences: Absences,
    machines: Vec<Machine>,
    clients: Runtime,
    /// The clients that were started there.
    tasks: Mutex<Vec<AbortHandle>>,
}

fn runtime(seed: u64) -> Runtime {
    let mut builder = Builder::new_current_thread();
    builder
        .enable_time()
        .start_paused(true)
        .rng_seed(RngSeed::from_bytes(&seed.to_be_bytes()));

    // A panic is always a bug, even where a node would survive it.
    builder.unhandled_panic(UnhandledPanic::ShutdownRuntime);
    builder.build().unwrap()
}

/// Lets nodes log in at each other over TLS, again every two seconds, and gives them an authorizer. Clients need no
/// login.
fn secured(properties: String, address: &str) -> String {
    if properties.contains("NODES://") {
        return properties;
    }

    let account = "org.apache.kafka.common.security.plain.PlainLoginModule required username=\"node\" password=\"p\" \
                   user_node=\"p\";";
    let listeners = format!("listeners=NODES://{address}:9094,");
    properties.replacen("listeners=", &listeners, 1)
        + &format!(
            "\ninter.broker.listener.name=NODES\n\
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,NODES:SASL_SSL,CONTROLLER:SASL_SSL\n\
             sasl.enabled.mechanisms=PLAIN\nsasl.mechanism.inter.broker.protocol=PLAIN\n\
             sasl.mechanism.controller.protocol=PLAIN\nconnections.max.reauth.ms=2000\n\
             listener.name.nodes.plain.sasl.jaas.config={account}\n\
             listener.name.controller.plain.sasl.jaas.config={account}\n\
             authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\nsuper.users=User:node\n\
             allow.everyone.if.no.acl.found=true\n"
        )
}

fn config(properties: &str) -> Arc<ServerConfig> {
    let settings = Settings::from_properties("s.properties", properties.as_bytes()).unwrap();
    Arc::new(ServerConfig::resolve(&settings).unwrap().0)
}

fn properties(id: u8, node_id: u8, controllers: u8, extra: &str) -> String {
    let address = address_of(id);
    let voters: Vec<_> = (1..=controllers)
        .map(|id| format!("{id}@{}:9093", controller_address(id)))
        .collect();

    let (roles, listeners) = match id {
        _ if id <= controllers => {
            let controller = controller_address(id);
            (
                "broker,controller",
                format!("PLAINTEXT://{address}:9092,CONTROLLER://{controller}:9093"),
            )
        }
        _ => ("broker", format!("PLAINTEXT://{address}:9092")),
    };

    let properties = format!(
        "node.id={node_id}\nbroker.rack=rack-{id}\nprocess.roles={roles}\nlisteners={listeners}\ncontroller.listener.names=CONTROLLER\n\
         controller.quorum.voters={}\nlog.dirs=/data\ndefault.replication.factor=3\nmin.insync.replicas=2\n\
         offsets.topic.replication.factor=3\noffsets.topic.num.partitions=3\n\
         transaction.state.log.num.partitions=3\n{extra}",
        voters.join(",")
    );

    if std::env::var_os("SECURED").is_some() {
        secured(properties, &address.to_string())
    } else {
        properties
    }
}

impl Cluster {
    /// Formats the disks of `count` nodes.
    pub(crate) fn new(seed: u64, count: u8) -> Self {
        Self::with_settings(seed, count, "")
    }

    /// Same as [`new`](Self::new), with additional properties for all nodes.
    pub(crate) fn with_settings(seed: u64, count: u8, extra: &str) -> Self {
        Self::with_controllers(seed, count, 1, extra)
    }

    /// Formats the disks of `count` nodes. The first `controllers` of them are controllers, too.
    pub(crate) fn with_controllers(seed: u64, count: u8, controllers: u8, extra: &str) -> Self {
        logs::print();

        Self {
            seed,
            time: Duration::ZERO,
            step: STEP,
            network: SimulatedNetwork::new(seed),
            names: Arc::default(),
            absences: Absences::default(),
            machines: (1..=count)
                .map(|id| Machine::new(seed, id, id, CLUSTER_ID, controllers, extra))
                .collect(),
            clients: runtime(seed),
            tasks: Mutex::default(),
        }
    }

    /// Formats the disks of three nodes whose quorum begins with the first one alone. The others are controllers
    /// without a vote. With `auto_join`, they ask for one themselves.
    pub(crate) fn with_one_founder(seed: u64, auto_join: bool) -> Self {
        let mut cluster = Self::with_controllers(seed, 0, 0, "");
        let servers: Vec<_> = (1..=3)
            .map(|id| format!("{}:9093", address_of(id)))
            .collect();
        for id in 1..=3 {
            let address = address_of(id);
            let properties = format!(
                "node.id={id}\nprocess.roles=broker,controller\nlisteners=PLAINTEXT://{address}:9092,CONTROLLER://{address}:9093\n\
                 controller.listener.names=CONTROLLER\ncontroller.quorum.bootstrap.servers={}\nlog.dirs=/data\n\
                 controller.quorum.auto.join.enable={auto_join}\ndefault.replication.factor=3\nmin.insync.replicas=2\n",
                servers.join(",")
            );

            cluster
                .machines
                .push(Machine::of(seed, id, properties, CLUSTER_ID));
        }

        cluster
    }

    /// Formats the disks of three nodes without voters, as `controller.quorum.founders` does with empty ones.
    pub(crate) fn with_empty_founders(seed: u64) -> Self {
        let mut cluster = Self::with_one_founder(seed, true);
        let founders: Vec<_> = (1..=3)
            .map(|id| format!("{id}@{}:9093", address_of(id)))
            .collect();
        for id in 1..=3 {
            cluster.reconfigure(
                id,
                &format!(
                    "cluster.id={CLUSTER_ID}\ncontroller.quorum.founders={}\n",
                    founders.join(",")
                ),
            );

            let machine = cluster.machine(id);
            machine.disk = formatted_disk(
                seed + u64::from(id),
                &machine.config,
                CLUSTER_ID,
                DirectoryId(Uuid([id; 16])),
            );
        }

        cluster
    }

    /// Adds the machine `id` with a broker that was formatted as `node_id` of a cluster. Its start is expected to fail.
    pub(crate) fn add_misfit(
        &mut self,
        id: u8,
        node_id: u8,
        cluster_id: Option<&str>,
        extra: &str,
    ) {
        let mut machine = Machine::new(
            self.seed,
            id,
            node_id,
            cluster_id.unwrap_or(CLUSTER_ID),
            1,
            extra,
        );

        machine.may_fail = true;
        self.machines.push(machine);
    }

    /// Formats the machine `id` for a node of any cluster, with exactly these properties.
    pub(crate) fn add_machine(&mut self, id: u8, properties: String, cluster_id: &str) {
        self.machines
            .push(Machine::of(self.seed, id, properties, cluster_id));
    }

    /// Adds properties to those of a stopped node. They override earlier ones.
    pub(crate) fn reconfigure(&mut self, id: u8, extra: &str) {
        let machine = self.machine(id);
        assert!(machine.life.is_none(), "node {id} is running");
        machine.properties.push_str(extra);
        machine.config = config(&machine.properties);
    }

    /// Formats a second log directory on the disk of a stopped node.
    pub(crate) fn add_log_directory(&mut self, id: u8, path: &str) {
        self.reconfigure(id, &format!("\nlog.dirs=/data,{path}\n"));

        let directory_id = DirectoryId(Uuid([200 + id; 16]));
        let meta = MetaProperties {
            cluster_id: CLUSTER_ID.to_owned(),
            node_id: id.into(),
            directory_id,
        };
        LogDirectory::format(&**self.disk(id), Path::new(path), &meta).unwrap();
    }

    /// Secures the connections between the nodes, before they start. The variable `SECURED` does so for all tests.
    pub(crate) fn secure(&mut self) {
        for machine in &mut self.machines {
            machine.properties = secured(
                std::mem::take(&mut machine.properties),
                &address_of(machine.id).to_string(),
            );
            machine.config = config(&machine.properties);
        }
    }

    /// Lets the nodes reach each other by names, before they start and after [`secure`](Self::secure).
    pub(crate) fn use_names(&mut self) {
        for machine in &mut self.machines {
            let id = machine.id;
            let old = &machine.config;
            let brokers = old
                .listeners
                .iter()
                .map(|it| format!("{}://broker-{id}:{}", it.name, it.port));

            let controllers = old
                .controller_listeners
                .iter()
                .map(|it| format!("{}://controller-{id}:{}", it.name, it.port));
            let listeners: Vec<_> = brokers.chain(controllers).collect();

            let voters: Vec<_> = old
                .static_voters
                .iter()
                .map(|(id, _, port)| format!("{id}@controller-{id}:{port}"))
                .collect();
            machine.properties += &format!(
                "\nadvertised.listeners={}\ncontroller.quorum.voters={}\n",
                listeners.join(","),
                voters.join(",")
            );
            machine.config = config(&machine.properties);
        }

        self.spawn(listen_elsewhere(Arc::clone(&self.network)));
    }

    /// Breaks the connections that some nodes have accepted on their listeners for other nodes.
    pub(crate) fn reset_connections(&self, is_affected: impl Fn(u8) -> bool) {
        for Machine {
            id, lives, config, ..
        } in self
            .machines
            .iter()
            .filter(|machine| is_affected(machine.id))
        {
            for listener in [config.inter_broker_listener_name.as_str(), "CONTROLLER"] {
                self.network
                    .reset_connections(&format!("{id}/{lives}/{listener}"));
            }
        }
    }

    /// Sets the time of a round trip between any two nodes. Clients are close to all of them.
    pub(crate) fn set_round_trip(&self, time: Duration) {
        let ids = || self.machines.iter().map(|machine| machine.id);
        for (from, to) in ids().flat_map(|from| {
            ids()
                .filter(move |to| *to != from)
                .flat_map(move |to| links(from, to))
        }) {
            self.network.set_delay(from, to, time / 2);
        }
    }

    /// Lets a node's process run only for a [`TIME_SLICE`] at a time, with random pauses of up to `pause_max`. `None`
    /// ends that.
    pub(crate) fn starve(&mut self, id: u8, pause_max: Option<Duration>) {
        let randomness = SeededRandomness::new(self.seed ^ u64::from(id));
        let until = self.time;
        self.machine(id).starvation = pause_max.map(|pause_max| Starvation {
            pause_max,
            randomness,
            until,
        });

        if self.is_alive(id) {
            self.resume(id);
        }
    }

    /// Pauses and resumes the starved nodes.
    fn schedule(&mut self) {
        let now = self.time;
        for index in 0..self.machines.len() {
            let Machine {
                id,
                starvation: Some(starvation),
                life: Some(life),
                ..
            } = &mut self.machines[index]
            else {
                continue;
            };

            let id = *id;

            if now < starvation.until {
                continue;
            }

            if life.paused.is_some() {
                starvation.until = now + TIME_SLICE;
                self.resume(id);
            } else {
                starvation.until = now
                    + starvation.pause_max
                        * u32::try_from(starvation.randomness.below(101)).unwrap()
                        / 100;
                self.pause(id);
            }
        }
    }

    /// Replaces the disk of a stopped node with an empty, formatted one.
    pub(crate) fn replace_disk(&mut self, id: u8) {
        let seed = self.seed;
        let machine = self.machine(id);
        assert!(machine.life.is_none(), "node {id} is running");

        let directory_id = DirectoryId(Uuid([100 + id; 16]));
        machine.disk = formatted_disk(
            seed + (u64::from(id) << 24),
            &machine.config,
            CLUSTER_ID,
            directory_id,
        );
    }

    /// Same as [`replace_disk`](Self::replace_disk), with another directory id after each life of the node.
    pub(crate) fn wipe_disk(&mut self, id: u8) {
        let seed = self.seed + (u64::from(id) << 24) + (self.machine(id).lives << 32);
        let directory_id = DirectoryId(Uuid((u128::from(seed) << 64).to_be_bytes()));
        self.swap_disk(
            id,
            formatted_disk(seed, &self.config(id), CLUSTER_ID, directory_id),
        );
    }

    /// Gives a node a bucket from its next start on.
    pub(crate) fn set_bucket(&mut self, id: u8, bucket: &Arc<SimulatedBucket>) {
        self.machine(id).bucket = Some(Arc::clone(bucket));
    }

    /// Makes it a violation if a node begins a write or a deletion in its bucket.
    pub(crate) fn forbid_bucket_changes(&mut self, id: u8) {
        self.machine(id).may_change_bucket = false;
    }

    pub(crate) fn permit_bucket_changes(&mut self, id: u8) {
        self.machine(id).may_change_bucket = true;
    }

    /// Gives a stopped node a disk that it has had before, and returns its present one.
    pub(crate) fn swap_disk(&mut self, id: u8, disk: Arc<SimulatedDisk>) -> Arc<SimulatedDisk> {
        let machine = self.machine(id);
        assert!(machine.life.is_none(), "node {id} is running");
        std::mem::replace(&mut machine.disk, disk)
    }

    pub(crate) fn config(&self, id: u8) -> Arc<ServerConfig> {
        Arc::clone(
            &self
                .machines
                .iter()
                .find(|machine| machine.id == id)
                .expect("the node exists")
                .config,
        )
    }

    /// Sets by how much the wall clock of a machine is wrong.
    pub(crate) fn set_clock_error(&mut self, id: u8, milliseconds: i64) {
        self.machine(id)
            .clock_error_ms
            .store(milliseconds, Ordering::Relaxed);
    }

    /// By how much the wall clock of a machine is wrong.
    pub(crate) fn clock_error_ms(&mut self, id: u8) -> i64 {
        self.machine(id).clock_error_ms.load(Ordering::Relaxed)
    }

    /// Lets a node fail without ending the test.
    pub(crate) fn may_fail(&mut self, id: u8, may_fail: bool) {
        let machine = self.machine(id);
        machine.may_fail = may_fail;
        machine.is_supervised = false;
    }

    /// Starts a node again whenever it has failed.
    pub(crate) fn supervise(&mut self, id: u8) {
        let machine = self.machine(id);
        machine.may_fail = true;
        machine.is_supervised = true;
    }

    /// Why a node did not start or has failed.
    pub(crate) fn failure(&self, id: u8) -> Option<String> {
        let life = self.life(id)?;
        let refusal = life.refusal.lock().unwrap().clone();
        refusal.or_else(|| {
            Some(
                life.node
                    .lock()
                    .unwrap()
                    .as_ref()?
                    .failed()
                    .now_or_never()?
                    .to_string(),
            )
        })
    }

    fn machine(&mut self, id: u8) -> &mut Machine {
        self.machines
            .iter_mut()
            .find(|machine| machine.id == id)
            .unwrap()
    }

    /// Begins to start a node. The startup proceeds as simulated time passes.
    pub(crate) fn begin(&mut self, id: u8) {
        let seed = self.seed;
        let time = self.time;
        let network = Arc::clone(&self.network);
        let names = Arc::clone(&self.names);
        let machine = self.machine(id);
        assert!(machine.life.is_none(), "node {id} is already running");

        machine.lives += 1;
        let seed = seed + (u64::from(id) << 8) + (machine.lives << 16);
        let runtime = runtime(seed);
        let node = Arc::<Mutex<Option<Node>>>::default();
        let started = Arc::clone(&node);
        let config = Arc::clone(&machine.config);
        let disk = Arc::clone(&machine.disk);
        let pace = machine.pace.clone();
        let bucket = machine.bucket.clone().map(|bucket| bucket as _);
        let life = machine.lives;
        let cluster_id = machine.cluster_id.clone();
        let error_ms = Arc::clone(&machine.clock_error_ms);
        let refusal = Arc::<Mutex<Option<String>>>::default();

        let refused = Arc::clone(&refusal);
        runtime.spawn(async move {
            network.join(time);

            let mut environment = world_at(time, seed, Arc::clone(&disk));
            environment.offload = Arc::new(PacedOffload::new(!seed, pace.clone()));
            environment.workers = pace.workers();
            environment.disk = Arc::new(PacedDisk { disk, pace });
            environment.clock = Arc::new(MachineClock {
                right: environment.clock,
                error_ms,
            });

            let disk = Arc::clone(&environment.disk);
            let offload = Arc::clone(&environment.offload);
            let open_store = move |folder: &Path| {
                let store = FileStore::open(&*disk, offload, folder)?;
                Ok(Arc::new(store) as Arc<dyn MetadataLogStore>)
            };
            let start = Node::start(NodeOptions {
                inspection: Arc::new(NodeSecurity::default()),
                bucket,
                environment,
                config,
                cluster_id,
                network: Arc::new(NodeNetwork {
                    network,
                    names,
                    node: id,
                    life,
                }),
                loggers: Arc::new(RememberedLevels::new(LogLevel::Info, &["dohle_broker"])),
                open_store: Box::new(open_store),
            });

            match start.await {
                Ok(node) => *started.lock().unwrap() = Some(node),
                Err(error) => *refused.lock().unwrap() = Some(error.to_string()),
            }
        });

        machine.life = Some(Life {
            runtime,
            node,
            refusal,
            has_stopped: Arc::default(),
            paused: None,
        });
    }

    /// Checks the releases of the other nodes, as the binary does before it starts a node. Returns the refusal.
    pub(crate) fn check_releases(&mut self, id: u8) -> Option<String> {
        let time = self.time;
        let seed = self.seed;
        let config = self.config(id);
        let disk = Arc::clone(self.disk(id));
        let network = Arc::new(NodeNetwork {
            network: Arc::clone(&self.network),
            names: Arc::clone(&self.names),
            node: id,
            life: 0,
        });

        self.run(async move {
            let environment = world_at(time, seed, disk);
            let check = dohle_broker::check_releases(&environment, &config, network, CLUSTER_ID);
            check.await.err().map(|error| error.to_string())
        })
    }

    /// Starts nodes and waits until all of them are running.
    pub(crate) fn start(&mut self, ids: &[u8]) {
        ids.iter().for_each(|id| self.begin(*id));
        self.wait_until("nodes start", |cluster| {
            ids.iter().all(|id| cluster.is_running(*id))
        });
    }

    fn life(&self, id: u8) -> Option<&Life> {
        self.machines
            .iter()
            .find(|machine| machine.id == id)
            .and_then(|machine| machine.life.as_ref())
    }

    /// Whether a node has a process, which may still be starting or stopping.
    pub(crate) fn is_alive(&self, id: u8) -> bool {
        self.life(id).is_some()
    }

    /// Whether a node passes the check of `/health/caught-up`.
    pub(crate) fn has_caught_up(&self, id: u8) -> bool {
        let monitor = self
            .life(id)
            .and_then(|life| life.node.lock().unwrap().as_ref().map(Node::monitor));
        monitor.is_some_and(|monitor| monitor.check_caught_up().is_ok())
    }

    pub(crate) fn is_running(&self, id: u8) -> bool {
        self.life(id)
            .is_some_and(|life| life.node.lock().unwrap().is_some())
    }

    /// Kills a node like `kill -9`: its disk keeps everything that was written.
    pub(crate) fn kill(&mut self, id: u8) {
        let life = self.machine(id).life.take().expect("the node is alive");
        self.close_connections(id);
        drop(life);
    }

    fn close_connections(&self, id: u8) {
        self.network.close_all(address_of(id));
        self.network.close_all(controller_address(id));
    }

    /// Begins to stop a running node cleanly.
    pub(crate) fn begin_stop(&mut self, id: u8) {
        let life = self.life(id).expect("the node is alive");
        let node = life
            .node
            .lock()
            .unwrap()
            .take()
            .expect("the node has started");

        let has_stopped = Arc::clone(&life.has_stopped);
        life.runtime.spawn(async move {
            node.shutdown().await;
            has_stopped.store(true, Ordering::Relaxed);
        });
    }

    /// Tells all running nodes to stop. Each is started again within a second of its end.
    pub(crate) fn begin_restart_of_all(&mut self) {
        for id in self
            .machines
            .iter()
            .map(|machine| machine.id)
            .collect::<Vec<_>>()
        {
            if self.is_running(id) {
                self.begin_stop(id);
                self.machine(id).is_restarting = true;
            }
        }
    }

    /// Starts the restarting nodes that have stopped. With `kills`, those that have not are killed first.
    pub(crate) fn continue_restart_of_all(&mut self, kills: bool) {
        let due = self
            .machines
            .iter()
            .filter(|machine| machine.is_restarting && (kills || machine.life.is_none()));
        for id in due.map(|machine| machine.id).collect::<Vec<_>>() {
            if self.is_alive(id) {
                self.kill(id);
            }
            self.machine(id).is_restarting = false;
            self.begin(id);
        }
    }

    /// Stops a node cleanly.
    pub(crate) fn stop(&mut self, id: u8) {
        self.begin_stop(id);
        self.wait_until("a node stops", |cluster| !cluster.is_alive(id));
    }

    /// Pauses a node's process. Its connections stay open.
    pub(crate) fn pause(&mut self, id: u8) {
        let time = self.time;
        self.machine(id)
            .life
            .as_mut()
            .expect("the node is alive")
            .paused
            .get_or_insert(time);
    }

    /// Resumes a paused node. Everything that it was waiting for has timed out in the meantime.
    pub(crate) fn resume(&mut self, id: u8) {
        let time = self.time;
        let life = self.machine(id).life.as_mut().expect("the node is alive");
        if let Some(since) = life.paused.take() {
            life.runtime.block_on(tokio::time::advance(time - since));
        }
    }

    /// Cuts the link from one node to another, in this direction. [`CLIENTS`] stands for all clients.
    pub(crate) fn cut(&self, from: u8, to: u8) {
        links(from, to).for_each(|(from, to)| self.network.cut(from, to));
    }

    /// Reverses [`cut`](Self::cut).
    pub(crate) fn restore(&self, from: u8, to: u8) {
        links(from, to).for_each(|(from, to)| self.network.restore(from, to));
    }

    /// Cuts the links of a broker to all controllers, so that it learns of no change. Other brokers and clients still
    /// reach it.
    pub(crate) fn cut_controllers(&self, id: u8) {
        self.links_to_controllers(id)
            .for_each(|(from, to)| self.network.cut(from, to));
    }

    /// Reverses [`cut_controllers`](Self::cut_controllers).
    pub(crate) fn restore_controllers(&self, id: u8) {
        self.links_to_controllers(id)
            .for_each(|(from, to)| self.network.restore(from, to));
    }

    fn links_to_controllers(&self, id: u8) -> impl Iterator<Item = (IpAddr, IpAddr)> {
        let machines = self.machines.iter().map(|machine| machine.id);
        let link = move |other| (address_of(id), controller_address(other));
        machines.flat_map(move |other| [link(other), (link(other).1, link(other).0)])
    }

    /// The disks of all nodes.
    pub(crate) fn disks(&self) -> impl Iterator<Item = (u8, &Arc<SimulatedDisk>)> {
        self.machines
            .iter()
            .map(|machine| (machine.id, &machine.disk))
    }

    /// Sets how long the disk of a node takes from now on.
    pub(crate) fn set_pace(&mut self, id: u8, pace: Pace) {
        self.machine(id).pace.set(pace);
    }

    pub(crate) fn disk(&self, id: u8) -> &Arc<SimulatedDisk> {
        &self
            .machines
            .iter()
            .find(|machine| machine.id == id)
            .expect("the node exists")
            .disk
    }

    /// The time since the cluster was created.
    pub(crate) fn time(&self) -> Duration {
        self.time
    }

    /// Sets for how long each node runs in its turn, which must divide [`CHECK_INTERVAL`]. Longer steps are cheaper,
    /// and delay messages.
    pub(crate) fn set_step(&mut self, step: Duration) {
        while !self.time.as_millis().is_multiple_of(step.as_millis()) {
            self.step();
        }
        self.step = step;
    }

    /// Advances the time of all nodes and clients by one step.
    pub(crate) fn step(&mut self) {
        logs::set_time(self.time);
        self.schedule();

        for machine in &mut self.machines {
            let running = machine.life.as_ref().filter(|life| life.paused.is_none());
            let mut absences = self.absences.lock().unwrap();
            let absence = absences.entry(machine.id).or_default();
            *absence = if running.is_some() {
                Duration::ZERO
            } else {
                *absence + self.step
            };

            if let Some(life) = running {
                let _span = tracing::error_span!("node", id = machine.id).entered();
                let foreign_bucket = if machine.may_change_bucket {
                    None
                } else {
                    machine.bucket.as_ref()
                };
                let changes = || foreign_bucket.map(|bucket| bucket.counts().changes());
                let before = changes();

                life.runtime
                    .block_on(async { tokio::time::sleep(self.step).await });
                assert_eq!(
                    before,
                    changes(),
                    "node {} changes a bucket that its cluster does not own",
                    machine.id
                );

                if life.has_stopped.load(Ordering::Relaxed) {
                    self.network.close_all(address_of(machine.id));
                    self.network.close_all(controller_address(machine.id));
                    machine.life = None;
                }
            }
        }

        self.clients
            .block_on(async { tokio::time::sleep(self.step).await });
        self.time += self.step;

        if self
            .time
            .as_millis()
            .is_multiple_of(CHECK_INTERVAL.as_millis())
        {
            self.check_nodes();
        }
    }

    /// Panics if a node has failed that may not, and starts supervised ones again.
    fn check_nodes(&mut self) {
        let supervised = self
            .machines
            .iter()
            .filter(|machine| machine.is_supervised)
            .map(|machine| machine.id);

        let may_restart = self
            .time
            .as_millis()
            .is_multiple_of(RESTART_INTERVAL.as_millis());
        for id in supervised.collect::<Vec<_>>() {
            if may_restart && self.failure(id).is_some() {
                self.kill(id);
                self.begin(id);
            }
        }

        if may_restart {
            self.continue_restart_of_all(false);
        }

        for machine in self.machines.iter().filter(|machine| !machine.may_fail) {
            let failure = self.failure(machine.id);
            assert!(failure.is_none(), "node {} failed: {failure:?}", machine.id);
        }
    }

    pub(crate) fn run_for(&mut self, time: Duration) {
        let end = self.time + time;
        while self.time < end {
            self.step();
        }
    }

    /// Advances time until a condition holds, by at most one simulated minute. Returns the time passed.
    pub(crate) fn wait_until(
        &mut self,
        what: &str,
        mut holds: impl FnMut(&Self) -> bool,
    ) -> Duration {
        let started = self.time;
        while !holds(self) {
            assert!(
                self.time < started + Duration::from_secs(60),
                "seed {}: timed out before {what}",
                self.seed
            );

            self.step();
        }

        self.time - started
    }

    /// The network for Dohle's own client.
    pub(crate) fn network_of_clients(&self) -> Arc<dyn Connect> {
        let network = Arc::clone(&self.network);
        let names = Arc::clone(&self.names);
        Arc::new(NodeNetwork {
            network,
            names,
            node: CLIENTS,
            life: 0,
        })
    }

    /// The runtime whose timers clients use.
    pub(crate) fn runtime_of_clients(&self) -> Handle {
        self.clients.handle().clone()
    }

    /// Starts a client, which runs as simulated time passes.
    pub(crate) fn spawn(&self, client: impl Future<Output = ()> + Send + 'static) {
        let network = Arc::clone(&self.network);
        let time = self.time;
        let task = self.clients.spawn(async move {
            network.join(time);
            client.await;
        });
        self.tasks.lock().unwrap().push(task.abort_handle());
    }

    /// Ends all clients that were started, and closes their connections.
    pub(crate) fn end_clients(&self) {
        self.tasks
            .lock()
            .unwrap()
            .drain(..)
            .for_each(|task| task.abort());
    }

    /// Runs a client to completion while the cluster runs.
    pub(crate) fn run<T: Send + 'static>(
        &mut self,
        client: impl Future<Output = T> + Send + 'static,
    ) -> T {
        let result = Arc::<Mutex<Option<T>>>::default();
        let done = Arc::clone(&result);
        self.spawn(async move {
            let value = client.await;
            *done.lock().unwrap() = Some(value);
        });
        self.wait_until("a client is done", |_| result.lock().unwrap().is_some());

        let value = result.lock().unwrap().take();
        value.unwrap()
    }
}

/// Connects a client to a node.
pub(crate) async fn connect(network: &Arc<SimulatedNetwork>, node: u8) -> io::Result<Client> {
    connect_to_port(network, node, 9092).await
}

pub(crate) async fn connect_to_port(
    network: &Arc<SimulatedNetwork>,
    node: u8,
    port: u16,
) -> io::Result<Client> {
    Ok(Client::new(
        network
            .reach(address_of(CLIENTS), SocketAddr::new(address_of(node), port))
            .await?,
    ))
}
