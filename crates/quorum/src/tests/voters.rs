//! A quorum of three voters.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use dohle_config::{ServerConfig, Settings};
use dohle_model::{DirectoryId, Uuid};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::add_raft_voter_request::Listener;
use dohle_protocol::messages::{AddRaftVoterRequest, RemoveRaftVoterRequest};
use dohle_seams::simulated::SimulatedDisk;
use openraft::async_runtime::WatchReceiver;
use tokio::time::{Instant, sleep, timeout};

use super::chaos;
use super::wire::Wire;
use super::{Machine, contents, create_topic, join, simulate};
use crate::{Endpoint, Endpoints, NewCluster, Quorum, QuorumError};

const VOTERS: [u16; 3] = [1, 2, 3];
/// More entries than the replicas keep before a snapshot in tests.
pub(super) const MANY: usize = 60;

pub(super) fn machines(seed: u64) -> Vec<Machine> {
    let wire = Arc::<Wire>::default();
    let machine = |id: u16| {
        let text = format!(
            "node.id={id}\nprocess.roles=controller\nlisteners=CONTROLLER://h:{id}\ncontroller.listener.names=CONTROLLER\n\
             controller.quorum.voters=1@h:1,2@h:2,3@h:3\nlog.dirs=/data\n"
        );
        let config =
            ServerConfig::resolve(&Settings::from_properties("s", text.as_bytes()).unwrap())
                .unwrap()
                .0;

        let directory = DirectoryId(Uuid([u8::try_from(id).unwrap(); 16]));
        let machine = Machine {
            config,
            directory,
            wire: Arc::clone(&wire),
            ..Machine::new(seed + u64::from(id))
        };

        found(&machine);
        machine
    };

    VOTERS.map(machine).into()
}

pub(super) fn found(machine: &Machine) {
    let mut new_cluster = NewCluster::default();
    new_cluster.found_with_static_voters(&machine.config);
    new_cluster
        .write(&*machine.disk, Path::new("/data"))
        .unwrap();
}

pub(super) async fn start(machine: &mut Machine) -> Quorum {
    let quorum = machine.start().await;
    let port = u16::try_from(machine.config.node_id.0).unwrap();
    machine.wire.connect(port, quorum.service());
    quorum
}

pub(super) async fn start_all(machines: &mut [Machine]) -> Vec<Option<Quorum>> {
    let mut quorums = Vec::new();
    for machine in machines {
        quorums.push(Some(start(machine).await));
    }
    quorums
}

pub(super) fn stop(machine: &Machine, quorum: Quorum) {
    machine
        .wire
        .disconnect(u16::try_from(machine.config.node_id.0).unwrap());
    drop(quorum);
}

/// Waits for the active controller, and returns its position.
pub(super) async fn leader(quorums: &[Option<Quorum>]) -> usize {
    let started = Instant::now();
    loop {
        let is_active = |quorum: &Option<Quorum>| {
            quorum
                .as_ref()
                .is_some_and(|it| it.active_in().borrow().is_some())
        };

        if let Some(leader) = quorums.iter().position(is_active) {
            return leader;
        }

        assert!(
            started.elapsed() < Duration::from_secs(5),
            "no replica leads"
        );

        sleep(Duration::from_millis(1)).await;
    }
}

pub(super) async fn create(quorum: Option<&Quorum>, name: &str) {
    assert_eq!(
        create_topic(&quorum.unwrap().controller(), name)
            .await
            .unwrap(),
        ErrorCode::None
    );
}

pub(super) async fn wait_for_equal_images(quorums: &[Option<Quorum>]) {
    let images = || {
        quorums
            .iter()
            .flatten()
            .map(|quorum| quorum.controller().image())
            .collect::<Vec<_>>()
    };

    let is_equal = async {
        while images()
            .windows(2)
            .any(|pair| pair[0].metadata_offset() != pair[1].metadata_offset())
        {
            sleep(Duration::from_millis(1)).await;
        }
    };

    timeout(Duration::from_secs(5), is_equal)
        .await
        .expect("all replicas catch up");
    assert!(
        images()
            .windows(2)
            .all(|pair| contents(&pair[0]) == contents(&pair[1]))
    );
}

#[test]
fn another_voter_takes_over_and_the_old_leader_catches_up_with_a_snapshot() {
    for seed in 0..5 {
        simulate(seed, async {
            let mut machines = machines(seed);
            let mut quorums = start_all(&mut machines).await;
            let first = leader(&quorums).await;
            join(&quorums[first].as_ref().unwrap().controller(), 1).await;
            create(quorums[first].as_ref(), "before").await;
            stop(&machines[first], quorums[first].take().unwrap());

            let killed = Instant::now();
            let second = leader(&quorums).await;
            assert!(
                killed.elapsed() < Duration::from_millis(800),
                "seed {seed}: a leader after {:?}",
                killed.elapsed()
            );

            for number in 0..MANY {
                create(quorums[second].as_ref(), &format!("after-{number}")).await;
            }

            // The entries that the old leader lacks are removed.
            for quorum in quorums.iter().flatten() {
                quorum.raft.trigger().snapshot().await.unwrap();

                let mut metrics = quorum.raft.metrics();
                while metrics.borrow_watched().purged.is_none() {
                    timeout(Duration::from_secs(5), metrics.changed())
                        .await
                        .expect("the log is purged")
                        .unwrap();
                }
            }

            create(quorums[second].as_ref(), "last").await;

            quorums[first] = Some(start(&mut machines[first]).await);
            wait_for_equal_images(&quorums).await;

            let image = quorums[first].as_ref().unwrap().controller().image();
            assert_eq!(image.topics().count(), MANY + 2);
        });
    }
}

#[test]
fn hanging_disk_of_the_leader_delays_no_decision_and_ends_the_replica() {
    for seed in 0..5 {
        simulate(seed, async {
            let mut machines = machines(seed);
            let quorums = start_all(&mut machines).await;
            let first = leader(&quorums).await;
            join(&quorums[first].as_ref().unwrap().controller(), 1).await;
            machines[first].disk_hangs.store(true, Ordering::Relaxed);

            let hung = Instant::now();
            let active = leader(&quorums).await;
            timeout(
                Duration::from_millis(800),
                create(quorums[active].as_ref(), "after"),
            )
            .await
            .expect("decided in time");

            let failure = timeout(
                Duration::from_secs(20),
                quorums[first].as_ref().unwrap().failed(),
            )
            .await
            .unwrap();

            assert!(
                hung.elapsed() > Duration::from_secs(9),
                "after {:?}",
                hung.elapsed()
            );
            assert!(
                failure
                    .to_string()
                    .contains("no write has finished for 9 s"),
                "{failure}"
            );
        });
    }
}

#[test]
fn planned_stop_hands_over_at_once() {
    simulate(1, async {
        let mut machines = machines(1);
        let mut quorums = start_all(&mut machines).await;
        let first = leader(&quorums).await;
        join(&quorums[first].as_ref().unwrap().controller(), 1).await;
        create(quorums[first].as_ref(), "before").await;

        let began = Instant::now();
        quorums[first].as_ref().unwrap().hand_over().await;

        let stopped = quorums[first].take().unwrap();
        let second = leader(&quorums).await;
        create(quorums[second].as_ref(), "after").await;
        assert!(
            began.elapsed() < Duration::from_millis(100),
            "took {:?}",
            began.elapsed()
        );

        stopped.shutdown().await;
    });
}

/// Twice, so that the second leader leaves a single voter behind.
#[test]
fn leader_that_loses_its_vote_hands_over_and_follows_as_an_observer() {
    for seed in 0..5 {
        simulate(seed, async {
            let wire = Arc::<Wire>::default();
            let mut machines = VOTERS.map(|node| chaos::machine(seed, node, &wire));
            let quorums = start_all(&mut machines).await;
            let mut active = leader(&quorums).await;
            join(&quorums[active].as_ref().unwrap().controller(), 1).await;

            for topic in ["two-voters", "one-voter"] {
                let removed = quorums[active].as_ref().unwrap();
                let key = chaos::founder(VOTERS[active]);
                let request = RemoveRaftVoterRequest {
                    cluster_id: None,
                    voter_id: key.id,
                    voter_directory_id: key.directory.0,
                };
                assert_eq!(
                    removed.service().changes.respond(&request).await.error_code,
                    0,
                    "seed {seed}"
                );

                let mut active_in = removed.active_in();
                let resigned = timeout(
                    Duration::from_millis(300),
                    active_in.wait_for(Option::is_none),
                )
                .await
                .is_ok();

                assert!(resigned, "seed {seed}: the removed voter still leads");

                active = leader(&quorums).await;
                create(quorums[active].as_ref(), topic).await;
                wait_for_equal_images(&quorums).await;
            }
        });
    }
}

#[test]
fn minority_decides_nothing_and_says_so() {
    simulate(2, async {
        let mut machines = machines(2);
        let mut quorums = start_all(&mut machines).await;
        let left = leader(&quorums).await;
        join(&quorums[left].as_ref().unwrap().controller(), 1).await;
        create(quorums[left].as_ref(), "before").await;

        for other in (0..3).filter(|other| *other != left) {
            stop(&machines[other], quorums[other].take().unwrap());
        }

        let controller = quorums[left].as_ref().unwrap().controller();
        let began = Instant::now();
        let refused = create_topic(&controller, "alone").await;
        assert!(
            matches!(
                refused,
                Err(QuorumError::NotController { .. } | QuorumError::Unreachable(_))
            ),
            "{refused:?}"
        );
        assert!(
            began.elapsed() < Duration::from_secs(1),
            "answered after {:?}",
            began.elapsed()
        );
        assert!(controller.quorum_state().is_err());

        let other = (left + 1) % 3;
        quorums[other] = Some(start(&mut machines[other]).await);

        let leader = leader(&quorums).await;
        create(quorums[leader].as_ref(), "together").await;
        wait_for_equal_images(&quorums).await;
    });
}

/// Voters that `controller.quorum.voters` lists are known by their ids alone, so the others cannot tell an empty disk.
#[test]
fn voter_with_an_empty_disk_catches_up() {
    simulate(3, async {
        let mut machines = machines(3);
        let mut quorums = start_all(&mut machines).await;
        let leads = leader(&quorums).await;
        join(&quorums[leads].as_ref().unwrap().controller(), 1).await;
        create(quorums[leads].as_ref(), "before").await;

        let other = (leads + 1) % 3;
        stop(&machines[other], quorums[other].take().unwrap());
        machines[other].disk = SimulatedDisk::new(99);
        machines[other].directory = DirectoryId(Uuid([99; 16]));
        found(&machines[other]);
        quorums[other] = Some(start(&mut machines[other]).await);

        let leads = leader(&quorums).await;
        create(quorums[leads].as_ref(), "after").await;
        wait_for_equal_images(&quorums).await;
    });
}

/// The second voter is far away, so that the first one does not know for a moment whether it still leads.
#[test]
fn second_voter_is_added_over_a_slow_network() {
    for seed in 0..10 {
        simulate(seed, async {
            let wire = Arc::<Wire>::default();
            let mut machines = [1, 2].map(|node| chaos::machine(seed, node, &wire));
            let endpoint = Endpoint {
                listener: "CONTROLLER".to_owned(),
                host: "h".to_owned(),
                port: 1,
            };

            let mut alone = NewCluster::default();
            alone.set_founders(vec![(chaos::founder(1), Endpoints(vec![endpoint]))]);
            machines
                .iter()
                .for_each(|machine| alone.write(&*machine.disk, Path::new("/data")).unwrap());

            let first = start(&mut machines[0]).await;
            let _second = start(&mut machines[1]).await;
            wire.delay(seed, Duration::from_millis(200));

            let second = chaos::founder(2);
            let request = AddRaftVoterRequest {
                cluster_id: None,
                timeout_ms: 60_000,
                voter_id: second.id,
                voter_directory_id: second.directory.0,
                listeners: vec![Listener {
                    name: "CONTROLLER".to_owned(),
                    host: "h".to_owned(),
                    port: 2,
                }],
                ..Default::default()
            };

            let changes = first.service().changes;
            let response = changes.respond(&request).await;
            assert_eq!(
                (response.error_code, response.error_message),
                (0, None),
                "seed {seed}"
            );
            assert_eq!(changes.metrics.unfinished_voters(), None, "seed {seed}");
        });
    }
}

#[test]
fn new_cluster_starts_at_the_levels_that_all_running_voters_support() {
    let newest = [Some(33), Some(2), Some(1)];
    let lowered = [Some(30), None, None];
    for (earlier, running, expected) in [
        (vec![], 3, newest),
        (vec![], 2, newest),
        (vec![2, 3], 3, lowered),
    ] {
        simulate(7, async {
            let mut machines = machines(7);
            // With two earlier voters, every possible leader meets one.
            machines[0].wire.earlier.lock().extend(&earlier);

            let quorums = start_all(&mut machines[..running]).await;
            let image = quorums[leader(&quorums).await]
                .as_ref()
                .unwrap()
                .controller()
                .image();
            let levels = ["metadata.version", "share.version", "streams.version"]
                .map(|name| image.feature_level(name));
            assert_eq!(levels, expected, "{earlier:?} of {running}");
            assert_eq!(image.feature_level("group.version"), Some(1));
        });
    }
}
