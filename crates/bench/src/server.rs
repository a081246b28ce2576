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
use dohle_nodes::{Builder, Listener, Node, Purpose, Roles};
use serde::{Deserialize, Serialize};

use crate::rows::spec::Text;
use crate::tls::TlsListener;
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

    /// Like [`Self::start`], with properties as `name=value` that only Dohle has. Other servers start as they always
    /// do.
    ///
    /// # Errors
    /// If the program cannot be started.
    fn start_with_own_settings(
        &self,
        folder: &Path,
        address: SocketAddr,
        settings: &[Text],
    ) -> Result<Running> {
        let _ = settings;
        self.start(folder, address)
    }

    /// Prepares a new folder, and starts the server with a second listener. Does not wait until it is ready.
    ///
    /// # Errors
    /// If the preparation fails, or the program cannot be started.
    fn start_with_tls(
        &self,
        folder: &Path,
        address: SocketAddr,
        tls: &TlsListener,
    ) -> Result<Running> {
        let builder = self.single(folder, address)?.each(|node| {
            // The last listener to open is the one whose response is awaited.
            node.listeners[0].purpose = Purpose::Brokers;

            let mut listener =
                Listener::new("SSL", "SSL", Purpose::Clients).on(&node.listeners[0].host);
            listener.port = tls.target.address.port();
            node.listeners.insert(0, listener);
            node.set(&format!(
                "ssl.keystore.type=PEM\nssl.keystore.location={}",
                tls.key_store.display()
            ));
        });

        Running::start(self.name(), builder.format()?.command(1)?, folder, address)
    }

    /// Whether [`Self::builder`] works. The command of another broker starts a single server with a single listener.
    fn is_configurable(&self) -> bool {
        true
    }

    /// Describes nodes of this kind below `folder`, with their settings.
    ///
    /// # Errors
    /// If servers of this kind cannot be configured, or the folder cannot be prepared.
    fn builder(&self, folder: &Path, nodes: &[(i32, Roles)]) -> Result<Builder> {
        let _ = (folder, nodes);
        bail!("{} has neither clusters nor TLS", self.name())
    }

    /// Describes a node that is its whole cluster, with its data in `folder`.
    ///
    /// # Errors
    /// Same as [`builder`](Self::builder).
    fn single(&self, folder: &Path, address: SocketAddr) -> Result<Builder> {
        Ok(self.builder(folder, &[(1, Roles::Combined)])?.each(|node| {
            node.folder.pop();
            // The next port is free, because addresses of servers are two ports apart.
            listen_at(node, address, address.port() + 1);
        }))
    }

    /// Returns the folder under `folder` in which the server keeps its partitions.
    fn data(&self, folder: &Path) -> std::path::PathBuf {
        folder.join("data")
    }

    /// The command that runs a cluster for as long as another command, if the broker has one.
    fn dev_command(&self) -> Option<std::process::Command> {
        None
    }

    /// Whether the server becomes faster with use, as a JVM does.
    fn wants_warming(&self) -> bool {
        false
    }
}

/// Settings that differ from the defaults, the same for all brokers. Data of deleted topics is removed immediately. By
/// default, this would happen a minute later, in the middle of another measurement. Groups do not wait three seconds
/// for more members, because this would hide the time needed to form them.
pub(crate) const COMMON_SETTINGS: [(&str, &str); 2] = [
    ("log.segment.delete.delay.ms", "500"),
    ("group.initial.rebalance.delay.ms", "0"),
];

/// [`COMMON_SETTINGS`] as lines.
fn common_settings() -> String {
    COMMON_SETTINGS
        .map(|(name, value)| format!("{name}={value}\n"))
        .concat()
}

/// Has a node serve clients at `address`, and be a controller, if it is one, on that port of the same host.
fn listen_at(node: &mut Node, address: SocketAddr, controller_port: u16) {
    node.set_host(&address.ip().to_string());

    for listener in &mut node.listeners {
        listener.port = if listener.purpose == Purpose::Controllers {
            controller_port
        } else {
            address.port()
        };
    }
}
