//! The lifecycle of a broker from the controller's perspective: registration, heartbeats, unfencing, controlled
//! shutdown.

use std::sync::Arc;
use std::time::Duration;

use dohle_model::{BrokerEpoch, BrokerId, DirectoryId, Uuid};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{BrokerHeartbeatRequest, BrokerRegistrationRequest};
use dohle_quorum::ControllerHandle;
use dohle_seams::{Backoff, Randomness, jitter};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// The initial delay before a registration is retried. It doubles up to `RETRY_LAST`.
const RETRY_FIRST: Duration = Duration::from_millis(50);
const RETRY_LAST: Duration = Duration::from_secs(1);
const RETRY_JITTER: Duration = Duration::from_millis(20);
/// Maximum duration of a controlled shutdown. As in Kafka, there is no property for it.
const CONTROLLED_SHUTDOWN_MAX: Duration = Duration::from_secs(5 * 60);
/// How long a shutdown waits for a controller that does not answer. Containers usually have ten seconds to stop.
const CONTROLLER_SILENT_MAX: Duration = Duration::from_secs(3);

/// The reason why a broker could not be registered.
#[derive(Debug, thiserror::Error)]
pub enum RegistrationError {
    /// The controller rejects the registration permanently.
    #[error("the controller refuses to register broker {broker}: {}", why(*.error))]
    Refused {
        /// The broker.
        broker: BrokerId,
        /// The controller's error.
        error: ErrorCode,
    },
    /// Registration did not succeed within `initial.broker.registration.timeout.ms`.
    #[error(
        "broker {broker} could not be registered within initial.broker.registration.timeout.ms: {last}. Check that the \
         controllers run, and that all nodes were formatted with the same cluster id"
    )]
    TimedOut {
        /// The broker.
        broker: BrokerId,
        /// The result of the last attempt.
        last: String,
    },
}

/// Explains an error of the controller.
fn why(error: ErrorCode) -> String {
    let reason = match error {
        ErrorCode::InconsistentClusterId => {
            "its log directories were formatted for another cluster"
        }
        ErrorCode::DuplicateBrokerRegistration => {
            "another running broker has the same node.id, or has stopped less than broker.session.timeout.ms ago"
        }
        ErrorCode::UnsupportedVersion => "it does not support a feature level of the cluster",
        ErrorCode::ClusterAuthorizationFailed => {
            "its principal needs an ACL that allows ClusterAction on the cluster"
        }
        _ => return error.name().to_owned(),
    };

    format!("{reason} ({})", error.name())
}

/// Registers a broker. Retries while another process seems to have the same id, or no controller responds.
pub(crate) async fn register(
    controller: &ControllerHandle,
    request: &BrokerRegistrationRequest,
    deadline: Instant,
    randomness: &dyn Randomness,
) -> Result<BrokerEpoch, RegistrationError> {
    let broker = BrokerId(request.broker_id);
    let mut backoff = Backoff::new(RETRY_FIRST, RETRY_LAST);
    loop {
        let last = match controller.ask(request.clone()).await {
            Ok(response) => match ErrorCode::from_code(response.error_code) {
                Some(ErrorCode::None) => return Ok(BrokerEpoch(response.broker_epoch)),
                Some(
                    error @ (ErrorCode::InconsistentClusterId
                    | ErrorCode::InvalidRegistration
                    | ErrorCode::BrokerIdNotRegistered
                    | ErrorCode::UnsupportedVersion
                    | ErrorCode::ClusterAuthorizationFailed),
                ) => return Err(RegistrationError::Refused { broker, error }),
                Some(error) => why(error),
                None => format!("error code {}", response.error_code),
            },
            Err(error) => error.to_string(),
        };

        let delay = backoff.next_delay();
        if Instant::now() + delay >= deadline {
            return Err(RegistrationError::TimedOut { broker, last });
        }

        tracing::info!(%broker, reason = last, "cannot register yet; retrying");
        sleep(delay + jitter(RETRY_JITTER, randomness)).await;
    }
}

/// The state that a broker reports to its controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Report {
    /// The offset up to which the broker has applied the metadata.
    pub(crate) metadata_offset: i64,
    /// Whether the broker is not ready to lead partitions.
    pub(crate) want_fence: bool,
    /// Whether the broker wants to shut down.
    pub(crate) want_shut_down: bool,
    /// The failed log directories.
    pub(crate) offline_directories: Vec<DirectoryId>,
    /// The cordoned log directories, which receive no new partitions. `None` until there has been one.
    pub(crate) cordoned_directories: Option<Vec<DirectoryId>>,
}

/// The controller's view of the broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct HeartbeatReply {
    fenced: bool,
    should_shut_down: bool,
}

/// Sends heartbeats for a registered broker, immediately if there is news.
#[derive(Debug)]
pub(crate) struct Lifecycle {
    report: watch::Sender<Report>,
    reply: watch::Receiver<HeartbeatReply>,
    /// The time since which the controller has not answered heartbeats. `None` while it answers.
    silent_since: watch::Receiver<Option<Instant>>,
    /// The failed log directories in the last heartbeat that the controller has accepted.
    acknowledged_offline: watch::Receiver<Vec<DirectoryId>>,
    task: tokio::task::JoinHandle<()>,
}

impl Drop for Lifecycle {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Lifecycle {
    /// Starts sending heartbeats. The broker asks to remain fenced.
    pub(crate) fn start(
        controller: ControllerHandle,
        broker: BrokerId,
        epoch: BrokerEpoch,
        interval: Duration,
        metadata_offset: i64,
        runtime: &tokio::runtime::Handle,
    ) -> Self {
        let (report, reports) = watch::channel(Report {
            metadata_offset,
            want_fence: true,
            want_shut_down: false,
            offline_directories: Vec::new(),
            cordoned_directories: None,
        });

        let (replies, reply) = watch::channel(HeartbeatReply {
            fenced: true,
            should_shut_down: false,
        });
        let (silence, silent_since) = watch::channel(None);
        let (acknowledgements, acknowledged_offline) = watch::channel(Vec::new());
        let heartbeats = HeartbeatSender {
            controller,
            broker,
            epoch,
            interval,
            reports,
            replies,
            silence,
            acknowledgements,
        };

        Self {
            report,
            reply,
            silent_since,
            acknowledged_offline,
            task: runtime.spawn(heartbeats.run()),
        }
    }

    /// Reports that the broker is ready to lead partitions.
    pub(crate) fn want_unfenced(&self) {
        self.report.send_modify(|report| report.want_fence = false);
    }

    /// Reports that the broker has applied the metadata up to `offset`.
    pub(crate) fn metadata_published(&self, offset: i64) {
        self.report
            .send_modify(|report| report.metadata_offset = offset);
    }

    /// Reports the failed log directories, and waits until the controller has accepted a heartbeat with them.
    async fn report_failed_directories(&self, directories: Vec<DirectoryId>) {
        self.report
            .send_modify(|report| report.offline_directories.clone_from(&directories));

        // The sender ends only with this lifecycle.
        let _ = self
            .acknowledged_offline
            .clone()
            .wait_for(|acknowledged| *acknowledged == directories)
            .await
            .map(drop);
    }

    /// Reports the complete list of cordoned log directories.
    pub(crate) fn directories_cordoned(&self, directories: Vec<DirectoryId>) {
        self.report.send_modify(|report| {
            // The controller assumes that a new registration has none.
            if report.cordoned_directories.is_some() || !directories.is_empty() {
                report.cordoned_directories = Some(directories);
            }
        });
    }

    /// Requests permission to shut down and waits for it, while other brokers take over this one's leaderships.
    pub(crate) async fn controlled_shutdown(&self) {
        self.report
            .send_modify(|report| report.want_shut_down = true);

        let mut reply = self.reply.clone();
        let granted = reply.wait_for(|reply| reply.should_shut_down);
        tokio::select! {
            granted = timeout(CONTROLLED_SHUTDOWN_MAX, granted) => if granted.is_err() {
                tracing::warn!("the controller did not permit the shutdown in time; shutting down anyway");
            },
            () = self.controller_gone() => {
                tracing::warn!("the controller does not answer; shutting down without handing over partitions");
            }
        }
    }

    /// Resolves when the controller has not answered for [`CONTROLLER_SILENT_MAX`], for example because the whole
    /// cluster is shutting down.
    async fn controller_gone(&self) {
        let mut silent_since = self.silent_since.clone();
        loop {
            let Ok(since) = silent_since
                .wait_for(Option::is_some)
                .await
                .map(|since| *since)
            else {
                return std::future::pending().await;
            };

            let Some(since) = since else { continue };
            let answered = silent_since.wait_for(Option::is_none);
            if timeout_at(since + CONTROLLER_SILENT_MAX, answered)
                .await
                .is_err()
            {
                return;
            }
        }
    }
}

struct HeartbeatSender {
    controller: ControllerHandle,
    broker: BrokerId,
    epoch: BrokerEpoch,
    interval: Duration,
    reports: watch::Receiver<Report>,
    replies: watch::Sender<HeartbeatReply>,
    silence: watch::Sender<Option<Instant>>,
    acknowledgements: watch::Sender<Vec<DirectoryId>>,
}

impl HeartbeatSender {
    async fn run(mut self) {
        loop {
            let told = self.reports.borrow_and_update().clone();
            let is_answered = self.send(&told).await;
            let was_answered = self.silence.borrow().is_none();

            self.silence.send_if_modified(|since| {
                let changes = since.is_none() != is_answered;
                if changes {
                    *since = (!is_answered).then(Instant::now);
                }
                changes
            });

            if !is_answered && (was_answered || told.want_shut_down) {
                // Another controller may have taken over, or a shutdown waits for the answer.
                sleep(RETRY_FIRST).await;
                continue;
            }

            let next = Instant::now() + self.interval;
            // The other end aborts this task before it is dropped.
            let _ = timeout_at(next, self.until_worth_telling(&told)).await;
        }
    }

    /// Waits until the report contains news that the controller acts on.
    async fn until_worth_telling(&mut self, told: &Report) {
        loop {
            if self.reports.changed().await.is_err() {
                return std::future::pending().await;
            }

            let report = self.reports.borrow_and_update();
            // The offset only matters to the controller during unfencing and shutdown.
            let waits_for_offset =
                (self.replies.borrow().fenced && !report.want_fence) || report.want_shut_down;
            let rest_changed = Report {
                metadata_offset: told.metadata_offset,
                ..report.clone()
            } != *told;
            if rest_changed || waits_for_offset {
                return;
            }
        }
    }

    /// Sends a heartbeat. Returns whether the controller answered it.
    async fn send(&self, report: &Report) -> bool {
        let request = BrokerHeartbeatRequest {
            broker_id: self.broker.0,
            broker_epoch: self.epoch.0,
            current_metadata_offset: report.metadata_offset,
            want_fence: report.want_fence,
            want_shut_down: report.want_shut_down,
            offline_log_dirs: ids(&report.offline_directories),
            cordoned_log_dirs: report.cordoned_directories.as_deref().map(ids),
        };

        let response = match self.controller.ask(request).await {
            Ok(response) => response,
            Err(error) => {
                // Logged only once until the controller answers again.
                if self.silence.borrow().is_none() {
                    tracing::warn!(%error, "the controller does not answer heartbeats");
                }
                return false;
            }
        };

        if response.error_code != ErrorCode::None.code() {
            let error = ErrorCode::from_code(response.error_code);
            tracing::warn!(
                ?error,
                code = response.error_code,
                "the controller rejects heartbeats"
            );
            return true;
        }

        self.acknowledgements
            .send_replace(report.offline_directories.clone());

        let reply = HeartbeatReply {
            fenced: response.is_fenced,
            should_shut_down: response.should_shut_down,
        };
        let changed = self.replies.send_if_modified(|current| {
            let changed = *current != reply;
            *current = reply;
            changed
        });

        if changed {
            tracing::info!(
                fenced = reply.fenced,
                should_shut_down = reply.should_shut_down,
                "the controller's view of this broker has changed"
            );
        }

        true
    }
}

fn ids(directories: &[DirectoryId]) -> Vec<Uuid> {
    directories.iter().map(|directory| directory.0).collect()
}

/// Adds why each log directory has failed. The last line of a node is often the only one that an operator reads.
fn with_causes(failure: &str, replicas: &dohle_replication::ReplicaManager) -> String {
    let causes = replicas
        .directories()
        .iter()
        .filter_map(|directory| directory.failure());

    format!(
        "{failure}: {}",
        causes.map(AsRef::as_ref).collect::<Vec<_>>().join("; ")
    )
}

/// Reports failed log directories to the controller. Returns when the node can no longer serve from any, or when the
/// controller has not acknowledged a failure for `report_timeout`: it would go on naming this broker as the leader of
/// the partitions there.
pub(crate) async fn watch_directories(
    replicas: Arc<dohle_replication::ReplicaManager>,
    lifecycle: Arc<Lifecycle>,
    metadata_directory: Option<DirectoryId>,
    report_timeout: Duration,
) -> String {
    let mut failures = replicas.directory_failures();
    let mut report_deadline = None;
    loop {
        let offline = replicas.offline_directories();
        if metadata_directory.is_some_and(|directory| offline.contains(&directory)) {
            return with_causes("the log directory with the metadata has failed", &replicas);
        }
        if offline.len() == replicas.directories().len() {
            return with_causes("all log directories have failed", &replicas);
        }

        if !offline.is_empty() {
            let deadline = *report_deadline.get_or_insert_with(|| Instant::now() + report_timeout);
            tokio::select! {
                reported = timeout_at(deadline, lifecycle.report_failed_directories(offline)) => match reported {
                    Ok(()) => report_deadline = None,
                    Err(_) => {
                        let failure =
                            "the controller has not acknowledged a failed log directory within log.dir.failure.timeout.ms";
                        return with_causes(failure, &replicas);
                    }
                },
                Ok(()) = failures.changed() => continue,
            }
        }

        if failures.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}
