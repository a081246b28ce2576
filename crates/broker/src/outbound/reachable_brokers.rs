//! The brokers that have accepted a connection from this controller.
//!
//! A refused connection proves the death of a process only if its address has accepted one before: a firewall refuses
//! connections, too, and brokers need none from controllers. Every controller connects once to each broker that
//! registers, whether it is active or not, because the next active one has no other time to find out.
//!
//! A name may lead elsewhere at either time. So the broker has to confirm its id at first, and later only a refusal of
//! that very address counts, and only if no other address of the name accepts.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use dohle_metadata::{BrokerEndpoint, BrokerImage, Image};
use dohle_model::{BrokerEpoch, BrokerId};
use dohle_network::{ConnectError, is_name};
use dohle_quorum::DeltaSubscription;
use dohle_seams::Backoff;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};

use crate::outbound::dialer::Dialer;

/// The time before the second attempt. A broker accepts connections shortly after it has been unfenced.
const RETRY_FIRST: Duration = Duration::from_millis(50);
/// The longest time between attempts.
const RETRY_MAX: Duration = Duration::from_secs(5);
/// An attempt that takes longer has failed, but is not a refusal.
const ATTEMPT_MAX: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug)]
struct Registration {
    epoch: BrokerEpoch,
    /// The address at which the broker has accepted a connection.
    address: Option<SocketAddr>,
}

/// Connects to the brokers that register, and remembers which of them accept.
#[derive(Debug)]
pub(crate) struct ReachableBrokers {
    own: BrokerId,
    dialer: Dialer,
    /// The listener for connections between brokers.
    listener_name: String,
    runtime: Handle,
    registrations: Mutex<BTreeMap<BrokerId, Registration>>,
}

impl ReachableBrokers {
    /// Starts without any broker. `own` is the id of this node, which may be a broker, too.
    pub(crate) fn new(
        own: BrokerId,
        dialer: Dialer,
        listener_name: String,
        runtime: Handle,
    ) -> Self {
        Self {
            own,
            dialer,
            listener_name,
            runtime,
            registrations: Mutex::default(),
        }
    }

    /// The address at which this registration of a broker has accepted a connection.
    pub(crate) fn address_of(&self, broker: BrokerId, epoch: BrokerEpoch) -> Option<SocketAddr> {
        self.registrations
            .lock()
            .get(&broker)
            .filter(|known| known.epoch == epoch)?
            .address
    }

    /// Connects to all brokers of the metadata, and to those that it gets, until the quorum stops.
    pub(crate) async fn follow(self: Arc<Self>, mut metadata: DeltaSubscription) {
        loop {
            for broker in self.new_registrations(&metadata.image()) {
                self.runtime.spawn(Arc::clone(&self).reach(broker));
            }

            if metadata.next().await.is_none() {
                return;
            }
        }
    }

    /// Forgets the registrations that are gone, and returns those that have to be tried.
    fn new_registrations(&self, image: &Image) -> Vec<BrokerImage> {
        let mut registrations = self.registrations.lock();
        registrations.retain(|id, known| {
            image
                .broker(*id)
                .is_some_and(|broker| broker.epoch == known.epoch)
        });

        let is_new = |broker: &&BrokerImage| {
            // A fenced broker may not listen yet.
            !broker.fenced && broker.id != self.own && !registrations.contains_key(&broker.id)
        };
        let new: Vec<BrokerImage> = image.brokers().filter(is_new).cloned().collect();

        let unknown = |broker: &BrokerImage| {
            (
                broker.id,
                Registration {
                    epoch: broker.epoch,
                    address: None,
                },
            )
        };

        registrations.extend(new.iter().map(unknown));
        new
    }

    /// Connects to a broker until it accepts, or until its registration is gone.
    async fn reach(self: Arc<Self>, broker: BrokerImage) {
        let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX);
        loop {
            let address = self.find(&broker).await;

            match self
                .registrations
                .lock()
                .get_mut(&broker.id)
                .filter(|known| known.epoch == broker.epoch)
            {
                Some(known) => known.address = address,
                None => return,
            }

            if address.is_some() {
                return;
            }

            sleep(backoff.next_delay()).await;
        }
    }

    /// Connects to a broker, closes the connection, and returns its address.
    async fn find(&self, broker: &BrokerImage) -> Option<SocketAddr> {
        let endpoint = self.endpoint_of(broker)?;
        if is_name(&endpoint.host) && self.dialer.can_identify(endpoint) {
            return self
                .dialer
                .identify(broker.id, endpoint, format!("controller-{}", self.own))
                .await
                .ok()
                .map(|client| client.peer_address());
        }

        self.dialer
            .probe(
                (&endpoint.host, endpoint.port),
                Instant::now() + ATTEMPT_MAX,
            )
            .await
            .ok()
    }

    /// Whether a broker refuses a connection at `address`, and accepts none at the other addresses of its name.
    pub(crate) async fn refuses_at(&self, broker: &BrokerImage, address: SocketAddr) -> bool {
        let Some(endpoint) = self.endpoint_of(broker) else {
            return false;
        };

        let outcome = self
            .dialer
            .probe(
                (&endpoint.host, endpoint.port),
                Instant::now() + ATTEMPT_MAX,
            )
            .await;

        matches!(outcome, Err(ConnectError::Unreachable { refusing, .. }) if refusing.contains(&address))
    }

    fn endpoint_of<'a>(&self, broker: &'a BrokerImage) -> Option<&'a BrokerEndpoint> {
        broker
            .endpoints
            .iter()
            .find(|endpoint| endpoint.name == self.listener_name && !endpoint.host.is_empty())
    }
}
