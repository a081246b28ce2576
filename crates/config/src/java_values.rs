//! Durations and decimal numbers as Java reads them, for settings and tools alike.

use std::sync::LazyLock;

use regex::Regex;

/// The length of a duration such as `P1DT2H30M`, in milliseconds. The whole and each part may have a sign, and the
/// seconds a fraction. `None` if the text is no duration, or if that is too long.
#[must_use]
pub fn duration_ms(text: &str) -> Option<i64> {
    static DURATION: LazyLock<Regex> = LazyLock::new(|| {
        let number = "([-+]?[0-9]+)";
        let seconds = format!("{number}(?:[.,]([0-9]{{0,9}}))?S");
        let time = format!("T(?:{number}H)?(?:{number}M)?(?:{seconds})?");
        Regex::new(&format!("^([-+]?)P(?:{number}D)?(?:{time})?$")).expect("a valid pattern")
    });

    let text = text.to_ascii_uppercase();
    let parts = DURATION.captures(&text)?;
    let part = |group| parts.get(group).map(|it| it.as_str());
    if text.ends_with(['P', 'T']) {
        return None;
    }

    let fraction: i64 = format!("{:0<3.3}", part(6).unwrap_or_default())
        .parse()
        .ok()?;
    let is_negative = |group| part(group).is_some_and(|it| it.starts_with('-'));
    let mut total = if is_negative(5) { -fraction } else { fraction };

    for (group, unit_ms) in [(2, 86_400_000), (3, 3_600_000), (4, 60_000), (5, 1000)] {
        let count: i64 = part(group).unwrap_or("0").parse().ok()?;
        total = total.checked_add(count.checked_mul(unit_ms)?)?;
    }

    total.checked_mul(if is_negative(1) { -1 } else { 1 })
}

/// Reads Java's decimal notations, including a suffix for the type, but neither NaN nor infinity.
#[must_use]
pub fn parse_double(text: &str) -> Option<f64> {
    let text = text.trim();
    let digits = text.strip_suffix(['f', 'F', 'd', 'D']).unwrap_or(text);
    if !digits.ends_with(|last: char| last.is_ascii_digit() || last == '.') {
        return None;
    }

    digits.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_those_of_java() {
        for (text, milliseconds) in [
            ("P1DT0.5S", 86_400_500),
            ("pt1h", 3_600_000),
            ("+PT+1H", 3_600_000),
            ("-PT1H", -3_600_000),
            ("-PT-1H", 3_600_000),
            ("PT1H-30M", 1_800_000),
            ("PT1,5S", 1500),
            ("PT1.S", 1000),
            ("PT1.0019S", 1001),
            ("PT-0.5S", -500),
        ] {
            assert_eq!(duration_ms(text), Some(milliseconds), "{text}");
        }

        let wrong =
            "P PT P1DT 1D P1H P1W PT1 PT.5S PT1.5H PT1M1H PT1H1H PT1e3S P99999999999999999D";
        for text in wrong.split(' ') {
            assert_eq!(duration_ms(text), None, "{text}");
        }
    }
}
