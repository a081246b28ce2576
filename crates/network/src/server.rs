//! Accepts connections within the limits, starts a task for each, and shuts them down.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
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
use tokio::time::Instant;
use tracing::Instrument;

use crate::address_rates::AddressRates;
use crate::byte_stream::{Acceptor, ByteStream};
use crate::connection::Connection;
use crate::connection_control::{ConnectionControl, Traffic};
use crate::connection_limits::ConnectionLimits;
use crate::connection_log::ConnectionLog;
use crate::connection_task::{ConnectionTask, HeldShares, LimitedShares};
use crate::creation_rate::CreationRate;
use crate::frame_buffer::FrameBuffer;
use crate::held_memory::{HeldMemory, HeldShare};
use crate::peer::{ClientSoftware, Peer};
use crate::recent_events::RecentEvents;
use crate::request_memory::RequestMemory;
use crate::response::CloseReason;
use crate::server_monitor::{ConnectionDescription, FailedLogin, ServerMonitor};
use crate::service::Service;
use crate::socket_memory::SocketMemory;

/// How long a shutdown waits for an aborted task. It cannot end while its worker waits for a disk.
const ABORT_PATIENCE: Duration = Duration::from_secs(2);

/// The delay after accepting failed for lack of resources: long enough not to spin, short enough to go unnoticed.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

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

/// Why a connection is not served now.
enum AdmissionError {
    /// The maximum number of connections is reached.
    NoRoom,
    /// The address already has this many connections, its maximum.
    AddressHasTooMany(usize),
}

/// The accepting task of one listener.
struct AcceptTask<S> {
    shared: Arc<Shared>,
    service: Arc<S>,
    runtime: Handle,
    name: Arc<str>,
    creation_rate: Arc<Mutex<CreationRate>>,
    is_only_listener: bool,
}

impl<S: Service> AcceptTask<S> {
    async fn run(self, mut acceptor: Box<dyn Acceptor>) {
        loop {
            match poll_fn(|context| acceptor.poll_accept(context)).await {
                Ok(stream) => {
                    // First, so that one address cannot use up the rate that all share.
                    let Some(stream) = self.within_quota(stream) else {
                        continue;
                    };

                    self.wait_for_rate().await;
                    self.admit(stream).await;
                }
                Err(error) if is_of_one_connection(&error) => {
                    tracing::debug!(listener = &*self.name, %error, "a connection was gone before it was accepted");
                }
                Err(error) => {
                    self.shared.log.cannot_accept(&self.name, &error);
                    tokio::time::sleep(ACCEPT_RETRY).await;
                }
            }
        }
    }

    /// Whether the server-wide limits do not apply to this listener: brokers must be able to reach each other
    /// regardless of the number of clients.
    fn is_protected(&self) -> bool {
        !self.is_only_listener
            && self.shared.limits.read().inter_broker_listener.as_deref() == Some(&*self.name)
    }

    fn has_room(&self, table: &ConnectionTable) -> bool {
        let is_protected = self.is_protected();
        let limits = self.shared.limits.read();
        let connections_max = if is_protected {
            usize::MAX
        } else {
            limits.connections_max
        };

        let of_listener = table.per_listener.get(&self.name).copied().unwrap_or(0);
        let has_room_itself = limits
            .of_listener(&self.name)
            .connections_max
            .is_none_or(|max| of_listener < max);
        table.connections.len() < connections_max && has_room_itself
    }

    /// Returns the stream unless its address exceeds its quota. It is then closed after a delay, which slows down the
    /// next attempt.
    fn within_quota(&self, stream: Box<dyn ByteStream>) -> Option<Box<dyn ByteStream>> {
        let address = stream.peer_address().ip();
        let is_protected = self.is_protected();
        let admission = self
            .shared
            .address_rates
            .lock()
            .as_mut()
            .map(|rates| rates.admit(address, is_protected));
        let Some(Err(delay)) = admission else {
            return Some(stream);
        };

        self.shared.refused.fetch_add(1, Ordering::Relaxed);
        self.shared.log.throttled(&self.name, address);

        if let Ok(place) = Arc::clone(&self.shared.throttled).try_acquire_owned() {
            self.runtime.spawn(async move {
                tokio::time::sleep(delay).await;
                drop((stream, place));
            });
        }

        None
    }

    async fn wait_for_rate(&self) {
        let now = Instant::now();
        let is_protected = self.is_protected();

        let (of_listener, of_all) = {
            let limits = self.shared.limits.read();
            (
                limits.of_listener(&self.name).connection_creation_rate_max,
                limits.connection_creation_rate_max,
            )
        };

        let of_listener = of_listener.map(|rate| self.creation_rate.lock().take(rate, now));
        let of_all = match of_all {
            Some(rate) if !is_protected => Some(self.shared.creation_rate.lock().take(rate, now)),
            _ => None,
        };

        // `None` is less than any `Some`.
        if let Some(until) = of_listener.max(of_all)
            && until > now
        {
            tokio::time::sleep_until(until).await;
        }
    }

    /// Serves a connection as soon as the limits permit it.
    async fn admit(&self, stream: Box<dyn ByteStream>) {
        let address = stream.peer_address().ip();
        let control = Arc::new(ConnectionControl::new(Arc::clone(&self.shared.traffic)));

        let mut place = self.try_place(address, &control);
        if matches!(place, Err(AdmissionError::NoRoom)) {
            self.shared.log.waiting(&self.name);

            while matches!(place, Err(AdmissionError::NoRoom)) {
                self.shared
                    .wait_until(|shared| self.has_room(&shared.table.lock()))
                    .await;
                place = self.try_place(address, &control);
            }
        }

        match place {
            Ok(slot) => self.serve(stream, slot, control),
            Err(AdmissionError::NoRoom) => unreachable!("the loop ends only when there is room"),
            Err(AdmissionError::AddressHasTooMany(address_max)) => {
                self.shared.refused.fetch_add(1, Ordering::Relaxed);
                self.shared.log.refused(&self.name, address, address_max);
            }
        }
    }

    fn try_place(
        &self,
        address: IpAddr,
        control: &Arc<ConnectionControl>,
    ) -> Result<Slot, AdmissionError> {
        /// Identifies connections across all servers of the process.
        static NEXT_ID: AtomicU64 = AtomicU64::new(1);

        let address_max = self.shared.limits.read().connections_of(address);
        let mut table = self.shared.table.lock();
        if !self.has_room(&table) {
            return Err(AdmissionError::NoRoom);
        }
        if table.per_address.get(&address).copied().unwrap_or(0) >= address_max {
            return Err(AdmissionError::AddressHasTooMany(address_max));
        }

        let id = NEXT_ID.fetch_add(1, Ordering::Relaxed);
        *table.per_address.entry(address).or_default() += 1;
        *table
            .per_listener
            .entry(Arc::clone(&self.name))
            .or_default() += 1;

        let entry = Entry {
            listener: Arc::clone(&self.name),
            control: Arc::clone(control),
            peer: None,
            abort: None,
        };
        table.connections.insert(id, entry);

        Ok(Slot {
            shared: Arc::clone(&self.shared),
            id,
            address,
            listener: Arc::clone(&self.name),
        })
    }

    fn serve(&self, mut stream: Box<dyn ByteStream>, slot: Slot, control: Arc<ConnectionControl>) {
        let peer_address = stream.peer_address();
        let id = slot.id;
        self.shared.accepted.fetch_add(1, Ordering::Relaxed);

        let (idle_max, frame_max) = {
            let limits = self.shared.limits.read();
            (limits.idle_max, limits.request_size_max_bytes)
        };

        let mut connection = Connection::new(
            id,
            Arc::clone(&self.name),
            peer_address,
            stream.local_address(),
        );
        if self.shared.limited.is_some() {
            connection.unsent = Some(Arc::clone(&self.shared.unsent));
        }

        let peer = Arc::clone(connection.peer());
        let listed_peer = Arc::clone(connection.peer());
        let input = FrameBuffer::new(id, frame_max, self.shared.memory.clone());
        let span =
            tracing::debug_span!("connection", id, listener = &*self.name, peer = %peer_address);

        let held = HeldShares {
            unsent: HeldShare::new(Arc::clone(&self.shared.unsent)),
            unfinished: HeldShare::new(Arc::clone(&self.shared.unfinished)),
            limited: self.shared.limited.as_ref().map(|(pending, sockets)| {
                let connections = self.shared.table.lock().connections.len();
                let [receiving, sending] = sockets.admit(stream.as_mut(), connections);
                Box::new(LimitedShares {
                    pending: HeldShare::new(Arc::clone(pending)),
                    receiving,
                    sending,
                })
            }),
        };

        // Boxed, because a future would store it twice: as an argument and as a local variable.
        let task = Box::new(ConnectionTask::new(
            Arc::clone(&self.service),
            connection,
            control,
            stream,
            input,
            held,
            idle_max,
        ));

        let serving = async move {
            tracing::debug!("connection opened");

            let slot = slot;
            let reason = task.run().await;
            if let CloseReason::Idle
            | CloseReason::IdleInRequest { .. }
            | CloseReason::IdleInResponse { .. } = reason
            {
                slot.shared.expired.fetch_add(1, Ordering::Relaxed);
            }

            if let Some(login) = FailedLogin::of(&slot.listener, &peer, &reason) {
                slot.shared.failed_logins.add(login);
            }

            slot.shared
                .log
                .closed(&slot.listener, peer.address, &reason);
        };

        let abort = self
            .runtime
            .spawn(rescuable(serving.instrument(span)))
            .abort_handle();

        let mut table = self.shared.table.lock();
        if table.closed {
            drop(table);
            abort.abort();
        } else if let Some(entry) = table.connections.get_mut(&id) {
            // If the task has already ended, its entry is gone.
            entry.abort = Some(abort);
            entry.peer = Some(listed_peer);
            drop(table);
        }

        if self.is_protected() {
            self.shared.end_quietest_beside(&self.name);
        }
    }
}

fn is_of_one_connection(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted
            | io::ErrorKind::ConnectionReset
            | io::ErrorKind::ConnectionRefused
            | io::ErrorKind::NotConnected
            | io::ErrorKind::InvalidInput
    )
}
