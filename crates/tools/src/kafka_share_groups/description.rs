//! The offsets, members and state of share groups.

use std::io::{self, Write};

use dohle_client::admin::{MemberDescription, ShareGroupDescription, ShareGroupOffsets, all};
use dohle_client::{Admin, Node};

use super::all_groups;
use crate::groups::{assignment, cell, column_width, report, wrapped};
use crate::options::Options;
use crate::tool::{Failure, Output, warn};

pub(super) async fn describe(
    options: &Options,
    admin: &Admin,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    let ids: Vec<String> = match options.has("all-groups") {
        true => all_groups(admin)
            .await?
            .into_iter()
            .map(|group| group.group_id)
            .collect(),
        false => options.values("group").map(str::to_owned).collect(),
    };

    let is_verbose = options.has("verbose");

    // All are read before any is shown, as in Kafka: an error shows no half of the answer.
    let groups = all(admin.describe_share_groups(&ids).await)?;

    if !options.has("members") && !options.has("state") {
        let offsets =
            all(admin.list_share_group_offsets(&ids).await).map_err(|error| wrapped(&error))?;
        return Ok(offsets
            .iter()
            .try_for_each(|(id, offsets)| write_offsets(id, offsets, is_verbose, output.out))?);
    }

    for (id, group) in groups {
        output.out.flush()?;

        match group.state.as_str() {
            "Dead" => report(output.out, &format!("Share group '{id}' does not exist."))?,
            "Empty" => writeln!(output.err, "\nShare group '{id}' has no active members.")?,
            _ => {}
        }

        if options.has("state") {
            write_state(&id, &group, is_verbose, output.out)?;
        } else if !group.members.is_empty() {
            write_members(&id, group.members, is_verbose, output.out)?;
        }
    }

    Ok(())
}

fn write_offsets(
    id: &str,
    offsets: &ShareGroupOffsets,
    is_verbose: bool,
    out: &mut dyn Write,
) -> io::Result<()> {
    let mut rows = Vec::new();
    for ((topic, index), info) in offsets {
        match info {
            Ok(info) => rows.push((topic, index, *info)),
            Err(error) => warn(&format!(
                "The offset of the share group '{id}' in {topic}-{index} cannot be read: {error}"
            )),
        }
    }

    if rows.is_empty() {
        return writeln!(out, "\nShare group '{id}' has no offset information.");
    }

    let group_width = column_width([id]);
    let topic_width = column_width(rows.iter().map(|(topic, ..)| *topic));
    let mut write = |[group, topic, index, epoch, offset, lag]: [&str; 6]| {
        write!(
            out,
            "\n{group:group_width$} {topic:topic_width$} {index:10} "
        )?;

        if is_verbose {
            write!(out, "{epoch:13} ")?;
        }

        write!(out, "{offset:13} {lag}")
    };

    write([
        "GROUP",
        "TOPIC",
        "PARTITION",
        "LEADER-EPOCH",
        "START-OFFSET",
        "LAG",
    ])?;

    for (topic, index, info) in rows {
        let epoch = cell(info.and_then(|it| it.leader_epoch));
        let offset = cell(info.map(|it| it.start_offset));
        write([
            id,
            topic,
            &index.to_string(),
            &epoch,
            &offset,
            &cell(info.and_then(|it| it.lag)),
        ])?;
    }

    writeln!(out)
}

fn write_state(
    id: &str,
    group: &ShareGroupDescription,
    is_verbose: bool,
    out: &mut dyn Write,
) -> io::Result<()> {
    let Node {
        id: node,
        host,
        port,
        ..
    } = &group.coordinator;

    let coordinator = format!("{host}:{port}  ({node})");
    let group_width = column_width([id]);
    let coordinator_width = coordinator.len().max(25);
    let mut write = |[id, coordinator, state, epoch, assignment_epoch, count]: [&str; 6]| {
        write!(
            out,
            "\n{id:group_width$} {coordinator:coordinator_width$} {state:15} "
        )?;

        if is_verbose {
            write!(out, "{epoch:12} {assignment_epoch:17} ")?;
        }

        write!(out, "{count}")
    };

    write([
        "GROUP",
        "COORDINATOR (ID)",
        "STATE",
        "GROUP-EPOCH",
        "ASSIGNMENT-EPOCH",
        "#MEMBERS",
    ])?;

    let epoch = group.group_epoch.to_string();
    let assignment_epoch = group.assignment_epoch.to_string();
    write([
        id,
        &coordinator,
        &group.state,
        &epoch,
        &assignment_epoch,
        &group.members.len().to_string(),
    ])?;

    writeln!(out)
}

fn write_members(
    id: &str,
    mut members: Vec<MemberDescription>,
    is_verbose: bool,
    out: &mut dyn Write,
) -> io::Result<()> {
    members.sort_by(|first, second| first.id.cmp(&second.id));

    let group_width = column_width([id]);
    let id_width = column_width(members.iter().map(|member| &member.id));
    let host_width = column_width(members.iter().map(|member| &member.host));
    let client_width = column_width(members.iter().map(|member| &member.client_id));
    let mut write = |[group, member, host, client_id, count, epoch, partitions]: [&str; 7]| {
        write!(
            out,
            "\n{group:group_width$} {member:id_width$} {host:host_width$} {client_id:client_width$} {count:12} "
        )?;

        if is_verbose {
            write!(out, "{epoch:13} ")?;
        }

        write!(out, "{partitions}")
    };

    write([
        "GROUP",
        "CONSUMER-ID",
        "HOST",
        "CLIENT-ID",
        "#PARTITIONS",
        "MEMBER-EPOCH",
        "ASSIGNMENT",
    ])?;

    for member in &members {
        let count = member.assignment.len();
        let partitions = if count > 0 {
            assignment(&member.assignment)
        } else {
            String::new()
        };
        write([
            id,
            &member.id,
            &member.host,
            &member.client_id,
            &count.to_string(),
            &cell(member.epoch),
            &partitions,
        ])?;
    }

    writeln!(out)
}
