//! Idle partitions on both sides: what marks them, and how a follower stays in sync without visits.

use std::sync::Arc;
use std::time::Duration;

use dohle_config::TopicConfig;
use dohle_model::{BrokerId, Offset, PartitionEpoch};
use dohle_protocol::messages::FetchResponse;
use dohle_protocol::transactions::{TransactionCheck, TransactionMarker};
use dohle_protocol::validation::ValidatedBatch;
use tokio::time::advance;

use super::fetching::{LEADER, config, fetchers, next, response};
use super::leadership::{copied, follow};
use super::{fetched, fixture, lead, start_append};
use crate::partition::leading::append_completion::AppendCompletion;
use crate::partition::leading::append_queue::RequiredAcks;
use crate::partition::leading::idle_partitions::IdlePartitions;
use crate::partition::{CloseReason, Partition};

const LAG_MAX: Duration = Duration::from_secs(30);
const SECOND: Duration = Duration::from_secs(1);

/// The session of broker 2, in which the empty partition is idle.
fn idle_follower(partition: &Arc<Partition>) -> IdlePartitions<()> {
    lead(partition, &[1, 2], &[1, 2], 1);
    fetched(partition, 2, 0, None);
    let mut idle = IdlePartitions::new(Some((BrokerId(2), None)));
    assert!(idle.insert(partition, (), || true));
    idle
}

/// Appends a record that the follower does not fetch. Returns the time until the follower is to leave the ISR.
async fn time_in_sync_after_append(partition: &Partition) -> Duration {
    start_append(partition, "a", RequiredAcks::Leader);

    let mut time = Duration::ZERO;
    while partition.propose_shrinking(LAG_MAX).is_none() {
        advance(SECOND).await;
        time += SECOND;
    }

    time
}

#[tokio::test(start_paused = true)]
async fn idle_follower_was_caught_up_at_the_last_request_of_its_session() {
    let fixture = fixture(TopicConfig::default());
    let idle = idle_follower(&fixture.partition);
    advance(10 * LAG_MAX).await;
    idle.note_fetch();
    advance(10 * SECOND).await;
    assert_eq!(
        time_in_sync_after_append(&fixture.partition).await,
        21 * SECOND
    );
}

#[tokio::test(start_paused = true)]
async fn requests_count_only_while_the_partition_is_in_the_session() {
    let fixture = fixture(TopicConfig::default());
    let mut idle = idle_follower(&fixture.partition);
    advance(10 * LAG_MAX).await;
    idle.note_fetch();
    idle.remove(fixture.partition.key()).unwrap();
    advance(10 * SECOND).await;
    idle.note_fetch();

    assert_eq!(
        time_in_sync_after_append(&fixture.partition).await,
        21 * SECOND
    );
}

#[tokio::test(start_paused = true)]
async fn abandoned_session_does_not_take_a_partition_from_its_successor() {
    let fixture = fixture(TopicConfig::default());
    let mut abandoned = IdlePartitions::new(Some((BrokerId(2), None)));
    let idle = idle_follower(&fixture.partition);
    assert!(!abandoned.insert(&fixture.partition, (), || true));
    drop(abandoned);
    advance(10 * LAG_MAX).await;
    idle.note_fetch();

    assert_eq!(
        time_in_sync_after_append(&fixture.partition).await,
        31 * SECOND
    );
}

#[tokio::test(start_paused = true)]
async fn follower_is_only_idle_in_the_isr_and_at_the_end_of_the_log() {
    let fixture = fixture(TopicConfig::default());
    let partition = &fixture.partition;
    let may_be_idle =
        |id| IdlePartitions::new(Some((BrokerId(id), None))).insert(partition, (), || true);
    lead(partition, &[1, 2, 3], &[1, 2], 1);
    assert!(!may_be_idle(2), "it has not fetched in this epoch");

    fetched(partition, 2, 0, None);
    fetched(partition, 3, 0, None);
    assert!(may_be_idle(2) && !may_be_idle(3));

    start_append(partition, "a", RequiredAcks::Leader);
    assert!(!may_be_idle(2));
}

#[tokio::test(start_paused = true)]
async fn every_change_that_a_fetch_would_find_marks_the_partition() {
    type Change = fn(&Partition);

    let changes: [(&str, Change); 7] = [
        ("an append", |partition| {
            drop(start_append(partition, "a", RequiredAcks::Leader))
        }),
        ("a higher epoch", |partition| {
            lead(partition, &[1, 2], &[1, 2], 2)
        }),
        ("another leader", |partition| follow(partition, 2)),
        ("a smaller ISR", |it| {
            it.update_replicas(
                PartitionEpoch(2),
                &[BrokerId(1), BrokerId(2)],
                &[BrokerId(1)],
            )
        }),
        ("a fetch from outside the session", |partition| {
            fetched(partition, 2, 0, None)
        }),
        ("a new log start", |partition| {
            super::restart_at(partition, 7)
        }),
        ("a deletion", |partition| {
            partition.close(CloseReason::NotHosted)
        }),
    ];

    for (name, change) in changes {
        let fixture = fixture(TopicConfig::default());
        let mut idle = idle_follower(&fixture.partition);
        assert!(idle.take_marked().is_none());
        change(&fixture.partition);
        assert!(idle.take_marked().is_some() && idle.is_empty(), "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn marker_marks_the_partition_for_consumers_before_it_is_committed() {
    let fixture = fixture(TopicConfig::default());
    let partition = &fixture.partition;
    lead(partition, &[1, 2], &[1, 2], 1);

    let mut idle = IdlePartitions::default();
    assert!(idle.insert(partition, (), || true));

    start_append(partition, "a", RequiredAcks::Leader);
    assert!(
        idle.take_marked().is_none(),
        "consumers do not see the record yet"
    );

    let marker = TransactionMarker {
        is_commit: true,
        coordinator_epoch: 0,
    }
    .encode(7, 0, 1);
    let marker = ValidatedBatch::own(marker, TransactionCheck::Nothing).unwrap();
    partition.enqueue_append(
        marker,
        RequiredAcks::Leader,
        &AppendCompletion::new(1),
        0,
        None,
    );

    partition.drain_appends();
    assert!(idle.take_marked().is_some());
}

#[cfg(debug_assertions)]
#[tokio::test(start_paused = true)]
#[should_panic(expected = "orders-0 has news, but was not marked")]
async fn check_finds_a_missed_mark() {
    let fixture = fixture(TopicConfig::default());
    let mut idle = idle_follower(&fixture.partition);
    idle.check(|_, ()| false);
    advance(SECOND).await;
    idle.check(|_, ()| false);
}

#[tokio::test(start_paused = true)]
async fn lane_reports_what_happens_to_an_idle_partition() {
    let fixture = fixture(config());
    let (fetchers, mut requests) = fetchers(&fixture);
    let partition = &fixture.partition;
    follow(partition, 1);
    fetchers.assign(partition, Some(LEADER));

    let in_session = |response| FetchResponse {
        session_id: 7,
        ..response
    };
    next(&mut requests)
        .await
        .1
        .send(in_session(response(partition, None)))
        .unwrap();

    // Answers empty requests until the partition is idle, and returns the next one unanswered.
    let become_idle = async |requests: &mut _| {
        for _ in 0..3 {
            let (request, answer) = next(requests).await;
            assert_eq!(
                (request.topics, request.forgotten_topics_data),
                (vec![], vec![])
            );

            answer.send(in_session(FetchResponse::default())).unwrap();
        }

        next(requests).await.1
    };

    let answer = become_idle(&mut requests).await;
    answer
        .send(in_session(response(partition, Some(copied(0, 1, "a")))))
        .unwrap();

    let (request, answer) = next(&mut requests).await;
    assert_eq!(request.topics[0].partitions[0].fetch_offset, 1);

    answer.send(in_session(FetchResponse::default())).unwrap();

    let answer = become_idle(&mut requests).await;
    partition
        .remove_records(|| Some(crate::Removal::LeaderStart { start: Offset(1) }))
        .unwrap();
    answer.send(in_session(FetchResponse::default())).unwrap();

    // The new start counts only once it is stored, and the leader must not hold the request for long meanwhile.
    let (request, answer) = next(&mut requests).await;
    assert_eq!(request.topics[0].partitions[0].log_start_offset, 0);
    assert_eq!(request.max_wait_ms, 20);

    partition.on_log_start_stored(Offset(1));
    answer.send(in_session(FetchResponse::default())).unwrap();

    let (request, _) = next(&mut requests).await;
    assert_eq!(request.topics[0].partitions[0].log_start_offset, 1);
}
