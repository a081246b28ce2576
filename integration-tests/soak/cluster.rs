//! The nodes of a soak with their machines and their bucket, and the ways in which clients and tools reach them.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result};
use dohle_integration_tests::access::{PASSWORD, USER, allow_user};
use dohle_integration_tests::broker::binary;
use dohle_integration_tests::certificates::Certificates;
use dohle_integration_tests::machines::{Fault, HERE, Machine, Network};
use dohle_integration_tests::nodes::{Nodes, Program, Purpose, Roles, with_roles};
use dohle_integration_tests::process::said;
use dohle_integration_tests::secured_nodes::{admit_clients, as_node, secure};
use dohle_integration_tests::store::{self, Store, StoreKind};

use crate::clocks;

/// All are brokers, so a partition with three replicas can move. The first three are controllers, too.
pub(crate) const NODES: [i32; 4] = [1, 2, 3, 4];
/// This node is never restarted, because a restart would hide its leaks.
pub(crate) const ELDER: i32 = 1;
/// The other nodes.
pub(crate) const MORTALS: [i32; 3] = [2, 3, 4];

/// The settings of all nodes, also that of the mirror.
pub(crate) const SETTINGS: &str = include_str!("nodes.properties");

/// The listener on which clients use TLS and log in.
const SECURED: &str = "SECURED";
const SCRAM: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required";
const DISK_MIB: u32 = 512;

/// What some faults need.
pub(crate) struct Equipment {
    /// Whether each node gets a network interface and a disk of its own.
    pub(crate) has_machines: bool,
    pub(crate) libfaketime: Option<PathBuf>,
    /// The build for upgrades.
    pub(crate) other_build: Option<Program>,
}

/// Dropping it kills the processes and deletes their data.
pub(crate) struct Cluster {
    machines: BTreeMap<i32, Machine>,
    _network: Option<Network>,
    pub(crate) nodes: Nodes,
    pub(crate) store: Box<dyn Store>,
}

impl Cluster {
    /// Formats and starts all nodes, and gives the clients their rights.
    pub(crate) fn start(equipment: &Equipment) -> Result<Self> {
        let network = equipment.has_machines.then(Network::start).transpose()?;
        let kind = StoreKind::SeaweedFs;
        let store = if network.is_some() {
            store::start_on(kind, HERE)
        } else {
            store::start(kind)
        }?;

        let mut builder = with_roles(NODES.map(|id| {
            (
                id,
                if id <= 3 {
                    Roles::Combined
                } else {
                    Roles::Broker
                },
            )
        }))?;

        let mut machines = BTreeMap::new();

        if let Some(network) = &network {
            for id in NODES {
                let machine =
                    network.machine(id, &builder.folder().join(format!("disk-{id}")), DISK_MIB)?;
                builder = builder.node(id, |node| machine.install(node));
                machines.insert(id, machine);
            }
        }

        let mut nodes = secure(
            builder,
            &machines.values().map(Machine::address).collect::<Vec<_>>(),
        )?
        .listener(SECURED, "SASL_SSL", Purpose::Clients)
        .settings(&format!(
            "listener.name.secured.scram-sha-512.sasl.jaas.config={SCRAM};"
        ))
        .format_options(&[
            "--add-scram",
            &format!("SCRAM-SHA-512=[name={USER},password={PASSWORD}]"),
        ])
        .settings(SETTINGS)
        .settings("remote.log.storage.system.enable=true")
        .settings(&store.settings())
        .format()?;

        if let Some(library) = &equipment.libfaketime {
            nodes
                .iter_mut()
                .try_for_each(|node| clocks::install(node, library))?;
        }

        nodes.start_all()?;
        nodes.iter().try_for_each(clocks::tidy)?;

        // Kafka's copier has no option for a login, so it uses the open listener, as the audit does.
        admit_clients(&nodes)?;
        allow_user(USER, &as_node(&nodes).each_ref().map(String::as_str))?;
        Ok(Self {
            machines,
            _network: network,
            nodes,
            store,
        })
    }

    /// Starts nodes that have ended, and waits until they listen. They may need each other for that.
    pub(crate) fn start_again(&mut self, ids: &[i32]) -> Result<()> {
        ids.iter().try_for_each(|id| self.nodes.spawn(*id))?;
        for id in ids {
            self.nodes[*id].wait_until_listening()?;
            clocks::tidy(&self.nodes[*id])?;
        }

        Ok(())
    }

    /// The path of a node's log directory for this process.
    pub(crate) fn disk(&self, id: i32) -> PathBuf {
        self.machines
            .get(&id)
            .map_or_else(|| self.nodes[id].data(), Machine::disk)
    }

    /// Deletes all data of a node that has ended, and formats its disk.
    pub(crate) fn replace_disk(&self, id: i32) -> Result<()> {
        self.erase_disk(id)?;
        self.nodes.format(id)
    }

    /// Deletes all data of a node that has ended.
    pub(crate) fn erase_disk(&self, id: i32) -> Result<()> {
        for entry in fs::read_dir(self.disk(id))? {
            let path = entry?.path();
            if path.is_dir() {
                fs::remove_dir_all(&path)
            } else {
                fs::remove_file(&path)
            }?;
        }

        Ok(())
    }

    /// Lets the machine of a node fail, or heals it.
    pub(crate) fn set_fault(&self, id: i32, fault: Fault, fails: bool) -> Result<()> {
        let others: Vec<_> = self
            .machines
            .iter()
            .filter(|(other, _)| **other != id)
            .map(|(_, it)| it)
            .collect();

        self.machines
            .get(&id)
            .context("the node has no machine")?
            .set(fault, fails, &others)
    }

    /// Runs one of Dohle's tools with all rights, and returns its output. `line` has its words.
    pub(crate) fn tool(&self, line: &str) -> Result<String> {
        // Some tools take these options only before their subcommand.
        let (tool, rest) = line.split_once(' ').unwrap_or((line, ""));
        dohle(&format!("{tool} {} {rest}", as_node(&self.nodes).join(" ")))
    }

    pub(crate) fn certificates(&self) -> Certificates {
        Certificates::below(self.nodes.folder())
    }

    /// The addresses at which clients use TLS and log in.
    pub(crate) fn secured_bootstrap(&self) -> String {
        self.nodes.addresses(SECURED)
    }

    /// The lines of properties with which a Java client logs in there.
    pub(crate) fn login(&self, password: &str) -> String {
        format!(
            "security.protocol=SASL_SSL\nssl.truststore.type=PEM\nssl.truststore.location={}\n\
             sasl.mechanism=SCRAM-SHA-512\nsasl.jaas.config={SCRAM} username=\"{USER}\" password=\"{password}\";",
            self.certificates().path("trust/ca.pem")
        )
    }
}

/// Runs a command with all rights, like [`Cluster::tool`], but with these options after its subcommand.
pub(crate) fn dohle_as_node(nodes: &Nodes, line: &str) -> Result<String> {
    dohle(&format!("{line} {}", as_node(nodes).join(" ")))
}

/// Runs the binary under test with the words of `line`, and returns its output.
pub(crate) fn dohle(line: &str) -> Result<String> {
    said(
        &binary()?.display().to_string(),
        &line.split_whitespace().collect::<Vec<_>>(),
    )
}
