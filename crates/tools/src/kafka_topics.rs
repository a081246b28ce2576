//! `kafka-topics`: creates, lists, describes, grows and deletes topics.

mod description;

use std::collections::BTreeMap;
use std::io::Write;
use std::process::ExitCode;

use dohle_client::Admin;
use dohle_client::admin::{Execution, NewPartitions, NewTopic, TopicDescription, all, only};
use dohle_model::Uuid;
use dohle_protocol::ErrorCode;

use crate::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec, Takes};
use crate::tool::{Ended, Failure, Output, admin_of_brokers, block_on, log_time};
use crate::topics::{self, TopicFilter};
use crate::{files, java};
use description::describe;

const PURPOSE: &str = "This tool helps to create, delete, describe, or change a topic.";
const ACTIONS: [&str; 5] = ["alter", "create", "delete", "describe", "list"];
/// The options that describe only partitions in a certain state.
const REPORTS: [&str; 4] = [
    "under-replicated-partitions",
    "under-min-isr-partitions",
    "at-min-isr-partitions",
    "unavailable-partitions",
];
/// The number of partitions in one response to DescribeTopicPartitions.
const PAGE: i32 = 2000;
const PAGE_OPTION: &str = "partition-size-limit-per-response";

pub(crate) const OPTIONS: [Spec; 23] = [
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    ("list", Takes::Nothing, "List topics"),
    (
        "describe",
        Takes::Nothing,
        "Show the settings and partitions of topics",
    ),
    ("create", Takes::Nothing, "Create a topic"),
    (
        "alter",
        Takes::Nothing,
        "Add partitions to a topic; kafka-configs changes its settings",
    ),
    ("delete", Takes::Nothing, "Delete topics"),
    (
        "topic",
        Takes::Value("NAME"),
        "The topic; a regular expression unless it is created",
    ),
    (
        "topic-id",
        Takes::Value("ID"),
        "The id of the topic to describe",
    ),
    (
        "config",
        Takes::Value("NAME=VALUE"),
        "A setting of the new topic; may be repeated",
    ),
    (
        "delete-config",
        Takes::Value("NAME"),
        "No longer supported: use kafka-configs",
    ),
    (
        "partitions",
        Takes::Value("COUNT"),
        "Partitions of the topic [default for a new one: that of the cluster]",
    ),
    (
        "replication-factor",
        Takes::Value("COUNT"),
        "Replicas of each partition [default: that of the cluster]",
    ),
    (
        "replica-assignment",
        Takes::Value("1:2,2:3"),
        "The brokers of each partition, the preferred leader first",
    ),
    (
        "under-replicated-partitions",
        Takes::Nothing,
        "Describe only partitions with replicas out of sync",
    ),
    (
        "under-min-isr-partitions",
        Takes::Nothing,
        "Describe only partitions that refuse acks=all",
    ),
    (
        "at-min-isr-partitions",
        Takes::Nothing,
        "Describe only partitions that may lose no further replica",
    ),
    (
        "unavailable-partitions",
        Takes::Nothing,
        "Describe only partitions without a leader",
    ),
    (
        "topics-with-overrides",
        Takes::Nothing,
        "Describe only topics with settings of their own, without partitions",
    ),
    (
        "if-exists",
        Takes::Nothing,
        "Do nothing if the topic does not exist",
    ),
    (
        "if-not-exists",
        Takes::Nothing,
        "Do nothing if the topic exists",
    ),
    (
        "exclude-internal",
        Takes::Nothing,
        "Leave out internal topics",
    ),
    (
        PAGE_OPTION,
        Takes::Value("COUNT"),
        "Partitions to ask for at a time [default: 2000]",
    ),
];

pub(crate) fn run(arguments: &[String], output: &mut Output<'_>) -> Ended {
    let purpose = if arguments.is_empty() {
        "Create, delete, describe, or change a topic."
    } else {
        PURPOSE
    };
    let options = Options::parse(purpose, &OPTIONS, arguments)?;
    if ACTIONS.iter().filter(|action| options.has(action)).count() != 1 {
        return Err(
            options.usage("Command must include exactly one action: --list, --describe, --create, --alter or --delete")
        );
    }

    if options.has("delete-config") {
        writeln!(
            output.err,
            "delete-config option is no longer supported and deprecated since version 4.0. The config will be fully removed in future \
             releases."
        )?;
    }

    check(&options)?;
    let admin = admin_of_brokers(&options, "kafka-topics")?;
    match block_on(carry_out(&options, &admin, output.out)) {
        Err(Failure::Output(error)) => Err(error.into()),
        Err(failure) => {
            writeln!(
                output.out,
                "Error while executing topic command : {}",
                failure.message()
            )?;

            output.out.flush()?;
            writeln!(
                output.err,
                "[{}] ERROR {failure}\n (org.apache.kafka.tools.TopicCommand)",
                log_time()
            )?;

            Ok(ExitCode::FAILURE)
        }
        Ok(()) => Ok(ExitCode::SUCCESS),
    }
}

/// Refuses combinations of options as Kafka's tool does.
fn check(options: &Options) -> Result<(), Failure> {
    if !options.has("bootstrap-server") {
        return Err(Failure::text("--bootstrap-server must be specified"));
    }

    if options.has("describe")
        && options.has("if-exists")
        && !options.has("topic")
        && !options.has("topic-id")
    {
        return Err(options.usage("--topic or --topic-id is required to describe a topic"));
    }

    if !options.has("list") && !options.has("describe") {
        options.require(&["topic"])?;
    }

    if options.has("alter") {
        if options.has("config") {
            return Err(options.usage(
                "Option combination \"[[config], [bootstrap-server]]\" can't be used with option \"[alter]\" (To alter topic \
                 configurations, the kafka-configs tool can be used.)",
            ));
        }

        options.require(&["partitions"])?;
    }

    let only_with = |option: &str, actions: &[&str], others: &[&str]| {
        let invalid: Vec<&str> = ACTIONS
            .iter()
            .chain(others)
            .copied()
            .filter(|name| !actions.contains(name) && *name != option)
            .collect();

        options.exclude(option, &invalid)
    };

    only_with("config", &["alter", "create"], &[])?;
    only_with("partitions", &["alter", "create"], &[])?;
    only_with("replication-factor", &["create"], &[])?;
    only_with("replica-assignment", &["alter", "create"], &[])?;

    if options.has("create") {
        options.exclude("replica-assignment", &["partitions", "replication-factor"])?;
    }

    for report in REPORTS {
        only_with(report, &["describe"], &["topics-with-overrides"])?;
    }

    only_with("topics-with-overrides", &["describe"], &REPORTS)?;
    only_with("if-exists", &["alter", "delete", "describe"], &[])?;
    only_with("if-not-exists", &["create"], &[])?;
    only_with("exclude-internal", &["list", "describe"], &[])
}

async fn carry_out(options: &Options, admin: &Admin, out: &mut dyn Write) -> Result<(), Failure> {
    if options.has("create") {
        return create(options, admin, out).await;
    }

    if let (true, Some(id)) = (options.has("describe"), options.value("topic-id")?) {
        let id: Uuid = id.parse().map_err(|_| Failure::Text(why_no_id(id)))?;
        if id != Uuid::ZERO {
            return describe_by_id(options, admin, id, out).await;
        }
    }

    let name = options.value("topic")?;
    let filter = name.map(TopicFilter::new).transpose()?;
    let topics = topics::matching(admin, filter.as_ref(), options.has("exclude-internal")).await?;
    let names = Vec::from_iter(topics.keys().cloned());

    if options.has("list") {
        return Ok(writeln!(out, "{}", names.join("\n"))?);
    }

    if topics.is_empty()
        && !options.has("if-exists")
        && let Some(name) = name
        && !name.is_empty()
    {
        return Err(Failure::text(format!(
            "Topic '{name}' does not exist as expected"
        )));
    }

    if topics.is_empty() {
        return Ok(());
    }

    if options.has("describe") {
        let described = all(admin
            .describe_topic_partitions(&names, options.number(PAGE_OPTION)?.unwrap_or(PAGE))
            .await)?;
        describe(options, admin, described, out).await
    } else if options.has("alter") {
        grow(options, admin, topics).await
    } else {
        Ok(all(admin.delete_topics(&names).await).map(drop)?)
    }
}

/// Why a text is not the id of a topic, in Java's words.
fn why_no_id(text: &str) -> String {
    // With padding.
    const LENGTH_MAX: usize = 24;

    if let Some(wrong) = text
        .chars()
        .find(|letter| !letter.is_ascii_alphanumeric() && !"-_=".contains(*letter))
    {
        return format!("Illegal base64 character {:x}", u32::from(wrong));
    }

    if text.len() > LENGTH_MAX {
        let prefix = &text[..LENGTH_MAX];
        return format!(
            "Input string with prefix `{prefix}` is too long to be decoded as a base64 UUID"
        );
    }

    let bytes = text.trim_end_matches('=').len() * 6 / 8;
    format!(
        "Input string `{text}` decoded as {bytes} bytes, which is not equal to the expected 16 bytes of a base64-encoded UUID"
    )
}

/// Reads `1:2,2:3`: the replicas of each partition.
fn replica_assignment(text: &str) -> Result<Vec<Vec<i32>>, Failure> {
    let mut partitions: Vec<Vec<i32>> = Vec::new();
    for (index, partition) in text.split(',').enumerate() {
        let id = |id: &str| {
            id.trim()
                .parse()
                .map_err(|_| Failure::text(format!("For input string: \"{}\"", id.trim())))
        };
        let brokers: Vec<i32> = partition.split(':').map(id).collect::<Result<_, _>>()?;
        let repeated = files::repeated(&brokers);
        if !repeated.is_empty() {
            let repeated = java::joined(repeated, ",");
            return Err(Failure::text(format!(
                "Partition replica lists may not contain duplicate entries: {repeated}"
            )));
        }

        if partitions
            .first()
            .is_some_and(|first| first.len() != brokers.len())
        {
            return Err(Failure::text(format!(
                "Partition {index} has different replication factor: {brokers:?}"
            )));
        }

        partitions.push(brokers);
    }

    Ok(partitions)
}

async fn create(options: &Options, admin: &Admin, out: &mut dyn Write) -> Result<(), Failure> {
    let name = options.value("topic")?.unwrap_or_default();
    let partitions = options.number::<i32>("partitions")?;
    let replicas = options.number::<i32>("replication-factor")?;
    let assignment = options
        .value("replica-assignment")?
        .filter(|text| !text.is_empty());
    let assignment = assignment
        .map(replica_assignment)
        .transpose()?
        .unwrap_or_default();

    let mut configs = Vec::new();
    for config in options.values("config") {
        // Java's `split` drops an empty value, and a second `=` makes a third part.
        let parts: Vec<&str> = config.split('=').map(str::trim).collect();
        match parts[..] {
            [name, value] if !value.is_empty() => configs.push((name.to_owned(), value.to_owned())),
            _ => {
                return Err(Failure::text(
                    "requirement failed: Invalid topic config: all configs to be added must be in the format \"key=val\".",
                ));
            }
        }
    }

    if name.contains(['.', '_']) {
        writeln!(
            out,
            "WARNING: Due to limitations in metric names, topics with a period ('.') or underscore ('_') could collide. To avoid \
             issues it is best to use either, but not both."
        )?;
    }

    if replicas.is_some_and(|count| !(1..=i32::from(i16::MAX)).contains(&count)) {
        return Err(Failure::text(
            "The replication factor must be between 1 and 32767 inclusive",
        ));
    }

    if partitions.is_some_and(|count| count < 1) {
        return Err(Failure::text("The partitions must be greater than 0"));
    }

    if name.is_empty() {
        return Err(Failure::text(
            "The given topic name '' cannot be represented in a request.",
        ));
    }

    let replication_factor = replicas.and_then(|count| i16::try_from(count).ok());
    let topic = NewTopic {
        name: name.to_owned(),
        partitions,
        replication_factor,
        assignment,
        configs,
    };

    match only(admin.create_topics(&[topic], Execution::Apply).await) {
        Ok(()) => Ok(writeln!(out, "Created topic {name}.")?),
        Err(error)
            if error.code() == Some(ErrorCode::TopicAlreadyExists)
                && options.has("if-not-exists") =>
        {
            Ok(())
        }
        Err(error) => Err(error.into()),
    }
}

async fn grow(
    options: &Options,
    admin: &Admin,
    topics: BTreeMap<String, TopicDescription>,
) -> Result<(), Failure> {
    let total_count = options.number::<i32>("partitions")?.unwrap_or(-1);
    let assignment = options
        .value("replica-assignment")?
        .filter(|text| !text.is_empty());
    let assignment = assignment.map(replica_assignment).transpose()?;
    let grown = topics.into_iter().map(|(name, topic)| {
        // The list begins with the partitions that exist.
        let assignment = assignment
            .as_ref()
            .map(|all| all.iter().skip(topic.partitions.len()).cloned().collect());
        (
            name,
            NewPartitions {
                total_count,
                assignment,
            },
        )
    });

    Ok(all(admin
        .create_partitions(&grown.collect(), Execution::Apply)
        .await)
    .map(drop)?)
}

async fn describe_by_id(
    options: &Options,
    admin: &Admin,
    id: Uuid,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    // Kafka 3.0 finds a topic only by its name.
    let mut topics = topics::matching(admin, None, options.has("exclude-internal")).await?;
    topics.retain(|_, topic| topic.id == id);

    match (topics.is_empty(), options.has("if-exists")) {
        (false, _) => describe(options, admin, topics, out).await,
        (true, true) => Ok(()),
        (true, false) => Err(Failure::text(format!(
            "TopicId '{id}' does not exist as expected"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn assignments_are_read_and_checked() {
        assert_eq!(replica_assignment("1:2, 2:3").unwrap(), [[1, 2], [2, 3]]);

        for (text, words) in [
            ("1:1", "duplicate entries: 1"),
            ("1,1:2", "Partition 1 has different"),
            ("a", "\"a\""),
        ] {
            assert!(
                replica_assignment(text)
                    .unwrap_err()
                    .to_string()
                    .contains(words),
                "{text}"
            );
        }
    }

    fn parsed(line: &str) -> Result<(), Failure> {
        let arguments: Vec<String> = line.split(' ').map(str::to_owned).collect();
        check(&Options::parse(PURPOSE, &OPTIONS, &arguments)?)
    }

    #[test]
    fn wrong_combinations_are_refused() {
        for (line, words) in [
            ("--list", "--bootstrap-server must be specified"),
            (
                "--bootstrap-server a --create",
                "Missing required argument \"[topic]\"",
            ),
            (
                "--bootstrap-server a --alter --topic t",
                "Missing required argument \"[partitions]\"",
            ),
            (
                "--bootstrap-server a --list --partitions 3",
                "\"[partitions]\" can't be used with option \"[list]\"",
            ),
            (
                "--bootstrap-server a --delete --topic t --if-not-exists",
                "\"[if-not-exists]\" can't be used with",
            ),
        ] {
            let refused = parsed(line).unwrap_err().to_string();
            assert!(refused.contains(words), "{line}: {refused}");
        }

        parsed("--bootstrap-server a --describe --under-replicated-partitions").unwrap();
        parsed("--bootstrap-server a --create --topic t --partitions 3 --if-not-exists").unwrap();
    }
}
