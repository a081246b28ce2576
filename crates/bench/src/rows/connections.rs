//! Row 16: the cost of many connections.

use std::net::SocketAddr;

use anyhow::Result;

use super::Case;
use super::context::Context;
use super::metrics::{lower, memory, percentiles, with_percentiles};
use super::spec::{Goal, Sample, Spec, Wanted};
use crate::admin::Admin;
use crate::frames::batches::Shape;
use crate::frames::requests;
use crate::interrupt;
use crate::load::exchange::{Exchange, Produce};

const ACTIVE: usize = 50;
const IDLE: [u64; 3] = [0, 500, 5000];
const CPU: &str = "cpu_us_per_record";
const MEMORY: &str = "resident_kb_per_connection";

/// The row.
pub(super) struct Connections;

impl Case for Connections {
    fn spec(&self) -> Spec {
        let mut metrics = vec![
            lower(
                CPU,
                "broker CPU per record, with 5000 idle connections",
                "us",
            ),
            // The total memory with all connections open. The growth of a JVM depends more on earlier garbage than on
            // the connections.
            memory(),
            lower(
                MEMORY,
                "additional resident memory per idle connection",
                "KB",
            ),
        ];

        metrics.extend(percentiles());

        metrics.extend(IDLE.map(|count| {
            lower(
                format!("{CPU}@{count}"),
                format!("broker CPU per record, with {count} idle connections"),
                "us",
            )
        }));

        let goal = |metric: &'static str, times| Goal {
            metric: metric.into(),
            wanted: Wanted::TimesKafka(times),
        };
        let about = "50 connections produce single records of 1 KiB, one request at a time; 5000 more are idle";

        Spec {
            goals: vec![goal(CPU, 5.0), goal("resident_mb", 10.0)],
            floor: false,
            fresh: true,
            seconds: 3.5,
            warming_seconds: 20.0,
            ..Spec::new(16, "connections-5k", about, metrics)
        }
    }

    /// Only the first connections show their memory, because later ones reuse what these have freed.
    fn prepare(&self, context: &Context<'_>) -> Result<Sample> {
        let [.., most] = IDLE;
        let mut idle = Vec::new();
        let before = context.running.resident_bytes()?;
        open_more(context.running.address(), context.count(most, 1), &mut idle)?;
        let grown = context.running.resident_bytes()? - before;
        Ok(Sample::default().with(MEMORY, grown / 1e3 / idle.len() as f64))
    }

    fn measure(&self, context: &Context<'_>) -> Result<Sample> {
        context.with_topic("connections", 4, &[], |topic| {
            let mut idle = Vec::new();
            let mut sample = Sample::default();
            for count in IDLE {
                let count = if count == 0 {
                    0
                } else {
                    context.count(count, 1)
                };
                open_more(context.running.address(), count, &mut idle)?;

                let outcome = context.run_closed(context.window(0.5), 1, &mut producers(topic)?)?;
                let cpu = outcome.cpu_micros_per_request();
                sample = sample.with(&format!("{CPU}@{count}"), cpu).with(CPU, cpu);
                sample = with_percentiles(sample, &outcome.closed.latencies);
            }

            sample = sample.with("resident_mb", context.running.resident_bytes()? / 1e6);
            Ok(sample)
        })
    }
}

fn producers(topic: &str) -> Result<Vec<Box<dyn Exchange>>> {
    let batch = Shape::plain(1, 1024).build();
    let mut exchanges: Vec<Box<dyn Exchange>> = Vec::new();
    for connection in 0..ACTIVE {
        let frame = requests::produce(topic, [i32::try_from(connection % 4)?], &batch.bytes, 1);
        exchanges.push(Box::new(Produce::new(vec![frame], &batch, 1)));
    }

    Ok(exchanges)
}

/// Opens connections until there are `count`. Each sends one request, so that the broker allocates its state.
fn open_more(address: SocketAddr, count: u64, idle: &mut Vec<Admin>) -> Result<()> {
    while (idle.len() as u64) < count {
        interrupt::check()?;
        let mut connection = Admin::connect(address)?;
        connection.api_versions()?;
        idle.push(connection);
    }

    Ok(())
}
