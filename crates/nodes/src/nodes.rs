//! The nodes of a cluster: formats and starts them.

use std::fs;
use std::ops::{Index, IndexMut};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use crate::listener::Listener;
use crate::node::Node;
use crate::process::run_to_end;
use crate::settings::{Quorum, options_without_file};

/// The id of a formatted cluster, unless its builder is given another.
pub const CLUSTER_ID: &str = "MkU3OEVBNTcwNTJENDM2Qg";

/// The nodes of a cluster, indexed by their ids. An unknown id is a panic. Dropping them kills the processes, and then
/// deletes their folder if it is a temporary one.
pub struct Nodes {
    pub(crate) nodes: Vec<Node>,
    pub(crate) quorum: Quorum,
    pub(crate) cluster_id: &'static str,
    pub(crate) folder: Box<dyn AsRef<Path> + Send + Sync>,
}

impl Nodes {
    /// The folder above those of the nodes, where tests may keep files, too.
    #[must_use]
    pub fn folder(&self) -> &Path {
        (*self.folder).as_ref()
    }

    /// All nodes, in the order in which they were described.
    pub fn iter(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter()
    }

    /// All nodes, to change them.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut Node> {
        self.nodes.iter_mut()
    }

    /// The addresses of all brokers, for clients.
    #[must_use]
    pub fn bootstrap(&self) -> String {
        self.iter()
            .filter(|node| node.is_broker())
            .map(Node::address)
            .collect::<Vec<_>>()
            .join(",")
    }

    /// The addresses of all listeners with this name, with commas.
    #[must_use]
    pub fn addresses(&self, listener: &str) -> String {
        self.iter()
            .flat_map(|node| node.listener(listener))
            .map(Listener::address)
            .collect::<Vec<_>>()
            .join(",")
    }

    /// Writes the settings of a node, and formats its log directories if its kind of quorum needs that.
    ///
    /// # Errors
    /// The storage tool fails. The message shows its output.
    pub fn format(&self, id: i32) -> Result<()> {
        let node = &self[id];
        let Some(voters) = self.quorum.format_options(node, &self.nodes)? else {
            return Ok(());
        };

        self.write_settings(node)?;

        let mut command = node.command(node.program.storage_tool());
        command
            .args(["format", "--cluster-id", self.cluster_id, "--config"])
            .arg(node.settings_file());
        command.args(voters).args(&node.format_options);

        run_to_end(command).with_context(|| format!("format node {id}"))
    }

    /// Writes the settings of a node, and returns the command that runs it. This is for callers that watch the process
    /// themselves.
    ///
    /// # Errors
    /// The settings cannot be written.
    pub fn command(&self, id: i32) -> Result<Command> {
        let node = &self[id];

        if self.quorum == Quorum::BuiltIn {
            fs::create_dir_all(&node.folder)?;
            let mut command = node.command(node.program.server(None));
            command.args(options_without_file(node));
            return Ok(command);
        }

        self.write_settings(node)?;
        Ok(node.command(node.program.server(Some(&node.settings_file()))))
    }

    /// Starts a node without waiting for it.
    ///
    /// # Errors
    /// It is running already, or its program cannot be started.
    pub fn spawn(&mut self, id: i32) -> Result<()> {
        let command = self.command(id)?;
        self[id].run(command)
    }

    /// Starts a node, and waits until it listens.
    ///
    /// # Errors
    /// It does not start. The message shows the end of its log.
    pub fn start(&mut self, id: i32) -> Result<()> {
        self.spawn(id)?;
        self[id].wait_until_listening()
    }

    /// Shuts a node down cleanly, and starts it again.
    ///
    /// # Errors
    /// One of the two fails.
    pub fn restart(&mut self, id: i32) -> Result<()> {
        self[id].stop()?;
        self.start(id)
    }

    /// Starts all nodes at once, because each waits for a majority of the controllers, and waits until they listen.
    ///
    /// # Errors
    /// Same as [`start`](Self::start).
    pub fn start_all(&mut self) -> Result<()> {
        let ids: Vec<i32> = self.iter().map(|node| node.id).collect();
        ids.into_iter().try_for_each(|id| self.spawn(id))?;
        self.nodes
            .iter_mut()
            .try_for_each(Node::wait_until_listening)
    }

    /// The end of the logs of all running nodes.
    #[must_use]
    pub fn last_words(&self) -> String {
        self.iter()
            .map(|node| format!("node {}:\n{}\n", node.id, node.last_words()))
            .collect()
    }

    fn write_settings(&self, node: &Node) -> Result<()> {
        let file = node.settings_file();
        let text = self.quorum.properties(node, &self.nodes)?.join("\n") + "\n";
        let written = fs::create_dir_all(&node.folder).and_then(|()| fs::write(&file, text));
        written.with_context(|| format!("write {}", file.display()))
    }

    fn position(&self, id: i32) -> usize {
        self.iter()
            .position(|node| node.id == id)
            .unwrap_or_else(|| panic!("there is no node {id}"))
    }
}

impl Index<i32> for Nodes {
    type Output = Node;

    fn index(&self, id: i32) -> &Node {
        &self.nodes[self.position(id)]
    }
}

impl IndexMut<i32> for Nodes {
    fn index_mut(&mut self, id: i32) -> &mut Node {
        let position = self.position(id);
        &mut self.nodes[position]
    }
}
