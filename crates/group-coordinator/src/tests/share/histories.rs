//! Random histories of a group, with lost responses, failures, changing topics, deletions and changing coordinators.

use dohle_coordinator_runtime::LogAccessError;
use dohle_seams::RandomnessExt as _;
use dohle_seams::simulated::SeededRandomness;

use super::*;
use crate::modern::group::ModernGroup as _;
use crate::share::describe::describe;
use crate::share::group::ShareGroup;
use crate::tests::machine::compact;

fn group_of(machine: &Machine) -> Option<&ShareGroup> {
    machine.shard.groups().get(GROUP).and_then(ShareGroup::of)
}

/// The log gives the live group, also while it is being compacted.
async fn check_replay(service: &Service, below: impl Fn(usize) -> usize, seed: u64) {
    let complete = service.machine();
    let mut compacted = service.machine();
    let live = Some(service.describe().await).filter(|group| group.error_code == 0);
    assert_eq!(
        describe(complete.shard.groups(), &*service.cluster, GROUP.to_owned()).ok(),
        live,
        "seed {seed}"
    );

    let known = below(compacted.log.len() + 1);
    compact(&mut compacted, below(known + 1), known);

    let loaded = compacted.replayed();
    assert_eq!(
        (group_of(&loaded), loaded.log.len()),
        (group_of(&complete), compacted.log.len()),
        "seed {seed}"
    );
}

async fn beat(worker: &mut Worker, service: &Service, seed: u64) {
    match worker.beat(service).await {
        ErrorCode::None => {
            let states = service.persister.states.lock().unwrap();
            let has_state = |it: &Partition| {
                states.contains_key(it) || service.cluster.topic_by_id(it.0).is_none()
            };
            assert!(
                worker.assigned.iter().all(has_state),
                "seed {seed}: a partition without state is assigned"
            );
        }
        ErrorCode::CoordinatorNotAvailable => {}
        _ => worker.start_over(),
    }
}

async fn run(seed: u64) {
    let random = SeededRandomness::new(seed);
    let below = |bound: usize| usize::try_from(random.below(bound as u64)).unwrap();
    let service = Service::with_jobs().await;
    let mut workers = ["a", "b", "c"].map(Worker::new);
    let mut job_partitions = 2;
    let mut mails = MAILS;
    service.set_topic("mails", mails, 1).await;

    for step in 10..200 {
        let worker = &mut workers[below(3)];

        match below(28) {
            0 if worker.is_known => {
                let _ = service.send(worker.request()).await;
            }
            1 => _ = worker.leave(&service).await,
            2 => worker.subscribe([&["jobs"][..], &["mails"], &["jobs", "mails"]][below(3)]),
            3 => {
                job_partitions += 1;
                service.set_topic("jobs", JOBS, job_partitions).await;
            }
            4 => {
                service.delete_topic("mails", mails).await;
                mails = TopicId(Uuid([step; 16]));
                service.set_topic("mails", mails, 1).await;
            }
            5 => service
                .logs
                .fail_next_append(LogAccessError::NotEnoughReplicas),
            6 | 7 => service
                .persister
                .fail(JOBS, &[0, job_partitions - 1][..below(3)]),
            8 => service.reload().await,
            9 | 10 => {
                for worker in &mut workers {
                    worker.leave(&service).await;
                }

                match below(3) {
                    0 => {
                        let _ = service.alter(&[("jobs", 0, 5)]).await;
                    }
                    1 => {
                        let _ = service.delete_offsets(&["jobs"]).await;
                    }
                    _ if service.delete_group().await == ErrorCode::None => {
                        assert_eq!(
                            [JOBS, mails].map(|id| service.persister.of(id).len()),
                            [0, 0],
                            "seed {seed}"
                        );
                    }
                    _ => {}
                }
            }
            11 | 12 => check_replay(&service, below, seed).await,
            13..=16 => sleep(Duration::from_millis(random.below(8000))).await,
            _ => beat(worker, &service, seed).await,
        }

        idle().await;
    }

    service.persister.fail(JOBS, &[]);

    for _ in 0..12 {
        sleep(INTERVAL).await;
        for worker in &mut workers {
            beat(worker, &service, seed).await;
        }
    }

    let group = service.describe().await;
    assert!(
        workers
            .iter()
            .all(|worker| worker.epoch == group.group_epoch),
        "seed {seed}"
    );

    let topics = workers
        .iter()
        .flat_map(|worker| &worker.topics)
        .filter_map(|name| service.cluster.topic(name));
    let wanted: Partitions = topics.flat_map(|topic| topic.partitions()).collect();
    assert_eq!(
        workers
            .iter()
            .flat_map(|it| &it.assigned)
            .copied()
            .collect::<Partitions>(),
        wanted,
        "seed {seed}"
    );

    check_replay(&service, below, seed).await;
    service.groups.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn only_partitions_with_state_are_assigned_and_in_the_end_all_are() {
    let seeds = std::env::var("SEEDS")
        .ok()
        .and_then(|seeds| seeds.parse().ok());
    for seed in 0..seeds.unwrap_or(20) {
        run(seed).await;
    }
}
