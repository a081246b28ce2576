//! Properties of the `simple` assignor, for random groups.

use dohle_seams::RandomnessExt as _;
use dohle_seams::simulated::SeededRandomness;

use super::*;
use crate::share::assignor::{Pools, assign_pools};

fn partitions(topic: u8, count: usize) -> Partitions {
    (0..)
        .take(count)
        .map(|index| (TopicId(Uuid([topic; 16])), PartitionIndex(index)))
        .collect()
}

fn assign(pools: &Pools, previous: &[Partitions]) -> Vec<Partitions> {
    assign_pools(pools, &previous.iter().collect::<Vec<_>>())
}

/// Pools, and arbitrary previous targets, which also have partitions that are gone or no longer subscribed.
fn random_group(seed: u64) -> (Pools, Vec<Partitions>) {
    let random = SeededRandomness::new(seed);
    let below = |bound: usize| usize::try_from(random.below(bound as u64)).unwrap();
    let mut pools = Pools::new();
    let mut previous = vec![Partitions::new(); 1 + below(25)];
    for topic in (1..).take(1 + below(4)) {
        let count = below(12);
        let certain = below(previous.len());
        let subscribes =
            |index: &usize| seed.is_multiple_of(2) || *index == certain || below(2) == 0;
        pools
            .entry((0..previous.len()).filter(subscribes).collect())
            .or_default()
            .extend(partitions(topic, count));

        for target in &mut previous {
            target.extend(
                partitions(topic, count + 1)
                    .into_iter()
                    .filter(|_| below(4) == 0),
            );
        }
    }

    (pools, previous)
}

#[test]
fn partitions_are_shared_equally_and_subscribers_differ_by_at_most_one() {
    for seed in 0..2000 {
        let (pools, previous) = random_group(seed);
        let targets = assign(&pools, &previous);
        let mut places = 0;
        for (subscribers, pool) in pools.iter().filter(|(_, pool)| !pool.is_empty()) {
            let sharing = subscribers.len().div_ceil(pool.len());
            for partition in pool {
                let readers = subscribers
                    .iter()
                    .filter(|index| targets[**index].contains(partition));
                assert_eq!(readers.count(), sharing, "seed {seed}");
            }

            let sizes = || {
                subscribers
                    .iter()
                    .map(|index| targets[*index].intersection(pool).count())
            };
            let least = sizes().min().unwrap();
            let most = sizes().max().unwrap();
            assert!(least >= 1 && most <= least + 1, "seed {seed}");

            places += sharing * pool.len();
        }

        assert_eq!(
            targets.iter().flatten().count(),
            places,
            "seed {seed}: only subscribers have partitions"
        );
        assert_eq!(
            assign(&pools, &targets),
            targets,
            "seed {seed}: a balanced target stays"
        );
    }
}

#[test]
fn a_new_member_takes_no_more_than_its_own_share_from_the_others() {
    let pools = |members: usize| Pools::from([((0..members).collect(), partitions(1, 24))]);
    let mut targets = Vec::new();
    for members in 1..=24 {
        targets.push(Partitions::new());

        let next = assign(&pools(members), &targets);
        assert!(
            next.iter()
                .zip(&targets)
                .take(members - 1)
                .all(|(now, before)| now.is_subset(before)),
            "{members}"
        );

        targets = next;
    }
}
