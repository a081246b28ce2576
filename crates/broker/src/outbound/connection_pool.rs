//! Connections to controllers that outlast the requests which need them.
//!
//! A distant or busy node may take longer to connect to, or to answer, than a request may wait. If the connection ended
//! with the request, every attempt would begin with the handshakes again, and none would succeed.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use dohle_network::Client;
use dohle_seams::workers::rescuable;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::Instant;

use crate::outbound::dialer::{Destination, Dialer};

/// A host and a port.
pub(crate) type Address = (String, u16);

/// The result of connecting. `None` until connecting has ended.
type ConnectResult = Option<Result<Client, Arc<io::Error>>>;

#[derive(Debug)]
struct Entry {
    outcome: watch::Receiver<ConnectResult>,
    connecting: AbortHandle,
    /// When a request first timed out since the last response.
    first_timeout: Option<Instant>,
    /// The `node.id` of the peer, once it has been asked.
    node_id: Option<i32>,
}

impl Entry {
    fn has_failed(&self) -> bool {
        self.outcome
            .borrow()
            .as_ref()
            .is_some_and(|outcome| !outcome.as_ref().is_ok_and(|client| !client.has_ended()))
    }

    /// The address of the peer. `None` unless connecting has succeeded.
    fn peer_address(&self) -> Option<SocketAddr> {
        self.outcome
            .borrow()
            .as_ref()
            .and_then(|outcome| outcome.as_ref().ok())
            .map(Client::peer_address)
    }

    fn holds(&self, client: &Client) -> bool {
        matches!(&*self.outcome.borrow(), Some(Ok(own)) if own.is_same(client))
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.connecting.abort();
    }
}

/// One connection for each address and purpose `P`.
#[derive(Debug)]
pub(crate) struct ConnectionPool<P> {
    dialer: Dialer,
    client_id: String,
    runtime: Handle,
    entries: Mutex<BTreeMap<(Address, P), Entry>>,
}

impl<P: Copy + Ord> ConnectionPool<P> {
    /// Creates an empty pool. Connections are opened and served on `runtime`.
    pub(crate) fn new(dialer: Dialer, client_id: String, runtime: Handle) -> Self {
        Self {
            dialer,
            client_id,
            runtime,
            entries: Mutex::default(),
        }
    }

    /// Begins to connect, unless a connection is open or on its way.
    pub(crate) fn prepare(&self, destination: Destination, address: &Address, purpose: P) {
        self.outcome(destination, address, purpose);
    }

    fn outcome(
        &self,
        destination: Destination,
        address: &Address,
        purpose: P,
    ) -> watch::Receiver<ConnectResult> {
        let key = (address.clone(), purpose);
        let mut entries = self.entries.lock();
        if let Some(entry) = entries.get(&key).filter(|entry| !entry.has_failed()) {
            return entry.outcome.clone();
        }

        let (done, outcome) = watch::channel(None);
        let dialer = self.dialer.clone();
        let client_id = self.client_id.clone();
        let runtime = self.runtime.clone();
        let (host, port) = address.clone();
        let connecting = self.runtime.spawn(rescuable(async move {
            let client = dialer
                .dial(destination, (&host, port), &client_id, &runtime)
                .await;
            done.send_replace(Some(client.map_err(Arc::new)));
        }));

        entries.insert(
            key,
            Entry {
                outcome: outcome.clone(),
                connecting: connecting.abort_handle(),
                first_timeout: None,
                node_id: None,
            },
        );

        outcome
    }

    /// Returns the open connection, or waits for a new one. Connecting goes on if the caller gives up.
    ///
    /// # Errors
    /// Returns the errors of [`Dialer::dial`], or that the connection was closed meanwhile.
    pub(crate) async fn client(
        &self,
        destination: Destination,
        address: &Address,
        purpose: P,
    ) -> Result<Client, Arc<io::Error>> {
        let mut outcome = self.outcome(destination, address, purpose);
        let outcome = outcome
            .wait_for(Option::is_some)
            .await
            .ok()
            .and_then(|outcome| outcome.clone());

        outcome.unwrap_or_else(|| {
            Err(Arc::new(io::Error::other(
                "the connection is no longer needed",
            )))
        })
    }

    /// The `node.id` that was recorded for the peer of a connection.
    pub(crate) fn node_id(&self, client: &Client) -> Option<i32> {
        self.entries
            .lock()
            .values()
            .find(|entry| entry.holds(client))?
            .node_id
    }

    /// Records the `node.id` of the peer of a connection.
    pub(crate) fn set_node_id(&self, client: &Client, node_id: i32) {
        if let Some(entry) = self
            .entries
            .lock()
            .values_mut()
            .find(|entry| entry.holds(client))
        {
            entry.node_id = Some(node_id);
        }
    }

    /// Records that a connection has delivered a response.
    pub(crate) fn on_response(&self, client: &Client) {
        self.entries
            .lock()
            .values_mut()
            .filter(|entry| entry.holds(client))
            .for_each(|entry| entry.first_timeout = None);
    }

    /// Records that a request has timed out. If it was `sent` after another one had, the connection is closed: its
    /// peer's machine may be gone, which TCP takes minutes to detect. Returns whether the connection was closed.
    pub(crate) fn on_timeout(&self, client: &Client, sent: Instant) -> bool {
        let mut entries = self.entries.lock();
        let Some(entry) = entries.values_mut().find(|entry| entry.holds(client)) else {
            return false;
        };

        let is_dead = *entry.first_timeout.get_or_insert_with(Instant::now) <= sent;
        entries.retain(|_, entry| !is_dead || !entry.holds(client));
        is_dead
    }

    /// Records that a connection has delivered a refusal which another node than the intended one would give. It is
    /// closed in time, because its host may have another address by now.
    pub(crate) fn on_refusal(&self, address: &Address, purpose: P) {
        let key = (address.clone(), purpose);
        let mut entries = self.entries.lock();
        let client = entries
            .get(&key)
            .and_then(|entry| entry.outcome.borrow().clone()?.ok());
        if client.is_some_and(|client| self.dialer.on_refusal(&address.0, &client)) {
            entries.remove(&key);
        }
    }

    /// Closes the connections to `address` that have reached another IP address than the one for `purpose`.
    pub(crate) fn close_other_peers(&self, address: &Address, purpose: P) {
        let mut entries = self.entries.lock();
        let Some(peer) = entries
            .get(&(address.clone(), purpose))
            .and_then(Entry::peer_address)
        else {
            return;
        };

        entries.retain(|(other, _), entry| {
            other != address || entry.peer_address().is_none_or(|it| it == peer)
        });
    }

    /// Closes a connection once the requests that use it have ended.
    pub(crate) fn close(&self, client: &Client) {
        self.entries.lock().retain(|_, entry| !entry.holds(client));
    }

    /// Closes the connections to all addresses but those that are `kept`.
    pub(crate) fn retain(&self, kept: impl Fn(&Address) -> bool) {
        self.entries.lock().retain(|(address, _), _| kept(address));
    }
}
