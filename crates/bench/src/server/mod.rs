//! The servers to measure: how each of them is started, and a running server.

pub(crate) mod cluster;
pub(crate) mod dohle;
pub(crate) mod floor;
pub(crate) mod kafka;
pub(crate) mod peer;
pub(crate) mod running;

use std::net::SocketAddr;
use std::path::Path;

use anyhow::{Result, bail};
use serde::{Deserialize, Serialize};

use crate::rows::spec::Text;
use crate::tls::TlsListener;
use cluster::Node;
pub(crate) use running::Running;

/// The role of a server in the comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Role {
    /// The physical limit.
    Floor,
    /// The broker under test.
    Ours,
    /// The broker that the goals refer to.
    Kafka,
    /// Another broker.
    Peer,
}

/// Starts servers of one kind.
pub(crate) trait Launcher {
    /// The name of the server.
    fn name(&self) -> &str;

    /// The role of the server in the comparison.
    fn role(&self) -> Role;

    /// Describes how the server is started, for the report.
    fn description(&self) -> String;

    /// Prepares a new folder if the server requires this before its first start. Not part of the startup time.
    ///
    /// # Errors
    /// If the preparation fails.
    fn format(&self, folder: &Path, address: SocketAddr) -> Result<()> {
        let _ = (folder, address);
        Ok(())
    }

    /// Starts the server with its data in `folder`, listening on `address`. Does not wait until it is ready.
    ///
    /// # Errors
    /// If the program cannot be started.
    fn start(&self, folder: &Path, address: SocketAddr) -> Result<Running>;

    /// Like [`Self::start`], with properties as `name=value` that only Dohle has. Other servers start as they always do.
    ///
    /// # Errors
    /// If the program cannot be started.
    fn start_with_own_settings(&self, folder: &Path, address: SocketAddr, settings: &[Text]) -> Result<Running> {
        let _ = settings;
        self.start(folder, address)
    }

    /// Prepares a new folder, and starts the server with a second listener. Does not wait until it is ready.
    ///
    /// # Errors
    /// If the preparation fails, or the program cannot be started.
    fn start_with_tls(&self, folder: &Path, address: SocketAddr, tls: &TlsListener) -> Result<Running> {
        let node = Node::with_tls(folder, &self.data(folder), address, tls);
        self.format_node(&node)?;
        self.start_node(&node)
    }

    /// Prepares the folder of a cluster's node before its first start.
    ///
    /// # Errors
    /// If the preparation fails, or servers of this kind do not form clusters.
    fn format_node(&self, node: &Node<'_>) -> Result<()> {
        bail!("{} forms no cluster at {}", self.name(), node.address)
    }

    /// Starts a node of a cluster. Does not wait until it is ready.
    ///
    /// # Errors
    /// If the program cannot be started, or servers of this kind do not form clusters.
    fn start_node(&self, node: &Node<'_>) -> Result<Running> {
        bail!("{} forms no cluster at {}", self.name(), node.address)
    }

    /// Returns the folder under `folder` in which the server keeps its partitions.
    fn data(&self, folder: &Path) -> std::path::PathBuf {
        folder.join("data")
    }

    /// Whether the server becomes faster with use, as a JVM does.
    fn wants_warming(&self) -> bool {
        false
    }
}

/// Settings that differ from the defaults, the same for all brokers. Data of deleted topics is removed immediately. By
/// default, this would happen a minute later, in the middle of another measurement. Groups do not wait three seconds
/// for more members, because this would hide the time needed to form them.
pub(crate) const COMMON_SETTINGS: [(&str, &str); 2] =
    [("log.segment.delete.delay.ms", "500"), ("group.initial.rebalance.delay.ms", "0")];
