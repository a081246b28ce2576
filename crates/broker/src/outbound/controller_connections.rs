//! Connections from this node to the active controller, wherever it is.
//!
//! A controller that is not the active one refuses a request and names the one that is. The request is then sent there.
//!
//! If the connection ends before the response arrives, a request of [`Purpose::Requests`] is sent again until its deadline, as in
//! Kafka. The controller may have carried it out already, and then answers accordingly, for example that a topic exists. Whatever
//! changes a state that others may have changed in the meantime contains the epoch that it is based on.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use dohle_network::{Answer, Call, CallError, Client};
use dohle_protocol::ApiKey;
use dohle_protocol::header::ActiveController;
use dohle_protocol::messages::DescribeQuorumRequest;
use dohle_quorum::{ControllerAnswer, ControllerCall, ControllerLink, QuorumError};
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep, timeout_at};

use crate::outbound::dialer::{Destination, Dialer};

/// How long connecting to one address may take.
const CONNECT_MAX: Duration = Duration::from_secs(1);
/// The time before the next attempt while no controller is active or none can be reached. It doubles up to `UNTIL_ELECTED_MAX`.
const UNTIL_ELECTED: Duration = Duration::from_millis(20);
const UNTIL_ELECTED_MAX: Duration = Duration::from_millis(200);

/// The time between questions for another active controller, while one does not answer.
const UNTIL_REPLACED: Duration = Duration::from_millis(50);

/// The purpose of a connection to the controller. The controller responds to the requests of a connection in order, so
/// heartbeats need a different connection than requests that wait for new metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Purpose {
    /// Registration and heartbeats. When this connection ends, the controller checks whether the broker has died.
    Life,
    /// Following the metadata.
    Metadata,
    /// Everything else.
    Requests,
}

impl Purpose {
    fn of(api_key: ApiKey) -> Self {
        match api_key {
            ApiKey::BrokerRegistration | ApiKey::BrokerHeartbeat => Self::Life,
            ApiKey::FollowMetadata => Self::Metadata,
            _ => Self::Requests,
        }
    }
}

/// The connection for one purpose.
#[derive(Debug, Default)]
struct Slot {
    client: Option<Client>,
    /// The address of `client`.
    address: ActiveController,
    /// The address of the active controller, as another controller has named it.
    active: ActiveController,
    /// Where to begin among the known addresses, modulo their number.
    next: usize,
    /// The address of a controller that did not answer. It is tried last.
    avoided: ActiveController,
    /// The number of losses when the connection was opened.
    losses: u64,
}

/// Connections to controllers in other processes.
#[derive(Debug)]
pub(crate) struct ControllerConnections {
    dialer: Dialer,
    /// Hosts and ports of the controllers. Empty on a node that is its whole cluster.
    addresses: Vec<(String, u16)>,
    /// Those of the voters, as far as this node knows the quorum. They may have moved since the file was written.
    voters: parking_lot::Mutex<Vec<(String, u16)>>,
    client_id: String,
    runtime: Handle,
    life: Mutex<Slot>,
    metadata: Mutex<Slot>,
    requests: Mutex<Slot>,
    /// How often heartbeats have lost their connection. A request that only waits for its response would not notice for half a
    /// minute that the controller's machine is gone.
    losses: watch::Sender<u64>,
    /// The address of the controller that has answered the last heartbeat. `None` since a loss: a process that hangs still
    /// accepts connections, so other purposes wait for an answer to a heartbeat before they connect again.
    alive: watch::Sender<ActiveController>,
}

impl ControllerConnections {
    /// Connections are opened by the first request that needs them, and served on `runtime`.
    pub(crate) fn new(dialer: Dialer, addresses: Vec<(String, u16)>, client_id: String, runtime: Handle) -> Self {
        Self {
            dialer,
            addresses,
            voters: parking_lot::Mutex::default(),
            client_id,
            runtime,
            life: Mutex::default(),
            metadata: Mutex::default(),
            requests: Mutex::default(),
            losses: watch::Sender::default(),
            alive: watch::Sender::default(),
        }
    }

    fn slot(&self, purpose: Purpose) -> &Mutex<Slot> {
        match purpose {
            Purpose::Life => &self.life,
            Purpose::Metadata => &self.metadata,
            Purpose::Requests => &self.requests,
        }
    }

    /// Returns the open connection for a purpose, or opens one to the active controller. Where that is not known, to the
    /// first known address that accepts it. Also returns the number of losses when it was opened.
    async fn client(&self, purpose: Purpose) -> Result<(Client, u64), QuorumError> {
        let mut slot = self.slot(purpose).lock().await;
        let losses = *self.losses.borrow();
        let is_suspect = purpose != Purpose::Life && slot.losses != losses;
        let alive = if is_suspect {
            self.alive.subscribe().wait_for(Option::is_some).await.map_or(None, |address| address.clone())
        } else if let Some(client) = slot.client.as_ref().filter(|client| !client.has_ended()) {
            return Ok((client.clone(), slot.losses));
        } else {
            None
        };
        slot.losses = losses;
        slot.client = None;
        let mut last = "no controller is configured".to_owned();
        let active = slot.active.take().or(alive);
        let mut known = self.addresses.clone();
        known.extend(self.voters.lock().iter().filter(|voter| !self.addresses.contains(voter)).cloned());
        if !known.is_empty() {
            let first = slot.next % known.len();
            known.rotate_left(first);
        }
        slot.next += 1;
        known.sort_by_key(|address| slot.avoided.as_ref() == Some(address));
        for (host, port) in active.into_iter().chain(known) {
            let address = (host.as_str(), port);
            let deadline = Instant::now() + CONNECT_MAX;
            let dialing = self.dialer.dial(Destination::Controller, address, &self.client_id, &self.runtime, deadline);
            match dialing.await {
                Ok(client) => {
                    (slot.client, slot.address) = (Some(client.clone()), Some((host, port)));
                    return Ok((client, losses));
                }
                Err(error) => last = error.to_string(),
            }
        }
        Err(QuorumError::Unreachable(last))
    }

    /// Has all purposes connect again. The process of a controller that does not answer heartbeats may hang, or its machine may
    /// be down, which TCP can take minutes to detect. Other requests may time out merely because of short deadlines.
    async fn give_up(&self) {
        let mut life = self.life.lock().await;
        (life.client, life.avoided) = (None, life.address.take());
        drop(life);
        self.alive.send_replace(None);
        self.losses.send_modify(|losses| *losses += 1);
    }

    /// Sends a request through a connection. If heartbeats lose theirs, the controller may only have paused. So a request that
    /// must not be carried out twice goes on waiting until another controller is active. The others are given up at once.
    async fn call(
        &self,
        (client, losses): &(Client, u64),
        call: &ControllerCall,
        deadline: Instant,
    ) -> Result<Answer, CallError> {
        let mut lost = self.losses.subscribe();
        let (api_key, version) = (call.api_key, client.common_version(call.api_key, call.versions)?);
        let asker = call.client.as_ref().map(Into::into);
        let call = Call { api_key, version, body: call.body(version), client: asker, expects_response: true };
        let mut call = Box::pin(client.call(call, deadline));
        tokio::select! {
            biased;
            answer = &mut call => return answer,
            _ = lost.wait_for(|current| current != losses) => {}
        }
        let is_safe_to_repeat = matches!(
            api_key,
            ApiKey::FollowMetadata
                | ApiKey::AlterPartition
                | ApiKey::AssignReplicasToDirs
                | ApiKey::AllocateProducerIds
                | ApiKey::DescribeQuorum
        );
        if is_safe_to_repeat {
            return Err(CallError::Closed(Arc::new(io::Error::other("the controller does not answer heartbeats"))));
        }
        tokio::select! {
            biased;
            answer = call => answer,
            () = self.replaced(client) => Err(CallError::Redirected(None)),
        }
    }

    /// Waits until another controller than the one that `client` is connected to is active. From then on, that one cannot
    /// decide anything any more.
    ///
    /// Boxed, because it asks in the same way as the request that waits for it.
    fn replaced<'a>(&'a self, client: &'a Client) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            loop {
                sleep(UNTIL_REPLACED).await;
                let question = ControllerCall::new(DescribeQuorumRequest::default(), None);
                if self.send_to_active(&question, Instant::now() + CONNECT_MAX).await.is_ok() {
                    let active = self.requests.lock().await.client.as_ref().map(Client::peer_address);
                    if active.is_some_and(|active| active != client.peer_address()) {
                        return;
                    }
                }
            }
        })
    }

    /// Sends a request to one controller after the other until one is active.
    async fn send_to_active(&self, call: &ControllerCall, deadline: Instant) -> Result<Answer, QuorumError> {
        let purpose = Purpose::of(call.api_key);
        let mut redirections = 0;
        let mut pause = UNTIL_ELECTED;
        // Pauses before the next attempt, or returns the error if no time is left for one.
        let mut wait_or = async |error: QuorumError| {
            if Instant::now() + pause >= deadline {
                return Err(error);
            }
            sleep(pause).await;
            pause = (pause * 2).min(UNTIL_ELECTED_MAX);
            Ok(())
        };
        loop {
            let client = match timeout_at(deadline, self.client(purpose)).await.map_err(|_| QuorumError::TimedOut)? {
                Ok(client) => client,
                Err(error) if purpose == Purpose::Requests => {
                    wait_or(error).await?;
                    continue;
                }
                Err(error) => return Err(error),
            };
            match self.call(&client, call, deadline).await {
                Ok(answer) => {
                    if purpose == Purpose::Life && self.alive.borrow().is_none() {
                        self.alive.send_replace(self.life.lock().await.address.clone());
                    }
                    return Ok(answer);
                }
                Err(CallError::TimedOut) => {
                    if purpose == Purpose::Life {
                        self.give_up().await;
                    }
                    return Err(QuorumError::TimedOut);
                }
                Err(CallError::Redirected(active)) => {
                    redirections += 1;
                    // During an election, controllers do not know the active one, or name each other.
                    let must_wait = active.is_none() || redirections > 1;
                    self.redirect(purpose, &client.0, active).await;
                    if must_wait {
                        wait_or(QuorumError::NotController { leader: None }).await?;
                    }
                }
                Err(error @ CallError::Closed(_)) if purpose == Purpose::Requests => {
                    wait_or(QuorumError::Unreachable(error.to_string())).await?;
                }
                Err(error) => {
                    if purpose == Purpose::Life {
                        self.give_up().await;
                    }
                    return Err(QuorumError::Unreachable(error.to_string()));
                }
            }
        }
    }

    /// Makes the next request of a purpose go to another controller than that of `client`.
    async fn redirect(&self, purpose: Purpose, client: &Client, active: ActiveController) {
        let mut slot = self.slot(purpose).lock().await;
        // Another request may have moved to the active controller already.
        if slot.client.as_ref().is_some_and(|current| current.peer_address() == client.peer_address()) {
            (slot.client, slot.active) = (None, active);
        }
    }
}

impl ControllerLink for ControllerConnections {
    fn send(&self, call: ControllerCall, deadline: Instant) -> BoxFuture<'_, Result<ControllerAnswer, QuorumError>> {
        Box::pin(async move {
            let Answer { body, version, metadata_offset } = self.send_to_active(&call, deadline).await?;
            Ok(ControllerAnswer { body, version, metadata_offset })
        })
    }

    fn set_voters(&self, addresses: Vec<(String, u16)>) {
        *self.voters.lock() = addresses;
    }
}
