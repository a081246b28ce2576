//! `kafka-streams-groups`: lists, describes and deletes streams groups, and changes their offsets.

mod deletion;
mod description;
mod reset;
mod topology;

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
    "This tool helps to list, describe, delete and manage the offsets of streams groups.";
const ACTIONS: [&str; 5] = [
    "list",
    "describe",
    "delete",
    "reset-offsets",
    "delete-offsets",
];
const STATES: [&str; 6] = [
    "Empty",
    "NotReady",
    "Assigning",
    "Reconciling",
    "Stable",
    "Dead",
];

pub(crate) const OPTIONS: [Spec; 30] = [
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    ("list", Takes::Nothing, "List streams groups"),
    ("describe", Takes::Nothing, "Show the lag of running groups"),
    ("delete", Takes::Nothing, "Delete groups without members"),
    (
        "reset-offsets",
        Takes::Nothing,
        "Change the offsets of groups without members",
    ),
    (
        "delete-offsets",
        Takes::Nothing,
        "Delete the offsets of a group in input topics",
    ),
    (
        "group",
        Takes::Value("ID"),
        "The group, which is the application.id; may be repeated",
    ),
    ("all-groups", Takes::Nothing, "All streams groups"),
    (
        "input-topic",
        Takes::Value("NAME[:0,1]"),
        "A topic, or some of its partitions; may be repeated",
    ),
    (
        "all-input-topics",
        Takes::Nothing,
        "All source topics with offsets in the group",
    ),
    (
        "state",
        Takes::MaybeValue("STATE,..."),
        "List: show the state, or only groups in these; describe: show the state",
    ),
    (
        "members",
        Takes::Nothing,
        "Describe the members and their tasks",
    ),
    ("offsets", Takes::Nothing, "Describe the offsets [default]"),
    (
        "topology",
        Takes::Nothing,
        "Describe the processors, if the broker has stored them",
    ),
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
        "delete-internal-topic",
        Takes::Value("NAME"),
        "With --execute, delete this topic, too; may be repeated",
    ),
    (
        "delete-all-internal-topics",
        Takes::Nothing,
        "With --execute or --delete, delete all internal topics, too",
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
/// The options that choose what `--describe` shows.
const VIEWS: [&str; 4] = ["members", "offsets", "state", "topology"];
/// The options that belong to certain actions.
const ONLY_WITH: [(&str, &[&str]); 5] = [
    ("members", &["describe"]),
    ("offsets", &["describe"]),
    ("state", &["describe", "list"]),
    ("topology", &["describe"]),
    ("verbose", &["describe"]),
];

pub(crate) fn run(arguments: &[String], output: &mut Output<'_>) -> Ended {
    let options = Options::parse(PURPOSE, &OPTIONS, arguments)?;
    check(&options)?;

    match block_on(async {
        carry_out(
            &options,
            &connect(&options, "kafka-streams-groups")?,
            output.out,
        )
        .await
    }) {
        Ok(status) => Ok(status),
        // Unlike the tools for other groups, this one fails after it has reported the error.
        Err(failure) => end_command("streams", Err(failure), output.out).map(|_| ExitCode::FAILURE),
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

    let require_groups = |action: &str| {
        let text = format!("Option [{action}] takes one of these options: [all-groups], [group]");
        refuse_if(!options.has("group") && !options.has("all-groups"), &text)
    };
    let has_topics = options.has("input-topic") || options.has("all-input-topics");
    let resets = options.has("reset-offsets");
    let dry_run = options.has("dry-run");
    let execute = options.has("execute");

    if options.has("describe") {
        require_groups("describe")?;

        let text = "Option [describe] takes at most one of these options: [members], [offsets], [state], [topology]";
        refuse_if(
            VIEWS.iter().filter(|view| options.has(view)).count() > 1,
            text,
        )?;
        check_views(options)?;
    }

    if options.has("delete") {
        require_groups("delete")?;
        refuse_if(
            has_topics,
            "Kafka Streams does not support topic-specific offset deletion from a streams group.",
        )?;
    }

    if options.has("delete-offsets") {
        let text = "Option [delete-offsets] takes the [group] and one of these options: [all-input-topics], [input-topic]";
        refuse_if(!has_topics || !options.has("group"), text)?;

        let groups: Vec<&str> = options.values("group").collect();
        let text = "Option [delete-offsets] supports only one [group] at a time, but found";
        refuse_if(
            groups.len() > 1,
            &format!("{text}: [{}]", groups.join(", ")),
        )?;
    }

    if resets {
        refuse_if(
            dry_run && execute,
            "Option [reset-offsets] only accepts one of [execute] and [dry-run]",
        )?;
        refuse_if(
            !dry_run && !execute,
            "Option [reset-offsets] takes the option: [execute] or [dry-run]",
        )?;
        require_groups("reset-offsets")?;
        options.exclude_each_other(&TARGETS)?;
    }

    if options.has("delete-all-internal-topics") {
        let text = "Option [delete-all-internal-topics] takes one of these options: [delete], [reset-offsets]";
        refuse_if(!resets && !options.has("delete"), text)?;
        let text =
            "Option [delete-all-internal-topics] takes [execute] when [reset-offsets] is used.";
        refuse_if(resets && !execute, text)?;
    }

    let text = "Option [delete-internal-topic] takes [reset-offsets] when [execute] is used.";
    refuse_if(
        options.has("delete-internal-topic") && !(resets && execute),
        text,
    )?;

    refuse_if(
        (dry_run || execute) && !resets,
        "Only Option [reset-offsets] accepts [execute] or [dry-run]",
    )?;
    options.exclude("group", &["all-groups", "list"])?;

    // With both scopes, Kafka's tool changes all input topics.
    options.exclude("input-topic", &["list", "describe", "all-input-topics"])?;

    let text = "Command must include exactly one action: --list, --describe, --delete, --reset-offsets, or --delete-offsets.";
    refuse_if(options.only(&ACTIONS).is_none(), text)?;
    ["timeout", "shift-by", "to-offset"]
        .into_iter()
        .try_for_each(|name| options.number::<i64>(name).map(drop))
}

async fn carry_out(options: &Options, admin: &Admin, out: &mut dyn Write) -> Ended {
    if options.has("topology") {
        return topology::describe(admin, &selected_groups(options, admin).await?, out).await;
    }

    if options.has("list") {
        list(options, admin, out).await?;
    } else if options.has("describe") {
        description::describe(options, admin, &selected_groups(options, admin).await?, out).await?;
    } else if options.has("reset-offsets") {
        reset::reset(options, admin, &selected_groups(options, admin).await?, out).await?;
    } else if options.has("delete") {
        deletion::delete_groups(options, admin, out).await?;
    } else {
        deletion::delete_input_offsets(options, admin, out).await?;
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

    let groups = admin
        .list_streams_groups(&states(options, &STATES)?)
        .await?;
    let width = column_width(groups.iter().map(|group| &group.group_id));
    writeln!(out, "{:width$} STATE", "GROUP")?;

    Ok(groups
        .iter()
        .try_for_each(|group| writeln!(out, "{:width$} {}", group.group_id, group.group_state))?)
}

/// The ids that `--group` or `--all-groups` name.
async fn selected_groups(options: &Options, admin: &Admin) -> Result<Vec<String>, Failure> {
    if options.has("all-groups") {
        return Ok(all_groups(admin)
            .await?
            .into_iter()
            .map(|group| group.group_id)
            .collect());
    }

    Ok(options.values("group").map(str::to_owned).collect())
}

async fn all_groups(admin: &Admin) -> Result<Vec<GroupListing>, Failure> {
    admin
        .list_streams_groups(&[])
        .await
        .map_err(|error| wrapped(&error))
}
