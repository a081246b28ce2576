//! Histograms of integers with a precision of one eighth. openraft records its batch sizes and latencies in them, and
//! calls them by the names used here. Nothing reads them unless openraft's statistics are printed.

use std::fmt;
use std::marker::PhantomData;

/// The number of buckets per power of two. Must itself be a power of two.
const SPLIT: u64 = 8;
const SPLIT_BITS: u32 = SPLIT.trailing_zeros();

/// Counts of recorded values. `T` matches openraft's use of the type and stores nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Histogram<T = ()> {
    /// The count of each bucket, up to the bucket of the largest value.
    counts: Vec<u64>,
    marker: PhantomData<T>,
}

impl<T> Default for Histogram<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> Histogram<T> {
    /// Creates an empty histogram. It allocates no memory until the first value is recorded.
    #[must_use]
    pub fn new() -> Self {
        Self {
            counts: Vec::new(),
            marker: PhantomData,
        }
    }

    /// Records `value` once.
    pub fn record(&mut self, value: u64) {
        self.record_n(value, 1);
    }

    /// Records `value` `count` times.
    pub fn record_n(&mut self, value: u64, count: u64) {
        let bucket = bucket_of(value);
        if self.counts.len() <= bucket {
            self.counts.resize(bucket + 1, 0);
        }
        self.counts[bucket] = self.counts[bucket].saturating_add(count);
    }

    /// The number of recorded values.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.counts
            .iter()
            .fold(0, |sum, count| sum.saturating_add(*count))
    }

    /// Returns the lower bound of the bucket that contains the given per-mille rank, or 0 if the histogram is empty.
    fn permille(&self, permille: u64) -> u64 {
        let wanted = u128::from(self.total()) * u128::from(permille);
        let mut seen = 0;
        for (bucket, count) in self.counts.iter().enumerate() {
            seen += u128::from(*count) * 1000;
            if seen >= wanted && *count > 0 {
                return smallest_of(bucket);
            }
        }

        0
    }

    /// The distribution of the values.
    #[must_use]
    pub fn percentile_stats(&self) -> PercentileStats {
        PercentileStats {
            samples: self.total(),
            p0_1: self.permille(1),
            p1: self.permille(10),
            p5: self.permille(50),
            p10: self.permille(100),
            p50: self.permille(500),
            p90: self.permille(900),
            p99: self.permille(990),
            p99_9: self.permille(999),
        }
    }
}

/// Each value below [`SPLIT`] has its own bucket. For larger values, the three bits after the leading one select one of
/// the eight buckets of their power of two.
fn bucket_of(value: u64) -> usize {
    let bucket = if value < SPLIT {
        value
    } else {
        let shift = value.ilog2() - SPLIT_BITS;
        u64::from(shift + 1) * SPLIT + (value >> shift) % SPLIT
    };

    usize::try_from(bucket).expect("there are at most 496 buckets")
}

fn smallest_of(bucket: usize) -> u64 {
    let bucket = bucket as u64;
    if bucket < SPLIT {
        bucket
    } else {
        (SPLIT + bucket % SPLIT) << (bucket / SPLIT - 1)
    }
}

/// The distribution of a histogram's values. For example, 99 % of the values are at most `p99`, with a precision of one
/// eighth.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each name states the percentile")]
pub struct PercentileStats {
    /// The number of values.
    pub samples: u64,
    pub p0_1: u64,
    pub p1: u64,
    pub p5: u64,
    pub p10: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            samples,
            p50,
            p90,
            p99,
            p99_9,
            ..
        } = self;

        write!(
            f,
            "{samples} samples: p50 {p50}, p90 {p90}, p99 {p99}, p99.9 {p99_9}"
        )
    }
}

/// Several histograms, printed one per line.
#[derive(Clone, Debug, Default)]
pub struct AsciiChart(Vec<(String, PercentileStats)>);

impl AsciiChart {
    /// Creates an empty chart.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a histogram.
    #[must_use]
    #[expect(clippy::needless_pass_by_value, reason = "openraft passes it by value")]
    pub fn add(mut self, name: &str, histogram: Histogram) -> Self {
        self.0.push((name.to_owned(), histogram.percentile_stats()));
        self
    }

    /// Returns the printable chart.
    #[must_use]
    pub fn detailed(&self) -> &Self {
        self
    }
}

impl fmt::Display for AsciiChart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0
            .iter()
            .try_for_each(|(name, stats)| writeln!(f, "{name}: {stats}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_are_at_most_one_eighth_wide() {
        let powers = (0..64).map(|bits| 1_u64 << bits);
        for value in powers
            .flat_map(|power| [power - 1, power, power + power / 3])
            .chain([u64::MAX])
        {
            let smallest = smallest_of(bucket_of(value));
            assert!(
                smallest <= value && value - smallest <= value / SPLIT,
                "{value} is in the bucket starting at {smallest}"
            );
        }
    }

    #[test]
    fn percentiles_of_one_hundred_values() {
        let mut histogram = Histogram::<()>::new();
        assert_eq!(histogram.percentile_stats().p99, 0);

        for value in 1..=100 {
            histogram.record(value);
        }

        histogram.record_n(7, 0);

        let stats = histogram.percentile_stats();
        assert_eq!(
            (stats.samples, stats.p1, stats.p5, stats.p50),
            (100, 1, 5, 48)
        );
        assert_eq!((stats.p99, stats.p99_9), (96, 96));
    }
}
