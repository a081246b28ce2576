//! What a new broker costs.

use super::*;

/// How the sizes of partitions are distributed.
#[derive(Clone, Copy, Debug)]
pub(super) enum Sizes {
    /// The sizes differ by a factor of up to 20.
    Similar,
    /// Each order of magnitude between 10 MiB and 10 GiB is equally likely.
    Scattered,
    /// One in ten is ten times the smallest or more, one in a hundred is a hundred times, and so on.
    HeavyTailed,
}

impl Sizes {
    const ALL: [Self; 3] = [Self::Similar, Self::Scattered, Self::HeavyTailed];

    /// A size in MiB.
    pub(super) fn draw(self, rng: &mut Rng) -> u64 {
        match self {
            Self::Similar => (1 + rng.below(10) as u64) * (100 + rng.below(100) as u64),
            Self::Scattered => (10 + rng.below(10) as u64) << rng.below(10),
            Self::HeavyTailed => 1_000_000 / (1 + rng.below(10_000) as u64),
        }
    }
}

/// Three to ten brokers with even numbers of about `replicas` replicas but uneven bytes, and the broker that is to join
/// them. The traffic is unknown, follows the sizes, or has nothing to do with them.
fn uneven_cluster(seed: u64, sizes: Sizes, replicas: usize) -> (Cluster, Broker) {
    let rng = &mut Rng(seed);
    let brokers = 3 + rng.below(8);
    let racks = [0, 0, 2, 3][rng.below(4)];
    let factor = 1 + rng.below(3);
    let partitions = (brokers * replicas + rng.below(brokers)) / factor;
    let mut cluster = cluster(rng, brokers, racks, partitions, factor);
    cluster
        .partitions
        .iter_mut()
        .for_each(|it| (it.size_bytes, it.bytes_in) = (0, 0));

    let mut cluster = after(&cluster, BALANCE);
    for partition in &mut cluster.partitions {
        let size = sizes.draw(rng);
        partition.size_bytes = size * MIB;
        partition.bytes_in = [0, size, sizes.draw(rng)][seed as usize % 3] << 10;
    }

    (cluster, broker(brokers, racks))
}

/// No plan that gives each broker the replicas, bytes and inbound traffic that it has `after` copies fewer replicas, or
/// fewer bytes.
///
/// All that is given up is copied, so this sums up what each broker gives up at least.
fn least_possible(before: &Cluster, after: &Cluster) -> (usize, u64) {
    let ends = after.loads();
    let fits = |it: &Partition, id| {
        it.size_bytes <= ends[&id].size_bytes && it.bytes_in <= ends[&id].bytes_in
    };
    let can_take = |it: &Partition, id| it.replica_on(id).is_none() && fits(it, id);

    // No broker can hold a partition that outweighs all that it has in the end. That forces some giants to go, and
    // others to stay.
    before
        .loads()
        .into_iter()
        .fold((0, 0), |(count, bytes), (id, old)| {
            let own = before
                .partitions
                .iter()
                .filter(|it| it.replica_on(id).is_some());
            let (mut may_go, must_go): (Vec<_>, Vec<_>) = own.partition(|it| fits(it, id));
            may_go.retain(|it| ends.keys().any(|other| can_take(it, *other)));

            let may_come: Vec<_> = before
                .partitions
                .iter()
                .filter(|it| can_take(it, id))
                .collect();

            let gone = |of: fn(&Partition) -> u64| must_go.iter().map(|it| of(it)).sum::<u64>();
            let rest = Load {
                replicas: old.replicas - must_go.len(),
                size_bytes: old.size_bytes - gone(|it| it.size_bytes),
                bytes_in: old.bytes_in - gone(|it| it.bytes_in),
                ..old
            };

            let least = least_given(rest, ends[&id], &may_go, &may_come);
            (
                count + must_go.len() + least.0,
                bytes + gone(|it| it.size_bytes) + least.1,
            )
        })
}

/// The fewest replicas, and the fewest bytes, that a broker gives up to get from one load to another.
///
/// The most favourable choice of that many replicas that go, and of those that come for them, must explain its change
/// in bytes, in traffic, and in their sum and their difference. It gives up the bytes that it loses and all that it
/// takes, and at least its smallest replicas.
fn least_given(
    old: Load,
    new: Load,
    may_go: &[&Partition],
    may_come: &[&Partition],
) -> (usize, u64) {
    // Any factors give a bound. These make a MiB count like a KiB per second, as in the random clusters.
    let measures = [(1, 0), (0, 1), (1, 1024), (1, -1024)].map(|(per_byte, per_rate)| {
        let weigh =
            |size: u64, rate: u64| per_byte * i128::from(size) + per_rate * i128::from(rate);
        let sorted = [may_go, may_come].map(|partitions| {
            let mut weights: Vec<i128> = partitions
                .iter()
                .map(|it| weigh(it.size_bytes, it.bytes_in))
                .collect();
            weights.sort_unstable();

            weights
        });

        (
            weigh(new.size_bytes, new.bytes_in) - weigh(old.size_bytes, old.bytes_in),
            sorted,
        )
    });

    let least = |weights: &[i128], count| weights.iter().take(count).sum::<i128>();
    let most = |weights: &[i128], count| weights.iter().rev().take(count).sum::<i128>();
    let taken = |given: usize| given + new.replicas - old.replicas;
    let is_enough = |&given: &usize| {
        measures.iter().all(|(change, [own, others])| {
            (least(others, taken(given)) - most(own, given)
                ..=most(others, taken(given)) - least(own, given))
                .contains(change)
        })
    };

    let given = (old.replicas.saturating_sub(new.replicas)..=may_go.len())
        .find(is_enough)
        .unwrap();
    let (change, [own, others]) = &measures[0];

    (
        given,
        least(own, given).max(least(others, taken(given)) - change) as u64,
    )
}

/// Adds a broker to the clusters of these seeds, and returns what each plan copies in percent of a lower bound, in
/// ascending order. That is the worse of the figures for replicas and for bytes.
fn costs(seeds: std::ops::Range<u64>, sizes: Sizes, replicas: usize, is_settled: bool) -> Vec<u64> {
    let cost = |seed| {
        let (mut before, new) = uneven_cluster(seed, sizes, replicas);

        if is_settled {
            before = after(&before, BALANCE);
        }

        before.brokers.push(new.clone());

        let moves = plan(&before, BALANCE).moves;
        let mut cluster = before.clone();
        cluster.apply(&moves);
        assert_eq!(plan(&cluster, BALANCE).moves, [], "seed {seed}");

        let loads = cluster.loads();
        let share = loads[&new.id];
        let mut peers = cluster.brokers.iter().filter(|it| it.rack == new.rack);
        assert!(
            peers.all(|it| loads[&it.id].replicas.abs_diff(share.replicas) <= 1),
            "seed {seed}"
        );

        let least = if is_settled {
            (share.replicas, share.size_bytes)
        } else {
            least_possible(&before, &cluster)
        };

        let (count, bytes) = copied(&before, &moves);
        assert!(
            count >= least.0 && bytes >= least.1,
            "seed {seed}: the bound is no bound"
        );

        ((count * 100).div_ceil(least.0) as u64).max((bytes * 100).div_ceil(least.1))
    };

    let mut costs: Vec<u64> = seeds.map(cost).collect();
    costs.sort_unstable();
    costs
}

/// Brokers that hold partitions of one replica with these sizes in GiB.
fn cluster_of(sizes: &[&[u64]]) -> Cluster {
    let partitions = sizes.iter().zip(0..).flat_map(|(sizes, id)| {
        let replicas = vec![Replica {
            broker: BrokerId(id),
            disk: None,
        }];

        sizes.iter().map(move |size| Partition {
            replicas: replicas.clone(),
            size_bytes: size << 30,
            ..Partition::default()
        })
    });

    Cluster {
        brokers: (0..sizes.len()).map(|id| broker(id, 0)).collect(),
        partitions: partitions.collect(),
    }
}

fn gibibytes(cluster: &Cluster) -> Vec<u64> {
    cluster
        .loads()
        .values()
        .map(|it| it.size_bytes >> 30)
        .collect()
}

#[test]
fn settled_cluster_copies_at_most_half_more_than_the_new_broker_receives() {
    for sizes in Sizes::ALL {
        let many = costs(0..24, sizes, 20, true);
        assert!(many.iter().all(|cost| *cost <= 150), "{sizes:?}: {many:?}");

        // With few replicas, even topics leave little choice, and the bound does not know about topics.
        let few = costs(0..24, sizes, 10, true);
        assert!(
            few.iter().filter(|cost| **cost > 150).count() <= 2,
            "{sizes:?}: {few:?}"
        );
    }
}

#[test]
fn uneven_cluster_copies_at_most_half_more_than_the_least_possible() {
    for sizes in [Sizes::Similar, Sizes::Scattered] {
        let costs = costs(0..6, sizes, 20, false);
        assert!(
            costs.iter().all(|cost| *cost <= 150),
            "{sizes:?}: {costs:?}"
        );
    }
}

#[test]
fn new_broker_leaves_other_racks_alone() {
    for seed in 0..60 {
        let mut cluster = cluster_with_giants(seed, 10, 3, 4);
        let new = cluster.brokers.pop().unwrap();
        let mut cluster = after(&cluster, BALANCE);
        cluster.brokers.push(new.clone());

        let planned = after(&cluster, BALANCE);
        let elsewhere = |partition: &Partition| -> BTreeSet<_> {
            let brokers = partition.replicas.iter().map(|replica| replica.broker);
            brokers
                .filter(|id| cluster.brokers[id.0 as usize].rack != new.rack)
                .collect()
        };

        assert!(
            cluster
                .partitions
                .iter()
                .map(elsewhere)
                .eq(planned.partitions.iter().map(elsewhere)),
            "seed {seed}"
        );
    }
}

#[test]
fn lower_bound_holds_for_any_moves() {
    for seed in 0..60 {
        let (mut before, new) = uneven_cluster(seed, Sizes::ALL[seed as usize / 3 % 3], 3);
        before.brokers.push(new);

        let rng = &mut Rng(seed);
        let mut cluster = before.clone();

        // After few moves, the bound is often reached, so any excess would show.
        for _ in 0..8 {
            let partition = &mut cluster.partitions[rng.below(before.partitions.len())];
            let broker = BrokerId(rng.below(before.brokers.len()) as i32);
            let at = rng.below(partition.replicas.len());

            if partition.replica_on(broker).is_none() {
                partition.replicas[at].broker = broker;
            }

            let as_move = |(partition, it): (usize, &Partition)| Move {
                partition,
                replicas: it.replicas.clone(),
            };
            let moves: Vec<Move> = cluster.partitions.iter().enumerate().map(as_move).collect();
            let least = least_possible(&before, &cluster);
            let copied = copied(&before, &moves);
            assert!(
                least.0 <= copied.0 && least.1 <= copied.1,
                "seed {seed}: {least:?} for {copied:?}"
            );
        }
    }
}

/// The test tries all placements.
#[test]
fn even_bytes_can_take_twice_the_replicas_that_the_new_broker_receives() {
    let before = cluster_of(&[&[1, 4, 4], &[5, 2, 2], &[]]);
    let copies = (0..3_i32.pow(6)).filter_map(|number| {
        let place = |at: usize| Replica {
            broker: BrokerId(number / 3_i32.pow(at as u32) % 3),
            disk: None,
        };
        let moves: Vec<Move> = (0..6)
            .map(|partition| Move {
                partition,
                replicas: vec![place(partition)],
            })
            .collect();

        let mut cluster = before.clone();
        cluster.apply(&moves);

        let is_even = cluster
            .loads()
            .values()
            .all(|it| it.replicas == 2 && it.size_bytes == 6 << 30);
        is_even.then(|| copied(&before, &moves))
    });

    assert_eq!(copies.min(), Some((4, 9 << 30)));
}

#[test]
fn difference_of_one_replica_among_few_is_worth_copies_only_with_a_low_tolerance() {
    let cluster = cluster_of(&[&[8, 5, 4], &[8, 2, 1]]);
    assert_eq!(plan(&cluster, BALANCE).moves, []);
    assert_eq!(
        gibibytes(&after(
            &cluster,
            Goal::Balance {
                tolerance_percent: 1
            }
        )),
        [14, 14]
    );
}

#[test]
fn broker_with_a_giant_among_many_replicas_is_relieved() {
    let mut sizes = [[1, 9].repeat(50), [1, 9].repeat(50)];
    sizes[0][0] = 300;

    let (difference, mean) = range(
        &after(&cluster_of(&[&sizes[0], &sizes[1]]), BALANCE),
        |it| it.size_bytes,
    );
    assert!(difference * 10 <= mean, "{difference} of {mean}");
}

#[test]
#[ignore = "a measurement, for an optimised build; docs/decisions/balancer.md has the command"]
fn costs_of_many_clusters() {
    for is_settled in [true, false] {
        for sizes in Sizes::ALL {
            for replicas in [4, 10, 20, 60] {
                let costs = costs(1000..1100, sizes, replicas, is_settled);
                let within = costs.partition_point(|cost| *cost <= 150);
                println!(
                    "settled: {is_settled}, {sizes:?}, {replicas} replicas: {within} of 100, at worst {} %",
                    costs[99]
                );
            }
        }
    }
}
