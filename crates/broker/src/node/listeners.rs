//! Opens the listeners of a node and describes them to the controller.

use std::io;
use std::net::SocketAddr;

use dohle_config::{AdvertisedAddress, Listener};
use dohle_network::{Acceptor, ListenerOptions};
use dohle_protocol::messages::broker_registration_request;
use futures_util::future::join_all;
use tokio::runtime::Handle;

use crate::process::listen::Listen;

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
    pub(crate) async fn open(
        listeners: &[Listener],
        network: &dyn Listen,
    ) -> Result<Self, ListenError> {
        let opening = listeners.iter().map(|listener| async move {
            let acceptors = network.listen(listener).await.and_then(|acceptors| {
                let none = || {
                    io::Error::new(
                        io::ErrorKind::AddrNotAvailable,
                        "the host has no address here",
                    )
                };

                if acceptors.is_empty() {
                    Err(none())
                } else {
                    Ok(acceptors)
                }
            });

            match acceptors {
                Ok(acceptors) => Ok(BoundListener {
                    listener: listener.clone(),
                    acceptors,
                }),
                Err(source) => Err(ListenError {
                    listener: listener.to_string(),
                    source,
                }),
            }
        });

        join_all(opening)
            .await
            .into_iter()
            .collect::<Result<_, _>>()
            .map(Self)
    }

    /// Returns the names of the listeners and their bound addresses.
    pub(crate) fn addresses(&self) -> Vec<(String, SocketAddr)> {
        self.0
            .iter()
            .flat_map(|opened| {
                opened
                    .acceptors
                    .iter()
                    .map(|acceptor| (opened.listener.name.clone(), acceptor.local_address()))
            })
            .collect()
    }

    /// Returns the names of the advertised listeners that have no host of their own.
    pub(crate) fn without_host(&self) -> Vec<&str> {
        let listeners = self.0.iter().map(|opened| &opened.listener);
        let hostless =
            listeners.filter(|it| matches!(it.advertised, AdvertisedAddress::LocalAddress { .. }));
        hostless.map(|listener| listener.name.as_str()).collect()
    }

    /// Returns the advertised listeners for the registration. `host` is where other nodes reach this one if a listener
    /// has no host of its own.
    pub(crate) fn registered(&self, host: &str) -> Vec<broker_registration_request::Listener> {
        let endpoint = |opened: &BoundListener| {
            let (host, port) = match &opened.listener.advertised {
                AdvertisedAddress::Address { host, port } => (host.clone(), *port),
                AdvertisedAddress::LocalAddress { port } => (host.to_owned(), *port),
                AdvertisedAddress::Nowhere => return None,
            };
            let port = if port == 0 {
                opened.acceptors[0].local_address().port()
            } else {
                port
            };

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
        for BoundListener {
            listener,
            acceptors,
        } in self.0
        {
            for mut acceptor in acceptors {
                let refused = |source| ListenError {
                    listener: listener.to_string(),
                    source,
                };
                acceptor.listen().map_err(refused)?;
                options.push(ListenerOptions {
                    name: listener.name.clone(),
                    acceptor,
                });
            }
        }

        Ok(options)
    }
}
