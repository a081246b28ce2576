//! When appends complete, and when they are committed.

use std::sync::Arc;
use std::time::Duration;

use dohle_config::TopicConfig;
use dohle_model::{BrokerId, LeaderEpoch, Offset, PartitionEpoch};
use tokio::time::timeout;

use super::{append, batch, end, fetched, fixture, lead, read, start_append, unsynced};
use crate::partition::fetch_waiters::{AwaitedEnd, FetchWaiter};
use crate::partition::leading::append_completion::ProduceError;
use crate::partition::leading::append_queue::RequiredAcks;
use crate::partition::locked_log::LockedLog;

#[tokio::test(start_paused = true)]
async fn sole_replica_commits_appends_immediately() {
    let fixture = fixture(unsynced());
    let appended = append(&fixture.partition, "a", RequiredAcks::All)
        .await
        .unwrap();
    assert_eq!(appended.base_offset, Offset(0));

    let appended = append(&fixture.partition, "b", RequiredAcks::Leader)
        .await
        .unwrap();
    assert_eq!(appended.base_offset, Offset(1));
    assert_eq!(fixture.partition.high_watermark(), Offset(2));

    let slice = read(&fixture.partition, Offset(1), 1000).unwrap();
    assert!(slice.size_bytes > 0);
}

#[tokio::test(start_paused = true)]
async fn appends_queued_while_the_log_is_locked_are_written_on_unlock() {
    let fixture = fixture(unsynced());
    let partition = &fixture.partition;
    let log = LockedLog::for_test(partition);
    let left = start_append(partition, "a", RequiredAcks::All);
    assert!(!left.is_complete());
    drop(log);
    assert!(left.is_complete());

    partition.close(crate::partition::CloseReason::NotHosted);

    let log = LockedLog::for_test(partition);
    let late = start_append(partition, "b", RequiredAcks::Leader);
    drop(log);
    assert!(late.is_complete(), "rejected");
}

#[tokio::test(start_paused = true)]
async fn result_after_a_timeout_is_ignored() {
    let fixture = fixture(TopicConfig {
        flush_messages: 1,
        ..TopicConfig::default()
    });
    let partition = &fixture.partition;
    let impatient = start_append(partition, "a", RequiredAcks::All);
    impatient.expire();

    assert!(matches!(
        impatient.take_results()[..],
        [Err(ProduceError::TimedOut { appended: Some(_) })]
    ));

    // The flush finishes only now and completes the expired append.
    let next = timeout(
        Duration::from_secs(60),
        append(partition, "b", RequiredAcks::All),
    )
    .await
    .expect("completed");

    assert_eq!(next.unwrap().base_offset, Offset(1));
    assert_eq!(partition.high_watermark(), Offset(2));
}

#[tokio::test(start_paused = true)]
async fn acks_all_waits_for_the_followers() {
    let fixture = fixture(unsynced());
    let partition = &fixture.partition;
    lead(partition, &[1, 2], &[1, 2], 1);

    let all = start_append(partition, "a", RequiredAcks::All);
    assert!(!all.is_complete());
    assert!(start_append(partition, "b", RequiredAcks::Leader).is_complete());
    assert!(start_append(partition, "c", RequiredAcks::AllToldEarly).is_complete());
    assert_eq!(partition.high_watermark(), Offset(0));

    fetched(partition, 2, 1, None);
    assert!(all.is_complete());
    assert_eq!(all.take_results().remove(0).unwrap().base_offset, Offset(0));
    assert_eq!(
        partition.high_watermark(),
        Offset(1),
        "no further than the follower"
    );

    partition.update_replicas(PartitionEpoch(2), &[1, 2].map(BrokerId), &[1].map(BrokerId));
    assert_eq!(
        partition.high_watermark(),
        Offset(3),
        "the follower has left the ISR"
    );
}

#[tokio::test(start_paused = true)]
async fn acks_all_requires_min_insync_replicas() {
    let fixture = fixture(TopicConfig {
        min_insync_replicas: 2,
        ..TopicConfig::default()
    });
    let partition = &fixture.partition;
    lead(partition, &[1, 2], &[1], 1);

    for acks in [RequiredAcks::All, RequiredAcks::AllToldEarly] {
        let refused = append(partition, "a", acks).await.unwrap_err();
        assert!(
            matches!(
                refused,
                ProduceError::NotEnoughReplicas {
                    insync: 1,
                    required: 2
                }
            ),
            "{refused:?}"
        );
    }

    assert_eq!(end(partition), Offset(0));

    append(partition, "b", RequiredAcks::Leader).await.unwrap();
    assert_eq!(
        partition.high_watermark(),
        Offset(0),
        "not committed, so not visible"
    );
}

#[tokio::test(start_paused = true)]
async fn by_default_only_the_commit_waits_for_the_disk() {
    let fixture = fixture(TopicConfig::default());
    let partition = &fixture.partition;
    assert!(start_append(partition, "a", RequiredAcks::Leader).is_complete());

    let committed = start_append(partition, "b", RequiredAcks::All);
    assert!(!committed.is_complete());
    assert_eq!(partition.high_watermark(), Offset(0));

    committed.wait().await;
    assert_eq!(partition.high_watermark(), Offset(2));
    assert_eq!(partition.reader().durable_end(), Offset(2));
}

#[tokio::test(start_paused = true)]
async fn records_from_before_syncs_were_turned_on_get_theirs() {
    let fixture = fixture(unsynced());
    let partition = &fixture.partition;
    lead(partition, &[1, 2], &[1, 2], 1);
    let waiting = start_append(partition, "a", RequiredAcks::All);

    partition.set_config(Arc::default());
    fetched(partition, 2, 1, None);
    assert!(!waiting.is_complete());

    waiting.wait().await;
    assert_eq!(partition.reader().durable_end(), Offset(1));
}

#[tokio::test(start_paused = true)]
async fn flush_messages_limits_the_acknowledged_records_that_are_on_their_way_to_the_disk() {
    let fixture = fixture(TopicConfig {
        flush_messages: 3,
        ..TopicConfig::default()
    });

    let append = |value| start_append(&fixture.partition, value, RequiredAcks::Leader);
    let are_complete = ["a", "b", "c"].map(|value| append(value).is_complete());
    assert_eq!(are_complete, [true, true, false]);
}

#[tokio::test(start_paused = true)]
async fn with_flush_messages_records_are_acknowledged_and_visible_only_once_on_disk() {
    let fixture = fixture(TopicConfig {
        flush_messages: 1,
        ..TopicConfig::default()
    });
    let partition = &fixture.partition;
    let first = start_append(partition, "a", RequiredAcks::Leader);
    let second = start_append(partition, "b", RequiredAcks::All);
    assert!(!first.is_complete() && !second.is_complete());
    assert_eq!(
        (end(partition), partition.high_watermark()),
        (Offset(2), Offset(0))
    );

    first.wait().await;
    second.wait().await;
    assert_eq!(partition.high_watermark(), Offset(2));
    assert_eq!(partition.recovery_point(), Offset(2));
}

#[tokio::test(start_paused = true)]
async fn records_that_may_need_a_flush_are_not_committed_early() {
    let fixture = fixture(TopicConfig {
        flush_messages: 1,
        ..TopicConfig::default()
    });
    let partition = &fixture.partition;

    // The state while an append is being written: the log has grown, but it is not yet known
    // whether a flush must follow.
    {
        let mut log = LockedLog::for_test(partition);
        partition.write_records(&mut log, 0, |log| {
            log.append_as_leader(&[&batch("a")], LeaderEpoch(0), 0)
                .remove(0)
                .unwrap();
            assert_eq!(end(partition), Offset(1));

            partition.update_replicas(PartitionEpoch(1), &[BrokerId(1)], &[BrokerId(1)]);
            assert_eq!(partition.high_watermark(), Offset(0));
        });
    }

    append(partition, "b", RequiredAcks::All).await.unwrap();
    assert_eq!(
        (partition.high_watermark(), partition.recovery_point()),
        (Offset(2), Offset(2))
    );
}

#[tokio::test(start_paused = true)]
async fn timeout_reports_the_position_of_the_batch() {
    let fixture = fixture(TopicConfig::default());
    let partition = &fixture.partition;
    lead(partition, &[1, 2], &[1, 2], 1);
    append(partition, "a", RequiredAcks::Leader).await.unwrap();

    let all = start_append(partition, "b", RequiredAcks::All);
    all.expire();

    match all.take_results().remove(0) {
        Err(ProduceError::TimedOut {
            appended: Some(appended),
        }) => assert_eq!(appended.base_offset, Offset(1)),
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn commit_wakes_a_waiting_fetch() {
    let fixture = fixture(TopicConfig::default());
    let partition = &fixture.partition;
    lead(partition, &[1, 2], &[1, 2], 1);

    let waiter = FetchWaiter::new(AwaitedEnd::HighWatermark);
    partition.watch(&waiter);
    append(partition, "a", RequiredAcks::Leader).await.unwrap();
    timeout(Duration::from_secs(1), waiter.woken())
        .await
        .expect_err("not committed yet");

    fetched(partition, 2, 1, None);
    timeout(Duration::from_secs(1), waiter.woken())
        .await
        .expect("committed");
    partition.unwatch(&waiter);
}
