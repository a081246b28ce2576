//! The running nodes of a plan, with the machines and clocks that some [faults](super::faults) need.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};

use super::{Behind, clocks, unless_ok, wait_until};
use crate::broker::binary;
use crate::machines::{HERE, Machine, Network};
use crate::nodes::{Builder, Node, Nodes};
use crate::observer::Observer;
use crate::process::said;
use crate::secured_nodes::{admit_clients, as_node, secure};
use crate::waiting::PATIENCE;

/// A cluster id for the destination of a mirror, which refuses a source with its own.
pub const MIRROR_CLUSTER_ID: &str = "ZGVzdGluYXRpb24tMDAwMQ";

/// The last of these in a controller's log tells whether it is the active one.
const ACTIVE: &str = "this node is the active controller";
const NOT_ACTIVE: &str = "this node is no longer the active controller";

/// Gives some nodes a network interface and a disk of their own.
pub struct Machines {
    /// The network between them.
    pub network: Network,
    /// The ids of the nodes.
    pub ids: Vec<i32>,
    /// The size of each disk.
    pub disk_mib: u32,
}

/// What a cluster has besides its nodes. By default, that is nothing.
#[derive(Default)]
pub struct Equipment {
    /// The machines of the nodes that are to be cut off, or whose disks are to fail.
    pub machines: Option<Machines>,
    /// Whether nodes encrypt their connections to each other, log in, and check ACLs. Clients keep an open listener.
    pub is_secured: bool,
    /// The time of a round trip between any two nodes, if they are apart.
    pub round_trip: Option<Duration>,
    /// The library with which each node gets a clock of its own.
    pub libfaketime: Option<PathBuf>,
    /// Lines of properties that take precedence over those of the equipment.
    pub settings: String,
}

/// Dropping it kills the processes and deletes their data.
pub struct Cluster {
    /// The machines are dropped first, which thaws their disks.
    pub(super) machines: BTreeMap<i32, Machine>,
    _network: Option<Network>,
    /// The nodes.
    pub nodes: Nodes,
    is_secured: bool,
}

impl Cluster {
    /// Formats and starts all nodes, and waits until clients see all brokers.
    ///
    /// # Errors
    /// A machine cannot be made, or a node does not start. The message shows the end of its log.
    pub fn start(mut builder: Builder, equipment: Equipment) -> Result<Self> {
        let mut machines = BTreeMap::new();
        let mut hosts = Vec::new();
        if let Some(wanted) = &equipment.machines {
            builder = builder.each(|node| node.set_host(HERE));
            hosts.push(HERE.to_owned());

            for id in &wanted.ids {
                let disk = builder.folder().join(format!("disk-{id}"));
                let machine = wanted.network.machine(*id, &disk, wanted.disk_mib)?;
                builder = builder.node(*id, |node| machine.install(node));
                hosts.push(machine.address());
                machines.insert(*id, machine);
            }
        }

        if equipment.is_secured {
            builder = secure(builder, &hosts)?;
        }

        if let Some(round_trip) = equipment.round_trip {
            builder = builder.distance(round_trip);
        }

        let mut cluster = Self {
            machines,
            _network: equipment.machines.map(|machines| machines.network),
            nodes: builder.settings(&equipment.settings).format()?,
            is_secured: equipment.is_secured,
        };

        if let Some(library) = &equipment.libfaketime {
            for node in cluster.nodes.iter_mut() {
                clocks::install(node, library)?;
            }
        }

        let ids: Vec<i32> = cluster.nodes.iter().map(|node| node.id).collect();
        cluster.start_nodes(&ids)?;

        if cluster.is_secured {
            admit_clients(&cluster.nodes)?;
        }

        cluster.wait_for_brokers()?;
        Ok(cluster)
    }

    /// Starts nodes that are not running, and waits until they listen. They may need each other for that.
    ///
    /// # Errors
    /// A node does not start. The message shows the end of its log.
    pub fn start_nodes(&mut self, ids: &[i32]) -> Result<()> {
        ids.iter().try_for_each(|id| self.nodes.spawn(*id))?;

        for id in ids {
            self.nodes[*id].wait_until_listening()?;
            clocks::tidy(&self.nodes[*id])?;
        }

        Ok(())
    }

    fn wait_for_brokers(&self) -> Result<()> {
        let observer = self.observer()?;
        let count = self.nodes.iter().filter(|node| node.is_broker()).count();

        wait_until("all brokers", PATIENCE, || {
            Ok(match observer.brokers() {
                Ok(found) => (found != count).then(|| format!("there are {found} of {count}")),
                failed => unless_ok(failed),
            })
        })
    }

    /// A new client on the open listener.
    ///
    /// # Errors
    /// The library refuses its settings.
    pub fn observer(&self) -> Result<Observer> {
        Observer::new(&self.nodes.bootstrap())
    }

    /// Runs one of the tools in the binary under test with all rights, and returns its output.
    ///
    /// # Errors
    /// The tool fails. The message shows its output.
    pub fn tool(&self, line: &str) -> Result<String> {
        let options = if self.is_secured {
            as_node(&self.nodes).join(" ")
        } else {
            format!("--bootstrap-server {}", self.nodes.bootstrap())
        };

        let line = with_options(line, &options);
        let words: Vec<&str> = line.split_whitespace().collect();
        said(&binary()?.display().to_string(), &words)
    }

    /// What `dohle status` finds wrong.
    #[must_use]
    pub fn sickness(&self) -> Behind {
        unless_ok(self.tool("status"))
    }

    /// The active controller according to the logs of Dohle, `None` while there is none.
    #[must_use]
    pub fn active_controller(&self) -> Option<i32> {
        let last_word = |node: &Node| {
            let mut lines = node.log().into_iter();
            let said = lines.rfind(|line| line.contains(ACTIVE) || line.contains(NOT_ACTIVE))?;

            // Lines begin with their time.
            said.contains(ACTIVE).then_some((said, node.id))
        };

        let controllers = self.nodes.iter().filter(|node| node.is_controller());
        controllers.filter_map(last_word).max().map(|(_, id)| id)
    }

    /// How often a node has become the active controller so far, according to the logs of Dohle.
    #[must_use]
    pub fn election_count(&self) -> usize {
        let lines = self.nodes.iter().flat_map(Node::whole_log);
        lines.filter(|line| line.contains(ACTIVE)).count()
    }

    /// The path of a node's log directory for this process.
    #[must_use]
    pub fn disk(&self, id: i32) -> PathBuf {
        let machine = self.machines.get(&id);
        machine.map_or_else(|| self.nodes[id].data(), Machine::disk)
    }

    /// Deletes all data of a node that has ended.
    ///
    /// # Errors
    /// A file cannot be deleted.
    pub fn erase_disk(&self, id: i32) -> Result<()> {
        for entry in fs::read_dir(self.disk(id))? {
            let path = entry?.path();
            let removed = if path.is_dir() {
                fs::remove_dir_all(&path)
            } else {
                fs::remove_file(&path)
            };
            removed.with_context(|| format!("delete {}", path.display()))?;
        }

        Ok(())
    }
}

/// The command line of a tool, with the options that tell it how to reach a cluster.
#[must_use]
pub fn with_options(line: &str, options: &str) -> String {
    match line.split_once(' ') {
        // Only these tools want them before their subcommands.
        Some((tool @ ("kafka-features" | "kafka-transactions"), rest)) => {
            format!("{tool} {options} {rest}")
        }
        _ => format!("{line} {options}"),
    }
}

/// Copies the content of a folder into another one, which is created if it is missing.
///
/// # Errors
/// A file cannot be copied.
pub fn copy_folder(from: &Path, to: &Path) -> Result<()> {
    let from = from.join(".").display().to_string();
    let to = to.display().to_string();
    said("cp", &["-a", &from, &to]).map(drop)
}
