//! Decides which disk of its broker holds each replica.
//!
//! A broker is planned like a cluster of its own: its disks are the brokers, each partition has one replica, and those that arrive
//! come from a broker that is being drained.

use std::collections::BTreeMap;

use dohle_model::BrokerId;

use crate::placement::Placement;
use crate::{Broker, BrokerState, Cluster, Goal, Move, Partition, Replica, replicas};

/// Where the replicas are that have no disk yet.
const OUTSIDE: BrokerId = BrokerId(-1);

/// The disks of one broker, and the index that each of its partitions has in the real cluster.
struct Inside {
    disks: Cluster,
    partitions: Vec<usize>,
}

/// Gives the new replicas in `moves` their disks, and adds the moves between the disks of a broker.
pub(crate) fn even_out(cluster: &Cluster, goal: Goal, moves: &mut Vec<Move>) {
    let concerned = cluster.brokers.iter().filter(|it| it.state == BrokerState::Open && it.disks.len() > 1);
    let mut insides: BTreeMap<BrokerId, Inside> =
        concerned.map(|broker| (broker.id, Inside { disks: disks_of(broker), partitions: Vec::new() })).collect();
    if insides.is_empty() {
        return;
    }
    let mut positions: BTreeMap<usize, usize> = moves.iter().enumerate().map(|(at, it)| (it.partition, at)).collect();
    for (index, partition) in cluster.partitions.iter().enumerate() {
        for replica in positions.get(&index).map_or(&partition.replicas, |at| &moves[*at].replicas) {
            let Some(inside) = insides.get_mut(&replica.broker) else { continue };
            let place = match replica.disk {
                Some(disk) => BrokerId(disk as i32),
                None if partition.replica_on(replica.broker).is_none() => OUTSIDE,
                None => continue,
            };
            let replicas = vec![Replica { broker: place, disk: None }];
            inside.disks.partitions.push(Partition { replicas, ..*partition });
            inside.partitions.push(index);
        }
    }
    for (broker, inside) in insides {
        let mut placement = Placement::of(&inside.disks);
        replicas::drain(&mut placement);
        // The replicas that leave a broker come from any of its disks. A little slack spares the copies that would follow.
        let mean = inside.partitions.len() as f64 / (inside.disks.brokers.len() - 1) as f64;
        replicas::even_out(&mut placement, goal, ((mean * goal.tolerance()) as usize).max(2));
        for local in placement.moves() {
            let partition = inside.partitions[local.partition];
            let at = *positions.entry(partition).or_insert_with(|| {
                moves.push(Move { partition, replicas: cluster.partitions[partition].replicas.clone() });
                moves.len() - 1
            });
            for replica in moves[at].replicas.iter_mut().filter(|replica| replica.broker == broker) {
                replica.disk = usize::try_from(local.replicas[0].broker.0).ok();
            }
        }
    }
}

fn disks_of(broker: &Broker) -> Cluster {
    let as_broker = |id, state| Broker { id, rack: None, state, disks: Vec::new() };
    let disks = broker.disks.iter().zip(0..).map(|(disk, index)| {
        as_broker(BrokerId(index), if disk.is_cordoned { BrokerState::Cordoned } else { BrokerState::Open })
    });
    Cluster { brokers: disks.chain([as_broker(OUTSIDE, BrokerState::Draining)]).collect(), partitions: Vec::new() }
}
