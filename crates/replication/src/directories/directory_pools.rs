//! The threads that do blocking work in a log directory, and ways to use them that do not wait for a disk that hangs.

use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use dohle_seams::{Offload, OffloadExt};
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::directories::hosted_directory::HostedDirectory;
use crate::partition::Partition;
use crate::replica_manager::ReplicaManager;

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

impl ReplicaManager {
    /// Runs blocking work in a log directory, see [`HostedDirectory::unless_failed`].
    pub(crate) async fn work_in<T: Send + 'static>(
        &self,
        directory: &HostedDirectory,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        directory
            .unless_failed(directory.pools().upkeep.run(work))
            .await
    }

    /// Asks all log directories that are online the same question, at the same time. Returns the answers in the order
    /// of the directories, `None` for those that take longer than `patience`.
    pub(crate) async fn ask_directories<T: Send + 'static>(
        self: &Arc<Self>,
        patience: Option<Duration>,
        question: impl Fn(&Self, &Arc<HostedDirectory>) -> T + Clone + Send + 'static,
    ) -> Vec<(Arc<HostedDirectory>, Option<T>)> {
        let online = self
            .directories()
            .iter()
            .filter(|directory| directory.failure().is_none());

        let asked = online.map(|directory| {
            let manager = Arc::clone(self);
            let at = Arc::clone(directory);
            let question = question.clone();
            let question = move || question(&manager, &at);

            async move {
                let answer = match patience {
                    Some(patience) => directory.pools().ask(patience, question).await,
                    None => Some(directory.pools().reads.run(question).await),
                };
                (Arc::clone(directory), answer)
            }
        });

        join_all(asked).await
    }
}

/// Items with their places among all that were passed in.
type NumberedItems<A> = Vec<(usize, A)>;

/// Runs blocking work on each item, in a pool of the log directory that holds its partition: the directories work at
/// the same time, and none of their threads waits for another disk. Returns the results in the order of the items.
/// Items without a partition are worked on at once.
pub async fn run_by_directory<A: Send + 'static, T: Send + 'static>(
    items: Vec<A>,
    partition_of: impl Fn(&A) -> Option<&Arc<Partition>>,
    pool_of: impl Fn(&DirectoryPools) -> &Arc<dyn Offload>,
    work: impl Fn(A) -> T + Clone + Send + 'static,
) -> Vec<T> {
    let mut done: Vec<Option<T>> = Vec::with_capacity(items.len());
    let mut groups: Vec<(Arc<HostedDirectory>, NumberedItems<A>)> = Vec::new();
    for (number, item) in items.into_iter().enumerate() {
        let Some(partition) = partition_of(&item) else {
            done.push(Some(work(item)));
            continue;
        };
        let directory = Arc::clone(partition.directory());

        done.push(None);
        let group = groups
            .iter_mut()
            .find(|(known, _)| Arc::ptr_eq(known, &directory));
        match group {
            Some((_, items)) => items.push((number, item)),
            None => groups.push((directory, vec![(number, item)])),
        }
    }

    let running = groups.into_iter().map(|(directory, items)| {
        let pool = Arc::clone(pool_of(directory.pools()));
        let work = work.clone();
        let work_on_all = move || -> Vec<(usize, T)> {
            items
                .into_iter()
                .map(|(number, item)| (number, work(item)))
                .collect()
        };

        async move { pool.run(work_on_all).await }
    });

    for (number, result) in join_all(running).await.into_iter().flatten() {
        done[number] = Some(result);
    }

    done.into_iter()
        .map(|result| result.expect("every item was worked on"))
        .collect()
}

/// Does the same as [`run_by_directory`] for the partitions of several topics.
pub async fn run_for_topics<N, A: Send + 'static, T: Send + 'static>(
    topics: Vec<(N, Vec<A>)>,
    partition_of: impl Fn(&A) -> Option<&Arc<Partition>>,
    pool_of: impl Fn(&DirectoryPools) -> &Arc<dyn Offload>,
    work: impl Fn(A) -> T + Clone + Send + 'static,
) -> Vec<(N, Vec<T>)> {
    let mut items = Vec::new();
    let mut names = Vec::with_capacity(topics.len());
    for (name, partitions) in topics {
        names.push((name, partitions.len()));
        items.extend(partitions);
    }

    let mut results = run_by_directory(items, partition_of, pool_of, work)
        .await
        .into_iter();

    names
        .into_iter()
        .map(|(name, count)| (name, results.by_ref().take(count).collect()))
        .collect()
}
