//! The single task that makes decisions while this replica leads. It collects the waiting operations, decides all of
//! them on one copy of the image, proposes the resulting records as one entry, and answers once that entry is applied.
//! Only one entry is in progress at a time; operations that arrive in the meantime wait for the next one.

use std::sync::Arc;
use std::time::Duration;

use dohle_controller::{Controller, ControllerSettings};
use dohle_metadata::features::{KRAFT_VERSION, METADATA_VERSION};
use dohle_protocol::records::metadata::MetadataRecord;
use dohle_seams::Offload;
use futures_util::FutureExt;
use futures_util::future::join_all;
use openraft::ReadPolicy;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use openraft::type_config::alias::WatchReceiverOf;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::consensus::batch::{ApplyResult, Batch};
use crate::consensus::network::ReplicaLink;
use crate::consensus::new_cluster::lower_to_supported;
use crate::consensus::quorum_state::Metrics;
use crate::consensus::types::{Raft, Types};
use crate::consensus::voter_changes::VoterChanges;
use crate::controller::operation::{EntryOutcome, Operation, OperationError, ResponseCallback};
use crate::following::subscription::Publications;
use crate::long_work::{is_large, offload_if};

/// The number of records at which a batch is closed, as in Kafka.
const BATCH_RECORDS_MAX: usize = 10_000;
/// The delay before checking again whether leadership has been confirmed.
const RETRY: Duration = Duration::from_millis(10);
/// How long the other replicas may take to confirm a new leader, in addition to its lease.
const CONFIRMATION_MAX: Duration = Duration::from_secs(1);
/// How long the first leader of a cluster waits for the other voters to say which features they support.
const FEATURES_WAIT_MAX: Duration = Duration::from_millis(500);
/// How often a leader checks that it still has a majority.
const MAJORITY_CHECK: Duration = Duration::from_millis(50);
/// A timer that fires later than this indicates that the process was paused.
const PAUSE_MIN: Duration = Duration::from_millis(100);

type ServerMetrics = WatchReceiverOf<Types, openraft::metrics::RaftServerMetrics<Types>>;

pub(crate) struct ControllerActor {
    pub(crate) raft: Raft,
    pub(crate) server_metrics: ServerMetrics,
    pub(crate) metrics: Metrics,
    pub(crate) publications: Arc<Publications>,
    pub(crate) replicas: Arc<dyn ReplicaLink>,
    pub(crate) mailbox: mpsc::Receiver<Operation>,
    pub(crate) settings: ControllerSettings,
    /// The pool in which a large cluster's decisions are made.
    pub(crate) decisions: Arc<dyn Offload>,
    pub(crate) changes: VoterChanges,
    /// The term in which this node is the active controller, or `None` if it is not.
    pub(crate) active_in: watch::Sender<Option<u64>>,
    /// Whether this voter can return to Apache Kafka, whose controllers would keep no identity of the founding.
    pub(crate) has_way_back: bool,
    /// The reference point for monotonic times.
    pub(crate) epoch: Instant,
}

/// The reason why the controller woke up.
enum Event {
    Operation(Operation),
    SessionsDue,
    /// Leadership is lost, or all handles are gone.
    Over,
}

impl ControllerActor {
    /// Runs until all handles to the controller are gone.
    pub(crate) async fn run(mut self) {
        loop {
            if let Some(term) = self.leading() {
                self.lead(term).await;
                self.active_in.send_replace(None);

                if self.mailbox.is_closed() {
                    return;
                }

                continue;
            }

            let failure = self.not_controller();
            tokio::select! {
                operation = self.mailbox.recv() => match operation {
                    Some(operation) => operation.refuse(failure),
                    None => return,
                },
                changed = self.server_metrics.changed() => if changed.is_err() {
                    return self.refuse_all().await;
                },
                // A majority may confirm the leader again without any change.
                () = sleep(RETRY), if self.elected_in().is_some() => {}
            }
        }
    }

    /// The term in which this replica leads, if it does. A leader that is cut off from the majority does not.
    fn leading(&self) -> Option<u64> {
        let term = self.elected_in()?;
        self.metrics.has_majority().then_some(term)
    }

    /// The term for which this replica was elected, unless it knows of another election.
    fn elected_in(&self) -> Option<u64> {
        let metrics = self.server_metrics.borrow_watched();
        let vote = &metrics.vote;
        (vote.committed && vote.leader_id.voted_for == metrics.id).then_some(vote.leader_id.term)
    }

    fn not_controller(&self) -> OperationError {
        let metrics = self.server_metrics.borrow_watched();
        OperationError::NotController {
            leader: metrics.current_leader.map(|leader| leader.id),
        }
    }

    async fn refuse_all(&mut self) {
        while let Some(operation) = self.mailbox.recv().await {
            operation.refuse(OperationError::Stopped);
        }
    }

    /// Lowers the levels of a new cluster to what the other voters support, because a voter of an earlier release stops
    /// at a level that it does not know. One that does not answer is taken to run this release: a cluster must be
    /// able to start without it.
    async fn agree_on_initial_levels(&mut self) {
        let own_id = self.settings.config.node_id.0;
        let deadline = Instant::now() + FEATURES_WAIT_MAX;
        let others = self
            .metrics
            .voter_endpoints()
            .into_iter()
            .filter(|(id, _)| *id != own_id);

        let replicas = &self.replicas;
        let answers = others.map(|(id, endpoints)| async move {
            Some((
                id,
                replicas
                    .supported_features(endpoints.0.into_iter().next()?, deadline)
                    .await?,
            ))
        });

        for (voter, supported) in join_all(answers).await.into_iter().flatten() {
            lower_to_supported(&mut self.settings.new_cluster_features, voter, &supported);
        }
    }

    /// Leads until leadership is lost.
    async fn lead(&mut self, term: u64) {
        // Afterwards everything committed earlier is applied, including this leader's own first entry, and no entry
        // that it does not know can be committed any more.
        let confirmed = async {
            self.raft
                .ensure_linearizable(ReadPolicy::ReadIndex)
                .await
                .ok()?;

            // After a time without a majority, an entry that was given up may still be committed.
            self.metrics.everything_applied().await;
            Some(())
        };

        let limit = CONFIRMATION_MAX + self.metrics.timeouts.lease(Instant::now());
        if !matches!(timeout(limit, confirmed).await, Ok(Some(()))) {
            sleep(RETRY).await;
            return;
        }
        if i32::try_from(term).is_err() {
            tracing::error!(term, "the leader epoch exceeds the range of Kafka's epochs");
            return self.refuse_all().await;
        }

        if self
            .publications
            .image()
            .feature_level(METADATA_VERSION)
            .is_none()
        {
            self.agree_on_initial_levels().await;
        }

        let settings = self.settings.clone();
        let image = self.publications.image();
        let now = self.epoch.elapsed();
        let mut controller = offload_if(is_large(&image), &*self.decisions, move || {
            let mut controller = Controller::new(settings, image, now);
            controller.activate();
            controller
        })
        .await;

        if !self.has_way_back {
            controller.identify_founding();
        }

        let records = controller.take_records();
        if !records.is_empty() && self.commit(term, records).await.is_err() {
            return;
        }

        tracing::info!(term, "this node is the active controller");
        self.active_in.send_replace(Some(term));

        while let Some(next) = self.lead_one_batch(controller, term).await {
            controller = next;
        }

        tracing::info!(term, "this node is no longer the active controller");
    }

    /// Waits for something to decide, and completes it. Returns `None` once leadership is lost.
    async fn lead_one_batch(
        &mut self,
        mut controller: Controller,
        term: u64,
    ) -> Option<Controller> {
        let first = match self.next_event(&mut controller, term).await {
            Event::Operation(operation) => Some(operation),
            Event::SessionsDue => None,
            Event::Over => return None,
        };

        let now = self.epoch.elapsed();
        controller.begin_batch(self.publications.image());
        controller.follow_voters(self.metrics.voter_ids());
        controller.follow_voter_contacts(self.metrics.voter_contacts());
        controller.follow_quorum_kind(self.metrics.quorum_kind());

        // The mailbox goes along, because each decision determines whether another operation fits.
        let mut mailbox = std::mem::replace(&mut self.mailbox, mpsc::channel(1).1);
        let answers;
        (controller, self.mailbox, answers) =
            offload_if(is_large(controller.image()), &*self.decisions, move || {
                let answers = decide_batch(&mut controller, first, &mut mailbox, now);
                (controller, mailbox, answers)
            })
            .await;

        let committed = self.carry_out(term, controller.take_records()).await;
        for answer in answers {
            answer(committed.clone());
        }

        committed.is_ok().then_some(controller)
    }

    async fn next_event(&mut self, controller: &mut Controller, term: u64) -> Event {
        loop {
            if self.leading() != Some(term) {
                return Event::Over;
            }

            let due = controller.next_expiry().map(|expiry| self.epoch + expiry);
            let sessions_due = async {
                match due {
                    Some(due) => sleep_until(due).await,
                    None => std::future::pending().await,
                }
            };

            tokio::select! {
                biased;
                operation = self.mailbox.recv() => return operation.map_or(Event::Over, Event::Operation),
                changed = self.server_metrics.changed() => if changed.is_err() { return Event::Over },
                () = sleep(MAJORITY_CHECK), if !self.metrics.is_alone() => {}
                () = sessions_due => {
                    // While the machine was paused, no heartbeat could arrive. That is not the brokers' fault.
                    let pause = due.map_or(Duration::ZERO, |due| due.elapsed());
                    if pause >= PAUSE_MIN {
                        controller.extend_sessions(pause);
                    } else {
                        return Event::SessionsDue;
                    }
                }
            }
        }
    }

    /// Commits the records of a batch. The one that raises `kraft.version` becomes a change of the members, from which
    /// every replica derives it again.
    async fn carry_out(
        &mut self,
        term: u64,
        mut records: Vec<MetadataRecord>,
    ) -> Result<(), OperationError> {
        let count = records.len();
        records.retain(|record| !matches!(record, MetadataRecord::FeatureLevel(level) if level.name == KRAFT_VERSION));

        if records.len() < count {
            self.make_quorum_dynamic(term).await?;
        }

        if records.is_empty() {
            Ok(())
        } else {
            self.commit(term, records).await
        }
    }

    async fn make_quorum_dynamic(&mut self, term: u64) -> Result<(), OperationError> {
        let changes = self.changes.clone();
        let mut changing = std::pin::pin!(changes.make_dynamic());
        while self.leading() == Some(term) {
            match timeout(MAJORITY_CHECK, &mut changing).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(failure)) => {
                    let error = failure.error_code();
                    let reason = failure.to_string();
                    tracing::warn!(%error, reason, "cannot make the metadata quorum dynamic");
                    break;
                }
                Err(_) => {}
            }
        }

        Err(self.not_controller())
    }

    /// Commits and applies records, provided that this replica has led without interruption.
    async fn commit(
        &mut self,
        term: u64,
        records: Vec<MetadataRecord>,
    ) -> Result<(), OperationError> {
        let before = self.publications.image();
        let proposed = Instant::now();
        let batch = Batch {
            decided_in: term,
            decided_at_ms: self.settings.clock.now_ms(),
            records,
        };

        loop {
            let (responder, completed) = ProgressResponder::complete_only();
            let written = self
                .raft
                .write(batch.clone())
                .responder(responder)
                .with_leader(term)
                .await;

            if written.is_err() {
                return Err(OperationError::Stopped);
            }

            let outcome = async move {
                match completed.await {
                    Ok(Ok(response)) if response.data == ApplyResult::Replayed => {
                        EntryOutcome::Committed
                    }
                    Ok(Err(ClientWriteError::LogEntryDiscarded(_))) | Err(_) => {
                        EntryOutcome::Unknown
                    }
                    Ok(_) => EntryOutcome::Rejected,
                }
            };

            let mut entry = outcome.boxed().shared();
            let unconfirmed = OperationError::Unconfirmed(entry.clone());
            let outcome = loop {
                tokio::select! {
                    biased;
                    outcome = &mut entry => break outcome,
                    changed = self.server_metrics.changed() => {
                        if changed.is_err() {
                            return Err(unconfirmed);
                        }
                    }
                    () = sleep(MAJORITY_CHECK), if !self.metrics.is_alone() => {}
                }

                if self.leading() != Some(term) {
                    return Err(unconfirmed);
                }
            };

            match outcome {
                EntryOutcome::Committed => {
                    self.metrics
                        .decisions
                        .committed(&before, &batch.records, proposed.elapsed());
                    return Ok(());
                }
                // The quorum has not confirmed yet that this replica still leads.
                EntryOutcome::Rejected if self.leading() == Some(term) => sleep(RETRY).await,
                EntryOutcome::Rejected => return Err(self.not_controller()),
                EntryOutcome::Unknown => return Err(unconfirmed),
            }
        }
    }
}

/// Decides `first` and the waiting operations that fit into one batch, and then fences the brokers that are due.
fn decide_batch(
    controller: &mut Controller,
    first: Option<Operation>,
    mailbox: &mut mpsc::Receiver<Operation>,
    now: Duration,
) -> Vec<ResponseCallback> {
    let mut answers: Vec<ResponseCallback> = first
        .map(|operation| operation.decide(controller, now))
        .into_iter()
        .collect();
    let mut drained = false;

    // A broker epoch must not exceed the index of its entry: Apache Kafka, to which a voter may return, takes them
    // from offsets.
    let has_room = |controller: &Controller| {
        let image = controller.image();
        controller.batch_size() < BATCH_RECORDS_MAX
            && image.next_broker_epoch() <= image.metadata_offset()
    };

    while !drained
        && (has_room(controller) || controller.batch_size() == 0)
        && answers.len() < BATCH_RECORDS_MAX
    {
        match mailbox.try_recv() {
            Ok(operation) => answers.push(operation.decide(controller, now)),
            Err(_) => drained = true,
        }
    }

    // Only when no heartbeats are waiting: a broker that has just sent one must not be fenced.
    while drained
        && controller.batch_size() < BATCH_RECORDS_MAX
        && controller.fence_expired_broker(now)
    {}

    answers
}
