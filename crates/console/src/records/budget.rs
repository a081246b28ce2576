//! How many jobs may read records at a time, and how much memory each of them may take.

use std::sync::Arc;
use std::time::Duration;

use dohle_client::FetchedPartition;
use dohle_client::admin::DeadLetterLimits;
use dohle_config::MemoryBudget;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

/// The numbers of pages, of searches and exports, and of live views.
const JOBS_MAX: [usize; 3] = [6, 4, 16];
/// With limited memory, there is one job of each kind for this much of the budget for reading.
const BYTES_PER_JOB: usize = 16 << 20;
/// A job holds about this many times the size of its fetches: a response, its copy, earlier batches and selected
/// entries.
const FETCHES_PER_JOB: usize = 5;
/// The lowest limit on the size of a record. A record of the default `message.max.bytes` fits.
const RECORD_BYTES_MIN: usize = 1_100_000;
const UNPACKED_BYTES_MAX: usize = 64_000_000;
/// How long fetches take turns after one of them has returned a large batch.
const TURNS_TIME: Duration = Duration::from_mins(10);

/// The limits of all jobs of a console. The default is for one whose memory is not limited.
#[derive(Debug)]
pub(crate) struct ReadingBudget {
    /// The permits for each [kind](super::JobKind) of job.
    pub(super) jobs: [Arc<Semaphore>; 3],
    /// The limit on the records of one batch after decompression, in bytes.
    pub(super) unpacked_bytes_max: usize,
    /// The further limits. `None` unless the console is within a node whose memory is limited.
    pub(super) limited: Option<LimitedReading>,
}

/// The further limits within a node whose memory is limited.
#[derive(Debug)]
pub(super) struct LimitedReading {
    /// The limit on the responses that a job awaits at a time, and again on the entries that it takes out of one
    /// batch.
    pub(super) fetch_bytes: usize,
    /// The limit on one record, and on a batch that is unpacked without the permit.
    pub(super) record_bytes_max: usize,
    /// The one permit to unpack a larger batch.
    pub(super) large_batch: Semaphore,
    /// When a fetch last returned a batch above `record_bytes_max`. No limit of a request keeps a broker from sending
    /// one.
    large_fetched: Mutex<Option<Instant>>,
    /// The one permit to fetch while such batches are to be expected. It is taken before `large_batch`, never after
    /// it.
    fetching: Semaphore,
}

impl Default for ReadingBudget {
    fn default() -> Self {
        Self {
            jobs: JOBS_MAX.map(Semaphore::new).map(Arc::new),
            unpacked_bytes_max: UNPACKED_BYTES_MAX,
            limited: None,
        }
    }
}

impl ReadingBudget {
    /// The limits within a node. The jobs share the budget for reading. One large batch has a budget of its own.
    pub(crate) fn within(budget: MemoryBudget) -> Self {
        Self::of_bytes(budget.console_reading_bytes, budget.console_batch_bytes)
    }

    pub(super) fn of_bytes(reading_bytes: usize, batch_bytes: usize) -> Self {
        let jobs = JOBS_MAX.map(|count| (reading_bytes / BYTES_PER_JOB).clamp(1, count));
        let unpacked_bytes_max = batch_bytes.clamp(RECORD_BYTES_MIN, UNPACKED_BYTES_MAX);
        let limited = LimitedReading {
            fetch_bytes: reading_bytes / (FETCHES_PER_JOB * jobs.iter().sum::<usize>()),
            record_bytes_max: (reading_bytes / 16).clamp(RECORD_BYTES_MIN, unpacked_bytes_max),
            large_batch: Semaphore::new(1),
            large_fetched: Mutex::default(),
            fetching: Semaphore::new(1),
        };

        Self {
            jobs: jobs.map(Semaphore::new).map(Arc::new),
            unpacked_bytes_max,
            limited: Some(limited),
        }
    }

    /// The limits of a job that lists dead letters. One of them takes up to 500 bytes, with its copy in a selection.
    pub(crate) fn dead_letter_limits(&self) -> DeadLetterLimits {
        let (letters_max, unpacked_bytes_max) = match &self.limited {
            Some(limited) => (limited.record_bytes_max / 500, limited.record_bytes_max),
            None => (100_000, self.unpacked_bytes_max),
        };

        DeadLetterLimits {
            letters_max,
            unpacked_bytes_max,
        }
    }

    /// Waits for a permit if a job has recently fetched a large batch. The permit should outlast the batches of the
    /// fetch.
    pub(super) async fn turn_to_fetch(&self) -> Option<SemaphorePermit<'_>> {
        let limited = self.limited.as_ref()?;
        let is_recent = limited
            .large_fetched
            .lock()
            .is_some_and(|at| at.elapsed() < TURNS_TIME);
        if is_recent {
            limited.fetching.acquire().await.ok()
        } else {
            None
        }
    }

    /// Notes whether a fetch has returned a large batch.
    pub(super) fn note_fetched(&self, fetched: &FetchedPartition) {
        if let Some(limited) = &self.limited
            && fetched
                .batches
                .iter()
                .any(|batch| batch.bytes.len() > limited.record_bytes_max)
        {
            *limited.large_fetched.lock() = Some(Instant::now());
        }
    }

    /// See [`LimitedReading::fetch_bytes`]. It is `usize::MAX` if the memory is not limited.
    pub(super) fn fetch_bytes(&self) -> usize {
        self.limited
            .as_ref()
            .map_or(usize::MAX, |limited| limited.fetch_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jobs_follow_the_memory_up_to_the_usual_limits() {
        let jobs = |bytes| {
            ReadingBudget::of_bytes(bytes, bytes)
                .jobs
                .map(|permits| permits.available_permits())
        };
        assert_eq!(
            [8 << 20, 32 << 20, 1 << 30].map(jobs),
            [[1; 3], [2; 3], JOBS_MAX]
        );
    }
}
