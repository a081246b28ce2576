//! A compacted topic: consumers receive the latest record of each key, and `kafka-dump-log` accepts the files.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::broker::{Broker, BrokerOptions};
use dohle_integration_tests::kafka_tools::KafkaTools;
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use libtest_mimic::Trial;
use rdkafka::Message;

use crate::stage::{Suite, same, trial_with_brokers, with_tools};

const TOPIC: &str = "prices";
const KEYS: usize = 50;
const RECORDS_PER_CODEC: usize = 3000;

pub(crate) fn trials(_: &Arc<Suite>) -> Vec<Trial> {
    vec![trial_with_brokers(
        "compaction::latest_record_of_each_key",
        || with_tools(latest_record_of_each_key),
    )]
}

/// The latest value of each key, for a reader of all records, and the number of records.
fn view(bootstrap: &str) -> Result<(Vec<(String, String)>, usize)> {
    let text =
        |bytes: Option<&[u8]>| String::from_utf8_lossy(bytes.unwrap_or_default()).into_owned();
    let records = Observer::new(bootstrap)?.read(TOPIC, |message| {
        Ok((text(message.key()), text(message.payload())))
    })?;
    let count = records.len();
    let latest: BTreeMap<String, String> = records.into_iter().collect();
    Ok((latest.into_iter().collect(), count))
}

fn log_bytes(folder: &Path) -> Option<u64> {
    let entries = std::fs::read_dir(folder).ok()?.filter_map(Result::ok);
    let logs = entries.filter(|entry| {
        entry
            .path()
            .extension()
            .is_some_and(|extension| extension == "log")
    });

    Some(
        logs.filter_map(|entry| entry.metadata().ok())
            .map(|metadata| metadata.len())
            .sum(),
    )
}

fn latest_record_of_each_key(tools: &KafkaTools) -> Result<()> {
    let mut broker = Broker::start(BrokerOptions::with(&["log.cleaner.backoff.ms=100"]))?;
    let observer = Observer::new(&broker.bootstrap())?;
    let settings = [
        ("cleanup.policy", "compact"),
        ("segment.bytes", "1048576"),
        ("min.cleanable.dirty.ratio", "0.01"),
    ];
    observer.create_topic(TOPIC, 1, &settings)?;

    let mut expected = BTreeMap::new();
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        let record = |number: usize| {
            (
                format!("key-{}", number % KEYS),
                format!("{codec}-{number}-{}", "x".repeat(400)),
            )
        };

        let records: Vec<(String, String)> = (0..RECORDS_PER_CODEC).map(record).collect();
        let sent = records
            .iter()
            .cloned()
            .map(|(key, value)| (Some(key), value));
        observer.send(
            TOPIC,
            0,
            sent,
            &[("compression.codec", codec), ("batch.num.messages", "100")],
        )?;

        expected.extend(records);
    }

    // The active segment is not compacted, so these records close the last one that contains the others.
    let last = (0..RECORDS_PER_CODEC).map(|number| {
        (
            Some("last".to_owned()),
            format!("{number}-{}", "y".repeat(400)),
        )
    });

    observer.send(TOPIC, 0, last, &[])?;
    expected.insert(
        "last".to_owned(),
        format!("{}-{}", RECORDS_PER_CODEC - 1, "y".repeat(400)),
    );

    let expected: Vec<(String, String)> = expected.into_iter().collect();
    let folder = broker.data().join(format!("{TOPIC}-0"));
    let left_bytes = wait_for("compaction", PATIENCE, || {
        // Only the active segment still has records with a successor.
        log_bytes(&folder).filter(|bytes| *bytes < 1_200_000)
    })?;

    let (found, count) = view(&broker.bootstrap())?;
    same("latest values", &expected, &found)?;
    ensure!(
        count < RECORDS_PER_CODEC,
        "{count} records are left in {left_bytes} bytes"
    );

    broker.stop()?;

    let names = std::fs::read_dir(&folder)?
        .filter_map(Result::ok)
        .map(|entry| entry.path().display().to_string());
    let files: Vec<String> = names
        .filter(|name| name.ends_with(".log") || name.ends_with("index"))
        .collect();
    let dump = tools.succeed(
        "kafka-dump-log",
        &["--index-sanity-check", "--files", &files.join(",")],
        "",
    )?;
    let damaged = dump
        .output
        .iter()
        .find(|line| line.contains("isvalid: false") || line.contains("Exception"));
    ensure!(damaged.is_none(), "{damaged:?}");

    broker.start_again().context("start after compaction")?;
    same(
        "latest values after a restart",
        &expected,
        &view(&broker.bootstrap())?.0,
    )
}
