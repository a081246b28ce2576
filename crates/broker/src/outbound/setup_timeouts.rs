//! How long connecting to a node, the TLS handshake and the login may take together (KIP-601).

use std::collections::BTreeMap;
use std::time::Duration;

use dohle_config::ServerConfig;
use parking_lot::Mutex;

use crate::outbound::connection_pool::Address;

/// The time limit of each address. It begins at `socket.connection.setup.timeout.ms`, and doubles with each timeout up
/// to `socket.connection.setup.timeout.max.ms`. A refused connection leaves it as it is, because more time would not
/// have helped.
#[derive(Debug)]
pub(super) struct SetupTimeouts {
    initial: Duration,
    max: Duration,
    /// The raised limits, only of the addresses with a timeout since their last connection.
    raised: Mutex<BTreeMap<Address, Duration>>,
}

impl SetupTimeouts {
    pub(super) fn new(config: &ServerConfig) -> Self {
        // Kafka accepts any value, and zero could not double.
        let milliseconds = |value: i64| Duration::from_millis(value.max(1).unsigned_abs());
        let max = milliseconds(config.socket_connection_setup_timeout_max_ms);
        Self {
            initial: milliseconds(config.socket_connection_setup_timeout_ms).min(max),
            max,
            raised: Mutex::default(),
        }
    }

    /// The limit of the next attempt.
    pub(super) fn of(&self, address: &Address) -> Duration {
        self.raised
            .lock()
            .get(address)
            .copied()
            .unwrap_or(self.initial)
    }

    /// Records that an attempt has used up its `limit`. Attempts that ran side by side thus count as one.
    pub(super) fn on_timeout(&self, address: Address, limit: Duration) {
        self.raised
            .lock()
            .insert(address, limit.saturating_mul(2).min(self.max));
    }

    pub(super) fn on_connected(&self, address: &Address) {
        self.raised.lock().remove(address);
    }
}
