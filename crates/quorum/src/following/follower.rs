//! Receives committed metadata from controllers in other processes: by FollowMetadata from Dohle's, and as an observer
//! from Apache Kafka's. Every request is ready in both forms, so the broker follows whichever kind leads, and changes
//! over while it runs.

use std::sync::Arc;
use std::time::Duration;

use dohle_config::ServerConfig;
use dohle_metadata::founding::Founding;
use dohle_metadata::{Delta, Image, Replay};
use dohle_protocol::messages::{FollowMetadataRequest, FollowMetadataResponse};
use dohle_protocol::{ErrorCode, Message, Reader};
use dohle_seams::{Backoff, Environment, Offload, OffloadExt, jitter};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until};

use crate::consensus::codec;
use crate::controller::handle::{
    ControllerCall, ControllerHandle, ControllerKind, ControllerLink, ControllerResponse,
    EitherCall, EitherResponse, KafkaSide,
};
use crate::error::{QuorumFailure, failure};
use crate::following::error::{FollowError, ResponseReplayError, StartDelay};
use crate::following::subscription::{
    DeltaSubscription, MetadataProvenance, OwnFounding, Publications,
};
use crate::kraft::observer::messages::Address;
use crate::kraft::observer::{KafkaObserver, KafkaQuorumView, Observation};
use crate::long_work::{MANY_BYTES, offload_if};
use crate::store::metadata_copy::BrokerFiles;

/// How long the controller may hold a request while it has no new entries.
const WAIT_MAX: Duration = Duration::from_millis(500);
/// The additional time allowed for a response, which may be a large snapshot.
const ANSWER_MAX: Duration = Duration::from_secs(30);
/// The delay before the next request if the controller did not respond.
const RETRY: Duration = Duration::from_millis(50);
/// The limit of the random addition to [`RETRY`], which keeps brokers from all retrying at the same moment.
const RETRY_JITTER: Duration = Duration::from_millis(50);
/// The limit up to which the delay doubles after refusals. Kafka's controllers log a stack trace for each request that
/// they deny.
const RETRY_AFTER_REFUSAL_MAX: Duration = Duration::from_secs(5);
/// How often Kafka's controllers are asked again without a delay. Finding a leader and its epoch takes that many
/// requests.
const REDIRECTIONS_AT_ONCE: usize = 2;
/// The number of different failures that are logged until the next success.
const REPORTS_MAX: usize = 8;
/// How long a leader of Kafka's may have an earlier epoch than the broker's metadata. One that was deposed resigns
/// within seconds.
const OUTDATED_MAX: Duration = Duration::from_secs(60);

/// The minimum time between two copies of the metadata on disk, and how many bytes of a copy add a second to it.
const COPY_INTERVAL_MIN: Duration = Duration::from_secs(1);
const COPY_BYTES_PER_SECOND: u64 = 200_000;

/// The error with which the controller reports that it lacks metadata that the broker has.
pub(crate) const METADATA_LOST: ErrorCode = ErrorCode::OffsetOutOfRange;
/// In place of the time to wait, this asks a controller only whether it has the broker's history. One of an earlier
/// release also sends what follows, without waiting.
pub(crate) const ONLY_COMPARE: i32 = -1;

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
        let (kafka_quorum, quorum) = watch::channel(None);
        let start_max = Duration::from_millis(
            config
                .initial_broker_registration_timeout_ms
                .unsigned_abs()
                .into(),
        );

        let files = BrokerFiles {
            disk: Arc::clone(&environment.disk),
            directory: config.metadata_log_dir.clone(),
            cluster_id: cluster_id.to_owned(),
        };

        let copy_work = environment.offload.pool("metadata-copy", 1);
        let copying = keep_copy(
            files.clone(),
            Arc::clone(&copy_work),
            Arc::clone(&publications),
            quorum.clone(),
        );

        let last_followed = Arc::default();
        link.set_founding(OwnFounding(Arc::clone(&publications)));

        let following = FollowerTask {
            files,
            stored_founding: None,
            copy_work,
            last_followed: Arc::clone(&last_followed),
            link: Arc::clone(&link),
            environment: environment.clone(),
            cluster_id: cluster_id.to_owned(),
            broker_id: config.node_id.0,
            publications: Arc::clone(&publications),
            listener: config
                .controller_listener_names
                .first()
                .cloned()
                .unwrap_or_default(),
            observer: KafkaObserver::new(cluster_id, publications.image(), -1),
            kafka_quorum,
            followed: None,
            reported: Vec::new(),
            failures: 0,
            after_refusal: Backoff::new(RETRY, RETRY_AFTER_REFUSAL_MAX),
            start_deadline: Instant::now() + start_max,
            outdated: None,
        };

        let task = environment.control_runtime.spawn(async move {
            let error = tokio::select! {
                error = following.run() => error,
                () = copying => return,
            };
            tracing::error!(%error, "can no longer follow the metadata");
            failed.send_replace(Some(QuorumFailure(error.to_string())));
        });

        let kafka = KafkaSide {
            cluster_id: cluster_id.into(),
            quorum,
        };
        let controller = ControllerHandle::remote(
            link,
            Arc::clone(&publications),
            kafka,
            last_followed,
            config,
        );

        Self {
            publications,
            controller,
            failure,
            task,
        }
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

/// Keeps a copy of the metadata on disk, from which `dohle recover` can rebuild a quorum. Apache Kafka's controllers
/// are not rebuilt that way. Runs as long as `publications` exist.
async fn keep_copy(
    files: BrokerFiles,
    offload: Arc<dyn Offload>,
    publications: Arc<Publications>,
    kafka_quorum: watch::Receiver<Option<KafkaQuorumView>>,
) {
    let mut committed = publications.committed_offset();
    let mut has_failed = false;
    while committed.changed().await.is_ok() {
        // Changes come in bursts, and during one the disk and the processor have better things to do.
        sleep(COPY_INTERVAL_MIN).await;
        committed.mark_unchanged();

        let (image, point) = publications.image_with_point();
        let files = files.clone();

        if kafka_quorum.borrow().is_some() || image.is_empty() {
            continue;
        }

        let written = offload.run(move || files.write_copy(&image, point)).await;
        if !has_failed && let Err(error) = &written {
            tracing::warn!(%error, "cannot store a copy of the metadata, which only `dohle recover` would need");
        }

        has_failed = written.is_err();
        sleep(Duration::from_secs(
            written.unwrap_or(0) / COPY_BYTES_PER_SECOND,
        ))
        .await;
    }
}

struct FollowerTask {
    files: BrokerFiles,
    stored_founding: Option<Founding>,
    /// The pool in which copies of the metadata are written, one after the other.
    copy_work: Arc<dyn Offload>,
    last_followed: Arc<Mutex<Option<Instant>>>,
    link: Arc<dyn ControllerLink>,
    environment: Environment,
    cluster_id: String,
    broker_id: i32,
    /// The name of the listener on which this broker reaches controllers.
    listener: String,
    publications: Arc<Publications>,
    /// The observer always has the same metadata as `publications`.
    observer: KafkaObserver,
    kafka_quorum: watch::Sender<Option<KafkaQuorumView>>,
    /// The kind of the controller that has answered the last request. `None` if that has failed.
    followed: Option<ControllerKind>,
    /// The failures that were logged since the last success, so that a persistent one is logged only once.
    reported: Vec<String>,
    /// The number of failures since the last success.
    failures: usize,
    /// The delay after the next refusal.
    after_refusal: Backoff,
    /// When the broker gives up waiting for its first metadata.
    start_deadline: Instant,
    /// Since when the only leader has been one from before this broker's metadata, and when it was last seen.
    outdated: Option<(Instant, Instant)>,
}

impl FollowerTask {
    /// Follows the metadata until this release cannot replay a part of it, or until the controller turns out to lack
    /// metadata that this broker has. Returns the error.
    ///
    /// As in Kafka, the broker must stop then. Epochs that go back would confuse everything that it runs. Its copy
    /// of the metadata keeps it from starting again until an operator has decided which history counts.
    async fn run(mut self) -> FollowError {
        let files = self.files.clone();
        match self
            .environment
            .offload
            .run(move || files.read_founding())
            .await
        {
            Ok(None) => {}
            Ok(Some(former)) => {
                self.stored_founding =
                    Some(*self.publications.former_founding.get_or_init(|| former))
            }
            Err(error) => return FollowError::FormerFounding(error),
        }

        loop {
            let (_, end) = self.publications.image_with_point();
            let dohle = self.question(end, i32::try_from(WAIT_MAX.as_millis()).unwrap_or(i32::MAX));
            let call = EitherCall {
                dohle,
                kafka: self.observer.question(),
                turn: self.failures,
            };
            let outcome = match self
                .link
                .send_either(call, Instant::now() + WAIT_MAX + ANSWER_MAX)
                .await
            {
                Ok(EitherResponse::Dohle(response)) => self.on_dohles_response(&response).await,
                Ok(EitherResponse::Kafka { address, response }) => {
                    self.on_kafkas_response(&address, &response)
                }
                Err(error) => Ok(Outcome::NoController(error.to_string())),
            };

            let mut delay = RETRY;

            match outcome {
                Err(error) => return error,
                Ok(Outcome::Followed(kind)) => {
                    if self.followed.replace(kind) != Some(kind) {
                        let offset = self.publications.image().metadata_offset();
                        tracing::info!(controllers = ?kind, offset, "following the controller's metadata");
                    }

                    self.failures = 0;
                    self.after_refusal.reset();
                    self.outdated = None;
                    self.reported.clear();
                    *self.last_followed.lock() = Some(Instant::now());
                    self.store_founding_if_changed().await;
                    continue;
                }
                Ok(Outcome::Redirected) if self.failures < REDIRECTIONS_AT_ONCE => {
                    self.failures += 1;
                    continue;
                }
                Ok(Outcome::Redirected) => {
                    self.report_absence("Apache Kafka's controllers have no leader")
                }
                Ok(Outcome::NoController(error)) => self.report_absence(&error),
                Ok(Outcome::Refused(error)) => {
                    if self.is_unreported(&error) {
                        tracing::warn!(%error, "cannot get the metadata from the controller; trying again");
                    }
                    delay = self.after_refusal.next_delay();
                }
            }

            self.failures += 1;
            self.followed = None;

            let now = Instant::now();
            let next = now + delay + jitter(RETRY_JITTER, &*self.environment.randomness);

            // A start that fails should end with the controller's reason.
            sleep_until(if now < self.start_deadline {
                next.min(self.start_deadline)
            } else {
                next
            })
            .await;
        }
    }

    /// Stores the founding if it has changed. A broker with a full or failing disk goes on. It merely would not
    /// recognize another founding after a restart.
    async fn store_founding_if_changed(&mut self) {
        let image = self.publications.image();
        if !image.is_empty()
            && let Err(error) = self.store_founding(image.founding()).await
        {
            tracing::warn!(%error, "cannot store which founding of the metadata quorum this broker follows");
            self.stored_founding = image.founding();
        }
    }

    async fn store_founding(&mut self, founding: Option<Founding>) -> std::io::Result<()> {
        if founding != self.stored_founding {
            let files = self.files.clone();
            let store = move || {
                if founding.and_then(Founding::rebuild).is_some() {
                    files.set_copy_aside()?;
                }

                files.write_founding(founding)
            };

            self.environment.offload.run(store).await?;
            self.stored_founding = founding;
        }

        Ok(())
    }

    fn has_metadata(&self) -> bool {
        self.publications.image().metadata_offset() >= 0
    }

    /// Whether `failure` is still to be logged.
    fn is_unreported(&mut self, failure: &str) -> bool {
        let is_unreported =
            self.reported.len() < REPORTS_MAX && !self.reported.iter().any(|it| it == failure);
        if is_unreported {
            self.reported.push(failure.to_owned());
        }

        is_unreported
    }

    fn report_absence(&mut self, error: &str) {
        if !self.is_unreported("no controller") {
            return;
        }

        if self.has_metadata() {
            tracing::warn!(%error, "lost the controller; continuing with the last metadata");
        } else {
            tracing::info!(%error, "waiting for the controller");
        }
    }

    /// Asks for what follows the point `last`.
    fn question(&self, last: MetadataProvenance, max_wait_ms: i32) -> ControllerCall {
        let request = FollowMetadataRequest {
            cluster_id: self.cluster_id.clone(),
            broker_id: self.broker_id,
            offset: last.offset,
            max_wait_ms,
            entry_epoch: last.epoch,
            decided_at_ms: last.decided_at_ms,
            ..Default::default()
        };

        ControllerCall::new(request, None)
    }

    /// Asks whether the controller has the history of the copy on this broker's disk, which may be the last one of
    /// some metadata. Returns `false` if the controller has not said.
    async fn compare_copy(&self) -> Result<bool, FollowError> {
        let files = self.files.clone();
        let end = match self
            .environment
            .offload
            .run(move || files.read_copy_end())
            .await
        {
            Ok(Some(end)) => end,
            Ok(None) => return Ok(true),
            Err(error) => {
                tracing::warn!(%error, "cannot read the copy of the metadata; the controller's will replace it");
                return Ok(true);
            }
        };

        let response = self
            .link
            .send(
                self.question(end, ONLY_COMPARE),
                Instant::now() + ANSWER_MAX,
            )
            .await;

        let Ok(response) = response else {
            return Ok(false);
        };

        let Ok(answer) =
            FollowMetadataResponse::decode(&mut Reader::new(&response.body), response.version)
        else {
            return Ok(false);
        };

        match ErrorCode::from_code(answer.error_code) {
            Some(METADATA_LOST) => Err(FollowError::CopyIsAhead(
                answer.error_message.unwrap_or_default(),
            )),
            // A controller that cannot be sure of being up to date names no offset.
            Some(ErrorCode::None) => Ok(answer.committed_offset >= end.offset),
            _ => Ok(false),
        }
    }

    /// Brings the copy up to date before the broker stops, because it lags by a second or more.
    async fn write_last_copy(&self) {
        let (image, point) = self.publications.image_with_point();
        let files = self.files.clone();
        if let Err(error) = self
            .copy_work
            .run(move || files.write_copy(&image, point))
            .await
        {
            tracing::warn!(%error, "cannot store a copy of the metadata that the controller lacks");
        }
    }

    async fn on_dohles_response(
        &mut self,
        response: &ControllerResponse,
    ) -> Result<Outcome, FollowError> {
        let answer = match FollowMetadataResponse::decode(
            &mut Reader::new(&response.body),
            response.version,
        ) {
            Ok(answer) => answer,
            Err(error) => {
                return Ok(Outcome::Refused(format!(
                    "malformed response from the controller: {error}"
                )));
            }
        };

        let reason = answer.error_message.as_deref().unwrap_or_default();

        match ErrorCode::from_code(answer.error_code) {
            Some(ErrorCode::None) => {}
            Some(METADATA_LOST) => {
                self.write_last_copy().await;
                return Err(FollowError::MetadataLost(reason.to_owned()));
            }
            Some(ErrorCode::InconsistentClusterId) => {
                self.link.on_other_cluster();
                return Ok(Outcome::NoController(reason.to_owned()));
            }
            // The active controller is busy with the snapshots of other brokers.
            Some(ErrorCode::RequestTimedOut) => {
                *self.last_followed.lock() = Some(Instant::now());
                return Ok(Outcome::NoController(reason.to_owned()));
            }
            error => return Ok(Outcome::NoController(format!("{error:?}: {reason}"))),
        }

        let before = self.publications.image();

        // The lost voters may return, and not even a power failure may let this broker obey them again. The history
        // of a rebuilt quorum begins with a snapshot.
        let size_bytes = answer
            .snapshot
            .iter()
            .chain(answer.entries.iter().map(|it| &it.records))
            .map(|it| it.len());
        let is_long = size_bytes.sum::<usize>() >= MANY_BYTES;
        let offload = Arc::clone(&self.environment.offload);

        if is_long {
            // The time of the replay is no silence of the controller.
            *self.last_followed.lock() = Some(Instant::now() + ANSWER_MAX);
        }

        let image = Arc::clone(&before);
        let entry_epoch = answer.entry_epoch;

        let replay = move || replay_snapshot(image, &answer).map(|snapshot| (snapshot, answer));
        let (snapshot, answer) = offload_if(is_long, &*offload, replay).await?;
        if let Some(rebuilt) = snapshot
            .as_ref()
            .and_then(|it| it.to.founding())
            .filter(|it| it.rebuild().is_some())
            && let Err(error) = self.store_founding(Some(rebuilt)).await
        {
            return Ok(Outcome::Refused(format!(
                "cannot store that this broker has joined the rebuilt quorum: {error}"
            )));
        }

        // Only now, because joining a rebuilt quorum has set the copy of the former one aside.
        let is_first_metadata =
            !self.has_metadata() && (snapshot.is_some() || !answer.entries.is_empty());
        if is_first_metadata && !self.compare_copy().await? {
            return Ok(Outcome::NoController(
                "it has not confirmed the metadata in this broker's copy".to_owned(),
            ));
        }

        self.kafka_quorum.send_replace(None);

        let image = Arc::clone(&before);
        let publications = Arc::clone(&self.publications);
        let replay = move || {
            replay_entries(image, snapshot, &answer, |delta| {
                // The response describes only its last entry.
                let offset = delta.to.metadata_offset();
                let (epoch, decided_at_ms) = if offset == answer.committed_offset {
                    (answer.entry_epoch, answer.decided_at_ms)
                } else {
                    (-1, -1)
                };
                publications.publish(
                    delta,
                    MetadataProvenance {
                        offset,
                        epoch,
                        decided_at_ms,
                    },
                    None,
                );
            })
        };

        let after = offload_if(is_long, &*offload, replay).await?;
        if !Arc::ptr_eq(&before, &after) {
            self.observer = KafkaObserver::new(&self.cluster_id, after, entry_epoch);
        }

        Ok(Outcome::Followed(ControllerKind::Dohle))
    }

    fn on_kafkas_response(
        &mut self,
        address: &Address,
        response: &ControllerResponse,
    ) -> Result<Outcome, FollowError> {
        let asked_epoch = self.observer.view().leader_epoch;
        let observation = self.observer.on_response(response)?;

        // The broker no longer waits, and must not register with Kafka before it has judged the metadata.
        if !self.has_metadata() && Instant::now() >= self.start_deadline {
            return Err(FollowError::StartTimedOut(match observation {
                Observation::Failed(error) => StartDelay::Failed(error),
                Observation::Followed(_) => StartDelay::StillSending,
                Observation::Redirected { .. } | Observation::Outdated => StartDelay::NoLeader,
            }));
        }

        let (leader, outcome) = match observation {
            Observation::Followed(change) => {
                // Before the change, so that its subscribers know whose it is.
                self.kafka_quorum.send_replace(Some(self.observer.view()));
                self.link.set_voters(self.observer.voters(&self.listener));
                self.link.on_kafka_response(address, Some(address.clone()));

                if let Some((delta, end)) = change {
                    self.publications.publish(delta, end, None);
                }

                return Ok(Outcome::Followed(ControllerKind::Kafka));
            }
            Observation::Redirected { leader } => {
                // A leader that has resigned goes on naming itself until the next epoch.
                let has_resigned = leader.as_ref() == Some(address)
                    && self.observer.view().leader_epoch == asked_epoch;
                let leader = if has_resigned { None } else { leader };
                (leader, Outcome::Redirected)
            }
            Observation::Outdated => {
                self.on_outdated_leader()?;
                (None, Outcome::Redirected)
            }
            Observation::Failed(error) => (None, Outcome::Refused(error.to_string())),
        };

        self.link.on_kafka_response(address, leader);
        Ok(outcome)
    }

    fn on_outdated_leader(&mut self) -> Result<(), FollowError> {
        let now = Instant::now();
        let since = self
            .outdated
            .filter(|(_, seen)| now - *seen < OUTDATED_MAX / 2)
            .map_or(now, |(since, _)| since);
        self.outdated = Some((since, now));

        if now - since < OUTDATED_MAX {
            return Ok(());
        }

        Err(FollowError::OutdatedLeader)
    }
}

/// The result of one request, unless the broker must stop.
enum Outcome {
    /// The active controller has answered.
    Followed(ControllerKind),
    /// One of Kafka's controllers has answered that the leader or its epoch is another one.
    Redirected,
    /// No active controller was found.
    NoController(String),
    /// A controller has answered with an error that an operator may have to remedy.
    Refused(String),
}

/// Replays a response to FollowMetadata on the image whose offset the request has named. Hands each change to
/// `changed`, and returns the last image.
///
/// # Errors
/// The reason why this release cannot replay a part of it.
pub fn replay_response(
    image: Arc<Image>,
    answer: &FollowMetadataResponse,
    changed: impl FnMut(Delta),
) -> Result<Arc<Image>, ResponseReplayError> {
    replay_entries(
        Arc::clone(&image),
        replay_snapshot(image, answer)?,
        answer,
        changed,
    )
}

/// The change that the snapshot in a response makes, if there is one.
fn replay_snapshot(
    image: Arc<Image>,
    answer: &FollowMetadataResponse,
) -> Result<Option<Delta>, ResponseReplayError> {
    let Some(snapshot) = &answer.snapshot else {
        return Ok(None);
    };

    let offset = answer.snapshot_offset;
    let mut replay = Replay::new(Arc::default(), offset);
    let mut replayed = Ok(());
    codec::visit_records(snapshot, |record| {
        if replayed.is_ok() {
            replayed = replay.apply(&record);
        }
    })?;
    replayed.map_err(|error| ResponseReplayError::Snapshot { offset, error })?;

    Ok(Some(Delta::to_snapshot(image, replay.finish().to)))
}

fn replay_entries(
    mut image: Arc<Image>,
    snapshot: Option<Delta>,
    answer: &FollowMetadataResponse,
    mut changed: impl FnMut(Delta),
) -> Result<Arc<Image>, ResponseReplayError> {
    if let Some(delta) = snapshot {
        image = Arc::clone(&delta.to);
        changed(delta);
    }

    for entry in &answer.entries {
        let records = codec::decode_records(&entry.records)?;
        let mut replay = Replay::new(image, entry.offset);
        for record in &records {
            replay
                .apply(record)
                .map_err(|error| ResponseReplayError::Entry {
                    offset: entry.offset,
                    error,
                })?;
        }

        let delta = replay.finish();
        image = Arc::clone(&delta.to);
        changed(delta);
    }

    Ok(image)
}
