//! The wait of a node that has been told to stop, until the cluster can do without it (`safe.shutdown.timeout.ms`). The
//! node serves as usual in the meantime.

use std::sync::Weak;
use std::time::Duration;

use dohle_config::ServerConfig;
use dohle_controller::{partitions_in_need, safe_shutdown_timeout};
use dohle_model::{BrokerId, Uuid};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::AdmitStopRequest;
use dohle_quorum::{ControllerHandle, QuorumError};
use tokio::time::{Instant, sleep, timeout};

use crate::node::broker_role::BrokerRole;
use crate::node::controller_role::ControllerRole;
use crate::state::BrokerState;

/// The delay between two requests for permission to stop.
const DELAY: Duration = Duration::from_millis(200);
/// The log says what the node waits for at least this often, and a change of it at most this often.
const LOG_INTERVAL_MAX: Duration = Duration::from_secs(10);
const LOG_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// What a node needs to ask for its stop.
#[derive(Debug)]
pub(crate) struct SafeStop {
    timeout: Option<Duration>,
    node_id: BrokerId,
    controller: ControllerHandle,
    /// The state of the broker. It refers to nothing without the broker role.
    broker: Weak<BrokerState>,
    /// The incarnation id of the controller. It is zero without the controller role.
    controller_incarnation_id: Uuid,
    /// Whether the cluster has founders. Otherwise, a controller can have a vote before it has received the list of
    /// voters.
    joins_by_itself: bool,
}

impl SafeStop {
    pub(crate) fn new(
        config: &ServerConfig,
        controller: ControllerHandle,
        broker_role: Option<&BrokerRole>,
        controller_role: Option<&ControllerRole>,
    ) -> Self {
        Self {
            timeout: safe_shutdown_timeout(config),
            node_id: config.node_id,
            controller,
            broker: broker_role
                .map(|role| role.state.clone())
                .unwrap_or_default(),
            controller_incarnation_id: controller_role
                .map_or(Uuid::ZERO, |role| role.incarnation_id),
            joins_by_itself: !config.founders().is_empty(),
        }
    }

    /// Waits until the stop is safe or the timeout has passed. The node must stop afterwards: it may have lost its
    /// partitions.
    pub(crate) async fn wait(&self) {
        let Some(limit) = self.timeout else { return };

        // Nothing depends on a controller that has yet to join, and before the cluster is founded, no controller could
        // admit its stop.
        let has_vote = self
            .controller
            .voters()
            .iter()
            .any(|(id, _)| *id == self.node_id.0);

        if self.joins_by_itself && !has_vote && self.broker.upgrade().is_none() {
            return;
        }

        let mut log = WaitLog {
            started: Instant::now(),
            limit,
            obstacles: String::new(),
            written: None,
        };

        if timeout(limit, self.until_admitted(&mut log)).await.is_err() {
            let obstacles = if log.obstacles.is_empty() {
                "no controller has answered"
            } else {
                &log.obstacles
            };
            tracing::warn!(
                obstacles,
                "stopping although it is not safe: safe.shutdown.timeout.ms has passed"
            );
        }
    }

    async fn until_admitted(&self, log: &mut WaitLog) {
        loop {
            match self.controller.ask(self.request()).await {
                Ok(response) if response.is_admitted => {
                    return tracing::info!(
                        waited_ms = log.waited_ms(),
                        "the controller has admitted the stop"
                    );
                }
                Ok(response) if response.error_code == ErrorCode::None.code() => {
                    log.note(&response.obstacles)
                }
                Ok(response) => {
                    let error = ErrorCode::from_code(response.error_code)
                        .map_or("an unknown error", ErrorCode::name);
                    log.note(&[format!("the controller answers with {error}")]);
                }
                Err(error) if lacks_api(&error) => {
                    return self.until_partitions_are_safe(log).await;
                }
                Err(error) => log.note(&[format!("no active controller answers: {error}")]),
            }

            sleep(DELAY).await;
        }
    }

    /// Does as much as a node can do alone.
    async fn until_partitions_are_safe(&self, log: &mut WaitLog) {
        tracing::warn!(
            "the active controller cannot admit stops, because it is Apache Kafka's. This node only waits \
             until its own metadata shows that its partitions keep min.insync.replicas: stop one node at a time"
        );

        loop {
            let AdmitStopRequest {
                broker_epoch,
                min_insync_replicas,
                ..
            } = self.request();
            let obstacles = match broker_epoch {
                ..0 => Vec::new(),
                _ => {
                    partitions_in_need(&self.controller.image(), self.node_id, min_insync_replicas)
                }
            };

            if obstacles.is_empty() {
                return tracing::info!(waited_ms = log.waited_ms(), "no partition needs this node");
            }

            log.note(&obstacles);
            sleep(LOG_INTERVAL_MIN).await;
        }
    }

    fn request(&self) -> AdmitStopRequest {
        let broker = self.broker.upgrade();
        AdmitStopRequest {
            node_id: self.node_id.0,
            broker_epoch: broker
                .as_ref()
                .map_or(-1, |broker| broker.peers.broker_epoch.0),
            controller_incarnation_id: self.controller_incarnation_id,
            min_insync_replicas: broker.map_or(1, |broker| {
                broker.effective.load().topic_defaults.min_insync_replicas
            }),
        }
    }
}

/// Whether a request was not sent, because the active controller does not list its API.
pub(crate) fn lacks_api(error: &QuorumError) -> bool {
    matches!(error, QuorumError::EarlierRelease(_))
}

/// Logs what a node waits for, without repeating it for every question.
struct WaitLog {
    started: Instant,
    limit: Duration,
    obstacles: String,
    /// The time and the obstacles of the last line.
    written: Option<(Instant, String)>,
}

impl WaitLog {
    fn waited_ms(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    fn note(&mut self, obstacles: &[String]) {
        self.obstacles = obstacles.join("; ");

        let is_due = self.written.as_ref().is_none_or(|(at, obstacles)| {
            at.elapsed()
                >= if *obstacles == self.obstacles {
                    LOG_INTERVAL_MAX
                } else {
                    LOG_INTERVAL_MIN
                }
        });

        if is_due {
            let seconds_left = self.limit.saturating_sub(self.started.elapsed()).as_secs();
            tracing::info!(
                obstacles = self.obstacles,
                seconds_left,
                "waiting until the cluster can do without this node"
            );
            self.written = Some((Instant::now(), self.obstacles.clone()));
        }
    }
}
