//! The verbs that give up records: `recover` and `reverse`. Without `--truncate`, they only say which.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;

use dohle_client::Admin;
use dohle_client::admin::mirrors::{
    CheckPurpose, MirrorFailureCause, MirrorOperation, PartitionFailure, ReversibleTopic, TopicSelection,
};
use dohle_client::admin::{Execution, OffsetSpec, counted};

use super::creation::{pass_check, raise_version};
use super::description::show_table;
use super::options::{RecoverOptions, ReverseOptions};
use super::{find, report, say, settings, tell};
use crate::tool::{Ended, Failure};

const UNCONFIRMED: &str = "Nothing was changed. Save the records that you need, and add --truncate to give them up.";

pub(super) async fn recover(admin: &Admin, options: &RecoverOptions) -> Ended {
    let mirror = options.selection.describe(admin).await?;
    if let Some(index) = options.partition.iter().find(|index| mirror.failures().all(|it| it.1 != **index)) {
        return Err(Failure::text(format!("Partition {index} of these topics has not failed.")));
    }
    let failures = mirror.failures().filter(|it| options.partition.is_empty() || options.partition.contains(&it.1));
    let (recoverable, others): (Vec<_>, Vec<_>) =
        failures.partition(|(.., failure)| failure.cause.is_some_and(MirrorFailureCause::is_recoverable));
    for (topic, index, failure) in &others {
        tell(format!("{topic}-{index} cannot be recovered. {} {}", failure.message, failure.remedy()));
    }
    let mut status = ExitCode::SUCCESS;
    if !recoverable.is_empty() {
        show_losses(admin, &recoverable).await?;
        if !options.truncate {
            return Err(Failure::text(UNCONFIRMED));
        }
        // Partitions that fail meanwhile were not shown, and so are not meant.
        let mut topics = TopicSelection::new();
        for (topic, index, _) in recoverable {
            topics.entry(topic.to_owned()).or_default().get_or_insert_default().push(index);
        }
        status =
            report(&admin.change_mirror(&mirror.name, MirrorOperation::Recover, Some(&topics)).await?, "Recovering")?;
    } else if others.is_empty() {
        say("No partition has failed.")?;
    }
    Ok(if others.is_empty() { status } else { ExitCode::FAILURE })
}

async fn show_losses(admin: &Admin, failures: &[(&str, i32, &PartitionFailure)]) -> Result<(), Failure> {
    let partitions: BTreeSet<_> = failures.iter().map(|(topic, index, _)| ((*topic).to_owned(), *index)).collect();
    let starts = admin.list_all_offsets(&partitions, OffsetSpec::Earliest).await?;
    let ends = admin.list_all_offsets(&partitions, OffsetSpec::Latest).await?;
    let rows = failures.iter().map(|(topic, index, failure)| {
        let partition = ((*topic).to_owned(), *index);
        let (start, end, next) = (starts[&partition], ends[&partition], failure.recovery_offset.unwrap_or(0));
        let first = if failure.cause == Some(MirrorFailureCause::Diverged) { next.max(start) } else { start };
        [
            format!("{topic}-{index}"),
            failure.cause_name().to_owned(),
            span(first, end),
            span(end, next),
            next.to_string(),
        ]
    });
    Ok(show_table(["PARTITION", "CAUSE", "DELETED-OFFSETS", "SKIPPED-OFFSETS", "CONTINUES-AT"], rows)?)
}

fn span(start: i64, end: i64) -> String {
    if start < end { format!("{start} to {}", end - 1) } else { "none".to_owned() }
}

pub(super) async fn reverse(admin: &Admin, options: &ReverseOptions) -> Ended {
    let ReverseOptions { definition, truncate, keep_grants } = options;
    let name = &definition.mirror;
    let settings = settings::effective(definition, find(admin, name).await?.as_ref())?;
    let (source_id, check) = pass_check(admin, name, &settings, CheckPurpose::Reversal).await?;
    let topics = &check.reversible_topics;
    if topics.is_empty() {
        return Err(Failure::text("The other cluster has no stopped copy of a selected topic that is writable here."));
    }
    if check.own_grant_count > 0 && !keep_grants {
        return Err(Failure::text(format!(
            "Nothing was changed, because {} here may have been revoked in the other cluster. Remove what was revoked \
             with kafka-acls, and add --keep-grants for the rest.",
            counted(check.own_grant_count, "ACL")
        )));
    }
    let uncopied = count_uncopied(admin, topics).await?;
    if !uncopied.is_empty() {
        show_table(
            ["TOPIC", "RECORDS-ONLY-HERE"],
            uncopied.into_iter().map(|(topic, count)| [topic, count.to_string()]),
        )?;
        say("They begin at the MIRRORED-END that `dohle mirror describe --partitions` shows for the other cluster.")?;
        if !truncate {
            return Err(Failure::text(UNCONFIRMED));
        }
    }
    raise_version(admin, Execution::Apply).await?;
    let results = admin.reverse_mirror(name, &source_id, &settings, topics, *truncate).await?;
    report(&results, &format!("These topics now belong to the mirror {name}, and are read-only"))
}

/// The topics that end beyond what the other cluster has copied, each with the number of these offsets.
async fn count_uncopied(admin: &Admin, topics: &[ReversibleTopic]) -> Result<BTreeMap<String, i64>, Failure> {
    let mut counts: BTreeMap<_, _> = topics.iter().map(|it| (it.name.clone(), -it.mirrored_end_sum.max(0))).collect();
    let partitions = admin.list_replicas(&Vec::from_iter(counts.keys().cloned())).await?.into_keys().collect();
    for ((topic, _), end) in admin.list_all_offsets(&partitions, OffsetSpec::Latest).await? {
        counts.entry(topic).and_modify(|count| *count = count.saturating_add(end));
    }
    counts.retain(|_, count| *count > 0);
    Ok(counts)
}
