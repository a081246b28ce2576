//! Calls of the share coordinator on this broker.
//!
//! The coordinator stores a start offset with the leader epoch from this broker's metadata. If that epoch had ended
//! before the offset was chosen, the next leader would take the records between them for lost, and undo the reset. So
//! such a call waits for the metadata that the controller has committed.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use dohle_protocol::ErrorCode;
use dohle_quorum::ControllerHandle;
use dohle_share_coordinator::{ShareCoordinator, SharePartitionKey, ShareStateError};
use futures_util::future::Either;
use tokio::sync::{Mutex, watch};
use tokio::time::timeout;

use super::operations::StateOperation;

/// How long a call waits for the metadata. It is less than [`super::RESPONSE_MARGIN`], so that the caller still waits.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

const STALE_METADATA: ShareStateError = ShareStateError::new(
    ErrorCode::CoordinatorNotAvailable,
    "The share coordinator cannot confirm the leader epoch of the partition with the active controller.",
);

/// Starts operations at this broker's share coordinator. Cheap to clone.
#[derive(Clone)]
pub(crate) struct LocalCalls(Arc<Shared>);

struct Shared {
    coordinator: ShareCoordinator,
    controller: ControllerHandle,
    published: watch::Receiver<i64>,
    /// The number of calls that have needed the committed metadata.
    calls: AtomicU64,
    /// How many of the `calls` had begun before the last request to the controller. The partitions of a reset share a
    /// request.
    confirmed_calls: Mutex<u64>,
}

impl LocalCalls {
    /// Wraps the coordinator. `published` is the offset of the metadata that the coordinator has followed.
    pub(super) fn new(
        coordinator: ShareCoordinator,
        controller: ControllerHandle,
        published: watch::Receiver<i64>,
    ) -> Self {
        let calls = AtomicU64::new(0);
        let confirmed_calls = Mutex::new(0);
        Self(Arc::new(Shared {
            coordinator,
            controller,
            published,
            calls,
            confirmed_calls,
        }))
    }

    pub(super) fn coordinator(&self) -> &ShareCoordinator {
        &self.0.coordinator
    }

    /// Starts an operation at once, unless it needs the committed metadata. Besides the errors of the coordinator, it
    /// then fails with `COORDINATOR_NOT_AVAILABLE` if that does not arrive in time.
    pub(crate) fn call<O: StateOperation>(
        &self,
        key: SharePartitionKey,
        operation: O,
    ) -> impl Future<Output = Result<O::Output, ShareStateError>> + Send + use<O> {
        if !operation.needs_committed_metadata() {
            return Either::Left(operation.start(&self.0.coordinator, key));
        }

        let shared = Arc::clone(&self.0);
        let call = self.0.calls.fetch_add(1, Ordering::SeqCst) + 1;
        Either::Right(Box::pin(async move {
            timeout(CATCH_UP_TIMEOUT, shared.catch_up(call))
                .await
                .ok()
                .flatten()
                .ok_or(STALE_METADATA)?;

            operation.start(&shared.coordinator, key).await
        }))
    }
}

impl Shared {
    /// Waits for all metadata that was committed before the call with this number. Returns `None` if the controller
    /// fails, or the node shuts down.
    async fn catch_up(&self, call: u64) -> Option<()> {
        let mut confirmed_calls = self.confirmed_calls.lock().await;
        if *confirmed_calls < call {
            let calls = self.calls.load(Ordering::SeqCst);
            let committed = self.controller.committed_offset().await.ok()?;
            self.published
                .clone()
                .wait_for(|offset| *offset >= committed)
                .await
                .ok()?;
            *confirmed_calls = calls;
        }

        Some(())
    }
}
