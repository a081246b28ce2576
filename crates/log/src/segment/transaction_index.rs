//! The aborted transactions whose markers are in a segment: `.txnindex` in Kafka's format. A segment without any has no
//! such file.
//!
//! Unlike an entry of the other indexes, one that is missing here would show aborted records to consumers. An entry
//! that cannot be written therefore stays in memory, and the segment cannot be sealed without it. The format has no
//! checksum, so one is kept in memory and in `segment-checkpoint`.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::Path;

use bytes::{Buf, BufMut};
use dohle_model::{Offset, ProducerId};
use dohle_seams::{Disk, DiskFile, Fault, OpenMode};

use crate::folder::Folder;
use crate::waiting::Waiting;

pub(crate) const ENTRY_BYTES: usize = 34;
const VERSION: i16 = 0;
/// The number of entries that are read at once.
const READ_ENTRIES: usize = 120;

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

/// The entries of one segment, ordered by the offsets of their markers.
#[derive(Debug, Default)]
pub(crate) struct TransactionIndex {
    /// The number of entries in the file.
    written: usize,
    /// The CRC-32C of these entries.
    checksum: u32,
    unwritten: Vec<AbortedTransaction>,
    /// The offset of the last marker.
    last_offset: Option<Offset>,
}

impl TransactionIndex {
    /// Opens the index of a segment with these offsets. Returns `None` if it is damaged and must be rebuilt.
    pub(crate) fn open(
        disk: &dyn Disk,
        path: &Path,
        offsets: Range<Offset>,
    ) -> io::Result<Option<Self>> {
        let file = disk.open(path, OpenMode::Read)?;
        let size = usize::try_from(file.size_bytes()?).unwrap_or(usize::MAX);
        if !size.is_multiple_of(ENTRY_BYTES) {
            return Ok(None);
        }

        let written = size / ENTRY_BYTES;
        let mut index = Self {
            written,
            checksum: checksum_of(&*file, written)?,
            ..Self::default()
        };

        if let Some(last) = index.written.checked_sub(1) {
            match read(&*file, Waiting::ForDisk, last, 1) {
                Ok(entries) if offsets.contains(&entries[0].last_offset) => {
                    index.last_offset = Some(entries[0].last_offset);
                }
                Err(error) if error.kind() != io::ErrorKind::InvalidData => return Err(error),
                _ => return Ok(None),
            }
        }

        Ok(Some(index))
    }

    /// Replaces the file durably with one that has these entries.
    pub(crate) fn replace(
        folder: &Folder,
        path: &Path,
        entries: &[AbortedTransaction],
    ) -> io::Result<Self> {
        let mut bytes = Vec::with_capacity(entries.len() * ENTRY_BYTES);
        for entry in entries {
            entry.encode(&mut bytes);
        }

        if entries.is_empty() {
            folder.remove_if_there(path)?;
        } else {
            folder.disk.replace_file(path, &bytes)?;
        }

        let last_offset = entries.last().map(|last| last.last_offset);
        Ok(Self {
            written: entries.len(),
            checksum: crc32c::crc32c(&bytes),
            unwritten: Vec::new(),
            last_offset,
        })
    }

    /// Returns the checksum of the entries in the file, which is 0 if there are none.
    pub(crate) fn checksum(&self) -> u32 {
        self.checksum
    }

    /// Whether the file still has the entries that were written to it.
    pub(crate) fn is_intact(&self, disk: &dyn Disk, path: &Path) -> io::Result<bool> {
        if self.written == 0 {
            return Ok(true);
        }

        let file = disk.open(path, OpenMode::Read);
        match file.and_then(|file| checksum_of(&*file, self.written)) {
            Ok(checksum) => Ok(checksum == self.checksum),
            Err(error) if Fault::of(&error) == Fault::Shortage => Err(error),
            Err(_) => Ok(false),
        }
    }

    /// Adds a transaction whose marker comes after all others.
    pub(crate) fn add(&mut self, transaction: AbortedTransaction) {
        self.unwritten.push(transaction);
        self.last_offset = Some(transaction.last_offset);
    }

    /// Writes the unwritten entries. If that fails, they are kept.
    pub(crate) fn write(&mut self, disk: &dyn Disk, path: &Path) -> io::Result<()> {
        if self.unwritten.is_empty() {
            return Ok(());
        }

        let mut bytes = Vec::with_capacity(self.unwritten.len() * ENTRY_BYTES);
        for entry in &self.unwritten {
            entry.encode(&mut bytes);
        }

        let file = disk.open(path, OpenMode::CreateOrOpen)?;
        file.write_vectored_at(&[IoSlice::new(&bytes)], (self.written * ENTRY_BYTES) as u64)?;
        self.written += self.unwritten.len();
        self.checksum = crc32c::crc32c_append(self.checksum, &bytes);
        self.unwritten.clear();

        Ok(())
    }

    /// Removes the transactions whose markers are at or after `end`.
    pub(crate) fn truncate(&mut self, disk: &dyn Disk, path: &Path, end: Offset) -> io::Result<()> {
        if self.last_offset.is_none_or(|last| last < end) {
            return Ok(());
        }

        self.unwritten.retain(|entry| entry.last_offset < end);

        let mut last_written = None;
        if self.written > 0 {
            let file = disk.open(path, OpenMode::ReadWrite)?;
            self.written = self.first_from(&*file, Waiting::ForDisk, end)?;
            file.set_size((self.written * ENTRY_BYTES) as u64)?;
            self.checksum = checksum_of(&*file, self.written)?;

            if let Some(last) = self.written.checked_sub(1) {
                last_written = Some(read(&*file, Waiting::ForDisk, last, 1)?[0].last_offset);
            }
        }

        self.last_offset = self
            .unwritten
            .last()
            .map(|entry| entry.last_offset)
            .or(last_written);

        Ok(())
    }

    /// Returns the offset of the last marker.
    pub(crate) fn last_offset(&self) -> Option<Offset> {
        self.last_offset
    }

    /// Whether there is a transaction that ends at or after `offset`.
    pub(crate) fn reaches(&self, offset: Offset) -> bool {
        self.last_offset.is_some_and(|last| last >= offset)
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
        if !self.reaches(range.start) {
            return Ok(false);
        }

        // Returns whether the search can end: no later entry belongs to a transaction that began before the range ends.
        let mut collect = |entry: &AbortedTransaction| {
            if entry.overlaps(range) {
                found.push(*entry);
            }
            entry.last_stable_offset >= range.end
        };

        if self.written > 0 {
            let file = disk.open(path, OpenMode::Read)?;
            let mut at = self.first_from(&*file, waiting, range.start)?;
            while at < self.written {
                let entries = read(&*file, waiting, at, READ_ENTRIES.min(self.written - at))?;
                if entries.iter().any(&mut collect) {
                    return Ok(true);
                }
                at += entries.len();
            }
        }

        Ok(self.unwritten.iter().any(collect))
    }

    /// Returns the position of the first written entry whose marker is at or after `offset`.
    fn first_from(
        &self,
        file: &dyn DiskFile,
        waiting: Waiting,
        offset: Offset,
    ) -> io::Result<usize> {
        let mut low = 0;
        let mut high = self.written;
        while low < high {
            let middle = low + (high - low) / 2;
            if read(file, waiting, middle, 1)?[0].last_offset < offset {
                low = middle + 1;
            } else {
                high = middle;
            }
        }

        Ok(low)
    }
}

/// Returns the checksum of the first `count` entries, as far as the file has them.
fn checksum_of(file: &dyn DiskFile, count: usize) -> io::Result<u32> {
    const STEP_BYTES: usize = 256 * 1024;

    let size_bytes = count * ENTRY_BYTES;
    let mut checksum = 0;
    for position in (0..size_bytes).step_by(STEP_BYTES) {
        let bytes = file.read_region(position as u64, STEP_BYTES.min(size_bytes - position))?;
        checksum = crc32c::crc32c_append(checksum, &bytes);
    }

    Ok(checksum)
}

/// Reads `count` entries, at least one.
fn read(
    file: &dyn DiskFile,
    waiting: Waiting,
    at: usize,
    count: usize,
) -> io::Result<Vec<AbortedTransaction>> {
    let mut bytes = vec![0; count * ENTRY_BYTES];
    if waiting.read_at(file, &mut bytes, (at * ENTRY_BYTES) as u64)? < bytes.len() {
        return Err(invalid());
    }

    bytes
        .chunks_exact(ENTRY_BYTES)
        .map(AbortedTransaction::decode)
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
