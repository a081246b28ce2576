//! Three servers of one kind that form a cluster. The first one is also the controller. A cluster with TLS is set up
//! for production instead: all nodes are controllers, and committed offsets have three replicas.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::iter::once;
use std::net::SocketAddr;
use std::path::{Path, absolute};
use std::time::Duration;

use anyhow::{Context, Result};
use dohle_nodes::{Listener, Node, Nodes, Purpose, Roles};

use super::{Launcher, Running, listen_at};
use crate::admin::Admin;
use crate::interrupt::wait_for;
use crate::machine::process::CpuClock;
use crate::socket::Target;
use crate::tls::TlsListener;

const LIMIT: Duration = Duration::from_secs(120);
const ASK_EVERY: Duration = Duration::from_millis(5);

/// A running cluster. Its servers are killed when it is dropped.
pub(crate) struct Cluster {
    /// Node 1, which is never stopped.
    controller: Running,
    /// The other nodes by their ids, without the stopped ones.
    brokers: RefCell<BTreeMap<u16, Running>>,
    /// How the nodes are started. Their processes are in the fields above, which measure them.
    nodes: Nodes,
    first: SocketAddr,
    /// The listener of node 1. All nodes have the same key.
    tls: Option<TlsListener>,
}

impl Cluster {
    /// The number of nodes.
    pub(crate) const SIZE: u16 = 3;
    /// Each node has a port without TLS, one with TLS, and one as a controller.
    pub(crate) const PORTS: u16 = 3 * Self::SIZE;
    /// The replicas of three partitions, of which each node leads one.
    pub(crate) const SPREAD: [[u16; 3]; 3] = [[1, 2, 3], [2, 3, 1], [3, 1, 2]];

    /// Starts a cluster with its data in `folder`, and its ports from `first` on. If it has TLS, only the benchmark's
    /// administration connects without. `settings` has further lines of properties.
    ///
    /// # Errors
    /// If a server does not start.
    pub(crate) fn start(
        launcher: &dyn Launcher,
        folder: &Path,
        first: SocketAddr,
        has_tls: bool,
        settings: &str,
    ) -> Result<Self> {
        std::fs::create_dir_all(folder)?;

        let tls = has_tls
            .then(|| TlsListener::new(&absolute(folder)?, tls_address(first, 1)))
            .transpose()?;
        let others = if has_tls {
            Roles::Combined
        } else {
            Roles::Broker
        };
        let roles = [(1, Roles::Combined), (2, others), (3, others)];
        let mut builder = launcher
            .builder(folder, &roles)?
            .settings("min.insync.replicas=2")
            .settings(settings);

        for id in 1..=Self::SIZE {
            builder = builder.node(id.into(), |node| {
                listen_at(
                    node,
                    address(first, id),
                    address(first, 2 * Self::SIZE + id).port(),
                );

                if let Some(tls) = &tls {
                    secure(node, tls, tls_address(first, id));
                    node.set("offsets.topic.replication.factor=3");
                }
            });
        }

        let nodes = builder.format()?;
        let started = (1..=Self::SIZE).map(|id| Ok((id, start(launcher, &nodes, first, id)?)));
        let mut brokers: BTreeMap<u16, Running> = started.collect::<Result<_>>()?;
        for running in brokers.values_mut() {
            running.await_ready()?;
        }

        let controller = brokers.remove(&1).context("node 1 is not running")?;
        wait_for("registration of all brokers", LIMIT, ASK_EVERY, || {
            Ok((controller.admin()?.broker_count()? == usize::from(Self::SIZE)).then_some(()))
        })?;

        Ok(Self {
            controller,
            brokers: RefCell::new(brokers),
            nodes,
            first,
            tls,
        })
    }

    /// Node 1.
    pub(crate) fn controller(&self) -> &Running {
        &self.controller
    }

    /// The address of a node for clients.
    pub(crate) fn address(&self, id: u16) -> SocketAddr {
        address(self.first, id)
    }

    /// The listener of node 1 that has TLS.
    ///
    /// # Errors
    /// If the cluster has no TLS.
    pub(crate) fn tls(&self) -> Result<&TlsListener> {
        self.tls.as_ref().context("the cluster has no TLS")
    }

    /// The way to connect to a node with TLS.
    ///
    /// # Errors
    /// If the cluster has no TLS.
    pub(crate) fn tls_target(&self, id: u16) -> Result<Target> {
        Ok(Target {
            address: tls_address(self.first, id),
            ..self.tls()?.target.clone()
        })
    }

    /// The CPU clocks of the running nodes, ordered by their ids.
    pub(crate) fn cpu(&self) -> Vec<CpuClock> {
        once(&self.controller)
            .chain(self.brokers.borrow().values())
            .map(Running::cpu)
            .collect()
    }

    /// The CPU time that the running nodes have spent on compiling their code.
    ///
    /// # Errors
    /// If one has ended.
    pub(crate) fn compiler_cpu(&self) -> Result<Duration> {
        once(&self.controller)
            .chain(self.brokers.borrow().values())
            .map(Running::compiler_cpu)
            .sum()
    }

    /// The end of the output of each running node. Any of them may be the active controller.
    pub(crate) fn last_words(&self) -> String {
        Vec::from_iter(
            once(&self.controller)
                .chain(self.brokers.borrow().values())
                .map(Running::last_words),
        )
        .join("\n")
    }

    /// The resident memory of all running nodes.
    ///
    /// # Errors
    /// If one has ended.
    pub(crate) fn resident_bytes(&self) -> Result<f64> {
        once(&self.controller)
            .chain(self.brokers.borrow().values())
            .map(Running::resident_bytes)
            .sum()
    }

    /// Creates a topic with these replicas for each partition, and waits until the first of each leads.
    ///
    /// # Errors
    /// If the controller refuses, or a partition does not become available.
    pub(crate) fn create_topic(&self, topic: &str, replicas: &[[u16; 3]]) -> Result<()> {
        self.controller
            .admin()?
            .create_replicated_topic(topic, replicas)?;

        for id in 1..=Self::SIZE {
            let led: Vec<i32> = (0..)
                .zip(replicas)
                .filter(|(_, it)| it[0] == id)
                .map(|(index, _)| index)
                .collect();

            if !led.is_empty() {
                Admin::connect(self.address(id))?.await_end_offsets(topic, &led)?;
            }
        }

        Ok(())
    }

    /// Waits until all replicas of a topic's first partition are in sync.
    ///
    /// # Errors
    /// If they are not in time.
    pub(crate) fn await_in_sync(&self, topic: &str) -> Result<()> {
        let mut admin = self.controller.admin()?;
        wait_for("all replicas to be in sync", LIMIT, ASK_EVERY, || {
            Ok((admin.isr_size(topic)? == usize::from(Self::SIZE)).then_some(()))
        })
    }

    /// Returns the end offset of a topic's first partition from the one of these nodes that leads it.
    ///
    /// # Errors
    /// If none does in time.
    pub(crate) fn end_offset(&self, topic: &str, candidates: &[u16]) -> Result<i64> {
        wait_for(&format!("leader of {topic}"), LIMIT, ASK_EVERY, || {
            let ask = |id: &u16| {
                Admin::connect(self.address(*id)).and_then(|mut admin| admin.end_offset(topic, 0))
            };
            candidates
                .iter()
                .find_map(|id| ask(id).transpose())
                .transpose()
        })
    }

    /// Kills a node like `kill -9`.
    ///
    /// # Errors
    /// If it is the controller, or is not running.
    pub(crate) fn kill(&self, id: u16) -> Result<()> {
        self.take(id)?.kill()
    }

    /// Starts a stopped node again. Does not wait until it is ready.
    ///
    /// # Errors
    /// If the program cannot be started.
    pub(crate) fn restart(&self, launcher: &dyn Launcher, id: u16) -> Result<()> {
        self.brokers
            .borrow_mut()
            .insert(id, start(launcher, &self.nodes, self.first, id)?);
        Ok(())
    }

    /// Waits until all started nodes respond.
    ///
    /// # Errors
    /// If one ends or does not respond in time.
    pub(crate) fn await_ready(&self) -> Result<()> {
        self.brokers
            .borrow_mut()
            .values_mut()
            .try_for_each(|running| running.await_ready().map(drop))
    }

    fn take(&self, id: u16) -> Result<Running> {
        self.brokers
            .borrow_mut()
            .remove(&id)
            .with_context(|| format!("node {id} cannot be stopped"))
    }
}

fn address(first: SocketAddr, id: u16) -> SocketAddr {
    SocketAddr::new(first.ip(), first.port() + id - 1)
}

fn tls_address(first: SocketAddr, id: u16) -> SocketAddr {
    address(first, Cluster::SIZE + id)
}

/// Adds a listener with TLS for clients and brokers, and has the controllers use TLS, too.
fn secure(node: &mut Node, tls: &TlsListener, address: SocketAddr) {
    for listener in node
        .listeners
        .iter_mut()
        .filter(|listener| listener.purpose == Purpose::Controllers)
    {
        listener.protocol = "SSL";
    }

    let mut listener = Listener::new("SSL", "SSL", Purpose::Brokers).on(&address.ip().to_string());
    listener.port = address.port();
    node.listeners.push(listener);

    for (store, file) in [
        ("keystore", &tls.key_store),
        ("truststore", &tls.trust_store),
    ] {
        node.set(&format!(
            "ssl.{store}.type=PEM\nssl.{store}.location={}",
            file.display()
        ));
    }
}

fn start(launcher: &dyn Launcher, nodes: &Nodes, first: SocketAddr, id: u16) -> Result<Running> {
    Running::start(
        launcher.name(),
        nodes.command(id.into())?,
        &nodes[id.into()].folder,
        address(first, id),
    )
}
