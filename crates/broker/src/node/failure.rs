//! Detects failures after which a running node cannot continue.

use std::future::Future;
use std::panic::AssertUnwindSafe;

use futures_util::FutureExt;
use tokio::sync::{oneshot, watch};

/// The reason why a running node cannot continue. The process should exit; the next start recovers the logs.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct NodeFailure(pub(crate) String);

/// The first failure of a node, shared by the tasks that report it or wait for it.
#[derive(Clone, Debug)]
pub(crate) struct Failures(watch::Sender<Option<NodeFailure>>);

impl Failures {
    pub(crate) fn new() -> Self {
        Self(watch::channel(None).0)
    }

    /// Waits for `failure` and reports its output as the reason why the node cannot continue.
    pub(crate) async fn watch(self, failure: impl Future<Output = String>) {
        let reason = failure.await;
        self.0.send_if_modified(|first| {
            let is_first = first.is_none();
            first.get_or_insert(NodeFailure(reason));
            is_first
        });
    }

    /// Resolves with the first failure.
    pub(crate) async fn next(&self) -> NodeFailure {
        let mut failure = self.0.subscribe();
        let failure = failure
            .wait_for(Option::is_some)
            .await
            .ok()
            .and_then(|failure| failure.clone());

        match failure {
            Some(failure) => failure,
            // Unreachable, because `self` contains the sender.
            None => std::future::pending().await,
        }
    }
}

/// Wraps a task. Returns the task to run, and a future that resolves if it panics. If the task returns normally, the
/// node is shutting down and the future never resolves.
pub(crate) fn with_panics(
    task: impl Future<Output = ()>,
) -> (impl Future<Output = ()>, impl Future<Output = ()>) {
    let (panicked, noticed) = oneshot::channel();
    let task = async move {
        match AssertUnwindSafe(task).catch_unwind().await {
            Ok(()) => drop(panicked),
            Err(_) => drop(panicked.send(())),
        }
    };

    let noticed = async move {
        if noticed.await.is_err() {
            std::future::pending().await
        }
    };
    (task, noticed)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    async fn failure_after(task: impl Future<Output = ()> + Send + 'static) -> Option<String> {
        let (task, panicked) = with_panics(task);
        let failures = Failures::new();
        tokio::spawn(failures.clone().watch(async move {
            panicked.await;
            "it panicked".to_owned()
        }));
        tokio::spawn(task)
            .await
            .unwrap_or_else(|error| panic!("the panic was not caught: {error}"));

        let failure = tokio::time::timeout(Duration::from_secs(1), failures.next()).await;
        failure.ok().map(|failure| failure.to_string())
    }

    #[tokio::test(start_paused = true)]
    async fn panic_of_a_task_fails_the_node() {
        assert_eq!(
            failure_after(async { panic!("intended by the test") }).await,
            Some("it panicked".to_owned())
        );
    }

    #[tokio::test(start_paused = true)]
    async fn normal_end_of_a_task_does_not() {
        assert_eq!(failure_after(async {}).await, None);
    }

    #[tokio::test]
    async fn first_failure_is_reported() {
        let failures = Failures::new();
        failures.clone().watch(async { "first".to_owned() }).await;
        failures.clone().watch(async { "second".to_owned() }).await;
        assert_eq!(failures.next().await.to_string(), "first");
    }
}
