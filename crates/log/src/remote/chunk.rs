//! Whole batches of a remote segment, in a local file.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use dohle_model::Offset;
use dohle_protocol::record_batch::crc32c;
use dohle_seams::DiskFile;

use crate::gaps::batch_headers;
use crate::segment::BatchPosition;
use crate::segment::batch_walk::{BatchWalk, LOOKUP_BYTES};
use crate::waiting::Waiting;

/// The distance between two entries of the index, which then takes at most a two-thousandth of the chunk's size in
/// memory.
const INDEX_INTERVAL_BYTES: u64 = 32 * 1024;

/// A downloaded part of a remote segment.
#[derive(Debug)]
pub struct Chunk {
    pub(super) file: Arc<dyn DiskFile>,
    pub(super) size_bytes: u64,
    /// The offset after the chunk's last batch.
    next_offset: Offset,
    /// The base offsets and positions of some batches.
    index: Vec<(Offset, u64)>,
    /// The checksum of the bytes from each entry of the index to the next. It also covers the headers of the batches.
    checksums: Vec<u32>,
}

impl Chunk {
    /// Indexes `batches`, which are the content of `file`.
    #[must_use]
    pub fn new(batches: &[u8], file: Arc<dyn DiskFile>) -> Self {
        let mut chunk = Self {
            file,
            size_bytes: 0,
            next_offset: Offset(0),
            index: Vec::new(),
            checksums: Vec::new(),
        };

        for header in batch_headers(batches) {
            let last_entry = chunk.index.last();
            if last_entry
                .is_none_or(|(_, position)| chunk.size_bytes - position >= INDEX_INTERVAL_BYTES)
            {
                chunk
                    .index
                    .push((Offset(header.base_offset), chunk.size_bytes));
            }

            chunk.size_bytes += header.size_bytes() as u64;
            chunk.next_offset = Offset(header.last_offset().saturating_add(1));
        }

        let checksum = |entry| {
            let bytes = chunk.bytes_of(entry);
            crc32c(&batches[bytes.start as usize..bytes.end as usize])
        };
        chunk.checksums = (0..chunk.index.len()).map(checksum).collect();

        chunk
    }

    /// The positions from an entry of the index to the next.
    fn bytes_of(&self, entry: usize) -> Range<u64> {
        let end = self
            .index
            .get(entry + 1)
            .map_or(self.size_bytes, |(_, position)| *position);
        self.index[entry].1..end
    }

    /// Checks that the file still has the downloaded bytes for these offsets.
    pub(super) fn verify(&self, offsets: Range<Offset>, waiting: Waiting) -> io::Result<()> {
        let first = self
            .index
            .partition_point(|(base, _)| *base <= offsets.start);
        let end = self.index.partition_point(|(base, _)| *base < offsets.end);

        self.verify_entries(first.saturating_sub(1)..end, waiting)
    }

    /// Checks that the file still has the downloaded bytes at these positions. Blocks.
    pub(crate) fn verify_bytes(&self, bytes: Range<u64>) -> io::Result<()> {
        let first = self.index.partition_point(|(_, at)| *at <= bytes.start);
        let end = self.index.partition_point(|(_, at)| *at < bytes.end);

        self.verify_entries(first.saturating_sub(1)..end, Waiting::ForDisk)
    }

    fn verify_entries(&self, entries: Range<usize>, waiting: Waiting) -> io::Result<()> {
        for entry in entries {
            let bytes = self.bytes_of(entry);
            let size_bytes = (bytes.end - bytes.start) as usize;
            if waiting == Waiting::Never && !self.file.is_in_memory(bytes.start, size_bytes) {
                return Err(io::ErrorKind::WouldBlock.into());
            }

            if crc32c(&self.file.read_region(bytes.start, size_bytes)?) != self.checksums[entry] {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    "the file has changed",
                ));
            }
        }

        Ok(())
    }

    /// The first batch whose last offset is at least `offset`, and whose largest timestamp is at least `timestamp`.
    pub(super) fn find(
        &self,
        offset: Offset,
        timestamp: i64,
        waiting: Waiting,
    ) -> io::Result<Option<BatchPosition>> {
        if offset >= self.next_offset {
            return Ok(None);
        }

        let before = &self.index[..self.index.partition_point(|(base, _)| *base <= offset)];
        let position = before.last().map_or(0, |(_, position)| *position);
        let mut walk = BatchWalk::new(
            Arc::clone(&self.file),
            position,
            self.size_bytes,
            LOOKUP_BYTES,
        )
        .waiting(waiting);

        while let Some(header) = walk.header()? {
            if header.last_offset() >= offset.0 && header.max_timestamp >= timestamp {
                return Ok(Some(BatchPosition::new(&header, walk.position())));
            }
            walk.advance(&header);
        }

        if walk.position() < self.size_bytes {
            Err(io::ErrorKind::InvalidData.into())
        } else {
            Ok(None)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use dohle_protocol::record_batch::{BatchBuilder, BatchHeader};
    use dohle_seams::simulated::SimulatedDisk;
    use dohle_seams::{Disk, OpenMode};

    use super::*;

    #[test]
    fn each_changed_byte_of_a_header_fails_the_offsets_near_it_and_no_others() {
        let batch = |offset| {
            let mut builder = BatchBuilder::default();
            builder.record(1, None, Some(&[0; INDEX_INTERVAL_BYTES as usize]), &[]);
            let bytes = builder.build();
            let prefix = BatchHeader::decode(&bytes)
                .unwrap()
                .patched_prefix(offset, 0);
            [&prefix, &bytes[BatchHeader::PREFIX_BYTES..]].concat()
        };
        let batches = [0, 1, 2].map(batch).concat();
        let second = batches.len() / 3;

        for position in second..=second + BatchHeader::SIZE_BYTES {
            let mut damaged = batches.clone();
            damaged[position] ^= 1;

            let disk = SimulatedDisk::new(1);
            disk.create_directories(Path::new("/cache")).unwrap();
            let file = disk
                .open(Path::new("/cache/chunk"), OpenMode::CreateNew)
                .unwrap();
            file.write_vectored_at(&[io::IoSlice::new(&damaged)], 0)
                .unwrap();

            let chunk = Chunk::new(&batches, file);
            let is_intact = |offset| {
                chunk
                    .verify(Offset(offset)..Offset(offset + 1), Waiting::ForDisk)
                    .is_ok()
            };
            assert_eq!(
                [0, 1, 2].map(is_intact),
                [true, false, true],
                "byte {position}"
            );
        }
    }
}
