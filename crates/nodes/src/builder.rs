//! Describes a cluster before it is formatted.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use tempfile::TempDir;

use crate::listener::{Listener, Purpose};
use crate::node::Node;
use crate::nodes::{CLUSTER_ID, Nodes};
use crate::program::Program;
use crate::relay::Relay;
use crate::settings::Quorum;

const PREFIX: &str = "dohle-test-";

/// The roles of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Roles {
    /// The node has the listener `PLAINTEXT`.
    Broker,
    /// The node has the listener `CONTROLLER`.
    Controller,
    /// The node has both listeners, in this order.
    Combined,
}

/// Describes a cluster. Each call applies to what earlier calls have described.
#[must_use]
pub struct Builder(Nodes);

impl Builder {
    /// Nodes with these ids and roles, a static quorum, and open listeners on free ports. Each has the folder `node-ID`
    /// in `folder`, which is an absolute path or a temporary folder, and in it the log directory `data`.
    pub fn new(
        folder: impl AsRef<Path> + Send + Sync + 'static,
        program: &Program,
        nodes: impl IntoIterator<Item = (i32, Roles)>,
    ) -> Self {
        let node = |(id, roles)| {
            let open = |name, purpose| Listener::new(name, "PLAINTEXT", purpose);
            let broker = (roles != Roles::Controller).then(|| open("PLAINTEXT", Purpose::Clients));
            let controller =
                (roles != Roles::Broker).then(|| open("CONTROLLER", Purpose::Controllers));
            let listeners = broker.into_iter().chain(controller).collect();

            Node::new(
                id,
                program.clone(),
                folder.as_ref().join(format!("node-{id}")),
                listeners,
            )
        };

        let nodes = nodes.into_iter().map(node).collect();
        Self(Nodes {
            nodes,
            quorum: Quorum::Static,
            cluster_id: CLUSTER_ID,
            folder: Box::new(folder),
        })
    }

    /// The folder above those of the nodes, for files that their settings name.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.0.folder()
    }

    /// Chooses the kind of quorum.
    pub fn quorum(mut self, quorum: Quorum) -> Self {
        self.0.quorum = quorum;
        self
    }

    /// Formats the nodes with another id than [`CLUSTER_ID`].
    pub fn cluster_id(mut self, cluster_id: &'static str) -> Self {
        self.0.cluster_id = cluster_id;
        self
    }

    /// Adds lines of properties to all nodes.
    pub fn settings(self, lines: &str) -> Self {
        self.each(|node| node.set(lines))
    }

    /// Adds options of the storage tool to all nodes.
    pub fn format_options(self, options: &[&str]) -> Self {
        self.each(|node| {
            node.format_options
                .extend(options.iter().map(ToString::to_string))
        })
    }

    /// Gives each node log directories with these names.
    pub fn log_directories(self, names: &[&str]) -> Self {
        self.each(|node| node.log_directories = names.iter().map(Into::into).collect())
    }

    /// Changes the security protocol of the listeners with this name.
    pub fn protocol(mut self, name: &str, protocol: &'static str) -> Self {
        let listeners = self.0.nodes.iter_mut().flat_map(|node| &mut node.listeners);
        listeners
            .filter(|listener| listener.name == name)
            .for_each(|listener| listener.protocol = protocol);
        self
    }

    /// Adds a listener to each node whose roles fit its purpose, on the host of the node's first one.
    pub fn listener(self, name: &'static str, protocol: &'static str, purpose: Purpose) -> Self {
        self.each(|node| {
            let fits = if purpose == Purpose::Controllers {
                node.is_controller()
            } else {
                node.is_broker()
            };

            if fits {
                node.listeners
                    .push(Listener::new(name, protocol, purpose).on(&node.listeners[0].host));
            }
        })
    }

    /// Puts the nodes this round trip apart, by a relay on 127.0.0.1 in front of each listener for brokers or
    /// controllers. Clients stay near: brokers without a listener of their own get the open listener `NODES`.
    pub fn distance(self, round_trip: Duration) -> Self {
        self.each(|node| {
            if node.is_broker()
                && !node
                    .listeners
                    .iter()
                    .any(|listener| listener.purpose == Purpose::Brokers)
            {
                node.listeners
                    .push(Listener::new("NODES", "PLAINTEXT", Purpose::Brokers));
            }

            for listener in node
                .listeners
                .iter_mut()
                .filter(|listener| listener.purpose != Purpose::Clients)
            {
                listener.relay = Some(Arc::new(Relay::start(listener.address(), round_trip)));
            }
        })
    }

    /// Changes each node.
    pub fn each(mut self, change: impl FnMut(&mut Node)) -> Self {
        self.0.nodes.iter_mut().for_each(change);
        self
    }

    /// Changes one node.
    pub fn node(mut self, id: i32, change: impl FnOnce(&mut Node)) -> Self {
        change(&mut self.0[id]);
        self
    }

    /// The nodes, neither formatted nor started.
    #[must_use]
    pub fn build(self) -> Nodes {
        self.0
    }

    /// Formats all nodes, and starts none.
    ///
    /// # Errors
    /// The storage tool fails. The message shows its output.
    pub fn format(self) -> Result<Nodes> {
        self.0.iter().try_for_each(|node| self.0.format(node.id))?;
        Ok(self.0)
    }

    /// Formats and starts all nodes, and waits until they listen.
    ///
    /// # Errors
    /// A node cannot be formatted, or does not start. The message shows the end of its log.
    pub fn start(self) -> Result<Nodes> {
        let mut nodes = self.format()?;
        nodes.start_all()?;
        Ok(nodes)
    }
}

/// A new folder, which is deleted when it is dropped.
///
/// # Errors
/// It cannot be created.
pub fn temporary_folder() -> Result<TempDir> {
    TempDir::with_prefix(PREFIX).context("create a temporary folder")
}

/// Like [`temporary_folder`], but in memory if possible, for tests that would mostly wait for the disk.
///
/// # Errors
/// It cannot be created.
pub fn folder_in_memory() -> Result<TempDir> {
    TempDir::with_prefix_in(PREFIX, "/dev/shm").or_else(|_| temporary_folder())
}
