//! One of the clusters on a network, and the way of a request to its right node.
//!
//! Its clients are not tasks, but parts of a *story*: a future that is polled between the steps of the machines. So
//! they can also kill nodes and look at disks.

mod audit;
pub(crate) mod damage;
pub(crate) mod operator;
pub(crate) mod records;
mod unguarded;

use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;
use std::panic::Location;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use dohle_bucket::simulated::SimulatedBucket;
use dohle_model::Uuid;
use dohle_protocol::messages::metadata_response::MetadataResponsePartition;
use dohle_protocol::{ErrorCode, Request};
use dohle_seams::RandomnessExt;
use dohle_seams::simulated::SeededRandomness;
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use tokio::select;
use tokio::time::{Instant, sleep, timeout};

use crate::cases::Cases;
use crate::client::Client;
use crate::finding::{Role, error};
use crate::history::History;
use crate::model::Model;
use crate::objects::Objects;
use crate::stage::BUCKET_PROPERTIES;
use crate::transactional::START_MS;
use crate::world::{Cluster, address_of, connect, controller_address};

pub(crate) const STEP: Duration = Duration::from_millis(25);
const ROUND_TRIP: Duration = Duration::from_millis(150);
const REQUEST_TIMEOUT: Duration = Duration::from_millis(1500);
/// Longer than any fault lasts.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a story waits for a condition.
const PATIENCE: Duration = Duration::from_mins(1);
/// Enough for several operations of a bucket that stall one after the other.
const PATIENCE_WITH_STALLS: Duration = Duration::from_mins(4);
const STORY_MAX: Duration = Duration::from_mins(15);
/// Each cluster has so many numbers for its machines.
const MACHINES: u8 = 10;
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

thread_local! {
    /// Whether operations of the bucket have been made to stall in the run on this thread.
    pub(crate) static HAS_STALLS: Cell<bool> = const { Cell::new(false) };
}

/// A topic and an index.
pub(crate) type Partition = (&'static str, i32);
/// A node that cannot be found or does not answer counts as `REQUEST_TIMED_OUT`.
pub(crate) type Answer<T> = Result<T, ErrorCode>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Layout {
    /// Each is a broker, and has a replica of every partition.
    pub(crate) nodes: u8,
    /// The number of nodes, from the first one on, that are controllers, too.
    pub(crate) controllers: u8,
    pub(crate) properties: &'static str,
}

pub(crate) const ONE: Layout = Layout {
    nodes: 1,
    controllers: 1,
    properties: "",
};
pub(crate) const THREE: Layout = Layout { nodes: 3, ..ONE };

/// All clusters number their nodes from 1 on, so a *machine* has the number of its node only in the first one.
pub(crate) struct Site<'a> {
    world: &'a RefCell<Cluster>,
    pub(crate) index: u8,
    pub(crate) layout: Layout,
    /// The objects of the site's bucket, if it has one.
    pub(crate) objects: Option<Rc<Objects>>,
    history: RefCell<Arc<History>>,
    cases: RefCell<Cases>,
    randomness: SeededRandomness,
    serial: Cell<u64>,
    idle: RefCell<BTreeMap<u8, Vec<Client>>>,
    /// The node that has last answered in each role.
    roles: RefCell<BTreeMap<String, u8>>,
}

/// Whether a machine belongs to the first cluster.
pub(crate) fn is_in_main(machine: u8) -> bool {
    machine < MACHINES
}

struct Alarm(AtomicBool);

impl Wake for Alarm {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Lets time pass until a story ends.
pub(crate) fn play<T>(world: &RefCell<Cluster>, story: impl Future<Output = T>) -> T {
    let clients = world.borrow().runtime_of_clients();
    let mut story = story.boxed_local();
    let _entered = clients.enter();

    let alarm = Arc::new(Alarm(AtomicBool::new(true)));
    let waker = Waker::from(Arc::clone(&alarm));
    let deadline = world.borrow().time() + STORY_MAX;
    loop {
        if alarm.0.swap(false, Ordering::Relaxed)
            && let Poll::Ready(result) = story.as_mut().poll(&mut Context::from_waker(&waker))
        {
            return result;
        }

        world.borrow_mut().step();
        assert!(world.borrow().time() < deadline, "the story does not end");
    }
}

fn empty_world(seed: u64, step: Duration) -> RefCell<Cluster> {
    let mut world = Cluster::with_controllers(seed, 0, 0, "");
    world.set_step(step);
    // This sets the network's clock for the clients.
    world.spawn(async {});
    RefCell::new(world)
}

/// Runs two clusters until a story ends.
pub(crate) fn simulate<T>(
    seed: u64,
    layouts: [Layout; 2],
    story: impl AsyncFnOnce(&Site<'_>, &Site<'_>) -> T,
) -> T {
    let world = empty_world(seed, STEP);
    let [east, west] = [0, 1].map(|index| {
        let layout = layouts[usize::from(index)];
        let has_bucket = layout
            .properties
            .contains("remote.log.storage.system.enable");
        let objects = has_bucket.then(|| Rc::new(Objects::new(&SimulatedBucket::new(seed))));
        let site = Site::new(&world, seed, index, layout, objects);
        site.format();

        site
    });

    east.set_distance(&west);
    world
        .borrow_mut()
        .start(&[east.machines(), west.machines()].concat());

    play(&world, story(&east, &west))
}

/// Runs one cluster until a story ends.
pub(crate) fn simulate_one<T>(
    seed: u64,
    layout: Layout,
    story: impl AsyncFnOnce(&Site<'_>) -> T,
) -> T {
    let world = empty_world(seed, Duration::from_millis(10));
    let site = Site::new(&world, seed, 0, layout, None);
    site.format();
    site.world().start(&site.machines());
    play(&world, story(&site))
}

/// Runs one cluster until a story ends, and watches its bucket.
pub(crate) fn simulate_with_bucket<T>(
    seed: u64,
    layout: Layout,
    story: impl AsyncFnOnce(&Site<'_>) -> T,
) -> T {
    simulate_beside(&SimulatedBucket::new(seed), seed, layout, story)
}

/// Like [`simulate_with_bucket`], for a cluster that does not raise `dohle.version` by itself.
pub(crate) fn simulate_with_unguarded_bucket<T>(
    seed: u64,
    layout: Layout,
    story: impl AsyncFnOnce(&Site<'_>) -> T,
) -> T {
    let bucket = SimulatedBucket::new(seed);
    bucket.set_outage(true);

    simulate_beside(&bucket, seed, layout, async |site| {
        site.begin_unguarded().await;
        story(site).await
    })
}

fn simulate_beside<T>(
    bucket: &Arc<SimulatedBucket>,
    seed: u64,
    layout: Layout,
    story: impl AsyncFnOnce(&Site<'_>) -> T,
) -> T {
    let world = empty_world(seed, Duration::from_millis(10));
    let objects = Rc::new(Objects::new(bucket));
    let site = Site::new(&world, seed, 0, layout, Some(objects));

    site.format();
    site.machines()
        .into_iter()
        .for_each(|machine| site.world().reconfigure(machine, BUCKET_PROPERTIES));
    site.world().start(&site.machines());

    play(&world, async {
        select! {
            biased;
            never = site.objects().watch() => match never {},
            result = story(&site) => result,
        }
    })
}

/// Repeats an attempt, with growing pauses, until it succeeds. Panics with its last error if that takes too long.
#[track_caller]
pub(crate) fn until<'a, T, E: std::fmt::Debug>(
    mut attempt: impl AsyncFnMut() -> Result<T, E> + 'a,
) -> LocalBoxFuture<'a, T> {
    let caller = Location::caller();
    let started = Instant::now();
    Box::pin(async move {
        loop {
            let patience = if HAS_STALLS.get() {
                PATIENCE_WITH_STALLS
            } else {
                PATIENCE
            };

            match attempt().await {
                Ok(result) => return result,
                Err(last) => assert!(
                    started.elapsed() < patience,
                    "timed out at {caller} with {last:?}"
                ),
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
    /// A cluster whose machines exist already, or are going to be [formatted](Self::format).
    pub(crate) fn new(
        world: &'a RefCell<Cluster>,
        seed: u64,
        index: u8,
        layout: Layout,
        objects: Option<Rc<Objects>>,
    ) -> Self {
        Self {
            world,
            index,
            layout,
            objects,
            history: RefCell::default(),
            cases: RefCell::default(),
            randomness: SeededRandomness::new(seed ^ (0x51 << index)),
            serial: Cell::default(),
            idle: RefCell::default(),
            roles: RefCell::default(),
        }
    }

    /// Adds its machines.
    pub(crate) fn format(&self) {
        let Layout {
            nodes,
            controllers,
            properties,
        } = self.layout;

        let controller = |node| format!("{}:9093", controller_address(self.machine(node)));
        let voters = (1..=controllers)
            .map(|node| format!("{node}@{}", controller(node)))
            .collect::<Vec<_>>()
            .join(",");
        for node in self.nodes() {
            let mut roles = "broker";
            let mut listeners = format!("PLAINTEXT://{}", self.address(node));

            if node <= controllers {
                roles = "broker,controller";
                listeners = format!("{listeners},CONTROLLER://{}", controller(node));
            }

            let all = format!(
                "node.id={node}\nprocess.roles={roles}\nlisteners={listeners}\ncontroller.quorum.voters={voters}\n\
                 default.replication.factor={nodes}\noffsets.topic.replication.factor={nodes}\n\
                 transaction.state.log.replication.factor={nodes}\n\
                 share.coordinator.state.topic.replication.factor={nodes}\n{PROPERTIES}{properties}"
            );

            self.world()
                .add_machine(self.machine(node), all, &self.cluster_id());

            if let Some(objects) = &self.objects {
                self.world().set_bucket(self.machine(node), &objects.bucket);
            }
        }
    }

    /// Puts it far from another cluster.
    pub(crate) fn set_distance(&self, other: &Site<'_>) {
        let network = Arc::clone(&self.world().network);
        for near in self.machines().into_iter().map(address_of) {
            for far in other.machines().into_iter().map(address_of) {
                network.set_delay(near, far, ROUND_TRIP / 2);
                network.set_delay(far, near, ROUND_TRIP / 2);
            }
        }
    }

    pub(crate) fn history(&self) -> Arc<History> {
        Arc::clone(&self.history.borrow())
    }

    pub(crate) fn set_history(&self, history: Arc<History>) {
        self.history.replace(history);
    }

    /// Uses the model of a partition at the present time.
    pub(crate) fn model<T>(&self, partition: Partition, act: impl FnOnce(&mut Model) -> T) -> T {
        let now_ms = self.now_ms();
        self.history().model(partition, |model| {
            model.now_ms = now_ms;
            act(model)
        })
    }

    pub(crate) fn objects(&self) -> &Objects {
        self.objects.as_ref().expect("the cluster has a bucket")
    }

    pub(crate) fn count(&self, case: &'static str, count: impl TryInto<u64>) {
        *self.cases.borrow_mut().entry(case).or_default() += count.try_into().ok().unwrap();
    }

    pub(crate) fn cases(&self) -> Cases {
        self.cases.borrow().clone()
    }

    /// Five digits that no cluster has used yet.
    pub(crate) fn serial(&self) -> String {
        format!(
            "{}{:04}",
            self.index,
            self.serial.replace(self.serial.get() + 1)
        )
    }

    pub(crate) fn below(&self, bound: u64) -> u64 {
        self.randomness.below(bound)
    }

    pub(crate) fn one_in(&self, count: u64) -> bool {
        self.below(count) == 0
    }

    pub(crate) fn pick<T: Clone>(&self, choices: &[T]) -> T {
        choices[usize::try_from(self.below(choices.len() as u64)).unwrap()].clone()
    }

    pub(crate) async fn pause(&self, max_ms: u64) {
        sleep(STEP + Duration::from_millis(self.below(max_ms))).await;
    }

    /// What [`play`] needs.
    pub(crate) fn machinery(&self) -> &'a RefCell<Cluster> {
        self.world
    }

    /// The machines of all clusters.
    pub(crate) fn world(&self) -> RefMut<'a, Cluster> {
        self.world.borrow_mut()
    }

    pub(crate) fn cluster_id(&self) -> String {
        format!("simulated-cluster-000{}", self.index + 1)
    }

    pub(crate) fn nodes(&self) -> RangeInclusive<u8> {
        1..=self.layout.nodes
    }

    /// Prefers one with a process, as clients do after their first attempts.
    pub(crate) fn any_node(&self) -> u8 {
        let alive: Vec<u8> = self
            .nodes()
            .filter(|node| self.world().is_alive(self.machine(*node)))
            .collect();
        if alive.is_empty() {
            1
        } else {
            self.pick(&alive)
        }
    }

    pub(crate) fn shuffled_nodes(&self) -> Vec<u8> {
        let mut nodes: Vec<u8> = self.nodes().collect();
        nodes.sort_by_cached_key(|_| self.below(1000));
        nodes
    }

    pub(crate) fn machine(&self, node: u8) -> u8 {
        MACHINES * self.index + node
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
        wait_for(
            async || self.world().is_running(self.machine(node)),
            |is_running| *is_running,
        )
        .await;
    }

    pub(crate) async fn start_all(&self) {
        self.machines()
            .into_iter()
            .for_each(|machine| self.world().begin(machine));
        self.wait_until_running().await;
    }

    /// Cuts or restores the links between one of its nodes and all those of the other cluster.
    pub(crate) fn set_reachable(&self, node: u8, other: &Site<'_>, is_reachable: bool) {
        let change = if is_reachable {
            Cluster::restore
        } else {
            Cluster::cut
        };

        for machine in other.machines() {
            change(&self.world(), self.machine(node), machine);
            change(&self.world(), machine, self.machine(node));
        }
    }

    async fn connection(&self, node: u8) -> io::Result<Client> {
        let idle = self.idle.borrow_mut().entry(node).or_default().pop();
        let network = Arc::clone(&self.world().network);

        if let Some(client) = idle {
            Ok(client)
        } else {
            connect(&network, self.machine(node)).await
        }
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

        timeout(limit, asked.boxed_local())
            .await
            .ok()
            .and_then(Result::ok)
            .ok_or_else(|| {
                self.idle.borrow_mut().remove(&node);
                ErrorCode::RequestTimedOut
            })
    }

    pub(crate) async fn ask_any<T>(
        &self,
        request: impl AsyncFnOnce(&mut Client) -> io::Result<T>,
    ) -> Answer<T> {
        self.ask_node(self.any_node(), REQUEST_TIMEOUT, request)
            .await
    }

    /// Waits for longer than any fault lasts, because a request that is given up may overtake the next one.
    pub(crate) async fn call<Q: Request>(
        &self,
        node: u8,
        version: i16,
        request: &Q,
    ) -> Answer<Q::Response> {
        self.ask_node(node, CALL_TIMEOUT, async |client| {
            client.call(Q::KEY, version, request).await
        })
        .await
    }

    /// Sends a request to random nodes until one answers.
    pub(crate) async fn call_any<Q: Request>(&self, version: i16, request: &Q) -> Q::Response {
        until(async || self.call(self.any_node(), version, request).await).await
    }

    pub(crate) async fn placement(
        &self,
        (topic, index): (&str, i32),
    ) -> Answer<MetadataResponsePartition> {
        let topics = self
            .ask_any(async |client| client.metadata().await)
            .await?
            .topics
            .into_iter();
        let mut partitions = topics
            .filter(|it| it.name.as_deref() == Some(topic))
            .flat_map(|it| it.partitions);

        partitions
            .find(|it| it.partition_index == index)
            .ok_or(ErrorCode::UnknownTopicOrPartition)
    }

    pub(crate) async fn topic_id(&self, name: &str) -> Uuid {
        until(async || {
            let topics = self
                .ask_any(async |client| client.metadata().await)
                .await?
                .topics;
            let found = topics
                .into_iter()
                .find(|topic| topic.name.as_deref() == Some(name));

            found
                .map(|topic| topic.topic_id)
                .ok_or(ErrorCode::UnknownTopicOrPartition)
        })
        .await
    }

    async fn find(&self, role: Role<'_>) -> Answer<u8> {
        if let Some(node) = self.roles.borrow().get(&format!("{role:?}")) {
            return Ok(*node);
        }

        let found = match role {
            Role::Leader(topic, index) => Ok(self.placement((topic, index)).await?.leader_id),
            Role::GroupCoordinator(id) => {
                self.ask_any(async |client| client.find_coordinator(id).await)
                    .await?
            }
            Role::TransactionCoordinator(id) => {
                self.ask_any(async |client| client.find_transaction_coordinator(id).await)
                    .await?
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
        self.ask_within(role, REQUEST_TIMEOUT, request).await
    }

    pub(crate) async fn ask_within<T>(
        &self,
        role: Role<'_>,
        limit: Duration,
        request: impl AsyncFnOnce(&mut Client) -> io::Result<Result<T, i16>>,
    ) -> Answer<T> {
        let node = self.find(role).boxed_local().await?;
        let answer = self
            .ask_node(node, limit, request)
            .await
            .and_then(|answer| answer.map_err(error));
        match answer {
            Ok(_) => self.roles.borrow_mut().insert(format!("{role:?}"), node),
            Err(_) => self.roles.borrow_mut().remove(&format!("{role:?}")),
        };

        answer
    }
}
