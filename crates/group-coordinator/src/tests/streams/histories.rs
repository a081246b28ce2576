//! Random histories of a group, with lost responses, failed appends, changing topics and settings, and changing
//! coordinators.

use std::collections::BTreeSet;

use dohle_coordinator_runtime::CoordinatorError;
use dohle_seams::RandomnessExt as _;
use dohle_seams::simulated::SeededRandomness;

use super::*;
use crate::tests::machine::compact;

fn change_coordinator(shard: &mut Shard, cleaned: usize, known: usize, seed: u64) {
    compact(&mut shard.machine, cleaned, known);

    let mut live = shard.group().clone();
    let length = shard.machine.log.len();
    Arc::make_mut(&mut live.metadata).epoch.rebalances = crate::RebalanceHistory::EMPTY;
    shard.change_coordinator();
    assert_eq!(
        (shard.group(), shard.machine.log.len()),
        (&live, length),
        "seed {seed}"
    );
}

/// Clients release their tasks when they are fenced, or when their sessions end.
fn beat(client: &mut Client, shard: &mut Shard, is_plain: bool) {
    let request = if is_plain && client.epoch > 0 {
        client.plain_request()
    } else {
        client.request()
    };

    if client
        .send(shard, request)
        .is_err_and(|code| code != ErrorCode::CoordinatorNotAvailable)
    {
        client.start_over();
    }
}

/// Checks that no task is active twice, or in one process twice. Returns the numbers of active and of standby tasks.
fn count_tasks(clients: &[Client], shard: &Shard, seed: u64) -> (usize, usize) {
    let mut active = BTreeSet::new();
    let mut directories = BTreeSet::new();
    for client in clients
        .iter()
        .filter(|client| shard.group().has_member(&client.id))
    {
        for task in &client.tasks.active {
            assert!(active.insert(task), "seed {seed}: {task:?} is active twice");
        }

        for task in client.tasks.all() {
            assert!(
                directories.insert((&client.process_id, task)),
                "seed {seed}: a process has {task:?} twice"
            );
        }
    }

    (active.len(), directories.len() - active.len())
}

fn run(seed: u64) {
    let random = SeededRandomness::new(seed);
    let below = |bound: usize| usize::try_from(random.below(bound as u64)).unwrap();
    let (mut shard, first) = group_of_one();
    shard.configure(|settings| settings.initial_rebalance_delay = Duration::from_secs(seed % 4));

    let thread = |id: &str, process_id: &str| Client {
        process_id: process_id.to_owned(),
        ..Client::new(id)
    };
    let mut clients = vec![
        first,
        thread("a", "first"),
        thread("b", "second"),
        thread("c", "third"),
    ];

    clients.extend(["d", "e"].map(|id| Client {
        instance_id: Some(id.to_owned()),
        ..thread(id, "second")
    }));

    let mut partitions = 4;
    let mut replicas = 0;
    for step in 0..250 {
        shard.machine.append_result = if below(10) == 0 {
            Err(CoordinatorError::NotAvailable)
        } else {
            Ok(())
        };

        let client = &mut clients[below(6)];

        match below(28) {
            0 | 1 => {
                let _ = shard.send(client.request());
            }
            2 => {
                let _ = client.leave(
                    &mut shard,
                    if client.instance_id.is_some() { -2 } else { -1 },
                );
                client.id = format!("member-{step}");
            }
            3 => {
                replicas = below(3);
                shard.configure(|settings| settings.standby_replicas = replicas);
            }
            4 => {
                partitions += 1;
                let changelog = partitions - i32::from(below(3) == 0);
                shard.set_topics(&[("input", partitions), ("changelog", changelog)]);
            }
            5 => {
                let known = below(shard.machine.log.len() + 1);
                change_coordinator(&mut shard, below(known + 1), known, seed);
            }
            6..=9 => shard
                .machine
                .advance(Duration::from_millis(random.below(4000))),
            choice => beat(client, &mut shard, choice < 13),
        }

        count_tasks(&clients, &shard, seed);
    }

    // The sessions of members that have failed to leave take 45 seconds.
    shard.machine.append_result = Ok(());
    shard.set_topics(&[("input", partitions), ("changelog", partitions)]);

    for _ in 0..16 {
        shard.machine.advance(5 * SECOND);
        for client in &mut clients {
            beat(client, &mut shard, false);
        }
    }

    assert_eq!(
        (shard.group().state(), shard.group().members.size()),
        ("Stable", 6),
        "seed {seed}"
    );

    let tasks = usize::try_from(partitions).unwrap();
    assert_eq!(
        count_tasks(&clients, &shard, seed),
        (tasks, tasks * replicas),
        "seed {seed}"
    );
}

#[test]
fn a_task_never_has_two_owners_and_reconciliation_always_ends() {
    let seeds = std::env::var("SEEDS")
        .ok()
        .and_then(|seeds| seeds.parse().ok());
    (0..seeds.unwrap_or(40)).for_each(run);
}
