//! Opens all connections from this node to others. Each is for a listener of brokers or one of controllers, whose
//! settings decide how it is secured.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use dohle_config::{SecurityProtocol, ServerConfig};
use dohle_metadata::{BrokerEndpoint, ControllerImage};
use dohle_model::BrokerId;
use dohle_network::{
    ByteStream, CallError, Client, ClientOptions, Connect, ConnectError, Connector, ExpectedNode,
};
use dohle_oauth::OAuthContext;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout_at};

use crate::outbound::login::Login;
use crate::outbound::setup_timeouts::SetupTimeouts;
use crate::settings::sasl::SaslConfigError;

/// The node and the kind of listener at the other end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Destination {
    /// The listener that brokers have for each other, on the broker with this id.
    Broker(BrokerId),
    /// The listener that brokers have for each other, on a broker of Apache Kafka.
    KafkaBroker(BrokerId),
    /// A listener of any controller of this cluster.
    Controller,
    /// A listener of the controller with this `node.id`.
    Replica(i32),
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Broker(_) | Self::KafkaBroker(_) => "broker",
            Self::Controller | Self::Replica(_) => "controller",
        })
    }
}

/// Finds the address of a controller. The one in `controller.quorum.voters` comes first, because a controller may
/// register a host that only it can resolve.
pub(crate) fn controller_address<'a>(
    config: &'a ServerConfig,
    controller: &'a ControllerImage,
) -> Option<(&'a str, u16)> {
    let mut voters = config.static_voters.iter();
    if let Some((_, host, port)) = voters.find(|(id, ..)| *id == controller.id) {
        return Some((host, *port));
    }

    let listener = config.controller_listener_names.first()?;
    let mut endpoints = controller.endpoints.iter();
    let endpoint = endpoints.find(|endpoint| endpoint.name.eq_ignore_ascii_case(listener))?;

    (!endpoint.host.is_empty()).then_some((&endpoint.host, endpoint.port))
}

/// Connects to other nodes.
#[derive(Clone, Debug)]
pub(crate) struct Dialer {
    cluster_id: Arc<str>,
    network: Arc<dyn Connect>,
    connector: Arc<Connector>,
    oauth: OAuthContext,
    /// How connections to brokers are secured. `None` without the broker role: a controller only probes brokers, and so
    /// needs no account for them.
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
    /// Reads the settings of a listener. `mechanism` is the property with the SASL mechanism.
    fn new(
        config: &ServerConfig,
        listener: &str,
        mechanism: &str,
        oauth: &OAuthContext,
    ) -> Result<Arc<Self>, SaslConfigError> {
        let protocol = config.protocol_of(listener);
        let login = protocol
            .has_sasl()
            .then(|| Login::new(config, listener, mechanism, oauth))
            .transpose()?;

        Ok(Arc::new(Self {
            listener: listener.to_owned(),
            protocol,
            login,
        }))
    }

    /// The listener whose settings encrypt the connections, if they are encrypted.
    fn tls_listener(&self) -> Option<&str> {
        self.protocol.has_tls().then_some(self.listener.as_str())
    }
}

impl Dialer {
    /// Reads from the settings how this node proves its identity to others.
    ///
    /// # Errors
    /// If a listener needs an account, and there is none.
    pub(crate) fn new(
        oauth: OAuthContext,
        config: &ServerConfig,
        cluster_id: &str,
    ) -> Result<Self, SaslConfigError> {
        let controllers = config
            .controller_listener_names
            .first()
            .map_or("", String::as_str);
        let brokers = &config.inter_broker_listener_name;
        let to_brokers = || {
            ListenerSecurity::new(
                config,
                brokers,
                "sasl.mechanism.inter.broker.protocol",
                &oauth,
            )
        };

        let to_brokers = config.roles.broker.then(to_brokers).transpose()?;
        let to_controllers = ListenerSecurity::new(
            config,
            controllers,
            "sasl.mechanism.controller.protocol",
            &oauth,
        )?;

        Ok(Self {
            cluster_id: cluster_id.into(),
            network: Arc::clone(&oauth.network),
            connector: Arc::new(Connector::new(Arc::clone(&oauth.network)).with_log()),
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

    /// Opens a connection for requests, which is served on `runtime`. `client_id` identifies this node in the other
    /// one's logs.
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
        let (security, node_id) = match destination {
            Destination::Broker(BrokerId(node_id))
            | Destination::KafkaBroker(BrokerId(node_id)) => (
                self.to_brokers
                    .as_ref()
                    .ok_or_else(|| io::Error::other("this node is no broker"))?,
                node_id,
            ),
            Destination::Controller => (&self.to_controllers, ExpectedNode::ANY_CONTROLLER),
            Destination::Replica(node_id) => (&self.to_controllers, node_id),
        };

        let options = ClientOptions {
            client_id: client_id.to_owned(),
            is_node: !matches!(destination, Destination::KafkaBroker(_)),
            credentials: security.login.as_ref().map(|login| login.at(host)),
            expected_node: Some(ExpectedNode {
                cluster_id: self.cluster_id.to_string(),
                node_id,
            }),
        };

        self.open((host, port), security.tls_listener(), &options, runtime)
            .await
            .map_err(|error| {
                io::Error::new(
                    error.kind(),
                    format!("cannot connect to the {destination} at {host}:{port}: {error}"),
                )
            })
    }

    /// Whether this node has the settings to [`identify`](Self::identify) the broker at an endpoint.
    pub(crate) fn can_identify(&self, endpoint: &BrokerEndpoint) -> bool {
        self.to_brokers.is_some() || is_plain(endpoint)
    }

    /// Connects to an address of an endpoint that does not lead to another node than `broker`, without a login.
    ///
    /// # Errors
    /// See [`dial`](Self::dial).
    pub(crate) async fn identify(
        &self,
        broker: BrokerId,
        endpoint: &BrokerEndpoint,
        client_id: String,
    ) -> io::Result<Client> {
        let expected_node = Some(ExpectedNode {
            cluster_id: self.cluster_id.to_string(),
            node_id: broker.0,
        });
        let options = ClientOptions {
            client_id,
            is_node: false,
            credentials: None,
            expected_node,
        };

        let tls_listener = match &self.to_brokers {
            Some(security) => security.tls_listener(),
            None if is_plain(endpoint) => None,
            // The stores of a controller often serve for brokers, too.
            None => self.to_controllers.tls_listener(),
        };

        let address = (endpoint.host.as_str(), endpoint.port);
        self.open(address, tls_listener, &options, &Handle::current())
            .await
    }

    async fn open(
        &self,
        (host, port): (&str, u16),
        tls_listener: Option<&str>,
        options: &ClientOptions,
        runtime: &Handle,
    ) -> io::Result<Client> {
        let address = (host.to_owned(), port);
        let limit = self.setup_timeouts.of(&address);
        let deadline = Instant::now() + limit;
        let handshakes = |mut stream: Box<dyn ByteStream>| async move {
            let opening = async move {
                if let Some(listener) = tls_listener {
                    stream = self.network.encrypt(listener, host, stream).await?;
                }

                Client::open(stream, options.clone(), runtime, deadline)
                    .await
                    .map_err(|error| match error {
                        CallError::TimedOut => io::ErrorKind::TimedOut.into(),
                        CallError::Login(error) => {
                            io::Error::new(io::ErrorKind::PermissionDenied, error)
                        }
                        CallError::Closed(error) => io::Error::new(error.kind(), error),
                        other => io::Error::other(other),
                    })
            };

            timeout_at(deadline, opening)
                .await
                .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
        };

        let connected = self
            .connector
            .connect((host, port), deadline, handshakes)
            .await
            .map_err(io::Error::from);

        match connected {
            Ok(_) => self.setup_timeouts.on_connected(&address),
            Err(_) if Instant::now() >= deadline => self.setup_timeouts.on_timeout(address, limit),
            Err(_) => {}
        }

        connected
    }

    /// See [`Connector::on_refusal`].
    pub(crate) fn on_refusal(&self, host: &str, client: &Client) -> bool {
        self.connector.on_refusal(host, client)
    }

    /// Returns an address of a host that accepts connections. Nothing is sent, so that a node that is slow to answer,
    /// or refuses this one, still counts as alive.
    ///
    /// # Errors
    /// If there is none by the deadline.
    pub(crate) async fn probe(
        &self,
        address: (&str, u16),
        deadline: Instant,
    ) -> Result<SocketAddr, ConnectError<io::Error>> {
        self.connector
            .connect(address, deadline, |stream| {
                std::future::ready(Ok(stream.peer_address()))
            })
            .await
    }
}

/// Whether an endpoint takes connections without TLS.
fn is_plain(endpoint: &BrokerEndpoint) -> bool {
    let mut protocols = SecurityProtocol::ALL.iter();
    protocols.any(|protocol| protocol.code() == endpoint.security_protocol && !protocol.has_tls())
}
