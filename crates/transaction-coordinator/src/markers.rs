//! The markers that tell partitions the outcome of a transaction.

use std::fmt::Debug;
use std::sync::{Arc, Weak};

use dohle_protocol::transactions::TransactionMarker;

use crate::transaction::{Partitions, ProducerIdAndEpoch};

/// The right to write the markers of one transaction, which one coordinator has issued.
///
/// It ends with the transaction, and also when this broker stops coordinating it, even if it begins again later: the
/// next coordinator issues a new one. Producers may use the same epoch for all their transactions, so that only the
/// epoch of the coordinator tells a partition that a marker is old. Therefore a transaction is complete once the
/// markers of its *current* coordinator are written. The markers of its predecessors may still be on their way, and
/// could otherwise end the next transaction.
#[derive(Clone, Debug)]
pub struct MarkerLease(Weak<()>);

impl MarkerLease {
    /// Whether the markers are still needed. The outbox must not send any otherwise.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        self.0.strong_count() > 0
    }
}

/// The coordinator's side of a [`MarkerLease`], which ends when this is dropped.
#[derive(Debug, Default)]
pub(crate) struct MarkerLeaseOwner(Arc<()>);

impl MarkerLeaseOwner {
    pub(crate) fn lease(&self) -> MarkerLease {
        MarkerLease(Arc::downgrade(&self.0))
    }

    pub(crate) fn has_issued(&self, lease: &MarkerLease) -> bool {
        std::ptr::eq(lease.0.as_ptr(), Arc::as_ptr(&self.0))
    }
}

/// The markers of one decided transaction, to be written to the leaders of its partitions.
#[derive(Clone, Debug)]
pub struct OutgoingMarkers {
    /// The transactional id.
    pub transactional_id: Arc<str>,
    /// The partition of `__transaction_state` that holds the transaction.
    pub coordinator_partition: i32,
    /// The lease, which ends when the markers are no longer needed.
    pub lease: MarkerLease,
    /// The producer, with the epoch that the markers carry.
    pub producer: ProducerIdAndEpoch,
    /// The outcome, and the epoch of this coordinator.
    pub marker: TransactionMarker,
    /// The level of the feature `transaction.version` that the producer follows.
    pub transaction_version: i8,
    /// The partitions.
    pub partitions: Partitions,
}

/// Takes markers from the coordinator. It must write them however long that takes, as long as their lease is valid, and
/// then call [`TransactionCoordinator::markers_written`](crate::TransactionCoordinator::markers_written).
pub trait MarkerOutbox: Debug + Send + Sync + 'static {
    /// Starts writing markers. Returns at once.
    fn send(&self, markers: OutgoingMarkers);
}
