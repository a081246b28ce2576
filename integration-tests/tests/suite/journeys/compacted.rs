//! Reads what a compacted replica means. Its bytes depend on when its broker has cleaned it.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};

const HEADER_BYTES: usize = 61;
/// Bits in the attributes of a batch.
const CODEC: u8 = 0x07;
const TRANSACTIONAL: u8 = 0x10;
const CONTROL: u8 = 0x20;
/// The key of a marker that commits.
const COMMIT: &[u8] = &[0, 0, 0, 1];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Record<'a> {
    pub(super) offset: i64,
    key: &'a [u8],
    pub(super) value: Option<&'a [u8]>,
}

/// The last committed record of each key that is not deleted. Fails if a transaction lacks its marker.
pub(super) fn live_records(mut log: &[u8]) -> Result<Vec<Record<'_>>> {
    let mut committed = Vec::new();
    let mut open = BTreeMap::<i64, Vec<Record<'_>>>::new();
    while !log.is_empty() {
        let header = log
            .get(..HEADER_BYTES)
            .context("the log ends within a header")?;
        let size = 12 + usize::try_from(i32::from_be_bytes(header[8..12].try_into()?))?;
        let body = log
            .split_off(..size)
            .and_then(|it| it.get(HEADER_BYTES..))
            .context("a batch is incomplete")?;

        let attributes = header[22];
        let producer_id = i64::from_be_bytes(header[43..51].try_into()?);
        ensure!(attributes & CODEC == 0, "a batch is compressed");

        for record in records(i64::from_be_bytes(header[..8].try_into()?), body)
            .context("a record is malformed")?
        {
            if attributes & CONTROL != 0 {
                let ended = open.remove(&producer_id).unwrap_or_default();
                if record.key == COMMIT {
                    committed.extend(ended);
                }
            } else if attributes & TRANSACTIONAL != 0 {
                open.entry(producer_id).or_default().push(record);
            } else {
                committed.push(record);
            }
        }
    }

    ensure!(
        open.is_empty(),
        "the transactions of the producers {:?} have no markers",
        open.keys()
    );

    committed.sort_by_key(|record| (record.key, -record.offset));
    committed.dedup_by_key(|record| record.key);
    committed.retain(|record| record.value.is_some());
    Ok(committed)
}

fn records(base_offset: i64, mut body: &[u8]) -> Option<Vec<Record<'_>>> {
    let mut records = Vec::new();
    while !body.is_empty() {
        // The attributes and the timestamp come first.
        let fields = &mut sized(&mut body)?.get(1..)?;
        varint(fields)?;
        records.push(Record {
            offset: base_offset + varint(fields)?,
            key: sized(fields)?,
            value: sized(fields),
        });
    }

    Some(records)
}

/// Takes a length, and that many bytes. `None` for null.
fn sized<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let size = usize::try_from(varint(bytes)?).ok()?;
    bytes.split_off(..size)
}

fn varint(bytes: &mut &[u8]) -> Option<i64> {
    let last = bytes.iter().position(|byte| byte & 0x80 == 0)?;
    let zigzag = bytes
        .split_off(..=last)?
        .iter()
        .rfold(0, |sum, byte| (sum << 7) | i64::from(byte & 0x7f));
    Some((zigzag >> 1) ^ -(zigzag & 1))
}
