//! Observes a running server, for metrics.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use dohle_quotas::Usage;

use crate::connection::ClientSoftware;
use crate::request_times::{RequestKind, RequestStatistics};
use crate::server::{NetworkCounters, Shared};

/// Observes a server without keeping it alive. Everything is empty once the server is gone.
#[derive(Clone, Debug)]
pub struct ServerMonitor(pub(crate) Weak<Shared>);

impl ServerMonitor {
    /// The counters since the server's start.
    #[must_use]
    pub fn counters(&self) -> NetworkCounters {
        self.0.upgrade().map(|shared| shared.counters()).unwrap_or_default()
    }

    /// The quotas of addresses that are in use.
    #[must_use]
    pub fn address_usage(&self) -> Vec<Usage> {
        self.0.upgrade().and_then(|shared| Some(shared.address_rates.lock().as_ref()?.usage())).unwrap_or_default()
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
        self.0.upgrade().map(|shared| shared.traffic.request_times.load()).unwrap_or_default()
    }

    /// The number of open connections by listener, and by the client's name and version if it has sent them.
    #[must_use]
    pub fn connections(&self) -> BTreeMap<(Arc<str>, Option<ClientSoftware>), usize> {
        self.0.upgrade().map(|shared| shared.connections()).unwrap_or_default()
    }
}
