//! Finds the node that a request is for, and retries after transient errors.
//!
//! A broker answers the requests of a connection in order. So each request has a connection to itself while it is under
//! way, and a slow one delays no other.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use dohle_network::tcp::Tcp;
use dohle_network::{Connect, Connector, ExpectedNode};
use dohle_protocol::messages::metadata_request::MetadataRequestTopic;
use dohle_protocol::messages::{
    DescribeClusterRequest, DescribeClusterResponse, MetadataRequest, MetadataResponse,
};
use dohle_protocol::{ErrorCode, Message, Request};
use dohle_seams::WallClock;
use dohle_seams::live::LiveClock;
use tokio::time::{Instant, sleep, timeout};

use crate::catalog::{ClientKind, warnings};
use crate::connection::{Connection, ConnectionOptions, REQUEST_TIME_MIN, no_answer};
use crate::coordinators::find_coordinators;
use crate::errors::ClientError;
use crate::leaders::unanswered;
use crate::properties::{Properties, PropertyError};
use crate::security::Security;

/// The number of idle connections that are kept for each route. Further ones are closed after their request.
pub(crate) const IDLE_CONNECTIONS_MAX: usize = 8;
/// The default of `default.api.timeout.ms`. As in Java, a longer `request.timeout.ms` raises it.
const API_TIMEOUT: Duration = Duration::from_secs(60);

/// Which kind of node the bootstrap addresses belong to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Endpoint {
    /// Brokers.
    Broker = 1,
    /// Controllers, which answer administrative requests only.
    Controller = 2,
}

/// The node that a request is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Route {
    /// Any broker, or the controller among them if the request needs it; with controllers, the active one.
    Any,
    /// The node with this id.
    Node(i32),
}

/// What a coordinator is responsible for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CoordinatorKind {
    /// A group.
    Group = 0,
    /// A transactional id.
    Transaction = 1,
}

/// A node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// The node's id.
    pub id: i32,
    /// The host that clients connect to.
    pub host: String,
    /// The port that clients connect to.
    pub port: u16,
    /// The node's rack.
    pub rack: Option<String>,
    /// Whether the node is registered but not alive. Known only if it was asked for.
    pub is_fenced: bool,
}

impl Node {
    pub(crate) fn new(id: i32, host: String, port: i32, rack: Option<String>) -> Self {
        Self {
            id,
            host,
            port: u16::try_from(port).unwrap_or(0),
            rack,
            is_fenced: false,
        }
    }

    /// The host and the port, as [`Connection::address`] has them.
    pub(crate) fn address(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }
}

/// A handle to a cluster. Clones are cheap, and share the connections and the known nodes. Each has a deadline of its
/// own.
#[derive(Clone, Debug)]
pub struct Cluster {
    shared: Arc<Shared>,
    /// The name of the call under way in the Java client, for the text of its errors.
    operation: &'static str,
    /// When the operation must have ended. `None` if each request is sent once, and only `request.timeout.ms` ends it.
    deadline: Option<Instant>,
    retries: bool,
    /// The brokers that are not asked, and the time that an operation gets instead of `default.api.timeout.ms`.
    skipping: Option<Arc<(BTreeSet<i32>, Duration)>>,
}

#[derive(Debug)]
struct Shared {
    bootstrap: Vec<(String, u16)>,
    endpoint: Endpoint,
    options: ConnectionOptions,
    api_timeout: Duration,
    retry_backoff: Duration,
    /// The value of `metadata.cluster.check.enable`.
    checks_brokers: bool,
    report: fn(&str),
    clock: Arc<dyn WallClock>,
    /// What is known of the cluster. The lock is never held while a call waits.
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The cluster that `nodes` belong to, once a response has named it.
    cluster_id: Option<String>,
    nodes: BTreeMap<i32, Node>,
    idle: BTreeMap<Route, Vec<Connection>>,
    /// The address that is tried first for [`Route::Any`], so that a dead one costs its timeout once: the last one
    /// that has accepted a connection, or its substitute after a failure.
    preferred: Option<(String, u16)>,
    /// The warnings that were reported.
    reported: BTreeSet<String>,
}

impl Cluster {
    /// Prepares to speak with the cluster that the properties name. Connects with the first call. `report` receives a
    /// line for each address that cannot be reached, and each new cause, because calls go on trying for a minute.
    /// It also receives those about properties that have no effect.
    ///
    /// # Errors
    /// If a property is not valid or not supported, or a key or trust store cannot be read.
    pub fn new(
        properties: &Properties,
        client_id: &str,
        report: fn(&str),
    ) -> Result<Self, PropertyError> {
        Self::of_kind(ClientKind::Admin, properties, client_id, report)
    }

    /// Like [`new`](Self::new), for the properties of any kind of client.
    ///
    /// # Errors
    /// See [`new`](Self::new).
    pub fn of_kind(
        kind: ClientKind,
        properties: &Properties,
        client_id: &str,
        report: fn(&str),
    ) -> Result<Self, PropertyError> {
        Self::build(
            kind,
            properties,
            client_id,
            report,
            None,
            Arc::new(LiveClock),
        )
    }

    /// Like [`new`](Self::new), on another network than TCP and with another clock, such as simulated ones.
    ///
    /// # Errors
    /// See [`new`](Self::new).
    pub fn on_network(
        properties: &Properties,
        client_id: &str,
        network: Arc<dyn Connect>,
        clock: Arc<dyn WallClock>,
    ) -> Result<Self, PropertyError> {
        Self::build(
            ClientKind::Admin,
            properties,
            client_id,
            |_| {},
            Some(network),
            clock,
        )
    }

    fn build(
        kind: ClientKind,
        properties: &Properties,
        client_id: &str,
        report: fn(&str),
        network: Option<Arc<dyn Connect>>,
        clock: Arc<dyn WallClock>,
    ) -> Result<Self, PropertyError> {
        // A warning may explain an error that follows.
        warnings(kind, properties)
            .iter()
            .for_each(|text| report(text));

        let (endpoint, bootstrap) = properties.bootstrap(kind)?;
        let size = |name| {
            properties
                .number(name, -1i32)
                .map(|size| u32::try_from(size).ok())
        };
        let tcp = Tcp {
            send_buffer_bytes: size("send.buffer.bytes")?,
            receive_buffer_bytes: size("receive.buffer.bytes")?,
        };
        let options = ConnectionOptions {
            client_id: properties
                .get("client.id")
                .filter(|id| !id.is_empty())
                .unwrap_or(client_id)
                .to_owned(),
            request_timeout: properties.milliseconds("request.timeout.ms", 30_000)?,
            connect_timeout: properties
                .milliseconds("socket.connection.setup.timeout.ms", 10_000)?,
            security: Security::new(properties, report)?,
            connector: Arc::new(Connector::new(network.unwrap_or_else(|| Arc::new(tcp)))),
        };

        let api_timeout = match properties.get("default.api.timeout.ms") {
            Some(_) => properties.milliseconds("default.api.timeout.ms", 0)?,
            None => API_TIMEOUT.max(options.request_timeout),
        };
        let shared = Shared {
            bootstrap,
            endpoint,
            options,
            api_timeout,
            retry_backoff: properties.milliseconds("retry.backoff.ms", 100)?,
            checks_brokers: properties.flag("metadata.cluster.check.enable", true)?,
            report,
            clock,
            state: Mutex::default(),
        };

        Ok(Self {
            shared: Arc::new(shared),
            operation: "fetchMetadata",
            deadline: None,
            retries: true,
            skipping: None,
        })
    }

    /// A handle whose calls fail with their first transient error, for callers that report why a node does not answer.
    #[must_use]
    pub fn without_retries(&self) -> Self {
        Self {
            retries: false,
            ..self.clone()
        }
    }

    /// A handle that does not ask these brokers, and whose operations end after `time` at the latest.
    pub(crate) fn skipping(&self, brokers: BTreeSet<i32>, time: Duration) -> Self {
        Self {
            skipping: Some(Arc::new((brokers, time))),
            ..self.clone()
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.shared
            .state
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the cluster is reached through its controllers.
    #[must_use]
    pub fn endpoint(&self) -> Endpoint {
        self.shared.endpoint
    }

    /// The time in milliseconds since 1970.
    pub(crate) fn now_ms(&self) -> i64 {
        self.shared.clock.now_ms()
    }

    /// Connects to one of the bootstrap addresses, with one attempt at each. The next request uses that connection.
    ///
    /// # Errors
    /// See [`open`](Self::open).
    pub async fn reach(&self) -> Result<(), ClientError> {
        let cluster = self.without_retries().operation("connect");

        if self.shared.bootstrap.len() > 1 {
            // The first one may be a node that hangs.
            cluster.prefer_quickest_bootstrap_address().await?;
        }

        let connection = cluster.take_connection(Route::Any).await?;
        self.return_connection(Route::Any, connection);
        Ok(())
    }

    /// The value of `default.api.timeout.ms`, unless this handle has a shorter time.
    pub(crate) fn api_timeout(&self) -> Duration {
        self.skipping
            .as_ref()
            .map_or(Duration::MAX, |skipping| skipping.1)
            .min(self.shared.api_timeout)
    }

    /// A handle for an operation that runs beside others, and may take until `default.api.timeout.ms`. `name` is its
    /// name in the Java client.
    #[must_use]
    pub fn operation(&self, name: &'static str) -> Self {
        self.operation_within(name, self.api_timeout())
    }

    /// Like [`operation`](Self::operation), until `time` has passed. That also ends a request that is under way.
    #[must_use]
    pub fn operation_within(&self, name: &'static str, time: Duration) -> Self {
        Self {
            operation: name,
            deadline: Some(Instant::now() + time),
            ..self.clone()
        }
    }

    /// A handle that sends each request once, for callers that plan their retries themselves.
    pub(crate) fn single_attempt(&self, name: &'static str) -> Self {
        Self {
            operation: name,
            deadline: None,
            ..self.clone()
        }
    }

    /// Uses this handle for the next [`operation`](Self::operation).
    pub fn begin(&mut self, name: &'static str) {
        self.begin_within(name, self.api_timeout());
    }

    /// Uses this handle for the next [`operation_within`](Self::operation_within).
    pub fn begin_within(&mut self, name: &'static str, time: Duration) {
        self.operation = name;
        self.deadline = Some(Instant::now() + time);
    }

    /// Uses this handle for the next [`single_attempt`](Self::single_attempt).
    pub(crate) fn begin_single_attempt(&mut self, name: &'static str) {
        self.operation = name;
        self.deadline = None;
    }

    /// The time until the operation must have ended, if it has a deadline.
    fn remaining(&self) -> Option<Duration> {
        self.deadline
            .map(|deadline| deadline.saturating_duration_since(Instant::now()))
    }

    /// The time until the operation must have ended, in milliseconds, for the field of a request.
    #[must_use]
    pub fn remaining_ms(&self) -> i32 {
        let remaining = self
            .remaining()
            .unwrap_or(Duration::MAX)
            .min(self.shared.options.request_timeout);
        i32::try_from(remaining.as_millis()).unwrap_or(i32::MAX)
    }

    /// Waits before the next attempt after a transient error.
    ///
    /// # Errors
    /// [`ClientError::TimedOut`] if the operation has no time left, and `error` itself [without
    /// retries](Self::without_retries).
    pub async fn wait_after(&self, error: &ClientError) -> Result<(), ClientError> {
        if !self.retries {
            return Err(error.clone());
        }

        if self
            .remaining()
            .is_none_or(|remaining| remaining <= self.shared.retry_backoff)
        {
            let text = match error {
                ClientError::Disconnected(_) => {
                    format!(
                        "Timed out waiting for a node assignment. Call: {}",
                        self.operation
                    )
                }
                other => format!("Call {} timed out: {other}", self.operation),
            };

            return Err(ClientError::TimedOut(text));
        }

        sleep(self.shared.retry_backoff).await;
        Ok(())
    }

    /// Sends a request, and again if the connection fails, until the operation's time is over.
    ///
    /// # Errors
    /// Any but [`ClientError::Refused`] and [`ClientError::Disconnected`].
    pub async fn call<Q: Request>(
        &self,
        route: Route,
        request: &Q,
    ) -> Result<Q::Response, ClientError> {
        self.call_at_most(route, i16::MAX, request).await
    }

    /// Like [`call`](Self::call), in a version not above the given one.
    ///
    /// # Errors
    /// See [`call`](Self::call).
    pub async fn call_at_most<Q: Request>(
        &self,
        route: Route,
        version: i16,
        request: &Q,
    ) -> Result<Q::Response, ClientError> {
        let mut target = route;
        let mut was_redirected = false;
        loop {
            match self.call_once(target, version, request).await {
                Err(error @ ClientError::Disconnected(_)) => {
                    self.wait_for_node(&error).await?;
                    target = route;
                }
                Ok(response)
                    if route == Route::Any && self.retries && needs_controller(&response) =>
                {
                    if std::mem::replace(&mut was_redirected, true) {
                        self.wait_after(&ClientError::refused(
                            ErrorCode::NotController.code(),
                            None,
                        ))
                        .await?;
                    }

                    target = Box::pin(self.controller()).await?;
                }
                other => return other,
            }
        }
    }

    /// The route to the controller. With ZooKeeper, that is one of the brokers, and the others forward no requests to
    /// it.
    async fn controller(&self) -> Result<Route, ClientError> {
        if self.endpoint() == Endpoint::Controller {
            self.disconnect(Route::Any);
            return Ok(Route::Any);
        }

        let id = self.metadata(Some(&[])).await?.controller_id;
        // During an election there is none.
        Ok(if self.known_node(id).is_some() {
            Route::Node(id)
        } else {
            Route::Any
        })
    }

    /// Reports a failed connection, once for each cause, and waits before the next attempt. Without retries, the caller
    /// reports it.
    pub(crate) async fn wait_for_node(&self, error: &ClientError) -> Result<(), ClientError> {
        if self.retries {
            self.warn_once(error.message());
        }

        self.wait_after(error).await
    }

    pub(crate) fn warn(&self, text: &str) {
        (self.shared.report)(text);
    }

    pub(crate) fn warn_once(&self, text: String) {
        let is_new = self.state().reported.insert(text.clone());
        if is_new {
            self.warn(&text);
        }
    }

    /// Like [`call`](Self::call), and retries as long as `check` finds a transient error.
    ///
    /// # Errors
    /// See [`call`](Self::call), and the other errors of `check`.
    pub async fn ask<Q: Request>(
        &self,
        route: Route,
        request: &Q,
        check: fn(&Q::Response) -> Result<(), ClientError>,
    ) -> Result<Q::Response, ClientError> {
        loop {
            let response = self.call(route, request).await?;
            match check(&response) {
                Err(error) if error.is_transient() => {
                    // Another controller may be active now.
                    self.disconnect(route);
                    self.wait_after(&error).await?;
                }
                checked => return checked.map(|()| response),
            }
        }
    }

    /// Like [`ask`](Self::ask) at the coordinator of `key`, in a version not above the given one. Returns its route,
    /// too.
    ///
    /// # Errors
    /// See [`ask`](Self::ask).
    pub async fn ask_coordinator<Q: Request>(
        &self,
        (kind, key): (CoordinatorKind, &str),
        version: i16,
        request: &Q,
        check: fn(&Q::Response) -> Result<(), ClientError>,
    ) -> Result<(Route, Q::Response), ClientError> {
        loop {
            let route = self.coordinator(kind, key).await?;
            let called = self.call_once(route, version, request).await;
            match called.and_then(|response| check(&response).map(|()| (route, response))) {
                Err(error) if error.is_transient() => self.wait_after(&error).await?,
                other => return other,
            }
        }
    }

    /// Sends a request once, for callers that look for another node if this one is gone.
    pub(crate) async fn call_once<Q: Request>(
        &self,
        route: Route,
        version: i16,
        request: &Q,
    ) -> Result<Q::Response, ClientError> {
        let mut connection = self.take_connection(route).await?;
        // A call that fails or is cancelled closes its connection, where the next request could wait behind it.
        let response = within(self.remaining(), connection.call_at_most(version, request)).await;
        let response = response.unwrap_or_else(|| Err(no_answer(connection.address())));
        if response.is_ok() || matches!(response, Err(ClientError::Unsupported(_))) {
            self.return_connection(route, connection);
        } else {
            self.disconnect(route);
            self.avoid(connection.address());
        }

        response
    }

    /// The highest version of a request that a node supports. Makes one attempt to connect.
    pub(crate) async fn version_of<Q: Request>(&self, route: Route) -> Result<i16, ClientError> {
        let connection = self.take_connection(route).await?;
        let version = connection.version_of::<Q>();
        self.return_connection(route, connection);
        version
    }

    /// Like [`version_of`](Self::version_of), and retries until the operation's time is over.
    pub(crate) async fn wait_for_version<Q: Request>(
        &self,
        route: Route,
    ) -> Result<i16, ClientError> {
        loop {
            match self.version_of::<Q>(route).await {
                Err(error) if error.is_transient() => self.wait_for_node(&error).await?,
                other => return other,
            }
        }
    }

    /// Requires a node to speak at least this version of an API. Earlier versions would drop the field that `feature`
    /// needs.
    ///
    /// # Errors
    /// [`ClientError::TooOld`], and see [`call`](Self::call).
    pub async fn require<Q: Request>(
        &self,
        route: Route,
        version: i16,
        feature: &str,
    ) -> Result<(), ClientError> {
        if self.wait_for_version::<Q>(route).await? >= version {
            return Ok(());
        }

        Err(ClientError::TooOld {
            feature: feature.to_owned(),
            api: Q::KEY.name(),
            version,
        })
    }

    /// An idle connection for a route, or else a new one.
    async fn take_connection(&self, route: Route) -> Result<Connection, ClientError> {
        if let (Route::Node(broker), Some(skipping)) = (route, &self.skipping)
            && skipping.0.contains(&broker)
        {
            return Err(ClientError::Skipped { broker });
        }

        let idle = self.state().idle.get_mut(&route).and_then(|idle| {
            idle.retain(|connection| !connection.has_ended());
            idle.pop()
        });
        match idle {
            Some(connection) => Ok(connection),
            None => self.open(route).await,
        }
    }

    fn return_connection(&self, route: Route, connection: Connection) {
        let mut state = self.state();
        let is_current = match route {
            Route::Any => true,
            Route::Node(id) => state
                .nodes
                .get(&id)
                .is_some_and(|node| connection.leads_to(node)),
        };

        if is_current
            && let idle = state.idle.entry(route).or_default()
            && idle.len() < IDLE_CONNECTIONS_MAX
        {
            idle.push(connection);
        }
    }

    /// Opens another connection, for a caller that uses it alone.
    ///
    /// # Errors
    /// [`ClientError::Disconnected`] if no address answers, and the errors of TLS and the login.
    pub async fn open(&self, route: Route) -> Result<Connection, ClientError> {
        match route {
            Route::Node(id) => {
                self.open_node(&self.node(id).await?, self.remaining())
                    .await
            }
            Route::Any if self.shared.endpoint == Endpoint::Controller => {
                self.open_active_controller().await
            }
            Route::Any => self.open_any().await,
        }
    }

    /// Like [`open`](Self::open), for a task of its own. `None` if no metadata has named the node.
    pub(crate) fn opening(
        &self,
        id: i32,
    ) -> Option<impl Future<Output = Result<Connection, ClientError>> + use<>> {
        let node = self.known_node(id)?;
        let cluster = self.clone();
        Some(async move { cluster.open_node(&node, None).await })
    }

    /// Opens a connection to a node. A failure says where the address has come from, unless the user has named it.
    async fn open_node(
        &self,
        node: &Node,
        time: Option<Duration>,
    ) -> Result<Connection, ClientError> {
        let is_named = self
            .shared
            .bootstrap
            .iter()
            .any(|(host, port)| *host == node.host && *port == node.port);

        let opened = self
            .open_within(time, (&node.host, node.port), self.expected_node(node.id))
            .await;
        opened.map_err(|error| match error {
            // After a misrouted connection, the node is forgotten, and the error has said why.
            ClientError::Disconnected(text) if !is_named && self.known_node(node.id).is_some() => {
                let text = text.trim_end_matches('.');
                let id = node.id;
                ClientError::Disconnected(format!(
                    "{text}; node {id} has this address in its advertised.listeners"
                ))
            }
            other => other,
        })
    }

    /// The hosts and ports of the configuration.
    pub(crate) fn bootstrap_addresses(&self) -> &[(String, u16)] {
        &self.shared.bootstrap
    }

    /// Opens a connection to an address, with the same settings as all others.
    ///
    /// # Errors
    /// [`ClientError::Disconnected`] if the address does not answer, and the errors of TLS and the login.
    pub async fn open_address(&self, host: &str, port: u16) -> Result<Connection, ClientError> {
        self.open_within(self.remaining(), (host, port), None).await
    }

    async fn open_within(
        &self,
        time: Option<Duration>,
        (host, port): (&str, u16),
        expected: Option<ExpectedNode>,
    ) -> Result<Connection, ClientError> {
        let deadline = time.map(|time| Instant::now() + time.max(REQUEST_TIME_MIN));
        // Connecting ends first, so that its error can name the cause.
        match within(
            time,
            Box::pin(Connection::open(
                (host, port),
                expected,
                deadline,
                &self.shared.options,
            )),
        )
        .await
        {
            Some(Err(error)) if error.code() == Some(ErrorCode::RebootstrapRequired) => {
                self.rebootstrap();

                // Callers that look for leaders or coordinators again would end with a timeout that names no cause.
                if self.retries {
                    self.warn_once(error.message());
                }

                Err(ClientError::Disconnected(error.message()))
            }
            Some(opened) => opened,
            None => Err(no_answer(&format!("{host}:{port}"))),
        }
    }

    /// What the node with this id must confirm when a connection opens (KIP-1242).
    fn expected_node(&self, node_id: i32) -> Option<ExpectedNode> {
        if !self.shared.checks_brokers {
            return None;
        }

        let cluster_id = self.state().cluster_id.clone()?;
        Some(ExpectedNode {
            cluster_id,
            node_id,
        })
    }

    /// Forgets the cluster, whose addresses are out of date. The next request starts at the bootstrap addresses.
    fn rebootstrap(&self) {
        let mut state = self.state();
        *state = State {
            reported: std::mem::take(&mut state.reported),
            ..State::default()
        };
    }

    /// Closes the idle connections for a route, after an error. The next use opens another one.
    pub fn disconnect(&self, route: Route) {
        self.state().idle.remove(&route);
    }

    /// Lets [`Route::Any`] lead to another node than the one at `address`, whose connection has failed. If that node
    /// hangs, asking it for its successor would cost `request.timeout.ms` again for each of its names.
    pub(crate) fn avoid(&self, address: &str) {
        let mut state = self.state();
        let others = state
            .nodes
            .values()
            .filter(|node| node.address() != address);
        let others: Vec<(String, u16)> =
            others.map(|node| (node.host.clone(), node.port)).collect();

        // A bootstrap address may be another name of the same node.
        let is_elsewhere = state
            .preferred
            .as_ref()
            .is_some_and(|it| others.contains(it));
        if !is_elsewhere && let Some(other) = others.into_iter().next() {
            state.preferred = Some(other);
            state.idle.remove(&Route::Any);
        }
    }

    /// Like [`avoid`](Self::avoid), for the node with this id.
    pub(crate) fn avoid_node(&self, id: i32) {
        if let Some(node) = self.known_node(id) {
            self.avoid(&node.address());
        }
    }

    /// Lets [`Route::Any`] lead to one of these nodes, if there is one.
    pub(crate) fn prefer<'a>(&self, nodes: impl Iterator<Item = &'a Node>) {
        let mut state = self.state();
        let nodes = Vec::from_iter(nodes);
        let Some(first) = nodes.first() else { return };

        if let Some(idle) = state.idle.get_mut(&Route::Any) {
            idle.retain(|connection| nodes.iter().any(|node| connection.leads_to(node)));
        }

        if !nodes.iter().any(|node| {
            state
                .preferred
                .as_ref()
                .is_some_and(|it| it.0 == node.host && it.1 == node.port)
        }) {
            state.preferred = Some((first.host.clone(), first.port));
        }
    }

    /// Sends the next requests for [`Route::Any`] to this broker, if a response has named it.
    pub fn turn_to(&self, id: i32) {
        self.prefer(self.known_node(id).iter());
    }

    /// Whether new connections for [`Route::Any`] go to the address that a broker has in this response.
    #[must_use]
    pub fn prefers_one_of(&self, metadata: &MetadataResponse) -> bool {
        let preferred = self.state().preferred.clone();
        brokers_in(metadata).any(|node| preferred == Some((node.host, node.port)))
    }

    /// Takes over the brokers that another client of the same listener knows, and the one that it asks first.
    pub fn learn_from(&self, other: &Self) {
        let learned = {
            let known = other.state();
            let cluster_id = known.cluster_id.clone();
            let nodes = known.nodes.clone();
            let preferred = known.preferred.clone();

            State {
                cluster_id,
                nodes,
                preferred,
                ..State::default()
            }
        };

        *self.state() = learned;
    }

    /// Lets [`Route::Any`] lead to the bootstrap address that first accepts a connection. There must be an address.
    pub(crate) async fn prefer_quickest_bootstrap_address(&self) -> Result<(), ClientError> {
        let attempts = self.shared.bootstrap.clone().into_iter().map(|address| {
            Box::pin(async move {
                self.open_address(&address.0, address.1)
                    .await
                    .map(|_| address)
            })
        });

        let (address, _) = futures_util::future::select_ok(attempts).await?;
        self.state().preferred = Some(address);
        Ok(())
    }

    async fn open_any(&self) -> Result<Connection, ClientError> {
        let (addresses, node_ids): (Vec<(String, u16)>, BTreeMap<_, _>) = {
            let state = self.state();
            let known = state
                .nodes
                .values()
                .map(|node| ((node.host.clone(), node.port), node.id));
            let all = self
                .shared
                .bootstrap
                .iter()
                .cloned()
                .chain(known.clone().map(|(address, _)| address));

            let others = all.filter(|address| state.preferred.as_ref() != Some(address));

            // A bootstrap address may lead to any broker.
            let node_ids = known
                .filter(|(address, _)| !self.shared.bootstrap.contains(address))
                .collect();
            (
                state.preferred.iter().cloned().chain(others).collect(),
                node_ids,
            )
        };

        let expected = |address: &(String, u16)| self.expected_node(*node_ids.get(address)?);
        let addresses: Vec<_> = addresses
            .into_iter()
            .map(|address| (expected(&address), address))
            .collect();

        let mut failure = ClientError::Disconnected("there is no address".to_owned());
        let mut addresses = addresses.into_iter().peekable();
        while let Some((expected, (host, port))) = addresses.next() {
            // A node that hangs must leave time for the others.
            let time = self.remaining().map(|time| {
                if addresses.peek().is_some() {
                    time / 2
                } else {
                    time
                }
            });

            match self.open_within(time, (&host, port), expected).await {
                Ok(connection) => {
                    self.state().preferred = Some((host, port));
                    return Ok(connection);
                }
                Err(error @ ClientError::Disconnected(_)) => failure = error,
                // Others would refuse the same account or certificate.
                Err(error) => return Err(error),
            }
        }

        Err(failure)
    }

    async fn open_active_controller(&self) -> Result<Connection, ClientError> {
        let mut first = self.open_any().await?;
        let described = within(self.remaining(), first.call(&self.describe_request())).await;

        let described = described.ok_or_else(|| no_answer(first.address()))??;
        let active = self
            .described_nodes(&described)?
            .into_iter()
            .find(|node| node.id == described.controller_id);
        let active = active
            .ok_or_else(|| ClientError::Disconnected("no controller is active".to_owned()))?;
        if first.leads_to(&active) {
            Ok(first)
        } else {
            self.open_within(
                self.remaining(),
                (&active.host, active.port),
                self.expected_node(active.id),
            )
            .await
        }
    }

    /// The ids of the nodes that responses have named.
    pub(crate) fn known_node_ids(&self) -> Vec<i32> {
        self.state().nodes.keys().copied().collect()
    }

    /// The node with this id, if a response has named it.
    pub(crate) fn known_node(&self, id: i32) -> Option<Node> {
        self.state().nodes.get(&id).cloned()
    }

    /// The node with this id. Asks for all nodes if no response has named it.
    pub(crate) async fn node(&self, id: i32) -> Result<Node, ClientError> {
        if let Some(node) = self.known_node(id) {
            return Ok(node);
        }
        Box::pin(self.nodes()).await?;
        self.known_node(id)
            .ok_or_else(|| ClientError::Disconnected(format!("node {id} is not available")))
    }

    /// Notes the address of a node, which may have changed.
    pub(crate) fn remember(&self, node: Node) {
        let mut state = self.state();
        if let Some(idle) = state.idle.get_mut(&Route::Node(node.id)) {
            idle.retain(|connection| connection.leads_to(&node));
        }

        state.nodes.insert(node.id, node);
    }

    /// Notes the cluster and the brokers that a response names.
    pub(crate) fn remember_brokers(&self, metadata: &MetadataResponse) {
        self.state().cluster_id.clone_from(&metadata.cluster_id);
        brokers_in(metadata).for_each(|node| self.remember(node));
    }

    /// The metadata of these topics, or of all with `None`. Never creates a topic.
    ///
    /// # Errors
    /// See [`call`](Self::call).
    pub async fn metadata(
        &self,
        topics: Option<&[String]>,
    ) -> Result<MetadataResponse, ClientError> {
        let named = |name: &String| MetadataRequestTopic {
            name: Some(name.clone()),
            ..Default::default()
        };
        let request = MetadataRequest {
            topics: topics.map(|topics| topics.iter().map(named).collect()),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let metadata = self.call(Route::Any, &request).await?;
        ClientError::check(metadata.error_code, None)?;
        self.remember_brokers(&metadata);

        Ok(metadata)
    }

    /// The brokers that are alive, or all controllers if those are asked; ordered by id.
    ///
    /// # Errors
    /// See [`call`](Self::call).
    pub async fn nodes(&self) -> Result<Vec<Node>, ClientError> {
        let mut nodes = match self.endpoint() {
            // Controllers do not serve Metadata.
            Endpoint::Controller => {
                self.described_nodes(&self.call(Route::Any, &self.describe_request()).await?)?
            }
            Endpoint::Broker => brokers_in(&self.metadata(Some(&[])).await?).collect(),
        };

        nodes.sort_by_key(|node| node.id);

        let is_listed = |id: &i32| nodes.binary_search_by_key(id, |node| node.id).is_ok();
        let mut state = self.state();
        state.nodes.retain(|id, _| is_listed(id));
        state
            .idle
            .retain(|route, _| !matches!(route, Route::Node(id) if !is_listed(id)));

        Ok(nodes)
    }

    /// The request for the nodes of the kind that the bootstrap addresses belong to.
    pub(crate) fn describe_request(&self) -> DescribeClusterRequest {
        DescribeClusterRequest {
            endpoint_type: self.endpoint() as i8,
            ..Default::default()
        }
    }

    /// The nodes in a response. Notes the addresses of those that are alive.
    pub(crate) fn described_nodes(
        &self,
        described: &DescribeClusterResponse,
    ) -> Result<Vec<Node>, ClientError> {
        ClientError::check(described.error_code, described.error_message.as_deref())?;

        let nodes = described.brokers.iter().map(|it| Node {
            is_fenced: it.is_fenced,
            ..Node::new(it.broker_id, it.host.clone(), it.port, it.rack.clone())
        });
        let nodes: Vec<Node> = nodes.collect();

        self.state().cluster_id = Some(described.cluster_id.clone());
        nodes
            .iter()
            .filter(|node| !node.is_fenced)
            .for_each(|node| self.remember(node.clone()));

        Ok(nodes)
    }

    /// The route to the coordinator of a group or transactional id. Waits until there is one.
    ///
    /// # Errors
    /// See [`call`](Self::call), and [`ClientError::Refused`] for errors that are not transient.
    pub async fn coordinator(
        &self,
        kind: CoordinatorKind,
        key: &str,
    ) -> Result<Route, ClientError> {
        loop {
            let mut found = find_coordinators(self, kind, vec![key.to_owned()]).await?;
            match found.remove(key).unwrap_or_else(|| Err(unanswered())) {
                Err(error) if error.is_transient() => self.wait_after(&error).await?,
                other => return other.map(Route::Node),
            }
        }
    }
}

/// Gives a request the time that its operation has left, if that is limited. `None` if it takes longer.
async fn within<T>(time: Option<Duration>, request: impl Future<Output = T>) -> Option<T> {
    match time {
        Some(time) => timeout(time.max(REQUEST_TIME_MIN), request).await.ok(),
        None => Some(request.await),
    }
}

fn brokers_in(metadata: &MetadataResponse) -> impl Iterator<Item = Node> {
    metadata
        .brokers
        .iter()
        .map(|it| Node::new(it.node_id, it.host.clone(), it.port, it.rack.clone()))
}

/// Whether the node has refused a request that only the active controller serves.
fn needs_controller(response: &impl Message) -> bool {
    let mut is_refused = false;
    response.visit_errors(&mut |code| is_refused |= code == ErrorCode::NotController.code());
    is_refused
}

#[cfg(test)]
mod tests {
    use dohle_protocol::ApiKey;
    use dohle_protocol::messages::metadata_response::MetadataResponseBroker;
    use dohle_protocol::messages::{
        ApiVersionsRequest, ApiVersionsResponse, ListGroupsRequest, ListGroupsResponse,
    };

    use super::*;
    use crate::scripted_broker::{Exchange, ScriptedBroker};

    /// Sends a request to broker 1 in the background.
    fn call_broker(
        properties: &Properties,
    ) -> tokio::task::JoinHandle<Result<ListGroupsResponse, ClientError>> {
        let cluster = Cluster::new(properties, "test", |_| {})
            .unwrap()
            .operation("listGroups");
        tokio::spawn(async move {
            cluster
                .call(Route::Node(1), &ListGroupsRequest::default())
                .await
        })
    }

    /// The first request of the next connection, which must expect this broker of this cluster.
    async fn next_connection(
        broker: &mut ScriptedBroker,
        cluster_id: Option<&str>,
        node_id: i32,
    ) -> Exchange {
        let exchange = broker.next(ApiKey::ApiVersions).await;
        let request: ApiVersionsRequest = exchange.request();
        assert_eq!(
            (request.cluster_id.as_deref(), request.node_id),
            (cluster_id, node_id)
        );

        exchange
    }

    /// Answers at the bootstrap address, as broker 1 of a cluster.
    async fn bootstrap(broker: &mut ScriptedBroker, cluster_id: &str) {
        let exchange = next_connection(broker, None, -1).await;
        broker.answer(exchange);

        let (host, port) = broker
            .properties("")
            .bootstrap(ClientKind::Admin)
            .unwrap()
            .1
            .remove(0);

        let brokers = vec![MetadataResponseBroker {
            node_id: 1,
            host,
            port: port.into(),
            rack: None,
        }];

        let metadata = MetadataResponse {
            brokers,
            cluster_id: Some(cluster_id.to_owned()),
            ..Default::default()
        };
        broker.next(ApiKey::Metadata).await.answer(&metadata);
    }

    #[tokio::test]
    async fn misrouted_client_starts_again_at_its_bootstrap_address() {
        let mut broker = ScriptedBroker::start().await;
        let call = call_broker(&broker.properties("retry.backoff.ms=1"));
        bootstrap(&mut broker, "old").await;

        let refusal = ApiVersionsResponse {
            error_code: ErrorCode::RebootstrapRequired.code(),
            ..Default::default()
        };
        next_connection(&mut broker, Some("old"), 1)
            .await
            .answer(&refusal);

        bootstrap(&mut broker, "new").await;

        let exchange = next_connection(&mut broker, Some("new"), 1).await;
        broker.answer(exchange);
        broker
            .next(ApiKey::ListGroups)
            .await
            .answer(&ListGroupsResponse::default());
        call.await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn misrouted_connection_is_reported_no_matter_who_retries() {
        let mut broker = ScriptedBroker::start().await;
        let cluster = Cluster::new(&broker.properties(""), "test", |_| {})
            .unwrap()
            .operation("listOffsets");
        let opener = cluster.clone();
        let opening = tokio::spawn(async move { opener.open(Route::Node(1)).await.map(drop) });
        bootstrap(&mut broker, "cluster").await;

        let refusal = ApiVersionsResponse {
            error_code: ErrorCode::RebootstrapRequired.code(),
            ..Default::default()
        };
        next_connection(&mut broker, Some("cluster"), 1)
            .await
            .answer(&refusal);

        let text = opening.await.unwrap().unwrap_err().message();
        assert!(
            text.contains("leads to another node than node 1 of cluster cluster"),
            "{text}"
        );
        assert_eq!(cluster.state().reported, BTreeSet::from([text]));
    }

    #[tokio::test]
    async fn check_of_the_cluster_can_be_disabled() {
        let mut broker = ScriptedBroker::start().await;
        let _call = call_broker(&broker.properties("metadata.cluster.check.enable=false"));
        bootstrap(&mut broker, "cluster").await;
        next_connection(&mut broker, None, -1).await;
    }
}
