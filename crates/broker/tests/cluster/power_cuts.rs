//! Single stories of power cuts, and of a zombie that must not be mistaken for one. `generator/power_cuts.rs` has
//! random ones.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use dohle_protocol::ErrorCode;
use dohle_seams::Disk;
use tokio::join;

use crate::billing::{
    JOBS, end_of, first_job, persist, reset_queue_without_state, wait_for_job, wait_for_new_job,
};
use crate::client::Client;
use crate::finding::Role;
use crate::site::{Answer, ONE, Partition, Site, THREE, simulate_one, until, wait_for};
use crate::slow_disks::Pace;
use crate::transactional::{Producer, Versions};

const STATE: Partition = ("__transaction_state", 0);
const BESIDE_COORDINATOR: Partition = ("payments", 0);
const ELSEWHERE: Partition = ("payments", 1);
const OFFSETS: Partition = ("__consumer_offsets", 0);

/// A producer that writes to a single partition. Its transactional id is also the name of its group.
struct Case {
    id: String,
    versions: Versions,
    partition: Partition,
}

impl Case {
    fn all() -> Vec<Self> {
        let kinds = [
            ("newest", Versions::NEWEST),
            ("older", Versions::LIBRDKAFKA),
        ]
        .into_iter();
        let cases = kinds.flat_map(|(kind, versions)| {
            let case = |partition: Partition| Self {
                id: format!("{kind} at {partition:?}"),
                versions,
                partition,
            };
            [BESIDE_COORDINATOR, ELSEWHERE, OFFSETS].map(case)
        });

        cases.collect()
    }

    async fn start(&self, site: &Site<'_>) -> Producer {
        site.transactional_producer(&self.id, self.versions).await
    }

    /// Writes a number, as a record or as an offset.
    async fn write(&self, site: &Site<'_>, producer: &mut Producer, number: i64) -> Answer<()> {
        until(async || {
            let answer = match self.partition {
                OFFSETS => {
                    site.commit_in_transaction(producer, &self.id, ELSEWHERE, number)
                        .await
                }
                to => site
                    .send_in_transaction(producer, to, &[&format!("{} {number}", self.id)])
                    .await
                    .map(drop),
            };

            match answer {
                Ok(()) | Err(ErrorCode::InvalidProducerEpoch | ErrorCode::ProducerFenced) => {
                    Ok(answer)
                }
                Err(error) => Err(error),
            }
        })
        .await
    }

    /// Commits a number with a new instance, and returns its producer id.
    async fn commit(&self, site: &Site<'_>, number: i64) -> i64 {
        let mut producer = self.start(site).await;
        assert_eq!(
            self.write(site, &mut producer, number).await,
            Ok(()),
            "{}",
            self.id
        );

        until(async || site.end_transaction(&mut producer, true).await).await;
        producer.id
    }

    /// Checks the numbers that consumers get, once no transaction is open in the partition.
    async fn assert_committed(&self, site: &Site<'_>, numbers: &[i64]) {
        if self.partition == OFFSETS {
            return assert_eq!(
                Some(&site.offset(&self.id, ELSEWHERE).await),
                numbers.last(),
                "{}",
                self.id
            );
        }

        let values = site
            .read_committed(self.partition, end_of(site, self.partition).await)
            .await;
        let own = values
            .iter()
            .filter_map(|value| value.strip_prefix(&self.id)?.trim().parse().ok());
        assert_eq!(own.collect::<Vec<i64>>(), numbers, "{}", self.id);
    }
}

/// Lets each producer commit the number 1, and returns their producer ids.
async fn prepare(site: &Site<'_>, cases: &[Case]) -> Vec<i64> {
    site.create_topic(ELSEWHERE.0, 2, &[]).await;
    let mut ids = Vec::new();
    for case in cases {
        ids.push(case.commit(site, 1).await);
    }
    ids
}

/// Restarts all nodes as after a power cut that takes the end of one partition, and nothing else.
async fn lose_from(site: &Site<'_>, partition: Partition, offset: i64) {
    for node in site.nodes() {
        site.kill(node);

        for _ in site
            .stored_batches(node, partition)
            .iter()
            .filter(|batch| batch.offsets.start >= offset)
        {
            site.lose_last_batch(node, partition);
        }
    }

    site.start_all().await;
}

async fn place_leaders(site: &Site<'_>) {
    for partition in [STATE, BESIDE_COORDINATOR] {
        site.place(partition, &[1, 2, 3]).await;
    }
    for partition in [ELSEWHERE, OFFSETS] {
        site.place(partition, &[2, 3, 1]).await;
    }
}

#[test]
fn producer_gets_a_new_id_after_its_coordinator_has_lost_epochs() {
    simulate_one(1, THREE, async |site| {
        let cases = Case::all();
        let ids = prepare(site, &cases).await;
        let kept_end = end_of(site, STATE).await;

        for case in &cases {
            for number in 2..=4 {
                case.commit(site, number).await;
            }

            case.write(site, &mut case.start(site).await, 5)
                .await
                .unwrap();
        }

        lose_from(site, STATE, kept_end).await;
        place_leaders(site).await;

        for (case, id) in cases.iter().zip(ids) {
            let mut first = case.start(site).await;
            assert_eq!(
                first.id, id,
                "{}: the coordinator still knows the producer",
                case.id
            );
            assert!(
                case.write(site, &mut first, 6).await.is_err(),
                "{}: the partition has a later epoch",
                case.id
            );
            assert_ne!(case.commit(site, 7).await, id, "{}", case.id);
        }

        for case in &cases {
            case.assert_committed(site, &[1, 2, 3, 4, 7]).await;
        }
    });
}

#[test]
fn zombie_does_not_cost_its_successor_the_producer_id() {
    simulate_one(2, THREE, async |site| {
        let cases = Case::all();
        let ids = prepare(site, &cases).await;
        place_leaders(site).await;

        for (case, id) in cases.iter().zip(ids) {
            let mut zombie = case.start(site).await;
            let mut successor = case.start(site).await;
            case.write(site, &mut successor, 2).await.unwrap();
            assert!(
                case.write(site, &mut zombie, 3).await.is_err(),
                "{}",
                case.id
            );

            // An older client may have added the partition while it was current, so its batch reaches the leader.
            if let (topic @ "payments", index) = case.partition {
                let values = [format!("{} 3", case.id)];
                let sent = site.ask(Role::Leader(topic, index), async |it| {
                    zombie.produce(it, topic, index, &values).await
                });
                assert_eq!(
                    sent.await,
                    Err(ErrorCode::InvalidProducerEpoch),
                    "{}",
                    case.id
                );
            }

            assert_eq!(
                site.end_transaction(&mut successor, true).await,
                Ok(()),
                "{}",
                case.id
            );
            assert_eq!(case.commit(site, 4).await, id, "{}", case.id);

            case.assert_committed(site, &[1, 2, 4]).await;
        }
    });
}

/// The batch is in the page cache when the process dies, and the next process acknowledges its retry as a duplicate.
#[test]
fn batch_that_a_killed_broker_has_not_synced_is_on_disk_before_it_is_acknowledged() {
    const PARTITION: Partition = BESIDE_COORDINATOR;

    simulate_one(3, ONE, async |site| {
        site.create_topic(PARTITION.0, 1, &[]).await;

        let producer_id = site.producer_id().await;
        site.write(PARTITION, &["first"]).await;

        // A power cut leaves unsynced writes intact now and then.
        for sequence in 0..6 {
            let value = format!("value-{sequence}");
            let send = async || {
                site.send(PARTITION, Some((producer_id, sequence)), &[&value])
                    .await
            };

            site.world().set_pace(
                1,
                Pace {
                    sync: Duration::from_secs(60),
                    ..Pace::default()
                },
            );

            assert_eq!(send().await, Err(ErrorCode::RequestTimedOut));

            site.kill(1);
            site.world().set_pace(1, Pace::default());
            assert_eq!(
                site.stored(1, PARTITION, 0).values().last(),
                Some(&value.as_str())
            );

            site.start(1).await;
            until(send).await;
            site.kill(1);
            site.world().disk(1).power_loss();
            site.start(1).await;
            assert_eq!(
                site.read(PARTITION).await.values().last(),
                Some(&value.as_str())
            );
        }
    });
}

#[test]
fn deleted_records_stay_deleted_on_each_replica_after_a_power_cut() {
    simulate_one(4, THREE, async |site| {
        let jobs = (JOBS, 0);
        site.create_topic(JOBS, 1, &[]).await;
        site.place(jobs, &[1, 2, 3]).await;
        site.write(jobs, &["a", "b", "c"]).await;
        site.delete_records(jobs, 2).await.unwrap();

        for node in site.nodes() {
            site.kill(node);
            let disk = Arc::clone(site.world().disk(site.machine(node)));
            disk.power_loss();

            // Any of them may lead next.
            let checkpoint = disk.read_to_end(Path::new("/data/log-start-offset-checkpoint"));
            let entry = format!("{JOBS} 0 2\n");
            assert!(checkpoint.unwrap().ends_with(entry.as_bytes()), "{node}");
        }

        site.start_all().await;
        assert_eq!(until(async || site.log_start(jobs).await).await, 2);
    });
}

#[test]
fn reset_lets_a_queue_go_on_after_the_share_coordinator_has_lost_its_state() {
    simulate_one(4, ONE, async |site| {
        site.create_topic(JOBS, 1, &[]).await;
        wait_for_new_job(site, "printing").await;
        lose_from(site, SHARE_STATE, 0).await;

        reset_queue_without_state(site, "printing").await;
        assert_eq!(first_job(site, "printing").await, 0);
    });
}

#[test]
fn queue_keeps_its_waiting_jobs_after_the_group_coordinator_has_lost_the_group() {
    simulate_one(5, ONE, async |site| {
        site.create_topic(JOBS, 1, &[]).await;
        wait_for_new_job(site, "printing").await;
        site.write((JOBS, 0), &["waiting"]).await;

        let waiting = end_of(site, (JOBS, 0)).await - 1;
        lose_from(site, OFFSETS, 0).await;
        wait_for_job(site, "printing", 0, waiting).await;
    });
}

#[test]
fn instance_with_the_epoch_of_a_forgotten_one_loses_no_record() {
    simulate_one(6, ONE, async |site| {
        let case = || Case {
            id: "billing".to_owned(),
            versions: Versions::LIBRDKAFKA,
            partition: ELSEWHERE,
        };
        prepare(site, &[case()]).await;

        let kept_end = end_of(site, STATE).await;
        case().commit(site, 2).await;
        lose_from(site, STATE, kept_end).await;

        let mut producer = case().start(site).await;
        let sent = persist(async || {
            site.send_in_transaction(&mut producer, ELSEWHERE, &["billing 3"])
                .await
        })
        .await;
        assert_eq!(sent, Err(ErrorCode::OutOfOrderSequenceNumber));

        case().commit(site, 4).await;
        case().assert_committed(site, &[1, 2, 4]).await;
    });
}

/// Returns an instance with the epoch of one that has written `number` in a transaction that the coordinator has lost.
async fn twin_of_open_transaction(site: &Site<'_>, case: &Case, number: i64) -> Producer {
    let kept_end = end_of(site, STATE).await;
    let mut forgotten = case.start(site).await;
    case.write(site, &mut forgotten, number).await.unwrap();
    lose_from(site, STATE, kept_end).await;

    let twin = case.start(site).await;
    assert_eq!(
        (twin.id, twin.epoch),
        (forgotten.id, forgotten.epoch),
        "{}",
        case.id
    );

    twin
}

#[test]
fn other_records_do_not_pass_for_those_of_a_forgotten_open_transaction() {
    simulate_one(7, ONE, async |site| {
        let cases: Vec<_> = Case::all()
            .into_iter()
            .filter(|case| case.partition == ELSEWHERE)
            .collect();
        prepare(site, &cases).await;

        for case in &cases {
            case.assert_committed(site, &[1]).await;

            let mut twin = twin_of_open_transaction(site, case, 2).await;
            let value = format!("{} 3", case.id);
            let sent = persist(async || {
                site.send_in_transaction(&mut twin, ELSEWHERE, &[&value])
                    .await
            })
            .await;
            assert_eq!(
                sent,
                Err(ErrorCode::OutOfOrderSequenceNumber),
                "{}",
                case.id
            );

            case.commit(site, 4).await;
            case.assert_committed(site, &[1, 4]).await;
        }
    });
}

#[test]
fn instance_that_repeats_a_forgotten_open_transaction_commits_it() {
    simulate_one(8, ONE, async |site| {
        let cases = Case::all();
        prepare(site, &cases).await;

        for case in &cases {
            case.assert_committed(site, &[1]).await;

            let mut twin = twin_of_open_transaction(site, case, 2).await;
            case.write(site, &mut twin, 2).await.unwrap();

            let ended = persist(async || site.end_transaction(&mut twin, true).await).await;
            assert_eq!(ended, Ok(()), "{}", case.id);

            case.assert_committed(site, &[1, 2]).await;
        }
    });
}

#[test]
fn new_queue_keeps_its_waiting_jobs_in_a_power_cut() {
    simulate_one(9, ONE, async |site| {
        site.create_topic(JOBS, 1, &[]).await;

        // A power cut leaves unsynced writes intact now and then.
        for group in ["printing", "mailing", "shipping", "packing", "sorting"] {
            wait_for_new_job(site, group).await;
            site.write((JOBS, 0), &["waiting"]).await;

            let waiting = end_of(site, (JOBS, 0)).await - 1;
            site.kill(1);
            site.world().disk(1).power_loss();
            site.start(1).await;
            wait_for_job(site, group, 0, waiting).await;
        }
    });
}

/// Loses all jobs, and writes three new ones. The group has to get the first of them from a later leadership.
async fn assert_new_jobs_arrive_after_a_loss(site: &Site<'_>, group: &'static str) {
    lose_from(site, (JOBS, 0), 0).await;
    site.write((JOBS, 0), &["new"; 3]).await;
    site.stop(1).await;
    site.start(1).await;
    assert_eq!(first_job(site, group).await, 0);
}

#[test]
fn queue_that_was_reset_to_the_end_gets_the_jobs_that_replace_lost_ones() {
    simulate_one(10, ONE, async |site| {
        site.create_topic(JOBS, 1, &[]).await;
        site.write((JOBS, 0), &["lost"; 2]).await;

        let reset =
            async |client: &mut Client| client.alter_share_offset("printing", JOBS, 2).await;
        until(async || site.ask(Role::GroupCoordinator("printing"), reset).await).await;
        assert_new_jobs_arrive_after_a_loss(site, "printing").await;
    });
}

#[test]
fn queue_gets_the_jobs_that_replace_lost_ones_after_a_second_change_of_the_leader() {
    simulate_one(15, ONE, async |site| {
        site.create_topic(JOBS, 1, &[]).await;

        let earliest = [("share.auto.offset.reset", "earliest")];
        site.ask_any(async |client| client.configure_group("printing", &earliest).await)
            .await
            .unwrap();
        site.write((JOBS, 0), &["lost"; 2]).await;
        wait_for_job(site, "printing", 0, 1).await;
        assert_new_jobs_arrive_after_a_loss(site, "printing").await;
    });
}

#[test]
fn queue_gets_the_jobs_that_replace_lost_ones_after_the_group_coordinator_has_lost_the_group() {
    simulate_one(17, ONE, async |site| {
        site.create_topic(JOBS, 1, &[]).await;
        site.write((JOBS, 0), &["lost"; 2]).await;

        let reset =
            async |client: &mut Client| client.alter_share_offset("printing", JOBS, 2).await;
        until(async || site.ask(Role::GroupCoordinator("printing"), reset).await).await;
        lose_from(site, OFFSETS, 0).await;
        assert_new_jobs_arrive_after_a_loss(site, "printing").await;
    });
}

#[test]
fn reset_to_the_end_outlasts_changes_of_the_leader() {
    simulate_one(16, ONE, async |site| {
        site.create_topic(JOBS, 1, &[]).await;

        for end in 1..=2 {
            site.stop(1).await;
            site.start(1).await;
            site.write((JOBS, 0), &["skipped"]).await;

            let reset =
                async |client: &mut Client| client.alter_share_offset("printing", JOBS, end).await;
            until(async || site.ask(Role::GroupCoordinator("printing"), reset).await).await;
        }

        for _ in 0..2 {
            site.stop(1).await;
            site.start(1).await;
            site.write((JOBS, 0), &["new"]).await;
        }

        assert_eq!(first_job(site, "printing").await, 2);
    });
}

const SHARE_STATE: Partition = ("__share_group_state", 0);

#[test]
fn replica_that_catches_up_with_restarted_ones_has_a_reset_on_disk() {
    simulate_one(18, THREE, async |site| {
        site.create_topic(JOBS, 1, &[]).await;
        wait_for_new_job(site, "earlier").await;

        // A power cut leaves unsynced writes intact now and then.
        for round in 0..12 {
            site.stop(3).await;

            let reset = async |client: &mut Client| {
                client.alter_share_offset("printing", JOBS, round % 2).await
            };
            until(async || site.ask(Role::GroupCoordinator("printing"), reset).await).await;

            let count = site.stored_batches(1, SHARE_STATE).len();
            join!(site.stop(1), site.stop(2));
            site.start_all().await;
            site.wait_until_in_sync(SHARE_STATE).await;
            site.kill(3);
            site.world().disk(3).power_loss();

            assert!(
                site.stored_batches(3, SHARE_STATE).len() >= count,
                "round {round}"
            );

            site.start(3).await;
        }
    });
}

#[test]
fn all_replicas_have_the_first_start_offset_of_a_queue_on_disk() {
    simulate_one(17, THREE, async |site| {
        site.create_topic(JOBS, 1, &[]).await;

        // A power cut leaves unsynced writes intact now and then.
        for group in ["printing", "mailing", "shipping", "packing", "sorting"] {
            wait_for_new_job(site, "earlier").await;
            site.place(SHARE_STATE, &[3, 2, 1]).await;
            site.wait_until_in_sync(SHARE_STATE).await;
            wait_for_new_job(site, group).await;
            site.write((JOBS, 0), &["waiting"]).await;

            let waiting = end_of(site, (JOBS, 0)).await - 1;

            // The coordinator's broker is fenced first, and returns last.
            site.kill(3);
            site.world().disk(3).power_loss();
            wait_for(
                async || until(async || site.placement(SHARE_STATE).await).await,
                |it| it.leader_id != 3,
            )
            .await;

            for node in [1, 2] {
                site.kill(node);
                site.world().disk(node).power_loss();
            }

            join!(site.start(1), site.start(2));
            wait_for_job(site, group, 0, waiting).await;
            site.start(3).await;
        }
    });
}

#[test]
fn producer_that_outlives_a_power_cut_commits_in_the_partition_that_its_coordinator_has_lost() {
    simulate_one(11, ONE, async |site| {
        let case = || Case {
            id: "billing".to_owned(),
            versions: Versions::NEWEST,
            partition: ELSEWHERE,
        };
        prepare(site, &[case()]).await;

        let mut producer = case().start(site).await;
        let kept_end = end_of(site, STATE).await;
        case().write(site, &mut producer, 2).await.unwrap();
        lose_from(site, STATE, kept_end).await;
        case().write(site, &mut producer, 3).await.unwrap();

        Case {
            partition: BESIDE_COORDINATOR,
            ..case()
        }
        .write(site, &mut producer, 4)
        .await
        .unwrap();

        assert_eq!(
            persist(async || site.end_transaction(&mut producer, true).await).await,
            Ok(())
        );

        case().assert_committed(site, &[1, 2, 3]).await;
    });
}

/// A partition outside the rack of the coordinator's replicas keeps its leader epoch.
#[test]
fn other_records_with_the_same_sequences_are_refused_within_a_leader_epoch() {
    simulate_one(12, ONE, async |site| {
        site.create_topic(ELSEWHERE.0, 2, &[]).await;

        let mut producer = site
            .transactional_producer("billing", Versions::LIBRDKAFKA)
            .await;
        let twin = producer.clone();
        let first = persist(async || {
            site.send_in_transaction(&mut producer, ELSEWHERE, &["first"])
                .await
        })
        .await;
        assert_eq!(first, Ok(0));

        let send = async |value| {
            site.send_in_transaction(&mut twin.clone(), ELSEWHERE, &[value])
                .await
        };
        assert_eq!(
            send("other").await,
            Err(ErrorCode::OutOfOrderSequenceNumber)
        );
        assert_eq!(send("first").await, Ok(0), "a retry has a new timestamp");
    });
}

#[test]
fn reset_of_a_queue_outlasts_a_power_cut() {
    simulate_one(13, ONE, async |site| {
        site.create_topic(JOBS, 1, &[]).await;
        site.write((JOBS, 0), &["first", "second"]).await;

        for group in ["printing", "mailing", "shipping", "packing", "sorting"] {
            for offset in [2, 1] {
                let reset = async |client: &mut Client| {
                    client.alter_share_offset(group, JOBS, offset).await
                };
                until(async || site.ask(Role::GroupCoordinator(group), reset).await).await;
            }

            site.kill(1);
            site.world().disk(1).power_loss();
            site.start(1).await;
            wait_for_job(site, group, 0, 1).await;
        }
    });
}

#[test]
fn queue_gets_the_first_job_of_a_partition_that_is_added_after_a_power_cut() {
    simulate_one(14, ONE, async |site| {
        site.create_topic(JOBS, 1, &[]).await;

        for (added, group) in (1..).zip(["printing", "mailing", "shipping", "packing", "sorting"]) {
            wait_for_new_job(site, group).await;
            site.kill(1);
            site.world().disk(1).power_loss();
            site.start(1).await;
            until(async || site.add_partitions(JOBS, added + 1).await).await;
            site.write((JOBS, added), &["first"]).await;
            wait_for_job(site, group, added, 0).await;
        }
    });
}
