//! What the tools for consumer groups, share groups and streams groups have in common.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::io::Write;
use std::process::ExitCode;

use dohle_client::admin::TopicDescription;
use dohle_client::{Admin, ClientError, Cluster, PartitionName};

use crate::java;
use crate::options::Options;
use crate::tool::{Ended, Failure, command_config, warn};

/// Stands for a missing value.
pub(crate) const NONE: &str = "-";

pub(crate) fn connect(options: &Options, client_id: &str) -> Result<Admin, Failure> {
    let mut properties = command_config(options)?;
    properties.set(
        "bootstrap.servers",
        options.value("bootstrap-server")?.unwrap_or_default(),
    );

    match options.number::<u64>("timeout")? {
        Some(timeout) => properties.set("default.api.timeout.ms", &timeout.to_string()),
        None => properties.set_default("default.api.timeout.ms", "30000"),
    }

    Ok(Admin::new(Cluster::new(&properties, client_id, warn)?))
}

/// Ends the tool for this `kind` of group.
pub(crate) fn end_command(kind: &str, done: Result<(), Failure>, out: &mut dyn Write) -> Ended {
    let status = if matches!(done, Err(Failure::Unreadable(_) | Failure::Property(_))) {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    };

    let cause = match done {
        Err(Failure::Client(error)) => error.to_string(),
        Err(failure @ (Failure::Text(_) | Failure::Property(_) | Failure::Unreadable(_))) => {
            failure.message()
        }
        other => return other.map(|()| ExitCode::SUCCESS),
    };

    // Kafka's tools report these errors, and their status is that of success all the same.
    report(
        out,
        &format!("Executing {kind} group command failed due to {cause}"),
    )?;

    Ok(status)
}

/// Refuses options without one of the actions that they belong to.
pub(crate) fn check_available(
    options: &Options,
    only_with: &[(&str, &[&str])],
) -> Result<(), Failure> {
    let wrong = only_with.iter().filter(|(option, actions)| {
        options.has(option) && !actions.iter().any(|action| options.has(action))
    });
    let wrong: Vec<&str> = wrong.map(|(option, _)| *option).collect();
    if wrong.is_empty() {
        return Ok(());
    }

    let wrong = wrong.join(", ");
    Err(Failure::text(format!(
        "Option(s) [{wrong}] are unavailable given other options on the command line"
    )))
}

/// Checks the options that choose what `--describe` shows.
pub(crate) fn check_views(options: &Options) -> Result<(), Failure> {
    if options.has("describe") {
        if ["members", "offsets", "state"]
            .iter()
            .filter(|view| options.has(view))
            .count()
            > 1
        {
            return Err(
                options.usage("Option [describe] takes at most one of these options: [members], [offsets], [state]")
            );
        }

        if options.value("state")?.is_some() {
            return Err(options.usage("Option [describe] does not take a value for [state]"));
        }
    }

    Ok(())
}

/// Reads the value of `--state`, in the spelling of the `valid` states. Empty without a value.
pub(crate) fn states(options: &Options, valid: &[&str]) -> Result<Vec<String>, Failure> {
    let Some(text) = options.value("state")?.filter(|text| !text.is_empty()) else {
        return Ok(Vec::new());
    };

    let known = |state: &str| {
        valid
            .iter()
            .find(|known| known.eq_ignore_ascii_case(state.trim()))
    };
    let states: Option<Vec<String>> = text
        .split(',')
        .map(|state| known(state).map(ToString::to_string))
        .collect();

    states.ok_or_else(|| {
        options.usage(&format!(
            "Invalid state list '{text}'. Valid states are: {}",
            valid.join(", ")
        ))
    })
}

/// Says which groups of this `kind` were deleted, and why the others were not.
pub(crate) fn report_deletions(
    kind: &str,
    results: BTreeMap<String, Result<(), impl Display>>,
    out: &mut dyn Write,
) -> std::io::Result<()> {
    let mut deleted = Vec::new();
    let mut failed = Vec::new();
    for (group, result) in java::hash_order(Vec::from_iter(results), |(group, _)| group) {
        match result {
            Ok(()) => deleted.push(format!("'{group}'")),
            Err(error) => failed.push((group, error)),
        }
    }

    if failed.is_empty() {
        return writeln!(
            out,
            "Deletion of requested {kind} groups ({}) was successful.",
            deleted.join(", ")
        );
    }

    report(out, &format!("Deletion of some {kind} groups failed:"))?;

    for (group, error) in failed {
        writeln!(
            out,
            "* Group '{group}' could not be deleted due to: {error}"
        )?;
    }

    if !deleted.is_empty() {
        writeln!(
            out,
            "\nThese {kind} groups were deleted successfully: {}",
            deleted.join(", ")
        )?;
    }

    Ok(())
}

/// An error that does not end the command, after an empty line.
pub(crate) fn report(out: &mut dyn Write, text: &str) -> std::io::Result<()> {
    writeln!(out, "\nError: {text}")
}

/// An error as Kafka's tools word it for some of their calls.
pub(crate) fn wrapped(error: &ClientError) -> Failure {
    Failure::text(format!("java.util.concurrent.ExecutionException: {error}"))
}

/// The width of a column of names.
pub(crate) fn column_width(cells: impl IntoIterator<Item: AsRef<str>>) -> usize {
    cells
        .into_iter()
        .map(|cell| cell.as_ref().chars().count())
        .fold(15, usize::max)
}

/// A number, or the sign for a missing one.
pub(crate) fn cell(number: Option<impl ToString>) -> String {
    number.map_or(NONE.to_owned(), |number| number.to_string())
}

/// Why an argument is not `TOPIC:0,1`, with Kafka's message.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TopicArgumentError {
    #[error("Invalid topic arg '{0}', expected topic name and partitions")]
    NoPartitions(String),
    #[error("Invalid partition '{partition}' specified in topic arg '{argument}''")]
    InvalidPartition { partition: String, argument: String },
}

/// Reads `TOPIC:0,1`.
pub(crate) fn parse_partitions(text: &str) -> Result<Vec<(String, i32)>, TopicArgumentError> {
    let (topic, partitions) = text
        .split_once(':')
        .ok_or_else(|| TopicArgumentError::NoPartitions(text.to_owned()))?;
    let partition = |partition: &str| {
        let invalid = |_| TopicArgumentError::InvalidPartition {
            partition: partition.to_owned(),
            argument: text.to_owned(),
        };

        partition
            .parse()
            .map_err(invalid)
            .map(|index| (topic.to_owned(), index))
    };

    partitions.split(',').map(partition).collect()
}

/// The partitions of a topic.
pub(crate) fn partitions_of(
    name: &str,
    topic: &TopicDescription,
) -> impl Iterator<Item = PartitionName> {
    topic
        .partitions
        .iter()
        .map(|partition| (name.to_owned(), partition.index))
}

/// Writes partitions as `orders:0,1;payments:3`.
pub(crate) fn assignment(partitions: &BTreeSet<PartitionName>) -> String {
    let mut by_topic: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (topic, index) in partitions {
        by_topic.entry(topic).or_default().push(index.to_string());
    }

    let topics: Vec<_> = by_topic
        .iter()
        .map(|(topic, indexes)| format!("{topic}:{}", indexes.join(",")))
        .collect();
    if topics.is_empty() {
        NONE.to_owned()
    } else {
        topics.join(";")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_are_read() {
        assert_eq!(
            parse_partitions("t:0,2").unwrap(),
            [("t".to_owned(), 0), ("t".to_owned(), 2)]
        );
        assert!(parse_partitions("t:x").is_err() && parse_partitions("t").is_err());
    }
}
