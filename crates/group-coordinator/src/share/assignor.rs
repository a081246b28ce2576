//! The `simple` assignor. Every partition has a member and every member a partition: with more members than partitions,
//! all partitions are shared by equally many. Members keep their partitions as far as that balance permits.
//!
//! Topics with the same subscribers form a pool, which is balanced by itself. Most groups have one pool.

use std::collections::BTreeMap;

use super::group::ShareGroup;
use crate::cluster_view::ClusterView;
use crate::modern::partitions::{Partition, Partitions};

/// The assignor's name in `group.share.assignors` and in descriptions.
pub(crate) const NAME: &str = "simple";

/// The partitions of each pool, by the ascending indexes of its subscribers.
pub(crate) type Pools = BTreeMap<Vec<usize>, Partitions>;

/// The new target of each member, in the order of their ids.
pub(crate) fn assign(group: &ShareGroup, cluster: &dyn ClusterView) -> Vec<Partitions> {
    let mut subscribers = BTreeMap::<&str, Vec<usize>>::new();
    for (index, member) in group.members.values().enumerate() {
        for name in &member.subscribed_topic_names {
            subscribers.entry(name).or_default().push(index);
        }
    }

    let mut pools = Pools::new();
    for (name, subscribers) in subscribers {
        pools
            .entry(subscribers)
            .or_default()
            .extend(group.assignable_partitions(name, cluster));
    }

    let previous: Vec<_> = group.members.keys().map(|id| group.target(id)).collect();
    assign_pools(&pools, &previous)
}

/// The new target of each member, given its `previous` one.
pub(crate) fn assign_pools(pools: &Pools, previous: &[&Partitions]) -> Vec<Partitions> {
    let mut targets = vec![Partitions::new(); previous.len()];
    for (subscribers, partitions) in pools
        .iter()
        .filter(|(_, partitions)| !partitions.is_empty())
    {
        // The members with the fewest partitions from other pools are the first to get an additional one.
        let mut subscribers = subscribers.clone();
        subscribers.sort_by_key(|index| targets[*index].len());

        let previous: Vec<_> = subscribers.iter().map(|index| previous[*index]).collect();
        let shares = assign_pool(partitions, &previous);
        for (index, share) in subscribers.into_iter().zip(shares) {
            targets[index].extend(share);
        }
    }

    targets
}

/// Distributes partitions over members that all subscribe to them. Neither may be empty.
fn assign_pool(partitions: &Partitions, previous: &[&Partitions]) -> Vec<Partitions> {
    let sharing = previous.len().div_ceil(partitions.len());
    let places = sharing * partitions.len();
    let quota = places / previous.len();
    let mut extras = places % previous.len();
    let mut vacancies: BTreeMap<Partition, usize> = partitions
        .iter()
        .map(|partition| (*partition, sharing))
        .collect();
    let mut shares = vec![Partitions::new(); previous.len()];

    // Members keep their previous partitions up to the quota, and as many as `extras` keep one more.
    for (share, previous) in shares.iter_mut().zip(previous) {
        keep(share, previous, quota, &mut vacancies);
    }

    for (share, previous) in shares.iter_mut().zip(previous) {
        if extras > 0 {
            keep(share, previous, quota + 1, &mut vacancies);
            extras -= usize::from(share.len() > quota);
        }
    }

    // The rounds spread each topic over the members. Partitions are only shared if the quota is 1, so a member below it
    // has none that it could get twice.
    let mut vacant = vacancies
        .into_iter()
        .flat_map(|(partition, count)| std::iter::repeat_n(partition, count));
    for size in 0..quota {
        for share in shares.iter_mut().filter(|share| share.len() == size) {
            share.extend(vacant.next());
        }
    }

    for partition in vacant {
        let share = shares
            .iter_mut()
            .find(|share| share.len() == quota && !share.contains(&partition));
        share
            .expect("more members are at their quota than share one partition")
            .insert(partition);
    }

    shares
}

/// Fills a member's share up to `size` with its previous partitions, as far as they have a vacancy.
fn keep(
    share: &mut Partitions,
    previous: &Partitions,
    size: usize,
    vacancies: &mut BTreeMap<Partition, usize>,
) {
    for partition in previous {
        if share.len() == size {
            return;
        }

        if let Some(count) = vacancies.get_mut(partition).filter(|count| **count > 0)
            && share.insert(*partition)
        {
            *count -= 1;
        }
    }
}
