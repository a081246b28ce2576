//! The metrics of groups, reported by their coordinators.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dohle_group_coordinator::GroupSummary;
use dohle_metadata::Image;
use futures_util::future::join;
use tokio::time::timeout;

use super::*;
use crate::coordination::lag::{self, LagSum, METRICS_PARTITIONS_MAX, PartitionProgress};
use crate::state::BrokerState;

/// How long a scrape waits for a coordinator. Without enough in-sync replicas, a coordinator cannot answer. The metrics
/// of groups are then left out.
pub(super) const ANSWER_MAX: Duration = Duration::from_secs(2);

pub(super) async fn groups(values: &mut Values, state: &Arc<BrokerState>) {
    let Ok(groups) = timeout(ANSWER_MAX, state.coordinators.groups.summaries()).await else {
        return;
    };

    let mut counts = BTreeMap::<&str, usize>::new();
    for group in &groups {
        *counts.entry(&group.state).or_default() += 1;
    }

    values.by_label(&GROUPS, counts);

    let with_count = |kind| {
        (
            kind,
            groups.iter().filter(|group| group.kind == kind).count(),
        )
    };

    values.by_label(
        &GROUPS_BY_PROTOCOL,
        ["classic", "consumer", "share", "streams"].map(with_count),
    );
    values.by_label(
        &GROUP_MEMBERS,
        groups.iter().map(|group| (&*group.group_id, group.members)),
    );
    values.all(&GROUP_REBALANCED, groups.iter().filter_map(rebalance));

    let (sharing, committing) = groups.iter().partition(|group| group.kind == "share");
    let (mut lags, mut backlogs) = join(
        Lags::measure(state, committing),
        Lags::measure(state, sharing),
    )
    .await;
    values.all(&GROUP_OFFSET, lags.by_partition(PartitionProgress::offset));

    let image = state.image.load();
    lags.leave_out_copies(&image);
    backlogs.leave_out_copies(&image);
    values.all(&GROUP_LAG, lags.by_partition(PartitionProgress::records));
    values.all(
        &GROUP_LAG_SECONDS,
        lags.by_partition(PartitionProgress::age),
    );

    values.set(&GROUPS_OMITTED, lags.omitted);
    values.all(
        &SHARE_BACKLOG,
        backlogs.by_partition(PartitionProgress::records),
    );

    values.all(
        &SHARE_OLDEST_AGE,
        backlogs.by_partition(PartitionProgress::age),
    );
    values.set(&SHARE_GROUPS_OMITTED, backlogs.omitted);
    share_groups::add_dead_letter_topics(values, state, &groups);

    let mut unknown = Vec::new();
    let mut deleted = Vec::new();
    for (group, partitions) in lags.measured.iter().chain(&backlogs.measured) {
        for partitions in partitions.chunk_by(|left, right| left.topic == right.topic) {
            let sum = LagSum::of(partitions);
            let labels = vec![group.group_id.clone(), partitions[0].topic.to_string()];
            let idle = partitions
                .iter()
                .filter(|it| it.is_idle_without_commit())
                .count();
            let causes = [
                ("no-answer", sum.unanswered),
                ("no-commit", sum.uncommitted - idle),
                ("no-commit-idle", idle),
                ("beyond-end", sum.beyond_end),
                ("no-age", sum.undated),
            ];

            let causes = causes.into_iter().filter(|(_, count)| *count > 0);
            unknown.extend(
                causes.map(|(cause, count)| ([&labels[..], &[cause.to_owned()]].concat(), count)),
            );

            let missed = partitions
                .iter()
                .filter(|it| !it.may_have_missed_only_a_marker());
            let missed = missed
                .map(PartitionProgress::deleted_unread)
                .fold(0, i64::saturating_add);
            if missed > 0 {
                deleted.push((labels, missed));
            }
        }
    }

    values.all(&GROUP_LAG_UNKNOWN, unknown);
    values.all(&GROUP_DELETED_UNREAD, deleted);
}

/// The lag of some groups, and the number of those that are left out.
struct Lags<'a> {
    measured: Vec<(&'a GroupSummary, Vec<PartitionProgress>)>,
    omitted: usize,
}

impl<'a> Lags<'a> {
    async fn measure(state: &BrokerState, groups: Vec<&'a GroupSummary>) -> Self {
        let measured = lag::measure(&state.lag, &groups, METRICS_PARTITIONS_MAX).await;
        let measured: Vec<_> = groups
            .iter()
            .zip(measured)
            .filter_map(|(group, it)| Some((*group, it?)))
            .collect();

        Self {
            omitted: groups.len() - measured.len(),
            measured,
        }
    }

    /// A group without members has its offsets in mirror topics from the source. Its consumers run there, so a lag
    /// here would raise alerts that nobody in this cluster can act on.
    fn leave_out_copies(&mut self, image: &Image) {
        for (_, partitions) in self
            .measured
            .iter_mut()
            .filter(|(group, _)| group.members == 0)
        {
            partitions.retain(|it| {
                let mirrored = image
                    .topic(&it.topic)
                    .and_then(|topic| image.mirrors().topic(topic.id));
                !mirrored.is_some_and(|topic| topic.state.follows_source())
            });
        }
    }

    /// The labels and the value of each partition in which that is known.
    fn by_partition<T>(&self, value: fn(&PartitionProgress) -> Option<T>) -> Vec<([String; 3], T)> {
        let all = self
            .measured
            .iter()
            .flat_map(|(group, partitions)| partitions.iter().map(move |it| (group, it)));
        let known = all.filter_map(|(group, it)| Some((value(it)?, group, it)));

        known
            .map(|(value, group, it)| {
                (
                    [
                        group.group_id.clone(),
                        it.topic.to_string(),
                        it.partition.to_string(),
                    ],
                    value,
                )
            })
            .collect()
    }
}

fn rebalance(group: &GroupSummary) -> Option<(Vec<String>, f64)> {
    let (reason, at_ms) = group.last_rebalance?;
    Some((
        vec![group.group_id.clone(), reason.to_owned()],
        at_ms.number() / 1000.0,
    ))
}
