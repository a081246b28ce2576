//! AdmitStop: which nodes may stop.

use std::collections::BTreeSet;
use std::time::Duration;

use dohle_metadata::features::DOHLE_VERSION;
use dohle_model::{BrokerId, Uuid};
use dohle_protocol::messages::controller_registration_request::Feature;
use dohle_protocol::messages::{AdmitStopRequest, ControllerRegistrationRequest};
use proptest::prelude::*;

use super::cluster::{Cluster, SESSION, incarnation, registration};
use crate::VoterContact;

const NOTHING: [&str; 0] = [];

/// Asks once, with `min.insync.replicas=2`, and returns the obstacles.
fn ask(cluster: &mut Cluster, node_id: i32) -> Vec<String> {
    let request = AdmitStopRequest {
        node_id,
        broker_epoch: cluster
            .committed
            .broker(BrokerId(node_id))
            .map_or(-1, |broker| broker.epoch.0),
        controller_incarnation_id: cluster
            .committed
            .controller(node_id)
            .map_or(Uuid::ZERO, |it| it.incarnation_id),
        min_insync_replicas: 2,
    };

    let response = cluster.controller.admit_stop(&request, cluster.now);
    cluster.commit();
    assert_eq!(response.is_admitted, response.obstacles.is_empty());

    response.obstacles
}

fn heartbeats(cluster: &mut Cluster) {
    let active = cluster
        .committed
        .brokers()
        .filter(|broker| broker.is_active());
    for (id, epoch) in active
        .map(|broker| (broker.id.0, broker.epoch.0))
        .collect::<Vec<_>>()
    {
        cluster.heartbeat(id, epoch, |_| {});
    }
}

fn set_isr(cluster: &mut Cluster, index: i32, isr: &[i32]) {
    let mut state = cluster.partition("t", index).clone();
    state.isr = isr.iter().copied().map(BrokerId).collect();
    cluster.replace_partition("t", index, &state);
}

fn register_controller(cluster: &mut Cluster, controller_id: i32, number: u8) {
    let features = vec![Feature {
        name: DOHLE_VERSION.to_owned(),
        min_supported_version: 0,
        max_supported_version: 1,
    }];
    let request = ControllerRegistrationRequest {
        controller_id,
        incarnation_id: incarnation(number),
        features,
        ..Default::default()
    };

    cluster.controller.register_controller(&request);
    cluster.commit();
}

fn follow_voters(cluster: &mut Cluster, voters: &[i32], answering: &[i32]) {
    let contact = |id: &i32| VoterContact {
        id: *id,
        silence: Duration::ZERO,
        offset: i64::MAX,
    };
    cluster.controller.follow_voters(voters.to_vec());
    cluster
        .controller
        .follow_voter_contacts(answering.iter().map(contact).collect());
}

fn controllers(voters: &[i32]) -> Cluster {
    let mut cluster = Cluster::of(&[]);
    voters
        .iter()
        .for_each(|id| register_controller(&mut cluster, *id, 1));
    follow_voters(&mut cluster, voters, voters);
    cluster
}

#[test]
fn second_broker_waits_until_the_first_is_in_sync_again() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    cluster.create_assigned("t", &[&[1, 2, 3]]);
    assert_eq!(ask(&mut cluster, 1), NOTHING);
    assert_eq!(cluster.leadership("t", 0), "2 (1) [2, 3]");

    let obstacle = ["partition t-0 has min.insync.replicas=2, and broker 1 is out of sync"];
    assert_eq!(ask(&mut cluster, 2), obstacle);

    cluster.fail_over();
    heartbeats(&mut cluster);
    assert_eq!(
        ask(&mut cluster, 2),
        obstacle,
        "the admission binds the next controller"
    );
    assert_eq!(
        ask(&mut cluster, 1),
        NOTHING,
        "the first answer may have been lost"
    );
    assert_eq!(cluster.controller.waiting_stops(cluster.now), 1);

    let epoch = cluster.register(&registration(1, 2)).unwrap();
    cluster.heartbeat(1, epoch, |_| {});
    assert_eq!(ask(&mut cluster, 2), obstacle);

    set_isr(&mut cluster, 0, &[2, 3, 1]);
    assert_eq!(ask(&mut cluster, 2), NOTHING);
}

#[test]
fn broker_that_may_have_just_died_stands_in_for_nobody() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    cluster.create_assigned("t", &[&[1, 2, 3]]);
    cluster.now += Duration::from_secs(1);
    ask(&mut cluster, 1);

    // A pause of the controller is no sign of life.
    cluster.now += Duration::from_secs(2);
    cluster.controller.extend_sessions(Duration::from_secs(2));

    let epoch = cluster.committed.broker(BrokerId(2)).unwrap().epoch.0;
    cluster.heartbeat(2, epoch, |_| {});

    let obstacle =
        "partition t-0 has min.insync.replicas=2, and broker 3 has yet to send a heartbeat";
    assert_eq!(ask(&mut cluster, 1), [obstacle]);

    heartbeats(&mut cluster);
    assert_eq!(ask(&mut cluster, 1), NOTHING);
}

#[test]
fn partitions_that_could_never_keep_their_minimum_lose_one_replica_at_a_time() {
    let mut cluster = Cluster::of(&[1, 2]);
    cluster.create_assigned("single", &[&[1]]);
    cluster.create_assigned("pair", &[&[1, 2]]);
    assert_eq!(ask(&mut cluster, 1), NOTHING);
    assert_eq!(
        ask(&mut cluster, 2),
        ["partition pair-0 has min.insync.replicas=2, and broker 1 is out of sync"]
    );
}

#[test]
fn broker_that_is_out_of_sync_may_stop_and_many_obstacles_are_cut_short() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    cluster.create_assigned("t", &[&[1, 2, 3][..]; 20]);
    (0..20).for_each(|index| set_isr(&mut cluster, index, &[1, 2]));

    let obstacles = ask(&mut cluster, 1);
    assert_eq!(
        (obstacles.len(), obstacles[10].as_str()),
        (11, "further partitions")
    );

    (0..19).for_each(|index| set_isr(&mut cluster, index, &[1, 2, 3]));
    assert!(
        ask(&mut cluster, 1)[0].contains("t-19"),
        "partitions that were not named count, too"
    );

    (0..19).for_each(|index| set_isr(&mut cluster, index, &[1, 2]));
    assert_eq!(ask(&mut cluster, 3), NOTHING);
}

#[test]
fn admitted_voter_counts_as_gone_until_its_next_process_registers() {
    let mut cluster = controllers(&[1, 2, 3]);
    assert_eq!(ask(&mut cluster, 1), NOTHING);

    cluster.fail_over();

    // It still answers, because it is slow to stop.
    follow_voters(&mut cluster, &[1, 2, 3], &[1, 2, 3]);
    register_controller(&mut cluster, 1, 1);

    let obstacle =
        "the quorum needs 2 of its 3 voters, and controller 1 is stopping or has not returned";
    assert_eq!(ask(&mut cluster, 2), [obstacle]);
    assert_eq!(ask(&mut cluster, 1), NOTHING);

    register_controller(&mut cluster, 1, 2);
    assert_eq!(ask(&mut cluster, 2), NOTHING);
}

#[test]
fn admission_outlasts_the_raise_of_dohle_version_and_a_snapshot() {
    let mut cluster = controllers(&[1, 2, 3]);
    // The first admission is migrated, and the second is stored in Dohle's own record.
    for (stopping, other) in [(1, 2), (2, 3)] {
        assert_eq!(ask(&mut cluster, stopping), NOTHING);
        assert_eq!(cluster.raise_dohle_version(), None);

        cluster.restart();
        follow_voters(&mut cluster, &[1, 2, 3], &[1, 2, 3]);
        assert!(ask(&mut cluster, other)[0].ends_with(&format!(
            "controller {stopping} is stopping or has not returned"
        )));

        register_controller(&mut cluster, stopping, 2);
    }

    assert_eq!(ask(&mut cluster, 3), NOTHING);
    assert_eq!(cluster.committed.controller(3).unwrap().features.len(), 1);
}

#[test]
fn node_that_returns_with_a_release_whose_controller_does_not_register_counts_again() {
    let mut cluster = controllers(&[1, 2, 3]);
    cluster.join(1);
    assert_eq!(ask(&mut cluster, 1), NOTHING);
    assert!(ask(&mut cluster, 2)[0].ends_with("controller 1 is stopping or has not returned"));

    cluster.now += SESSION;
    let epoch = cluster.register(&registration(1, 2)).unwrap();
    cluster.heartbeat(1, epoch, |_| {});
    assert_eq!(ask(&mut cluster, 2), NOTHING);
}

#[test]
fn active_broker_of_a_split_node_does_not_stand_in_for_its_controller() {
    let mut cluster = controllers(&[1, 2, 3]);
    cluster.join(1);

    let request = AdmitStopRequest {
        node_id: 1,
        broker_epoch: -1,
        controller_incarnation_id: incarnation(1),
        min_insync_replicas: 2,
    };

    assert!(
        cluster
            .controller
            .admit_stop(&request, cluster.now)
            .is_admitted
    );

    cluster.commit();
    assert!(ask(&mut cluster, 2)[0].ends_with("controller 1 is stopping or has not returned"));
}

#[test]
fn voters_count_only_if_they_answer_and_have_the_log() {
    let mut cluster = controllers(&[1, 2, 3]);
    follow_voters(&mut cluster, &[1, 2, 3], &[1, 2]);
    assert!(ask(&mut cluster, 1)[0].ends_with("controller 3 does not answer"));

    let contact = |id, offset| VoterContact {
        id,
        silence: Duration::ZERO,
        offset,
    };
    cluster.controller.follow_voter_contacts(vec![
        contact(1, i64::MAX),
        contact(2, i64::MAX),
        contact(3, 0),
    ]);
    assert!(ask(&mut cluster, 1)[0].ends_with("controller 3 is catching up"));
    assert_eq!(ask(&mut cluster, 3), NOTHING);

    let mut pair = controllers(&[1, 2]);
    assert_eq!(
        ask(&mut pair, 1),
        NOTHING,
        "two voters could never keep their majority"
    );
}

#[test]
fn two_voters_wait_for_a_third_that_is_about_to_join() {
    let mut cluster = Cluster::new(1, |config| config.controller_quorum_auto_join_enable = true);
    for id in [1, 2, 3] {
        register_controller(&mut cluster, id, 1);
    }

    follow_voters(&mut cluster, &[1, 2], &[1, 2, 3]);
    assert_eq!(
        ask(&mut cluster, 1),
        ["controller 3 has yet to join the voters"]
    );

    follow_voters(&mut cluster, &[1, 2, 3], &[1, 2, 3]);
    assert_eq!(ask(&mut cluster, 1), NOTHING);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    /// A request of node 0 stands for a change of the controller.
    #[test]
    fn admissions_in_any_order_keep_partitions_writable_and_the_majority(
        replicas in prop::collection::vec(prop::sample::subsequence(vec![1, 2, 3, 4, 5], 4), 1..4),
        requests in prop::collection::vec(0..=5, 1..12),
    ) {
        const NODES: [i32; 5] = [1, 2, 3, 4, 5];
        let mut cluster = controllers(&NODES);
        for id in NODES {
            cluster.join(id);
        }
        cluster.create_assigned("t", &replicas.iter().map(Vec::as_slice).collect::<Vec<_>>());
        let mut admitted = BTreeSet::new();
        for node in requests {
            if node == 0 {
                cluster.fail_over();
                follow_voters(&mut cluster, &NODES, &NODES);
                heartbeats(&mut cluster);
                continue;
            }
            let is_admitted = ask(&mut cluster, node).is_empty();
            prop_assert_eq!(is_admitted, admitted.contains(&node) || admitted.len() < 2);
            if is_admitted {
                admitted.insert(node);
            }
            prop_assert!(cluster.committed.partitions().all(|(.., partition)| partition.isr.len() >= 2));
        }
    }
}
