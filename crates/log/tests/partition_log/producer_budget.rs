//! How logs keep the state of their producers within the budget of the node.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use dohle_config::TopicConfig;
use dohle_log::{IdleProducers, OpenOptions, PartitionLog, ProducerBudget};
use dohle_model::{LeaderEpoch, Offset};
use dohle_protocol::ErrorCode;
use dohle_protocol::record_batch::BatchBuilder;
use dohle_protocol::transactions::{TransactionCheck, TransactionMarker};
use dohle_protocol::validation::ValidatedBatch;
use dohle_seams::simulated::SimulatedDisk;

use crate::support::{NOW, config, disk, options};

/// The bytes of 64 producers. A leader admits 57, and notes 28 refusals.
const BUDGET_BYTES: usize = 64 * 256;
const HOUR_AGO: i64 = NOW - 3_600_000;
const REFUSED: Result<bool, ErrorCode> = Err(ErrorCode::NotEnoughReplicas);
const WRITTEN: Result<bool, ErrorCode> = Ok(false);
const DUPLICATE: Result<bool, ErrorCode> = Ok(true);

struct Node {
    budget: Arc<ProducerBudget>,
    log: PartitionLog,
    now_ms: i64,
}

fn open(disk: &Arc<SimulatedDisk>, producer_budget: Option<Arc<ProducerBudget>>) -> PartitionLog {
    let config = TopicConfig {
        segment_bytes: 1 << 20,
        ..config()
    };

    PartitionLog::open(OpenOptions {
        producer_budget,
        ..options(disk, config)
    })
    .unwrap()
}

fn build(mut builder: BatchBuilder, timestamp: i64) -> ValidatedBatch {
    builder.record(timestamp, None, Some(b"v"), &[]);
    ValidatedBatch::own(builder.build(), TransactionCheck::Nothing).unwrap()
}

fn batch(producer_id: i64, sequence: i32, timestamp: i64) -> ValidatedBatch {
    build(
        BatchBuilder::default().producer(producer_id, 0, sequence),
        timestamp,
    )
}

fn transactional(producer_id: i64, sequence: i32) -> ValidatedBatch {
    build(
        BatchBuilder::default()
            .producer(producer_id, 0, sequence)
            .transactional(),
        HOUR_AGO,
    )
}

fn marker(producer_id: i64) -> ValidatedBatch {
    let marker = TransactionMarker {
        is_commit: false,
        coordinator_epoch: 0,
    };

    ValidatedBatch::own(
        marker.encode(producer_id, 0, NOW),
        TransactionCheck::Nothing,
    )
    .unwrap()
}

impl Node {
    fn on(disk: &Arc<SimulatedDisk>) -> Self {
        let budget = ProducerBudget::new(BUDGET_BYTES);
        Self {
            log: open(disk, Some(Arc::clone(&budget))),
            budget,
            now_ms: NOW,
        }
    }

    fn append(&mut self, batch: &ValidatedBatch) -> Result<bool, ErrorCode> {
        let result = self
            .log
            .append_as_leader(&[batch], LeaderEpoch(0), self.now_ms)
            .remove(0);

        result
            .map(|appended| appended.duplicate)
            .map_err(|error| error.error_code())
    }

    fn send(&mut self, producer_id: i64, sequence: i32) -> Result<bool, ErrorCode> {
        self.append(&batch(producer_id, sequence, HOUR_AGO))
    }

    /// Sends a batch for each producer, and returns how many were written.
    fn flood(&mut self, producers: Range<i64>) -> usize {
        producers.filter(|id| self.send(*id, 0) == WRITTEN).count()
    }

    fn follow(&mut self, producers: Range<i64>, timestamp: i64, is_catching_up: bool) {
        for producer_id in producers {
            let mut bytes = batch(producer_id, 0, timestamp).bytes.to_vec();
            let start = self.log.reader().log_end_offset();
            bytes[..8].copy_from_slice(&start.0.to_be_bytes());
            self.log
                .append_as_follower(&Bytes::from(bytes), LeaderEpoch(0), self.now_ms)
                .unwrap();

            self.log.limit_followed_producers(
                start,
                Offset(start.0 + i64::from(is_catching_up)),
                self.now_ms,
            );
        }
    }

    fn rounds(&mut self, count: u32) {
        for _ in 0..count {
            self.now_ms += 10_000;

            let mut idle = IdleProducers::default();
            self.log.age_producers(&mut idle, self.now_ms);

            if let Some(rounds) = self.budget.rounds_to_expire(&idle) {
                self.log.expire_producers_early(rounds);
            }
        }
    }

    fn ids(&self) -> Vec<i64> {
        self.log
            .producers()
            .iter()
            .map(|state| state.producer_id.0)
            .collect()
    }
}

#[test]
fn only_new_producers_are_refused() {
    let mut node = Node::on(&disk(1));
    assert_eq!(node.flood(0..1000), 57);
    assert_eq!(node.budget.used_bytes(), BUDGET_BYTES + 64);
    assert_eq!(
        (node.send(1000, 0), node.send(0, 0), node.send(0, 1)),
        (REFUSED, DUPLICATE, WRITTEN)
    );
    assert_eq!(
        node.append(&build(BatchBuilder::default(), NOW)),
        WRITTEN,
        "without a producer"
    );
    assert_eq!(
        node.append(&transactional(2000, -1)),
        WRITTEN,
        "of a coordinator"
    );

    for producer_id in 2000..3000 {
        assert_eq!(node.append(&marker(producer_id)), WRITTEN);
    }

    assert!(node.budget.used_bytes() <= BUDGET_BYTES * 5 / 4);
    drop(node.log);
    assert_eq!(node.budget.used_bytes(), 0);
}

#[test]
fn longest_idle_producers_expire_once_they_no_longer_retry() {
    let mut node = Node::on(&disk(1));
    assert_eq!(node.append(&transactional(0, 0)), WRITTEN);
    assert_eq!(node.append(&batch(1, 0, NOW + 3_600_000)), WRITTEN);

    node.flood(2..30);
    node.rounds(1);
    node.flood(30..50);
    node.send(2, 1).unwrap();
    node.rounds(29);
    assert_eq!(node.ids().len(), 50, "whatever their timestamps say");

    node.rounds(100);
    assert_eq!(
        node.ids(),
        [0, 2].into_iter().chain(30..50).collect::<Vec<_>>()
    );
    assert_eq!(node.send(3, 1), WRITTEN, "an expired producer continues");
}

#[test]
fn batch_does_not_overtake_a_refused_one() {
    // With many others, there is no room to note the refusal.
    for (others, first) in [(0, 0), (0, 7), (0, i32::MAX), (100, 0)] {
        let mut node = Node::on(&disk(1));
        node.flood(0..57);
        node.rounds(30);
        node.flood(100..100 + others);

        let second = first.checked_add(1).unwrap_or(0);
        assert_eq!(node.send(99, first), REFUSED);

        node.rounds(1);
        assert_eq!(node.send(98, 0), WRITTEN, "there is room again");
        assert_eq!(node.send(99, second), REFUSED);
        assert_eq!(
            (node.send(99, first), node.send(99, second)),
            (WRITTEN, WRITTEN)
        );
        assert_eq!(node.send(0, 1), if others == 0 { WRITTEN } else { REFUSED });

        node.rounds(6);
        assert_eq!(
            node.send(1, 1),
            WRITTEN,
            "nothing that was sent before is in flight any more"
        );
    }
}

#[test]
fn verifications_count_and_their_refusal_can_be_retried() {
    let mut node = Node::on(&disk(1));
    let verify = |node: &mut Node, producer_id| {
        let mut batch = transactional(producer_id, 0);
        batch.transaction = node
            .log
            .begin_verification(&batch.header, true, node.now_ms)
            .unwrap();

        batch
    };

    for producer_id in 0..1000 {
        verify(&mut node, producer_id);
    }

    assert_eq!(node.budget.used_bytes(), BUDGET_BYTES + 64);

    let refused = verify(&mut node, 1000);
    node.rounds(30);
    assert_eq!(node.budget.used_bytes(), 0);
    assert_eq!(
        node.append(&refused),
        REFUSED,
        "there is room, but no verification"
    );

    let again = verify(&mut node, 1000);
    assert_eq!(node.append(&again), WRITTEN);
}

#[test]
fn start_keeps_all_producers_that_fit() {
    let disk = disk(1);
    Node::on(&disk).follow(0..57, NOW, false);

    let mut node = Node::on(&disk);
    node.rounds(30);
    assert_eq!(
        (node.ids().len(), node.send(0, 0), node.send(99, 0)),
        (57, DUPLICATE, REFUSED)
    );

    node.rounds(1);
    assert_eq!(
        node.send(99, 0),
        WRITTEN,
        "the others have had five minutes"
    );
    assert_eq!(
        node.send(0, 0),
        DUPLICATE,
        "a producer that retries is not idle"
    );
}

#[test]
fn past_producers_with_old_timestamps_make_room_unless_they_retry_in_time() {
    let restarted = || {
        let disk = disk(1);
        Node::on(&disk).flood(0..57);
        Node::on(&disk)
    };
    let mut caught_up = Node::on(&disk(1));
    caught_up.follow(0..57, HOUR_AGO, true);

    for mut node in [restarted(), caught_up] {
        assert_eq!(node.send(1, 1), WRITTEN);

        node.rounds(7);
        assert_eq!(
            (node.ids().len(), node.send(0, 0), node.send(99, 0)),
            (57, DUPLICATE, REFUSED)
        );

        node.rounds(1);
        assert_eq!(node.send(99, 0), WRITTEN);
        assert_eq!(
            (node.send(0, 0), node.send(1, 1), node.send(56, 0)),
            (DUPLICATE, DUPLICATE, DUPLICATE)
        );
    }
}

#[test]
fn expired_producer_continues_after_a_transaction_that_wrote_nothing_here() {
    let mut node = Node::on(&disk(1));
    assert_eq!(
        (node.append(&transactional(0, 0)), node.append(&marker(0))),
        (WRITTEN, WRITTEN)
    );

    node.append(&marker(1)).unwrap();
    assert_eq!(
        node.append(&transactional(1, 1)),
        Err(ErrorCode::OutOfOrderSequenceNumber),
        "nothing has expired"
    );

    node.flood(2..50);
    node.rounds(31);
    assert_eq!(node.ids(), [0; 0]);
    assert_eq!(
        (node.append(&marker(0)), node.append(&transactional(0, 1))),
        (WRITTEN, WRITTEN)
    );
    assert_eq!(
        node.append(&transactional(0, 3)),
        Err(ErrorCode::OutOfOrderSequenceNumber)
    );
}

#[test]
fn replay_keeps_recent_producers_and_open_transactions() {
    let disk = disk(1);
    let mut batches = vec![transactional(0, 0)];

    // Batches after a recent batch are recent, too.
    batches.extend((1..1040).map(|id| batch(id, 0, if id == 1000 { NOW } else { HOUR_AGO })));
    open(&disk, None).append_as_leader(&batches.iter().collect::<Vec<_>>(), LeaderEpoch(0), NOW);

    let mut node = Node::on(&disk);
    for end in [1040, 1030] {
        node.log.truncate_to(Offset(end)).unwrap();

        let ids = node.ids();
        assert!(
            ids.len() <= 80 && ids[0] == 0 && ids.ends_with(&(1000..end).collect::<Vec<_>>()),
            "{ids:?}"
        );
        assert_eq!(node.budget.used_bytes(), ids.len() * 256 + 64);
    }
}

#[test]
fn followers_take_everything_and_forget_only_far_beyond_the_budget() {
    let mut node = Node::on(&disk(1));
    node.follow(0..160, HOUR_AGO, false);
    assert_eq!(node.ids().len(), 160);

    node.follow(160..1000, NOW, false);

    let ids = node.ids();
    assert!(
        ids.len() <= 208 && ids.ends_with(&(840..1000).collect::<Vec<_>>()),
        "{ids:?}"
    );

    let mut node = Node::on(&disk(2));
    node.follow(0..1000, HOUR_AGO, true);
    assert!(
        node.ids().len() <= 108,
        "a follower that catches up goes by the timestamps"
    );
    assert_eq!(node.send(999, 0), DUPLICATE);
}
