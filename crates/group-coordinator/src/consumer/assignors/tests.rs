//! Properties of the assignors, for random groups.

use dohle_model::{PartitionIndex, Uuid};
use dohle_seams::RandomnessExt as _;
use dohle_seams::simulated::SeededRandomness;

use super::*;

/// Pools, and previous targets that also have partitions which are gone or no longer subscribed.
fn random_group(seed: u64, is_homogeneous: bool) -> (Vec<TopicPool>, Vec<Partitions>) {
    let random = SeededRandomness::new(seed);
    let below = |bound: usize| usize::try_from(random.below(bound as u64)).unwrap();

    let mut previous = vec![Partitions::new(); 1 + below(9)];
    let veterans = 1 + below(previous.len());
    let mut pools = Vec::new();
    for pool in 0..if is_homogeneous { 1 } else { 4 } {
        let topics = (0..3)
            .take(1 + below(3))
            .map(|topic| (TopicId(Uuid([3 * pool + topic; 16])), 1 + below(15) as i32));
        let topics: Vec<_> = topics.collect();
        for partition in topics
            .iter()
            .flat_map(|(id, count)| (0..=*count).map(|number| (*id, PartitionIndex(number))))
        {
            if below(4) > 0 {
                previous[below(veterans)].insert(partition);
            }
        }

        let certain = below(previous.len());
        let subscribers = (0..previous.len())
            .filter(|index| is_homogeneous || *index == certain || below(2) == 0);
        pools.push(TopicPool {
            topics,
            subscribers: subscribers.collect(),
        });
    }

    (pools, previous)
}

fn members(previous: &[Partitions]) -> Vec<MemberSpec<'_>> {
    previous
        .iter()
        .map(|previous| MemberSpec {
            instance_id: None,
            previous,
        })
        .collect()
}

fn partitions_of(pool: &TopicPool) -> Partitions {
    pool.topics
        .iter()
        .flat_map(|(id, count)| (0..*count).map(|number| (*id, PartitionIndex(number))))
        .collect()
}

#[test]
fn every_partition_goes_to_exactly_one_subscriber() {
    for (seed, assign) in (0..600).zip([uniform::assign, range::assign].into_iter().cycle()) {
        let (pools, mut previous) = random_group(seed, false);
        previous[0] = previous.last().unwrap().clone();

        let targets = assign(&members(&previous), &pools);
        for pool in &pools {
            for partition in partitions_of(pool) {
                assert!(
                    pool.subscribers
                        .iter()
                        .any(|index| targets[*index].contains(&partition)),
                    "seed {seed}"
                );
            }
        }

        assert_eq!(
            targets.iter().flatten().count(),
            pools.iter().flat_map(partitions_of).count(),
            "seed {seed}"
        );
    }
}

#[test]
fn uniform_leaves_no_move_that_would_improve_the_balance() {
    for seed in 0..600 {
        let (pools, previous) = random_group(seed, seed % 2 == 0);
        let targets = uniform::assign(&members(&previous), &pools);
        for pool in &pools {
            let lightest = pool
                .subscribers
                .iter()
                .map(|index| targets[*index].len())
                .min()
                .unwrap();

            let mut owners = targets
                .iter()
                .filter(|target| !target.is_disjoint(&partitions_of(pool)));
            assert!(
                owners.all(|target| target.len() <= lightest + 1),
                "seed {seed}"
            );
        }

        assert_eq!(
            uniform::assign(&members(&targets), &pools),
            targets,
            "seed {seed}"
        );
    }
}

#[test]
fn uniform_moves_as_few_partitions_as_possible() {
    for seed in 0..600 {
        let (pools, previous) = random_group(seed, true);
        let all = partitions_of(&pools[0]);
        let quota = all.len() / previous.len();
        let extras = all.len() % previous.len();
        let had = || {
            previous
                .iter()
                .map(|previous| previous.intersection(&all).count())
        };
        let possible = had().map(|had| had.min(quota)).sum::<usize>()
            + had().filter(|had| *had > quota).take(extras).count();

        let targets = uniform::assign(&members(&previous), &pools);
        let kept: usize = targets
            .iter()
            .zip(&previous)
            .map(|(now, before)| now.intersection(before).count())
            .sum();
        assert_eq!(kept, possible, "seed {seed}");
    }
}

#[test]
fn range_joins_equal_numbers_and_orders_static_members_first() {
    let left = TopicId(Uuid([1; 16]));
    let right = TopicId(Uuid([2; 16]));
    let previous = Partitions::new();
    let specs = [None, Some("b"), Some("a")].map(|instance_id| MemberSpec {
        instance_id,
        previous: &previous,
    });

    let pool = TopicPool {
        topics: vec![(left, 7), (right, 7)],
        subscribers: vec![0, 1, 2],
    };
    let expected = [5..7, 3..5, 0..3].map(|numbers| {
        numbers
            .map(PartitionIndex)
            .flat_map(|it| [(left, it), (right, it)])
            .collect::<Partitions>()
    });

    assert_eq!(range::assign(&specs, &[pool]), expected);
}
