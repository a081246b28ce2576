//! The task of one listener: it accepts connections within the limits, and starts a task for each.

use std::future::poll_fn;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use dohle_seams::workers::rescuable;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::time::Instant;
use tracing::Instrument;

use super::{ConnectionTable, Entry, Shared, Slot};
use crate::byte_stream::{Acceptor, ByteStream};
use crate::connection::Connection;
use crate::connection_control::ConnectionControl;
use crate::connection_task::{ConnectionTask, HeldShares, LimitedShares};
use crate::creation_rate::CreationRate;
use crate::frame_buffer::FrameBuffer;
use crate::held_memory::HeldShare;
use crate::response::CloseReason;
use crate::server_monitor::FailedLogin;
use crate::service::Service;

/// The delay after accepting failed for lack of resources: long enough not to spin, short enough to go unnoticed.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// Why a connection is not served now.
enum AdmissionError {
    /// The maximum number of connections is reached.
    NoRoom,
    /// The address already has this many connections, its maximum.
    AddressHasTooMany(usize),
}

/// The accepting task of one listener.
pub(super) struct AcceptTask<S> {
    pub(super) shared: Arc<Shared>,
    pub(super) service: Arc<S>,
    pub(super) runtime: Handle,
    pub(super) name: Arc<str>,
    pub(super) creation_rate: Arc<Mutex<CreationRate>>,
    pub(super) is_only_listener: bool,
}

impl<S: Service> AcceptTask<S> {
    pub(super) async fn run(self, mut acceptor: Box<dyn Acceptor>) {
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
