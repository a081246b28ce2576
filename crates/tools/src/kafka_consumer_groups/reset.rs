//! Changes the committed offsets of groups without members.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

use dohle_client::{Cluster, PartitionName, Route, end_offsets, offsets_from, start_offsets};
use dohle_protocol::ErrorCode;

use super::{parse_partitions, partitions_of, report};
use crate::groups::{Offsets, commit, committed, group};
use crate::offset_plan::{Plan, read_plan, require_leaders, start_time, warn_of_other_groups, write_plan};
use crate::options::Options;
use crate::tool::{Failure, warn};

pub(super) async fn reset(
    options: &Options,
    cluster: &mut Cluster,
    groups: Vec<String>,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let is_single = options.values("group").count() == 1;
    let only_group = options.values("group").next().filter(|_| is_single);
    let plan = options.value("from-file")?.map(|file| read_plan(file, only_group)).transpose()?;
    plan.iter().for_each(|plan| warn_of_other_groups(plan, |group| groups.iter().any(|id| id == group)));
    let mut results = BTreeMap::new();
    for id in groups {
        let route = match group(cluster, &id).await {
            Ok((route, group)) if ["Empty", "Dead"].contains(&group.state.as_str()) => route,
            Ok((_, group)) => {
                report(
                    out,
                    &format!(
                        "Assignments can only be reset if the group '{id}' is inactive, but the current state is {}.",
                        group.state
                    ),
                )?;
                results.insert(id, Offsets::new());
                continue;
            }
            // Offsets can be set before the group begins.
            Err(Failure::Client(error)) if error.code() == Some(ErrorCode::GroupIdNotFound) => {
                cluster.coordinator(dohle_client::CoordinatorKind::Group, &id).await?
            }
            Err(error) => return Err(Failure::text(format!("java.util.concurrent.ExecutionException: {error}"))),
        };
        let offsets = new_offsets(options, cluster, route, &id, plan.as_ref(), out).await?;
        if options.has("execute") {
            commit(cluster, route, &id, &offsets).await?;
        }
        results.insert(id, offsets);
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

/// The partitions that are reset.
async fn scope(
    options: &Options,
    cluster: &mut Cluster,
    current: &Offsets,
) -> Result<BTreeSet<PartitionName>, Failure> {
    if options.has("all-topics") {
        return Ok(current.keys().cloned().collect());
    }
    if !options.has("topic") && !options.has("from-file") {
        return Err(options.usage("One of the reset scopes should be defined: --all-topics, --topic."));
    }
    let mut partitions = BTreeSet::new();
    for topic in options.values("topic") {
        let known = partitions_of(cluster, topic.split(':').next().unwrap_or_default()).await;
        let known = known.map_err(|error| Failure::Text(error.message()))?;
        if topic.contains(':') {
            let asked = parse_partitions(topic).map_err(|wrong| options.usage(&wrong))?;
            let missing: Vec<_> =
                asked.iter().filter(|it| !known.contains(it)).map(|(t, i)| format!("{t}-{i}")).collect();
            if !missing.is_empty() {
                return Err(Failure::text(format!("The partitions \"{}\" do not exist", missing.join(","))));
            }
            partitions.extend(asked);
        } else {
            partitions.extend(known);
        }
    }
    Ok(partitions)
}

async fn new_offsets(
    options: &Options,
    cluster: &mut Cluster,
    route: Route,
    id: &str,
    plan: Option<&Plan>,
    out: &mut dyn Write,
) -> Result<Offsets, Failure> {
    let current: Offsets =
        committed(cluster, route, id).await?.into_iter().map(|(partition, it)| (partition, it.offset)).collect();
    let partitions = scope(options, cluster, &current).await?;
    cluster.begin("listOffsets");
    require_leaders(&end_offsets(cluster, &partitions).await?, &partitions)?;
    let mut wanted = Offsets::new();
    if options.has("to-earliest") {
        return Ok(start_offsets(cluster, &partitions).await?);
    } else if options.has("to-latest") {
        return Ok(end_offsets(cluster, &partitions).await?);
    } else if let Some(timestamp_ms) = start_time(options)? {
        return from_time(cluster, partitions, timestamp_ms, out).await;
    } else if options.has("to-current") {
        let without: BTreeSet<_> = partitions.iter().filter(|it| !current.contains_key(it)).cloned().collect();
        let mut offsets = end_offsets(cluster, &without).await?;
        offsets.extend(current.into_iter().filter(|(partition, _)| partitions.contains(partition)));
        return Ok(offsets);
    } else if let Some(offset) = options.number::<i64>("to-offset")? {
        wanted.extend(partitions.into_iter().map(|partition| (partition, offset)));
    } else if let Some(count) = options.number::<i64>("shift-by")? {
        for partition in partitions {
            let Some(offset) = current.get(&partition) else {
                let (topic, index) = partition;
                return Err(options.usage(&format!(
                    "Cannot shift offset for partition {topic}-{index} since there is no current committed offset"
                )));
            };
            wanted.insert(partition, offset.saturating_add(count));
        }
    } else if let Some(plan) = plan {
        match plan.get(id) {
            Some(offsets) => wanted.clone_from(offsets),
            None => report(out, &format!("No reset plan for group {id} found"))?,
        }
    } else {
        return Err(options.usage(
            "Option '[reset-offsets]' requires one of the following scenarios: [[by-duration], [to-latest], [to-current], \
             [to-earliest], [to-offset], [shift-by], [from-file], [to-datetime]]",
        ));
    }
    within_logs(cluster, wanted).await
}

/// The offsets of the first records from a point in time on. Where there are none, the partition's end.
async fn from_time(
    cluster: &mut Cluster,
    partitions: BTreeSet<PartitionName>,
    timestamp_ms: i64,
    out: &mut dyn Write,
) -> Result<Offsets, Failure> {
    let mut offsets = offsets_from(cluster, &partitions, timestamp_ms).await?;
    let without: BTreeSet<_> = partitions.into_iter().filter(|it| !offsets.contains_key(it)).collect();
    for (topic, index) in &without {
        writeln!(out, "\nWarn: Partition {index} from topic {topic} is empty. Falling back to latest known offset.")?;
    }
    offsets.extend(end_offsets(cluster, &without).await?);
    Ok(offsets)
}

/// Moves offsets outside of their logs to the nearest end.
async fn within_logs(cluster: &mut Cluster, wanted: Offsets) -> Result<Offsets, Failure> {
    let partitions: BTreeSet<_> = wanted.keys().cloned().collect();
    let (starts, ends) = (start_offsets(cluster, &partitions).await?, end_offsets(cluster, &partitions).await?);
    require_leaders(&starts, &partitions)?;
    require_leaders(&ends, &partitions)?;
    let mut offsets = Offsets::new();
    for (partition, offset) in wanted {
        let (start, end) = (starts[&partition], ends[&partition]);
        let (topic, index) = &partition;
        if offset > end {
            warn(&format!(
                "New offset ({offset}) is higher than latest offset for topic partition {topic}-{index}. Value will be set to {end}"
            ));
        } else if offset < start {
            warn(&format!(
                "New offset ({offset}) is lower than earliest offset for topic partition {topic}-{index}. Value will be set to {start}"
            ));
        }
        offsets.insert(partition, offset.clamp(start, end.max(start)));
    }
    Ok(offsets)
}
