//! Controllers whose log directories were restored from older copies, damaged or replaced, while the others went on.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use dohle_model::{BrokerId, DirectoryId, Uuid};
use dohle_protocol::messages::{ConsensusRequest, ConsensusResponse};
use dohle_seams::Disk;
use dohle_seams::simulated::{SeededRandomness, SimulatedDisk};
use futures_util::FutureExt;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use tokio::time::{sleep, timeout};

use super::voters::{
    MANY, create, leader, machines, start, start_all, stop, wait_for_equal_images,
};
use super::wire::Wire;
use super::{CLUSTER_ID, Machine, chaos, copy_of, join, simulate};
use crate::consensus::peer_codec::{self, Kind};
use crate::consensus::replica::ReplicaKey;
use crate::consensus::types::{LogId, Vote};
use crate::{NewCluster, Quorum};

#[test]
fn controller_restored_from_an_older_copy_catches_up() {
    for seed in 0..20 {
        simulate(seed, async {
            let randomness = SeededRandomness::new(seed);
            let mut machines = machines(seed);

            if seed % 2 == 0 {
                // The others remove what it lacks from their logs, and send a snapshot.
                machines.iter_mut().for_each(|it| {
                    it.config.metadata_log_max_record_bytes_between_snapshots = 2000
                });
            }

            let mut quorums = start_all(&mut machines).await;
            let leads = leader(&quorums).await;
            join(&quorums[leads].as_ref().unwrap().controller(), 1).await;
            create(quorums[leads].as_ref(), "before").await;

            let restored = (leads + 1) % 3;
            wait_for_equal_images(&quorums).await;

            let copy = copy_of(&machines[restored].disk, seed);

            for number in 0..=randomness.next() % 60 {
                create(quorums[leads].as_ref(), &format!("after-{number}")).await;
            }

            wait_for_equal_images(&quorums).await;
            stop(&machines[restored], quorums[restored].take().unwrap());
            machines[restored].disk = copy;
            quorums[restored] = Some(start(&mut machines[restored]).await);
            create(quorums[leads].as_ref(), "with-three").await;
            wait_for_equal_images(&quorums).await;

            // The restored one can replace another that is lost.
            let other = (leads + 2) % 3;
            stop(&machines[other], quorums[other].take().unwrap());
            create(quorums[leads].as_ref(), "with-two").await;
        });
    }
}

/// Sends a message to a replica that nobody else reaches.
async fn tell(
    quorum: &Quorum,
    receiver: ReplicaKey,
    kind: Kind,
    confirmed: Option<LogId>,
    body: bytes::Bytes,
) -> ConsensusResponse {
    let number = |value: Option<u64>| value.map_or(-1, |value| i64::try_from(value).unwrap());
    let message = ConsensusRequest {
        cluster_id: CLUSTER_ID.to_owned(),
        receiver_id: receiver.id,
        receiver_directory_id: receiver.directory.0,
        kind: kind.code(),
        confirmed_term: number(confirmed.map(|end| end.leader_id.term)),
        confirmed_index: number(confirmed.map(|end| end.index)),
        body,
        ..ConsensusRequest::default()
    };

    let response = quorum
        .service()
        .answer(message, Ipv4Addr::LOCALHOST.into())
        .await;
    assert_eq!(response.error_code, 0, "{response:?}");

    response
}

#[test]
fn restored_controller_votes_as_if_it_had_what_it_has_lost() {
    simulate(1, async {
        let mut machines = machines(1);
        let mut quorums = start_all(&mut machines).await;
        let leads = leader(&quorums).await;
        join(&quorums[leads].as_ref().unwrap().controller(), 1).await;
        wait_for_equal_images(&quorums).await;

        let restored = (leads + 1) % 3;
        let copy = copy_of(&machines[restored].disk, 1);
        let before = last_log_id(quorums[restored].as_ref().unwrap()).await;
        create(quorums[leads].as_ref(), "committed").await;
        wait_for_equal_images(&quorums).await;

        let confirmed = last_log_id(quorums[restored].as_ref().unwrap()).await;
        assert!(confirmed > before);

        let vote = quorums[leads]
            .as_ref()
            .unwrap()
            .raft
            .metrics()
            .borrow_watched()
            .vote;

        for (machine, quorum) in machines.iter().zip(&mut quorums) {
            stop(machine, quorum.take().unwrap());
        }

        machines[restored].disk = copy;

        let key = ReplicaKey {
            id: machines[restored].config.node_id.0,
            directory: DirectoryId::UNASSIGNED,
        };
        let quorum = machines[restored].start().await;

        let heartbeat = AppendEntriesRequest {
            vote,
            prev_log_id: confirmed,
            entries: Vec::new(),
            leader_commit: None,
        };

        tell(
            &quorum,
            key,
            Kind::Append,
            confirmed,
            peer_codec::encode_append(&heartbeat),
        )
        .await;

        let candidate = ReplicaKey {
            id: machines[(leads + 2) % 3].config.node_id.0,
            directory: DirectoryId::UNASSIGNED,
        };
        let would_elect = async |quorum: &Quorum, end: Option<LogId>| {
            // Until it gives up the leader.
            sleep(Duration::from_secs(5)).await;

            let request = VoteRequest::new(Vote::new(vote.leader_id.term + 1, candidate), end);
            let mut granted = Vec::new();
            for kind in [Kind::PreVote, Kind::Vote] {
                let response = tell(
                    quorum,
                    key,
                    kind,
                    None,
                    peer_codec::encode_vote_request(&request),
                )
                .await;

                granted.push(
                    peer_codec::decode_vote_response(&response.body)
                        .unwrap()
                        .vote_granted,
                );
            }

            granted
        };

        assert_eq!(
            would_elect(&quorum, before).await,
            [false, false],
            "the entry would be lost"
        );
        assert_eq!(
            quorum.raft.metrics().borrow_watched().vote,
            vote,
            "it does not stand for election itself"
        );

        quorum.shutdown().await;

        let quorum = machines[restored].start().await;
        assert_eq!(
            would_elect(&quorum, before).await,
            [false, false],
            "nor after a restart"
        );
        assert_eq!(would_elect(&quorum, confirmed).await, [true, true]);

        quorum.shutdown().await;
    });
}

async fn last_log_id(quorum: &Quorum) -> Option<LogId> {
    quorum
        .raft
        .with_raft_state(|state| state.log_ids.last().copied())
        .await
        .unwrap()
}

fn snapshots(machine: &Machine) -> Vec<String> {
    let names = machine
        .disk
        .list(&Machine::folder())
        .unwrap()
        .into_iter()
        .map(|entry| entry.name);

    names.filter(|name| name.ends_with(".checkpoint")).collect()
}

/// Earlier releases let an older snapshot replace a newer one.
#[test]
fn controller_without_its_last_snapshot_continues_from_an_older_one() {
    simulate(2, async {
        let mut machines = machines(2);
        machines
            .iter_mut()
            .for_each(|it| it.config.metadata_log_max_record_bytes_between_snapshots = 2000);

        let mut quorums = start_all(&mut machines).await;
        let leads = leader(&quorums).await;
        join(&quorums[leads].as_ref().unwrap().controller(), 1).await;

        let damaged = (leads + 1) % 3;
        let mut old = None;
        for number in 0..2 * MANY {
            create(quorums[leads].as_ref(), &format!("t{number}")).await;

            if let (None, Some(name)) = (&old, snapshots(&machines[damaged]).first()) {
                old = Some((
                    name.clone(),
                    machines[damaged]
                        .disk
                        .read_to_end(&Machine::folder().join(name))
                        .unwrap(),
                ));
            }
        }

        sleep(Duration::from_secs(3)).await;
        quorums[damaged].take().unwrap().shutdown().await;
        machines[damaged]
            .wire
            .disconnect(u16::try_from(machines[damaged].config.node_id.0).unwrap());

        let (name, bytes) = old.unwrap();
        for newer in snapshots(&machines[damaged]) {
            assert!(newer > name);
            machines[damaged]
                .disk
                .remove_file(&Machine::folder().join(newer))
                .unwrap();
        }

        machines[damaged]
            .disk
            .replace_file(&Machine::folder().join(name), &bytes)
            .unwrap();
        quorums[damaged] = Some(start(&mut machines[damaged]).await);
        wait_for_equal_images(&quorums).await;
    });
}

#[test]
fn controller_with_a_new_disk_takes_its_place_again_however_long_the_snapshot_takes() {
    simulate(3, async {
        let wire = Arc::<Wire>::default();
        let mut machines = [1, 2, 3].map(|node| chaos::machine(3, node, &wire));
        for machine in &mut machines {
            machine
                .config
                .metadata_log_max_record_bytes_between_snapshots = 2000;
            machine.config.controller_quorum_auto_join_enable = true;
            machine.joins = true;
        }

        let mut quorums = start_all(&mut machines).await;
        let leads = leader(&quorums).await;
        join(&quorums[leads].as_ref().unwrap().controller(), 1).await;

        for number in 0..MANY {
            create(quorums[leads].as_ref(), &format!("t{number}")).await;
        }

        sleep(Duration::from_secs(3)).await;

        let renewed = (leads + 1) % 3;
        stop(&machines[renewed], quorums[renewed].take().unwrap());

        let founders = NewCluster::read(
            &(Arc::clone(&machines[renewed].disk) as Arc<dyn Disk>),
            "/data".as_ref(),
        )
        .unwrap();

        machines[renewed].disk = SimulatedDisk::new(99);
        machines[renewed].directory = DirectoryId(Uuid([99; 16]));
        founders
            .write(&*machines[renewed].disk, "/data".as_ref())
            .unwrap();
        wire.delay_snapshots(Duration::from_millis(1500));
        quorums[renewed] = Some(start(&mut machines[renewed]).await);

        let key = ReplicaKey {
            id: machines[renewed].config.node_id.0,
            directory: machines[renewed].directory,
        };
        let joined = async {
            while !quorums[leads]
                .as_ref()
                .unwrap()
                .service()
                .changes
                .metrics
                .voter_keys()
                .contains(&key)
            {
                sleep(Duration::from_millis(10)).await;
            }
        };

        timeout(Duration::from_secs(9), joined)
            .await
            .expect("it becomes a voter with the first snapshot");

        assert_eq!(
            quorums[leads]
                .as_ref()
                .unwrap()
                .service()
                .changes
                .metrics
                .voter_keys()
                .len(),
            3
        );
    });
}

#[test]
fn leader_replaces_its_damaged_snapshot_instead_of_sending_it() {
    simulate(5, async {
        let mut machines = machines(5);
        let mut quorums = start_all(&mut machines).await;
        let leads = leader(&quorums).await;
        join(&quorums[leads].as_ref().unwrap().controller(), 1).await;

        let behind = (leads + 1) % 3;
        stop(&machines[behind], quorums[behind].take().unwrap());

        for number in 0..MANY {
            create(quorums[leads].as_ref(), &format!("t{number}")).await;
        }

        quorums[leads]
            .as_ref()
            .unwrap()
            .raft
            .trigger()
            .snapshot()
            .await
            .unwrap();

        sleep(Duration::from_secs(3)).await;

        let path = Machine::folder().join(&snapshots(&machines[leads])[0]);
        machines[leads].disk.flip_bit(&path, 1000);

        let damaged = machines[leads].disk.read_to_end(&path).unwrap();
        quorums[behind] = Some(start(&mut machines[behind]).await);
        wait_for_equal_images(&quorums).await;

        assert_eq!(
            machines[leads]
                .disk
                .read_to_end(&path.with_extension("checkpoint.damaged"))
                .unwrap(),
            damaged
        );
    });
}

#[test]
fn controller_with_damaged_files_advises_joining_which_mends_it() {
    let damages: [fn(&SimulatedDisk); 4] = [
        |disk| disk.flip_bit(&Machine::folder().join("quorum/quorum.log"), 60),
        |disk| disk.flip_bit(&Machine::folder().join("log-end-checkpoint"), 0),
        |disk| {
            disk.replace_file(&Machine::folder().join("quorum/quorum.log"), b"")
                .unwrap()
        },
        |disk| {
            disk.remove_directory_all(&Machine::folder().join("quorum"))
                .unwrap()
        },
    ];

    for damage in damages {
        simulate(6, async {
            let mut machines = machines(6);
            let mut quorums = start_all(&mut machines).await;
            let leads = leader(&quorums).await;
            join(&quorums[leads].as_ref().unwrap().controller(), 1).await;
            wait_for_equal_images(&quorums).await;

            let damaged = (leads + 1) % 3;
            quorums[damaged].take().unwrap().shutdown().await;
            damage(&machines[damaged].disk);

            let error = machines[damaged].try_start().await.unwrap_err().to_string();
            assert!(
                error.contains("run `dohle recover join` for this node"),
                "{error}"
            );

            machines[damaged].set_metadata_aside();
            quorums[damaged] = Some(start(&mut machines[damaged]).await);
            wait_for_equal_images(&quorums).await;
        });
    }
}

/// Stops all voters, and lets their last messages arrive.
async fn stop_all(machines: &[Machine], quorums: &mut [Option<Quorum>]) {
    for (machine, quorum) in machines.iter().zip(quorums) {
        if let Some(quorum) = quorum.take() {
            stop(machine, quorum);
        }
    }

    sleep(Duration::from_secs(1)).await;
}

/// Three stopped voters, of which the first two were restored from a backup. Only the third knows the topics
/// `lost-N`, which were created `elections` after the backup.
async fn majority_restored(seed: u64, elections: u64, lost: u64) -> Vec<Machine> {
    let mut machines = machines(seed);
    let mut quorums = start_all(&mut machines).await;
    join(
        &quorums[leader(&quorums).await]
            .as_ref()
            .unwrap()
            .controller(),
        1,
    )
    .await;

    wait_for_equal_images(&quorums).await;

    let backups = [0, 1].map(|at| copy_of(&machines[at].disk, seed));

    for _ in 0..elections {
        stop_all(&machines, &mut quorums).await;
        quorums = start_all(&mut machines).await;
        leader(&quorums).await;
    }

    for number in 0..lost {
        create(
            quorums[leader(&quorums).await].as_ref(),
            &format!("lost-{number}"),
        )
        .await;
    }

    wait_for_equal_images(&quorums).await;
    stop_all(&machines, &mut quorums).await;

    for (machine, backup) in machines.iter_mut().zip(backups) {
        machine.disk = backup;
    }

    machines
}

/// After one election, both histories have entries of the same term at the same offsets.
#[test]
fn controller_stops_with_its_metadata_if_a_restored_majority_leads() {
    for seed in 0..60 {
        simulate(seed, async {
            let randomness = SeededRandomness::new(seed);
            let mut machines = majority_restored(seed, seed % 2, 1 + randomness.next() % 30).await;

            let stored = |machine: &Machine| {
                machine
                    .stopped()
                    .metadata(&machine.opener())
                    .unwrap()
                    .unwrap()
                    .image
            };

            let before = stored(&machines[2]);
            let quorums = start_all(&mut machines[..2]).await;
            for number in 0..=randomness.next() % 40 {
                create(
                    quorums[leader(&quorums).await].as_ref(),
                    &format!("new-{number}"),
                )
                .await;
            }

            for attempt in 1..=2 {
                let intact = start(&mut machines[2]).await;
                let failure = timeout(Duration::from_secs(10), intact.failed()).await;
                let failure = failure
                    .unwrap_or_else(|_| panic!("seed {seed}: it goes on at start {attempt}"));
                assert!(
                    failure
                        .to_string()
                        .contains("restored from an older backup"),
                    "seed {seed}: {failure}"
                );

                machines[2].wire.disconnect(3);
                intact.shutdown().await;
                assert_eq!(stored(&machines[2]), before, "seed {seed}");
            }
        });
    }
}

/// The intact controller has the higher term, so either side may lead after the next election.
#[test]
fn one_side_stops_if_a_restored_majority_has_a_lower_term() {
    for seed in 0..30 {
        simulate(seed, async {
            let mut machines = majority_restored(seed, 2 + seed % 3, 1 + seed).await;
            let mut quorums = start_all(&mut machines[..2]).await;
            for number in 0..=seed % 7 * 5 {
                create(
                    quorums[leader(&quorums).await].as_ref(),
                    &format!("new-{number}"),
                )
                .await;
            }

            quorums.push(Some(start(&mut machines[2]).await));
            sleep(Duration::from_secs(10)).await;

            let running = quorums
                .iter()
                .flatten()
                .filter(|quorum| quorum.failed().now_or_never().is_none());
            let images: Vec<_> = running.map(|quorum| quorum.controller().image()).collect();
            assert!(
                matches!(images.len(), 1 | 2),
                "seed {seed}: {} controllers run",
                images.len()
            );
            assert_eq!(images.first(), images.last(), "seed {seed}");
        });
    }
}

#[test]
fn controller_that_is_ahead_of_a_restored_majority_gives_its_metadata_up_by_joining() {
    simulate(1, async {
        let mut machines = majority_restored(1, 0, 3).await;
        let mut quorums = start_all(&mut machines[..2]).await;
        create(quorums[leader(&quorums).await].as_ref(), "new").await;
        machines[2].set_metadata_aside();
        quorums.push(Some(start(&mut machines[2]).await));
        wait_for_equal_images(&quorums).await;
    });
}

#[test]
fn single_node_that_is_rebuilt_after_each_restore_gives_out_no_producer_id_again() {
    simulate(4, async {
        let mut machine = Machine::new(4);
        machine.start().await.shutdown().await;

        // The numbers of a recent rebuild are ahead of the clock.
        machine.rebuild();
        let backup = copy_of(&machine.disk, 4);
        let mut used_end = 0;
        for incarnation in 1..=3 {
            let quorum = machine.start().await;
            assert!(
                quorum.controller().image().next_producer_id() >= used_end,
                "at start {incarnation}"
            );

            join(&quorum.controller(), incarnation).await;
            quorum
                .controller()
                .allocate_producer_ids(BrokerId(1))
                .await
                .unwrap();

            used_end = quorum.controller().image().next_producer_id();
            quorum.shutdown().await;
            sleep(Duration::from_secs(60)).await;
            machine.disk = copy_of(&backup, 4);
            machine.rebuild();
        }
    });
}
