//! What happens to the batches that a producer has sent behind a refused one.

use std::time::Duration;

use dohle_config::TopicConfig;
use dohle_model::{BrokerId, PartitionEpoch};
use dohle_protocol::ErrorCode::{self, NotEnoughReplicas, NotLeaderOrFollower, OutOfOrderSequenceNumber};
use dohle_protocol::record_batch::BatchBuilder;
use dohle_protocol::transactions::TransactionCheck;
use dohle_protocol::validation::ValidatedBatch;
use tokio::time::advance;

use super::leadership::follow;
use super::{Fixture, fixture, lead};
use crate::append_completion::AppendCompletion;
use crate::append_queue::RequiredAcks;

fn batch((id, epoch): (i64, i16), sequence: i32) -> ValidatedBatch {
    let mut builder = BatchBuilder::default().producer(id, epoch, sequence);
    builder.record(1, None, Some(b"v"), &[]);
    ValidatedBatch::own(builder.build(), TransactionCheck::Nothing).unwrap()
}

/// Appends batches in one write, and returns their offsets.
fn write(fixture: &Fixture, batches: impl ExactSizeIterator<Item = ValidatedBatch>) -> Vec<Result<i64, ErrorCode>> {
    let completion = AppendCompletion::new(batches.len());
    for (index, batch) in batches.enumerate() {
        fixture.partition.enqueue_append(batch, RequiredAcks::AllToldEarly, &completion, index, None);
    }
    fixture.partition.drain_appends();
    let results = completion.take_results().into_iter();
    results.map(|result| result.map(|it| it.base_offset.0).map_err(|error| error.error_code())).collect()
}

fn send_as(fixture: &Fixture, producer: (i64, i16), sequences: &[i32]) -> Vec<Result<i64, ErrorCode>> {
    write(fixture, sequences.iter().map(|sequence| batch(producer, *sequence)))
}

/// Sends batches whose connection has carried requests of their producer before.
fn send_behind(fixture: &Fixture, producer: (i64, i16), sequences: &[i32]) -> Vec<Result<i64, ErrorCode>> {
    let behind = |sequence: &i32| ValidatedBatch { follows_request: true, ..batch(producer, *sequence) };
    write(fixture, sequences.iter().map(behind))
}

fn send(fixture: &Fixture, sequences: &[i32]) -> Vec<Result<i64, ErrorCode>> {
    send_as(fixture, (7, 0), sequences)
}

/// A leader that has `written` some sequences, and has `refused` others while its ISR was too small.
async fn recovered(written: &[i32], refused: &[i32]) -> Fixture {
    let fixture = fixture(TopicConfig { min_insync_replicas: 2, ..TopicConfig::default() });
    let both = [1, 2].map(BrokerId);
    lead(&fixture.partition, &[1, 2], &[1, 2], 1);
    assert!(send(&fixture, written).iter().all(Result::is_ok));
    fixture.partition.update_replicas(PartitionEpoch(2), &both, &both[..1]);
    assert!(send(&fixture, refused).iter().all(|result| *result == Err(NotEnoughReplicas)));
    advance(Duration::from_secs(30)).await;
    fixture.partition.update_replicas(PartitionEpoch(3), &both, &both);
    fixture
}

#[tokio::test(start_paused = true)]
async fn later_batches_get_the_error_of_the_refused_one_until_it_comes_again() {
    let fixture = recovered(&[0], &[1, 2]).await;
    assert_eq!(send_as(&fixture, (8, 0), &[5, 7]), [Ok(1), Err(OutOfOrderSequenceNumber)], "another producer");
    assert_eq!(send(&fixture, &[3, 4]), [Err(NotEnoughReplicas); 2]);
    assert_eq!(send(&fixture, &[1, 2, 3, 5]), [Ok(2), Ok(3), Ok(4), Err(OutOfOrderSequenceNumber)]);
}

#[tokio::test(start_paused = true)]
async fn second_batch_of_an_unknown_producer_does_not_pass_the_first() {
    let fixture = recovered(&[], &[0]).await;
    assert_eq!(send(&fixture, &[1, 0, 1]), [Err(NotEnoughReplicas), Ok(0), Ok(1)]);
}

#[tokio::test(start_paused = true)]
async fn refused_batch_that_is_in_the_log_holds_nothing_up() {
    assert_eq!(send(&recovered(&[0, 1], &[0]).await, &[1]), [Ok(1)]);
    assert_eq!(send(&recovered(&[i32::MAX], &[i32::MAX]).await, &[0, 1]), [Ok(1), Ok(2)]);
}

#[tokio::test(start_paused = true)]
async fn gap_before_the_refused_batch_is_reported_at_once() {
    assert_eq!(send(&recovered(&[0], &[5]).await, &[5]), [Err(OutOfOrderSequenceNumber)]);
}

#[tokio::test(start_paused = true)]
async fn refusal_ends_with_the_epoch_or_after_a_minute() {
    assert_eq!(send_as(&recovered(&[], &[0]).await, (7, 1), &[1]), [Ok(0)]);
    let fixture = recovered(&[0], &[1]).await;
    assert_eq!(send(&fixture, &[2]), [Err(NotEnoughReplicas)]);
    advance(Duration::from_secs(30)).await;
    assert_eq!(send(&fixture, &[3]), [Err(OutOfOrderSequenceNumber)]);
}

#[tokio::test(start_paused = true)]
async fn producer_that_gives_up_the_refused_batch_learns_of_the_gap_with_its_next_retry() {
    let fixture = recovered(&[0], &[1]).await;
    assert_eq!(send(&fixture, &[2, 2]), [Err(NotEnoughReplicas), Err(OutOfOrderSequenceNumber)]);
}

#[tokio::test(start_paused = true)]
async fn refusals_of_a_follower_and_of_a_full_disk_count_too() {
    let fixture = fixture(TopicConfig::default());
    follow(&fixture.partition, 1);
    assert_eq!(send(&fixture, &[0]), [Err(NotLeaderOrFollower)]);
    lead(&fixture.partition, &[1], &[1], 2);
    advance(Duration::from_secs(30)).await;
    assert_eq!(send(&fixture, &[1, 0]), [Err(NotLeaderOrFollower), Ok(0)]);
    fixture.disk.set_capacity_bytes(Some(fixture.disk.used_bytes()));
    assert_eq!(send(&fixture, &[1]), [Err(NotEnoughReplicas)]);
    fixture.disk.set_capacity_bytes(None);
    assert_eq!(send(&fixture, &[2, 1]), [Err(NotEnoughReplicas), Ok(1)]);
}

#[tokio::test(start_paused = true)]
async fn unknown_producer_waits_for_a_predecessor_whose_refusal_was_not_noted() {
    let fixture = recovered(&[], &[]).await;
    assert_eq!(send_behind(&fixture, (7, 0), &[1, 2]), [Err(NotLeaderOrFollower); 2]);
    assert_eq!(send_behind(&fixture, (7, 0), &[3]), [Err(NotLeaderOrFollower)]);
    assert_eq!(send_behind(&fixture, (7, 0), &[0, 1, 2, 3]), [Ok(0), Ok(1), Ok(2), Ok(3)]);
    assert_eq!(send_behind(&fixture, (7, 0), &[5]), [Err(OutOfOrderSequenceNumber)], "it is known now");
    assert_eq!(send_behind(&fixture, (8, 0), &[0, 1]), [Ok(4), Ok(5)], "the first batch is in the same write");
}

#[tokio::test(start_paused = true)]
async fn expired_producer_continues_with_its_first_retry() {
    let fixture = recovered(&[], &[]).await;
    assert_eq!(send_behind(&fixture, (7, 0), &[40, 41]), [Err(NotLeaderOrFollower); 2]);
    assert_eq!(send_behind(&fixture, (7, 0), &[40, 41]), [Ok(0), Ok(1)]);
}

#[tokio::test(start_paused = true)]
async fn refusal_in_an_earlier_epoch_does_not_make_a_batch_a_retry() {
    let fixture = recovered(&[], &[5]).await;
    assert_eq!(send_behind(&fixture, (7, 1), &[1, 0, 1]), [Err(NotLeaderOrFollower), Ok(0), Ok(1)]);
}

#[tokio::test(start_paused = true)]
async fn unknown_producer_is_accepted_if_its_refusal_cannot_be_remembered() {
    let fixture = recovered(&[], &[]).await;
    for id in 0..10_000 {
        assert_eq!(send_behind(&fixture, (id, 0), &[1]), [Err(NotLeaderOrFollower)]);
    }
    assert_eq!(send_behind(&fixture, (10_000, 0), &[1]), [Ok(0)]);
}

#[tokio::test(start_paused = true)]
async fn gap_at_a_new_leader_holds_up_later_batches_beyond_its_first_seconds() {
    let fixture = recovered(&[0], &[]).await;
    follow(&fixture.partition, 2);
    lead(&fixture.partition, &[1, 2], &[1, 2], 3);
    assert_eq!(send(&fixture, &[2]), [Err(NotLeaderOrFollower)]);
    advance(Duration::from_secs(3)).await;
    assert_eq!(send(&fixture, &[3, 1, 2, 3]), [Err(NotLeaderOrFollower), Ok(1), Ok(2), Ok(3)]);
}
