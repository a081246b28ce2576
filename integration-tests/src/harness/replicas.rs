//! Compares the files of the replicas of a partition. Followers may lag, so callers repeat a comparison that fails.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};

use super::compacted::latest;
use crate::log_file::{Batch, HEADER_SIZE, raw_batches};

/// Where a batch has the byte of its attributes with these bits.
const ATTRIBUTES: usize = 22;
const TRANSACTIONAL: u8 = 0x10;
const CONTROL: u8 = 0x20;
/// The key of a marker that commits.
const COMMIT: &[u8] = &[0, 0, 0, 1];

struct Record<'a> {
    offset: i64,
    key: &'a [u8],
    value: Option<&'a [u8]>,
}

/// The offset and the value of the last committed record of each key that is not deleted.
type Live<'a> = BTreeMap<&'a [u8], (i64, &'a [u8])>;

/// Checks that the replicas in these folders have the same bytes.
///
/// # Errors
/// They differ, or cannot be read.
pub fn compare(replicas: &[PathBuf]) -> Result<()> {
    compare_by(replicas, |first, other| first == other)
}

/// Checks that the replicas end with the same bytes. Each removes the segments with deleted records in its own time.
///
/// # Errors
/// They differ, or cannot be read.
pub fn compare_ends(replicas: &[PathBuf]) -> Result<()> {
    compare_by(replicas, |first, other| {
        first.ends_with(other) || other.ends_with(first)
    })
}

fn compare_by(replicas: &[PathBuf], agree: fn(&[u8], &[u8]) -> bool) -> Result<()> {
    let first = raw_batches(&replicas[0])?.concat();
    for replica in &replicas[1..] {
        let other = raw_batches(replica)?.concat();
        ensure!(
            agree(&first, &other),
            "replicas differ: {:?} and {replica:?} have {} and {} bytes, and differ at {:?}",
            replicas[0],
            first.len(),
            other.len(),
            first
                .iter()
                .zip(&other)
                .position(|(one, other)| one != other)
        );
    }

    Ok(())
}

/// Checks that compacted replicas have the same last committed record of each key. Their bytes depend on when each
/// broker has cleaned them. Returns the size of these values in bytes.
///
/// # Errors
/// They differ or cannot be read, or a transaction lacks its marker.
pub fn compare_compacted(replicas: &[PathBuf]) -> Result<usize> {
    let first = raw_batches(&replicas[0])?;
    let expected = live_records(&first).with_context(|| format!("{:?}", replicas[0]))?;

    for replica in &replicas[1..] {
        let other = raw_batches(replica)?;
        let found = live_records(&other).with_context(|| format!("{replica:?}"))?;
        check_same(&expected, &found)
            .with_context(|| format!("{:?} and {replica:?}", replicas[0]))?;
    }

    Ok(expected.values().map(|(_, value)| value.len()).sum())
}

fn check_same(first: &Live<'_>, other: &Live<'_>) -> Result<()> {
    for key in first.keys().chain(other.keys()) {
        let offset = |live: &Live<'_>| live.get(key).map(|(offset, _)| *offset);
        ensure!(
            first.get(key) == other.get(key),
            "replicas differ: the key {} has other latest records, at {:?} and {:?}",
            key.escape_ascii(),
            offset(first),
            offset(other)
        );
    }

    Ok(())
}

fn live_records(batches: &[Vec<u8>]) -> Result<Live<'_>> {
    let mut committed = Vec::new();
    let mut open = BTreeMap::<i64, Vec<Record<'_>>>::new();
    for bytes in batches {
        let batch = Batch::parse(bytes)?;
        ensure!(batch.codec == "none", "a batch is compressed");

        let records = records(batch.base_offset, &bytes[HEADER_SIZE..]);
        for record in records.context("a record is malformed")? {
            if bytes[ATTRIBUTES] & CONTROL != 0 {
                let ended = open.remove(&batch.producer_id).unwrap_or_default();
                if record.key == COMMIT {
                    committed.extend(ended);
                }
            } else if bytes[ATTRIBUTES] & TRANSACTIONAL != 0 {
                open.entry(batch.producer_id).or_default().push(record);
            } else {
                committed.push(record);
            }
        }
    }

    ensure!(
        open.is_empty(),
        "unfinished: the transactions of the producers {:?} have no markers",
        open.keys()
    );

    committed.sort_by_key(|record| record.offset);
    Ok(latest(committed.into_iter().map(|record| {
        (record.key, record.value.map(|value| (record.offset, value)))
    })))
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::harness::verdict;

    const KEY: &[u8] = b"k";
    const ABORT: &[u8] = &[0, 0, 0, 0];

    /// An offset, attributes, a key and a value.
    type Single = (i64, u8, &'static [u8], Option<u8>);

    fn batch(&(offset, attributes, key, value): &Single) -> Vec<u8> {
        let size = |bytes: &[u8]| u8::try_from(2 * bytes.len()).unwrap();
        let value = value.map_or(vec![1], |value| vec![2, value]);
        let record = [&[0, 0, 0, size(key)], key, &value, &[0]].concat();

        let mut header = [0; HEADER_SIZE];
        header[..8].copy_from_slice(&offset.to_be_bytes());
        header[ATTRIBUTES] = attributes;
        [&header[..], &[size(&record)], &record].concat()
    }

    fn check(first: &[Single], other: &[Single]) -> String {
        let first: Vec<_> = first.iter().map(batch).collect();
        let other: Vec<_> = other.iter().map(batch).collect();
        let expected = live_records(&first).unwrap();
        verdict(live_records(&other).and_then(|found| check_same(&expected, &found)))
    }

    #[test]
    fn compacted_replicas_agree_on_the_latest_record_of_each_key() {
        let log = [(0, 0, KEY, Some(1)), (1, 0, KEY, Some(2))];

        assert_eq!(check(&log, &log[1..]), "fine");
        assert_eq!(check(&log, &log[..1]), "replicas differ");
        assert_eq!(check(&log, &[(2, 0, KEY, Some(2))]), "replicas differ");
    }

    #[test]
    fn a_deleted_key_is_in_no_replica() {
        let log = [(0, 0, KEY, Some(1)), (1, 0, KEY, None)];

        assert_eq!(check(&log, &[]), "fine");
        assert_eq!(check(&log, &log[..1]), "replicas differ");
    }

    #[test]
    fn a_record_of_a_transaction_counts_once_it_is_committed() {
        let record = (0, TRANSACTIONAL, KEY, Some(1));
        let marker = |key| (1, TRANSACTIONAL | CONTROL, key, Some(0));

        assert_eq!(check(&[], &[record, marker(ABORT)]), "fine");
        assert_eq!(check(&[], &[record, marker(COMMIT)]), "replicas differ");
        assert_eq!(check(&[], &[record]), "unfinished");
    }
}
