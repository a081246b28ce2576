//! The logical types for dates and times, and their texts in ISO 8601.

use chrono::{DateTime, NaiveDate, NaiveDateTime, NaiveTime};

const SECONDS_PER_DAY: i64 = 86_400;
const NANOSECONDS_PER_SECOND: i64 = 1_000_000_000;

/// A logical type of integers. The number in a variant is how many units make a second.
#[derive(Clone, Copy, Debug)]
pub(super) enum Temporal {
    Date,
    Time(i64),
    Timestamp(i64),
    LocalTimestamp(i64),
}

impl Temporal {
    pub(super) fn named(name: &str) -> Option<Self> {
        if name == "date" {
            return Some(Self::Date);
        }

        let (kind, unit) = name.rsplit_once('-')?;
        let per_second = match unit {
            "millis" => 1_000,
            "micros" => 1_000_000,
            "nanos" => NANOSECONDS_PER_SECOND,
            _ => return None,
        };

        match kind {
            "time" => Some(Self::Time(per_second)),
            "timestamp" => Some(Self::Timestamp(per_second)),
            "local-timestamp" => Some(Self::LocalTimestamp(per_second)),
            _ => None,
        }
    }

    /// The text of a value. `None` if the value is out of range.
    pub(super) fn text(self, value: i64) -> Option<String> {
        let time = |per_second: i64| {
            let nanoseconds = value.rem_euclid(per_second) * (NANOSECONDS_PER_SECOND / per_second);
            Some(
                DateTime::from_timestamp(
                    value.div_euclid(per_second),
                    nanoseconds.try_into().ok()?,
                )?
                .naive_utc(),
            )
        };

        Some(match self {
            Self::Date => DateTime::from_timestamp(value.checked_mul(SECONDS_PER_DAY)?, 0)?
                .date_naive()
                .to_string(),
            Self::Time(per_second) => {
                let time = time(per_second)?;
                if !(0..SECONDS_PER_DAY * per_second).contains(&value) {
                    return None;
                }

                time.time().to_string()
            }
            Self::Timestamp(per_second) => {
                time(per_second).map(|it| format!("{}T{}Z", it.date(), it.time()))?
            }
            Self::LocalTimestamp(per_second) => {
                time(per_second).map(|it| format!("{}T{}", it.date(), it.time()))?
            }
        })
    }

    /// The value of a text. `None` if the text is malformed, out of range, or more precise than the type.
    pub(super) fn value(self, text: &str) -> Option<i64> {
        match self {
            Self::Date => {
                let midnight = text.parse::<NaiveDate>().ok()?.and_time(NaiveTime::MIN);
                Some(midnight.and_utc().timestamp() / SECONDS_PER_DAY)
            }
            Self::Time(per_second) => units(
                DateTime::UNIX_EPOCH
                    .date_naive()
                    .and_time(text.parse().ok()?),
                per_second,
            ),
            Self::Timestamp(per_second) => {
                // RFC 3339 lacks the years with a sign, which the decoder may write.
                let time = match text.strip_suffix('Z') {
                    Some(utc) => utc.parse().ok()?,
                    None => DateTime::parse_from_rfc3339(text).ok()?.naive_utc(),
                };
                units(time, per_second)
            }
            Self::LocalTimestamp(per_second) => units(text.parse().ok()?, per_second),
        }
    }

    /// What [`value`](Self::value) accepts, for an error.
    pub(super) fn expected(self) -> String {
        let (example, per_second) = match self {
            Self::Date => return "a date such as \"2026-01-31\"".to_owned(),
            Self::Time(per_second) => ("09:30:00", per_second),
            Self::Timestamp(per_second) => ("2026-01-31T09:30:00Z", per_second),
            Self::LocalTimestamp(per_second) => ("2026-01-31T09:30:00", per_second),
        };

        format!(
            "a time such as \"{example}\", with at most {} decimal places",
            per_second.ilog10()
        )
    }
}

/// The units since 1970.
fn units(time: NaiveDateTime, per_second: i64) -> Option<i64> {
    let nanoseconds = i64::from(time.and_utc().timestamp_subsec_nanos());
    let unit = NANOSECONDS_PER_SECOND / per_second;
    let is_leap_second = nanoseconds >= NANOSECONDS_PER_SECOND;
    if is_leap_second || nanoseconds % unit != 0 {
        return None;
    }

    let whole = i128::from(time.and_utc().timestamp()) * i128::from(per_second);
    i64::try_from(whole + i128::from(nanoseconds / unit)).ok()
}
