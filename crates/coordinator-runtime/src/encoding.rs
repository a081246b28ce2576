//! The encoded keys and values of a decision's records, stored contiguously in reusable buffers.

use dohle_protocol::Writer;
use dohle_protocol::record_batch::BatchBuilder;

/// Maximum size in bytes that a record occupies in a batch in addition to its key and value.
const RECORD_OVERHEAD_BYTES: usize = 32;

/// Buffers larger than this, in bytes, are released instead of being reused.
const KEPT_BYTES_MAX: usize = 16 * 1024;

/// Encoded records, in order.
#[derive(Debug, Default)]
pub(crate) struct EncodedRecords {
    keys: Writer,
    values: Writer,
    ends: Vec<End>,
}

/// The end of a record in both buffers. A record starts where the previous one ends.
#[derive(Clone, Copy, Debug, Default)]
struct End {
    key: usize,
    value: usize,
    is_tombstone: bool,
}

/// One record's key and value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EncodedRecord<'a> {
    pub(crate) key: &'a [u8],
    /// The value, or `None` for a tombstone.
    pub(crate) value: Option<&'a [u8]>,
}

impl EncodedRecord<'_> {
    /// Maximum size of the record within a batch, in bytes.
    pub(crate) fn size_bytes_max(&self) -> usize {
        self.key.len() + self.value.map_or(0, <[u8]>::len) + RECORD_OVERHEAD_BYTES
    }
}

impl EncodedRecords {
    pub(crate) fn clear(&mut self) {
        if self.keys.len() + self.values.len() > KEPT_BYTES_MAX {
            *self = Self::default();
            return;
        }

        self.keys.clear();
        self.values.clear();
        self.ends.clear();
    }

    /// Adds the key and value written by `encode`, or a tombstone if it returns `false`.
    pub(crate) fn push(&mut self, encode: impl FnOnce(&mut Writer, &mut Writer) -> bool) {
        let has_value = encode(&mut self.keys, &mut self.values);
        self.ends.push(End {
            key: self.keys.len(),
            value: self.values.len(),
            is_tombstone: !has_value,
        });
    }

    /// Returns the record at `index`, counted from 0.
    ///
    /// # Panics
    /// If the index is out of range.
    pub(crate) fn get(&self, index: usize) -> EncodedRecord<'_> {
        let start = index
            .checked_sub(1)
            .map_or_else(End::default, |previous| self.ends[previous]);
        let end = self.ends[index];
        let value = &self.values.as_slice()[start.value..end.value];

        EncodedRecord {
            key: &self.keys.as_slice()[start.key..end.key],
            value: (!end.is_tombstone).then_some(value),
        }
    }

    /// The exact size in bytes of a batch with only these records.
    pub(crate) fn batch_size_bytes(&self) -> usize {
        let mut batch = BatchBuilder::default();
        for record in self.iter() {
            batch.record(0, Some(record.key), record.value, &[]);
        }

        batch.size_bytes()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = EncodedRecord<'_>> {
        (0..self.ends.len()).map(|index| self.get(index))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_keep_their_boundaries_when_buffers_are_reused() {
        let mut records = EncodedRecords::default();
        for _ in 0..2 {
            for (key, value, has_value) in
                [("a", "one", true), ("bc", "lost", false), ("", "", true)]
            {
                records.push(|keys, values| {
                    keys.raw(key.as_bytes());
                    values.raw(value.as_bytes());
                    has_value
                });
            }

            let read: Vec<_> = records
                .iter()
                .map(|record| (record.key, record.value))
                .collect();
            let expected: [(&[u8], Option<&[u8]>); 3] =
                [(b"a", Some(b"one")), (b"bc", None), (b"", Some(b""))];
            assert_eq!(read, expected);

            records.clear();
        }
    }
}
