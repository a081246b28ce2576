//! The five operations, their errors, and the records that they write.

use std::time::Duration;

use dohle_coordinator_runtime::{CoordinatorBudget, LogAccessError};
use dohle_model::{LeaderEpoch, Offset, PartitionIndex};
use dohle_protocol::ErrorCode;
use dohle_protocol::mirrors::Truncation;
use futures_util::FutureExt as _;
use futures_util::future::try_join_all;

use super::broker::{
    ACKNOWLEDGED, ARCHIVED, ARCHIVING, AVAILABLE, Broker, DELETABLE_TOPIC, INTERVAL,
    PARTITION_COUNT, batch, key, pass, settle, update,
};
use crate::{
    ArchivingRecords, InitialState, SharePartitionKey, ShareState, ShareStateError, StateSummary,
    StateUpdate, UNINITIALIZED_START_OFFSET,
};

#[tokio::test(start_paused = true)]
async fn next_coordinator_has_the_written_state() {
    let mut broker = Broker::start(500).await;
    broker.initialize(key(0)).await;
    broker
        .coordinator
        .write(key(0), update(0, &[batch(0, 9, AVAILABLE, 1)]))
        .await
        .unwrap();

    let second = StateUpdate {
        delivery_complete_count: 2,
        ..update(3, &[batch(8, 9, ACKNOWLEDGED, 2)])
    };
    broker.coordinator.write(key(0), second).await.unwrap();
    broker.take_over().await;

    let state_batches = vec![batch(3, 7, AVAILABLE, 1), batch(8, 9, ACKNOWLEDGED, 2)];
    let state = broker.coordinator.read(key(0), LeaderEpoch(4)).await;
    let offsets_epoch = Some(LeaderEpoch(1));
    assert_eq!(
        state,
        Ok(ShareState {
            state_epoch: 1,
            start_offset: 3,
            state_batches,
            offsets_epoch
        })
    );

    let summary = StateSummary {
        state_epoch: 1,
        leader_epoch: LeaderEpoch(4),
        start_offset: 3,
        delivery_complete_count: 2,
        offsets_epoch,
    };

    assert_eq!(broker.coordinator.read_summary(key(0)).await, Ok(summary));
}

#[tokio::test(start_paused = true)]
async fn share_partition_without_a_state_has_only_a_summary() {
    let Broker {
        coordinator, logs, ..
    } = Broker::start(500).await;
    assert_eq!(
        coordinator.read(key(0), LeaderEpoch(0)).await,
        Err(ShareStateError::READ_UNINITIALIZED)
    );
    assert_eq!(
        coordinator.write(key(0), update(0, &[])).await,
        Err(ShareStateError::WRITE_UNINITIALIZED)
    );
    assert_eq!(
        coordinator.read_summary(key(0)).await,
        Ok(StateSummary::UNINITIALIZED)
    );
    assert_eq!(coordinator.delete(key(0)).await, Ok(()));
    assert!(logs.records(0).is_empty());
}

#[tokio::test(start_paused = true)]
async fn delivery_complete_count_is_unknown_without_a_start_offset() {
    let Broker { coordinator, .. } = Broker::start(500).await;
    for (start_offset, expected) in [(UNINITIALIZED_START_OFFSET, -1), (7, 0)] {
        coordinator
            .initialize(
                key(0),
                InitialState {
                    state_epoch: 1,
                    start_offset,
                    offsets_epoch: None,
                },
            )
            .await
            .unwrap();

        let summary = coordinator.read_summary(key(0)).await.unwrap();
        assert_eq!(
            (summary.start_offset, summary.delivery_complete_count),
            (start_offset, expected)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn invalid_numbers_and_unknown_partitions_are_refused() {
    let broker = Broker::start(500).await;
    broker.initialize(key(0)).await;

    let coordinator = &broker.coordinator;
    let initial = InitialState {
        state_epoch: 1,
        start_offset: 0,
        offsets_epoch: None,
    };

    let leader_epoch = LeaderEpoch(-1);
    let state_epoch = -1;
    assert_eq!(
        coordinator.read(key(0), leader_epoch).await,
        Err(ShareStateError::NEGATIVE_LEADER_EPOCH)
    );

    for (operation, expected) in [
        (
            coordinator.write(
                key(0),
                StateUpdate {
                    leader_epoch,
                    ..update(0, &[])
                },
            ),
            ShareStateError::NEGATIVE_LEADER_EPOCH,
        ),
        (
            coordinator.write(
                key(0),
                StateUpdate {
                    state_epoch,
                    ..update(0, &[])
                },
            ),
            ShareStateError::NEGATIVE_STATE_EPOCH,
        ),
        (
            coordinator.initialize(
                key(0),
                InitialState {
                    state_epoch,
                    ..initial
                },
            ),
            ShareStateError::NEGATIVE_STATE_EPOCH,
        ),
        (
            coordinator.initialize(key(-1), initial),
            ShareStateError::NEGATIVE_PARTITION,
        ),
        (
            coordinator.write(key(-1), update(0, &[])),
            ShareStateError::NEGATIVE_PARTITION,
        ),
        (
            coordinator.write(key(0), update(1, &[batch(5, 4, AVAILABLE, 1)])),
            ShareStateError::EMPTY_BATCH,
        ),
        (
            coordinator.delete(key(-1)),
            ShareStateError::NEGATIVE_PARTITION,
        ),
        (
            coordinator.initialize(key(PARTITION_COUNT), initial),
            ShareStateError::UNKNOWN_PARTITION,
        ),
        (
            coordinator.delete(key(PARTITION_COUNT)),
            ShareStateError::UNKNOWN_PARTITION,
        ),
    ] {
        assert_eq!(operation.await, Err(expected));
    }

    assert_eq!(
        coordinator.read_summary(key(PARTITION_COUNT)).await,
        Err(ShareStateError::UNKNOWN_PARTITION)
    );
    assert_eq!(broker.record_kinds(), "S");
}

#[tokio::test(start_paused = true)]
async fn reading_fences_earlier_leaders_with_one_record() {
    let broker = Broker::start(500).await;
    broker.initialize(key(0)).await;

    let coordinator = &broker.coordinator;
    for _ in 0..2 {
        coordinator.read(key(0), LeaderEpoch(5)).await.unwrap();
    }

    assert_eq!(broker.record_kinds(), "Su");
    assert_eq!(
        coordinator.read(key(0), LeaderEpoch(4)).await,
        Err(ShareStateError::FENCED_LEADER_EPOCH)
    );

    let by = |epoch| StateUpdate {
        leader_epoch: LeaderEpoch(epoch),
        ..update(1, &[])
    };
    assert_eq!(
        coordinator.write(key(0), by(4)).await,
        Err(ShareStateError::FENCED_LEADER_EPOCH)
    );
    assert_eq!(coordinator.write(key(0), by(6)).await, Ok(()));
    assert_eq!(
        coordinator.write(key(0), by(5)).await,
        Ok(()),
        "only a read stores its epoch"
    );
}

#[tokio::test(start_paused = true)]
async fn initializing_again_drops_the_batches_and_fences_the_earlier_state() {
    let broker = Broker::start(500).await;
    broker.initialize(key(0)).await;

    let coordinator = &broker.coordinator;
    coordinator
        .write(key(0), update(10, &[batch(12, 19, ARCHIVED, 1)]))
        .await
        .unwrap();

    coordinator
        .initialize(
            key(0),
            InitialState {
                state_epoch: 2,
                start_offset: 4,
                offsets_epoch: None,
            },
        )
        .await
        .unwrap();

    assert_eq!(
        coordinator.write(key(0), update(20, &[])).await,
        Err(ShareStateError::FENCED_STATE_EPOCH)
    );

    let earlier = InitialState {
        state_epoch: 1,
        start_offset: 0,
        offsets_epoch: None,
    };
    assert_eq!(
        coordinator.initialize(key(0), earlier).await,
        Err(ShareStateError::FENCED_STATE_EPOCH)
    );

    let state = coordinator.read(key(0), LeaderEpoch(0)).await;
    let offsets_epoch = Some(LeaderEpoch(1));
    assert_eq!(
        state,
        Ok(ShareState {
            state_epoch: 2,
            start_offset: 4,
            state_batches: Vec::new(),
            offsets_epoch
        })
    );
}

#[tokio::test(start_paused = true)]
async fn initialization_fences_the_writes_of_a_leader_that_knows_only_an_earlier_epoch() {
    let broker = Broker::start(500).await;
    broker.initialize(key(0)).await;

    let by = |epoch| StateUpdate {
        leader_epoch: LeaderEpoch(epoch),
        is_epoch_current: true,
        ..update(10, &[])
    };
    assert_eq!(
        broker.coordinator.write(key(0), by(0)).await,
        Err(ShareStateError::FENCED_LEADER_EPOCH)
    );
    assert_eq!(broker.coordinator.write(key(0), by(1)).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn late_write_lowers_neither_the_start_offset_nor_the_count() {
    let broker = Broker::start(500).await;
    broker.initialize(key(0)).await;

    for (written, expected) in [
        ((10, 5), (10, 5)),
        ((9, 8), (10, 5)),
        ((10, 4), (10, 5)),
        ((10, 6), (10, 6)),
        ((11, 1), (11, 1)),
    ] {
        let write = StateUpdate {
            delivery_complete_count: written.1,
            ..update(written.0, &[])
        };
        broker.coordinator.write(key(0), write).await.unwrap();

        let summary = broker.coordinator.read_summary(key(0)).await.unwrap();
        assert_eq!(
            (summary.start_offset, summary.delivery_complete_count),
            expected,
            "after {written:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn snapshot_follows_the_configured_number_of_updates() {
    for (updates_per_snapshot, expected) in [(0, "SSSSSSS"), (2, "SuuSuuS")] {
        let mut broker = Broker::start(updates_per_snapshot).await;
        broker.initialize(key(0)).await;

        // They arrive together, but each must see the one before.
        let writes = (0..6).map(|offset| {
            broker
                .coordinator
                .write(key(0), update(0, &[batch(offset, offset, ACKNOWLEDGED, 1)]))
        });
        try_join_all(writes).await.unwrap();
        assert_eq!(broker.record_kinds(), expected);

        broker.take_over().await;

        let state = broker
            .coordinator
            .read(key(0), LeaderEpoch(0))
            .await
            .unwrap();
        assert_eq!(state.state_batches, [batch(0, 5, ACKNOWLEDGED, 1)]);
    }
}

#[tokio::test(start_paused = true)]
async fn different_share_partitions_share_an_append_without_lingering() {
    let broker = Broker::start(500).await;
    let started = tokio::time::Instant::now();
    let initial = InitialState {
        state_epoch: 1,
        start_offset: 0,
        offsets_epoch: None,
    };
    try_join_all(
        (0..PARTITION_COUNT).map(|index| broker.coordinator.initialize(key(index), initial)),
    )
    .await
    .unwrap();

    try_join_all(
        (0..PARTITION_COUNT).map(|index| broker.coordinator.write(key(index), update(1, &[]))),
    )
    .await
    .unwrap();

    assert_eq!(
        (broker.logs.batches(0).len(), broker.records().len()),
        (2, 200)
    );
    assert!(started.elapsed().is_zero());
}

#[tokio::test(start_paused = true)]
async fn write_is_neither_confirmed_nor_revealed_before_it_is_committed() {
    let broker = Broker::start(500).await;
    broker.initialize(key(0)).await;
    broker.logs.set_commits_at_once(false);

    let mut write = broker.coordinator.write(key(0), update(5, &[]));
    let mut summary = broker.coordinator.read_summary(key(0));
    settle().await;
    assert_eq!(
        ((&mut write).now_or_never(), (&mut summary).now_or_never()),
        (None, None)
    );

    broker.logs.commit_all();
    assert_eq!(
        (write.await, summary.await.unwrap().start_offset),
        (Ok(()), 5)
    );
}

#[tokio::test(start_paused = true)]
async fn failed_append_changes_nothing() {
    let broker = Broker::start(500).await;
    broker.initialize(key(0)).await;
    broker
        .logs
        .fail_next_append(LogAccessError::NotEnoughReplicas);

    let error = broker
        .coordinator
        .write(key(0), update(5, &[]))
        .await
        .unwrap_err();
    assert_eq!(error.code, ErrorCode::CoordinatorNotAvailable);
    assert_eq!(
        error.message,
        "Unable to write share group state: The coordinator is not available."
    );
    assert_eq!(
        broker
            .coordinator
            .read_summary(key(0))
            .await
            .unwrap()
            .start_offset,
        0
    );
}

#[tokio::test(start_paused = true)]
async fn deleting_forgets_the_epochs() {
    let broker = Broker::start(500).await;
    broker.initialize(key(0)).await;

    let coordinator = &broker.coordinator;
    coordinator.read(key(0), LeaderEpoch(5)).await.unwrap();
    coordinator.delete(key(0)).await.unwrap();
    assert_eq!(
        coordinator.read(key(0), LeaderEpoch(5)).await,
        Err(ShareStateError::READ_UNINITIALIZED)
    );

    coordinator
        .initialize(
            key(0),
            InitialState {
                state_epoch: 0,
                start_offset: 0,
                offsets_epoch: None,
            },
        )
        .await
        .unwrap();

    coordinator.read(key(0), LeaderEpoch(1)).await.unwrap();
    assert_eq!(broker.record_kinds(), "Su-Su");
}

/// A broker with a share partition of a deleted topic, and one of another topic.
async fn with_deleted_topic() -> (Broker, SharePartitionKey) {
    let broker = Broker::start(500).await;
    let deleted = SharePartitionKey::new("group", DELETABLE_TOPIC, PartitionIndex(0));
    broker.initialize(key(0)).await;
    broker.initialize(deleted.clone()).await;
    broker.delete_topic();
    (broker, deleted)
}

#[tokio::test(start_paused = true)]
async fn state_of_a_deleted_topic_is_removed() {
    let (broker, deleted) = with_deleted_topic().await;
    assert_eq!(
        broker
            .coordinator
            .write(deleted.clone(), update(1, &[]))
            .await,
        Err(ShareStateError::UNKNOWN_PARTITION)
    );

    broker.coordinator.on_topics_deleted().await;
    assert_eq!(
        (broker.record_kinds().as_str(), &broker.records()[2].key),
        ("SS-", &deleted)
    );
}

#[tokio::test(start_paused = true)]
async fn next_coordinator_removes_the_state_of_a_topic_that_was_deleted_before() {
    let (mut broker, deleted) = with_deleted_topic().await;
    broker.take_over().await;
    assert_eq!(
        (broker.record_kinds().as_str(), &broker.records()[2].key),
        ("SS-", &deleted)
    );
}

#[tokio::test(start_paused = true)]
async fn removal_of_a_deleted_topic_is_repeated_if_it_fails() {
    let (broker, deleted) = with_deleted_topic().await;
    broker
        .logs
        .fail_next_append(LogAccessError::NotEnoughReplicas);
    broker.coordinator.on_topics_deleted().await;
    assert_eq!(broker.record_kinds(), "SS");

    pass(INTERVAL).await;
    assert_eq!(
        (broker.record_kinds().as_str(), &broker.records()[2].key),
        ("SS-", &deleted)
    );
}

#[tokio::test(start_paused = true)]
async fn only_records_that_are_still_archiving_are_found_in_a_log() {
    let broker = Broker::start(500).await;
    let later = [
        update(0, &[]),
        update(0, &[batch(3, 3, ARCHIVED, 1)]),
        update(4, &[]),
    ];

    for (index, later) in (0..).zip(later) {
        broker.initialize(key(index)).await;
        broker
            .coordinator
            .write(key(index), update(0, &[batch(3, 3, ARCHIVING, 1)]))
            .await
            .unwrap();
        broker.coordinator.write(key(index), later).await.unwrap();
    }

    let mut archiving = ArchivingRecords::default();
    for record in broker.logs.records(0) {
        archiving
            .note(&record.key.unwrap(), record.value.as_ref())
            .unwrap();
    }

    assert_eq!(archiving.share_partitions().collect::<Vec<_>>(), [&key(0)]);
}

#[tokio::test(start_paused = true)]
async fn only_new_share_partitions_wait_for_memory() {
    let broker = Broker::within(500, Some(CoordinatorBudget::new(2000).into())).await;
    let initialize = |index| {
        broker.coordinator.initialize(
            key(index),
            InitialState {
                state_epoch: 1,
                start_offset: 0,
                offsets_epoch: None,
            },
        )
    };

    let mut count = 0;
    while initialize(count).await.is_ok() {
        count += 1;
    }

    assert_eq!(initialize(count).await, Err(ShareStateError::NO_MEMORY));
    assert_eq!(initialize(0).await, Ok(()));
    assert_eq!(
        broker
            .coordinator
            .write(key(0), update(0, &[batch(0, 9, AVAILABLE, 1)]))
            .await,
        Ok(())
    );
    assert_eq!(broker.coordinator.delete(key(0)).await, Ok(()));

    pass(INTERVAL).await;
    assert_eq!(initialize(count).await, Ok(()));
}

/// The times of controllers whose clocks are wrong.
const FAR_BEHIND_MS: i64 = 0;
const FAR_AHEAD_MS: i64 = 1 << 50;

/// A truncation to the offset 6.
fn truncation(leader_epoch: i32, at_ms: i64) -> Truncation {
    Truncation {
        end: Offset(6),
        at_ms,
        leader_epoch: LeaderEpoch(leader_epoch),
    }
}

/// Writes a start offset as the leader of an epoch.
async fn advance(broker: &Broker, leader_epoch: i32, start_offset: i64) {
    let leader_epoch = LeaderEpoch(leader_epoch);
    let update = StateUpdate {
        leader_epoch,
        ..update(start_offset, &[])
    };

    broker.coordinator.read(key(0), leader_epoch).await.unwrap();
    broker.coordinator.write(key(0), update).await.unwrap();
}

async fn start_offset_after_take_over(broker: &mut Broker) -> i64 {
    broker.take_over().await;
    let summary = broker.coordinator.read_summary(key(0)).await;
    summary.unwrap().start_offset
}

#[tokio::test(start_paused = true)]
async fn next_coordinator_follows_a_missed_truncation_once_whatever_the_clocks_say() {
    for at_ms in [FAR_BEHIND_MS, FAR_AHEAD_MS] {
        let mut broker = Broker::start(500).await;
        broker.initialize(key(0)).await;
        advance(&broker, 1, 10).await;

        broker.truncate(truncation(2, at_ms));
        assert_eq!(start_offset_after_take_over(&mut broker).await, 6);

        advance(&broker, 2, 8).await;
        assert_eq!(start_offset_after_take_over(&mut broker).await, 8);
    }
}

#[tokio::test(start_paused = true)]
async fn write_of_the_new_leader_does_not_hide_a_missed_truncation() {
    // Neither the number of updates nor their age may lead to a snapshot in the epoch that the metadata lacks.
    for (updates_per_snapshot, idle) in [
        (500, Duration::ZERO),
        (0, Duration::ZERO),
        (500, 2 * INTERVAL),
    ] {
        let mut broker = Broker::start(updates_per_snapshot).await;
        broker.initialize(key(0)).await;
        advance(&broker, 1, 10).await;
        advance(&broker, 2, 11).await;
        pass(idle).await;

        broker.truncate(truncation(2, FAR_BEHIND_MS));
        assert_eq!(start_offset_after_take_over(&mut broker).await, 6);
    }
}

#[tokio::test(start_paused = true)]
async fn state_that_begins_after_a_truncation_is_not_cut_whatever_the_clocks_say() {
    let mut broker = Broker::start(500).await;
    broker.truncate(truncation(1, FAR_AHEAD_MS));

    broker.initialize(key(0)).await;
    advance(&broker, 1, 10).await;
    assert_eq!(start_offset_after_take_over(&mut broker).await, 10);
}

#[tokio::test(start_paused = true)]
async fn truncation_cuts_the_state_once_and_fences_the_former_leader() {
    let mut broker = Broker::start(500).await;
    broker.initialize(key(0)).await;
    broker
        .coordinator
        .write(key(0), update(2, &[batch(4, 9, ACKNOWLEDGED, 1)]))
        .await
        .unwrap();

    broker
        .coordinator
        .on_truncated(&broker.truncate(truncation(1, FAR_AHEAD_MS)))
        .await;
    assert_eq!(
        broker.coordinator.write(key(0), update(20, &[])).await,
        Err(ShareStateError::FENCED_LEADER_EPOCH)
    );

    let state = broker
        .coordinator
        .read(key(0), LeaderEpoch(1))
        .await
        .unwrap();
    assert_eq!(
        (state.start_offset, state.state_batches),
        (2, vec![batch(4, 5, ACKNOWLEDGED, 1)])
    );
    assert_eq!(
        broker
            .coordinator
            .read_summary(key(0))
            .await
            .unwrap()
            .delivery_complete_count,
        2
    );

    broker
        .coordinator
        .write(
            key(0),
            StateUpdate {
                leader_epoch: LeaderEpoch(1),
                ..update(8, &[])
            },
        )
        .await
        .unwrap();

    broker.take_over().await;

    assert_eq!(
        broker
            .coordinator
            .read_summary(key(0))
            .await
            .unwrap()
            .start_offset,
        8
    );
}

#[tokio::test(start_paused = true)]
async fn position_keeps_its_epoch_and_never_replaces_one_from_a_later_epoch() {
    let broker = Broker::start(500).await;
    let coordinator = &broker.coordinator;
    let initialize = |epoch| {
        let state = InitialState {
            state_epoch: 1,
            start_offset: 7,
            offsets_epoch: Some(LeaderEpoch(epoch)),
        };
        coordinator.initialize(key(0), state)
    };

    // A later leader has read the state, and has yet to reconcile it.
    initialize(3).await.unwrap();
    coordinator.read(key(0), LeaderEpoch(5)).await.unwrap();
    initialize(3).await.unwrap();

    let summary = coordinator.read_summary(key(0)).await.unwrap();
    assert_eq!(summary.offsets_epoch, Some(LeaderEpoch(3)));
    assert_eq!(
        initialize(2).await,
        Err(ShareStateError::FENCED_LEADER_EPOCH)
    );
}
