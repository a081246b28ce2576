//! Observes a running server, for metrics and for the list of clients.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};

use dohle_quotas::Usage;
use dohle_security::Principal;
use tokio::time::Instant;

use crate::connection_control::ConnectionControl;
use crate::peer::{ClientSoftware, Peer};
use crate::recent_events::{Occurrences, shortened};
use crate::request_times::{RequestKind, RequestStatistics};
use crate::response::CloseReason;
use crate::server::{NetworkCounters, Shared};

/// An open connection.
#[derive(Clone, Debug)]
pub struct ConnectionDescription {
    /// The name of the connection's listener.
    pub listener: Arc<str>,
    /// The client's address.
    pub address: IpAddr,
    /// The client's principal. It is the anonymous one before a login.
    pub principal: Principal,
    /// The client id of the connection's first request, [`shortened`]. Empty if there was none.
    pub client_id: String,
    /// The client's name and version, if it has sent them.
    pub software: Option<Arc<ClientSoftware>>,
    /// When the connection was accepted.
    pub opened: Instant,
    /// When bytes were last received or sent.
    pub last_active: Instant,
    /// When the connection's latest throttle ends or has ended.
    pub throttled_until: Option<Instant>,
    /// The bytes received from the client.
    pub received_bytes: u64,
    /// The bytes sent to the client.
    pub sent_bytes: u64,
}

impl ConnectionDescription {
    pub(crate) fn new(listener: Arc<str>, peer: &Peer, control: &ConnectionControl) -> Self {
        let principal = peer.session.read().principal().clone();
        let software = peer.software.lock().clone();
        Self {
            listener,
            address: peer.address.ip(),
            principal,
            client_id: peer.client_id().to_owned(),
            software,
            opened: control.opened(),
            last_active: control.last_active(),
            throttled_until: control.throttled_until(),
            received_bytes: control.received_bytes(),
            sent_bytes: control.sent_bytes(),
        }
    }
}

/// A connection that was closed because its TLS handshake or its SASL login has failed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FailedLogin {
    /// The name of the connection's listener.
    pub listener: Arc<str>,
    /// The client's address.
    pub address: IpAddr,
    /// The client id of the connection's first request, [`shortened`]. Empty if there was none.
    pub client_id: String,
    /// Why the handshake or the login has failed.
    pub reason: String,
}

impl FailedLogin {
    /// Returns `None` if the connection was closed for another reason.
    pub(crate) fn of(listener: &Arc<str>, peer: &Peer, reason: &CloseReason) -> Option<Self> {
        let reason = match reason {
            CloseReason::LoginFailed(reason) => shortened(reason),
            CloseReason::HandshakeFailed(_) | CloseReason::NotAuthenticated(_) => {
                shortened(&reason.to_string())
            }
            _ => return None,
        };

        let client_id = peer.client_id().to_owned();
        Some(Self {
            listener: Arc::clone(listener),
            address: peer.address.ip(),
            client_id,
            reason,
        })
    }
}

/// Observes a server without keeping it alive. Everything is empty once the server is gone.
#[derive(Clone, Debug)]
pub struct ServerMonitor(pub(crate) Weak<Shared>);

impl ServerMonitor {
    /// The counters since the server's start.
    #[must_use]
    pub fn counters(&self) -> NetworkCounters {
        self.0
            .upgrade()
            .map(|shared| shared.counters())
            .unwrap_or_default()
    }

    /// The quotas of addresses that are in use.
    #[must_use]
    pub fn address_usage(&self) -> Vec<Usage> {
        self.0
            .upgrade()
            .and_then(|shared| Some(shared.address_rates.lock().as_ref()?.usage()))
            .unwrap_or_default()
    }

    /// Counts requests from now on, which costs each of them some nanoseconds.
    pub fn measure_requests(&self) {
        if let Some(shared) = self.0.upgrade() {
            shared.traffic.request_times.switch_on();
        }
    }

    /// The requests answered since [`measure_requests`](Self::measure_requests), by kind.
    #[must_use]
    pub fn requests(&self) -> BTreeMap<RequestKind, RequestStatistics> {
        self.0
            .upgrade()
            .map(|shared| shared.traffic.request_times.load())
            .unwrap_or_default()
    }

    /// The number of open connections by listener, and by the client's name and version if it has sent them.
    #[must_use]
    pub fn connections(&self) -> BTreeMap<(Arc<str>, Option<ClientSoftware>), usize> {
        self.0
            .upgrade()
            .map(|shared| shared.connections())
            .unwrap_or_default()
    }

    /// The open connections, the oldest first.
    #[must_use]
    pub fn describe_connections(&self) -> Vec<ConnectionDescription> {
        self.0
            .upgrade()
            .map(|shared| shared.describe_connections())
            .unwrap_or_default()
    }

    /// The failed logins of the last hour.
    #[must_use]
    pub fn failed_logins(&self) -> Vec<(FailedLogin, Occurrences)> {
        self.0
            .upgrade()
            .map(|shared| shared.failed_logins.list())
            .unwrap_or_default()
    }
}
