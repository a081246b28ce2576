//! The figures that answer how Dohle compares with Kafka, for the README and the first page of the benchmark.

/// A line of a table.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Headline {
    /// The name of the case.
    pub(crate) case: &'static str,
    /// Describes the load of the case.
    pub(crate) load: &'static str,
    /// The name of its metric.
    pub(crate) metric: &'static str,
    /// Describes the metric.
    pub(crate) label: &'static str,
}

/// The name of a case, and the description of its load.
type Load = (&'static str, &'static str);

const BUSY: Load = ("cluster-10k", "Busy cluster, 10,000 records/s");
const LINGERING: Load = ("cluster-20k-linger", "20,000 records/s with `linger.ms=5`");
const FULL_SPEED: Load = ("cluster-keyed-full", "Full speed with keys");
const IDLE: Load = ("idle-partitions", "6,000 mostly idle partitions");
const FAILOVER: Load = ("failover", "`kill -9` of a leader");
const START: Load = ("start-stop", "A single node");
const KEYED: Load = (
    "cluster-keyed-500",
    "500 records/s with keys, 100 partitions",
);
const SYNCED: Load = ("cluster-keyed-500-flush", "The same, syncing each write");
const SINGLE: Load = ("java-full", "A single node at full speed");

const fn line((case, load): Load, metric: &'static str, label: &'static str) -> Headline {
    Headline {
        case,
        load,
        metric,
        label,
    }
}

/// The lines of the README. They are fixed, whichever broker wins them. The README leaves out those without a ratio.
pub(crate) const HEADLINES: [Headline; 10] = [
    line(BUSY, "cpu_cores", "CPU"),
    line(BUSY, "p99_ms", "end-to-end p99"),
    line(BUSY, "resident_mb", "memory"),
    line(LINGERING, "cpu_cores", "CPU"),
    line(LINGERING, "p99_ms", "end-to-end p99"),
    line(FULL_SPEED, "records_per_s", "throughput"),
    line(FULL_SPEED, "resident_mb", "memory"),
    line(IDLE, "cpu_cores", "CPU"),
    line(FAILOVER, "pause_s", "pause"),
    line(START, "start_ms", "start"),
];

/// The lines that the first page of the benchmark adds.
pub(crate) const FURTHER_LINES: [Headline; 12] = [
    line(BUSY, "p50_ms", "median latency"),
    line(LINGERING, "p50_ms", "median latency"),
    line(IDLE, "resident_mb", "memory"),
    line(KEYED, "cpu_cores", "CPU"),
    line(KEYED, "p50_ms", "median latency"),
    line(KEYED, "p99_ms", "p99"),
    line(SYNCED, "cpu_cores", "CPU"),
    line(SYNCED, "p50_ms", "median latency"),
    line(SYNCED, "p99_ms", "p99"),
    line(
        SINGLE,
        "cpu_s_per_million_records",
        "CPU for a million records",
    ),
    line(SINGLE, "records_per_s", "throughput"),
    line(SINGLE, "resident_mb", "memory"),
];

/// The lines of the first page of the benchmark, with those of each case together.
pub(crate) fn all_lines() -> Vec<Headline> {
    let listed = [&HEADLINES[..], &FURTHER_LINES].concat();
    let mut lines = listed.clone();
    lines.sort_by_key(|line| listed.iter().position(|first| first.case == line.case));
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rounds::required;
    use crate::rows::all;

    #[test]
    fn every_line_is_a_metric_of_a_case_and_those_of_the_readme_get_five_rounds_or_three_minutes() {
        let specs: Vec<_> = all().iter().map(|case| case.spec()).collect();
        let spec = |line: &Headline| specs.iter().find(|spec| spec.name == line.case).unwrap();
        for line in &all_lines() {
            assert!(spec(line).metric(line.metric).is_some(), "{line:?}");
        }

        for spec in HEADLINES.iter().map(spec) {
            let rounds = if spec.seconds >= 60.0 { 3 } else { 5 };
            assert_eq!(required(spec), rounds, "{}", spec.name);
        }
    }
}
