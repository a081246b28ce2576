//! The threads on which blocking work runs.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::Offload;

/// How long an idle thread waits for work before it exits.
const IDLE_THREAD_LIFE: Duration = Duration::from_secs(10);
/// A thread that began to work this long ago is replaced by a new one. The allocator keeps the freed pages of a thread
/// until that has allocated many thousand times more, which takes hours in a pool, or until it exits.
const WORKING_THREAD_LIFE: Duration = Duration::from_secs(30);
/// How often a pool without any thread tries to start one, and the delay between two attempts: other processes may use
/// up all threads for a while.
const START_ATTEMPTS_MAX: u32 = 100;
const START_DELAY: Duration = Duration::from_millis(50);
const STACK_BYTES: usize = 512 * 1024;

type Job = Box<dyn FnOnce() + Send>;

/// A thread pool that starts threads on demand and lets idle ones exit.
#[derive(Debug)]
pub struct ThreadPool(Arc<Shared>);

#[derive(Default)]
struct Queue {
    jobs: VecDeque<Job>,
    idle: usize,
    threads: usize,
}

struct Shared {
    name: &'static str,
    threads_max: usize,
    working_thread_life: Duration,
    stack_bytes: usize,
    queue: Mutex<Queue>,
    work: Condvar,
}

impl std::fmt::Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Shared")
            .field("name", &self.name)
            .field("threads_max", &self.threads_max)
            .finish_non_exhaustive()
    }
}

impl ThreadPool {
    /// Creates a pool of at most `threads_max` threads, at least one. Threads are started when there is work.
    #[must_use]
    pub fn new(name: &'static str, threads_max: usize) -> Self {
        Self::with_working_thread_life(name, threads_max, WORKING_THREAD_LIFE)
    }

    fn with_working_thread_life(
        name: &'static str,
        threads_max: usize,
        working_thread_life: Duration,
    ) -> Self {
        let threads_max = threads_max.max(1);
        let queue = Mutex::default();
        let work = Condvar::new();
        Self(Arc::new(Shared {
            name,
            threads_max,
            working_thread_life,
            stack_bytes: STACK_BYTES,
            queue,
            work,
        }))
    }
}

impl Offload for ThreadPool {
    fn spawn(&self, work: Job) {
        let mut queue = self.0.queue.lock().unwrap_or_else(PoisonError::into_inner);
        queue.jobs.push_back(work);

        if queue.idle >= queue.jobs.len() {
            self.0.work.notify_one();
        } else if queue.threads < self.0.threads_max {
            let mut attempts = 0;
            while let Err(error) = self.0.start_thread() {
                if queue.threads > 0 {
                    tracing::warn!(%error, "cannot start another thread");
                    return;
                }

                // No other thread would do the work.
                assert!(
                    attempts < START_ATTEMPTS_MAX,
                    "cannot start a thread for blocking work: {error}"
                );

                attempts += 1;
                self.pause(START_DELAY);
            }

            queue.threads += 1;
        }
    }

    fn spawn_optional(&self, work: Job) {
        let mut queue = self.0.queue.lock().unwrap_or_else(PoisonError::into_inner);
        if queue.threads == 0 {
            if let Err(error) = self.0.start_thread() {
                tracing::debug!(%error, "cannot start a thread for optional work");
                return;
            }

            queue.threads = 1;
        }

        // The last thread of a pool that is in use never exits.
        drop(queue);
        self.spawn(work);
    }

    fn pool(&self, name: &'static str, threads_max: usize) -> Arc<dyn Offload> {
        Arc::new(Self::new(name, threads_max))
    }

    #[expect(clippy::disallowed_methods, reason = "the thread belongs to this pool")]
    fn pause(&self, time: Duration) {
        std::thread::sleep(time);
    }
}

impl Shared {
    fn start_thread(self: &Arc<Self>) -> io::Result<()> {
        let shared = Arc::clone(self);
        let builder = std::thread::Builder::new()
            .name(self.name.to_owned())
            .stack_size(self.stack_bytes);
        builder.spawn(move || shared.run()).map(drop)
    }

    fn run(self: &Arc<Self>) {
        let mut first_job: Option<Instant> = None;
        let mut queue = self.queue.lock().unwrap_or_else(PoisonError::into_inner);
        loop {
            if let Some(job) = queue.jobs.pop_front() {
                drop(queue);
                first_job.get_or_insert_with(Instant::now);

                if std::panic::catch_unwind(std::panic::AssertUnwindSafe(job)).is_err() {
                    tracing::error!("offloaded work panicked");
                }

                queue = self.queue.lock().unwrap_or_else(PoisonError::into_inner);
                continue;
            }

            // Only now, so that no queued job waits for a start. The successor takes this thread's place in the count.
            if first_job
                .take_if(|began| began.elapsed() >= self.working_thread_life)
                .is_some()
            {
                drop(queue);

                if self.start_thread().is_ok() {
                    return;
                }

                queue = self.queue.lock().unwrap_or_else(PoisonError::into_inner);
                continue;
            }

            queue.idle += 1;

            let (next, waited) = self
                .work
                .wait_timeout(queue, IDLE_THREAD_LIFE)
                .unwrap_or_else(PoisonError::into_inner);
            queue = next;
            queue.idle -= 1;

            // The last thread stays, because a new one may not start when it is needed, unless the pool is no longer
            // used.
            let is_abandoned = Arc::strong_count(self) == queue.threads;
            if waited.timed_out() && queue.jobs.is_empty() && (queue.threads > 1 || is_abandoned) {
                queue.threads -= 1;
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;
    use crate::OffloadExt;

    #[tokio::test]
    async fn offloaded_work_returns_its_result() {
        let pool = ThreadPool::new("test", 2);
        let results = futures_join(&pool).await;
        assert_eq!(results, (0..50).sum::<u64>());
    }

    #[tokio::test]
    async fn blocked_pool_delays_no_other_one() {
        let pool = ThreadPool::new("test", 1);
        let (release, blocked) = std::sync::mpsc::channel::<()>();
        let waiting = pool.run(move || blocked.recv());
        let queued = pool.run(|| ());
        pool.pool("other", 0).run(|| ()).await;
        release.send(()).unwrap();
        waiting.await.unwrap();
        queued.await;
    }

    #[test]
    fn optional_work_is_dropped_only_while_no_thread_can_start() {
        let is_run = |pool: &ThreadPool| {
            let (sender, receiver) = std::sync::mpsc::channel();
            pool.spawn_optional(Box::new(move || sender.send(()).unwrap()));
            receiver.recv().is_ok()
        };

        // No system has room for this stack.
        let mut pool = ThreadPool::new("test", 1);
        Arc::get_mut(&mut pool.0).unwrap().stack_bytes = 1 << 60;
        assert!(!is_run(&pool));

        Arc::get_mut(&mut pool.0).unwrap().stack_bytes = STACK_BYTES;
        assert!(is_run(&pool));
    }

    /// Waits until the only thread of a pool has found nothing more to do, or its successor has.
    fn wait_until_idle(pool: &ThreadPool) {
        while pool.0.queue.lock().unwrap().idle == 0 {
            std::thread::yield_now();
        }
    }

    async fn threads_of_three_jobs(working_thread_life: Duration) -> usize {
        let pool = ThreadPool::with_working_thread_life("test", 1, working_thread_life);
        let mut threads = HashSet::new();
        for _ in 0..3 {
            threads.insert(pool.run(|| std::thread::current().id()).await);
            wait_until_idle(&pool);
        }

        assert_eq!(pool.0.queue.lock().unwrap().threads, 1);

        threads.len()
    }

    #[tokio::test]
    async fn only_an_old_thread_is_replaced() {
        assert_eq!(threads_of_three_jobs(Duration::ZERO).await, 3);
        assert_eq!(threads_of_three_jobs(Duration::MAX).await, 1);
    }

    #[tokio::test]
    async fn jobs_of_one_thread_keep_their_order_across_replacements() {
        let pool = ThreadPool::with_working_thread_life("test", 1, Duration::ZERO);
        let done = Arc::new(Mutex::new(Vec::new()));
        for first in (0..3000).step_by(3) {
            let jobs = [first, first + 1, first + 2].map(|number| {
                let done = Arc::clone(&done);
                pool.run(move || done.lock().unwrap().push(number))
            });
            for job in jobs {
                job.await;
            }
        }

        assert!(done.lock().unwrap().iter().copied().eq(0..3000));
    }

    async fn futures_join(pool: &ThreadPool) -> u64 {
        let jobs: Vec<_> = (0..50).map(|n| pool.run(move || n)).collect();
        let mut sum = 0;
        for job in jobs {
            sum += job.await;
        }
        sum
    }
}
