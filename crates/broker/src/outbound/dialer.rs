//! Opens all connections from this node to others. Each is for a listener of brokers or one of controllers, whose settings decide
//! how it is secured.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use dohle_config::{SecurityProtocol, ServerConfig};
use dohle_model::BrokerId;
use dohle_network::{ByteStream, CallError, Client, ClientOptions, Connect, ExpectedNode};
use dohle_oauth::OAuthContext;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout, timeout_at};

use crate::authentication::SaslConfigError;
use crate::outbound::login::Login;
use crate::outbound::setup_timeouts::SetupTimeouts;

const UNTIL_NEXT_ATTEMPT: Duration = Duration::from_secs(1);

/// The kind of listener at the other end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Destination {
    /// The listener that brokers have for each other, on the broker with this id.
    Broker(BrokerId),
    /// The same on a broker of Apache Kafka.
    KafkaBroker(BrokerId),
    /// A listener of controllers.
    Controller,
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Broker(_) | Self::KafkaBroker(_) => "broker",
            Self::Controller => "controller",
        })
    }
}

/// Connects to other nodes.
#[derive(Clone, Debug)]
pub(crate) struct Dialer {
    cluster_id: Arc<str>,
    network: Arc<dyn Connect>,
    oauth: OAuthContext,
    /// `None` without the broker role: a controller only probes brokers, and so needs no account for them.
    to_brokers: Option<Arc<ListenerSecurity>>,
    to_controllers: Arc<ListenerSecurity>,
    setup_timeouts: Arc<SetupTimeouts>,
    is_controller: bool,
}

/// How connections to one kind of listener are secured.
#[derive(Debug)]
struct ListenerSecurity {
    listener: String,
    protocol: SecurityProtocol,
    login: Option<Login>,
}

impl ListenerSecurity {
    /// `mechanism` is the property with the SASL mechanism.
    fn new(
        config: &ServerConfig,
        listener: &str,
        mechanism: &str,
        oauth: &OAuthContext,
    ) -> Result<Arc<Self>, SaslConfigError> {
        let protocol = config.protocol_of(listener);
        let login = protocol.has_sasl().then(|| Login::new(config, listener, mechanism, oauth)).transpose()?;
        Ok(Arc::new(Self { listener: listener.to_owned(), protocol, login }))
    }
}

impl Dialer {
    /// Reads from the settings how this node proves its identity to others.
    ///
    /// # Errors
    /// If a listener needs an account, and there is none.
    pub(crate) fn new(oauth: OAuthContext, config: &ServerConfig, cluster_id: &str) -> Result<Self, SaslConfigError> {
        let controllers = config.controller_listener_names.first().map_or("", String::as_str);
        let brokers = &config.inter_broker_listener_name;
        let to_brokers = || ListenerSecurity::new(config, brokers, "sasl.mechanism.inter.broker.protocol", &oauth);
        let to_brokers = config.roles.broker.then(to_brokers).transpose()?;
        let to_controllers = ListenerSecurity::new(config, controllers, "sasl.mechanism.controller.protocol", &oauth)?;
        Ok(Self {
            cluster_id: cluster_id.into(),
            network: Arc::clone(&oauth.network),
            oauth,
            to_brokers,
            to_controllers,
            setup_timeouts: Arc::new(SetupTimeouts::new(config)),
            is_controller: config.roles.controller,
        })
    }

    /// Whether this node has the role of a controller.
    pub(crate) fn is_controller(&self) -> bool {
        self.is_controller
    }

    /// The way to services that are not nodes.
    pub(crate) fn oauth(&self) -> &OAuthContext {
        &self.oauth
    }

    /// Opens a connection for requests, which is served on `runtime`. `client_id` identifies this node in the other one's logs.
    ///
    /// # Errors
    /// The network's error, with the address, or `TimedOut` after the limit in [`SetupTimeouts`].
    pub(crate) async fn dial(
        &self,
        destination: Destination,
        (host, port): (&str, u16),
        client_id: &str,
        runtime: &Handle,
    ) -> io::Result<Client> {
        let address = (host.to_owned(), port);
        let limit = self.setup_timeouts.of(&address);
        let deadline = Instant::now() + limit;
        let (security, expected_node) = match destination {
            Destination::Broker(BrokerId(node_id)) | Destination::KafkaBroker(BrokerId(node_id)) => {
                let security = self.to_brokers.as_ref().ok_or_else(|| io::Error::other("this node is no broker"))?;
                (security, Some(ExpectedNode { cluster_id: self.cluster_id.to_string(), node_id }))
            }
            Destination::Controller => (&self.to_controllers, None),
        };
        let connecting = async {
            let mut stream = self.connect(host, port).await?;
            if security.protocol.has_tls() {
                stream = self.network.encrypt(&security.listener, host, stream).await?;
            }
            let credentials = security.login.as_ref().map(|login| login.at(host));
            let is_node = !matches!(destination, Destination::KafkaBroker(_));
            let options = ClientOptions { client_id: client_id.to_owned(), is_node, credentials, expected_node };
            Client::open(stream, options, runtime, deadline).await.map_err(|error| match error {
                CallError::TimedOut => io::ErrorKind::TimedOut.into(),
                CallError::Login(error) => io::Error::new(io::ErrorKind::PermissionDenied, error),
                CallError::Closed(error) => io::Error::new(error.kind(), error),
                other => io::Error::other(other),
            })
        };
        let connected = timeout_at(deadline, connecting).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        match connected.as_ref().map_err(io::Error::kind) {
            Ok(_) => self.setup_timeouts.on_connected(&address),
            Err(io::ErrorKind::TimedOut) => self.setup_timeouts.on_timeout(address, limit),
            Err(_) => {}
        }
        connected.map_err(|error| {
            io::Error::new(error.kind(), format!("cannot connect to the {destination} at {host}:{port}: {error}"))
        })
    }

    /// Opens a stream. An attempt without an answer goes on beside the next one: the system repeats its packets ever more rarely, so
    /// that a new attempt succeeds sooner after an outage.
    async fn connect(&self, host: &str, port: u16) -> io::Result<Box<dyn ByteStream>> {
        let mut attempts = FuturesUnordered::new();
        loop {
            attempts.push(self.network.connect(host, port));
            if let Ok(Some(outcome)) = timeout(UNTIL_NEXT_ATTEMPT, attempts.next()).await {
                return outcome;
            }
        }
    }

    /// Finds out whether an address accepts connections. Nothing is sent, so that a node that is slow to answer, or refuses this one,
    /// still counts as alive.
    ///
    /// # Errors
    /// The network's error, or `TimedOut` at the deadline.
    pub(crate) async fn probe(&self, (host, port): (&str, u16), deadline: Instant) -> io::Result<()> {
        let connecting = timeout_at(deadline, self.network.connect(host, port)).await;
        connecting.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())).map(drop)
    }
}
