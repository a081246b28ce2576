//! The listeners of nodes.

use std::sync::Arc;

use crate::ports::free_port;
use crate::relay::Relay;

/// Who connects to a listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// Clients. Brokers use the first such listener, too, unless they have one of their own.
    Clients,
    /// Other brokers: this is `inter.broker.listener.name`.
    Brokers,
    /// Nodes that talk to the controller: this is one of `controller.listener.names`.
    Controllers,
}

/// A listener of a node.
#[derive(Debug, Clone)]
pub struct Listener {
    /// The listener's name in the settings, in capitals.
    pub name: &'static str,
    /// The listener's security protocol, such as `SASL_SSL`.
    pub protocol: &'static str,
    /// Who connects to the listener.
    pub purpose: Purpose,
    /// The name or the IPv4 address on which the listener listens.
    pub host: String,
    /// The port of the listener.
    pub port: u16,
    /// What other nodes connect to instead, if there is a distance.
    pub(crate) relay: Option<Arc<Relay>>,
}

impl Listener {
    /// A listener on a free port of 127.0.0.1.
    #[must_use]
    pub fn new(name: &'static str, protocol: &'static str, purpose: Purpose) -> Self {
        Self {
            name,
            protocol,
            purpose,
            host: "127.0.0.1".to_owned(),
            port: free_port(),
            relay: None,
        }
    }

    /// The same listener on another host.
    #[must_use]
    pub fn on(self, host: &str) -> Self {
        Self {
            host: host.to_owned(),
            ..self
        }
    }

    /// Where the listener listens: `host:port`.
    #[must_use]
    pub fn address(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }

    /// Where others reach the listener.
    pub(crate) fn advertised(&self) -> String {
        self.relay
            .as_ref()
            .map_or_else(|| self.address(), |relay| relay.address().to_owned())
    }

    pub(crate) fn is_for_controllers(&self) -> bool {
        self.purpose == Purpose::Controllers
    }
}
