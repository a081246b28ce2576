//! Changes the committed offsets of streams groups without members, and deletes their internal topics.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};

use dohle_client::admin::{
    OffsetResetPlan, Offsets, ResetScope, ResetTarget, StreamsGroupDescription, all,
};
use dohle_client::{Admin, ClientError};
use dohle_protocol::ErrorCode;

use super::deletion::{TopicsOfGroups, delete_topics, internal_topics};
use crate::group_reset::{named_partitions, new_offsets, review, target};
use crate::groups::{report, wrapped};
use crate::offset_plan::{Plan, read_plan, warn_of_other_groups, write_plan};
use crate::options::Options;
use crate::tool::{Failure, warn};

/// The groups without members.
#[derive(Default)]
struct InactiveGroups {
    streams: BTreeMap<String, StreamsGroupDescription>,
    /// The groups that are not streams groups yet. Offsets can be set before an application has started with this
    /// protocol.
    others: Vec<String>,
}

pub(super) async fn reset(
    options: &Options,
    admin: &Admin,
    ids: &[String],
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let is_single = options.values("group").count() == 1;
    let only_group = if is_single {
        options.values("group").next()
    } else {
        None
    };
    let listed = options
        .value("from-file")?
        .map(|file| read_plan(file, only_group))
        .transpose()?;
    if let Some(listed) = &listed {
        warn_of_other_groups(listed, |group| ids.iter().any(|id| id == group));
    }

    let mut results: Plan = ids.iter().map(|id| (id.clone(), Offsets::new())).collect();
    let groups = inactive_groups(options, admin, ids, out).await?;
    let input: BTreeSet<&String> = groups
        .streams
        .values()
        .flat_map(StreamsGroupDescription::input_topics)
        .collect();

    if let Some(topic) = options
        .values("delete-internal-topic")
        .find(|name| input.iter().any(|it| it == name))
    {
        // Kafka's tool deletes any topic.
        return Err(Failure::text(format!(
            "--delete-internal-topic names the input topic {topic}. Nothing was changed."
        )));
    }

    if !groups.streams.is_empty() || !groups.others.is_empty() {
        // All are planned before any changes, so that a mistake leaves no half of a reset.
        let plans = plan(options, admin, &groups, listed, out).await?;
        results.extend(
            plans
                .iter()
                .map(|(id, plan)| (id.clone(), new_offsets(plan))),
        );

        if options.has("execute") {
            all(admin.apply_offset_reset(&plans).await)
                .map_err(|error| Failure::Text(error.message()))?;
            delete_internal_topics(options, admin, &groups, plans.keys(), out).await?;
        }
    }

    if options.has("export") {
        write_plan(&results, !is_single, out)?;
    } else {
        write_table(&results, out)?;
    }

    Ok(writeln!(out)?)
}

/// Reports the groups with members.
async fn inactive_groups(
    options: &Options,
    admin: &Admin,
    ids: &[String],
    out: &mut dyn Write,
) -> Result<InactiveGroups, Failure> {
    let mut groups = InactiveGroups::default();
    for (id, described) in admin.describe_streams_groups(ids).await {
        match described {
            Ok(group) if group.is_active() => {
                let condition = format!(
                    "the group '{id}' is inactive, but the current state is {}",
                    group.state
                );
                report(
                    out,
                    &format!("Assignments can only be reset if {condition}."),
                )?;
            }
            Ok(group) => {
                groups.streams.insert(id, group);
            }
            // Without a topology, the input topics are not known.
            Err(error)
                if error.code() == Some(ErrorCode::GroupIdNotFound)
                    && !options.has("all-input-topics") =>
            {
                warn(&format!(
                    "'{id}' is no streams group. Its offsets are treated as those of a consumer group"
                ));
                groups.others.push(id);
            }
            Err(error) => return Err(wrapped(&error)),
        }
    }

    Ok(groups)
}

/// Leaves out the groups for which the command makes no sense, and reports them. They keep their internal topics, too.
async fn plan(
    options: &Options,
    admin: &Admin,
    groups: &InactiveGroups,
    listed: Option<Plan>,
    out: &mut dyn Write,
) -> Result<BTreeMap<String, OffsetResetPlan>, Failure> {
    if !["all-input-topics", "input-topic", "from-file"]
        .iter()
        .any(|scope| options.has(scope))
    {
        return Err(options.usage(
            "One of the reset scopes should be defined: --all-input-topics, --input-topic.",
        ));
    }

    let target = target(options, listed)?;
    let planned = if options.has("all-input-topics") {
        admin
            .plan_input_offset_reset(&groups.streams, &target)
            .await
    } else {
        let scope = ResetScope::Partitions(named_partitions(options, "input-topic", admin).await?);
        let ids: Vec<String> = groups
            .streams
            .keys()
            .chain(&groups.others)
            .cloned()
            .collect();

        admin.plan_offset_reset(&ids, &scope, &target).await
    };

    let mut plans = BTreeMap::new();
    for (id, plan) in all(planned).map_err(|error| Failure::Text(error.message()))? {
        let is_listed = matches!(target, ResetTarget::Listed(_));
        if !is_listed && plan.values().any(|reset| reset.committed.is_none()) {
            report(
                out,
                &format!("One or more topics are not part of the group '{id}'."),
            )?;
            continue;
        }

        review(options, &id, &plan, &target, out)?;

        if !(is_listed && plan.is_empty()) {
            plans.insert(id, plan);
        }
    }

    Ok(plans)
}

/// Deletes the topics that the options name, for the groups whose offsets are `reset`.
async fn delete_internal_topics(
    options: &Options,
    admin: &Admin,
    groups: &InactiveGroups,
    reset: impl Iterator<Item = &String>,
    out: &mut dyn Write,
) -> io::Result<()> {
    let named: BTreeSet<String> = options
        .values("delete-internal-topic")
        .map(str::to_owned)
        .collect();
    let deletes_all = options.has("delete-all-internal-topics");
    if named.is_empty() && !deletes_all {
        return Ok(());
    }

    let mut topics = TopicsOfGroups::new();
    for id in reset {
        let Some(group) = groups.streams.get(id) else {
            warn(&format!(
                "No internal topic of '{id}' is deleted, because it is no streams group"
            ));
            continue;
        };

        let inferred = if deletes_all {
            internal_topics(id, group, out)?
        } else {
            BTreeSet::new()
        };
        topics.insert(id.clone(), &named | &inferred);
    }

    for (id, errors) in delete_topics(admin, &topics).await {
        let is_missing =
            |error: &&ClientError| error.code() == Some(ErrorCode::UnknownTopicOrPartition);
        let cause = match errors.values().find(|error| !is_missing(error)) {
            Some(error) => format!("due to {error}"),
            None => "because the topics do not exist.".to_owned(),
        };
        report(
            out,
            &format!("Deleting internal topics for group '{id}' failed {cause}"),
        )?;
    }

    Ok(())
}

fn write_table(results: &Plan, out: &mut dyn Write) -> io::Result<()> {
    let mut write = |[group, topic, index, offset]: [&str; 4]| {
        write!(out, "\n{group:30} {topic:30} {index:10} {offset:15}")
    };

    if !results.is_empty() {
        write(["GROUP", "TOPIC", "PARTITION", "NEW-OFFSET"])?;
    }

    for (id, offsets) in results {
        for ((topic, index), offset) in offsets {
            write([id, topic, &index.to_string(), &offset.to_string()])?;
        }
    }

    Ok(())
}
