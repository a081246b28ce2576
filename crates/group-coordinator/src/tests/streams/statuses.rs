//! What responses tell members besides their tasks: statuses, and the endpoints of the others.

use dohle_protocol::messages::streams_group_heartbeat_request::KeyValue;

use super::*;

#[test]
fn tasks_wait_for_the_source_topics_and_then_for_the_internal_ones() {
    let mut shard = Shard::new();
    let mut first = Client::new("first");
    let mut after = |topics: &[(&str, i32)]| {
        shard.set_topics(topics);
        shard.machine.advance(SECOND);

        let codes = status_codes(&first.beat(&mut shard).unwrap());
        let missing = shard.send(first.request()).unwrap().missing_topics;
        let missing: Vec<_> = missing
            .into_iter()
            .map(|topic| (topic.name, topic.num_partitions))
            .collect();

        let described = shard
            .describe()
            .unwrap()
            .topology
            .unwrap()
            .subtopologies
            .unwrap();

        (
            codes,
            missing,
            described[0].state_changelog_topics[0].partitions,
            shard.group().state(),
            first.tasks.active.len(),
        )
    };

    assert_eq!(after(&[]), (vec![1], vec![], 0, "NotReady", 0));
    assert_eq!(
        after(&[("input", 3)]),
        (vec![3], vec![("changelog".to_owned(), 3)], 0, "NotReady", 0)
    );
    assert_eq!(
        after(&[("input", 3), ("changelog", 3)]),
        (vec![], vec![], 3, "Stable", 3)
    );
    assert_eq!(
        after(&[("input", 5), ("changelog", 3)]),
        (vec![2], vec![], 0, "NotReady", 0)
    );

    for state in ["NotReady", "not_ready"] {
        let listed = shard
            .machine
            .shard
            .groups()
            .list(&[state.to_owned()], &["Streams".to_owned()]);
        assert_eq!(listed[0].protocol_type, "streams");
    }
}

#[test]
fn an_empty_group_waits_for_further_members_and_then_assigns_without_a_heartbeat() {
    let mut shard = Shard::new();
    let mut first = Client::new("first");
    let mut second = Client::new("second");
    shard.configure(|settings| settings.initial_rebalance_delay = 3 * SECOND);

    for _ in 0..2 {
        let joined = first.beat(&mut shard).unwrap();
        assert_eq!(
            (status_codes(&joined), joined.active_tasks),
            (vec![5], Some(Vec::new()))
        );

        shard.machine.advance(2 * SECOND);
        assert_eq!(status_codes(&second.beat(&mut shard).unwrap()), [5]);
        assert_eq!(shard.group().state(), "Assigning");

        shard.machine.advance(SECOND);
        assert_eq!(shard.group().state(), "Reconciling");

        for client in [&mut first, &mut second] {
            assert!(status_codes(&client.beat(&mut shard).unwrap()).is_empty());
            assert_eq!(client.tasks.active.len(), 2);
        }

        first.leave(&mut shard, -1).unwrap();
        second.leave(&mut shard, -1).unwrap();
    }
}

#[test]
fn a_second_target_waits_for_the_assignment_interval() {
    let mut shard = Shard::new();
    let mut second = Client::new("second");
    Client::new("first").beat(&mut shard).unwrap();

    let status = second.beat(&mut shard).unwrap().status.unwrap();
    assert_eq!(
        status[0].status_detail,
        "Assignment delayed due to the configured assignment interval."
    );

    shard.machine.advance(SECOND);
    assert!(status_codes(&second.beat(&mut shard).unwrap()).is_empty());
    assert_eq!(second.epoch, 3);
}

#[test]
fn a_shutdown_reaches_every_member_until_the_group_is_empty() {
    let (mut shard, mut first) = group_of_one();
    let mut second = Client::new("second");
    let removed = Client {
        epoch: -1,
        ..Client::new("removed")
    };
    let request = StreamsGroupHeartbeatRequest {
        shutdown_application: true,
        ..removed.request()
    };
    assert_eq!(
        shard.send(request).unwrap_err().code,
        ErrorCode::UnknownMemberId
    );

    for client in [&mut first, &mut second] {
        assert_eq!(status_codes(&client.beat(&mut shard).unwrap()), [4]);
    }

    first.leave(&mut shard, -1).unwrap();
    assert!(status_codes(&second.beat(&mut shard).unwrap()).contains(&4));

    second.leave(&mut shard, -1).unwrap();
    assert!(status_codes(&first.beat(&mut shard).unwrap()).is_empty());
}

#[test]
fn a_shutdown_ends_once_all_static_members_have_left() {
    let instance = |id: &str, name: &str| Client {
        instance_id: Some(name.to_owned()),
        ..Client::new(id)
    };
    let mut shard = Shard::new();
    let mut first = instance("first", "a");
    let mut second = instance("second", "b");
    shard.settle(&mut [&mut first, &mut second]);
    first.epoch = -2;

    shard
        .send(StreamsGroupHeartbeatRequest {
            shutdown_application: true,
            ..first.request()
        })
        .unwrap();

    for mut client in [instance("early", "a"), second] {
        assert!(status_codes(&client.beat(&mut shard).unwrap()).contains(&4));
        client.leave(&mut shard, -2).unwrap();
    }

    for mut successor in [instance("third", "a"), instance("fourth", "b")] {
        assert!(!status_codes(&successor.beat(&mut shard).unwrap()).contains(&4));
    }
}

#[test]
fn a_member_with_an_older_topology_is_told_so() {
    let mut shard = Shard::new();
    let newer = Topology {
        epoch: 1,
        ..topology()
    };
    shard
        .send(StreamsGroupHeartbeatRequest {
            topology: Some(newer),
            ..Client::new("first").request()
        })
        .unwrap();

    shard.machine.advance(SECOND);
    assert_eq!(
        status_codes(&Client::new("second").beat(&mut shard).unwrap()),
        [0]
    );
}

#[test]
fn missing_client_tags_are_named_since_version_1() {
    let mut shard = Shard::new();
    shard.configure(|settings| {
        settings.rack_aware_tags = ["zone", "rack", "row"].map(str::to_owned).into()
    });

    let client_tags = Some(vec![KeyValue {
        key: "rack".to_owned(),
        value: "a".to_owned(),
    }]);
    let join = StreamsGroupHeartbeatRequest {
        client_tags,
        ..Client::new("first").request()
    };
    assert!(status_codes(&shard.send_version(0, join.clone()).unwrap().response).is_empty());

    let status = shard.send(join).unwrap().response.status.unwrap().remove(0);
    assert!(
        status.status_code == 6 && status.status_detail.contains("[zone, row]"),
        "{status:?}"
    );
}

/// The port and the active partitions of each endpoint, if the response has them.
fn endpoints(client: &mut Client, shard: &mut Shard) -> Option<Vec<(u16, Vec<i32>)>> {
    let endpoints = client
        .beat(shard)
        .unwrap()
        .partitions_by_user_endpoint?
        .into_iter()
        .map(|it| {
            (
                it.user_endpoint.port,
                it.active_partitions
                    .into_iter()
                    .flat_map(|topic| topic.partitions)
                    .collect(),
            )
        });

    Some(endpoints.collect())
}

#[test]
fn members_learn_of_every_change_of_an_endpoint_once() {
    let mut shard = Shard::new();
    let [mut first, mut second] = [("first", 1), ("second", 2)].map(|(id, port)| Client {
        port: Some(port),
        ..Client::new(id)
    });
    assert_eq!(
        endpoints(&mut first, &mut shard),
        Some(vec![(1, vec![0, 1, 2, 3])])
    );
    assert_eq!(
        (endpoints(&mut first, &mut shard), first.endpoint_epoch),
        (None, 0)
    );

    let mut outdated = first.clone();
    shard.settle(&mut [&mut first, &mut second]);
    assert_eq!(endpoints(&mut first, &mut shard), None);

    // The next coordinator is at the epoch that the member had long ago.
    shard.change_coordinator();
    outdated.epoch = first.epoch;
    outdated.tasks = first.tasks.clone();
    assert_eq!(
        endpoints(&mut outdated, &mut shard),
        Some(vec![(2, vec![2, 3]), (1, vec![0, 1])])
    );

    // The leaving member's endpoint goes at once, although its tasks have to wait for the next target.
    shard.configure(|settings| settings.timing.assignment_interval = 60 * SECOND);
    second.leave(&mut shard, -1).unwrap();
    assert_eq!(
        endpoints(&mut outdated, &mut shard),
        Some(vec![(1, vec![0, 1])])
    );
}

#[test]
fn the_threads_of_an_instance_share_one_entry_for_their_endpoint() {
    let mut shard = Shard::new();
    let member = |(id, port): (&str, u16)| Client {
        process_id: port.to_string(),
        port: Some(port),
        ..Client::new(id)
    };
    let [mut first, mut other, mut second] =
        [("first", 1), ("other", 2), ("second", 1)].map(member);
    shard.settle(&mut [&mut first, &mut other, &mut second]);

    let [own, sibling, foreign] =
        [&first, &second, &other].map(|client| client.partitions()[0].clone());
    assert!(!own.is_empty() && !sibling.is_empty());

    let mut both = [own, sibling].concat();
    both.sort_unstable();
    first.endpoint_epoch = -1;
    assert_eq!(
        endpoints(&mut first, &mut shard),
        Some(vec![(2, foreign), (1, both)])
    );
}

#[test]
fn members_learn_of_new_partitions_of_the_same_tasks() {
    let mut shard = Shard::new();
    let mut first = Client {
        port: Some(1),
        ..Client::new("first")
    };
    shard.set_topics(&[("input", 4), ("changelog", 4), ("small", 1)]);

    let mut join = first.request();
    join.topology.as_mut().unwrap().subtopologies[0]
        .source_topics
        .push("small".to_owned());
    first.send(&mut shard, join).unwrap();
    shard.set_topics(&[("input", 4), ("changelog", 4), ("small", 2)]);

    assert_eq!(
        endpoints(&mut first, &mut shard),
        Some(vec![(1, vec![0, 1, 2, 3, 0, 1])])
    );
}
