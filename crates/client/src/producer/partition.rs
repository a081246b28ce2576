//! The batches of one partition: their order, their sequence numbers, and what becomes of one that has failed.
//!
//! Each partition retries by itself, so that one without a leader delays no other.

use std::collections::VecDeque;
use std::time::Duration;

use dohle_model::{BrokerId, PartitionIndex, ProducerEpoch, ProducerId};
use dohle_protocol::ErrorCode;
use tokio::time::Instant;

use super::settings::Settings;
use super::{Delivery, ProducerRecord};
use crate::errors::ClientError;

pub(super) type ProducerIdAndEpoch = (ProducerId, ProducerEpoch);

#[derive(Debug)]
pub(super) struct Batch {
    pub(super) partition: PartitionIndex,
    pub(super) records: Vec<ProducerRecord>,
    pub(super) size_bytes: usize,
    /// The producer and the base sequence, from the first attempt on. By them a broker recognizes a retry.
    pub(super) sequence: Option<(ProducerIdAndEpoch, i32)>,
    /// The batch's place among the batches of its partition.
    number: u64,
    created: Instant,
    was_sent: bool,
    /// The attempts that count against `retries`.
    failures: u32,
}

#[derive(Debug, Default)]
pub(super) struct Partition {
    /// The leader. `None` if there is none, or from an error until the next metadata.
    pub(super) leader: Option<BrokerId>,
    pub(super) is_in_transaction: bool,
    /// Why the partition makes no progress, for the error of a batch that expires.
    pub(super) last_error: Option<ClientError>,
    /// The batches, in order. The ones that were sent before come first, and only the last one takes more records.
    queue: VecDeque<Batch>,
    batches_created: u64,
    /// The number of batches that await a response, and the broker that has them.
    in_flight: (usize, BrokerId),
    /// The producer and the next sequence. `None` before the first batch, and if the producer is not idempotent.
    next_sequence: Option<(ProducerIdAndEpoch, i32)>,
    /// Whether the broker has accepted a batch of this epoch. Until then it accepts any sequence, so no batch may
    /// overtake another.
    is_known_to_broker: bool,
    /// Whether the broker has found a gap in the sequence, which only a new epoch closes.
    has_gap: bool,
    last_success: Option<Instant>,
}

impl Partition {
    /// Adds a record. Returns whether a batch has become full.
    pub(super) fn add(
        &mut self,
        index: PartitionIndex,
        record: ProducerRecord,
        size_bytes: usize,
        batch_bytes: usize,
    ) -> bool {
        let open = self
            .queue
            .back()
            .filter(|last| !last.was_sent && last.size_bytes < batch_bytes);
        let overflows = open.is_some_and(|last| last.size_bytes + size_bytes > batch_bytes);
        if overflows || open.is_none() {
            self.batches_created += 1;

            self.queue.push_back(Batch {
                partition: index,
                records: Vec::new(),
                size_bytes: 0,
                sequence: None,
                number: self.batches_created,
                created: Instant::now(),
                was_sent: false,
                failures: 0,
            });
        }

        let batch = self.queue.back_mut().expect("there is one now");
        batch.size_bytes += size_bytes;
        batch.records.push(record);
        overflows || batch.size_bytes >= batch_bytes
    }

    /// Whether the partition should get records that may go anywhere: it has a leader, and no batch waits there after
    /// an error.
    pub(super) fn is_available(&self) -> bool {
        self.leader.is_some()
            && (self.last_error.is_none() || self.queue.is_empty() && self.in_flight.0 == 0)
    }

    /// The size of the next batch, if there is one.
    pub(super) fn next_bytes(&self) -> Option<usize> {
        self.queue.front().map(|batch| batch.size_bytes)
    }

    /// The time from which the next batch may leave, and the leader. `None` if there is no batch or no leader, or a
    /// response must arrive first.
    pub(super) fn due(&self, linger: Duration, batch_bytes: usize) -> Option<(Instant, BrokerId)> {
        let first = self.queue.front()?;
        let leader = self.leader?;
        let (in_flight, receiver) = self.in_flight;
        let goes_alone = first.was_sent
            || self.has_gap
            || self.next_sequence.is_some() && !self.is_known_to_broker;
        if in_flight > 0 && (goes_alone || receiver != leader) {
            return None;
        }

        let is_closed = first.was_sent || self.queue.len() > 1 || first.size_bytes >= batch_bytes;
        Some((
            if is_closed {
                first.created
            } else {
                first.created + linger
            },
            leader,
        ))
    }

    /// Whether the next batch needs a [new epoch](Self::begin_epoch).
    pub(super) fn has_gap(&self) -> bool {
        self.has_gap
    }

    /// Numbers all batches again from 0. None of them is in the log, because the broker has refused the first one for
    /// its gap.
    pub(super) fn begin_epoch(&mut self, producer: ProducerIdAndEpoch) {
        self.next_sequence = Some((producer, 0));
        self.is_known_to_broker = false;
        self.has_gap = false;
        self.queue
            .iter_mut()
            .for_each(|batch| batch.sequence = None);
    }

    /// Takes the batch that is [due](Self::due) for an attempt. `producer` is `None` unless the producer is idempotent.
    pub(super) fn take_batch(&mut self, producer: Option<ProducerIdAndEpoch>) -> Option<Batch> {
        let leader = self.leader?;
        let mut batch = self.queue.pop_front()?;
        if let (None, Some(producer)) = (batch.sequence, producer) {
            let next = self.next_sequence.get_or_insert((producer, 0));
            batch.sequence = Some(*next);
            next.1 = sequence_after(next.1, batch.records.len());
        }

        batch.was_sent = true;
        self.in_flight = (self.in_flight.0 + 1, leader);
        Some(batch)
    }

    /// Takes the result of an attempt. Returns the outcome of the batch, unless it will be sent again.
    pub(super) fn complete(
        &mut self,
        mut batch: Batch,
        result: Result<(), ClientError>,
        settings: &Settings,
    ) -> Option<(usize, Delivery)> {
        self.in_flight.0 -= 1;

        // A duplicate was written by an earlier attempt.
        let Some(error) = result
            .err()
            .filter(|error| error.code() != Some(ErrorCode::DuplicateSequenceNumber))
        else {
            self.is_known_to_broker = true;
            self.last_error = None;
            self.last_success = Some(Instant::now());
            return Some(batch.end(Ok(())));
        };

        let place = self
            .queue
            .partition_point(|other| other.number < batch.number);

        match error.code() {
            Some(ErrorCode::MessageTooLarge) if batch.records.len() > 1 => {
                self.queue.insert(place, batch.split_off_half());
                self.queue.insert(place, batch);
                return None;
            }
            // The gap is an earlier batch, which will be sent again first.
            Some(ErrorCode::UnknownProducerId | ErrorCode::OutOfOrderSequenceNumber)
                if place > 0 => {}
            // An earlier batch has failed for good, or the broker has forgotten the producer. A new epoch would abort a
            // transaction.
            Some(ErrorCode::UnknownProducerId | ErrorCode::OutOfOrderSequenceNumber)
                if batch.sequence.is_some() && !self.is_in_transaction =>
            {
                self.has_gap = true;
                self.leader = None;
            }
            _ if error.is_transient() => {
                self.leader = None;
                self.last_error = Some(error.clone());

                if batch.failures >= settings.retries {
                    return Some(batch.end(Err(error)));
                }

                batch.failures += 1;
            }
            _ => return Some(batch.end(Err(error))),
        }

        self.queue.insert(place, batch);
        None
    }

    /// The time at which the next batch is given up.
    pub(super) fn expiry(&self, delivery_timeout: Duration) -> Option<Instant> {
        Some(self.ages_since(self.queue.front()?) + delivery_timeout)
    }

    /// The time from which `delivery.timeout.ms` counts. A batch that only waits for earlier ones that succeed does not
    /// age.
    pub(super) fn ages_since(&self, batch: &Batch) -> Instant {
        self.last_success
            .map_or(batch.created, |success| success.max(batch.created))
    }

    /// Gives up the next batch, because its time is over.
    pub(super) fn expire(&mut self, topic: &str) -> Option<(usize, Delivery)> {
        let batch = self.queue.pop_front()?;
        let cause = self
            .last_error
            .as_ref()
            .map_or_else(String::new, |error| format!(". {}", error.message()));

        let count = batch.records.len();
        let index = batch.partition;
        let age = batch.created.elapsed().as_millis();
        let text = format!(
            "Expiring {count} record(s) for {topic}-{index}:{age} ms has passed since batch creation{cause}"
        );
        Some(batch.end(Err(ClientError::TimedOut(text))))
    }

    /// Gives up all batches that are not in flight.
    pub(super) fn fail(&mut self, error: &ClientError) -> Vec<(usize, Delivery)> {
        self.queue
            .drain(..)
            .map(|batch| batch.end(Err(error.clone())))
            .collect()
    }
}

impl Batch {
    /// The memory that the batch frees, and its outcome.
    fn end(self, outcome: Result<(), ClientError>) -> (usize, Delivery) {
        (
            self.size_bytes,
            Delivery {
                records: self.records,
                outcome,
            },
        )
    }

    /// Moves the second half of the records to a new batch. All keep their sequence numbers.
    fn split_off_half(&mut self) -> Self {
        let records = self.records.split_off(self.records.len() / 2);
        let size_bytes = records.iter().map(ProducerRecord::size_bytes).sum();
        self.size_bytes -= size_bytes;

        let sequence = self
            .sequence
            .map(|(producer, first)| (producer, sequence_after(first, self.records.len())));
        Self {
            records,
            size_bytes,
            sequence,
            ..*self
        }
    }
}

/// Sequence numbers begin again at 0 after the largest.
fn sequence_after(first: i32, count: usize) -> i32 {
    first.wrapping_add(i32::try_from(count).unwrap_or(i32::MAX)) & i32::MAX
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Properties;

    const PRODUCER: ProducerIdAndEpoch = (ProducerId(7), ProducerEpoch(0));
    const LEADER: Option<BrokerId> = Some(BrokerId(1));

    /// A partition whose broker has accepted sequences 0 and 1, with further batches of two records each.
    fn partition(batches: usize) -> Partition {
        let mut partition = Partition {
            leader: LEADER,
            ..Partition::default()
        };
        let size_bytes = ProducerRecord::default().size_bytes();
        for _ in 0..2 * (1 + batches) {
            partition.add(
                PartitionIndex(0),
                ProducerRecord::default(),
                size_bytes,
                2 * size_bytes,
            );
        }

        let first = send(&mut partition).unwrap();
        assert!(send(&mut partition).is_none(), "the first batch goes alone");
        assert_eq!(answer(&mut partition, first, ErrorCode::None), Some(true));

        partition
    }

    fn send(partition: &mut Partition) -> Option<Batch> {
        partition.due(Duration::ZERO, 1)?;
        partition.take_batch(Some(PRODUCER))
    }

    /// Returns whether the batch has succeeded, or `None` if it will be sent again. There are two retries.
    fn answer(partition: &mut Partition, batch: Batch, code: ErrorCode) -> Option<bool> {
        let settings = Settings {
            retries: 2,
            ..Settings::of(&Properties::default(), |_| {}).unwrap()
        };
        let ended = partition.complete(batch, ClientError::check(code.code(), None), &settings);
        partition.leader = LEADER;

        ended.map(|(_, delivery)| delivery.outcome.is_ok())
    }

    /// Sends all batches with success, and returns the epoch and the base sequence of each.
    fn drain(partition: &mut Partition) -> Vec<(i16, i32)> {
        let next = || {
            let batch = send(partition)?;
            let ((_, epoch), sequence) = batch.sequence.unwrap();
            answer(partition, batch, ErrorCode::None);
            Some((epoch.0, sequence))
        };

        std::iter::from_fn(next).collect()
    }

    #[test]
    fn failed_batches_are_sent_again_in_order_with_their_sequences() {
        let mut partition = partition(3);
        let first = send(&mut partition).unwrap();
        let second = send(&mut partition).unwrap();
        assert_eq!(
            answer(&mut partition, first, ErrorCode::NotEnoughReplicas),
            None
        );
        assert!(
            send(&mut partition).is_none(),
            "the second batch is still in flight"
        );
        assert_eq!(
            answer(&mut partition, second, ErrorCode::OutOfOrderSequenceNumber),
            None
        );
        assert!(!partition.has_gap());
        assert_eq!(drain(&mut partition), [(0, 2), (0, 4), (0, 6)]);
    }

    #[test]
    fn batch_fails_when_its_retries_are_used_up() {
        let mut partition = partition(1);
        for expected in [None, None, Some(false)] {
            let batch = send(&mut partition).unwrap();
            assert_eq!(
                answer(&mut partition, batch, ErrorCode::NotEnoughReplicas),
                expected
            );
        }
    }

    #[test]
    fn batches_after_one_that_was_refused_begin_a_new_epoch() {
        let mut partition = partition(3);
        let [first, second, third] = [(); 3].map(|()| send(&mut partition).unwrap());
        assert_eq!(
            answer(&mut partition, first, ErrorCode::InvalidRecord),
            Some(false)
        );
        assert_eq!(
            answer(&mut partition, second, ErrorCode::OutOfOrderSequenceNumber),
            None
        );
        assert_eq!(
            answer(&mut partition, third, ErrorCode::OutOfOrderSequenceNumber),
            None
        );
        assert!(partition.has_gap());

        partition.begin_epoch((ProducerId(7), ProducerEpoch(1)));
        assert_eq!(drain(&mut partition), [(1, 0), (1, 2)]);
    }

    #[test]
    fn batch_that_is_too_large_is_sent_in_halves() {
        let mut partition = partition(2);
        let batch = send(&mut partition).unwrap();
        assert_eq!(
            answer(&mut partition, batch, ErrorCode::MessageTooLarge),
            None
        );
        assert_eq!(drain(&mut partition), [(0, 2), (0, 3), (0, 4)]);
    }

    #[test]
    fn batch_for_a_new_leader_does_not_overtake_one_for_the_old_leader() {
        let mut partition = partition(2);
        let _first = send(&mut partition).unwrap();
        partition.leader = Some(BrokerId(2));
        assert!(send(&mut partition).is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn batch_does_not_age_while_those_before_it_succeed() {
        let mut partition = partition(2);
        let timeout = Duration::from_secs(120);
        let batch = send(&mut partition).unwrap();
        tokio::time::advance(timeout).await;
        answer(&mut partition, batch, ErrorCode::None);
        assert_eq!(partition.expiry(timeout), Some(Instant::now() + timeout));
    }
}
