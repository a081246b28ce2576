//! Tests the runtime with a coordinator that counts: `Add` writes a record, `Get` reads, `Park` waits for a timer.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use dohle_protocol::record_batch::{BatchBuilder, BatchHeader};
use dohle_protocol::transactions::{TransactionCheck, TransactionMarker};
use dohle_protocol::{ErrorCode, Reader, Writer};
use dohle_seams::simulated::{SimulatedDisk, world};
use futures_util::future::{BoxFuture, join_all};

use crate::memory_logs::MemoryLogs;
use crate::{
    AppendedRange, Coordinator, CoordinatorBudget, CoordinatorError, CoordinatorRuntime, Effects,
    EndedTransaction, Growth, Input, LedPartition, LogAccessError, LogBounds, Now, PartitionLogs,
    RecordPosition, ReplayError, Responder, RuntimeConfig, TransactionalProducer,
};

const PRODUCER: TransactionalProducer = TransactionalProducer {
    producer_id: 7,
    producer_epoch: 1,
    check: TransactionCheck::Nothing,
};

#[derive(Debug, Default)]
struct Counter {
    total: i64,
    pending: i64,
    completions: Vec<Result<(), CoordinatorError>>,
    /// The timer of a parked request is its index.
    parked: Vec<Option<Responder<Reply>>>,
}

#[derive(Debug)]
enum Request {
    /// Answered without waiting for the log.
    Greet,
    /// Sets the timer of the last parked request again.
    Postpone(Duration),
    Add(i64),
    /// Adds if there is memory: the total is the size of the state, and the estimate is twice too high. Replies with
    /// what was added.
    Grow(u8),
    AddInTransaction(i64),
    AddMany(i64, bool),
    Get,
    Double,
    Park(Duration),
    Completions,
}

#[derive(Debug, PartialEq)]
enum Reply {
    Total(i64),
    Completions(Vec<Result<(), CoordinatorError>>),
}

impl Coordinator for Counter {
    type Request = (Request, Responder<Reply>);
    type Record = i64;
    type Timer = usize;
    type Completion = ();

    fn encode(record: &i64, key: &mut Writer, value: &mut Writer) -> bool {
        key.int16(0);
        value.int64(*record);
        true
    }

    fn replay(
        &mut self,
        position: RecordPosition,
        key: &Bytes,
        value: Option<&Bytes>,
    ) -> Result<(), ReplayError> {
        match Reader::new(key).int16()? {
            0 => {}
            kind => return Err(ReplayError::UnknownType(kind)),
        }

        let amount = Reader::new(value.unwrap_or(&Bytes::new())).int64()?;
        self.apply(amount, position);
        Ok(())
    }

    fn end_transaction(&mut self, _producer_id: i64, committed: bool) {
        let pending = std::mem::take(&mut self.pending);
        self.total += if committed { pending } else { 0 };
    }

    fn needs_settled_state(&self, input: &Input<Self>) -> bool {
        matches!(input, Input::Request((Request::Double, _)))
    }

    fn decide(&mut self, input: Input<Self>, now: Now, effects: &mut Effects<Self>) {
        match input {
            Input::Loaded => {}
            Input::Request((Request::Add(amount), responder)) => {
                effects.append(amount);
                effects.when_committed(());
                effects.reply(responder, Reply::Total(amount));
            }
            Input::Request((Request::Grow(bytes), responder)) => {
                let fits = effects.memory.try_take(Growth::New, 2 * usize::from(bytes));
                if fits {
                    effects.records.push(i64::from(bytes));
                }
                effects.reply(responder, Reply::Total(if fits { bytes.into() } else { 0 }));
            }
            Input::Request((Request::AddInTransaction(amount), responder)) => {
                effects.append(amount);
                effects.write_in_transaction(PRODUCER);
                effects.reply(responder, Reply::Total(amount));
            }
            Input::Request((Request::AddMany(count, split), responder)) => {
                (0..count).for_each(|_| effects.append(1));
                if split {
                    effects.allow_split();
                }
                effects.reply(responder, Reply::Total(count));
            }
            Input::Request((Request::Get, responder)) => {
                effects.reply(responder, Reply::Total(self.total))
            }
            Input::Request((Request::Double, responder)) => {
                effects.append(self.total);
                effects.reply(responder, Reply::Total(self.total * 2));
            }
            Input::Request((Request::Greet, responder)) => {
                effects.reply_at_once(responder, Reply::Total(0))
            }
            Input::Request((Request::Park(time), responder)) => {
                effects.set_timer(self.parked.len(), now.instant + time);
                self.parked.push(Some(responder));
            }
            Input::Request((Request::Postpone(time), responder)) => {
                effects.set_timer(self.parked.len() - 1, now.instant + time);
                effects.reply_at_once(responder, Reply::Total(0));
            }
            Input::Request((Request::Completions, responder)) => {
                effects.reply(responder, Reply::Completions(self.completions.clone()));
            }
            Input::Timer(index) => {
                effects.reply(self.parked[index].take().unwrap(), Reply::Total(-1))
            }
            Input::Completed((), result) => self.completions.push(result),
        }
    }

    fn memory_bytes(&self) -> usize {
        usize::try_from(self.total).unwrap()
    }

    fn apply(&mut self, record: i64, position: RecordPosition) {
        match position.transactional_producer_id {
            Some(_) => self.pending += record,
            None => self.total += record,
        }
    }
}

/// Logs whose leadership and errors a test controls.
#[derive(Debug, Default)]
struct LedLogs {
    logs: Arc<MemoryLogs>,
    led_since: Mutex<Option<i32>>,
    failing_reads: AtomicUsize,
    /// Whether the log has the next batch already, and answers with its last offset.
    has_next_batch: AtomicBool,
}

impl PartitionLogs for LedLogs {
    fn append(
        &self,
        led: LedPartition,
        batch: Bytes,
        transaction: TransactionCheck,
    ) -> BoxFuture<'_, Result<AppendedRange, LogAccessError>> {
        if self.has_next_batch.swap(false, Ordering::Relaxed) {
            let last = self.logs.bounds(led).unwrap().log_end_offset - 1;
            return Box::pin(async move {
                Ok(AppendedRange {
                    base_offset: last,
                    last_offset: last,
                    is_repeated: true,
                })
            });
        }

        self.logs.append(led, batch, transaction)
    }

    fn committed(
        &self,
        led: LedPartition,
        end_offset: i64,
    ) -> BoxFuture<'_, Result<(), LogAccessError>> {
        self.logs.committed(led, end_offset)
    }

    fn led_since(&self, _partition: i32) -> Option<i32> {
        *self.led_since.lock().unwrap()
    }

    fn high_watermark(&self, led: LedPartition) -> Option<i64> {
        self.logs.high_watermark(led)
    }

    fn bounds(&self, led: LedPartition) -> Result<LogBounds, LogAccessError> {
        self.logs.bounds(led)
    }

    fn read(
        &self,
        led: LedPartition,
        offset: i64,
        max_bytes: usize,
    ) -> BoxFuture<'_, Result<Bytes, LogAccessError>> {
        let fails = self
            .failing_reads
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| {
                left.checked_sub(1)
            });

        match fails {
            Ok(_) => Box::pin(async {
                Err(LogAccessError::Storage(
                    "the file is being moved".to_owned(),
                ))
            }),
            Err(_) => self.logs.read(led, offset, max_bytes),
        }
    }
}

struct Fixture {
    logs: Arc<MemoryLogs>,
    led: Arc<LedLogs>,
    runtime: CoordinatorRuntime<Counter>,
}

impl Fixture {
    fn over(logs: Arc<MemoryLogs>) -> Self {
        Self::within(logs, None)
    }

    fn within(logs: Arc<MemoryLogs>, budget: Option<Arc<CoordinatorBudget>>) -> Self {
        let config = RuntimeConfig {
            topic: "__counters".to_owned(),
            mailbox_capacity: 64,
            commit_timeout: Duration::from_secs(5),
            batch_bytes_max: 4096,
            load_buffer_bytes: 256,
            budget,
        };

        let environment = world(1, SimulatedDisk::new(1));
        let led = Arc::new(LedLogs {
            logs: Arc::clone(&logs),
            ..LedLogs::default()
        });
        let runtime = CoordinatorRuntime::new(config, Arc::clone(&led) as _, environment, |_| {
            Counter::default()
        });
        Self { logs, led, runtime }
    }

    async fn started() -> Self {
        let fixture = Self::over(Arc::new(MemoryLogs::default()));
        fixture.elect(0).await;
        fixture
    }

    async fn elect(&self, leader_epoch: i32) {
        self.runtime.elected(0, leader_epoch);
        self.until_active().await;
    }

    async fn until_active(&self) {
        while !self.runtime.is_active(0) {
            // Time only advances while all tasks wait.
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    async fn ask(&self, request: Request) -> Result<Reply, CoordinatorError> {
        self.runtime
            .request(0, |responder| (request, responder))
            .await
    }

    fn spawn(&self, request: Request) -> tokio::task::JoinHandle<Result<Reply, CoordinatorError>> {
        let runtime = self.runtime.clone();
        tokio::spawn(async move { runtime.request(0, |responder| (request, responder)).await })
    }
}

/// Lets every task run as far as it can without advancing the time.
async fn settle() {
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
}

#[tokio::test(start_paused = true)]
async fn state_survives_a_change_of_leadership() {
    let fixture = Fixture::started().await;
    for amount in 1..=100 {
        fixture.ask(Request::Add(amount)).await.unwrap();
    }

    fixture.runtime.resigned(0, Some(1));
    assert_eq!(
        fixture.ask(Request::Get).await,
        Err(CoordinatorError::NotCoordinator)
    );

    fixture.elect(2).await;
    assert_eq!(fixture.ask(Request::Get).await, Ok(Reply::Total(5050)));
}

#[tokio::test(start_paused = true)]
async fn request_sent_during_the_next_scheduler_pass_joins_the_batch() {
    let fixture = Fixture::started().await;
    let first = fixture.spawn(Request::Add(1));
    let runtime = fixture.runtime.clone();
    let second = tokio::spawn(async move {
        // The spawned task is scheduled after the shard, which has decided the first request by then.
        tokio::spawn(async {}).await.unwrap();
        runtime
            .request(0, |responder| (Request::Add(2), responder))
            .await
    });

    assert_eq!(first.await.unwrap(), Ok(Reply::Total(1)));
    assert_eq!(second.await.unwrap(), Ok(Reply::Total(2)));
    assert_eq!(fixture.logs.batches(0).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn requests_arriving_during_an_append_share_the_next_batch() {
    let fixture = Fixture::started().await;
    fixture.logs.set_open(false);

    let first = fixture.spawn(Request::Add(1));
    settle().await;

    let others: Vec<_> = (0..20).map(|_| fixture.spawn(Request::Add(1))).collect();
    settle().await;
    fixture.logs.set_open(true);
    first.await.unwrap().unwrap();
    join_all(others).await;

    let counts: Vec<i32> = fixture
        .logs
        .batches(0)
        .iter()
        .map(|batch| BatchHeader::decode(batch).unwrap().record_count)
        .collect();

    assert_eq!(counts, [1, 20]);
}

#[tokio::test(start_paused = true)]
async fn reads_wait_for_the_high_watermark() {
    let fixture = Fixture::started().await;
    fixture.logs.set_commits_at_once(false);

    let add = fixture.spawn(Request::Add(7));
    settle().await;

    let get = fixture.spawn(Request::Get);
    settle().await;
    assert!(!add.is_finished() && !get.is_finished());

    fixture.logs.commit_all();
    assert_eq!(get.await.unwrap(), Ok(Reply::Total(7)));
    assert_eq!(add.await.unwrap(), Ok(Reply::Total(7)));
    assert_eq!(
        fixture.ask(Request::Completions).await,
        Ok(Reply::Completions(vec![Ok(())]))
    );
}

#[tokio::test(start_paused = true)]
async fn replies_that_do_not_depend_on_the_log_are_sent_before_it_is_written() {
    let fixture = Fixture::started().await;
    fixture.logs.set_open(false);

    let add = fixture.spawn(Request::Add(7));
    assert_eq!(
        fixture.ask(Request::Greet).await,
        Ok(Reply::Total(0)),
        "decided together with the record"
    );

    fixture.logs.set_commits_at_once(false);
    fixture.logs.set_open(true);
    settle().await;
    assert_eq!(fixture.ask(Request::Greet).await, Ok(Reply::Total(0)));
    assert!(!add.is_finished());
}

#[tokio::test(start_paused = true)]
async fn requests_that_arrive_during_a_long_append_are_decided_before_timers() {
    let fixture = Fixture::started().await;
    let parked = fixture.spawn(Request::Park(Duration::from_secs(10)));
    settle().await;
    fixture.logs.set_open(false);

    let add = fixture.spawn(Request::Add(1));
    tokio::time::sleep(Duration::from_secs(5)).await;

    let postponed = fixture.spawn(Request::Postpone(Duration::from_secs(30)));
    tokio::time::sleep(Duration::from_secs(10)).await;
    fixture.logs.set_open(true);
    add.await.unwrap().unwrap();
    postponed.await.unwrap().unwrap();
    settle().await;

    assert!(
        !parked.is_finished(),
        "its timer was set again before it was looked at"
    );
    assert_eq!(parked.await.unwrap(), Ok(Reply::Total(-1)));
}

#[tokio::test(start_paused = true)]
async fn timers_that_were_due_before_a_request_arrived_are_decided_before_it() {
    let fixture = Fixture::started().await;
    let parked = fixture.spawn(Request::Park(Duration::from_secs(10)));
    settle().await;
    fixture.logs.set_open(false);

    let add = fixture.spawn(Request::Add(1));
    tokio::time::sleep(Duration::from_secs(11)).await;

    let postponed = fixture.spawn(Request::Postpone(Duration::from_secs(30)));
    settle().await;
    fixture.logs.set_open(true);
    add.await.unwrap().unwrap();
    postponed.await.unwrap().unwrap();
    settle().await;

    assert!(
        parked.is_finished(),
        "the request came too late to set its timer again"
    );
}

#[tokio::test(start_paused = true)]
async fn requests_fail_at_the_commit_timeout_but_their_records_stay() {
    let fixture = Fixture::started().await;
    fixture.logs.set_commits_at_once(false);

    let started = tokio::time::Instant::now();
    assert_eq!(
        fixture.ask(Request::Add(7)).await,
        Err(CoordinatorError::NotAvailable)
    );
    assert_eq!(started.elapsed().as_secs(), 5);

    fixture.logs.commit_all();
    assert_eq!(fixture.ask(Request::Get).await, Ok(Reply::Total(7)));

    let failed = vec![Err(CoordinatorError::NotAvailable)];
    assert_eq!(
        fixture.ask(Request::Completions).await,
        Ok(Reply::Completions(failed))
    );
}

#[tokio::test(start_paused = true)]
async fn failed_append_leaves_state_unchanged() {
    let fixture = Fixture::started().await;
    for (error, expected) in [
        (
            LogAccessError::NotEnoughReplicas,
            CoordinatorError::NotAvailable,
        ),
        (LogAccessError::NotLeader, CoordinatorError::NotCoordinator),
        (LogAccessError::TooLarge, CoordinatorError::RecordsTooLarge),
    ] {
        fixture.logs.fail_next_append(error);
        assert_eq!(fixture.ask(Request::Add(7)).await, Err(expected));
        assert_eq!(fixture.ask(Request::Get).await, Ok(Reply::Total(0)));
    }

    fixture.ask(Request::Add(1)).await.unwrap();
    assert_eq!(fixture.ask(Request::Get).await, Ok(Reply::Total(1)));
}

#[tokio::test(start_paused = true)]
async fn decision_on_settled_state_sees_all_earlier_records() {
    let fixture = Fixture::started().await;
    fixture.logs.set_open(false);

    let first = fixture.spawn(Request::Add(1));
    settle().await;

    let add = fixture.spawn(Request::Add(2));
    settle().await;

    let double = fixture.spawn(Request::Double);
    settle().await;
    fixture.logs.set_open(true);
    assert_eq!(double.await.unwrap(), Ok(Reply::Total(6)));

    first.await.unwrap().unwrap();
    add.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn records_of_a_decision_share_a_batch_unless_splitting_is_allowed() {
    let fixture = Fixture::started().await;
    assert_eq!(
        fixture.ask(Request::AddMany(1000, false)).await,
        Err(CoordinatorError::RecordsTooLarge)
    );
    assert!(fixture.logs.batches(0).is_empty());

    fixture.ask(Request::AddMany(1000, true)).await.unwrap();

    let batches = fixture.logs.batches(0);
    assert!(batches.len() > 1 && batches.iter().all(|batch| batch.len() <= 4096));
    assert_eq!(fixture.ask(Request::Get).await, Ok(Reply::Total(1000)));
}

#[tokio::test(start_paused = true)]
async fn split_decision_fails_if_any_part_fails() {
    let fixture = Fixture::started().await;
    fixture
        .logs
        .fail_next_append(LogAccessError::NotEnoughReplicas);
    assert_eq!(
        fixture.ask(Request::AddMany(1000, true)).await,
        Err(CoordinatorError::NotAvailable)
    );
    assert_eq!(
        fixture.ask(Request::Get).await,
        Ok(Reply::Total(0)),
        "nothing is written after the failed part"
    );

    fixture.ask(Request::AddMany(1000, true)).await.unwrap();
    assert_eq!(fixture.ask(Request::Get).await, Ok(Reply::Total(1000)));
}

#[tokio::test(start_paused = true)]
async fn parked_requests_are_answered_by_timers_or_fail_when_leadership_is_lost() {
    let fixture = Fixture::started().await;
    let early = fixture.spawn(Request::Park(Duration::from_secs(10)));
    let late = fixture.spawn(Request::Park(Duration::from_secs(20)));
    assert_eq!(early.await.unwrap(), Ok(Reply::Total(-1)));
    fixture.runtime.resigned(0, Some(1));
    assert_eq!(late.await.unwrap(), Err(CoordinatorError::NotCoordinator));
}

#[tokio::test(start_paused = true)]
async fn stale_elections_and_resignations_are_ignored() {
    let fixture = Fixture::started().await;
    fixture.elect(5).await;

    let parked = fixture.spawn(Request::Park(Duration::from_secs(10)));
    settle().await;
    fixture.runtime.elected(0, 5);
    fixture.runtime.elected(0, 4);
    fixture.runtime.resigned(0, Some(4));
    assert_eq!(parked.await.unwrap(), Ok(Reply::Total(-1)));
}

#[tokio::test(start_paused = true)]
async fn state_is_kept_while_no_other_broker_leads() {
    let fixture = Fixture::started().await;
    *fixture.led.led_since.lock().unwrap() = Some(0);

    let parked = fixture.spawn(Request::Park(Duration::from_secs(10)));
    settle().await;
    fixture.runtime.elected(0, 3);
    assert!(
        fixture.runtime.is_active(0),
        "a replica was replaced, for example"
    );

    fixture.runtime.resigned(0, Some(2));
    assert_eq!(parked.await.unwrap(), Ok(Reply::Total(-1)));

    let parked = fixture.spawn(Request::Park(Duration::from_secs(10)));
    settle().await;
    *fixture.led.led_since.lock().unwrap() = Some(5);
    fixture.elect(5).await;
    assert_eq!(
        parked.await.unwrap(),
        Err(CoordinatorError::NotCoordinator),
        "another broker has led in epoch 4"
    );
}

#[tokio::test(start_paused = true)]
async fn state_is_loaded_again_if_others_have_written_to_the_log() {
    let fixture = Fixture::started().await;
    fixture.ask(Request::Add(1)).await.unwrap();

    let mut batch = BatchBuilder::default();
    batch.record(0, Some(&[0, 0]), Some(&5_i64.to_be_bytes()), &[]);
    fixture.logs.append_now(0, &batch.build());
    assert_eq!(
        fixture.ask(Request::Add(10)).await,
        Err(CoordinatorError::NotCoordinator)
    );

    fixture.until_active().await;
    assert_eq!(fixture.ask(Request::Get).await, Ok(Reply::Total(16)));
}

#[tokio::test(start_paused = true)]
async fn a_log_that_cannot_be_read_is_loaded_again_later() {
    let logs = Arc::new(MemoryLogs::default());
    let mut batch = BatchBuilder::default();
    batch.record(0, Some(&[0, 0]), Some(&5_i64.to_be_bytes()), &[]);
    logs.append_now(0, &batch.build());

    let fixture = Fixture::over(logs);
    fixture.led.failing_reads.store(2, Ordering::Relaxed);
    fixture.runtime.elected(0, 0);
    settle().await;
    assert_eq!(
        fixture.ask(Request::Get).await,
        Err(CoordinatorError::NotCoordinator)
    );

    tokio::time::sleep(Duration::from_secs(4)).await;
    assert_eq!(fixture.ask(Request::Get).await, Ok(Reply::Total(5)));
}

#[tokio::test(start_paused = true)]
async fn batch_may_be_as_large_as_the_topic_permits() {
    let fixture = Fixture::started().await;

    // A record of a counter takes 17 or 18 bytes, the header 61, and the limit is 4096.
    let fits = (1..1000).rev().find(|count| {
        let mut batch = BatchBuilder::default();
        (0..*count).for_each(|_| batch.record(0, Some(&[0, 0]), Some(&[0; 8]), &[]));
        batch.size_bytes() <= 4096
    });
    let fits = fits.unwrap();

    fixture.ask(Request::Add(0)).await.unwrap();
    assert_eq!(
        fixture.ask(Request::AddMany(fits + 1, false)).await,
        Err(CoordinatorError::RecordsTooLarge)
    );
    assert_eq!(
        fixture.ask(Request::AddMany(fits, false)).await,
        Ok(Reply::Total(fits))
    );
    assert_eq!(fixture.logs.batches(0).len(), 2);
}

#[tokio::test(start_paused = true)]
async fn new_epoch_loads_records_of_other_leaders() {
    let fixture = Fixture::started().await;
    fixture.ask(Request::Add(1)).await.unwrap();

    let mut batch = BatchBuilder::default();
    batch.record(0, Some(&[0, 0]), Some(&5_i64.to_be_bytes()), &[]);
    fixture.logs.append_now(0, &batch.build());
    fixture.runtime.elected(0, 3);
    assert_eq!(
        fixture.ask(Request::Get).await,
        Err(CoordinatorError::LoadInProgress)
    );

    fixture.until_active().await;
    assert_eq!(fixture.ask(Request::Get).await, Ok(Reply::Total(6)));
}

#[tokio::test(start_paused = true)]
async fn new_shard_waits_for_append_of_its_predecessor() {
    let fixture = Fixture::started().await;
    fixture.logs.set_open(false);

    let add = fixture.spawn(Request::Add(7));
    settle().await;
    fixture.runtime.resigned(0, Some(1));
    fixture.runtime.elected(0, 2);
    settle().await;
    assert!(!fixture.runtime.is_active(0));

    fixture.logs.set_open(true);
    fixture.until_active().await;
    assert_eq!(fixture.ask(Request::Get).await, Ok(Reply::Total(7)));

    add.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn only_committed_transactions_are_loaded() {
    let logs = Arc::new(MemoryLogs::default());
    for (producer_id, amount, commits) in [(1, 10, true), (2, 100, false)] {
        let mut batch = BatchBuilder::default()
            .producer(producer_id, 0, 0)
            .transactional();
        batch.record(0, Some(&[0, 0]), Some(&i64::to_be_bytes(amount)), &[]);
        logs.append_now(0, &batch.build());

        let mut marker = BatchBuilder::default()
            .producer(producer_id, 0, -1)
            .transactional()
            .control();
        marker.record(0, Some(&[0, 0, 0, u8::from(commits)]), Some(&[0; 6]), &[]);
        logs.append_now(0, &marker.build());
    }

    let fixture = Fixture::over(logs);
    fixture.elect(0).await;
    assert_eq!(fixture.ask(Request::Get).await, Ok(Reply::Total(10)));
}

#[tokio::test(start_paused = true)]
async fn records_of_a_transaction_take_effect_at_its_marker() {
    let fixture = Fixture::started().await;
    fixture.logs.set_open(false);

    let adds = [
        Request::Add(1),
        Request::AddInTransaction(10),
        Request::AddInTransaction(20),
        Request::Add(2),
    ];

    let adds = adds.map(|add| fixture.spawn(add));
    settle().await;
    fixture.logs.set_open(true);

    for add in adds {
        add.await.unwrap().unwrap();
    }

    let producers = fixture
        .logs
        .batches(0)
        .into_iter()
        .map(|batch| BatchHeader::decode(&batch).unwrap().producer_id);
    assert_eq!(
        producers.collect::<Vec<_>>(),
        [-1, 7, 7, -1],
        "a batch has only one producer"
    );
    assert_eq!(fixture.ask(Request::Get).await, Ok(Reply::Total(3)));

    let marker = TransactionMarker {
        is_commit: true,
        coordinator_epoch: 0,
    };
    let ended = EndedTransaction {
        producer: PRODUCER,
        marker,
    };

    fixture
        .logs
        .fail_next_append(LogAccessError::Refused(ErrorCode::InvalidProducerEpoch));

    let refused = Err(CoordinatorError::Refused(ErrorCode::InvalidProducerEpoch));
    assert_eq!(fixture.runtime.end_transaction(0, ended).await, refused);
    assert_eq!(fixture.ask(Request::Get).await, Ok(Reply::Total(3)));
    assert_eq!(fixture.runtime.end_transaction(0, ended).await, Ok(()));
    assert_eq!(fixture.ask(Request::Get).await, Ok(Reply::Total(33)));

    // A marker that is sent again changes nothing, and the state stays in use.
    fixture.led.has_next_batch.store(true, Ordering::Relaxed);
    assert_eq!(fixture.runtime.end_transaction(0, ended).await, Ok(()));
    assert_eq!(fixture.ask(Request::Add(0)).await, Ok(Reply::Total(0)));
    assert_eq!(fixture.ask(Request::Get).await, Ok(Reply::Total(33)));

    fixture.elect(1).await;
    assert_eq!(fixture.ask(Request::Get).await, Ok(Reply::Total(33)));
}

#[tokio::test(start_paused = true)]
async fn loading_skips_unknown_records_but_fails_on_malformed_ones() {
    let logs = Arc::new(MemoryLogs::default());
    let append = |key: &[u8], value: &[u8]| {
        let mut batch = BatchBuilder::default();
        batch.record(0, Some(key), Some(value), &[]);
        logs.append_now(0, &batch.build());
    };
    append(&[0, 9], b"whatever");
    append(&[0, 0], &3_i64.to_be_bytes());

    let fixture = Fixture::over(Arc::clone(&logs));
    fixture.elect(0).await;
    assert_eq!(fixture.ask(Request::Get).await, Ok(Reply::Total(3)));

    append(&[0, 0], b"short");
    fixture.runtime.elected(0, 1);
    settle().await;
    assert_eq!(
        fixture.ask(Request::Get).await,
        Err(CoordinatorError::NotCoordinator)
    );
}

#[tokio::test(start_paused = true)]
async fn all_requests_are_refused_after_shutdown() {
    let fixture = Fixture::started().await;
    let parked = fixture.spawn(Request::Park(Duration::from_secs(10)));
    settle().await;
    fixture.runtime.shutdown().await;
    assert_eq!(parked.await.unwrap(), Err(CoordinatorError::NotCoordinator));
    assert_eq!(
        fixture.ask(Request::Get).await,
        Err(CoordinatorError::ShuttingDown)
    );

    fixture.runtime.elected(0, 9);
    assert!(fixture.runtime.partitions().is_empty());
}

/// Two runtimes that share a budget of 1,000 bytes.
async fn sharing_a_budget() -> (Arc<CoordinatorBudget>, [Fixture; 2]) {
    let budget = Arc::new(CoordinatorBudget::new(1000));
    let fixtures = [(); 2].map(|()| Fixture::within(Arc::default(), Some(Arc::clone(&budget))));
    join_all(fixtures.iter().map(|fixture| fixture.elect(0))).await;
    (budget, fixtures)
}

#[tokio::test(start_paused = true)]
async fn requests_of_one_turn_cannot_exceed_the_budget_together() {
    let (budget, [fixture, _]) = sharing_a_budget().await;
    let replies = join_all((0..20).map(|_| fixture.ask(Request::Grow(100)))).await;
    assert_eq!(
        replies
            .iter()
            .filter(|reply| **reply == Ok(Reply::Total(100)))
            .count(),
        5
    );

    // The measurement has replaced the estimates.
    assert_eq!(budget.used_bytes(), 500);
}

#[tokio::test(start_paused = true)]
async fn idle_shard_frees_what_was_deleted_for_the_others() {
    let (budget, [first, second]) = sharing_a_budget().await;
    while first.ask(Request::Grow(100)).await == Ok(Reply::Total(100)) {}
    assert_eq!(second.ask(Request::Grow(100)).await, Ok(Reply::Total(0)));

    first.ask(Request::Add(-300)).await.unwrap();
    tokio::time::advance(Duration::from_millis(1001)).await;
    settle().await;
    assert_eq!(budget.used_bytes(), 600);
    assert_eq!(second.ask(Request::Grow(100)).await, Ok(Reply::Total(100)));
}

#[tokio::test(start_paused = true)]
async fn shard_counts_while_it_is_loaded_even_beyond_the_budget() {
    let (budget, [fixture, _]) = sharing_a_budget().await;
    fixture.ask(Request::Add(5000)).await.unwrap();
    fixture.runtime.resigned(0, Some(1));
    fixture.elect(2).await;
    assert_eq!(
        (fixture.ask(Request::Get).await, budget.used_bytes()),
        (Ok(Reply::Total(5000)), 5000)
    );

    fixture.runtime.shutdown().await;
    assert_eq!(budget.used_bytes(), 0);
}
