//! Detects on the controller that a broker's process has died, long before its session expires.
//!
//! When a process dies, the system closes its connections and refuses new ones to its port. A closed connection alone
//! proves nothing, because networks lose connections, too. Therefore a broker is considered lost if the connection with
//! its heartbeats has ended, its listener then refuses two connections, and no heartbeat arrives on another connection
//! in the meantime. A refusal only counts if the address has accepted a connection from this controller before
//! (`reachable_brokers.rs`). A broker fenced by mistake is unfenced at its next heartbeat.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use dohle_metadata::BrokerImage;
use dohle_model::{BrokerEpoch, BrokerId};
use dohle_network::Connection;
use dohle_protocol::messages::BrokerRegistrationRequest;
use dohle_quorum::ControllerHandle;
use dohle_seams::Backoff;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::outbound::reachable_brokers::ReachableBrokers;

/// The number of refused connections in a row that prove the death of a process.
const REFUSALS: u32 = 2;
/// The number of connection attempts before a longer delay.
const ATTEMPTS_MAX: u32 = 6;
/// The time between connection attempts.
const BETWEEN_ATTEMPTS: Duration = Duration::from_millis(20);
/// The longest delay between connection attempts.
const BETWEEN_ATTEMPTS_MAX: Duration = Duration::from_millis(500);
/// The time for brokers to connect to a new active controller before it checks whether they live.
const UNTIL_CONNECTED: Duration = Duration::from_millis(100);

/// The state of a broker that sends heartbeats.
#[derive(Clone, Copy, Debug)]
struct BrokerSession {
    epoch: BrokerEpoch,
    /// The connection of the last heartbeat.
    connection: u64,
    /// Whether the connection of the last heartbeat has ended.
    has_ended: bool,
}

/// Watches the connections that carry heartbeats.
#[derive(Debug)]
pub(crate) struct LostBrokers {
    this: Weak<Self>,
    reachable: Arc<ReachableBrokers>,
    controller: ControllerHandle,
    runtime: Handle,
    known: Mutex<BTreeMap<BrokerId, BrokerSession>>,
}

/// Dropped when a connection that carries heartbeats ends.
struct ConnectionGuard {
    brokers: Weak<LostBrokers>,
    broker: BrokerId,
    connection: u64,
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        if let Some(brokers) = self.brokers.upgrade() {
            let broker = self.broker;
            let connection = self.connection;
            let runtime = brokers.runtime.clone();
            runtime.spawn(async move { brokers.connection_ended(broker, connection).await });
        }
    }
}

impl LostBrokers {
    pub(crate) fn new(
        reachable: Arc<ReachableBrokers>,
        controller: ControllerHandle,
        runtime: Handle,
    ) -> Arc<Self> {
        Arc::new_cyclic(|this| Self {
            this: this.clone(),
            reachable,
            controller,
            runtime,
            known: Mutex::default(),
        })
    }

    /// Records a heartbeat from an unfenced broker.
    pub(crate) fn on_heartbeat(
        &self,
        connection: &Connection,
        broker: BrokerId,
        epoch: BrokerEpoch,
    ) {
        let id = connection.id();
        let before = self.known.lock().insert(
            broker,
            BrokerSession {
                epoch,
                connection: id,
                has_ended: false,
            },
        );

        if before.is_none_or(|before| before.connection != id) {
            connection.keep(ConnectionGuard {
                brokers: self.this.clone(),
                broker,
                connection: id,
            });
        }
    }

    /// Fences the previous process of a broker that registers again, if its connection has ended and the new process
    /// has its log directories. Otherwise the new one would wait for the old session.
    pub(crate) async fn on_registration(&self, request: &BrokerRegistrationRequest) {
        let broker = BrokerId(request.broker_id);
        let known = self.known.lock().get(&broker).copied();
        let Some(BrokerSession {
            epoch,
            has_ended: true,
            ..
        }) = known
        else {
            return;
        };

        let is_successor = self
            .controller
            .image()
            .broker(broker)
            .is_some_and(|registered| {
                registered.epoch == epoch
                    && registered.incarnation_id != request.incarnation_id
                    && registered.has_log_directories(&request.log_dirs)
            });

        if is_successor {
            self.known.lock().remove(&broker);
            tracing::info!(%broker, "the broker was restarted; fencing its previous process");
            self.controller.fence_lost_broker(broker, epoch).await;
        }
    }

    /// Looks for dead brokers whenever this node becomes the active controller. Their connections were not watched
    /// for it, and their sessions begin again.
    pub(crate) async fn check_after_elections(
        self: Arc<Self>,
        own: BrokerId,
        mut active_in: watch::Receiver<Option<u64>>,
    ) {
        while let Ok(term) = active_in.wait_for(Option::is_some).await.map(|term| *term) {
            self.known.lock().clear();
            sleep(UNTIL_CONNECTED).await;

            let image = self.controller.image();
            let is_silent = |broker: &&BrokerImage| {
                broker.id != own && !broker.fenced && !self.known.lock().contains_key(&broker.id)
            };
            for (broker, epoch) in image
                .brokers()
                .filter(is_silent)
                .map(|broker| (broker.id, broker.epoch))
            {
                let this = Arc::clone(&self);
                self.runtime.spawn(async move {
                    if this
                        .proves_dead(broker, epoch, || this.known.lock().contains_key(&broker))
                        .await
                    {
                        tracing::warn!(%broker, "fencing a broker whose process has died");
                        this.controller.fence_lost_broker(broker, epoch).await;
                    }
                });
            }

            if active_in.wait_for(|now| *now != term).await.is_err() {
                return;
            }
        }
    }

    async fn connection_ended(&self, broker: BrokerId, connection: u64) {
        if let Some(known) = self
            .known
            .lock()
            .get_mut(&broker)
            .filter(|known| known.connection == connection)
        {
            known.has_ended = true;
        }

        let still_lost = || {
            self.known
                .lock()
                .get(&broker)
                .copied()
                .filter(|known| known.connection == connection)
        };

        let Some(BrokerSession { epoch, .. }) = still_lost() else {
            return;
        };

        if self
            .proves_dead(broker, epoch, || still_lost().is_none())
            .await
        {
            self.known.lock().remove(&broker);

            if !self
                .controller
                .image()
                .broker(broker)
                .is_some_and(|broker| broker.in_controlled_shutdown)
            {
                tracing::warn!(%broker, "fencing a broker whose process has died");
            }

            self.controller.fence_lost_broker(broker, epoch).await;
        }
    }

    /// Connects to a silent broker until it refuses. Returns false once `is_back`, or when the broker's session has
    /// ended, and at once if it has never accepted a connection: then only the end of its session shows that it is
    /// gone.
    ///
    /// On a busy machine, the system may take a second to close the listener of a dead process.
    async fn proves_dead(
        &self,
        broker: BrokerId,
        epoch: BrokerEpoch,
        is_back: impl Fn() -> bool + Send,
    ) -> bool {
        let Some(address) = self.reachable.address_of(broker, epoch) else {
            return false;
        };

        let mut backoff = Backoff::new(BETWEEN_ATTEMPTS, BETWEEN_ATTEMPTS_MAX);
        loop {
            let is_refused = self.refuses(broker, address).await;
            let is_in_session = |broker: &BrokerImage| broker.epoch == epoch && !broker.fenced;
            if is_back()
                || !self
                    .controller
                    .image()
                    .broker(broker)
                    .is_some_and(is_in_session)
            {
                return false;
            }

            if is_refused {
                return true;
            }

            sleep(backoff.next_delay()).await;
        }
    }

    /// Whether the broker refuses connections, several in a row. The system closes the sockets of a dead process one
    /// after the other, the listener possibly last.
    async fn refuses(&self, broker: BrokerId, address: SocketAddr) -> bool {
        let Some(broker) = self.controller.image().broker(broker).cloned() else {
            return false;
        };

        let mut refused = 0;
        for _ in 0..ATTEMPTS_MAX {
            refused = if self.reachable.refuses_at(&broker, address).await {
                refused + 1
            } else {
                0
            };

            if refused == REFUSALS {
                return true;
            }

            sleep(BETWEEN_ATTEMPTS).await;
        }

        false
    }
}
