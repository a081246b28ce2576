//! The offsets, members and state of groups.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

use dohle_client::admin::{
    CommittedOffset, ConsumerGroupDescription, MemberDescription, PartitionLag, all,
};
use dohle_client::{Admin, ClientError, Node, PartitionName};

use crate::groups::{NONE, assignment, report};
use crate::options::Options;
use crate::tool::{Failure, Output};

pub(super) async fn describe(
    options: &Options,
    admin: &Admin,
    groups: Vec<String>,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    let is_verbose = options.has("verbose");

    // All are read before any is shown, as in Kafka: an error shows no half of the answer.
    let groups = all(admin.describe_consumer_groups(&groups).await)?;
    let mut tables = BTreeMap::new();

    if !options.has("members") && !options.has("state") {
        for (id, lags) in all(admin.describe_consumer_group_lag(&groups).await)? {
            let rows = rows(&groups[&id], &lags)?;
            tables.insert(id, rows);
        }
    }

    for (id, group) in groups {
        output.out.flush()?;

        if !is_shown(&id, &group, output)? {
            continue;
        }

        if options.has("members") {
            write_members(&id, &group, is_verbose, output.out)?;
        } else if options.has("state") {
            write_state(&id, &group, is_verbose, output.out)?;
        } else if let Some(rows) = tables.get(&id).filter(|rows| !rows.is_empty()) {
            write_rows(&id, rows, is_verbose, output.out)?;
        }
    }

    Ok(())
}

/// Says what is special about a group. Returns whether there is more to show.
fn is_shown(
    id: &str,
    group: &ConsumerGroupDescription,
    output: &mut Output<'_>,
) -> Result<bool, Failure> {
    match group.state.as_str() {
        "Dead" => {
            report(
                output.out,
                &format!("Consumer group '{id}' does not exist."),
            )?;
            return Ok(false);
        }
        "Empty" => writeln!(output.err, "\nConsumer group '{id}' has no active members.")?,
        "Stable" => {}
        _ => writeln!(
            output.err,
            "\nWarning: Consumer group '{id}' is rebalancing."
        )?,
    }

    Ok(true)
}

/// A line of the table of offsets.
#[derive(Debug, PartialEq, Eq)]
struct Row {
    partition: PartitionName,
    committed: Option<CommittedOffset>,
    end_offset: Option<i64>,
    member: [String; 3],
}

fn rows(
    group: &ConsumerGroupDescription,
    lags: &BTreeMap<PartitionName, PartitionLag>,
) -> Result<Vec<Row>, ClientError> {
    let row = |partition: &PartitionName, member: [&str; 3]| {
        let PartitionLag {
            committed,
            end_offset,
        } = lags[partition].clone();
        let end_offset = match end_offset {
            Err(error) if error.is_missing_leader() => None,
            listed => Some(listed?),
        };

        Ok(Row {
            partition: partition.clone(),
            committed,
            end_offset,
            member: member.map(str::to_owned),
        })
    };

    let mut members: Vec<&MemberDescription> = group.members.iter().collect();
    members.sort_by_key(|member| std::cmp::Reverse(member.assignment.len()));

    let mut rows = Vec::new();
    for member in members {
        rows.extend(
            member
                .assignment
                .iter()
                .map(|it| row(it, [&member.id, &member.host, &member.client_id])),
        );
    }

    let assigned: BTreeSet<_> = group
        .members
        .iter()
        .flat_map(|member| &member.assignment)
        .collect();
    rows.extend(
        lags.keys()
            .filter(|partition| !assigned.contains(partition))
            .map(|it| row(it, [NONE; 3])),
    );

    rows.into_iter().collect()
}

fn write_rows(
    id: &str,
    rows: &[Row],
    is_verbose: bool,
    out: &mut dyn Write,
) -> std::io::Result<()> {
    let longest = |lengths: &mut dyn Iterator<Item = usize>| lengths.max().unwrap_or(0).max(15);
    let group_width = id.len().max(15);
    let topic_width = longest(&mut rows.iter().map(|row| row.partition.0.len()));
    let id_width = longest(&mut rows.iter().map(|row| row.member[0].len()));
    let host_width = longest(&mut rows.iter().map(|row| row.member[1].len()));
    let mut write = |group: &str,
                     topic: &str,
                     index: &str,
                     epoch: &str,
                     [offset, end, lag]: [&str; 3],
                     member: [&str; 3]| {
        write!(
            out,
            "\n{group:group_width$} {topic:topic_width$} {index:10} "
        )?;

        if is_verbose {
            write!(out, "{epoch:15} ")?;
        }

        let [id, host, client_id] = member;
        write!(
            out,
            "{offset:15} {end:15} {lag:15} {id:id_width$} {host:host_width$} {client_id}"
        )
    };

    write(
        "GROUP",
        "TOPIC",
        "PARTITION",
        "LEADER-EPOCH",
        ["CURRENT-OFFSET", "LOG-END-OFFSET", "LAG"],
        ["CONSUMER-ID", "HOST", "CLIENT-ID"],
    )?;

    for row in rows {
        let text =
            |number: Option<i64>| number.map_or(NONE.to_owned(), |number| number.to_string());
        let offset = row.committed.map(|committed| committed.offset);
        let lag = offset.zip(row.end_offset).map(|(offset, end)| end - offset);
        let epoch = row
            .committed
            .and_then(|committed| committed.leader_epoch)
            .map(i64::from);

        let [member, host, client_id] = &row.member;
        write(
            id,
            &row.partition.0,
            &row.partition.1.to_string(),
            &text(epoch),
            [&text(offset), &text(row.end_offset), &text(lag)],
            [member, host, client_id],
        )?;
    }

    writeln!(out)
}

fn write_members(
    id: &str,
    group: &ConsumerGroupDescription,
    is_verbose: bool,
    out: &mut dyn Write,
) -> std::io::Result<()> {
    let width = |label: &str, text: &dyn Fn(&MemberDescription) -> usize| {
        group
            .members
            .iter()
            .map(text)
            .max()
            .unwrap_or(0)
            .max(label.len())
    };

    let group_width = id.len().max(15);
    let id_width = width("CONSUMER-ID    ", &|member| member.id.len());
    let instance_width = width("GROUP-INSTANCE-ID", &|member| {
        member.instance_id.as_ref().map_or(0, String::len)
    });

    let host_width = width("HOST           ", &|member| member.host.len());
    let client_width = width("CLIENT-ID      ", &|member| member.client_id.len());
    let current_width = width("CURRENT-ASSIGNMENT  ", &|member| {
        assignment(&member.assignment).len()
    });

    let target_width = width("TARGET-ASSIGNMENT   ", &|member| {
        assignment(&member.target_assignment).len()
    });
    let has_instances = group
        .members
        .iter()
        .any(|member| member.instance_id.is_some());

    let is_mixed = [true, false]
        .iter()
        .all(|kind| group.members.iter().any(|it| it.is_upgraded == Some(*kind)));
    let mut write = |[group, member, instance, host, client_id, count]: [&str; 6],
                     more: [&str; 5]| {
        write!(out, "{group:group_width$} {member:id_width$} ")?;

        if has_instances {
            write!(out, "{instance:instance_width$} ")?;
        }

        write!(
            out,
            "{host:host_width$} {client_id:client_width$} {count:15} "
        )?;

        if is_verbose {
            let [epoch, current, target_epoch, target, upgraded] = more;
            write!(
                out,
                "{epoch:15} {current:current_width$} {target_epoch:15} {target:target_width$}"
            )?;

            if is_mixed {
                write!(out, " {upgraded}")?;
            }
        }

        writeln!(out)
    };

    let header = [
        "GROUP",
        "CONSUMER-ID",
        "GROUP-INSTANCE-ID",
        "HOST",
        "CLIENT-ID",
        "#PARTITIONS",
    ];

    // The table begins after an empty line.
    let header = header.map(|label| if label == "GROUP" { "\nGROUP" } else { label });
    let group_header = format!("{:width$}", header[0], width = group_width + 1);
    write(
        [
            &group_header,
            header[1],
            header[2],
            header[3],
            header[4],
            header[5],
        ],
        [
            "CURRENT-EPOCH",
            "CURRENT-ASSIGNMENT",
            "TARGET-EPOCH",
            "TARGET-ASSIGNMENT",
            "UPGRADED",
        ],
    )?;

    for member in &group.members {
        let number =
            |number: Option<i32>| number.map_or(NONE.to_owned(), |number| number.to_string());
        let upgraded = member
            .is_upgraded
            .map_or(NONE.to_owned(), |it| it.to_string());

        let count = member.assignment.len().to_string();
        let target_epoch = number(group.assignment_epoch);
        write(
            [
                id,
                &member.id,
                member.instance_id.as_deref().unwrap_or_default(),
                &member.host,
                &member.client_id,
                &count,
            ],
            [
                &number(member.epoch),
                &assignment(&member.assignment),
                &target_epoch,
                &assignment(&member.target_assignment),
                &upgraded,
            ],
        )?;
    }

    Ok(())
}

fn write_state(
    id: &str,
    group: &ConsumerGroupDescription,
    is_verbose: bool,
    out: &mut dyn Write,
) -> std::io::Result<()> {
    let Node {
        id: node,
        host,
        port,
        ..
    } = &group.coordinator;

    let coordinator = format!("{host}:{port}  ({node})");
    let group_width = id.len().max(15);
    let coordinator_width = coordinator.len().max(25);
    let mut write = |[id, coordinator, assignor, state, epoch, target, count]: [&str; 7]| {
        write!(
            out,
            "\n{id:group_width$} {coordinator:coordinator_width$} {assignor:20} {state:20} "
        )?;

        if is_verbose {
            write!(out, "{epoch:15} {target:25} ")?;
        }

        write!(out, "{count}")
    };

    write([
        "GROUP",
        "COORDINATOR (ID)",
        "ASSIGNMENT-STRATEGY",
        "STATE",
        "GROUP-EPOCH",
        "TARGET-ASSIGNMENT-EPOCH",
        "#MEMBERS",
    ])?;

    let number = |number: Option<i32>| number.map_or(NONE.to_owned(), |number| number.to_string());
    let assignor = if group.assignor.is_empty() {
        NONE
    } else {
        &group.assignor
    };

    let epoch = number(group.group_epoch);
    let target = number(group.assignment_epoch);
    write([
        id,
        &coordinator,
        assignor,
        &group.state,
        &epoch,
        &target,
        &group.members.len().to_string(),
    ])?;

    writeln!(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_have_kafkas_columns() {
        let row = Row {
            partition: ("orders".to_owned(), 0),
            committed: Some(CommittedOffset {
                offset: 3,
                leader_epoch: None,
            }),
            end_offset: Some(7),
            member: [NONE; 3].map(str::to_owned),
        };

        let mut out = Vec::new();
        write_rows("g1", &[row], false, &mut out).unwrap();

        let expected = "
GROUP           TOPIC           PARTITION  CURRENT-OFFSET  LOG-END-OFFSET  LAG             CONSUMER-ID     HOST            CLIENT-ID
g1              orders          0          3               7               4               -               -               -
";
        assert_eq!(String::from_utf8(out).unwrap(), expected);
    }

    #[test]
    fn members_are_shown_with_their_partitions() {
        let member = MemberDescription {
            id: "m".to_owned(),
            host: "/127.0.0.1".to_owned(),
            client_id: "c".to_owned(),
            assignment: BTreeSet::from([
                ("orders".to_owned(), 0),
                ("orders".to_owned(), 1),
                ("b".to_owned(), 2),
            ]),
            ..MemberDescription::default()
        };

        assert_eq!(assignment(&member.assignment), "b:2;orders:0,1");

        let group = ConsumerGroupDescription {
            coordinator: Node {
                id: 1,
                host: "a".to_owned(),
                port: 9092,
                rack: None,
                is_fenced: false,
            },
            state: "Stable".to_owned(),
            assignor: String::new(),
            group_epoch: None,
            assignment_epoch: None,
            members: vec![member],
        };

        let mut out = Vec::new();
        write_members("g1", &group, false, &mut out).unwrap();

        let expected = "
GROUP           CONSUMER-ID     HOST            CLIENT-ID       #PARTITIONS     \n\
g1              m               /127.0.0.1      c               3               \n";
        assert_eq!(String::from_utf8(out).unwrap(), expected);
    }
}
