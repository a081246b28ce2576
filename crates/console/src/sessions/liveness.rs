//! Asks which nodes answer, and gives up in time for a page if none does.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dohle_client::admin::Liveness;
use dohle_client::{Admin, ClientError};
use tokio::sync::{Mutex, oneshot};
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};

/// How long a node may take before pages do without it.
const PATIENCE: Duration = Duration::from_secs(1);
/// For how long pages rely on the last answers of the nodes.
const AGE_MAX: Duration = Duration::from_secs(1);
/// A page waits this many steps for the first broker. A pause of the console's own thread costs only one of them.
const SILENT_STEPS: u32 = 16;
const SILENT_STEP: Duration = Duration::from_millis(100);

type LivenessResult = Result<Arc<Liveness>, ClientError>;

/// The latest answers that the nodes have given to one viewer.
#[derive(Default)]
pub(super) struct LivenessCache {
    latest: Mutex<Option<(Instant, LivenessResult)>>,
    /// Whether the last round has got neither an answer nor an error in time.
    is_unanswered: AtomicBool,
    /// Whether the last answer was late. Pages then wait, or they would never reach a distant cluster.
    is_slow: Arc<AtomicBool>,
}

impl LivenessCache {
    /// Returns the answers of the nodes. Requests that arrive together share one round of questions. A failure holds
    /// only for those that waited for it.
    pub(super) async fn get(&self, admin: &Admin) -> LivenessResult {
        let asked = Instant::now();
        let mut latest = self.latest.lock().await;
        match &*latest {
            Some((at, result)) if *at > asked || (result.is_ok() && at.elapsed() < AGE_MAX) => {
                result.clone()
            }
            _ => {
                let result = self.ask(admin).await;
                *latest = Some((Instant::now(), result.clone()));
                result
            }
        }
    }

    pub(super) fn is_unanswered(&self) -> bool {
        self.is_unanswered.load(Ordering::Relaxed)
    }

    async fn ask(&self, admin: &Admin) -> LivenessResult {
        let (answered, answer) = oneshot::channel::<()>();
        let client = admin.clone();
        let is_slow = Arc::clone(&self.is_slow);
        let begun = Instant::now();
        let was_slow = is_slow.load(Ordering::Relaxed);

        // The round outlasts a page that gives up, to find out whether the cluster is only slow.
        let round = spawn_local(async move {
            let on_answer = || {
                is_slow.store(begun.elapsed() > PATIENCE, Ordering::Relaxed);
                drop(answered);
            };
            let liveness = client
                .describe_liveness_reporting(Some(PATIENCE), on_answer)
                .await;
            liveness.inspect_err(|_| is_slow.store(false, Ordering::Relaxed))
        });

        let is_unanswered = tokio::select! {
            biased;
            _ = answer => false,
            () = wait_as_long_as_a_page_can(), if !was_slow => true,
        };
        self.is_unanswered.store(is_unanswered, Ordering::Relaxed);

        if is_unanswered {
            let time = SILENT_STEP * SILENT_STEPS;
            return Err(ClientError::TimedOut(format!(
                "no broker has answered within {time:?}"
            )));
        }

        round
            .await
            .map_err(|error| ClientError::Disconnected(error.to_string()))?
            .map(Arc::new)
    }
}

async fn wait_as_long_as_a_page_can() {
    for _ in 0..SILENT_STEPS {
        sleep(SILENT_STEP).await;
    }
}
