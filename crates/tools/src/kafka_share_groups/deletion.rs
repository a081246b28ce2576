//! Deletes share groups, and their state in topics.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

use dohle_client::{Admin, ClientError};
use dohle_protocol::ErrorCode;

use super::{all_groups, column_width};
use crate::groups::{report, report_deletions};
use crate::options::Options;
use crate::tool::Failure;

/// Deletes only groups that are listed as share groups, because the request would delete those of any type.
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
    let named: Vec<&str> = match options.has("all-groups") {
        true => states.keys().map(String::as_str).collect(),
        false => options.values("group").collect(),
    };

    let mut empty = Vec::new();
    let mut results = BTreeMap::new();
    for id in named {
        let (code, text) = match states.get(id).map(String::as_str) {
            Some("Empty") => {
                empty.push(id.to_owned());
                continue;
            }
            Some("Dead") => (
                ErrorCode::GroupIdNotFound,
                format!("Share group '{id}' group state is DEAD."),
            ),
            Some(_) => (
                ErrorCode::NonEmptyGroup,
                format!("Share group '{id}' is not EMPTY."),
            ),
            None => (
                ErrorCode::GroupIdNotFound,
                format!("Group '{id}' is not a share group."),
            ),
        };

        results.insert(
            id.to_owned(),
            Err(ClientError::refused(code.code(), Some(&text))),
        );
    }

    results.extend(admin.delete_share_groups(&empty).await);
    Ok(report_deletions("share", results, out)?)
}

pub(super) async fn delete_offsets(
    options: &Options,
    admin: &Admin,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let topics: BTreeSet<String> = options.values("topic").map(str::to_owned).collect();
    let results = admin
        .delete_share_group_offsets(options.text("group")?, &topics)
        .await;
    let results = results.unwrap_or_else(|error| {
        topics
            .iter()
            .map(|it| (it.clone(), Err(error.clone())))
            .collect()
    });

    if let Some(error) = results.values().find_map(|result| result.as_ref().err()) {
        match error.code() {
            Some(
                ErrorCode::InvalidGroupId
                | ErrorCode::GroupIdNotFound
                | ErrorCode::GroupAuthorizationFailed
                | ErrorCode::NonEmptyGroup,
            ) => report(out, &error.message())?,
            Some(ErrorCode::TopicAuthorizationFailed | ErrorCode::UnknownTopicOrPartition) => {}
            _ => report(out, &format!("Encounter some unknown error: {error}"))?,
        }
    }

    let width = column_width(&topics);
    write!(out, "\n{:width$} STATUS", "TOPIC")?;

    for (topic, result) in results {
        let status = result.map_or_else(
            |error| format!("Error: {}", error.message()),
            |()| "Successful".to_owned(),
        );
        write!(out, "\n{topic:width$} {status}")?;
    }

    Ok(writeln!(out)?)
}
