//! Formats figures for people.

use crate::rows::spec::{Goal, Spec, Wanted};
use crate::statistics::{Summary, decimals, rounded};
use crate::verdict::{Finding, Verdict};

/// Brokers are on a par if they differ by less than this factor. At a fixed rate, they differ only by chance.
const PAR: f64 = 1.02;
const NOT_COMPARED: &str = "not compared";
const NO_CLAIM: &str = "unstable: no claim";

/// Formats a number with three significant digits, or more if it has no decimal places.
pub(super) fn number(value: f64) -> String {
    let value = rounded(value);
    format!("{value:.*}", usize::from(decimals(value)))
}

/// Formats a number with two significant digits, and with commas between the thousands.
pub(super) fn round_number(value: f64) -> String {
    if value < 0.0 {
        return format!("-{}", round_number(-value));
    }

    let step = if value == 0.0 {
        1.0
    } else {
        10_f64.powf(value.log10().floor() - 1.0)
    };
    let value = (value / step).round() * step;
    let mut text = format!("{value:.*}", usize::from(decimals(value).saturating_sub(1)));
    let whole_digits = text.find('.').unwrap_or(text.len());
    (1..whole_digits)
        .rev()
        .skip(2)
        .step_by(3)
        .for_each(|place| text.insert(place, ','));

    text
}

/// Formats a median, with a `~` if it is unstable, or a dash if there is none.
pub(super) fn median(summary: Option<Summary>) -> String {
    let Some(summary) = summary else {
        return "-".to_owned();
    };

    format!(
        "{}{}",
        number(summary.median),
        if summary.is_unstable() { "~" } else { "" }
    )
}

/// Formats a median with its spread.
pub(super) fn with_spread(summary: Option<Summary>) -> String {
    match summary {
        Some(Summary {
            low,
            high,
            count: 2..,
            ..
        }) => {
            format!("{} ({} to {})", median(summary), number(low), number(high))
        }
        _ => median(summary),
    }
}

/// Formats a ratio, if it may be claimed.
pub(super) fn ratio(finding: Option<Finding>) -> String {
    let Some(finding) = finding else {
        return "-".to_owned();
    };

    finding.claim().map_or_else(
        || reason_for_no_claim(finding).to_owned(),
        |value| format!("{}x", number(value)),
    )
}

/// Why a ratio may not be claimed.
pub(super) fn reason_for_no_claim(finding: Finding) -> &'static str {
    if finding.is_saturated {
        "saturated"
    } else {
        "unstable"
    }
}

/// Whether Dohle's improvement over another broker means that the other one is ahead.
pub(super) fn is_behind(times_better: Finding) -> bool {
    times_better.value < 1.0 / PAR
}

/// Puts Dohle's improvement over another broker into words.
pub(super) fn comparison(times_better: Option<Finding>) -> String {
    match times_better {
        None => NOT_COMPARED.to_owned(),
        Some(finding) if finding.is_saturated => NOT_COMPARED.to_owned(),
        Some(finding) if !finding.is_stable => smallest_ratio(finding),
        Some(finding) if is_behind(finding) => {
            format!("{}x worse", round_number(1.0 / finding.value))
        }
        Some(finding) if finding.value > PAR => format!("{}x better", round_number(finding.value)),
        Some(_) => "on a par".to_owned(),
    }
}

/// Whether [`comparison`] says how the two servers compare.
pub(super) fn is_compared(times_better: Option<Finding>) -> bool {
    ![NOT_COMPARED, NO_CLAIM].contains(&&*comparison(times_better))
}

/// Puts an unstable improvement into words: the ratio of the closest ends of the two ranges, unless they overlap.
fn smallest_ratio(
    Finding {
        low,
        high,
        has_bounds,
        ..
    }: Finding,
) -> String {
    let (times, word) = if low > 1.0 {
        (low, "better")
    } else {
        (1.0 / high, "worse")
    };

    // Rounded down, because it is a lower bound.
    let (times, decimals) = if times < 10.0 {
        ((times * 10.0).floor() / 10.0, 1)
    } else {
        (times.floor(), 0)
    };

    if has_bounds && times > PAR {
        format!("at least {times:.decimals$}x {word}")
    } else {
        NO_CLAIM.to_owned()
    }
}

/// Formats the numbers of rounds of several servers or cases.
pub(super) fn rounds(counts: impl IntoIterator<Item = usize>) -> String {
    let counts: Vec<usize> = counts.into_iter().collect();
    match (
        counts.iter().min().unwrap_or(&0),
        counts.iter().max().unwrap_or(&0),
    ) {
        (1, 1) => "1 round".to_owned(),
        (least, most) if least == most => format!("{most} rounds"),
        (least, most) => format!("{least} to {most} rounds"),
    }
}

/// The unit of a goal, after a blank. `None` for a ratio.
fn unit(spec: &Spec, goal: &Goal) -> Option<String> {
    let is_absolute = matches!(goal.wanted, Wanted::AtMost(_) | Wanted::AtLeast(_));
    let metric = spec
        .metric(&goal.metric)
        .filter(|metric| is_absolute && !metric.unit.is_empty())?;
    Some(format!(" {}", metric.unit))
}

/// Describes a goal.
pub(super) fn goal(spec: &Spec, goal: &Goal) -> String {
    let unit = unit(spec, goal).unwrap_or_default();

    match goal.wanted {
        Wanted::TimesKafka(times) => format!("{times}x better than Kafka"),
        Wanted::TimesKafkaOrFloor(times, within) => {
            format!("{times}x better than Kafka, or else {within}x the floor")
        }
        Wanted::WithinFloor(times) => format!("within {times}x of the floor"),
        Wanted::AtMost(limit) => format!("at most {limit}{unit}"),
        Wanted::AtLeast(limit) => format!("at least {limit}{unit}"),
    }
}

/// Describes a verdict and the result that it is based on.
pub(super) fn verdict(spec: &Spec, goal: &Goal, verdict: Verdict) -> (&'static str, String) {
    let found = |value| {
        format!(
            "{}{}",
            number(value),
            unit(spec, goal).as_deref().unwrap_or("x")
        )
    };

    match verdict {
        Verdict::Met(value) => ("met", found(value)),
        Verdict::MetAtFloor {
            times_kafka,
            over_floor,
        } => {
            let raw = spec.same_batches.as_deref().unwrap_or_default();
            (
                "met at the floor",
                format!(
                    "{}; {} the floor in {raw}",
                    found(times_kafka),
                    found(over_floor)
                ),
            )
        }
        Verdict::Missed(value) => ("missed", found(value)),
        Verdict::Unstable => ("unstable", "-".to_owned()),
        Verdict::NotMeasured => ("not measured", "-".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_three_digits() {
        let cases = [
            (0.0, "0"),
            (0.01234, "0.0123"),
            (9.996, "10.0"),
            (1.234, "1.23"),
            (12.34, "12.3"),
            (1234.5, "1235"),
            (-2.0, "-2.00"),
        ];

        for (value, expected) in cases {
            assert_eq!(number(value), expected);
        }
    }

    #[test]
    fn round_numbers_have_two_digits() {
        let values = [
            0.0,
            0.0578,
            0.996,
            9.13,
            272.0,
            3945.0,
            316_957.0,
            1_260_000.0,
            -5432.0,
        ];

        let expected = [
            "0",
            "0.058",
            "1.0",
            "9.1",
            "270",
            "3,900",
            "320,000",
            "1,300,000",
            "-5,400",
        ];

        assert_eq!(values.map(round_number), expected);
    }

    #[test]
    fn unstable_figures_are_marked() {
        assert_eq!(median(Summary::of([1.0, 1.0, 1.0])), "1.00");
        assert_eq!(median(Summary::of([1.0, 2.0, 3.0])), "2.00~");
        assert_eq!(
            with_spread(Summary::of([1.0, 2.0, 3.0])),
            "2.00~ (1.00 to 3.00)"
        );

        let unstable = Finding {
            value: 2.0,
            low: 1.0,
            high: 3.0,
            is_stable: false,
            has_bounds: true,
            is_saturated: false,
        };

        assert_eq!(ratio(Some(unstable)), "unstable");
        assert_eq!(
            ratio(Some(Finding {
                is_stable: true,
                is_saturated: true,
                ..unstable
            })),
            "saturated"
        );
        assert_eq!(ratio(None), "-");
    }
}
