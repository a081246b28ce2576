//! DeleteRecords on a partition.

use std::time::Duration;

use dohle_config::{CleanupPolicy, TopicConfig};
use dohle_model::{BrokerId, Offset};
use dohle_protocol::ErrorCode;
use tokio::time::timeout;

use super::{append, end, fetched, fixture, lead, offloaded, read};
use crate::partition::fetch_waiters::{AwaitedEnd, FetchWaiter};
use crate::partition::leading::append_queue::RequiredAcks;
use crate::partition::leading::record_deletion::DeleteRecordsError;
use crate::partition::{CloseReason, PartitionError};

fn none_is_live(_: BrokerId) -> bool {
    false
}

#[tokio::test(start_paused = true)]
async fn delete_records_raises_the_log_start_and_never_lowers_it() {
    let fixture = fixture(TopicConfig::default());
    let partition = &fixture.partition;
    for value in ["a", "b", "c"] {
        append(partition, value, RequiredAcks::All).await.unwrap();
    }

    let start = || partition.reader().log_start_offset();
    assert_eq!(
        partition.delete_records(Some(Offset(2))).unwrap(),
        Offset(2)
    );

    let low = || partition.low_watermark(none_is_live).unwrap();
    assert_eq!((start(), low()), (Offset(2), Some(Offset(0))));
    partition.on_log_start_stored(Offset(2));
    assert_eq!(low(), Some(Offset(2)));

    let below = read(partition, Offset(1), 1000).unwrap_err();
    assert_eq!(below.error_code(), ErrorCode::OffsetOutOfRange);
    assert_eq!(
        partition.delete_records(Some(Offset(1))).unwrap(),
        Offset(1),
        "already deleted"
    );
    assert_eq!(start(), Offset(2));
    assert_eq!(
        partition.delete_records(None).unwrap(),
        Offset(3),
        "all committed records"
    );
    assert_eq!((start(), end(partition)), (Offset(3), Offset(3)));

    let appended = append(partition, "d", RequiredAcks::All).await.unwrap();
    assert_eq!(
        (appended.base_offset, appended.log_start_offset),
        (Offset(3), Offset(3))
    );
}

#[tokio::test(start_paused = true)]
async fn only_committed_records_can_be_deleted() {
    let fixture = fixture(TopicConfig::default());
    let partition = &fixture.partition;
    append(partition, "a", RequiredAcks::All).await.unwrap();
    lead(partition, &[1, 2], &[1, 2], 1);
    append(partition, "b", RequiredAcks::Leader).await.unwrap();

    for offset in [-2, -1, 2, 3] {
        let refused = partition.delete_records(Some(Offset(offset))).unwrap_err();
        assert!(
            matches!(
                refused,
                DeleteRecordsError::OutOfRange {
                    high_watermark: Offset(1),
                    ..
                }
            ),
            "{refused}"
        );
        assert_eq!(refused.error_code(), ErrorCode::OffsetOutOfRange);
    }

    assert_eq!(partition.reader().log_start_offset(), Offset(0));
    assert_eq!(partition.delete_records(None).unwrap(), Offset(1));
}

#[tokio::test(start_paused = true)]
async fn records_of_a_compacted_topic_cannot_be_deleted() {
    for (compact, delete, is_allowed) in [
        (true, false, false),
        (true, true, true),
        (false, true, true),
        (false, false, true),
    ] {
        let cleanup_policy = CleanupPolicy { compact, delete };
        let fixture = fixture(TopicConfig {
            cleanup_policy,
            ..TopicConfig::default()
        });
        append(&fixture.partition, "a", RequiredAcks::All)
            .await
            .unwrap();

        match fixture.partition.delete_records(Some(Offset(1))) {
            Ok(_) => assert!(is_allowed),
            Err(error) => assert_eq!(
                (error.error_code(), is_allowed),
                (ErrorCode::PolicyViolation, false)
            ),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn low_watermark_follows_live_replicas_and_wakes_waiting_requests() {
    let fixture = fixture(TopicConfig::default());
    let partition = &fixture.partition;
    append(partition, "a", RequiredAcks::All).await.unwrap();
    lead(partition, &[1, 2, 3], &[1, 2], 1);

    let waiter = FetchWaiter::new(AwaitedEnd::HighWatermark);
    partition.watch(&waiter);
    partition.delete_records(Some(Offset(1))).unwrap();
    timeout(Duration::from_secs(1), waiter.woken())
        .await
        .expect("the log start has moved");

    partition.on_log_start_stored(Offset(1));
    timeout(Duration::from_secs(1), waiter.woken())
        .await
        .expect("the log start is stored");

    let low = || partition.low_watermark(|id| id == BrokerId(2)).unwrap();
    assert_eq!(low(), None);

    fetched(partition, 2, 1, Some(0));
    assert_eq!(low(), Some(Offset(0)));

    timeout(Duration::from_secs(1), waiter.woken())
        .await
        .expect("the follower has reported its log start");
    fetched(partition, 2, 1, Some(1));
    timeout(Duration::from_secs(1), waiter.woken())
        .await
        .expect("the follower has deleted the record");

    assert_eq!(low(), Some(Offset(1)));
    assert_eq!(
        partition.low_watermark(|_| true).unwrap(),
        None,
        "broker 3 has not reported its log start"
    );

    partition.unwatch(&waiter);
}

#[tokio::test(start_paused = true)]
async fn only_the_leader_deletes_records() {
    let fixture = fixture(TopicConfig::default());
    let partition = &fixture.partition;
    append(partition, "a", RequiredAcks::All).await.unwrap();
    partition.resign();

    let refused = partition.delete_records(None).unwrap_err();
    assert!(
        matches!(
            refused,
            DeleteRecordsError::Partition(PartitionError::NotLeader)
        ),
        "{refused}"
    );
    assert!(partition.low_watermark(none_is_live).is_err());
    assert_eq!(
        partition.producers().unwrap(),
        [],
        "the log is still hosted here"
    );

    partition.close(CloseReason::NotHosted);
    assert!(matches!(
        partition.producers(),
        Err(PartitionError::NotHosted)
    ));
}

#[tokio::test(start_paused = true)]
async fn failed_deletion_takes_the_directory_offline() {
    let fixture = fixture(TopicConfig::default());
    append(&fixture.partition, "a", RequiredAcks::All)
        .await
        .unwrap();

    // Raising the log start rewrites the epoch file.
    fixture.disk.fail_after(Some(0));

    let refused = offloaded(&fixture, |partition| partition.delete_records(None))
        .await
        .unwrap_err();
    assert_eq!(refused.error_code(), ErrorCode::KafkaStorageError);
    assert!(fixture.directory.failure().is_some());
}
