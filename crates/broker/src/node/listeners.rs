//! Opens the listeners of a node and describes them to the controller.

use std::fmt::Debug;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use dohle_config::{AdvertisedAddress, Listener, ServerConfig};
use dohle_network::{Acceptor, Connect, ListenerOptions};
use dohle_protocol::messages::broker_registration_request;
use futures_util::future::{BoxFuture, join_all};
use tokio::runtime::Handle;

/// The abstraction of the network that a node listens on and connects to other nodes through.
pub trait Listen: Connect + Debug {
    /// Listens on every address of the listener's host, with one acceptor per address. Connections wait in the backlog
    /// until the node serves them.
    ///
    /// # Errors
    /// Returns the network's error, such as `AddrInUse` or a host without an address.
    fn listen<'a>(&'a self, listener: &'a Listener) -> BoxFuture<'a, io::Result<Vec<Box<dyn Acceptor>>>>;

    /// Resolves the addresses of a host.
    ///
    /// # Errors
    /// Returns the network's error, or an error if the host has no address.
    fn resolve<'a>(&'a self, host: &'a str) -> BoxFuture<'a, io::Result<Vec<IpAddr>>>;

    /// Tries the key and trust stores that `config` names, and changes nothing.
    ///
    /// # Errors
    /// The reason why they could not replace those in use.
    fn check_stores(&self, config: ServerConfig) -> BoxFuture<'_, Result<(), String>> {
        let _ = config;
        Box::pin(async { Ok(()) })
    }

    /// Lets new connections use the key and trust stores that `config` names. Logs those that cannot be used, and keeps the former
    /// ones. Waits for a disk only for a limited time.
    fn use_stores(&self, config: Arc<ServerConfig>) -> BoxFuture<'_, ()> {
        let _ = config;
        Box::pin(async {})
    }

    /// Returns how many connections the system can handle on all listeners together, or `None` if unknown.
    fn connections_max(&self) -> Option<usize> {
        None
    }
}

/// A listener that cannot be opened.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {listener}")]
pub struct ListenError {
    /// The listener as configured.
    pub listener: String,
    /// The network's error.
    #[source]
    pub source: io::Error,
}

/// An open listener.
#[derive(Debug)]
struct BoundListener {
    listener: Listener,
    acceptors: Vec<Box<dyn Acceptor>>,
}

/// All listeners of a node, bound to their addresses.
#[derive(Debug)]
pub(crate) struct Listeners(Vec<BoundListener>);

impl Listeners {
    pub(crate) async fn open(listeners: &[Listener], network: &dyn Listen) -> Result<Self, ListenError> {
        let opening = listeners.iter().map(|listener| async move {
            let acceptors = network.listen(listener).await.and_then(|acceptors| {
                let none = || io::Error::new(io::ErrorKind::AddrNotAvailable, "the host has no address here");
                if acceptors.is_empty() { Err(none()) } else { Ok(acceptors) }
            });
            match acceptors {
                Ok(acceptors) => Ok(BoundListener { listener: listener.clone(), acceptors }),
                Err(source) => Err(ListenError { listener: listener.to_string(), source }),
            }
        });
        join_all(opening).await.into_iter().collect::<Result<_, _>>().map(Self)
    }

    /// Returns the names of the listeners and their bound addresses.
    pub(crate) fn addresses(&self) -> Vec<(String, SocketAddr)> {
        self.0
            .iter()
            .flat_map(|opened| {
                opened.acceptors.iter().map(|acceptor| (opened.listener.name.clone(), acceptor.local_address()))
            })
            .collect()
    }

    /// Returns the advertised listeners for the registration. `host` is where other nodes reach this one if a listener has
    /// no host of its own.
    pub(crate) fn registered(&self, host: &str) -> Vec<broker_registration_request::Listener> {
        let endpoint = |opened: &BoundListener| {
            let (host, port) = match &opened.listener.advertised {
                AdvertisedAddress::Address { host, port } => (host.clone(), *port),
                AdvertisedAddress::LocalAddress { port } => (host.to_owned(), *port),
                AdvertisedAddress::Nowhere => return None,
            };
            let port = if port == 0 { opened.acceptors[0].local_address().port() } else { port };
            Some(broker_registration_request::Listener {
                name: opened.listener.name.clone(),
                host,
                port,
                security_protocol: opened.listener.protocol.code(),
            })
        };
        self.0.iter().filter_map(endpoint).collect()
    }

    /// Opens the listeners to connections that the server will accept on `runtime`.
    pub(crate) fn listen(self, runtime: &Handle) -> Result<Vec<ListenerOptions>, ListenError> {
        let _in_the_runtime_of_the_connections = runtime.enter();
        let mut options = Vec::new();
        for BoundListener { listener, acceptors } in self.0 {
            for mut acceptor in acceptors {
                let refused = |source| ListenError { listener: listener.to_string(), source };
                acceptor.listen().map_err(refused)?;
                options.push(ListenerOptions { name: listener.name.clone(), acceptor });
            }
        }
        Ok(options)
    }
}
