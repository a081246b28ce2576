//! Finds new brokers for the replicas of the draining ones.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::weights;
use crate::placement::{NO_RACK, Placement};
use crate::{BrokerState, Stuck, StuckCause};

/// Takes all replicas off the draining brokers, and pins the partitions for which that is impossible.
pub(super) fn drain(placement: &mut Placement<'_>) -> Vec<Stuck> {
    let open = placement.brokers_in(&[BrokerState::Open]);
    let is_draining: Vec<bool> = placement
        .nodes
        .iter()
        .map(|node| node.state == BrokerState::Draining)
        .collect();

    let mut loads = vec![(0_usize, 0_i128); placement.nodes.len()];
    let mut affected = Vec::new();
    for (partition, holders) in placement.current.iter().enumerate() {
        for broker in holders {
            loads[*broker] = (
                loads[*broker].0 + 1,
                loads[*broker].1 + placement.size(partition),
            );
        }

        if holders.iter().any(|broker| is_draining[*broker]) {
            affected.push(partition);
        }
    }

    // The small ones come last, and fill the gaps.
    affected.sort_by_key(|partition| Reverse(weights(placement, *partition)));

    let mut stuck = Vec::new();
    for partition in affected {
        let (leaving, staying): (Vec<usize>, Vec<usize>) = placement.current[partition]
            .iter()
            .partition(|broker| is_draining[**broker]);
        match successors(placement, partition, staying, &open, &loads) {
            Ok(successors) => {
                for (from, to) in leaving.into_iter().zip(successors) {
                    placement.replace(partition, from, to);
                    loads[to] = (loads[to].0 + 1, loads[to].1 + placement.size(partition));
                }
            }
            Err(cause) => {
                placement.is_pinned[partition] = true;
                stuck.extend(leaving.into_iter().map(|it| Stuck {
                    partition,
                    broker: placement.nodes[it].id,
                    cause,
                }));
            }
        }
    }

    stuck.sort_by_key(|it| (it.partition, it.broker));
    stuck
}

/// The brokers that bring the `staying` replicas of a partition back to their number. Of those that have room, each is
/// the least loaded one in a rack with the fewest replicas of the partition.
fn successors(
    placement: &Placement<'_>,
    partition: usize,
    mut staying: Vec<usize>,
    open: &[usize],
    loads: &[(usize, i128)],
) -> Result<Vec<usize>, StuckCause> {
    let before = &placement.current[partition];
    let kept = staying.len();

    let rack_count = |brokers: &[usize]| {
        brokers
            .iter()
            .map(|it| placement.nodes[*it].rack)
            .filter(|it| *it != NO_RACK)
            .collect::<BTreeSet<_>>()
            .len()
    };

    if open
        .iter()
        .filter(|broker| !staying.contains(broker))
        .count()
        < before.len() - kept
    {
        return Err(StuckCause::TooFewBrokers);
    } else if rack_count(&[open, &staying].concat()) < rack_count(before) {
        return Err(StuckCause::TooFewRacks);
    } else if placement.is_pinned[partition] {
        return Err(StuckCause::Pinned);
    }

    while staying.len() < before.len() {
        let candidates = open
            .iter()
            .copied()
            .filter(|it| !staying.contains(it) && placement.has_room(partition, *it));

        // A broker without a rack is worse than a new rack, and better than one that has a replica.
        let rank = |it: &usize| {
            (
                placement.in_rack_of(&staying, *it),
                placement.nodes[*it].rack == NO_RACK,
                loads[*it],
            )
        };

        staying.push(candidates.min_by_key(rank).ok_or(StuckCause::NoRoom)?);
    }

    Ok(staying.split_off(kept))
}
