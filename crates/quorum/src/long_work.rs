//! Keeps work that grows with the cluster off the control runtime.
//!
//! Its only thread also sends the heartbeats of the quorum and of the broker. If a decision held them up for longer
//! than the leader's lease, it could not be committed, and each further leader would fail at the same decision.

use dohle_metadata::Image;
use dohle_seams::{Offload, OffloadExt};

/// The number of partitions or records that take about ten milliseconds. For fewer, another thread is not worth its
/// cost.
pub(crate) const MANY: usize = if cfg!(test) { 10 } else { 2000 };
/// The approximate size of [`MANY`] records.
pub(crate) const MANY_BYTES: usize = 100 * MANY;

/// Whether work on all partitions of this metadata would hold up heartbeats.
#[must_use]
pub fn is_large(image: &Image) -> bool {
    image.partition_counts().all >= MANY
}

/// Runs `work` in the pool if it `is_long`, and otherwise at once.
pub async fn offload_if<T: Send + 'static>(
    is_long: bool,
    pool: &dyn Offload,
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    if is_long {
        pool.run(work).await
    } else {
        work()
    }
}
