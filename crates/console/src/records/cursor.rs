//! Where reading goes on in each partition. It is part of an address, so the server keeps nothing between two pages.

use std::collections::BTreeMap;
use std::fmt::{self, Display};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

/// For each partition, the bound between the offsets that were read and the others. A partition that it lacks is read
/// from the beginning of the selection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cursor(pub(super) BTreeMap<i32, i64>);

impl Cursor {
    /// Reads what [`Display`] writes.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        let mut rest = &bytes[..];

        let mut bounds = BTreeMap::new();
        let mut partition = 0_i64;
        let mut bound = 0_i64;
        for _ in 0..take_number(&mut rest)? {
            partition = partition.checked_add(take_number(&mut rest)?)?;

            for _ in 0..take_number(&mut rest)? {
                bound = bound
                    .checked_add(take_number(&mut rest)?)
                    .filter(|bound| *bound >= 0)?;
                bounds.insert(i32::try_from(partition).ok()?, bound);
                partition += 1;
            }
        }

        rest.is_empty().then_some(Self(bounds))
    }
}

/// Writes runs of consecutive partitions, and the differences between their bounds, because proxies limit the length of
/// an address. The counts reveal an address that was cut.
impl Display for Cursor {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bounds: Vec<(i64, i64)> = self
            .0
            .iter()
            .map(|(partition, bound)| (i64::from(*partition), *bound))
            .collect();
        let runs: Vec<&[(i64, i64)]> = bounds
            .chunk_by(|first, second| first.0 + 1 == second.0)
            .collect();

        let count = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        let mut bytes = Vec::new();
        let mut next_partition = 0;
        let mut last_bound = 0;
        put_number(&mut bytes, count(runs.len()));

        for run in runs {
            put_number(&mut bytes, run[0].0 - next_partition);
            put_number(&mut bytes, count(run.len()));

            for &(partition, bound) in run {
                put_number(&mut bytes, bound - last_bound);
                next_partition = partition + 1;
                last_bound = bound;
            }
        }

        formatter.write_str(&URL_SAFE_NO_PAD.encode(bytes))
    }
}

/// Appends a zigzag-encoded integer of variable length.
fn put_number(bytes: &mut Vec<u8>, number: i64) {
    let mut rest = ((number << 1) ^ (number >> 63)).cast_unsigned();
    while rest >= 0x80 {
        bytes.push(rest.to_le_bytes()[0] | 0x80);
        rest >>= 7;
    }

    bytes.push(rest.to_le_bytes()[0]);
}

fn take_number(bytes: &mut &[u8]) -> Option<i64> {
    let length = bytes.iter().take(10).position(|byte| *byte < 0x80)? + 1;
    let (digits, rest) = bytes.split_at(length);
    *bytes = rest;

    let number = digits.iter().rev().fold(0_u64, |number, digit| {
        (number << 7) | u64::from(digit & 0x7f)
    });
    Some((number >> 1).cast_signed() ^ -(number & 1).cast_signed())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cursor_survives_an_address_unless_that_is_cut() {
        let cursor = Cursor(BTreeMap::from([
            (0, 5),
            (1, i64::MAX),
            (2, 0),
            (7, 9_007_199_254_740_993),
            (i32::MAX, 1),
        ]));

        let text = cursor.to_string();
        assert_eq!(Cursor::parse(&text), Some(cursor));

        for length in 0..text.len() {
            assert_eq!(Cursor::parse(&text[..length]), None, "{length}");
        }

        assert_eq!(
            Cursor::parse(&Cursor::default().to_string()),
            Some(Cursor::default())
        );
    }

    #[test]
    fn cursor_of_a_thousand_partitions_passes_a_proxy() {
        let bounds = (0..1000).map(|partition| {
            (
                partition,
                5_000_000_000 + i64::from(partition % 2) * 100_000_000,
            )
        });

        assert!(Cursor(bounds.collect()).to_string().len() < 6000);
    }
}
