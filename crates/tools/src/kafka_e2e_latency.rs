//! `kafka-e2e-latency`: sends one record at a time, and measures how long it takes until a consumer has it.

use std::collections::BTreeSet;
use std::io::Write;
use std::process::ExitCode;
use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use dohle_client::admin::{Execution, NewTopic, only};
use dohle_client::{
    Admin, ClientKind, Cluster, Fetcher, PartitionName, Producer, ProducerRecord, Start,
    warning_without_group,
};
use tokio::time::{Instant, timeout};

use crate::measurement::Latencies;
use crate::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec, Takes};
use crate::payloads::Payloads;
use crate::splittable_random::SplittableRandom;
use crate::tool::{Ended, Failure, Output, block_on, command_config, now_ms, warn};

const PURPOSE: &str = "Measures the time from sending a record until a consumer has it. No other producer may write to the topic.";
const CLIENT_ID: &str = "kafka-e2e-latency";
const PATIENCE: Duration = Duration::from_secs(60);
/// The options in the order of the former arguments without names. All but the last are required.
const POSITIONS: [&str; 6] = [
    "bootstrap-server",
    "topic",
    "num-records",
    "producer-acks",
    "record-size",
    "command-config",
];
pub(crate) const OPTIONS: [Spec; 10] = [
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    (
        "topic",
        Takes::Value("NAME"),
        "The topic; it is created with one replica if it does not exist",
    ),
    (
        "num-records",
        Takes::Value("COUNT"),
        "The number of records",
    ),
    ("producer-acks", Takes::Value("ACKS"), "1 or all"),
    (
        "record-size",
        Takes::Value("BYTES"),
        "The size of each value",
    ),
    (
        "record-key-size",
        Takes::Value("BYTES"),
        "The size of each key [default: 0]",
    ),
    (
        "num-headers",
        Takes::Value("COUNT"),
        "The number of headers in each record [default: 0]",
    ),
    (
        "record-header-key-size",
        Takes::Value("BYTES"),
        "The size of a header's name [default: 0]",
    ),
    (
        "record-header-size",
        Takes::Value("BYTES"),
        "The size of a header's value; -1 for none [default: 0]",
    ),
];

pub(crate) fn run(arguments: &[String], output: &mut Output<'_>) -> Ended {
    let options =
        Options::parse_or_help(PURPOSE, &OPTIONS, None, &with_names(arguments, output.out)?)?;
    options.require(&POSITIONS[..5])?;

    if !["1", "all"].contains(&options.text("producer-acks")?) {
        return Err(options.usage("Invalid value for --producer-acks. Use 1 or all."));
    }

    let count = options
        .number::<i32>("num-records")?
        .filter(|count| *count > 0);
    let count = count
        .ok_or_else(|| options.usage("Value for --num-records must be a positive integer."))?;
    block_on(measure(&options, count.unsigned_abs(), output.out))
}

fn with_names(arguments: &[String], out: &mut dyn Write) -> Result<Vec<String>, Failure> {
    if arguments.first().is_none_or(|first| first.starts_with('-')) {
        return Ok(arguments.to_vec());
    }

    let names = POSITIONS.join(", --");

    if !(5..=6).contains(&arguments.len()) {
        return Err(Failure::text(format!(
            "Invalid number of arguments. Use the options --{names}"
        )));
    }

    writeln!(
        out,
        "WARNING: Positional argument usage is deprecated and will be removed in Apache Kafka 5.0. Please use named arguments \
         instead: --{names}"
    )?;

    Ok(POSITIONS
        .iter()
        .zip(arguments)
        .map(|(name, value)| format!("--{name}={value}"))
        .collect())
}

/// Returns the function that makes the record with a number.
fn records(options: &Options) -> Result<impl Fn(u64) -> ProducerRecord, Failure> {
    let size = |name: &str| {
        let size = usize::try_from(options.number::<i32>(name)?.unwrap_or(0));
        size.map_err(|_| {
            options.usage(&format!(
                "Value for --{name} must be a non-negative integer."
            ))
        })
    };

    let values = Payloads::letters(size("record-size")?, 0);
    let keys = Payloads::letters(size("record-key-size")?, 1);
    let header_value = match options.text("record-header-size")? {
        "-1" => None,
        _ => Some(Bytes::from("V".repeat(size("record-header-size")?))),
    };
    let headers =
        vec![("K".repeat(size("record-header-key-size")?), header_value); size("num-headers")?];

    Ok(move |number| ProducerRecord {
        key: Some(keys.value(number, &mut SplittableRandom::default())),
        value: Some(values.value(number, &mut SplittableRandom::default())),
        headers: headers.clone(),
        timestamp_ms: now_ms(),
    })
}

/// The producer and the consumer have the same properties, and so most of the same warnings.
fn warn_once(text: &str) {
    static SHOWN: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

    if SHOWN
        .lock()
        .is_ok_and(|mut shown| shown.insert(text.to_owned()))
    {
        warn(text);
    }
}

async fn measure(options: &Options, count: u32, out: &mut dyn Write) -> Ended {
    let record = records(options)?;
    let topic = options.text("topic")?;
    let mut properties = command_config(options)?;
    properties.set("bootstrap.servers", options.text("bootstrap-server")?);
    properties.set("acks", options.text("producer-acks")?);

    let cluster = &Cluster::of_kind(ClientKind::Consumer, &properties, CLIENT_ID, warn_once)?;

    if let Some(text) = warning_without_group(&properties) {
        warn(&text);
    }

    let mut fetcher = Fetcher::new(cluster.clone(), &properties)?;
    let mut producer = Producer::new(&properties, CLIENT_ID, topic, warn_once)?;
    let partitions = find_or_create(cluster, topic, out).await?;
    fetcher.assign(
        partitions
            .into_iter()
            .map(|partition| (partition, Start::Latest))
            .collect(),
    );

    fetcher.locate_all().await?;
    producer.connect().await?;

    let mut total = Duration::ZERO;
    let mut latencies = Latencies::default();
    for number in 0..count {
        let sent = record(number.into());
        let began = Instant::now();
        producer.add(sent.clone());
        producer
            .flush()
            .await
            .into_iter()
            .try_for_each(|delivery| delivery.outcome)?;

        let late = |_| {
            Failure::text(format!(
                "Record {number} did not arrive within {PATIENCE:?}."
            ))
        };
        let received = timeout(PATIENCE, fetcher.next()).await.map_err(late)??;
        let latency = began.elapsed();

        if !matches!(&received[..], [it] if it.key == sent.key && it.value == sent.value && it.headers == sent.headers)
        {
            return Err(Failure::text(
                "Other records arrived than the one that was sent. Use a topic without other producers.",
            ));
        }

        if number % 1000 == 0 {
            writeln!(out, "{number}\t{:.6}", latency.as_secs_f64() * 1000.0)?;
            out.flush()?;
        }

        total += latency;
        latencies.add(u64::try_from(latency.as_millis()).unwrap_or(u64::MAX), 1);
    }

    writeln!(
        out,
        "Avg latency: {:.4} ms",
        (total / count).as_secs_f64() * 1000.0
    )?;

    let [median, high, highest] = [500, 990, 999].map(|per_mille| latencies.quantile(per_mille));
    writeln!(
        out,
        "Percentiles: 50th = {median}, 99th = {high}, 99.9th = {highest}"
    )?;

    Ok(ExitCode::SUCCESS)
}

/// Returns the partitions of the topic.
async fn find_or_create(
    cluster: &Cluster,
    topic: &str,
    out: &mut dyn Write,
) -> Result<Vec<PartitionName>, Failure> {
    let admin = Admin::new(cluster.clone());
    let existing = admin.list_replicas(&[topic.to_owned()]).await?;
    if !existing.is_empty() {
        return Ok(existing.into_keys().collect());
    }

    writeln!(
        out,
        "Topic \"{topic}\" does not exist. Will create topic with 1 partition(s) and replication factor = 1"
    )?;

    let new = NewTopic {
        name: topic.to_owned(),
        partitions: Some(1),
        replication_factor: Some(1),
        ..Default::default()
    };

    only(admin.create_topics(&[new], Execution::Apply).await)?;
    Ok(vec![(topic.to_owned(), 0)])
}
