//! Rows 38 to 41 and 45: producers send at one rate, and the group keeps up with them.

use anyhow::Result;

use super::{Costs, LEAD_IN_PER_SECOND, Load, Rate, latency_metrics, latency_sample, with_costs};
use crate::admin::ConfigOwner;
use crate::clients::traffic::Traffic;
use crate::rows::Case;
use crate::rows::context::Context;
use crate::rows::metrics::{CPU_PER_MILLION, cpu_cores, cpu_per_million, higher, memory};
use crate::rows::spec::{Sample, Spec};
use crate::rows::workload::RECORDS_PER_SECOND;

/// The setting that makes brokers sync. It is set while the brokers run, so that Kafka stays warm.
const FLUSH_INTERVAL: &str = "log.flush.interval.messages";
/// About the time to create and remove the topic and the clients of a round.
const SET_UP_SECONDS: f64 = 5.0;

/// A case.
#[derive(Clone, Copy, Debug)]
struct Steady {
    row: u32,
    name: &'static str,
    load: Load,
    /// How long the producers send in a round.
    seconds: u64,
    /// See [`Spec::rounds`].
    rounds: usize,
    /// Whether the brokers sync each record before they acknowledge it.
    flushes: bool,
    /// See [`Spec::warming_seconds`].
    warming_seconds: f64,
}

/// The cases.
pub(super) fn cases() -> Vec<Box<dyn Case>> {
    // Shorter rounds would end before the records reach the disk, and miss most pauses of either broker.
    let busy = Steady {
        row: 45,
        name: "cluster-20k-linger",
        load: Load::unkeyed(Rate::PerSecond(20_000), 5),
        seconds: 60,
        rounds: 3,
        flushes: false,
        warming_seconds: 50.0,
    };

    // This gives the number of records that a p99 needs.
    let small_batches = Steady {
        row: 40,
        name: "cluster-keyed-500",
        load: Load::keyed(Rate::PerSecond(500)),
        seconds: 20,
        rounds: 2,
        ..busy
    };

    let cases = [
        // The first load of a real client reaches much code that Kafka has not compiled yet.
        Steady {
            row: 38,
            name: "cluster-10k",
            load: Load::unkeyed(Rate::PerSecond(10_000), 1),
            warming_seconds: 75.0,
            ..busy
        },
        busy,
        Steady {
            row: 39,
            name: "cluster-keyed-full",
            load: Load::keyed(Rate::FullSpeed),
            ..busy
        },
        small_batches,
        Steady {
            row: 41,
            name: "cluster-keyed-500-flush",
            flushes: true,
            ..small_batches
        },
        // With `--slow-disks`, a sync for each of these records would need more operations than the disks have.
        Steady {
            row: 41,
            name: "cluster-keyed-2000",
            load: Load::keyed(Rate::PerSecond(2000)),
            ..small_batches
        },
    ];

    cases
        .into_iter()
        .map(|case| Box::new(case) as Box<dyn Case>)
        .collect()
}

impl Steady {
    fn set_flush_interval(&self, context: &Context<'_>, records: i64) -> Result<()> {
        if self.flushes {
            context.running.admin()?.alter_config(
                ConfigOwner::Brokers,
                FLUSH_INTERVAL,
                &records.to_string(),
            )?;
        }

        Ok(())
    }

    fn at_fixed_rate(&self, context: &Context<'_>, per_second: u64) -> Result<Sample> {
        let records = context.count(self.seconds * per_second, 1000);
        self.load.run(context, records, |traffic| {
            let send = |traffic: &mut Traffic| traffic.send(records, per_second);
            let (phase, costs) = with_costs(context, traffic, send)?;
            let mut sample = common_sample(context, records, costs)?;

            let times = traffic.times(phase)?;
            sample.merge(&latency_sample(&times.planned, &times.consumed));
            Ok(sample)
        })
    }

    /// Measures no latency, which would only show the size of the producers' buffers.
    fn at_full_speed(&self, context: &Context<'_>) -> Result<Sample> {
        let length = context.seconds(self.seconds as f64);
        let records_min = context.count(self.seconds * LEAD_IN_PER_SECOND, 1000);
        self.load.run(context, records_min, |traffic| {
            let (records, costs) = with_costs(context, traffic, |traffic| traffic.flood(length))?;
            let cpu_per_million = costs.cpu.as_secs_f64() * 1e6 / records as f64;

            Ok(common_sample(context, records, costs)?.with(CPU_PER_MILLION, cpu_per_million))
        })
    }
}

/// The figures of every load. Call it as soon as the records are consumed, before the brokers return any memory.
fn common_sample(context: &Context<'_>, records: u64, costs: Costs) -> Result<Sample> {
    let per_second = records as f64 / costs.elapsed.as_secs_f64();
    let resident_mb = context.resident_bytes_of_all()? / 1e6;

    Ok(costs
        .sample()
        .with(RECORDS_PER_SECOND, per_second)
        .with(&memory().name, resident_mb))
}

impl Case for Steady {
    fn spec(&self) -> Spec {
        let rate = higher(RECORDS_PER_SECOND, "rate at the consumers", "records/s");
        let mut metrics = match self.load.rate {
            Rate::FullSpeed => vec![rate, cpu_per_million()],
            Rate::PerSecond(_) => [&[cpu_cores()][..], &latency_metrics(), &[rate]].concat(),
        };

        metrics.push(memory());

        let flush = if self.flushes {
            format!("; the brokers have {FLUSH_INTERVAL}=1")
        } else {
            String::new()
        };
        let spec = self.load.spec(
            self.row,
            self.name,
            &format!("rounds of {} s{flush}", self.seconds),
            metrics,
        );

        Spec {
            rounds: self.rounds,
            seconds: self.seconds as f64 + SET_UP_SECONDS,
            warming_seconds: self.warming_seconds,
            ..spec
        }
    }

    fn prepare(&self, context: &Context<'_>) -> Result<Sample> {
        self.set_flush_interval(context, 1)
            .map(|()| Sample::default())
    }

    fn measure(&self, context: &Context<'_>) -> Result<Sample> {
        match self.load.rate {
            Rate::PerSecond(per_second) => self.at_fixed_rate(context, per_second),
            Rate::FullSpeed => self.at_full_speed(context),
        }
    }

    fn clean(&self, context: &Context<'_>) -> Result<()> {
        self.set_flush_interval(context, i64::MAX)
    }
}
