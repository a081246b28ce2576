//! The nodes of a cluster as processes, configured as in `config`: three brokers, and controllers in the same or in
//! other nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use dohle_integration_tests::broker::binary;
use dohle_integration_tests::interrupt::wait_for;
use dohle_integration_tests::machines::{Fault, HERE, Machine, Network};
use dohle_integration_tests::nodes::{
    Builder, Node, Nodes, Program, Roles, sample_settings, temporary_folder,
};
use dohle_integration_tests::process::said;
use dohle_integration_tests::secured_nodes::{admit_clients, secure};
use dohle_integration_tests::waiting::PATIENCE;
use rustix::process::Signal;

use crate::session::Settings;

/// The ids of the controllers.
pub(crate) const CONTROLLERS: [i32; 3] = [1, 5, 6];
/// The last of these in a controller's log tells whether it is the active one.
const ACTIVE: &str = "this node is the active controller";
const NOT_ACTIVE: &str = "this node is no longer the active controller";

/// The ids of the brokers.
pub(crate) const BROKERS: [i32; 3] = [2, 3, 4];

/// The size of the disk of a controller that has a machine.
const DISK_MIB: u32 = 200;

/// What differs from the files in `config`. With this pause of the cleaner, compaction begins within a round.
const SETTINGS: &str = "default.replication.factor=3
min.insync.replicas=2
offsets.topic.replication.factor=3
transaction.state.log.replication.factor=3
transaction.state.log.min.isr=2
log.cleaner.backoff.ms=500";

/// The nodes of a cluster.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Layout {
    /// This number of controllers, and three brokers. `with_machines` gives each controller a network interface and a
    /// disk of its own.
    Separate {
        controllers: usize,
        with_machines: bool,
    },
    /// Three nodes, each of them broker and controller.
    Combined,
}

impl fmt::Display for Layout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Separate { controllers: 1, .. } => f.write_str("a controller, three brokers"),
            Self::Separate { controllers, .. } => {
                write!(f, "{controllers} controllers, three brokers")
            }
            Self::Combined => f.write_str("three nodes"),
        }
    }
}

/// The nodes. Dropping them kills the processes and deletes their data.
pub(crate) struct Cluster {
    /// The machines of the controllers, by their ids. They are dropped first, which thaws their disks.
    machines: BTreeMap<i32, Machine>,
    _network: Option<Network>,
    nodes: Nodes,
}

impl Cluster {
    /// Formats and starts all nodes, and waits until they listen.
    ///
    /// # Errors
    /// A node does not start. The message shows the end of its log.
    pub(crate) fn start(program: &Program, layout: Layout, settings: &Settings) -> Result<Self> {
        let (controllers, with_machines) = match layout {
            Layout::Separate {
                controllers,
                with_machines,
            } => (&CONTROLLERS[..controllers], with_machines),
            Layout::Combined => (&BROKERS[..], false),
        };

        let roles = |id: &i32| match (BROKERS.contains(id), controllers.contains(id)) {
            (true, true) => (Roles::Combined, "cluster/node-1"),
            (true, false) => (Roles::Broker, "broker"),
            (false, _) => (Roles::Controller, "controller"),
        };

        let ids: BTreeSet<i32> = controllers.iter().chain(&BROKERS).copied().collect();
        let mut builder = Builder::new(
            temporary_folder()?,
            program,
            ids.iter().map(|id| (*id, roles(id).0)),
        );

        for id in &ids {
            let sample = sample_settings(roles(id).1)?;
            builder = builder.node(*id, |node| node.set(&format!("{sample}{SETTINGS}")));
        }

        let network = with_machines.then(Network::start).transpose()?;
        let mut machines = BTreeMap::new();
        let mut hosts = Vec::new();

        if let Some(network) = &network {
            builder = builder.each(|node| node.set_host(HERE));
            hosts.push(HERE.to_owned());

            for id in controllers {
                let disk = builder.folder().join(format!("disk-{id}"));
                let machine = network.machine(*id, &disk, DISK_MIB)?;
                builder = builder.node(*id, |node| machine.install(node));
                hosts.push(machine.address());
                machines.insert(*id, machine);
            }
        }

        if settings.is_secured {
            builder = secure(builder, &hosts)?;
        }

        if let Some(round_trip) = settings.round_trip {
            builder = builder.distance(round_trip);
        }

        let nodes = builder.start()?;

        if settings.is_secured {
            admit_clients(&nodes)?;
        }

        Ok(Self {
            machines,
            _network: network,
            nodes,
        })
    }

    /// Has nodes run another program from their next start on.
    pub(crate) fn replace_program(&mut self, program: &Program) {
        self.nodes
            .iter_mut()
            .for_each(|node| node.program = program.clone());
    }

    /// The addresses of all brokers, for clients.
    pub(crate) fn bootstrap(&self) -> String {
        self.nodes.bootstrap()
    }

    /// The active controller according to the logs, `None` while there is none.
    pub(crate) fn active_controller(&self) -> Option<i32> {
        let last_word = |node: &Node| {
            let lines = node.log();
            let said = lines
                .iter()
                .rev()
                .find(|line| [ACTIVE, NOT_ACTIVE].iter().any(|text| line.contains(text)))?;

            // Lines begin with their time.
            said.contains(ACTIVE).then(|| (said.clone(), node.id))
        };

        self.nodes
            .iter()
            .filter(|node| node.is_controller())
            .filter_map(last_word)
            .max()
            .map(|(_, id)| id)
    }

    /// How often a node has become the active controller so far, according to the logs of Dohle.
    pub(crate) fn elections(&self) -> usize {
        self.nodes
            .iter()
            .flat_map(Node::whole_log)
            .filter(|line| line.contains(ACTIVE))
            .count()
    }

    /// Lets the machine of a controller fail, or heals it.
    ///
    /// # Errors
    /// The controller has no machine of its own.
    pub(crate) fn set_fault(&self, controller: i32, fault: Fault, fails: bool) -> Result<()> {
        let machine = self
            .machines
            .get(&controller)
            .context("the node has no machine")?;
        let others = self
            .machines
            .iter()
            .filter(|(id, _)| **id != controller)
            .map(|(_, other)| other);
        machine.set(fault, fails, &others.collect::<Vec<_>>())
    }

    /// Whether a node's process is running.
    pub(crate) fn is_running(&mut self, id: i32) -> bool {
        self.nodes[id].is_running()
    }

    /// Checks with `dohle status` that all controllers follow the active one.
    ///
    /// # Errors
    /// The output, which names the problems.
    pub(crate) fn check_health(&self) -> Result<()> {
        said(
            &binary()?.display().to_string(),
            &["status", "--bootstrap-server", &self.bootstrap()],
        )
        .map(drop)
    }

    /// A node's log directory.
    pub(crate) fn data(&self, id: i32) -> PathBuf {
        self.nodes[id].data()
    }

    /// Starts a node that has ended. Does not wait until it serves clients.
    ///
    /// # Errors
    /// The program cannot be started.
    pub(crate) fn start_again(&mut self, id: i32) -> Result<()> {
        self.nodes.spawn(id)
    }

    /// Sends a signal to a node.
    ///
    /// # Errors
    /// The node is not running.
    pub(crate) fn signal(&self, id: i32, signal: Signal) -> Result<()> {
        self.nodes[id].signal(signal)
    }

    /// Waits until a node that was told to end has done so.
    ///
    /// # Errors
    /// It is still running after a minute.
    pub(crate) fn wait_for_exit(&mut self, id: i32) -> Result<()> {
        let node = &mut self.nodes[id];
        let exit = wait_for(&format!("exit of node {id}"), PATIENCE, || {
            Ok((!node.is_running()).then_some(()))
        });
        node.kill();
        exit
    }

    /// Writes the logs of all nodes into a folder.
    ///
    /// # Errors
    /// A file cannot be written.
    pub(crate) fn write_logs(&self, folder: &Path) -> Result<()> {
        fs::create_dir_all(folder).with_context(|| format!("create {}", folder.display()))?;

        for node in self.nodes.iter() {
            fs::write(
                folder.join(format!("node-{}.log", node.id)),
                node.whole_log().join("\n") + "\n",
            )?;
        }

        Ok(())
    }
}
