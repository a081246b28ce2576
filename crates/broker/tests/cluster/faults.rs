//! Faults that strike a cluster, and operations that an operator carries out meanwhile. Each one ends, and the cluster
//! can repair itself. Only power cuts lose data for good.

use std::fmt;
use std::path::Path;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use dohle_seams::{Disk, OpenMode};
use futures_util::future::join_all;
use tokio::join;
use tokio::time::{Instant, sleep_until};

use crate::interventions::Intervention;
use crate::moves::Operator;
use crate::name_server::NameFault;
use crate::scenario::Planned;
use crate::site::{Answer, Site, wait_for};
use crate::slow_disks::{FolderCopy, Pace};
use crate::stage::Stage;
use crate::world::{CLIENTS, Cluster};

/// The folder of the metadata log.
const METADATA: &str = "/data/__cluster_metadata-0";
/// For how long a broker with late metadata reaches the controllers each time.
const GLIMPSE: Duration = Duration::from_millis(10);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The process is killed, and started again at the end.
    Kill(u8),
    /// The same, and its disk loses some of what was not synced.
    PowerCut(u8),
    /// The node is stopped cleanly, and started again at the end. A node that is still stopping then is killed,
    /// unless the scenario is routine.
    Stop(u8),
    /// All nodes are told to stop, and each is started again once it has. Those that are still stopping at the end are
    /// killed.
    RestartAll,
    /// The process is not scheduled.
    Pause(u8),
    /// The process runs in short time slices, with pauses of up to so many milliseconds.
    Starve {
        node: u8,
        pause_ms: u64,
    },
    /// Nothing from the first address arrives at the second.
    Cut(u8, u8),
    /// Nothing arrives in either direction.
    Split(u8, u8),
    /// A broker reaches the controllers only for a moment in each interval, in milliseconds, or never if that is 0.
    Late {
        node: u8,
        interval_ms: u64,
    },
    /// Each sync, and each other operation of blocking work, takes so many milliseconds.
    SlowDisk {
        node: u8,
        sync_ms: u64,
        operation_ms: u64,
    },
    /// No operation of blocking work finishes.
    StuckDisk(u8),
    /// Nor does a write into the page cache.
    StalledDisk(u8),
    /// The disk has only so many bytes left.
    FullDisk {
        node: u8,
        left: usize,
    },
    /// At the end, a controller's disk is replaced by a copy from the beginning.
    Restore(u8),
    /// A partition is moved to other replicas, and back at the end.
    Move {
        topic: String,
        partition: i32,
        replicas: Vec<i32>,
    },
    /// The preferred leaders are elected.
    Elect,
    /// `dohle.version` is raised.
    RaiseDohleVersion,
    /// Names are wrong, or cannot be looked up. Only in a scenario with such a fault do the nodes have names.
    Names(NameFault),
    Intervention(Intervention),
}

/// Something that only one fault can affect at a time.
#[derive(PartialEq, Eq)]
enum Target<'a> {
    Process(u8),
    Link(u8, u8),
    Pace(u8),
    Capacity(u8),
    Partition(&'a str, i32),
    Bucket,
    Mirror,
}

impl Fault {
    /// Whether two faults cannot happen at the same time.
    pub(crate) fn excludes(&self, other: &Self) -> bool {
        let targets = other.targets();
        (self.needs_calm() && other.disturbs_nodes())
            || (other.needs_calm() && self.disturbs_nodes())
            || self.targets().iter().any(|target| targets.contains(target))
    }

    /// A node without its latest entries needs the others to repair it, and the end of tiering must reach all brokers.
    fn needs_calm(&self) -> bool {
        matches!(
            self,
            Self::Restore(_)
                | Self::Intervention(Intervention::Crash(..) | Intervention::EndTiering)
        )
    }

    fn disturbs_nodes(&self) -> bool {
        match self {
            Self::Move { .. } | Self::Elect => false,
            Self::Intervention(_) => self.needs_calm(),
            _ => true,
        }
    }

    fn targets(&self) -> Vec<Target<'_>> {
        match *self {
            Self::Kill(node)
            | Self::PowerCut(node)
            | Self::Stop(node)
            | Self::Pause(node)
            | Self::Starve { node, .. }
            | Self::Restore(node) => {
                vec![Target::Process(node)]
            }
            Self::RestartAll => (1..CLIENTS).map(Target::Process).collect(),
            Self::Cut(from, to) => vec![Target::Link(from, to)],
            Self::Split(one, other) => vec![Target::Link(one, other), Target::Link(other, one)],
            Self::Late { node, .. } => {
                let controllers = (1..=3).chain(11..=13);
                controllers
                    .flat_map(|other| [Target::Link(node, other), Target::Link(other, node)])
                    .collect()
            }
            Self::SlowDisk { node, .. } | Self::StuckDisk(node) | Self::StalledDisk(node) => {
                vec![Target::Pace(node)]
            }
            Self::FullDisk { node, .. } => vec![Target::Capacity(node)],
            Self::Move {
                ref topic,
                partition,
                ..
            } => vec![Target::Partition(topic, partition)],
            Self::Intervention(ref intervention) if intervention.strikes_bucket() => {
                vec![Target::Bucket]
            }
            Self::Intervention(Intervention::PauseMirror) => vec![Target::Mirror],
            Self::Elect | Self::RaiseDohleVersion | Self::Names(_) | Self::Intervention(_) => {
                Vec::new()
            }
        }
    }
}

/// A fault that is being carried out.
struct Ongoing<'a> {
    fault: &'a Fault,
    operator: &'a Operator,
    /// Tells the operator that the time of a move is over.
    is_over: Arc<AtomicBool>,
    copy: Option<FolderCopy>,
}

impl<'a> Ongoing<'a> {
    fn new(fault: &'a Fault, operator: &'a Operator) -> Self {
        Self {
            fault,
            operator,
            is_over: Arc::default(),
            copy: None,
        }
    }

    fn begin(&mut self, cluster: &mut Cluster) {
        match *self.fault {
            Fault::Stop(node) if cluster.is_running(node) => cluster.begin_stop(node),
            Fault::Kill(node) | Fault::Stop(node) => cluster.kill(node),
            Fault::PowerCut(node) => {
                cluster.kill(node);
                cut_power(cluster, node);
            }
            Fault::RestartAll => cluster.begin_restart_of_all(),
            Fault::Pause(node) => cluster.pause(node),
            Fault::Starve { node, pause_ms } => {
                cluster.starve(node, Some(Duration::from_millis(pause_ms)))
            }
            Fault::Cut(from, to) => cluster.cut(from, to),
            Fault::Split(one, other) => {
                cluster.cut(one, other);
                cluster.cut(other, one);
            }
            Fault::Late { node, .. } => cluster.cut_controllers(node),
            Fault::SlowDisk {
                node,
                sync_ms,
                operation_ms,
            } => {
                let sync = Duration::from_millis(sync_ms);
                let operation = Duration::from_millis(operation_ms);
                cluster.supervise(node);

                cluster.set_pace(
                    node,
                    Pace {
                        sync,
                        operation,
                        ..Pace::default()
                    },
                );
            }
            Fault::StuckDisk(node) => {
                cluster.supervise(node);

                cluster.set_pace(
                    node,
                    Pace {
                        is_stuck: true,
                        ..Pace::default()
                    },
                );
            }
            Fault::StalledDisk(node) => {
                cluster.supervise(node);

                cluster.set_pace(
                    node,
                    Pace {
                        is_stalled: true,
                        ..Pace::default()
                    },
                );
            }
            Fault::FullDisk { node, left } => {
                cluster.supervise(node);
                let disk = cluster.disk(node);
                disk.set_capacity_bytes(Some(disk.used_bytes() + left));
            }
            Fault::Restore(node) => {
                self.copy = Some(FolderCopy::new(cluster.disk(node), Path::new(METADATA)))
            }
            Fault::Move {
                ref topic,
                partition,
                ref replicas,
            } => {
                self.operator.moving.fetch_add(1, Ordering::Relaxed);

                let operator = self.operator.clone();
                let is_over = Arc::clone(&self.is_over);
                cluster.spawn(operator.move_away(
                    topic.clone(),
                    partition,
                    replicas.clone(),
                    is_over,
                ));
            }
            Fault::Names(fault) => fault.begin(cluster),
            Fault::RaiseDohleVersion => cluster.spawn(
                self.operator
                    .clone()
                    .raise_dohle_version(Arc::clone(&self.is_over)),
            ),
            Fault::Elect => cluster.spawn(self.operator.clone().elect(Arc::clone(&self.is_over))),
            Fault::Intervention(_) => {}
        }
    }

    fn end(&mut self, cluster: &mut Cluster) {
        match *self.fault {
            Fault::Kill(node) | Fault::PowerCut(node) | Fault::Stop(node) => {
                if cluster.is_alive(node) {
                    cluster.kill(node);
                }
                cluster.begin(node);
            }
            Fault::RestartAll => cluster.continue_restart_of_all(true),
            Fault::Pause(node) => cluster.resume(node),
            Fault::Starve { node, .. } => cluster.starve(node, None),
            Fault::Cut(from, to) => cluster.restore(from, to),
            Fault::Split(one, other) => {
                cluster.restore(one, other);
                cluster.restore(other, one);
            }
            Fault::Late { node, .. } => cluster.restore_controllers(node),
            Fault::SlowDisk { node, .. } | Fault::StuckDisk(node) | Fault::StalledDisk(node) => {
                cluster.set_pace(node, Pace::default());
            }
            Fault::FullDisk { node, .. } => cluster.disk(node).set_capacity_bytes(None),
            Fault::Restore(node) => {
                cluster.kill(node);
                self.copy
                    .take()
                    .expect("the fault has begun")
                    .restore(cluster.disk(node));
                cluster.begin(node);
            }
            Fault::Names(fault) => cluster.names.remove(fault),
            Fault::Move { .. } | Fault::Elect | Fault::RaiseDohleVersion => {
                self.is_over.store(true, Ordering::Relaxed)
            }
            Fault::Intervention(_) => {}
        }
    }
}

/// An address in the text form.
struct Address(u8);

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0 == CLIENTS {
            f.write_str("clients")
        } else {
            write!(f, "{}", self.0)
        }
    }
}

/// In every other cut, unsynced sectors survive in any order. The quorum's store of the simulation is not made for
/// that, unlike the binary's, so it loses nothing then.
fn cut_power(cluster: &Cluster, node: u8) {
    let disk = cluster.disk(node);
    if cluster.time().as_millis().is_multiple_of(2) {
        return disk.power_loss();
    }

    let quorum_log = Path::new(METADATA).join("quorum/quorum.log");
    if let Ok(file) = disk.open(&quorum_log, OpenMode::Read) {
        file.sync().unwrap();
    }
    disk.power_loss_in_any_order();
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Kill(node) => write!(f, "kill {node}"),
            Self::PowerCut(node) => write!(f, "power-cut {node}"),
            Self::Stop(node) => write!(f, "stop {node}"),
            Self::RestartAll => write!(f, "restart-all"),
            Self::Pause(node) => write!(f, "pause {node}"),
            Self::Starve { node, pause_ms } => write!(f, "starve {node} {pause_ms}"),
            Self::Cut(from, to) => write!(f, "cut {} {}", Address(from), Address(to)),
            Self::Split(one, other) => write!(f, "split {} {}", Address(one), Address(other)),
            Self::Late { node, interval_ms } => write!(f, "late {node} {interval_ms}"),
            Self::SlowDisk {
                node,
                sync_ms,
                operation_ms,
            } => write!(f, "slow-disk {node} {sync_ms} {operation_ms}"),
            Self::StuckDisk(node) => write!(f, "stuck-disk {node}"),
            Self::StalledDisk(node) => write!(f, "stalled-disk {node}"),
            Self::FullDisk { node, left } => write!(f, "full-disk {node} {left}"),
            Self::Restore(node) => write!(f, "restore {node}"),
            Self::Move {
                ref topic,
                partition,
                ref replicas,
            } => {
                let replicas: Vec<String> = replicas.iter().map(ToString::to_string).collect();
                write!(f, "move {topic} {partition} {}", replicas.join(","))
            }
            Self::RaiseDohleVersion => write!(f, "raise-dohle-version"),
            Self::Elect => write!(f, "elect"),
            Self::Names(fault) => write!(f, "names {fault}"),
            Self::Intervention(ref intervention) => write!(f, "{intervention}"),
        }
    }
}

impl FromStr for Fault {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        fn number<T: FromStr>(word: Option<&&str>) -> Result<T, ()> {
            word.ok_or(())?.parse().map_err(drop)
        }

        let words: Vec<&str> = text.split_whitespace().collect();
        let node = |at: usize| {
            if words.get(at) == Some(&"clients") {
                Ok(CLIENTS)
            } else {
                number(words.get(at))
            }
        };

        Ok(match words.first().copied().unwrap_or_default() {
            "kill" => Self::Kill(node(1)?),
            "power-cut" => Self::PowerCut(node(1)?),
            "stop" => Self::Stop(node(1)?),
            "restart-all" => Self::RestartAll,
            "pause" => Self::Pause(node(1)?),
            "starve" => Self::Starve {
                node: node(1)?,
                pause_ms: number(words.get(2))?,
            },
            "cut" => Self::Cut(node(1)?, node(2)?),
            "split" => Self::Split(node(1)?, node(2)?),
            "late" => Self::Late {
                node: node(1)?,
                interval_ms: number(words.get(2))?,
            },
            "slow-disk" => Self::SlowDisk {
                node: node(1)?,
                sync_ms: number(words.get(2))?,
                operation_ms: number(words.get(3))?,
            },
            "stuck-disk" => Self::StuckDisk(node(1)?),
            "stalled-disk" => Self::StalledDisk(node(1)?),
            "full-disk" => Self::FullDisk {
                node: node(1)?,
                left: number(words.get(2))?,
            },
            "restore" => Self::Restore(node(1)?),
            "move" => Self::Move {
                topic: (*words.get(1).ok_or(())?).to_owned(),
                partition: number(words.get(2))?,
                replicas: words
                    .get(3)
                    .ok_or(())?
                    .split(',')
                    .map(|id| number(Some(&id)))
                    .collect::<Result<_, _>>()?,
            },
            "raise-dohle-version" => Self::RaiseDohleVersion,
            "elect" => Self::Elect,
            "names" => Self::Names(words[1..].join(" ").parse()?),
            _ => Self::Intervention(text.parse()?),
        })
    }
}

/// A change at some point of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    End,
    Begin,
    /// A broker with late metadata reaches the controllers.
    Open,
    Close,
}

/// Ends when all faults have ended, and moved partitions are about to return.
pub(crate) async fn carry_out(faults: &[Planned], stage: &Stage<'_>) {
    let start = Instant::now();
    let interventions = faults.iter().filter_map(|planned| match &planned.fault {
        Fault::Intervention(intervention) => Some(async move {
            sleep_until(start + planned.begins).await;
            intervention
                .carry_out(stage, planned.ends - planned.begins)
                .await;
        }),
        _ => None,
    });

    join!(change_machines(faults, stage), join_all(interventions));
}

/// In a routine restart, a node is stopped only while all replicas are in sync, and is never killed.
async fn wait_like_an_operator(site: &Site<'_>, node: u8, change: Change) {
    if change == Change::End {
        wait_for(async || site.world().is_alive(node), |is_alive| !is_alive).await;
        return;
    }

    site.wait_until_running().await;

    let out_of_sync = async || {
        let topics = site
            .ask_any(async |client| client.metadata().await)
            .await?
            .topics;
        let mut partitions = topics.into_iter().flat_map(|topic| topic.partitions);

        Answer::Ok(
            partitions.find(|partition| partition.isr_nodes.len() < partition.replica_nodes.len()),
        )
    };

    wait_for(out_of_sync, |answer| matches!(answer, Ok(None)))
        .await
        .unwrap();
}

async fn change_machines(faults: &[Planned], stage: &Stage<'_>) {
    let start = Instant::now();

    let operator = Operator {
        network: Arc::clone(&stage.main().world().network),
        nodes: stage.scenario.nodes,
        moving: Arc::new(AtomicUsize::new(0)),
        faults_are_over: Arc::default(),
        homes: Arc::default(),
    };

    let mut ongoing: Vec<_> = faults
        .iter()
        .map(|planned| Ongoing::new(&planned.fault, &operator))
        .collect();
    let mut changes = Vec::new();
    for (index, planned) in faults.iter().enumerate() {
        changes.extend([
            (planned.begins, Change::Begin, index),
            (planned.ends, Change::End, index),
        ]);

        if let Fault::Late {
            interval_ms: interval @ 1..,
            ..
        } = planned.fault
        {
            let mut at = planned.begins + Duration::from_millis(interval);
            while at + GLIMPSE < planned.ends {
                changes.extend([
                    (at, Change::Open, index),
                    (at + GLIMPSE, Change::Close, index),
                ]);
                at += GLIMPSE + Duration::from_millis(interval);
            }
        }
    }

    changes.sort();

    for (at, change, index) in changes {
        sleep_until(start + at).await;

        if let Fault::Stop(node) = faults[index].fault
            && stage.scenario.is_routine
        {
            wait_like_an_operator(stage.main(), node, change).await;
        }

        let cluster = &mut *stage.main().world();
        let ongoing = &mut ongoing[index];
        tracing::info!(fault = %ongoing.fault, ?change, "fault");

        match (change, ongoing.fault) {
            (Change::Open, Fault::Late { node, .. }) => cluster.restore_controllers(*node),
            (Change::Close, Fault::Late { node, .. }) => cluster.cut_controllers(*node),
            (Change::Begin, _) => ongoing.begin(cluster),
            (Change::End | Change::Open | Change::Close, _) => ongoing.end(cluster),
        }
    }

    operator.faults_are_over.store(true, Ordering::Relaxed);
    wait_for(
        async || operator.moving.load(Ordering::Relaxed),
        |moving| *moving == 0,
    )
    .await;
}
