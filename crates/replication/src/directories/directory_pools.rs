//! The threads that do blocking work in a log directory, and ways to use them that do not wait for a disk that hangs.

use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use dohle_seams::{Offload, OffloadExt};
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::directories::hosted_directory::HostedDirectory;

/// Enough to keep a disk busy. Blocked threads use no CPU.
const THREADS_MAX: usize = 16;
/// No request waits for deletions, and a disk that deletes large files has less time for others.
const DELETION_THREADS_MAX: usize = 2;
/// A sync has to wait behind the chunk that each thread has in flight. If one is too slow, the kernel writes the rest.
const WRITEBACK_THREADS_MAX: usize = 1;
/// Uploads mostly wait for the network.
const TIERING_THREADS_MAX: usize = 4;
/// How often the patience with a disk that makes progress is renewed. Reads from memory may finish while the disk
/// hangs.
const RENEWALS_MAX: u32 = 20;

/// The threads of one log directory. Work in one log directory never waits for the disk of another one. Within the
/// directory, the work of one pool never waits for the work of the others.
#[derive(Debug)]
pub struct DirectoryPools {
    /// Appends records while workers avoid disks.
    pub appends: Arc<dyn Offload>,
    /// Makes appended records durable, for producers and leaders that wait for this.
    pub flushes: Arc<dyn Offload>,
    /// Writes the journal. Its one thread serves all partitions at once.
    pub journal: Arc<dyn Offload>,
    /// Runs the writeback of appended records. Nobody waits for this.
    pub writebacks: Arc<dyn Offload>,
    /// Loads records for consumers. They may ask for any amount of old ones.
    pub fetches: Arc<dyn Offload>,
    /// All other reads: records for followers and coordinators, offsets by time, producer states.
    pub reads: Arc<dyn Offload>,
    /// Changes who leads partitions. This waits for logs that are being written, but not for logs that are being
    /// opened.
    pub roles: Arc<dyn Offload>,
    /// Opens, closes, truncates and shortens logs, and writes checkpoints.
    pub upkeep: Arc<dyn Offload>,
    /// Reads segments for their upload, and applies local retention.
    pub tiering: Arc<dyn Offload>,
    /// Deletes files that are no longer used.
    pub deletions: Arc<dyn Offload>,
    questions: AbandonedReads,
    consumer_reads: AbandonedReads,
    follower_reads: AbandonedReads,
}

/// Who fetches records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fetcher {
    /// A client.
    Consumer,
    /// Another broker. Producers may wait for it, so it does not wait for consumers of old records.
    Follower,
}

/// The questions of one kind that were given up and may still be waiting for the disk.
#[derive(Debug, Default)]
struct AbandonedReads(Mutex<Vec<Weak<()>>>);

impl AbandonedReads {
    /// See [`DirectoryPools::ask`]. The patience begins again if `progress` has changed meanwhile.
    async fn ask<T: Send + 'static>(
        &self,
        pool: &dyn Offload,
        patience: Duration,
        progress: impl Fn() -> u64,
        question: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        {
            let mut unanswered = self.0.lock();
            unanswered.retain(|asked| asked.strong_count() > 0);
            if !unanswered.is_empty() {
                return None;
            }
        }

        let asked = Arc::new(());
        let held = Arc::clone(&asked);

        let mut seen = progress();
        let answer = pool.run(move || {
            let answer = question();
            drop(held);
            answer
        });
        let mut answer = pin!(answer);
        for _ in 0..=RENEWALS_MAX {
            if let Ok(answer) = timeout(patience, &mut answer).await {
                return Some(answer);
            }

            let now = progress();
            if now == seen {
                break;
            }
            seen = now;
        }

        self.0.lock().push(Arc::downgrade(&asked));
        None
    }
}

impl DirectoryPools {
    /// Creates pools like `offload`. They have no threads until there is work.
    pub(crate) fn new(offload: &dyn Offload) -> Self {
        Self {
            appends: offload.pool("appends", THREADS_MAX),
            flushes: offload.pool("flushes", THREADS_MAX),
            journal: offload.pool("journal", 1),
            writebacks: offload.pool("writebacks", WRITEBACK_THREADS_MAX),
            fetches: offload.pool("fetches", THREADS_MAX),
            reads: offload.pool("reads", THREADS_MAX),
            roles: offload.pool("roles", THREADS_MAX),
            tiering: offload.pool("tiering", TIERING_THREADS_MAX),
            upkeep: offload.pool("upkeep", THREADS_MAX),
            deletions: offload.pool("deletions", DELETION_THREADS_MAX),
            questions: AbandonedReads::default(),
            consumer_reads: AbandonedReads::default(),
            follower_reads: AbandonedReads::default(),
        }
    }

    /// Reads something about the directory. Returns `None` if this takes longer than `patience`, and at once while an
    /// earlier question is still waiting for the disk.
    pub async fn ask<T: Send + 'static>(
        &self,
        patience: Duration,
        question: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        self.questions
            .ask(&*self.reads, patience, || 0, question)
            .await
    }
}

impl HostedDirectory {
    /// Waits for blocking work in this directory. Returns `None` once the directory has failed: then the disk may hang
    /// for ever, and the work with it. It must do nothing but read or change files there.
    pub async fn unless_failed<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            done = work => Some(done),
            () = self.failed() => None,
        }
    }

    /// Runs blocking work in the pool for upkeep, [unless the directory fails](Self::unless_failed).
    pub(crate) async fn run_upkeep<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        self.unless_failed(self.pools().upkeep.run(work)).await
    }

    /// Reads records for a fetch. Returns `None` once the directory has failed. With `patience`, also if no read there
    /// finishes for that long, and at once while an earlier read that was given up is still waiting for the disk.
    pub async fn read_for<T: Send + 'static>(
        &self,
        fetcher: Fetcher,
        patience: Option<Duration>,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let pools = self.pools();
        let (pool, questions) = match fetcher {
            Fetcher::Consumer => (&pools.fetches, &pools.consumer_reads),
            Fetcher::Follower => (&pools.reads, &pools.follower_reads),
        };

        match patience {
            Some(patience) => self
                .unless_failed(questions.ask(&**pool, patience, || self.finished_reads(), read))
                .await
                .flatten(),
            None => self.unless_failed(pool.run(read)).await,
        }
    }
}
