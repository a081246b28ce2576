//! The numbers and times in the explanations that the console and `dohle status` share.

pub use dohle_model::readable::{counted, rounded_time};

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
