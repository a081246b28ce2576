//! Row 34: what uploads cost a broker and its producers.

use std::time::Duration;

use anyhow::{Result, ensure};

use super::{
    ASK_EVERY, ENABLE, LIMIT, SHAPE, TOPIC, await_manifest, start_store, tiered_spec, with_broker,
};
use crate::frames::requests;
use crate::interrupt::wait_for;
use crate::load::drive::{Plan, Scheduled};
use crate::load::exchange::Produce;
use crate::load::meter::Window;
use crate::rows::Case;
use crate::rows::context::Context;
use crate::rows::metrics::{CPU_PER_GB, P99, P99_BESIDE_BULK_MAX_US, lower};
use crate::rows::spec::{Goal, Sample, Spec, Wanted};
use crate::server::Running;
use crate::store::{Chunks, Store};

const BYTES_PER_SECOND: u64 = 100_000_000;
const SEGMENT_BYTES: u64 = 32 << 20;
const SEGMENTS: u64 = 7;
const CPU_RATIO: &str = "cpu_ratio";
const P99_RATIO: &str = "p99_ratio";
const PLAIN_CPU: &str = "plain_cpu_s_per_gb";
const PLAIN_P99: &str = "plain_p99_us";

pub(super) struct Uploading;

struct Cost {
    cpu_s_per_gb: f64,
    p99_us: f64,
}

impl Case for Uploading {
    fn spec(&self) -> Spec {
        let about = "100 MB/s at a fixed rate, in batches of 16 kB with acks=1, fill 7 segments of 32 MiB, once in a \
                     tiered topic and once in an ordinary one; CPU counts until the last segment is uploaded";

        let metrics = vec![
            lower(CPU_RATIO, "broker CPU relative to no uploads", ""),
            lower(P99_RATIO, "p99 relative to no uploads", ""),
            lower(CPU_PER_GB, "broker CPU per GB with uploads", "s"),
            lower(PLAIN_CPU, "broker CPU per GB without", "s"),
            lower(P99, "p99 with uploads", "us"),
            lower(PLAIN_P99, "p99 without", "us"),
        ];

        let goals = vec![
            Goal {
                metric: CPU_RATIO.into(),
                wanted: Wanted::AtMost(1.33),
            },
            Goal {
                metric: P99.into(),
                wanted: Wanted::AtMost(P99_BESIDE_BULK_MAX_US),
            },
        ];

        Spec {
            goals,
            seconds: 7.0,
            ..tiered_spec(34, "tiered-upload", about, metrics)
        }
    }

    fn measure(&self, context: &Context<'_>) -> Result<Sample> {
        let cost = |is_tiered| -> Result<Cost> {
            let store = start_store(Chunks::Counted)?;
            let folder = context.new_own_folder()?;
            let cost = with_broker(context, &store, |broker| {
                produce(context, broker, &store, is_tiered)
            })?;
            std::fs::remove_dir_all(folder)?;

            Ok(cost)
        };

        let is_tiered_first = context.round.is_multiple_of(2);
        let first = cost(is_tiered_first)?;
        let second = cost(!is_tiered_first)?;
        let (tiered, plain) = if is_tiered_first {
            (first, second)
        } else {
            (second, first)
        };

        Ok(Sample::default()
            .with(CPU_RATIO, tiered.cpu_s_per_gb / plain.cpu_s_per_gb)
            .with(P99_RATIO, tiered.p99_us / plain.p99_us)
            .with(CPU_PER_GB, tiered.cpu_s_per_gb)
            .with(PLAIN_CPU, plain.cpu_s_per_gb)
            .with(P99, tiered.p99_us)
            .with(PLAIN_P99, plain.p99_us))
    }
}

fn produce(
    context: &Context<'_>,
    broker: &Running,
    store: &Store,
    is_tiered: bool,
) -> Result<Cost> {
    let batch = SHAPE.build();
    let batch_bytes = batch.bytes.len() as u64;
    let segment_bytes = context.count(SEGMENT_BYTES, 2 << 20) / batch_bytes * batch_bytes;
    let mut admin = broker.admin()?;
    let sealed_bytes = SEGMENTS * segment_bytes;

    admin.create_topic(
        TOPIC,
        1,
        &[
            (ENABLE, &is_tiered.to_string()),
            ("segment.bytes", &segment_bytes.to_string()),
        ],
    )?;

    // Its manifest shows that the broker has finished checking the bucket.
    admin.create_topic("idle", 1, &[(ENABLE, "true")])?;
    await_manifest(store)?;
    context.prime_for(sealed_bytes)?;

    let mut producer = Produce::new(
        vec![requests::produce(TOPIC, [0], &batch.bytes, 1)],
        &batch,
        1,
    );

    let per_second = context.count(BYTES_PER_SECOND, 6_000_000) as f64 / batch_bytes as f64;
    let scheduled = Some(Scheduled {
        per_second,
        exchanges: vec![&mut producer],
    });

    // Latencies count from the first sealed segment on, and one more batch seals the last.
    let warm = Duration::from_secs_f64((segment_bytes / batch_bytes) as f64 / per_second);
    let window = Window {
        warm,
        length: LIMIT,
        cool: Duration::ZERO,
        bytes_max: sealed_bytes + batch_bytes,
    };

    let before = broker.cpu().now()?;

    let plan = Plan {
        target: broker.address().into(),
        cpu: Vec::new(),
        window,
        closed: Vec::new(),
        scheduled,
    };

    let tally = plan.run()?.scheduled;
    let produced = tally.moved_in_all.bytes;
    let uploaded = store.chunk_bytes() as u64;
    ensure!(
        produced < sealed_bytes + segment_bytes / 2,
        "the broker has not kept up with the producer"
    );

    if is_tiered {
        ensure!(
            uploaded >= sealed_bytes / 2,
            "only {uploaded} of {produced} bytes were uploaded beside the producer"
        );

        wait_for("the uploads", LIMIT, ASK_EVERY, || {
            Ok((store.chunk_bytes() as u64 >= sealed_bytes).then_some(()))
        })?;
    } else {
        ensure!(
            uploaded == 0,
            "{uploaded} bytes of an ordinary topic were uploaded"
        );
    }

    let cpu_seconds = (broker.cpu().now()? - before).as_secs_f64();
    Ok(Cost {
        cpu_s_per_gb: cpu_seconds * 1e9 / produced as f64,
        p99_us: tally.latencies.micros_at(99.0),
    })
}
