//! How many jobs may read records at a time, and how much memory each of them may take.

use std::sync::Arc;

use dohle_config::MemoryBudget;
use tokio::sync::Semaphore;

/// The numbers of pages, of searches and exports, and of live views.
const JOBS_MAX: [usize; 3] = [6, 4, 16];
/// With limited memory, there is one job of each kind for so much of the budget for responses.
const BYTES_PER_JOB: usize = 16 << 20;
/// A job holds about so many times the size of its fetches: a response, its copy, earlier batches and selected entries.
const FETCHES_PER_JOB: usize = 5;
/// A record of the default `message.max.bytes` fits.
const RECORD_BYTES_MIN: usize = 1_100_000;
const UNPACKED_BYTES_MAX: usize = 64_000_000;

/// The limits of all jobs of a console. The default is for one whose memory is not limited.
#[derive(Debug)]
pub(crate) struct ReadingBudget {
    /// The permits for each [kind](super::JobKind) of job.
    pub(super) jobs: [Arc<Semaphore>; 3],
    /// The limit on the records of one batch after decompression, in bytes.
    pub(super) unpacked_bytes_max: usize,
    /// `None` unless the console is within a node whose memory is limited.
    pub(super) limited: Option<LimitedReading>,
}

/// The further limits within a node whose memory is limited.
#[derive(Debug)]
pub(super) struct LimitedReading {
    /// The limit on the responses that a job awaits at a time, and again on the entries that it takes out of one batch.
    pub(super) fetch_bytes: usize,
    /// The limit on one record, and on a batch that is unpacked without the permit.
    pub(super) record_bytes_max: usize,
    /// The one permit to unpack a larger batch.
    pub(super) large_batch: Semaphore,
}

impl Default for ReadingBudget {
    fn default() -> Self {
        Self { jobs: JOBS_MAX.map(Semaphore::new).map(Arc::new), unpacked_bytes_max: UNPACKED_BYTES_MAX, limited: None }
    }
}

impl ReadingBudget {
    /// All jobs together take about as much as the node's responses, and one large batch beside that.
    pub(crate) fn within(budget: MemoryBudget) -> Self {
        Self::of_bytes(budget.responses_bytes, budget.decompressed_bytes)
    }

    pub(super) fn of_bytes(responses_bytes: usize, decompressed_bytes: usize) -> Self {
        let jobs = JOBS_MAX.map(|count| (responses_bytes / BYTES_PER_JOB).clamp(1, count));
        // The node needs the other half to validate and compact batches meanwhile.
        let unpacked_bytes_max = (decompressed_bytes / 2).clamp(RECORD_BYTES_MIN, UNPACKED_BYTES_MAX);
        let limited = LimitedReading {
            fetch_bytes: responses_bytes / (FETCHES_PER_JOB * jobs.iter().sum::<usize>()),
            record_bytes_max: (responses_bytes / 16).clamp(RECORD_BYTES_MIN, unpacked_bytes_max),
            large_batch: Semaphore::new(1),
        };
        Self { jobs: jobs.map(Semaphore::new).map(Arc::new), unpacked_bytes_max, limited: Some(limited) }
    }

    /// See [`LimitedReading::fetch_bytes`]. It is `usize::MAX` if the memory is not limited.
    pub(super) fn fetch_bytes(&self) -> usize {
        self.limited.as_ref().map_or(usize::MAX, |limited| limited.fetch_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jobs_follow_the_memory_up_to_the_usual_limits() {
        let jobs = |bytes| ReadingBudget::of_bytes(bytes, bytes).jobs.map(|permits| permits.available_permits());
        assert_eq!([8 << 20, 32 << 20, 1 << 30].map(jobs), [[1; 3], [2; 3], JOBS_MAX]);
    }
}
