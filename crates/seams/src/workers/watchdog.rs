//! The runtime for connections, with spare workers and the thread that notices when they are needed.
//!
//! A runtime cannot grow, so it has twice the workers that are wanted. Half of them are held in a task that sleeps:
//! idle workers would be woken to share the load, which costs more than it gains once each core has one. Each worker at
//! work may block before the first is noticed, so each has a spare.
#![expect(
    clippy::disallowed_methods,
    reason = "the watchdog must not depend on the runtime that it watches"
)]

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::{WORKER, Worker, Workers};

/// The time between two looks at the workers. A call that both see counts as blocked.
pub(super) const INTERVAL: Duration = Duration::from_millis(20);
/// After this many intervals without a call, the watchdog sleeps until the next one.
const IDLE_INTERVALS: u32 = 25;
/// After this many intervals without a blocked or slow call, workers use disks again.
const QUICK_INTERVALS: u32 = 10;
/// The most threads of the runtime. Each connection may wait for a disk on a thread of its own, see
/// [`DiskAccess`](super::DiskAccess). They are limited elsewhere.
const THREADS_MAX: usize = 1 << 20;
/// The runtime may start this many threads beyond those that wait for disks. Without a free one, nothing would take
/// over the tasks and sockets of a worker that begins to wait.
const FREE_THREADS: usize = 8;
/// How long such a thread waits for another turn before it exits. While workers avoid disks, each send of records
/// passes a worker's tasks to the next idle thread, and the allocator keeps megabytes for each thread that has run
/// them. With tokio's ten seconds, a busy node with a slow disk collects over a hundred threads.
const IDLE_THREAD_LIFE: Duration = Duration::from_millis(10);

/// A runtime whose tasks go on while some of them wait for a disk.
#[derive(Debug)]
pub struct DataRuntime {
    // Dropped first, because the runtime waits for the spare workers.
    watch: WatchdogGuard,
    runtime: Runtime,
}

/// Ends the watchdog and releases the spare workers when it is dropped.
#[derive(Debug)]
struct WatchdogGuard {
    workers: Arc<Workers>,
    spares: Arc<Spares>,
}

impl Drop for WatchdogGuard {
    fn drop(&mut self) {
        self.spares.is_stopped.store(true, Ordering::SeqCst);
        self.spares.release();
        self.workers.wake_watchdog();
    }
}

impl DataRuntime {
    /// Starts a runtime in which `count` workers run tasks, at least one. `name` is that of their threads.
    ///
    /// # Errors
    /// If the system refuses a thread or a file.
    pub fn start(name: &str, count: usize) -> io::Result<Self> {
        Self::start_with_at_most(name, count, THREADS_MAX)
    }

    /// Like [`Self::start`], but only `waiting_max` tasks wait for a disk on threads of their own, at least two. Half
    /// of these are for followers. The other tasks wait in line.
    ///
    /// # Errors
    /// If the system refuses a thread or a file.
    pub fn start_with_at_most(name: &str, count: usize, waiting_max: usize) -> io::Result<Self> {
        let count = count.max(1);
        let waiting_max = waiting_max.clamp(2, THREADS_MAX);
        let lines = (waiting_max < THREADS_MAX).then(|| super::queue::Lines::new(waiting_max / 2));
        let workers = Arc::new(Workers {
            spare_count: count,
            lines,
            ..Workers::default()
        });

        // Until the spares are held, any number of workers could block.
        workers.avoid_disks(true);

        let all = Arc::clone(&workers);
        let runtime = Builder::new_multi_thread()
            .worker_threads(2 * count)
            .max_blocking_threads(waiting_max + FREE_THREADS)
            .thread_keep_alive(IDLE_THREAD_LIFE)
            .thread_name(name)
            .on_thread_start(move || register(&all))
            .enable_all()
            .build()?;

        let watch = WatchdogGuard {
            workers,
            spares: Arc::default(),
        };
        let watchdog = Watchdog {
            workers: Arc::clone(&watch.workers),
            spares: Arc::clone(&watch.spares),
            runtime: runtime.handle().clone(),
            seen: BTreeSet::new(),
        };

        let builder = std::thread::Builder::new().name("watchdog".to_owned());
        if let Err(error) = builder.spawn(move || watchdog.run()) {
            // Some workers may have got no thread either, and dropping the runtime would wait for them.
            runtime.shutdown_background();
            return Err(error);
        }

        Ok(Self { watch, runtime })
    }

    /// The handle with which tasks are started.
    #[must_use]
    pub fn handle(&self) -> &Handle {
        self.runtime.handle()
    }

    /// The workers, for [`Environment::workers`](crate::Environment::workers).
    #[must_use]
    pub fn workers(&self) -> &Arc<Workers> {
        &self.watch.workers
    }

    /// Ends all tasks. Waits for blocked threads for at most `patience`.
    pub fn shutdown(self, patience: Duration) {
        drop(self.watch);
        self.runtime.shutdown_timeout(patience);
    }
}

pub(super) fn register(all: &Arc<Workers>) {
    let worker = Arc::new(Worker {
        all: Arc::clone(all),
        thread: crate::os::thread_id(),
        calls: AtomicU64::new(0),
    });
    let mut threads = all.threads.lock();
    threads.retain(|thread| thread.strong_count() > 0);
    threads.push(Arc::downgrade(&worker));
    WORKER.with(|own| _ = own.set(worker));
}

#[derive(Debug, Default)]
struct Spares {
    /// The number of workers that are held, and how often all were released.
    state: Mutex<(usize, u64)>,
    changed: Condvar,
    is_stopped: AtomicBool,
}

impl Spares {
    /// Occupies the calling worker until the next release.
    fn hold(&self) {
        // The first task moves the one that would run next into the queue, and the second wakes a worker, which takes
        // over the queue and the sockets.
        for _ in 0..2 {
            tokio::spawn(async {});
        }

        let mut state = self.state.lock();
        let releases = state.1;
        state.0 += 1;
        self.changed.notify_all();
        self.changed.wait_while(&mut state, |state| {
            state.1 == releases && !self.is_stopped()
        });
    }

    fn wait_until_held(&self, count: usize) {
        self.changed.wait_while(&mut self.state.lock(), |state| {
            state.0 < count && !self.is_stopped()
        });
    }

    fn release(&self) {
        let mut state = self.state.lock();
        *state = (0, state.1 + 1);
        self.changed.notify_all();
    }

    fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::SeqCst)
    }
}

/// A thread, and its count of calls.
type Position = (i32, u64);

struct Watchdog {
    workers: Arc<Workers>,
    spares: Arc<Spares>,
    runtime: Handle,
    /// The threads at the last look.
    seen: BTreeSet<Position>,
}

/// What the workers have done between two looks.
struct Activity {
    is_idle: bool,
    blocked: BTreeSet<Position>,
}

impl Watchdog {
    fn run(mut self) {
        self.workers.watchdog.get_or_init(std::thread::current);

        while !self.spares.is_stopped() {
            self.hold_spares();
            self.workers.avoid_disks(false);

            let blocked = self.wait_for_blocked_calls();
            self.workers.avoid_disks(true);
            self.spares.release();
            self.wait_for_quick_disks(blocked);
        }
    }

    fn hold_spares(&self) {
        for _ in 0..self.workers.spare_count {
            let spares = Arc::clone(&self.spares);
            let workers = Arc::clone(&self.workers);
            self.runtime.spawn(async move {
                let since = Instant::now();
                spares.hold();
                *workers.held.lock() += since.elapsed();
            });
        }

        self.spares.wait_until_held(self.workers.spare_count);

        // Tasks may have yielded on the workers that are held now.
        self.workers.tasks.wake_all();
    }

    /// Waits until calls are blocked, and returns them. Returns none if the runtime stops.
    fn wait_for_blocked_calls(&mut self) -> BTreeSet<Position> {
        let mut idle_intervals = IDLE_INTERVALS;
        while !self.spares.is_stopped() {
            if idle_intervals >= IDLE_INTERVALS {
                self.sleep_until_call();
                idle_intervals = 0;
            }

            let Activity { is_idle, blocked } = self.observe();
            if !blocked.is_empty() {
                return blocked;
            }

            idle_intervals = if is_idle { idle_intervals + 1 } else { 0 };
        }

        BTreeSet::new()
    }

    fn sleep_until_call(&self) {
        let is_asleep = &self.workers.is_watchdog_asleep;
        is_asleep.store(true, Ordering::SeqCst);

        // A call that began before that has not woken the watchdog.
        if self.positions().iter().any(is_in_call) || self.spares.is_stopped() {
            is_asleep.store(false, Ordering::SeqCst);
        }

        while is_asleep.load(Ordering::SeqCst) {
            std::thread::park();
        }
    }

    /// Keeps the tasks of blocked workers running, until none is blocked and the pools find their disks quick.
    fn wait_for_quick_disks(&mut self, mut blocked: BTreeSet<Position>) {
        let mut known = BTreeSet::new();
        let mut stand_ins = JoinSet::new();
        let mut quick_intervals = 0;
        while quick_intervals < QUICK_INTERVALS && !self.spares.is_stopped() {
            let is_new = !blocked.is_subset(&known);
            known.append(&mut blocked);

            if is_new {
                self.workers.report_blocked();
                self.workers.tasks.wake_all();
            }

            blocked = self.observe().blocked;

            if is_new {
                self.workers
                    .tasks
                    .start_stand_ins(&mut stand_ins, &self.runtime);
            }

            let is_slow =
                self.workers.was_slow.swap(false, Ordering::Relaxed) || !blocked.is_empty();
            quick_intervals = if is_slow { 0 } else { quick_intervals + 1 };
        }
    }

    /// Waits for one interval.
    fn observe(&mut self) -> Activity {
        std::thread::sleep(INTERVAL);

        let now = self.positions();
        let lasting = now
            .intersection(&self.seen)
            .filter(|position| is_in_call(position));
        let blocked = lasting
            .filter(|(thread, _)| !waits_for_processor(*thread))
            .copied()
            .collect();

        let is_idle = now == self.seen && !now.iter().any(is_in_call);
        self.seen = now;
        Activity { is_idle, blocked }
    }

    fn positions(&self) -> BTreeSet<Position> {
        let threads = self.workers.threads.lock();
        let workers = threads.iter().filter_map(std::sync::Weak::upgrade);
        workers
            .map(|worker| (worker.thread, worker.calls.load(Ordering::SeqCst)))
            .collect()
    }
}

fn is_in_call((_, calls): &Position) -> bool {
    !calls.is_multiple_of(2)
}

/// Whether a thread is running or ready to. On a busy machine, a call takes long without any fault of the disk.
fn waits_for_processor(thread: i32) -> bool {
    crate::os::is_runnable(thread)
}
