//! Floating-point numbers as Java writes them, and therefore Kafka's tools.

/// A floating-point number: at least one digit after the point, and an exponent from ten million on and below a
/// thousandth.
#[must_use]
pub fn double(value: f64) -> String {
    let size = value.abs();
    if value == 0.0 || (1e-3..1e7).contains(&size) || !value.is_finite() {
        return match value {
            _ if value.is_nan() => "NaN".to_owned(),
            _ if value.is_infinite() => {
                if value > 0.0 { "Infinity" } else { "-Infinity" }.to_owned()
            }
            _ => format!("{value:?}"),
        };
    }

    let text = format!("{value:e}");
    let (digits, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    let point = if digits.contains('.') { "" } else { ".0" };
    format!("{digits}{point}E{exponent}")
}

/// Like [`double`], for a number of single precision.
#[must_use]
pub fn float(value: f32) -> String {
    // The shortest text of a single is not that of the double with the same value.
    value
        .to_string()
        .parse()
        .map_or_else(|_| value.to_string(), double)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_javas() {
        let cases = [
            (2048.0, "2048.0"),
            (1e7, "1.0E7"),
            (12_345_678.5, "1.23456785E7"),
            (0.5, "0.5"),
            (0.0001, "1.0E-4"),
        ];

        for (value, text) in cases {
            assert_eq!(double(value), text);
        }
    }
}
