//! The properties of a connection that are visible to its requests.

use std::any::{Any, TypeId};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use dohle_protocol::ApiKey;
use dohle_security::Session;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::held_memory::{HeldMemory, MemoryPressure};
use crate::peer::{ClientSoftware, Peer};
use crate::recent_events::shortened;

/// A connection as seen by its requests.
#[derive(Debug)]
pub struct Connection {
    id: u64,
    listener_name: Arc<str>,
    peer: Arc<Peer>,
    local_address: SocketAddr,
    /// What the service remembers about the connection. See [`Connection::remember`].
    memory: OnceLock<Box<dyn Any + Send + Sync>>,
    /// Counts the frames that had to wait for earlier ones. Created by the first request that wants to know.
    waiting_frames: OnceLock<watch::Sender<u64>>,
    follows_records: AtomicBool,
    has_carried_records: AtomicBool,
    /// The values of [`Connection::keep`], one of each type. There are few.
    kept: Mutex<Vec<(TypeId, Box<dyn Any + Send>)>>,
    /// The unread responses of all connections, if the memory of the node is limited.
    pub(crate) unsent: Option<Arc<HeldMemory>>,
}

impl Connection {
    /// A connection of a listener. Created by servers, and by tests of a service.
    #[must_use]
    pub fn new(
        id: u64,
        listener_name: Arc<str>,
        peer_address: SocketAddr,
        local_address: SocketAddr,
    ) -> Self {
        Self {
            id,
            listener_name,
            peer: Arc::new(Peer::new(peer_address)),
            local_address,
            memory: OnceLock::new(),
            waiting_frames: OnceLock::new(),
            follows_records: AtomicBool::new(false),
            has_carried_records: AtomicBool::new(false),
            kept: Mutex::default(),
            unsent: None,
        }
    }

    /// Whether Produce frames count against a budget for as long as a slice of them exists.
    #[must_use]
    pub fn is_memory_limited(&self) -> bool {
        self.unsent.is_some()
    }

    /// Whether the memory of the node is limited, and unread responses have exhausted their budget.
    #[must_use]
    pub fn lacks_response_memory(&self) -> bool {
        self.unsent
            .as_ref()
            .is_some_and(|unsent| unsent.shortage() >= MemoryPressure::Severe)
    }

    /// What is known about the client, for the server's list of connections.
    pub(crate) fn peer(&self) -> &Arc<Peer> {
        &self.peer
    }

    /// The identity of the peer.
    #[must_use]
    pub fn session(&self) -> Session {
        self.peer.session.read().clone()
    }

    /// Sets the identity that the peer has proven, and for how long it counts.
    pub fn authenticate(&self, session: Session) {
        *self.peer.session.write() = session;
    }

    /// Returns what the service remembers about the connection, which is created by its first request. A service always
    /// remembers the same type.
    ///
    /// # Panics
    /// If it is another type.
    pub fn remember<T: Any + Send + Sync>(&self, create: impl FnOnce() -> T) -> &T {
        let memory = self.memory.get_or_init(|| Box::new(create()));
        memory.downcast_ref().expect("a service remembers one type")
    }

    /// Resolves once another frame has arrived after the request that calls this, which must do so in its first stage.
    /// A request that waits for news may then answer without any, so that it does not hold up the next one. Also
    /// resolves if the connection only waits for this request in order to close.
    pub fn next_frame(&self) -> impl Future<Output = ()> + Send + 'static {
        let mut waiting = self
            .waiting_frames
            .get_or_init(watch::Sender::default)
            .subscribe();

        async move {
            if waiting.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Reports that pending requests hold up a frame, or the end of the connection.
    pub(crate) fn frame_waits(&self) {
        if let Some(waiting) = self.waiting_frames.get() {
            waiting.send_modify(|count| *count += 1);
        }
    }

    /// Whether the request that is in its first stage directly follows a Produce, Fetch or ShareFetch request.
    #[must_use]
    pub fn follows_records(&self) -> bool {
        self.follows_records.load(Ordering::Relaxed)
    }

    /// Whether any earlier request was a Produce, Fetch or ShareFetch request.
    #[must_use]
    pub fn has_carried_records(&self) -> bool {
        self.has_carried_records.load(Ordering::Relaxed)
    }

    /// Reports that the first stage of a request has ended.
    pub(crate) fn request_started(&self, api_key: Option<i16>) {
        const FOR_RECORDS: [i16; 3] = [
            ApiKey::Produce.code(),
            ApiKey::Fetch.code(),
            ApiKey::ShareFetch.code(),
        ];

        let is_for_records = api_key.is_some_and(|key| FOR_RECORDS.contains(&key));
        self.follows_records
            .store(is_for_records, Ordering::Relaxed);
        if is_for_records {
            self.has_carried_records.store(true, Ordering::Relaxed);
        }
    }

    /// Keeps a value until the connection has ended, whatever ends it. A service that must know of the end keeps a
    /// value that reports its own drop. A later value replaces an earlier one of the same type.
    pub fn keep<T: Any + Send>(&self, value: T) {
        let kind = TypeId::of::<T>();
        let value = Box::new(value);

        let mut kept = self.kept.lock();
        let replaced = match kept.iter_mut().find(|(known, _)| *known == kind) {
            Some((_, earlier)) => Some(std::mem::replace(earlier, value)),
            None => {
                kept.push((kind, value));
                None
            }
        };

        // The lock goes first, because dropping the replaced value may take long, or keep another value.
        drop(kept);
        drop(replaced);
    }

    /// The id of the connection, which is unique within the process and never reused.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.id
    }

    /// The name of the listener that accepted the connection.
    #[must_use]
    pub fn listener_name(&self) -> &str {
        &self.listener_name
    }

    /// The listener's name as a shared string, for callers that keep it.
    #[must_use]
    pub fn listener(&self) -> &Arc<str> {
        &self.listener_name
    }

    /// The client's address.
    #[must_use]
    pub fn peer_address(&self) -> SocketAddr {
        self.peer.address
    }

    /// The local address that the client connected to.
    #[must_use]
    pub fn local_address(&self) -> SocketAddr {
        self.local_address
    }

    /// Stores the client id of the first request. For all later ones, this only reads a flag.
    pub fn note_client_id(&self, client_id: Option<&str>) {
        self.peer
            .client_id
            .get_or_init(|| shortened(client_id.unwrap_or_default()).into());
    }

    /// Stores the client's name and version.
    pub fn set_client_software(&self, name: &str, version: &str) {
        let software = ClientSoftware {
            name: name.to_owned(),
            version: version.to_owned(),
        };
        *self.peer.software.lock() = Some(Arc::new(software));
    }

    /// The client's name and version, if it has sent them.
    #[must_use]
    pub fn client_software(&self) -> Option<Arc<ClientSoftware>> {
        self.peer.software.lock().clone()
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn kept_values_of_different_types_do_not_replace_each_other() {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 9092));
        let connection = Connection::new(1, "PLAINTEXT".into(), address, address);
        let first = Arc::new(1_u8);
        let second = Arc::new(2_u16);
        connection.keep(Arc::clone(&first));
        connection.keep(Arc::clone(&second));

        assert_eq!(
            (Arc::strong_count(&first), Arc::strong_count(&second)),
            (2, 2)
        );

        connection.keep(Arc::new(3_u8));
        assert_eq!(
            (Arc::strong_count(&first), Arc::strong_count(&second)),
            (1, 2)
        );
        drop(connection);
        assert_eq!(Arc::strong_count(&second), 1);
    }
}
