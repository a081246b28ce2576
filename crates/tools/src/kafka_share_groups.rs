//! `kafka-share-groups`: lists, describes and deletes share groups, and changes their offsets. Its options are those of
//! Kafka 4.4.

mod deletion;
mod description;
mod reset;

use std::io::Write;
use std::process::ExitCode;

use dohle_client::Admin;
use dohle_client::admin::GroupListing;

use crate::groups::{
    check_available, check_views, column_width, connect, end_command, states, wrapped,
};
use crate::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec, Takes};
use crate::tool::{Ended, Failure, Output, block_on};

const PURPOSE: &str =
    "This tool helps to list, describe, delete and manage the offsets of share groups.";
const ACTIONS: [&str; 5] = [
    "list",
    "describe",
    "delete",
    "reset-offsets",
    "delete-offsets",
];
const STATES: [&str; 3] = ["Stable", "Dead", "Empty"];

pub(crate) const OPTIONS: [Spec; 25] = [
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    ("list", Takes::Nothing, "List share groups"),
    (
        "describe",
        Takes::Nothing,
        "Show the start offsets and the lag of groups",
    ),
    ("delete", Takes::Nothing, "Delete groups without members"),
    (
        "reset-offsets",
        Takes::Nothing,
        "Change the start offsets of a group without members",
    ),
    (
        "delete-offsets",
        Takes::Nothing,
        "Delete the state of a group without members in some topics",
    ),
    (
        "group",
        Takes::Value("ID"),
        "The group; may be repeated with --describe and --delete",
    ),
    ("all-groups", Takes::Nothing, "All share groups"),
    (
        "topic",
        Takes::Value("NAME[:0,1]"),
        "A topic, or for a reset some of its partitions; may be repeated",
    ),
    ("all-topics", Takes::Nothing, "All topics of the group"),
    (
        "state",
        Takes::MaybeValue("STATE,..."),
        "List: show the state, or only groups in these; describe: show the state",
    ),
    ("members", Takes::Nothing, "Describe the members"),
    ("offsets", Takes::Nothing, "Describe the offsets [default]"),
    ("verbose", Takes::Nothing, "Show more columns"),
    (
        "dry-run",
        Takes::Nothing,
        "Show the new offsets, and change nothing",
    ),
    ("execute", Takes::Nothing, "Change the offsets"),
    ("export", Takes::Nothing, "Write the new offsets as CSV"),
    ("to-earliest", Takes::Nothing, "To the first record"),
    ("to-latest", Takes::Nothing, "After the last record"),
    ("to-current", Takes::Nothing, "To the current start offset"),
    ("to-offset", Takes::Value("OFFSET"), "To this offset"),
    (
        "to-datetime",
        Takes::Value("TIME"),
        "To the first record from this time on: YYYY-MM-DDTHH:mm:SS.sss",
    ),
    (
        "from-file",
        Takes::Value("FILE"),
        "To the offsets in a CSV file, as written by --export",
    ),
    (
        "timeout",
        Takes::Value("MS"),
        "How long an operation may take [default: 30000]",
    ),
];

/// The options that say which partitions are reset, and to which offsets.
const SCOPES: [&str; 3] = ["topic", "all-topics", "from-file"];
const TARGETS: [&str; 6] = [
    "to-offset",
    "to-datetime",
    "to-earliest",
    "to-latest",
    "to-current",
    "from-file",
];
/// The options that belong to certain actions.
const ONLY_WITH: [(&str, &[&str]); 4] = [
    ("members", &["describe"]),
    ("offsets", &["describe"]),
    ("state", &["describe", "list"]),
    ("verbose", &["describe"]),
];

pub(crate) fn run(arguments: &[String], output: &mut Output<'_>) -> Ended {
    let options = Options::parse(PURPOSE, &OPTIONS, arguments)?;
    check(&options)?;

    match block_on(async {
        carry_out(&options, &connect(&options, "kafka-share-groups")?, output).await
    }) {
        Ok(status) => Ok(status),
        Err(failure) => end_command("share", Err(failure), output.out),
    }
}

/// Refuses combinations of options as Kafka's tool does.
fn check(options: &Options) -> Result<(), Failure> {
    check_available(options, &ONLY_WITH)?;
    options.require(&["bootstrap-server"])?;

    let refuse_if = |is_wrong: bool, text: &str| {
        if is_wrong {
            Err(options.usage(text))
        } else {
            Ok(())
        }
    };

    let group = options.has("group");
    let all_groups = options.has("all-groups");

    if options.has("describe") {
        require_one_of(options, "describe", &["group", "all-groups"])?;
        check_views(options)?;
    }

    if options.has("delete") {
        refuse_if(
            !group && !all_groups,
            "Option [delete] takes the options [group] or [all-groups].",
        )?;
        refuse_if(
            group && all_groups,
            "Option [delete] takes either [group] or [all-groups], not both.",
        )?;

        let has_topics = options.has("topic") || options.has("all-topics");
        refuse_if(
            has_topics,
            "Option [delete] does not take the options [topic] or [all-topics].",
        )?;
    }

    if options.has("delete-offsets") {
        let is_complete = group && options.has("topic");
        refuse_if(
            !is_complete,
            "Option [delete-offsets] takes the following options: [group], [topic]",
        )?;
    }

    if options.has("reset-offsets") {
        let dry_run = options.has("dry-run");
        let execute = options.has("execute");
        refuse_if(
            dry_run && execute,
            "Option [reset-offsets] only accepts one of [execute] and [dry-run]",
        )?;

        refuse_if(
            !dry_run && !execute,
            "Option [reset-offsets] takes the option: [execute] or [dry-run]",
        )?;
        refuse_if(!group, "Option [reset-offsets] takes the option: [group]")?;

        for names in [&SCOPES[..], &TARGETS] {
            require_one_of(options, "reset-offsets", names)?;
            options.exclude_each_other(names)?;
        }
    }

    options.exclude("group", &["all-groups", "list"])?;
    options.exclude("topic", &["list", "describe"])?;

    let text = "Command must include exactly one action: --list, --describe, --delete, --reset-offsets, --delete-offsets.";
    refuse_if(options.only(&ACTIONS).is_none(), text)?;

    // Kafka's tool ignores the option, and deletes.
    options.exclude("dry-run", &["delete", "delete-offsets"])
}

fn require_one_of(options: &Options, action: &str, names: &[&str]) -> Result<(), Failure> {
    if names.iter().any(|name| options.has(name)) {
        return Ok(());
    }

    let mut names: Vec<String> = names.iter().map(|name| format!("[{name}]")).collect();
    names.sort();
    Err(options.usage(&format!(
        "Option [{action}] takes one of these options: {}",
        names.join(", ")
    )))
}

async fn carry_out(options: &Options, admin: &Admin, output: &mut Output<'_>) -> Ended {
    if options.has("reset-offsets") {
        return reset::reset(options, admin, output).await;
    }

    if options.has("list") {
        list(options, admin, output.out).await?;
    } else if options.has("describe") {
        description::describe(options, admin, output).await?;
    } else if options.has("delete") {
        deletion::delete_groups(options, admin, output.out).await?;
    } else {
        deletion::delete_offsets(options, admin, output.out).await?;
    }

    Ok(ExitCode::SUCCESS)
}

async fn list(options: &Options, admin: &Admin, out: &mut dyn Write) -> Result<(), Failure> {
    if !options.has("state") {
        return Ok(all_groups(admin)
            .await?
            .iter()
            .try_for_each(|group| writeln!(out, "{}", group.group_id))?);
    }

    let groups = admin.list_share_groups(&states(options, &STATES)?).await?;
    let width = column_width(groups.iter().map(|group| &group.group_id));
    writeln!(out, "{:width$} STATE", "GROUP")?;
    Ok(groups
        .iter()
        .try_for_each(|group| writeln!(out, "{:width$} {}", group.group_id, group.group_state))?)
}

async fn all_groups(admin: &Admin) -> Result<Vec<GroupListing>, Failure> {
    admin
        .list_share_groups(&[])
        .await
        .map_err(|error| wrapped(&error))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checked(line: &str) -> Result<(), Failure> {
        let arguments: Vec<String> = format!("--bootstrap-server a:1 {line}")
            .split(' ')
            .map(str::to_owned)
            .collect();
        check(&Options::parse(PURPOSE, &OPTIONS, &arguments)?)
    }

    #[test]
    fn combinations_that_are_new_in_kafka_4_4_are_checked() {
        for (line, words) in [
            ("--delete", "takes the options [group] or [all-groups]."),
            (
                "--delete --group g --all-topics",
                "does not take the options [topic] or [all-topics].",
            ),
            (
                "--reset-offsets --group g --execute --to-current",
                "options: [all-topics], [from-file], [topic]",
            ),
            (
                "--reset-offsets --group g --execute --topic t",
                "[from-file], [to-current], [to-datetime], [to-earliest]",
            ),
            (
                "--reset-offsets --group g --execute --topic t --from-file f",
                "can't be used with option \"[from-file]\"",
            ),
            (
                "--reset-offsets --group g --execute --topic t --all-topics --to-latest",
                "can't be used with",
            ),
            (
                "--reset-offsets --group g --execute --topic t --to-offset 1 --to-current",
                "can't be used with",
            ),
        ] {
            let refused = checked(line).unwrap_err().to_string();
            assert!(
                refused.lines().next().unwrap().contains(words),
                "{line}: {refused}"
            );
        }

        checked("--reset-offsets --group g --dry-run --from-file f --export").unwrap();
    }
}
