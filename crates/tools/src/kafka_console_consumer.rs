//! `kafka-console-consumer`: writes records to standard output.
//!
//! Without `--group`, all partitions are read directly: no group is created, and the first record arrives without
//! waiting for a rebalance.

use std::io::Write;
use std::process::ExitCode;

use dohle_client::{Consumer, ConsumerRecord, Properties, Sink, Start};

use crate::console::{
    FORMATTER_PROPERTIES, Printing, properties_and_group, run_consumer, timed_out, timeout,
};
use crate::consumer::{ToolSink, consume, subscription};
use crate::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec, Takes};
use crate::tool::{Ended, Failure, Output, warn};

const PURPOSE: &str =
    "This tool helps to read data from Kafka topics and outputs it to standard output.";

pub(crate) const OPTIONS: [Spec; 22] = [
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    ("topic", Takes::Value("NAME"), "The topic"),
    ("include", Takes::Value("REGEX"), "All topics that match"),
    (
        "group",
        Takes::Value("ID"),
        "Read as a member of this group, and commit offsets",
    ),
    (
        "partition",
        Takes::Value("INDEX"),
        "Read only this partition of the topic",
    ),
    (
        "offset",
        Takes::Value("OFFSET"),
        "Begin there in the partition: a number, earliest or latest [default: latest]",
    ),
    (
        "from-beginning",
        Takes::Nothing,
        "Begin with the first record if there is no committed offset",
    ),
    (
        "max-messages",
        Takes::Value("COUNT"),
        "End after this number of records",
    ),
    (
        "timeout-ms",
        Takes::Value("MS"),
        "End if no record arrives for so long",
    ),
    (
        "isolation-level",
        Takes::Value("LEVEL"),
        "read_committed or read_uncommitted [default]",
    ),
    (
        "skip-message-on-error",
        Takes::Nothing,
        "Go on after a record that cannot be written",
    ),
    (
        "enable-systest-events",
        Takes::Nothing,
        "Report the end on standard output",
    ),
    (
        "formatter",
        Takes::Value("CLASS"),
        "One of Kafka's, such as org.apache.kafka.tools.consumer.OffsetsMessageFormatter",
    ),
    (
        "formatter-property",
        Takes::Value("NAME=VALUE"),
        FORMATTER_PROPERTIES,
    ),
    (
        "formatter-config",
        Takes::Value("FILE"),
        "Properties file for the same",
    ),
    (
        "property",
        Takes::Value("NAME=VALUE"),
        "Deprecated name of --formatter-property",
    ),
    (
        "key-deserializer",
        Takes::Value("CLASS"),
        "One of Kafka's, for numbers",
    ),
    (
        "value-deserializer",
        Takes::Value("CLASS"),
        "One of Kafka's, for numbers",
    ),
    (
        "command-property",
        Takes::Value("NAME=VALUE"),
        "Property of the consumer; may be repeated",
    ),
    (
        "consumer-property",
        Takes::Value("NAME=VALUE"),
        "Deprecated name of --command-property",
    ),
    (
        "consumer.config",
        Takes::Value("FILE"),
        "Deprecated name of --command-config",
    ),
];

pub(crate) fn run(arguments: &[String], output: &mut Output<'_>) -> Ended {
    let options = Options::parse(PURPOSE, &OPTIONS, arguments)?;
    let (properties, group) = check(&options, output.out)?;

    let start = match options.value("offset")? {
        None if options.has("from-beginning") => Start::Earliest,
        None => Start::Latest,
        Some(text) => match text.to_ascii_lowercase().as_str() {
            "earliest" => Start::Earliest,
            "latest" => Start::Latest,
            other => match other.parse() {
                Ok(offset @ 0i64..) => Start::At(offset.into()),
                _ => {
                    return Err(options.usage(&format!(
                        "The provided offset value '{text}' is incorrect. Valid values are 'earliest', 'latest', or a \
                         non-negative long."
                    )));
                }
            },
        },
    };

    let only = options.number("partition")?.map(|index| (index, start));
    let consumer = Consumer::new(
        &properties,
        "console-consumer",
        subscription(&options)?,
        group.as_deref(),
        only,
        warn,
    )?;

    let timeout = timeout(&options)?;
    let skips_errors = options.has("skip-message-on-error");
    let mut printing = Printing::new(&options, skips_errors.then_some("skipping"))?;
    run_consumer(&options, output.out, async {
        let ended = consume(consumer, &mut printing, timeout).await;
        Ok(printing.end(ended))
    })
}

/// Checks the options. Returns the properties of the consumer, and its group.
fn check(options: &Options, out: &mut dyn Write) -> Result<(Properties, Option<String>), Failure> {
    if options.has("topic") == options.has("include") {
        return Err(
            options.usage("Exactly one of the following arguments is required: [topic], [include]")
        );
    }

    if options.has("partition") {
        if !options.has("topic") {
            return Err(options.usage("The topic is required when partition is specified."));
        }

        if options.has("from-beginning") && options.has("offset") {
            return Err(
                options.usage("Options from-beginning and offset cannot be specified together.")
            );
        }
    } else if options.has("offset") {
        return Err(options.usage("The partition is required when offset is specified."));
    }

    options.require(&["bootstrap-server"])?;

    let (mut properties, group) = properties_and_group(options, "consumer.config", out)?;
    if group.is_some() && options.has("partition") {
        return Err(options.usage("Options group and partition cannot be specified together."));
    }

    match properties.get("auto.offset.reset") {
        Some(reset) if options.has("from-beginning") && reset != "earliest" => {
            return Err(Failure::text(format!(
                "Can't simultaneously specify --from-beginning and 'auto.offset.reset={reset}', please remove one option"
            )));
        }
        Some(_) => {}
        None => properties.set(
            "auto.offset.reset",
            if options.has("from-beginning") {
                "earliest"
            } else {
                "latest"
            },
        ),
    }

    match options.value("isolation-level")? {
        Some(level) => properties.set("isolation.level", level),
        None => properties.set_default("isolation.level", "read_uncommitted"),
    }

    Ok((properties, group))
}

impl Sink for Printing {
    /// Records that are not written in full are left for the next member of the group. As in Kafka, one that the
    /// formatter refuses counts as read, or a group would never get past it.
    async fn take(&mut self, records: &[ConsumerRecord]) -> usize {
        self.print(records.iter().map(|record| (record, None)))
            .await
            .len()
    }

    fn is_done(&self) -> bool {
        self.wanted() == 0
    }
}

impl ToolSink for Printing {
    fn status(&self) -> ExitCode {
        self.exit_status()
    }

    fn time_out(&mut self) -> Ended {
        Err(timed_out())
    }
}
