//! How one log keeps to the node's [`ProducerBudget`]: it counts what it holds, refuses new producers, and forgets idle
//! ones.

use std::collections::BTreeMap;
use std::sync::Arc;

use dohle_model::{Offset, ProducerEpoch, ProducerId};
use dohle_protocol::record_batch::BatchHeader;

use crate::partition_log::PartitionLog;
use crate::producers::budget::{
    IdleProducers, PAST_RETRY_MAX_ROUNDS, ProducerBudget, RETRY_MAX_MS, RETRY_MAX_ROUNDS,
};
use crate::producers::state::{ProducerEntry, ProducerStateError, ProducerStates};
use crate::producers::transaction_verification::precedes;

/// The memory for a producer: its entry, its place in a map whose nodes are half full, and what the allocator adds.
const PRODUCER_BYTES: usize = 256;
const _: () = assert!(size_of::<ProducerEntry>() <= 192);
/// The memory for an open transaction, a verification or a refusal, in a map whose nodes are half full.
const NOTE_BYTES: usize = 64;
/// How long after a refused batch the later ones of its producer may arrive: twice the default `request.timeout.ms`.
const IN_FLIGHT_MAX_MS: u64 = 60_000;
/// The number of a log's latest producers that are never forgotten to make room, whatever their timestamps say.
const LATEST_KEPT: usize = 8;

/// The earliest batch of a producer that was refused.
#[derive(Clone, Copy, Debug)]
struct Refusal {
    epoch: ProducerEpoch,
    sequence: i32,
    at_ms: i64,
}

impl Refusal {
    fn is_overtaken_by(self, header: &BatchHeader, now_ms: i64) -> bool {
        self.epoch.0 == header.producer_epoch
            && precedes(self.sequence, header.base_sequence)
            && is_recent(self.at_ms, now_ms)
    }
}

fn is_recent(refused_ms: i64, now_ms: i64) -> bool {
    now_ms.abs_diff(refused_ms) < IN_FLIGHT_MAX_MS
}

/// Where the batches come from that a log cannot refuse.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Batches {
    /// The leader has just appended the batches.
    Current,
    /// The batches were appended at an unknown time.
    Past,
}

/// One log's part of the budget, which is returned when the account is dropped.
#[derive(Debug)]
pub(crate) struct ProducerAccount {
    budget: Arc<ProducerBudget>,
    counted_bytes: usize,
    /// The refused batches, by producer. Any sequence is accepted from an unknown producer. Without these, a batch
    /// could pass the refused one before it, which would then be out of order for good.
    refusals: BTreeMap<ProducerId, Refusal>,
    /// When a batch was last refused without room for its [`Refusal`].
    unnoted_refusal_ms: Option<i64>,
    /// The number of producers at which they are sorted again. It grows by a share, which bounds the cost per batch.
    review_at: usize,
    /// The last offset of the batches that were replayed or caught up on, whose producers have been idle for an
    /// unknown time.
    last_past_offset: Option<Offset>,
    /// The latest time that the log was given, for the replay after a truncation.
    now_ms: i64,
}

impl Drop for ProducerAccount {
    fn drop(&mut self) {
        self.budget.change(self.counted_bytes, 0);
    }
}

impl ProducerAccount {
    pub(crate) fn new(budget: Arc<ProducerBudget>, now_ms: i64) -> Self {
        Self {
            budget,
            counted_bytes: 0,
            refusals: BTreeMap::new(),
            unnoted_refusal_ms: None,
            review_at: 0,
            last_past_offset: None,
            now_ms,
        }
    }

    pub(crate) fn budget(&self) -> Arc<ProducerBudget> {
        Arc::clone(&self.budget)
    }

    /// Brings the node's count up to date. Writes to it only if something has changed.
    fn count(&mut self, producers: &ProducerStates, verifications: usize) {
        let count = producers.entries().len();
        let notes = producers.open_transaction_count() + verifications + self.refusals.len();
        let bytes = count * PRODUCER_BYTES + notes * NOTE_BYTES;
        if bytes != self.counted_bytes {
            self.budget
                .change(std::mem::replace(&mut self.counted_bytes, bytes), bytes);
            self.review_at = self.review_at.min(next_review(count));
        }
    }

    /// Decides whether the log takes a batch of a producer. A batch without sequence comes from a coordinator, which
    /// has a budget of its own.
    fn admits(&mut self, header: &BatchHeader, producers: &ProducerStates, now_ms: i64) -> bool {
        let has_room = self.budget.has_room_for_producers();
        self.unnoted_refusal_ms
            .take_if(|at_ms| !is_recent(*at_ms, now_ms));

        if has_room && self.refusals.is_empty() && self.unnoted_refusal_ms.is_none() {
            return true;
        }

        let producer_id = ProducerId(header.producer_id);
        let sequence = header.base_sequence;
        if sequence < 0 || producers.contains(producer_id) {
            return true;
        }

        let earlier = self.refusals.get(&producer_id).copied();
        if !earlier.is_some_and(|refusal| refusal.is_overtaken_by(header, now_ms)) {
            // A producer retries its earliest batch first, so no batch without a note comes before a repeated one.
            let is_repeated = earlier
                .is_some_and(|it| it.epoch.0 == header.producer_epoch && it.sequence == sequence);
            if has_room && (sequence == 0 || is_repeated || self.unnoted_refusal_ms.is_none()) {
                return true;
            }

            if earlier.is_some() || self.budget.has_room_for_refusals() {
                let refusal = Refusal {
                    epoch: ProducerEpoch(header.producer_epoch),
                    sequence,
                    at_ms: now_ms,
                };
                self.refusals.insert(producer_id, refusal);
            } else {
                self.unnoted_refusal_ms = Some(now_ms);
            }
        }

        self.budget.refused.add(1);
        false
    }

    /// Keeps a replay within the budget. Called after each batch.
    pub(crate) fn limit_replay(&mut self, producers: &mut ProducerStates) {
        self.limit(producers, Batches::Past);
    }

    /// Like [`Self::limit_replay`], for the state with which the log continues.
    pub(crate) fn finish_replay(&mut self, producers: &mut ProducerStates) {
        self.review_at = 0;
        self.limit(producers, Batches::Past);
        self.last_past_offset = producers
            .entries()
            .filter_map(|(_, entry)| Some(entry.last()?.last_offset))
            .max();
    }

    /// Lets the producers of past batches count as long idle if their timestamps say so, and they have had time to
    /// retry.
    fn age_past_producers(&self, producers: &mut ProducerStates, now_ms: i64) {
        let mut past = earliest_first(producers);
        past.truncate(past.partition_point(|it| it.last_offset <= self.last_past_offset));
        for producer_id in idle_by_timestamps(&past, now_ms) {
            // The current round is still to be counted.
            producers.raise_idle_rounds(producer_id, PAST_RETRY_MAX_ROUNDS - 1, RETRY_MAX_ROUNDS);
        }
    }

    /// Forgets producers if the budget requires it: of past batches first those that look idle, then the earliest ones.
    fn limit(&mut self, producers: &mut ProducerStates, batches: Batches) {
        self.count(producers, 0);

        let is_needed = match batches {
            Batches::Past => self.budget.is_exceeded(),
            Batches::Current => self.budget.bytes_above_ceiling() > 0,
        };
        if !is_needed || producers.entries().len() < self.review_at {
            return;
        }

        let earliest = earliest_first(producers);

        if batches == Batches::Past {
            for producer_id in idle_by_timestamps(&earliest, self.now_ms) {
                producers.set(producer_id, None);
                self.budget.expired.add(1);
            }
        }

        let before = producers.entries().len();
        self.count(producers, 0);

        for candidate in &earliest {
            if self.budget.bytes_above_ceiling() == 0 {
                break;
            }
            producers.set(candidate.producer_id, None);
            self.count(producers, 0);
        }

        self.budget.dropped.add(before - producers.entries().len());
        self.review_at = next_review(producers.entries().len());
    }
}

fn next_review(producers: usize) -> usize {
    producers + producers / 4 + LATEST_KEPT
}

/// A producer that a log could forget. Producers without a batch that they could retry sort first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    last_offset: Option<Offset>,
    last_timestamp: i64,
    producer_id: ProducerId,
}

/// Returns the producers without an open transaction in the order of their last batches, except for the latest ones.
fn earliest_first(producers: &ProducerStates) -> Vec<Candidate> {
    let candidate = |(producer_id, entry): (ProducerId, &ProducerEntry)| Candidate {
        last_offset: entry.last().map(|batch| batch.last_offset),
        last_timestamp: entry.last_timestamp,
        producer_id,
    };

    let mut candidates: Vec<_> = producers
        .entries()
        .filter(|(_, entry)| entry.transaction_start.is_none())
        .map(candidate)
        .collect();

    candidates.sort_unstable();
    candidates.truncate(candidates.len().saturating_sub(LATEST_KEPT));
    candidates
}

/// Returns the producers that seem to have stopped retrying. A batch after a recent one is recent, whatever its
/// timestamp.
fn idle_by_timestamps(earliest: &[Candidate], now_ms: i64) -> Vec<ProducerId> {
    let is_old =
        |candidate: &&Candidate| now_ms.saturating_sub(candidate.last_timestamp) > RETRY_MAX_MS;
    let (without_batch, with_batch) =
        earliest.split_at(earliest.partition_point(|it| it.last_offset.is_none()));
    let idle = without_batch
        .iter()
        .take_while(is_old)
        .chain(with_batch.iter().take_while(is_old));
    idle.map(|candidate| candidate.producer_id).collect()
}

impl PartitionLog {
    /// Brings the node's count up to date after a change of the producers or the verifications.
    pub(crate) fn count_producers(&mut self) {
        if let Some(account) = &mut self.account {
            account.count(&self.producers, self.verifications.count());
        }
    }

    /// Checks that the log knows the producer of a batch, or has room for it.
    pub(crate) fn admit_producer(
        &mut self,
        header: &BatchHeader,
        now_ms: i64,
    ) -> Result<(), ProducerStateError> {
        let Some(account) = &mut self.account else {
            return Ok(());
        };

        account.count(&self.producers, self.verifications.count());

        if account.admits(header, &self.producers, now_ms) {
            return Ok(());
        }

        Err(ProducerStateError::NoRoom(ProducerId(header.producer_id)))
    }

    /// Whether the log may have lost the sequence of a batch's producer. The marker of a transaction that wrote nothing
    /// here brings back a producer that has expired early, but not its batches.
    pub(crate) fn may_have_lost_sequence(&self, header: &BatchHeader) -> bool {
        let has_only_marker =
            || header.is_transactional() && self.producers.has_only_marker(header);
        self.account
            .as_ref()
            .is_some_and(|account| has_only_marker() && account.budget.may_have_forgotten())
    }

    /// Called after a marker of a producer that was unknown. Markers are never refused, but such a producer has nothing
    /// to retry, so it can expire at once.
    pub(crate) fn limit_marked_producer(&mut self, producer_id: ProducerId) {
        self.count_producers();

        if let Some(account) = &self.account
            && account.budget.is_exceeded()
        {
            account.budget.expired.add(1);
            self.producers.set(producer_id, None);
        }
    }

    /// Keeps a follower within the budget. To be called after [`Self::append_as_follower`]. `start` is the offset of
    /// the first new batch. Batches below the leader's `high_watermark` were committed without this replica, and so
    /// may be of any age.
    pub fn limit_followed_producers(&mut self, start: Offset, high_watermark: Offset, now_ms: i64) {
        let is_catching_up = start < high_watermark;

        if let Some(account) = &mut self.account {
            account.now_ms = now_ms;

            if is_catching_up {
                let past_end = self.reader.log_end_offset().min(high_watermark);
                account.last_past_offset = Some(Offset(past_end.0 - 1));
            }

            let batches = if is_catching_up {
                Batches::Past
            } else {
                Batches::Current
            };
            account.limit(&mut self.producers, batches);
        }
    }

    /// Counts a round in the idle time of all producers, and adds those that no longer retry to `idle`. Calls must be
    /// at least [`ProducerBudget::ROUND`] apart.
    pub fn age_producers(&mut self, idle: &mut IdleProducers, now_ms: i64) {
        let Some(account) = &mut self.account else {
            return;
        };

        account
            .refusals
            .retain(|_, refusal| is_recent(refusal.at_ms, now_ms));

        if account.budget.is_short() {
            self.verifications.expire(now_ms, RETRY_MAX_MS);
        }

        if account.last_past_offset.is_some() && account.budget.is_nearly_full() {
            account.age_past_producers(&mut self.producers, now_ms);
        }

        self.producers.count_idle_round(|rounds| {
            if rounds >= RETRY_MAX_ROUNDS {
                *idle.0.entry(rounds).or_default() += PRODUCER_BYTES;
            }
        });
        self.count_producers();
    }

    /// Removes the producers without an open transaction that have been idle for `rounds`, which comes from
    /// [`ProducerBudget::rounds_to_expire`].
    pub fn expire_producers_early(&mut self, rounds: u16) {
        let Some(account) = &self.account else { return };

        let before = self.producers.entries().len();
        self.producers.expire_idle(rounds);
        let expired = before - self.producers.entries().len();
        account.budget.expired.add(expired);
        self.count_producers();
    }
}
