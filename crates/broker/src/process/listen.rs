//! The network as a node sees it. The binary passes in TCP, and a simulation its own.

use std::fmt::Debug;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use dohle_config::{Listener, ServerConfig};
use dohle_mirroring::{Plaintext, SourceSecurity};
use dohle_network::{Acceptor, Connect};
use futures_util::future::BoxFuture;
use tokio::time::timeout;

const RESOLUTION_MAX: Duration = Duration::from_secs(10);

/// The key and trust stores of a configuration could not replace those in use.
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
pub struct UnusableStores {
    /// The text for the client that has asked for the change.
    pub reason: String,
}

/// The abstraction of the network that a node listens on and connects to other nodes through.
pub trait Listen: Connect + Debug {
    /// Listens on every address of the listener's host, with one acceptor per address. Connections wait in the backlog
    /// until the node serves them.
    ///
    /// # Errors
    /// Returns the network's error, such as `AddrInUse` or a host without an address.
    fn listen<'a>(
        &'a self,
        listener: &'a Listener,
    ) -> BoxFuture<'a, io::Result<Vec<Box<dyn Acceptor>>>>;

    /// The name of this machine, with its domain if that is known. `None` if it has none.
    fn host_name(&self) -> BoxFuture<'_, Option<String>> {
        Box::pin(async { None })
    }

    /// Tries the key and trust stores that `config` names, and changes nothing.
    ///
    /// # Errors
    /// If the stores could not replace those in use.
    fn check_stores(&self, config: ServerConfig) -> BoxFuture<'_, Result<(), UnusableStores>> {
        let _ = config;
        Box::pin(async { Ok(()) })
    }

    /// Lets new connections use the key and trust stores that `config` names. Logs those that cannot be used, and keeps
    /// the former ones. Waits for a disk only for a limited time.
    fn use_stores(&self, config: Arc<ServerConfig>) -> BoxFuture<'_, ()> {
        let _ = config;
        Box::pin(async {})
    }

    /// How mirrors encrypt their connections, and log in at their sources.
    fn source_security(&self) -> Arc<dyn SourceSecurity> {
        Arc::new(Plaintext)
    }

    /// Returns how many connections the system can handle on all listeners together, or `None` if unknown.
    fn connections_max(&self) -> Option<usize> {
        None
    }
}

/// The addresses that the name of an entity stands for. Empty if it cannot be resolved within ten seconds.
pub(crate) async fn addresses_of(host: &str, network: &dyn Listen) -> Vec<IpAddr> {
    match host.trim_start_matches('[').trim_end_matches(']').parse() {
        Ok(address) => vec![address],
        Err(_) => {
            let found = timeout(RESOLUTION_MAX, network.resolve(host, 0)).await;
            found
                .iter()
                .flatten()
                .flatten()
                .map(SocketAddr::ip)
                .collect()
        }
    }
}
