//! The owner task of a shard, the only one that accesses its coordinator.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use bytes::Bytes;
use dohle_protocol::compression::Compression;
use dohle_protocol::record_batch::{BatchBuilder, BatchHeader};
use dohle_protocol::transactions::{TransactionCheck, TransactionMarker};
use dohle_seams::{Backoff, WallClock};
use futures_util::future::BoxFuture;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use crate::budget::Meter;
use crate::encoding::EncodedRecords;
use crate::loader::{LoadError, load};
use crate::timers::Timers;
use crate::{
    AppendedRange, Coordinator, CoordinatorBudget, CoordinatorError, DeferredReply, Effects, Input,
    LedPartition, LogAccessError, Now, PartitionLogs, RecordPosition, Responder, TimerChange,
    TransactionalProducer,
};

/// The base sequence of every batch in a transaction, as in Kafka, whose cleaner fails at a negative one.
const BASE_SEQUENCE: i32 = 0;

/// The delay before a log that could not be read is loaded again. It doubles with each attempt up to the maximum.
const RELOAD_DELAY_MIN: Duration = Duration::from_secs(1);
const RELOAD_DELAY_MAX: Duration = Duration::from_secs(60);
/// The delay before a timer that deletes by time looks at the clock again, which may be wrong.
const WRONG_CLOCK_DELAY: Duration = Duration::from_secs(60);

/// Creates the empty state of a partition.
pub(crate) type NewCoordinator<C> = Arc<dyn Fn(LedPartition) -> C + Send + Sync>;

/// The end of a transaction in a partition of the topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndedTransaction {
    /// The producer, and the epoch and condition of the marker.
    pub producer: TransactionalProducer,
    /// The outcome, and the epoch of the transaction coordinator.
    pub marker: TransactionMarker,
}

/// A message in the mailbox of a shard.
pub(crate) enum ShardEvent<C: Coordinator> {
    /// A request, with the time at which it was sent.
    Request(C::Request, Instant),
    EndTransaction(EndedTransaction, Responder<()>),
}

/// The status of a shard as seen by callers.
#[derive(Clone, Debug)]
pub(crate) struct ShardStatus(Arc<AtomicU8>);

impl ShardStatus {
    const LOADING: u8 = 0;
    const ACTIVE: u8 = 1;
    const FAILED: u8 = 2;

    pub(crate) fn loading() -> Self {
        Self(Arc::new(AtomicU8::new(Self::LOADING)))
    }

    fn set(&self, status: u8) {
        self.0.store(status, Ordering::Release);
    }

    /// Whether the last attempt to load the shard has failed.
    pub(crate) fn has_failed(&self) -> bool {
        self.0.load(Ordering::Acquire) == Self::FAILED
    }

    /// Checks whether the shard accepts requests.
    pub(crate) fn check(&self) -> Result<(), CoordinatorError> {
        match self.0.load(Ordering::Acquire) {
            Self::ACTIVE => Ok(()),
            Self::LOADING => Err(CoordinatorError::LoadInProgress),
            _ => Err(CoordinatorError::NotCoordinator),
        }
    }
}

/// The settings of a single shard.
pub(crate) struct ShardOptions {
    pub(crate) topic: Arc<str>,
    pub(crate) led: LedPartition,
    pub(crate) logs: Arc<dyn PartitionLogs>,
    pub(crate) clock: Arc<dyn WallClock>,
    pub(crate) commit_timeout: Duration,
    pub(crate) batch_bytes_max: usize,
    pub(crate) load_buffer_bytes: usize,
    pub(crate) inputs_per_turn_max: usize,
    pub(crate) budget: Option<Arc<CoordinatorBudget>>,
}

/// Work that is released once its turn's records are committed.
enum DeferredEvent<C: Coordinator> {
    Reply(DeferredReply),
    Completion(C::Completion),
    /// The records before this offset are redundant.
    Deletion(i64),
}

/// A turn that is waiting for the high watermark, or for a flush.
struct UncommittedTurn<C: Coordinator> {
    end_offset: i64,
    deadline: Instant,
    waiting: Vec<DeferredEvent<C>>,
}

/// The turn currently being decided.
struct Turn<C: Coordinator> {
    batch: BatchBuilder,
    records: Vec<C::Record>,
    waiting: Vec<DeferredEvent<C>>,
    transaction: Option<TransactionalProducer>,
}

impl<C: Coordinator> Turn<C> {
    fn new(codec: Compression, transaction: Option<TransactionalProducer>) -> Self {
        let mut batch = BatchBuilder::new(codec);

        if let Some(producer) = transaction {
            batch = batch
                .producer(producer.producer_id, producer.producer_epoch, BASE_SEQUENCE)
                .transactional();
        }

        Self {
            batch,
            records: Vec::new(),
            waiting: Vec::new(),
            transaction,
        }
    }
}

struct Shard<C: Coordinator> {
    coordinator: C,
    options: Arc<ShardOptions>,
    /// The end of the log that the state is derived from.
    end_offset: i64,
    /// Whether the log has records that the state lacks.
    is_outdated: bool,
    timers: Timers<C::Timer>,
    committing: VecDeque<UncommittedTurn<C>>,
    completed: VecDeque<(C::Completion, Result<(), CoordinatorError>)>,
    turn: Turn<C>,
    effects: Effects<C>,
    /// The replies and completions of the current decision. Empty between decisions, and kept to reuse its buffer.
    deferred: Vec<DeferredEvent<C>>,
    /// The encoded records of the current decision. Empty between decisions, and kept to reuse its buffers.
    encoded: EncodedRecords,
    /// The shard's part in the budget, or `None` if the node's memory has no limit.
    meter: Option<Meter>,
}

enum Wakeup {
    Stop,
    Committed(Result<(), LogAccessError>),
    Time,
    Events(usize),
}

/// Why a shard no longer serves.
enum StopReason {
    Stopped,
    /// The state must be loaded again.
    Outdated,
}

/// Loads the shard and serves it until the sender of `stop` is dropped. Requests that are still unanswered then find
/// their reply channels closed.
pub(crate) async fn run<C: Coordinator>(
    new_coordinator: NewCoordinator<C>,
    options: ShardOptions,
    status: ShardStatus,
    mut mailbox: mpsc::Receiver<ShardEvent<C>>,
    mut stop: oneshot::Receiver<()>,
    predecessor: Option<tokio::task::JoinHandle<()>>,
) {
    if let Some(predecessor) = predecessor {
        // The previous owner of the shard may still have an append in progress. A panicked one does not, so its error
        // is ignored.
        let _ = predecessor.await;
    }

    let options = Arc::new(options);
    let topic = &options.topic;
    let led = options.led;
    let mut backoff = Backoff::new(RELOAD_DELAY_MIN, RELOAD_DELAY_MAX);
    loop {
        let loaded = tokio::select! {
            biased;
            _ = &mut stop => return,
            loaded = Shard::load(&new_coordinator, &options) => loaded,
        };

        match loaded {
            Ok(mut shard) => {
                shard.decide(Input::Loaded).await;
                shard.finish_turn().await;
                status.set(ShardStatus::ACTIVE);

                let ended = shard.serve(&*options.logs, &mut mailbox, &mut stop).await;
                tracing::debug!(%topic, partition = led.partition, "unloaded coordinator partition");

                match ended {
                    StopReason::Stopped => return,
                    StopReason::Outdated => status.set(ShardStatus::LOADING),
                }

                backoff.reset();
            }
            Err(error) => {
                status.set(ShardStatus::FAILED);

                // Leaders may change during a load, for example while a whole cluster shuts down.
                if options.logs.high_watermark(led).is_none() {
                    tracing::info!(%topic, partition = led.partition, %error, "stopped loading coordinator partition");
                    return;
                }

                tracing::error!(%topic, partition = led.partition, %error, "failed to load coordinator partition");
                if !matches!(error, LoadError::Log(_)) {
                    return;
                }
            }
        }

        tokio::select! {
            biased;
            _ = &mut stop => return,
            () = tokio::time::sleep(backoff.next_delay()) => {}
        }

        status.set(ShardStatus::LOADING);
    }
}

impl<C: Coordinator> Shard<C> {
    async fn load(
        new_coordinator: &NewCoordinator<C>,
        options: &Arc<ShardOptions>,
    ) -> Result<Self, LoadError> {
        let started = Instant::now();
        let mut coordinator = new_coordinator(options.led);
        let end_offset = load(
            &mut coordinator,
            &*options.logs,
            options.led,
            options.load_buffer_bytes,
        )
        .await?;

        let topic = &options.topic;
        let partition = options.led.partition;
        tracing::debug!(%topic, partition, end_offset, elapsed = ?started.elapsed(), "loaded coordinator partition");

        Ok(Self {
            meter: options
                .budget
                .clone()
                .map(|budget| Meter::new(budget, coordinator.memory_bytes())),
            coordinator,
            options: Arc::clone(options),
            end_offset,
            is_outdated: false,
            timers: Timers::default(),
            committing: VecDeque::new(),
            completed: VecDeque::new(),
            turn: Turn::new(options.logs.codec(), None),
            effects: Effects::default(),
            deferred: Vec::new(),
            encoded: EncodedRecords::default(),
        })
    }

    async fn serve(
        &mut self,
        logs: &dyn PartitionLogs,
        mailbox: &mut mpsc::Receiver<ShardEvent<C>>,
        stop: &mut oneshot::Receiver<()>,
    ) -> StopReason {
        let led = self.options.led;
        let partition = self.options.led.partition;
        let limit = self.options.inputs_per_turn_max;
        let mut inbox = Vec::new();
        let mut watermark: Option<BoxFuture<'_, Result<(), LogAccessError>>> = None;
        let sleep = tokio::time::sleep_until(Instant::now());
        tokio::pin!(sleep);

        while !self.is_outdated {
            match (self.committing.front(), &watermark) {
                (Some(front), None) => watermark = Some(logs.committed(led, front.end_offset)),
                (None, Some(_)) => watermark = None,
                _ => {}
            }

            let next_time = self.next_time();
            if let Some(at) = next_time
                && sleep.deadline() != at
            {
                sleep.as_mut().reset(at);
            }

            let wake = tokio::select! {
                biased;
                _ = &mut *stop => Wakeup::Stop,
                result = async { watermark.as_mut().expect("checked by the condition").await }, if watermark.is_some() => {
                    Wakeup::Committed(result)
                }
                () = &mut sleep, if next_time.is_some() => Wakeup::Time,
                count = mailbox.recv_many(&mut inbox, limit) => Wakeup::Events(count),
            };

            match wake {
                Wakeup::Stop | Wakeup::Events(0) => return StopReason::Stopped,
                Wakeup::Events(_) => {
                    self.decide_requests(&mut inbox).await;

                    if !self.turn.records.is_empty() {
                        // An append costs more than another pass of the scheduler, so requests that are about to arrive
                        // can still join it.
                        tokio::task::yield_now().await;
                        self.decide_waiting(mailbox, &mut inbox).await;
                    }
                }
                Wakeup::Time => {
                    // An append may have taken long. A member whose heartbeat arrived in the meantime is alive.
                    self.decide_waiting(mailbox, &mut inbox).await;

                    let now = Instant::now();
                    self.decide_timers(now).await;
                    self.fail_overdue(now);

                    if self
                        .meter
                        .as_ref()
                        .and_then(Meter::due_at)
                        .is_some_and(|at| at <= now)
                    {
                        self.finish_turn().await;
                        self.measure();
                    }
                }
                Wakeup::Committed(Ok(())) => watermark = None,
                Wakeup::Committed(Err(error)) => {
                    watermark = None;
                    tracing::debug!(partition, %error, "failed to wait for the high watermark");
                    self.fail_committing(error.into());
                }
            }

            self.finish_turn().await;
        }

        StopReason::Outdated
    }

    /// Decides the requests that are already in the mailbox.
    async fn decide_waiting(
        &mut self,
        mailbox: &mut mpsc::Receiver<ShardEvent<C>>,
        inbox: &mut Vec<ShardEvent<C>>,
    ) {
        while inbox.len() < self.options.inputs_per_turn_max
            && let Ok(event) = mailbox.try_recv()
        {
            inbox.push(event);
        }

        self.decide_requests(inbox).await;
    }

    /// When the next timer or deadline is due.
    fn next_time(&self) -> Option<Instant> {
        let deadline = self.committing.front().map(|front| front.deadline);

        [
            self.timers.next(),
            deadline,
            self.meter.as_ref().and_then(Meter::due_at),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Books the memory that the state takes now. The turn must have no records, whose estimates would be lost.
    fn measure(&mut self) {
        if let Some(meter) = &mut self.meter {
            meter.set_measured(self.coordinator.memory_bytes() + self.timers.memory_bytes());
        }
    }

    fn measure_if_vague(&mut self) {
        if self.turn.records.is_empty() && self.meter.as_ref().is_some_and(Meter::is_vague) {
            self.measure();
        }
    }

    /// Decides the timers that were due at `until`.
    async fn decide_timers(&mut self, until: Instant) {
        while let Some(timer) = self.timers.pop_expired(until) {
            let ShardOptions {
                logs, led, clock, ..
            } = &*self.options;
            let now_ms = clock.now_ms();
            let wall_ms = if C::deletes_by_time(&timer) {
                logs.expiry_time_ms(led.partition, now_ms)
            } else {
                Some(now_ms)
            };

            match wall_ms {
                Some(wall_ms) => self.decide_at(Input::Timer(timer), wall_ms).await,
                None => self
                    .timers
                    .change(TimerChange::Set(timer, Instant::now() + WRONG_CLOCK_DELAY)),
            }
        }
    }

    async fn decide_requests(&mut self, inbox: &mut Vec<ShardEvent<C>>) {
        for event in inbox.drain(..) {
            match event {
                ShardEvent::Request(request, sent_at) => {
                    // Requests and timers take effect in the order of their times, however late the shard gets to them.
                    self.decide_timers(sent_at).await;
                    self.decide(Input::Request(request)).await;
                }
                ShardEvent::EndTransaction(ended, responder) => {
                    self.end_transaction(ended, responder).await
                }
            }
        }

        self.send_immediate();
    }

    /// Sends the replies that do not wait for the log, unless this leadership has ended.
    fn send_immediate(&mut self) {
        if self.effects.immediate_replies.is_empty() {
            return;
        }

        let leads = self.options.logs.high_watermark(self.options.led).is_some();
        self.effects.immediate_replies.send(if leads {
            Ok(())
        } else {
            Err(CoordinatorError::NotCoordinator)
        });
    }

    /// Appends the marker of a transaction.
    async fn end_transaction(&mut self, ended: EndedTransaction, responder: Responder<()>) {
        // If the append of what was decided before fails, its callers receive the error.
        let _ = self.append_turn().await;
        let TransactionalProducer {
            producer_id,
            producer_epoch,
            check,
        } = ended.producer;
        let batch = ended
            .marker
            .encode(producer_id, producer_epoch, self.options.clock.now_ms());
        match self.append(batch, check).await {
            Ok(_) => {
                self.coordinator
                    .end_transaction(producer_id, ended.marker.is_commit);

                if let Some(meter) = &mut self.meter {
                    meter.note_change(Instant::now());
                }

                self.wait_for_commit(vec![DeferredEvent::Reply(DeferredReply::new(
                    responder,
                    (),
                ))]);
            }
            Err(error) => responder.send(Err(error.into())),
        }
    }

    /// Appends a batch to the log. The caller applies it to the state.
    async fn append(
        &mut self,
        batch: Bytes,
        check: TransactionCheck,
    ) -> Result<AppendedRange, LogAccessError> {
        if self.is_outdated {
            return Err(LogAccessError::NotLeader);
        }

        let range = self
            .options
            .logs
            .append(self.options.led, batch, check)
            .await?;

        if range.is_repeated {
            return Ok(range);
        }

        let expected = std::mem::replace(&mut self.end_offset, range.last_offset + 1);
        if range.base_offset != expected {
            // Whatever has written to the log, a state without its records must not serve anybody.
            let topic = &self.options.topic;
            let partition = self.options.led.partition;
            let found = range.base_offset;
            tracing::error!(%topic, partition, expected, found, "others have written to the coordinator's log; loading it again");
            self.is_outdated = true;
            return Err(LogAccessError::NotLeader);
        }

        Ok(range)
    }

    /// Decides one input and adds its records and replies to the turn.
    async fn decide(&mut self, input: Input<C>) {
        self.decide_at(input, self.options.clock.now_ms()).await;
    }

    /// Like [`Self::decide`], with this time of the wall clock.
    async fn decide_at(&mut self, input: Input<C>, wall_ms: i64) {
        let alone = self.coordinator.needs_settled_state(&input);
        if alone {
            // If the append fails, the state is settled as well.
            let _ = self.append_turn().await;
        }

        let now = Now {
            instant: Instant::now(),
            wall_ms,
        };
        let is_request = matches!(input, Input::Request(_));

        if let Some(meter) = &self.meter {
            self.effects.memory = meter.allowance();
        }

        self.coordinator.decide(input, now, &mut self.effects);

        if let Some(meter) = &mut self.meter {
            meter.book(self.effects.memory, &self.options.topic, now.instant);
            // Reads and plain heartbeats have neither records nor timers.
            if !is_request || !self.effects.records.is_empty() || !self.effects.timers.is_empty() {
                meter.note_change(now.instant);
            }
        }

        for change in self.effects.timers.drain(..) {
            self.timers.change(change);
        }

        self.deferred
            .extend(self.effects.replies.drain(..).map(DeferredEvent::Reply));
        self.deferred.extend(
            self.effects
                .completions
                .drain(..)
                .map(DeferredEvent::Completion),
        );

        self.deferred.extend(
            self.effects
                .redundant_before
                .take()
                .map(DeferredEvent::Deletion),
        );

        let mut records = std::mem::take(&mut self.effects.records);
        let may_be_split = std::mem::take(&mut self.effects.may_be_split);
        let mut transaction = self.effects.transaction.take();
        if records.is_empty() {
            transaction = None;
        }

        // A batch has only one producer.
        let has_own_batch =
            std::mem::take(&mut self.effects.is_applied_first) || transaction.is_some();
        if has_own_batch {
            // If the append of the earlier records fails, their callers receive the error.
            let _ = self.append_turn().await;
            self.turn = Turn::new(self.options.logs.codec(), transaction);
        }

        let added = self
            .add_records(&mut records, may_be_split, now.wall_ms)
            .await;
        records.clear();
        self.effects.records = records;
        self.encoded.clear();

        if let Err(error) = added {
            if transaction.is_some() {
                self.turn = Turn::new(self.options.logs.codec(), None);
            }

            let deferred = std::mem::take(&mut self.deferred);
            self.fail(deferred, error);
            return;
        }

        self.turn.waiting.append(&mut self.deferred);

        if alone || has_own_batch {
            // A failure is reported to the waiting callers.
            let _ = self.append_turn().await;
        }

        self.measure_if_vague();
    }

    /// Adds records to the turn's batch. If they do not fit, appends the existing batch first.
    async fn add_records(
        &mut self,
        records: &mut Vec<C::Record>,
        may_be_split: bool,
        timestamp_ms: i64,
    ) -> Result<(), CoordinatorError> {
        if records.is_empty() {
            return Ok(());
        }

        for record in records.iter() {
            self.encoded
                .push(|key, value| C::encode(record, key, value));
        }

        let of_topic = self
            .options
            .logs
            .batch_bytes_max(self.options.led.partition);
        let size_max = of_topic.unwrap_or(self.options.batch_bytes_max);
        let sizes = self.encoded.iter().map(|record| record.size_bytes_max());
        let largest = if may_be_split {
            sizes.max().unwrap_or(0)
        } else {
            sizes.sum()
        };

        // Many small records are much smaller than their estimates, so the batch is measured before it is refused.
        // Whether a compressed one fits shows when it is appended.
        let may_be_too_large = BatchHeader::SIZE_BYTES + largest > size_max
            && self.options.logs.codec() == Compression::None;
        if may_be_too_large && (may_be_split || self.encoded.batch_size_bytes() > size_max) {
            let topic = &self.options.topic;
            let partition = self.options.led.partition;
            tracing::warn!(%topic, partition, size_max, "refused coordinator records that exceed max.message.bytes");
            return Err(CoordinatorError::RecordsTooLarge);
        }

        if let Some(meter) = &mut self.meter {
            let sized = records.iter().zip(self.encoded.iter());
            meter.grow(
                sized
                    .map(|(record, encoded)| C::growth_bytes(record, encoded.size_bytes_max()))
                    .sum(),
            );
        }

        if !may_be_split && self.turn.batch.size_bytes() + largest > size_max {
            // If this append fails, the callers waiting for it receive the error. The new records are not part of it.
            let _ = self.append_turn().await;
        }

        for (index, record) in records.drain(..).enumerate() {
            if may_be_split
                && self.turn.batch.size_bytes() + self.encoded.get(index).size_bytes_max()
                    > size_max
            {
                // If any part is missing, the request fails as a whole and the caller has to retry.
                self.append_turn().await?;
            }

            let encoded = self.encoded.get(index);
            self.turn
                .batch
                .record(timestamp_ms, Some(encoded.key), encoded.value, &[]);
            self.turn.records.push(record);
        }

        Ok(())
    }

    /// Appends and applies the records of the turn, and queues its replies until the high watermark covers them. If the
    /// append fails, the waiting callers receive the error.
    async fn append_turn(&mut self) -> Result<(), CoordinatorError> {
        self.send_immediate();

        let has_waiting = !self.turn.waiting.is_empty();
        if self.turn.records.is_empty() && !has_waiting && self.turn.transaction.is_none() {
            return Ok(());
        }

        let next = Turn::new(self.options.logs.codec(), None);
        let turn = std::mem::replace(&mut self.turn, next);
        if !turn.records.is_empty() {
            let batch = turn.batch.build();
            let check = turn
                .transaction
                .map_or(TransactionCheck::Nothing, |producer| producer.check);
            let transactional_producer_id = turn.transaction.map(|producer| producer.producer_id);

            match self.append(batch, check).await {
                Ok(range) => {
                    for (record, offset) in turn.records.into_iter().zip(range.base_offset..) {
                        self.coordinator.apply(
                            record,
                            RecordPosition {
                                offset,
                                transactional_producer_id,
                            },
                        );
                    }
                }
                Err(error) => {
                    tracing::warn!(partition = self.options.led.partition, %error, "failed to append coordinator records");
                    let error = CoordinatorError::from(error);
                    self.fail(turn.waiting, error);
                    return Err(error);
                }
            }
        }

        self.wait_for_commit(turn.waiting);
        Ok(())
    }

    /// Releases `waiting` once everything in the log is committed.
    fn wait_for_commit(&mut self, waiting: Vec<DeferredEvent<C>>) {
        if waiting.is_empty() {
            return;
        }

        match self.committing.back_mut() {
            Some(back) if back.end_offset == self.end_offset => back.waiting.extend(waiting),
            _ => self.committing.push_back(UncommittedTurn {
                end_offset: self.end_offset,
                deadline: Instant::now() + self.options.commit_timeout,
                waiting,
            }),
        }

        self.release();
    }

    /// Appends the turn and decides the completions it triggers, until there are none left.
    async fn finish_turn(&mut self) {
        loop {
            // A failure is reported to the waiting callers.
            let _ = self.append_turn().await;
            self.release();

            if self.completed.is_empty() || self.is_outdated {
                self.measure_if_vague();
                return;
            }

            while let Some((completion, result)) = self.completed.pop_front() {
                self.decide(Input::Completed(completion, result)).await;
            }
        }
    }

    /// Releases everything that the high watermark covers.
    fn release(&mut self) {
        if self.committing.is_empty() {
            return;
        }

        let Some(high_watermark) = self.options.logs.high_watermark(self.options.led) else {
            return;
        };

        while let Some(front) = self
            .committing
            .pop_front_if(|front| front.end_offset <= high_watermark)
        {
            self.succeed(front.waiting);
        }
    }

    fn succeed(&mut self, waiting: Vec<DeferredEvent<C>>) {
        for waiting in waiting {
            match waiting {
                DeferredEvent::Reply(reply) => reply.send(Ok(())),
                DeferredEvent::Completion(completion) => {
                    self.completed.push_back((completion, Ok(())))
                }
                DeferredEvent::Deletion(offset) => {
                    self.options.logs.delete_records(self.options.led, offset)
                }
            }
        }
    }

    fn fail(&mut self, waiting: Vec<DeferredEvent<C>>, error: CoordinatorError) {
        for waiting in waiting {
            match waiting {
                DeferredEvent::Reply(reply) => reply.send(Err(error)),
                DeferredEvent::Completion(completion) => {
                    self.completed.push_back((completion, Err(error)))
                }
                DeferredEvent::Deletion(_) => {}
            }
        }
    }

    fn fail_committing(&mut self, error: CoordinatorError) {
        while let Some(front) = self.committing.pop_front() {
            self.fail(front.waiting, error);
        }
    }

    /// Fails the turns whose commit deadline has passed. Their records stay in the log and may still be committed; the
    /// callers just will not be notified.
    fn fail_overdue(&mut self, now: Instant) {
        let is_overdue = |front: &mut UncommittedTurn<C>| front.deadline <= now;
        while let Some(front) = self.committing.pop_front_if(is_overdue) {
            self.fail(front.waiting, CoordinatorError::NotAvailable);
        }
    }
}
