//! The nodes of a measurement, configured as in `config`: three brokers, and controllers in the same or in other nodes.

use std::collections::BTreeSet;
use std::fmt;

use anyhow::Result;
use dohle_integration_tests::harness::cluster::{Cluster, Equipment, Machines};
use dohle_integration_tests::machines::Network;
use dohle_integration_tests::nodes::{Builder, Program, Roles, sample_settings, temporary_folder};

use crate::session::Settings;

/// The ids of the controllers.
pub(crate) const CONTROLLERS: [i32; 3] = [1, 5, 6];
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

/// Formats and starts all nodes.
///
/// # Errors
/// A node does not start. The message shows the end of its log.
pub(crate) fn start(program: &Program, layout: Layout, settings: &Settings) -> Result<Cluster> {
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
    let nodes = ids.iter().map(|id| (*id, roles(id).0));
    let mut builder = Builder::new(temporary_folder()?, program, nodes);
    for id in &ids {
        let sample = sample_settings(roles(id).1)?;
        builder = builder.node(*id, |node| node.set(&format!("{sample}{SETTINGS}")));
    }

    let network = with_machines.then(Network::start).transpose()?;
    let equipment = Equipment {
        machines: network.map(|network| Machines {
            network,
            ids: controllers.to_vec(),
            disk_mib: DISK_MIB,
        }),
        is_secured: settings.is_secured,
        round_trip: settings.round_trip,
        ..Equipment::default()
    };

    Cluster::start(builder, equipment)
}
