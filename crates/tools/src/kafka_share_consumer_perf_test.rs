//! `kafka-share-consumer-perf-test`: takes and accepts records with the members of a share group, and measures the
//! throughput.

use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use dohle_client::{AcknowledgeType, AcquiredRecord, ClientError, Properties, ShareConsumer};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, timeout};

use crate::measurement::{Volume, mebibytes, metrics_table};
use crate::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec, Takes};
use crate::share_consumer::close;
use crate::signals::interrupted;
use crate::standard_error::in_background;
use crate::standard_output::ReportWriter;
use crate::times::DateFormat;
use crate::tool::{Ended, Failure, Output, block_on, now_ms, warn};
use crate::tool_properties::merged;

const PURPOSE: &str =
    "Takes and accepts records in a share group, and shows the throughput as CSV.";
const CLIENT_ID: &str = "perf-share-consumer-client";
const COLUMNS: &str = "start.time, end.time, data.consumed.in.MB, MB.sec, nMsg.sec, data.consumed.in.nMsg, fetch.time.ms";
pub(crate) const OPTIONS: [Spec; 18] = [
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    (
        "command-property",
        Takes::Value("NAME=VALUE"),
        "Property of the consumers; may be repeated",
    ),
    (
        "consumer.config",
        Takes::Value("FILE"),
        "Deprecated name of --command-config",
    ),
    (
        "num-records",
        Takes::Value("COUNT"),
        "End after at least this number of records",
    ),
    (
        "messages",
        Takes::Value("COUNT"),
        "Deprecated name of --num-records",
    ),
    ("topic", Takes::Value("NAME"), "The topic"),
    (
        "group",
        Takes::Value("ID"),
        "The share group [default: perf-share-consumer]",
    ),
    (
        "threads",
        Takes::Value("COUNT"),
        "The number of consumers [default: 1]",
    ),
    (
        "fetch-size",
        Takes::Value("BYTES"),
        "How much to read with one request [default: 1048576]",
    ),
    (
        "socket-buffer-size",
        Takes::Value("BYTES"),
        "The size of the socket's receive buffer [default: the system chooses]",
    ),
    (
        "timeout",
        Takes::MaybeValue("MS"),
        "End if no record arrives for so long [default: 10000]",
    ),
    (
        "show-detailed-stats",
        Takes::Nothing,
        "Show a line for each interval and consumer",
    ),
    (
        "show-consumer-stats",
        Takes::Nothing,
        "Show a line for each consumer in the end",
    ),
    (
        "reporting-interval",
        Takes::Value("MS"),
        "The length of an interval [default: 5000]",
    ),
    (
        "date-format",
        Takes::Value("PATTERN"),
        "As for Java's SimpleDateFormat [default: yyyy-MM-dd HH:mm:ss:SSS]",
    ),
    (
        "hide-header",
        Takes::Nothing,
        "Leave out the names of the columns",
    ),
    (
        "print-metrics",
        Takes::Nothing,
        "Show totals and rates as a table for each consumer in the end",
    ),
];

pub(crate) fn run(arguments: &[String], output: &mut Output<'_>) -> Ended {
    let options = Options::parse_or_help(PURPOSE, &OPTIONS, None, arguments)?;
    check(&options, output.out)?;

    let interval = Duration::from_millis(options.number("reporting-interval")?.unwrap_or(5000));
    if interval.is_zero() {
        return Err(Failure::text("Reporting interval must be greater than 0."));
    }

    let mut meter = Meter {
        wanted: options
            .number("num-records")?
            .or(options.number("messages")?)
            .unwrap_or(0),
        timeout: Duration::from_millis(options.number("timeout")?.unwrap_or(10_000)),
        interval: options.has("show-detailed-stats").then_some(interval),
        dates: DateFormat::new(
            options
                .value("date-format")?
                .unwrap_or("yyyy-MM-dd HH:mm:ss:SSS"),
        )?,
        total: Period::begin(),
        out: ReportWriter::open()?,
    };

    output.out.flush()?;

    block_on(in_background(async {
        let mut workers = workers(&options)?;

        if !options.has("hide-header") {
            meter.out.add_line(COLUMNS);
        }

        let measured = tokio::select! {
            biased;
            status = interrupted() => Err(status),
            measured = meter.measure(&mut workers) => Ok(measured),
        };

        // Leaving the group does not count.
        let length = meter.total.began.elapsed();
        let (consumers, volumes): (Vec<_>, Vec<_>) = workers
            .into_iter()
            .map(|worker| (worker.consumer, (worker.client_id, worker.volume)))
            .unzip();
        close(consumers, measured.is_err()).await;

        let (status, has_timed_out) = match measured {
            Ok(Ok(())) => (ExitCode::SUCCESS, meter.total.volume.records < meter.wanted),
            Ok(Err(failure)) => return meter.out.finish(ExitCode::FAILURE).await.and(Err(failure)),
            Err(status) => (status, false),
        };
        meter.add_results(&options, &volumes, length, has_timed_out);

        meter.out.finish(status).await
    }))
}

fn check(options: &Options, out: &mut dyn Write) -> Result<(), Failure> {
    options.require(&["topic", "bootstrap-server"])?;

    if options.has("messages") == options.has("num-records") {
        return Err(options.usage(
            "Exactly one of the following arguments is required: [messages], [num-records]",
        ));
    }

    options.exclude("consumer.config", &["command-config"])?;

    for (former, new) in [
        ("messages", "num-records"),
        ("consumer.config", "command-config"),
    ] {
        if options.has(former) {
            writeln!(
                out,
                "Warning: --{former} is deprecated. Use --{new} instead."
            )?;
        }
    }

    Ok(())
}

fn properties(options: &Options) -> Result<Properties, Failure> {
    let mut properties = merged(
        options,
        &["command-config", "consumer.config"],
        &["command-property"],
    )?
    .resolved();

    properties.set("bootstrap.servers", options.text("bootstrap-server")?);

    for (option, property) in [
        ("socket-buffer-size", "receive.buffer.bytes"),
        ("fetch-size", "fetch.max.bytes"),
    ] {
        if let Some(size) = options.number::<i32>(option)? {
            properties.set(property, &size.to_string());
        }
    }

    properties.set_default("fetch.max.bytes", "1048576");
    properties.set_default("check.crcs", "false");
    Ok(properties)
}

/// Starts the consumers.
fn workers(options: &Options) -> Result<Vec<Worker>, Failure> {
    let count: usize = options.number("threads")?.unwrap_or(1);
    if count == 0 {
        return Err(Failure::text("--threads must be at least 1."));
    }

    let mut properties = properties(options)?;
    let group = options.value("group")?.unwrap_or("perf-share-consumer");
    let topic = options.text("topic")?;

    if properties
        .get("group.id")
        .is_some_and(|given| given != group)
    {
        warn("group.id has no effect in this tool, where --group decides");
    }

    let name = properties.get("client.id").unwrap_or(CLIENT_ID).to_owned();
    let worker = |number| -> Result<Worker, Failure> {
        let client_id = if count == 1 {
            name.clone()
        } else {
            format!("{name}-{number}")
        };
        properties.set("client.id", &client_id);

        let consumer = ShareConsumer::new(&properties, CLIENT_ID, group, topic, warn)?;
        Ok(Worker {
            number,
            client_id,
            consumer,
            volume: Volume::default(),
            window: Period::begin(),
        })
    };

    (1..=count).map(worker).collect()
}

/// The records since a point in time.
#[derive(Clone, Copy)]
struct Period {
    began: Instant,
    began_ms: i64,
    volume: Volume,
}

impl Period {
    fn begin() -> Self {
        Self {
            began: Instant::now(),
            began_ms: now_ms(),
            volume: Volume::default(),
        }
    }

    /// The amounts of `total`, with the rates of this period if it has this length.
    fn columns(&self, length: Duration, total: Volume, dates: &DateFormat) -> String {
        let (records, data) = self.volume.rates(length);
        let length_ms = i64::try_from(length.as_millis()).unwrap_or(0);
        let began = dates.format(self.began_ms);
        let ended = dates.format(self.began_ms + length_ms);

        format!(
            "{began}, {ended}, {:.4}, {data:.4}, {records:.4}, {}, {length_ms}",
            mebibytes(total.bytes),
            total.records
        )
    }
}

/// A consumer with its figures.
struct Worker {
    /// The number of the consumer, counted from 1.
    number: usize,
    client_id: String,
    consumer: ShareConsumer,
    volume: Volume,
    window: Period,
}

impl Worker {
    async fn poll(&mut self) -> (&mut Self, Result<Vec<AcquiredRecord>, ClientError>) {
        let polled = self.consumer.poll(usize::MAX).await;
        (self, polled)
    }
}

struct Meter {
    wanted: u64,
    timeout: Duration,
    /// The time between two reports. `None` if only totals are shown.
    interval: Option<Duration>,
    dates: DateFormat,
    total: Period,
    out: ReportWriter,
}

impl Meter {
    /// Lets all workers poll until they have enough records together, or none of them gets one in time.
    async fn measure(&mut self, workers: &mut [Worker]) -> Result<(), Failure> {
        self.total = Period::begin();

        let mut polls: FuturesUnordered<_> = workers.iter_mut().map(Worker::poll).collect();
        while self.total.volume.records < self.wanted {
            let Ok(Some((worker, polled))) = timeout(self.timeout, polls.next()).await else {
                break;
            };

            for acquired in polled? {
                worker
                    .consumer
                    .acknowledge(&acquired, AcknowledgeType::Accept);

                let size_bytes = acquired
                    .record
                    .key
                    .iter()
                    .chain(&acquired.record.value)
                    .map(|it| it.len())
                    .sum();

                for volume in [
                    &mut self.total.volume,
                    &mut worker.volume,
                    &mut worker.window.volume,
                ] {
                    volume.add(size_bytes);
                }
            }

            let length = worker.window.began.elapsed();
            if self.interval.is_some_and(|interval| length >= interval) {
                let window = std::mem::replace(&mut worker.window, Period::begin());
                let columns = window.columns(length, worker.volume, &self.dates);
                self.out
                    .add_line(&format!("{columns} for share consumer {}", worker.number));
                self.out.drain().await?;
            }

            polls.push(worker.poll());
        }

        Ok(())
    }

    /// `volumes` has the client id and the records of each consumer.
    fn add_results(
        &mut self,
        options: &Options,
        volumes: &[(String, Volume)],
        length: Duration,
        has_timed_out: bool,
    ) {
        if options.has("show-consumer-stats") {
            for ((client_id, volume), number) in volumes.iter().zip(1..) {
                let columns = Period {
                    volume: *volume,
                    ..self.total
                }
                .columns(length, *volume, &self.dates);
                self.out.add_line(&format!(
                    "Share consumer {number} having client id {client_id} consumption metrics- {columns}"
                ));
            }
        }

        if has_timed_out {
            self.out.add_line(&format!(
                "WARNING: Exiting before consuming the expected number of records: timeout ({} ms) exceeded. You can use the \
                 --timeout option to increase the timeout.",
                self.timeout.as_millis()
            ));
        }

        self.out
            .add_line(&self.total.columns(length, self.total.volume, &self.dates));

        if !options.has("print-metrics") {
            return;
        }

        for (client_id, volume) in volumes {
            let metrics = [
                ("records-consumed-total", volume.records as f64),
                ("records-consumed-rate", volume.rates(length).0),
            ];
            self.out.add_line(&metrics_table(
                "consumer-share-fetch-manager-metrics",
                client_id,
                &metrics,
            ));
        }
    }
}
