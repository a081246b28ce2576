//! Rebuilt metadata, and elections by the logs of the replicas.

use std::sync::Arc;
use std::time::Duration;

use dohle_metadata::Image;
use dohle_metadata::features::{NEW_CLUSTER, REPORTS_LOGS};
use dohle_model::{BrokerId, Uuid};
use dohle_protocol::messages::report_logs_request::ReplicaLog;
use dohle_protocol::messages::{BrokerRegistrationRequest, ElectLeadersRequest, ReportLogsRequest};

use super::cluster::{Cluster, feature, registration};
use crate::{RebuildOptions, awaits_logs, rebuilt_image};

/// In 2027.
const NOW_MS: i64 = 1_800_000_000_000;

/// Rebuilds metadata that has last changed at [`NOW_MS`].
fn rebuild(stale: &Image, node_id: i32, now_ms: i64) -> Image {
    let options = RebuildOptions {
        id: Uuid([5; 16]),
        node_id,
        quorum_epoch: 7,
        changed_at_ms: NOW_MS,
        now_ms,
    };

    rebuilt_image(stale, options).unwrap()
}

/// A partition on the brokers 1, 2 and 3, none of which runs after the rebuild.
fn rebuilt() -> (Cluster, Arc<Image>) {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    cluster.create_assigned("t", &[&[1, 2, 3]]);

    let stale = Arc::clone(&cluster.committed);
    cluster.committed = Arc::new(rebuild(&stale, 1, NOW_MS));
    cluster.restart();
    cluster.now += Duration::from_secs(60);

    (cluster, stale)
}

/// Registers a broker that reports its logs, and returns its epoch.
fn register(cluster: &mut Cluster, id: i32) -> i64 {
    let mut request = registration(id, 2);
    request.log_dirs = registration(id, 1).log_dirs;
    request.features.push(feature(REPORTS_LOGS.0, 0, 1));
    cluster.register(&request).unwrap()
}

/// Lets a broker finish its start, and report the epoch of its last record and its log end offset.
fn report(cluster: &mut Cluster, id: i32, (last_record_epoch, log_end_offset): (i32, i64)) {
    let broker_epoch = cluster.committed.broker(BrokerId(id)).unwrap().epoch.0;
    assert!(!cluster.heartbeat(id, broker_epoch, |_| {}).is_fenced);

    let log = ReplicaLog {
        topic_id: cluster.committed.topics().next().unwrap().id.0,
        partition_index: 0,
        current_leader_epoch: cluster.partition("t", 0).leader_epoch.0,
        last_record_epoch,
        log_end_offset,
    };

    let request = ReportLogsRequest {
        broker_id: id,
        broker_epoch,
        partitions: vec![log],
    };
    assert_eq!(
        cluster
            .controller
            .report_logs(&request, cluster.now)
            .error_code,
        0
    );

    cluster.commit();
}

/// Asks for an unclean election, and returns whether it waits.
fn waits(cluster: &mut Cluster) -> bool {
    let request = ElectLeadersRequest {
        election_type: 1,
        topic_partitions: None,
        ..Default::default()
    };
    let response = cluster.controller.elect_leaders(&request, cluster.now);
    cluster.commit();

    awaits_logs(&response)
}

#[test]
fn rebuilds_from_one_copy_reuse_no_numbers() {
    let (mut cluster, stale) = rebuilt();

    let numbers = |image: &Image| {
        let (.., partition) = image.partitions().next().unwrap();
        let epochs = [partition.leader_epoch.0, partition.partition_epoch.0].map(i64::from);
        [
            epochs[0],
            epochs[1],
            image.metadata_offset(),
            image.next_broker_epoch(),
            image.next_producer_id(),
        ]
    };

    let is_above = |later: &Image, earlier: &Image, margin: i64| {
        numbers(later)
            .into_iter()
            .zip(numbers(earlier))
            .all(|(later, earlier)| later >= earlier + margin)
    };

    assert!(is_above(&cluster.committed, &stale, 1_000_000));

    // The numbers of the second copy are ahead of the time.
    for copy in [&stale, &cluster.committed] {
        assert!(is_above(
            &rebuild(copy, 2, NOW_MS + 3_600_000),
            &rebuild(copy, 1, NOW_MS),
            3500
        ));
    }

    assert!(
        is_above(&rebuild(&stale, 1, 0), &stale, 1_000_000),
        "a wrong clock"
    );
    assert!(register(&mut cluster, 1) > stale.next_broker_epoch() + 1_000_000);
}

#[test]
fn rebuilds_on_two_nodes_leave_room_between_their_epochs() {
    let (cluster, stale) = rebuilt();
    for copy in [&stale, &cluster.committed] {
        let epoch = |node_id, second: i64| {
            let image = rebuild(copy, node_id, NOW_MS + second * 1000);
            image.founding().unwrap().rebuild().unwrap().leader_epoch.0
        };
        for (one, other) in [(0, 1), (1, 2), (1, 5), (100, 300), (3000, 3002)] {
            for second in 0..100 {
                let distance = epoch(one, 0).abs_diff(epoch(other, second));
                assert!(
                    distance >= 10,
                    "nodes {one} and {other}, {second} s apart: {distance}"
                );
            }
        }
    }
}

#[test]
fn first_election_waits_for_all_replicas_and_prefers_the_epoch_to_the_length() {
    let (mut cluster, _) = rebuilt();
    for (id, log) in [(1, (3, 900)), (2, (4, 200)), (3, (4, 100))] {
        assert_eq!(cluster.partition("t", 0).leader, None);
        register(&mut cluster, id);
        report(&mut cluster, id, log);
    }

    let partition = cluster.partition("t", 0);
    assert_eq!(
        (partition.leader, &partition.isr[..]),
        (Some(BrokerId(2)), &[BrokerId(2)][..])
    );
}

#[test]
fn unclean_election_waits_for_a_starting_replica_but_not_for_ever() {
    let (mut cluster, _) = rebuilt();
    register(&mut cluster, 1);

    let starting = register(&mut cluster, 2);
    let since = cluster.now;
    report(&mut cluster, 1, (0, 5));

    while waits(&mut cluster) {
        cluster.now += Duration::from_secs(1);
        cluster.heartbeat(2, starting, |request| request.want_fence = true);
        report(&mut cluster, 1, (0, 5));
    }

    assert_eq!(
        (cluster.now - since, cluster.partition("t", 0).leader),
        (Duration::from_secs(20), Some(BrokerId(1)))
    );
}

#[test]
fn first_election_waits_although_unclean_elections_are_enabled() {
    let (mut cluster, _) = rebuilt();
    Arc::make_mut(&mut cluster.settings.config)
        .topic_defaults
        .unclean_leader_election_enable = true;
    cluster.fail_over();
    cluster.now += Duration::from_secs(60);
    register(&mut cluster, 1);
    cluster.now += Duration::from_secs(5);
    report(&mut cluster, 1, (0, 5));
    assert_eq!(cluster.partition("t", 0).leader, None);
}

#[test]
fn first_election_does_not_guess_the_log_of_an_earlier_release() {
    let (mut cluster, _) = rebuilt();
    cluster.join(3);

    for id in [1, 2] {
        register(&mut cluster, id);
        report(&mut cluster, id, (0, 5));
    }

    assert_eq!(cluster.partition("t", 0).leader, None);
}

#[test]
fn last_leader_gives_way_only_to_a_log_that_is_known_to_be_better() {
    for (own_report, leader) in [
        (None, Some(1)),
        (Some((-1, -1)), None),
        (Some((0, 4)), Some(2)),
        (Some((0, 6)), Some(1)),
    ] {
        let mut cluster = Cluster::with_features(&NEW_CLUSTER, 1, |_| {});
        cluster.join(1);
        cluster.join(2);
        cluster.create_assigned("t", &[&[1, 2]]);

        for id in [2, 1] {
            cluster.controller.fence_lost_broker(BrokerId(id));
            cluster.commit();
        }

        cluster.now += Duration::from_secs(60);
        register(&mut cluster, 2);
        report(&mut cluster, 2, (0, 5));

        match own_report {
            None => {
                let of_earlier_release = BrokerRegistrationRequest {
                    log_dirs: registration(1, 1).log_dirs,
                    ..registration(1, 2)
                };
                let epoch = cluster.register(&of_earlier_release).unwrap();
                cluster.heartbeat(1, epoch, |_| {});
            }
            Some(log) => {
                register(&mut cluster, 1);
                report(&mut cluster, 1, log);
            }
        }

        report(&mut cluster, 2, (0, 5));
        assert_eq!(
            cluster.partition("t", 0).leader,
            leader.map(BrokerId),
            "{own_report:?}"
        );
    }
}
