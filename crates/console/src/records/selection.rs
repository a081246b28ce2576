//! Which records of a topic a viewer wants, and how they are decoded.

use std::ops::Range;

use chrono::{DateTime, NaiveDateTime};
use dohle_record_formats::Format;

use super::filter::Filter;

/// The order in which the offsets of a partition are read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Direction {
    #[default]
    NewestFirst,
    OldestFirst,
}

impl Direction {
    /// The bound of `offsets` at which reading begins.
    pub(super) fn front(self, offsets: &Range<i64>) -> i64 {
        match self {
            Self::NewestFirst => offsets.end,
            Self::OldestFirst => offsets.start,
        }
    }

    /// The bound of `offsets` at which reading ends.
    pub(super) fn back(self, offsets: &Range<i64>) -> i64 {
        match self {
            Self::NewestFirst => offsets.start,
            Self::OldestFirst => offsets.end,
        }
    }

    /// Moves the front of `offsets` to `bound`. They never grow.
    pub(super) fn advance(self, offsets: &mut Range<i64>, bound: i64) {
        let bound = bound.min(offsets.end).max(offsets.start);
        match self {
            Self::NewestFirst => offsets.end = bound,
            Self::OldestFirst => offsets.start = bound,
        }
    }
}

/// The first record in the direction of reading, in each partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Anchor {
    Offset(i64),
    /// A time in milliseconds since 1970.
    Time(i64),
}

/// What is shown of transactions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Visibility {
    /// All records, as with `isolation.level=read_uncommitted`.
    #[default]
    Uncommitted,
    /// Neither aborted records, nor any from the last stable offset on.
    Committed,
    /// All records, and the markers that end transactions.
    Markers,
}

/// The records that a viewer wants.
#[derive(Clone, Debug, Default)]
pub(crate) struct Selection {
    pub(crate) topic: String,
    /// The partition to read, or `None` for all partitions.
    pub(crate) partition: Option<i32>,
    pub(crate) direction: Direction,
    pub(crate) anchor: Option<Anchor>,
    pub(crate) visibility: Visibility,
    pub(crate) filter: Option<Filter>,
    /// The format of the keys. `None` detects the format of each key.
    pub(crate) key_format: Option<Format>,
    /// The format of the values. `None` detects the format of each value.
    pub(crate) value_format: Option<Format>,
}

/// The number of digits of the milliseconds since 1970, from 2001 to 2286.
const MILLISECONDS_DIGITS: usize = 13;

/// Reads a time as the console and the logs print it, or in milliseconds since 1970. Without a zone, it is in UTC.
pub(crate) fn parse_time(text: &str) -> Option<i64> {
    if text.bytes().all(|byte| byte.is_ascii_digit()) {
        // Other lengths may as well be seconds, or a date without its hyphens.
        if text.len() != MILLISECONDS_DIGITS {
            return None;
        }
        return text.parse().ok();
    }

    // The order of 01-02-03 differs between countries.
    text.split_once('-').filter(|(year, _)| year.len() == 4)?;

    let says_utc = text.ends_with("UTC");
    let text = text
        .trim_end_matches("UTC")
        .trim_end()
        .replace(',', ".")
        .replacen(' ', "T", 1);
    let zoned = ["%Y-%m-%dT%H:%M:%S%.f%#z", "%Y-%m-%dT%H:%M%#z"]
        .into_iter()
        .find_map(|format| DateTime::parse_from_str(&text, format).ok());
    if says_utc && zoned.is_some_and(|time| time.offset().local_minus_utc() != 0) {
        return None;
    }

    let in_utc = || {
        let completed = ["", ":00", "T00:00:00"]
            .into_iter()
            .map(|rest| format!("{text}{rest}"));
        completed
            .filter_map(|text| NaiveDateTime::parse_from_str(&text, "%Y-%m-%dT%H:%M:%S%.f").ok())
            .next()
    };

    zoned
        .map(|time| time.timestamp_millis())
        .or_else(|| in_utc().map(|time| time.and_utc().timestamp_millis()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_as_people_copy_them() {
        for text in [
            "1772323200000",
            "2026-03-01",
            "2026-03-01 00:00",
            "2026-03-01 00:00:00 UTC",
            "2026-03-01 00:00:00,000",
            "2026-03-01T00:00:00.000Z",
            "2026-03-01T01:00+01:00",
        ] {
            assert_eq!(parse_time(text), Some(1_772_323_200_000), "{text}");
        }

        for text in ["", "yesterday", "2026-02-30", "12:00", "-5"] {
            assert_eq!(parse_time(text), None, "{text}");
        }
    }

    #[test]
    fn time_with_several_readings_is_refused() {
        for text in [
            "20261230",
            "202612301200",
            "20261230120000",
            "1772323200",
            "01-02-03",
            "2026-03-01 01:00+01:00 UTC",
        ] {
            assert_eq!(parse_time(text), None, "{text}");
        }
    }
}
