//! Five controllers, of which some vote, and brokers that follow them, under random faults: crashes, power losses with
//! torn writes, cuts in one or both directions, slow networks, disks that stall or fill up, disks that are restored
//! from older copies or replaced by new ones, changes of the voters, and planned stops. Snapshots may be frequent, and
//! take long.
//!
//! Throughout, a term has one leader, and replicas and brokers apply the same at one offset. Afterwards the quorum must
//! heal, and every acknowledged change must be there. `make simulate-quorum SEEDS=1000` runs many seeds, and `SEED=17`
//! one with its events.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use dohle_config::{ServerConfig, Settings};
use dohle_controller::Requester;
use dohle_metadata::{ConfigResource, Image};
use dohle_model::{BrokerId, DirectoryId, Uuid};
use dohle_protocol::messages::add_raft_voter_request::Listener;
use dohle_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use dohle_protocol::messages::{
    AddRaftVoterRequest, BrokerRegistrationRequest, IncrementalAlterConfigsRequest,
    RemoveRaftVoterRequest,
};
use dohle_seams::simulated::{SeededRandomness, SimulatedDisk};
use futures_util::FutureExt;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use super::wire::{Line, Wire};
use super::{CLUSTER_ID, Machine, contents, copy_of, registration, simulate};
use crate::{
    ControllerHandle, Endpoint, Endpoints, MetadataFollower, NewCluster, Quorum, ReplicaKey,
};

const NODES: [u16; 5] = [1, 2, 3, 4, 5];
const FOUNDERS: [u16; 3] = [1, 2, 3];
const CLIENTS: u64 = 3;
const FAULTS: u64 = 25;
const BROKERS: [u16; 2] = [6, 7];
/// The longest pause between two faults, in milliseconds.
const PAUSE_MAX: u64 = 800;
/// All replicas must be equal this long after the last fault.
const HEALING_MAX: Duration = Duration::from_secs(20);
/// The time for the tasks of a replica that has crashed to end. It is cut off meanwhile.
const ENDING: Duration = Duration::from_millis(20);
/// Longer than any message is under way.
const DELIVERY_MAX: Duration = Duration::from_millis(100);
/// How long a restored replica may take to hear from the leader.
const CONTACT_MAX: Duration = Duration::from_secs(5);
/// The resource type BROKER, whose settings the controller stores whatever their names.
const BROKER: i8 = 4;
/// A registered broker that never runs. A controller reads its own configuration again after each change of it.
const CHANGED_BROKER: i32 = 99;
/// The simulated time that a seed may take.
const SEED_MAX: Duration = Duration::from_secs(120);
/// The number of seeds in normal test runs.
const QUICK_SEEDS: u64 = 25;

/// What was observed by anyone, on any node.
#[derive(Debug, Default)]
struct Observed {
    /// The active controller of each term.
    leaders: BTreeMap<u64, u16>,
    /// The metadata by its offset.
    images: BTreeMap<i64, Arc<Image>>,
    /// The names of acknowledged settings.
    acknowledged: BTreeSet<String>,
    controllers: BTreeMap<u16, ControllerHandle>,
    /// The nodes whose disks have had little room since they started.
    full: BTreeSet<u16>,
    events: String,
    is_over: bool,
    /// Whether a restored replica did not hear from the leader that knew what it had lost. Nothing can be promised
    /// then.
    is_void: bool,
}

impl Observed {
    fn on_leader(&mut self, term: u64, node: u16) {
        let leader = *self.leaders.entry(term).or_insert(node);
        assert!(
            leader == node || self.is_void,
            "two leaders in term {term}: {leader} and {node}"
        );
    }

    fn on_image(&mut self, image: &Arc<Image>, node: u16) {
        if self.is_void {
            return;
        }

        let offset = image.metadata_offset();
        let known = self
            .images
            .entry(offset)
            .or_insert_with(|| Arc::clone(image));
        assert!(
            **known == **image,
            "node {node} has applied something else at offset {offset}"
        );
    }
}

fn directory(node: u16) -> DirectoryId {
    DirectoryId(Uuid([u8::try_from(node).unwrap(); 16]))
}

pub(super) fn founder(node: u16) -> ReplicaKey {
    ReplicaKey {
        id: i32::from(node),
        directory: directory(node),
    }
}

pub(super) fn machine(seed: u64, node: u16, wire: &Arc<Wire>) -> Machine {
    let text = format!(
        "node.id={node}\nprocess.roles=controller\nlisteners=CONTROLLER://h:{node}\n\
         controller.listener.names=CONTROLLER\ncontroller.quorum.bootstrap.servers=h:1,h:2,h:3,h:4,h:5\nlog.dirs=/data\n"
    );
    let config = ServerConfig::resolve(&Settings::from_properties("s", text.as_bytes()).unwrap())
        .unwrap()
        .0;
    let machine = Machine {
        config,
        directory: directory(node),
        wire: Arc::clone(wire),
        ..Machine::new((seed << 8) + u64::from(node))
    };

    format(&machine);
    machine
}

/// Writes what a log directory contains before the first start.
fn format(machine: &Machine) {
    let endpoint = |node: u16| Endpoint {
        listener: "CONTROLLER".to_owned(),
        host: "h".to_owned(),
        port: node,
    };
    let founder = |node: u16| (founder(node), Endpoints(vec![endpoint(node)]));
    let mut new_cluster = NewCluster::default();
    new_cluster.set_founders(FOUNDERS.map(founder).into());

    new_cluster
        .write(&*machine.disk, Path::new("/data"))
        .unwrap();
}

/// A running replica, and the task that checks what it applies.
struct Life {
    quorum: Quorum,
    watching: JoinHandle<()>,
}

struct World {
    randomness: SeededRandomness,
    started: Instant,
    wire: Arc<Wire>,
    machines: BTreeMap<u16, Machine>,
    lives: BTreeMap<u16, Life>,
    /// Backups of the disks.
    copies: BTreeMap<u16, Arc<SimulatedDisk>>,
    observed: Arc<Mutex<Observed>>,
}

impl World {
    fn below(&self, end: u64) -> u64 {
        self.randomness.next() % end
    }

    fn any_node(&self) -> u16 {
        NODES[usize::try_from(self.below(NODES.len() as u64)).unwrap()]
    }

    fn key(&self, node: u16) -> ReplicaKey {
        ReplicaKey {
            id: i32::from(node),
            directory: self.machines[&node].directory,
        }
    }

    /// The voters whose disks are gone.
    fn lost_voters(&self, voters: &[ReplicaKey]) -> usize {
        voters
            .iter()
            .filter(|voter| !NODES.iter().any(|node| self.key(*node) == **voter))
            .count()
    }

    fn log(&self, event: &str) {
        let time = self.started.elapsed().as_millis();
        writeln!(self.observed.lock().events, "{time:>6} ms: {event}").unwrap();
    }

    async fn start(&mut self, node: u16) {
        let quorum = self.machines.get_mut(&node).unwrap().start().await;
        self.wire.connect(node, quorum.service());
        self.wire.feed_brokers(node, quorum.feed());

        let observed = Arc::clone(&self.observed);
        observed
            .lock()
            .controllers
            .insert(node, quorum.controller());
        observed.lock().full.remove(&node);

        let mut deltas = quorum.subscribe();
        let mut active = quorum.active_in();
        let failed = quorum.failed();
        let disk_hangs = Arc::clone(&self.machines[&node].disk_hangs);
        let watching = tokio::spawn(async move {
            tokio::pin!(failed);

            loop {
                tokio::select! {
                    failure = &mut failed => {
                        // Its log may not fit on the disk. A snapshot does not have to.
                        let is_full = observed.lock().full.contains(&node) && !failure.to_string().contains("napshot");
                        assert!(disk_hangs.load(Ordering::Relaxed) || is_full, "node {node} has failed: {failure}");
                        return;
                    }
                    delta = deltas.next() => match delta {
                        Some(delta) => observed.lock().on_image(&delta.to, node),
                        None => return,
                    },
                    Ok(()) = active.changed() => if let Some(term) = *active.borrow_and_update() {
                        observed.lock().on_leader(term, node);
                    }
                }
            }
        });

        self.lives.insert(node, Life { quorum, watching });
    }

    /// Ends a replica like `kill -9`, or a power loss.
    async fn crash(&mut self, node: u16, loses_power: bool) {
        let Some(Life { quorum, watching }) = self.lives.remove(&node) else {
            return;
        };

        self.wire.disconnect(node);
        self.observed.lock().controllers.remove(&node);
        self.machines[&node]
            .is_alive
            .store(false, Ordering::Relaxed);
        drop(quorum);
        sleep(ENDING).await;
        check_watcher(watching).await;

        let machine = &self.machines[&node];
        machine.disk_hangs.store(false, Ordering::Relaxed);

        if loses_power {
            machine.disk.power_loss();
        }
    }

    async fn stop(&mut self, node: u16) {
        // The process would end once its disk has hung for long enough, or has ended already.
        let has_failed = self
            .lives
            .get(&node)
            .is_some_and(|life| life.quorum.failed().now_or_never().is_some());
        if self.machines[&node].disk_hangs.load(Ordering::Relaxed) || has_failed {
            return self.crash(node, false).await;
        }

        let Some(Life { quorum, watching }) = self.lives.remove(&node) else {
            return;
        };

        quorum.hand_over().await;
        self.wire.disconnect(node);
        self.observed.lock().controllers.remove(&node);
        quorum.shutdown().await;
        check_watcher(watching).await;
    }

    /// Registers the broker whose settings change.
    async fn register(&self) {
        let registered = async {
            while self.leader().is_none() {
                sleep(Duration::from_millis(10)).await;
            }

            let request = BrokerRegistrationRequest {
                broker_id: CHANGED_BROKER,
                ..registration(1)
            };
            self.leader()
                .unwrap()
                .controller()
                .ask_here(request, Requester::Node)
                .await
                .unwrap();
        };

        timeout(HEALING_MAX, registered)
            .await
            .expect("the founders elect a leader");
    }

    /// The replica that is in charge, if any replica is sure to be.
    fn leader(&self) -> Option<&Quorum> {
        let quorums = self.lives.values().map(|life| &life.quorum);
        quorums
            .into_iter()
            .find(|quorum| quorum.active_in().borrow().is_some())
    }

    async fn change_voters(&self, node: u16) {
        let Some(changes) = self.leader().map(|quorum| quorum.service().changes) else {
            return;
        };

        let voters = changes.metrics.voter_keys();
        let voter_id = i32::from(node);
        let voter_directory_id = self.key(node).directory.0;
        let is_voter = voters.contains(&self.key(node));

        // The others might be no majority any more.
        if is_voter && self.lost_voters(&voters) > 0 {
            return;
        }

        let error = if is_voter {
            let request = RemoveRaftVoterRequest {
                cluster_id: None,
                voter_id,
                voter_directory_id,
            };

            timeout(Duration::from_secs(2), changes.respond(&request))
                .await
                .map(|response| response.error_code)
        } else {
            let listener = Listener {
                name: "CONTROLLER".to_owned(),
                host: "h".to_owned(),
                port: node,
            };
            let listeners = vec![listener];
            let request = AddRaftVoterRequest {
                cluster_id: None,
                timeout_ms: 2000,
                voter_id,
                voter_directory_id,
                listeners,
                ..Default::default()
            };

            timeout(Duration::from_secs(2), changes.respond(&request))
                .await
                .map(|response| response.error_code)
        };

        self.log(&format!(
            "{} voter {node}: {error:?}",
            if is_voter { "removed" } else { "added" }
        ));
    }

    async fn fault(&mut self) {
        let node = self.any_node();

        match self.below(16) {
            kind @ 0..=2 => {
                self.log(&format!(
                    "crash of {node}{}",
                    if kind > 0 { " with a power loss" } else { "" }
                ));
                self.crash(node, kind > 0).await;
            }
            3 => {
                self.log("power loss of all nodes");
                for node in NODES {
                    self.crash(node, true).await;
                }
            }
            4 => {
                self.log(&format!("planned stop of {node}"));
                self.stop(node).await;
            }
            5 => {
                let other = self.any_node();
                self.log(&format!("cut from {node} to {other}"));
                self.wire.cut(node, other);
            }
            6 => {
                self.log(&format!("{node} cut off"));
                for other in NODES {
                    self.wire.cut(node, other);
                    self.wire.cut(other, node);
                }
            }
            7 if self.lives.contains_key(&node) => {
                self.log(&format!("disk of {node} hangs"));
                self.machines[&node]
                    .disk_hangs
                    .store(true, Ordering::Relaxed);
            }
            10..=11 => {
                self.log(&format!("backup of {node}"));
                self.copies.insert(
                    node,
                    copy_of(&self.machines[&node].disk, self.randomness.next()),
                );
            }
            12..=13 => self.restore(node).await,
            14 if self.lives.contains_key(&node) => {
                let room = 1000 + usize::try_from(self.below(40_000)).unwrap();
                self.log(&format!("disk of {node} has {room} bytes left"));
                let disk = &self.machines[&node].disk;
                disk.set_capacity_bytes(Some(disk.used_bytes() + room));
                self.observed.lock().full.insert(node);
            }
            15 => self.renew(node).await,
            _ => self.change_voters(node).await,
        }
    }

    /// The leader, if it knows everything that `node` has confirmed to anyone.
    fn leader_that_knows(&self, node: u16) -> Option<(u16, &Quorum)> {
        let quorum = &self.lives.get(&node)?.quorum;
        let (leader, life) = self
            .lives
            .iter()
            .find(|(_, life)| life.quorum.active_in().borrow().is_some())?;

        let reaches = |from, to| !self.wire.is_cut(from, to);
        let is_sound = |node: &u16| !self.machines[node].disk_hangs.load(Ordering::Relaxed);
        let (vote, last) = {
            let metrics = quorum.raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.vote, metrics.last_log_index)
        };

        let leads = &life.quorum;
        let knows = leads.raft.metrics().borrow_watched().vote == vote
            && leads.service().changes.metrics.progress_of(self.key(node)) == last;
        let is_near =
            reaches(node, *leader) && reaches(*leader, node) && is_sound(&node) && is_sound(leader);
        (*leader != node && knows && is_near).then_some((*leader, leads))
    }

    /// Replaces the disk of a node by an older copy. Only a leader knows the entries that it has forgotten.
    async fn restore(&mut self, node: u16) {
        let Some((leader, _)) = self.leader_that_knows(node) else {
            return;
        };
        let Some(copy) = self.copies.remove(&node) else {
            return;
        };

        let end = self.lives[&node]
            .quorum
            .service()
            .changes
            .metrics
            .last_index();

        self.log(&format!(
            "{node} restored from a backup, while {leader} leads"
        ));
        self.crash(node, false).await;
        sleep(DELIVERY_MAX).await;
        self.machines.get_mut(&node).unwrap().disk = copy;
        self.start(node).await;

        let service = self.lives[&node].quorum.service();
        let heard = async {
            while service.lost_entries.end().is_none() && service.changes.metrics.last_index() < end
            {
                sleep(Duration::from_millis(5)).await;
            }
        };

        if timeout(CONTACT_MAX, heard).await.is_err() {
            self.log("it does not hear from the leader");
            self.observed.lock().is_void = true;
        }
    }

    /// Gives a node a new disk, if the others have everything, and are a majority without it.
    async fn renew(&mut self, node: u16) {
        let Some((leader, quorum)) = self.leader_that_knows(node) else {
            return;
        };

        let metrics = quorum.service().changes.metrics;
        let voters = metrics.voter_keys();
        let end = metrics.last_index();
        let leads = self.key(leader);

        let others = voters.iter().filter(|voter| **voter != self.key(node));
        let have_everything = others
            .filter(|voter| **voter == leads || metrics.progress_of(**voter) == end)
            .count();
        if !self.machines[&node].joins || have_everything < 2 || have_everything + 1 < voters.len()
        {
            return;
        }

        self.log(&format!("{node} gets a new disk"));
        self.crash(node, false).await;

        let new = self.randomness.next();
        let machine = self.machines.get_mut(&node).unwrap();
        machine.disk = SimulatedDisk::new(new);
        machine.directory = DirectoryId(Uuid(
            [new.to_le_bytes(), new.to_be_bytes()]
                .concat()
                .try_into()
                .unwrap(),
        ));

        format(machine);
        self.copies.remove(&node);
    }

    /// Undoes some of the faults, or all.
    async fn heal(&mut self, all: bool) {
        for node in NODES {
            for other in NODES {
                if all || self.below(4) == 0 {
                    self.wire.mend(node, other);
                }
            }

            // A disk that has hung does not finish what was lost meanwhile: the replica has to begin again.
            if self.machines[&node].disk_hangs.load(Ordering::Relaxed)
                && (all || self.below(2) == 0)
            {
                self.crash(node, false).await;
            }

            // A node whose disk was full ends, or goes on.
            if all || self.below(2) == 0 {
                self.machines[&node].disk.set_capacity_bytes(None);

                if self
                    .lives
                    .get(&node)
                    .is_some_and(|life| life.quorum.failed().now_or_never().is_some())
                {
                    self.crash(node, false).await;
                }
            }

            if !self.lives.contains_key(&node) && (all || self.below(3) == 0) {
                self.machines[&node].disk.set_capacity_bytes(None);
                self.log(&format!("start of {node}"));
                self.start(node).await;
            }
        }
    }

    /// Waits until a leader has sent everything to all members, and returns its metadata.
    async fn healed(&self) -> Arc<Image> {
        let is_equal = async {
            loop {
                if let Some(leader) = self.leader() {
                    let end = leader.controller().image().metadata_offset();
                    let raft_metrics = leader.raft.metrics();
                    let members: BTreeSet<ReplicaKey> = {
                        let metrics = raft_metrics.borrow_watched();
                        metrics
                            .membership_config
                            .membership()
                            .nodes()
                            .map(|(key, _)| *key)
                            .collect()
                    };

                    let is_equal = |node: &u16| {
                        let offset = self.lives[node]
                            .quorum
                            .controller()
                            .image()
                            .metadata_offset();
                        !members.contains(&self.key(*node)) || offset == end
                    };

                    let voters = leader.service().changes.metrics.voter_keys();
                    let has_joined = |node: &u16| {
                        !self.machines[node].joins || voters.contains(&self.key(*node))
                    };
                    if NODES.iter().all(|node| is_equal(node) && has_joined(node)) {
                        return leader.controller().image();
                    }
                }

                sleep(Duration::from_millis(10)).await;
            }
        };

        let joining_max = if self.machines[&1].joins {
            2 * HEALING_MAX
        } else {
            Duration::ZERO
        };
        let healed = timeout(HEALING_MAX + joining_max, is_equal).await;
        if healed.is_err() {
            for (node, life) in &self.lives {
                let service = life.quorum.service();
                let status = service.changes.metrics.status();
                let lost = service.lost_entries.end();
                let voters = service.changes.metrics.voter_keys();
                self.log(&format!(
                    "{node}: {status:?}, lost up to {lost:?}, voters {voters:?}"
                ));
            }
        }

        healed.expect("the quorum heals")
    }
}

/// Reports what a watcher has found.
pub(super) async fn check_watcher(watching: JoinHandle<()>) {
    watching.abort();
    if let Err(error) = watching.await
        && error.is_panic()
    {
        std::panic::resume_unwind(error.into_panic());
    }
}

/// Changes settings, each once, through any replica.
async fn change_settings(client: u64, seed: u64, observed: Arc<Mutex<Observed>>) {
    let randomness = SeededRandomness::new(seed);
    for number in 0_u32.. {
        sleep(Duration::from_millis(randomness.next() % 40)).await;

        let controller = {
            let observed = observed.lock();
            if observed.is_over {
                return;
            }

            let count = observed.controllers.len().max(1) as u64;
            observed
                .controllers
                .values()
                .nth(usize::try_from(randomness.next() % count).unwrap())
                .cloned()
        };

        let Some(controller) = controller else {
            continue;
        };

        let name = format!("setting-{client}-{number}");
        let size = if randomness.next().is_multiple_of(20) {
            5000
        } else {
            1
        };
        let config = AlterableConfig {
            name: name.clone(),
            config_operation: 0,
            value: Some("1".repeat(size)),
        };
        let resource = AlterConfigsResource {
            resource_type: BROKER,
            resource_name: CHANGED_BROKER.to_string(),
            configs: vec![config],
        };

        let request = IncrementalAlterConfigsRequest {
            resources: vec![resource],
            validate_only: false,
        };
        let answer = timeout(
            Duration::from_secs(5),
            controller.ask_here(request, Requester::Node),
        )
        .await;

        if let Ok(Ok(response)) = answer {
            assert_eq!(response.responses[0].error_code, 0, "{response:?}");
            observed.lock().acknowledged.insert(name);
        }
    }
}

/// A broker that follows the metadata, and the task that checks it.
fn broker(seed: u64, number: u16, world: &World) -> (MetadataFollower, JoinHandle<()>) {
    let machine = machine(seed, number, &world.wire);
    let link = Arc::new(Line {
        from: number,
        wire: Arc::clone(&world.wire),
    });
    let follower =
        MetadataFollower::start(link, &machine.environment(), &machine.config, CLUSTER_ID);
    let mut deltas = follower.subscribe();
    let failed = follower.failed();
    let observed = Arc::clone(&world.observed);
    let watching = tokio::spawn(async move {
        tokio::pin!(failed);

        loop {
            tokio::select! {
                failure = &mut failed => {
                    assert!(observed.lock().is_void, "broker {number} has failed: {failure}");
                    return;
                }
                delta = deltas.next() => match delta {
                    Some(delta) => observed.lock().on_image(&delta.to, number),
                    None => return,
                },
            }
        }
    });

    (follower, watching)
}

/// Sets what differs between seeds for all of their time.
fn vary(machines: &mut BTreeMap<u16, Machine>, randomness: &SeededRandomness, wire: &Wire) {
    let below = |end: u64| randomness.next() % end;
    let snapshot_bytes = [20_000_000, 2000, 10_000][usize::try_from(below(3)).unwrap()];
    let work_max = Duration::from_millis([0, 20, 500][usize::try_from(below(3)).unwrap()]);
    let joins = below(3) == 0;
    wire.delay_snapshots(Duration::from_millis(
        [0, 0, 300, 1000][usize::try_from(below(4)).unwrap()],
    ));

    for machine in machines.values_mut() {
        machine
            .config
            .metadata_log_max_record_bytes_between_snapshots = snapshot_bytes;
        machine.config.controller_quorum_auto_join_enable = joins;
        machine.work_max = work_max;
        machine.joins = joins;
    }
}

/// Runs a seed. Returns the number of acknowledged changes.
async fn run(seed: u64, observed: Arc<Mutex<Observed>>) -> usize {
    let wire = Arc::<Wire>::default();
    let randomness = SeededRandomness::new(seed);
    wire.delay(
        randomness.next(),
        Duration::from_millis([1, 5, 30][usize::try_from(seed % 3).unwrap()]),
    );

    let mut machines = NODES.map(|node| (node, machine(seed, node, &wire))).into();
    vary(&mut machines, &randomness, &wire);

    let mut world = World {
        randomness,
        started: Instant::now(),
        wire,
        machines,
        lives: BTreeMap::new(),
        copies: BTreeMap::new(),
        observed: Arc::clone(&observed),
    };

    for node in NODES {
        world.start(node).await;
    }

    world.register().await;
    let brokers = BROKERS.map(|number| broker(seed, number, &world));

    let clients: Vec<_> = (0..CLIENTS)
        .map(|client| {
            tokio::spawn(change_settings(
                client,
                world.randomness.next(),
                Arc::clone(&observed),
            ))
        })
        .collect();

    for _ in 0..FAULTS {
        sleep(Duration::from_millis(world.below(PAUSE_MAX))).await;
        world.fault().await;
        world.heal(false).await;

        if observed.lock().is_void {
            break;
        }
    }

    world.heal(true).await;
    world.log("healing");
    observed.lock().is_over = true;

    for client in clients {
        client.await.unwrap();
    }

    if observed.lock().is_void {
        return 0;
    }

    let image = world.healed().await;
    for (follower, watching) in brokers {
        let has_everything = async {
            while follower.controller().image().metadata_offset() < image.metadata_offset() {
                sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(HEALING_MAX, has_everything)
            .await
            .expect("the brokers have all metadata");
        check_watcher(watching).await;
    }

    let settings =
        contents(&image).overrides(&ConfigResource::Broker(Some(BrokerId(CHANGED_BROKER))));

    for node in NODES {
        world.stop(node).await;
    }

    for node in NODES {
        world.start(node).await;
        world.stop(node).await;
    }

    let observed = observed.lock();
    let lost: Vec<_> = observed
        .acknowledged
        .iter()
        .filter(|name| !settings.contains_key(*name))
        .collect();
    assert!(lost.is_empty(), "acknowledged, but lost: {lost:?}");

    observed.acknowledged.len()
}

/// Returns the number of seeds that say nothing, because a restored controller did not hear from the leader in time.
fn run_all(seeds: impl IntoIterator<Item = u64>, shows_events: bool) -> u64 {
    let mut failed = Vec::new();
    let mut void_count = 0;
    for seed in seeds {
        let observed = Arc::<Mutex<Observed>>::default();
        let run = async {
            timeout(SEED_MAX, run(seed, Arc::clone(&observed)))
                .await
                .expect("the run ends")
        };
        let acknowledged = catch_unwind(AssertUnwindSafe(|| simulate(seed, run)));
        let observed = observed.lock();
        void_count += u64::from(observed.is_void);

        if shows_events || acknowledged.is_err() {
            println!("{}", observed.events);
        }

        match acknowledged {
            Ok(count) => println!(
                "seed {seed}: {count} changes acknowledged, {} terms",
                observed.leaders.len()
            ),
            Err(_) => {
                println!("seed {seed} FAILED. To replay it: make simulate-quorum SEED={seed}");
                failed.push(seed);
            }
        }
    }

    assert!(
        failed.is_empty(),
        "these seeds failed: {failed:?}; to replay one: make simulate-quorum SEED={}",
        failed[0]
    );

    void_count
}

#[test]
fn quorum_survives_random_faults() {
    let void_count = run_all(0..QUICK_SEEDS, false);
    assert!(
        void_count <= QUICK_SEEDS / 5,
        "{void_count} of {QUICK_SEEDS} seeds say nothing"
    );
}

/// Runs the seeds in the variables `SEED`, or `SEEDS` from `FROM` on, and the first tenth of them with conversions from
/// Apache Kafka.
#[test]
#[ignore = "run it with `make simulate-quorum`"]
fn simulate_quorum() {
    let number = |name| {
        std::env::var(name)
            .ok()
            .filter(|value| !value.is_empty())
            .map(|value| value.parse().unwrap())
    };

    let seeds = match (number("SEED"), number("FROM").unwrap_or(0)) {
        (Some(seed), _) => seed..seed + 1,
        (None, from) => from..from + number("SEEDS").unwrap_or(1000),
    };
    super::conversion::run_all(
        seeds.start..seeds.start + u64::div_ceil(seeds.end - seeds.start, 10),
        number("SEED").is_some(),
    );

    let void_count = run_all(seeds, number("SEED").is_some());
    println!("{void_count} seeds say nothing");
}
