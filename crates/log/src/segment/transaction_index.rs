//! The aborted transactions whose markers are in a segment: `.txnindex` in Kafka's format. A segment without any has no
//! such file.
//!
//! Unlike an entry of the other indexes, one that is missing here would show aborted records to consumers. An entry
//! that cannot be written therefore stays in memory, and the segment cannot be sealed without it. The format has no
//! checksum, so the memory has one for each block of entries, which every read verifies, and `segment-checkpoint` has
//! one for the file.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::{Buf, BufMut};
use crc32c::crc32c_append;
use dohle_model::{Offset, ProducerId};
use dohle_seams::{Disk, DiskFile, Fault, OpenMode};

use crate::folder::Folder;
use crate::waiting::Waiting;

pub(crate) const ENTRY_BYTES: usize = 34;
const VERSION: i16 = 0;
/// The number of entries that are read and verified at once.
const BLOCK_ENTRIES: usize = 120;
const BLOCK_BYTES: usize = BLOCK_ENTRIES * ENTRY_BYTES;

/// An aborted transaction in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTransaction {
    /// The producer.
    pub producer_id: ProducerId,
    /// The offset of the transaction's first record.
    pub first_offset: Offset,
    /// The offset of the transaction's marker.
    pub last_offset: Offset,
    /// The start of the oldest transaction that was open after the marker, or the offset after the marker.
    pub last_stable_offset: Offset,
}

impl AbortedTransaction {
    fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.put_i16(VERSION);
        bytes.put_i64(self.producer_id.0);
        bytes.put_i64(self.first_offset.0);
        bytes.put_i64(self.last_offset.0);
        bytes.put_i64(self.last_stable_offset.0);
    }

    pub(crate) fn decode(mut bytes: &[u8]) -> io::Result<Self> {
        if bytes.get_i16() != VERSION {
            return Err(invalid());
        }

        let producer_id = ProducerId(bytes.get_i64());
        let mut offset = || Offset(bytes.get_i64());
        Ok(Self {
            producer_id,
            first_offset: offset(),
            last_offset: offset(),
            last_stable_offset: offset(),
        })
    }

    /// Whether the transaction has records in `range`, or ends there.
    fn overlaps(&self, range: &Range<Offset>) -> bool {
        self.last_offset >= range.start && self.first_offset < range.end
    }
}

fn invalid() -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        "the transaction index is damaged",
    )
}

/// [`BLOCK_ENTRIES`] entries of the file, or fewer at its end.
#[derive(Clone, Copy, Debug)]
struct Block {
    /// The CRC-32C of the file up to the end of the block.
    checksum: u32,
    /// The offset of the last marker.
    last_offset: Offset,
}

/// The entries of one segment, ordered by the offsets of their markers.
#[derive(Debug, Default)]
pub(crate) struct TransactionIndex {
    /// The number of entries in the file.
    written: usize,
    blocks: Vec<Block>,
    unwritten: Vec<AbortedTransaction>,
}

impl TransactionIndex {
    /// Opens the index of a segment with these offsets. Returns `None` if it is damaged and must be rebuilt.
    pub(crate) fn open(
        disk: &dyn Disk,
        path: &Path,
        offsets: Range<Offset>,
    ) -> io::Result<Option<Self>> {
        const STEP_BYTES: usize = 64 * BLOCK_BYTES;

        let file = disk.open(path, OpenMode::Read)?;
        let mut index = Self::default();
        for position in (0..file.size_bytes()?).step_by(STEP_BYTES) {
            let Ok(entries) = decode_all(&file.read_region(position, STEP_BYTES)?) else {
                return Ok(None);
            };
            index.note_written(&entries);
        }

        let last = index.last_offset();
        Ok(last.is_none_or(|it| offsets.contains(&it)).then_some(index))
    }

    /// Replaces the file durably with one that has these entries.
    pub(crate) fn replace(
        folder: &Folder,
        path: &Path,
        entries: &[AbortedTransaction],
    ) -> io::Result<Self> {
        if entries.is_empty() {
            folder.remove_if_there(path)?;
        } else {
            folder.disk.replace_file(path, &encode_all(entries))?;
        }

        let mut index = Self::default();
        index.note_written(entries);
        Ok(index)
    }

    /// Notes entries that the file has gained.
    fn note_written(&mut self, mut entries: &[AbortedTransaction]) {
        while !entries.is_empty() {
            let filled = self.written % BLOCK_ENTRIES;
            let (added, rest) = entries.split_at(entries.len().min(BLOCK_ENTRIES - filled));
            let block = Block {
                checksum: crc32c_append(self.checksum(), &encode_all(added)),
                last_offset: added[added.len() - 1].last_offset,
            };

            self.blocks.truncate(self.written / BLOCK_ENTRIES);
            self.blocks.push(block);
            self.written += added.len();
            entries = rest;
        }
    }

    /// Returns the checksum of the entries in the file, which is 0 if there are none.
    pub(crate) fn checksum(&self) -> u32 {
        self.checksum_before(self.blocks.len())
    }

    fn checksum_before(&self, block: usize) -> u32 {
        self.blocks[..block].last().map_or(0, |it| it.checksum)
    }

    /// Whether the file still has the entries that were written to it.
    pub(crate) fn is_intact(&self, disk: &dyn Disk, path: &Path) -> io::Result<bool> {
        if self.written == 0 {
            return Ok(true);
        }

        let read_all = |file: Arc<dyn DiskFile>| {
            (0..self.blocks.len())
                .try_for_each(|block| self.read(&*file, Waiting::ForDisk, block).map(drop))
        };

        match disk.open(path, OpenMode::Read).and_then(read_all) {
            Err(error) if Fault::of(&error) == Fault::Shortage => Err(error),
            read => Ok(read.is_ok()),
        }
    }

    /// Adds a transaction whose marker comes after all others.
    pub(crate) fn add(&mut self, transaction: AbortedTransaction) {
        self.unwritten.push(transaction);
    }

    /// Writes the unwritten entries. If that fails, they are kept.
    pub(crate) fn write(&mut self, disk: &dyn Disk, path: &Path) -> io::Result<()> {
        if self.unwritten.is_empty() {
            return Ok(());
        }

        let bytes = encode_all(&self.unwritten);
        let file = disk.open(path, OpenMode::CreateOrOpen)?;
        file.write_vectored_at(&[IoSlice::new(&bytes)], (self.written * ENTRY_BYTES) as u64)?;

        let written = std::mem::take(&mut self.unwritten);
        self.note_written(&written);
        Ok(())
    }

    /// Removes the transactions whose markers are at or after `end`.
    pub(crate) fn truncate(&mut self, disk: &dyn Disk, path: &Path, end: Offset) -> io::Result<()> {
        self.unwritten.retain(|entry| entry.last_offset < end);

        let block = self.first_block_from(end);
        if block == self.blocks.len() {
            return Ok(());
        }

        let file = disk.open(path, OpenMode::ReadWrite)?;
        let mut kept = match self.read(&*file, Waiting::ForDisk, block) {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                // The block keeps its checksum, and so stays damaged until a check rebuilds the index.
                self.blocks.truncate(block + 1);
                self.blocks[block].last_offset = end.plus(-1);
                self.written = self.written.min((block + 1) * BLOCK_ENTRIES);
                return Ok(());
            }
            entries => entries?,
        };

        kept.retain(|entry| entry.last_offset < end);
        file.set_size((block * BLOCK_BYTES + kept.len() * ENTRY_BYTES) as u64)?;

        self.blocks.truncate(block);
        self.written = block * BLOCK_ENTRIES;
        self.note_written(&kept);
        Ok(())
    }

    /// Returns the offset of the last marker.
    pub(crate) fn last_offset(&self) -> Option<Offset> {
        let unwritten = self.unwritten.last().map(|entry| entry.last_offset);
        unwritten.or_else(|| self.blocks.last().map(|block| block.last_offset))
    }

    /// Whether there is a transaction that ends at or after `offset`.
    pub(crate) fn reaches(&self, offset: Offset) -> bool {
        self.last_offset().is_some_and(|last| last >= offset)
    }

    /// Adds the transactions with records in `range` to `found`. Returns true if no later segment has any, because all
    /// transactions that began before the end of `range` have ended.
    pub(crate) fn find(
        &self,
        disk: &dyn Disk,
        path: &Path,
        range: &Range<Offset>,
        waiting: Waiting,
        found: &mut Vec<AbortedTransaction>,
    ) -> io::Result<bool> {
        // Returns whether the search can end: no later entry belongs to a transaction that began before the range ends.
        let mut collect = |entry: &AbortedTransaction| {
            if entry.overlaps(range) {
                found.push(*entry);
            }
            entry.last_offset >= range.start && entry.last_stable_offset >= range.end
        };

        let blocks = self.first_block_from(range.start)..self.blocks.len();
        if !blocks.is_empty() {
            let file = disk.open(path, OpenMode::Read)?;
            for block in blocks {
                if self.read(&*file, waiting, block)?.iter().any(&mut collect) {
                    return Ok(true);
                }
            }
        }

        Ok(self.unwritten.iter().any(collect))
    }

    /// Returns the first block with a marker at or after `offset`, or else the number of blocks.
    fn first_block_from(&self, offset: Offset) -> usize {
        self.blocks
            .partition_point(|block| block.last_offset < offset)
    }

    /// Reads the entries of a block, and verifies them.
    fn read(
        &self,
        file: &dyn DiskFile,
        waiting: Waiting,
        block: usize,
    ) -> io::Result<Vec<AbortedTransaction>> {
        let count = BLOCK_ENTRIES.min(self.written - block * BLOCK_ENTRIES);
        let mut bytes = vec![0; count * ENTRY_BYTES];
        let read = waiting.read_at(file, &mut bytes, (block * BLOCK_BYTES) as u64)?;

        let checksum = crc32c_append(self.checksum_before(block), &bytes[..read]);
        if checksum != self.blocks[block].checksum {
            return Err(invalid());
        }

        decode_all(&bytes)
    }
}

fn encode_all(entries: &[AbortedTransaction]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(entries.len() * ENTRY_BYTES);
    for entry in entries {
        entry.encode(&mut bytes);
    }

    bytes
}

fn decode_all(bytes: &[u8]) -> io::Result<Vec<AbortedTransaction>> {
    let (entries, []) = bytes.as_chunks::<ENTRY_BYTES>() else {
        return Err(invalid());
    };

    entries
        .iter()
        .map(|entry| AbortedTransaction::decode(entry))
        .collect()
}

#[cfg(test)]
mod tests {
    use dohle_seams::simulated::SimulatedDisk;

    use super::*;

    fn transaction(first: i64, last: i64, stable: i64) -> AbortedTransaction {
        AbortedTransaction {
            producer_id: ProducerId(first),
            first_offset: Offset(first),
            last_offset: Offset(last),
            last_stable_offset: Offset(stable),
        }
    }

    #[test]
    fn no_flipped_bit_is_read_or_hidden_by_a_truncation() {
        let path = Path::new("/p/index");
        for position in (0..300 * ENTRY_BYTES).step_by(101) {
            let disk = SimulatedDisk::new(1);
            disk.create_directories(Path::new("/p")).unwrap();

            let mut index = TransactionIndex::default();
            (0..300).for_each(|n| index.add(transaction(n * 2, n * 2 + 1, n * 2 + 2)));
            index.write(&*disk, path).unwrap();

            disk.flip_bit(path, position);
            index.truncate(&*disk, path, Offset(598)).unwrap();

            let all = Offset(0)..Offset(600);
            let found = index.find(&*disk, path, &all, Waiting::ForDisk, &mut Vec::new());
            assert_eq!(found.unwrap_err().kind(), io::ErrorKind::InvalidData);
            assert!(!index.is_intact(&*disk, path).unwrap());
        }
    }

    #[test]
    fn exactly_the_transactions_in_a_range_are_found() {
        let disk = SimulatedDisk::new(1);
        disk.create_directories(Path::new("/p")).unwrap();

        let path = Path::new("/p/index");
        let mut index = TransactionIndex::default();

        // Each transaction takes ten offsets and ends after the next one has begun.
        let all: Vec<_> = (0..500)
            .map(|n| transaction(n * 10, n * 10 + 12, n * 10 + 10))
            .collect();
        for (n, entry) in all.iter().enumerate() {
            index.add(*entry);
            if n != 499 {
                index.write(&*disk, path).unwrap();
            }
        }

        let find = |index: &TransactionIndex, start: i64, end: i64| {
            let mut found = Vec::new();
            let range = Offset(start)..Offset(end);
            let is_complete = index
                .find(&*disk, path, &range, Waiting::ForDisk, &mut found)
                .unwrap();
            (is_complete, found)
        };

        for (start, end) in [
            (0, 1),
            (2, 12),
            (13, 20),
            (100, 3000),
            (4990, 5010),
            (4999, 6000),
            (0, 9000),
        ] {
            let expected: Vec<_> = all
                .iter()
                .filter(|entry| entry.last_offset.0 >= start && entry.first_offset.0 < end)
                .copied()
                .collect();
            assert_eq!(
                find(&index, start, end),
                (end <= 5000, expected),
                "{start} to {end}"
            );
        }

        assert_eq!(find(&index, 5003, 9000), (false, vec![]));

        index.truncate(&*disk, path, Offset(102)).unwrap();
        assert_eq!(find(&index, 0, 9000), (false, all[..9].to_vec()));

        let reopened = TransactionIndex::open(&*disk, path, Offset(0)..Offset(102))
            .unwrap()
            .unwrap();
        assert_eq!(find(&reopened, 0, 9000), (false, all[..9].to_vec()));
        assert_eq!(reopened.checksum(), index.checksum());
        assert!(
            TransactionIndex::open(&*disk, path, Offset(0)..Offset(80))
                .unwrap()
                .is_none(),
            "beyond the segment"
        );

        disk.open(path, OpenMode::ReadWrite)
            .unwrap()
            .set_size(50)
            .unwrap();
        assert!(
            TransactionIndex::open(&*disk, path, Offset(0)..Offset(102))
                .unwrap()
                .is_none()
        );
    }
}
