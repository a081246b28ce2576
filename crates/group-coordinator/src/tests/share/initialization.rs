//! Partitions get their state before they are assigned.

use super::*;

#[tokio::test(start_paused = true)]
async fn the_first_response_of_a_new_group_has_the_assignment() {
    let service = Service::with_jobs().await;
    let start = Instant::now();
    let response = service.send(Worker::new("first").request()).await;
    assert_eq!(
        (
            start.elapsed(),
            response.member_epoch,
            response.heartbeat_interval_ms
        ),
        (Duration::ZERO, 2, 5000)
    );
    assert_eq!(
        response.assignment.unwrap().topic_partitions[0].partitions,
        [0, 1]
    );
    assert_eq!(service.persister.of(JOBS), [(1, -1); 2]);
    assert_eq!(service.record_types(0), [15, 15, 10, 11, 13, 12, 14]);
}

#[tokio::test(start_paused = true)]
async fn members_that_join_together_wait_for_one_initialization() {
    let service = Service::with_jobs().await;
    let mut first = Worker::new("first");
    let mut second = Worker::new("second");
    service.persister.stall(true);

    let resume = async {
        sleep(SECOND).await;
        service.persister.stall(false);
    };
    tokio::join!(first.beat(&service), second.beat(&service), resume);
    assert_eq!(first.assigned.len() + second.assigned.len(), 2);
    assert_eq!(service.persister.of(JOBS), [(1, -1); 2]);
}

#[tokio::test(start_paused = true)]
async fn a_slow_initialization_delays_a_join_by_half_an_interval_and_assigns_later() {
    let service = Service::with_jobs().await;
    let mut first = Worker::new("first");
    let start = Instant::now();
    service.persister.stall(true);
    first.beat(&service).await;

    assert_eq!(
        (first.state(), start.elapsed().as_millis() / 100),
        ((2, 0), 25)
    );
    assert_eq!(first.next(&service).await, (2, 0));

    service.persister.stall(false);
    assert_eq!(first.next(&service).await, (3, 2));
}

#[tokio::test(start_paused = true)]
async fn a_new_topic_takes_one_epoch_to_be_initialized_and_another_to_be_assigned() {
    let service = Service::new().await;
    let mut first = Worker::new("first");
    assert_eq!(first.next(&service).await, (2, 0));

    service.set_topic("jobs", JOBS, 2).await;
    assert_eq!(first.next(&service).await, (3, 0));
    assert_eq!(
        [first.next(&service).await, first.next(&service).await],
        [(4, 2); 2]
    );
    assert_eq!(service.persister.of(JOBS), [(3, 0); 2]);
}

#[tokio::test(start_paused = true)]
async fn added_partitions_start_at_their_beginning() {
    let (service, mut first) = group_of_one().await;
    service.set_topic("jobs", JOBS, 3).await;
    assert_eq!(
        [first.next(&service).await, first.next(&service).await],
        [(3, 2), (4, 3)]
    );
    assert_eq!(service.persister.of(JOBS), [(1, -1), (1, -1), (3, 0)]);
}

#[tokio::test(start_paused = true)]
async fn a_topic_that_fails_in_part_is_initialized_again_as_a_whole_with_a_greater_epoch() {
    let service = Service::with_jobs().await;
    let mut first = Worker::new("first");
    service.persister.fail(JOBS, &[1]);
    first.beat(&service).await;
    service.persister.fail(JOBS, &[]);
    first.beat(&service).await;

    assert_eq!(
        (first.state(), service.persister.of(JOBS)),
        ((2, 0), vec![(1, -1)]),
        "the next attempt has to wait"
    );
    assert_eq!(
        [first.next(&service).await, first.next(&service).await],
        [(2, 0), (3, 2)]
    );
    assert_eq!(service.persister.of(JOBS), [(3, -1); 2]);
}

#[tokio::test(start_paused = true)]
async fn a_failing_topic_does_not_hold_up_the_others() {
    let service = Service::with_jobs().await;
    let mut first = Worker::new("first");
    service.set_topic("mails", MAILS, 1).await;
    service.persister.fail(MAILS, &[0]);
    first.subscribe(&["jobs", "mails"]);
    assert_eq!(first.next(&service).await, (2, 2));
}

#[tokio::test(start_paused = true)]
async fn an_initialization_without_an_answer_is_given_up_and_repeated() {
    let service = Service::with_jobs().await;
    let mut first = Worker::new("first");
    service.persister.stall(true);

    for _ in 0..10 {
        first.next(&service).await;
    }

    service.persister.stall(false);
    assert_eq!(first.next(&service).await, (4, 2));
    assert_eq!(
        service.persister.of(JOBS),
        [(3, -1); 2],
        "the state is that of the second attempt"
    );
}

#[tokio::test(start_paused = true)]
async fn the_next_coordinator_completes_an_initialization_and_the_former_one_stops() {
    let service = Service::with_jobs().await;
    let mut first = Worker::new("first");
    service.persister.stall(true);
    first.beat(&service).await;
    service.reload().await;
    service.persister.stall(false);
    idle().await;
    assert_eq!(service.persister.of(JOBS), []);
    assert_eq!(
        [first.next(&service).await, first.next(&service).await],
        [(2, 0), (3, 2)]
    );
}

#[tokio::test(start_paused = true)]
async fn a_deleted_topic_takes_one_epoch_and_its_successor_starts_afresh() {
    let (service, mut first) = group_of_one().await;
    service.delete_topic("jobs", JOBS).await;
    assert_eq!(
        [first.next(&service).await, first.next(&service).await],
        [(3, 0); 2]
    );
    assert_eq!(service.initialized().await, []);

    service.set_topic("jobs", MAILS, 1).await;
    assert_eq!(
        [first.next(&service).await, first.next(&service).await],
        [(4, 0), (5, 1)]
    );
    assert_eq!(service.persister.of(MAILS), [(4, 0)]);
}

#[tokio::test(start_paused = true)]
async fn the_second_attempt_overtakes_the_state_that_an_earlier_group_has_left() {
    let service = Service::with_jobs().await;
    let mut first = Worker::new("first");
    service
        .persister
        .states
        .lock()
        .unwrap()
        .insert((JOBS, PartitionIndex(1)), (500, 77));

    assert_eq!(first.next(&service).await, (501, 0));
    assert_eq!(
        [first.next(&service).await, first.next(&service).await],
        [(501, 0), (502, 2)]
    );
    assert_eq!(
        service.persister.of(JOBS),
        [(502, -1), (502, 77)],
        "a start offset is kept"
    );
}

#[tokio::test(start_paused = true)]
async fn a_topic_is_awaited_without_members_and_by_the_next_coordinator() {
    for has_existed in [false, true] {
        let service = Service::new().await;
        if has_existed {
            service.set_topic("jobs", JOBS, 1).await;
        }

        let mut first = Worker::new("first");
        first.beat(&service).await;
        first.leave(&service).await;

        if has_existed {
            service.delete_topic("jobs", JOBS).await;
        }
        service.set_topic("jobs", MAILS, 1).await;
        service.reload().await;

        Worker::new("second").beat(&service).await;
        let offsets = service.persister.of(MAILS).into_iter().map(|it| it.1);
        assert_eq!(Vec::from_iter(offsets), [0], "{has_existed}");
    }
}

#[tokio::test(start_paused = true)]
async fn deleting_the_offsets_of_an_awaited_topic_leaves_its_start_to_the_reset_policy() {
    let service = Service::new().await;
    let mut first = Worker::new("first");
    first.beat(&service).await;
    first.leave(&service).await;

    service.set_topic("jobs", JOBS, 1).await;
    let response = service.delete_offsets(&["jobs"]).await;
    assert_eq!(response.responses[0].error_code, 0);

    Worker::new("second").beat(&service).await;
    assert_eq!(service.persister.of(JOBS)[0].1, -1);
}
