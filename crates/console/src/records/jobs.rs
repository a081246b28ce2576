//! Runs the reading of records on its own thread, limits how much of it runs at once, and ends it when its browser
//! leaves.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use dohle_client::{ClientKind, Cluster};
use futures_util::StreamExt;
use futures_util::stream::{self, LocalBoxStream};
use hyper::StatusCode;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::http::{PageError, Request};

/// How long a job waits for another one to end.
const QUEUE_TIME_MAX: Duration = Duration::from_secs(5);
/// A browser that reads nothing for this long loses its job.
const SEND_TIME_MAX: Duration = Duration::from_secs(60);

/// The permits of one viewer for each kind of job. No viewer can take all permits of the console, unless its memory is
/// limited.
const VIEWER_PERMITS: [usize; 3] = [4, 3, 8];

/// A kind of job. Each kind has its own limits, so that long jobs do not hold up pages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JobKind {
    Page = 0,
    /// A search or an export.
    Search = 1,
    Tail = 2,
}

struct ViewerState {
    permits: [Arc<Semaphore>; 3],
    /// A client that only jobs use, so that its connections belong to their thread.
    cluster: OnceLock<Cluster>,
}

impl Default for ViewerState {
    fn default() -> Self {
        Self {
            permits: VIEWER_PERMITS.map(|count| Arc::new(Semaphore::new(count))),
            cluster: OnceLock::new(),
        }
    }
}

/// The permission to run one task.
pub(crate) struct Job {
    cluster: Cluster,
    runtime: Handle,
    permits: (OwnedSemaphorePermit, OwnedSemaphorePermit),
}

/// Passes the results of a task to its browser.
pub(crate) struct Output<T>(mpsc::Sender<T>);

impl<T> Output<T> {
    /// Waits until the browser has room for an item.
    ///
    /// # Errors
    /// If it no longer reads, so that the task should end.
    pub(crate) async fn send(&self, item: T) -> Result<(), PageError> {
        self.0
            .send_timeout(item, SEND_TIME_MAX)
            .await
            .map_err(|_| interrupted())
    }
}

/// A task that ends when this is dropped.
struct Task<T>(JoinHandle<T>);

impl<T> Drop for Task<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Job {
    /// Waits until the viewer may start a job.
    ///
    /// # Errors
    /// If too many others keep running, or the thread or the client cannot be created.
    pub(crate) async fn admit(request: &Request, kind: JobKind) -> Result<Self, PageError> {
        let state = request.viewer().state::<ViewerState>();
        let budget = request.reading_budget();
        let acquiring = async {
            let own = Arc::clone(&state.permits[kind as usize])
                .acquire_owned()
                .await
                .ok()?;

            Some((
                own,
                Arc::clone(&budget.jobs[kind as usize])
                    .acquire_owned()
                    .await
                    .ok()?,
            ))
        };

        let permits = timeout(QUEUE_TIME_MAX, acquiring)
            .await
            .ok()
            .flatten()
            .ok_or_else(|| {
                let refusal = match kind {
                    JobKind::Page => {
                        "Too many pages of records are being read. Try again in a moment."
                    }
                    JobKind::Search => {
                        "Too many searches and exports are running. Cancel one, or try again later."
                    }
                    JobKind::Tail => {
                        "Too many live views are open. Close or pause one, and try again."
                    }
                };

                let is_for_memory =
                    budget.limited.is_some() && budget.jobs[kind as usize].available_permits() == 0;
                let reason = if is_for_memory {
                    " The memory of this node is limited (memory.limit.bytes)."
                } else {
                    ""
                };
                PageError::busy(format!("{refusal}{reason}"))
            })?;

        let cluster = match state.cluster.get() {
            Some(cluster) => cluster.clone(),
            None => {
                let cluster = request.viewer().new_cluster(ClientKind::Admin)?;
                state.cluster.get_or_init(|| cluster).clone()
            }
        };

        Ok(Self {
            cluster,
            runtime: request.search_runtime()?,
            permits,
        })
    }

    fn spawn<T: Send + 'static>(self, work: impl Future<Output = T> + Send + 'static) -> Task<T> {
        let permits = self.permits;
        Task(self.runtime.spawn(async move {
            let result = work.await;
            drop(permits);
            result
        }))
    }

    /// Runs a task to its end, or until this future is dropped.
    ///
    /// # Errors
    /// If the task fails.
    pub(crate) async fn run<T: Send + 'static, F>(
        self,
        work: impl FnOnce(Cluster) -> F,
    ) -> Result<T, PageError>
    where
        F: Future<Output = Result<T, PageError>> + Send + 'static,
    {
        let work = Box::pin(work(self.cluster.clone()));
        (&mut self.spawn(work).0)
            .await
            .unwrap_or_else(|_| Err(interrupted()))
    }

    /// Runs a task until it ends or the stream of its results is dropped. Unless the task returns `Ok`, the stream ends
    /// with an error.
    pub(crate) fn stream<T: Send + 'static, F>(
        self,
        work: impl FnOnce(Cluster, Output<T>) -> F,
    ) -> LocalBoxStream<'static, Result<T, PageError>>
    where
        F: Future<Output = Result<(), PageError>> + Send + 'static,
    {
        let (sender, receiver) = mpsc::channel(1);
        let work = Box::pin(work(self.cluster.clone(), Output(sender)));
        let items = stream::unfold(Some((receiver, self.spawn(work))), |state| async move {
            let (mut receiver, mut task) = state?;
            match receiver.recv().await {
                Some(item) => Some((Ok(item), Some((receiver, task)))),
                None => Some((
                    Err((&mut task.0)
                        .await
                        .unwrap_or_else(|_| Err(interrupted()))
                        .err()?),
                    None,
                )),
            }
        });

        items.boxed_local()
    }
}

fn interrupted() -> PageError {
    PageError::new(
        StatusCode::INTERNAL_SERVER_ERROR,
        "The reading of the records was interrupted.",
    )
}
