//! `kafka-consumer-perf-test`: reads records in a group, and measures the throughput.

use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use bytes::Bytes;
use dohle_client::{Consumer, ConsumerRecord, Properties, Sink};
use dohle_seams::RandomnessExt;
use dohle_seams::live::LiveRandomness;
use tokio::time::Instant;

use crate::consumer::{ToolSink, consume, subscription};
use crate::measurement::{Volume, mebibytes, metrics_table};
use crate::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec, Takes};
use crate::standard_error::in_background;
use crate::standard_output::ReportWriter;
use crate::times::DateFormat;
use crate::tool::{Ended, Failure, Output, block_on, now_ms, warn};
use crate::tool_properties::merged;

const PURPOSE: &str = "Reads records in a group, and shows the throughput as CSV.";
const CLIENT_ID: &str = "perf-consumer-client";
const COLUMNS: &str = "data.consumed.in.MB, MB.sec, data.consumed.in.nMsg, nMsg.sec, rebalance.time.ms, fetch.time.ms, fetch.MB.sec, \
                       fetch.nMsg.sec";
pub(crate) const OPTIONS: [Spec; 18] = [
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    (
        "command-property",
        Takes::Value("NAME=VALUE"),
        "Property of the consumer; may be repeated",
    ),
    (
        "consumer.config",
        Takes::Value("FILE"),
        "Deprecated name of --command-config",
    ),
    (
        "num-records",
        Takes::Value("COUNT"),
        "End after this number of records",
    ),
    (
        "messages",
        Takes::Value("COUNT"),
        "Deprecated name of --num-records",
    ),
    ("topic", Takes::Value("NAME"), "The topic"),
    ("include", Takes::Value("REGEX"), "All topics that match"),
    (
        "group",
        Takes::Value("ID"),
        "The group [default: a new one, perf-consumer-N]",
    ),
    (
        "from-latest",
        Takes::Nothing,
        "Read only new records if there is no committed offset",
    ),
    (
        "fetch-size",
        Takes::Value("BYTES"),
        "How much to read of a partition at once [default: 1048576]",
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
        "Show a line for each interval, instead of one in the end",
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
        "Show totals and rates as a table in the end",
    ),
];

pub(crate) fn run(arguments: &[String], output: &mut Output<'_>) -> Ended {
    let options = Options::parse_or_help(PURPOSE, &OPTIONS, None, arguments)?;
    check(&options, output.out)?;

    let properties = properties(&options)?;
    let new_group = format!("perf-consumer-{}", LiveRandomness.below(100_000));
    let group = options.value("group")?.unwrap_or(&new_group);
    if properties
        .get("group.id")
        .is_some_and(|given| given != group)
    {
        warn("group.id has no effect in this tool, where --group decides");
    }

    let consumer = Consumer::new(
        &properties,
        CLIENT_ID,
        subscription(&options)?,
        Some(group),
        None,
        warn,
    )?;

    let interval = Duration::from_millis(options.number("reporting-interval")?.unwrap_or(5000));
    if interval.is_zero() {
        return Err(Failure::text("Reporting interval must be greater than 0."));
    }

    let timeout = Duration::from_millis(options.number("timeout")?.unwrap_or(10_000));
    let began_ms = now_ms();

    let mut meter = Meter {
        wanted: options
            .number("num-records")?
            .or(options.number("messages")?)
            .unwrap_or(0),
        timeout,
        interval: options.has("show-detailed-stats").then_some(interval),
        dates: DateFormat::new(
            options
                .value("date-format")?
                .unwrap_or("yyyy-MM-dd HH:mm:ss:SSS"),
        )?,
        total: Period::begin(),
        window: Period::begin(),
        out: ReportWriter::open()?,
        failure: None,
    };

    output.out.flush()?;

    if !options.has("hide-header") {
        let first = if meter.interval.is_some() {
            "time, threadId"
        } else {
            "start.time, end.time"
        };
        meter.out.add_line(&format!("{first}, {COLUMNS}"));
    }

    block_on(in_background(async {
        let ended = consume(consumer, &mut meter, Some(timeout)).await;

        let Meter {
            total,
            dates,
            interval,
            mut out,
            failure,
            ..
        } = meter;

        failure.map_or(Ok(()), Err)?;

        let Ok(status) = ended else {
            return out.finish(ExitCode::FAILURE).await.and(ended);
        };

        if interval.is_none() {
            let ended_ms = began_ms + i64::try_from(total.length.as_millis()).unwrap_or(0);
            let began = dates.format(began_ms);
            let ended = dates.format(ended_ms);
            out.add_line(&format!(
                "{began}, {ended}, {}",
                total.columns(total.volume)
            ));
        }

        if options.has("print-metrics") {
            let metrics = [
                ("records-consumed-total", total.volume.records as f64),
                ("records-consumed-rate", total.volume.rates(total.length).0),
            ];
            let client_id = properties.get("client.id").unwrap_or(CLIENT_ID);
            out.add_line(&metrics_table(
                "consumer-fetch-manager-metrics",
                client_id,
                &metrics,
            ));
        }

        out.finish(status).await
    }))
}

fn check(options: &Options, out: &mut dyn Write) -> Result<(), Failure> {
    options.require(&["bootstrap-server"])?;

    for [first, second] in [["topic", "include"], ["messages", "num-records"]] {
        if options.has(first) == options.has(second) {
            return Err(options.usage(&format!(
                "Exactly one of the following arguments is required: [{first}], [{second}]"
            )));
        }
    }

    options.exclude("consumer.config", &["command-config"])?;
    options.number::<i32>("socket-buffer-size")?;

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

    if let Some(size) = options.value("socket-buffer-size")? {
        properties.set("receive.buffer.bytes", size);
    }

    properties.set("bootstrap.servers", options.text("bootstrap-server")?);

    if let Some(size) = options.number::<i32>("fetch-size")? {
        properties.set("max.partition.fetch.bytes", &size.to_string());
    }

    let reset = if options.has("from-latest") {
        "latest"
    } else {
        "earliest"
    };

    if properties
        .get("auto.offset.reset")
        .is_some_and(|given| given != reset)
    {
        warn("auto.offset.reset has no effect in this tool, where --from-latest decides");
    }

    properties.set("auto.offset.reset", reset);
    Ok(properties)
}

/// The records since a point in time.
struct Period {
    began: Instant,
    /// The length up to the last record or the timeout, so that leaving the group does not count.
    length: Duration,
    /// The part of the time in which the consumer had no partitions.
    rebalancing: Duration,
    volume: Volume,
}

impl Period {
    fn begin() -> Self {
        Self {
            began: Instant::now(),
            length: Duration::ZERO,
            rebalancing: Duration::ZERO,
            volume: Volume::default(),
        }
    }

    fn add(&mut self, records: &[ConsumerRecord]) {
        let size = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        records
            .iter()
            .for_each(|record| self.volume.add(size(&record.key) + size(&record.value)));
        self.length = self.began.elapsed();
    }

    /// The amounts of the whole test, with the rates of this period.
    fn columns(&self, total: Volume) -> String {
        let fetching = self.length.saturating_sub(self.rebalancing);
        let (records, data) = self.volume.rates(self.length);
        let (fetch_records, fetch_data) = self.volume.rates(fetching);
        let times = format!("{}, {}", self.rebalancing.as_millis(), fetching.as_millis());

        format!(
            "{:.4}, {data:.4}, {}, {records:.4}, {times}, {fetch_data:.4}, {fetch_records:.4}",
            mebibytes(total.bytes),
            total.records
        )
    }
}

struct Meter {
    wanted: u64,
    timeout: Duration,
    /// The time between two reports. `None` if only the total is shown.
    interval: Option<Duration>,
    dates: DateFormat,
    total: Period,
    window: Period,
    out: ReportWriter,
    /// Why a line could not be written.
    failure: Option<std::io::Error>,
}

impl Sink for Meter {
    async fn take(&mut self, records: &[ConsumerRecord]) -> usize {
        // Nothing is counted before this, so the call may be cancelled here.
        if let Err(error) = self.out.drain().await {
            self.failure = Some(error);
            return 0;
        }

        let count = records
            .len()
            .min(usize::try_from(self.wanted - self.total.volume.records).unwrap_or(usize::MAX));
        self.total.add(&records[..count]);
        self.window.add(&records[..count]);

        if self
            .interval
            .is_none_or(|interval| self.window.length < interval)
        {
            return count;
        }

        let columns =
            std::mem::replace(&mut self.window, Period::begin()).columns(self.total.volume);
        self.out
            .add_line(&format!("{}, 0, {columns}", self.dates.format(now_ms())));

        count
    }

    fn is_done(&self) -> bool {
        self.failure.is_some() || self.total.volume.records >= self.wanted
    }

    fn assigned(&mut self, waited: Duration) {
        self.total.rebalancing += waited;
        self.window.rebalancing += waited;
    }
}

impl ToolSink for Meter {
    fn status(&self) -> ExitCode {
        if self.failure.is_some() {
            ExitCode::FAILURE
        } else {
            ExitCode::SUCCESS
        }
    }

    fn time_out(&mut self) -> Ended {
        self.total.add(&[]);
        self.out.add_line(&format!(
            "WARNING: Exiting before consuming the expected number of records: timeout ({} ms) exceeded. You can use the --timeout \
             option to increase the timeout.",
            self.timeout.as_millis()
        ));

        Ok(ExitCode::SUCCESS)
    }
}
