//! Periods in the notation of ISO 8601, as Java reads them.

/// The length of a period such as `P1DT2H30M`, in milliseconds. `None` if the text is no period.
#[must_use]
pub fn duration_ms(text: &str) -> Option<i64> {
    let text = text.to_ascii_uppercase();
    let (days, time) = text
        .strip_prefix('P')?
        .split_once('T')
        .unwrap_or((text.strip_prefix('P')?, ""));

    let mut total = 0.0;
    let mut add = |part: &str, units: &[(char, f64)]| -> Option<()> {
        let mut number = String::new();
        for character in part.chars() {
            match units.iter().find(|(unit, _)| *unit == character) {
                Some((_, milliseconds)) => {
                    total += number.parse::<f64>().ok()? * milliseconds;
                    number.clear();
                }
                None => number.push(character),
            }
        }

        number.is_empty().then_some(())
    };

    add(days, &[('D', 86_400_000.0)])?;
    add(time, &[('H', 3_600_000.0), ('M', 60_000.0), ('S', 1000.0)])?;
    #[expect(
        clippy::cast_possible_truncation,
        reason = "a fraction of a millisecond does not matter"
    )]
    (!days.is_empty() || !time.is_empty()).then_some(total as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn periods_are_read() {
        for (text, milliseconds) in [
            ("P1D", 86_400_000),
            ("PT1H30M", 5_400_000),
            ("P1DT0.5S", 86_400_500),
            ("PT-1H", -3_600_000),
        ] {
            assert_eq!(duration_ms(text), Some(milliseconds), "{text}");
        }

        for wrong in ["", "P", "1D", "PT1", "P1H"] {
            assert_eq!(duration_ms(wrong), None, "{wrong}");
        }
    }
}
