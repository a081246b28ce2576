//! A value that a task fetches again and again. If an attempt fails, the previous value stays.

use std::sync::Arc;
use std::time::Duration;

use dohle_seams::Backoff;
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::error::RefreshError;

/// The minimum delay before a fetch on request. Unauthenticated clients can cause one, and must not be able to flood
/// the service.
const DELAY_ON_REQUEST: Duration = Duration::from_secs(1);
const DELAY_MIN: Duration = Duration::from_millis(10);

struct State<T> {
    value: Option<Arc<T>>,
    /// The start of the last complete attempt.
    attempted: Option<Instant>,
    /// The error of that attempt.
    error: Option<RefreshError>,
}

/// A value that a task keeps current. Dropping it ends the task.
pub(crate) struct RefreshedValue<T> {
    state: watch::Receiver<State<T>>,
    request: Arc<Notify>,
    _task: JoinSet<()>,
}

impl<T: Send + Sync + 'static> RefreshedValue<T> {
    /// `fetch` returns the value, and the time until the next one is due.
    pub(crate) fn start<F>(
        runtime: &Handle,
        mut backoff: Backoff,
        fetch: impl Fn() -> F + Send + 'static,
    ) -> Self
    where
        F: Future<Output = Result<(T, Duration), RefreshError>> + Send,
    {
        let (publisher, state) = watch::channel(State {
            value: None,
            attempted: None,
            error: None,
        });

        let request = Arc::new(Notify::new());
        let mut task = JoinSet::new();
        let requested = Arc::clone(&request);
        let refreshing = async move {
            let mut delay = Duration::ZERO;
            loop {
                let started = Instant::now();
                let fetching = fetch();
                let fetched = fetching.await;
                publisher.send_modify(|state| delay = state.record(started, fetched, &mut backoff));
                sleep(delay.min(DELAY_ON_REQUEST)).await;

                // Both outcomes lead to the next attempt.
                let _ = timeout(delay.saturating_sub(DELAY_ON_REQUEST), requested.notified()).await;
            }
        };

        task.spawn_on(refreshing, runtime);
        Self {
            state,
            request,
            _task: task,
        }
    }

    /// Asks for an attempt soon.
    pub(crate) fn request(&self) {
        self.request.notify_one();
    }

    /// Returns the value if it is good enough, if necessary after an attempt that starts after this call. `None` if
    /// even the value of that attempt is not.
    ///
    /// # Errors
    /// If that attempt has failed.
    pub(crate) async fn get_if(
        &self,
        is_good: impl Fn(&T) -> bool,
    ) -> Result<Option<Arc<T>>, RefreshError> {
        let asked = Instant::now();
        let mut state = self.state.clone();
        loop {
            let (value, attempted, error) = {
                let state = state.borrow_and_update();
                (state.value.clone(), state.attempted, state.error.clone())
            };
            match value.filter(|value| is_good(value)) {
                Some(value) => return Ok(Some(value)),
                None if attempted >= Some(asked) => return error.map_or(Ok(None), Err),
                // The first attempt is about to start, or running.
                None if attempted.is_none() => {}
                None => self.request(),
            }

            state
                .changed()
                .await
                .map_err(|_| RefreshError::ShuttingDown)?;
        }
    }
}

impl<T> State<T> {
    /// Records the result of an attempt, and returns the delay until the next one.
    fn record(
        &mut self,
        started: Instant,
        fetched: Result<(T, Duration), RefreshError>,
        backoff: &mut Backoff,
    ) -> Duration {
        self.attempted = Some(started);

        let former_error = self.error.take().map(|error| error.to_string());
        DELAY_MIN.max(match fetched {
            Ok((value, due)) => {
                if former_error.is_some() {
                    tracing::info!(former_error, "OAuth: the service answers again");
                }

                self.value = Some(Arc::new(value));
                backoff.reset();
                due
            }
            Err(error) => {
                let text = error.to_string();
                if former_error.as_ref() != Some(&text) {
                    tracing::warn!(error = text, "OAuth: a request has failed, and is repeated");
                }

                self.error = Some(error);
                backoff.next_delay()
            }
        })
    }
}
