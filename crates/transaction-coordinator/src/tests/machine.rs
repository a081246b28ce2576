//! A shard without a runtime. Like the runtime, it writes the records of all decisions of a turn together.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dohle_coordinator_runtime::{
    Allowance, Coordinator as _, CoordinatorError, DeferredReply, Effects, Input, LedPartition,
    Now, RecordPosition, ReplyFuture, Responder, TimerChange,
};
use dohle_protocol::{ErrorCode, Writer};
use dohle_security::ClientIdentity;
use futures_util::FutureExt as _;
use futures_util::lock::Mutex;
use tokio::time::Instant;

use crate::config::TransactionCoordinatorConfig;
use crate::decisions::{Operation, OperationResult};
use crate::markers::{MarkerOutbox, OutgoingMarkers};
use crate::records::TransactionRecord;
use crate::shard::{
    OperationRequest, StateWritten, TransactionRequest, TransactionShard, TransactionTimer,
};
use crate::transaction::{
    EPOCH_PER_TRANSACTION, Partitions, ProducerIdAndEpoch, TransactionMetadata, TransactionState,
};

/// The transactional id for tests with a single one.
pub(super) const ID: &str = "id";

/// Markers that were sent, oldest first.
#[derive(Debug, Default)]
pub(super) struct Outbox(Mutex<Vec<OutgoingMarkers>>);

impl MarkerOutbox for Outbox {
    fn send(&self, markers: OutgoingMarkers) {
        self.0.try_lock().unwrap().push(markers);
    }
}

impl Outbox {
    pub(super) fn take(&self) -> Vec<OutgoingMarkers> {
        std::mem::take(&mut *self.0.try_lock().unwrap())
    }
}

/// What happens to the records of the next turns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Writes {
    Succeed,
    /// Nothing is written.
    Fail,
    /// The records are in the log, but they are not committed in time. The next coordinator may not have them.
    TimeOut,
}

/// The effects of decisions whose records are not in the log yet.
#[derive(Default)]
struct Turn {
    records: Vec<TransactionRecord>,
    replies: Vec<DeferredReply>,
    completions: Vec<StateWritten>,
}

pub(super) struct Machine {
    pub(super) shard: TransactionShard,
    pub(super) outbox: Arc<Outbox>,
    pub(super) now: Now,
    /// The client that sends the next InitProducerId or EndTxn.
    pub(super) client: Option<Arc<ClientIdentity>>,
    /// The memory that every decision finds.
    pub(super) memory: Allowance,
    timers: BTreeMap<TransactionTimer, Instant>,
    pub(super) log: Vec<(Bytes, Option<Bytes>)>,
    /// How much of the log every coordinator has.
    committed: usize,
    pub(super) writes: Writes,
    /// Whether the turn goes on, so that further decisions are made before its records are written.
    pub(super) is_gathering: bool,
    turn: Turn,
    /// The level of `transaction.version`.
    feature_level: i16,
    leader_epoch: i32,
    next_producer_id: i64,
}

impl Machine {
    pub(super) fn new() -> Self {
        Self::at(EPOCH_PER_TRANSACTION, None)
    }

    /// A machine in a cluster with this level of `transaction.version`, which may know the transactional id already.
    pub(super) fn at(feature_level: i16, known: Option<TransactionMetadata>) -> Self {
        let mut machine = Self {
            shard: shard(&Arc::default(), 0, feature_level),
            outbox: Arc::default(),
            now: Now {
                instant: Instant::now(),
                wall_ms: 1_000_000,
            },
            client: None,
            memory: Allowance::default(),
            timers: BTreeMap::new(),
            log: Vec::new(),
            committed: 0,
            writes: Writes::Succeed,
            is_gathering: false,
            turn: Turn::default(),
            feature_level,
            leader_epoch: -1,
            next_producer_id: 100,
        };

        if let Some(transaction) = known {
            let record = TransactionRecord {
                transactional_id: ID.into(),
                transaction: Some(transaction),
                version: 1,
            };
            machine.append(&record);
            machine.committed = machine.log.len();
        }

        machine.change_leader();
        machine
    }

    /// Another broker loads the log. Requests that wait are lost, and so are records that were not committed.
    pub(super) fn change_leader(&mut self) {
        self.leader_epoch += 1;
        self.outbox = Arc::default();
        self.shard = shard(&self.outbox, self.leader_epoch, self.feature_level);
        self.turn = Turn::default();
        self.log.truncate(self.committed);

        for (offset, (key, value)) in (0..).zip(&self.log) {
            let position = RecordPosition {
                offset,
                transactional_producer_id: None,
            };
            self.shard.replay(position, key, value.as_ref()).unwrap();
        }

        self.timers.clear();
        self.input(Input::Loaded);
    }

    fn input(&mut self, input: Input<TransactionShard>) {
        self.decide(input);
        if !self.is_gathering {
            self.finish_turn();
        }
    }

    fn decide(&mut self, input: Input<TransactionShard>) {
        let mut effects = Effects {
            memory: self.memory,
            ..Effects::default()
        };
        self.shard.decide(input, self.now, &mut effects);

        for change in effects.timers {
            match change {
                TimerChange::Set(timer, at) => self.timers.insert(timer, at),
                TimerChange::Cancel(timer) => self.timers.remove(&timer),
            };
        }

        effects.immediate_replies.send(Ok(()));
        self.turn.records.extend(effects.records);
        self.turn.replies.extend(effects.replies);
        self.turn.completions.extend(effects.completions);
    }

    /// Writes the records, and makes the decisions that follow from that.
    pub(super) fn finish_turn(&mut self) {
        loop {
            let Turn {
                records,
                replies,
                completions,
            } = std::mem::take(&mut self.turn);

            if records.is_empty() && replies.is_empty() && completions.is_empty() {
                return;
            }

            let is_written = records.is_empty() || self.writes != Writes::Fail;
            if is_written {
                for record in records {
                    let offset = self.append(&record);
                    self.shard.apply(
                        record,
                        RecordPosition {
                            offset,
                            transactional_producer_id: None,
                        },
                    );
                }
            }

            let is_committed = is_written && self.writes != Writes::TimeOut;
            if is_committed {
                self.committed = self.log.len();
                for reply in replies {
                    reply.send(Ok(()));
                }
            }

            for completion in completions {
                let result = if is_committed {
                    Ok(())
                } else {
                    Err(CoordinatorError::NotAvailable)
                };
                self.decide(Input::Completed(completion, result));
            }
        }
    }

    fn append(&mut self, record: &TransactionRecord) -> i64 {
        let mut key = Writer::new();
        let mut value = Writer::new();
        let has_value = record.encode(&mut key, &mut value);
        self.log
            .push((key.into_bytes(), has_value.then(|| value.into_bytes())));
        i64::try_from(self.log.len() - 1).unwrap()
    }

    pub(super) fn advance(&mut self, by: Duration) {
        let until = self.now.instant + by;
        let start = self.now;
        while let Some((timer, at)) = self
            .timers
            .iter()
            .min_by_key(|(_, at)| **at)
            .map(|(timer, at)| (timer.clone(), *at))
            && at <= until
        {
            self.timers.remove(&timer);

            let passed = at.saturating_duration_since(start.instant);
            self.now = Now {
                instant: at,
                wall_ms: start.wall_ms + i64::try_from(passed.as_millis()).unwrap(),
            };
            self.input(Input::Timer(timer));
        }

        self.now = Now {
            instant: until,
            wall_ms: start.wall_ms + i64::try_from(by.as_millis()).unwrap(),
        };
    }

    pub(super) fn request<T>(
        &mut self,
        request: impl FnOnce(Responder<T>) -> TransactionRequest,
    ) -> ReplyFuture<T> {
        let (responder, reply) = Responder::channel();
        self.input(Input::Request(request(responder)));
        reply
    }

    pub(super) fn send(
        &mut self,
        operation: Operation,
    ) -> ReplyFuture<Result<OperationResult, ErrorCode>> {
        let client = match operation {
            Operation::AddPartitions { .. } => None,
            _ => self.client.clone(),
        };

        self.request(|responder| {
            TransactionRequest::Operate(
                ID.into(),
                OperationRequest {
                    operation,
                    client,
                    responder,
                },
            )
        })
    }

    /// Carries out an operation, with a new producer id if needed. `None` if the operation waits, or its write has
    /// failed.
    pub(super) fn operate(
        &mut self,
        operation: impl Fn(Option<i64>) -> Operation,
    ) -> Option<Result<ProducerIdAndEpoch, ErrorCode>> {
        let mut new_producer_id = None;
        loop {
            let mut reply = self.send(operation(new_producer_id));
            match received(&mut reply)? {
                Ok(OperationResult::NeedsProducerId) => {
                    self.next_producer_id += 1;
                    new_producer_id = Some(self.next_producer_id);
                }
                Ok(OperationResult::Producer(producer)) => return Some(Ok(producer)),
                Err(error) => return Some(Err(error)),
            }
        }
    }

    pub(super) fn begin(
        &mut self,
        expected: Option<ProducerIdAndEpoch>,
    ) -> Option<Result<ProducerIdAndEpoch, ErrorCode>> {
        self.operate(|new_producer_id| Operation::InitProducerId {
            timeout_ms: 60_000,
            expected,
            new_producer_id,
        })
    }

    pub(super) fn add(
        &mut self,
        producer: ProducerIdAndEpoch,
        partition: i32,
        client_version: i16,
    ) -> Option<Result<ProducerIdAndEpoch, ErrorCode>> {
        let partitions = partitions(&[partition]);
        self.operate(|_| Operation::AddPartitions {
            producer,
            partitions: partitions.clone(),
            client_version,
        })
    }

    pub(super) fn end(
        &mut self,
        producer: ProducerIdAndEpoch,
        is_commit: bool,
        client_version: i16,
    ) -> Option<Result<ProducerIdAndEpoch, ErrorCode>> {
        self.operate(|new_producer_id| Operation::EndTxn {
            producer,
            is_commit,
            client_version,
            new_producer_id,
        })
    }

    /// Reports that all partitions have these markers.
    pub(super) fn markers_written(&mut self, markers: &OutgoingMarkers) {
        let transactional_id = Arc::clone(&markers.transactional_id);
        let lease = markers.lease.clone();
        self.request(|responder| TransactionRequest::MarkersWritten {
            transactional_id,
            lease,
            responder,
        });
    }

    /// Writes all markers that were sent.
    pub(super) fn write_markers(&mut self) {
        for markers in self.outbox.take() {
            self.markers_written(&markers);
        }
    }

    pub(super) fn state(&self) -> Option<TransactionState> {
        self.shard
            .transactions
            .get(ID)
            .map(|transaction| transaction.state)
    }
}

/// The reply, unless the request still waits or has failed.
pub(super) fn received<T>(reply: &mut ReplyFuture<T>) -> Option<T> {
    reply.now_or_never()?.ok()
}

fn shard(outbox: &Arc<Outbox>, leader_epoch: i32, feature_level: i16) -> TransactionShard {
    let led = LedPartition {
        partition: 3,
        leader_epoch,
    };
    let outbox = Arc::clone(outbox) as Arc<dyn MarkerOutbox>;

    TransactionShard::new(
        Arc::new(TransactionCoordinatorConfig::default()),
        led,
        outbox,
        Arc::new(move || feature_level),
    )
}

pub(super) fn partitions(numbers: &[i32]) -> Partitions {
    Partitions::from([("topic".into(), numbers.iter().copied().collect())])
}
