//! Points in time, as Kafka's tools read them.

use chrono::{DateTime, NaiveDateTime};

use crate::tool::Failure;

/// The time of `2026-01-31T23:59:59.999`, in milliseconds since 1970. `Z`, `+hh:mm`, `+hhmm` or `+hh` may follow;
/// without a zone it is UTC. As in Java, leading zeros may be missing, so `.5` means 5 ms. The error has Java's words.
pub(crate) fn date_time(text: &str) -> Result<i64, Failure> {
    let invalid = |reason| Failure::Unreadable(format!("java.text.ParseException: {reason}"));
    let Some((_, time)) = text.split_once('T') else {
        let reason =
            "Error parsing timestamp. It does not contain a 'T' according to ISO8601 format";
        return Err(invalid(reason.to_owned()));
    };

    let zoned = if time.contains(['+', '-', 'Z']) {
        text.to_owned()
    } else {
        format!("{text}Z")
    };

    zoned_time(&zoned).ok_or_else(|| invalid(format!("Unparseable date: \"{zoned}\"")))
}

fn zoned_time(text: &str) -> Option<i64> {
    let (seconds, rest) = text.trim().split_once('.')?;
    let (milliseconds, zone) = rest.split_at(rest.find(['+', '-', 'Z'])?);
    let milliseconds: u16 = milliseconds.trim_end().parse().ok()?;

    let local = NaiveDateTime::parse_from_str(seconds, "%Y-%m-%dT%H:%M:%S").ok()?;
    let time = DateTime::parse_from_str(&format!("{local}{zone}"), "%Y-%m-%d %H:%M:%S%#z").ok()?;
    let is_leap_second = time.timestamp_subsec_millis() > 0;
    (milliseconds < 1000 && !is_leap_second)
        .then(|| time.timestamp_millis() + i64::from(milliseconds))
}

/// A time in milliseconds since 1970 as in the logs of Kafka's tools, `2026-01-31 23:59:59,999`, in UTC.
pub(crate) fn log_time(milliseconds: i64) -> String {
    DateTime::from_timestamp_millis(milliseconds)
        .unwrap_or_default()
        .format("%Y-%m-%d %H:%M:%S,%3f")
        .to_string()
}

/// A pattern of Java's `SimpleDateFormat`, in the notation of `chrono`.
pub(crate) struct DateFormat(String);

impl DateFormat {
    /// The error names a part of the pattern that has no counterpart.
    pub(crate) fn new(pattern: &str) -> Result<Self, Failure> {
        let mut format = String::new();
        let mut is_quoted = false;
        for run in pattern.chars().collect::<Vec<_>>().chunk_by(|a, b| a == b) {
            let text = String::from_iter(run);

            if run[0] == '\'' {
                // Two stand for the character itself.
                format += &text[..run.len() / 2];
                is_quoted ^= run.len() % 2 == 1;
            } else if is_quoted || !run[0].is_ascii_alphabetic() {
                format += &text.replace('%', "%%");
            } else {
                format += date_field(&text).ok_or_else(|| {
                    Failure::Text(format!(
                        "{text} is not supported in the date format {pattern}"
                    ))
                })?;
            }
        }

        Ok(Self(format))
    }

    /// Writes milliseconds since 1970, in UTC.
    pub(crate) fn format(&self, milliseconds: i64) -> String {
        DateTime::from_timestamp_millis(milliseconds)
            .unwrap_or_default()
            .format(&self.0)
            .to_string()
    }
}

fn date_field(letters: &str) -> Option<&'static str> {
    Some(match letters {
        "yyyy" | "y" => "%Y",
        "yy" => "%y",
        "MMMM" => "%B",
        "MMM" => "%b",
        "MM" => "%m",
        "M" => "%-m",
        "dd" => "%d",
        "d" => "%-d",
        "EEE" | "E" => "%a",
        "HH" => "%H",
        "H" => "%-H",
        "hh" => "%I",
        "h" => "%-I",
        "a" => "%p",
        "mm" => "%M",
        "ss" => "%S",
        "SSS" => "%3f",
        "Z" => "%z",
        "z" => "UTC",
        "X" | "XX" | "XXX" => "Z",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn date_formats_are_javas() {
        let format = DateFormat::new("yyyy-MM-dd'T'HH:mm:ss.SSSX h 'o''clock' %").unwrap();
        assert_eq!(
            format.format(1_798_761_599_123),
            "2026-12-31T23:59:59.123Z 11 o'clock %"
        );
        assert!(DateFormat::new("ww").is_err());
    }

    #[test]
    fn times_are_read() {
        for (text, milliseconds) in [
            ("1970-01-01T00:00:00.000", 0),
            ("2000-02-29T01:30:00.500+01:30", 951_782_400_500),
            ("2000-02-29T01:30:00.500+0130", 951_782_400_500),
            ("2000-02-28T23:00:00.500-01", 951_782_400_500),
            ("2000-02-28T23:00:00.000Z", 951_778_800_000),
            ("2026-1-3T4:5:6.7", 1_767_413_106_007),
            (" 2026-01-31T23:59:59.999 ", 1_769_903_999_999),
        ] {
            assert_eq!(date_time(text).unwrap(), milliseconds, "{text}");
        }

        assert!(
            date_time("2000-02-29")
                .unwrap_err()
                .to_string()
                .contains("does not contain a 'T'")
        );

        for wrong in [
            "2000-02-29T00:00:00",
            "2000-13-01T00:00:00.000",
            "2026-02-31T00:00:00.000Z",
            "2000-01-01Tnoon",
            "2026-01-31T23:59:60.000",
            "2026-01-31T23:59:59.123456",
            "2026-01-31T23:59:59.999+5",
        ] {
            let message = date_time(wrong).unwrap_err().to_string();
            assert!(
                message.starts_with("java.text.ParseException: Unparseable date: "),
                "{wrong}"
            );
        }
    }

    #[test]
    fn log_times_are_those_of_the_calendar() {
        assert_eq!(log_time(0), "1970-01-01 00:00:00,000");
        assert_eq!(log_time(951_782_400_000 - 1), "2000-02-28 23:59:59,999");
        assert_eq!(log_time(1_798_761_599_123), "2026-12-31 23:59:59,123");
    }
}
