//! Changes the committed offsets of groups without members.

use std::collections::BTreeSet;
use std::io::Write;

use dohle_client::admin::{OffsetReset, OffsetResetPlan, Offsets, ResetScope, ResetTarget, all};
use dohle_client::{Admin, PartitionName};
use dohle_protocol::ErrorCode;

use super::{parse_partitions, partitions_of, report};
use crate::java;
use crate::offset_plan::{Plan, read_plan, reset_target, warn_of_other_groups, write_plan};
use crate::options::Options;
use crate::tool::{Failure, warn};

pub(super) async fn reset(
    options: &Options,
    admin: &Admin,
    groups: Vec<String>,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let is_single = options.values("group").count() == 1;
    let only_group = options.values("group").next().filter(|_| is_single);
    let plan = options.value("from-file")?.map(|file| read_plan(file, only_group)).transpose()?;
    plan.iter().for_each(|plan| warn_of_other_groups(plan, |group| groups.iter().any(|id| id == group)));
    let mut results: Plan = groups.iter().map(|id| (id.clone(), Offsets::new())).collect();
    let inactive = inactive(admin, groups, out).await?;
    if !inactive.is_empty() {
        let scope = scope(options, admin).await?;
        let target = target(options, plan)?;
        // All are planned before any changes, so that a mistake leaves no half of a reset.
        let plans = all(admin.plan_offset_reset(&inactive, &scope, &target).await)?;
        for (id, plan) in &plans {
            review(options, id, plan, &target, out)?;
            results.insert(id.clone(), plan.iter().map(|(partition, it)| (partition.clone(), it.offset)).collect());
        }
        if options.has("execute") {
            all(admin.apply_offset_reset(&plans).await)?;
        }
    }
    if options.has("export") {
        write_plan(&results, !is_single, out)?;
        return Ok(writeln!(out)?);
    }
    if results.is_empty() {
        return Ok(writeln!(out)?);
    }
    let width = |lengths: &mut dyn Iterator<Item = usize>| lengths.max().unwrap_or(0).max(15);
    let group_width = width(&mut results.keys().map(String::len));
    let topic_width = width(&mut results.values().flat_map(Offsets::keys).map(|(topic, _)| topic.len()));
    write!(out, "\n{:group_width$} {:topic_width$} {:10} NEW-OFFSET", "GROUP", "TOPIC", "PARTITION")?;
    for (id, offsets) in &results {
        for ((topic, index), offset) in offsets {
            write!(out, "\n{id:group_width$} {topic:topic_width$} {index:<10} {offset}")?;
        }
    }
    Ok(writeln!(out)?)
}

/// Returns the groups without members, and reports the others.
async fn inactive(admin: &Admin, groups: Vec<String>, out: &mut dyn Write) -> Result<Vec<String>, Failure> {
    let mut inactive = Vec::new();
    for (id, described) in admin.describe_consumer_groups(&groups).await {
        match described {
            Ok(group) if group.is_active() => {
                let condition = format!("the group '{id}' is inactive, but the current state is {}", group.state);
                report(out, &format!("Assignments can only be reset if {condition}."))?;
            }
            // Offsets can be set before the group exists.
            Err(error) if error.code() != Some(ErrorCode::GroupIdNotFound) => {
                return Err(Failure::text(format!("java.util.concurrent.ExecutionException: {error}")));
            }
            _ => inactive.push(id),
        }
    }
    Ok(inactive)
}

/// The partitions that are reset.
async fn scope(options: &Options, admin: &Admin) -> Result<ResetScope, Failure> {
    if options.has("all-topics") {
        return Ok(ResetScope::Committed);
    }
    if !options.has("topic") && !options.has("from-file") {
        return Err(options.usage("One of the reset scopes should be defined: --all-topics, --topic."));
    }
    let names: Vec<_> = options.values("topic").map(|it| it.split(':').next().unwrap_or_default().to_owned()).collect();
    let described = all(admin.describe_topics(&names).await).map_err(|error| Failure::Text(error.message()))?;
    let mut partitions = BTreeSet::new();
    for (topic, name) in options.values("topic").zip(&names) {
        let known: BTreeSet<PartitionName> = partitions_of(name, &described[name]).collect();
        if !topic.contains(':') {
            partitions.extend(known);
            continue;
        }
        let asked = parse_partitions(topic).map_err(|wrong| options.usage(&wrong))?;
        let missing: Vec<_> = asked.iter().filter(|it| !known.contains(it)).map(java::partition).collect();
        if !missing.is_empty() {
            return Err(Failure::text(format!("The partitions \"{}\" do not exist", missing.join(","))));
        }
        partitions.extend(asked);
    }
    Ok(ResetScope::Partitions(partitions))
}

fn target(options: &Options, plan: Option<Plan>) -> Result<ResetTarget, Failure> {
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
fn review(
    options: &Options,
    id: &str,
    plan: &OffsetResetPlan,
    target: &ResetTarget,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    if matches!(target, ResetTarget::Listed(groups) if !groups.contains_key(id)) {
        report(out, &format!("No reset plan for group {id} found"))?;
    }
    for ((topic, index), OffsetReset { committed, wanted, offset, .. }) in plan {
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
                let relation = if wanted > offset { "higher than latest" } else { "lower than earliest" };
                warn(&format!(
                    "New offset ({wanted}) is {relation} offset for topic partition {topic}-{index}. Value will be set to {offset}"
                ));
            }
            _ => {}
        }
    }
    Ok(())
}
