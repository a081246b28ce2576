//! A plan in the terms of a real cluster: with names and paths, its cost, and what stands in its way.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dohle_balancer::{BrokerState, Cluster, Goal, Load, Move, Plan, Replica, Stuck, StuckCause};
use dohle_model::BrokerId;

use super::{Pin, Survey};
use crate::admin::counted;
use crate::fetcher::PartitionName;

/// The bytes per second that a broker sends or receives for moves, unless the user names another limit.
pub const DEFAULT_THROTTLE: u64 = 50_000_000;
/// The number of partitions that are copied at a time, unless the user names another one.
pub const DEFAULT_MOVES_MAX: u8 = 5;

/// What the move of an empty partition takes, with its requests and the first fetch.
const MOVE_OVERHEAD_SECONDS: f64 = 1.0;

/// The change of one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlannedMove {
    /// The partition.
    pub partition: PartitionName,
    /// The partition's brokers now, the preferred leader first.
    pub from: Vec<i32>,
    /// The partition's brokers afterwards.
    pub to: Vec<i32>,
    /// The log directories of the partition's new replicas, where a broker has several.
    pub new_paths: BTreeMap<i32, String>,
    /// The log directories that replicas move to within their brokers.
    pub changed_paths: BTreeMap<i32, String>,
    /// The size of one replica.
    pub size_bytes: u64,
}

impl PlannedMove {
    /// The brokers that gain the partition.
    pub fn added_brokers(&self) -> impl Iterator<Item = i32> {
        self.to.iter().copied().filter(|id| !self.from.contains(id))
    }

    /// The number of replicas that are copied, between brokers or between disks. It is 0 if only the preferred leader
    /// changes.
    #[must_use]
    pub fn copies(&self) -> u64 {
        (self.added_brokers().count() + self.changed_paths.len()) as u64
    }

    /// The size of all copies.
    #[must_use]
    pub fn copied_bytes(&self) -> u64 {
        self.copies() * self.size_bytes
    }
}

/// The moves towards a goal, and what they lead to.
#[derive(Clone, Debug)]
pub struct BalancePlan {
    /// The cluster that the plan was made for.
    pub survey: Survey,
    /// The moves, in the order in which to start them.
    pub moves: Vec<PlannedMove>,
    /// The load of each broker before and after the moves.
    pub loads: BTreeMap<BrokerId, [Load; 2]>,
    /// Sentences that say why the plan must not be carried out.
    pub refusals: Vec<String>,
    /// Sentences that say what the plan leaves out, and why.
    pub remarks: Vec<String>,
    /// The number of moves that are left to a later plan, because they need the room that these make.
    pub deferred: usize,
}

impl BalancePlan {
    /// Makes a plan. That takes seconds for a million replicas.
    #[must_use]
    pub fn new(survey: Survey, goal: Goal) -> Self {
        let planned = dohle_balancer::plan(&survey.cluster, goal);
        let mut after = survey.cluster.clone();
        after.apply(&planned.moves);

        let before = survey.cluster.loads();
        let ends = after.loads();
        let loads = before
            .into_iter()
            .map(|(id, load)| (id, [load, ends.get(&id).copied().unwrap_or_default()]));
        let mut plan = Self {
            moves: planned.moves.iter().map(|it| named(&survey, it)).collect(),
            loads: loads.collect(),
            refusals: Vec::new(),
            remarks: Vec::new(),
            deferred: planned.deferred,
            survey,
        };

        plan.find_refusals(&planned.stuck);
        plan.find_remarks(goal, &planned.stuck);
        plan.remarks.extend(plan.remarks_on_racks(goal, &after));
        plan.remarks
            .extend(plan.remarks_on_disks(goal, &planned, &after));

        plan
    }

    /// The size of all copies.
    #[must_use]
    pub fn copied_bytes(&self) -> u64 {
        self.moves.iter().map(PlannedMove::copied_bytes).sum()
    }

    /// How long the moves take if each broker reaches `throttle` bytes per second, and `moves_max` partitions are
    /// copied at a time. Both are at least 1.
    #[must_use]
    pub fn duration(&self, throttle: u64, moves_max: u8) -> Duration {
        let copying: Vec<_> = self.moves.iter().filter(|it| it.copies() > 0).collect();
        let seconds = copying.chunks(moves_max.into()).map(|together| {
            // Each broker has one limit for sending, one for receiving, and one for its disks.
            let mut bytes: BTreeMap<(i32, &str), u64> = BTreeMap::new();
            for it in together {
                let between = it
                    .added_brokers()
                    .flat_map(|id| [(it.from[0], "sent"), (id, "received")]);
                for limit in between.chain(it.changed_paths.keys().map(|id| (*id, "disks"))) {
                    *bytes.entry(limit).or_default() += it.size_bytes;
                }
            }

            bytes.into_values().max().unwrap_or(0) as f64 / throttle as f64 + MOVE_OVERHEAD_SECONDS
        });

        Duration::try_from_secs_f64(seconds.fold(0.0, |sum, it| sum + it)).unwrap_or(Duration::MAX)
    }

    fn find_refusals(&mut self, stuck: &[Stuck]) {
        let brokers = &self.survey.cluster.brokers;
        let open = brokers
            .iter()
            .filter(|broker| broker.state == BrokerState::Open)
            .count();

        let of = |cause| {
            self.some_partitions(
                stuck
                    .iter()
                    .filter(|it| it.cause == cause)
                    .map(|it| it.partition),
            )
        };

        let mut refusals = Vec::new();

        if let Some(partitions) = of(StuckCause::TooFewBrokers) {
            refusals.push(format!(
                "Too few brokers remain for the replicas of {partitions}: only {open} would be up and not cordoned. Add a \
                 broker, or lower the replication factor."
            ));
        } else if open == 0 {
            refusals.push("No broker would be up and not cordoned. Add a broker first.".to_owned());
        }

        refusals.extend(of(StuckCause::TooFewRacks).map(|partitions| {
            format!(
                "Too few racks remain: {partitions} would span fewer. Add a broker in the same rack or in a new one."
            )
        }));

        refusals.extend(of(StuckCause::NoRoom).map(|partitions| {
            format!(
                "No remaining broker has room for {partitions}. Add a broker, enlarge a disk, or lower the retention."
            )
        }));

        refusals.extend(self.survey.hidden_topic_to_drain().map(|topic| {
            format!(
                "This client may not describe {topic}, so it cannot move that topic. Allow it Describe on all topics."
            )
        }));
        self.refusals = refusals;
    }

    fn find_remarks(&mut self, goal: Goal, stuck: &[Stuck]) {
        let unknown = |id| {
            format!(
                "No broker {id} is registered. Check the id, unless it has been removed already."
            )
        };
        let mut remarks: Vec<String> = self.survey.unregistered.iter().map(unknown).collect();
        let hidden = &self.survey.hidden_topics;
        remarks.extend(hidden.first().map(|topic| {
            let topics = counted(hidden.len(), "topic");
            format!("The plan does not count {topics} that this client may not describe, such as {topic}.")
        }));

        for broker in &self.survey.cluster.brokers {
            let id = broker.id;
            remarks.extend(match broker.state {
                BrokerState::Cordoned => Some(format!(
                    "Broker {id} is cordoned and gets no replicas. `dohle drain {id} --cancel` lifts that."
                )),
                BrokerState::Down if self.survey.silent.contains(&id.0) => Some(format!(
                    "Broker {id} is not fenced, but does not answer, and gets no replicas. Check its advertised.listeners."
                )),
                BrokerState::Down => Some(format!("Broker {id} is down and gets no replicas.")),
                BrokerState::Open | BrokerState::Draining => None,
            });
        }

        let stuck: BTreeSet<usize> = stuck.iter().map(|it| it.partition).collect();
        let mut pinned: BTreeMap<Pin, Vec<usize>> = BTreeMap::new();
        for (partition, pin) in self
            .survey
            .pins
            .iter()
            .filter(|(it, _)| goal != Goal::Drain || stuck.contains(it))
        {
            pinned.entry(*pin).or_default().push(*partition);
        }

        for (pin, partitions) in pinned {
            let reason = match pin {
                Pin::Moving => "a move is under way".to_owned(),
                Pin::Leaderless => "there is no leader to copy from".to_owned(),
                Pin::Down(id) => format!(
                    "the replica on broker {id} is down. Start that broker, or drain it, too"
                ),
                Pin::Cordoned(id) => {
                    format!(
                        "no assignment may name the cordoned broker {id}. Drain it, too, or lift its cordon"
                    )
                }
            };

            let partitions = self.some_partitions(partitions.into_iter());
            remarks.extend(
                partitions.map(|partitions| {
                    format!("The plan leaves out {partitions}, because {reason}.")
                }),
            );
        }

        self.remarks = remarks;
    }

    fn remarks_on_racks(&self, goal: Goal, after: &Cluster) -> Vec<String> {
        let before = &self.survey.cluster;
        let racks = after.racks();
        let spread = |cluster: &Cluster, at: usize| racks.spread(cluster.partitions[at].brokers());

        // The rack of a broker that is no longer registered is unknown, and so is the spread that it was part of.
        let is_known = |at: usize| {
            before.partitions[at]
                .brokers()
                .all(|id| !self.survey.unregistered.contains(&id.0))
        };

        let all = 0..after.partitions.len();
        let worse = all.clone().filter(|at| {
            racks.count() > 1 && is_known(*at) && spread(after, *at) > spread(before, *at)
        });
        let better = all.filter(|at| spread(after, *at) < spread(before, *at));

        let left = if goal == Goal::Drain {
            None
        } else {
            self.some_partitions(after.badly_spread().into_iter())
        };
        let remarks = [
            self.some_partitions(better).map(|it| format!("The plan spreads {it} better over the racks.")),
            self.some_partitions(worse).map(|it| {
                format!(
                    "The plan puts more replicas of {it} into one rack, because no broker in another rack can take them."
                )
            }),
            left.map(|it| {
                format!(
                    "More replicas of {it} stay in one rack than necessary, because they cannot move now, or the brokers \
                     in other racks are full, cordoned or down."
                )
            }),
        ];

        remarks.into_iter().flatten().collect()
    }

    fn remarks_on_disks(&self, goal: Goal, planned: &Plan, after: &Cluster) -> Vec<String> {
        let full = |id| {
            format!(
                "Broker {id} is too full for the largest partition, and may get less than its share."
            )
        };
        let mut remarks: Vec<String> = planned.full.iter().map(full).collect();
        if planned.deferred > 0 {
            remarks.push(format!(
                "The plan leaves {} to a later run, for which it makes room.",
                counted(planned.deferred, "move")
            ));
        }

        let open = after
            .brokers
            .iter()
            .filter(|it| it.state == BrokerState::Open && goal != Goal::Drain);
        for broker in open.filter(|broker| broker.disks.iter().any(|disk| disk.is_cordoned)) {
            let disk = |at: usize| {
                broker
                    .disks
                    .get(after.partitions[at].replica_on(broker.id)?.disk?)
            };
            let left = (0..after.partitions.len())
                .filter(|at| disk(*at).is_some_and(|disk| disk.is_cordoned));
            remarks.extend(self.some_partitions(left).map(|partitions| {
                format!(
                    "A cordoned disk of broker {} keeps {partitions}, which cannot move now, or for which its other disks \
                     have no room.",
                    broker.id
                )
            }));
        }

        remarks
    }

    /// Counts and names partitions, such as "7 partitions (a-0, a-1, a-2, ...)". `None` if there are none.
    fn some_partitions(&self, indexes: impl Iterator<Item = usize>) -> Option<String> {
        let indexes: BTreeSet<usize> = indexes.collect();
        let names = indexes.iter().take(3).map(|at| &self.survey.names[*at]);
        let mut names: Vec<String> = names
            .map(|(topic, index)| format!("{topic}-{index}"))
            .collect();
        if indexes.len() > 3 {
            names.push("...".to_owned());
        }

        (!names.is_empty()).then(|| {
            format!(
                "{} ({})",
                counted(indexes.len(), "partition"),
                names.join(", ")
            )
        })
    }
}

fn named(survey: &Survey, planned: &Move) -> PlannedMove {
    let before = &survey.cluster.partitions[planned.partition];
    let ids = |replicas: &[Replica]| replicas.iter().map(|replica| replica.broker.0).collect();
    let path = |it: Replica| {
        Some((
            it.broker.0,
            survey.paths.get(&it.broker.0)?.get(it.disk?)?.clone(),
        ))
    };

    let new = planned
        .replicas
        .iter()
        .copied()
        .filter(|replica| before.replica_on(replica.broker).is_none());

    PlannedMove {
        partition: survey.names[planned.partition].clone(),
        from: ids(&before.replicas),
        to: ids(&planned.replicas),
        new_paths: new.filter_map(path).collect(),
        changed_paths: planned.changed_disks(before).filter_map(path).collect(),
        size_bytes: before.size_bytes,
    }
}

#[cfg(test)]
mod tests {
    use dohle_balancer::{Broker, Disk, Partition};

    use super::*;

    /// Drains broker 1, whose two partitions of 100 bytes have their other replicas in rack b. Broker 2 is in its rack,
    /// and has disks with this room.
    fn drain(rooms: [u64; 2], has_spare_broker: bool) -> BalancePlan {
        let broker = |id, rack: &str, state, disks| Broker {
            id: BrokerId(id),
            rack: Some(rack.to_owned()),
            state,
            disks,
        };

        let disks = rooms
            .map(|room| Disk {
                is_cordoned: false,
                room_bytes: Some(room),
            })
            .to_vec();

        let replicas = [1, 3]
            .map(|id| Replica {
                broker: BrokerId(id),
                disk: None,
            })
            .to_vec();

        let mut survey = Survey::default();
        survey.cluster.brokers = vec![
            broker(1, "a", BrokerState::Draining, Vec::new()),
            broker(2, "a", BrokerState::Open, disks),
            broker(3, "b", BrokerState::Open, Vec::new()),
        ];

        if has_spare_broker {
            let spare = broker(4, "b", BrokerState::Open, Vec::new());
            survey.cluster.brokers.push(spare);
        }

        survey.cluster.partitions = vec![
            Partition {
                replicas,
                size_bytes: 100,
                ..Partition::default()
            };
            2
        ];

        survey.names = vec![("a".to_owned(), 0), ("a".to_owned(), 1)];
        survey.paths = [(2, vec!["/large".to_owned(), "/small".to_owned()])].into();
        BalancePlan::new(survey, Goal::Drain)
    }

    #[test]
    fn disk_without_room_is_passed_over() {
        let plan = drain([1000, 99], false);
        assert!(
            plan.refusals.is_empty() && plan.remarks.is_empty(),
            "{plan:?}"
        );
        assert_eq!(
            Vec::from_iter(plan.moves.iter().map(|it| it.new_paths[&2].as_str())),
            ["/large"; 2]
        );
    }

    #[test]
    fn drain_is_refused_if_no_single_disk_has_room() {
        let refusals = drain([199, 99], false).refusals.concat();
        assert!(
            refusals.starts_with("No remaining broker has room for 1 partition (a-1)."),
            "{refusals}"
        );
    }

    #[test]
    fn plan_names_the_partitions_that_a_full_broker_forces_into_one_rack() {
        let plan = drain([199, 99], true);
        let remarks = plan.remarks.concat();
        assert!(
            plan.refusals.is_empty() && remarks.contains("Broker 2 is too full"),
            "{plan:?}"
        );
        assert!(
            remarks.contains("puts more replicas of 1 partition (a-1) into one rack"),
            "{remarks}"
        );
    }
}
