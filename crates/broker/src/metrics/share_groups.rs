//! The metrics of share groups.
//!
//! A group's coordinator reports the backlog, from the stored start offsets, so that it is known while no member runs.
//! The leaders of the partitions report the deliveries and the dead letters.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dohle_group_coordinator::GroupSummary;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::describe_share_group_health_response::{
    BlockingRecord, ShareGroupHealth,
};
use tokio::time::timeout;

use super::groups::ANSWER_MAX;
use super::*;
use crate::coordination::lag::{self, LagSum, REQUEST_PARTITIONS_MAX};
use crate::request::response::milliseconds_field;
use crate::sharing::SharePartitionSnapshot;
use crate::sharing::dead_letters::DeadLetterCounts;
use crate::sharing::dead_letters::problems::{self, Problem};
use crate::state::BrokerState;

/// The number of share partitions with metrics of their own. Every one costs the monitoring system several time series.
const SHARE_PARTITIONS_MAX: usize = 10_000;

/// The problems of dead-letter topics. Every broker finds them, but only a group's coordinator knows the topics whose
/// records have to fit.
fn dead_letter_problems(state: &BrokerState, groups: &[GroupSummary]) -> Vec<(String, Problem)> {
    let image = state.image.load();
    let mut reads = BTreeMap::<_, BTreeSet<_>>::new();
    for group in groups {
        for topic in group
            .share_partitions
            .iter()
            .filter_map(|(id, _)| image.topic_by_id(*id))
        {
            reads
                .entry(group.group_id.as_str())
                .or_default()
                .insert(&topic.name);
        }
    }

    problems::find(&image, &state.effective.load(), &reads)
}

pub(super) fn add_dead_letter_topics(
    values: &mut Values,
    state: &BrokerState,
    groups: &[GroupSummary],
) {
    let problems = dead_letter_problems(state, groups).into_iter();
    values.all(
        &DEAD_LETTER_TOPIC_WRONG,
        problems.map(|(group_id, it)| ([group_id, it.cause.to_owned()], 1)),
    );
}

/// Adds what this broker knows as the leader of partitions.
pub(super) fn add_deliveries(values: &mut Values, state: &BrokerState) {
    let labels = |it: &SharePartitionSnapshot| -> Arc<[String]> {
        [
            it.group_id.to_string(),
            it.topic.to_string(),
            it.partition.to_string(),
        ]
        .into()
    };

    let snapshots = state.share_partitions.snapshots();
    let shown: Vec<_> = snapshots
        .iter()
        .take(SHARE_PARTITIONS_MAX)
        .map(|it| (labels(it), it))
        .collect();
    let mut add = |definition, count: fn(&SharePartitionSnapshot) -> u64| {
        values.all(
            definition,
            shown
                .iter()
                .map(|(labels, snapshot)| (Arc::clone(labels), count(snapshot))),
        );
    };

    add(&SHARE_ACQUIRED, |it| it.acquired);
    add(&SHARE_PAUSED, |it| it.paused);
    add(&SHARE_IN_FLIGHT, |it| it.in_flight);
    add(&SHARE_REDELIVERIES, |it| it.redeliveries);
    add(&SHARE_EXPIRED_LOCKS, |it| it.expired_locks);
    values.set(&SHARE_PARTITIONS_OMITTED, snapshots.len() - shown.len());

    values.all(
        &SHARE_BLOCKING_OFFSET,
        snapshots
            .iter()
            .filter_map(|it| it.blockage.map(|at| (labels(it), at.offset.0))),
    );

    let counts = state.share_partitions.acknowledgement_counts();
    let by_type = [
        ("Accept", counts.accepted),
        ("Release", counts.released),
        ("Reject", counts.rejected),
        ("Renew", counts.renewed),
    ];

    values.by_label(&SHARE_ACKNOWLEDGEMENTS, by_type);

    let (sessions, partitions) = state.share_partitions.session_counts();
    values.set(&SHARE_SESSIONS, sessions);
    values.set(&SHARE_SESSION_PARTITIONS, partitions);

    let dead_letters = state.dead_letters.counts();
    let mut add = |definition, count: fn(&DeadLetterCounts) -> u64| {
        values.by_label(
            definition,
            dead_letters
                .iter()
                .map(|(group, counts)| (&**group, count(counts))),
        );
    };

    add(&DEAD_LETTERS, |it| it.written);
    add(&DEAD_LETTERS_GIVEN_UP, |it| it.given_up);
    add(&DEAD_LETTER_REQUESTS, |it| it.produce_requests);
    add(&DEAD_LETTER_FAILED_REQUESTS, |it| {
        it.failed_produce_requests
    });
}

/// Sums up this broker's metrics for each share group, with at most `blocking_records_max` of its blocking records.
///
/// # Errors
/// If the coordinator cannot list all its groups.
pub(crate) async fn health(
    state: &Arc<BrokerState>,
    blocking_records_max: usize,
    omits_backlog: bool,
) -> Result<Vec<ShareGroupHealth>, ErrorCode> {
    let signed = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    let summaries = timeout(ANSWER_MAX, state.coordinators.groups.list_summaries(None)).await;
    let summaries = summaries.map_err(|_| ErrorCode::CoordinatorNotAvailable)??;
    let coordinated: Vec<_> = summaries
        .iter()
        .filter(|group| group.kind == "share")
        .collect();
    let measured = lag::measure(
        &state.lag,
        &coordinated,
        if omits_backlog {
            0
        } else {
            REQUEST_PARTITIONS_MAX
        },
    )
    .await;

    let mut groups = BTreeMap::<String, ShareGroupHealth>::new();
    for (group, partitions) in coordinated.into_iter().zip(measured) {
        let omitted = LagSum {
            unanswered: group.partition_count(),
            ..LagSum::default()
        };
        let sum = partitions.as_deref().map_or(omitted, LagSum::of);
        let health = groups.entry(group.group_id.clone()).or_default();
        health.backlog = if sum.unknown() == 0 {
            sum.records.unwrap_or(0)
        } else {
            sum.records.unwrap_or(-1)
        };

        health.oldest_age_ms = sum.age.map_or(-1, milliseconds_field);
        health.lacks_an_age = sum.undated > 0;
        health.unknown_partition_count = i32::try_from(sum.unknown()).unwrap_or(i32::MAX);
    }

    for (group_id, problem) in dead_letter_problems(state, &summaries) {
        groups
            .entry(group_id)
            .or_default()
            .dead_letter_topic_problem = problem.reason;
    }

    for snapshot in state.share_partitions.snapshots() {
        let group = groups.entry(snapshot.group_id.to_string()).or_default();
        group.in_flight += signed(snapshot.acquired);
        group.redeliveries += signed(snapshot.redeliveries);

        if let Some(blockage) = snapshot.blockage
            && group.blocking_records.len() < blocking_records_max
        {
            let topic_name = snapshot.topic.to_string();
            let partition_index = snapshot.partition.0;
            let offset = blockage.offset.0;
            let cause = blockage.cause.code();
            group.blocking_records.push(BlockingRecord {
                topic_name,
                partition_index,
                offset,
                cause,
            });
        }
    }

    for (group_id, counts) in state.dead_letters.counts() {
        let group = groups.entry(group_id.to_string()).or_default();
        group.dead_letters = signed(counts.written);
        group.dead_letters_given_up = signed(counts.given_up);
    }

    Ok(groups
        .into_iter()
        .map(|(group_id, group)| ShareGroupHealth { group_id, ..group })
        .collect())
}
