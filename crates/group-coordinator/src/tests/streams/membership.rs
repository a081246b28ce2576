//! Members join, hand over their tasks, and leave or miss their deadlines.

use dohle_coordinator_runtime::CoordinatorError;
use dohle_protocol::messages::streams_group_heartbeat_request::{KeyValue, TaskOffset};

use super::*;
use crate::tests::rebalances::lines;

fn static_member(id: &str) -> Client {
    Client {
        instance_id: Some("instance".to_owned()),
        process_id: "process".to_owned(),
        ..Client::new(id)
    }
}

#[test]
fn a_task_moves_only_after_its_owner_has_reported_its_release() {
    let (mut shard, mut first) = group_of_one();
    let mut second = Client::new("second");
    second.beat(&mut shard).unwrap();
    first.beat(&mut shard).unwrap();
    assert_eq!((first.epoch, first.partitions()), (2, [vec![0, 1], vec![]]));

    first.send(&mut shard, first.plain_request()).unwrap();
    second.beat(&mut shard).unwrap();
    assert_eq!(
        (second.epoch, second.tasks.is_empty(), shard.group().state()),
        (3, true, "Reconciling")
    );

    first.beat(&mut shard).unwrap();
    second.beat(&mut shard).unwrap();
    assert_eq!(
        (first.epoch, second.partitions(), shard.group().state()),
        (3, [vec![2, 3], vec![]], "Stable")
    );
}

#[test]
fn a_task_changes_its_role_without_leaving_its_member() {
    let (mut shard, mut first) = group_of_one();
    let mut second = Client::new("second");
    shard.configure(|settings| settings.standby_replicas = 1);
    second.beat(&mut shard).unwrap();
    first.beat(&mut shard).unwrap();
    assert_eq!(
        (first.epoch, first.partitions()),
        (2, [vec![0, 1], vec![2, 3]])
    );

    shard.settle(&mut [&mut first, &mut second]);
    assert_eq!(second.partitions(), [vec![2, 3], vec![0, 1]]);

    first.leave(&mut shard, -1).unwrap();
    second.beat(&mut shard).unwrap();
    assert_eq!(
        (second.epoch, second.partitions()),
        (4, [vec![0, 1, 2, 3], vec![]])
    );
}

#[test]
fn a_member_that_keeps_revoked_tasks_is_removed_after_its_rebalance_timeout() {
    let (mut shard, first) = group_of_one();
    let mut second = Client::new("second");
    for _ in 0..20 {
        second.beat(&mut shard).unwrap();
        shard.send(first.request()).unwrap();
        assert!(second.tasks.is_empty());
        shard.machine.advance(SECOND);
    }

    assert_eq!(
        shard.send(first.request()).unwrap_err().code,
        ErrorCode::UnknownMemberId
    );

    second.beat(&mut shard).unwrap();
    assert_eq!(second.tasks.active.len(), 4);
    assert_eq!(
        shard.machine.latest_rebalance(),
        "4: MissedRevocation first 20000ms"
    );
}

#[test]
fn tasks_are_sent_again_until_they_are_acknowledged() {
    let (mut shard, mut first) = group_of_one();
    let mut second = Client::new("second");
    second.beat(&mut shard).unwrap();

    for (client, partitions) in [(&mut first, [0, 1]), (&mut second, [2, 3])] {
        let lost = shard.send(client.request()).unwrap();
        assert!(lost.response.active_tasks.is_some());

        shard.machine.advance(5 * SECOND);
        client.beat(&mut shard).unwrap();
        assert_eq!(client.partitions()[0], partitions);

        client.beat(&mut shard).unwrap();
        shard.machine.advance(5 * SECOND);

        assert_eq!(
            client
                .send(&mut shard, client.plain_request())
                .unwrap()
                .active_tasks,
            None
        );
    }
}

#[test]
fn only_the_previous_epoch_passes_and_only_with_tasks_that_the_member_has_kept() {
    let (mut shard, mut first) = group_of_one();
    let mut second = Client::new("second");
    let with_all_tasks = first.clone();
    shard.settle(&mut [&mut first, &mut second]);

    let in_epoch = |epoch| Client {
        epoch,
        ..first.clone()
    };
    for request in [
        with_all_tasks.request(),
        in_epoch(2).plain_request(),
        in_epoch(1).request(),
        in_epoch(4).request(),
    ] {
        assert_eq!(
            shard.send(request).unwrap_err().code,
            ErrorCode::FencedMemberEpoch
        );
    }

    assert_eq!(
        shard
            .send(in_epoch(2).request())
            .unwrap()
            .response
            .member_epoch,
        3
    );
}

#[test]
fn a_static_member_keeps_its_tasks_for_its_successor_even_in_a_full_group() {
    let (mut shard, mut first) = group_of_one();
    shard.machine.shard.config_mut().streams_group_size_max = 2;

    let mut former = static_member("former");
    let mut successor = Client {
        port: Some(80),
        ..static_member("successor")
    };

    // The response to its first join is lost.
    shard.send(former.request()).unwrap();
    shard.settle(&mut [&mut first, &mut former]);
    assert_eq!(
        Client::new("third").beat(&mut shard),
        Err(ErrorCode::GroupMaxSizeReached)
    );
    assert_eq!(
        successor.beat(&mut shard),
        Err(ErrorCode::UnreleasedInstanceId)
    );

    former.leave(&mut shard, -2).unwrap();
    shard.change_coordinator();
    successor.beat(&mut shard).unwrap();

    assert_eq!(
        (
            successor.epoch,
            successor.partitions(),
            shard.group().state()
        ),
        (3, [vec![2, 3], vec![]], "Stable")
    );
    assert_eq!(
        former.leave(&mut shard, -1),
        Err(ErrorCode::FencedInstanceId)
    );
}

#[test]
fn a_task_goes_to_the_member_that_reports_the_most_state_for_it() {
    let (mut shard, mut first) = group_of_one();
    let mut others =
        [("second", 0, 10), ("third", 0, 90), ("fourth", 1, 5)].map(|(id, partition, offset)| {
            let mut client = Client::new(id);
            let offsets = vec![TaskOffset {
                subtopology_id: "0".to_owned(),
                partition,
                offset,
            }];
            client
                .send(
                    &mut shard,
                    StreamsGroupHeartbeatRequest {
                        task_offsets: Some(offsets),
                        ..client.request()
                    },
                )
                .unwrap();

            client
        });

    first.leave(&mut shard, -1).unwrap();
    shard.settle(&mut others.each_mut());
    assert!(
        others[1].partitions()[0].contains(&0) && others[2].partitions()[0].contains(&1),
        "{others:?}"
    );

    let described = shard.describe().unwrap().members;
    assert_eq!(
        described
            .iter()
            .map(|member| member.task_offsets[0].offset)
            .collect::<Vec<_>>(),
        [5, 10, 90]
    );
}

#[test]
fn a_member_revokes_the_tasks_that_a_smaller_successor_of_a_topic_lacks() {
    let (mut shard, mut first) = group_of_one();
    shard.set_topics(&[("input", 2), ("changelog", 2)]);
    shard.settle(&mut [&mut first]);
    assert_eq!(first.partitions()[0], [0, 1]);
}

#[test]
fn each_epoch_names_its_cause() {
    let (mut shard, mut first) = group_of_one();
    shard.set_topics(&[("input", 6), ("changelog", 6)]);
    shard.settle(&mut [&mut first]);
    shard.configure(|settings| settings.standby_replicas = 1);
    first.beat(&mut shard).unwrap();

    first
        .send(
            &mut shard,
            StreamsGroupHeartbeatRequest {
                rack_id: Some("rack".to_owned()),
                ..first.request()
            },
        )
        .unwrap();

    shard.machine.advance(45 * SECOND);

    let expected = [
        "2: Joined first",
        "3: TopicsGrew input, TopicsChanged changelog",
        "4: SettingsChanged",
        "5: MetadataChanged first",
        "6: SessionExpired first 45000ms",
    ];

    assert_eq!(lines(&shard.machine.history()), expected);

    let described = shard.describe().unwrap();
    assert_eq!(
        (
            described.group_state.as_str(),
            described.group_epoch,
            described.assignment_epoch
        ),
        ("Empty", 6, 6)
    );
}

#[test]
fn an_expiry_is_repeated_until_the_log_takes_it_and_leaves_nothing_behind() {
    let (mut shard, _) = group_of_one();
    shard.machine.append_result = Err(CoordinatorError::NotAvailable);
    Client::new("unlucky").beat(&mut shard).unwrap_err();
    shard.machine.advance(50 * SECOND);
    assert_eq!(shard.group().members.size(), 1);

    shard.machine.append_result = Ok(());
    shard.machine.advance(SECOND);
    assert_eq!(shard.group().state(), "Empty");

    shard.machine.advance(600 * SECOND);

    let machine = shard.machine;
    assert!(
        !machine.has_group()
            && !machine.replayed().has_group()
            && machine.shard.streams_groups().is_empty()
    );
}

#[test]
fn an_invalid_request_names_its_fault_and_changes_nothing() {
    let (mut shard, first) = group_of_one();
    let length = shard.machine.log.len();

    let mut check =
        |mut request, change: &dyn Fn(&mut StreamsGroupHeartbeatRequest), message: &str| {
            change(&mut request);

            let error = shard.send(request).unwrap_err();
            assert_eq!(error.code, ErrorCode::InvalidRequest);
            assert!(
                error.message.as_ref().unwrap().starts_with(message),
                "{error:?}"
            );
        };

    let tasks = |id: &str, partition| {
        Some(vec![TaskIds {
            subtopology_id: id.to_owned(),
            partitions: vec![partition],
        }])
    };

    let join = || Client::new("second").request();
    check(
        join(),
        &|it| it.member_id.clear(),
        "MemberId can't be empty",
    );

    check(
        join(),
        &|it| it.topology = None,
        "Topology must be non-null",
    );

    check(
        join(),
        &|it| it.standby_tasks = tasks("0", 0),
        "StandbyTasks must be empty",
    );

    check(
        join(),
        &|it| it.topology.as_mut().unwrap().epoch = 1,
        "Topology updates are not supported",
    );

    check(
        join(),
        &|it| it.client_tags = Some(vec![KeyValue::default(); 2]),
        "ClientTags contain the key",
    );

    check(join(), &|it| it.member_epoch = -3, "MemberEpoch is -3");
    check(
        first.request(),
        &|it| it.member_epoch = -2,
        "InstanceId can't be null",
    );

    check(
        first.request(),
        &|it| it.warmup_tasks = None,
        "If one task-type is non-null",
    );

    check(
        first.request(),
        &|it| it.topology = Some(topology()),
        "Topology can only be provided",
    );

    check(
        first.request(),
        &|it| it.active_tasks = tasks("0", 4),
        "Task 4 for subtopology 0 is invalid",
    );

    check(
        first.request(),
        &|it| it.standby_tasks = tasks("9", 0),
        "Subtopology 9 does not exist",
    );

    check(
        first.request(),
        &|it| it.task_end_offsets = Some(vec![TaskOffset::default(); 2]),
        "Task offsets contain a",
    );
    assert_eq!(shard.machine.log.len(), length);
}

#[test]
fn only_growth_waits_for_memory() {
    let mut shard = Shard::new();
    let mut first = Client::new("first");
    let mut second = Client::new("second");
    shard.machine.use_memory(100);
    assert_eq!(
        first.beat(&mut shard).err(),
        Some(ErrorCode::CoordinatorLoadInProgress)
    );
    assert!(!shard.machine.has_group());

    shard.machine.use_memory(99);
    first.beat(&mut shard).unwrap();
    shard.machine.use_memory(125);
    assert_eq!(
        second.beat(&mut shard).err(),
        Some(ErrorCode::CoordinatorLoadInProgress)
    );

    shard.machine.use_memory(124);
    second.beat(&mut shard).unwrap();
    shard.machine.use_memory(200);
    shard.settle(&mut [&mut first, &mut second]);
}

#[test]
fn a_topology_needs_memory_for_all_of_its_tasks() {
    let reader = |id: i32| Subtopology {
        subtopology_id: id.to_string(),
        source_topics: vec!["input".to_owned()],
        ..Default::default()
    };
    let repartitioned = vec![
        Subtopology {
            repartition_sink_topics: vec!["missing".to_owned()],
            ..reader(0)
        },
        Subtopology {
            source_topics: Vec::new(),
            repartition_source_topics: vec![TopicInfo {
                name: "missing".to_owned(),
                partitions: 900_000,
                ..Default::default()
            }],
            ..reader(1)
        },
    ];

    for subtopologies in [(0..10).map(reader).collect(), repartitioned] {
        let mut shard = Shard::new();
        let mut first = Client::new("first");
        shard.set_topics(&[("input", 1000)]);
        shard.machine.use_memory(99);

        let topology = Some(Topology {
            epoch: 0,
            subtopologies,
        });
        let request = StreamsGroupHeartbeatRequest {
            topology,
            ..first.request()
        };
        assert_eq!(
            first.send(&mut shard, request).err(),
            Some(ErrorCode::CoordinatorLoadInProgress)
        );
    }
}

#[test]
fn the_tasks_of_a_new_topic_wait_for_memory() {
    let mut shard = Shard::new();
    let mut first = Client::new("first");
    shard.set_topics(&[]);
    first.beat(&mut shard).unwrap();
    shard.machine.use_memory(125);
    shard.set_topics(&[("input", 4), ("changelog", 4)]);
    shard.machine.advance(5 * SECOND);

    let status = first.beat(&mut shard).unwrap().status.unwrap();
    assert!(first.tasks.is_empty() && status[0].status_detail.contains("memory.limit.bytes"));

    shard.machine.use_memory(124);
    shard.settle(&mut [&mut first]);
    assert_eq!(first.tasks.active.len(), 4);
}

#[test]
fn task_offsets_without_memory_are_dropped() {
    let (mut shard, mut first) = group_of_one();
    for (percent, kept) in [(200, 0), (99, 1)] {
        shard.machine.use_memory(percent);

        let task_offsets = Some(vec![TaskOffset {
            subtopology_id: "0".to_owned(),
            partition: 0,
            offset: 7,
        }]);
        let request = StreamsGroupHeartbeatRequest {
            task_offsets,
            ..first.request()
        };
        first.send(&mut shard, request).unwrap();

        assert_eq!(
            shard.describe().unwrap().members[0].task_offsets.len(),
            kept
        );
    }
}
