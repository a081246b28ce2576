//! Records of consumer, share and streams groups whose id another group has taken over without writing their
//! tombstones.
//!
//! Earlier releases left such records in adopted logs. They stay hidden by the successor's record until compaction
//! removes that. Then Apache Kafka finds two owners of a partition, or a group of two kinds, and cannot load the log
//! any more.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use dohle_protocol::records::group::GroupMetadataKey;
use dohle_protocol::{Message as _, Reader, Writer};

/// The key of a record, and its value or `None` for a tombstone.
pub type RawRecord = (Bytes, Option<Bytes>);

/// The record types of one kind of group.
#[derive(Debug, PartialEq, Eq)]
struct RecordTypes {
    /// All types, in the order in which Kafka expects tombstones.
    types: &'static [i16],
    /// The types with the epochs of the target and of the group. Kafka only ends a group with both tombstones.
    epochs: &'static [i16],
}

const CLASSIC: RecordTypes = RecordTypes {
    types: &[GroupMetadataKey::TYPE],
    epochs: &[],
};
const CONSUMER: RecordTypes = RecordTypes {
    types: &[8, 7, 6, 5, 16, 4, 3],
    epochs: &[6, 3],
};
const SHARE: RecordTypes = RecordTypes {
    types: &[14, 13, 12, 10, 9, 15, 11],
    epochs: &[12, 11],
};
const STREAMS: RecordTypes = RecordTypes {
    types: &[22, 21, 20, 19, 18, 17, 23],
    epochs: &[20, 17],
};
const GROUP_TYPES: [&RecordTypes; 4] = [&CLASSIC, &CONSUMER, &SHARE, &STREAMS];

fn record_types_of(key: &[u8]) -> Option<&'static RecordTypes> {
    let record_type = i16::from_be_bytes(*key.first_chunk()?);
    GROUP_TYPES
        .into_iter()
        .find(|kind| kind.types.contains(&record_type))
}

fn key_of(record_type: i16, group_id: &str) -> Bytes {
    let mut key = Writer::new();
    key.int16(record_type);
    key.string(group_id, false);
    key.into_bytes()
}

/// The records of one group id that have no tombstone.
#[derive(Debug, Default)]
struct Records {
    /// The keys and values of the group that has the id now.
    current: BTreeMap<Bytes, Bytes>,
    /// The keys of earlier groups with this id.
    stale: BTreeSet<Bytes>,
}

impl Records {
    fn kind(&self) -> Option<&'static RecordTypes> {
        record_types_of(self.current.keys().next()?)
    }
}

/// Finds the stale records in one partition of `__consumer_offsets`.
#[derive(Debug, Default)]
pub struct StaleRecords(BTreeMap<String, Records>);

impl StaleRecords {
    /// Takes note of the next record of the log. Offsets, unknown types and malformed keys are ignored.
    pub fn note(&mut self, key: &Bytes, value: Option<&Bytes>) {
        let Some(kind) = record_types_of(key) else {
            return;
        };

        // All keys start with the group's id.
        let Ok(GroupMetadataKey { group }) =
            GroupMetadataKey::decode(&mut Reader::new(&key.slice(2..)), 0)
        else {
            return;
        };

        let records = self.0.entry(group.clone()).or_default();
        // The tombstone of a classic group ends a group of any kind.
        if (value.is_some() || *kind == CLASSIC) && records.kind() != Some(kind) {
            records
                .stale
                .extend(std::mem::take(&mut records.current).into_keys());
        }

        records.stale.remove(key);

        // Copies, because the originals are parts of a large buffer.
        match value {
            Some(value) => records
                .current
                .insert(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)),
            None => records.current.remove(key),
        };

        if records.current.is_empty() && records.stale.is_empty() {
            self.0.remove(&group);
        }
    }

    /// The groups that have stale records, each with the records to append. These leave the current group as it is.
    pub fn repairs(&self) -> impl Iterator<Item = (&str, Vec<RawRecord>)> {
        self.0
            .iter()
            .filter(|(_, records)| !records.stale.is_empty())
            .map(|(group_id, records)| {
                let mut repair = tombstones(group_id, records.stale.clone());
                repair.extend(
                    records
                        .current
                        .iter()
                        .map(|(key, value)| (key.clone(), Some(value.clone()))),
                );
                (group_id.as_str(), repair)
            })
    }
}

/// The tombstones for `keys`. Kafka fails at a tombstone for another kind of group than the current one. So the first
/// record ends that group, whatever it is.
fn tombstones(group_id: &str, mut keys: BTreeSet<Bytes>) -> Vec<RawRecord> {
    keys.insert(key_of(GroupMetadataKey::TYPE, group_id));

    let mut records = Vec::new();
    for kind in GROUP_TYPES {
        if keys.iter().any(|key| record_types_of(key) == Some(kind)) {
            keys.extend(
                kind.epochs
                    .iter()
                    .map(|record_type| key_of(*record_type, group_id)),
            );
        }

        for record_type in kind.types {
            let of_type = keys
                .iter()
                .filter(|key| key.starts_with(&record_type.to_be_bytes()));
            records.extend(of_type.map(|key| (key.clone(), None)));
        }
    }

    records
}
