//! `kafka-console-producer`: sends each line of standard input as a record.

use std::borrow::Cow;
use std::io::Write;
use std::process::ExitCode;

use dohle_client::{ClientError, Delivery, Producer, ProducerRecord, Properties};
use dohle_protocol::ErrorCode;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::lines::LineFormat;
use crate::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec, Takes};
use crate::signals::{interrupted, within_grace};
use crate::standard_input::{Lines, read_lines};
use crate::tool::{Ended, Failure, Output, block_on, log_time, now_ms, warn};
use crate::tool_properties::merged;

const PURPOSE: &str = "This tool helps to read data from standard input and publish it to Kafka.";
/// The class that reads lines, the only one there is.
const LINE_READER: &str = "org.apache.kafka.tools.LineMessageReader";

pub(crate) const OPTIONS: [Spec; 23] = [
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    ("topic", Takes::Value("NAME"), "The topic"),
    (
        "sync",
        Takes::Nothing,
        "Wait for each record before the next one is read",
    ),
    (
        "compression-codec",
        Takes::MaybeValue("CODEC"),
        "none, gzip, snappy, lz4 or zstd [default: none; without a value: gzip]",
    ),
    (
        "batch-size",
        Takes::Value("BYTES"),
        "Size of a batch [default: 16384]",
    ),
    (
        "timeout",
        Takes::Value("MS"),
        "How long a record waits for others in its batch [default: 1000]",
    ),
    (
        "request-required-acks",
        Takes::Value("ACKS"),
        "0, 1 or all [default: all]",
    ),
    (
        "request-timeout-ms",
        Takes::Value("MS"),
        "How long to wait for an answer before trying again",
    ),
    (
        "message-send-max-retries",
        Takes::Value("COUNT"),
        "How often a batch is sent again [default: until delivery.timeout.ms is over]",
    ),
    (
        "retry-backoff-ms",
        Takes::Value("MS"),
        "Delay before an attempt is repeated [default: 100]",
    ),
    (
        "max-block-ms",
        Takes::Value("MS"),
        "How long to wait for the topic [default: 60000]",
    ),
    (
        "metadata-expiry-ms",
        Takes::Value("MS"),
        "How soon new partitions are used [default: 300000]",
    ),
    (
        "max-memory-bytes",
        Takes::Value("BYTES"),
        "Size of the records that wait to be sent [default: 33554432]",
    ),
    (
        "max-partition-memory-bytes",
        Takes::Value("BYTES"),
        "Deprecated name of --batch-size",
    ),
    (
        "socket-buffer-size",
        Takes::Value("BYTES"),
        "The size of the socket's send buffer [default: the system chooses]",
    ),
    (
        "line-reader",
        Takes::Value("CLASS"),
        "Only Kafka's LineMessageReader, the default",
    ),
    (
        "reader-property",
        Takes::Value("NAME=VALUE"),
        READER_PROPERTIES,
    ),
    (
        "reader-config",
        Takes::Value("FILE"),
        "Properties file for the same",
    ),
    (
        "property",
        Takes::Value("NAME=VALUE"),
        "Deprecated name of --reader-property",
    ),
    (
        "command-property",
        Takes::Value("NAME=VALUE"),
        "Property of the producer; may be repeated",
    ),
    (
        "producer-property",
        Takes::Value("NAME=VALUE"),
        "Deprecated name of --command-property",
    ),
    (
        "producer.config",
        Takes::Value("FILE"),
        "Deprecated name of --command-config",
    ),
];
const READER_PROPERTIES: &str = "How a line is read; may be repeated: parse.key=true, key.separator (tab), parse.headers=true, \
                                 headers.delimiter (tab), headers.separator (,), headers.key.separator (:), null.marker, \
                                 ignore.error=true";

/// The options that are numbers, with 32 and 64 bits.
const INTEGERS: [&str; 5] = [
    "batch-size",
    "max-partition-memory-bytes",
    "message-send-max-retries",
    "request-timeout-ms",
    "socket-buffer-size",
];
const LONG_INTEGERS: [&str; 5] = [
    "max-block-ms",
    "max-memory-bytes",
    "metadata-expiry-ms",
    "retry-backoff-ms",
    "timeout",
];

/// Each deprecated option with the one to use.
const RENAMED: [(&str, &str); 3] = [
    ("producer-property", "command-property"),
    ("producer.config", "command-config"),
    ("property", "reader-property"),
];

pub(crate) fn run(arguments: &[String], output: &mut Output<'_>) -> Ended {
    let options = Options::parse(PURPOSE, &OPTIONS, arguments)?;
    options.require(&["topic"])?;

    for (old, new) in RENAMED {
        if options.has(old) && options.has(new) {
            return Err(options.usage(&format!(
                "Options --{new} and --{old} cannot be specified together."
            )));
        }

        if options.has(old) {
            writeln!(
                output.out,
                "Warning: --{old} is deprecated and will be removed in a future version. Use --{new} instead."
            )?;
        }
    }

    if options.has("max-partition-memory-bytes") {
        writeln!(
            output.out,
            "Warning: --max-partition-memory-bytes is deprecated and will be removed in Apache Kafka 5.0. Use --batch-size instead."
        )?;
    }

    for option in INTEGERS {
        options.number::<i32>(option)?;
    }

    for option in LONG_INTEGERS {
        options.number::<i64>(option)?;
    }

    if let Some(class) = options
        .value("line-reader")?
        .filter(|class| *class != LINE_READER)
    {
        return Err(Failure::text(format!(
            "--line-reader {class}: Java classes cannot be loaded. Turn the input into lines, and describe them with \
             --reader-property"
        )));
    }

    options.require(&["bootstrap-server"])?;
    output.out.flush()?;

    let format = LineFormat::of(&merged(
        &options,
        &["reader-config"],
        &["reader-property", "property"],
    )?)?;

    let properties = producer_properties(&options)?;
    let topic = options.text("topic")?.to_owned();
    let producer = Producer::new(&properties, "console-producer", &topic, warn)?;
    let is_sync = options.has("sync");

    block_on(
        Sending {
            producer,
            topic,
            format,
            is_sync,
            has_full_batch: false,
            lines: read_lines(),
            taken: 0,
            settled: 0,
            refused: 0,
        }
        .run(),
    )
}

fn producer_properties(options: &Options) -> Result<Properties, Failure> {
    let mut properties = merged(
        options,
        &["command-config", "producer.config"],
        &["command-property", "producer-property"],
    )?
    .resolved();

    properties.set_default("linger.ms", "1000");
    properties.set(
        "bootstrap.servers",
        options.value("bootstrap-server")?.unwrap_or_default(),
    );

    if properties.get("transactional.id").is_some() {
        return Err(Failure::text(
            "transactional.id is not supported: this tool begins no transactions",
        ));
    }

    // Keeps the order of the lines without idempotence, too.
    properties.set_default("max.in.flight.requests.per.connection", "1");

    if options.has("compression-codec") {
        let codec = options
            .value("compression-codec")?
            .filter(|codec| !codec.is_empty());
        properties.set("compression.type", codec.unwrap_or("gzip"));
    }

    for (option, property) in [
        ("timeout", "linger.ms"),
        ("request-required-acks", "acks"),
        ("request-timeout-ms", "request.timeout.ms"),
        ("retry-backoff-ms", "retry.backoff.ms"),
        ("max-partition-memory-bytes", "batch.size"),
        ("batch-size", "batch.size"),
        ("max-block-ms", "max.block.ms"),
        ("metadata-expiry-ms", "metadata.max.age.ms"),
        ("message-send-max-retries", "retries"),
        ("max-memory-bytes", "buffer.memory"),
        ("socket-buffer-size", "send.buffer.bytes"),
    ] {
        if let Some(value) = options.value(option)? {
            properties.set(property, value);
        }
    }

    Ok(properties)
}

struct Sending {
    producer: Producer,
    topic: String,
    format: LineFormat,
    is_sync: bool,
    /// Whether the last record has filled a batch.
    has_full_batch: bool,
    lines: Lines,
    /// The number of lines that were taken from `lines`.
    taken: usize,
    /// The number of lines that the cluster has acknowledged, or that an error has named.
    settled: usize,
    /// The number of records that were refused without ending the tool.
    refused: usize,
}

impl Sending {
    async fn run(mut self) -> Ended {
        let stop = Notify::new();
        let ended = {
            let mut sending = std::pin::pin!(self.send_all(&stop));
            tokio::select! {
                biased;
                status = interrupted() => {
                    stop.notify_one();
                    within_grace(sending).await.unwrap_or(Ok(())).map(|()| status)
                }
                sent = &mut sending => sent.map(|()| ExitCode::SUCCESS),
            }
        };

        if self.settled < self.taken {
            warn(&format!(
                "{} of the first {} lines may not have arrived",
                self.taken - self.settled,
                self.taken
            ));
        }

        if !self.lines.is_empty() {
            warn(&format!("The input after line {} was not sent", self.taken));
        }

        // Kafka's tool exits with 0, so that a script would take the records for stored.
        if self.refused > 0 && matches!(ended, Ok(ExitCode::SUCCESS)) {
            warn(&format!(
                "{} of {} lines were refused",
                self.refused, self.taken
            ));
            return Ok(ExitCode::FAILURE);
        }

        ended
    }

    /// Sends lines until the input ends or one is wrong. After `stop`, only those that were read already.
    async fn send_all(&mut self, stop: &Notify) -> Result<(), Failure> {
        let mut is_connected = false;
        let mut is_all_text = true;
        loop {
            let line = match self.next_line(stop).await {
                Ok(Some(line)) => line,
                Ok(None) => return self.flush().await,
                Err(failure) => return self.flush().await.and(Err(failure)),
            };
            self.taken += 1;

            let record = match self.record(line, &mut is_all_text) {
                Ok(record) => record,
                Err(failure) => {
                    self.settled += 1;
                    return self.flush().await.and(Err(failure));
                }
            };

            if !is_connected {
                match self.producer.connect().await {
                    Ok(()) => is_connected = true,
                    Err(error) if error.code().is_some() => {
                        self.settled += 1;
                        self.report_refused(&[record], error)?;
                        continue;
                    }
                    // The next record would wait as long.
                    Err(error) => return Err(error.into()),
                }
            }

            self.has_full_batch = self.producer.add(record);

            if self.is_sync {
                self.flush().await?;
            }
        }
    }

    /// Lets the producer work until there is a line and room for it. Returns `None` at the end of the input.
    async fn next_line(
        &mut self,
        stop: &Notify,
    ) -> Result<Option<std::io::Result<Vec<u8>>>, Failure> {
        // Lines that are there already join their batches first.
        if !self.has_full_batch
            && !self.producer.is_full()
            && let Ok(line) = self.lines.try_recv()
        {
            return Ok(Some(line));
        }

        loop {
            // A full buffer does not wait for `linger.ms`.
            let is_full = self.producer.is_full();
            let delivered = self.producer.advance((!is_full).then(Instant::now)).await;
            self.settle(delivered)?;

            if !is_full {
                tokio::select! {
                    biased;
                    () = stop.notified() => self.lines.close(),
                    line = self.lines.recv() => return Ok(line),
                    () = self.producer.ready() => {}
                }
            }
        }
    }

    /// Divides the line that was taken last. Warns of the first one that is not UTF-8.
    fn record(
        &self,
        line: std::io::Result<Vec<u8>>,
        is_all_text: &mut bool,
    ) -> Result<ProducerRecord, Failure> {
        let number = self.taken;
        let line =
            line.map_err(|error| Failure::text(format!("cannot read line {number}: {error}")))?;
        let text = String::from_utf8_lossy(&line);
        if matches!(text, Cow::Owned(_)) && std::mem::take(is_all_text) {
            warn(&format!(
                "Line {number} is not UTF-8. In it and in later lines, invalid bytes become U+FFFD"
            ));
        }

        let record = self.format.record(&text, number, now_ms());
        record.map_err(|error| {
            Failure::text(format!("org.apache.kafka.common.KafkaException: {error}"))
        })
    }

    /// Sends what waits, and reports every refusal even if the first one ends the tool.
    async fn flush(&mut self) -> Result<(), Failure> {
        let mut sent = Ok(());
        while !self.producer.is_idle() {
            let delivered = self.producer.advance(None).await;
            sent = sent.and(self.settle(delivered));
        }
        sent
    }

    /// Counts outcomes, and reports the refusals among them.
    fn settle(&mut self, delivered: Vec<Delivery>) -> Result<(), Failure> {
        let mut sent = Ok(());
        for Delivery { records, outcome } in delivered {
            self.settled += records.len();
            sent = sent.and(outcome.or_else(|error| self.report_refused(&records, error)));
        }
        sent
    }

    /// Reports records that the cluster has refused. They end the tool only with `--sync`.
    fn report_refused(
        &mut self,
        records: &[ProducerRecord],
        error: ClientError,
    ) -> Result<(), Failure> {
        if self.is_sync {
            return Err(Failure::text(format!(
                "java.util.concurrent.ExecutionException: {error}"
            )));
        }

        for record in records {
            report(&self.topic, record, &error);
        }
        self.refused += records.len();

        // The rest of the input would have the same fate.
        if error.code() == Some(ErrorCode::TopicAuthorizationFailed) {
            Err(error.into())
        } else {
            Ok(())
        }
    }
}

fn report(topic: &str, record: &ProducerRecord, error: &ClientError) {
    let size = |bytes: &Option<bytes::Bytes>| {
        bytes
            .as_ref()
            .map_or("null".to_owned(), |it| format!("{} bytes", it.len()))
    };
    let _ = writeln!(
        std::io::stderr(),
        "[{}] ERROR Error when sending message to topic {topic} with key: {}, value: {} with error: \
         (org.apache.kafka.clients.producer.internals.ErrorLoggingCallback)\n{error}",
        log_time(),
        size(&record.key),
        size(&record.value)
    );
}
