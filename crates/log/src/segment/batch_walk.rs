//! Iterates over the batches in a file by reading their headers.

use std::io;
use std::sync::Arc;

use dohle_protocol::record_batch::{BatchError, BatchHeader};
use dohle_protocol::stored_batch::{is_old_message, old_message_size};
use dohle_seams::DiskFile;

use crate::judge::has_possible_offsets;
use crate::segment::CorruptRange;
use crate::waiting::Waiting;

/// The size of the first read when searching for a batch after an index entry. For large batches, one header is enough.
pub(crate) const LOOKUP_BYTES: usize = 256;
/// The factor by which each further read grows. Small batches need more of them.
const READ_GROWTH: usize = 4;
/// The read size when iterating over a whole file.
pub(crate) const SWEEP_BYTES: usize = 128 * 1024;

/// A position in a file, always at the start of a batch.
#[derive(Debug)]
pub(crate) struct BatchWalk {
    file: Arc<dyn DiskFile>,
    waiting: Waiting,
    position: u64,
    end: u64,
    chunk_bytes: usize,
    buffer: Vec<u8>,
    buffer_start: u64,
    /// Bytes that are known to be corrupt, in ascending order.
    skipped: Option<Arc<[CorruptRange]>>,
}

impl BatchWalk {
    /// Starts at `position`, which must be the start of a batch, and stops at `end`. The first read is `chunk_bytes`
    /// long; later reads are larger.
    pub(crate) fn new(
        file: Arc<dyn DiskFile>,
        position: u64,
        end: u64,
        chunk_bytes: usize,
    ) -> Self {
        let waiting = Waiting::ForDisk;
        Self {
            file,
            waiting,
            position,
            end,
            chunk_bytes,
            buffer: Vec::new(),
            buffer_start: 0,
            skipped: None,
        }
    }

    /// Passes over bytes that are known to be corrupt, as if their batches had been removed.
    pub(crate) fn skipping(self, skipped: Option<Arc<[CorruptRange]>>) -> Self {
        Self { skipped, ..self }
    }

    /// Sets whether reads may wait for the disk.
    pub(crate) fn waiting(self, waiting: Waiting) -> Self {
        Self { waiting, ..self }
    }

    /// Returns the current position in bytes.
    pub(crate) fn position(&self) -> u64 {
        self.position
    }

    /// Continues at another position, which must be the start of a batch.
    pub(crate) fn seek(&mut self, position: u64) {
        self.position = position;
    }

    /// Sets the size of the next read from the file, up to [`SWEEP_BYTES`].
    pub(crate) fn read_next(&mut self, size_bytes: usize) {
        self.chunk_bytes = size_bytes.min(SWEEP_BYTES);
    }

    /// Returns the next `size` bytes, or `None` if fewer are left.
    fn bytes(&mut self, size: usize) -> io::Result<Option<&[u8]>> {
        let left = self.end.saturating_sub(self.position);
        if left < size as u64 {
            return Ok(None);
        }

        let buffered_end = self.buffer_start + self.buffer.len() as u64;
        if self.position < self.buffer_start || self.position + size as u64 > buffered_end {
            let left = usize::try_from(left).unwrap_or(usize::MAX);
            let wanted = size.max(self.chunk_bytes.min(left));
            self.buffer.resize(wanted, 0);

            let read = self
                .waiting
                .read_at(&*self.file, &mut self.buffer, self.position)?;
            self.buffer.truncate(read);
            self.buffer_start = self.position;
            self.chunk_bytes = (self.chunk_bytes * READ_GROWTH).min(SWEEP_BYTES);

            if read < size {
                return Ok(None);
            }
        }

        let at = usize::try_from(self.position - self.buffer_start).expect("within the buffer");
        Ok(Some(&self.buffer[at..at + size]))
    }

    /// Returns the header of the current batch, or `None` at the end or if no complete batch follows.
    pub(crate) fn header(&mut self) -> io::Result<Option<BatchHeader>> {
        for place in self.skipped.as_deref().unwrap_or_default() {
            if place.bytes.contains(&self.position) {
                self.position = place.bytes.end;
            }
        }

        let left = self.end.saturating_sub(self.position);
        let Some(bytes) = self.bytes(BatchHeader::SIZE_BYTES)? else {
            return Ok(None);
        };

        match BatchHeader::decode(bytes) {
            Ok(header) => {
                let in_bounds = header.size_bytes() as u64 <= left && has_possible_offsets(&header);
                Ok(in_bounds.then_some(header))
            }
            Err(BatchError::Magic(0 | 1)) => {
                let size = old_message_size(bytes);
                // Unused space and damaged batches may have the same magic, but not a matching CRC.
                let is_old = match size {
                    Some(size) if size as u64 <= left => {
                        self.bytes(size)?.is_some_and(is_old_message)
                    }
                    _ => false,
                };

                if is_old {
                    return Err(io::Error::new(
                        io::ErrorKind::Unsupported,
                        "the message formats 0 and 1 are not supported",
                    ));
                }

                Ok(None)
            }
            Err(_) => Ok(None),
        }
    }

    /// Returns the bytes of the current batch.
    pub(crate) fn batch(&mut self, header: &BatchHeader) -> io::Result<Option<&[u8]>> {
        self.bytes(header.size_bytes())
    }

    /// Moves to the next batch.
    pub(crate) fn advance(&mut self, header: &BatchHeader) {
        self.position += header.size_bytes() as u64;
    }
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

    fn batches(count: u8) -> Vec<u8> {
        let batch = |n: u8| {
            let mut builder = BatchBuilder::default();
            builder.record(1, None, Some(&vec![n; usize::from(n) * 40]), &[]);
            let mut bytes = builder.build().to_vec();
            bytes[..8].copy_from_slice(&i64::from(n).to_be_bytes());
            bytes
        };

        (0..count).flat_map(batch).collect()
    }

    fn walk(file: &Arc<dyn DiskFile>, end: u64, chunk_bytes: usize) -> (Vec<i64>, u64) {
        let mut walk = BatchWalk::new(Arc::clone(file), 0, end, chunk_bytes);
        let mut offsets = Vec::new();
        while let Some(header) = walk.header().unwrap() {
            let whole = walk.batch(&header).unwrap().unwrap();
            assert_eq!(whole.len(), header.size_bytes());
            assert!(dohle_protocol::record_batch::crc_is_right(whole));
            offsets.push(header.base_offset);
            walk.advance(&header);
        }

        (offsets, walk.position())
    }

    #[test]
    fn all_batches_are_found_with_any_read_size() {
        let bytes = batches(30);
        let file = file(&bytes);
        let size = bytes.len() as u64;
        for chunk_bytes in [1, 61, 100, 4096, 1 << 20] {
            assert_eq!(
                walk(&file, size, chunk_bytes),
                ((0..30).collect(), size),
                "{chunk_bytes} at a time"
            );

            let (offsets, position) = walk(&file, size - 1, chunk_bytes);
            assert_eq!(offsets.len(), 29, "the last batch extends beyond the end");
            assert!(position < size - 1);
        }
    }

    #[test]
    fn walk_ends_at_unused_space() {
        let mut bytes = batches(3);
        let used = bytes.len() as u64;
        bytes.resize(bytes.len() + 500, 0);
        assert_eq!(
            walk(&file(&bytes), bytes.len() as u64, 4096),
            (vec![0, 1, 2], used)
        );
        assert_eq!(walk(&file(&[]), 0, 4096), (vec![], 0));
    }

    #[test]
    fn old_message_formats_are_distinguished_from_damage() {
        let mut bytes = batches(2);
        for magic in [0, 1] {
            bytes[16] = magic;
            assert_eq!(
                walk(&file(&bytes), bytes.len() as u64, 4096).0,
                Vec::<i64>::new(),
                "magic {magic}"
            );
        }

        // The value "v" with timestamp 5.
        let mut message =
            b"\0\0\0\0\0\0\0\x07\0\0\0\x17\x52\x48\x8c\x6a\x01\0\0\0\0\0\0\0\0\x05\xff\xff\xff\xff\0\0\0\x01v".to_vec();
        message.extend_from_slice(&batches(2));

        let mut old = BatchWalk::new(file(&message), 0, message.len() as u64, 4096);
        assert_eq!(old.header().unwrap_err().kind(), io::ErrorKind::Unsupported);

        for offset in [-1, i64::MAX] {
            bytes[16] = 2;
            bytes[..8].copy_from_slice(&offset.to_be_bytes());
            assert_eq!(
                walk(&file(&bytes), bytes.len() as u64, 4096).0,
                Vec::<i64>::new(),
                "offset {offset}"
            );
        }
    }
}
