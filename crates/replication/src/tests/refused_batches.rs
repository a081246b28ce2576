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

/// Appends a record for each sequence in one write, and returns their offsets.
fn send_as(fixture: &Fixture, (id, epoch): (i64, i16), sequences: &[i32]) -> Vec<Result<i64, ErrorCode>> {
    let completion = AppendCompletion::new(sequences.len());
    for (index, sequence) in sequences.iter().enumerate() {
        let mut builder = BatchBuilder::default().producer(id, epoch, *sequence);
        builder.record(1, None, Some(b"v"), &[]);
        let batch = ValidatedBatch::own(builder.build(), TransactionCheck::Nothing).unwrap();
        fixture.partition.enqueue_append(batch, RequiredAcks::AllToldEarly, &completion, index, None);
    }
    fixture.partition.drain_appends();
    let results = completion.take_results().into_iter();
    results.map(|result| result.map(|it| it.base_offset.0).map_err(|error| error.error_code())).collect()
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
