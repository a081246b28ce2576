//! A static quorum becomes dynamic: `kraft.version` rises from 0 to 1.

use std::path::Path;
use std::time::Duration;

use dohle_metadata::features::{self, KRAFT_VERSION};
use dohle_model::{DirectoryId, Uuid};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::controller_registration_request::Feature;
use dohle_protocol::messages::update_features_request::FeatureUpdateKey;
use dohle_protocol::messages::{
    AddRaftVoterRequest, ControllerRegistrationRequest, RemoveRaftVoterRequest,
    UpdateFeaturesRequest,
};
use dohle_seams::simulated::SimulatedDisk;
use tokio::time::{sleep, timeout};

use super::voters::{
    create, found, leader, machines, start, start_all, stop, wait_for_equal_images,
};
use super::{Machine, create_topic, join, simulate};
use crate::{NewCluster, Quorum, ReplicaKey};

fn key(machine: &Machine) -> ReplicaKey {
    ReplicaKey {
        id: machine.config.node_id.0,
        directory: machine.directory,
    }
}

async fn active(quorums: &[Option<Quorum>]) -> &Quorum {
    quorums[leader(quorums).await].as_ref().unwrap()
}

/// Registers all three controllers, and asks for level 1. Returns the reason for a refusal.
async fn upgrade(quorum: &Quorum) -> Option<String> {
    let feature = Feature {
        name: KRAFT_VERSION.to_owned(),
        min_supported_version: 0,
        max_supported_version: 1,
    };

    for controller_id in 1..=3 {
        let request = ControllerRegistrationRequest {
            controller_id,
            features: vec![feature.clone()],
            ..Default::default()
        };
        quorum.controller().ask(request).await.unwrap();
    }

    let update = FeatureUpdateKey {
        feature: KRAFT_VERSION.to_owned(),
        max_version_level: 1,
        upgrade_type: 1,
        ..Default::default()
    };

    let request = UpdateFeaturesRequest {
        feature_updates: vec![update],
        ..Default::default()
    };

    quorum
        .controller()
        .ask(request)
        .await
        .unwrap()
        .error_message
}

/// Three static voters with a broker, after the upgrade.
async fn upgraded(seed: u64) -> (Vec<Machine>, Vec<Option<Quorum>>) {
    let mut machines = machines(seed);
    for machine in &mut machines {
        machine.joins = true;
    }

    let quorums = start_all(&mut machines).await;
    let first = active(&quorums).await;
    join(&first.controller(), 1).await;
    wait_for_equal_images(&quorums).await;
    assert_eq!(
        remove(first, key(&machines[0])).await,
        ErrorCode::UnsupportedVersion.code()
    );
    assert!(
        voters(first)
            .iter()
            .all(|voter| voter.directory.0.is_zero())
    );
    assert_eq!(upgrade(first).await, None);

    (machines, quorums)
}

fn voters(quorum: &Quorum) -> Vec<ReplicaKey> {
    quorum
        .controller()
        .quorum_state()
        .unwrap()
        .voters
        .iter()
        .map(|voter| voter.replica)
        .collect()
}

async fn remove(quorum: &Quorum, voter: ReplicaKey) -> i16 {
    let request = RemoveRaftVoterRequest {
        cluster_id: None,
        voter_id: voter.id,
        voter_directory_id: voter.directory.0,
    };
    quorum.service().changes.respond(&request).await.error_code
}

/// Waits until a replica is an observer, and makes it a voter.
async fn add(quorum: &Quorum, voter: ReplicaKey) {
    let is_observer = || {
        quorum
            .controller()
            .quorum_state()
            .unwrap()
            .observers
            .iter()
            .any(|it| it.replica == voter)
    };

    let observes = async {
        while !is_observer() {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(Duration::from_secs(30), observes)
        .await
        .expect("it becomes an observer");

    let voter_id = voter.id;
    let voter_directory_id = voter.directory.0;
    let request = AddRaftVoterRequest {
        cluster_id: None,
        timeout_ms: 10_000,
        voter_id,
        voter_directory_id,
        ..Default::default()
    };

    let response = quorum.service().changes.respond(&request).await;
    assert_eq!((response.error_code, response.error_message), (0, None));
}

#[test]
fn former_static_voters_keep_their_directory_ids_through_snapshots_and_restarts_without_the_list() {
    for seed in 0..3 {
        simulate(seed, async {
            let (mut machines, quorums) = upgraded(seed).await;
            wait_for_equal_images(&quorums).await;

            quorums[0]
                .as_ref()
                .unwrap()
                .raft
                .trigger()
                .snapshot()
                .await
                .unwrap();

            create(Some(active(&quorums).await), "before").await;

            for (machine, quorum) in machines.iter_mut().zip(quorums.into_iter().flatten()) {
                stop(machine, quorum);
                machine.config.static_voters.clear();
            }

            let quorums = start_all(&mut machines).await;
            let position = leader(&quorums).await;
            let leads = active(&quorums).await;
            let other = key(&machines[(position + 1) % 3]);
            let all: Vec<ReplicaKey> = machines.iter().map(key).collect();
            assert_eq!(voters(leads), all, "seed {seed}");

            let wrong = ReplicaKey {
                directory: DirectoryId(Uuid([99; 16])),
                ..other
            };
            assert_eq!(remove(leads, wrong).await, ErrorCode::VoterNotFound.code());
            assert_eq!(remove(leads, other).await, 0);

            create(Some(leads), "two-voters").await;
            assert_eq!(voters(leads).len(), 2);

            add(leads, other).await;
            wait_for_equal_images(&quorums).await;
            assert_eq!(voters(leads), all, "seed {seed}");
            assert!(
                quorums
                    .iter()
                    .flatten()
                    .all(|quorum| features::has_upgraded_quorum(&quorum.controller().image()))
            );
        });
    }
}

#[test]
fn former_static_voter_that_was_dropped_as_an_observer_can_return() {
    simulate(4, async {
        let (mut machines, mut quorums) = upgraded(4).await;
        let away = (leader(&quorums).await + 1) % 3;
        assert_eq!(
            remove(active(&quorums).await, key(&machines[away])).await,
            0
        );

        wait_for_equal_images(&quorums).await;
        stop(&machines[away], quorums[away].take().unwrap());

        let changes = active(&quorums).await.service().changes;
        let dropped = openraft::ChangeMembers::RemoveNodes(changes.metrics.observer_keys());
        changes
            .change(
                dropped,
                tokio::time::Instant::now() + Duration::from_secs(5),
            )
            .await
            .unwrap();

        quorums[away] = Some(start(&mut machines[away]).await);
        add(active(&quorums).await, key(&machines[away])).await;
        wait_for_equal_images(&quorums).await;

        let former_static = ReplicaKey {
            directory: DirectoryId::UNASSIGNED,
            ..key(&machines[away])
        };
        assert_eq!(
            changes.metrics.recorded_directory(former_static),
            Some(machines[away].directory)
        );
    });
}

#[test]
fn former_static_voter_with_a_new_disk_has_no_vote_until_it_is_added() {
    simulate(5, async {
        let (mut machines, mut quorums) = upgraded(5).await;
        let leads = leader(&quorums).await;
        let replaced = (leads + 1) % 3;
        let third = (leads + 2) % 3;
        let old = key(&machines[replaced]);

        for position in [replaced, third] {
            stop(&machines[position], quorums[position].take().unwrap());
        }

        machines[replaced].directory = DirectoryId(Uuid([99; 16]));
        machines[replaced].disk = SimulatedDisk::new(99);
        found(&machines[replaced]);

        let impostor = start(&mut machines[replaced]).await;
        create_topic(
            &quorums[leads].as_ref().unwrap().controller(),
            "no-majority",
        )
        .await
        .unwrap_err();

        assert!(impostor.controller().image().is_empty());

        stop(&machines[replaced], impostor);

        machines[replaced].disk = SimulatedDisk::new(100);

        let mut joining = NewCluster::default();
        joining.set_founders(Vec::new());
        joining
            .write(&*machines[replaced].disk, Path::new("/data"))
            .unwrap();

        for position in [replaced, third] {
            quorums[position] = Some(start(&mut machines[position]).await);
        }

        let leads = active(&quorums).await;
        create(Some(leads), "majority").await;
        assert_eq!(remove(leads, old).await, 0);

        add(leads, key(&machines[replaced])).await;
        wait_for_equal_images(&quorums).await;
        assert_eq!(voters(leads), machines.iter().map(key).collect::<Vec<_>>());
    });
}

#[test]
fn quorum_stays_static_while_a_voter_has_never_answered() {
    simulate(6, async {
        let mut machines = machines(6);
        let quorums = start_all(&mut machines[..2]).await;
        let leads = active(&quorums).await;
        let refusal = upgrade(leads).await.unwrap();
        assert!(
            refusal.contains("voter 3 has not reported its directory id"),
            "{refusal}"
        );
        assert!(!features::has_upgraded_quorum(&leads.controller().image()));
    });
}
