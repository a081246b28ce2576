//! The promises of the planner, on random clusters.

mod new_broker;
mod rng;
mod safety;

use std::collections::BTreeSet;

use proptest::prelude::*;

use self::new_broker::Sizes;
use self::rng::Rng;
use super::*;

pub(crate) const BALANCE: Goal = Goal::Balance {
    tolerance_percent: DEFAULT_TOLERANCE_PERCENT,
};
const MIB: u64 = 1 << 20;

fn broker(id: usize, racks: usize) -> Broker {
    let rack = (racks > 0).then(|| format!("rack-{}", id % racks));
    Broker {
        id: BrokerId(id as i32),
        rack,
        state: BrokerState::Open,
        disks: Vec::new(),
    }
}

/// Topics of ten partitions on random brokers, in as many racks as possible. Their sizes and rates differ by a factor
/// of 20.
fn cluster(
    rng: &mut Rng,
    brokers: usize,
    racks: usize,
    partitions: usize,
    factor: usize,
) -> Cluster {
    let mut cluster = Cluster {
        brokers: (0..brokers).map(|id| broker(id, racks)).collect(),
        partitions: Vec::new(),
    };
    let mut topic = [0; 3];
    for index in 0..partitions {
        if index % 10 == 0 {
            topic = [0; 3].map(|_| 1 + rng.below(10) as u64);
        }

        let mut ids: Vec<usize> = Vec::new();
        while ids.len() < factor.min(brokers) {
            let id = rng.below(brokers);
            let repeats_rack =
                ids.len() < racks.min(brokers) && ids.iter().any(|it| it % racks == id % racks);
            if !ids.contains(&id) && !repeats_rack {
                ids.push(id);
            }
        }

        let [size, bytes_in, bytes_out] = topic.map(|base| base * (100 + rng.below(100) as u64));
        cluster.partitions.push(Partition {
            topic: index as u32 / 10,
            replicas: ids
                .into_iter()
                .map(|id| Replica {
                    broker: BrokerId(id as i32),
                    disk: None,
                })
                .collect(),
            size_bytes: size * MIB,
            bytes_in: bytes_in << 10,
            bytes_out: bytes_out << 10,
            is_pinned: false,
        });
    }

    cluster
}

/// Brokers with about the given number of random replicas each, some of which are giants, and a last broker without
/// any.
pub(crate) fn cluster_with_giants(
    seed: u64,
    brokers: usize,
    racks: usize,
    replicas: usize,
) -> Cluster {
    let rng = &mut Rng(seed);
    let mut cluster = cluster(rng, brokers - 1, racks, (brokers - 1) * replicas / 3, 3);
    for partition in &mut cluster.partitions {
        partition.size_bytes = Sizes::HeavyTailed.draw(rng) * MIB;
        partition.bytes_in = Sizes::HeavyTailed.draw(rng) << 10;
        partition.bytes_out = partition.bytes_in;
    }

    cluster.brokers.push(broker(brokers - 1, racks));
    cluster
}

/// A cluster with all that can stand in the way: any state, cordoned disks, pins, brokers without racks, and giants.
fn awkward_cluster(seed: u64) -> Cluster {
    let rng = &mut Rng(seed);
    let shape = [
        1 + rng.below(8),
        rng.below(5),
        rng.below(50),
        1 + rng.below(4),
    ];

    let mut cluster = cluster(rng, shape[0], shape[1], shape[2], shape[3]);
    cluster
        .brokers
        .extend((0..rng.below(3)).map(|more| broker(shape[0] + more, shape[1])));

    for broker in &mut cluster.brokers {
        let states = [
            BrokerState::Cordoned,
            BrokerState::Down,
            BrokerState::Draining,
            BrokerState::Draining,
        ];

        broker.state = states
            .get(rng.below(14))
            .copied()
            .unwrap_or(BrokerState::Open);
        broker.disks = (0..rng.below(4))
            .map(|_| Disk {
                is_cordoned: rng.below(6) == 0,
                room_bytes: None,
            })
            .collect();

        if rng.below(5) == 0 {
            broker.rack = self::broker(rng.below(5), rng.below(5)).rack;
        }
    }

    for partition in &mut cluster.partitions {
        partition.is_pinned = rng.below(12) == 0;
        partition.size_bytes = [0, u64::MAX, partition.size_bytes * 50]
            .get(rng.below(40))
            .map_or(partition.size_bytes, |it| *it);

        for replica in &mut partition.replicas {
            let disks = cluster.brokers[replica.broker.0 as usize].disks.len();
            replica.disk = (disks > 0).then(|| rng.below(disks));
        }
    }

    cluster
}

/// A cluster with 20 to 40 replicas on each broker that the planner has balanced.
fn balanced_cluster(seed: u64) -> (Cluster, usize) {
    let rng = &mut Rng(seed);
    let brokers = 4 + rng.below(6);
    let racks = [0, 0, 2, 3][rng.below(4)];
    let factor = 1 + rng.below(3);
    let partitions = brokers * (20 + rng.below(20)) / factor;

    (
        after(&cluster(rng, brokers, racks, partitions, factor), BALANCE),
        racks,
    )
}

fn after(cluster: &Cluster, goal: Goal) -> Cluster {
    let mut after = cluster.clone();
    after.apply(&plan(cluster, goal).moves);
    after
}

/// The number and the bytes of the replicas that moves copy between brokers.
fn copied(cluster: &Cluster, moves: &[Move]) -> (usize, u64) {
    moves.iter().fold((0, 0), |(count, bytes), planned| {
        let before = &cluster.partitions[planned.partition];
        let added = planned.added_brokers(before).count();
        (count + added, bytes + added as u64 * before.size_bytes)
    })
}

fn racks_of<'a>(cluster: &'a Cluster, replicas: &[Replica]) -> BTreeSet<&'a String> {
    replicas
        .iter()
        .filter_map(|replica| cluster.brokers[replica.broker.0 as usize].rack.as_ref())
        .collect()
}

fn is_open(broker: &Broker) -> bool {
    broker.state == BrokerState::Open
        && (broker.disks.is_empty() || broker.disks.iter().any(|it| !it.is_cordoned))
}

/// The difference between the most and the least loaded broker, and the mean.
fn range(cluster: &Cluster, of: fn(&Load) -> u64) -> (u64, u64) {
    let values: Vec<u64> = cluster.loads().values().map(of).collect();
    (
        values.iter().max().unwrap() - values.iter().min().unwrap(),
        values.iter().sum::<u64>() / values.len() as u64,
    )
}

/// Whether any choice of open brokers can replace the draining ones of a partition. It tries them all.
fn can_be_drained(cluster: &Cluster, partition: &Partition) -> bool {
    (0..1_usize << cluster.brokers.len())
        .filter(|set| set.count_ones() as usize == partition.replicas.len())
        .any(|set| {
            let is_allowed = |(at, broker): (usize, &Broker)| match (
                partition.replica_on(broker.id),
                set >> at & 1 == 1,
            ) {
                (Some(_), is_chosen) => is_chosen == (broker.state != BrokerState::Draining),
                (None, is_chosen) => !is_chosen || is_open(broker),
            };

            let chosen = cluster
                .brokers
                .iter()
                .enumerate()
                .filter(|(at, _)| set >> at & 1 == 1);

            cluster.brokers.iter().enumerate().all(is_allowed)
                && chosen
                    .filter_map(|(_, it)| it.rack.as_ref())
                    .collect::<BTreeSet<_>>()
                    .len()
                    >= racks_of(cluster, &partition.replicas).len()
        })
}

/// The same clusters each time, because sizes can be so unlucky that no plan meets a limit. `PROPTEST_CASES` sets their
/// number.
fn fixed_cases() -> ProptestConfig {
    let rng_seed = proptest::test_runner::RngSeed::Fixed(1);
    ProptestConfig {
        rng_seed,
        failure_persistence: None,
        max_shrink_iters: 0,
        ..ProptestConfig::default()
    }
}

proptest! {
    #![proptest_config(fixed_cases())]

    #[test]
    fn moves_keep_replicas_racks_pins_and_cordons(seed: u64, drains_only: bool) {
        let cluster = awkward_cluster(seed);
        let moves = plan(&cluster, if drains_only { Goal::Drain } else { BALANCE }).moves;
        prop_assert_eq!(moves.iter().map(|it| it.partition).collect::<BTreeSet<_>>().len(), moves.len());
        let broker = |id: BrokerId| &cluster.brokers[id.0 as usize];
        for planned in &moves {
            let before = &cluster.partitions[planned.partition];
            prop_assert!(!before.is_pinned && before.replicas != planned.replicas);
            let brokers: BTreeSet<_> = planned.replicas.iter().map(|it| it.broker).collect();
            prop_assert_eq!(brokers.len(), before.replicas.len());
            prop_assert!(racks_of(&cluster, &planned.replicas).len() >= racks_of(&cluster, &before.replicas).len());
            for new in planned.replicas.iter().filter(|it| !before.replicas.contains(it)) {
                prop_assert!(is_open(broker(new.broker)));
                prop_assert!(new.disk.is_none_or(|disk| !broker(new.broker).disks[disk].is_cordoned));
            }
            for old in before.replicas.iter().filter(|it| !planned.replicas.contains(it)).map(|it| broker(it.broker)) {
                prop_assert!(old.state == BrokerState::Draining || (is_open(old) && !drains_only));
            }
        }
    }

    #[test]
    fn replica_is_stuck_only_if_no_broker_can_take_it(seed: u64) {
        let cluster = awkward_cluster(seed);
        let stuck: Vec<_> = plan(&cluster, BALANCE).stuck.iter().map(|it| (it.partition, it.broker)).collect();
        let mut left = Vec::new();
        for (index, partition) in after(&cluster, BALANCE).partitions.iter().enumerate() {
            for broker in cluster.brokers.iter().filter(|it| it.state == BrokerState::Draining) {
                if partition.replica_on(broker.id).is_some() {
                    prop_assert!(partition.is_pinned || !can_be_drained(&cluster, partition));
                    left.push((index, broker.id));
                }
            }
        }
        prop_assert_eq!(stuck, left);
    }

    #[test]
    fn plan_is_the_same_each_time_and_leaves_nothing_to_plan(seed: u64, drains_only: bool) {
        let cluster = awkward_cluster(seed);
        let goal = if drains_only { Goal::Drain } else { BALANCE };
        prop_assert_eq!(plan(&cluster, goal), plan(&cluster, goal));
        prop_assert_eq!(plan(&after(&cluster, goal), goal).moves, []);
    }

    #[test]
    fn brokers_end_up_even(seed: u64) {
        let rng = &mut Rng(seed);
        let brokers = 4 + rng.below(4);
        let factor = 2 + rng.below(2);
        let mut cluster = cluster(rng, brokers, 0, 200, factor);
        cluster.brokers.push(broker(brokers, 0));
        let cluster = after(&cluster, BALANCE);
        prop_assert!(range(&cluster, |it| it.replicas as u64).0 <= 1 && range(&cluster, |it| it.leaders as u64).0 <= 1);
        let weights: [fn(&Load) -> u64; 3] = [|it| it.size_bytes, |it| it.bytes_in, |it| it.bytes_out];
        // A broker leads only some of its partitions, so outbound traffic is coarser. One cluster in a thousand exceeds
        // 15 %.
        for ((difference, mean), percent) in weights.map(|of| range(&cluster, of)).into_iter().zip([15, 15, 20]) {
            prop_assert!(difference * 100 <= mean * percent, "{difference} of {mean}");
        }
    }

    #[test]
    fn drain_copies_exactly_the_replicas_of_the_broker(seed: u64) {
        let (mut cluster, _) = balanced_cluster(seed);
        cluster.brokers[0].state = BrokerState::Draining;
        let planned = plan(&cluster, Goal::Drain);
        let held = cluster.loads()[&BrokerId(0)];
        prop_assert_eq!(planned.stuck, []);
        prop_assert_eq!(copied(&cluster, &planned.moves), (held.replicas, held.size_bytes));
    }

    #[test]
    fn new_broker_costs_at_most_half_more_than_its_share(seed: u64) {
        let (mut cluster, racks) = balanced_cluster(seed);
        let new = broker(cluster.brokers.len(), racks);
        cluster.brokers.push(new.clone());
        let (count, bytes) = copied(&cluster, &plan(&cluster, BALANCE).moves);
        // No plan with this result can copy less than what the new broker holds in the end.
        let loads = after(&cluster, BALANCE).loads();
        let share = loads[&new.id];
        prop_assert!(count * 2 <= share.replicas * 3, "{count} for {share:?}");
        prop_assert!(bytes * 2 <= share.size_bytes * 3, "{bytes} for {share:?}");
        // And no even result leaves it with less.
        let peers: Vec<usize> =
            cluster.brokers.iter().filter(|it| it.rack == new.rack).map(|it| loads[&it.id].replicas).collect();
        prop_assert!(peers.iter().all(|count| count.abs_diff(share.replicas) <= 1), "{peers:?}");
    }

    #[test]
    fn planning_again_after_every_few_moves_ends_and_adds_little(seed: u64) {
        let (mut cluster, racks) = balanced_cluster(seed);
        cluster.brokers.push(broker(cluster.brokers.len(), racks));
        let at_once = copied(&cluster, &plan(&cluster, BALANCE).moves).0;
        let mut in_steps = 0;
        let mut seen = Vec::new();
        loop {
            let mut moves = plan(&cluster, BALANCE).moves;
            moves.truncate(5);
            if moves.is_empty() {
                break;
            }
            in_steps += copied(&cluster, &moves).0;
            seen.push(cluster.clone());
            cluster.apply(&moves);
            prop_assert!(!seen.contains(&cluster), "the cluster oscillates");
        }
        prop_assert!(in_steps * 5 <= at_once * 6, "{in_steps} instead of {at_once}");
    }

    #[test]
    fn wavering_measurements_never_send_a_replica_back(seed: u64) {
        let rng = &mut Rng(seed);
        let before = cluster(rng, 5, 0, 60, 2);
        let mut cluster = after(&before, BALANCE);
        for partition in &mut cluster.partitions {
            for weight in [&mut partition.size_bytes, &mut partition.bytes_in, &mut partition.bytes_out] {
                *weight = *weight * (98 + rng.below(5) as u64) / 100;
            }
        }
        for planned in plan(&cluster, Goal::Balance { tolerance_percent: 15 }).moves {
            let mut added = planned.added_brokers(&cluster.partitions[planned.partition]);
            prop_assert!(added.all(|broker| before.partitions[planned.partition].replica_on(broker).is_none()));
        }
    }
}

#[test]
fn new_disk_gets_its_share_and_no_replica_leaves_the_broker() {
    let mut cluster = cluster(&mut Rng(1), 1, 0, 60, 1);
    cluster.brokers[0].disks = vec![Disk::default(); 2];
    cluster
        .partitions
        .iter_mut()
        .for_each(|partition| partition.replicas[0].disk = Some(0));

    let mut sizes = [0, 0];
    for partition in after(&cluster, BALANCE).partitions {
        sizes[partition.replicas[0].disk.unwrap()] += partition.size_bytes;
    }

    assert!(
        sizes[0].abs_diff(sizes[1]) * 10 <= (sizes[0] + sizes[1]) / 2,
        "{sizes:?}"
    );
}

#[test]
fn new_broker_takes_evenly_from_the_disks_of_the_others() {
    let mut cluster = cluster(&mut Rng(1), 1, 0, 12, 1);
    cluster.brokers[0].disks = vec![Disk::default(); 2];

    for (index, partition) in cluster.partitions.iter_mut().enumerate() {
        partition.size_bytes = 100 * MIB;
        partition.bytes_in = 0;
        partition.replicas[0].disk = Some(index / 6);
    }

    cluster.brokers.push(broker(1, 0));

    let moves = plan(&cluster, BALANCE).moves;
    assert_eq!((moves.len(), copied(&cluster, &moves).0), (6, 6));
}

#[test]
fn new_broker_gets_a_part_of_each_topic() {
    let mut cluster = cluster(&mut Rng(1), 4, 0, 100, 2);
    cluster
        .partitions
        .iter_mut()
        .for_each(|it| (it.size_bytes, it.bytes_in) = (0, 0));
    cluster.brokers.push(broker(4, 0));

    for topic in after(&cluster, BALANCE).partitions.chunks(10) {
        let held = topic
            .iter()
            .filter(|partition| partition.replica_on(BrokerId(4)).is_some())
            .count();
        assert_eq!(held, 4, "of 20 replicas");
    }
}

#[test]
fn many_new_brokers_get_their_share_of_everything_without_a_needless_copy() {
    for racks in [0, 3] {
        let mut before = after(&cluster(&mut Rng(1), 3, racks, 1200, 2), BALANCE);
        before.brokers.extend((3..9).map(|id| broker(id, racks)));

        let copies = copied(&before, &plan(&before, BALANCE).moves).0;
        let cluster = after(&before, BALANCE);
        assert_eq!(
            copies,
            cluster.loads().values().skip(3).map(|it| it.replicas).sum()
        );
        assert!(
            range(&cluster, |it| it.replicas as u64).0 <= 1
                && range(&cluster, |it| it.leaders as u64).0 <= 1
        );

        for (difference, mean) in [
            range(&cluster, |it| it.size_bytes),
            range(&cluster, |it| it.bytes_in),
        ] {
            assert!(difference * 10 <= mean, "{difference} of {mean}");
        }

        assert_eq!(plan(&cluster, BALANCE).moves, []);
    }
}

#[test]
fn replica_of_a_broker_whose_rack_is_unknown_goes_to_a_rack_that_its_partition_lacks() {
    let mut cluster = cluster(&mut Rng(1), 6, 3, 60, 3);
    cluster.brokers[0].rack = None;
    cluster.brokers[0].state = BrokerState::Draining;

    let cluster = after(&cluster, Goal::Drain);
    assert!(
        cluster
            .partitions
            .iter()
            .all(|it| racks_of(&cluster, &it.replicas).len() == 3)
    );
}

/// Prints how long a plan takes, and carries it out.
#[expect(clippy::disallowed_methods, reason = "it measures real time")]
fn measure(name: &str, cluster: &mut Cluster, goal: Goal) {
    let began = std::time::Instant::now();
    let moves = plan(cluster, goal).moves;
    println!(
        "{name}: {:.1?}, {} moves, {} copies",
        began.elapsed(),
        moves.len(),
        copied(cluster, &moves).0
    );

    cluster.apply(&moves);
    assert_eq!(plan(cluster, goal).moves.len(), 0);
}

#[test]
#[ignore = "a measurement, for an optimised build; docs/decisions/balancer.md has the command"]
fn giants_among_up_to_a_million_replicas() {
    for (racks, replicas) in [
        (3, 20),
        (0, 20),
        (3, 1000),
        (0, 1000),
        (3, 10_000),
        (0, 10_000),
    ] {
        println!("giants, {racks} racks, {replicas} replicas on each broker");

        let mut cluster = cluster_with_giants(1, 100, racks, replicas);
        measure("random placement and a new broker", &mut cluster, BALANCE);
        cluster.brokers[0].state = BrokerState::Draining;
        measure("drained broker", &mut cluster, Goal::Drain);
        cluster
            .brokers
            .extend((100..200).map(|id| broker(id, racks)));
        measure("twice the brokers", &mut cluster, BALANCE);
    }
}

#[test]
#[ignore = "a measurement, for an optimised build; docs/decisions/balancer.md has the command"]
fn million_replicas() {
    for (racks, disks) in [(3, 0), (0, 4)] {
        println!("{racks} racks, {disks} disks on each broker");

        let broker = |id| Broker {
            disks: vec![Disk::default(); disks],
            ..broker(id, racks)
        };
        let mut cluster = cluster(&mut Rng(1), 99, racks, 333_334, 3);
        cluster.brokers = (0..99).map(broker).collect();

        for (index, partition) in cluster.partitions.iter_mut().enumerate() {
            partition
                .replicas
                .iter_mut()
                .for_each(|replica| replica.disk = index.checked_rem(disks));
        }

        measure("random placement", &mut cluster, BALANCE);
        cluster.brokers.push(broker(99));
        measure("new broker", &mut cluster, BALANCE);
        cluster.brokers[0].state = BrokerState::Draining;
        measure("drained broker", &mut cluster, Goal::Drain);
        cluster.brokers.extend((100..200).map(broker));
        measure("twice the brokers", &mut cluster, BALANCE);
    }
}
