//! Deletes streams groups, their internal topics, and their offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};

use dohle_client::admin::{Results, StreamsGroupDescription, only};
use dohle_client::{Admin, ClientError};
use dohle_protocol::ErrorCode;

use super::all_groups;
use crate::groups::{report, wrapped};
use crate::java;
use crate::kafka_streams_application_reset::is_internal;
use crate::offset_deletion::{delete_named_offsets, delete_offsets};
use crate::options::Options;
use crate::tool::Failure;

/// The topics to delete, by group.
pub(super) type TopicsOfGroups = BTreeMap<String, BTreeSet<String>>;

/// Deletes only groups that are listed as streams groups, because the request would delete those of any type.
pub(super) async fn delete_groups(
    options: &Options,
    admin: &Admin,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let states: BTreeMap<String, String> = all_groups(admin)
        .await?
        .into_iter()
        .map(|group| (group.group_id, group.group_state))
        .collect();
    let named: BTreeSet<&str> = match options.has("all-groups") {
        true => states.keys().map(String::as_str).collect(),
        false => options.values("group").collect(),
    };

    let mut empty = Vec::new();
    let mut failed = Vec::new();
    for id in named {
        match obstacle(id, states.get(id).map(String::as_str)) {
            Some(error) => failed.push((id.to_owned(), error)),
            None => empty.push(id.to_owned()),
        }
    }

    let mut topics = TopicsOfGroups::new();
    if options.has("delete-all-internal-topics") {
        for (id, group) in admin.describe_streams_groups(&empty).await {
            match group {
                Ok(group) => {
                    topics.insert(id.clone(), internal_topics(&id, &group, out)?);
                }
                // Only its topology names the topics, so the group stays for another attempt.
                Err(error) => {
                    empty.retain(|other| *other != id);
                    failed.push((id, error.to_string()));
                }
            }
        }
    }

    let mut deleted = Vec::new();
    for (id, result) in admin.delete_consumer_groups(&empty).await {
        match result {
            Ok(()) => deleted.push(id),
            Err(error) => failed.push((id, error.to_string())),
        }
    }

    topics.retain(|id, topics| deleted.contains(id) && !topics.is_empty());

    let failed_topics = delete_topics(admin, &topics).await;
    for topic in failed_topics.values().flat_map(BTreeMap::keys) {
        writeln!(out, "Failed to delete internal topic: {topic}")?;
    }

    report_groups(deleted, failed, out)?;
    Ok(report_topics(topics, &failed_topics, out)?)
}

/// Why a group in this state cannot be deleted, in the words of Kafka's tool.
fn obstacle(id: &str, state: Option<&str>) -> Option<String> {
    Some(match state {
        Some("Empty") => return None,
        Some("Dead") => {
            format!("java.lang.IllegalStateException: Streams group '{id}' group state is DEAD.")
        }
        Some(_) => {
            let text = format!("Streams group '{id}' is not EMPTY.");
            ClientError::refused(ErrorCode::NonEmptyGroup.code(), Some(&text)).to_string()
        }
        None => format!(
            "java.lang.IllegalArgumentException: Group '{id}' does not exist or is not a streams group."
        ),
    })
}

fn report_groups(
    deleted: Vec<String>,
    failed: Vec<(String, String)>,
    out: &mut dyn Write,
) -> io::Result<()> {
    if failed.is_empty() {
        return writeln!(
            out,
            "Deletion of requested streams groups ({}) was successful.",
            quoted(deleted)
        );
    }

    report(out, "Deletion of some streams groups failed:")?;

    for (id, error) in failed {
        writeln!(out, "* Group '{id}' could not be deleted due to: {error}")?;
    }

    if !deleted.is_empty() {
        writeln!(
            out,
            "\nThese streams groups were deleted successfully: {}.",
            quoted(deleted)
        )?;
    }

    Ok(())
}

fn report_topics(
    topics: TopicsOfGroups,
    failed: &FailedTopics,
    out: &mut dyn Write,
) -> io::Result<()> {
    if topics.is_empty() {
        return Ok(());
    }

    if failed.is_empty() {
        let groups = quoted(topics.into_keys().collect());
        return writeln!(
            out,
            "Deletion of associated internal topics of the streams groups ({groups}) was successful."
        );
    }

    writeln!(out, "Deletion of some associated internal topics failed:")?;

    for (id, error) in failed
        .iter()
        .filter_map(|(id, errors)| Some((id, errors.values().next()?)))
    {
        writeln!(
            out,
            "* Internal topics of the streams group '{id}' could not be deleted due to: {error}"
        )?;
    }

    Ok(())
}

/// Writes names as `'a', 'b'`.
fn quoted(ids: Vec<String>) -> String {
    format!("'{}'", java::hash_order(ids, |id| id).join("', '"))
}

/// The internal topics that are deleted with a group. Any member may call any topic internal, so only those count that
/// Kafka Streams would name in this way. The others are reported.
pub(super) fn internal_topics(
    id: &str,
    group: &StreamsGroupDescription,
    out: &mut dyn Write,
) -> io::Result<BTreeSet<String>> {
    let (own, others): (BTreeSet<_>, _) = group
        .internal_topics()
        .into_iter()
        .cloned()
        .partition(|it| is_internal(it, id));

    for topic in others {
        let finding = format!("The internal topic '{topic}' is not inferred as internal");
        report(
            out,
            &format!("{finding} and thus will not be deleted with the group '{id}'."),
        )?;
    }

    Ok(own)
}

/// The errors by group and topic. It has only groups with at least one.
pub(super) type FailedTopics = BTreeMap<String, BTreeMap<String, ClientError>>;

/// Deletes the topics of all groups with one request.
pub(super) async fn delete_topics(admin: &Admin, topics: &TopicsOfGroups) -> FailedTopics {
    let names: BTreeSet<String> = topics.values().flatten().cloned().collect();
    if names.is_empty() {
        return FailedTopics::new();
    }

    let results = admin.delete_topics(&Vec::from_iter(names)).await;
    let errors = |topics: &BTreeSet<String>| -> BTreeMap<String, ClientError> {
        topics
            .iter()
            .filter_map(|topic| Some((topic.clone(), results[topic].clone().err()?)))
            .collect()
    };

    topics
        .iter()
        .map(|(id, topics)| (id.clone(), errors(topics)))
        .filter(|(_, errors)| !errors.is_empty())
        .collect()
}

pub(super) async fn delete_input_offsets(
    options: &Options,
    admin: &Admin,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    if !options.has("all-input-topics") {
        return delete_named_offsets(options, "input-topic", admin, out).await;
    }

    let ids = [options.text("group")?.to_owned()];
    let group = only(admin.describe_streams_groups(&ids).await).map_err(|error| wrapped(&error))?;
    let committed =
        only(admin.list_consumer_group_offsets(&ids).await).map_err(|error| wrapped(&error))?;
    let input = group.input_topics();
    let partitions = committed
        .into_keys()
        .filter(|(topic, _)| input.contains(topic))
        .collect();
    delete_offsets(&ids[0], partitions, Results::new(), admin, out).await
}
