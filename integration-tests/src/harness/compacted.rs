//! The model of a partition of a compacted topic. The number of a record determines its key, and whether it is a
//! tombstone. Some keys are updated again and again, some are deleted for good, and the first ones stay as they are.

use std::collections::BTreeMap;

use anyhow::{Result, bail};

/// The number of records between two updates of a key. It is a multiple of three.
const BETWEEN_UPDATES: u64 = 150;
/// The number of records between a key's value and its tombstone. It is one more than a multiple of three.
const LIFE: u64 = 31;

/// The key of a record, and the number in its value unless it is a tombstone.
pub type Entry = (u64, Option<u64>);

/// The record with this number.
#[must_use]
pub fn entry(number: u64) -> Entry {
    match number % 3 {
        0 => (number % BETWEEN_UPDATES, Some(number)),
        2 if number > LIFE => (number - LIFE, None),
        _ => (number, Some(number)),
    }
}

/// The latest value of each key that is not deleted. It does not depend on how far a log has been compacted.
pub fn latest<K: Ord, V>(entries: impl IntoIterator<Item = (K, Option<V>)>) -> BTreeMap<K, V> {
    let mut latest = BTreeMap::new();
    for (key, value) in entries {
        match value {
            Some(value) => latest.insert(key, value),
            None => latest.remove(&key),
        };
    }

    latest
}

/// Compares a reading of the whole partition with the model, and returns the number of its last value. `sent` is the
/// number of records that were sent until the reading had ended.
///
/// # Errors
/// The violation.
pub(super) fn check(reading: &[Entry], sent: u64) -> Result<Option<u64>> {
    let last_value = reading
        .iter()
        .enumerate()
        .rev()
        .find_map(|(index, (_, number))| Some((index, (*number)?)));
    let Some((index, last)) = last_value else {
        return Ok(None);
    };

    let numbers: Vec<u64> = reading.iter().filter_map(|(_, number)| *number).collect();
    if let Some(pair) = numbers.windows(2).find(|pair| pair[0] >= pair[1]) {
        bail!(
            "doubled or reordered: number {} follows {}",
            pair[1],
            pair[0]
        );
    }

    let found = latest(reading[..=index].iter().copied());
    let expected = latest((0..=last).map(entry));
    if let Some((key, number)) = found.iter().find(|(key, _)| !expected.contains_key(key)) {
        bail!(
            "revived: the deleted key {key} has the value {number}, in a log that goes on to {last}"
        );
    }

    // Compaction may have removed a record for the sake of one that came after the end of the reading.
    let is_replaced = |key: u64| (last + 1..sent).any(|later| entry(later).0 == key);
    if let Some((key, number)) = expected
        .iter()
        .find(|(key, it)| found.get(key) != Some(it) && !is_replaced(**key))
    {
        bail!(
            "lost: key {key} has {:?} instead of {number}, in a log that goes on to {last}",
            found.get(key)
        );
    }

    Ok(Some(last))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::harness::verdict;

    /// The verdict on the records up to number 180, once these are gone.
    fn without(removed: &[u64], sent: u64) -> String {
        let kept = (0..=180).filter(|number| !removed.contains(number));
        verdict(check(&kept.map(entry).collect::<Vec<_>>(), sent))
    }

    #[test]
    fn compaction_removes_only_what_is_replaced() {
        assert_eq!(without(&[0, 1, 1 + LIFE], 181), "fine");
        assert_eq!(without(&[2], 1000), "lost");
        assert_eq!(without(&[BETWEEN_UPDATES], 181), "lost");
    }

    #[test]
    fn a_record_may_be_replaced_by_one_that_the_reading_lacks() {
        assert_eq!([without(&[33], 183), without(&[33], 184)], ["lost", "fine"]);
    }

    #[test]
    fn a_tombstone_does_not_go_before_its_value() {
        assert_eq!(without(&[1 + LIFE], 181), "revived");
    }

    #[test]
    fn the_numbers_rise() {
        let checked = check(&[0, 1, 1].map(entry), 2);
        assert_eq!(verdict(checked), "doubled or reordered");
    }
}
