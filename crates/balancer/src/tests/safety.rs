//! What plans promise about racks, full disks, cordoned disks and topics.

use std::collections::BTreeMap;

use super::*;

/// Two to four racks of unequal sizes, with partitions that were placed without regard to them.
fn racked_cluster(seed: u64) -> Cluster {
    let rng = &mut Rng(seed);
    let racks = 2 + rng.below(3);
    let factor = 2 + rng.below(3);

    let brokers = 5 + rng.below(5);
    let partitions = 10 + rng.below(40);
    let mut cluster = cluster(rng, brokers, 0, partitions, factor);
    for (id, it) in cluster.brokers.iter_mut().enumerate() {
        it.rack = broker(if id < racks { id } else { rng.below(racks) }, racks).rack;
    }

    cluster
}

/// The same with one to three disks on each broker. A third of them are full, and a third have room for a few replicas.
fn nearly_full_cluster(seed: u64) -> Cluster {
    let mut cluster = racked_cluster(seed);
    let rng = &mut Rng(!seed);
    for broker in &mut cluster.brokers {
        let count = 1 + rng.below(3);
        let room = |_| [0, rng.below(3000) as u64 * MIB, 1 << 40][rng.below(3)];
        broker.disks = (0..count)
            .map(room)
            .map(|it| Disk {
                is_cordoned: false,
                room_bytes: Some(it),
            })
            .collect();
    }

    for replica in cluster
        .partitions
        .iter_mut()
        .flat_map(|partition| &mut partition.replicas)
    {
        replica.disk = Some(rng.below(cluster.brokers[replica.broker.0 as usize].disks.len()));
    }

    cluster
}

fn disk_of(cluster: &mut Cluster, replica: Replica) -> &mut Disk {
    &mut cluster.brokers[replica.broker.0 as usize].disks[replica.disk.unwrap_or(0)]
}

/// Copies all new replicas, which must fit, and only then deletes the old ones.
fn carry_out(cluster: &mut Cluster, moves: &[Move]) {
    let mut before = cluster.clone();
    for planned in moves {
        let old = before.partitions[planned.partition].clone();
        for new in planned
            .replicas
            .iter()
            .filter(|it| !old.replicas.contains(it))
        {
            assert_ne!(
                disk_of(&mut before, *new).room_bytes,
                Some(0),
                "a full disk gets a replica"
            );

            let room = disk_of(cluster, *new).room_bytes.as_mut().unwrap();
            *room = room.checked_sub(old.size_bytes).expect("the replica fits");
        }
    }

    for planned in moves {
        let old = &before.partitions[planned.partition];
        for gone in old
            .replicas
            .iter()
            .filter(|it| !planned.replicas.contains(it))
        {
            *disk_of(cluster, *gone).room_bytes.as_mut().unwrap() += old.size_bytes;
        }
    }

    cluster.apply(moves);
    cluster
        .partitions
        .iter_mut()
        .flat_map(|it| &mut it.replicas)
        .for_each(|it| it.disk = it.disk.or(Some(0)));
}

/// Plans and moves until no replica is left to copy.
fn carry_out_all(cluster: &mut Cluster) {
    for _ in 0..30 {
        let moves = plan(cluster, BALANCE).moves;
        if moves.is_empty() {
            return;
        }

        carry_out(cluster, &moves);
    }

    panic!("the plans do not end");
}

fn spread(cluster: &Cluster, brokers: impl Iterator<Item = BrokerId>) -> usize {
    let mut counts = BTreeMap::<_, usize>::new();
    brokers.for_each(|id| {
        *counts
            .entry(&cluster.brokers[id.0 as usize].rack)
            .or_default() += 1
    });

    counts.into_values().max().unwrap()
}

/// The lowest spread of a partition on any choice of brokers that includes those which must `stay`, and otherwise only
/// those that `may_hold` it.
fn least_spread(
    cluster: &Cluster,
    count: usize,
    stay: &[BrokerId],
    may_hold: impl Fn(&Broker) -> bool,
) -> usize {
    let sets =
        (0..1_usize << cluster.brokers.len()).filter(|set| set.count_ones() as usize == count);
    let spreads = sets.filter_map(|set| {
        let chosen = || {
            cluster
                .brokers
                .iter()
                .filter(move |it| set >> it.id.0 & 1 == 1)
        };

        let is_allowed = stay.iter().all(|id| set >> id.0 & 1 == 1)
            && chosen().all(|it| stay.contains(&it.id) || may_hold(it));
        is_allowed.then(|| spread(cluster, chosen().map(|it| it.id)))
    });

    spreads.min().unwrap_or(usize::MAX)
}

fn has_room(broker: &Broker, partition: &Partition) -> bool {
    broker
        .disks
        .iter()
        .any(|disk| disk.room_bytes >= Some(partition.size_bytes))
}

/// Brokers 0 to 2 with one disk each, and topics whose partitions have one replica and the same size in MiB.
fn three_brokers(rooms: [u64; 3], topics: &[(u64, &[i32])]) -> Cluster {
    let disks = |id: usize| {
        vec![Disk {
            is_cordoned: false,
            room_bytes: Some(rooms[id] * MIB),
        }]
    };

    let partitions = topics.iter().zip(0..).flat_map(|((size, ids), topic)| {
        ids.iter().map(move |id| Partition {
            topic,
            replicas: vec![Replica {
                broker: BrokerId(*id),
                disk: Some(0),
            }],
            size_bytes: size * MIB,
            ..Partition::default()
        })
    });

    let brokers = (0..3).map(|id| Broker {
        disks: disks(id),
        ..broker(id, 0)
    });

    Cluster {
        brokers: brokers.collect(),
        partitions: partitions.collect(),
    }
}

proptest! {
    #![proptest_config(fixed_cases())]

    #[test]
    fn rebalance_gives_each_partition_the_best_spread(seed: u64) {
        let cluster = after(&racked_cluster(seed), BALANCE);
        let least = least_spread(&cluster, cluster.partitions[0].replicas.len(), &[], |_| true);
        for partition in &cluster.partitions {
            prop_assert_eq!(spread(&cluster, partition.brokers()), least);
            prop_assert_eq!(cluster.racks().best_spread(partition.brokers()), least);
        }
        prop_assert_eq!(plan(&cluster, BALANCE).moves, []);
    }

    #[test]
    fn drain_reaches_the_best_spread_that_the_room_allows(seed: u64, is_balanced: bool) {
        let mut before = nearly_full_cluster(seed);
        if is_balanced {
            carry_out_all(&mut before);
        }

        before.brokers[4].state = BrokerState::Draining;
        let planned = plan(&before, Goal::Drain);
        let mut cluster = before.clone();
        carry_out(&mut cluster, &planned.moves);
        prop_assert_eq!(planned.deferred, 0);
        for (index, (old, new)) in before.partitions.iter().zip(&cluster.partitions).enumerate() {
            let stay: Vec<_> = old.brokers().filter(|id| id.0 != 4).collect();
            // The disks with plenty of room are a choice whatever else the plan puts on the others.
            let has_plenty = |it: &Broker| it.id.0 != 4 && it.disks.iter().any(|disk| disk.room_bytes > Some(1 << 39));
            let least = least_spread(&before, old.replicas.len(), &stay, has_plenty);
            match planned.stuck.iter().find(|it| it.partition == index).map(|it| it.cause) {
                None => prop_assert!(new.replica_on(BrokerId(4)).is_none() && spread(&cluster, new.brokers()) <= least),
                Some(StuckCause::NoRoom) => prop_assert_eq!(least, usize::MAX),
                Some(_) => prop_assert!(!can_be_drained(&before, old)),
            }
        }
    }

    #[test]
    fn plans_for_nearly_full_disks_fill_none_and_end_with_the_best_spread_that_fits(seed: u64) {
        let before = nearly_full_cluster(seed);
        let mut cluster = before.clone();
        carry_out_all(&mut cluster);
        for (old, new) in before.partitions.iter().zip(&cluster.partitions) {
            let may_hold = |it: &Broker| new.replica_on(it.id).is_some() || has_room(it, new);
            prop_assert_eq!(spread(&cluster, new.brokers()), least_spread(&cluster, new.replicas.len(), &[], may_hold));
            prop_assert!(spread(&cluster, new.brokers()) <= spread(&before, old.brokers()));
        }
    }

    #[test]
    fn full_broker_keeps_no_other_from_its_share(seed: u64) {
        let mut cluster = racked_cluster(seed);
        for (id, broker) in cluster.brokers.iter_mut().enumerate() {
            let room_bytes = Some(if id == 0 { 0 } else { 1 << 40 });
            broker.rack = None;
            broker.disks = vec![Disk { is_cordoned: false, room_bytes }];
        }

        cluster.partitions.retain(|it| it.replica_on(BrokerId(0)).is_none());
        prop_assert_eq!(plan(&cluster, BALANCE).full, BTreeSet::from([BrokerId(0)]));
        let counts: Vec<usize> = after(&cluster, BALANCE).loads().values().map(|it| it.replicas).collect();
        prop_assert!(counts[0] == 0 && counts[1..].iter().all(|a| counts[1..].iter().all(|b| a.abs_diff(*b) <= 1)));
    }

    #[test]
    fn brokers_of_a_rack_differ_by_one_replica_of_each_topic_also_after_interruptions(seed: u64, has_racks: bool) {
        let mut cluster = racked_cluster(seed);
        if !has_racks {
            for broker in &mut cluster.brokers {
                broker.rack = None;
            }
        }

        for _ in 0..3 {
            let moves = plan(&cluster, BALANCE).moves;
            cluster.apply(&moves[..moves.len() / 3]);
        }

        let cluster = after(&cluster, BALANCE);
        for partitions in cluster.partitions.chunks(10).chain([&cluster.partitions[..]]) {
            let count = |broker: &Broker| partitions.iter().filter(|it| it.replica_on(broker.id).is_some()).count();
            for one in &cluster.brokers {
                let mut peers = cluster.brokers.iter().filter(|it| it.rack == one.rack);
                prop_assert!(peers.all(|other| count(one).abs_diff(count(other)) <= 1));
            }
        }
    }

    #[test]
    fn rebalance_empties_the_cordoned_disks_of_open_brokers(seed: u64) {
        let cluster = after(&awkward_cluster(seed), BALANCE);
        for replica in cluster.partitions.iter().filter(|it| !it.is_pinned).flat_map(|it| &it.replicas) {
            let broker = &cluster.brokers[replica.broker.0 as usize];
            prop_assert!(!is_open(broker) || replica.disk.is_none_or(|disk| !broker.disks[disk].is_cordoned));
        }
    }
}

#[test]
fn drain_keeps_two_replicas_at_each_of_two_sites() {
    let mut cluster = after(&cluster(&mut Rng(1), 6, 2, 18, 4), BALANCE);
    cluster.brokers[5].state = BrokerState::Draining;

    let cluster = after(&cluster, Goal::Drain);
    assert_eq!(cluster.loads()[&BrokerId(5)].replicas, 0);
    assert!(
        cluster
            .partitions
            .iter()
            .all(|it| spread(&cluster, it.brokers()) == 2)
    );
}

#[test]
fn full_disk_is_relieved_first_and_gets_its_share_from_the_next_plan() {
    let mut cluster = three_brokers([0, 1000, 1000], &[(28, &[0; 6]), (3, &[1, 2].repeat(12))]);
    let first = plan(&cluster, BALANCE);
    assert_eq!(
        (copied(&cluster, &first.moves), first.deferred),
        ((4, 4 * 28 * MIB), 8)
    );

    carry_out_all(&mut cluster);
    assert!(
        cluster
            .loads()
            .values()
            .all(|it| (it.replicas, it.size_bytes) == (10, 80 * MIB))
    );
}

#[test]
fn two_full_brokers_that_cannot_exchange_replicas_still_give_some_to_a_third() {
    let mut cluster = three_brokers([0, 0, 1000], &[(10, &[0; 6]), (10, &[1; 6])]);
    carry_out_all(&mut cluster);
    assert_eq!(range(&cluster, |it| it.replicas as u64), (0, 4));
}
