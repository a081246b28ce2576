//! What automatic balancing is doing, as far as a later controller or the console has to know it.

use std::collections::BTreeMap;

use dohle_model::{BrokerId, PartitionIndex, TopicId};
use dohle_protocol::records::metadata::DohleStateRecord;
use dohle_protocol::records::metadata::dohle_state_record::{
    BalancePlan, NextMove, RunningMove, ThrottledRate,
};

use super::impossible;
use crate::ReplayError;

/// The value of `BalancePlan.Trigger` without any work in progress.
const NO_TRIGGER: i8 = 0;
/// The value of `ThrottledRates.BytesPerSecond` that removes a rate.
const NO_RATE: i64 = -1;

/// Identifies a partition.
pub type PartitionKey = (TopicId, PartitionIndex);

/// Why the controller moves replicas. The numbers are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trigger {
    /// A broker has been away for `auto.balance.broker.absence.ms`.
    AbsentBroker = 1,
    /// A broker has no replicas.
    NewBroker = 2,
    /// An imbalance has lasted for `auto.balance.imbalance.duration.ms`.
    Imbalance = 3,
}

impl Trigger {
    /// All triggers.
    pub const ALL: [Self; 3] = [Self::AbsentBroker, Self::NewBroker, Self::Imbalance];

    /// The name of the trigger in logs, in metrics and in DescribeConfigs.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::AbsentBroker => "absent-broker",
            Self::NewBroker => "new-broker",
            Self::Imbalance => "imbalance",
        }
    }
}

/// A change of the replicas of a partition, or only of their order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The replicas before the move.
    pub from: Vec<BrokerId>,
    /// The replicas after the move. There is at least one.
    pub to: Vec<BrokerId>,
}

impl Move {
    /// The brokers that have to copy the partition.
    pub fn added(&self) -> impl Iterator<Item = BrokerId> {
        self.to.iter().copied().filter(|id| !self.from.contains(id))
    }

    /// Whether any broker has to copy the partition.
    #[must_use]
    pub fn copies(&self) -> bool {
        self.added().next().is_some()
    }

    /// The fields `From` and `To` of a record. Empty ones remove a move.
    fn fields(this: Option<&Self>) -> (Vec<i32>, Vec<i32>) {
        let ids = |brokers: &[BrokerId]| brokers.iter().map(|id| id.0).collect();
        this.map(|it| (ids(&it.from), ids(&it.to)))
            .unwrap_or_default()
    }

    fn of_fields(from: &[i32], to: &[i32]) -> Option<Self> {
        let brokers = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect();
        (!to.is_empty()).then(|| Self {
            from: brokers(from),
            to: brokers(to),
        })
    }
}

/// The stored state of automatic balancing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BalanceRun {
    /// The reason for the work in progress. `None` if there is none.
    pub trigger: Option<Trigger>,
    /// The number of planned moves that have not started.
    pub planned: usize,
    /// What the console shows of the plan.
    pub preview: PlanPreview,
    /// The moves whose replicas are throttled. Every other reassignment is a user's.
    pub moves: BTreeMap<PartitionKey, Move>,
    /// The throttled rates that have to be removed again, in bytes per second, by broker and property. Each fits into
    /// an `i64`.
    pub rates: BTreeMap<(BrokerId, String), u64>,
}

/// The part of a plan that is stored only to be shown. A later controller plans again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlanPreview {
    /// The number of moves that the plan began with.
    pub total: usize,
    /// The first moves that have not started, each with its position in the plan.
    pub next: BTreeMap<PartitionKey, (usize, Move)>,
}

impl BalanceRun {
    /// Whether partitions are moving, or are about to.
    #[must_use]
    pub fn is_under_way(&self) -> bool {
        self.trigger.is_some() || !self.moves.is_empty()
    }

    /// Whether nothing is in progress, and nothing has to be cleaned up.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The record that turns `before` into this run.
    pub(super) fn changes_since(&self, before: &Self) -> DohleStateRecord {
        let number = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        let plan = |run: &Self| BalancePlan {
            trigger: run.trigger.map_or(NO_TRIGGER, |trigger| trigger as i8),
            total_moves: number(run.preview.total),
            waiting_moves: number(run.planned),
        };

        let running_moves = changes(&before.moves, &self.moves).map(|((topic, index), running)| {
            let (from, to) = Move::fields(running);
            RunningMove {
                topic_id: topic.0,
                partition_index: index.0,
                from,
                to,
            }
        });

        let next_moves =
            changes(&before.preview.next, &self.preview.next).map(|((topic, index), next)| {
                let (from, to) = Move::fields(next.map(|(_, planned)| planned));
                let position = next.map_or(0, |(position, _)| number(*position));
                NextMove {
                    topic_id: topic.0,
                    partition_index: index.0,
                    position,
                    from,
                    to,
                }
            });

        let throttled_rates =
            changes(&before.rates, &self.rates).map(|((broker, property), rate)| ThrottledRate {
                broker_id: broker.0,
                property: property.clone(),
                bytes_per_second: rate.map_or(NO_RATE, |rate| rate.cast_signed()),
            });

        DohleStateRecord {
            balance_plan: Some(plan(self)).filter(|new| *new != plan(before)),
            running_moves: running_moves.collect(),
            next_moves: next_moves.collect(),
            throttled_rates: throttled_rates.collect(),
            ..Default::default()
        }
    }

    pub(super) fn apply(&mut self, record: &DohleStateRecord) -> Result<(), ReplayError> {
        let count = |number: i64, field| usize::try_from(number).map_err(|_| impossible(field));

        if let Some(plan) = &record.balance_plan {
            self.trigger = Trigger::ALL
                .into_iter()
                .find(|trigger| *trigger as i8 == plan.trigger);

            if self.trigger.is_none() && plan.trigger != NO_TRIGGER {
                return Err(impossible("BalancePlan.Trigger"));
            }

            self.preview.total = count(plan.total_moves, "BalancePlan.TotalMoves")?;
            self.planned = count(plan.waiting_moves, "BalancePlan.WaitingMoves")?;
        }

        for it in &record.running_moves {
            let key = (TopicId(it.topic_id), PartitionIndex(it.partition_index));
            set(&mut self.moves, key, Move::of_fields(&it.from, &it.to));
        }

        for it in &record.next_moves {
            let key = (TopicId(it.topic_id), PartitionIndex(it.partition_index));
            let position = count(it.position, "NextMoves.Position")?;
            set(
                &mut self.preview.next,
                key,
                Move::of_fields(&it.from, &it.to).map(|planned| (position, planned)),
            );
        }

        for it in &record.throttled_rates {
            set(
                &mut self.rates,
                (BrokerId(it.broker_id), it.property.clone()),
                u64::try_from(it.bytes_per_second).ok(),
            );
        }

        Ok(())
    }
}

/// The keys whose values differ, each with its new value. The keys that are gone come first.
pub(super) fn changes<'a, K: Ord, V: PartialEq>(
    before: &'a BTreeMap<K, V>,
    after: &'a BTreeMap<K, V>,
) -> impl Iterator<Item = (&'a K, Option<&'a V>)> {
    let gone = before
        .keys()
        .filter(|key| !after.contains_key(key))
        .map(|key| (key, None));
    let changed = after
        .iter()
        .filter(|(key, value)| before.get(key) != Some(value));
    gone.chain(changed.map(|(key, value)| (key, Some(value))))
}

fn set<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>) {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
}
