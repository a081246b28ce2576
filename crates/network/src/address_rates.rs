//! Limits the rate of new connections from each address (`connection_creation_rate`, KIP-612).

use std::net::IpAddr;
use std::time::Duration;

use dohle_quotas::{AddressQuotas, Ledger, QuotaKind, QuotaWindow, Usage};
use tokio::time::Instant;

/// The quotas of addresses, and their use on all listeners of a server.
#[derive(Debug)]
pub(crate) struct AddressRates {
    pub(crate) quotas: AddressQuotas,
    ledger: Ledger,
    origin: Instant,
}

impl AddressRates {
    pub(crate) fn new(window: QuotaWindow) -> Self {
        let ledger = Ledger::new(QuotaKind::Connection, window);
        Self {
            quotas: AddressQuotas::default(),
            ledger,
            origin: Instant::now(),
        }
    }

    /// Counts a connection, or returns how long to hold it before it is closed. The default does not apply on a
    /// protected listener, so that it cannot keep brokers apart.
    pub(crate) fn admit(&mut self, address: IpAddr, is_protected: bool) -> Result<(), Duration> {
        let quota = if is_protected {
            self.quotas.naming(address)
        } else {
            self.quotas.of(address)
        };

        match quota {
            Some(quota) => self.ledger.admit(&quota, 1.0, self.origin.elapsed()),
            None => Ok(()),
        }
    }

    pub(crate) fn usage(&self) -> Vec<Usage> {
        self.ledger.usage(self.origin.elapsed())
    }
}
