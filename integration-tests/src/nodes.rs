//! Three nodes on this machine, with the files in `config/cluster` and ports of their own.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;

use crate::access::{Access, Login, SecuredListener};
use crate::broker::{binary, wait_until_listening};
use crate::checkout::package_folder;
use crate::ports::free_port;
use crate::process::{Running, run_to_end, said};
use crate::waiting::PATIENCE;

/// Groups that settle at once, session timeouts as short as one second, and transactions that survive a node.
const SETTINGS: &str = "group.initial.rebalance.delay.ms=0
group.min.session.timeout.ms=1000
group.consumer.min.session.timeout.ms=1000
group.consumer.max.session.timeout.ms=120000
group.consumer.min.heartbeat.interval.ms=1000
transaction.state.log.replication.factor=3
transaction.state.log.min.isr=2
";

struct Node {
    id: usize,
    port: u16,
    monitoring: u16,
    settings: PathBuf,
    process: Option<Running>,
}

/// The nodes, each of them broker and controller. Dropping them kills the processes and deletes their data.
pub struct Nodes {
    nodes: Vec<Node>,
    secured: Option<SecuredListener>,
    _folder: TempDir,
}

impl Nodes {
    /// Formats and starts three nodes, and waits until all of them serve clients.
    ///
    /// # Errors
    /// A node does not start. The message shows the end of its log.
    pub fn start() -> Result<Self> {
        Self::start_with(None)
    }

    /// Same as [`start`](Self::start). With a kind of login, each node has a secured listener, too.
    ///
    /// # Errors
    /// Same as there.
    pub fn start_with(login: Option<Login>) -> Result<Self> {
        let secured = login.map(|login| SecuredListener::new(login, 3)).transpose()?;
        let folder = TempDir::with_prefix("dohle-test-").context("create a folder for the brokers")?;
        let (program, controllers) = (binary()?, [free_port(), free_port(), free_port()]);
        let cluster_id = said(&program.display().to_string(), &["storage", "random-uuid"])?;
        let mut nodes = Vec::new();
        for id in 1..=3 {
            let file = package_folder().join(format!("../config/cluster/node-{id}.properties"));
            let (port, monitoring) = (free_port(), free_port());
            let text = fs::read_to_string(&file).with_context(|| format!("read {}", file.display()))?;
            let mut text = text.replace(&format!(":9{}92", id - 1), &format!(":{port}"));
            for (number, controller) in controllers.iter().enumerate() {
                text = text.replace(&format!(":9{number}93"), &format!(":{controller}"));
            }
            let text = text.replace(&format!("127.0.0.1:{}", 9403 + id), &format!("127.0.0.1:{monitoring}"));
            ensure!(text.contains(&monitoring.to_string()), "{} has another monitoring port", file.display());
            let text = text.replace("./data/cluster", &folder.path().display().to_string());
            ensure!(text.contains(&port.to_string()), "{} has another port than expected", file.display());
            let settings = folder.path().join(format!("node-{id}.properties"));
            let listeners = text.lines().find_map(|line| line.strip_prefix("listeners=")).context("no listeners")?;
            let security = secured.as_ref().map(|listener| listener.settings(id - 1, listeners)).transpose()?;
            fs::write(&settings, format!("{text}\n{SETTINGS}{}\n", security.unwrap_or_default().join("\n")))?;
            let mut format = Command::new(&program);
            format.args(["storage", "format", "--cluster-id", cluster_id.trim(), "--config"]).arg(&settings);
            run_to_end(format)?;
            nodes.push(Node { id, port, monitoring, settings, process: None });
        }
        let mut nodes = Self { nodes, secured, _folder: folder };
        // All at once: each waits for a majority of the controllers.
        for id in 1..=3 {
            nodes.begin(id)?;
        }
        (1..=3).try_for_each(|id| nodes.wait_until_ready(id))?;
        nodes.secured.iter().try_for_each(|listener| listener.admit_user(&nodes.bootstrap()))?;
        Ok(nodes)
    }

    fn node(&mut self, id: usize) -> &mut Node {
        &mut self.nodes[id - 1]
    }

    fn begin(&mut self, id: usize) -> Result<()> {
        let node = self.node(id);
        let mut command = Command::new(binary()?);
        command.args(["server", "--config"]).arg(&node.settings);
        node.process = Some(Running::start(format!("node {id}"), command)?);
        Ok(())
    }

    fn wait_until_ready(&mut self, id: usize) -> Result<()> {
        let node = self.node(id);
        let port = node.port;
        wait_until_listening(node.process.as_mut().context("the node is not running")?, port)
    }

    /// Starts a node again and waits until it serves clients.
    ///
    /// # Errors
    /// Same as [`start`](Self::start).
    pub fn start_again(&mut self, id: usize) -> Result<()> {
        self.begin(id)?;
        self.wait_until_ready(id)
    }

    /// The address of one node, for clients.
    #[must_use]
    pub fn address(&self, id: usize) -> String {
        format!("localhost:{}", self.nodes[id - 1].port)
    }

    /// The port that serves metrics of a node.
    #[must_use]
    pub fn monitoring_port(&self, id: usize) -> u16 {
        self.nodes[id - 1].monitoring
    }

    /// The addresses of all nodes, for clients.
    #[must_use]
    pub fn bootstrap(&self) -> String {
        let addresses: Vec<String> = (1..=self.nodes.len()).map(|id| self.address(id)).collect();
        addresses.join(",")
    }

    /// The access for drivers: through the secured listeners, if there are any.
    #[must_use]
    pub fn access(&self) -> Access {
        self.secured.as_ref().map_or_else(|| Access::open(&self.bootstrap()), SecuredListener::access)
    }

    /// Kills a node with SIGKILL.
    pub fn kill(&mut self, id: usize) {
        self.node(id).process = None;
    }

    /// Shuts a node down cleanly.
    ///
    /// # Errors
    /// It does not exit in time, or fails.
    pub fn stop(&mut self, id: usize) -> Result<()> {
        let mut process = self.node(id).process.take().context("the node is not running")?;
        process.terminate();
        let status = process.wait(PATIENCE)?;
        ensure!(status.success(), "node {id} stopped with {status}\n{}", process.last_words());
        Ok(())
    }

    /// The end of the logs of all running nodes.
    #[must_use]
    pub fn last_words(&self) -> String {
        let running = self.nodes.iter().filter_map(|node| Some((node.id, node.process.as_ref()?)));
        running.map(|(id, process)| format!("node {id}:\n{}\n", process.last_words())).collect()
    }
}
