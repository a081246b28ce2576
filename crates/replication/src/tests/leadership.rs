//! Changes of leadership, and their effect on waiting requests.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use dohle_config::TopicConfig;
use dohle_model::{BrokerId, LeaderEpoch, Offset};
use dohle_seams::OffloadExt;
use dohle_seams::live::ThreadPool;

use super::{append, batch, end, fetched, fixture, lead, start_append, unsynced};
use crate::partition::fetch_waiters::{AwaitedEnd, FetchWaiter};
use crate::partition::following::{FetchedRecords, FollowedLeader, Follower, LeaderBounds};
use crate::partition::leading::append_completion::{AppendCompletion, ProduceError};
use crate::partition::leading::append_queue::RequiredAcks;
use crate::partition::leading::leader_state::FollowerFetch;
use crate::partition::{CloseReason, Partition, PartitionError};

/// A batch of one record as it is in the log of a leader.
pub(super) fn copied(offset: i64, leader_epoch: i32, value: &str) -> Bytes {
    let batch = batch(value);
    let prefix = batch.header.patched_prefix(offset, leader_epoch);
    [&prefix[..], &batch.bytes[prefix.len()..]].concat().into()
}

pub(super) fn follow(partition: &Partition, leader_epoch: i32) {
    partition.follow(FollowedLeader {
        leader: BrokerId(2),
        leader_epoch: LeaderEpoch(leader_epoch),
        retains_deletes: true,
        was_in_sync: true,
    });
}

pub(super) fn first_record(leader_epoch: i32, value: &str, bounds: LeaderBounds) -> FetchedRecords {
    let records = copied(0, leader_epoch, value);
    FetchedRecords {
        offset: Offset(0),
        sent_at: tokio::time::Instant::now(),
        records,
        bounds,
    }
}

#[tokio::test(start_paused = true)]
async fn resigning_leader_notifies_waiting_requests() {
    let fixture = fixture(TopicConfig::default());
    let partition = &fixture.partition;
    lead(partition, &[1, 2], &[1, 2], 1);

    let waiting = start_append(partition, "a", RequiredAcks::All);
    let fetch = FetchWaiter::new(AwaitedEnd::HighWatermark);
    partition.watch(&fetch);
    partition.resign();
    assert!(matches!(
        waiting.take_results().remove(0),
        Err(ProduceError::NotLeader)
    ));

    fetch.woken().await;
    assert!(matches!(
        partition.check_leadership(None),
        Err(PartitionError::NotLeader)
    ));
    assert!(matches!(
        append(partition, "b", RequiredAcks::Leader).await,
        Err(ProduceError::NotLeader)
    ));
    assert_eq!(end(partition), Offset(1), "only a leader appends");
}

#[tokio::test(start_paused = true)]
async fn stale_and_unknown_leader_epochs_are_rejected() {
    let fixture = fixture(TopicConfig::default());
    let partition = &fixture.partition;
    lead(partition, &[1], &[1], 5);
    assert_eq!(
        partition.check_leadership(Some(LeaderEpoch(5))).unwrap(),
        LeaderEpoch(5)
    );

    let fenced = partition.check_leadership(Some(LeaderEpoch(4)));
    assert!(matches!(
        fenced,
        Err(PartitionError::FencedLeaderEpoch { .. })
    ));

    let unknown = partition.check_leadership(Some(LeaderEpoch(6)));
    assert!(matches!(
        unknown,
        Err(PartitionError::UnknownLeaderEpoch { .. })
    ));
}

#[tokio::test(start_paused = true)]
async fn closed_partition_never_leads_again() {
    let fixture = fixture(TopicConfig::default());
    let partition = &fixture.partition;
    partition.close(CloseReason::NotHosted);
    lead(partition, &[1], &[1], 7);
    assert_eq!(partition.leader_epoch(), None);
    assert!(matches!(
        append(partition, "a", RequiredAcks::Leader).await,
        Err(ProduceError::NotHosted)
    ));
    assert!(matches!(
        partition.check_leadership(None),
        Err(PartitionError::NotHosted)
    ));
}

/// Replaces the record at offset 0 by a committed one of another leader.
fn replace_first_record(partition: &Partition, leader_epoch: i32) {
    follow(partition, leader_epoch);
    Follower::new(partition, LeaderEpoch(leader_epoch))
        .truncate(|| Offset(0))
        .unwrap();

    let bounds = LeaderBounds {
        high_watermark: Offset(1),
        log_start_offset: Offset(0),
    };
    Follower::new(partition, LeaderEpoch(leader_epoch))
        .append(&first_record(leader_epoch, "b", bounds))
        .unwrap();
    assert_eq!(partition.high_watermark(), Offset(1));
}

#[tokio::test(start_paused = true)]
async fn append_that_waits_for_the_disk_ends_with_its_leadership() {
    for leads_again in [false, true] {
        for acks in [RequiredAcks::All, RequiredAcks::Leader] {
            let fixture = fixture(TopicConfig {
                flush_messages: 1,
                ..TopicConfig::default()
            });
            let partition = &fixture.partition;
            let removed = start_append(partition, "a", acks);
            assert!(!removed.is_complete(), "the flush has not run yet");

            replace_first_record(partition, 1);

            if leads_again {
                lead(partition, &[1], &[1], 2);
            }

            // All flushes run meanwhile.
            tokio::time::sleep(Duration::from_secs(1)).await;

            let result = removed.take_results().remove(0);
            assert!(
                matches!(result, Err(ProduceError::NotLeader)),
                "{acks:?}, leads again: {leads_again}: {result:?}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn records_copied_as_a_follower_are_on_disk_before_a_leader_commits_more() {
    let fixture = fixture(TopicConfig {
        flush_messages: 1,
        ..TopicConfig::default()
    });
    let partition = &fixture.partition;
    follow(partition, 1);

    let bounds = LeaderBounds {
        high_watermark: Offset(0),
        log_start_offset: Offset(0),
    };
    Follower::new(partition, LeaderEpoch(1))
        .append(&first_record(1, "a", bounds))
        .unwrap();
    assert!(partition.awaits_flush());

    lead(partition, &[1], &[1], 2);
    assert_eq!(
        (partition.high_watermark(), partition.recovery_point()),
        (Offset(0), Offset(0))
    );

    append(partition, "b", RequiredAcks::All).await.unwrap();
    assert_eq!(
        (partition.high_watermark(), partition.recovery_point()),
        (Offset(2), Offset(2))
    );
}

#[tokio::test(start_paused = true)]
async fn leadership_goes_on_if_only_the_epoch_changes() {
    let fixture = fixture(unsynced());
    let partition = &fixture.partition;
    lead(partition, &[1, 2, 3], &[1, 2, 3], 5);

    let waiting = start_append(partition, "a", RequiredAcks::All);

    // A replica was removed.
    lead(partition, &[1, 2], &[1, 2], 6);
    assert_eq!(partition.leading_since(), Some(LeaderEpoch(5)));
    assert!(!waiting.is_complete());

    fetched(partition, 2, 1, None);
    waiting.take_results().remove(0).unwrap();

    for epoch in [5, 6] {
        assert_eq!(
            partition.committed_in(LeaderEpoch(epoch)).unwrap(),
            Offset(1)
        );
    }

    let waiting = start_append(partition, "b", RequiredAcks::All);

    // Another broker led in epoch 7.
    lead(partition, &[1, 2], &[1, 2], 8);
    assert!(matches!(
        waiting.take_results().remove(0),
        Err(ProduceError::NotLeader)
    ));
    assert_eq!(partition.leading_since(), Some(LeaderEpoch(8)));
    assert!(matches!(
        partition.committed_in(LeaderEpoch(6)),
        Err(PartitionError::FencedLeaderEpoch { .. })
    ));
}

#[tokio::test(start_paused = true)]
async fn batch_for_an_earlier_leadership_is_refused() {
    let fixture = fixture(unsynced());
    let partition = &fixture.partition;
    lead(partition, &[1], &[1], 3);

    for (epoch, is_accepted) in [(0, false), (3, true), (4, false)] {
        let completion = AppendCompletion::new(1);
        partition.enqueue_append(
            batch("a"),
            RequiredAcks::All,
            &completion,
            0,
            Some(LeaderEpoch(epoch)),
        );

        partition.drain_appends();
        assert_eq!(
            completion.take_results().remove(0).is_ok(),
            is_accepted,
            "epoch {epoch}"
        );
    }

    assert_eq!(end(partition), Offset(1));
}

/// A follower that always has the records of its last fetch is proposed for the ISR while others are being appended.
#[tokio::test(start_paused = true)]
async fn high_watermark_never_passes_a_follower_that_may_be_in_the_isr() {
    let fixture = fixture(TopicConfig::default());
    let threads = ThreadPool::new("test", 1);
    for round in 1..=1000 {
        lead(&fixture.partition, &[1, 2], &[1], 2 * round);

        let is_proposed = Arc::new(AtomicBool::new(false));
        let partition = Arc::clone(&fixture.partition);
        let sets = Arc::clone(&is_proposed);
        let following = threads.run(move || {
            loop {
                let offset = end(&partition);
                let fetch = FollowerFetch {
                    is_eligible: true,
                    ..FollowerFetch::new(BrokerId(2), None, offset)
                };
                if partition
                    .on_follower_fetch(&fetch, Duration::from_secs(30))
                    .is_some()
                {
                    sets.store(true, Ordering::SeqCst);
                    return offset;
                }
            }
        });

        let mut more = 3;
        while more > 0 {
            more -= i32::from(is_proposed.load(Ordering::SeqCst));
            drop(start_append(&fixture.partition, "a", RequiredAcks::Leader));
        }

        let offset = following.await;
        let high_watermark = fixture.partition.high_watermark();
        assert!(
            high_watermark <= offset,
            "round {round}: {high_watermark} is committed, the follower has {offset}"
        );
    }
}
