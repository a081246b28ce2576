//! The numbers and times in the explanations that the console and `dohle status` share.

use std::fmt::Display;
use std::time::Duration;

/// The number of items that a finding names.
const NAMED_MAX: usize = 5;

/// A noun with the first of its items, such as "brokers 1, 2".
#[must_use]
pub fn named(noun: &str, items: &[impl ToString]) -> String {
    let first = Vec::from_iter(items.iter().take(NAMED_MAX).map(ToString::to_string)).join(", ");
    match items.len() {
        1 => format!("{noun} {first}"),
        ..=NAMED_MAX => format!("{noun}s {first}"),
        count => format!("{noun}s {first} and {} more", count - NAMED_MAX),
    }
}

/// A number with its noun, such as "1 topic" or "2 topics".
pub fn counted<N: Display + PartialEq + From<u8>>(number: N, noun: &str) -> String {
    format!("{number} {noun}{}", if number == N::from(1) { "" } else { "s" })
}

/// A time in the largest unit that leaves at least the number 2, rounded down.
#[must_use]
pub fn rounded_time(time: Duration) -> String {
    match time.as_secs() {
        0..2 => format!("{} ms", time.as_millis()),
        seconds @ 2..120 => format!("{seconds} s"),
        seconds @ 120..7200 => format!("{} min", seconds / 60),
        seconds @ 7200..172_800 => format!("{} h", seconds / 3600),
        seconds => format!("{} days", seconds / 86_400),
    }
}
