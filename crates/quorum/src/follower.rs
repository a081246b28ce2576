//! The broker's side of FollowMetadata, which receives committed metadata from a controller in another process.

use std::sync::Arc;
use std::time::Duration;

use dohle_config::ServerConfig;
use dohle_metadata::{Delta, Image, Replay};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{FollowMetadataRequest, FollowMetadataResponse};
use dohle_seams::{Environment, RandomnessExt};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::codec;
use crate::controller_handle::{ControllerHandle, ControllerLink, send};
use crate::error::{QuorumError, QuorumFailure, failure};
use crate::subscription::{DeltaSubscription, MetadataProvenance, Publications};

/// How long the controller may hold a request while it has no new entries.
const WAIT_MAX: Duration = Duration::from_millis(500);
/// The additional time allowed for a response, which may be a large snapshot.
const ANSWER_MAX: Duration = Duration::from_secs(30);
/// The delay before the next request if the controller did not respond.
const RETRY: Duration = Duration::from_millis(50);
/// The limit of the random addition to [`RETRY`], which keeps brokers from all retrying at the same moment.
const RETRY_JITTER_MS: u64 = 50;

/// The controller lacks metadata that the broker has.
pub(crate) const METADATA_LOST: ErrorCode = ErrorCode::OffsetOutOfRange;

/// Follows the metadata of a quorum that has no replica in this process. Stops when dropped.
#[derive(Debug)]
pub struct MetadataFollower {
    publications: Arc<Publications>,
    controller: ControllerHandle,
    failure: watch::Receiver<Option<QuorumFailure>>,
    task: JoinHandle<()>,
}

impl Drop for MetadataFollower {
    fn drop(&mut self) {
        self.task.abort();
        self.publications.end();
    }
}

impl MetadataFollower {
    /// Starts following on the control runtime. The image is empty until the first response.
    #[must_use]
    pub fn start(
        link: Arc<dyn ControllerLink>,
        environment: &Environment,
        config: &ServerConfig,
        cluster_id: &str,
    ) -> Self {
        let publications = Arc::new(Publications::default());
        let (failed, failure) = watch::channel(None);
        let following = FollowerTask {
            link: Arc::clone(&link),
            environment: environment.clone(),
            cluster_id: cluster_id.to_owned(),
            broker_id: config.node_id.0,
            publications: Arc::clone(&publications),
            is_connected: true,
            last: MetadataProvenance { offset: -1, epoch: -1, decided_at_ms: -1 },
        };
        let task = environment.control_runtime.spawn(async move {
            let error = following.run().await;
            tracing::error!(%error, "can no longer follow the metadata");
            failed.send_replace(Some(QuorumFailure(error)));
        });
        let controller = ControllerHandle::remote(link, Arc::clone(&publications), config);
        Self { publications, controller, failure, task }
    }

    /// A handle to the controller.
    #[must_use]
    pub fn controller(&self) -> ControllerHandle {
        self.controller.clone()
    }

    /// Subscribes to all committed changes from now on.
    #[must_use]
    pub fn subscribe(&self) -> DeltaSubscription {
        self.publications.subscribe()
    }

    /// Resolves when the metadata can no longer be followed. The node must then stop.
    pub fn failed(&self) -> impl Future<Output = QuorumFailure> + Send + use<> {
        failure(self.failure.clone())
    }
}

struct FollowerTask {
    link: Arc<dyn ControllerLink>,
    environment: Environment,
    cluster_id: String,
    broker_id: i32,
    publications: Arc<Publications>,
    /// Whether the last request succeeded, so that a persistent failure is logged only once.
    is_connected: bool,
    /// The last point at which this broker knew that its metadata was the controller's.
    last: MetadataProvenance,
}

impl FollowerTask {
    /// Follows the metadata until this release cannot replay a part of it, or until the controller turns out to lack metadata that
    /// this broker has. Returns the error.
    ///
    /// As in Kafka, the broker must stop then. Epochs that go back would confuse everything that it runs. After a restart it follows
    /// the controller's metadata from the start.
    async fn run(mut self) -> String {
        loop {
            let answer = self.ask().await;
            match answer {
                Ok(answer) if answer.error_code == METADATA_LOST.code() => {
                    let reason = answer.error_message.unwrap_or_default();
                    return format!("{reason}. Start this broker again to continue with the controller's metadata");
                }
                Ok(answer) => {
                    if !self.is_connected {
                        tracing::info!(committed = answer.committed_offset, "following the controller's metadata");
                        self.is_connected = true;
                    }
                    if let Err(reason) = self.apply(answer) {
                        return reason;
                    }
                }
                Err(error) => {
                    if std::mem::take(&mut self.is_connected) {
                        if self.publications.image().metadata_offset() < 0 {
                            tracing::info!(%error, "waiting for the controller");
                        } else {
                            tracing::warn!(%error, "lost the controller; continuing with the last metadata");
                        }
                    }
                    let jitter = self.environment.randomness.below(RETRY_JITTER_MS);
                    sleep(RETRY + Duration::from_millis(jitter)).await;
                }
            }
        }
    }

    async fn ask(&self) -> Result<FollowMetadataResponse, QuorumError> {
        let offset = self.publications.image().metadata_offset();
        let is_known = self.last.offset == offset;
        let request = FollowMetadataRequest {
            cluster_id: self.cluster_id.clone(),
            broker_id: self.broker_id,
            offset,
            max_wait_ms: i32::try_from(WAIT_MAX.as_millis()).unwrap_or(i32::MAX),
            entry_epoch: if is_known { self.last.epoch } else { -1 },
            decided_at_ms: if is_known { self.last.decided_at_ms } else { -1 },
            controller_id: -1,
        };
        let deadline = Instant::now() + WAIT_MAX + ANSWER_MAX;
        let answer: FollowMetadataResponse = send(&*self.link, &request, deadline).await?;
        match ErrorCode::from_code(answer.error_code) {
            Some(ErrorCode::None | METADATA_LOST) => Ok(answer),
            error => {
                let reason = answer.error_message.unwrap_or_default();
                Err(QuorumError::Unreachable(format!("{error:?}: {reason}")))
            }
        }
    }

    fn apply(&mut self, answer: FollowMetadataResponse) -> Result<(), String> {
        let end = |image: &Image| MetadataProvenance {
            offset: image.metadata_offset(),
            epoch: answer.entry_epoch,
            decided_at_ms: answer.decided_at_ms,
        };
        replay_response(self.publications.image(), &answer, |delta| {
            let end = end(&delta.to);
            self.publications.publish(delta, end, None);
        })?;
        let image = self.publications.image();
        if image.metadata_offset() == answer.committed_offset {
            self.last = end(&image);
        }
        Ok(())
    }
}

/// Replays a response to FollowMetadata on the image whose offset the request has named. Hands each change to `changed`, and returns
/// the last image.
///
/// # Errors
/// The reason why this release cannot replay a part of it.
pub fn replay_response(
    mut image: Arc<Image>,
    answer: &FollowMetadataResponse,
    mut changed: impl FnMut(Delta),
) -> Result<Arc<Image>, String> {
    if let Some(snapshot) = &answer.snapshot {
        let records = codec::decode_records(snapshot).map_err(|error| error.to_string())?;
        let offset = answer.snapshot_offset;
        let newer = Image::from_records(offset, &records)
            .map_err(|error| format!("the snapshot of the metadata at {offset} cannot be replayed: {error}"))?;
        let delta = Delta::to_snapshot(image, Arc::new(newer));
        image = Arc::clone(&delta.to);
        changed(delta);
    }
    for entry in &answer.entries {
        let records = codec::decode_records(&entry.records).map_err(|error| error.to_string())?;
        let mut replay = Replay::new(image, entry.offset);
        for record in &records {
            replay
                .apply(record)
                .map_err(|error| format!("entry {} of the metadata cannot be replayed: {error}", entry.offset))?;
        }
        let delta = replay.finish();
        image = Arc::clone(&delta.to);
        changed(delta);
    }
    Ok(image)
}
