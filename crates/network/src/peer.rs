//! What is known about the client of a connection. Its requests find it out, and the server lists it.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use dohle_security::Session;
use parking_lot::{Mutex, RwLock};

/// The client's name and version as sent in ApiVersions (KIP-511).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientSoftware {
    /// The library's name.
    pub name: String,
    /// The library's version.
    pub version: String,
}

/// The client of one connection.
#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) address: SocketAddr,
    /// The identity of the client. It changes when the client has authenticated, and when its session is renewed.
    pub(crate) session: RwLock<Session>,
    pub(crate) software: Mutex<Option<Arc<ClientSoftware>>>,
    /// The client id of the first request. Clients keep their ids, and comparing them would cost every request time.
    pub(crate) client_id: OnceLock<Box<str>>,
}

impl Peer {
    pub(crate) fn new(address: SocketAddr) -> Self {
        Self {
            address,
            session: RwLock::new(Session::anonymous()),
            software: Mutex::default(),
            client_id: OnceLock::new(),
        }
    }

    /// The client id, which is empty if the client has not sent one.
    pub(crate) fn client_id(&self) -> &str {
        self.client_id.get().map_or("", |client_id| client_id)
    }
}
