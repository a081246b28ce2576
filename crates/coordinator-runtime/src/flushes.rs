//! Which parts of a shard's state rest on records that may not be on all disks yet.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

/// The part of the state that a flush protects, such as a group. Subjects with the same hash merely wait for each
/// other's flushes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FlushSubject(u64);

impl FlushSubject {
    pub(crate) fn new(key: &(impl Hash + ?Sized)) -> Self {
        let mut hasher = DefaultHasher::new();
        key.hash(&mut hasher);

        Self(hasher.finish())
    }
}

/// The flushes whose end the shard has not seen. A subject stays here when its callers time out, so that their
/// retries wait, too.
#[derive(Debug)]
pub(crate) struct PendingFlushes {
    /// For each subject, the offset after its last record that must be flushed.
    end_offsets: BTreeMap<FlushSubject, i64>,
    /// Whether a flush that an earlier leader has asked for may still be running. Its subject is unknown.
    may_have_inherited: bool,
}

impl PendingFlushes {
    /// The state of a shard that was just loaded.
    pub(crate) fn inherited() -> Self {
        Self {
            end_offsets: BTreeMap::new(),
            may_have_inherited: true,
        }
    }

    pub(crate) fn add(&mut self, subject: FlushSubject, end_offset: i64) {
        self.end_offsets.insert(subject, end_offset);
    }

    pub(crate) fn may_include(&self, subject: FlushSubject) -> bool {
        self.may_have_inherited || self.end_offsets.contains_key(&subject)
    }

    /// Notes that all flushes below `end_offset` have ended, which is at or after the end of the loaded log.
    pub(crate) fn finish_below(&mut self, end_offset: i64) {
        self.may_have_inherited = false;
        self.end_offsets.retain(|_, end| *end > end_offset);
    }
}
