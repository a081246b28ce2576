//! Joining, leaving, epochs and sessions.

use dohle_coordinator_runtime::CoordinatorBudget;
use dohle_protocol::messages::ListGroupsRequest;

use super::*;

#[tokio::test(start_paused = true)]
async fn members_take_their_targets_without_waiting_for_each_other() {
    let (service, mut first) = group_of_one().await;
    let mut second = Worker::new("second");
    let mut third = Worker::new("third");
    assert_eq!(second.next(&service).await, (3, 1));
    assert_eq!(
        first.state(),
        (2, 2),
        "the first member still reads the partition of the second"
    );
    assert_eq!(first.next(&service).await, (3, 1));
    assert!(first.assigned.is_disjoint(&second.assigned));

    third.next(&service).await;
    assert_eq!(second.leave(&service).await, ErrorCode::None);
    assert_eq!(
        [first.next(&service).await, third.next(&service).await],
        [(5, 1), (5, 1)]
    );
    assert!(first.assigned.is_disjoint(&third.assigned));
}

#[tokio::test(start_paused = true)]
async fn a_join_within_the_assignment_interval_waits_for_the_next_target() {
    let (service, _) = group_of_one().await;
    let mut second = Worker::new("second");
    second.beat(&service).await;
    assert_eq!(second.state(), (2, 0));
    assert_eq!(second.next(&service).await, (3, 1));
}

#[tokio::test(start_paused = true)]
async fn an_emptied_group_has_a_current_target_that_delays_no_join() {
    let (service, mut first) = group_of_one().await;
    let before = service.record_types(0).len();
    first.leave(&service).await;
    assert_eq!(service.record_types(before), [-14, -13, -10, 11, 12]);

    let group = service.describe().await;
    assert_eq!(
        (
            &*group.group_state,
            group.group_epoch,
            group.assignment_epoch
        ),
        ("Empty", 3, 3)
    );

    first.beat(&service).await;
    assert_eq!(first.state(), (4, 2));
}

#[tokio::test(start_paused = true)]
async fn a_topic_that_a_member_gives_up_is_taken_from_it_before_the_next_target() {
    let (service, mut first) = group_of_one().await;
    first.subscribe(&["mails"]);
    first.beat(&service).await;
    assert_eq!(
        (first.state(), service.describe().await.group_epoch),
        ((2, 0), 3)
    );
}

#[tokio::test(start_paused = true)]
async fn only_complete_requests_and_changes_are_answered_with_the_assignment() {
    let (service, mut first) = group_of_one().await;
    let before = service.record_types(0).len();

    for _ in 0..3 {
        let response = service.send(first.request()).await;
        assert_eq!(
            (
                response.member_epoch,
                response.heartbeat_interval_ms,
                response.assignment
            ),
            (2, 5000, None)
        );
    }

    first.start_over();
    assert_eq!(
        first.next(&service).await,
        (2, 2),
        "a known member may join again"
    );
    assert_eq!(service.record_types(before), []);
}

#[tokio::test(start_paused = true)]
async fn the_previous_epoch_is_accepted_and_gets_the_assignment_that_it_missed() {
    let (service, mut first) = group_of_one().await;
    Worker::new("second").next(&service).await;

    let lost = service.send(first.request()).await;
    assert_eq!(lost.member_epoch, 3);
    assert_eq!(first.next(&service).await, (3, 1));

    for epoch in [1, 4] {
        first.epoch = epoch;
        assert_eq!(
            first.beat(&service).await,
            ErrorCode::FencedMemberEpoch,
            "epoch {epoch}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn unknown_groups_and_members_are_refused() {
    let service = Service::with_jobs().await;
    let mut stranger = Worker {
        epoch: 1,
        ..Worker::new("stranger")
    };
    assert_eq!(stranger.beat(&service).await, ErrorCode::GroupIdNotFound);
    assert_eq!(stranger.leave(&service).await, ErrorCode::GroupIdNotFound);
    assert_eq!(service.record_types(0), []);

    Worker::new("first").beat(&service).await;
    stranger.epoch = 2;
    assert_eq!(stranger.beat(&service).await, ErrorCode::UnknownMemberId);
    assert_eq!(stranger.leave(&service).await, ErrorCode::UnknownMemberId);
}

#[tokio::test(start_paused = true)]
async fn invalid_heartbeats_are_refused_with_kafkas_messages() {
    type Change = fn(&mut ShareGroupHeartbeatRequest);

    let service = Service::with_jobs().await;

    let cases: [(Change, _); 7] = [
        (|it| it.member_id.clear(), None),
        (|it| it.member_id = "m".repeat(37), None),
        (
            |it| it.member_id = " ".to_owned(),
            Some("MemberId can't be empty."),
        ),
        (|it| it.group_id.clear(), Some("GroupId can't be empty.")),
        (
            |it| it.rack_id = Some(String::new()),
            Some("RackId can't be empty."),
        ),
        (
            |it| it.subscribed_topic_names = Some(Vec::new()),
            Some("SubscribedTopicNames must be set in first request."),
        ),
        (|it| it.member_epoch = -2, Some("MemberEpoch is invalid.")),
    ];

    for (change, message) in cases {
        let mut request = Worker::new("first").request();
        change(&mut request);

        let response = service.send(request).await;
        assert_eq!(
            (code(response.error_code), response.error_message.as_deref()),
            (ErrorCode::InvalidRequest, message)
        );
    }

    assert_eq!(service.record_types(0), []);
}

#[tokio::test(start_paused = true)]
async fn a_full_group_refuses_new_members_and_initializes_nothing_for_them() {
    let (service, mut first) = group_of_one().await;
    for id in ["second", "third", "fourth"] {
        assert_eq!(Worker::new(id).beat(&service).await, ErrorCode::None);
    }

    service.set_topic("mails", MAILS, 1).await;

    let mut fifth = Worker::new("fifth");
    fifth.subscribe(&["mails"]);
    assert_eq!(fifth.beat(&service).await, ErrorCode::GroupMaxSizeReached);
    assert_eq!(service.persister.of(MAILS), []);

    first.start_over();
    assert_eq!(first.beat(&service).await, ErrorCode::None);
}

#[tokio::test(start_paused = true)]
async fn a_session_follows_the_settings_of_its_group_and_starts_again_after_a_load() {
    let (service, mut first) = group_of_one().await;
    service
        .change_settings(|it| {
            it.session_timeout = 20 * SECOND;
            it.heartbeat_interval = 7 * SECOND;
        })
        .await;

    assert_eq!(
        service.send(first.request()).await.heartbeat_interval_ms,
        7000
    );

    for _ in 0..10 {
        assert_eq!(first.next(&service).await, (2, 2));
    }

    sleep(19 * SECOND).await;
    service.reload().await;
    sleep(19 * SECOND).await;
    assert_eq!(service.describe().await.members.len(), 1);

    sleep(2 * SECOND).await;
    assert_eq!(first.beat(&service).await, ErrorCode::UnknownMemberId);
}

#[tokio::test(start_paused = true)]
async fn a_group_is_described_listed_and_summarized() {
    let (service, first) = group_of_one().await;
    service
        .send(ShareGroupHeartbeatRequest {
            rack_id: Some("rack".to_owned()),
            ..first.request()
        })
        .await;

    let group = service.describe().await;
    assert_eq!(
        (
            &*group.group_state,
            group.group_epoch,
            &*group.assignor_name
        ),
        ("Stable", 2, "simple")
    );

    let member = &group.members[0];
    let topic = &group.members[0].assignment.topic_partitions[0];

    assert_eq!(
        (
            &*member.member_id,
            member.rack_id.as_deref(),
            &*member.client_host
        ),
        ("first", Some("rack"), "/127.0.0.1")
    );
    assert_eq!(
        (&*topic.topic_name, &topic.partitions[..]),
        ("jobs", &[0, 1][..])
    );

    for (kind, expected) in [
        ("Share", vec![["share", "share", "Stable"]]),
        ("consumer", Vec::new()),
    ] {
        let request = ListGroupsRequest {
            states_filter: Vec::new(),
            types_filter: vec![kind.to_owned()],
        };
        let listed = service.groups.list_groups(&info(), request).await.groups;
        let listed: Vec<_> = listed
            .iter()
            .map(|it| [&*it.group_type, &*it.protocol_type, &*it.group_state])
            .collect();
        assert_eq!(listed, expected);
    }

    let summary = service.groups.summaries().await.remove(0);
    assert_eq!(
        (summary.kind, summary.members, summary.share_partitions),
        ("share", 1, vec![(JOBS, 0), (JOBS, 1)])
    );
}

#[tokio::test(start_paused = true)]
async fn group_without_memory_gets_no_state() {
    for (budget_bytes, code) in [
        (1000, ErrorCode::CoordinatorLoadInProgress),
        (100_000, ErrorCode::None),
    ] {
        let service = Service::within(Some(CoordinatorBudget::new(budget_bytes).into())).await;
        service.set_topic("jobs", JOBS, 2).await;
        assert_eq!(Worker::new("first").beat(&service).await, code);
        assert_eq!(
            service.persister.of(JOBS).is_empty(),
            code != ErrorCode::None
        );
        assert_eq!(service.logs.records(0).is_empty(), code != ErrorCode::None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_topic_without_memory_gets_no_state() {
    let service = Service::within(Some(CoordinatorBudget::new(100_000).into())).await;
    let mut first = Worker::new("first");
    first.next(&service).await;
    service.set_topic("jobs", JOBS, 1000).await;
    assert_eq!(
        [first.next(&service).await.1, first.next(&service).await.1],
        [0; 2]
    );
    assert_eq!(Worker::new("second").beat(&service).await, ErrorCode::None);
    assert!(service.persister.of(JOBS).is_empty());
}
