//! The verb `recover`, and what its plan has in common with that of `reverse`.

use std::collections::BTreeSet;
use std::process::ExitCode;

use dohle_client::Admin;
use dohle_client::admin::mirrors::{MirrorDescription, MirrorFailureCause, PartitionFailure};
use dohle_client::admin::{OffsetSpec, Offsets};

use super::description::show_table;
use super::options::RecoverOptions;
use super::{print_notice, report, say};
use crate::tool::{Ended, Failure};

pub(super) const UNCONFIRMED: &str =
    "Nothing was changed. Save the records that you need, and add --yes to give them up.";
pub(super) const DRY_RUN: &str = "Nothing was changed, because of --dry-run.";
pub(super) const FURTHER_GAPS: &str = "Until it has caught up, a partition that skips offsets or is copied again also skips \
    whatever the source deletes before it is copied. Its leader logs these offsets. Deleted records come back only if \
    the source still has them.";
pub(super) const PARTIAL_TRANSACTIONS: &str = "Readers can see only a part of a transaction that has records before or \
    among the skipped offsets, even with read_committed.";

pub(super) async fn recover(admin: &Admin, options: &RecoverOptions) -> Ended {
    let mirror = options.selection.describe(admin).await?;
    if let Some(index) = options
        .partition
        .iter()
        .find(|index| mirror.failures().all(|it| it.1 != **index))
    {
        return Err(Failure::text(format!(
            "Partition {index} of these topics has not failed."
        )));
    }

    let failures = mirror
        .failures()
        .filter(|it| options.partition.is_empty() || options.partition.contains(&it.1));
    let (recoverable, others): (Vec<_>, Vec<_>) = failures
        .partition(|(topic, index, failure)| is_recoverable(&mirror, topic, *index, failure));
    for (topic, index, failure) in &others {
        print_notice(format!(
            "{topic}-{index} cannot be recovered. {} {}",
            failure.message,
            failure.remedy()
        ));
    }

    let mut status = ExitCode::SUCCESS;

    if !recoverable.is_empty() {
        // Partitions that fail meanwhile, or fail again, were not shown, and so are not meant.
        let offsets = show_plan(admin, &recoverable).await?;

        if options.dry_run {
            say(DRY_RUN)?;
        } else if options.yes {
            status = report(
                &admin.recover_mirror(&mirror.name, &offsets).await?,
                "Recovering",
            )?;
        } else {
            return Err(Failure::text(UNCONFIRMED));
        }
    } else if others.is_empty() {
        say("No partition has failed.")?;
    }

    Ok(if others.is_empty() {
        status
    } else {
        ExitCode::FAILURE
    })
}

/// Whether a failed partition can be recovered. A recovery that neither removes nor skips anything would only fail
/// again.
fn is_recoverable(
    mirror: &MirrorDescription,
    topic: &str,
    index: i32,
    failure: &PartitionFailure,
) -> bool {
    let skips = failure.recovery_offset > mirror.topics[topic].partitions[&index].mirrored_end;
    failure
        .cause
        .is_some_and(MirrorFailureCause::is_recoverable)
        && (skips || !failure.keeps_records)
}

/// Returns the offsets at which the partitions would continue.
async fn show_plan(
    admin: &Admin,
    failures: &[(&str, i32, &PartitionFailure)],
) -> Result<Offsets, Failure> {
    let partitions: BTreeSet<_> = failures
        .iter()
        .map(|(topic, index, _)| ((*topic).to_owned(), *index))
        .collect();
    let starts = admin
        .list_all_offsets(&partitions, OffsetSpec::Earliest)
        .await?;
    let ends = admin.list_log_ends(&partitions).await?;
    let mut rows = Vec::new();

    let mut offsets = Offsets::new();
    let mut cuts = Offsets::new();
    let mut may_skip_more = false;
    for (topic, index, failure) in failures {
        let partition = ((*topic).to_owned(), *index);
        let start = starts[&partition];
        let end = ends[&partition];
        let next = failure.recovery_offset.unwrap_or(0);
        let first = match failure.cause {
            _ if failure.keeps_records => end,
            Some(MirrorFailureCause::Diverged) => next.max(start),
            _ => start,
        };
        may_skip_more |= first == start || failure.cause == Some(MirrorFailureCause::Overtaken);

        let cause = failure.cause_name().to_owned();
        rows.push([
            format!("{topic}-{index}"),
            cause,
            span(first, end),
            span(end, next),
            next.to_string(),
        ]);

        if next < end {
            cuts.insert(partition.clone(), next);
        }

        offsets.insert(partition, next);
    }

    show_table(
        [
            "PARTITION",
            "CAUSE",
            "DELETED-OFFSETS",
            "SKIPPED-OFFSETS",
            "CONTINUES-AT",
        ],
        rows,
    )?;

    for (topic, index, failure) in failures {
        let aborts = failure.keeps_records && failure.cause == Some(MirrorFailureCause::Overtaken);
        let consequence = if aborts {
            " Transactions that are open at the gap will be aborted."
        } else {
            ""
        };
        say(format!("{topic}-{index}: {}{consequence}", failure.message))?;
    }

    if may_skip_more {
        say(FURTHER_GAPS)?;
    }

    if failures.iter().any(|(.., failure)| failure.keeps_records) {
        say(PARTIAL_TRANSACTIONS)?;
    }

    show_moved_groups(admin, &cuts).await?;
    Ok(offsets)
}

pub(super) fn span(start: i64, end: i64) -> String {
    if start < end {
        format!("{start} to {}", end - 1)
    } else {
        "none".to_owned()
    }
}

/// Shows the groups whose offsets lie beyond the `cuts`, and so move back to these.
pub(super) async fn show_moved_groups(admin: &Admin, cuts: &Offsets) -> Result<(), Failure> {
    if cuts.is_empty() {
        return Ok(());
    }

    let listed = match admin.list_groups(&[], &[]).await {
        Ok(listed) => listed,
        Err(error) => {
            return Ok(say(format!(
                "It is unknown which groups move back. {}",
                error.message()
            ))?);
        }
    };

    let (shares, others): (Vec<_>, Vec<_>) = listed
        .into_iter()
        .partition(|group| group.group_type.eq_ignore_ascii_case("share"));
    let [shares, others] =
        [shares, others].map(|groups| Vec::from_iter(groups.into_iter().map(|it| it.group_id)));

    let mut positions = Vec::new();
    for (id, offsets) in admin.list_consumer_group_offsets(&others).await {
        positions.push((
            id,
            offsets
                .map(|all| Offsets::from_iter(all.into_iter().map(|(key, it)| (key, it.offset)))),
        ));
    }

    for (id, offsets) in admin.list_share_group_offsets(&shares).await {
        let starts = offsets.map(|all| {
            all.into_iter()
                .filter_map(|(key, it)| Some((key, it.ok()??.start_offset)))
        });
        positions.push((id, starts.map(Offsets::from_iter)));
    }

    let mut rows = Vec::new();
    for (id, offsets) in positions {
        let Ok(offsets) = offsets else {
            rows.push([
                id,
                "unknown".to_owned(),
                "unknown".to_owned(),
                "unknown".to_owned(),
            ]);

            continue;
        };

        for (partition @ (topic, index), offset) in &offsets {
            let cut = cuts.get(partition).filter(|cut| *cut < offset);
            rows.extend(cut.map(|cut| {
                [
                    id.clone(),
                    format!("{topic}-{index}"),
                    offset.to_string(),
                    cut.to_string(),
                ]
            }));
        }
    }

    Ok(show_table(
        ["GROUP", "PARTITION", "OFFSET", "MOVES-BACK-TO"],
        rows,
    )?)
}
