//! Checks pushes against OpenTelemetry's schema. A collector refuses a whole request for one malformed metric, and the
//! request must not be repeated, so that push would cost those of other clients.

use std::ops::RangeInclusive;

use dohle_protobuf_wire::{self as wire, Value};

use self::Type::{Bytes, Fixed64, Message, Text, Time, Varint};

/// Only the values of attributes can nest. Common parsers stop at 100 levels.
const DEPTH_MAX: usize = 64;

/// Prometheus refuses a whole request for one point that is ten minutes ahead, or too old for its head block.
const CLOCK_SKEW_MAX_MS: i64 = 5 * 60 * 1000;

enum Type {
    /// The time of a data point, in nanoseconds since 1970.
    Time,
    Varint,
    Fixed64,
    Text,
    Bytes,
    Message(&'static Fields),
}

/// The types of a message's fields, by their numbers. Other fields pass unread, as in any parser.
struct Fields(&'static [(&'static [u64], Type)]);

static METRICS_DATA: Fields = Fields(&[(&[1], Message(&RESOURCE_METRICS))]);
static RESOURCE_METRICS: Fields = Fields(&[
    (&[1], Message(&RESOURCE)),
    (&[2], Message(&SCOPE_METRICS)),
    (&[3], Text),
]);
static RESOURCE: Fields = Fields(&[(&[1], Message(&KEY_VALUE)), (&[2], Varint)]);
static SCOPE_METRICS: Fields = Fields(&[
    (&[1], Message(&SCOPE)),
    (&[2], Message(&METRIC)),
    (&[3], Text),
]);
static SCOPE: Fields = Fields(&[(&[1, 2], Text), (&[3], Message(&KEY_VALUE)), (&[4], Varint)]);
/// KIP-714 has gauges, sums and histograms.
static METRIC: Fields = Fields(&[
    (&[1, 2, 3], Text),
    (&[5, 7], Message(&GAUGE_OR_SUM)),
    (&[9], Message(&HISTOGRAM)),
    (
        &[10, 11],
        Message(&Fields(&[(&[1], Message(&Fields(&[])))])),
    ),
    (&[12], Message(&KEY_VALUE)),
]);
static GAUGE_OR_SUM: Fields = Fields(&[(&[1], Message(&NUMBER_POINT)), (&[2, 3], Varint)]);
static NUMBER_POINT: Fields = Fields(&[
    (&[3], Time),
    (&[2, 4, 6], Fixed64),
    (&[5], Message(&EXEMPLAR)),
    (&[7], Message(&KEY_VALUE)),
    (&[8], Varint),
]);
static HISTOGRAM: Fields = Fields(&[(&[1], Message(&HISTOGRAM_POINT)), (&[2], Varint)]);
static HISTOGRAM_POINT: Fields = Fields(&[
    (&[3], Time),
    (&[2, 4, 5, 11, 12], Fixed64),
    (&[8], Message(&EXEMPLAR)),
    (&[9], Message(&KEY_VALUE)),
    (&[10], Varint),
]);
static EXEMPLAR: Fields = Fields(&[
    (&[2, 3, 6], Fixed64),
    (&[4, 5], Bytes),
    (&[7], Message(&KEY_VALUE)),
]);
static KEY_VALUE: Fields = Fields(&[(&[1], Text), (&[2], Message(&ANY_VALUE))]);
static ANY_VALUE: Fields = Fields(&[
    (&[1], Text),
    (&[2, 3], Varint),
    (&[4], Fixed64),
    (&[5], Message(&ARRAY)),
    (&[6], Message(&KEY_VALUE_LIST)),
    (&[7], Bytes),
]);
static ARRAY: Fields = Fields(&[(&[1], Message(&ANY_VALUE))]);
static KEY_VALUE_LIST: Fields = Fields(&[(&[1], Message(&KEY_VALUE))]);

/// Whether a collector can parse these bytes as a `MetricsData`.
pub(crate) fn is_metrics_data(bytes: &[u8]) -> bool {
    fits(bytes, &METRICS_DATA, &(i64::MIN..=i64::MAX), 0)
}

/// Whether a data point of a `MetricsData` is so far from `now_ms` that a collector may refuse its request.
pub(crate) fn has_clock_skew(bytes: &[u8], now_ms: i64) -> bool {
    !fits(
        bytes,
        &METRICS_DATA,
        &(now_ms - CLOCK_SKEW_MAX_MS..=now_ms + CLOCK_SKEW_MAX_MS),
        0,
    )
}

fn fits(message: &[u8], fields: &Fields, times_ms: &RangeInclusive<i64>, depth: usize) -> bool {
    let is_valid = |(number, value)| {
        let Some((_, kind)) = fields
            .0
            .iter()
            .find(|(numbers, _)| numbers.contains(&number))
        else {
            return true;
        };

        match (kind, value) {
            (Message(fields), Value::Bytes(bytes)) => fits(bytes, fields, times_ms, depth + 1),
            (Time, Value::Fixed64(bytes)) => {
                times_ms.contains(&(i64::from_le_bytes(bytes) / 1_000_000))
            }
            (Text, Value::Bytes(bytes)) => str::from_utf8(bytes).is_ok(),
            (Bytes, Value::Bytes(_))
            | (Varint, Value::Varint(_))
            | (Fixed64, Value::Fixed64(_)) => true,
            _ => false,
        }
    };

    depth < DEPTH_MAX && wire::fields(message).is_ok_and(|found| found.into_iter().all(is_valid))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::otlp::field;

    /// Puts bytes into the fields with these numbers, the outermost first.
    fn nested(numbers: &[u64], bytes: &[u8]) -> Vec<u8> {
        numbers
            .iter()
            .rev()
            .fold(bytes.to_vec(), |inner, number| field(*number, &inner))
    }

    #[test]
    fn every_level_of_a_push_is_checked() {
        let name = [1, 2, 2, 1];
        let point = [1, 2, 2, 7, 1];
        let attribute = [1, 2, 2, 5, 1, 7, 2];
        for (numbers, bytes, is_valid) in [
            (&name[..], &b"abc"[..], true),
            (&name, b"\xff", false),
            (&point, b"\x1912345678", true),
            (&point, b"\x191234", false),
            (&point, b"\x18\x01", false),
            (&point, b"\x78\x01", true),
            (&attribute, b"\x0a\x01a", true),
            (&attribute, b"\x0a\x02a", false),
        ] {
            assert_eq!(
                is_metrics_data(&nested(numbers, bytes)),
                is_valid,
                "{numbers:?} {bytes:?}"
            );
        }
    }

    #[test]
    fn point_that_is_minutes_from_the_brokers_clock_is_noticed() {
        const NOW_MS: i64 = 1_800_000_000_000;

        for kind in [5, 7, 9] {
            let skews = [-6, -4, 0, 4, 6].map(|minutes: i64| {
                let time = [
                    &[0x19][..],
                    &((NOW_MS + minutes * 60_000) * 1_000_000).to_le_bytes(),
                ]
                .concat();
                has_clock_skew(&nested(&[1, 2, 2, kind, 1], &time), NOW_MS)
            });

            assert_eq!(skews, [true, false, false, false, true]);
        }
    }

    #[test]
    fn attributes_cannot_nest_without_end() {
        let arrays = |count| nested(&[1, 1, 1, 2], &nested(&[5, 1].repeat(count), b""));
        assert!(is_metrics_data(&arrays(10)) && !is_metrics_data(&arrays(50)));
    }
}
