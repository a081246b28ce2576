//! What happens to the batches that a producer has sent after a refused one.

use std::time::Duration;

use dohle_config::TopicConfig;
use dohle_model::{BrokerId, LeaderEpoch, Offset, PartitionEpoch, PartitionIndex};
use dohle_protocol::ErrorCode::{
    self, NotEnoughReplicas, NotLeaderOrFollower, OutOfOrderSequenceNumber,
};
use dohle_protocol::record_batch::BatchBuilder;
use dohle_protocol::transactions::TransactionCheck;
use dohle_protocol::validation::ValidatedBatch;
use tokio::time::advance;

use super::leadership::follow;
use super::manager::{FOLDERS, Metadata, id, new_world, start, topic};
use super::{Fixture, fixture, lead};
use crate::partition::Partition;
use crate::partition::following::Follower;
use crate::partition::leading::append_completion::AppendCompletion;
use crate::partition::leading::append_queue::RequiredAcks;
use crate::partition::leading::refused_batches::RequestedTopic;

fn batch((id, epoch): (i64, i16), sequence: i32) -> ValidatedBatch {
    let mut builder = BatchBuilder::default().producer(id, epoch, sequence);
    builder.record(1, None, Some(b"v"), &[]);
    ValidatedBatch::own(builder.build(), TransactionCheck::Nothing).unwrap()
}

/// Appends batches in one write, and returns their offsets.
fn write(
    partition: &Partition,
    batches: impl ExactSizeIterator<Item = ValidatedBatch>,
) -> Vec<Result<i64, ErrorCode>> {
    let completion = AppendCompletion::new(batches.len());
    for (index, batch) in batches.enumerate() {
        partition.enqueue_append(batch, RequiredAcks::AllToldEarly, &completion, index, None);
    }

    partition.drain_appends();

    let results = completion.take_results().into_iter();
    results
        .map(|result| {
            result
                .map(|it| it.base_offset.0)
                .map_err(|error| error.error_code())
        })
        .collect()
}

fn send_as(
    fixture: &Fixture,
    producer: (i64, i16),
    sequences: &[i32],
) -> Vec<Result<i64, ErrorCode>> {
    write(
        &fixture.partition,
        sequences.iter().map(|sequence| batch(producer, *sequence)),
    )
}

fn send(fixture: &Fixture, sequences: &[i32]) -> Vec<Result<i64, ErrorCode>> {
    send_as(fixture, (7, 0), sequences)
}

/// A leader that has `written` some sequences, and has `refused` others while its ISR was too small.
async fn recovered(written: &[i32], refused: &[i32]) -> Fixture {
    let fixture = fixture(TopicConfig {
        min_insync_replicas: 2,
        ..TopicConfig::default()
    });
    let both = [1, 2].map(BrokerId);
    lead(&fixture.partition, &[1, 2], &[1, 2], 1);
    assert!(send(&fixture, written).iter().all(Result::is_ok));

    fixture
        .partition
        .update_replicas(PartitionEpoch(2), &both, &both[..1]);
    assert!(
        send(&fixture, refused)
            .iter()
            .all(|result| *result == Err(NotEnoughReplicas))
    );

    advance(Duration::from_secs(30)).await;
    fixture
        .partition
        .update_replicas(PartitionEpoch(3), &both, &both);

    fixture
}

#[tokio::test(start_paused = true)]
async fn later_batches_get_the_error_of_the_refused_one_until_it_comes_again() {
    let fixture = recovered(&[0], &[1, 2]).await;
    assert_eq!(
        send_as(&fixture, (8, 0), &[5, 7]),
        [Ok(1), Err(OutOfOrderSequenceNumber)],
        "another producer"
    );
    assert_eq!(send(&fixture, &[3, 4]), [Err(NotEnoughReplicas); 2]);
    assert_eq!(
        send(&fixture, &[1, 2, 3, 5]),
        [Ok(2), Ok(3), Ok(4), Err(OutOfOrderSequenceNumber)]
    );
}

#[tokio::test(start_paused = true)]
async fn second_batch_of_an_unknown_producer_does_not_pass_the_first() {
    let fixture = recovered(&[], &[0]).await;
    assert_eq!(
        send(&fixture, &[1, 0, 1]),
        [Err(NotEnoughReplicas), Ok(0), Ok(1)]
    );
}

#[tokio::test(start_paused = true)]
async fn refused_batch_that_is_in_the_log_holds_nothing_up() {
    assert_eq!(send(&recovered(&[0, 1], &[0]).await, &[1]), [Ok(1)]);
    assert_eq!(
        send(&recovered(&[i32::MAX], &[i32::MAX]).await, &[0, 1]),
        [Ok(1), Ok(2)]
    );
}

#[tokio::test(start_paused = true)]
async fn gap_before_the_refused_batch_is_reported_at_once() {
    assert_eq!(
        send(&recovered(&[0], &[5]).await, &[5]),
        [Err(OutOfOrderSequenceNumber)]
    );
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
    assert_eq!(
        send(&fixture, &[2, 2]),
        [Err(NotEnoughReplicas), Err(OutOfOrderSequenceNumber)]
    );
}

#[tokio::test(start_paused = true)]
async fn refusals_of_a_follower_and_of_a_full_disk_count_too() {
    let fixture = fixture(TopicConfig::default());
    follow(&fixture.partition, 1);
    assert_eq!(send(&fixture, &[0]), [Err(NotLeaderOrFollower)]);

    lead(&fixture.partition, &[1], &[1], 2);
    advance(Duration::from_secs(30)).await;
    assert_eq!(send(&fixture, &[1, 0]), [Err(NotLeaderOrFollower), Ok(0)]);

    fixture
        .disk
        .set_capacity_bytes(Some(fixture.disk.used_bytes()));
    assert_eq!(send(&fixture, &[1]), [Err(NotEnoughReplicas)]);

    fixture.disk.set_capacity_bytes(None);
    assert_eq!(send(&fixture, &[2, 1]), [Err(NotEnoughReplicas), Ok(1)]);
}

#[tokio::test(start_paused = true)]
async fn producer_without_a_failed_batch_gets_the_answer_of_kafka() {
    let fixture = recovered(&[], &[0]).await;
    assert_eq!(
        send_as(&fixture, (8, 0), &[40, 41]),
        [Ok(0), Ok(1)],
        "it has expired"
    );

    follow(&fixture.partition, 2);
    lead(&fixture.partition, &[1, 2], &[1, 2], 3);
    assert_eq!(
        send_as(&fixture, (8, 0), &[43]),
        [Err(OutOfOrderSequenceNumber)],
        "a gap at a new leader"
    );
}

#[tokio::test(start_paused = true)]
async fn batch_that_waited_for_its_commit_holds_up_later_ones_only_if_it_was_truncated() {
    for (kept, expected) in [
        (0, [Err(NotLeaderOrFollower), Ok(0), Ok(1)]),
        (1, [Ok(1), Ok(0), Ok(1)]),
    ] {
        let fixture = recovered(&[], &[]).await;
        let partition = &fixture.partition;
        let undecided = AppendCompletion::new(1);
        partition.enqueue_append(batch((7, 0), 0), RequiredAcks::All, &undecided, 0, None);
        partition.drain_appends();

        // The request's timeout does not end the wait of its batch.
        undecided.expire();
        follow(partition, 2);
        Follower::new(partition, LeaderEpoch(2))
            .truncate(|| Offset(kept))
            .unwrap();
        lead(partition, &[1, 2], &[1, 2], 3);
        assert_eq!(send(&fixture, &[1, 0, 1]), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn refusal_from_before_the_partition_was_hosted_counts_by_name_and_by_id() {
    let (_, environment) = new_world(&FOLDERS);
    let mut metadata = Metadata::default();
    let manager = start(&environment, &FOLDERS, &metadata.0).await;

    let refusals = [
        (
            1,
            RequestedTopic::Name("t".into()),
            0,
            ErrorCode::UnknownTopicOrPartition,
        ),
        (2, RequestedTopic::Id(id(1)), 0, ErrorCode::UnknownTopicId),
        (
            3,
            RequestedTopic::Name("other".into()),
            0,
            ErrorCode::UnknownTopicOrPartition,
        ),
        (4, RequestedTopic::Id(id(1)), 1, NotLeaderOrFollower),
        (
            5,
            RequestedTopic::Id(id(1)),
            0,
            ErrorCode::TopicAuthorizationFailed,
        ),
    ];

    for (producer_id, topic, index, error) in refusals {
        manager.note_refusal(
            topic,
            PartitionIndex(index),
            &batch((producer_id, 0), 0).header,
            error,
        );
    }

    manager
        .apply(&metadata.change(&topic("t", 1, 1)), || {})
        .await;

    let partition = manager.partitions().remove(0);
    let second_batches = (1..6).map(|producer_id| batch((producer_id.into(), 0), 1));

    let expected = [
        Err(NotLeaderOrFollower),
        Err(NotLeaderOrFollower),
        Ok(0),
        Ok(1),
        Ok(2),
    ];

    assert_eq!(write(&partition, second_batches), expected);
    assert_eq!(
        write(
            &partition,
            [0, 1].into_iter().map(|sequence| batch((1, 0), sequence))
        ),
        [Ok(3), Ok(4)]
    );
}

#[tokio::test(start_paused = true)]
async fn batch_is_accepted_if_the_refusal_before_it_cannot_be_remembered() {
    let fixture = recovered(&[], &[]).await;
    for id in 0..=10_000 {
        fixture
            .partition
            .note_refusal(&batch((id, 0), 0).header, NotEnoughReplicas);
    }

    assert_eq!(
        send_as(&fixture, (9_999, 0), &[1]),
        [Err(NotEnoughReplicas)]
    );
    assert_eq!(send_as(&fixture, (10_000, 0), &[1]), [Ok(0)]);
}
