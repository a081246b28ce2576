//! A server: its listeners, its limits, the table of its connections, and its shutdown.

mod accept;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use dohle_quotas::{AddressQuotas, QuotaWindow};
use dohle_seams::workers::rescuable;
use parking_lot::{Mutex, RwLock};
use tokio::runtime::Handle;
use tokio::sync::{Notify, Semaphore};
use tokio::task::{AbortHandle, JoinHandle};

use self::accept::AcceptTask;
use crate::address_rates::AddressRates;
use crate::byte_stream::Acceptor;
use crate::connection_control::{ConnectionControl, Traffic};
use crate::connection_limits::ConnectionLimits;
use crate::connection_log::ConnectionLog;
use crate::creation_rate::CreationRate;
use crate::held_memory::HeldMemory;
use crate::peer::{ClientSoftware, Peer};
use crate::recent_events::RecentEvents;
use crate::request_memory::RequestMemory;
use crate::server_monitor::{ConnectionDescription, FailedLogin, ServerMonitor};
use crate::service::Service;
use crate::socket_memory::SocketMemory;

/// How long a shutdown waits for an aborted task. It cannot end while its worker waits for a disk.
const ABORT_PATIENCE: Duration = Duration::from_secs(2);

/// How many connections beyond their quotas are held at a time. Each takes a file descriptor that no other limit
/// counts.
const THROTTLED_MAX: usize = 64;

/// One listener of a server.
#[derive(Debug)]
pub struct ListenerOptions {
    /// The listener's name in `listeners`.
    pub name: String,
    /// The source of its connections.
    pub acceptor: Box<dyn Acceptor>,
}

/// Counters of a server since its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NetworkCounters {
    /// Currently open connections.
    pub connections: u64,
    /// Accepted connections.
    pub accepted: u64,
    /// Connections closed unserved because their address had too many, or opened them too fast.
    pub refused: u64,
    /// Connections closed because they were idle for too long.
    pub expired: u64,
    /// Bytes received on all connections.
    pub received_bytes: u64,
    /// Bytes sent on all connections.
    pub sent_bytes: u64,
}

/// Serves listeners until it is shut down. Dropping it closes all connections immediately.
#[derive(Debug)]
pub struct Server {
    shared: Arc<Shared>,
    listeners: Vec<(String, SocketAddr)>,
    accepting: Vec<JoinHandle<()>>,
}

#[derive(Debug)]
pub(crate) struct Shared {
    limits: RwLock<ConnectionLimits>,
    memory: Option<Arc<RequestMemory>>,
    unsent: Arc<HeldMemory>,
    unfinished: Arc<HeldMemory>,
    /// The budgets for pending requests and for sockets, if the memory of the node is limited.
    limited: Option<(Arc<HeldMemory>, Arc<SocketMemory>)>,
    log: ConnectionLog,
    pub(crate) failed_logins: RecentEvents<FailedLogin>,
    table: Mutex<ConnectionTable>,
    /// Notified when a connection ends or the limits change.
    changed: Notify,
    creation_rate: Mutex<CreationRate>,
    /// The rates of new connections by address. `None` on a server that is never given quotas.
    pub(crate) address_rates: Mutex<Option<AddressRates>>,
    throttled: Arc<Semaphore>,
    pub(crate) traffic: Arc<Traffic>,
    accepted: AtomicU64,
    refused: AtomicU64,
    expired: AtomicU64,
}

#[derive(Debug, Default)]
struct ConnectionTable {
    /// Whether no more connections may be added.
    closed: bool,
    connections: BTreeMap<u64, Entry>,
    per_address: BTreeMap<IpAddr, usize>,
    per_listener: BTreeMap<Arc<str>, usize>,
}

#[derive(Debug)]
struct Entry {
    listener: Arc<str>,
    control: Arc<ConnectionControl>,
    /// The client, which is set together with `abort`.
    peer: Option<Arc<Peer>>,
    /// The handle of the connection's task, once that has been spawned.
    abort: Option<AbortHandle>,
}

/// A connection's entry in the table, removed when its task ends for any reason.
struct Slot {
    shared: Arc<Shared>,
    id: u64,
    address: IpAddr,
    listener: Arc<str>,
}

impl Drop for Slot {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.shared.log.panicked(&self.listener, self.address);
        }

        let mut table = self.shared.table.lock();
        table.connections.remove(&self.id);
        count_down(&mut table.per_address, &self.address);
        count_down(&mut table.per_listener, &self.listener);
        drop(table);

        self.shared.changed.notify_waiters();
    }
}

fn count_down<K: Ord>(counts: &mut BTreeMap<K, usize>, key: &K) {
    if let Some(count) = counts.get_mut(key) {
        *count -= 1;
        if *count == 0 {
            counts.remove(key);
        }
    }
}

impl Server {
    /// Starts accepting connections on all listeners. Connections are served on `runtime`.
    #[must_use]
    pub fn start<S: Service>(
        listeners: Vec<ListenerOptions>,
        service: Arc<S>,
        limits: ConnectionLimits,
        runtime: &Handle,
    ) -> Self {
        let memory = match limits.memory {
            Some(budgets) => Some(RequestMemory::strict(
                budgets,
                limits.queued_request_bytes_max,
            )),
            None => limits.queued_request_bytes_max.map(RequestMemory::new),
        };
        let memory = memory.map(Arc::new);
        let unsent = Arc::new(HeldMemory::new(limits.unsent_response_bytes_max));
        let unfinished = Arc::new(HeldMemory::new(limits.unfinished_request_bytes_max));
        let limited = limits.memory.map(|budgets| {
            (
                Arc::new(HeldMemory::new(budgets.pending_requests_bytes)),
                Arc::new(SocketMemory::new(budgets.sockets_bytes)),
            )
        });

        let shared = Arc::new(Shared {
            limits: RwLock::new(limits),
            memory,
            unsent,
            unfinished,
            limited,
            log: ConnectionLog::default(),
            failed_logins: RecentEvents::default(),
            table: Mutex::default(),
            changed: Notify::new(),
            creation_rate: Mutex::default(),
            address_rates: Mutex::default(),
            throttled: Arc::new(Semaphore::new(THROTTLED_MAX)),
            traffic: Arc::default(),
            accepted: AtomicU64::new(0),
            refused: AtomicU64::new(0),
            expired: AtomicU64::new(0),
        });

        let addresses: Vec<_> = listeners
            .iter()
            .map(|listener| (listener.name.clone(), listener.acceptor.local_address()))
            .collect();

        // The addresses of one listener share its rate limit.
        let mut creation_rates: BTreeMap<String, Arc<Mutex<CreationRate>>> = BTreeMap::new();
        let accepting = listeners
            .into_iter()
            .map(|listener| {
                let accepting = AcceptTask {
                    shared: Arc::clone(&shared),
                    service: Arc::clone(&service),
                    runtime: runtime.clone(),
                    creation_rate: Arc::clone(
                        creation_rates.entry(listener.name.clone()).or_default(),
                    ),
                    name: listener.name.into(),
                    is_only_listener: addresses.len() == 1,
                };

                runtime.spawn(rescuable(accepting.run(listener.acceptor)))
            })
            .collect();

        Self {
            shared,
            listeners: addresses,
            accepting,
        }
    }

    /// The listeners and the addresses that they are bound to, in the order passed to [`Self::start`].
    #[must_use]
    pub fn listeners(&self) -> &[(String, SocketAddr)] {
        &self.listeners
    }

    /// The current counters.
    #[must_use]
    pub fn counters(&self) -> NetworkCounters {
        self.shared.counters()
    }

    /// An observer for metrics.
    #[must_use]
    pub fn monitor(&self) -> ServerMonitor {
        ServerMonitor(Arc::downgrade(&self.shared))
    }

    /// The number of open connections per listener, in the order passed to [`Self::start`].
    #[must_use]
    pub fn connection_counts(&self) -> Vec<(&str, usize)> {
        let table = self.shared.table.lock();
        let count = |name: &str| table.per_listener.get(name).copied().unwrap_or(0);
        self.listeners
            .iter()
            .map(|(name, _)| (name.as_str(), count(name)))
            .collect()
    }

    /// A handle to change the limits while the server runs.
    #[must_use]
    pub fn live_limits(&self) -> LiveLimits {
        LiveLimits(Arc::downgrade(&self.shared))
    }

    /// Stops accepting, closes idle connections, lets started requests finish, and aborts
    /// whatever is left after `grace`.
    pub async fn shutdown(mut self, grace: Duration) {
        for accepting in std::mem::take(&mut self.accepting) {
            accepting.abort();
            // The task was aborted, so its result does not matter.
            let _ = tokio::time::timeout(ABORT_PATIENCE, accepting).await;
        }

        for entry in self.shared.table.lock().connections.values() {
            entry.control.drain();
        }

        let ended = tokio::time::timeout(grace, self.shared.all_ended()).await;
        if ended.is_err() {
            tracing::info!("closing connections with pending requests");
            self.shared.abort_all();

            let ended = tokio::time::timeout(ABORT_PATIENCE, self.shared.all_ended()).await;
            if ended.is_err() {
                tracing::warn!("a connection waits for a disk; shutting down anyway");
            }
        }
    }
}

/// A handle to the limits of a running server.
#[derive(Clone, Debug)]
pub struct LiveLimits(Weak<Shared>);

impl LiveLimits {
    /// Replaces the quotas of addresses, and keeps their use so far. The window of the first call stays in effect.
    pub fn set_address_quotas(&self, quotas: AddressQuotas, window: QuotaWindow) {
        if let Some(shared) = self.0.upgrade() {
            let mut rates = shared.address_rates.lock();
            rates
                .get_or_insert_with(|| AddressRates::new(window))
                .quotas = quotas;
        }
    }

    /// Changes the limits for new connections. Existing connections above a limit stay open. The limits on the memory
    /// for requests and unsent responses cannot be changed.
    pub fn set(&self, limits: ConnectionLimits) {
        if let Some(shared) = self.0.upgrade() {
            *shared.limits.write() = limits;
            shared.changed.notify_waiters();
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        for accepting in &self.accepting {
            accepting.abort();
        }
        self.shared.abort_all();
    }
}

impl Shared {
    pub(crate) fn counters(&self) -> NetworkCounters {
        NetworkCounters {
            connections: self.table.lock().connections.len() as u64,
            accepted: self.accepted.load(Ordering::Relaxed),
            refused: self.refused.load(Ordering::Relaxed),
            expired: self.expired.load(Ordering::Relaxed),
            received_bytes: self.traffic.received_bytes.load(Ordering::Relaxed),
            sent_bytes: self.traffic.sent_bytes.load(Ordering::Relaxed),
        }
    }

    /// Counts the open connections by listener and client.
    pub(crate) fn connections(&self) -> BTreeMap<(Arc<str>, Option<ClientSoftware>), usize> {
        let table = self.table.lock();
        let mut counts = BTreeMap::new();
        for Entry { listener, peer, .. } in table.connections.values() {
            let software = peer
                .as_ref()
                .and_then(|peer| peer.software.lock().as_deref().cloned());
            *counts.entry((Arc::clone(listener), software)).or_default() += 1;
        }

        counts
    }

    /// Describes the open connections.
    pub(crate) fn describe_connections(&self) -> Vec<ConnectionDescription> {
        // New connections wait for the lock, so the descriptions are made without it.
        let entries: Vec<_> = {
            let table = self.table.lock();
            let parts = |it: &Entry| {
                Some((
                    Arc::clone(&it.listener),
                    it.peer.clone()?,
                    Arc::clone(&it.control),
                ))
            };
            table.connections.values().filter_map(parts).collect()
        };

        entries
            .into_iter()
            .map(|(listener, peer, control)| ConnectionDescription::new(listener, &peer, &control))
            .collect()
    }

    /// Waits until `condition` holds. It is checked again after each change.
    async fn wait_until(&self, condition: impl Fn(&Self) -> bool) {
        loop {
            let mut changed = pin!(self.changed.notified());
            changed.as_mut().enable();

            if condition(self) {
                return;
            }

            changed.await;
        }
    }

    async fn all_ended(&self) {
        self.wait_until(|shared| shared.table.lock().connections.is_empty())
            .await;
    }

    fn abort_all(&self) {
        // Collect first: a task that ends removes its entry, which takes the lock.
        let aborts: Vec<_> = {
            let mut table = self.table.lock();
            table.closed = true;
            table
                .connections
                .values()
                .filter_map(|entry| entry.abort.clone())
                .collect()
        };

        for abort in aborts {
            abort.abort();
        }
    }

    /// If there are more connections than allowed, closes the one that has been idle the longest
    /// among the other listeners.
    fn end_quietest_beside(&self, listener: &str) {
        let connections_max = self.limits.read().connections_max;
        let abort = {
            let table = self.table.lock();
            if table.connections.len() <= connections_max {
                return;
            }

            let others = table
                .connections
                .values()
                .filter(|entry| &*entry.listener != listener);

            others
                .min_by_key(|entry| entry.control.last_active())
                .and_then(|entry| entry.abort.clone())
        };

        if let Some(abort) = abort {
            self.log.ended_quietest(listener, connections_max);
            abort.abort();
        }
    }
}
