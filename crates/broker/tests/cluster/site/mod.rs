//! Two clusters on one network, and the way of a request to the right node of one of them.

pub(crate) mod operator;
pub(crate) mod records;

use std::cell::{RefCell, RefMut};
use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;
use std::panic::Location;
use std::sync::Arc;
use std::time::Duration;

use dohle_bucket::simulated::SimulatedBucket;
use dohle_protocol::messages::metadata_response::MetadataResponsePartition;
use dohle_protocol::{ErrorCode, Request};
use dohle_seams::RandomnessExt;
use dohle_seams::simulated::SeededRandomness;
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use tokio::time::{Instant, sleep, timeout};

use crate::client::Client;
use crate::finding::{Role, error};
use crate::transactional::START_MS;
use crate::world::{Cluster, address_of, connect, controller_address};

pub(crate) const STEP: Duration = Duration::from_millis(25);
const ROUND_TRIP: Duration = Duration::from_millis(150);
const REQUEST_TIMEOUT: Duration = Duration::from_millis(1500);
const PATIENCE: Duration = Duration::from_secs(60);
/// Idle nodes have little to do, and failures are noticed soon, so that a seed is cheap.
const PROPERTIES: &str = "\
    controller.listener.names=CONTROLLER\nlog.dirs=/data\noffsets.topic.num.partitions=1\n\
    transaction.state.log.num.partitions=1\nshare.coordinator.state.topic.num.partitions=1\n\
    transaction.state.log.min.isr=1\nshare.coordinator.state.topic.min.isr=1\n\
    broker.heartbeat.interval.ms=1000\nbroker.session.timeout.ms=2500\nreplica.lag.time.max.ms=3000\n\
    replica.fetch.wait.max.ms=1500\nreplica.socket.timeout.ms=3000\nreplica.fetch.backoff.ms=200\n\
    metadata.max.idle.interval.ms=0\nauto.leader.rebalance.enable=false\nunclean.election.wait.ms=500\n\
    log.initial.task.delay.ms=0\nlog.retention.check.interval.ms=3000\nlog.segment.delete.delay.ms=500\n\
    log.cleaner.backoff.ms=1500\nlog.index.size.max.bytes=1024\ncontroller.quorum.fetch.timeout.ms=6000\n";

/// A topic and an index.
pub(crate) type Partition = (&'static str, i32);
/// A node that cannot be found or does not answer counts as `REQUEST_TIMED_OUT`.
pub(crate) type Answer<T> = Result<T, ErrorCode>;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Layout {
    /// Each is a broker, and has a replica of every partition.
    pub(crate) nodes: u8,
    /// So many of the first nodes are controllers, too.
    pub(crate) controllers: u8,
    pub(crate) properties: &'static str,
}

pub(crate) const ONE: Layout = Layout { nodes: 1, controllers: 1, properties: "" };
pub(crate) const THREE: Layout = Layout { nodes: 3, ..ONE };

/// One of the clusters. Both number their nodes from 1 on, so a *machine* has another number than its node.
pub(crate) struct Site<'a> {
    world: &'a RefCell<Cluster>,
    pub(crate) index: u8,
    pub(crate) layout: Layout,
    randomness: SeededRandomness,
    idle: RefCell<BTreeMap<u8, Vec<Client>>>,
    /// The node that has last answered in each role.
    roles: RefCell<BTreeMap<String, u8>>,
}

/// Runs two clusters until `story` ends. That is polled once in each step, and may act on the machines meanwhile.
pub(crate) fn simulate<T>(seed: u64, layouts: [Layout; 2], story: impl AsyncFnOnce(&Site<'_>, &Site<'_>) -> T) -> T {
    let world = RefCell::new(Cluster::with_controllers(seed, 0, 0, ""));
    let [east, west] = start(&world, seed, layouts);
    let (clients, mut story) = (world.borrow().runtime_of_clients(), story(&east, &west).boxed_local());
    let _entered = clients.enter();
    loop {
        if let Some(result) = story.as_mut().now_or_never() {
            return result;
        }
        world.borrow_mut().run_for(STEP);
        assert!(world.borrow().time() < 5 * PATIENCE, "the story does not end");
    }
}

fn start(world: &RefCell<Cluster>, seed: u64, layouts: [Layout; 2]) -> [Site<'_>; 2] {
    let sites = [0, 1].map(|index| Site::format(world, seed, index, layouts[usize::from(index)]));
    let ([east, west], mut world) = (sites.each_ref().map(Site::machines), world.borrow_mut());
    for (one, other) in east.iter().flat_map(|one| west.iter().map(|other| (address_of(*one), address_of(*other)))) {
        world.network.set_delay(one, other, ROUND_TRIP / 2);
        world.network.set_delay(other, one, ROUND_TRIP / 2);
    }
    world.set_step(STEP);
    // This sets the network's clock for the clients.
    world.spawn(async {});
    world.start(&[east, west].concat());
    sites
}

/// Repeats an attempt, with growing pauses, until it succeeds. Panics with its last error if that takes too long.
#[track_caller]
pub(crate) fn until<'a, T, E: std::fmt::Debug>(
    mut attempt: impl AsyncFnMut() -> Result<T, E> + 'a,
) -> LocalBoxFuture<'a, T> {
    let (caller, started) = (Location::caller(), Instant::now());
    Box::pin(async move {
        loop {
            match attempt().await {
                Ok(result) => return result,
                Err(last) => assert!(started.elapsed() < PATIENCE, "timed out at {caller} with {last:?}"),
            }
            sleep((4 * STEP + started.elapsed() / 6).min(Duration::from_secs(1))).await;
        }
    })
}

/// Waits until a value that is read again and again meets a condition.
#[track_caller]
pub(crate) fn wait_for<'a, T: std::fmt::Debug + 'a>(
    read: impl AsyncFn() -> T + 'a,
    holds: impl Fn(&T) -> bool + 'a,
) -> LocalBoxFuture<'a, T> {
    until(async move || {
        let value = read().await;
        if holds(&value) { Ok(value) } else { Err(value) }
    })
}

pub(crate) fn succeeded(code: i16) -> Answer<()> {
    if code == 0 { Ok(()) } else { Err(error(code)) }
}

impl<'a> Site<'a> {
    fn format(world: &'a RefCell<Cluster>, seed: u64, index: u8, layout: Layout) -> Self {
        let randomness = SeededRandomness::new(seed ^ (0x51 << index));
        let site = Self { world, index, layout, randomness, idle: RefCell::default(), roles: RefCell::default() };
        let (Layout { nodes, controllers, properties }, bucket) = (layout, SimulatedBucket::new(seed));
        let controller = |node| format!("{}:9093", controller_address(site.machine(node)));
        let voters = (1..=controllers).map(|node| format!("{node}@{}", controller(node))).collect::<Vec<_>>().join(",");
        for node in site.nodes() {
            let (mut roles, mut listeners) = ("broker", format!("PLAINTEXT://{}", site.address(node)));
            if node <= controllers {
                (roles, listeners) = ("broker,controller", format!("{listeners},CONTROLLER://{}", controller(node)));
            }
            let all = format!(
                "node.id={node}\nprocess.roles={roles}\nlisteners={listeners}\ncontroller.quorum.voters={voters}\n\
                 default.replication.factor={nodes}\noffsets.topic.replication.factor={nodes}\n\
                 transaction.state.log.replication.factor={nodes}\n\
                 share.coordinator.state.topic.replication.factor={nodes}\n{PROPERTIES}{properties}"
            );
            site.world().add_machine(site.machine(node), all, &site.cluster_id());
            if properties.contains("remote.log.storage.system.enable") {
                site.world().set_bucket(site.machine(node), &bucket);
            }
        }
        site
    }

    /// The machines of both clusters.
    pub(crate) fn world(&self) -> RefMut<'a, Cluster> {
        self.world.borrow_mut()
    }

    pub(crate) fn cluster_id(&self) -> String {
        format!("simulated-cluster-000{}", self.index)
    }

    pub(crate) fn nodes(&self) -> RangeInclusive<u8> {
        1..=self.layout.nodes
    }

    pub(crate) fn any_node(&self) -> u8 {
        1 + u8::try_from(self.randomness.below(self.layout.nodes.into())).unwrap()
    }

    pub(crate) fn machine(&self, node: u8) -> u8 {
        10 * self.index + node
    }

    pub(crate) fn machines(&self) -> Vec<u8> {
        self.nodes().map(|node| self.machine(node)).collect()
    }

    pub(crate) fn address(&self, node: u8) -> String {
        format!("{}:9092", address_of(self.machine(node)))
    }

    pub(crate) fn now_ms(&self) -> i64 {
        START_MS + i64::try_from(self.world().time().as_millis()).unwrap()
    }

    pub(crate) fn kill(&self, node: u8) {
        self.idle.borrow_mut().remove(&node);
        self.world().kill(self.machine(node));
    }

    pub(crate) async fn start(&self, node: u8) {
        self.world().begin(self.machine(node));
        wait_for(async || self.world().is_running(self.machine(node)), |is_running| *is_running).await;
    }

    /// Cuts or restores the links between one of its nodes and all those of the other cluster.
    pub(crate) fn set_reachable(&self, node: u8, other: &Site<'_>, is_reachable: bool) {
        let change = if is_reachable { Cluster::restore } else { Cluster::cut };
        for machine in other.machines() {
            change(&self.world(), self.machine(node), machine);
            change(&self.world(), machine, self.machine(node));
        }
    }

    async fn connection(&self, node: u8) -> io::Result<Client> {
        let idle = self.idle.borrow_mut().entry(node).or_default().pop();
        let network = Arc::clone(&self.world().network);
        if let Some(client) = idle { Ok(client) } else { connect(&network, self.machine(node)).await }
    }

    pub(crate) async fn ask_node<T>(
        &self,
        node: u8,
        limit: Duration,
        request: impl AsyncFnOnce(&mut Client) -> io::Result<T>,
    ) -> Answer<T> {
        let asked = async {
            let mut client = self.connection(node).await?;
            let answer = request(&mut client).await?;
            self.idle.borrow_mut().entry(node).or_default().push(client);
            io::Result::Ok(answer)
        };
        timeout(limit, asked.boxed_local()).await.ok().and_then(Result::ok).ok_or_else(|| {
            self.idle.borrow_mut().remove(&node);
            ErrorCode::RequestTimedOut
        })
    }

    pub(crate) async fn ask_any<T>(&self, request: impl AsyncFnOnce(&mut Client) -> io::Result<T>) -> Answer<T> {
        self.ask_node(self.any_node(), REQUEST_TIMEOUT, request).await
    }

    /// Waits for longer than any fault lasts, because a request that is given up may overtake the next one.
    pub(crate) async fn call<Q: Request>(&self, node: u8, version: i16, request: &Q) -> Answer<Q::Response> {
        self.ask_node(node, PATIENCE / 3, async |client| client.call(Q::KEY, version, request).await).await
    }

    /// Sends a request to random nodes until one answers.
    pub(crate) async fn call_any<Q: Request>(&self, version: i16, request: &Q) -> Q::Response {
        until(async || self.call(self.any_node(), version, request).await).await
    }

    pub(crate) async fn placement(&self, (topic, index): (&str, i32)) -> Answer<MetadataResponsePartition> {
        let topics = self.ask_any(async |client| client.metadata().await).await?.topics.into_iter();
        let mut partitions = topics.filter(|it| it.name.as_deref() == Some(topic)).flat_map(|it| it.partitions);
        partitions.find(|it| it.partition_index == index).ok_or(ErrorCode::UnknownTopicOrPartition)
    }

    async fn find(&self, role: Role<'_>) -> Answer<u8> {
        if let Some(node) = self.roles.borrow().get(&format!("{role:?}")) {
            return Ok(*node);
        }
        let found = match role {
            Role::Leader(topic, index) => Ok(self.placement((topic, index)).await?.leader_id),
            Role::GroupCoordinator(id) => self.ask_any(async |client| client.find_coordinator(id).await).await?,
            Role::TransactionCoordinator(id) => {
                self.ask_any(async |client| client.find_transaction_coordinator(id).await).await?
            }
        };
        u8::try_from(found.map_err(error)?).or(Err(ErrorCode::LeaderNotAvailable))
    }

    /// Asks the node with a role once.
    pub(crate) async fn ask<T>(
        &self,
        role: Role<'_>,
        request: impl AsyncFnOnce(&mut Client) -> io::Result<Result<T, i16>>,
    ) -> Answer<T> {
        let node = self.find(role).boxed_local().await?;
        let answer = self.ask_node(node, REQUEST_TIMEOUT, request).await.and_then(|answer| answer.map_err(error));
        match answer {
            Ok(_) => self.roles.borrow_mut().insert(format!("{role:?}"), node),
            Err(_) => self.roles.borrow_mut().remove(&format!("{role:?}")),
        };
        answer
    }
}
