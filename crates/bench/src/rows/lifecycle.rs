//! Row 18: startup, idling and shutdown.

use std::time::Instant;

use anyhow::Result;
use bytes::Bytes;

use super::Case;
use super::context::Context;
use super::metrics::lower;
use super::spec::{Goal, Guard, Sample, Spec, Wanted};
use crate::frames::batches::Shape;
use crate::frames::requests;
use crate::interrupt::pause;
use crate::statistics::ENOUGH_ROUNDS;

const START: &str = "start_ms";
const MEMORY: &str = "idle_mb";
const TOPIC: &str = "start";
/// Seconds to wait after a start until its background work is done.
const SETTLE: f64 = 1.0;
const IDLE: f64 = 1.5;

/// The row.
pub(super) struct StartStop;

impl Case for StartStop {
    fn spec(&self) -> Spec {
        let metrics = vec![
            lower(START, "time from start to first acknowledgement", "ms"),
            lower(
                "first_start_ms",
                "first start on a new folder, including topic creation (measured once)",
                "ms",
            ),
            lower("start_cpu_ms", "broker CPU for startup", "ms"),
            lower(MEMORY, "resident memory when idle", "MB"),
            lower("idle_cpu_percent", "CPU when idle, share of one core", "%"),
            lower("stop_ms", "time from SIGTERM to exit", "ms"),
        ];

        let goal = |metric: &'static str, times| Goal {
            metric: metric.into(),
            wanted: Wanted::TimesKafka(times),
        };

        Spec {
            goals: vec![goal(START, 20.0), goal(MEMORY, 10.0)],
            headline: true,
            rounds: ENOUGH_ROUNDS,
            seconds: 4.5,
            // A start is cold by nature.
            warming_seconds: 0.0,
            // The floor server uses next to no memory, and a broker needs more. This catches only a different order of
            // magnitude.
            guard: Some(Guard {
                metric: MEMORY.into(),
                ratio_max: 20.0,
            }),
            ..Spec::new(
                18,
                "start-stop",
                "startup until the first acknowledgement, memory and CPU when idle, shutdown",
                metrics,
            )
        }
    }

    fn prepare(&self, context: &Context<'_>) -> Result<Sample> {
        let mut running = context
            .launcher
            .start(&context.new_own_folder()?, context.own_address)?;
        let mut admin = running.await_ready()?;
        admin.create_topic(TOPIC, 1, &[])?;
        admin.produce(&one_record())?;

        let first_start = running.started().elapsed();
        running.stop()?;
        Ok(Sample::default().with("first_start_ms", first_start.as_secs_f64() * 1e3))
    }

    fn measure(&self, context: &Context<'_>) -> Result<Sample> {
        let frame = one_record();
        let mut running = context
            .launcher
            .start(&context.own_folder(), context.own_address)?;
        let mut admin = running.await_ready()?;

        // The floor server does not keep topics.
        if context.launcher.role() == crate::server::Role::Floor {
            admin.create_topic(TOPIC, 1, &[])?;
        }

        super::recovery::await_acknowledged(&mut running, &mut admin, &frame)?;

        let start = running.started().elapsed();
        let start_cpu = running.cpu().now()?;
        drop(admin);

        pause(context.seconds(SETTLE))?;

        let before = running.cpu().now()?;
        let began = Instant::now();
        pause(context.seconds(IDLE))?;

        let idle = running.cpu().now()?.saturating_sub(before).as_secs_f64()
            / began.elapsed().as_secs_f64();
        let resident = running.resident_bytes()?;
        let stop = running.stop()?;

        Ok(Sample::default()
            .with(START, start.as_secs_f64() * 1e3)
            .with("start_cpu_ms", start_cpu.as_secs_f64() * 1e3)
            .with(MEMORY, resident / 1e6)
            .with("idle_cpu_percent", idle * 100.0)
            .with("stop_ms", stop.as_secs_f64() * 1e3))
    }

    fn clean(&self, context: &Context<'_>) -> Result<()> {
        Ok(std::fs::remove_dir_all(context.own_folder())?)
    }
}

fn one_record() -> Bytes {
    requests::produce(TOPIC, [0], &Shape::plain(1, 100).build().bytes, 1)
}
