//! Decides whether a measure keeps growing.

/// By then, all retentions and expiries have begun to delete.
pub(crate) const WARM_UP_SECONDS: f64 = 200.0;
/// A shorter time says too little about a trend.
const JUDGED_SECONDS_MIN: f64 = 120.0;
/// The part of its size by which a measure may grow, beyond its slack. Moves and changes of leaders shift that much.
const TOLERANCE: f64 = 0.15;

/// The samples of one measure.
pub(crate) struct Series {
    /// The name of the measure, with its unit. Series with the same one share a plot.
    pub(crate) measure: &'static str,
    /// Whose it is.
    pub(crate) subject: String,
    /// The growth that means nothing, in its unit. A series without one is only plotted.
    pub(crate) slack: Option<f64>,
    /// Seconds since the start, and values.
    pub(crate) samples: Vec<(f64, f64)>,
}

/// The time from which a run of this length is judged, unless it is too short. The first quarter never is.
pub(crate) fn judged_from(seconds: f64) -> Option<f64> {
    let from = WARM_UP_SECONDS.max(seconds / 4.0);
    (seconds - from >= JUDGED_SECONDS_MIN).then_some(from)
}

impl Series {
    /// The medians of the three thirds of the time from `from` to `to`, if each is above the previous one, and all in
    /// all by too much. Medians ignore the peaks of faults, and a single step up is no growth.
    pub(crate) fn growth(&self, from: f64, to: f64) -> Option<[f64; 3]> {
        let third = |index: f64| {
            let times = from + (to - from) * index / 3.0..=from + (to - from) * (index + 1.0) / 3.0;
            median(
                self.samples
                    .iter()
                    .filter(|(at, _)| times.contains(at))
                    .map(|(_, value)| *value)
                    .collect(),
            )
        };

        let [first, second, last] = [third(0.0)?, third(1.0)?, third(2.0)?];
        let allowed = first * TOLERANCE + self.slack?;
        let keeps_growing =
            last - first > allowed && (second - first).min(last - second) > allowed / 4.0;
        keeps_growing.then_some([first, second, last])
    }
}

/// The middle one of these values, if there are any.
fn median(mut values: Vec<f64>) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grows(value: fn(f64) -> f64) -> bool {
        let samples = (0..5400).map(f64::from).map(|at| (at, value(at))).collect();
        let series = Series {
            measure: "",
            subject: String::new(),
            slack: Some(10.0),
            samples,
        };

        series
            .growth(judged_from(5400.0).unwrap(), 5400.0)
            .is_some()
    }

    #[test]
    fn only_lasting_growth_counts() {
        assert!(grows(|at| 100.0 + at / 60.0));
        assert!(grows(|at| 100.0 + at / 60.0 + at % 50.0));
        assert!(!grows(|at| at.min(1000.0)), "a warm-up");
        assert!(
            !grows(|at| if at < 4000.0 { 100.0 } else { 200.0 }),
            "a step"
        );
        assert!(
            !grows(|at| if at % 100.0 < 20.0 { at } else { 100.0 }),
            "peaks"
        );
    }

    #[test]
    fn a_short_run_is_not_judged() {
        assert_eq!(
            [judged_from(180.0), judged_from(360.0)],
            [None, Some(WARM_UP_SECONDS)]
        );
    }
}
