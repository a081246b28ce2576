//! Compares the keys of a partition that the two sides have compacted differently.
//!
//! A record may be missing on one side only if it was aborted, replaced or deleted. So each key must end with the same
//! committed record on both sides, or with none.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};
use std::ops::{Range, RangeInclusive};

use dohle_protocol::ErrorCode;
use dohle_protocol::record_batch::Record;
use tokio::time::{Instant, sleep};

use super::batches::unpack;
use super::logs::{FETCH_BYTES_MAX, PATIENCE, read, stalled};
use super::{POLL, SIDES};
use crate::admin::only;
use crate::errors::ClientError;
use crate::fetcher::{FetchPosition, IsolationLevel, TopicReader, TransactionOutcome};

/// The number of keys in one table, which take about 40 MB. A partition with more is read several times.
const KEYS_MAX: usize = 1_000_000;
/// How often new records are read, because compaction may in turn replace the record that has replaced a key.
const TAIL_READS: usize = 3;
const ABSENT: i64 = -1;

/// The current record of a key on one side, which the other side lacks or has deleted.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct LoneRecord {
    pub(super) side: &'static str,
    pub(super) offset: i64,
}

/// The offset of the current record on each side, for the keys whose hashes lie in a range. The range shrinks to keep
/// their number within a limit.
struct LiveKeys {
    hashes: RangeInclusive<u64>,
    offsets: BTreeMap<u64, [i64; 2]>,
    keys_max: usize,
}

impl LiveKeys {
    fn new(first_hash: u64, keys_max: usize) -> Self {
        Self {
            hashes: first_hash..=u64::MAX,
            offsets: BTreeMap::new(),
            keys_max,
        }
    }

    fn add(&mut self, side: usize, record: &Record) {
        let Some(hash) = hash_of(record).filter(|hash| self.hashes.contains(hash)) else {
            return;
        };

        let offsets = self.offsets.entry(hash).or_insert([ABSENT; 2]);
        offsets[side] = if record.value.is_some() {
            record.offset
        } else {
            ABSENT
        };

        if *offsets == [ABSENT; 2] {
            self.offsets.remove(&hash);
        }

        if self.offsets.len() > self.keys_max
            && let Some((last, _)) = self.offsets.pop_last()
        {
            self.hashes = *self.hashes.start()..=last - 1;
        }
    }

    /// Leaves out the key of a record that is newer than the compared ones.
    fn excuse(&mut self, record: &Record) {
        if let Some(hash) = hash_of(record) {
            self.offsets.remove(&hash);
        }
    }

    fn lone_record(&self) -> Option<LoneRecord> {
        let offsets = self
            .offsets
            .values()
            .find(|[original, copy]| original != copy)?;
        let side = usize::from(offsets[1] > offsets[0]);

        Some(LoneRecord {
            side: SIDES[side],
            offset: offsets[side],
        })
    }

    /// An empty table for the keys that have not fitted.
    fn successor(&self) -> Option<Self> {
        Some(Self::new(self.hashes.end().checked_add(1)?, self.keys_max))
    }
}

fn hash_of(record: &Record) -> Option<u64> {
    let mut hasher = DefaultHasher::new();
    hasher.write(record.key.as_ref()?);
    Some(hasher.finish())
}

/// Finds a key that ends differently within `range`, which must lie below both last stable offsets.
pub(super) async fn find_lone_record(
    readers: &mut [TopicReader; 2],
    partition: i32,
    range: Range<i64>,
) -> Result<Option<LoneRecord>, ClientError> {
    let mut next = Some(LiveKeys::new(0, KEYS_MAX));
    while let Some(mut keys) = next {
        for (side, reader) in readers.iter_mut().enumerate() {
            scan(reader, partition, range.clone(), &mut |record| {
                keys.add(side, record)
            })
            .await?;
        }

        let mut tails = [range.end; 2];
        for side in [0, 1].repeat(TAIL_READS) {
            if keys.lone_record().is_none() {
                break;
            }

            let end = stable_end(&readers[side], partition)
                .await?
                .max(tails[side]);
            scan(
                &mut readers[side],
                partition,
                tails[side]..end,
                &mut |record| keys.excuse(record),
            )
            .await?;

            tails[side] = end;
        }

        if let Some(record) = keys.lone_record() {
            return Ok(Some(record));
        }

        next = keys.successor();
    }

    Ok(None)
}

/// The last stable offset.
pub(super) async fn stable_end(reader: &TopicReader, partition: i32) -> Result<i64, ClientError> {
    only(
        reader
            .end_offsets(&[partition], IsolationLevel::ReadCommitted)
            .await,
    )
}

/// Visits the committed records in a range.
async fn scan(
    reader: &mut TopicReader,
    partition: i32,
    mut range: Range<i64>,
    visit: &mut dyn FnMut(&Record),
) -> Result<(), ClientError> {
    let isolation_level = IsolationLevel::ReadCommitted;
    let mut advanced_at = Instant::now();
    while !range.is_empty() {
        let position = FetchPosition {
            partition,
            offset: range.start,
            size_bytes_max: FETCH_BYTES_MAX,
            isolation_level,
        };

        let stretch = match only(read(reader, &[position]).await?) {
            Ok(stretch) if stretch.end > range.start => stretch,
            Err(error) if !error.is_transient() => return Err(error),
            other if advanced_at.elapsed() > PATIENCE => {
                return Err(other.err().unwrap_or_else(stalled));
            }
            _ => {
                sleep(POLL).await;
                continue;
            }
        };

        for batch in &stretch.batches {
            if batch.header.is_control() || batch.outcome == Some(TransactionOutcome::Aborted) {
                continue;
            }

            let records = unpack(batch).map_err(|error| {
                let text = format!(
                    "The batch at offset {} is invalid: {error}.",
                    batch.header.base_offset
                );
                ClientError::refused(ErrorCode::InvalidRecord.code(), Some(&text))
            })?;

            records
                .iter()
                .filter(|record| range.contains(&record.offset))
                .for_each(&mut *visit);
        }

        range.start = stretch.end;
        advanced_at = Instant::now();
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A letter sets its key, a capital deletes it, and a dot is a record that is missing.
    fn records(log: &str) -> impl Iterator<Item = Record> {
        (0..)
            .zip(log.bytes())
            .filter(|(_, letter)| *letter != b'.')
            .map(|(offset, letter)| Record {
                offset,
                timestamp: 0,
                key: Some(vec![letter.to_ascii_lowercase()].into()),
                value: letter.is_ascii_lowercase().then(|| "value".into()),
                headers: Vec::new(),
            })
    }

    fn lone(logs: [&str; 2], later: &str) -> Option<(&'static str, i64)> {
        let mut keys = LiveKeys::new(0, 2);
        loop {
            for (side, log) in logs.iter().enumerate() {
                records(log).for_each(|record| keys.add(side, &record));
            }

            assert!(keys.offsets.len() <= 2);

            records(later).for_each(|record| keys.excuse(&record));

            if let Some(LoneRecord { side, offset }) = keys.lone_record() {
                return Some((side, offset));
            }

            keys = keys.successor()?;
        }
    }

    #[test]
    fn replaced_and_deleted_records_may_be_missing() {
        assert_eq!(lone(["..a.c", "abaBc"], ""), None);
        assert_eq!(lone([".b", "ab"], "a"), None);
    }

    #[test]
    fn missed_tombstone_and_missed_value_are_found() {
        assert_eq!(lone([".b.", "ab."], ""), Some(("the mirror", 0)));
        assert_eq!(lone(["abA", "ab."], ""), Some(("the mirror", 0)));
        assert_eq!(lone(["aba", "ab."], "b"), Some(("the source", 2)));
    }

    #[test]
    fn each_key_is_compared_although_few_fit() {
        let log = "abcdefghi";
        for (offset, key) in (0..).zip(log.chars()) {
            assert_eq!(
                lone([log, &log.replace(key, ".")], ""),
                Some(("the source", offset))
            );
        }
    }
}
