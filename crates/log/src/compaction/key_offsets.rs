//! The latest offset of each key in a range of a log, in a table of bounded size.
//!
//! A key is represented by 88 bits of its hash, and an offset by its distance from the start of the range in 40 bits,
//! so that an entry takes 16 bytes. Two of 100 million keys have the same 88 bits with a probability of one in ten
//! billion. The hashes depend on a seed, so such a pair does not stay one.

use std::hint::black_box;

use dohle_model::Offset;
use dohle_protocol::record_batch::BatchError;
use dohle_protocol::record_filter::PlainBatch;
use twox_hash::XxHash3_128;

const OFFSET_BITS: u32 = 40;
const OFFSET_MASK: u128 = (1 << OFFSET_BITS) - 1;
const ENTRY_BYTES: usize = size_of::<u128>();
/// How many keys are looked up together.
const GROUP_KEYS: usize = 64;

/// The memory for the keys of a compaction.
#[derive(Clone, Debug, PartialEq)]
pub struct KeyMemory {
    /// The size of the table in bytes. An entry takes 16.
    pub bytes_max: usize,
    /// The share of the table that may be used, up to [`Self::FILL_MAX`]. Lookups in a fuller table take more steps.
    pub fill_max: f64,
    /// The seed of the hashes.
    pub seed: u64,
}

impl KeyMemory {
    /// The highest share of the table that may be used. Beyond it, a lookup would take dozens of steps.
    pub const FILL_MAX: f64 = 0.95;
}

/// The latest offset of each key in a range of offsets.
#[derive(Debug)]
pub(crate) struct KeyOffsets {
    /// The entries; 0 is a free slot. Memory that was never written takes no space.
    slots: Vec<u128>,
    count: usize,
    count_max: usize,
    start: Offset,
    seed: u64,
}

impl KeyOffsets {
    /// Creates a table for the records from `start` to `end` (exclusive), in `memory`.
    pub(crate) fn new(start: Offset, end: Offset, memory: &KeyMemory) -> Self {
        let records = usize::try_from(end.0.saturating_sub(start.0)).unwrap_or(0);
        let fill = memory.fill_max.clamp(0.01, KeyMemory::FILL_MAX);
        let wanted = (records as f64 / fill) as usize + 2;
        let slots = wanted.min(memory.bytes_max / ENTRY_BYTES).max(1);

        Self {
            slots: vec![0; slots],
            count: 0,
            count_max: (slots as f64 * fill) as usize,
            start,
            seed: memory.seed,
        }
    }

    /// Whether the keys of `records` more records fit, the last of which has `last_offset`.
    pub(crate) fn has_room_for(&self, records: usize, last_offset: Offset) -> bool {
        let is_near = self.distance(last_offset).is_some();
        is_near && self.count.saturating_add(records) <= self.count_max
    }

    /// The distance from the start of the range plus one, so that no entry is 0.
    fn distance(&self, offset: Offset) -> Option<u128> {
        u128::try_from(offset.0.checked_sub(self.start.0)? + 1)
            .ok()
            .filter(|distance| *distance <= OFFSET_MASK)
    }

    /// Sets the latest offsets of the keys in a batch, from the start of the range on. There must be room for them.
    pub(crate) fn add(&mut self, batch: &PlainBatch<'_>) -> Result<(), BatchError> {
        in_groups(batch, self.seed, |group| {
            self.load_slots(group);

            for (hash, offset) in group {
                if let Some(hash) = hash
                    && *offset >= self.start
                {
                    self.set(*hash, *offset);
                }
            }
        })
    }

    /// Returns for each record of a batch whether it has a key, and the range has no later record with that key.
    pub(crate) fn are_latest(&self, batch: &PlainBatch<'_>) -> Result<Vec<bool>, BatchError> {
        let is_latest = |(hash, offset): &HashedRecord| {
            hash.is_some_and(|hash| self.latest(hash).is_none_or(|latest| latest <= *offset))
        };

        let mut are_latest = Vec::new();
        in_groups(batch, self.seed, |group| {
            self.load_slots(group);
            are_latest.extend(group.iter().map(is_latest));
        })?;

        Ok(are_latest)
    }

    /// Nearly each key misses the CPU's caches. No branch depends on these reads, so the CPU waits for many at once.
    fn load_slots(&self, group: &[HashedRecord]) {
        let hashes = group.iter().filter_map(|(hash, _)| *hash);
        black_box(hashes.fold(0, |all, hash| all | self.slots[self.first_slot(hash)]));
    }

    fn first_slot(&self, hash: u128) -> usize {
        // The bits that are not stored choose the slot. The product has 40 bits more than the number of slots.
        let first = ((hash & OFFSET_MASK) * self.slots.len() as u128) >> OFFSET_BITS;
        usize::try_from(first).expect("less than the number of slots")
    }

    /// Returns the slot that contains a key or is free for it.
    fn find(&self, hash: u128) -> usize {
        let mut at = self.first_slot(hash);
        while self.slots[at] != 0 && (self.slots[at] ^ hash) > OFFSET_MASK {
            at = if at + 1 == self.slots.len() {
                0
            } else {
                at + 1
            };
        }

        at
    }

    fn set(&mut self, hash: u128, offset: Offset) {
        let distance = self.distance(offset).expect("there is room for the offset");
        let at = self.find(hash);
        if self.slots[at] == 0 {
            self.count += 1;
            assert!(
                self.count < self.slots.len(),
                "a full table has no end for a search"
            );
        }

        self.slots[at] = hash & !OFFSET_MASK | distance;
    }

    /// Returns the latest offset of a key, or `None` if the range does not contain the key.
    fn latest(&self, hash: u128) -> Option<Offset> {
        let distance = self.slots[self.find(hash)] & OFFSET_MASK;
        (distance > 0).then(|| {
            self.start
                .plus(i64::try_from(distance).expect("40 bits fit") - 1)
        })
    }

    /// Returns the size of all entries in bytes.
    pub(crate) fn size_bytes(&self) -> usize {
        self.count * ENTRY_BYTES
    }

    /// Returns the number of keys.
    pub(crate) fn count(&self) -> usize {
        self.count
    }
}

/// The hash of a record's key, if it has one, and its offset.
type HashedRecord = (Option<u128>, Offset);

fn hash(seed: u64, key: &[u8]) -> u128 {
    XxHash3_128::oneshot_with_seed(seed, key)
}

/// Calls `visit` with the records of a batch, up to [`GROUP_KEYS`] at a time.
fn in_groups(
    batch: &PlainBatch<'_>,
    seed: u64,
    mut visit: impl FnMut(&[HashedRecord]),
) -> Result<(), BatchError> {
    let mut group = Vec::with_capacity(GROUP_KEYS);
    batch.for_each(|record| {
        let hash = record.key.map(|key| hash(seed, key));
        group.push((hash, Offset(record.offset)));

        if group.len() == GROUP_KEYS {
            visit(&group);
            group.clear();
        }
    })?;

    visit(&group);
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use super::*;

    fn memory(bytes_max: usize) -> KeyMemory {
        KeyMemory {
            bytes_max,
            fill_max: 0.9,
            seed: 5,
        }
    }

    #[test]
    fn table_returns_the_latest_offset_of_each_key() {
        let mut keys = KeyOffsets::new(Offset(1000), Offset(11_000), &memory(1 << 20));
        let mut model = HashMap::new();
        for n in 0..10_000_i64 {
            let key = (n * 7919 % 4000).to_be_bytes();
            assert!(keys.has_room_for(1, Offset(1000 + n)));
            keys.set(hash(5, &key), Offset(1000 + n));
            model.insert(key, Offset(1000 + n));
        }

        assert_eq!(keys.count(), 4000);

        for n in 0..5000_i64 {
            assert_eq!(
                keys.latest(hash(5, &n.to_be_bytes())),
                model.get(&n.to_be_bytes()).copied(),
                "key {n}"
            );
        }
    }

    #[test]
    fn table_keeps_to_its_size() {
        let mut keys = KeyOffsets::new(Offset(0), Offset(1 << 50), &memory(1600));
        for n in 0..90_i64 {
            assert!(keys.has_room_for(1, Offset(n)));
            keys.set(hash(5, &n.to_be_bytes()), Offset(n));
        }

        assert!(!keys.has_room_for(1, Offset(90)));
        assert!(
            !KeyOffsets::new(Offset(0), Offset(1 << 50), &memory(1600))
                .has_room_for(1, Offset(1 << 40))
        );
        assert_eq!(
            (0..90_i64)
                .filter(|n| keys.latest(hash(5, &n.to_be_bytes())) == Some(Offset(*n)))
                .count(),
            90
        );
        assert_eq!(
            KeyOffsets::new(Offset(5), Offset(5), &memory(0)).latest(hash(5, b"")),
            None
        );
    }
}
