//! Keeps the batches of a producer from overtaking one that was refused with a transient error.
//!
//! The refusal may wait for seconds behind an earlier response of its connection, while the producer sends on. If the
//! partition recovers meanwhile, the next batch would be out of order. librdkafka then raises its epoch, and writes all
//! unacknowledged batches a second time. From an unknown producer, the next batch would even be accepted. So it gets
//! the error of its predecessor, and the producer sends both again in order. A producer that goes back to any
//! refused batch has seen the errors, and is not held up: it may have given up the earlier ones.
//!
//! Not every refusal can be noted: the partition may not be hosted yet, or a written batch may be truncated. If the log
//! does not know the producer, its next batch would be accepted, and librdkafka would report both as delivered. So such
//! a batch is refused once, unless it has the first sequence or is the producer's first request on its connection.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use dohle_log::{PartitionLog, precedes};
use dohle_model::TopicPartition;
use dohle_protocol::record_batch::BatchHeader;
use dohle_protocol::validation::ValidatedBatch;
use tokio::time::Instant;

use crate::append_completion::ProduceError;
use crate::append_queue::PendingAppend;
use crate::partition::Partition;

/// How long a refused batch is awaited: twice the default `request.timeout.ms`.
const AWAITED_MAX: Duration = Duration::from_secs(60);
/// The least time between two searches for expired refusals.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);
/// So many refusals take about 2 MB. Further ones are not remembered, and the broker warns of that.
const REFUSALS_MAX: usize = 10_000;

/// The batch of a producer that was refused last.
#[derive(Debug)]
struct Refusal {
    epoch: i16,
    sequence: i32,
    error: ProduceError,
    at: Instant,
}

/// The recent refusals in a log directory. Its partitions share them, so that their number has one limit.
#[derive(Debug, Default)]
pub(crate) struct RefusedBatches {
    /// By partition and producer id.
    refusals: BTreeMap<(TopicPartition, i64), Refusal>,
    expired_at: Option<Instant>,
    /// When it was last logged that there are too many.
    warned_at: Option<Instant>,
}

impl RefusedBatches {
    fn expire(&mut self, now: Instant) {
        if self.expired_at.is_none_or(|at| now - at >= EXPIRY_INTERVAL) {
            self.refusals.retain(|_, refusal| now - refusal.at < AWAITED_MAX);
            self.expired_at = Some(now);
        }
    }

    /// Returns false if there is no room for the refusal.
    fn note(&mut self, key: (TopicPartition, i64), header: &BatchHeader, error: ProduceError, at: Instant) -> bool {
        if self.refusals.len() >= REFUSALS_MAX && !self.refusals.contains_key(&key) {
            if self.warned_at.is_none_or(|warned_at| at - warned_at >= AWAITED_MAX) {
                self.warned_at = Some(at);
                tracing::warn!(
                    topic_partition = %key.0,
                    "{REFUSALS_MAX} refused batches wait for their retries; later batches may overtake any further ones"
                );
            }
            return false;
        }
        let (epoch, sequence) = (header.producer_epoch, header.base_sequence);
        self.refusals.insert(key, Refusal { epoch, sequence, error, at });
        true
    }
}

fn has_sequence(header: &BatchHeader) -> bool {
    header.has_producer_id() && header.base_sequence >= 0
}

/// Whether the log would accept a batch although nothing shows that the one before it was written.
fn may_overtake_unseen(log: &PartitionLog, batch: &ValidatedBatch) -> bool {
    batch.follows_request && batch.header.base_sequence > 0 && !log.knows_producer_of(&batch.header)
}

impl Partition {
    /// Remembers that a batch was refused with a transient `error`, so that later ones of its producer wait for it.
    pub fn note_refusal(&self, header: &BatchHeader, error: &ProduceError) {
        if !has_sequence(header) {
            return;
        }
        let (key, at) = ((self.topic_partition().clone(), header.producer_id), Instant::now());
        let mut refused = self.directory().refused_batches.lock();
        refused.expire(at);
        if refused.note(key, header, error.clone(), at) {
            self.has_refusals.store(true, Ordering::Release);
        }
    }

    /// Refuses a batch that its producer will send again.
    pub(crate) fn refuse_transiently(&self, append: PendingAppend, error: ProduceError) {
        self.note_refusal(&append.batch.header, &error);
        append.refuse(error);
    }

    /// Refuses those of `pending` that were sent behind a refused batch, or may have been.
    pub(crate) fn refuse_overtaking(&self, log: &PartitionLog, pending: &mut Vec<PendingAppend>) {
        if !self.has_refusals.load(Ordering::Acquire) && !pending.iter().any(|it| may_overtake_unseen(log, &it.batch)) {
            return;
        }
        let (key, now) = (|producer_id| (self.topic_partition().clone(), producer_id), Instant::now());
        let mut refused = self.directory().refused_batches.lock();
        refused.expire(now);
        for append in std::mem::take(pending) {
            let header = &append.batch.header;
            if has_sequence(header) {
                let key = key(header.producer_id);
                if let Some(refusal) = refused.refusals.get_mut(&key).filter(|it| it.epoch == header.producer_epoch) {
                    // Another leader may have written the predecessor, before or after its refusal.
                    if precedes(refusal.sequence, header.base_sequence) && !log.has_predecessor_of(header) {
                        refusal.sequence = header.base_sequence;
                        append.refuse(refusal.error.clone());
                        continue;
                    }
                } else if may_overtake_unseen(log, &append.batch)
                    && !pending.iter().rev().any(|earlier| earlier.batch.header.producer_id == header.producer_id)
                    // Without the note, its retry would be refused, too.
                    && refused.note(key.clone(), header, ProduceError::NotLeader, now)
                {
                    append.refuse(ProduceError::NotLeader);
                    continue;
                }
                refused.refusals.remove(&key);
            }
            pending.push(append);
        }
        let has_refusals = refused.refusals.range(key(i64::MIN)..=key(i64::MAX)).next().is_some();
        self.has_refusals.store(has_refusals, Ordering::Release);
    }
}
