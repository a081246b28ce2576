//! Medians, their spread, and the precision with which they are shown.

/// A figure is unstable if its spread exceeds this share of its median.
pub(crate) const UNSTABLE_BEYOND: f64 = 0.2;
/// With this many values, the quartiles leave out an outlier at each end. With fewer, they would only hide the spread.
pub(crate) const ENOUGH_ROUNDS: usize = 5;

/// The median of a set of values, and their spread: the quartiles of [`ENOUGH_ROUNDS`] values, or the range of fewer.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Summary {
    /// The lower end of the spread.
    pub(crate) low: f64,
    /// Half of the values lie below.
    pub(crate) median: f64,
    /// The upper end of the spread.
    pub(crate) high: f64,
    /// Number of values.
    pub(crate) count: usize,
}

impl Summary {
    /// Summarizes `figures`, ignoring values that are not finite. Returns `None` if there are none.
    pub(crate) fn of(figures: impl IntoIterator<Item = f64>) -> Option<Self> {
        let mut sorted: Vec<f64> = figures
            .into_iter()
            .filter(|figure| figure.is_finite())
            .collect();
        sorted.sort_by(f64::total_cmp);

        if sorted.is_empty() {
            return None;
        }

        let outside = if sorted.len() >= ENOUGH_ROUNDS {
            0.25
        } else {
            0.0
        };

        Some(Self {
            low: quantile(&sorted, outside),
            median: quantile(&sorted, 0.5),
            high: quantile(&sorted, 1.0 - outside),
            count: sorted.len(),
        })
    }

    /// Whether the spread is so wide that the median means little.
    pub(crate) fn is_unstable(&self) -> bool {
        self.high - self.low > UNSTABLE_BEYOND * self.median.abs()
    }
}

/// The number of decimal places that gives a value three significant digits.
pub(crate) fn decimals(value: f64) -> u8 {
    if value == 0.0 {
        0
    } else {
        (2.0 - value.abs().log10().floor()).clamp(0.0, 6.0) as u8
    }
}

/// Rounds a value as it is shown. Ratios and verdicts use this, so that a reader who checks them gets the same.
pub(crate) fn rounded(value: f64) -> f64 {
    let factor = 10_f64.powi(i32::from(decimals(value)));
    (value * factor).round() / factor
}

/// Returns a quantile of ascending values, interpolating between neighbors.
fn quantile(sorted: &[f64], share: f64) -> f64 {
    let place = share * (sorted.len() - 1) as f64;
    let below = place.floor() as usize;
    let above = place.ceil() as usize;
    sorted[below] + (sorted[above] - sorted[below]) * (place - place.floor())
}

/// Summarizes `numerator / denominator` round by round. Rounds in which either is missing are skipped.
pub(crate) fn ratios<'a>(
    rounds: impl IntoIterator<Item = (Option<&'a f64>, Option<&'a f64>)>,
) -> Option<Summary> {
    Summary::of(
        rounds
            .into_iter()
            .filter_map(|(numerator, denominator)| Some(numerator? / denominator?)),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spread(values: &[f64]) -> (f64, f64, f64) {
        let summary = Summary::of(values.iter().copied()).unwrap();
        (summary.low, summary.median, summary.high)
    }

    #[test]
    fn spread_is_the_range_of_few_values_and_the_quartiles_of_many() {
        assert_eq!(spread(&[7.0]), (7.0, 7.0, 7.0));
        assert_eq!(spread(&[4.0, 1.0, 3.0, 2.0]), (1.0, 2.5, 4.0));
        assert_eq!(spread(&[4.0, 1.0, 3.0, 2.0, 50.0]), (2.0, 3.0, 4.0));
        assert_eq!(spread(&[4.0, 1.0, 3.0, 2.0, 5.0, 6.0]), (2.25, 3.5, 4.75));
        assert_eq!(Summary::of([]), None);
        assert_eq!(Summary::of([f64::NAN, f64::INFINITY]), None);
    }

    #[test]
    fn figures_are_unstable_if_their_spread_exceeds_a_fifth() {
        assert!(!Summary::of([95.0, 100.0, 105.0]).unwrap().is_unstable());
        assert!(Summary::of([85.0, 115.0]).unwrap().is_unstable());
    }

    #[test]
    fn ratios_compare_values_of_the_same_round() {
        // The machine becomes twice as slow in the second round, which does not affect the ratios.
        let ours = [1.0, 2.0, 1.0];
        let theirs = [3.0, 6.0, 3.0];
        let summary = ratios(theirs.iter().map(Some).zip(ours.iter().map(Some))).unwrap();
        assert_eq!((summary.median, summary.low), (3.0, 3.0));
        assert_eq!(
            ratios([(Some(&1.0), None), (Some(&6.0), Some(&2.0))])
                .unwrap()
                .count,
            1
        );
        assert_eq!(ratios([(None, Some(&1.0))]), None);
    }
}
