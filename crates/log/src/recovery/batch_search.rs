//! Searches for valid batches after damage.
//!
//! A batch has no start mark. A position counts as the start of one if the header is plausible and the CRC is right.
//! The base offset and the leader epoch are not covered by the CRC, but the offset must be within the given bounds.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use dohle_model::Offset;
use dohle_protocol::record_batch::{BatchHeader, crc_is_right};
use dohle_seams::DiskFile;

use crate::segment::batch_walk::SWEEP_BYTES;

/// The size of a read.
const CHUNK_BYTES: usize = SWEEP_BYTES;
/// The position of the magic byte in a batch.
const MAGIC_POSITION: usize = 16;
const MAGIC: u8 = 2;
/// The position from which on the CRC covers the batch.
const COVERED_FROM: usize = 21;
/// All attributes that exist.
const ATTRIBUTES: i16 = 0x7f;
/// Batches up to this size are read at once.
pub(crate) const SMALL_BYTES: usize = 2 * 1024 * 1024;
/// How many bytes may be read to check candidates, as a multiple of the bytes searched. Only data that imitates batches
/// takes this many.
const CANDIDATE_FACTOR: u64 = 4;

/// A valid batch in a file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FoundBatch {
    pub(crate) position: u64,
    pub(crate) header: BatchHeader,
}

impl FoundBatch {
    /// The position after the batch.
    pub(crate) fn end(&self) -> u64 {
        self.position + self.header.size_bytes() as u64
    }
}

/// Returns the first valid batch that starts in `bytes` and ends there too, with all offsets in `offsets`. The time is
/// proportional to the number of bytes.
///
/// # Errors
/// Returns the disk's error.
pub(crate) fn find_valid_batch(
    file: &Arc<dyn DiskFile>,
    bytes: Range<u64>,
    offsets: &Range<Offset>,
) -> io::Result<Option<FoundBatch>> {
    BatchSearch::new(Arc::clone(file), bytes, offsets.clone()).next_batch()
}

/// A search for all valid batches in a part of a file.
pub(crate) struct BatchSearch {
    file: Arc<dyn DiskFile>,
    position: u64,
    end: u64,
    /// The offsets of the next batch.
    offsets: Range<Offset>,
    /// How many bytes may still be read to check candidates.
    budget: u64,
    chunk: Vec<u8>,
    chunk_start: u64,
}

impl BatchSearch {
    pub(crate) fn new(file: Arc<dyn DiskFile>, bytes: Range<u64>, offsets: Range<Offset>) -> Self {
        let budget = bytes
            .end
            .saturating_sub(bytes.start)
            .saturating_mul(CANDIDATE_FACTOR);

        Self {
            file,
            position: bytes.start,
            end: bytes.end,
            offsets,
            budget,
            chunk: Vec::new(),
            chunk_start: 0,
        }
    }

    /// Returns the next valid batch, whose offsets are above those of the one before.
    pub(crate) fn next_batch(&mut self) -> io::Result<Option<FoundBatch>> {
        while self.position + BatchHeader::SIZE_BYTES as u64 <= self.end {
            let at = usize::try_from(self.position.saturating_sub(self.chunk_start))
                .unwrap_or(usize::MAX);
            // The number of positions at which a header is complete in the chunk.
            let starts = (self.chunk.len() + 1).saturating_sub(BatchHeader::SIZE_BYTES);
            if self.position < self.chunk_start || at >= starts {
                let wanted = CHUNK_BYTES
                    .min(usize::try_from(self.end - self.position).unwrap_or(usize::MAX));
                self.chunk = self.file.read_region(self.position, wanted)?;
                self.chunk_start = self.position;

                if self.chunk.len() < BatchHeader::SIZE_BYTES {
                    break;
                }

                continue;
            }

            // Only a position with the magic byte in its place is a candidate.
            let mut magics = self.chunk[at + MAGIC_POSITION..starts + MAGIC_POSITION].iter();
            let Some(skipped) = magics.position(|byte| *byte == MAGIC) else {
                self.position = self.chunk_start + starts as u64;
                continue;
            };

            self.position += skipped as u64;

            if let Some(found) = self.check(at + skipped)? {
                self.position = found.end();
                self.offsets.start = Offset(found.header.last_offset() + 1);
                return Ok(Some(found));
            }

            self.position += 1;
        }

        self.position = self.end;
        Ok(None)
    }

    /// Returns the batch at the current position, which is `at` in the chunk, if it is valid.
    fn check(&mut self, at: usize) -> io::Result<Option<FoundBatch>> {
        let Ok(header) = BatchHeader::decode(&self.chunk[at..at + BatchHeader::SIZE_BYTES]) else {
            return Ok(None);
        };

        let size = header.size_bytes();
        if !is_plausible(&header, &self.offsets) || size as u64 > self.end - self.position {
            return Ok(None);
        }

        let Some(left) = self.budget.checked_sub(size as u64) else {
            // The budget is used up, so the search ends.
            self.end = self.position;
            return Ok(None);
        };
        self.budget = left;

        let is_right = match self.chunk.get(at..at + size) {
            Some(batch) => crc_is_right(batch),
            None => has_right_crc(&*self.file, self.position, &header)?,
        };

        Ok(is_right.then_some(FoundBatch {
            position: self.position,
            header,
        }))
    }
}

fn is_plausible(header: &BatchHeader, offsets: &Range<Offset>) -> bool {
    header.attributes & !ATTRIBUTES == 0
        && header.last_offset_delta >= 0
        && (0..=i64::from(header.last_offset_delta) + 1).contains(&i64::from(header.record_count))
        && offsets.contains(&Offset(header.base_offset))
        && header
            .base_offset
            .checked_add(i64::from(header.last_offset_delta))
            .is_some_and(|last| last < offsets.end.0)
}

/// Whether the CRC of the batch at `position` is right. Takes little memory, whatever the header declares.
pub(crate) fn has_right_crc(
    file: &dyn DiskFile,
    position: u64,
    header: &BatchHeader,
) -> io::Result<bool> {
    let size = header.size_bytes();
    if size <= SMALL_BYTES {
        let batch = file.read_region(position, size)?;
        return Ok(batch.len() == size && crc_is_right(&batch));
    }

    let mut crc = 0;
    let mut at = COVERED_FROM;
    let mut buffer = vec![0; SWEEP_BYTES];
    while at < size {
        let wanted = SWEEP_BYTES.min(size - at);
        let read = file.read_at(&mut buffer[..wanted], position + at as u64)?;
        if read < wanted {
            return Ok(false);
        }

        crc = crc32c::crc32c_append(crc, &buffer[..wanted]);
        at += wanted;
    }

    Ok(crc == header.crc)
}

#[cfg(test)]
mod tests {
    use std::io::IoSlice;
    use std::path::Path;

    use dohle_protocol::record_batch::BatchBuilder;
    use dohle_seams::simulated::SimulatedDisk;
    use dohle_seams::{Disk, OpenMode};

    use super::*;

    fn file(bytes: &[u8]) -> Arc<dyn DiskFile> {
        let disk = SimulatedDisk::new(1);
        disk.create_directories(Path::new("/")).unwrap();
        let file = disk.open(Path::new("/file"), OpenMode::CreateNew).unwrap();
        file.write_vectored_at(&[IoSlice::new(bytes)], 0).unwrap();
        file
    }

    fn batch(offset: i64, value_bytes: usize) -> Vec<u8> {
        let mut builder = BatchBuilder::default();
        builder.record(1, None, Some(&vec![2; value_bytes]), &[]);
        let mut bytes = builder.build().to_vec();
        bytes[..8].copy_from_slice(&offset.to_be_bytes());
        bytes
    }

    #[test]
    fn first_valid_batch_is_found_wherever_it_starts() {
        let valid = batch(7, 100);
        let mut broken = batch(6, 50);
        broken[70] ^= 1;

        // Around the borders of the reads, too.
        for before in [
            0,
            1,
            17,
            CHUNK_BYTES - 61,
            CHUNK_BYTES - 60,
            CHUNK_BYTES - 1,
            CHUNK_BYTES,
        ] {
            let bytes = [vec![1; before], valid.clone(), broken.clone(), batch(8, 10)].concat();
            let file = file(&bytes);
            let size = bytes.len() as u64;

            let find = |from: usize, end: u64, offsets: Range<i64>| {
                let offsets = Offset(offsets.start)..Offset(offsets.end);
                let found = find_valid_batch(&file, from as u64..end, &offsets).unwrap();
                found.map(|found| {
                    (
                        usize::try_from(found.position).unwrap(),
                        found.header.base_offset,
                    )
                })
            };

            let next = before + valid.len() + broken.len();
            assert_eq!(
                find(0, size, 0..100),
                Some((before, 7)),
                "after {before} bytes"
            );
            assert_eq!(
                find(before + 1, size, 0..100),
                Some((next, 8)),
                "after {before} bytes"
            );
            assert_eq!(find(0, size, 8..100), Some((next, 8)));
            assert_eq!(find(0, size, 9..100), None);
            assert_eq!(
                find(before + 1, size - 1, 0..100),
                None,
                "the last batch extends beyond the end"
            );

            let mut search = BatchSearch::new(file, 0..size, Offset(0)..Offset(100));
            let all: Vec<_> = std::iter::from_fn(|| search.next_batch().unwrap())
                .map(|found| found.header.base_offset)
                .collect();
            assert_eq!(all, [7, 8]);
        }
    }

    #[test]
    fn large_batches_are_checked_in_pieces() {
        let mut bytes = batch(3, SMALL_BYTES + 1000);
        let header = BatchHeader::decode(&bytes).unwrap();
        assert!(has_right_crc(&*file(&bytes), 0, &header).unwrap());
        bytes[SMALL_BYTES] ^= 1;
        assert!(!has_right_crc(&*file(&bytes), 0, &header).unwrap());
    }
}
