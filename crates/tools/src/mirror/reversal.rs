//! The verb `reverse`.
//!
//! The reversal itself removes nothing: a partition with records of its own fails, and keeps them. The command then
//! recovers those whose failure its plan has named.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::process::ExitCode;
use std::time::Duration;

use dohle_client::Admin;
use dohle_client::admin::mirrors::{
    CheckPurpose, MirrorFailureCause, MirroredPartition, PartitionFailure, ReversiblePartition,
    ReversibleTopic,
};
use dohle_client::admin::{Execution, OffsetSpec, Offsets, counted};
use dohle_metadata::features::MIRRORS_FROM;
use dohle_protocol::mirrors::UNKNOWN_OFFSET;

use super::creation::{pass_check, raise_version};
use super::description::show_table;
use super::options::ReverseOptions;
use super::recovery::{
    DRY_RUN, FURTHER_GAPS, PARTIAL_TRANSACTIONS, UNCONFIRMED, show_moved_groups, span,
};
use super::{Wait, find, named, print_notice, report, require, say, settings};
use crate::tool::{Ended, Failure};

/// How long the leaders may take to compare their logs with those of the other cluster.
const COMPARISON_MAX: Duration = Duration::from_secs(60);

type Plan = BTreeMap<(String, i32), PartitionPlan>;

/// What a reversal does to one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Change {
    None,
    /// The partition gives up its records from this offset on. Transactions from `aborted_from` on become aborted,
    /// unless that is -1.
    Truncation {
        cut: i64,
        aborted_from: i64,
    },
    /// The other cluster has forgotten where the logs diverge, and has all that this one may keep.
    NewCopy,
    /// The other cluster has forgotten where the logs diverge, and only this one has the older records.
    Impossible,
    /// The other cluster has deleted the records up to this offset.
    Gap(i64),
}

#[derive(Clone, Debug)]
struct PartitionPlan {
    offsets: Range<i64>,
    /// The end of the oldest records that the partition gives up.
    new_start: i64,
    change: Change,
    /// Compaction may have replaced earlier records by those after the cut, which needs a new copy.
    is_compacted: bool,
}

impl PartitionPlan {
    /// Plans one partition. `keeps_start` says whether the topic keeps what the other cluster has deleted.
    fn new(
        offsets: Range<i64>,
        other: &ReversiblePartition,
        is_compacted: bool,
        keeps_start: bool,
    ) -> Self {
        let start = other.log_start_offset;
        let cut = other.mirrored_end;
        let change = if offsets.end < start && keeps_start && !offsets.is_empty() {
            Change::Gap(start)
        } else if offsets.end <= cut {
            Change::None
        } else if cut > start && cut >= offsets.start {
            Change::Truncation {
                cut,
                aborted_from: other.aborted_from,
            }
        } else if offsets.start < start && keeps_start {
            Change::Impossible
        } else {
            Change::NewCopy
        };

        let new_start = if keeps_start {
            offsets.start
        } else {
            start.min(offsets.end)
        };

        Self {
            offsets,
            new_start,
            change,
            is_compacted,
        }
    }

    /// Whether the recovery from a failure removes no more than was announced, from a log that ends at `end`.
    fn covers(&self, failure: &PartitionFailure, end: i64) -> bool {
        let is_covered = match (failure.cause, &self.change) {
            (Some(MirrorFailureCause::Diverged), Change::Truncation { cut, .. }) => {
                failure.recovery_offset >= Some(*cut) || self.is_compacted
            }
            (Some(MirrorFailureCause::Diverged), Change::NewCopy) => true,
            (Some(MirrorFailureCause::Overtaken), _) if self.new_start == self.offsets.end => true,
            (Some(MirrorFailureCause::Overtaken), Change::Gap(_)) => {
                failure.keeps_records || self.is_compacted
            }
            _ => false,
        };

        is_covered && end <= self.offsets.end
    }

    /// The offset to which groups move back.
    fn cut(&self) -> Option<i64> {
        match self.change {
            Change::Truncation { cut, .. } => Some(cut),
            Change::NewCopy => Some(0),
            Change::None | Change::Impossible | Change::Gap(_) => None,
        }
    }

    /// The offsets that the partition gives up, and what else happens. `None` if nothing does.
    fn describe(&self) -> Option<(String, String)> {
        let Range { start, end } = self.offsets;
        Some(match self.change {
            Change::None => return None,
            Change::Truncation { cut, aborted_from } => {
                let transactions = match aborted_from {
                    UNKNOWN_OFFSET => {
                        Some("a transaction that is open at the cut becomes aborted".to_owned())
                    }
                    0.. => Some(format!(
                        "the transactions that are open from offset {aborted_from} on become aborted"
                    )),
                    _ => None,
                };

                let new_copy =
                    "it is copied again, and groups begin again, if it is compacted beyond the cut"
                        .to_owned();
                let effects: Vec<_> = transactions
                    .into_iter()
                    .chain(self.is_compacted.then_some(new_copy))
                    .collect();

                (
                    span(cut, end),
                    if effects.is_empty() {
                        "none".to_owned()
                    } else {
                        effects.join("; ")
                    },
                )
            }
            Change::NewCopy => (span(start, end), "it is copied again".to_owned()),
            Change::Impossible => ("none".to_owned(), "it cannot follow".to_owned()),
            Change::Gap(to) if self.is_compacted => {
                (span(start, end), format!("it continues at offset {to}"))
            }
            Change::Gap(to) => (
                "none".to_owned(),
                format!(
                    "it skips the offsets {}, and aborts open transactions",
                    span(end, to)
                ),
            ),
        })
    }
}

pub(super) async fn reverse(admin: &Admin, options: &ReverseOptions) -> Ended {
    let ReverseOptions {
        definition,
        yes,
        dry_run,
        follow_retention,
        keep_grants,
    } = options;

    let name = &definition.mirror;
    let settings = settings::effective(definition, find(admin, name).await?.as_ref())?;
    let (source_id, check) = pass_check(admin, name, &settings, CheckPurpose::Reversal).await?;
    let topics = &check.reversible_topics;
    if topics.is_empty() {
        return Err(Failure::text(
            "The other cluster has no stopped copy of a selected topic that is writable here.",
        ));
    }

    let plan = make_plan(admin, topics, *follow_retention).await?;
    let has_loss = show_plan(admin, &plan, topics).await? || *follow_retention;

    if *follow_retention {
        say(
            "The topics take the retention of the other cluster, and will delete whatever that deletes.",
        )?;
    } else if !has_loss {
        say("No record is given up.")?;
    }

    let impossible = plan
        .iter()
        .filter(|(_, it)| it.change == Change::Impossible)
        .map(|((topic, _), _)| topic);
    let impossible: BTreeSet<_> = impossible.collect();
    if !impossible.is_empty() {
        return Err(Failure::text(format!(
            "Nothing was changed. The other cluster no longer knows where its copies of {} end, and a new copy would lack \
             the older records here. Leave these topics out, or add --follow-retention.",
            named(impossible)
        )));
    }

    // Until the mirror has compared the settings, the present policy could remove records that the other cluster keeps.
    let differing = Vec::from_iter(
        topics
            .iter()
            .filter(|it| !it.new_cleanup_policy.is_empty())
            .map(|it| &it.name),
    );

    if !differing.is_empty() && !follow_retention {
        return Err(Failure::text(format!(
            "Nothing was changed. Save the older records of {} that you need, and set the other cluster's cleanup.policy \
             here with kafka-configs. Or leave these topics out, or add --follow-retention.",
            named(differing)
        )));
    }

    settings::validate(&settings)?;

    if *dry_run || (has_loss && !yes) {
        raise_version(admin, MIRRORS_FROM, Execution::ValidateOnly).await?;
    }

    if *dry_run {
        say(DRY_RUN)?;
        return Ok(ExitCode::SUCCESS);
    }

    if check.own_grant_count > 0 && !keep_grants {
        return Err(Failure::text(format!(
            "Nothing was changed, because {} here may have been revoked in the other cluster. Remove what was revoked \
             with kafka-acls, and add --keep-grants for the rest.",
            counted(check.own_grant_count, "ACL")
        )));
    }

    if has_loss && !yes {
        return Err(Failure::text(UNCONFIRMED));
    }

    raise_version(admin, MIRRORS_FROM, Execution::Apply).await?;

    let results = admin
        .reverse_mirror(name, &source_id, &settings, topics, *follow_retention)
        .await?;
    let status = report(
        &results,
        &format!("These topics now belong to the mirror {name}, and are read-only"),
    )?;

    if *yes {
        let reversed = plan
            .into_iter()
            .filter(|((topic, _), _)| results.get(topic).is_some_and(Result::is_ok));
        carry_out(admin, name, reversed.collect()).await?;
    }

    Ok(status)
}

async fn make_plan(
    admin: &Admin,
    topics: &[ReversibleTopic],
    follows_retention: bool,
) -> Result<Plan, Failure> {
    let names = Vec::from_iter(topics.iter().map(|topic| topic.name.clone()));
    let partitions = admin.list_replicas(&names).await?.into_keys().collect();

    let starts = admin
        .list_all_offsets(&partitions, OffsetSpec::Earliest)
        .await?;
    let ends = admin.list_log_ends(&partitions).await?;
    let mut plan = Plan::new();
    for (topic, other) in topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(move |other| (topic, other)))
    {
        let partition = (topic.name.clone(), other.partition_index);
        if let Some((start, end)) = starts.get(&partition).zip(ends.get(&partition)) {
            let keeps_start = !follows_retention && !topic.is_repartition_topic;
            let mut planned =
                PartitionPlan::new(*start..*end, other, topic.is_compacted, keeps_start);

            if topic.is_repartition_topic {
                // Their application has processed and deleted these records, which is no loss.
                planned.new_start = *start;
            }

            plan.insert(partition, planned);
        }
    }

    Ok(plan)
}

/// Prints the plan, and returns whether it names a loss.
async fn show_plan(
    admin: &Admin,
    plan: &Plan,
    topics: &[ReversibleTopic],
) -> Result<bool, Failure> {
    let describe = |((topic, index), partition): (&(String, i32), &PartitionPlan)| {
        partition
            .describe()
            .map(|(offsets, effects)| [format!("{topic}-{index}"), offsets, effects])
    };
    let mut rows: Vec<_> = plan.iter().filter_map(describe).collect();
    for ((topic, index), partition) in plan
        .iter()
        .filter(|(_, it)| it.offsets.start < it.new_start)
    {
        let offsets = span(partition.offsets.start, partition.new_start);
        rows.push([
            format!("{topic}-{index}"),
            offsets,
            "the other cluster has deleted these".to_owned(),
        ]);
    }

    rows.sort();
    let has_loss = !rows.is_empty();
    show_table(["PARTITION", "DELETED-OFFSETS", "FURTHER-EFFECTS"], rows)?;

    if plan.values().any(|it| matches!(it.change, Change::Gap(_))) {
        say(FURTHER_GAPS)?;
        say(PARTIAL_TRANSACTIONS)?;
    }

    show_moved_groups(
        admin,
        &plan
            .iter()
            .filter_map(|(key, it)| Some((key.clone(), it.cut()?)))
            .collect(),
    )
    .await?;

    say("Groups get the offsets that they have in the other cluster.")?;

    let repartition_topics: Vec<_> = topics
        .iter()
        .filter(|it| it.is_repartition_topic)
        .map(|it| &it.name)
        .collect();

    if !repartition_topics.is_empty() {
        say(format!(
            "As repartition topics, these delete what the other cluster deletes: {}",
            named(repartition_topics)
        ))?;
    }

    let has_forgotten = |it: &ReversiblePartition| {
        it.log_start_offset > 0 && it.mirrored_end == it.log_start_offset
    };
    let forgotten = topics
        .iter()
        .filter(|it| !it.is_repartition_topic && it.partitions.iter().any(has_forgotten));
    let forgotten: Vec<_> = forgotten.map(|topic| &topic.name).collect();
    if !forgotten.is_empty() {
        say(format!(
            "The other cluster has deleted all its copies in partitions of {}. Older records that stay here may include \
             some that it never had, or has aborted.",
            named(forgotten)
        ))?;
    }

    for topic in topics
        .iter()
        .filter(|topic| !topic.new_cleanup_policy.is_empty())
    {
        let ReversibleTopic {
            name,
            new_cleanup_policy,
            ..
        } = topic;
        say(format!(
            "{name} has cleanup.policy={new_cleanup_policy} in the other cluster, which would also remove its older \
             records."
        ))?;
    }

    Ok(has_loss)
}

/// Recovers the partitions as they fail, until each has done so or has agreed with the other cluster.
async fn carry_out(admin: &Admin, name: &str, mut open: Plan) -> Result<(), Failure> {
    let mut wait = Wait::new(COMPARISON_MAX);
    let mut exceeding = Vec::new();
    loop {
        let mirror = require(admin, name).await?;
        let mut failed = BTreeMap::new();
        open.retain(|key @ (topic, index), plan| {
            let described = mirror
                .topics
                .get(topic)
                .filter(|it| it.follows_source() && it.is_settled);
            match described.and_then(|topic| topic.partitions.get(index)) {
                Some(MirroredPartition {
                    failure: Some(failure),
                    mirrored_end: Some(_),
                    ..
                }) => {
                    failed.insert(key.clone(), (plan.clone(), failure));
                    false
                }
                partition => partition.is_none_or(|it| it.contact_age.is_none()),
            }
        });

        let mut offsets = Offsets::new();

        if !failed.is_empty() {
            // Producers may have written between the plan and the reversal.
            for (key, end) in admin
                .list_log_ends(&failed.keys().cloned().collect())
                .await?
            {
                let (plan, failure) = &failed[&key];
                match failure.recovery_offset {
                    Some(offset) if plan.covers(failure, end) => {
                        offsets.insert(key, offset);
                    }
                    _ => exceeding.push(format!("{}-{}", key.0, key.1)),
                }
            }
        }

        if !offsets.is_empty() {
            for (topic, error) in admin
                .recover_mirror(name, &offsets)
                .await?
                .into_iter()
                .filter_map(|(it, result)| Some((it, result.err()?)))
            {
                print_notice(format!("{topic}: {}", error.message()));
                exceeding.push(topic);
            }
        }

        let awaited = named(open.keys().map(|(topic, index)| format!("{topic}-{index}")));
        if open.is_empty()
            || !wait
                .goes_on(&[format!("The leaders compare their logs: {awaited}")])
                .await
        {
            if !open.is_empty() {
                exceeding.push(awaited);
            }
            break;
        }
    }

    if exceeding.is_empty() {
        return Ok(());
    }

    Err(Failure::text(format!(
        "These have given up nothing, because that would exceed the plan or they have not answered: {}. \
         `dohle mirror recover --dry-run` shows what they need.",
        named(exceeding)
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(offsets: Range<i64>, log_start_offset: i64, mirrored_end: i64) -> PartitionPlan {
        PartitionPlan::new(
            offsets,
            &ReversiblePartition {
                log_start_offset,
                mirrored_end,
                ..Default::default()
            },
            false,
            true,
        )
    }

    #[test]
    fn older_records_are_never_part_of_a_plan() {
        assert_eq!(plan(0..10, 10, 10).change, Change::None);
        assert_eq!(
            plan(0..10, 5, 8).change,
            Change::Truncation {
                cut: 8,
                aborted_from: -1
            }
        );
        assert_eq!(plan(0..10, 9, 9).change, Change::Impossible);
        assert_eq!(plan(9..10, 5, 8).change, Change::NewCopy);
        assert_eq!(plan(0..10, 12, 12).change, Change::Gap(12));
    }

    #[test]
    fn failure_that_costs_more_than_the_plan_is_left_alone() {
        let diverged = |offset| PartitionFailure {
            cause: Some(MirrorFailureCause::Diverged),
            recovery_offset: Some(offset),
            keeps_records: false,
            message: String::new(),
        };

        let plan = plan(0..10, 0, 8);
        assert!(plan.covers(&diverged(8), 10));
        assert!(!plan.covers(&diverged(7), 10) && !plan.covers(&diverged(8), 11));
    }
}
