//! Cold snapshots, and the deletion of the records that they make redundant.

use dohle_model::LeaderEpoch;

use super::broker::{ACKNOWLEDGED, Broker, INTERVAL, batch, key, pass, settle, update};
use crate::{InitialState, ShareStateError};

#[tokio::test(start_paused = true)]
async fn idle_share_partition_holds_back_pruning_until_its_cold_snapshot() {
    let mut broker = Broker::start(1).await;
    broker.initialize(key(0)).await;
    broker
        .coordinator
        .write(key(0), update(0, &[batch(2, 3, ACKNOWLEDGED, 1)]))
        .await
        .unwrap();
    broker.initialize(key(1)).await;
    pass(INTERVAL).await;

    for start_offset in 1..=3 {
        broker
            .coordinator
            .write(key(1), update(start_offset, &[]))
            .await
            .unwrap();
    }

    assert_eq!(
        (broker.record_kinds().as_str(), broker.logs.start_offset(0)),
        ("SuSuSu", 0)
    );

    pass(INTERVAL).await;
    assert_eq!(
        (broker.record_kinds().as_str(), broker.logs.start_offset(0)),
        ("SuSuSuS", 4)
    );

    broker.take_over().await;

    let idle = broker
        .coordinator
        .read(key(0), LeaderEpoch(0))
        .await
        .unwrap();
    assert_eq!(
        (idle.state_epoch, idle.state_batches),
        (1, vec![batch(2, 3, ACKNOWLEDGED, 1)])
    );
    assert_eq!(
        broker
            .coordinator
            .read_summary(key(1))
            .await
            .unwrap()
            .start_offset,
        3
    );
}

#[tokio::test(start_paused = true)]
async fn idle_shard_stops_writing() {
    let broker = Broker::start(500).await;
    broker.initialize(key(0)).await;
    broker.initialize(key(1)).await;
    pass(10 * INTERVAL).await;
    assert_eq!(
        (broker.record_kinds().as_str(), broker.logs.start_offset(0)),
        ("SSSS", 2)
    );
}

#[tokio::test(start_paused = true)]
async fn snapshot_that_is_not_committed_makes_nothing_redundant() {
    let mut broker = Broker::start(500).await;
    broker.initialize(key(0)).await;
    broker.logs.set_commits_at_once(false);
    pass(3 * INTERVAL).await;
    assert_eq!(
        (broker.record_kinds().as_str(), broker.logs.start_offset(0)),
        ("SS", 0)
    );

    broker.take_over().await;

    assert_eq!(
        broker
            .coordinator
            .read_summary(key(0))
            .await
            .unwrap()
            .state_epoch,
        1
    );
}

#[tokio::test(start_paused = true)]
async fn log_without_share_partitions_is_emptied() {
    let mut broker = Broker::start(500).await;
    broker.initialize(key(0)).await;
    broker.coordinator.delete(key(0)).await.unwrap();
    pass(INTERVAL).await;
    assert_eq!(broker.logs.start_offset(0), 2);

    broker.take_over().await;
    assert_eq!(
        broker.coordinator.read(key(0), LeaderEpoch(0)).await,
        Err(ShareStateError::READ_UNINITIALIZED)
    );
}

#[tokio::test(start_paused = true)]
async fn leader_that_has_read_a_new_state_fences_earlier_ones_after_pruning() {
    let mut broker = Broker::start(500).await;
    for state_epoch in [1, 2] {
        broker
            .coordinator
            .initialize(
                key(0),
                InitialState {
                    state_epoch,
                    start_offset: 0,
                    offsets_epoch: None,
                },
            )
            .await
            .unwrap();

        broker
            .coordinator
            .read(key(0), LeaderEpoch(1))
            .await
            .unwrap();
    }

    pass(INTERVAL).await;
    settle().await;
    assert_eq!(broker.logs.start_offset(0), 2);

    broker.take_over().await;
    assert_eq!(
        broker.coordinator.read(key(0), LeaderEpoch(0)).await,
        Err(ShareStateError::FENCED_LEADER_EPOCH)
    );
}
