//! The bytes of the journal. A file is a sequence of groups, each of which begins a block and was written at once.
//!
//! | Part | Fields, big-endian |
//! | --- | --- |
//! | group | CRC-32C of the rest (4), size with this header (4), version (1), generation (8), salt (8), entries |
//! | entry | kind (1), topic id (16), partition (4) |
//! | after an entry of records | base offset of the segment (8), position in it (8), size (4), whole batches |

use std::io;

use bytes::{Buf, BufMut, TryGetError};
use dohle_model::{Offset, PartitionIndex, TopicId, Uuid};
use dohle_protocol::record_batch::crc32c;

use super::LogKey;

/// The unit of all writes. A write then never touches a block that holds an earlier group.
pub(super) const BLOCK_BYTES: usize = 4096;
/// The most bytes of records that one group may have.
pub const GROUP_RECORD_BYTES_MAX: usize = 1 << 20;
/// No group is larger, because the header of an entry is smaller than a batch.
pub(super) const GROUP_BYTES_MAX: usize = 2 * GROUP_RECORD_BYTES_MAX;
pub(super) const HEADER_BYTES: usize = 25;

const CRC_BYTES: usize = 4;
const VERSION: u8 = 0;
const RECORDS: u8 = 0;
const RESET: u8 = 1;

/// What all groups of one generation have in common. It tells them from what the file has held before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct GenerationId {
    /// Rises with each generation of a process.
    pub(super) number: u64,
    /// A random number of that process, so that no producer can send records that would pass for a group.
    pub(super) salt: u64,
}

/// A part of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Entry<'a> {
    Records(Records<'a>),
    /// All earlier entries of the log are void.
    Reset {
        log: LogKey,
    },
}

/// Batches, and their place in a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Records<'a> {
    pub(super) log: LogKey,
    /// The base offset of the segment.
    pub(super) segment: Offset,
    pub(super) position: u64,
    pub(super) batches: &'a [u8],
}

/// A group that is being assembled.
#[derive(Debug)]
pub(super) struct GroupBuilder(Vec<u8>);

impl Default for GroupBuilder {
    fn default() -> Self {
        Self(vec![0; HEADER_BYTES])
    }
}

impl GroupBuilder {
    pub(super) fn is_empty(&self) -> bool {
        self.0.len() == HEADER_BYTES
    }

    pub(super) fn add(&mut self, entry: &Entry<'_>) {
        let (kind, (topic_id, partition)) = match entry {
            Entry::Records(records) => (RECORDS, records.log),
            Entry::Reset { log } => (RESET, *log),
        };

        self.0.put_u8(kind);
        self.0.put_slice(&topic_id.0.0);
        self.0.put_i32(partition.0);

        if let Entry::Records(records) = entry {
            self.0.put_i64(records.segment.0);
            self.0.put_u64(records.position);
            self.0.put_u32(size_field(records.batches.len()));
            self.0.put_slice(records.batches);
        }
    }

    /// Returns the complete group, without the rest of its last block.
    pub(super) fn seal(&mut self, generation: GenerationId) -> &[u8] {
        let size_bytes = size_field(self.0.len());

        let mut header = &mut self.0[CRC_BYTES..HEADER_BYTES];
        header.put_u32(size_bytes);
        header.put_u8(VERSION);
        header.put_u64(generation.number);
        header.put_u64(generation.salt);

        let crc = crc32c(&self.0[CRC_BYTES..]);
        self.0[..CRC_BYTES].copy_from_slice(&crc.to_be_bytes());
        &self.0
    }
}

fn size_field(size_bytes: usize) -> u32 {
    assert!(
        size_bytes <= GROUP_BYTES_MAX,
        "a start could not read this group"
    );
    u32::try_from(size_bytes).expect("the limit fits")
}

/// The beginning of what may be a group.
#[derive(Clone, Copy, Debug)]
pub(super) struct GroupHeader {
    crc: u32,
    pub(super) size_bytes: usize,
    version: u8,
    pub(super) generation: GenerationId,
}

impl GroupHeader {
    /// Returns `None` if no group can begin like this, as in a file that was cleared.
    pub(super) fn decode(mut bytes: &[u8]) -> Option<Self> {
        let header = Self {
            crc: bytes.try_get_u32().ok()?,
            size_bytes: usize::try_from(bytes.try_get_u32().ok()?).ok()?,
            version: bytes.try_get_u8().ok()?,
            generation: GenerationId {
                number: bytes.try_get_u64().ok()?,
                salt: bytes.try_get_u64().ok()?,
            },
        };

        (HEADER_BYTES..=GROUP_BYTES_MAX)
            .contains(&header.size_bytes)
            .then_some(header)
    }

    /// Whether `group` has the size and the checksum that this header names.
    pub(super) fn matches(&self, group: &[u8]) -> bool {
        group.len() == self.size_bytes && crc32c(&group[CRC_BYTES..]) == self.crc
    }

    /// Returns the entries of a group that [matches](Self::matches).
    ///
    /// # Errors
    /// Returns `InvalidData` if a later release has written it.
    pub(super) fn entries<'a>(&self, group: &'a [u8]) -> io::Result<Vec<Entry<'a>>> {
        let unknown = || {
            let message = "the journal has the format of a later release. Start that release, and shut it down cleanly";
            io::Error::new(io::ErrorKind::InvalidData, message)
        };
        if self.version != VERSION {
            return Err(unknown());
        }

        let mut rest = &group[HEADER_BYTES..];
        let mut entries = Vec::new();
        while !rest.is_empty() {
            let entry = decode_entry(&mut rest).ok().flatten();
            entries.push(entry.ok_or_else(unknown)?);
        }

        Ok(entries)
    }
}

/// Returns `None` if the entry is malformed.
fn decode_entry<'a>(rest: &mut &'a [u8]) -> Result<Option<Entry<'a>>, TryGetError> {
    let kind = rest.try_get_u8()?;
    let topic_id = TopicId(Uuid(rest.try_get_u128()?.to_be_bytes()));
    let log = (topic_id, PartitionIndex(rest.try_get_i32()?));

    match kind {
        RECORDS => {}
        RESET => return Ok(Some(Entry::Reset { log })),
        _ => return Ok(None),
    }

    let segment = Offset(rest.try_get_i64()?);
    let position = rest.try_get_u64()?;
    let size_bytes = rest.try_get_u32()? as usize;
    let batches = rest.split_off(..size_bytes);

    Ok(batches.map(|batches| {
        Entry::Records(Records {
            log,
            segment,
            position,
            batches,
        })
    }))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const GENERATION: GenerationId = GenerationId { number: 7, salt: 9 };
    const LOG: LogKey = (TopicId(Uuid([3; 16])), PartitionIndex(5));

    fn entries() -> [Entry<'static>; 2] {
        let records = Records {
            log: LOG,
            segment: Offset(100),
            position: 4000,
            batches: b"batches",
        };

        [Entry::Records(records), Entry::Reset { log: LOG }]
    }

    fn group() -> Vec<u8> {
        let mut builder = GroupBuilder::default();
        entries().iter().for_each(|entry| builder.add(entry));
        builder.seal(GENERATION).to_vec()
    }

    fn is_intact(group: &[u8]) -> bool {
        GroupHeader::decode(group).is_some_and(|header| header.matches(group))
    }

    #[test]
    fn group_has_its_generation_and_its_entries() {
        let group = group();
        let header = GroupHeader::decode(&group).unwrap();

        assert!(header.matches(&group));
        assert_eq!(header.generation, GENERATION);
        assert_eq!(header.entries(&group).unwrap(), entries());
    }

    #[test]
    fn group_with_any_flipped_bit_or_without_its_end_is_not_intact() {
        let group = group();
        for at in 0..group.len() {
            assert!(!is_intact(&group[..at]), "{at} bytes");

            for bit in 0..8 {
                let mut flipped = group.clone();
                flipped[at] ^= 1 << bit;
                assert!(!is_intact(&flipped), "bit {bit} of byte {at}");
            }
        }
    }

    #[test]
    fn group_of_a_later_release_is_refused() {
        let group = group();
        let header = GroupHeader {
            version: VERSION + 1,
            ..GroupHeader::decode(&group).unwrap()
        };

        let error = header.entries(&group).unwrap_err();
        assert!(error.to_string().contains("later release"));
    }

    proptest! {
        #[test]
        fn entries_of_any_bytes_are_refused_or_encode_to_the_same(
            changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..4),
            end in any::<prop::sample::Index>(),
        ) {
            let mut body = group().split_off(HEADER_BYTES);
            for (at, byte) in changes {
                *at.get_mut(&mut body) = byte;
            }
            body.truncate(end.index(2 * body.len()));

            let changed = [&[0; HEADER_BYTES][..], &body].concat();
            if let Ok(entries) = GroupHeader::decode(&group()).unwrap().entries(&changed) {
                let mut builder = GroupBuilder::default();
                entries.iter().for_each(|entry| builder.add(entry));
                prop_assert_eq!(builder.0, changed);
            }
        }
    }
}
