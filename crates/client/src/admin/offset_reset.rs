//! Plans new offsets for groups. A plan changes nothing, so it can be shown before it is applied.

use std::collections::{BTreeMap, BTreeSet};

use super::offsets::require_all;
use super::{Admin, CommittedOffsets, OffsetSpec, Offsets, Results};
use crate::errors::ClientError;
use crate::fetcher::PartitionName;
use crate::scatter::results_for;

/// The partitions whose offsets change.
#[derive(Clone, Debug)]
pub enum ResetScope {
    /// For each group, the partitions that it has committed an offset for.
    Committed,
    /// These partitions, for all groups.
    Partitions(BTreeSet<PartitionName>),
}

/// Where groups go on reading.
#[derive(Clone, Debug)]
pub enum ResetTarget {
    /// At the first record.
    Earliest,
    /// After the last record.
    Latest,
    /// At the committed offset; without one, after the last record.
    Current,
    /// At this offset.
    Offset(i64),
    /// This number of offsets after the committed one; without one, after the end. A negative number leads back.
    ShiftBy(i64),
    /// At the first record from this time on, in milliseconds since 1970; without one, after the last record.
    Timestamp(i64),
    /// At these offsets, by group. Their partitions replace the scope.
    Listed(BTreeMap<String, Offsets>),
}

/// The change of one offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetReset {
    /// The offset that the group has committed so far.
    pub committed: Option<i64>,
    /// The log start offset.
    pub start: i64,
    /// The high watermark.
    pub end: i64,
    /// The offset that the target names. `None` if there is no such record or committed offset.
    pub wanted: Option<i64>,
    /// The new offset: the wanted one, or the nearer end of the log if it is outside.
    pub offset: i64,
}

/// The changes for one group.
pub type OffsetResetPlan = BTreeMap<PartitionName, OffsetReset>;

impl Admin {
    /// Plans the offsets of groups, which need not exist. A group fails if one of its partitions has no leader. Each
    /// broker gets up to four requests.
    pub async fn plan_offset_reset(
        &self,
        groups: &[String],
        scope: &ResetScope,
        target: &ResetTarget,
    ) -> Results<String, OffsetResetPlan> {
        self.plan_offset_reset_from(
            self.list_consumer_group_offsets(groups).await,
            scope,
            target,
        )
        .await
    }

    /// Like [`plan_offset_reset`](Self::plan_offset_reset), for groups with these offsets.
    pub(super) async fn plan_offset_reset_from(
        &self,
        committed: Results<String, CommittedOffsets>,
        scope: &ResetScope,
        target: &ResetTarget,
    ) -> Results<String, OffsetResetPlan> {
        let partitions_of =
            |group: &str, committed: &CommittedOffsets| -> BTreeSet<PartitionName> {
                match (target, scope) {
                    (ResetTarget::Listed(all), _) => all
                        .get(group)
                        .into_iter()
                        .flat_map(Offsets::keys)
                        .cloned()
                        .collect(),
                    (_, ResetScope::Committed) => committed.keys().cloned().collect(),
                    (_, ResetScope::Partitions(partitions)) => partitions.clone(),
                }
            };

        let known = committed
            .iter()
            .filter_map(|(group, it)| Some(partitions_of(group, it.as_ref().ok()?)));
        let partitions: &BTreeSet<_> = &known.flatten().collect();
        let list = |spec| async move {
            results_for(
                partitions.clone(),
                self.list_offsets(partitions, spec).await,
            )
        };

        // In this order, a record that is found lies before the end.
        let starts = list(OffsetSpec::Earliest).await;
        let found = match target {
            ResetTarget::Timestamp(time_ms) => {
                Some(list(OffsetSpec::Timestamp((*time_ms).max(0))).await)
            }
            _ => None,
        };

        let ends = list(OffsetSpec::Latest).await;
        let plan =
            |group: &str, committed: CommittedOffsets| -> Result<OffsetResetPlan, ClientError> {
                let partitions = partitions_of(group, &committed);
                let starts = require_all(&starts, &partitions)?;
                let ends = require_all(&ends, &partitions)?;
                let found = found
                    .as_ref()
                    .map(|found| require_all(found, &partitions))
                    .transpose()?
                    .unwrap_or_default();
                let resets = partitions.into_iter().map(|partition| {
                    let committed = committed.get(&partition).map(|it| it.offset);
                    let start = starts[&partition];
                    let end = ends[&partition];
                    let wanted = match target {
                        ResetTarget::Earliest => Some(start),
                        ResetTarget::Latest => Some(end),
                        ResetTarget::Current => committed,
                        ResetTarget::Offset(offset) => Some(*offset),
                        ResetTarget::ShiftBy(count) => {
                            Some(committed.unwrap_or(end).saturating_add(*count))
                        }
                        ResetTarget::Timestamp(_) => {
                            Some(found[&partition]).filter(|offset| *offset >= 0)
                        }
                        ResetTarget::Listed(all) => Some(all[group][&partition]),
                    };

                    let offset = match target {
                        // As in Kafka, an offset that stays is not corrected.
                        ResetTarget::Current => wanted.unwrap_or(end),
                        _ => wanted.unwrap_or(end).clamp(start, end.max(start)),
                    };

                    (
                        partition,
                        OffsetReset {
                            committed,
                            start,
                            end,
                            wanted,
                            offset,
                        },
                    )
                });

                Ok(resets.collect())
            };

        committed
            .into_iter()
            .map(|(group, it)| (group.clone(), it.and_then(|it| plan(&group, it))))
            .collect()
    }

    /// Commits the offsets of plans, as [`alter_consumer_group_offsets`](Self::alter_consumer_group_offsets) does. A
    /// group that has members fails with `UNKNOWN_MEMBER_ID`.
    pub async fn apply_offset_reset(
        &self,
        plans: &BTreeMap<String, OffsetResetPlan>,
    ) -> Results<String, ()> {
        let offsets = plans
            .iter()
            .filter(|(_, plan)| !plan.is_empty())
            .map(|(group, plan)| {
                (
                    group.clone(),
                    plan.iter()
                        .map(|(partition, reset)| (partition.clone(), reset.offset))
                        .collect(),
                )
            });

        let offsets = offsets.collect();
        let mut results = self.alter_consumer_group_offsets(&offsets).await;
        for group in plans.keys() {
            results.entry(group.clone()).or_insert(Ok(()));
        }

        results
    }
}
