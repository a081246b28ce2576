//! The transactional ids of one partition of `__transaction_state`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dohle_coordinator_runtime::{
    Allowance, Coordinator, CoordinatorError, Effects, Input, LedPartition, Now, RecordPosition,
    ReplayError, Responder,
};
use dohle_protocol::messages::describe_open_transactions_response::OpenTransaction;
use dohle_protocol::messages::describe_transactions_response::TransactionState as DescribedTransaction;
use dohle_protocol::messages::list_transactions_response::TransactionState as ListedTransaction;
use dohle_protocol::transactions::TransactionMarker;
use dohle_protocol::{ErrorCode, Writer};
use dohle_security::ClientIdentity;

use crate::config::TransactionCoordinatorConfig;
use crate::decisions::{Decision, Operation, OperationResult, check};
use crate::footprint::{admit, client_bytes, id_bytes, partitions_bytes};
use crate::listing::ListFilter;
use crate::markers::{MarkerLease, MarkerLeaseOwner, MarkerOutbox, OutgoingMarkers};
use crate::open_transactions::ProducerClient;
use crate::records::TransactionRecord;
use crate::transaction::{Partitions, ProducerIdAndEpoch, TransactionMetadata, TransactionState};

/// An [`Operation`] that awaits its answer.
#[derive(Debug)]
pub(crate) struct OperationRequest {
    pub(crate) operation: Operation,
    /// The producer's client, if the coordinator is to remember it.
    pub(crate) client: Option<Arc<ClientIdentity>>,
    pub(crate) responder: Responder<Result<OperationResult, ErrorCode>>,
}

/// The requests that a shard accepts.
#[derive(Debug)]
pub(crate) enum TransactionRequest {
    Operate(Arc<str>, OperationRequest),
    /// Asks whether partitions belong to a producer's open transaction. The reply has those that do not, or an error
    /// for all.
    Verify {
        transactional_id: Arc<str>,
        producer: ProducerIdAndEpoch,
        partitions: Partitions,
        responder: Responder<Result<Partitions, ErrorCode>>,
    },
    /// All partitions have the markers that were sent with this lease.
    MarkersWritten {
        transactional_id: Arc<str>,
        lease: MarkerLease,
        responder: Responder<()>,
    },
    Describe(Arc<str>, Responder<DescribedTransaction>),
    List(ListFilter, Responder<Vec<ListedTransaction>>),
    /// Asks for the open transaction of one id, or with `None` for all.
    DescribeOpen(Option<Arc<str>>, Responder<Vec<OpenTransaction>>),
}

/// The timers of a shard.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TransactionTimer {
    /// Requests have waited for long enough for the end of a transaction.
    WaitTimeout(Arc<str>),
    /// Time to repeat a failed write of a transaction that is ending.
    Resume(Arc<str>),
    /// Time to look for transactions that take too long.
    Timeouts,
    /// Time to look for expired ids.
    Expiry,
}

/// Work that waits until the state of a transactional id is committed.
#[derive(Debug)]
pub(crate) struct StateWritten {
    id: Arc<str>,
    /// The write of this state.
    write: WriteNumber,
}

/// Counts the writes of a shard.
type WriteNumber = u64;

/// Stands for the write of a state that was loaded.
const LOADED: WriteNumber = 0;

/// A decided transaction whose end is not in the log yet.
#[derive(Debug)]
struct PendingCompletion {
    /// The write of the decision.
    decision: WriteNumber,
    progress: MarkerProgress,
}

#[derive(Debug)]
enum MarkerProgress {
    /// No markers were sent, because the decision may still be lost.
    Decided,
    /// The markers are on their way. There is a single lease for each transaction, so that no marker remains under way
    /// when it is complete.
    Sent(MarkerLeaseOwner),
    /// All partitions have the markers.
    Written,
}

pub(crate) type TransactionEffects = Effects<TransactionShard>;

/// The delay before a failed write of a transaction that is ending is repeated.
const RESUME_AFTER: Duration = Duration::from_millis(500);

/// All transactional ids of one partition.
pub(crate) struct TransactionShard {
    config: Arc<TransactionCoordinatorConfig>,
    led: LedPartition,
    outbox: Arc<dyn MarkerOutbox>,
    /// The level of the feature `transaction.version`.
    version: Arc<dyn Fn() -> i16 + Send + Sync>,
    /// The state in the log.
    pub(crate) transactions: BTreeMap<Arc<str>, TransactionMetadata>,
    /// The clients of the producers. They are not in the log.
    pub(crate) clients: BTreeMap<Arc<str>, ProducerClient>,
    /// The ids with a record that is not in the log yet, and its write. Another decision would not see it.
    writing: BTreeMap<Arc<str>, WriteNumber>,
    last_write: WriteNumber,
    /// The requests that wait for the end of a transaction, or of a write.
    waiting: BTreeMap<Arc<str>, Vec<OperationRequest>>,
    pending_completions: BTreeMap<Arc<str>, PendingCompletion>,
    /// When a check of the timeouts first saw each open transaction, by its producer id and start time. The start time
    /// alone says too little if it comes from a clock that was ahead.
    watched_since: BTreeMap<(i64, i64), Now>,
}

impl TransactionShard {
    pub(crate) fn new(
        config: Arc<TransactionCoordinatorConfig>,
        led: LedPartition,
        outbox: Arc<dyn MarkerOutbox>,
        version: Arc<dyn Fn() -> i16 + Send + Sync>,
    ) -> Self {
        Self {
            config,
            led,
            outbox,
            version,
            transactions: BTreeMap::new(),
            clients: BTreeMap::new(),
            writing: BTreeMap::new(),
            last_write: LOADED,
            waiting: BTreeMap::new(),
            pending_completions: BTreeMap::new(),
            watched_since: BTreeMap::new(),
        }
    }

    /// Writes the new state of an id.
    fn write(
        &mut self,
        id: &Arc<str>,
        transaction: Option<TransactionMetadata>,
        effects: &mut TransactionEffects,
    ) {
        let version = i16::from((self.version)() > 0);
        effects.append(TransactionRecord {
            transactional_id: Arc::clone(id),
            transaction,
            version,
        });
        self.last_write += 1;

        let unwritten = self.writing.insert(Arc::clone(id), self.last_write);
        assert_eq!(
            unwritten, None,
            "a change of {id} was decided without regard to the one before"
        );

        effects.when_committed(StateWritten {
            id: Arc::clone(id),
            write: self.last_write,
        });
    }

    /// Decides operations on one id, in order. Partitions that several brokers add at the same time end up in one
    /// record.
    fn operate(
        &mut self,
        id: &Arc<str>,
        operations: Vec<OperationRequest>,
        now: Now,
        effects: &mut TransactionEffects,
    ) {
        let mut draft: Option<TransactionMetadata> = None;
        let mut must_wait = self.writing.contains_key(id);
        let mut waiting = Vec::new();
        for request in operations {
            if must_wait {
                waiting.push(request);
                continue;
            }

            let known = draft.as_ref().or_else(|| self.transactions.get(id));
            let mut decision = request
                .operation
                .decide(known, (self.version)(), now.wall_ms);
            if !admit(
                id,
                known,
                &request.operation,
                &decision,
                &mut effects.memory,
            ) {
                // Producers repeat the request with a backoff.
                decision = Decision::Fail(ErrorCode::CoordinatorLoadInProgress);
            }

            match decision {
                Decision::Reply(result, next) => {
                    if let (OperationResult::Producer(producer), Some(client)) =
                        (result, request.client)
                    {
                        self.remember_client(
                            id,
                            ProducerClient { producer, client },
                            &mut effects.memory,
                        );
                    }

                    effects.reply(request.responder, Ok(result));
                    must_wait = next.is_some()
                        && !matches!(request.operation, Operation::AddPartitions { .. });
                    draft = next.or(draft);
                }
                Decision::Retry(next) => {
                    draft = Some(next);
                    must_wait = true;
                    waiting.push(request);
                }
                Decision::AwaitCompletion => waiting.push(request),
                Decision::Fail(error) => effects.reply(request.responder, Err(error)),
                Decision::FailIfCurrent(error, same) => {
                    effects.reply(request.responder, Err(error));
                    must_wait = true;
                    draft = Some(same);
                }
            }
        }

        if draft.is_some() {
            self.write(id, draft, effects);
        }

        if !waiting.is_empty() {
            effects.set_timer(
                TransactionTimer::WaitTimeout(Arc::clone(id)),
                now.instant + self.config.concurrent_wait_max,
            );
            self.waiting
                .entry(Arc::clone(id))
                .or_default()
                .extend(waiting);
        }
    }

    /// Remembers the client of an id if there is memory for it. Only operators need it, so its producer goes on either
    /// way.
    fn remember_client(&mut self, id: &Arc<str>, client: ProducerClient, memory: &mut Allowance) {
        let further_bytes = || {
            let known_bytes = self
                .clients
                .get(id)
                .map_or(0, |known| client_bytes(id, &known.client));
            client_bytes(id, &client.client).saturating_sub(known_bytes)
        };

        if !memory.is_limited() || memory.try_take_optional(further_bytes()) {
            self.clients.insert(Arc::clone(id), client);
        } else {
            self.clients.remove(id);
        }
    }

    /// Decides the operations that have waited for a change of an id.
    fn retry_waiting(&mut self, id: &Arc<str>, now: Now, effects: &mut TransactionEffects) {
        if let Some(waiting) = self.waiting.remove(id) {
            effects.cancel_timer(TransactionTimer::WaitTimeout(Arc::clone(id)));
            self.operate(id, waiting, now, effects);
        }
    }

    /// Sends the markers of a transaction whose outcome is committed, unless that has been done.
    fn send_markers(&mut self, id: &Arc<str>, now: Now, effects: &mut TransactionEffects) {
        let Some(ending) = self.pending_completions.get_mut(id) else {
            return;
        };
        let Some(transaction) = self.transactions.get(id) else {
            return;
        };

        if !matches!(ending.progress, MarkerProgress::Decided) {
            return;
        }

        if transaction.partitions.values().all(BTreeSet::is_empty) {
            ending.progress = MarkerProgress::Written;
            self.complete(id, now, effects);
            return;
        }

        let owner = MarkerLeaseOwner::default();
        self.outbox.send(OutgoingMarkers {
            transactional_id: Arc::clone(id),
            coordinator_partition: self.led.partition,
            lease: owner.lease(),
            producer: transaction.producer,
            marker: TransactionMarker {
                is_commit: transaction.state == TransactionState::PrepareCommit,
                coordinator_epoch: self.led.leader_epoch,
            },
            transaction_version: i8::try_from(transaction.client_version).unwrap_or(0),
            partitions: transaction.partitions.clone(),
        });

        ending.progress = MarkerProgress::Sent(owner);
    }

    /// Stores that a transaction is complete, once all its partitions have the marker.
    fn complete(&mut self, id: &Arc<str>, now: Now, effects: &mut TransactionEffects) {
        if self
            .pending_completions
            .get(id)
            .is_some_and(|ending| matches!(ending.progress, MarkerProgress::Written))
            && !self.writing.contains_key(id)
            && let Some(transaction) = self.transactions.get(id)
        {
            let completed = transaction.completed(now.wall_ms);
            self.write(id, Some(completed), effects);
        }
    }

    fn stored(
        &mut self,
        StateWritten { id, write }: StateWritten,
        result: Result<(), CoordinatorError>,
        now: Now,
        effects: &mut TransactionEffects,
    ) {
        if result.is_err() {
            // The record may be in the log all the same. In that case, it has been applied.
            if self.writing.get(&id) == Some(&write) {
                self.writing.remove(&id);
            }

            if !self.transactions.contains_key(&id) {
                self.clients.remove(&id);
            }

            if self.pending_completions.contains_key(&id) {
                effects.set_timer(
                    TransactionTimer::Resume(Arc::clone(&id)),
                    now.instant + RESUME_AFTER,
                );
            }

            return self.fail_waiting(&id, effects);
        }

        if self
            .pending_completions
            .get(&id)
            .is_some_and(|ending| ending.decision == write)
        {
            self.send_markers(&id, now, effects);
        }

        self.retry_waiting(&id, now, effects);
    }

    fn fail_waiting(&mut self, id: &Arc<str>, effects: &mut TransactionEffects) {
        for request in self.waiting.remove(id).unwrap_or_default() {
            effects.reply_at_once(request.responder, Err(ErrorCode::ConcurrentTransactions));
        }
    }

    /// Continues to end a transaction, after its state is known to be committed.
    fn resume(&mut self, id: &Arc<str>, now: Now, effects: &mut TransactionEffects) {
        match self.pending_completions.get(id) {
            Some(PendingCompletion {
                progress: MarkerProgress::Decided,
                decision,
            }) => {
                effects.when_committed(StateWritten {
                    id: Arc::clone(id),
                    write: *decision,
                });
            }
            Some(PendingCompletion {
                progress: MarkerProgress::Written,
                ..
            }) => self.complete(id, now, effects),
            Some(PendingCompletion {
                progress: MarkerProgress::Sent(_),
                ..
            })
            | None => {}
        }
    }

    /// Aborts the transactions that have outlived their timeouts.
    fn abort_overdue(&mut self, now: Now, effects: &mut TransactionEffects) {
        let watched_before = std::mem::take(&mut self.watched_since);
        let mut overdue = Vec::new();
        for (id, open) in self
            .transactions
            .iter()
            .filter(|(_, known)| known.state == TransactionState::Ongoing)
        {
            let key = (open.producer.id, open.started_ms);
            let since = watched_before.get(&key).copied().unwrap_or(now);
            self.watched_since.insert(key, since);

            if open.is_overdue(now.wall_ms, now.instant - since.instant)
                && !self.writing.contains_key(id)
            {
                overdue.push((Arc::clone(id), open.fenced((self.version)(), now.wall_ms)));
            }
        }

        // After an outage, there may be more than one batch can hold.
        effects.allow_split();

        for (id, fenced) in overdue {
            tracing::info!(
                transactional_id = &*id,
                "aborting a transaction that takes too long"
            );
            self.write(&id, Some(fenced), effects);
        }
    }

    fn timer_expired(
        &mut self,
        timer: TransactionTimer,
        now: Now,
        effects: &mut TransactionEffects,
    ) {
        match timer {
            TransactionTimer::WaitTimeout(id) => self.fail_waiting(&id, effects),
            TransactionTimer::Resume(id) => self.resume(&id, now, effects),
            TransactionTimer::Timeouts => {
                self.abort_overdue(now, effects);
                effects.set_timer(
                    TransactionTimer::Timeouts,
                    now.instant + self.config.timeout_check_interval,
                );
            }
            TransactionTimer::Expiry => {
                let age_max =
                    i64::try_from(self.config.id_expiration.as_millis()).unwrap_or(i64::MAX);
                let is_unused = |transaction: &TransactionMetadata| {
                    !transaction.state.is_ending()
                        && transaction.state != TransactionState::Ongoing
                        && now.wall_ms.saturating_sub(transaction.updated_ms) >= age_max
                };
                let unused = self
                    .transactions
                    .iter()
                    .filter(|(_, transaction)| is_unused(transaction));
                let unused: Vec<_> = unused.map(|(id, _)| Arc::clone(id)).collect();

                for id in unused {
                    if !self.writing.contains_key(&id) {
                        self.write(&id, None, effects);
                    }
                }

                effects.allow_split();
                effects.set_timer(
                    TransactionTimer::Expiry,
                    now.instant + self.config.id_expiration_check_interval,
                );
            }
        }
    }

    fn verify(
        &self,
        transactional_id: &str,
        producer: ProducerIdAndEpoch,
        mut partitions: Partitions,
    ) -> Result<Partitions, ErrorCode> {
        let known = check(self.transactions.get(transactional_id), producer)?;
        if known.state.is_ending() {
            return Err(ErrorCode::ConcurrentTransactions);
        }

        partitions.retain(|topic, asked| {
            if let Some(added) = known.partitions.get(topic) {
                asked.retain(|partition| !added.contains(partition));
            }
            !asked.is_empty()
        });

        Ok(partitions)
    }

    fn request(&mut self, request: TransactionRequest, now: Now, effects: &mut TransactionEffects) {
        match request {
            TransactionRequest::Operate(id, request) => {
                self.operate(&id, vec![request], now, effects)
            }
            TransactionRequest::Verify {
                transactional_id,
                producer,
                partitions,
                responder,
            } => {
                let reply = self.verify(&transactional_id, producer, partitions);
                effects.reply(responder, reply);
            }
            TransactionRequest::MarkersWritten {
                transactional_id: id,
                lease,
                responder,
            } => {
                if let Some(ending) = self.pending_completions.get_mut(&id)
                    && matches!(&ending.progress, MarkerProgress::Sent(owner) if owner.has_issued(&lease))
                {
                    ending.progress = MarkerProgress::Written;
                    self.complete(&id, now, effects);
                }

                effects.reply(responder, ());
            }
            TransactionRequest::Describe(id, responder) => {
                effects.reply(responder, self.describe(&id));
            }
            TransactionRequest::List(filter, responder) => {
                effects.reply(responder, self.list(&filter, now.wall_ms));
            }
            TransactionRequest::DescribeOpen(id, responder) => {
                effects.reply(
                    responder,
                    self.open_transactions(id.as_deref(), now.wall_ms),
                );
            }
        }
    }
}

impl Coordinator for TransactionShard {
    type Request = TransactionRequest;
    type Record = TransactionRecord;
    type Timer = TransactionTimer;
    type Completion = StateWritten;

    fn deletes_by_time(timer: &TransactionTimer) -> bool {
        *timer == TransactionTimer::Expiry
    }

    fn encode(record: &TransactionRecord, key: &mut Writer, value: &mut Writer) -> bool {
        record.encode(key, value)
    }

    fn replay(
        &mut self,
        position: RecordPosition,
        key: &Bytes,
        value: Option<&Bytes>,
    ) -> Result<(), ReplayError> {
        self.apply(TransactionRecord::decode(key, value)?, position);
        Ok(())
    }

    /// The topic itself has no transactions.
    fn end_transaction(&mut self, _producer_id: i64, _is_commit: bool) {}

    fn needs_settled_state(&self, _input: &Input<Self>) -> bool {
        // Ids with an unwritten record are left alone.
        false
    }

    fn decide(&mut self, input: Input<Self>, now: Now, effects: &mut TransactionEffects) {
        match input {
            Input::Loaded => {
                for (id, ending) in &self.pending_completions {
                    effects.when_committed(StateWritten {
                        id: Arc::clone(id),
                        write: ending.decision,
                    });
                }

                effects.set_timer(
                    TransactionTimer::Timeouts,
                    now.instant + self.config.timeout_check_interval,
                );
                effects.set_timer(
                    TransactionTimer::Expiry,
                    now.instant + self.config.id_expiration_check_interval,
                );
            }
            Input::Request(request) => self.request(request, now, effects),
            Input::Timer(timer) => self.timer_expired(timer, now, effects),
            Input::Completed(stored, result) => self.stored(stored, result, now, effects),
        }
    }

    fn apply(&mut self, record: TransactionRecord, _position: RecordPosition) {
        let id = record.transactional_id;
        let decision = self.writing.remove(&id).unwrap_or(LOADED);

        match record.transaction {
            Some(transaction) => {
                if transaction.state.is_ending() {
                    self.pending_completions.insert(
                        Arc::clone(&id),
                        PendingCompletion {
                            decision,
                            progress: MarkerProgress::Decided,
                        },
                    );
                } else {
                    self.pending_completions.remove(&id);
                }

                self.transactions.insert(id, transaction);
            }
            None => {
                self.pending_completions.remove(&id);
                self.clients.remove(&id);
                self.transactions.remove(&id);
            }
        }
    }

    fn memory_bytes(&self) -> usize {
        let ids = self
            .transactions
            .iter()
            .map(|(id, known)| id_bytes(id) + partitions_bytes(&known.partitions));

        ids.chain(
            self.clients
                .iter()
                .map(|(id, known)| client_bytes(id, &known.client)),
        )
        .sum()
    }
}
