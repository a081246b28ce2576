//! What a new broker costs.

use super::*;

/// How the sizes of partitions are distributed.
#[derive(Clone, Copy, Debug)]
pub(super) enum Sizes {
    /// They differ by a factor of up to 20.
    Similar,
    /// Each order of magnitude between 10 MiB and 10 GiB is equally likely.
    Scattered,
    /// One in ten is ten times the smallest or more, one in a hundred is a hundred times, and so on.
    HeavyTailed,
}

impl Sizes {
    const ALL: [Self; 3] = [Self::Similar, Self::Scattered, Self::HeavyTailed];

    /// A size in MiB.
    pub(super) fn draw(self, dice: &mut Dice) -> u64 {
        match self {
            Self::Similar => (1 + dice.below(10) as u64) * (100 + dice.below(100) as u64),
            Self::Scattered => (10 + dice.below(10) as u64) << dice.below(10),
            Self::HeavyTailed => 1_000_000 / (1 + dice.below(10_000) as u64),
        }
    }
}

/// Three to ten brokers with even numbers of about `replicas` replicas but uneven bytes, and the broker that is to join them. The
/// traffic is unknown, follows the sizes, or has nothing to do with them.
fn uneven_cluster(seed: u64, sizes: Sizes, replicas: usize) -> (Cluster, Broker) {
    let dice = &mut Dice(seed);
    let (brokers, racks, factor) = (3 + dice.below(8), [0, 0, 2, 3][dice.below(4)], 1 + dice.below(3));
    let partitions = (brokers * replicas + dice.below(brokers)) / factor;
    let mut cluster = cluster(dice, brokers, racks, partitions, factor);
    cluster.partitions.iter_mut().for_each(|it| (it.size_bytes, it.bytes_in) = (0, 0));
    let mut cluster = after(&cluster, BALANCE);
    for partition in &mut cluster.partitions {
        let size = sizes.draw(dice);
        partition.size_bytes = size * MIB;
        partition.bytes_in = [0, size, sizes.draw(dice)][seed as usize % 3] << 10;
    }
    (cluster, broker(brokers, racks))
}

/// No plan that gives each broker the replicas, bytes and inbound traffic that it has `after` copies fewer replicas, or fewer bytes.
///
/// A broker gives up at least so many replicas that the most favourable choice of those that go and come explains its change. They
/// have at least the bytes that it loses, and at least those of its smallest replicas. All that is given up is copied.
fn least_possible(before: &Cluster, after: &Cluster) -> (usize, u64) {
    let ends = after.loads();
    before.loads().into_iter().fold((0, 0), |(count, bytes), (id, old)| {
        let new = ends[&id];
        let sorted = |of: fn(&Partition) -> u64| {
            [true, false].map(|is_own| {
                let chosen = before.partitions.iter().filter(|it| it.replica_on(id).is_some() == is_own);
                let mut weights: Vec<u64> = chosen.map(of).collect();
                weights.sort_unstable();
                weights
            })
        };
        let (sizes, rates) = (sorted(|it| it.size_bytes), sorted(|it| it.bytes_in));
        let least = |weights: &[u64], count| weights.iter().take(count).sum::<u64>();
        let most = |weights: &[u64], count| weights.iter().rev().take(count).sum::<u64>();
        let explains = |given: usize, [own, others]: &[Vec<u64>; 2], from: u64, to: u64| {
            let taken = given + new.replicas - old.replicas;
            (from - most(own, given) + least(others, taken)..=from - least(own, given) + most(others, taken))
                .contains(&to)
        };
        let given = (old.replicas.saturating_sub(new.replicas)..=old.replicas).find(|given| {
            explains(*given, &sizes, old.size_bytes, new.size_bytes)
                && explains(*given, &rates, old.bytes_in, new.bytes_in)
        });
        let given = given.unwrap();
        (count + given, bytes + least(&sizes[0], given).max(old.size_bytes.saturating_sub(new.size_bytes)))
    })
}

/// Adds a broker to the clusters of these seeds, and returns what each plan copies in percent of a lower bound, in ascending order.
/// That is the worse of the figures for replicas and for bytes.
fn costs(seeds: std::ops::Range<u64>, sizes: Sizes, replicas: usize, is_settled: bool) -> Vec<u64> {
    let cost = |seed| {
        let (mut before, new) = uneven_cluster(seed, sizes, replicas);
        if is_settled {
            before = after(&before, BALANCE);
        }
        before.brokers.push(new.clone());
        let (moves, mut cluster) = (plan(&before, BALANCE).moves, before.clone());
        cluster.apply(&moves);
        assert_eq!(plan(&cluster, BALANCE).moves, [], "seed {seed}");
        let loads = cluster.loads();
        let share = loads[&new.id];
        let mut peers = cluster.brokers.iter().filter(|it| it.rack == new.rack);
        assert!(peers.all(|it| loads[&it.id].replicas.abs_diff(share.replicas) <= 1), "seed {seed}");
        let least = if is_settled { (share.replicas, share.size_bytes) } else { least_possible(&before, &cluster) };
        let (count, bytes) = copied(&before, &moves);
        assert!(count >= least.0 && bytes >= least.1, "seed {seed}: the bound is no bound");
        ((count * 100).div_ceil(least.0) as u64).max((bytes * 100).div_ceil(least.1))
    };
    let mut costs: Vec<u64> = seeds.map(cost).collect();
    costs.sort_unstable();
    costs
}

/// Brokers that hold partitions of one replica with these sizes in GiB.
fn cluster_of(sizes: &[&[u64]]) -> Cluster {
    let partitions = sizes.iter().zip(0..).flat_map(|(sizes, id)| {
        let replicas = vec![Replica { broker: BrokerId(id), disk: None }];
        sizes.iter().map(move |size| Partition {
            replicas: replicas.clone(),
            size_bytes: size << 30,
            ..Partition::default()
        })
    });
    Cluster { brokers: (0..sizes.len()).map(|id| broker(id, 0)).collect(), partitions: partitions.collect() }
}

fn gibibytes(cluster: &Cluster) -> Vec<u64> {
    cluster.loads().values().map(|it| it.size_bytes >> 30).collect()
}

#[test]
fn settled_cluster_copies_at_most_a_fifth_more_than_the_new_broker_receives() {
    for (sizes, replicas) in
        [(Sizes::Similar, 10), (Sizes::Scattered, 10), (Sizes::Scattered, 20), (Sizes::HeavyTailed, 20)]
    {
        let costs = costs(0..24, sizes, replicas, true);
        assert!(costs.iter().all(|cost| *cost <= 120), "{sizes:?}, {replicas}: {costs:?}");
    }
}

#[test]
fn uneven_cluster_copies_at_most_a_fifth_more_than_the_least_possible() {
    for sizes in [Sizes::Similar, Sizes::Scattered] {
        let costs = costs(0..6, sizes, 20, false);
        assert!(costs.iter().all(|cost| *cost <= 120), "{sizes:?}: {costs:?}");
    }
}

#[test]
fn search_for_a_cheaper_plan_gives_the_same_plan_each_time() {
    for seed in 0..6 {
        let (mut cluster, new) = uneven_cluster(seed, Sizes::HeavyTailed, 4);
        cluster.brokers.push(new);
        assert_eq!(plan(&cluster, BALANCE), plan(&cluster, BALANCE));
    }
}

#[test]
fn search_that_finds_no_cheaper_plan_keeps_the_moves_in_their_order() {
    // The counts require eleven copies, of which the new broker receives only nine.
    let cluster = cluster_of(&[&[1; 8], &[1; 8], &[1; 20], &[]]);
    let mut unsearched = Placement::of(&cluster);
    replicas::even_out_disks(&mut unsearched, BALANCE, 1);
    assert_eq!(unsearched.moves().len(), 11);
    assert_eq!(plan(&cluster, BALANCE).moves, unsearched.moves());
}

/// The example in docs/balancing.md. It tries all placements.
#[test]
fn even_bytes_can_take_twice_the_replicas_that_the_new_broker_receives() {
    let before = cluster_of(&[&[1, 4, 4], &[5, 2, 2], &[]]);
    let copies = (0..3_i32.pow(6)).filter_map(|number| {
        let place = |at: usize| Replica { broker: BrokerId(number / 3_i32.pow(at as u32) % 3), disk: None };
        let moves: Vec<Move> = (0..6).map(|partition| Move { partition, replicas: vec![place(partition)] }).collect();
        let mut cluster = before.clone();
        cluster.apply(&moves);
        let is_even = cluster.loads().values().all(|it| it.replicas == 2 && it.size_bytes == 6 << 30);
        is_even.then(|| copied(&before, &moves))
    });
    assert_eq!(copies.min(), Some((4, 9 << 30)));
}

#[test]
fn difference_of_one_replica_among_few_is_worth_copies_only_with_a_low_tolerance() {
    let cluster = cluster_of(&[&[8, 5, 4], &[8, 2, 1]]);
    assert_eq!(plan(&cluster, BALANCE).moves, []);
    assert_eq!(gibibytes(&after(&cluster, Goal::Balance { tolerance_percent: 1 })), [14, 14]);
}

#[test]
fn broker_with_a_giant_among_many_replicas_is_relieved() {
    let mut sizes = [[1, 9].repeat(50), [1, 9].repeat(50)];
    sizes[0][0] = 300;
    let (difference, mean) = range(&after(&cluster_of(&[&sizes[0], &sizes[1]]), BALANCE), |it| it.size_bytes);
    assert!(difference * 10 <= mean, "{difference} of {mean}");
}

#[test]
#[ignore = "a measurement, for an optimised build; docs/balancing.md has the command"]
fn costs_of_many_clusters() {
    for is_settled in [true, false] {
        for sizes in Sizes::ALL {
            for replicas in [4, 10, 20, 60] {
                // The planner's constants were chosen with the first hundred seeds, so these are others.
                let costs = costs(1000..1100, sizes, replicas, is_settled);
                let within = costs.partition_point(|cost| *cost <= 120);
                println!(
                    "settled: {is_settled}, {sizes:?}, {replicas} replicas: {within} of 100, at worst {} %",
                    costs[99]
                );
            }
        }
    }
}
