//! The figures of the performance tests.

use std::collections::BTreeMap;
use std::time::Duration;

/// Kafka's tools call this unit MB.
pub(crate) fn mebibytes(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

/// An amount of records.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Volume {
    pub(crate) records: u64,
    pub(crate) bytes: u64,
}

impl Volume {
    pub(crate) fn add(&mut self, size_bytes: usize) {
        self.records += 1;
        self.bytes += size_bytes as u64;
    }

    /// Records and mebibytes per second. Both are 0 if no time has passed.
    pub(crate) fn rates(self, time: Duration) -> (f64, f64) {
        let rate = |amount: f64| {
            if time.is_zero() {
                0.0
            } else {
                amount / time.as_secs_f64()
            }
        };

        (rate(self.records as f64), rate(mebibytes(self.bytes)))
    }
}

/// The number of records for each latency in whole milliseconds. All figures are 0 without records.
#[derive(Debug, Default)]
pub(crate) struct Latencies(BTreeMap<u64, u64>);

impl Latencies {
    pub(crate) fn add(&mut self, milliseconds: u64, count: u64) {
        *self.0.entry(milliseconds).or_default() += count;
    }

    pub(crate) fn mean(&self) -> f64 {
        self.0
            .iter()
            .map(|(latency, count)| latency * count)
            .sum::<u64>() as f64
            / self.0.values().sum::<u64>().max(1) as f64
    }

    pub(crate) fn max(&self) -> f64 {
        self.0
            .last_key_value()
            .map_or(0.0, |(latency, _)| *latency as f64)
    }

    /// The latency of the record that follows the fastest `per_mille` (0 to 999) of all.
    pub(crate) fn quantile(&self, per_mille: u64) -> u64 {
        let rank = self.0.values().sum::<u64>() * per_mille / 1000;
        let mut seen = 0;
        let found = self.0.iter().find(|(_, count)| {
            seen += **count;
            seen > rank
        });
        found.map_or(0, |(latency, _)| *latency)
    }
}

/// The table of `--print-metrics`, without a line feed at its end. The metrics have the names of the Java client's.
pub(crate) fn metrics_table(group: &str, client_id: &str, metrics: &[(&str, f64)]) -> String {
    let rows: BTreeMap<_, _> = metrics
        .iter()
        .map(|(name, value)| (format!("{group}:{name}:{{client-id={client_id}}}"), value))
        .collect();
    let width = rows.keys().map(String::len).max().unwrap_or(0);
    let rows: String = rows
        .iter()
        .map(|(name, value)| format!("\n{name:width$} : {value:.3}"))
        .collect();
    format!("\n{:width$}   Value{rows}", "Metric Name")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_record_counts_for_the_quantiles() {
        let mut latencies = Latencies::default();
        [(100, 1), (1, 500), (2, 499)]
            .into_iter()
            .for_each(|(latency, count)| latencies.add(latency, count));
        assert_eq!(
            [499, 500, 998, 999].map(|per_mille| latencies.quantile(per_mille)),
            [1, 2, 2, 100]
        );
        assert_eq!((latencies.mean(), latencies.max()), (1.598, 100.0));
    }
}
