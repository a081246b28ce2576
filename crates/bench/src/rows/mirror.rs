//! Row 36: a mirror and MirrorMaker 2 between the same two nodes. Each round measures both.

mod clusters;

use std::cell::RefCell;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};

use self::clusters::{Clusters, Copier, ROUND_TRIP_MS};
use super::Case;
use super::context::Context;
use super::metrics::{CPU_PER_GB, cpu_per_gb, higher, lower};
use super::spec::{Goal, Sample, Spec, Wanted};
use crate::clients::Client;
use crate::frames::batches::{Batch, Shape};
use crate::frames::requests;
use crate::interrupt::{pause, wait_for};
use crate::load::end_to_end::{Sent, join};
use crate::load::exchange::Seen;
use crate::steadiness::WarmUp;

const LIMIT: Duration = Duration::from_secs(120);
const BURST_BYTES: u64 = 200_000_000;
/// The time between two records whose lag is measured. It is no divisor of the round trip.
const LAG_INTERVAL: Duration = Duration::from_millis(7);
const WARMING_SECONDS_MIN: f64 = 30.0;
const WARMING_SECONDS_MAX: f64 = 180.0;

const CPU_RATIO: &str = "cpu_ratio";
const LAG: &str = "lag_ms";
const RATE: &str = "mb_per_s";
const MAKER_CPU: &str = "mirror_maker_cpu_s_per_gb";
const MAKER_LAG: &str = "mirror_maker_lag_ms";
const MAKER_RATE: &str = "mirror_maker_mb_per_s";

/// Large records without compression suit MirrorMaker best, because it handles each record.
const SHAPE: Shape = Shape::plain(16, 1000);
const RECORDS_PER_SECOND: u32 = 25_000;

/// The case.
#[derive(Default)]
pub(super) struct Mirroring {
    /// The two clusters. They last for all rounds, so that MirrorMaker stays warm.
    clusters: RefCell<Option<Clusters>>,
}

impl Case for Mirroring {
    fn spec(&self) -> Spec {
        let about = format!(
            "one partition is copied over a round trip of {ROUND_TRIP_MS} ms; CPU includes the destination, at \
             {RECORDS_PER_SECOND} records of {} bytes a second without compression; the lag is that of a record every \
             7 ms; the throughput is that of a burst of 200 MB, and needs a larger socket.send.buffer.bytes at a real \
             source, which the delaying relay hides",
            SHAPE.value_bytes
        );

        let metrics = vec![
            higher(CPU_RATIO, "CPU with MirrorMaker 2 relative to a mirror", ""),
            lower(CPU_PER_GB, "CPU per GB with a mirror", "s"),
            lower(MAKER_CPU, "CPU per GB with MirrorMaker 2", "s"),
            lower(LAG, "median lag of a mirror", "ms"),
            lower(MAKER_LAG, "median lag of MirrorMaker 2", "ms"),
            higher(RATE, "throughput of a mirror", "MB/s"),
            higher(MAKER_RATE, "throughput of MirrorMaker 2", "MB/s"),
        ];

        let goal = |metric: &'static str, wanted| Goal {
            metric: metric.into(),
            wanted,
        };
        let goals = vec![
            goal(CPU_RATIO, Wanted::AtLeast(10.0)),
            goal(LAG, Wanted::AtMost((ROUND_TRIP_MS + 50) as f64)),
            goal(RATE, Wanted::AtLeast(50.0)),
        ];

        Spec {
            goals,
            floor: false,
            only_dohle: true,
            client: Some(Client::Java),
            seconds: 17.0,
            preparing_seconds: 55.0,
            warming_seconds: 0.0,
            ..Spec::new(36, "mirror", about, metrics)
        }
    }

    fn prepare(&self, context: &Context<'_>) -> Result<Sample> {
        let clusters = Clusters::start(context)?;
        self.warm(context, &clusters)
            .map_err(|error| clusters.explained(&error))?;
        self.clusters.replace(Some(clusters));
        Ok(Sample::default())
    }

    fn measure(&self, context: &Context<'_>) -> Result<Sample> {
        // After a failure, the processes end here.
        let clusters = self.clusters.take().context("the case is not prepared")?;
        let sample = self
            .round(context, &clusters)
            .map_err(|error| clusters.explained(&error))?;
        self.clusters.replace(Some(clusters));

        Ok(sample)
    }

    fn clean(&self, _: &Context<'_>) -> Result<()> {
        self.clusters.take();
        Ok(())
    }
}

impl Mirroring {
    fn warm(&self, context: &Context<'_>, clusters: &Clusters) -> Result<()> {
        self.round(context, clusters)?;

        let spec = Spec {
            headline: true,
            metrics: vec![cpu_per_gb()],
            ..self.spec()
        };

        let mut warm_up = WarmUp::default();
        let began = Instant::now();
        while !warm_up.steady || began.elapsed() < context.seconds(WARMING_SECONDS_MIN) {
            let is_in_time = began.elapsed().as_secs_f64() < WARMING_SECONDS_MAX;
            ensure!(
                is_in_time,
                "the cost of MirrorMaker does not become steady: {:?}",
                warm_up.costs
            );

            let cost = self.cpu_s_per_gb(context, clusters, Copier::MirrorMaker)?;
            warm_up.record(&spec, &Sample::default().with(CPU_PER_GB, cost));
        }

        Ok(())
    }

    fn round(&self, context: &Context<'_>, clusters: &Clusters) -> Result<Sample> {
        let mut turns = [
            (Copier::Mirror, CPU_PER_GB, LAG, RATE),
            (Copier::MirrorMaker, MAKER_CPU, MAKER_LAG, MAKER_RATE),
        ];
        turns.rotate_left(context.round % 2);

        let mut sample = Sample::default();
        for (copier, cpu, lag, rate) in turns {
            sample = sample.with(cpu, self.cpu_s_per_gb(context, clusters, copier)?);
            sample = sample.with(lag, self.median_lag_ms(context, clusters, copier)?);
            sample = sample.with(rate, self.mb_per_s(context, clusters, copier)?);
        }

        let ratio = sample.metrics[MAKER_CPU] / sample.metrics[CPU_PER_GB];
        Ok(sample.with(CPU_RATIO, ratio))
    }

    fn cpu_s_per_gb(
        &self,
        context: &Context<'_>,
        clusters: &Clusters,
        copier: Copier,
    ) -> Result<f64> {
        let batch = SHAPE.build();
        let interval = Duration::from_secs(batch.records as u64) / RECORDS_PER_SECOND;
        let count = context.seconds(3.0).div_duration_f64(interval).ceil() as u64;
        let bytes = count * batch.bytes.len() as u64;
        context.prime_for(2 * bytes)?;

        let before = clusters.cpu(copier)?;
        copy(clusters, copier, &batch, count, interval)?;
        Ok((clusters.cpu(copier)? - before).as_secs_f64() * 1e9 / bytes as f64)
    }

    fn mb_per_s(&self, context: &Context<'_>, clusters: &Clusters, copier: Copier) -> Result<f64> {
        // With large batches, the only producer is much faster than the copy.
        let batch = Shape {
            records: 250,
            ..SHAPE
        }
        .build();
        let count = context.count(BURST_BYTES / batch.bytes.len() as u64, 1);
        let bytes = count * batch.bytes.len() as u64;
        context.prime_for(2 * bytes)?;

        let began = Instant::now();
        copy(clusters, copier, &batch, count, Duration::ZERO)?;
        Ok(bytes as f64 / 1e6 / began.elapsed().as_secs_f64())
    }

    fn median_lag_ms(
        &self,
        context: &Context<'_>,
        clusters: &Clusters,
        copier: Copier,
    ) -> Result<f64> {
        let mut source = clusters.source.admin()?;
        let mut destination = clusters.destination.admin()?;

        let frame = requests::produce(
            copier.topic(),
            [0],
            &Shape {
                records: 1,
                ..SHAPE
            }
            .build()
            .bytes,
            1,
        );

        let mut sent = Vec::new();
        let mut seen = Vec::new();
        let mut due = Instant::now();
        let end = due + context.seconds(1.5);
        wait_for(
            "the copies of single records",
            LIMIT,
            Duration::from_millis(1),
            || {
                while due < end.min(Instant::now()) {
                    sent.push(Sent {
                        due,
                        offset: source.produce(&frame)?,
                    });
                    due += LAG_INTERVAL;
                }

                let next_offset = destination.await_end_offset(copier.topic(), 0)?;
                seen.push(Seen {
                    next_offset,
                    at: Instant::now(),
                });

                Ok(
                    (due >= end && sent.last().is_some_and(|last| last.offset < next_offset))
                        .then_some(()),
                )
            },
        )?;

        Ok(join(sent, &seen)?.micros_at(50.0) / 1000.0)
    }
}

/// Writes `count` batches to the source at this interval, and waits until the destination has as many records.
fn copy(
    clusters: &Clusters,
    copier: Copier,
    batch: &Batch,
    count: u64,
    interval: Duration,
) -> Result<()> {
    let mut source = clusters.source.admin()?;
    let mut destination = clusters.destination.admin()?;

    let topic = copier.topic();
    let frame = requests::produce(topic, [0], &batch.bytes, 1);
    let mut due = Instant::now();
    for _ in 0..count {
        pause(due.saturating_duration_since(Instant::now()))?;
        source.produce(&frame)?;
        due += interval;
    }

    let end = source.await_end_offset(topic, 0)?;
    // More frequent questions would add to the destination's CPU.
    wait_for(
        &format!("the copy of {topic}"),
        LIMIT,
        Duration::from_millis(25),
        || Ok((destination.end_offset(topic, 0)? == Some(end)).then_some(())),
    )
}
