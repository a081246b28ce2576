//! Rows 38 to 45: loads after the OpenMessaging benchmark. Java producers write to a topic with three replicas on three
//! nodes, and one group consumes it. Each round has a new topic and new clients.

mod steady;

use std::time::{Duration, Instant};

use anyhow::Result;

use super::Case;
use super::context::Context;
use super::metrics::{COMPILER, CPU_CORES, MACHINE_IDLE, cpu_cores, lower, machine_idle};
use super::spec::{LONG_ROUNDS, Metric, Sample, Spec};
use super::workload::UNTIL_DELETION;
use crate::clients::Client;
use crate::clients::traffic::{Participants, Traffic};
use crate::interrupt::pause;
use crate::latencies::Latencies;
use crate::machine::idle::Ticks;
use crate::server::cluster::Cluster;

/// A p99 of fewer records would rest on less than a hundred of them.
const P99_SAMPLES_MIN: u64 = 10_000;
/// About what a record takes on the three nodes together.
const STORED_BYTES: u64 = 3 * 1100;
/// More would not help, because a machine that needs priming takes unused pages back within half a minute.
const PRIMED_BYTES_MAX: u64 = 1_000_000_000;
/// The rate of the records that precede a load at full speed.
const LEAD_IN_PER_SECOND: u64 = 10_000;
/// Records are sent for this long before the measurement, while clients connect and followers begin to fetch.
const LEAD_IN_SECONDS: u64 = 1;
/// Like [`LEAD_IN_SECONDS`], while the clients' JVM is new.
const COLD_LEAD_IN_SECONDS: u64 = 8;

/// The cases.
pub(super) fn cases() -> Vec<Box<dyn Case>> {
    steady::cases()
}

/// How fast the producers send, all together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rate {
    /// This many records a second, at even intervals.
    PerSecond(u64),
    /// As fast as the brokers allow.
    FullSpeed,
}

/// A topic, its clients and their rate.
#[derive(Clone, Copy, Debug)]
struct Load {
    partitions: usize,
    participants: Participants,
    rate: Rate,
}

impl Load {
    /// One producer without keys and one consumer, on 16 partitions.
    const fn unkeyed(rate: Rate, linger_ms: u32) -> Self {
        Self {
            partitions: 16,
            participants: Participants {
                producers: 1,
                consumers: 1,
                has_keys: false,
                linger_ms,
            },
            rate,
        }
    }

    /// Four producers with keys and four consumers, on 100 partitions. Few records share a batch.
    const fn keyed(rate: Rate) -> Self {
        Self {
            partitions: 100,
            participants: Participants {
                producers: 4,
                consumers: 4,
                has_keys: true,
                linger_ms: 1,
            },
            rate,
        }
    }

    /// The definition of a case with this load. `more` ends its description, and the metrics of [`Costs`] follow these.
    fn spec(&self, row: u32, name: &'static str, more: &str, mut metrics: Vec<Metric>) -> Spec {
        let Participants {
            producers,
            consumers,
            has_keys,
            linger_ms,
        } = self.participants;
        let keys = if has_keys {
            "with keys"
        } else {
            "without keys"
        };

        let rate = match self.rate {
            Rate::PerSecond(per_second) => format!("{per_second} records a second"),
            Rate::FullSpeed => "full speed".to_owned(),
        };
        let about = format!(
            "three nodes, {} partitions with 3 replicas: {producers} Java producer(s) {keys} and linger.ms={linger_ms} at \
             {rate}, and a group of {consumers}; {more}",
            self.partitions
        );

        for metric in [
            cpu_cores(),
            machine_idle(),
            lower(COMPILER, "share of the JVM's compilers in that CPU", "%"),
        ] {
            if !metrics.contains(&metric) {
                metrics.push(metric);
            }
        }

        Spec {
            floor: false,
            rounds: LONG_ROUNDS,
            warming_seconds: 20.0,
            client: Some(Client::Java),
            cluster: true,
            ..Spec::new(row, name, about, metrics)
        }
    }

    /// Creates a topic and its clients, calls `measure` with them, and removes both. It will send about `records`.
    fn run(
        &self,
        context: &Context<'_>,
        records: u64,
        measure: impl FnOnce(&mut Traffic) -> Result<Sample>,
    ) -> Result<Sample> {
        let cluster = context.cluster()?;
        let topic = format!("busy-{}", context.round);
        cluster.create_topic(
            &topic,
            &Vec::from_iter(Cluster::SPREAD.into_iter().cycle().take(self.partitions)),
        )?;

        let sample = context.clients.java()?.with_traffic(|traffic| {
            traffic.open(context.running.address(), &topic, self.participants)?;

            let per_second = if let Rate::PerSecond(per_second) = self.rate {
                per_second
            } else {
                LEAD_IN_PER_SECOND
            };
            let lead_in = per_second
                * if traffic.is_warm() {
                    LEAD_IN_SECONDS
                } else {
                    COLD_LEAD_IN_SECONDS
                };

            let stored_bytes = (lead_in + records) * STORED_BYTES;
            context.prime_for(stored_bytes.min(PRIMED_BYTES_MAX))?;
            traffic.send(lead_in, per_second)?;
            traffic.await_consumers()?;

            let sample = measure(traffic)?;
            traffic.close().map(|()| sample)
        })?;

        context.running.admin()?.delete_topic(&topic)?;
        pause(UNTIL_DELETION).map(|()| sample)
    }
}

/// Calls `send`, and waits until the group has consumed all records.
fn with_costs<T>(
    context: &Context<'_>,
    traffic: &mut Traffic,
    send: impl FnOnce(&mut Traffic) -> Result<T>,
) -> Result<(T, Costs)> {
    let cluster = context.cluster()?;
    let compiler = cluster.compiler_cpu()?;
    let cpu = context.cpu_of_all()?;
    let ticks = Ticks::now()?;
    let began = Instant::now();

    let sent = send(traffic)?;
    traffic.await_consumers()?;

    let costs = Costs {
        elapsed: began.elapsed(),
        idle_share: Ticks::now()?.idle_share_since(ticks),
        cpu: context.cpu_of_all()?.saturating_sub(cpu),
        compiler_cpu: cluster.compiler_cpu()?.saturating_sub(compiler),
    };

    Ok((sent, costs))
}

/// What a phase has cost.
#[derive(Clone, Copy, Debug)]
struct Costs {
    elapsed: Duration,
    /// The idle share of the whole machine, from 0 to 1.
    idle_share: f64,
    /// The CPU time of all brokers.
    cpu: Duration,
    /// The part of `cpu` that JVMs spent compiling.
    compiler_cpu: Duration,
}

impl Costs {
    fn sample(&self) -> Sample {
        Sample::default()
            .with(CPU_CORES, self.cpu.div_duration_f64(self.elapsed))
            .with(MACHINE_IDLE, self.idle_share * 100.0)
            .with(
                COMPILER,
                self.compiler_cpu.div_duration_f64(self.cpu) * 100.0,
            )
    }
}

/// The metrics of [`latency_sample`].
fn latency_metrics() -> [Metric; 3] {
    [("p50", "median"), ("p99", "p99"), ("max", "longest time")].map(|(name, label)| {
        let label = format!("{label} from producer to consumer");
        lower(format!("{name}_ms"), label, "ms")
    })
}

/// The latencies from the planned times of the records until `ends`, so that a stall counts for every record that it
/// holds up. There is no p99 of too few records.
fn latency_sample(planned: &[Duration], ends: &[Duration]) -> Sample {
    let mut latencies = Latencies::default();
    planned
        .iter()
        .zip(ends)
        .for_each(|(planned, end)| latencies.record(end.saturating_sub(*planned)));

    let p99 = (latencies.count() >= P99_SAMPLES_MIN).then_some(("p99", 99.0));
    [("p50", 50.0), ("max", 100.0)].into_iter().chain(p99).fold(
        Sample::default(),
        |sample, (name, percentile)| {
            sample.with(&format!("{name}_ms"), latencies.micros_at(percentile) / 1e3)
        },
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A record is due every millisecond and takes two, but nothing arrives during the first second.
    fn stalled(records: u64) -> Sample {
        let planned: Vec<Duration> = (0..records).map(Duration::from_millis).collect();
        let end =
            |planned: &Duration| (*planned + Duration::from_millis(2)).max(Duration::from_secs(1));
        latency_sample(&planned, &Vec::from_iter(planned.iter().map(end)))
    }

    #[test]
    fn stall_counts_for_every_record_that_was_due_during_it() {
        let rounded = |name: &str| stalled(10_000).metrics[name].round() as u64;
        assert_eq!(["p50_ms", "p99_ms", "max_ms"].map(rounded), [2, 900, 1000]);
    }

    #[test]
    fn p99_needs_ten_thousand_records() {
        assert_eq!(
            Vec::from_iter(stalled(9999).metrics.into_keys()),
            ["max_ms", "p50_ms"]
        );
    }
}
