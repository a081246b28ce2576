//! Keeps the batches of a producer from overtaking one that has failed with a transient error.
//!
//! The error may wait for seconds for an earlier response of its connection, while the producer sends on. If the
//! partition recovers meanwhile, the next batch would be out of order. librdkafka then raises its epoch, and writes all
//! unacknowledged batches a second time. From an unknown producer, the next batch would even be accepted, and
//! librdkafka would report both as delivered. So the next batch gets a transient error, too, and the producer sends
//! both again in order. A producer that goes back to any refused batch has seen the errors, and is not held up: it may
//! have given up the earlier ones.
//!
//! **Only a batch that has failed on this broker is a reason to refuse another one.** A refusal is not harmless:
//! KafkaJS takes back the sequences of all partitions in the request, and its next records are mistaken for duplicates.
//! So the broker notes every such failure, also of a partition that it does not host yet, and of a batch that is in the
//! log when the leadership ends, because that one may be truncated.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use dohle_log::{PartitionLog, precedes};
use dohle_model::{PartitionIndex, TopicId, TopicName};
use dohle_protocol::ErrorCode;
use dohle_protocol::record_batch::BatchHeader;
use tokio::time::Instant;

use crate::partition::Partition;
use crate::partition::leading::append_completion::ProduceError;
use crate::partition::leading::append_queue::PendingAppend;
use crate::partition::leading::appending::Appender;

/// How long a refused batch is awaited: twice the default `request.timeout.ms`.
const AWAITED_MAX: Duration = Duration::from_secs(60);
/// The least time between two searches for expired refusals.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);
/// The most refusals that are remembered. They take 2 to 5 MB. Further ones are not remembered, and the broker warns of
/// that.
const REFUSALS_MAX: usize = 10_000;

/// A topic as a Produce request names it. The broker may not know it yet.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RequestedTopic {
    /// From version 13 on.
    Id(TopicId),
    /// Before version 13.
    Name(TopicName),
}

/// The place of a batch among those of its producer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BatchSequence {
    producer_id: i64,
    epoch: i16,
    base_sequence: i32,
}

impl BatchSequence {
    /// Returns `None` unless the batch is from an idempotent producer.
    pub(crate) fn of(header: &BatchHeader) -> Option<Self> {
        let has_sequence = header.has_producer_id() && header.base_sequence >= 0;
        has_sequence.then_some(Self {
            producer_id: header.producer_id,
            epoch: header.producer_epoch,
            base_sequence: header.base_sequence,
        })
    }
}

/// The error for the batches after one that has got `error`. `None` if the producer does not send that one again.
fn error_for_later_batches(error: ErrorCode) -> Option<ErrorCode> {
    match error {
        // When a later batch reaches the log, the topic is known.
        ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId => {
            Some(ErrorCode::NotLeaderOrFollower)
        }
        ErrorCode::NotLeaderOrFollower
        | ErrorCode::NotEnoughReplicas
        | ErrorCode::KafkaStorageError
        | ErrorCode::ConcurrentTransactions => Some(error),
        _ => None,
    }
}

/// The batch of a producer that was refused last.
#[derive(Debug)]
pub(crate) struct Refusal {
    batch: BatchSequence,
    error: ErrorCode,
    at: Instant,
}

impl Refusal {
    /// Returns `None` unless the error is transient and the producer idempotent.
    pub(crate) fn of(batch: Option<BatchSequence>, error: ErrorCode) -> Option<Self> {
        Some(Self {
            batch: batch?,
            error: error_for_later_batches(error)?,
            at: Instant::now(),
        })
    }
}

/// A topic, the index of a partition, and a producer id.
type RefusalKey = (RequestedTopic, PartitionIndex, i64);

/// The recent refusals of a broker. Its partitions share them, so that their number has one limit.
#[derive(Debug, Default)]
pub(crate) struct RefusedBatches {
    refusals: BTreeMap<RefusalKey, Refusal>,
    expired_at: Option<Instant>,
    /// When it was last logged that there are too many.
    warned_at: Option<Instant>,
}

impl RefusedBatches {
    fn expire(&mut self, now: Instant) {
        if self.expired_at.is_none_or(|at| now - at >= EXPIRY_INTERVAL) {
            self.refusals
                .retain(|_, refusal| now - refusal.at < AWAITED_MAX);
            self.expired_at = Some(now);
        }
    }

    pub(crate) fn note(&mut self, topic: RequestedTopic, index: PartitionIndex, refusal: Refusal) {
        let now = Instant::now();
        self.expire(now);

        let key = (topic, index, refusal.batch.producer_id);
        if self.refusals.len() < REFUSALS_MAX || self.refusals.contains_key(&key) {
            self.refusals.insert(key, refusal);
        } else if self
            .warned_at
            .is_none_or(|warned_at| now - warned_at >= AWAITED_MAX)
        {
            self.warned_at = Some(now);
            tracing::warn!(
                "{REFUSALS_MAX} refused batches wait for their retries; later batches may overtake any further ones"
            );
        }
    }

    /// Returns the error for a batch that was sent after a refused one. Any other batch ends the producer's refusal.
    fn check(
        &mut self,
        key: &RefusalKey,
        log: &PartitionLog,
        header: &BatchHeader,
    ) -> Option<ErrorCode> {
        let refusal = self.refusals.get_mut(key)?;
        let is_later = refusal.batch.epoch == header.producer_epoch
            && precedes(refusal.batch.base_sequence, header.base_sequence);

        // The predecessor may have stayed in the log, or another leader may have written it.
        if is_later && !log.has_predecessor_of(header) {
            refusal.batch.base_sequence = header.base_sequence;
            return Some(refusal.error);
        }

        self.refusals.remove(key);
        None
    }

    fn has_any(&self, topic: &RequestedTopic, index: PartitionIndex) -> bool {
        self.refusals
            .range((topic.clone(), index, i64::MIN)..=(topic.clone(), index, i64::MAX))
            .next()
            .is_some()
    }
}

impl Partition {
    /// Remembers that a batch has got `error`, so that later batches of its producer wait for it. Does nothing unless
    /// the error is transient and the producer idempotent.
    pub fn note_refusal(&self, header: &BatchHeader, error: ErrorCode) {
        self.note_failure(BatchSequence::of(header), error);
    }

    pub(in crate::partition) fn note_failure(
        &self,
        batch: Option<BatchSequence>,
        error: ErrorCode,
    ) {
        let Some(refusal) = Refusal::of(batch, error) else {
            return;
        };

        let mut refused = self.shared.refused_batches.lock();
        refused.note(RequestedTopic::Id(self.topic_id()), self.index(), refusal);
        self.expect_refusals();
    }

    /// Makes the next append look for the refused batches of this partition.
    pub(crate) fn expect_refusals(&self) {
        self.may_have_refusals.store(true, Ordering::Release);
    }
}

impl Appender<'_> {
    /// Fails an append, and notes that if its producer will send it again.
    pub(super) fn refuse(&self, append: PendingAppend, error: ProduceError) {
        self.partition
            .note_refusal(&append.batch.header, error.error_code());
        append.refuse(error);
    }

    /// Refuses the appends in `pending` that were sent after a refused batch.
    pub(super) fn refuse_overtaking(&self, log: &PartitionLog, pending: &mut Vec<PendingAppend>) {
        if !self.partition.may_have_refusals.load(Ordering::Acquire) {
            return;
        }

        let topics = [
            RequestedTopic::Id(self.partition.topic_id()),
            RequestedTopic::Name(self.partition.topic_partition().topic.clone()),
        ];

        let mut refused = self.partition.shared.refused_batches.lock();
        refused.expire(Instant::now());

        for append in std::mem::take(pending) {
            let header = &append.batch.header;
            let mut error = None;
            if let Some(batch) = BatchSequence::of(header) {
                for topic in &topics {
                    let key = (topic.clone(), self.partition.index(), batch.producer_id);
                    error = error.or(refused.check(&key, log, header));
                }
            }

            match error {
                Some(error) => append.refuse(ProduceError::AfterRefusedBatch(error)),
                None => pending.push(append),
            }
        }

        let has_refusals = topics
            .iter()
            .any(|topic| refused.has_any(topic, self.partition.index()));
        self.partition
            .may_have_refusals
            .store(has_refusals, Ordering::Release);
    }
}
