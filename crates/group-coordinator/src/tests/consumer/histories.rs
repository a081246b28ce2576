//! Random histories of a group, with lost responses, failed appends, changing topics and changing coordinators.

use dohle_coordinator_runtime::CoordinatorError;
use dohle_model::PartitionIndex;
use dohle_seams::RandomnessExt as _;
use dohle_seams::simulated::SeededRandomness;

use super::*;
use crate::tests::machine::compact;

fn change_coordinator(machine: &mut Machine, cleaned: usize, known: usize, seed: u64) {
    compact(machine, cleaned, known);

    let loaded = machine.replayed();
    let mut live = machine.consumers().clone();
    live.epoch.rebalances = crate::RebalanceHistory::EMPTY;
    assert_eq!(
        (loaded.consumers(), loaded.log.len()),
        (&live, machine.log.len()),
        "seed {seed}"
    );

    *machine = loaded;
}

/// Clients release their partitions when they are fenced, or when their sessions end.
fn beat(client: &mut Client, machine: &mut Machine) {
    if client
        .beat(machine)
        .is_err_and(|code| code != ErrorCode::CoordinatorNotAvailable)
    {
        client.start_over();
    }
}

fn held_once(clients: &[Client], machine: &Machine, seed: u64) -> Partitions {
    let members = clients
        .iter()
        .filter(|client| machine.consumers().members.contains_key(client.id.as_str()));
    let mut all = Partitions::new();
    for partition in members.flat_map(|client| &client.held) {
        assert!(
            all.insert(*partition),
            "seed {seed}: {partition:?} has two owners"
        );
    }

    all
}

fn run(seed: u64) {
    let random = SeededRandomness::new(seed);
    let below = |bound: usize| usize::try_from(random.below(bound as u64)).unwrap();
    let (mut machine, first) = group_of_one();
    machine.hold_heartbeats(seed.is_multiple_of(2));

    let mut clients = vec![first];
    clients.extend(["a", "b"].map(|id| Client {
        instance_id: Some(id.to_owned()),
        ..Client::new(id)
    }));
    clients.extend(["c", "d"].map(|id| Client {
        assignor: (below(4) == 0).then(|| "range".into()),
        ..Client::new(id)
    }));

    let mut topics = [("topic", TOPIC_ID, 4), ("other", OTHER_ID, 3)];
    machine.set_topics(&topics);

    for step in 10..250 {
        machine.append_result = if below(10) == 0 {
            Err(CoordinatorError::NotAvailable)
        } else {
            Ok(())
        };

        let client = &mut clients[below(5)];

        match below(24) {
            0 | 1 => {
                let _lost = machine.send(client.heartbeat());
                // Some clients do not notice the loss, and go on with heartbeats that ask for nothing.
                client.is_known = client.is_known && below(2) == 0;
                client.hold = None;
            }
            2 => {
                let _ = client.leave(
                    &mut machine,
                    if client.instance_id.is_some() { -2 } else { -1 },
                );
                client.id = format!("member-{step}");
            }
            3 => {
                client.topics = ["topic", "other"]
                    .into_iter()
                    .filter(|_| below(2) == 0)
                    .map(str::to_owned)
                    .collect();
                client.pattern = ["", "", "o.*", ".*", "none"][below(5)].to_owned();
                client.is_known = false;
                client.hold = None;
            }
            4 => {
                if below(2) == 0 {
                    topics[0].2 += 1
                } else {
                    topics[1].1 = Uuid([step; 16])
                }

                machine.set_topics(&topics);
            }
            5 => {
                let known = below(machine.log.len() + 1);
                change_coordinator(&mut machine, below(known + 1), known, seed);
            }
            6..=9 => machine.advance(Duration::from_millis(random.below(4000))),
            10..=13 => {
                let _ = client.resume_if_woken(&mut machine);
            }
            _ => beat(client, &mut machine),
        }

        held_once(&clients, &machine, seed);
    }

    // The sessions of members that have failed to leave take 45 seconds.
    machine.append_result = Ok(());

    for _ in 0..16 {
        machine.advance(5 * SECOND);
        clients
            .iter_mut()
            .for_each(|client| beat(client, &mut machine));
    }

    assert_eq!(
        (
            machine.consumers().state(),
            machine.consumers().members.size()
        ),
        ("Stable", 5),
        "seed {seed}"
    );

    let wants = |client: &Client, name: &str| {
        client.topics.iter().any(|it| it == name)
            || client
                .pattern
                .strip_suffix(".*")
                .is_some_and(|it| name.starts_with(it))
    };

    let wanted = topics
        .iter()
        .filter(|(name, ..)| clients.iter().any(|client| wants(client, name)));
    let expected: Partitions = wanted
        .flat_map(|(_, id, count)| (0..*count).map(|number| (TopicId(*id), PartitionIndex(number))))
        .collect();
    assert_eq!(held_once(&clients, &machine, seed), expected, "seed {seed}");
}

#[test]
fn reconciliation_never_has_two_owners_and_always_ends() {
    let seeds = std::env::var("SEEDS")
        .ok()
        .and_then(|seeds| seeds.parse().ok());
    (0..seeds.unwrap_or(60)).for_each(run);
}
