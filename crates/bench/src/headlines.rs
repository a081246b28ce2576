//! The figures that answer how Dohle compares with Kafka, for the README and the top of the benchmark page.

/// A line of the summary.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Headline {
    /// The name of the case.
    pub(crate) case: &'static str,
    /// The name of its metric.
    pub(crate) metric: &'static str,
    /// What the reader is told.
    pub(crate) label: &'static str,
}

const CPU: &str = "cpu_s_per_million_records";

const fn line(case: &'static str, metric: &'static str, label: &'static str) -> Headline {
    Headline { case, metric, label }
}

/// The lines. They are fixed, whichever broker wins them.
pub(crate) const HEADLINES: [Headline; 11] = [
    line("java-5k", CPU, "Java producer, 5,000 records of 1 KiB a second: CPU"),
    line("java-5k", "p99_ms", "the same: p99 latency"),
    line("java-full", CPU, "Java producer at full speed: CPU"),
    line("java-full", "records_per_s", "the same: throughput"),
    line("java-full", "resident_mb", "the same: memory"),
    line("java-full-3", CPU, "the same on three nodes with three replicas: CPU"),
    line("librdkafka-100B", CPU, "librdkafka producer, records of 100 B: CPU"),
    line("librdkafka-1KiB", CPU, "librdkafka producer, 1 KiB in batches of 1 MB: CPU"),
    line("librdkafka-consume", CPU, "librdkafka consumer, records of 100 B: CPU"),
    line("start-stop", "start_ms", "start, until the first acknowledged record"),
    line("failover", "pause_s", "a producer's pause after `kill -9` of the leader"),
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rows::all;

    #[test]
    fn every_line_is_a_metric_of_a_case_that_gets_five_rounds() {
        let specs: Vec<_> = all().iter().map(|case| case.spec()).collect();
        for line in HEADLINES {
            let spec = specs.iter().find(|spec| spec.name == line.case).unwrap();
            assert!(spec.headline && spec.metric(line.metric).is_some(), "{line:?}");
        }
    }
}
