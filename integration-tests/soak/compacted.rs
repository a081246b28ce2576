//! The model of a partition of the compacted topic. The number of a record determines its key, and whether it is a
//! tombstone. Some keys are updated again and again, some are deleted for good, and the first ones stay as they are.

use std::collections::BTreeMap;

use anyhow::{Result, bail};

/// The number of records between two updates of a key. It is a multiple of three.
const BETWEEN_UPDATES: u64 = 150;
/// The number of records between a key's value and its tombstone. It is one more than a multiple of three.
const LIFE: u64 = 31;

/// The key of a record, and the number in its value unless it is a tombstone.
pub(crate) type Entry = (u64, Option<u64>);

/// The record with this number.
pub(crate) fn entry(number: u64) -> Entry {
    match number % 3 {
        0 => (number % BETWEEN_UPDATES, Some(number)),
        2 if number > LIFE => (number - LIFE, None),
        _ => (number, Some(number)),
    }
}

/// The number of the latest record of each key that is not deleted.
fn latest(entries: impl IntoIterator<Item = Entry>) -> BTreeMap<u64, u64> {
    let mut latest = BTreeMap::new();
    for (key, number) in entries {
        match number {
            Some(number) => latest.insert(key, number),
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
pub(crate) fn check(reading: &[Entry], sent: u64) -> Result<Option<u64>> {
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
    use crate::ledger::tests::verdict;

    #[test]
    fn compaction_removes_only_what_is_replaced() {
        let without = |removed: &[u64], sent| {
            let kept = (0..=180).filter(|number| !removed.contains(number));
            verdict(check(&kept.map(entry).collect::<Vec<_>>(), sent))
        };
        assert_eq!(without(&[0, 1, 1 + LIFE], 181), "fine");
        assert_eq!(without(&[1 + LIFE], 181), "revived");
        assert_eq!(without(&[2], 1000), "lost");
        assert_eq!(without(&[BETWEEN_UPDATES], 181), "lost");
        assert_eq!([without(&[33], 183), without(&[33], 184)], ["lost", "fine"]);
        assert_eq!(
            verdict(check(&[0, 1, 1].map(entry), 2)),
            "doubled or reordered"
        );
    }
}
