//! Row 26: the performance tests and other tools in Dohle's binary as the clients of each broker. Anyone can repeat
//! these commands on a cluster of their own.

use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};

use super::Case;
use super::context::Context;
use super::metrics::{higher, lower};
use super::spec::{Goal, Metric, Sample, Spec, Wanted};
use crate::clients::output::{column, number_before};
use crate::interrupt;
use crate::statistics::Summary;

const ROW: u32 = 26;
const RECORDS: u64 = 1_000_000;
/// About how much a record of 100 bytes takes in the log.
const STORED_BYTES: u64 = 110;
const ROUND_TRIPS: u64 = 4000;
const CALLS_OF_EACH: u64 = 10;
/// Calls that change nothing, one for each tool with such a call. `TOPIC` stands for the name of a topic.
const CALLS: [&str; 13] = [
    "kafka-broker-api-versions",
    "kafka-client-metrics --list",
    "kafka-cluster cluster-id",
    "kafka-configs --describe --all --topic TOPIC",
    "kafka-consumer-groups --list",
    "kafka-features describe",
    "kafka-get-offsets --topic TOPIC",
    "kafka-groups --list",
    "kafka-log-dirs --describe --topic-list TOPIC",
    "kafka-metadata-quorum describe --status",
    "kafka-reassign-partitions --list",
    "kafka-topics --describe --topic TOPIC",
    "kafka-transactions list",
];

const PRODUCED: &str = "produced_per_s";
const CONSUMED: &str = "consumed_per_s";
const CPU_TO_PRODUCE: &str = "cpu_s_per_million_produced";
const CPU_TO_CONSUME: &str = "cpu_s_per_million_consumed";
const LATENCY: &str = "mean_us";
const SLOWEST_CALL: &str = "slowest_call_ms";
const MEDIAN_CALL: &str = "median_call_ms";

/// The cases.
pub(super) fn cases() -> Vec<Box<dyn Case>> {
    vec![Box::new(Throughput), Box::new(Latency), Box::new(Calls)]
}

fn spec(name: &'static str, about: &'static str, metrics: Vec<Metric>) -> Spec {
    Spec {
        floor: false,
        ..Spec::new(ROW, name, about, metrics)
    }
}

/// Runs a tool against the shared server, and returns the lines of its output. `line` has words without blanks.
fn call(context: &Context<'_>, line: &str) -> Result<Vec<String>> {
    interrupt::check()?;

    let mut words: Vec<&str> = line.split(' ').collect();
    let address = context.running.address().to_string();

    // This one takes the option after its command, the others before.
    let at = if words[0] == "kafka-cluster" { 2 } else { 1 };
    words.splice(at..at, ["--bootstrap-server", &address]);

    let output = Command::new(&context.clients.dohle)
        .args(words)
        .stdin(Stdio::null())
        .output();
    let output = output.with_context(|| format!("start {line}"))?;
    ensure!(
        output.status.success(),
        "{line}: {}",
        String::from_utf8_lossy(&output.stderr)
    );

    Ok(String::from_utf8_lossy(&output.stdout)
        .lines()
        .map(str::to_owned)
        .collect())
}

/// `kafka-producer-perf-test`, then `kafka-consumer-perf-test`.
struct Throughput;

impl Case for Throughput {
    fn spec(&self) -> Spec {
        let metrics = vec![
            lower(
                CPU_TO_PRODUCE,
                "broker CPU per million records produced",
                "s",
            ),
            higher(PRODUCED, "records produced", "1/s"),
            lower(
                CPU_TO_CONSUME,
                "broker CPU per million records consumed",
                "s",
            ),
            higher(
                CONSUMED,
                "records consumed, after the group has formed",
                "1/s",
            ),
        ];

        let about = "`dohle kafka-producer-perf-test --num-records 1000000 --record-size 100 --throughput -1` on 4 partitions, then \
                     `dohle kafka-consumer-perf-test`";
        Spec {
            seconds: 1.8,
            ..spec("tools-throughput", about, metrics)
        }
    }

    fn measure(&self, context: &Context<'_>) -> Result<Sample> {
        context.with_topic("tools-throughput", 4, &[], |topic| {
            let records = context.count(RECORDS, 1000);
            context.prime_for(records * STORED_BYTES)?;

            let run = |tool: &str| {
                let before = context.running.cpu().now()?;
                let lines = call(
                    context,
                    &format!("{tool} --topic {topic} --num-records {records}"),
                )?;
                let used = context.running.cpu().now()?.saturating_sub(before);
                anyhow::Ok((lines, used.as_secs_f64() * 1e6 / records as f64))
            };

            let (produced, cpu_to_produce) =
                run("kafka-producer-perf-test --record-size 100 --throughput -1")?;
            let (consumed, cpu_to_consume) = run("kafka-consumer-perf-test")?;
            let read = column(&consumed, "data.consumed.in.nMsg")?;
            ensure!(
                read >= records as f64,
                "only {read} of {records} records were consumed"
            );

            Ok(Sample::default()
                .with(CPU_TO_PRODUCE, cpu_to_produce)
                .with(PRODUCED, number_before(&produced, " records/sec")?)
                .with(CPU_TO_CONSUME, cpu_to_consume)
                .with(CONSUMED, column(&consumed, "fetch.nMsg.sec")?))
        })
    }
}

/// `kafka-e2e-latency`.
struct Latency;

impl Case for Latency {
    fn spec(&self) -> Spec {
        let about =
            "`dohle kafka-e2e-latency --num-records 4000 --producer-acks all --record-size 100`";
        let metrics = vec![lower(LATENCY, "mean time from producer to consumer", "us")];
        Spec {
            seconds: 1.5,
            ..spec("tools-latency", about, metrics)
        }
    }

    fn measure(&self, context: &Context<'_>) -> Result<Sample> {
        context.with_topic("tools-latency", 1, &[], |topic| {
            let records = context.count(ROUND_TRIPS, 10);
            let options = format!(
                "--topic {topic} --num-records {records} --producer-acks all --record-size 100"
            );
            let lines = call(context, &format!("kafka-e2e-latency {options}"))?;
            Ok(Sample::default().with(LATENCY, number_before(&lines, " ms")? * 1000.0))
        })
    }
}

/// The time from the start of a tool to its exit.
struct Calls;

impl Case for Calls {
    fn spec(&self) -> Spec {
        let metrics = vec![
            lower(SLOWEST_CALL, "time of a call of the slowest tool", "ms"),
            lower(MEDIAN_CALL, "time of a call of the median tool", "ms"),
        ];
        let about = "13 of Dohle's tools list or describe something, 10 times each; the median time from the start of the process to \
                     its exit";

        let goals = vec![Goal {
            metric: SLOWEST_CALL.into(),
            wanted: Wanted::AtMost(10.0),
        }];

        Spec {
            goals,
            seconds: 1.5,
            ..spec("tools-calls", about, metrics)
        }
    }

    fn measure(&self, context: &Context<'_>) -> Result<Sample> {
        context.with_topic("tools-calls", 4, &[], |topic| {
            let median_ms = |line: &str| {
                let line = line.replace("TOPIC", topic);
                let time_ms = |_| {
                    let began = Instant::now();
                    call(context, &line).map(|_| began.elapsed().as_secs_f64() * 1000.0)
                };

                median(
                    (0..context.count(CALLS_OF_EACH, 1))
                        .map(time_ms)
                        .collect::<Result<_>>()?,
                )
            };

            let times: Vec<f64> = CALLS.into_iter().map(median_ms).collect::<Result<_>>()?;
            let slowest = times.iter().copied().fold(0.0, f64::max);
            Ok(Sample::default()
                .with(SLOWEST_CALL, slowest)
                .with(MEDIAN_CALL, median(times)?))
        })
    }
}

fn median(values: Vec<f64>) -> Result<f64> {
    Summary::of(values)
        .map(|summary| summary.median)
        .context("there are no values")
}
