//! Runs work that may block outside the worker threads that serve connections.

use std::fmt::Debug;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

/// Runs blocking work on a thread pool, or in seeded order in a simulation.
///
/// Work waits for other work of the same pool. Work that must not wait for each other therefore runs in separate pools.
pub trait Offload: Send + Sync + Debug {
    /// Queues `work`. Jobs may run in any order and in parallel.
    fn spawn(&self, work: Box<dyn FnOnce() + Send>);

    /// Like [`Self::spawn`], for work that may be left out. If the pool has no thread and the system refuses one, this
    /// drops `work` at once, where `spawn` would wait for a thread.
    fn spawn_optional(&self, work: Box<dyn FnOnce() + Send>) {
        self.spawn(work);
    }

    /// Creates a pool of at most `threads_max` threads, at least one. Its work never waits for that of this pool or of
    /// any other one. A pool that was never used has no threads, and an idle one keeps a single thread. `name`
    /// appears in the names of its threads; the system shows the first 15 bytes.
    fn pool(&self, name: &'static str, threads_max: usize) -> Arc<dyn Offload>;

    /// Pauses queued work, to be called from there only. Blocks. Simulated work takes no time, and neither do its
    /// pauses.
    fn pause(&self, time: Duration);
}

/// Offloads work that returns a result.
pub trait OffloadExt: Offload {
    /// Queues `work` and waits for its result.
    ///
    /// # Panics
    /// If `work` panics, or the pool is shut down before it finishes.
    fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = T> + Send {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        self.spawn(Box::new(move || {
            // If the receiver is gone, the result is not needed.
            let _ = sender.send(work());
        }));

        async move { receiver.await.expect("offloaded work runs to completion") }
    }
}

impl<O: Offload + ?Sized> OffloadExt for O {}
