//! Rows 38 to 42: producers send at one rate, and the group keeps up with them.

use anyhow::{Context as _, Result};

use super::{Load, P99_SAMPLES_MIN, latency_metrics, latency_sample};
use crate::admin::ConfigOwner;
use crate::clients::traffic::Rate;
use crate::headlines::HEADLINES;
use crate::rows::Case;
use crate::rows::context::Context;
use crate::rows::metrics::{CPU_PER_MILLION, cpu_cores, cpu_per_million, higher, memory};
use crate::rows::spec::{Sample, Spec};
use crate::rows::workload::RECORDS_PER_SECOND;
use crate::statistics::ENOUGH_ROUNDS;

/// The setting that makes brokers sync. It is set while the brokers run, so that Kafka stays warm.
const FLUSH_INTERVAL: &str = "log.flush.interval.messages";

/// A case.
#[derive(Clone, Copy, Debug)]
struct Steady {
    row: u32,
    name: &'static str,
    load: Load,
    /// The records of a round.
    records: u64,
    /// Whether the brokers sync each record before they acknowledge it.
    flushes: bool,
    /// See [`Spec::seconds`].
    seconds: f64,
    /// See [`Spec::warming_seconds`].
    warming_seconds: f64,
}

/// The cases.
pub(super) fn cases() -> Vec<Box<dyn Case>> {
    let keyed = Steady {
        row: 40,
        name: "cluster-keyed-2k",
        load: Load::keyed(100, 4, Rate::PerSecond(2000)),
        records: P99_SAMPLES_MIN,
        flushes: false,
        seconds: 9.0,
        warming_seconds: 20.0,
    };

    // The first load of a real client reaches much code that Kafka has not compiled yet.
    let first = Steady {
        row: 38,
        name: "cluster-10k",
        seconds: 6.5,
        warming_seconds: 45.0,
        ..keyed
    };

    let full = Steady {
        row: 39,
        name: "cluster-keyed-full",
        seconds: 7.5,
        ..keyed
    };

    let cases = [
        Steady {
            load: Load::unkeyed(Rate::PerSecond(10_000)),
            records: 30_000,
            ..first
        },
        Steady {
            load: Load::keyed(100, 4, Rate::FullSpeed),
            records: 100_000,
            ..full
        },
        keyed,
        Steady {
            name: "cluster-keyed-500",
            load: Load::keyed(100, 4, Rate::PerSecond(500)),
            seconds: 24.0,
            ..keyed
        },
        Steady {
            row: 41,
            name: "cluster-keyed-2k-flush",
            flushes: true,
            ..keyed
        },
        Steady {
            row: 42,
            name: "cluster-50-producers",
            load: Load::keyed(288, 50, Rate::PerSecond(2000)),
            seconds: 12.0,
            ..keyed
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
}

impl Case for Steady {
    fn spec(&self) -> Spec {
        let rate = higher(RECORDS_PER_SECOND, "rate at the consumers", "records/s");
        let mut metrics = match self.load.rate {
            Rate::FullSpeed => vec![rate, cpu_per_million()],
            Rate::PerSecond(_) => [
                &[cpu_cores()][..],
                &latency_metrics("", "from producer to consumer"),
                &[rate],
            ]
            .concat(),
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
            &format!("{} records in a round{flush}", self.records),
            metrics,
        );

        let headline = HEADLINES.iter().any(|line| line.case == self.name);
        let rounds = if headline { ENOUGH_ROUNDS } else { spec.rounds };
        Spec {
            headline,
            rounds,
            seconds: self.seconds,
            warming_seconds: self.warming_seconds,
            ..spec
        }
    }

    fn prepare(&self, context: &Context<'_>) -> Result<Sample> {
        self.set_flush_interval(context, 1)
            .map(|()| Sample::default())
    }

    fn measure(&self, context: &Context<'_>) -> Result<Sample> {
        let records = context.count(self.records, 1000);
        self.load.run(context, records, |traffic, _| {
            let (phase, costs) = self.load.send(context, traffic, records)?;
            let times = traffic.times(phase)?;
            let (first, last) = times
                .planned
                .first()
                .zip(times.consumed.iter().max())
                .context("no records")?;

            let mut sample = match self.load.rate {
                // At full speed, a latency would only measure the producers' buffers.
                Rate::FullSpeed => Sample::default().with(
                    CPU_PER_MILLION,
                    costs.cpu.as_secs_f64() * 1e6 / records as f64,
                ),
                Rate::PerSecond(_) => latency_sample("", &times.planned, &times.consumed),
            };

            sample.merge(&costs.sample());
            Ok(sample
                .with(
                    RECORDS_PER_SECOND,
                    records as f64 / last.saturating_sub(*first).as_secs_f64(),
                )
                .with(&memory().name, context.resident_bytes_of_all()? / 1e6))
        })
    }

    fn clean(&self, context: &Context<'_>) -> Result<()> {
        self.set_flush_interval(context, i64::MAX)
    }
}
