//! Metrics shared by several cases, and samples that contain them.

use super::context::Context;
use super::spec::{Better, Metric, Sample, Text};
use crate::latencies::Latencies;
use crate::load::drive::Outcome;
use crate::load::meter::Tally;

/// Creates a metric for which lower is better.
pub(super) fn lower(name: impl Into<Text>, label: impl Into<Text>, unit: &'static str) -> Metric {
    Metric {
        name: name.into(),
        label: label.into(),
        unit: unit.into(),
        better: Better::Lower,
    }
}

/// Creates a metric for which higher is better.
pub(super) fn higher(name: impl Into<Text>, label: impl Into<Text>, unit: &'static str) -> Metric {
    Metric {
        better: Better::Higher,
        ..lower(name, label, unit)
    }
}

pub(super) const CPU_PER_GB: &str = "cpu_s_per_gb";
pub(super) const CPU_PER_MILLION: &str = "cpu_s_per_million_records";
pub(super) const CPU_PER_REQUEST: &str = "cpu_us_per_request";
pub(super) const CPU_CORES: &str = "cpu_cores";
/// The name of [`machine_idle`].
pub(crate) const MACHINE_IDLE: &str = "machine_idle_percent";
/// The name of the share of a JVM's compilers in its CPU time, in percent.
pub(crate) const COMPILER: &str = "compiler_percent";
pub(super) const P99: &str = "p99_us";
pub(super) const P999: &str = "p999_us";

/// CPU time per gigabyte (10^9 bytes) of record batches.
pub(super) fn cpu_per_gb() -> Metric {
    lower(CPU_PER_GB, "broker CPU per GB", "s")
}

/// CPU time per million records.
pub(super) fn cpu_per_million() -> Metric {
    lower(CPU_PER_MILLION, "broker CPU per million records", "s")
}

/// CPU time per request.
pub(super) fn cpu_per_request() -> Metric {
    lower(CPU_PER_REQUEST, "broker CPU per request", "us")
}

/// The CPU time of all nodes per second.
pub(super) fn cpu_cores() -> Metric {
    lower(CPU_CORES, "CPU of all brokers", "cores")
}

/// The time that neither brokers nor clients use. It shows whether a load saturates the machine.
pub(crate) fn machine_idle() -> Metric {
    higher(MACHINE_IDLE, "idle time of the machine", "%")
}

/// Latency percentiles.
pub(super) fn percentiles() -> Vec<Metric> {
    vec![
        lower("p50_us", "p50", "us"),
        lower(P99, "p99", "us"),
        lower(P999, "p99.9", "us"),
    ]
}

/// The metrics of a closed loop, starting with `headline`.
pub(super) fn throughput(headline: Metric) -> Vec<Metric> {
    let mut metrics = vec![headline];
    for metric in [cpu_per_gb(), cpu_per_million(), cpu_per_request()] {
        if !metrics.contains(&metric) {
            metrics.push(metric);
        }
    }

    metrics.push(higher("gb_per_s", "throughput", "GB/s"));
    metrics.push(higher("requests_per_s", "requests", "1/s"));
    metrics.extend(percentiles());
    metrics.push(memory());

    metrics
}

/// Memory use of the broker after the load.
pub(super) fn memory() -> Metric {
    lower("resident_mb", "resident memory", "MB")
}

/// The goal for the p99 of a producer beside uploads or cold reads, in microseconds. On two cores, it mostly waits for
/// one of them, so a ratio to the quiet p99 would only measure the machine.
pub(super) const P99_BESIDE_BULK_MAX_US: f64 = 5000.0;

/// Adds the percentiles of `latencies` to a sample.
pub(super) fn with_percentiles(sample: Sample, latencies: &Latencies) -> Sample {
    sample
        .with("p50_us", latencies.micros_at(50.0))
        .with(P99, latencies.micros_at(99.0))
        .with(P999, latencies.micros_at(99.9))
}

/// Creates a sample from the results of a closed loop.
///
/// # Errors
/// If the broker has ended, or no request was answered within the window.
pub(super) fn throughput_sample(
    context: &Context<'_>,
    outcome: &Outcome,
) -> anyhow::Result<Sample> {
    let tally: &Tally = &outcome.closed;
    anyhow::ensure!(
        tally.requests > 0,
        "no requests were answered within {} s",
        outcome.seconds
    );

    let gigabytes = tally.moved.bytes as f64 / 1e9;
    let sample = Sample::default()
        .with(CPU_PER_GB, outcome.cpu_seconds / gigabytes)
        .with(
            CPU_PER_MILLION,
            outcome.cpu_seconds * 1e6 / tally.moved.records as f64,
        )
        .with(CPU_PER_REQUEST, outcome.cpu_micros_per_request())
        .with("gb_per_s", gigabytes / outcome.seconds)
        .with("requests_per_s", tally.requests as f64 / outcome.seconds)
        .with("resident_mb", context.running.resident_bytes()? / 1e6);

    Ok(with_percentiles(sample, &tally.latencies))
}
