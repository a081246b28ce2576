//! Connections from this node to the active controller, wherever it is.
//!
//! A node learns of the active controller from an answer, from a controller that is not active and names it, or from
//! its own replica of the quorum. From then on all requests go there, including those that are waiting for another
//! controller.
//!
//! If the connection ends before the response arrives, a request of [`Purpose::Requests`] is sent again until its
//! deadline, as in Kafka. The controller may have carried it out already, and then answers accordingly, for example
//! that a topic exists. Whatever changes a state that others may have changed in the meantime contains the epoch that
//! it is based on.
//!
//! The controllers may be Apache Kafka's, and may change their kind at any time. Each connection reports its kind when
//! it is opened. Only the follower of the metadata looks for Kafka's leader. Other requests wait until it has found
//! one, as those of Kafka's brokers do: a controller that is not active logs a stack trace for a heartbeat. They take
//! their form in [`kafka_controllers`].

use std::sync::OnceLock;
use std::time::Duration;

use dohle_metadata::features::KRAFT_VERSION;
use dohle_metadata::founding::FoundingState;
use dohle_network::{Call, CallError, Client, ClientResponse};
use dohle_protocol::messages::DescribeQuorumResponse;
use dohle_protocol::{ApiKey, ErrorCode};
use dohle_quorum::{
    ControllerCall, ControllerLink, ControllerResponse, EitherCall, EitherResponse, OwnFounding,
    QuorumError, describe_quorum_request,
};
use dohle_seams::Backoff;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::outbound::connection_pool::{Address, ConnectionPool};
use crate::outbound::dialer::{Destination, Dialer};
use crate::outbound::kafka_controllers;

/// After this time without a connection, the next address is tried as well. A process that hangs still accepts
/// connections.
const UNTIL_NEXT_ADDRESS: Duration = Duration::from_millis(200);
/// The time before the next attempt while no controller is active or none can be reached. It doubles up to
/// `UNTIL_ELECTED_MAX`.
const UNTIL_ELECTED: Duration = Duration::from_millis(20);
const UNTIL_ELECTED_MAX: Duration = Duration::from_millis(200);

/// The time between questions for another active controller, while one does not answer, and how long each may take.
const UNTIL_REPLACED: Duration = Duration::from_millis(50);
const QUESTION_MAX: Duration = Duration::from_secs(1);

/// How long a Fetch waits for a controller of Apache Kafka that is not known to lead, as in Kafka. The response may be
/// large and the link slow, so this doubles each time that it has passed.
const UNTIL_NEXT_VOTER: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(32));

/// The purpose of a connection to the controller. The controller responds to the requests of a connection in order, so
/// heartbeats need a different connection than requests that wait for new metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Purpose {
    /// Registration and heartbeats. When this connection ends, the controller checks whether the broker has died.
    Lifecycle,
    /// Following the metadata.
    Metadata,
    /// Everything else.
    Requests,
    /// The requests of clients to a controller of Apache Kafka. It works on one request of a connection at a time, so a
    /// slow one would hold up changes of the ISR. So would an election that waits for a replica at one of Dohle's.
    Envelopes,
}

impl Purpose {
    fn of(api_key: ApiKey) -> Self {
        match api_key {
            ApiKey::BrokerRegistration | ApiKey::BrokerHeartbeat => Self::Lifecycle,
            ApiKey::FollowMetadata => Self::Metadata,
            _ => Self::Requests,
        }
    }
}

/// Whether a request has the same effect if two controllers get it.
fn is_safe_to_repeat(api_key: ApiKey) -> bool {
    Purpose::of(api_key) != Purpose::Requests
        || matches!(
            api_key,
            ApiKey::AlterPartition
                | ApiKey::Fetch
                | ApiKey::FetchSnapshot
                | ApiKey::AssignReplicasToDirs
                | ApiKey::AllocateProducerIds
                | ApiKey::DescribeQuorum
                | ApiKey::RenewBucketToken
                | ApiKey::ReportLogs
                | ApiKey::UpdateMirror
        )
}

/// Whether a second attempt could do more than the first one, or would hide what that has done without any error.
fn must_not_be_repeated(api_key: ApiKey) -> bool {
    matches!(
        api_key,
        ApiKey::DeleteTopics | ApiKey::DeleteAcls | ApiKey::CreateDelegationToken
    )
}

/// What has become of the earlier attempts to send a request.
#[derive(Default)]
struct Attempts {
    /// Whether a controller may have carried out one of the attempts without an answer.
    has_unanswered: bool,
}

impl Attempts {
    /// Notes an attempt that may have been carried out.
    ///
    /// # Errors
    /// If no other one may follow.
    fn note_unanswered(&mut self, call: &ControllerCall) -> Result<(), QuorumError> {
        self.has_unanswered = true;
        if must_not_be_repeated(call.api_key) {
            Err(QuorumError::OutcomeUnknown)
        } else {
            Ok(())
        }
    }
}

/// The `node.id` in the active controller's response to DescribeQuorum, or -1 if the response is an error.
fn leader_id(answer: &ClientResponse) -> i32 {
    let response: DescribeQuorumResponse = answer.decode().unwrap_or_default();
    let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    partitions
        .find(|it| it.error_code == ErrorCode::None.code())
        .map_or(-1, |it| it.leader_id)
}

/// What this node knows about the active controller.
#[derive(Clone, Debug, Default)]
struct Location {
    active: Option<Address>,
    /// Whether `active` has answered as the active controller.
    is_confirmed: bool,
    /// The leader that this node's replica has named last.
    leader: Option<Address>,
    /// A controller that did not answer. It is tried last.
    avoided: Option<Address>,
    /// Counts the changes of `active`. The response to a request from before a change is older news than the change.
    changes: u64,
    /// Counts the signs that `active` is alive and leads.
    signs: u64,
    /// How often heartbeats have lost their connection. A request that only waits for its response would not notice
    /// for half a minute that the controller's machine is gone.
    losses: u64,
    /// How often [`UNTIL_NEXT_VOTER`] has passed since the active controller has last answered.
    silent_voters: u32,
    /// Whether the last controller that has answered as the active one is Apache Kafka's.
    is_kafkas: bool,
    /// The level of `kraft.version` that the last active controller of Dohle has named.
    kraft_version: Option<i16>,
}

impl Location {
    /// Sets the active controller. Returns whether that is a change.
    fn set_active(&mut self, active: Option<Address>) -> bool {
        let is_change = self.active != active;
        if is_change {
            self.active = active;
            self.is_confirmed = false;
            self.changes += 1;
        }
        is_change
    }

    /// Records that the controller at `address` has answered as the active one.
    fn confirm(&mut self, address: &Address, is_kafkas: bool) {
        self.set_active(Some(address.clone()));
        (self.is_confirmed, self.avoided, self.signs, self.is_kafkas) =
            (true, None, self.signs + 1, is_kafkas);
        self.silent_voters = 0;
    }

    fn has_confirmed(&self, address: &Address) -> bool {
        self.is_confirmed && self.active.as_ref() == Some(address)
    }
}

/// A connection, and what was known when a request chose it.
struct Route {
    address: Address,
    client: Client,
    /// The `node.id` of the controller. `None` until the controller has been asked on this connection.
    controller_id: Option<i32>,
    known: Location,
}

impl Route {
    /// The question for the controller's `node.id`, if `call` has to wait for it. A controller that has a request which
    /// must not be repeated may stop answering, and then it is too late to ask.
    fn question_before(&self, call: &ControllerCall) -> Option<ControllerCall> {
        let is_needed = self.controller_id.is_none()
            && !self.client.is_kafkas_controller()
            && !is_safe_to_repeat(call.api_key)
            && self
                .client
                .common_version(call.api_key, call.versions)
                .is_ok();

        is_needed.then(|| ControllerCall::new(describe_quorum_request(), None))
    }
}

/// Connections to controllers in other processes.
#[derive(Debug)]
pub(crate) struct ControllerConnections {
    /// Hosts and ports of the controllers. Empty on a node that is its whole cluster.
    addresses: Vec<Address>,
    /// The addresses of the voters, as far as this node knows the quorum. They may have moved since the file was
    /// written.
    voters: Mutex<Vec<Address>>,
    pool: ConnectionPool<Purpose>,
    location: watch::Sender<Location>,
    /// Whether requests may go to Kafka's controllers. A controller that has been converted takes no part in what
    /// remains of Kafka's quorum.
    may_ask_kafka: bool,
    founding: OnceLock<OwnFounding>,
}

impl ControllerConnections {
    /// Creates the link. Connections are opened by the first request that needs them, and served on `runtime`.
    pub(crate) fn new(
        dialer: Dialer,
        addresses: Vec<Address>,
        client_id: String,
        runtime: Handle,
    ) -> Self {
        let may_ask_kafka = !dialer.is_controller();
        let pool = ConnectionPool::new(dialer, client_id, runtime);
        Self {
            addresses,
            voters: Mutex::default(),
            pool,
            location: watch::Sender::default(),
            may_ask_kafka,
            founding: OnceLock::new(),
        }
    }

    /// The addresses in the order in which they are tried. Each `turn` begins with another one, unless the active one
    /// is known.
    fn candidates(&self, known: &Location, turn: usize) -> Vec<Address> {
        let mut addresses = self.addresses.clone();
        addresses.extend(
            self.voters
                .lock()
                .iter()
                .filter(|voter| !self.addresses.contains(voter))
                .cloned(),
        );

        let first = turn.checked_rem(addresses.len()).unwrap_or(0);
        addresses.rotate_left(first);
        addresses.retain(|address| known.active.as_ref() != Some(address));
        addresses.sort_by_key(|address| known.avoided.as_ref() == Some(address));

        known.active.iter().cloned().chain(addresses).collect()
    }

    /// Returns the connection to a controller, unless that may have another founding than this node.
    async fn connect(&self, address: &Address, purpose: Purpose) -> Result<Client, String> {
        let open = async || {
            let client = self
                .pool
                .client(Destination::Controller, address, purpose)
                .await
                .map_err(|it| it.to_string())?;
            let told = FoundingState::from_field(client.versions().founding.as_deref());
            Ok::<_, String>((client, told))
        };

        let (mut client, mut told) = open().await?;
        let own = self
            .founding
            .get()
            .map_or(FoundingState::Empty, OwnFounding::get);

        // A controller reports its founding when the connection opens. One that had none then may have any by now.
        let is_undecided = |told| own.has_metadata() && told == FoundingState::Empty;
        if is_undecided(told) {
            self.pool.close(&client);
            (client, told) = open().await?;
        }

        let joins_rebuilt = purpose == Purpose::Metadata && told.replaces(own);
        if is_undecided(told) || (own.conflicts_with(told) && !joins_rebuilt) {
            self.pool.on_refusal(address, purpose);
            return Err(format!(
                "the controller at {}:{} has {told}, and this node has {own}",
                address.0, address.1
            ));
        }

        Ok(client)
    }

    /// Returns the connection to the active controller. If that is not known, or slow to connect, returns the first
    /// other one.
    async fn route(&self, purpose: Purpose, turn: usize) -> Result<Route, QuorumError> {
        'again: loop {
            let known = self.location.borrow().clone();
            let mut attempts = FuturesUnordered::new();
            let mut candidates = self.candidates(&known, turn).into_iter();
            let mut reason = "no controller is configured".to_owned();
            loop {
                let next = candidates.next();
                let is_last = next.is_none();
                attempts.extend(next.map(|address| async move {
                    (self.connect(&address, purpose).await, address)
                }));

                match timeout(UNTIL_NEXT_ADDRESS, attempts.next()).await {
                    _ if self.location.borrow().changes != known.changes => continue 'again,
                    Ok(Some((Ok(client), address))) => {
                        return Ok(Route {
                            address,
                            controller_id: self.pool.node_id(&client),
                            client,
                            known,
                        });
                    }
                    Ok(Some((Err(error), _))) => reason = error,
                    Ok(None) => return Err(QuorumError::Unreachable(reason)),
                    // The controllers that have refused may accept by now.
                    Err(_) if is_last => continue 'again,
                    Err(_) => {}
                }
            }
        }
    }

    /// Records that the controller of a route has answered as the active one.
    fn on_answer(&self, route: &Route) {
        self.location.send_if_modified(|location| {
            if location.changes != route.known.changes {
                return false;
            }

            self.pool.retain(|address| *address == route.address);
            location.confirm(&route.address, route.client.is_kafkas_controller());

            if !location.is_kafkas {
                let feature = route
                    .client
                    .versions()
                    .finalized_features
                    .iter()
                    .find(|it| it.name == KRAFT_VERSION);

                location.kraft_version =
                    Some(feature.map_or(0, |feature| feature.max_version_level));
            }

            true
        });
    }

    /// Records that the controller of a route is not active, and which one it has `named`.
    fn on_redirection(&self, route: &Route, named: Option<Address>) {
        self.location.send_if_modified(|location| {
            let is_news = named.is_some() || location.active.as_ref() == Some(&route.address);
            is_news && location.changes == route.known.changes && location.set_active(named)
        });
    }

    /// Records that the controller of a route does not answer, so that the others are asked. If its connection
    /// `is_lost`, those of the other purposes probably are, too.
    fn on_silence(&self, route: &Route, is_lost: bool) {
        if is_lost {
            self.pool.retain(|address| *address != route.address);
        }

        self.location.send_modify(|location| {
            if location
                .active
                .as_ref()
                .is_none_or(|active| *active == route.address)
            {
                location.set_active(None);
                location.losses += u64::from(is_lost);
            }

            location.avoided = Some(route.address.clone());
        });
    }

    /// Sends a request over a route. Returns `None` if it has to be sent elsewhere.
    ///
    /// A controller that seems replaced or lost may only have paused. So a request that must not be carried out twice
    /// goes on waiting until another controller has answered as the active one. At a controller of Apache Kafka it
    /// waits to the end, as with Kafka's brokers.
    async fn call(
        &self,
        route: &Route,
        call: &ControllerCall,
        deadline: Instant,
    ) -> Option<Result<ClientResponse, CallError>> {
        let Route {
            address,
            client,
            known,
            ..
        } = route;

        let answer = async {
            if client.is_kafkas_controller() {
                return kafka_controllers::call(client, call, deadline).await;
            }

            let api_key = call.api_key;
            let version = client.common_version(call.api_key, call.versions)?;
            let asker = call.client.as_ref().map(Into::into);
            let encoded = Call {
                api_key,
                version,
                body: call.body(version),
                client: asker,
                expects_response: true,
            };

            client.call(encoded, deadline).await
        };

        let outdated = async {
            let is_outdated = |now: &Location| {
                // Without a change, the request has gone elsewhere because the active controller was slow to connect.
                let is_news = now.changes != known.changes || now.signs != known.signs;
                let has_moved = is_news && now.active.as_ref().is_some_and(|it| it != address);
                has_moved || now.losses != known.losses
            };

            // The sender lives as long as this link.
            let _ = self
                .location
                .subscribe()
                .wait_for(is_outdated)
                .await
                .map(drop);

            match is_safe_to_repeat(call.api_key) {
                true => {}
                false if client.is_kafkas_controller() => std::future::pending().await,
                false => self.replaced(route).await,
            }
        };

        tokio::select! {
            biased;
            answer = answer => Some(answer),
            () = outdated => {
                // A later request would wait for this one.
                self.pool.close(client);
                None
            }
            () = self.silent_voter(route), if matches!(call.api_key, ApiKey::Fetch | ApiKey::FetchSnapshot) => {
                self.pool.close(client);
                self.on_silence(route, false);
                self.location.send_modify(|location| location.silent_voters += 1);
                None
            }
        }
    }

    /// Resolves when a Fetch should go to another controller of Apache Kafka. Only the known leader gets heartbeats, so
    /// nothing else notices that another one hangs.
    async fn silent_voter(&self, route: &Route) {
        let mut location = self.location.subscribe();
        loop {
            // The sender lives as long as this link.
            let _ = location
                .wait_for(|now| !now.has_confirmed(&route.address))
                .await
                .map(drop);
            let silent_voters = location.borrow().silent_voters;
            sleep(UNTIL_NEXT_VOTER.delay_after(silent_voters)).await;

            if !location.borrow().has_confirmed(&route.address) {
                return;
            }
        }
    }

    /// Waits until another controller than that of `former` is active. From then on, that one cannot decide anything
    /// any more. Another address is no proof, because a controller may have several.
    ///
    /// Boxed, because it asks in the same way as the request that waits for it.
    fn replaced<'a>(&'a self, former: &'a Route) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let question = ControllerCall::new(describe_quorum_request(), None);
            let is_another = |(answer, route): (ClientResponse, Route)| {
                route.client.peer_address() != former.client.peer_address()
                    && Some(leader_id(&answer)) != former.controller_id
            };

            let has_kafka_taken_over = || self.location.borrow().is_kafkas;
            while !has_kafka_taken_over() {
                let answered = self
                    .send_to_active(
                        &question,
                        None,
                        0,
                        Instant::now() + QUESTION_MAX,
                        &mut Attempts::default(),
                    )
                    .await;

                if answered.is_ok_and(is_another) {
                    return;
                }

                sleep(UNTIL_REPLACED).await;
            }
        })
    }

    /// Whether a request may go to the controller of Apache Kafka on a route.
    fn may_send_to_kafka(&self, route: &Route) -> bool {
        self.may_ask_kafka && self.location.borrow().has_confirmed(&route.address)
    }

    /// The error of a request that has found only controllers of Apache Kafka to which it may not go.
    fn without_kafkas_leader(&self) -> QuorumError {
        match self.may_ask_kafka {
            true => QuorumError::Unreachable(
                "no controller of Apache Kafka serves the metadata to this broker".to_owned(),
            ),
            false => QuorumError::NotController { leader: None },
        }
    }

    /// Sends a request to one controller after the other, beginning with that of `turn`, until one is active. Returns
    /// its answer and its route. If there is a request `for_kafka`, the first controller of Apache Kafka gets that
    /// instead, active or not.
    async fn send_to_active(
        &self,
        call: &ControllerCall,
        for_kafka: Option<&ControllerCall>,
        turn: usize,
        deadline: Instant,
        attempts: &mut Attempts,
    ) -> Result<(ClientResponse, Route), QuorumError> {
        let purpose = Purpose::of(call.api_key);
        let mut redirections = 0;
        let mut backoff = Backoff::new(UNTIL_ELECTED, UNTIL_ELECTED_MAX);

        // Waits before the next attempt, or returns the error if no time is left for one.
        let mut wait_or = async |error: QuorumError| {
            let delay = backoff.next_delay();
            if Instant::now() + delay >= deadline {
                return Err(error);
            }

            sleep(delay).await;
            Ok(())
        };

        loop {
            let is_for_envelope = call.client.is_some()
                && (self.location.borrow().is_kafkas || call.api_key == ApiKey::ElectLeaders);
            let connection = if is_for_envelope {
                Purpose::Envelopes
            } else {
                purpose
            };
            let route = timeout_at(
                deadline,
                self.route(connection, turn.wrapping_add(redirections)),
            )
            .await;

            let route = match route.map_err(|_| QuorumError::TimedOut)? {
                Ok(route) => route,
                Err(error) if purpose == Purpose::Requests => {
                    wait_or(error).await?;
                    continue;
                }
                Err(error) => return Err(error),
            };

            let is_kafkas = route.client.is_kafkas_controller();
            let substitute = if is_kafkas && self.may_ask_kafka {
                for_kafka
            } else {
                None
            };
            if is_kafkas && substitute.is_none() && !self.may_send_to_kafka(&route) {
                redirections += 1;
                self.pool.on_refusal(&route.address, connection);
                wait_or(self.without_kafkas_leader()).await?;
                continue;
            }

            let sent = Instant::now();
            let question = route.question_before(call);
            let next = substitute.or(question.as_ref()).unwrap_or(call);
            let outcome = self.call(&route, next, deadline).await;
            if question.is_none()
                && matches!(
                    outcome,
                    None | Some(Err(CallError::Closed(_) | CallError::Malformed(_)))
                )
            {
                attempts
                    .note_unanswered(call)
                    .inspect_err(|_| self.pool.close(&route.client))?;
            }

            let Some(outcome) = outcome else { continue };
            match outcome {
                Ok(answer) => {
                    self.pool.on_response(&route.client);

                    if substitute.is_none() {
                        self.on_answer(&route);
                    }

                    if question.is_none() {
                        return Ok((answer, route));
                    }

                    self.pool.set_node_id(&route.client, leader_id(&answer));
                }
                Err(CallError::Redirected(active)) => {
                    redirections += 1;

                    // During an election, controllers do not know the active one, or name each other.
                    let must_wait = active.is_none() || redirections > 1;
                    self.pool.on_response(&route.client);
                    self.pool.on_refusal(&route.address, connection);
                    self.on_redirection(&route, active);

                    if must_wait {
                        wait_or(QuorumError::NotController { leader: None }).await?;
                    }
                }
                Err(CallError::TimedOut) => {
                    let is_closed = self.pool.on_timeout(&route.client, sent);

                    // Other requests may time out merely because of short deadlines.
                    if purpose != Purpose::Requests {
                        self.on_silence(&route, is_closed && purpose == Purpose::Lifecycle);
                    }

                    return Err(QuorumError::TimedOut);
                }
                Err(CallError::Unsupported(reason)) => {
                    tracing::warn!(controller = %route.client.peer_address(), reason, "cannot send a request to a controller");
                    self.pool.on_refusal(&route.address, connection);
                    return Err(QuorumError::EarlierRelease(reason));
                }
                Err(error) => {
                    self.pool.close(&route.client);

                    let error = QuorumError::Unreachable(error.to_string());

                    match purpose {
                        Purpose::Requests | Purpose::Envelopes => wait_or(error).await?,
                        Purpose::Metadata => return Err(error),
                        Purpose::Lifecycle => {
                            self.on_silence(&route, true);
                            return Err(error);
                        }
                    }
                }
            }
        }
    }
}

impl ControllerLink for ControllerConnections {
    fn send(
        &self,
        call: ControllerCall,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<ControllerResponse, QuorumError>> {
        Box::pin(async move {
            let mut attempts = Attempts::default();
            match self
                .send_to_active(&call, None, 0, deadline, &mut attempts)
                .await
            {
                Ok((
                    ClientResponse {
                        body,
                        version,
                        metadata_offset,
                    },
                    _,
                )) => Ok(ControllerResponse {
                    body,
                    version,
                    metadata_offset,
                    is_repeated: attempts.has_unanswered,
                }),
                Err(QuorumError::NotController { .. })
                    if attempts.has_unanswered && call.client.is_some() =>
                {
                    Err(QuorumError::OutcomeUnknown)
                }
                Err(error) => Err(error),
            }
        })
    }

    fn send_either(
        &self,
        call: EitherCall,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<EitherResponse, QuorumError>> {
        Box::pin(async move {
            let mut attempts = Attempts::default();
            let (
                ClientResponse {
                    body,
                    version,
                    metadata_offset,
                },
                route,
            ) = self
                .send_to_active(
                    &call.dohle,
                    Some(&call.kafka),
                    call.turn,
                    deadline,
                    &mut attempts,
                )
                .await?;

            let response = ControllerResponse {
                body,
                version,
                metadata_offset,
                is_repeated: attempts.has_unanswered,
            };

            Ok(match route.client.is_kafkas_controller() {
                true => EitherResponse::Kafka {
                    address: route.address,
                    response,
                },
                false => EitherResponse::Dohle(response),
            })
        })
    }

    fn on_kafka_response(&self, asked: &Address, leader: Option<Address>) {
        self.location.send_if_modified(|location| {
            if leader.as_ref() == Some(asked) {
                self.pool.retain(|address| address == asked);

                if !location.has_confirmed(asked) {
                    // Only a Fetch names the cluster. The name may have led the other connections to another one.
                    self.pool.close_other_peers(asked, Purpose::Metadata);
                }

                location.confirm(asked, true);
                return true;
            }

            self.pool.on_refusal(asked, Purpose::Metadata);

            // A voter that has lost its majority may go on naming its last leader.
            let is_news = location.active.as_ref() == Some(asked)
                || (leader.is_some() && !location.is_confirmed);
            is_news && location.set_active(leader)
        });
    }

    fn on_other_cluster(&self) {
        self.location.send_modify(|location| {
            let Some(active) = location.active.clone() else {
                return;
            };

            self.pool.on_refusal(&active, Purpose::Metadata);
            self.pool.retain(|address| *address != active);
            location.avoided = Some(active);
            location.set_active(None);
        });
    }

    fn set_voters(&self, addresses: Vec<Address>) {
        *self.voters.lock() = addresses;
    }

    fn set_founding(&self, own: OwnFounding) {
        self.founding.get_or_init(|| own);
    }

    fn kraft_version(&self) -> Option<i16> {
        self.location.borrow().kraft_version
    }

    fn set_leader(&self, address: Address) {
        self.location.send_if_modified(|location| {
            // The controller that has answered since may be the same one under another name.
            if location.is_confirmed && location.leader.as_ref() == Some(&address) {
                return false;
            }

            location.leader = Some(address.clone());
            location.signs += 1;
            location.set_active(Some(address));
            true
        });
    }
}
