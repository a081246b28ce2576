//! Decides which disk of its broker holds each replica.
//!
//! A broker is planned like a cluster of its own: its disks are the brokers, each partition has one replica, and those
//! that arrive come from a broker that is being drained. A cordoned disk is drained, too.

use std::collections::BTreeMap;

use dohle_model::BrokerId;

use crate::placement::Placement;
use crate::replicas::Placed;
use crate::{Broker, BrokerState, Cluster, Goal, Move, Partition, Replica, replicas};

/// Where the replicas are that have no disk yet.
const OUTSIDE: BrokerId = BrokerId(-1);

/// Gives the new replicas in `moves` their disks, and adds the moves between the disks of a broker. Returns the
/// number of moves that have to wait for room.
pub(crate) fn even_out(brokers: &Placement<'_>, goal: Goal, moves: &mut Vec<Move>) -> usize {
    let cluster = brokers.cluster;
    let concerned = cluster.brokers.iter().zip(&brokers.rooms);
    let concerned = concerned.filter(|(it, _)| it.state == BrokerState::Open && it.disks.len() > 1);

    // The index and the place of each replica of these brokers.
    let mut held: BTreeMap<BrokerId, Vec<(usize, BrokerId)>> = concerned
        .clone()
        .map(|(it, _)| (it.id, Vec::new()))
        .collect();
    if held.is_empty() {
        return 0;
    }

    let mut positions = vec![None; cluster.partitions.len()];
    moves
        .iter()
        .enumerate()
        .for_each(|(at, planned)| positions[planned.partition] = Some(at));

    for (index, partition) in cluster.partitions.iter().enumerate() {
        for replica in positions[index].map_or(&partition.replicas, |at| &moves[at].replicas) {
            let Some(held) = held.get_mut(&replica.broker) else {
                continue;
            };

            match replica.disk {
                Some(disk) => held.push((index, BrokerId(disk as i32))),
                None if partition.replica_on(replica.broker).is_none() => {
                    held.push((index, OUTSIDE))
                }
                None => {}
            }
        }
    }

    let mut all_deferred = 0;
    for (broker, room) in concerned {
        let held = &held[&broker.id];

        let local = |&(index, place): &(usize, BrokerId)| Partition {
            replicas: vec![Replica {
                broker: place,
                disk: None,
            }],
            // To spread each topic over the disks as well is not worth copies.
            topic: index as u32,
            ..cluster.partitions[index]
        };

        let inside = Cluster {
            brokers: disks_of(broker, goal),
            partitions: held.iter().map(local).collect(),
        };

        // The replicas that leave a broker come from any of its disks. A little slack spares the copies that would
        // follow.
        let mean = held.len() as f64 / broker.disks.len() as f64;
        let Placed {
            placement,
            deferred,
            ..
        } = replicas::place(&inside, goal, ((mean * goal.tolerance()) as usize).max(2));

        let disk = |local: &Move| {
            (
                held[local.partition].0,
                usize::try_from(local.replicas[0].broker.0).ok(),
            )
        };

        let mut disks: Vec<(usize, Option<usize>)> = placement.moves().iter().map(disk).collect();
        all_deferred += deferred;

        let arrivals = || (0..held.len()).filter(|at| held[*at].1 == OUTSIDE);
        if arrivals().any(|at| !placement.has_changed(at)) {
            // The disks are so full that the new replicas only fit in the way that has let the broker take them.
            all_deferred += disks
                .len()
                .saturating_sub(arrivals().filter(|at| placement.has_changed(*at)).count());
            disks = arrivals()
                .map(|at| (held[at].0, room.booked(held[at].0)))
                .collect();
        }

        for (partition, disk) in disks {
            let at = *positions[partition].get_or_insert_with(|| {
                moves.push(Move {
                    partition,
                    replicas: cluster.partitions[partition].replicas.clone(),
                });
                moves.len() - 1
            });

            for replica in moves[at]
                .replicas
                .iter_mut()
                .filter(|replica| replica.broker == broker.id)
            {
                replica.disk = disk;
            }
        }
    }

    all_deferred
}

fn disks_of(broker: &Broker, goal: Goal) -> Vec<Broker> {
    let disks = broker.disks.iter().zip(0..).map(|(disk, index)| {
        let state = match goal {
            _ if !disk.is_cordoned => BrokerState::Open,
            Goal::Drain => BrokerState::Cordoned,
            Goal::Balance { .. } => BrokerState::Draining,
        };

        Broker {
            id: BrokerId(index),
            rack: None,
            state,
            disks: vec![*disk],
        }
    });

    disks
        .chain([Broker {
            id: OUTSIDE,
            rack: None,
            state: BrokerState::Draining,
            disks: Vec::new(),
        }])
        .collect()
}
