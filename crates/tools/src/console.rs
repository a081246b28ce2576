//! What the console consumers have in common: their properties, and how they write records and end.

use std::collections::BTreeSet;
use std::io::{ErrorKind, Write};
use std::process::ExitCode;
use std::time::Duration;

use dohle_client::{ConsumerRecord, Properties};

use crate::formatter::Formatter;
use crate::options::Options;
use crate::standard_output::StandardOutput;
use crate::tool::{Ended, Failure, block_on, log_time};
use crate::tool_properties::merged;
use crate::{java, standard_error};

pub(crate) const FORMATTER_PROPERTIES: &str = "What is written of a record; may be repeated: print.timestamp, print.partition, \
    print.offset, print.delivery, print.headers, print.key, print.value (each true or false), key.separator, line.separator, \
    headers.separator, null.literal, key.deserializer, value.deserializer, headers.deserializer";

/// Reads the properties of the consumer, and its group. `former_config` is the deprecated name of `--command-config`.
pub(crate) fn properties_and_group(
    options: &Options,
    former_config: &str,
    out: &mut dyn Write,
) -> Result<(Properties, Option<String>), Failure> {
    let renamed = [
        ("consumer-property", "command-property"),
        (former_config, "command-config"),
        ("property", "formatter-property"),
    ];

    for (old, new) in renamed {
        if options.has(old) && options.has(new) {
            return Err(options.usage(&format!(
                "Options --{old} and --{new} cannot be specified together."
            )));
        }

        if options.has(old) {
            writeln!(
                out,
                "Option --{old} is deprecated and will be removed in a future version. Use --{new} instead."
            )?;
        }
    }

    let mut properties = merged(options, &["command-config", former_config], &[])?;
    let of_line = merged(options, &[], &["command-property", "consumer-property"])?;

    let group_of = |properties: &Properties| {
        properties
            .clone()
            .resolved()
            .get("group.id")
            .map(str::to_owned)
    };

    let mut groups: BTreeSet<String> = [&properties, &of_line]
        .into_iter()
        .filter_map(group_of)
        .collect();
    properties.extend(of_line);

    let mut properties = properties.resolved();
    groups.extend(options.value("group")?.map(str::to_owned));

    if groups.len() > 1 {
        let groups = java::hash_order(groups.into_iter().collect(), |group| group);
        let named: Vec<_> = groups.iter().map(|group| format!("'{group}'")).collect();
        return Err(options.usage(&format!(
            "The group ids provided in different places (directly using '--group', via '--consumer-property', or via \
             '--{former_config}') do not match. Detected group ids: {}",
            named.join(", ")
        )));
    }

    properties.set("bootstrap.servers", options.text("bootstrap-server")?);
    Ok((properties, groups.into_iter().next()))
}

/// Reads `--timeout-ms`. A negative value means none.
pub(crate) fn timeout(options: &Options) -> Result<Option<Duration>, Failure> {
    Ok(options
        .number::<i64>("timeout-ms")?
        .and_then(|ms| u64::try_from(ms).ok())
        .map(Duration::from_millis))
}

/// The failure of a tool whose `--timeout-ms` has passed.
pub(crate) fn timed_out() -> Failure {
    Failure::text("org.apache.kafka.common.errors.TimeoutException")
}

fn formatter_properties(options: &Options) -> Result<Properties, Failure> {
    let mut properties = merged(options, &["formatter-config"], &[])?;
    for (option, property) in [
        ("key-deserializer", "key.deserializer"),
        ("value-deserializer", "value.deserializer"),
    ] {
        if let Some(class) = options.value(option)? {
            properties.set(property, class);
        }
    }

    properties.extend(merged(options, &[], &["formatter-property", "property"])?);
    Ok(properties)
}

/// A record, with its delivery count if it comes from a share group.
type Delivered<'a> = (&'a ConsumerRecord, Option<i16>);

/// What has become of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PrintOutcome {
    /// The system has taken all of its text.
    Written,
    /// The formatter has refused the record, and that is reported.
    Refused,
}

/// Writes records and counts them.
pub(crate) struct Printing {
    formatter: Formatter,
    /// The verb for what the tool does with a record that the formatter refuses. `None` if such a record ends the
    /// tool.
    on_error: Option<&'static str>,
    /// Whether lines about refused records may still wait for standard error.
    has_refused: bool,
    count: u64,
    max: Option<u64>,
    /// Why a record could not be formatted or written.
    failure: Option<Failure>,
    /// Whether the reader of the output has closed it.
    is_closed: bool,
    out: StandardOutput,
    /// Where each record ends in the text that is being written.
    ends: Option<Vec<(usize, PrintOutcome)>>,
}

impl Printing {
    /// Reads `--max-messages` and the options of the formatter.
    pub(crate) fn new(options: &Options, on_error: Option<&'static str>) -> Result<Self, Failure> {
        Ok(Self {
            max: options
                .number::<i64>("max-messages")?
                .and_then(|max| u64::try_from(max).ok()),
            formatter: Formatter::named(
                options.value("formatter")?,
                &formatter_properties(options)?,
            )?,
            on_error,
            has_refused: false,
            count: 0,
            failure: None,
            is_closed: false,
            out: StandardOutput::open()?,
            ends: None,
        })
    }

    /// The number of records that are still wanted.
    pub(crate) fn wanted(&self) -> usize {
        if self.is_closed || self.failure.is_some() {
            return 0;
        }

        self.max
            .and_then(|max| usize::try_from(max - self.count).ok())
            .unwrap_or(usize::MAX)
    }

    /// Writes records from the front, and returns the outcomes of those that it has taken. It takes all unless it wants
    /// no more afterwards. May be cancelled, and is then called again with the same records.
    pub(crate) async fn print<'a>(
        &mut self,
        records: impl Iterator<Item = Delivered<'a>>,
    ) -> Vec<PrintOutcome> {
        if self.ends.is_none() {
            self.ends = Some(self.begin(records));
        }

        // A refused record is taken only once it is reported.
        if self.has_refused {
            standard_error::flush().await;
            self.has_refused = false;
        }

        let (written, error) = self.out.outcome().await;
        let ends = self.ends.take().unwrap_or_default().into_iter();
        let taken: Vec<_> = ends
            .take_while(|(end, _)| *end <= written)
            .map(|(_, outcome)| outcome)
            .collect();
        self.count += taken.len() as u64;

        let Some(error) = error else { return taken };
        standard_error::write_line("Unable to write to standard out, closing consumer.".to_owned());

        // The reader of a closed pipe has seen enough.
        self.is_closed = error.kind() == ErrorKind::BrokenPipe;
        self.failure = (!self.is_closed).then(|| error.into());
        taken
    }

    /// Begins to write the records that are still wanted, up to one that ends the tool. Returns where each ends.
    fn begin<'a>(
        &mut self,
        records: impl Iterator<Item = Delivered<'a>>,
    ) -> Vec<(usize, PrintOutcome)> {
        let mut text = Vec::new();
        let mut ends = Vec::new();
        for (record, delivery_count) in records.take(self.wanted()) {
            let formatted = self.formatter.write(record, delivery_count, &mut text);
            ends.push((
                text.len(),
                if formatted.is_ok() {
                    PrintOutcome::Written
                } else {
                    PrintOutcome::Refused
                },
            ));

            if let Err(error) = formatted {
                let failure = Failure::text(format!(
                    "org.apache.kafka.common.errors.SerializationException: {error}"
                ));
                let Some(verb) = self.on_error else {
                    self.failure = Some(failure);
                    break;
                };

                report(
                    &format!("Error processing message, {verb} this message:"),
                    &failure,
                );
                self.has_refused = true;
            }
        }

        self.out.begin(text);
        ends
    }

    /// The exit status once no more records are wanted.
    pub(crate) fn exit_status(&self) -> ExitCode {
        if self.failure.is_some() {
            ExitCode::FAILURE
        } else {
            ExitCode::SUCCESS
        }
    }

    /// Writes the last lines to standard error. As in Kafka, an error of the consumer leaves the status at 0.
    pub(crate) fn end(&self, ended: Ended) -> ExitCode {
        if let Err(failure @ (Failure::Client(_) | Failure::Text(_))) = &ended {
            report(
                "Error processing message, terminating consumer process:",
                failure,
            );
        }

        standard_error::write_line(format!("Processed a total of {} messages", self.count));

        if let Some(failure) = &self.failure {
            report("Unknown error when running consumer:", failure);
        }

        ended.unwrap_or(ExitCode::SUCCESS)
    }
}

fn report(words: &str, failure: &Failure) {
    standard_error::write_line(format!("[{}] ERROR {words}\n{failure}", log_time()));
}

/// Runs the consumer of a tool, and reports its end if `--enable-systest-events` asks for that.
pub(crate) fn run_consumer(
    options: &Options,
    out: &mut dyn Write,
    consumer: impl Future<Output = Ended>,
) -> Ended {
    out.flush()?;
    let status = block_on(standard_error::in_background(consumer))?;
    if options.has("enable-systest-events") {
        writeln!(out, "shutdown_complete")?;
    }

    Ok(status)
}
