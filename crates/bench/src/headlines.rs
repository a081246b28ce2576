//! The figures that answer how Dohle compares with Kafka, for the README and the first page of the benchmark.

/// A line of a table.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Headline {
    /// The name of the case.
    pub(crate) case: &'static str,
    /// The name of its metric.
    pub(crate) metric: &'static str,
    /// What the reader is told.
    pub(crate) label: &'static str,
}

const fn line(case: &'static str, metric: &'static str, label: &'static str) -> Headline {
    Headline {
        case,
        metric,
        label,
    }
}

/// The lines of the README. They are fixed, whichever broker wins them.
pub(crate) const HEADLINES: [Headline; 7] = [
    line(
        "cluster-10k",
        "cpu_cores",
        "Busy cluster, 10,000 records/s: CPU",
    ),
    line("cluster-10k", "p99_ms", "end-to-end p99"),
    line("cluster-10k", "resident_mb", "memory"),
    line(
        "cluster-keyed-full",
        "records_per_s",
        "Busy cluster, full speed with keys",
    ),
    line(
        "idle-partitions",
        "cpu_cores",
        "6,000 mostly idle partitions: CPU",
    ),
    line("failover", "pause_s", "Pause after `kill -9` of a leader"),
    line("start-stop", "start_ms", "Start of a single node"),
];

/// The lines that the first page of the benchmark adds.
pub(crate) const FURTHER_LINES: [Headline; 20] = [
    line(
        "cluster-keyed-500",
        "cpu_cores",
        "4 producers with keys, 100 partitions, 500 records/s: CPU",
    ),
    line("cluster-keyed-500", "p50_ms", "median latency"),
    line("cluster-keyed-500", "p99_ms", "p99"),
    line(
        "cluster-keyed-2k",
        "cpu_cores",
        "The same at 2,000 records/s: CPU",
    ),
    line("cluster-keyed-2k", "p50_ms", "median latency"),
    line("cluster-keyed-2k", "p99_ms", "p99"),
    line(
        "cluster-keyed-2k-flush",
        "cpu_cores",
        "The same with `log.flush.interval.messages=1`: CPU",
    ),
    line("cluster-keyed-2k-flush", "p50_ms", "median latency"),
    line("cluster-keyed-2k-flush", "p99_ms", "p99"),
    line(
        "cluster-50-producers",
        "cpu_cores",
        "50 producers with keys, 288 partitions, 2,000 records/s: CPU",
    ),
    line("cluster-50-producers", "p50_ms", "median latency"),
    line("cluster-50-producers", "p99_ms", "p99"),
    line(
        "cluster-retention",
        "before_p99_ms",
        "5,000 records/s: p99 before retention deletes",
    ),
    line("cluster-retention", "p99_ms", "p99 while it deletes"),
    line(
        "cluster-backlog",
        "shrinking_records_per_s",
        "A backlog beside 5,000 new records/s shrinks by",
    ),
    line(
        "cluster-backlog",
        "p99_ms",
        "p99 of the acknowledgements meanwhile",
    ),
    line(
        "idle-partitions",
        "resident_mb",
        "6,000 mostly idle partitions: memory",
    ),
    line(
        "java-full",
        "cpu_s_per_million_records",
        "A single node at full speed: CPU for a million records",
    ),
    line("java-full", "records_per_s", "throughput"),
    line("java-full", "resident_mb", "memory"),
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rows::all;

    #[test]
    fn every_line_is_a_metric_of_a_case_and_those_of_the_readme_get_five_rounds() {
        let specs: Vec<_> = all().iter().map(|case| case.spec()).collect();
        let spec = |line: &Headline| specs.iter().find(|spec| spec.name == line.case).unwrap();
        for line in HEADLINES.iter().chain(&FURTHER_LINES) {
            assert!(spec(line).metric(line.metric).is_some(), "{line:?}");
        }
        assert!(HEADLINES.iter().all(|line| spec(line).headline));
    }
}
