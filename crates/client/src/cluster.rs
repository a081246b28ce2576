//! Finds the node that a request is for, and asks again after errors that pass.

use std::collections::BTreeMap;
use std::time::Duration;

use dohle_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use dohle_protocol::messages::{DescribeClusterRequest, FindCoordinatorRequest, MetadataRequest, MetadataResponse};
use dohle_protocol::{ErrorCode, Message, Request};
use tokio::time::{Instant, sleep};

use crate::connection::{Connection, ConnectionOptions};
use crate::errors::ClientError;
use crate::properties::{Properties, PropertyError};
use crate::security::Security;

/// Which kind of node the bootstrap addresses belong to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Endpoint {
    /// Brokers.
    Broker,
    /// Controllers, which answer administrative requests only.
    Controller,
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
    /// Its id.
    pub id: i32,
    /// The host that clients connect to.
    pub host: String,
    /// The port that clients connect to.
    pub port: u16,
    /// Its rack.
    pub rack: Option<String>,
    /// Whether it is registered but not alive. Known only if it was asked for.
    pub is_fenced: bool,
}

/// A cluster, as a tool sees it.
#[derive(Debug)]
pub struct Cluster {
    bootstrap: Vec<(String, u16)>,
    endpoint: Endpoint,
    options: ConnectionOptions,
    api_timeout: Duration,
    retry_backoff: Duration,
    nodes: BTreeMap<i32, Node>,
    connections: BTreeMap<Route, Connection>,
    /// The name of the call under way in the Java client, for the text of its errors.
    operation: &'static str,
    deadline: Instant,
    /// Failed connections that were reported.
    reported: Vec<String>,
    report: fn(&str),
}

impl Cluster {
    /// Prepares to speak with the cluster that the properties name. Connects with the first call. `report` receives a line for
    /// each address that cannot be reached, and each new cause, because calls go on trying for a minute.
    ///
    /// # Errors
    /// If a property is not valid or not supported, or a key or trust store cannot be read.
    pub fn new(properties: &Properties, client_id: &str, report: fn(&str)) -> Result<Self, PropertyError> {
        let (endpoint, bootstrap) = properties.bootstrap()?;
        let options = ConnectionOptions {
            client_id: properties.get("client.id").filter(|id| !id.is_empty()).unwrap_or(client_id).to_owned(),
            request_timeout: properties.milliseconds("request.timeout.ms", 30_000)?,
            connect_timeout: properties.milliseconds("socket.connection.setup.timeout.ms", 10_000)?,
            security: Security::new(properties)?,
        };
        Ok(Self {
            bootstrap,
            endpoint,
            options,
            api_timeout: properties.milliseconds("default.api.timeout.ms", 60_000)?,
            retry_backoff: properties.milliseconds("retry.backoff.ms", 100)?,
            nodes: BTreeMap::new(),
            connections: BTreeMap::new(),
            operation: "fetchMetadata",
            deadline: Instant::now(),
            reported: Vec::new(),
            report,
        })
    }

    /// Whether the cluster is reached through its controllers.
    #[must_use]
    pub fn endpoint(&self) -> Endpoint {
        self.endpoint
    }

    /// The value of `default.api.timeout.ms`.
    pub(crate) fn api_timeout(&self) -> Duration {
        self.api_timeout
    }

    /// Begins an operation, which may take until `default.api.timeout.ms`. `name` is its name in the Java client.
    pub fn begin(&mut self, name: &'static str) {
        self.begin_within(name, self.api_timeout);
    }

    /// Begins an operation that may take until `time` has passed. Without any time, each request is sent once.
    pub fn begin_within(&mut self, name: &'static str, time: Duration) {
        self.operation = name;
        self.deadline = Instant::now() + time;
    }

    /// The time until the operation must have ended, in milliseconds, for the field of a request.
    #[must_use]
    pub fn remaining_ms(&self) -> i32 {
        let remaining = self.deadline.saturating_duration_since(Instant::now()).min(self.options.request_timeout);
        i32::try_from(remaining.as_millis()).unwrap_or(i32::MAX)
    }

    /// Waits before the next attempt after a transient error.
    ///
    /// # Errors
    /// [`ClientError::TimedOut`] if the operation has no time left.
    pub async fn wait_after(&mut self, error: &ClientError) -> Result<(), ClientError> {
        if Instant::now() + self.retry_backoff >= self.deadline {
            let text = match error {
                ClientError::Disconnected(_) => {
                    format!("Timed out waiting for a node assignment. Call: {}", self.operation)
                }
                other => format!("Call {} timed out: {other}", self.operation),
            };
            return Err(ClientError::TimedOut(text));
        }
        sleep(self.retry_backoff).await;
        Ok(())
    }

    /// Sends a request, and again if the connection fails, until the operation's time is over.
    ///
    /// # Errors
    /// Any but [`ClientError::Refused`] and [`ClientError::Disconnected`].
    pub async fn call<Q: Request>(&mut self, route: Route, request: &Q) -> Result<Q::Response, ClientError> {
        self.call_at_most(route, i16::MAX, request).await
    }

    /// Like [`call`](Self::call), in a version not above the given one.
    ///
    /// # Errors
    /// See [`call`](Self::call).
    pub async fn call_at_most<Q: Request>(
        &mut self,
        route: Route,
        version: i16,
        request: &Q,
    ) -> Result<Q::Response, ClientError> {
        let mut was_redirected = false;
        loop {
            match self.call_once(route, version, request).await {
                Err(error @ ClientError::Disconnected(_)) => self.wait_for_node(&error).await?,
                Ok(response) if route == Route::Any && needs_controller(&response) => {
                    if std::mem::replace(&mut was_redirected, true) {
                        self.wait_after(&ClientError::refused(ErrorCode::NotController.code(), None)).await?;
                    }
                    Box::pin(self.turn_to_controller()).await?;
                }
                other => return other,
            }
        }
    }

    /// Leads [`Route::Any`] to the controller. With ZooKeeper, that is one of the brokers, and the others forward no requests to it.
    async fn turn_to_controller(&mut self) -> Result<(), ClientError> {
        if self.endpoint == Endpoint::Controller {
            self.disconnect(Route::Any);
            return Ok(());
        }
        let controller = self.metadata(Some(&[])).await?.controller_id;
        match self.open(Route::Node(controller)).await {
            Ok(connection) => drop(self.connections.insert(Route::Any, connection)),
            // Another one is about to be elected.
            Err(ClientError::Disconnected(_)) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Reports a failed connection, once for each cause, and waits before the next attempt.
    async fn wait_for_node(&mut self, error: &ClientError) -> Result<(), ClientError> {
        self.warn_once(error.message());
        self.wait_after(error).await
    }

    pub(crate) fn warn(&self, text: &str) {
        (self.report)(text);
    }

    pub(crate) fn warn_once(&mut self, text: String) {
        if !self.reported.contains(&text) {
            self.warn(&text);
            self.reported.push(text);
        }
    }

    /// Reports those of these properties that are set: the Java client follows them, and this one does not.
    pub fn warn_of_ignored(&self, properties: &Properties, names: &[&str]) {
        for name in names.iter().filter(|name| properties.text(name).is_some()) {
            self.warn(&format!("The property {name} has no effect in this tool"));
        }
    }

    /// Like [`call`](Self::call), and asks again as long as `check` finds an error that passes.
    ///
    /// # Errors
    /// See [`call`](Self::call), and the other errors of `check`.
    pub async fn ask<Q: Request>(
        &mut self,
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

    /// Like [`ask`](Self::ask) at the coordinator of `key`, in a version not above the given one. Returns its route, too.
    ///
    /// # Errors
    /// See [`ask`](Self::ask).
    pub async fn ask_coordinator<Q: Request>(
        &mut self,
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
        &mut self,
        route: Route,
        version: i16,
        request: &Q,
    ) -> Result<Q::Response, ClientError> {
        let called = self.connection(route).await?.call_at_most(version, request).await;
        called.inspect_err(|_| self.disconnect(route))
    }

    /// Like [`connection`](Self::connection), and tries again until the operation's time is over.
    ///
    /// # Errors
    /// See [`call`](Self::call).
    pub async fn reach(&mut self, route: Route) -> Result<&mut Connection, ClientError> {
        while let Err(error) = self.connection(route).await {
            if !error.is_transient() {
                return Err(error);
            }
            self.wait_for_node(&error).await?;
        }
        self.connection(route).await
    }

    /// Requires a node to speak at least this version of an API. Earlier versions would drop the field that `feature` needs.
    ///
    /// # Errors
    /// [`ClientError::Unsupported`], and see [`call`](Self::call).
    pub async fn require<Q: Request>(&mut self, route: Route, version: i16, feature: &str) -> Result<(), ClientError> {
        if self.reach(route).await?.version_of::<Q>()? >= version {
            return Ok(());
        }
        let api = Q::KEY.name();
        Err(ClientError::Unsupported(format!(
            "The node is too old for {feature}, which needs version {version} of {api}"
        )))
    }

    /// The connection for a route, opened if there is none.
    ///
    /// # Errors
    /// [`ClientError::Disconnected`] if no address answers, and the errors of TLS and the login.
    pub async fn connection(&mut self, route: Route) -> Result<&mut Connection, ClientError> {
        if !self.connections.contains_key(&route) {
            let connection = self.open(route).await?;
            self.connections.insert(route, connection);
        }
        Ok(self.connections.get_mut(&route).expect("it was just opened"))
    }

    /// Opens another connection, for a caller that uses it alone.
    ///
    /// # Errors
    /// [`ClientError::Disconnected`] if no address answers, and the errors of TLS and the login.
    pub async fn open(&mut self, route: Route) -> Result<Connection, ClientError> {
        match route {
            Route::Node(id) => {
                let node = self.node(id).await?;
                Connection::open(&node.host, node.port, &self.options).await
            }
            Route::Any if self.endpoint == Endpoint::Controller => self.open_active_controller().await,
            Route::Any => self.open_any().await,
        }
    }

    /// Like [`open`](Self::open), for a task of its own. `None` if no metadata has named the node.
    pub(crate) fn opening(&self, id: i32) -> Option<impl Future<Output = Result<Connection, ClientError>> + use<>> {
        let (node, options) = (self.nodes.get(&id)?.clone(), self.options.clone());
        Some(async move { Connection::open(&node.host, node.port, &options).await })
    }

    /// Opens a connection to an address, with the same settings as all others.
    ///
    /// # Errors
    /// [`ClientError::Disconnected`] if the address does not answer, and the errors of TLS and the login.
    pub async fn open_address(&self, host: &str, port: u16) -> Result<Connection, ClientError> {
        Connection::open(host, port, &self.options).await
    }

    /// Closes the connection for a route, after an error. The next use opens another one.
    pub fn disconnect(&mut self, route: Route) {
        self.connections.remove(&route);
    }

    async fn open_any(&self) -> Result<Connection, ClientError> {
        let mut failure = ClientError::Disconnected("there is no address".to_owned());
        let known = self.nodes.values().map(|node| (&node.host, node.port));
        for (host, port) in self.bootstrap.iter().map(|(host, port)| (host, *port)).chain(known) {
            match Connection::open(host, port, &self.options).await {
                Err(error @ ClientError::Disconnected(_)) => failure = error,
                // Others would refuse the same account or certificate.
                other => return other,
            }
        }
        Err(failure)
    }

    async fn open_active_controller(&mut self) -> Result<Connection, ClientError> {
        let mut first = self.open_any().await?;
        let described = first.call(&DescribeClusterRequest { endpoint_type: 2, ..Default::default() }).await?;
        ClientError::check(described.error_code, described.error_message.as_deref())?;
        let active = described.brokers.iter().find(|node| node.broker_id == described.controller_id);
        let active = active.ok_or_else(|| ClientError::Disconnected("no controller is active".to_owned()))?;
        let port = u16::try_from(active.port).unwrap_or(0);
        if first.address() == format!("{}:{port}", active.host) {
            return Ok(first);
        }
        Connection::open(&active.host, port, &self.options).await
    }

    async fn node(&mut self, id: i32) -> Result<Node, ClientError> {
        if let Some(node) = self.nodes.get(&id) {
            return Ok(node.clone());
        }
        Box::pin(self.nodes()).await?;
        self.nodes.get(&id).cloned().ok_or_else(|| ClientError::Disconnected(format!("node {id} is not available")))
    }

    /// The metadata of these topics, or of all with `None`. Never creates a topic.
    ///
    /// # Errors
    /// See [`call`](Self::call).
    pub async fn metadata(&mut self, topics: Option<&[String]>) -> Result<MetadataResponse, ClientError> {
        let named = |name: &String| dohle_protocol::messages::metadata_request::MetadataRequestTopic {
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
        for broker in &metadata.brokers {
            let node = Node {
                id: broker.node_id,
                host: broker.host.clone(),
                port: u16::try_from(broker.port).unwrap_or(0),
                rack: broker.rack.clone(),
                is_fenced: false,
            };
            // Its address may have changed.
            if self.nodes.insert(node.id, node.clone()).is_some_and(|before| before != node) {
                self.connections.remove(&Route::Node(node.id));
            }
        }
        Ok(metadata)
    }

    /// The brokers that are alive, or all controllers if those are asked; ordered by id.
    ///
    /// # Errors
    /// See [`call`](Self::call).
    pub async fn nodes(&mut self) -> Result<Vec<Node>, ClientError> {
        if self.endpoint == Endpoint::Controller {
            return self.controllers().await;
        }
        let alive = self.metadata(Some(&[])).await?;
        let ids: Vec<i32> = alive.brokers.iter().map(|broker| broker.node_id).collect();
        self.nodes.retain(|id, _| ids.contains(id));
        Ok(self.nodes.values().cloned().collect())
    }

    /// The controllers, which do not serve Metadata.
    async fn controllers(&mut self) -> Result<Vec<Node>, ClientError> {
        let request = DescribeClusterRequest { endpoint_type: 2, ..Default::default() };
        let described = self.call(Route::Any, &request).await?;
        ClientError::check(described.error_code, described.error_message.as_deref())?;
        let node = |it: DescribeClusterBroker| Node {
            id: it.broker_id,
            host: it.host,
            port: u16::try_from(it.port).unwrap_or(0),
            rack: it.rack,
            is_fenced: it.is_fenced,
        };
        let mut controllers: Vec<Node> = described.brokers.into_iter().map(node).collect();
        controllers.sort_by_key(|node| node.id);
        self.nodes = controllers.iter().map(|node| (node.id, node.clone())).collect();
        Ok(controllers)
    }

    /// The route to the coordinator of a group or transactional id. Waits until there is one.
    ///
    /// # Errors
    /// See [`call`](Self::call), and [`ClientError::Refused`] for errors that do not pass.
    pub async fn coordinator(&mut self, kind: CoordinatorKind, key: &str) -> Result<Route, ClientError> {
        let request = FindCoordinatorRequest {
            key: key.to_owned(),
            key_type: kind as i8,
            coordinator_keys: vec![key.to_owned()],
        };
        loop {
            let found = self.call(Route::Any, &request).await?;
            // Before version 4 there is no list.
            let (code, message, node) = match found.coordinators.into_iter().next() {
                Some(first) => (first.error_code, first.error_message, (first.node_id, first.host, first.port)),
                None => (found.error_code, found.error_message, (found.node_id, found.host, found.port)),
            };
            if code == ErrorCode::None.code() {
                let (id, host, port) = node;
                let port = u16::try_from(port).unwrap_or(0);
                self.nodes.insert(id, Node { id, host, port, rack: None, is_fenced: false });
                return Ok(Route::Node(id));
            }
            let denied = (code == ErrorCode::GroupAuthorizationFailed.code())
                .then(|| format!("Not authorized to access group: {key}"));
            let error = ClientError::refused(code, denied.or(message).as_deref());
            if !error.is_transient() {
                return Err(error);
            }
            self.wait_after(&error).await?;
        }
    }
}

/// Whether the node has refused a request that only the active controller serves.
fn needs_controller(response: &impl Message) -> bool {
    let mut is_refused = false;
    response.visit_errors(&mut |code| is_refused |= code == ErrorCode::NotController.code());
    is_refused
}
