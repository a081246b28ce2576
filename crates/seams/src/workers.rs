//! Keeps the workers that serve connections from waiting for a disk.
//!
//! Workers append and read records themselves, because the page cache is quicker than a change of threads. But the
//! kernel may block any such call, and nothing can end it. So workers mark their calls, and a watchdog notices one that
//! does not return. It then lets spare workers take over, and no worker begins another call until the disks are quick
//! again.

mod queue;
mod rescue;
mod watchdog;

use std::cell::OnceCell;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::thread::Thread;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::Instant;

pub use queue::DiskAccess;
pub use rescue::rescuable;
pub use watchdog::DataRuntime;

thread_local! {
    /// Set on the threads of a [`DataRuntime`].
    static WORKER: OnceCell<Arc<Worker>> = const { OnceCell::new() };
}

/// The workers of one node, and whether they may use disks. Only those of a [`DataRuntime`] are watched.
#[derive(Debug, Default)]
pub struct Workers {
    avoids_disks: AtomicBool,
    /// Whether work that was left to a pool took long since the watchdog last looked.
    was_slow: AtomicBool,
    /// Whether the watchdog sleeps until the next call.
    is_watchdog_asleep: AtomicBool,
    watchdog: OnceLock<Thread>,
    threads: Mutex<Vec<Weak<Worker>>>,
    tasks: rescue::Tasks,
    blocked: Notify,
    /// Wakes the tasks in the line of [`DiskAccess`] when workers may use disks again.
    resumed: Notify,
    /// The lines in which tasks wait for disks. `None` if any number of threads may wait for disks.
    lines: Option<queue::Lines>,
    /// How many of the runtime's workers are spares.
    spare_count: usize,
    /// How long spares were held until their last release, added up. The runtime counts this as work from then on.
    held: Mutex<Duration>,
}

/// One thread. It has a line of the processor's cache to itself.
#[derive(Debug)]
#[repr(align(64))]
struct Worker {
    all: Arc<Workers>,
    thread: i32,
    /// Counts the beginnings and ends of calls, so it is odd during one. Only the thread itself changes it.
    calls: AtomicU64,
}

/// A call of a worker, which lasts until this is dropped.
struct Call<'a> {
    worker: &'a Worker,
    number: u64,
}

impl Worker {
    /// Begins a call. Returns `None` within another call.
    fn begin_call(&self) -> Option<Call<'_>> {
        let number = self.calls.load(Ordering::Relaxed) + 1;
        if number.is_multiple_of(2) {
            return None;
        }

        // Stored before the flags are read: either the watchdog sees this call, or this thread sees what the watchdog
        // has set.
        self.calls.store(number, Ordering::SeqCst);

        if self.all.is_watchdog_asleep.load(Ordering::SeqCst) {
            self.all.wake_watchdog();
        }

        Some(Call {
            worker: self,
            number,
        })
    }
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        self.worker.calls.store(self.number + 1, Ordering::Release);
    }
}

impl Workers {
    /// Runs work that needs a disk but is usually quick on the calling thread. Returns `None` without running it while
    /// workers avoid disks: the caller then leaves it to a pool of that disk.
    pub fn try_disk<T>(&self, work: impl FnOnce() -> T) -> Option<T> {
        WORKER.with(|worker| {
            let _call = worker.get().and_then(|worker| worker.begin_call());
            (!self.avoids_disks.load(Ordering::SeqCst)).then(work)
        })
    }

    /// Runs work that [`Self::try_disk`] has refused, on the thread of a pool. Workers go on avoiding disks while it is
    /// slow.
    pub fn measure<T>(&self, work: impl FnOnce() -> T) -> T {
        let started = Instant::now();
        let result = work();
        if started.elapsed() >= watchdog::INTERVAL {
            self.was_slow.store(true, Ordering::Relaxed);
        }
        result
    }

    /// Waits until a worker has been found blocked since the last call. For a single task, which is not on a worker.
    pub async fn blocked(&self) {
        self.blocked.notified().await;
    }

    /// Tells workers to avoid disks, or that they may use them again. For the watchdog, and for simulations in its
    /// place.
    pub fn avoid_disks(&self, avoids: bool) {
        self.avoids_disks.store(avoids, Ordering::SeqCst);
        if !avoids {
            self.resumed.notify_waiters();
        }
    }

    /// Reports that a worker is blocked. For the watchdog, and for simulations in its place.
    pub fn report_blocked(&self) {
        self.blocked.notify_one();
    }

    /// How long a worker of `runtime` has been busy on average. Spares do not count as workers, but their work counts.
    #[must_use]
    pub fn average_busy(&self, runtime: &Handle) -> Duration {
        let metrics = runtime.metrics();
        let count = metrics.num_workers();
        self.average_without_spares(
            (0..count)
                .map(|worker| metrics.worker_total_busy_duration(worker))
                .sum(),
            count,
        )
    }

    fn average_without_spares(&self, busy: Duration, count: usize) -> Duration {
        let working = count.saturating_sub(self.spare_count).max(1);
        busy.saturating_sub(*self.held.lock()) / u32::try_from(working).unwrap_or(u32::MAX)
    }

    fn wake_watchdog(&self) {
        if self.is_watchdog_asleep.swap(false, Ordering::SeqCst)
            && let Some(watchdog) = self.watchdog.get()
        {
            watchdog.unpark();
        }
    }
}

#[cfg(test)]
mod tests;
