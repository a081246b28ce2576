//! Validates batches that decompress to unusually large sizes: on the pool for blocking work, and only a few at a time.

use std::num::NonZeroUsize;
use std::sync::Arc;

use bytes::Bytes;
use dohle_protocol::validation::{ValidatedBatch, ValidationError, ValidationRules, validate};
use dohle_seams::{Offload, OffloadExt};
use tokio::sync::Semaphore;

use crate::request::metering::Meter;

/// Limits the number of these validations that run at a time.
#[derive(Debug)]
pub(crate) struct LargeBatchValidator {
    offload: Arc<dyn Offload>,
    permits: Semaphore,
}

impl LargeBatchValidator {
    /// Creates a limit of one validation per core, since each may use the memory of a codec's largest window.
    pub(crate) fn new(offload: Arc<dyn Offload>) -> Self {
        let permits = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
        Self { offload, permits: Semaphore::new(permits) }
    }

    /// Runs [`validate`] as soon as the limit permits. The work counts as request time.
    pub(crate) async fn run(
        &self,
        records: Bytes,
        rules: ValidationRules,
        now_ms: i64,
        meter: Meter,
    ) -> Result<ValidatedBatch, ValidationError> {
        let _permit = self.permits.acquire().await.expect("never closed");
        self.offload.run(move || meter.time_work(|| validate(records, &rules, now_ms))).await
    }
}
