//! Three servers of one kind that form a cluster. The first one is also the controller.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};

use super::{COMMON_SETTINGS, Launcher, Running};
use crate::interrupt::wait_for;
use crate::tls::TlsListener;

/// An arbitrary cluster id.
const CLUSTER_ID: &str = "MkU3OEVBNTcwNTJENDM2Qg";
const START_LIMIT: Duration = Duration::from_secs(120);
const ASK_EVERY: Duration = Duration::from_millis(5);

/// A node of a cluster.
pub(crate) struct Node<'a> {
    /// Its folder.
    pub(crate) folder: &'a Path,
    /// The address for clients.
    pub(crate) address: SocketAddr,
    /// Its `server.properties`.
    pub(crate) properties: String,
    /// The id of the cluster.
    pub(crate) cluster_id: &'static str,
}

impl<'a> Node<'a> {
    /// A node that is its whole cluster, with a second listener. Its controller has the port after `address`.
    pub(super) fn with_tls(folder: &'a Path, data: &Path, address: SocketAddr, tls: &TlsListener) -> Self {
        let controller = SocketAddr::new(address.ip(), address.port() + 1);
        let common = COMMON_SETTINGS.map(|(name, value)| format!("{name}={value}\n")).concat();
        let properties = format!(
            "process.roles=broker,controller\n\
             node.id=1\n\
             controller.quorum.voters=1@{controller}\n\
             controller.listener.names=CONTROLLER\n\
             listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL\n\
             listeners=SSL://{},PLAINTEXT://{address},CONTROLLER://{controller}\n\
             ssl.keystore.type=PEM\n\
             ssl.keystore.location={}\n\
             log.dirs={}\n\
             {common}",
            tls.target.address,
            tls.key_store.display(),
            data.display()
        );
        Self { folder, address, properties, cluster_id: CLUSTER_ID }
    }
}

/// A running cluster. Its servers are killed when it is dropped.
pub(crate) struct Cluster {
    /// The servers, ordered by node id from 1 on. `None` for stopped ones.
    nodes: Vec<Option<Running>>,
}

impl Cluster {
    /// The number of nodes.
    pub(crate) const SIZE: u16 = 3;

    /// Starts a cluster with its data in `folder`. Its ports are `first` for the controller and the following ones for
    /// the brokers.
    ///
    /// # Errors
    /// If a server does not start.
    pub(crate) fn start(launcher: &dyn Launcher, folder: &Path, first: SocketAddr) -> Result<Self> {
        let mut nodes = Vec::new();
        for id in 1..=Self::SIZE {
            let folder = folder.join(format!("node-{id}"));
            std::fs::create_dir_all(&folder)?;
            let node = node(launcher, &folder, first, id);
            launcher.format_node(&node).with_context(|| format!("prepare node {id}"))?;
            nodes.push(Some(launcher.start_node(&node)?));
        }
        let mut cluster = Self { nodes };
        for id in 1..=Self::SIZE {
            cluster.running_mut(id)?.await_ready()?;
        }
        let leader = cluster.running(1)?;
        wait_for("registration of all brokers", START_LIMIT, ASK_EVERY, || {
            let brokers = leader.admin()?.broker_count()?;
            Ok((brokers == usize::from(Self::SIZE)).then_some(()))
        })?;
        Ok(cluster)
    }

    /// The server with this node id.
    ///
    /// # Errors
    /// If it was stopped.
    pub(crate) fn running(&self, id: u16) -> Result<&Running> {
        let node = self.nodes.get(usize::from(id) - 1).and_then(Option::as_ref);
        node.with_context(|| format!("node {id} is not running"))
    }

    fn running_mut(&mut self, id: u16) -> Result<&mut Running> {
        let node = self.nodes.get_mut(usize::from(id) - 1).and_then(Option::as_mut);
        node.with_context(|| format!("node {id} is not running"))
    }

    /// All running servers.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Running> {
        self.nodes.iter().flatten()
    }

    /// Shuts a node down cleanly.
    ///
    /// # Errors
    /// If it does not end in time.
    pub(crate) fn stop(&mut self, id: u16) -> Result<()> {
        if let Some(running) = self.nodes[usize::from(id) - 1].take() {
            running.stop()?;
        }
        Ok(())
    }

    /// Starts a stopped node again. Does not wait until it is ready.
    ///
    /// # Errors
    /// If the program cannot be started.
    pub(crate) fn restart(&mut self, launcher: &dyn Launcher, folder: &Path, first: SocketAddr, id: u16) -> Result<()> {
        let folder = folder.join(format!("node-{id}"));
        self.nodes[usize::from(id) - 1] = Some(launcher.start_node(&node(launcher, &folder, first, id))?);
        Ok(())
    }
}

fn node<'a>(launcher: &dyn Launcher, folder: &'a Path, first: SocketAddr, id: u16) -> Node<'a> {
    let address = SocketAddr::new(first.ip(), first.port() + id);
    let (roles, controller) =
        if id == 1 { ("broker,controller", format!(",CONTROLLER://{first}")) } else { ("broker", String::new()) };
    let common = COMMON_SETTINGS.map(|(name, value)| format!("{name}={value}\n")).concat();
    let properties = format!(
        "process.roles={roles}\n\
         node.id={id}\n\
         controller.quorum.voters=1@{first}\n\
         controller.listener.names=CONTROLLER\n\
         listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT\n\
         inter.broker.listener.name=PLAINTEXT\n\
         listeners=PLAINTEXT://{address}{controller}\n\
         advertised.listeners=PLAINTEXT://{address}\n\
         log.dirs={}\n\
         min.insync.replicas=2\n\
         {common}",
        launcher.data(folder).display()
    );
    Node { folder, address, properties, cluster_id: CLUSTER_ID }
}
