//! Tasks that a blocked worker would keep from running.
//!
//! Other workers take over the queue of a blocked one, but tokio keeps two kinds of tasks out of their reach: those
//! that have yielded, and the one that is to run next. Waking helps the first kind. The second counts as woken already,
//! so another task polls its future in its place.

use std::collections::BTreeMap;
use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use super::{WORKER, Workers};

/// A future that either its own task or a stand-in polls.
struct Task {
    /// Whether the future's own task has run since all were woken.
    has_run: AtomicBool,
    /// The future, or `None` once it is complete. No task waits for this lock: its holder is woken by what the future
    /// waits for.
    future: Mutex<Option<Pin<Box<dyn Future<Output = ()> + Send>>>>,
}

impl Task {
    /// Polls the future. Returns `None` if another task is polling the future.
    fn poll(&self, context: &mut Context<'_>) -> Option<Poll<()>> {
        let mut future = self.future.try_lock()?;
        let poll = future
            .as_mut()
            .map_or(Poll::Ready(()), |future| future.as_mut().poll(context));
        if poll.is_ready() {
            *future = None;
        }

        Some(poll)
    }
}

/// The rescuable tasks of a runtime by their addresses, each with its waker.
#[derive(Default)]
pub(super) struct Tasks(Mutex<BTreeMap<usize, (Arc<Task>, Waker)>>);

impl fmt::Debug for Tasks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tasks").finish_non_exhaustive()
    }
}

impl Tasks {
    pub(super) fn wake_all(&self) {
        let mut wakers = Vec::new();
        for (task, waker) in self.0.lock().values() {
            task.has_run.store(false, Ordering::Relaxed);
            wakers.push(waker.clone());
        }

        wakers.into_iter().for_each(Waker::wake);
    }

    /// Starts a stand-in for each task that has not run since [`Self::wake_all`], and is not running. One for a task
    /// that is only late does no harm.
    pub(super) fn start_stand_ins(&self, stand_ins: &mut JoinSet<()>, runtime: &Handle) {
        let tasks = self.0.lock();
        let waiting = tasks
            .values()
            .filter(|(task, _)| !task.has_run.load(Ordering::Relaxed));
        let waiting = waiting.filter(|(task, _)| !task.future.is_locked());
        let waiting: Vec<_> = waiting
            .map(|(task, waker)| (Arc::downgrade(task), waker.clone()))
            .collect();
        drop(tasks);

        for (task, owner) in waiting {
            stand_ins.spawn_on(stand_in(task, Owner(owner)), runtime);
        }
    }
}

/// Wakes the task of a future when its stand-in ends, so that the future wakes that task again from then on.
struct Owner(Waker);

impl Drop for Owner {
    fn drop(&mut self) {
        self.0.wake_by_ref();
    }
}

async fn stand_in(task: Weak<Task>, _owner: Owner) {
    poll_fn(|context| {
        task.upgrade()
            .and_then(|task| task.poll(context))
            .unwrap_or(Poll::Ready(()))
    })
    .await;
}

struct RescuableFuture {
    task: Arc<Task>,
    /// The workers that know of the task. Set when it first runs on one of them.
    workers: Option<Arc<Workers>>,
}

impl RescuableFuture {
    fn key(&self) -> usize {
        Arc::as_ptr(&self.task).addr()
    }
}

impl Future for RescuableFuture {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if self.workers.is_none()
            && let Some(workers) =
                WORKER.with(|worker| worker.get().map(|worker| Arc::clone(&worker.all)))
        {
            workers.tasks.0.lock().insert(
                self.key(),
                (Arc::clone(&self.task), context.waker().clone()),
            );
            self.workers = Some(workers);
        }

        self.task.has_run.store(true, Ordering::Relaxed);
        self.task.poll(context).unwrap_or(Poll::Pending)
    }
}

impl Drop for RescuableFuture {
    fn drop(&mut self) {
        if let Some(workers) = &self.workers {
            let _entry = workers.tasks.0.lock().remove(&self.key());
        }
    }
}

/// Wraps the whole future of a task on the data runtime, so that it goes on while the worker that was about to run it
/// waits for a disk. For tasks that last, such as those of connections.
pub fn rescuable(
    future: impl Future<Output = ()> + Send + 'static,
) -> impl Future<Output = ()> + Send + 'static {
    let future: Pin<Box<dyn Future<Output = ()> + Send>> = Box::pin(future);
    let task = Task {
        has_run: AtomicBool::new(true),
        future: Mutex::new(Some(future)),
    };

    RescuableFuture {
        task: Arc::new(task),
        workers: None,
    }
}
