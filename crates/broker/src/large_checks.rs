//! Validates batches that decompress to unusually large sizes: on the pool for blocking work, and only a few at a time.

use std::num::NonZeroUsize;
use std::sync::Arc;

use bytes::Bytes;
use dohle_protocol::validation::{ValidatedBatch, ValidationError, ValidationRules, validate};
use dohle_seams::{Offload, OffloadExt};
use tokio::sync::Semaphore;

use crate::request::metering::Meter;

/// Runs these validations.
#[derive(Debug)]
pub(crate) struct LargeChecks {
    offload: Arc<dyn Offload>,
    places: Semaphore,
}

impl LargeChecks {
    /// Creates a limit of one validation per core, since each may use the memory of a codec's largest window.
    pub(crate) fn new(offload: Arc<dyn Offload>) -> Self {
        let places = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
        Self { offload, places: Semaphore::new(places) }
    }

    /// Runs [`validate`] as soon as the limit permits. The work counts as request time.
    pub(crate) async fn run(
        &self,
        records: Bytes,
        rules: ValidationRules,
        now_ms: i64,
        meter: Meter,
    ) -> Result<ValidatedBatch, ValidationError> {
        let _place = self.places.acquire().await.expect("never closed");
        self.offload.run(move || meter.time_work(|| validate(records, &rules, now_ms))).await
    }
}
