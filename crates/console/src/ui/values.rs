//! Numbers, sizes, rates, times and names as people read them. Integers never pass through a float unless they are
//! sizes.

use std::fmt::Display;
use std::time::Duration;

use chrono::DateTime;
use dohle_model::readable::{counted, rounded_time, size};
use maud::{Markup, Render, html};

/// Stands for a value that does not apply, or that the viewer has no way to learn.
pub(crate) fn absent() -> Markup {
    html! { span.muted { "–" } }
}

/// Stands for a value that the cluster has failed to give. The page says why.
pub(crate) fn unknown() -> Markup {
    html! { span.muted { "unknown" } }
}

/// Shows a value, or [`unknown`].
pub(crate) fn or_unknown(value: Option<impl Render>) -> Markup {
    value.map_or_else(unknown, |value| value.render())
}

/// A count that lacks some of its parts unless `is_complete`. A zero then says nothing.
pub(crate) fn at_least(count: usize, is_complete: bool) -> Markup {
    html! { @if is_complete { (number(count)) } @else if count == 0 { (unknown()) } @else { "≥ " (number(count)) } }
}

/// A finding as the beginning of a sentence.
pub(crate) fn capitalized(finding: impl Display) -> String {
    let mut text = finding.to_string();
    if let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    text
}

/// Shows a value, or [`absent`]: `or_absent(lag.map(number))`.
pub(crate) fn or_absent(value: Option<impl Render>) -> Markup {
    value.map_or_else(absent, |value| value.render())
}

/// A name that someone else chose. It cannot turn the direction of the text around it, and is visible even if it is
/// blank.
pub(crate) fn name(text: &str) -> Markup {
    html! {
        @if text.is_empty() { em.muted { "(empty)" } }
        @else if text.trim().is_empty() { em.muted { (format!("{text:?}")) } }
        @else { bdi { (text) } }
    }
}

/// An offset, an id, an address, a path or a setting: exact, in a fixed-width font, to be copied.
pub(crate) fn literal(value: impl Display) -> Markup {
    html! { code { (value.to_string()) } }
}

/// An integer of any type, exact, with separators: `1,234,567`.
pub(crate) fn number(integer: impl Display) -> Markup {
    grouped(&integer.to_string()).render()
}

/// A number with a noun whose plural ends in "s": `1 topic`, `1,200 topics`.
pub(crate) fn count(integer: impl Display, noun: &str) -> String {
    counted(grouped(&integer.to_string()), noun)
}

pub(super) fn grouped(integer: &str) -> String {
    let digits = integer.trim_start_matches('-');
    let mut text = integer[..integer.len() - digits.len()].to_owned();
    for (index, digit) in digits.char_indices() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }

        text.push(digit);
    }

    text
}

/// A size in decimal units, as `dohle status` prints it: `1.2 MB`. A negative size is [`absent`].
pub(crate) fn bytes(size_bytes: impl TryInto<u64>) -> Markup {
    or_absent(size_bytes.try_into().ok().map(size))
}

/// Bytes per second: `1.2 MB/s`.
pub(crate) fn byte_rate(per_second: f64) -> Markup {
    html! { (bytes_text(per_second)) "/s" }
}

/// Records or requests per second: `0.3/s`, `12k/s`.
pub(crate) fn rate(per_second: f64) -> Markup {
    html! { (compact_text(per_second)) "/s" }
}

/// A [`rate`] with its noun: `12k records/s`.
pub(crate) fn record_rate(per_second: f64) -> Markup {
    html! { (compact_text(per_second)) " records/s" }
}

pub(super) fn bytes_text(size_bytes: f64) -> String {
    size(size_bytes.round() as u64)
}

/// Divides by 1,000 until at most three digits are left, and keeps one decimal of values below ten.
pub(super) fn compact_text(mut value: f64) -> String {
    let units = ["", "k", "M", "G", "T", "P", "E"];
    let mut unit = 0;
    while value >= 999.5 && unit + 1 < units.len() {
        value /= 1000.0;
        unit += 1;
    }

    if value > 0.0 && value < 0.05 {
        return format!("<0.1{}", units[unit]);
    }

    let digits = if value < 9.95 {
        format!("{value:.1}")
    } else {
        format!("{value:.0}")
    };
    format!("{}{}", digits.trim_end_matches(".0"), units[unit])
}

/// A length of time in its two largest units: `250 ms`, `42 s`, `3 min 5 s`, `7 d`.
pub(crate) fn duration(length: Duration) -> Markup {
    rounded_time(length).render()
}

/// A [`duration`] in milliseconds. A negative one is [`absent`].
pub(crate) fn duration_ms(milliseconds: i64) -> Markup {
    or_absent(
        u64::try_from(milliseconds)
            .ok()
            .map(Duration::from_millis)
            .map(duration),
    )
}

/// Milliseconds since 1970 as `2026-03-01 12:00:05 UTC`. A negative time is [`absent`].
pub(crate) fn time(timestamp_ms: i64) -> Markup {
    formatted_time(timestamp_ms, "%Y-%m-%d %H:%M:%S UTC")
}

/// A [`time`] with milliseconds and without the zone, for a column whose heading says "UTC".
pub(crate) fn precise_time(timestamp_ms: i64) -> Markup {
    formatted_time(timestamp_ms, "%Y-%m-%d %H:%M:%S%.3f")
}

fn formatted_time(timestamp_ms: i64, format: &str) -> Markup {
    if timestamp_ms < 0 {
        return absent();
    }
    html! { span.time title={ (timestamp_ms) " ms since 1970" } { (time_text(timestamp_ms, format)) } }
}

/// Formats a time. A time that no calendar reaches, which a producer may well set, is shown as its number.
pub(super) fn time_text(timestamp_ms: i64, format: &str) -> String {
    DateTime::from_timestamp_millis(timestamp_ms).map_or_else(
        || timestamp_ms.to_string(),
        |time| time.format(format).to_string(),
    )
}

/// A past time as `3 min ago`, with the [`time`] as a tooltip. A negative time is [`absent`].
pub(crate) fn ago(timestamp_ms: i64, now_ms: i64) -> Markup {
    if timestamp_ms < 0 {
        return absent();
    }

    let seconds = u64::try_from(now_ms.saturating_sub(timestamp_ms) / 1000).unwrap_or(0);
    let unit = [86_400, 3600, 60]
        .into_iter()
        .find(|unit| seconds >= *unit)
        .unwrap_or(1);
    html! {
        span.time title=(time_text(timestamp_ms, "%Y-%m-%d %H:%M:%S UTC")) {
            @if seconds == 0 { "just now" } @else { (duration(Duration::from_secs(seconds - seconds % unit))) " ago" }
        }
    }
}

/// Values with commas between them, or [`absent`] if there are none.
pub(crate) fn list(values: impl IntoIterator<Item: Render>) -> Markup {
    let mut values = values.into_iter();
    or_absent(
        values
            .next()
            .map(|first| html! { (first) @for value in values { ", " (value) } }),
    )
}

/// Milliseconds since 1970 as `12:05 UTC`.
pub(crate) fn time_of_day(timestamp_ms: i64) -> String {
    time_text(timestamp_ms, "%H:%M UTC")
}
