//! Bounds the threads on which tasks wait for a slow disk. Further tasks wait in line, where they need no thread.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::{WORKER, Workers};

type Admission = Pin<Box<dyn Future<Output = Option<OwnedSemaphorePermit>> + Send + Sync>>;

/// A permit for each thread on which a task may wait for a disk. Followers have a line of their own, so that consumers
/// that are stuck in one disk do not stop the replication from the others.
#[derive(Debug)]
pub(super) struct Lines {
    consumers: Arc<Semaphore>,
    followers: Arc<Semaphore>,
}

impl Lines {
    pub(super) fn new(threads_each: usize) -> Self {
        let line = || Arc::new(Semaphore::new(threads_each));
        Self {
            consumers: line(),
            followers: line(),
        }
    }
}

/// One task's access to disks, for work that no other thread can do, such as sending a file to the task's socket.
#[derive(Default)]
pub struct DiskAccess {
    /// Whether the task sends to a follower.
    pub serves_follower: bool,
    /// The task's place in its line.
    admission: Option<Admission>,
}

impl fmt::Debug for DiskAccess {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("DiskAccess")
            .field("is_waiting", &self.admission.is_some())
            .finish_non_exhaustive()
    }
}

impl DiskAccess {
    /// Runs `work` on the calling thread. While workers avoid disks, that thread first passes its other tasks to
    /// another one.
    ///
    /// If too many threads wait already, `work` is not run yet. The task must then call this again when it is woken, or
    /// drop the access, because its turn holds up the line.
    #[expect(
        clippy::disallowed_methods,
        reason = "this module keeps blocking work from the workers"
    )]
    pub fn poll_use<T>(
        &mut self,
        context: &mut Context<'_>,
        work: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        WORKER.with(|worker| {
            let Some(worker) = worker.get() else {
                return work(context);
            };

            let _permit = loop {
                let call = worker.begin_call();

                if !worker.all.avoids_disks.load(Ordering::SeqCst) {
                    self.admission = None;
                    return work(context);
                }

                drop(call);

                let Some(lines) = &worker.all.lines else {
                    break None;
                };

                let threads = if self.serves_follower {
                    &lines.followers
                } else {
                    &lines.consumers
                };
                let admit =
                    || Box::pin(admit(Arc::clone(&worker.all), Arc::clone(threads))) as Admission;
                let permit = ready!(
                    self.admission
                        .get_or_insert_with(admit)
                        .as_mut()
                        .poll(context)
                );

                self.admission = None;

                if permit.is_some() {
                    break permit;
                }
            };

            tokio::task::block_in_place(|| work(context))
        })
    }
}

/// Waits for one of the threads. Returns `None` once workers use disks again, because threads in a failed disk never
/// return.
async fn admit(workers: Arc<Workers>, threads: Arc<Semaphore>) -> Option<OwnedSemaphorePermit> {
    // Created before the flag is read, so that no change is missed.
    let resumed = workers.resumed.notified();

    if !workers.avoids_disks.load(Ordering::SeqCst) {
        return None;
    }

    tokio::select! {
        biased;
        permit = threads.acquire_owned() => permit.ok(),
        () = resumed => None,
    }
}
