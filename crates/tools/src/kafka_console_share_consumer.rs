//! `kafka-console-share-consumer`: takes records as a member of a share group, and writes them to standard output.
//!
//! A record is acknowledged only after its text was written. All others are released when the tool ends.

use std::process::ExitCode;
use std::time::Duration;

use dohle_client::{AcknowledgeType, AcquiredRecord, ShareConsumer};
use dohle_protocol::ErrorCode;

use crate::console::{
    FORMATTER_PROPERTIES, PrintOutcome, Printing, properties_and_group, run_consumer, timed_out,
    timeout,
};
use crate::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec, Takes};
use crate::share_consumer::close;
use crate::signals::{interrupted, within_grace};
use crate::tool::{Ended, Failure, Output, warn};

const PURPOSE: &str = "This tool helps to read data from Kafka topics using share groups and outputs it to standard output.";
/// The default of both the group and the client id.
const NAME: &str = "console-share-consumer";

pub(crate) const OPTIONS: [Spec; 19] = [
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    ("topic", Takes::Value("NAME"), "The topic"),
    (
        "group",
        Takes::Value("ID"),
        "The share group [default: console-share-consumer]",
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
        "release",
        Takes::Nothing,
        "Release the records instead of accepting them, so that they are delivered again",
    ),
    (
        "reject",
        Takes::Nothing,
        "Reject the records instead of accepting them",
    ),
    (
        "reject-message-on-error",
        Takes::Nothing,
        "Reject a record that cannot be formatted, and go on",
    ),
    (
        "enable-systest-events",
        Takes::Nothing,
        "Report the end on standard output",
    ),
    (
        "formatter",
        Takes::Value("CLASS"),
        "One of Kafka's, such as org.apache.kafka.tools.consumer.NoOpMessageFormatter",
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
        "consumer-config",
        Takes::Value("FILE"),
        "Deprecated name of --command-config",
    ),
];

pub(crate) fn run(arguments: &[String], output: &mut Output<'_>) -> Ended {
    let options = Options::parse_or_help(PURPOSE, &OPTIONS, None, arguments)?;
    let topic = options
        .value("topic")?
        .ok_or_else(|| options.usage("--topic is a required argument"))?;
    options.require(&["bootstrap-server"])?;

    let kind = match (options.has("reject"), options.has("release")) {
        (true, true) => {
            return Err(options.usage("At most one of --reject and --release may be specified."));
        }
        (true, false) => AcknowledgeType::Reject,
        (false, true) => AcknowledgeType::Release,
        (false, false) => AcknowledgeType::Accept,
    };

    let (mut properties, group) = properties_and_group(&options, "consumer-config", output.out)?;

    if options.has("max-messages") {
        // Each further record would count a delivery, and be discarded unseen after a few calls.
        properties.set_default("share.acquire.mode", "record_limit");
    }

    let timeout = timeout(&options)?;
    let rejects_errors = options.has("reject-message-on-error");
    let mut printing = Printing::new(&options, rejects_errors.then_some("rejecting"))?;
    run_consumer(&options, output.out, async {
        let consumer = ShareConsumer::new(
            &properties,
            NAME,
            group.as_deref().unwrap_or(NAME),
            topic,
            warn,
        )?;

        let worker = Worker {
            consumer,
            printing: &mut printing,
            kind,
            rejects_errors,
            records: Vec::new(),
        };

        let ended = worker.run(timeout).await;
        let is_damaged = matches!(&ended, Err(Failure::Client(error)) if error.code() == Some(ErrorCode::CorruptMessage));
        let status = printing.end(ended);

        // Kafka's tool succeeds, although it has rejected records without writing them.
        Ok(if is_damaged {
            ExitCode::FAILURE
        } else {
            status
        })
    })
}

struct Worker<'a> {
    consumer: ShareConsumer,
    printing: &'a mut Printing,
    /// The acknowledgement of a record that was written.
    kind: AcknowledgeType,
    rejects_errors: bool,
    /// The records that are being written.
    records: Vec<AcquiredRecord>,
}

impl Worker<'_> {
    /// Works until the tool has enough records, none arrives within `patience`, or a signal ends it. Then closes the
    /// consumer.
    async fn run(mut self, patience: Option<Duration>) -> Ended {
        let ended = tokio::select! {
            biased;
            status = interrupted() => Err(status),
            ended = self.work(patience.unwrap_or(Duration::MAX)) => Ok(ended),
        };

        if !self.records.is_empty() && within_grace(self.print()).await.is_none() {
            warn(&format!(
                "The output blocks, so the last {} records are released, although some of them may have been written",
                self.records.len()
            ));
        }

        close([self.consumer], ended.is_err()).await;
        ended.unwrap_or_else(Ok)
    }

    async fn work(&mut self, patience: Duration) -> Ended {
        while let wanted @ 1.. = self.printing.wanted() {
            let polled = tokio::time::timeout(patience, self.consumer.poll(wanted)).await;
            self.records = polled.map_err(|_| timed_out())??;
            self.print().await;
        }

        Ok(self.printing.exit_status())
    }

    /// Writes the records, and then acknowledges them. May be cancelled and called again.
    async fn print(&mut self) {
        let outcomes = self
            .printing
            .print(
                self.records
                    .iter()
                    .map(|it| (&it.record, Some(it.delivery_count))),
            )
            .await;

        for (record, outcome) in self.records.drain(..).zip(outcomes) {
            match outcome {
                PrintOutcome::Written => self.consumer.acknowledge(&record, self.kind),
                PrintOutcome::Refused if self.rejects_errors => {
                    self.consumer.acknowledge(&record, AcknowledgeType::Reject)
                }
                PrintOutcome::Refused => {}
            }
        }
    }
}
