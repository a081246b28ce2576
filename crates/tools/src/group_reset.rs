//! The parts of `--reset-offsets` that are the same for all types of groups.

use std::collections::BTreeSet;
use std::io::Write;

use dohle_client::admin::{OffsetReset, OffsetResetPlan, Offsets, ResetScope, ResetTarget, all};
use dohle_client::{Admin, PartitionName};

use crate::groups::{parse_partitions, partitions_of, report};
use crate::java;
use crate::offset_plan::{Plan, reset_target, write_plan};
use crate::options::Options;
use crate::tool::{Failure, warn};

/// The partitions that are reset.
pub(crate) async fn scope(options: &Options, admin: &Admin) -> Result<ResetScope, Failure> {
    if options.has("all-topics") {
        return Ok(ResetScope::Committed);
    }

    if !options.has("topic") && !options.has("from-file") {
        return Err(
            options.usage("One of the reset scopes should be defined: --all-topics, --topic.")
        );
    }

    named_partitions(options, "topic", admin)
        .await
        .map(ResetScope::Partitions)
}

/// The partitions that the values of `option` name, as `TOPIC` or `TOPIC:0,1`. All of them must exist.
pub(crate) async fn named_partitions(
    options: &Options,
    option: &str,
    admin: &Admin,
) -> Result<BTreeSet<PartitionName>, Failure> {
    let names: Vec<_> = options
        .values(option)
        .map(|it| it.split(':').next().unwrap_or_default().to_owned())
        .collect();
    let described =
        all(admin.describe_topics(&names).await).map_err(|error| Failure::Text(error.message()))?;

    let mut partitions = BTreeSet::new();
    for (topic, name) in options.values(option).zip(&names) {
        let known: BTreeSet<PartitionName> = partitions_of(name, &described[name]).collect();

        if !topic.contains(':') {
            partitions.extend(known);
            continue;
        }

        let asked = parse_partitions(topic).map_err(|wrong| options.usage(&wrong.to_string()))?;
        let missing: Vec<_> = asked
            .iter()
            .filter(|it| !known.contains(it))
            .map(java::partition)
            .collect();

        if !missing.is_empty() {
            return Err(Failure::text(format!(
                "The partitions \"{}\" do not exist",
                missing.join(",")
            )));
        }

        partitions.extend(asked);
    }

    Ok(partitions)
}

pub(crate) fn target(options: &Options, plan: Option<Plan>) -> Result<ResetTarget, Failure> {
    if options.has("to-current") {
        return Ok(ResetTarget::Current);
    }

    reset_target(options)?.or(plan.map(ResetTarget::Listed)).ok_or_else(|| {
        options.usage(
            "Option '[reset-offsets]' requires one of the following scenarios: [[by-duration], [to-latest], [to-current], \
             [to-earliest], [to-offset], [shift-by], [from-file], [to-datetime]]",
        )
    })
}

/// Says where the offsets of a group are not those that were asked for. Refuses to shift an offset that does not exist.
pub(crate) fn review(
    options: &Options,
    id: &str,
    plan: &OffsetResetPlan,
    target: &ResetTarget,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    if matches!(target, ResetTarget::Listed(groups) if !groups.contains_key(id)) {
        report(out, &format!("No reset plan for group {id} found."))?;
    }

    for (
        (topic, index),
        OffsetReset {
            committed,
            wanted,
            offset,
            ..
        },
    ) in plan
    {
        match (target, wanted) {
            (ResetTarget::ShiftBy(_), _) if committed.is_none() => {
                return Err(options.usage(&format!(
                    "Cannot shift offset for partition {topic}-{index} since there is no current committed offset"
                )));
            }
            (ResetTarget::Timestamp(_), None) => {
                writeln!(
                    out,
                    "\nWarn: Partition {index} from topic {topic} is empty. Falling back to latest known offset."
                )?;
            }
            (_, Some(wanted)) if wanted != offset => {
                let relation = if wanted > offset {
                    "higher than latest"
                } else {
                    "lower than earliest"
                };
                warn(&format!(
                    "New offset ({wanted}) is {relation} offset for topic partition {topic}-{index}. Value will be set to {offset}"
                ));
            }
            _ => {}
        }
    }

    Ok(())
}

pub(crate) fn new_offsets(plan: &OffsetResetPlan) -> Offsets {
    plan.iter()
        .map(|(partition, reset)| (partition.clone(), reset.offset))
        .collect()
}

/// Writes the new offsets as a table, or as CSV with `--export`, whose lines begin with the group if it `names_groups`.
pub(crate) fn write_offsets(
    options: &Options,
    results: &Plan,
    names_groups: bool,
    out: &mut dyn Write,
) -> std::io::Result<()> {
    if options.has("export") {
        write_plan(results, names_groups, out)?;
        return writeln!(out);
    }
    if results.is_empty() {
        return writeln!(out);
    }

    let width = |lengths: &mut dyn Iterator<Item = usize>| lengths.max().unwrap_or(0).max(15);
    let group_width = width(&mut results.keys().map(String::len));
    let topic_width = width(
        &mut results
            .values()
            .flat_map(Offsets::keys)
            .map(|(topic, _)| topic.len()),
    );

    write!(
        out,
        "\n{:group_width$} {:topic_width$} {:10} NEW-OFFSET",
        "GROUP", "TOPIC", "PARTITION"
    )?;

    for (id, offsets) in results {
        for ((topic, index), offset) in offsets {
            write!(
                out,
                "\n{id:group_width$} {topic:topic_width$} {index:<10} {offset}"
            )?;
        }
    }

    writeln!(out)
}
