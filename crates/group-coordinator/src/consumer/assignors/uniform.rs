//! The assignor `uniform`. Members keep their partitions, and free ones go to the members with the fewest. Then
//! partitions move as long as their owner has at least two more than another subscriber.
//!
//! With equal subscriptions, the counts differ by at most one, and no assignment with that property moves fewer
//! partitions.

use std::collections::{BTreeMap, BTreeSet};

use dohle_model::{PartitionIndex, TopicId};

use super::{MemberSpec, TopicPool};
use crate::modern::partitions::Partitions;

/// A move in one pool can upset another. This bounds the time for long chains of overlapping subscriptions.
const PASSES_MAX: usize = 32;

/// The number of a partition, and its topic. In this order, a member gives away a part of each topic, not one topic as
/// a whole.
type PartitionKey = (PartitionIndex, TopicId);

/// The partitions of a pool.
struct PoolAssignment<'a> {
    subscribers: &'a [usize],
    /// The partitions of each member, by its index. The last partition is the first to move.
    held: BTreeMap<usize, Vec<PartitionKey>>,
    free: Vec<PartitionKey>,
}

pub(super) fn assign(members: &[MemberSpec<'_>], pools: &[TopicPool]) -> Vec<Partitions> {
    let mut loads = vec![0; members.len()];
    let mut pools = keep_previous(members, pools, &mut loads);

    // Partitions with few possible owners go first, so that the others can fill the gaps.
    pools.sort_by_key(|pool| pool.subscribers.len());
    for pool in &mut pools {
        pool.hand_out_free(&mut loads);
    }

    for _ in 0..PASSES_MAX {
        let moves: usize = pools.iter_mut().map(|pool| pool.level(&mut loads)).sum();
        if moves == 0 {
            break;
        }
    }

    let mut targets = vec![Partitions::new(); members.len()];
    for (index, slots) in pools.into_iter().flat_map(|pool| pool.held) {
        targets[index].extend(slots.into_iter().map(|(number, topic)| (topic, number)));
    }

    targets
}

/// Leaves each member the partitions of its previous target that it still subscribes to, and collects the free ones.
fn keep_previous<'a>(
    members: &[MemberSpec<'_>],
    pools: &'a [TopicPool],
    loads: &mut [usize],
) -> Vec<PoolAssignment<'a>> {
    let mut assignments = Vec::with_capacity(pools.len());
    let mut topics = BTreeMap::new();
    for pool in pools {
        topics.extend(
            pool.topics
                .iter()
                .map(|(id, count)| (*id, (assignments.len(), vec![false; (0..*count).len()]))),
        );
        assignments.push(PoolAssignment {
            subscribers: &pool.subscribers,
            held: BTreeMap::new(),
            free: Vec::new(),
        });
    }

    for (index, member) in members.iter().enumerate() {
        for (topic, number) in member.previous {
            // A target that was only written in part may name a partition twice.
            if let Some((pool, taken)) = topics.get_mut(topic)
                && let Some(is_taken @ false) = usize::try_from(number.0)
                    .ok()
                    .and_then(|number| taken.get_mut(number))
                && assignments[*pool].subscribers.binary_search(&index).is_ok()
            {
                *is_taken = true;
                assignments[*pool]
                    .held
                    .entry(index)
                    .or_default()
                    .push((*number, *topic));
                loads[index] += 1;
            }
        }
    }

    for (topic, (pool, taken)) in topics {
        let free = (0..).zip(taken).filter(|(_, is_taken)| !is_taken);
        assignments[pool]
            .free
            .extend(free.map(|(number, _)| (PartitionIndex(number), topic)));
    }

    for slots in assignments
        .iter_mut()
        .flat_map(|pool| pool.held.values_mut())
    {
        slots.sort_unstable();
    }

    assignments
}

impl PoolAssignment<'_> {
    fn by_load(&self, loads: &[usize]) -> BTreeSet<(usize, usize)> {
        self.subscribers
            .iter()
            .map(|index| (loads[*index], *index))
            .collect()
    }

    fn give_to_lightest(
        &mut self,
        slot: PartitionKey,
        by_load: &mut BTreeSet<(usize, usize)>,
        loads: &mut [usize],
    ) {
        let (_, index) = by_load.pop_first().expect("a pool has subscribers");
        self.held.entry(index).or_default().push(slot);
        loads[index] += 1;
        by_load.insert((loads[index], index));
    }

    fn hand_out_free(&mut self, loads: &mut [usize]) {
        let mut by_load = self.by_load(loads);
        for slot in std::mem::take(&mut self.free) {
            self.give_to_lightest(slot, &mut by_load, loads);
        }
    }

    /// Moves partitions from the members with the most to those with the fewest. Returns the number of moves.
    fn level(&mut self, loads: &mut [usize]) -> usize {
        let mut by_load = self.by_load(loads);
        let mut moves = 0;
        while let Some((load, heaviest)) = by_load.pop_last()
            && by_load
                .first()
                .is_some_and(|(lightest, _)| lightest + 2 <= load)
        {
            // A member whose load comes from other pools drops out.
            if let Some(slot) = self.held.get_mut(&heaviest).and_then(Vec::pop) {
                self.give_to_lightest(slot, &mut by_load, loads);
                loads[heaviest] -= 1;
                by_load.insert((loads[heaviest], heaviest));
                moves += 1;
            }
        }

        moves
    }
}
