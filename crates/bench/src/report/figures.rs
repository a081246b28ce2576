//! Formats figures for people.

use crate::rows::spec::{Goal, Spec, Wanted};
use crate::statistics::Summary;
use crate::verdict::Verdict;

/// Formats a number with three significant digits, with up to three decimal places.
pub(super) fn number(value: f64) -> String {
    let size = value.abs();
    if size == 0.0 {
        "0".to_owned()
    } else if size >= 100.0 {
        format!("{value:.0}")
    } else if size >= 10.0 {
        format!("{value:.1}")
    } else if size >= 1.0 {
        format!("{value:.2}")
    } else {
        format!("{value:.3}")
    }
}

/// Formats a median, with a `~` if the quartiles are far apart, or a dash if there is none.
pub(super) fn median(summary: Option<Summary>) -> String {
    let Some(summary) = summary else { return "-".to_owned() };
    format!("{}{}", number(summary.median), if summary.is_unstable() { "~" } else { "" })
}

/// Formats a ratio with its quartiles.
pub(super) fn ratio(summary: Option<Summary>) -> String {
    with_quartiles(summary, "x")
}

fn with_quartiles(summary: Option<Summary>, unit: &str) -> String {
    match summary {
        None => "-".to_owned(),
        Some(summary) if summary.count == 1 => format!("{}{unit}", number(summary.median)),
        Some(summary) => format!(
            "{}{unit} ({} to {}){}",
            number(summary.median),
            number(summary.lower_quartile),
            number(summary.upper_quartile),
            if summary.is_unstable() { " ~" } else { "" }
        ),
    }
}

/// The unit of a goal, after a blank. `None` for a ratio.
fn unit(spec: &Spec, goal: &Goal) -> Option<String> {
    let is_absolute = matches!(goal.wanted, Wanted::AtMost(_) | Wanted::AtLeast(_));
    let metric = spec.metric(&goal.metric).filter(|metric| is_absolute && !metric.unit.is_empty())?;
    Some(format!(" {}", metric.unit))
}

/// Describes a goal.
pub(super) fn goal(spec: &Spec, goal: &Goal) -> String {
    let unit = unit(spec, goal).unwrap_or_default();
    match goal.wanted {
        Wanted::TimesKafka(times) => format!("{times}x better than Kafka"),
        Wanted::WithinFloor(times) => format!("within {times}x of the floor"),
        Wanted::AtMost(limit) => format!("at most {limit}{unit}"),
        Wanted::AtLeast(limit) => format!("at least {limit}{unit}"),
    }
}

/// Describes a verdict and the result that it is based on.
pub(super) fn verdict(spec: &Spec, goal: &Goal, verdict: Verdict) -> (&'static str, String) {
    let found = |summary| with_quartiles(Some(summary), unit(spec, goal).as_deref().unwrap_or("x"));
    match verdict {
        Verdict::Met(summary) => ("met", found(summary)),
        Verdict::Missed(summary) => ("missed", found(summary)),
        Verdict::NotMeasured => ("not measured", "-".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_three_digits() {
        let cases =
            [(0.0, "0"), (0.0123, "0.012"), (1.234, "1.23"), (12.34, "12.3"), (1234.5, "1234"), (-2.0, "-2.00")];
        for (value, expected) in cases {
            assert_eq!(number(value), expected);
        }
    }

    #[test]
    fn unstable_figures_are_marked() {
        assert_eq!(median(Summary::of([1.0, 1.0, 1.0])), "1.00");
        assert_eq!(median(Summary::of([1.0, 2.0, 3.0])), "2.00~");
        assert_eq!(ratio(Summary::of([1.0, 2.0, 3.0])), "2.00x (1.50 to 2.50) ~");
        assert_eq!(ratio(None), "-");
    }
}
