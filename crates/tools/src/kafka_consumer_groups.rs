//! `kafka-consumer-groups`: lists, describes and deletes groups, and changes their offsets.

mod description;
mod reset;

use std::io::Write;
use std::process::ExitCode;

use dohle_client::Admin;

use crate::groups::{check_available, check_views, connect, end_command, report_deletions, states};
use crate::offset_deletion::delete_named_offsets;
use crate::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec, Takes};
use crate::tool::{Ended, Failure, Output, block_on};

const PURPOSE: &str =
    "This tool helps to list, describe, delete and manage the offsets of consumer groups.";
const ACTIONS: [&str; 6] = [
    "list",
    "describe",
    "delete",
    "reset-offsets",
    "delete-offsets",
    "validate-regex",
];
const STATES: [&str; 7] = [
    "PreparingRebalance",
    "CompletingRebalance",
    "Stable",
    "Dead",
    "Empty",
    "Assigning",
    "Reconciling",
];

pub(crate) const OPTIONS: [Spec; 29] = [
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    ("list", Takes::Nothing, "List groups"),
    (
        "describe",
        Takes::Nothing,
        "Show the offsets and the lag of groups",
    ),
    ("delete", Takes::Nothing, "Delete groups without members"),
    (
        "reset-offsets",
        Takes::Nothing,
        "Change the offsets of groups without members",
    ),
    (
        "delete-offsets",
        Takes::Nothing,
        "Delete the offsets of topics that the group does not read",
    ),
    (
        "validate-regex",
        Takes::Value("REGEX"),
        "Check a regular expression, and do nothing else",
    ),
    ("group", Takes::Value("ID"), "The group; may be repeated"),
    ("all-groups", Takes::Nothing, "All groups"),
    (
        "topic",
        Takes::Value("NAME[:0,1]"),
        "A topic, or some of its partitions; may be repeated",
    ),
    (
        "all-topics",
        Takes::Nothing,
        "All topics with offsets in the group",
    ),
    (
        "state",
        Takes::MaybeValue("STATE,..."),
        "List: show the state, or only groups in these; describe: show the state",
    ),
    (
        "type",
        Takes::MaybeValue("TYPE,..."),
        "List: show the type, or only groups of these: classic, consumer",
    ),
    ("members", Takes::Nothing, "Describe the members"),
    ("offsets", Takes::Nothing, "Describe the offsets [default]"),
    ("verbose", Takes::Nothing, "Show more columns"),
    (
        "dry-run",
        Takes::Nothing,
        "Show the new offsets, and change nothing [default]",
    ),
    ("execute", Takes::Nothing, "Change the offsets"),
    ("export", Takes::Nothing, "Write the new offsets as CSV"),
    ("to-earliest", Takes::Nothing, "To the first record"),
    ("to-latest", Takes::Nothing, "After the last record"),
    ("to-current", Takes::Nothing, "To the current offset"),
    ("to-offset", Takes::Value("OFFSET"), "To this offset"),
    (
        "shift-by",
        Takes::Value("COUNT"),
        "Move on by this number of records, or back if negative",
    ),
    (
        "to-datetime",
        Takes::Value("TIME"),
        "To the first record from this time on: YYYY-MM-DDTHH:mm:SS.sss",
    ),
    (
        "by-duration",
        Takes::Value("PERIOD"),
        "To the first record of the last period: PnDTnHnMnS",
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

/// The options that say to which offset a group is reset.
const TARGETS: [&str; 8] = [
    "to-offset",
    "to-datetime",
    "by-duration",
    "to-earliest",
    "to-latest",
    "to-current",
    "shift-by",
    "from-file",
];
/// The options that belong to certain actions.
const ONLY_WITH: [(&str, &[&str]); 5] = [
    ("members", &["describe"]),
    ("offsets", &["describe"]),
    ("state", &["describe", "list"]),
    ("type", &["list"]),
    ("verbose", &["describe"]),
];

pub(crate) fn run(arguments: &[String], output: &mut Output<'_>) -> Ended {
    let options = Options::parse(PURPOSE, &OPTIONS, arguments)?;
    check_available(&options, &ONLY_WITH)?;
    check(&options, output.err)?;

    if ACTIONS.iter().filter(|action| options.has(action)).count() != 1 {
        let actions: Vec<_> = ACTIONS.iter().map(|action| format!("--{action}")).collect();
        return Err(options.usage(&format!(
            "Command must include exactly one action: {}",
            actions.join(", ")
        )));
    }

    if let Some(regex) = options.value("validate-regex")? {
        match regex::Regex::new(regex) {
            Ok(_) => writeln!(output.out, "The regular expression `{regex}` is valid.")?,
            Err(error) => writeln!(
                output.out,
                "The regular expression `{regex}` is invalid: {error}."
            )?,
        }

        return Ok(ExitCode::SUCCESS);
    }

    let done = block_on(async {
        carry_out(
            &options,
            &connect(&options, "kafka-consumer-groups")?,
            output,
        )
        .await
    });

    end_command("consumer", done, output.out)
}

/// Refuses combinations of options as Kafka's tool does.
fn check(options: &Options, err: &mut dyn Write) -> Result<(), Failure> {
    if !options.has("validate-regex") {
        options.require(&["bootstrap-server"])?;
    }

    if options.has("reset-offsets") && !options.has("dry-run") && !options.has("execute") {
        writeln!(
            err,
            "WARN: No action will be performed as the --execute option is missing. In version 5.0, this command will require either \
             --dry-run or --execute to be specified. You should add the --dry-run option explicitly if you are scripting this \
             command and want to keep the current default behavior without prompting."
        )?;
    }

    let scopes = "[group], [all-groups]";
    let has_scope = options.has("group") || options.has("all-groups");
    if let (Some(action), false) = (
        ["describe", "delete", "reset-offsets"]
            .iter()
            .find(|it| options.has(it)),
        has_scope,
    ) {
        return Err(options.usage(&format!(
            "Option [{action}] takes one of these options: {scopes}"
        )));
    }

    check_views(options)?;

    if options.has("delete") && options.has("topic") {
        return Err(options.usage(
            "The consumer does not support topic-specific offset deletion from a consumer group.",
        ));
    }

    if options.has("delete-offsets") && !(options.has("group") && options.has("topic")) {
        return Err(
            options.usage("Option [delete-offsets] takes the following options: [group], [topic]")
        );
    }

    if options.has("reset-offsets") {
        if options.has("dry-run") && options.has("execute") {
            return Err(
                options.usage("Option [reset-offsets] only accepts one of [execute] and [dry-run]")
            );
        }

        options.exclude_each_other(&TARGETS)?;
    }

    options.exclude("group", &["all-groups", "list"])?;
    options.exclude("topic", &["list", "describe"])
}

async fn carry_out(
    options: &Options,
    admin: &Admin,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    if options.has("list") {
        return list(options, admin, output.out).await;
    }
    if options.has("delete-offsets") {
        return delete_named_offsets(options, "topic", admin, output.out).await;
    }

    let groups: Vec<String> = if options.has("all-groups") {
        admin
            .list_consumer_groups(&[], &[])
            .await?
            .into_iter()
            .map(|group| group.group_id)
            .collect()
    } else {
        options.values("group").map(str::to_owned).collect()
    };

    if options.has("describe") {
        description::describe(options, admin, groups, output).await
    } else if options.has("delete") {
        Ok(report_deletions(
            "consumer",
            admin.delete_consumer_groups(&groups).await,
            output.out,
        )?)
    } else {
        reset::reset(options, admin, groups, output.out).await
    }
}

async fn list(options: &Options, admin: &Admin, out: &mut dyn Write) -> Result<(), Failure> {
    let shows_type = options.has("type");
    let shows_state = options.has("state");
    let states = states(options, &STATES)?;

    let mut types = Vec::new();
    for kind in options
        .value("type")?
        .filter(|text| !text.is_empty())
        .into_iter()
        .flat_map(|text| text.split(','))
    {
        let Some(known) = ["Classic", "Consumer"]
            .iter()
            .find(|known| known.eq_ignore_ascii_case(kind.trim()))
        else {
            let text = options.value("type")?.unwrap_or_default();
            return Err(options.usage(&format!(
                "Invalid types list '{text}'. Valid types are: Consumer, Classic"
            )));
        };

        types.push((*known).to_owned());
    }

    let groups = admin
        .list_consumer_groups(&states, &types)
        .await
        .map_err(|error| error.naming_feature("--type"))?;

    if !shows_type && !shows_state {
        for group in groups {
            writeln!(out, "{}", group.group_id)?;
        }
        return Ok(());
    }

    let width = groups
        .iter()
        .map(|group| group.group_id.len())
        .max()
        .unwrap_or(0)
        .max(15)
        + 10;

    let mut row = |group: &str, kind: &str, state: &str| {
        write!(out, "{group:width$}")?;

        if shows_type {
            write!(out, " {kind:20}")?;
        }

        if shows_state {
            write!(out, " {state:20}")?;
        }

        writeln!(out)
    };

    row("GROUP", "TYPE", "STATE")?;

    for group in &groups {
        // Kafka writes types with a capital letter, whatever the broker does.
        let kind = ["Classic", "Consumer"]
            .into_iter()
            .find(|kind| kind.eq_ignore_ascii_case(&group.group_type));
        row(
            &group.group_id,
            kind.unwrap_or("Unknown"),
            &group.group_state,
        )?;
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checked(line: &str) -> Result<(), Failure> {
        let arguments: Vec<String> = format!("--bootstrap-server a:1 {line}")
            .split(' ')
            .map(str::to_owned)
            .collect();
        let options = Options::parse(PURPOSE, &OPTIONS, &arguments)?;
        check_available(&options, &ONLY_WITH)?;

        check(&options, &mut Vec::new())
    }

    #[test]
    fn wrong_combinations_are_refused() {
        for (line, words) in [
            (
                "--describe",
                "takes one of these options: [group], [all-groups]",
            ),
            ("--describe --group g --members --state", "at most one"),
            ("--delete --group g --topic t", "topic-specific"),
            ("--delete-offsets --group g", "takes the following options"),
            (
                "--reset-offsets --group g --to-earliest --to-latest",
                "can't be used with",
            ),
            (
                "--list --members --verbose",
                "Option(s) [members, verbose] are unavailable",
            ),
            (
                "--list --group g",
                "\"[group]\" can't be used with option \"[list]\"",
            ),
        ] {
            let refused = checked(line).unwrap_err().to_string();
            assert!(refused.contains(words), "{line}: {refused}");
        }

        checked("--describe --group g --group h").unwrap();
        checked("--reset-offsets --all-groups --all-topics --shift-by -3 --execute").unwrap();
    }
}
