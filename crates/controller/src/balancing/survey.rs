//! The cluster as the planner sees it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dohle_balancer::{Broker, BrokerState, Cluster, Disk, Goal, Load, Partition, Replica};
use dohle_metadata::Image;
use dohle_model::BrokerId;

use super::loads::LoadReports;
use super::{Move, PartitionKey};
use crate::partition_reassignments::is_in_progress;

/// One aspect of a broker's load.
struct Measure {
    name: &'static str,
    of: fn(&Load) -> u64,
    /// A difference from the average that is not worth a move. The planner has the same limits.
    negligible: u64,
    /// Whether only copies change this measure, and changes of leaders do not.
    follows_replicas: bool,
}

/// All measures. The first two are counts, which need no reports.
const MEASURES: [Measure; 5] = [
    Measure {
        name: "replicas",
        of: |load| load.replicas as u64,
        negligible: 1,
        follows_replicas: true,
    },
    Measure {
        name: "leaders",
        of: |load| load.leaders as u64,
        negligible: 1,
        follows_replicas: false,
    },
    Measure {
        name: "bytes",
        of: |load| load.size_bytes,
        negligible: 16 << 20,
        follows_replicas: true,
    },
    Measure {
        name: "bytes in per second",
        of: |load| load.bytes_in,
        negligible: 256 << 10,
        follows_replicas: true,
    },
    Measure {
        name: "bytes out per second",
        of: |load| load.bytes_out,
        negligible: 256 << 10,
        follows_replicas: false,
    },
];

/// A tolerance that no two brokers can exceed in bytes or traffic.
const UNLIMITED_TOLERANCE_PERCENT: u32 = 200;

/// The new replicas that the reported room of their brokers may not include, and when each was last being copied.
pub(super) type Arrivals = BTreeMap<(PartitionKey, BrokerId), Duration>;

/// The name of a measure, and the broker that differs in it, if it concerns one.
pub(super) type Imbalance = (&'static str, Option<BrokerId>);

/// What a survey has planned.
pub(super) struct Planned {
    pub(super) moves: Vec<(PartitionKey, Move)>,
    /// The number of replicas that cannot leave an absent broker.
    pub(super) stuck: usize,
    /// The brokers that may get less than their share, because their disks are too full.
    pub(super) full: BTreeSet<BrokerId>,
    /// The partitions that get more replicas in one rack than they had.
    pub(super) worse_spread: Vec<PartitionKey>,
}

/// The input of the planner, and the identity of its partitions.
pub(super) struct Survey {
    cluster: Cluster,
    keys: Vec<PartitionKey>,
    /// Whether all active brokers have reported. Otherwise sizes only limit the room, and are not evened out.
    is_complete: bool,
}

impl Survey {
    /// Surveys the cluster. Brokers in `absent` lose their replicas. Partitions for which `stays` is true do not move.
    /// Its second argument is whether the partition has more replicas in one rack than necessary.
    pub(super) fn new(
        image: &Image,
        reports: &LoadReports,
        arrivals: &Arrivals,
        absent: &BTreeSet<BrokerId>,
        stays: &dyn Fn(PartitionKey, bool) -> bool,
    ) -> Self {
        let loads = reports.by_partition();
        let is_complete = reports.missing(image).is_empty();

        // The partitions of a silent leader are not empty.
        let known_bytes = loads
            .values()
            .fold(0_i64, |sum, it| sum.saturating_add(it.size_bytes));
        let mean_bytes = known_bytes / i64::try_from(loads.len().max(1)).unwrap_or(i64::MAX);
        let unreported = [if is_complete { 0 } else { mean_bytes }, 0, 0];

        let mut ids: BTreeSet<BrokerId> = image.brokers().map(|broker| broker.id).collect();
        let mut partitions = Vec::new();
        let mut keys = Vec::new();
        let mut arriving = BTreeMap::<BrokerId, u64>::new();
        for (number, topic) in (0..).zip(image.topics()) {
            for (index, partition) in topic.partitions() {
                let key = (topic.id, index);
                let values = loads
                    .get(&key)
                    .map_or(unreported, |it| [it.size_bytes, it.bytes_in, it.bytes_out]);
                let [size_bytes, bytes_in, bytes_out] =
                    values.map(|value| u64::try_from(value).unwrap_or(0));
                ids.extend(&partition.replicas);
                keys.push(key);

                let is_new = |id: &&BrokerId| {
                    partition.adding_replicas.contains(id) || arrivals.contains_key(&(key, **id))
                };
                for id in partition.replicas.iter().filter(is_new) {
                    *arriving.entry(*id).or_default() += size_bytes;
                }

                // A replica that is lost is replaced even while another one is down.
                let has_lost_replica = partition.replicas.iter().any(|id| absent.contains(id));
                let waits_for_replica =
                    !has_lost_replica && partition.replicas.iter().any(|id| !image.is_active(*id));
                partitions.push(Partition {
                    topic: number,
                    replicas: partition
                        .replicas
                        .iter()
                        .map(|id| Replica {
                            broker: *id,
                            disk: None,
                        })
                        .collect(),
                    size_bytes,
                    bytes_in,
                    bytes_out,
                    is_pinned: partition.leader.is_none()
                        || is_in_progress(partition)
                        || waits_for_replica,
                });
            }
        }

        let broker = |id: BrokerId| {
            let state = match image.broker(id).filter(|broker| broker.is_active()) {
                Some(broker) if broker.is_cordoned() => BrokerState::Cordoned,
                Some(_) => BrokerState::Open,
                None if absent.contains(&id) => BrokerState::Draining,
                None => BrokerState::Down,
            };

            // The broker chooses the disks itself, and reports the room on its fullest one.
            let room_bytes = reports
                .room_bytes(id)
                .map(|room| room.saturating_sub(*arriving.get(&id).unwrap_or(&0)));
            let disks = vec![Disk {
                is_cordoned: false,
                room_bytes,
            }];

            Broker {
                id,
                rack: image.broker(id).and_then(|broker| broker.rack.clone()),
                state,
                disks,
            }
        };

        let mut cluster = Cluster {
            brokers: ids.into_iter().map(broker).collect(),
            partitions,
        };

        let badly_spread = cluster.badly_spread();
        for (index, partition) in cluster.partitions.iter_mut().enumerate() {
            partition.is_pinned |= stays(keys[index], badly_spread.contains(&index));
        }

        Self {
            cluster,
            keys,
            is_complete,
        }
    }

    /// Describes the loads that differ from the average of the brokers that take replicas by more than `percentage`,
    /// and the movable partitions that have more replicas in one rack than necessary.
    pub(super) fn imbalances(&self, percentage: u64) -> BTreeMap<Imbalance, String> {
        let loads = self.cluster.loads();
        let open = self
            .cluster
            .brokers
            .iter()
            .filter(|broker| broker.state == BrokerState::Open);
        let open: Vec<(&Broker, &Load)> = open
            .filter_map(|it| Some((it, loads.get(&it.id)?)))
            .collect();
        let racks: BTreeSet<_> = open.iter().map(|(broker, _)| &broker.rack).collect();

        // Such partitions have exactly one replica in each rack, so no plan could bring the brokers of a small rack
        // down to the others.
        let in_all_racks = self
            .cluster
            .partitions
            .iter()
            .filter(|it| it.replicas.len() == racks.len())
            .count();
        let are_racks_fixed =
            !racks.contains(&None) && in_all_racks * 2 > self.cluster.partitions.len();

        let mut found = BTreeMap::new();
        let badly_spread = self
            .cluster
            .badly_spread()
            .iter()
            .filter(|it| !self.cluster.partitions[**it].is_pinned)
            .count();
        if badly_spread > 0 {
            found.insert(
                ("racks", None),
                format!("partitions with too many replicas in one rack: {badly_spread}"),
            );
        }

        let measures = if self.is_complete {
            &MEASURES[..]
        } else {
            &MEASURES[..2]
        };

        for Measure {
            name,
            of,
            negligible,
            follows_replicas,
        } in measures
        {
            let mut peers = BTreeMap::<_, Vec<(BrokerId, u64)>>::new();
            for (broker, load) in &open {
                let rack = if are_racks_fixed && *follows_replicas {
                    broker.rack.as_ref()
                } else {
                    None
                };
                peers.entry(rack).or_default().push((broker.id, of(load)));
            }

            for values in peers.into_values() {
                let sum = values
                    .iter()
                    .fold(0_u64, |sum, (_, value)| sum.saturating_add(*value));
                let average = sum / values.len() as u64;
                let allowed = (average.saturating_mul(percentage) / 100).max(*negligible);

                let outliers = values
                    .into_iter()
                    .filter(|(_, value)| value.abs_diff(average) > allowed);
                for (id, value) in outliers {
                    found.insert(
                        (*name, Some(id)),
                        format!("{name} of broker {id}: {value}, on average {average}"),
                    );
                }
            }
        }

        found
    }

    pub(super) fn plan(&self, goal: Goal) -> Planned {
        let goal = match goal {
            Goal::Balance { .. } if !self.is_complete => Goal::Balance {
                tolerance_percent: UNLIMITED_TOLERANCE_PERCENT,
            },
            goal => goal,
        };

        let plan = dohle_balancer::plan(&self.cluster, goal);
        let moves = plan.moves.iter().map(|it| {
            let from = self.cluster.partitions[it.partition].brokers().collect();
            let to = it.replicas.iter().map(|replica| replica.broker).collect();
            (self.keys[it.partition], Move { from, to })
        });
        let moves: Vec<(PartitionKey, Move)> = moves.collect();

        let racks = self.cluster.racks();
        let is_worse =
            |it: &Move| racks.spread(it.to.iter().copied()) > racks.spread(it.from.iter().copied());
        let worse = moves
            .iter()
            .filter(|(_, planned)| racks.count() > 1 && is_worse(planned));
        let worse_spread = worse.map(|(key, _)| *key).collect();

        Planned {
            moves,
            stuck: plan.stuck.len(),
            full: plan.full,
            worse_spread,
        }
    }
}
