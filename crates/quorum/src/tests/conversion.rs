//! The voters of a running quorum change between Apache Kafka and this broker, one by one.

mod interruptions;
mod kraft;
mod random;
mod refusals;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use dohle_config::{ServerConfig, Settings};
use dohle_controller::Requester;
use dohle_metadata::{ConfigResource, Image};
use dohle_model::BrokerId;
use dohle_protocol::messages::IncrementalAlterConfigsRequest;
use dohle_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use dohle_seams::Disk;
use dohle_seams::simulated::{SeededRandomness, SimulatedDisk};
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use self::kraft::{KafkaVoter, Kraft};
pub(super) use self::random::run_all;
use super::Machine;
use super::adoption::open_store;
use super::chaos::{check_watcher, founder};
use super::wire::Wire;
use crate::store::folder::{Owner, owner};
use crate::{Adoption, Finalization, Quorum, Release, ReleasedLog};

/// The resource type BROKER, whose settings the controller stores whatever their names.
const BROKER: i8 = 4;
/// A registered broker that never runs. Each change of the metadata gives it another setting.
const CHANGED_BROKER: i32 = 99;
/// The time between two steps of the model of KRaft.
const STEP: Duration = Duration::from_millis(50);
/// How long a quorum without faults may take to get anywhere.
const PROGRESS_MAX: Duration = Duration::from_secs(20);

/// What has happened on either side.
#[derive(Debug, Default)]
struct History {
    /// The leader of each epoch, and whether it ran Apache Kafka.
    leaders: BTreeMap<u64, (u16, bool)>,
    /// The names of the committed settings, by offset.
    committed: BTreeMap<i64, BTreeSet<String>>,
    events: String,
}

impl History {
    fn on_leader(&mut self, epoch: u64, leader: (u16, bool)) {
        assert_eq!(
            *self.leaders.entry(epoch).or_insert(leader),
            leader,
            "epoch {epoch} has two leaders"
        );
    }

    /// Committed metadata contains all that was committed at lower offsets, whoever has committed it.
    fn on_committed(&mut self, image: &Image) {
        let offset = image.metadata_offset();
        let names = settings(image);

        if let Some((earlier, known)) = self.committed.range(..=offset).next_back() {
            assert!(
                known.is_subset(&names),
                "offset {offset} lacks settings of offset {earlier}"
            );
        }

        if let Some((later, known)) = self.committed.range(offset..).next() {
            assert!(
                names.is_subset(known),
                "offset {later} lacks settings of offset {offset}"
            );
        }

        self.committed.insert(offset, names);
    }

    fn end(&self) -> i64 {
        self.committed
            .last_key_value()
            .map_or(-1, |(offset, _)| *offset)
    }
}

fn settings(image: &Image) -> BTreeSet<String> {
    image
        .overrides(&ConfigResource::Broker(Some(BrokerId(CHANGED_BROKER))))
        .into_keys()
        .collect()
}

/// Voters, each of which runs the model of KRaft, this broker, or nothing.
struct Cluster {
    randomness: SeededRandomness,
    started: Instant,
    wire: Arc<Wire>,
    machines: BTreeMap<u16, Machine>,
    kraft: Kraft,
    dohle: BTreeMap<u16, (Quorum, JoinHandle<()>)>,
    history: Arc<Mutex<History>>,
    changes: u32,
}

impl Cluster {
    /// All voters run Apache Kafka.
    fn new(seed: u64, size: u16, is_dynamic: bool, history: Arc<Mutex<History>>) -> Self {
        let wire = Arc::<Wire>::default();

        let addresses = (1..=size).map(|node| {
            if is_dynamic {
                format!("h:{node}")
            } else {
                format!("{node}@h:{node}")
            }
        });

        let addresses = addresses.collect::<Vec<_>>().join(",");
        let property = if is_dynamic {
            "bootstrap.servers"
        } else {
            "voters"
        };
        let machine = |node: u16| {
            let text = format!(
                "node.id={node}\nprocess.roles=controller\nlisteners=CONTROLLER://h:{node}\n\
                 controller.listener.names=CONTROLLER\ncontroller.quorum.{property}={addresses}\nlog.dirs=/data\n"
            );
            let config =
                ServerConfig::resolve(&Settings::from_properties("s", text.as_bytes()).unwrap())
                    .unwrap()
                    .0;

            let directory = founder(node).directory;
            let wire = Arc::clone(&wire);
            (
                node,
                Machine {
                    config,
                    directory,
                    wire,
                    joins: true,
                    ..Machine::new((seed << 8) + u64::from(node))
                },
            )
        };

        let machines = (1..=size).map(machine).collect();
        let kraft = Kraft::found(size, is_dynamic, Arc::clone(&wire), Arc::clone(&history));
        let randomness = SeededRandomness::new(seed);
        let started = Instant::now();

        Self {
            randomness,
            started,
            wire,
            machines,
            kraft,
            dohle: BTreeMap::new(),
            history,
            changes: 0,
        }
    }

    fn log(&self, event: &str) {
        writeln!(
            self.history.lock().events,
            "{:>6} ms: {event}",
            self.started.elapsed().as_millis()
        )
        .unwrap();
    }

    fn disk(&self, node: u16) -> Arc<SimulatedDisk> {
        Arc::clone(&self.machines[&node].disk)
    }

    fn owner(&self, node: u16) -> Owner {
        if self.kraft.voters.contains_key(&node) {
            Owner::Kafka
        } else {
            owner(&*self.disk(node), Path::new("/data")).unwrap()
        }
    }

    /// Starts the program that owns the folder, unless it runs.
    async fn start(&mut self, node: u16) {
        if self.kraft.voters.contains_key(&node) || self.dohle.contains_key(&node) {
            return;
        }
        if let Some(voter) = KafkaVoter::load(&self.disk(node)) {
            self.kraft.voters.insert(node, voter);
            return;
        }

        let quorum = self.machines.get_mut(&node).unwrap().start().await;
        self.wire.connect(node, quorum.service());
        self.wire.feed_brokers(node, quorum.feed());

        let mut deltas = quorum.subscribe();
        let mut active = quorum.active_in();
        let failed = quorum.failed();
        let history = Arc::clone(&self.history);
        history.lock().on_committed(&deltas.image());

        let watching = tokio::spawn(async move {
            tokio::pin!(failed);

            loop {
                tokio::select! {
                    failure = &mut failed => panic!("node {node} has failed: {failure}"),
                    delta = deltas.next() => match delta {
                        Some(delta) => history.lock().on_committed(&delta.to),
                        None => return,
                    },
                    Ok(()) = active.changed() => if let Some(term) = *active.borrow_and_update() {
                        history.lock().on_leader(term, (node, false));
                    }
                }
            }
        });

        self.dohle.insert(node, (quorum, watching));
    }

    /// Like SIGTERM.
    async fn stop(&mut self, node: u16) {
        self.kraft.stop(node, &self.disk(node));

        let Some((quorum, watching)) = self.dohle.remove(&node) else {
            return;
        };

        quorum.hand_over().await;
        self.wire.disconnect(node);
        quorum.shutdown().await;
        check_watcher(watching).await;
    }

    /// Like a power failure. The model of KRaft loses nothing by it.
    async fn crash(&mut self, node: u16) {
        self.kraft.stop(node, &self.disk(node));

        let Some((quorum, watching)) = self.dohle.remove(&node) else {
            return;
        };

        self.wire.disconnect(node);
        drop(quorum);
        sleep(STEP).await;
        check_watcher(watching).await;
        self.disk(node).power_loss();
    }

    fn adopt(&self, node: u16) -> Result<(), String> {
        let disk = self.disk(node);
        let config = &self.machines[&node].config;
        let adoption = Adoption::plan_voter(
            &(self.disk(node) as Arc<dyn Disk>),
            Path::new("/data"),
            founder(node),
            config,
        );

        adoption
            .and_then(|adoption| adoption.carry_out(&open_store(&disk)))
            .map_err(|error| error.to_string())
    }

    /// Returns what Apache Kafka has got, unless only the last steps were left.
    fn release(&self, node: u16) -> Result<Option<ReleasedLog>, String> {
        let disk = self.disk(node) as Arc<dyn Disk>;
        let config = &self.machines[&node].config;
        let release = Release::plan_voter(
            &disk,
            Path::new("/data"),
            config,
            &open_store(&self.disk(node)),
        );

        let released = release.and_then(|release| {
            release
                .carry_out()
                .map(|()| release.found().map(|found| found.log))
        });
        released.map_err(|error| error.to_string())
    }

    fn finalize(&self, node: u16) -> Result<(), String> {
        let disk = self.disk(node) as Arc<dyn Disk>;
        let finalization =
            Finalization::plan(&disk, Path::new("/data"), &open_store(&self.disk(node)));
        finalization
            .and_then(|finalization| finalization.carry_out())
            .map_err(|error| error.to_string())
    }

    /// What `dohle storage merge` checks.
    fn may_merge(&self, node: u16) -> Result<(), String> {
        let disk = self.disk(node) as Arc<dyn Disk>;
        let checked =
            Adoption::check_taken_over(&disk, Path::new("/data"), &open_store(&self.disk(node)));
        checked.map_err(|error| error.to_string())
    }

    /// Stops, adopts and starts a voter.
    async fn convert(&mut self, node: u16) {
        self.stop(node).await;
        self.adopt(node).unwrap();
        self.start(node).await;
    }

    fn dohle_leader(&self) -> Option<(u16, &Quorum)> {
        let mut running = self.dohle.iter().map(|(node, (quorum, _))| (*node, quorum));
        running.find(|(_, quorum)| quorum.active_in().borrow().is_some())
    }

    /// Asks every leader for another setting, and waits for none.
    fn change(&mut self) {
        self.changes += 1;

        let name = format!("setting-{}", self.changes);
        self.kraft.change(&name, self.randomness.next());

        for (quorum, _) in self
            .dohle
            .values()
            .filter(|(quorum, _)| quorum.active_in().borrow().is_some())
        {
            let configs = vec![AlterableConfig {
                name: name.clone(),
                config_operation: 0,
                value: Some("1".to_owned()),
            }];
            let resource = AlterConfigsResource {
                resource_type: BROKER,
                resource_name: CHANGED_BROKER.to_string(),
                configs,
            };
            let request = IncrementalAlterConfigsRequest {
                resources: vec![resource],
                validate_only: false,
            };
            let controller = quorum.controller();

            // What becomes of it shows in the history.
            tokio::spawn(async move {
                drop(timeout(PROGRESS_MAX, controller.ask_here(request, Requester::Node)).await)
            });
        }
    }

    async fn pass(&mut self, steps: u64) {
        for _ in 0..steps {
            self.kraft.step(&self.randomness);
            sleep(STEP).await;
        }
    }

    /// Waits until a new setting is committed, by either side, and has spread.
    async fn commit(&mut self) {
        let deadline = Instant::now() + PROGRESS_MAX;
        let first = self.changes + 1;
        loop {
            self.change();
            self.pass(6).await;

            let history = self.history.lock();
            let last = history.committed.last_key_value().map(|(_, names)| names);
            if last.is_some_and(|names| {
                (first..=self.changes).any(|it| names.contains(&format!("setting-{it}")))
            }) {
                break;
            }

            assert!(Instant::now() < deadline, "neither side commits");
        }

        self.pass(6).await;
    }
}

/// The contents of all files in a folder and below it.
fn files(disk: &SimulatedDisk, folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let contents = |entry: dohle_seams::DirectoryEntry| {
        let path = folder.join(&entry.name);

        if entry.is_directory {
            files(disk, &path)
        } else {
            BTreeMap::from([(path.clone(), disk.read_to_end(&path).unwrap())])
        }
    };

    disk.list(folder)
        .unwrap()
        .into_iter()
        .flat_map(contents)
        .collect()
}
