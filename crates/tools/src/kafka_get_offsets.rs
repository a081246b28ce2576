//! `kafka-get-offsets`: shows the first or last offsets of partitions, or those of a point in time.

use std::collections::BTreeSet;
use std::ops::Range;
use std::process::ExitCode;

use dohle_client::PartitionName;
use dohle_client::admin::OffsetSpec;

use crate::java;
use crate::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec, Takes};
use crate::tool::{Ended, Failure, Output, admin_of_brokers, block_on};
use crate::topics::{self, TopicFilter};

const PURPOSE: &str = "Shows an offset of each partition, as TOPIC:PARTITION:OFFSET.";
pub(crate) const OPTIONS: [Spec; 7] = [
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    ("topic", Takes::Value("REGEX"), "The topics [default: all]"),
    (
        "partitions",
        Takes::Value("INDEX,..."),
        "Only these partitions of each topic",
    ),
    (
        "topic-partitions",
        Takes::Value("REGEX[:RANGE],..."),
        "Topics with partitions: 3, 1-3 (without 3), 3- or -3",
    ),
    ("time", Takes::Value("TIME"), TIME_HELP),
    (
        "exclude-internal-topics",
        Takes::Nothing,
        "Leave out topics such as __consumer_offsets",
    ),
];
const TIME_HELP: &str = "Milliseconds since 1970, or latest (-1) [default], earliest (-2), max-timestamp (-3), earliest-local (-4), \
                         latest-tiered (-5), earliest-pending-upload (-6)";

/// Partitions of the topics that match.
struct Rule {
    topics: TopicFilter,
    indexes: Range<i32>,
}

pub(crate) fn run(arguments: &[String], output: &mut Output<'_>) -> Ended {
    block_on(show(arguments, output)).map_err(|failure| match failure {
        Failure::Usage(_) | Failure::Version | Failure::Output(_) => failure,
        other => Failure::text(format!("Error occurred: {other}")),
    })
}

async fn show(arguments: &[String], output: &mut Output<'_>) -> Ended {
    let options = Options::parse(PURPOSE, &OPTIONS, arguments)?;
    options.require(&["bootstrap-server"])?;

    let rules = rules(&options)?;
    let spec = spec(options.value("time")?.unwrap_or("latest"))?;
    let admin = admin_of_brokers(&options, "GetOffsetShell")?;

    let topics = topics::matching(&admin, None, options.has("exclude-internal-topics")).await?;
    let is_asked = |(topic, index): &PartitionName| {
        rules
            .iter()
            .any(|rule| rule.indexes.contains(index) && rule.topics.matches(topic))
    };
    let partitions: BTreeSet<_> = topics::replicas(topics)
        .into_keys()
        .filter(is_asked)
        .collect();
    if partitions.is_empty() {
        return Err(Failure::text(
            "Could not match any topic-partitions with the specified filters",
        ));
    }

    let name = OffsetSpec::NAMED
        .iter()
        .find(|named| named.0 == spec)
        .map_or("", |(_, name, ..)| name);
    let listed = admin.list_offsets(&partitions, spec).await;
    let mut outcomes =
        Vec::from_iter(listed.map_err(|error| error.naming_feature(&format!("--time {name}")))?);

    // As text, like Kafka: partition 10 precedes partition 2.
    outcomes.sort_by_cached_key(|(partition, _)| java::partition(partition));

    for ((topic, index), outcome) in outcomes {
        match outcome {
            Ok(-1) => {}
            Ok(offset) => writeln!(output.out, "{topic}:{index}:{offset}")?,
            Err(error) => writeln!(
                output.err,
                "Skip getting offsets for topic-partition {topic}-{index} due to error: {error}"
            )?,
        }
    }

    Ok(ExitCode::SUCCESS)
}

fn spec(text: &str) -> Result<OffsetSpec, Failure> {
    let named = OffsetSpec::NAMED
        .iter()
        .find(|(_, name, ..)| *name == text)
        .map(|(spec, ..)| *spec);

    named.or_else(|| text.parse().ok().map(OffsetSpec::from_code)).ok_or_else(|| {
        let known = OffsetSpec::NAMED.map(|(_, name, code, _)| format!("{code} or {name}")).join(" / ");
        Failure::text(format!(
            "Malformed time argument {text}. Please use {known}, or a specified long format timestamp"
        ))
    })
}

fn rules(options: &Options) -> Result<Vec<Rule>, Failure> {
    if let Some(list) = options.value("topic-partitions")? {
        if options.has("topic") || options.has("partitions") {
            return Err(Failure::text(
                "--topic-partitions cannot be used with --topic or --partitions",
            ));
        }

        return list.trim_end_matches(',').split(',').map(rule).collect();
    }

    let topics = options.value("topic")?.unwrap_or(".*");
    let list = options.text("partitions")?;
    let wrong = || {
        Failure::text(format!(
            "--partitions expects a comma separated list of numeric partition ids, but received: {list}"
        ))
    };
    let rule = |index: &str| {
        let indexes = if list.is_empty() {
            range("")
        } else {
            single(index)
        };

        Ok(Rule {
            topics: TopicFilter::new(topics)?,
            indexes: indexes.ok_or_else(wrong)?,
        })
    };

    list.trim_end_matches(',').split(',').map(rule).collect()
}

fn rule(text: &str) -> Result<Rule, Failure> {
    let (topics, indexes) = text.split_once(':').unwrap_or((text, ""));
    let indexes = range(indexes)
        .ok_or_else(|| Failure::text(format!("Invalid rule specification: {text}")))?;
    Ok(Rule {
        topics: TopicFilter::new(if topics.is_empty() { ".*" } else { topics })?,
        indexes,
    })
}

fn single(text: &str) -> Option<Range<i32>> {
    text.parse()
        .ok()
        .map(|index: i32| index..index.saturating_add(1))
}

fn range(text: &str) -> Option<Range<i32>> {
    let bound = |text: &str, open| {
        if text.is_empty() {
            Some(open)
        } else {
            text.parse().ok()
        }
    };

    match text.split_once('-') {
        Some((first, end)) => Some(bound(first, 0)?..bound(end, i32::MAX)?),
        None if text.is_empty() => Some(0..i32::MAX),
        None => single(text),
    }
}
