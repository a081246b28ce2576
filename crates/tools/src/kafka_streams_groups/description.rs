//! The offsets, members and state of streams groups.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};

use dohle_client::admin::{
    CommittedOffset, CommittedOffsets, OffsetSpec, Results, StreamsAssignment,
    StreamsGroupDescription,
};
use dohle_client::{Admin, ClientError, Node, PartitionName};
use dohle_protocol::ErrorCode;

use crate::groups::{cell, column_width, report, wrapped};
use crate::java;
use crate::options::Options;
use crate::tool::{Failure, warn};

/// As in Kafka, the first group that cannot be described ends the command, after those before it are shown.
pub(super) async fn describe(
    options: &Options,
    admin: &Admin,
    ids: &[String],
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let is_verbose = options.has("verbose");
    let groups = admin.describe_streams_groups(ids).await;
    let shows_offsets = !options.has("members") && !options.has("state");
    let offsets = if shows_offsets {
        Some(GroupOffsets::read(admin, &groups).await?)
    } else {
        None
    };

    for id in ids {
        let group = groups[id].as_ref().map_err(ClientError::clone)?;

        if options.has("state") {
            write_state(id, group, is_verbose, out)?;
        } else if group.members.is_empty() {
            // Kafka's tool writes nothing at all.
            warn(&format!(
                "The streams group '{id}' has no members. --reset-offsets --all-input-topics --to-current --dry-run shows its offsets"
            ));
        } else if let Some(offsets) = &offsets {
            write_offsets(id, &offsets.rows(id, group)?, is_verbose, out)?;
        } else {
            write_members(id, group, is_verbose, out)?;
        }
    }

    Ok(())
}

/// The committed offsets of the groups with members, and the bounds of the partitions that their active tasks read.
struct GroupOffsets {
    committed: Results<String, CommittedOffsets>,
    starts: Results<PartitionName, i64>,
    ends: Results<PartitionName, i64>,
}

/// A line of the table of offsets. The end and the lag of a partition without a leader are not known.
struct Row {
    committed: Option<CommittedOffset>,
    end_offset: Option<i64>,
    lag: Option<i64>,
}

impl GroupOffsets {
    async fn read(
        admin: &Admin,
        groups: &Results<String, StreamsGroupDescription>,
    ) -> Result<Self, ClientError> {
        let running = groups
            .iter()
            .filter(|(_, group)| group.as_ref().is_ok_and(|it| !it.members.is_empty()));
        let ids: Vec<String> = running.map(|(id, _)| id.clone()).collect();
        let partitions = groups
            .values()
            .flatten()
            .flat_map(active_partitions)
            .collect();

        let committed = admin.list_consumer_group_offsets(&ids).await;
        let starts = admin
            .list_offsets(&partitions, OffsetSpec::Earliest)
            .await?;

        // The ends are read last, so that no lag is negative.
        Ok(Self {
            committed,
            starts,
            ends: admin.list_offsets(&partitions, OffsetSpec::Latest).await?,
        })
    }

    fn rows(
        &self,
        id: &str,
        group: &StreamsGroupDescription,
    ) -> Result<BTreeMap<PartitionName, Row>, Failure> {
        let offsets = self.committed[id].as_ref().map_err(wrapped)?;
        let known = |offset: &Result<i64, ClientError>| match offset {
            Err(error) if error.is_missing_leader() => Ok(None),
            offset => offset.clone().map(Some),
        };

        let mut rows = BTreeMap::new();
        for partition in active_partitions(group) {
            let end = &self.ends[&partition];
            // A task has no partition in those of its topics that are smaller than the largest.
            if end
                .as_ref()
                .is_err_and(|error| error.code() == Some(ErrorCode::UnknownTopicOrPartition))
            {
                continue;
            }

            let committed = offsets.get(&partition).copied();
            let end_offset = known(end)?;
            let position = committed
                .map(|it| it.offset)
                .or(known(&self.starts[&partition])?);
            let lag = end_offset
                .zip(position)
                .map(|(end, position)| end - position);
            rows.insert(
                partition,
                Row {
                    committed,
                    end_offset,
                    lag,
                },
            );
        }

        Ok(rows)
    }
}

fn active_partitions(group: &StreamsGroupDescription) -> BTreeSet<PartitionName> {
    group
        .members
        .iter()
        .flat_map(|member| group.partitions_of(&member.assignment.active))
        .collect()
}

fn write_offsets(
    id: &str,
    rows: &BTreeMap<PartitionName, Row>,
    is_verbose: bool,
    out: &mut dyn Write,
) -> io::Result<()> {
    let group_width = column_width([id]);
    let topic_width = column_width(rows.keys().map(|(topic, _)| topic));
    let mut write = |[group, topic, index, offset, epoch, end, lag]: [&str; 7]| {
        write!(out, "{group:group_width$} {topic:topic_width$} {index:10} ")?;

        if is_verbose {
            writeln!(out, "{offset:15} {epoch:15} {end:15} {lag:15}")
        } else {
            writeln!(out, "{lag}")
        }
    };

    write([
        "GROUP",
        "TOPIC",
        "PARTITION",
        "CURRENT-OFFSET",
        "LEADER-EPOCH",
        "LOG-END-OFFSET",
        "OFFSET-LAG",
    ])?;

    for (
        (topic, index),
        Row {
            committed,
            end_offset,
            lag,
        },
    ) in rows
    {
        let offset = cell(committed.map(|it| it.offset));
        let epoch = cell(committed.and_then(|it| it.leader_epoch));
        write([
            id,
            topic,
            &index.to_string(),
            &offset,
            &epoch,
            &cell(*end_offset),
            &cell(*lag),
        ])?;
    }

    Ok(())
}

fn write_state(
    id: &str,
    group: &StreamsGroupDescription,
    is_verbose: bool,
    out: &mut dyn Write,
) -> io::Result<()> {
    match group.state.as_str() {
        "Dead" => report(out, &format!("Streams group '{id}' does not exist."))?,
        "Empty" => report(out, &format!("Streams group '{id}' has no active members."))?,
        _ => {}
    }

    let Node {
        id: node,
        host,
        port,
        ..
    } = &group.coordinator;

    let coordinator = format!("{host}:{port} ({node})");
    let group_width = column_width([id]);
    let coordinator_width = coordinator.len().max(25);
    let assignor_width = column_width([&group.assignor]);
    let mut write = |[
        id,
        coordinator,
        assignor,
        state,
        epoch,
        assignment_epoch,
        count,
    ]: [&str; 7]| {
        write!(
            out,
            "{id:group_width$} {coordinator:coordinator_width$} {assignor:assignor_width$} {state:25} "
        )?;

        if is_verbose {
            write!(out, "{epoch:15} {assignment_epoch:25} ")?;
        }

        writeln!(out, "{count}")
    };

    write([
        "GROUP",
        "COORDINATOR (ID)",
        "ASSIGNOR",
        "STATE",
        "GROUP-EPOCH",
        "TARGET-ASSIGNMENT-EPOCH",
        "#MEMBERS",
    ])?;

    let epoch = group.group_epoch.to_string();
    let assignment_epoch = group.assignment_epoch.to_string();
    let count = group.members.len().to_string();
    write([
        id,
        &coordinator,
        &group.assignor,
        &group.state,
        &epoch,
        &assignment_epoch,
        &count,
    ])
}

fn write_members(
    id: &str,
    group: &StreamsGroupDescription,
    is_verbose: bool,
    out: &mut dyn Write,
) -> io::Result<()> {
    let group_width = column_width([id]);
    let id_width = column_width(group.members.iter().map(|member| &member.id));
    let process_width = column_width(group.members.iter().map(|member| &member.process_id));
    let client_width = column_width(group.members.iter().map(|member| &member.client_id));
    let mut write = |[group, assignment_epoch, topology_epoch]: [&str; 3], member: [&str; 6]| {
        let [member, protocol, epoch, process, client_id, tasks] = member;
        write!(out, "{group:group_width$} ")?;

        if is_verbose {
            write!(
                out,
                "{assignment_epoch:25} {topology_epoch:15}{member:id_width$} {protocol:15} {epoch:15} "
            )?;
        } else {
            write!(out, "{member:id_width$} ")?;
        }

        writeln!(
            out,
            "{process:process_width$} {client_id:client_width$} {tasks}"
        )
    };

    write(
        ["GROUP", "TARGET-ASSIGNMENT-EPOCH", "TOPOLOGY-EPOCH"],
        [
            "MEMBER",
            "MEMBER-PROTOCOL",
            "MEMBER-EPOCH",
            "PROCESS",
            "CLIENT-ID",
            "ASSIGNMENTS",
        ],
    )?;

    let assignment_epoch = group.assignment_epoch.to_string();
    let topology_epoch = cell(group.topology_epoch);
    for member in &group.members {
        let protocol = if member.is_classic {
            "classic"
        } else {
            "streams"
        };
        let mut assigned = tasks("", &member.assignment);

        if is_verbose {
            assigned += &tasks("TARGET-", &member.target_assignment);
        }

        write(
            [id, &assignment_epoch, &topology_epoch],
            [
                &member.id,
                protocol,
                &member.epoch.to_string(),
                &member.process_id,
                &member.client_id,
                &assigned,
            ],
        )?;
    }

    Ok(())
}

/// Writes tasks as `ACTIVE: 0:[0,1]; 1:[0]; STANDBY: 1:[1]; `, with the `prefix` before each role.
fn tasks(prefix: &str, assignment: &StreamsAssignment) -> String {
    let roles = [
        ("ACTIVE", &assignment.active),
        ("STANDBY", &assignment.standby),
        ("WARMUP", &assignment.warmup),
    ];
    let roles = roles
        .into_iter()
        .filter(|(_, tasks)| !tasks.is_empty())
        .map(|(role, tasks)| {
            let tasks = tasks
                .iter()
                .map(|(id, partitions)| format!("{id}:[{}]; ", java::joined(partitions, ",")));
            format!("{prefix}{role}: {}", java::joined(tasks, ""))
        });

    roles.collect()
}
