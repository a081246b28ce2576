//! Everything that clients have observed, and whether it is consistent. A request without a response may have been
//! carried out or not.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{Display, Write as _};
use std::sync::Mutex;
use std::time::Duration;

#[derive(Default)]
struct Observed {
    /// Every value that a producer has sent.
    sent: BTreeSet<String>,
    acknowledged: BTreeMap<i64, String>,
    read: BTreeMap<i64, String>,
}

/// The observations of all clients. Panics at the first contradiction.
#[derive(Default)]
pub(crate) struct History {
    partitions: Mutex<BTreeMap<i32, Observed>>,
    events: Mutex<String>,
}

impl History {
    fn with<T>(&self, partition: i32, act: impl FnOnce(&mut Observed) -> T) -> T {
        act(self.partitions.lock().unwrap().entry(partition).or_default())
    }

    /// Adds a line to the list of events, by which two runs are compared.
    pub(crate) fn note(&self, time: Duration, event: impl Display) {
        tracing::debug!("{event}");
        writeln!(self.events.lock().unwrap(), "{:>8} ms  {event}", time.as_millis()).unwrap();
    }

    /// All events, one per line.
    pub(crate) fn events(&self) -> String {
        self.events.lock().unwrap().clone()
    }

    /// A producer begins to send a value. Values are unique.
    pub(crate) fn sent(&self, partition: i32, value: &str) {
        let is_new = self.with(partition, |observed| observed.sent.insert(value.to_owned()));
        assert!(is_new, "{value} was sent before");
    }

    /// A leader has acknowledged a value.
    pub(crate) fn acknowledged(&self, partition: i32, offset: i64, value: &str) {
        self.with(partition, |observed| {
            let before = observed.acknowledged.insert(offset, value.to_owned());
            assert_eq!(before, None, "partition {partition}: offset {offset} was assigned again, to {value}");
            let read = observed.read.get(&offset);
            assert!(
                read.is_none_or(|read| read == value),
                "partition {partition}: {value} was acknowledged at offset {offset}, but consumers read {read:?} there"
            );
        });
    }

    /// A consumer has read a value.
    pub(crate) fn read(&self, partition: i32, offset: i64, value: &str) {
        self.with(partition, |observed| {
            assert!(observed.sent.contains(value), "partition {partition}: {value} at offset {offset} was never sent");
            let known = observed.read.get(&offset).or_else(|| observed.acknowledged.get(&offset));
            assert!(
                known.is_none_or(|known| known == value),
                "partition {partition}: offset {offset} changed from {known:?} to {value}"
            );
            observed.read.insert(offset, value.to_owned());
        });
    }

    /// Compares the final content of a partition with all observations.
    pub(crate) fn check(&self, partition: i32, offsets: impl Iterator<Item = i64>, content: &[(i64, String)]) {
        self.with(partition, |observed| {
            let mut values = BTreeSet::new();
            for (expected, (offset, value)) in offsets.zip(content) {
                assert_eq!(*offset, expected, "partition {partition}: offsets have a gap");
                assert!(observed.sent.contains(value), "partition {partition}: {value} was never sent");
                assert!(values.insert(value), "partition {partition}: {value} at offset {offset} is a duplicate");
            }
            let content: BTreeMap<i64, &String> = content.iter().map(|(offset, value)| (*offset, value)).collect();
            for (kind, expected) in [("acknowledged", &observed.acknowledged), ("read", &observed.read)] {
                for (offset, value) in expected {
                    let found = content.get(offset);
                    assert_eq!(found, Some(&value), "partition {partition}: offset {offset} was {kind}");
                }
            }
        });
    }

    /// The number of acknowledged values.
    pub(crate) fn acknowledged_count(&self) -> usize {
        self.partitions.lock().unwrap().values().map(|observed| observed.acknowledged.len()).sum()
    }
}
