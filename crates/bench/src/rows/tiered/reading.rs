//! Row 33: a consumer of remote records, compared with a download of their objects.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};

use super::{ENABLE, LIMIT, SHAPE, TOPIC, await_remote, start_store, tiered_spec, with_broker};
use crate::admin::ConfigOwner;
use crate::frames::batches::Batch;
use crate::frames::requests::{self, FetchLimits};
use crate::load::drive::{Closed, Ending, Outcome, Plan};
use crate::load::exchange::{AtEnd, Consume, Exchange, Produce};
use crate::load::meter::Window;
use crate::rows::Case;
use crate::rows::context::Context;
use crate::rows::metrics::{CPU_PER_GB, cpu_per_gb, higher, lower};
use crate::rows::spec::{Goal, Sample, Spec, Wanted};
use crate::server::Running;
use crate::store::{CHUNK_SUFFIX, Chunks, Store};

const BYTES: u64 = 500_000_000;
const SEGMENT_BYTES: u64 = 128 << 20;
const CONNECTIONS: usize = 8;
/// The default limits of Kafka's consumers.
const FETCHES: FetchLimits = FetchLimits {
    max_bytes: 1 << 20,
    max_wait_ms: 500,
};
const SHARE: &str = "percent_of_download";
const FIRST: &str = "first_record_ms";
const CONSUMER: &str = "consumer_mb_per_s";
const DOWNLOAD: &str = "download_mb_per_s";

pub(super) struct Reading;

impl Case for Reading {
    fn spec(&self) -> Spec {
        let about = "a consumer reads 500 MB of one partition from the bucket, in fetches of 1 MiB from a broker that \
                     has just started; its rate after the first object is compared with a plain download of the same \
                     objects on 8 connections, while the broker reads up to 12 objects ahead";

        let metrics = vec![
            higher(SHARE, "consumer relative to the download", "%"),
            lower(FIRST, "time to the first record", "ms"),
            higher(CONSUMER, "consumer", "MB/s"),
            higher(DOWNLOAD, "plain download", "MB/s"),
            cpu_per_gb(),
        ];

        let goals = vec![
            Goal {
                metric: SHARE.into(),
                wanted: Wanted::AtLeast(80.0),
            },
            Goal {
                metric: FIRST.into(),
                wanted: Wanted::AtMost(300.0),
            },
        ];

        Spec {
            goals,
            seconds: 6.0,
            ..tiered_spec(33, "tiered-read", about, metrics)
        }
    }

    fn measure(&self, context: &Context<'_>) -> Result<Sample> {
        let store = start_store(Chunks::Kept)?;
        let batch = SHAPE.build();
        let folder = context.new_own_folder()?;
        let end = with_broker(context, &store, |broker| {
            fill(context, broker, &store, &batch)
        })?;
        let chunks = store.objects(CHUNK_SUFFIX);
        let keys: Vec<&str> = chunks.iter().skip(1).map(|(key, _)| key.as_str()).collect();

        // The broker writes what it downloads into files.
        context.prime()?;

        let (sample, seconds) = with_broker(context, &store, |broker| {
            consume(broker, &store, &batch, end)
        })?;
        let began = Instant::now();
        let megabytes = store.download(&keys, CONNECTIONS)? as f64 / 1e6;
        let plain_seconds = began.elapsed().as_secs_f64();

        std::fs::remove_dir_all(folder)?;
        Ok(sample
            .with(SHARE, 100.0 * plain_seconds / seconds)
            .with(CONSUMER, megabytes / seconds)
            .with(DOWNLOAD, megabytes / plain_seconds))
    }
}

/// Sends requests until they have moved the given number of bytes.
fn run(broker: &Running, closed: Closed<'_>, bytes_max: u64) -> Result<Outcome> {
    let window = Window {
        warm: Duration::ZERO,
        length: LIMIT,
        cool: Duration::ZERO,
        bytes_max,
    };

    Plan {
        target: broker.address().into(),
        cpu: vec![broker.cpu()],
        window,
        closed: vec![closed],
        scheduled: None,
    }
    .run()
}

/// Creates the topic, moves all of its records to the bucket, and returns its end offset.
fn fill(context: &Context<'_>, broker: &Running, store: &Store, batch: &Batch) -> Result<i64> {
    let mut admin = broker.admin()?;
    let segment_bytes = context.count(SEGMENT_BYTES, 8 << 20).to_string();
    admin.create_topic(
        TOPIC,
        1,
        &[(ENABLE, "true"), ("segment.bytes", &segment_bytes)],
    )?;

    let exchange: &mut dyn Exchange = &mut Produce::new(
        vec![requests::produce(TOPIC, [0], &batch.bytes, 1)],
        batch,
        1,
    );
    let producer = Closed {
        exchange,
        in_flight: 20,
        ending: Ending::Drained,
    };
    let produced = run(broker, producer, context.count(BYTES, 32 << 20))?
        .closed
        .moved_in_all;
    admin.alter_config(ConfigOwner::Topic(TOPIC), "local.retention.ms", "1")?;

    let end = i64::try_from(produced.records)?;
    await_remote(&mut admin, end)?;

    let uploaded = store.chunk_bytes() as u64;
    ensure!(
        uploaded == produced.bytes,
        "the bucket has {uploaded} instead of {} bytes",
        produced.bytes
    );

    Ok(end)
}

/// Reads all records. Also returns the seconds from the first response with records to the last.
fn consume(broker: &Running, store: &Store, batch: &Batch, end: i64) -> Result<(Sample, f64)> {
    broker.admin()?.await_end_offset(TOPIC, 0)?;
    await_remote(&mut broker.admin()?, end)?;
    ensure!(
        store.served_chunk_bytes() == 0,
        "the broker has downloaded records before the consumer began"
    );

    let mut consumer = Consume::new(TOPIC, 0, FETCHES, batch, 0, AtEnd::Wait).keeping_times();
    let size_bytes = store.chunk_bytes();
    let began = Instant::now();

    let outcome = run(
        broker,
        Closed {
            exchange: &mut consumer,
            in_flight: 1,
            ending: Ending::Dropped,
        },
        size_bytes as u64,
    )?;

    let (first, last) = consumer
        .seen()
        .first()
        .zip(consumer.seen().last())
        .context("no record has arrived")?;
    ensure!(
        last.next_offset == end,
        "{} of {end} records have arrived",
        last.next_offset
    );

    let served = store.served_chunk_bytes();
    ensure!(
        served >= size_bytes,
        "only {served} of {size_bytes} bytes came from the store"
    );

    let sample = Sample::default()
        .with(FIRST, (first.at - began).as_secs_f64() * 1e3)
        .with(CPU_PER_GB, outcome.cpu_seconds * 1e9 / size_bytes as f64);
    Ok((sample, (last.at - first.at).as_secs_f64()))
}
