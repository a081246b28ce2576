//! Shows a plan.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::time::Duration;

use chrono::DateTime;
use dohle_config::ServerConfig;
use dohle_metadata::joining::is_tiered;
use dohle_metadata::{Image, TopicImage};
use dohle_model::PartitionIndex;
use dohle_model::readable::{rounded_time, size};
use serde_json::{Value, json};

use super::image::replication_factor;
use super::{OFFSETS_TOPIC, Plan, SHARE_STATE_TOPIC};
use crate::recover::paused_mirror;

const INTERNAL_TOPICS: [&str; 3] = [OFFSETS_TOPIC, "__transaction_state", SHARE_STATE_TOPIC];
const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";

pub(super) fn time(ms: i64) -> String {
    DateTime::from_timestamp(ms / 1000, 0)
        .map_or_else(|| format!("{ms} ms"), |time| time.to_string())
}

fn time_and_age(ms: i64, now_ms: i64) -> String {
    let seconds = u64::try_from(now_ms.saturating_sub(ms) / 1000).unwrap_or(0);
    format!(
        "{}, {} ago",
        time(ms),
        rounded_time(Duration::from_secs(seconds))
    )
}

fn section(out: &mut dyn Write, title: &str, lines: &[String]) -> io::Result<()> {
    if lines.is_empty() {
        Ok(())
    } else {
        writeln!(out, "{title}:\n  {}", lines.join("\n  "))
    }
}

/// A line with the names of some topics. `None` if there are none.
fn topics(plan: &Plan, title: &str, is_meant: impl Fn(&TopicImage) -> bool) -> Option<String> {
    let names: Vec<&str> = plan
        .image
        .topics()
        .filter(|it| is_meant(it))
        .map(|it| it.name.as_str())
        .collect();

    (!names.is_empty()).then(|| format!("{title}: {}", names.join(", ")))
}

/// Prints the plan. `brokers` is the size of the new cluster, or 0 if that is unknown.
pub(super) fn show(
    plan: &Plan,
    config: &ServerConfig,
    brokers: usize,
    now_ms: i64,
    out: &mut dyn Write,
) -> io::Result<()> {
    let users: BTreeSet<&str> = plan
        .image
        .accounts()
        .credentials()
        .map(|(name, ..)| name)
        .collect();

    writeln!(
        out,
        "The metadata is of {} (topics: {}, users: {}, ACLs: {}).",
        time_and_age(plan.metadata.taken_at_ms, now_ms),
        plan.image
            .topics()
            .filter(|topic| !INTERNAL_TOPICS.contains(&topic.name.as_str()))
            .count(),
        users.len(),
        plan.image.acls().iter().count()
    )?;

    let groups: BTreeSet<_> = plan
        .offsets
        .values()
        .flat_map(|(_, saved)| saved)
        .map(|it| &it.group_id)
        .collect();

    match offsets_taken_at_ms(plan) {
        Some(time) => {
            writeln!(
                out,
                "The newest offsets are of {} (groups: {}).",
                time_and_age(time, now_ms),
                groups.len()
            )?;
        }
        None => writeln!(out, "There are no committed offsets.")?,
    }

    show_partitions(plan, out)?;
    section(out, "Not restored", &losses(plan))?;
    section(out, "In the new cluster", &changes(plan, config, brokers))?;
    section(out, "Missing or damaged", &plan.damage)
}

/// What [`show`] prints. Scripts read it, so fields keep their names.
pub(super) fn as_json(plan: &Plan, config: &ServerConfig, brokers: usize) -> Value {
    let mut partitions = Vec::new();
    for topic in plan
        .image
        .topics()
        .filter_map(|topic| plan.restored_topic(topic.id))
    {
        for index in 0..plan.partition_count(topic) {
            let survey = plan
                .partitions
                .get(&(topic.id, PartitionIndex(index)))
                .cloned()
                .unwrap_or_default();
            partitions.push(json!({
                "topic": topic.name.as_str(),
                "partition": index,
                "start_offset": survey.offsets.start.0,
                "end_offset": survey.offsets.end.0,
                "size_bytes": survey.size_bytes,
                "newest_record_ms": survey.newest_ms,
            }));
        }
    }

    json!({
        "cluster_id": plan.cluster_id,
        "folder": plan.folder,
        "metadata_taken_at_ms": plan.metadata.taken_at_ms,
        "offsets_taken_at_ms": offsets_taken_at_ms(plan),
        "partitions": partitions,
        "not_restored": losses(plan),
        "changes": changes(plan, config, brokers),
        "damage": plan.damage,
    })
}

/// The time of the newest backup of committed offsets.
fn offsets_taken_at_ms(plan: &Plan) -> Option<i64> {
    plan.offsets
        .values()
        .filter(|(_, saved)| !saved.is_empty())
        .map(|(time, _)| *time)
        .max()
}

pub(super) fn show_partitions(plan: &Plan, out: &mut dyn Write) -> io::Result<()> {
    let tiered: Vec<&TopicImage> = plan
        .image
        .topics()
        .filter_map(|topic| plan.restored_topic(topic.id))
        .collect();
    let Some(width) = tiered
        .iter()
        .map(|topic| topic.name.as_str().len().max(5))
        .max()
    else {
        return writeln!(
            out,
            "No topic is tiered, so the bucket has no records to restore."
        );
    };

    writeln!(
        out,
        "\n{:width$}  PARTITION  START-OFFSET    END-OFFSET    SIZE  NEWEST-RECORD",
        "TOPIC"
    )?;

    for topic in tiered {
        for index in 0..plan.partition_count(topic) {
            let survey = plan
                .partitions
                .get(&(topic.id, PartitionIndex(index)))
                .cloned()
                .unwrap_or_default();

            let name = topic.name.as_str();
            let start = survey.offsets.start.0;
            let end = survey.offsets.end.0;
            let size = size(survey.size_bytes);
            let newest = survey.newest_ms.map_or("-".to_owned(), time);
            writeln!(
                out,
                "{name:width$}  {index:9}  {start:12}  {end:12}  {size:>6}  {newest}"
            )?;
        }
    }

    writeln!(out)
}

fn losses(plan: &Plan) -> Vec<String> {
    let is_local = |it: &TopicImage| {
        plan.restored_topic(it.id).is_none() && !INTERNAL_TOPICS.contains(&it.name.as_str())
    };
    let is_compacted = |it: &TopicImage| plan.compacted.contains(&it.id);
    let mut lines = Vec::new();
    lines.extend(topics(plan, "Compacted topics come back empty", |it| {
        is_local(it) && is_compacted(it)
    }));

    lines.extend(topics(
        plan,
        "Topics without tiering come back empty",
        |it| is_local(it) && !is_compacted(it),
    ));

    let deleted = BTreeSet::from_iter(plan.image.deleted_remote_topics());
    let mut unknown = BTreeMap::<_, u64>::new();
    for ((id, _), survey) in &plan.partitions {
        if plan.restored_topic(*id).is_none() && !deleted.contains(id) && survey.size_bytes > 0 {
            *unknown.entry(id).or_default() += survey.size_bytes;
        }
    }

    lines.extend(unknown.into_iter().map(|(id, bytes)| {
        format!(
            "The folder topics/{id} ({}) belongs to no tiered topic of this metadata.",
            size(bytes)
        )
    }));

    lines.push("Transactional ids, and settings of single brokers or listeners.".to_owned());
    lines
}

fn changes(plan: &Plan, config: &ServerConfig, brokers: usize) -> Vec<String> {
    let image = &plan.image;
    let mut lines = Vec::new();
    for ((id, index), survey) in &plan.partitions {
        if let Some((topic, start)) = plan.restored_topic(*id).zip(survey.open_transaction)
            && !image
                .mirrors()
                .topic(*id)
                .is_some_and(|mirrored| mirrored.state.follows_source())
        {
            lines.push(format!(
                "{}-{index}: open transactions are aborted; the first begins at {start}.",
                topic.name
            ));
        }
    }

    let has_backup = |topic: &TopicImage| {
        plan.compacted.contains(&topic.id) && plan.restored_topic(topic.id).is_some()
    };
    if let Some(line) = topics(
        plan,
        "Compacted topics are downloaded from their backups",
        has_backup,
    ) {
        lines.push(line);
        lines.push(
            "Partitions and committed offsets are not of one instant, so an application with state may count records \
             twice or never. Reset it if it has to be exact."
                .to_owned(),
        );
    }

    lines.extend(topics(
        plan,
        "Kafka Connect's configurations may be outdated, unless remote.log.backup.topics has named their topic",
        |topic| plan.of_connect.contains(&topic.id),
    ));

    lines.extend(plan.kept_defaults.iter().map(|(name, limit)| {
        format!(
            "The former {name}={limit} becomes a dynamic default of the cluster, because this node's file keeps less."
        )
    }));

    if plan.lowered_offsets > 0 {
        lines.push(format!(
            "Committed offsets that move back to the end of their partition: {}",
            plan.lowered_offsets
        ));
    }

    let is_cut = |topic: &TopicImage| (1..replication_factor(topic)).contains(&brokers);
    lines.extend(topics(
        plan,
        &format!("The replication factor falls to {brokers}"),
        is_cut,
    ));

    let default = image.broker_overrides(None).remove(MIN_INSYNC_REPLICAS);
    lines.extend(topics(
        plan,
        &format!("{MIN_INSYNC_REPLICAS} cannot be met, and counts as {brokers}"),
        |topic| {
            let stored = image
                .topic_override(&topic.name, MIN_INSYNC_REPLICAS)
                .or(default.as_deref());
            let least = stored
                .and_then(|it| it.trim().parse().ok())
                .unwrap_or(config.topic_defaults.min_insync_replicas);
            is_cut(topic) && usize::try_from(least).is_ok_and(|least| least > brokers)
        },
    ));

    lines.extend(topics(
        plan,
        "The default retention of the new brokers applies to",
        |topic| {
            is_tiered(image, &topic.name)
                && image.topic_override(&topic.name, "retention.ms").is_none()
        },
    ));

    lines.extend(
        image
            .mirrors()
            .all()
            .filter(|it| it.state.follows_source())
            .map(|it| paused_mirror(&it.name)),
    );

    lines.extend(unenforced_acls(image, config).map(str::to_owned));
    lines
}

/// A warning if this node would let everyone do everything.
pub(super) fn unenforced_acls(image: &Image, config: &ServerConfig) -> Option<&'static str> {
    (image.acls().iter().next().is_some() && config.authorizer().is_none()).then_some(
        "The ACLs have no effect, because this configuration lacks authorizer.class.name.",
    )
}
