//! The streams groups of an adopted log. They are not served, and stay in the log until another group takes their id.

use std::collections::{BTreeMap, BTreeSet};

use crate::records::GroupRecord;
use crate::stale_records::{RawRecord, StaleRecords};

/// The tombstones of each such group, by its id.
#[derive(Debug, Default)]
pub(crate) struct UnservedGroups(BTreeMap<String, Vec<RawRecord>>);

impl UnservedGroups {
    pub(crate) fn new(loaded: StaleRecords) -> Self {
        Self(loaded.into_unserved())
    }

    /// Puts the tombstones of the groups whose ids the records of a decision take over in front of these records.
    pub(crate) fn displace(&self, records: &mut Vec<GroupRecord>) {
        if self.0.is_empty() {
            return;
        }
        let claimed: BTreeSet<&str> = records.iter().filter_map(GroupRecord::claimed_id).collect();
        let tombstones: Vec<_> = claimed.into_iter().filter_map(|id| self.0.get(id)).flatten().cloned().collect();
        records.splice(..0, tombstones.into_iter().map(GroupRecord::Raw));
    }

    /// Forgets the group whose id a record in the log has taken over.
    pub(crate) fn apply(&mut self, record: &GroupRecord) {
        if let Some(group_id) = record.claimed_id() {
            self.0.remove(group_id);
        }
    }
}
