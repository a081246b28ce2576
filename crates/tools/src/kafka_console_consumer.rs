//! `kafka-console-consumer`: writes records to standard output.
//!
//! Without `--group`, all partitions are read directly: no group is created, and the first record arrives without waiting for a
//! rebalance.

use std::collections::BTreeSet;
use std::io::{ErrorKind, Write};
use std::process::ExitCode;
use std::time::Duration;

use dohle_client::{Consumer, ConsumerRecord, Properties, Sink, Start};

use crate::consumer::{ToolSink, consume, subscription};
use crate::formatter::Formatter;
use crate::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec, Takes};
use crate::standard_output::StandardOutput;
use crate::tool::{Ended, Failure, Output, block_on, log_time, warn};
use crate::tool_properties::merged;
use crate::{java, standard_error};

const PURPOSE: &str = "This tool helps to read data from Kafka topics and outputs it to standard output.";

pub(crate) const OPTIONS: [Spec; 22] = [
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    ("topic", Takes::Value("NAME"), "The topic"),
    ("include", Takes::Value("REGEX"), "All topics that match"),
    ("group", Takes::Value("ID"), "Read as a member of this group, and commit offsets"),
    ("partition", Takes::Value("INDEX"), "Read only this partition of the topic"),
    ("offset", Takes::Value("OFFSET"), "Begin there in the partition: a number, earliest or latest [default: latest]"),
    ("from-beginning", Takes::Nothing, "Begin with the first record if there is no committed offset"),
    ("max-messages", Takes::Value("COUNT"), "End after so many records"),
    ("timeout-ms", Takes::Value("MS"), "End if no record arrives for so long"),
    ("isolation-level", Takes::Value("LEVEL"), "read_committed or read_uncommitted [default]"),
    ("skip-message-on-error", Takes::Nothing, "Go on after a record that cannot be written"),
    ("enable-systest-events", Takes::Nothing, "Report the end on standard output"),
    (
        "formatter",
        Takes::Value("CLASS"),
        "One of Kafka's, such as org.apache.kafka.tools.consumer.OffsetsMessageFormatter",
    ),
    ("formatter-property", Takes::Value("NAME=VALUE"), FORMATTER_PROPERTIES),
    ("formatter-config", Takes::Value("FILE"), "Properties file for the same"),
    ("property", Takes::Value("NAME=VALUE"), "Deprecated name of --formatter-property"),
    ("key-deserializer", Takes::Value("CLASS"), "One of Kafka's, for numbers"),
    ("value-deserializer", Takes::Value("CLASS"), "One of Kafka's, for numbers"),
    ("command-property", Takes::Value("NAME=VALUE"), "Property of the consumer; may be repeated"),
    ("consumer-property", Takes::Value("NAME=VALUE"), "Deprecated name of --command-property"),
    ("consumer.config", Takes::Value("FILE"), "Deprecated name of --command-config"),
];
const FORMATTER_PROPERTIES: &str = "What is written of a record; may be repeated: print.timestamp, print.partition, print.offset, \
                                    print.headers, print.key, print.value (each true or false), key.separator, line.separator, \
                                    headers.separator, null.literal, key.deserializer, value.deserializer, headers.deserializer";
const RENAMED: [(&str, &str); 3] = [
    ("consumer-property", "command-property"),
    ("consumer.config", "command-config"),
    ("property", "formatter-property"),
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
    let consumer =
        Consumer::new(&properties, "console-consumer", subscription(&options)?, group.as_deref(), only, warn)?;
    let max = options.number::<i64>("max-messages")?.filter(|max| *max >= 0);
    let timeout = options.number::<i64>("timeout-ms")?.and_then(|ms| u64::try_from(ms).ok()).map(Duration::from_millis);
    let mut printing = Printing {
        formatter: Formatter::named(options.value("formatter")?, &formatter_properties(&options)?)?,
        skips_errors: options.has("skip-message-on-error"),
        has_skipped: false,
        count: 0,
        failure: None,
        is_closed: false,
        max: max.map(|max| u64::try_from(max).unwrap_or(0)),
        out: StandardOutput::open()?,
        ends: None,
    };
    output.out.flush()?;
    let status = block_on(standard_error::in_background(async {
        let ended = consume(consumer, &mut printing, timeout).await;
        if let Err(failure @ (Failure::Client(_) | Failure::Text(_))) = &ended {
            report("Error processing message, terminating consumer process:", failure);
        }
        standard_error::write_line(format!("Processed a total of {} messages", printing.count));
        if let Some(failure) = &printing.failure {
            report("Unknown error when running consumer:", failure);
        }
        Ok(ended.unwrap_or(ExitCode::SUCCESS))
    }))?;
    if options.has("enable-systest-events") {
        writeln!(output.out, "shutdown_complete")?;
    }
    Ok(status)
}

fn report(words: &str, failure: &Failure) {
    standard_error::write_line(format!("[{}] ERROR {words}\n{failure}", log_time()));
}

/// Checks the options. Returns the properties of the consumer, and its group.
fn check(options: &Options, out: &mut dyn Write) -> Result<(Properties, Option<String>), Failure> {
    if options.has("topic") == options.has("include") {
        return Err(options.usage("Exactly one of the following arguments is required: [topic], [include]"));
    }
    if options.has("partition") {
        if !options.has("topic") {
            return Err(options.usage("The topic is required when partition is specified."));
        }
        if options.has("from-beginning") && options.has("offset") {
            return Err(options.usage("Options from-beginning and offset cannot be specified together."));
        }
    } else if options.has("offset") {
        return Err(options.usage("The partition is required when offset is specified."));
    }
    options.require(&["bootstrap-server"])?;
    for (old, new) in RENAMED {
        if options.has(old) && options.has(new) {
            return Err(options.usage(&format!("Options --{old} and --{new} cannot be specified together.")));
        }
        if options.has(old) {
            writeln!(
                out,
                "Option --{old} is deprecated and will be removed in a future version. Use --{new} instead."
            )?;
        }
    }
    let mut properties = merged(options, &["command-config", "consumer.config"], &[])?;
    let of_line = merged(options, &[], &["command-property", "consumer-property"])?;
    let group_of = |properties: &Properties| properties.clone().resolved().get("group.id").map(str::to_owned);
    let mut groups: BTreeSet<String> = [&properties, &of_line].into_iter().filter_map(group_of).collect();
    properties.extend(of_line);
    let mut properties = properties.resolved();
    groups.extend(options.value("group")?.map(str::to_owned));
    if groups.len() > 1 {
        let groups = java::hash_order(groups.into_iter().collect(), |group| group);
        let named: Vec<_> = groups.iter().map(|group| format!("'{group}'")).collect();
        return Err(options.usage(&format!(
            "The group ids provided in different places (directly using '--group', via '--consumer-property', or via \
             '--consumer.config') do not match. Detected group ids: {}",
            named.join(", ")
        )));
    }
    if !groups.is_empty() && options.has("partition") {
        return Err(options.usage("Options group and partition cannot be specified together."));
    }
    match properties.get("auto.offset.reset") {
        Some(reset) if options.has("from-beginning") && reset != "earliest" => {
            return Err(Failure::text(format!(
                "Can't simultaneously specify --from-beginning and 'auto.offset.reset={reset}', please remove one option"
            )));
        }
        Some(_) => {}
        None => properties.set("auto.offset.reset", if options.has("from-beginning") { "earliest" } else { "latest" }),
    }
    properties.set("bootstrap.servers", options.value("bootstrap-server")?.unwrap_or_default());
    match options.value("isolation-level")? {
        Some(level) => properties.set("isolation.level", level),
        None => properties.set_default("isolation.level", "read_uncommitted"),
    }
    Ok((properties, groups.into_iter().next()))
}

fn formatter_properties(options: &Options) -> Result<Properties, Failure> {
    let mut properties = merged(options, &["formatter-config"], &[])?;
    for (option, property) in [("key-deserializer", "key.deserializer"), ("value-deserializer", "value.deserializer")] {
        if let Some(class) = options.value(option)? {
            properties.set(property, class);
        }
    }
    properties.extend(merged(options, &[], &["formatter-property", "property"])?);
    Ok(properties)
}

/// Writes records and counts them.
struct Printing {
    formatter: Formatter,
    skips_errors: bool,
    /// Whether lines about skipped records may still wait for standard error.
    has_skipped: bool,
    count: u64,
    max: Option<u64>,
    /// Why a record could not be formatted or written.
    failure: Option<Failure>,
    /// Whether the reader of the output has closed it.
    is_closed: bool,
    out: StandardOutput,
    /// Where each record ends in the text that is being written.
    ends: Option<Vec<usize>>,
}

impl Printing {
    /// Begins to write the records that are still wanted, up to one that cannot be formatted. Returns where each ends.
    fn begin(&mut self, records: &[ConsumerRecord]) -> Vec<usize> {
        let wanted = self.max.and_then(|max| usize::try_from(max - self.count).ok()).unwrap_or(usize::MAX);
        let (mut text, mut ends) = (Vec::new(), Vec::new());
        for record in records.iter().take(wanted) {
            let formatted = self.formatter.write(record, &mut text);
            // As in Kafka, such a record is reported and counts as read, or a group would never get past it.
            ends.push(text.len());
            if let Err(error) = formatted {
                let failure = Failure::text(format!("org.apache.kafka.common.errors.SerializationException: {error}"));
                if !self.skips_errors {
                    self.failure = Some(failure);
                    break;
                }
                report("Error processing message, skipping this message:", &failure);
                self.has_skipped = true;
            }
        }
        self.out.begin(text);
        ends
    }
}

impl Sink for Printing {
    /// Records that are not written in full are left for the next member of the group.
    async fn take(&mut self, records: &[ConsumerRecord]) -> usize {
        if self.ends.is_none() {
            self.ends = Some(self.begin(records));
        }
        // A skipped record counts as read only once it is reported.
        if self.has_skipped {
            standard_error::flush().await;
            self.has_skipped = false;
        }
        let (written, error) = self.out.outcome().await;
        let taken = self.ends.take().unwrap_or_default().partition_point(|end| *end <= written);
        self.count += taken as u64;
        let Some(error) = error else { return taken };
        standard_error::write_line("Unable to write to standard out, closing consumer.".to_owned());
        // The reader of a closed pipe has seen enough.
        self.is_closed = error.kind() == ErrorKind::BrokenPipe;
        self.failure = (!self.is_closed).then(|| error.into());
        taken
    }

    fn is_done(&self) -> bool {
        self.is_closed || self.failure.is_some() || self.max.is_some_and(|max| self.count >= max)
    }
}

impl ToolSink for Printing {
    fn status(&self) -> ExitCode {
        if self.failure.is_some() { ExitCode::FAILURE } else { ExitCode::SUCCESS }
    }

    fn time_out(&mut self) -> Ended {
        Err(Failure::text("org.apache.kafka.common.errors.TimeoutException"))
    }
}
