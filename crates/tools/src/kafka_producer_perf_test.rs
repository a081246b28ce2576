//! `kafka-producer-perf-test`: sends records at a given rate, and measures throughput and latency.

mod report;

use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use bytes::Bytes;
use clap::{ArgGroup, Parser, ValueEnum, value_parser};
use dohle_client::{Producer, ProducerRecord, Properties};
use dohle_seams::RandomnessExt;
use dohle_seams::live::LiveRandomness;
use tokio::time::Instant;

use crate::payloads::Payloads;
use crate::splittable_random::SplittableRandom;
use crate::tool::{
    Ended, Failure, Output, block_on, now_ms, read_properties, report_deprecated, warn,
};
use crate::{commands, files};
use report::Report;

const CLIENT_ID: &str = "perf-producer-client";
/// The most records between two looks at the clock and the connections.
const BURST_MAX: u64 = 500;
/// The longest single wait.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// Sends records at a given rate, and measures throughput and latency.
#[derive(Debug, Parser)]
#[command(name = "kafka-producer-perf-test", group = ArgGroup::new("payload").required(true))]
pub(crate) struct CommandLine {
    /// Brokers to connect to first, instead of bootstrap.servers in the properties
    #[arg(long, value_name = "HOST:PORT,...")]
    bootstrap_server: Option<String>,
    /// The topic
    #[arg(long)]
    topic: String,
    /// The number of records
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(u64).range(1..))]
    num_records: u64,
    /// Records per second, or -1 for no limit
    #[arg(long, value_name = "RATE", allow_negative_numbers = true)]
    throughput: f64,
    /// Each value has this number of random letters
    #[arg(long, value_name = "BYTES", group = "payload", value_parser = value_parser!(u32).range(1..1 << 30))]
    record_size: Option<u32>,
    /// Each value is a random line of this file
    #[arg(long, value_name = "FILE", group = "payload")]
    payload_file: Option<String>,
    /// Each value is the number of its record
    #[arg(long, group = "payload")]
    payload_monotonic: bool,
    /// The separator of the values in the file
    #[arg(long, value_name = "REGEX", default_value = r"\r?\n")]
    payload_delimiter: String,
    /// The keys of the records
    #[arg(long, value_name = "KIND", value_enum, default_value_t = KeyDistribution::None)]
    key_distribution: KeyDistribution,
    /// The keys are numbers from 0 to below this one
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(u32).range(1..1 << 31))]
    record_key_range: Option<u32>,
    /// Runs with the same seed send the same keys and values
    #[arg(
        long,
        value_name = "NUMBER",
        default_value_t = 0,
        allow_negative_numbers = true
    )]
    random_seed: i64,
    /// Properties of the producer, such as acks, batch.size, linger.ms and compression.type
    #[arg(long, value_name = "NAME=VALUE", num_args = 1..)]
    command_property: Vec<String>,
    /// A file with such properties
    #[arg(long, value_name = "FILE")]
    command_config: Option<String>,
    /// Deprecated name of --command-property
    #[arg(long, value_name = "NAME=VALUE", num_args = 1.., conflicts_with = "command_property")]
    producer_props: Vec<String>,
    /// Deprecated name of --command-config
    #[arg(
        long = "producer.config",
        value_name = "FILE",
        conflicts_with = "command_config"
    )]
    producer_config: Option<String>,
    /// Send the records in transactions with this id
    #[arg(long, value_name = "ID")]
    transactional_id: Option<String>,
    /// Send the records in transactions of this length [default: 3000]
    #[arg(long, value_name = "MS", value_parser = value_parser!(u64).range(1..))]
    transaction_duration_ms: Option<u64>,
    /// Also report the figures without this number of records at the beginning
    #[arg(long, value_name = "COUNT", default_value_t = 0)]
    warmup_records: u64,
    /// The time between reports
    #[arg(long, value_name = "MS", default_value_t = 5000, value_parser = value_parser!(u64).range(1..))]
    reporting_interval: u64,
    /// Show totals and rates as a table in the end
    #[arg(long)]
    print_metrics: bool,
}

/// The keys of the records: none, the numbers of the range in turn, or random ones of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum KeyDistribution {
    None,
    Range,
    Random,
}

pub(crate) fn run(arguments: &[String], output: &mut Output<'_>) -> Ended {
    let line: CommandLine = match arguments {
        [] => commands::parse(&["--help".to_owned()]).map_err(Failure::with_successful_help)?,
        _ => commands::parse(arguments)?,
    };
    if line.warmup_records >= line.num_records {
        return Err(Failure::text(
            "--warmup-records must be less than --num-records",
        ));
    }

    if !line.throughput.is_normal() {
        return Err(Failure::text(
            "--throughput must be above 0, or -1 for no limit",
        ));
    }

    if (line.key_distribution == KeyDistribution::None) != line.record_key_range.is_none() {
        return Err(Failure::text(
            "--record-key-range and --key-distribution range or random need each other",
        ));
    }

    let payloads = line.payloads(output.out)?;
    let properties = line.properties(output.out)?;
    let mut producer = Producer::new(&properties, CLIENT_ID, &line.topic, warn)?;
    let transaction = properties
        .get("transactional.id")
        .map(|_| Duration::from_millis(line.transaction_duration_ms.unwrap_or(3000)));

    block_on(async {
        producer.connect().await?;

        let mut report = Report::begin(
            line.warmup_records,
            Duration::from_millis(line.reporting_interval),
            output.out,
        )?;
        line.send(&mut producer, &payloads, transaction, &mut report)
            .await?;
        report.write_totals()?;

        if line.print_metrics {
            report.write_metrics(properties.get("client.id").unwrap_or(CLIENT_ID))?;
        }

        report.check().map(|()| ExitCode::SUCCESS)
    })
}

impl CommandLine {
    fn payloads(&self, out: &mut dyn Write) -> Result<Payloads, Failure> {
        let Some(path) = &self.payload_file else {
            return Ok(self.record_size.map_or(Payloads::Numbers, |size| {
                Payloads::letters(size as usize, self.random_seed)
            }));
        };

        let text = files::decode(path, &files::bytes(path)?)?;
        writeln!(
            out,
            "Reading payloads from: {}",
            std::path::absolute(path)?.display()
        )?;

        let delimiter = dohle_java_regex::Separator::new(&self.payload_delimiter)
            .map_err(|error| Failure::text(format!("--payload-delimiter: {error}")))?;
        let mut samples: Vec<Bytes> = delimiter
            .split(&text)
            .ok_or_else(|| Failure::text("--payload-delimiter takes too many steps"))?
            .into_iter()
            .map(|sample| sample.to_owned().into())
            .collect();
        samples.pop_if(|last| last.is_empty());

        if samples.is_empty() {
            return Err(Failure::Unreadable(format!("{path} is empty")));
        }

        writeln!(out, "Number of records read: {}", samples.len())?;
        Ok(Payloads::Samples(samples))
    }

    fn properties(&self, out: &mut dyn Write) -> Result<Properties, Failure> {
        if !self.producer_props.is_empty() {
            report_deprecated("producer-props", "command-property", out)?;
        }

        if self.producer_config.is_some() {
            report_deprecated("producer.config", "command-config", out)?;
        }

        let file = self
            .command_config
            .as_deref()
            .or(self.producer_config.as_deref());
        let mut properties = file.map(read_properties).transpose()?.unwrap_or_default();
        for text in self.command_property.iter().chain(&self.producer_props) {
            let (name, value) = text.split_once('=').ok_or_else(|| {
                Failure::text(format!("Invalid property: {text}. Write NAME=VALUE."))
            })?;
            properties.set(name, value);
        }

        for (name, value) in [
            ("bootstrap.servers", &self.bootstrap_server),
            ("transactional.id", &self.transactional_id),
        ] {
            if let Some(value) = value {
                properties.set(name, value);
            }
        }

        if self.transaction_duration_ms.is_some() {
            properties.set_default(
                "transactional.id",
                &format!("performance-producer-{}", LiveRandomness.uuid()),
            );
        }

        properties
            .get("bootstrap.servers")
            .ok_or_else(|| Failure::text("Name the brokers with --bootstrap-server."))?;
        Ok(properties.resolved())
    }

    /// The key of the record with this number.
    fn key(&self, number: u64, random: &mut SplittableRandom) -> Option<Bytes> {
        let range = self.record_key_range?;
        let key = match self.key_distribution {
            KeyDistribution::None => return None,
            KeyDistribution::Range => number % u64::from(range),
            KeyDistribution::Random => random.below(range).into(),
        };
        Some(key.to_string().into())
    }

    /// The time after the start at which a record is due.
    fn due(&self, number: u64) -> Duration {
        if self.throughput < 0.0 {
            return Duration::ZERO;
        }
        Duration::try_from_secs_f64(number as f64 / self.throughput).unwrap_or(Duration::MAX)
    }

    async fn send(
        &self,
        producer: &mut Producer,
        payloads: &Payloads,
        transaction: Option<Duration>,
        report: &mut Report<'_>,
    ) -> Result<(), Failure> {
        let began = Instant::now();
        let mut next = 0;
        let mut last_commit = began;
        let mut random = SplittableRandom::new(self.random_seed);
        while next < self.num_records {
            let elapsed = began.elapsed();
            let timestamp_ms = now_ms();
            let end = self.num_records.min(next + BURST_MAX);
            while next < end && !producer.is_full() && self.due(next) <= elapsed {
                let value = Some(payloads.value(next, &mut random));
                let record = ProducerRecord {
                    key: self.key(next, &mut random),
                    value,
                    timestamp_ms,
                    ..Default::default()
                };

                next += 1;

                if producer.add(record) {
                    break;
                }
            }

            if next == self.num_records
                || transaction.is_some_and(|length| last_commit.elapsed() >= length)
            {
                while !producer.is_idle() {
                    report.count(producer.advance(None).await)?;
                }

                if transaction.is_some() {
                    // The coordinator aborts a transaction that lacks records after its timeout.
                    report.check()?;
                    producer.commit().await?;
                    last_commit = Instant::now();
                }
            } else {
                let until =
                    (!producer.is_full()).then(|| began + self.due(next).min(elapsed + WAIT_MAX));
                report.count(producer.advance(until).await)?;
            }
        }

        Ok(())
    }
}
