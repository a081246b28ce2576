//! Decompression of LZ4 frames.

use std::io::{self, BufRead, Read};

use twox_hash::XxHash32;

use crate::compression::{damaged, read_buffered};

const MAGIC: [u8; 4] = 0x184D_2204_u32.to_le_bytes();
/// The required flags: version 1, independent blocks, no dictionary. The flags below are optional.
const FLAGS: u8 = 0b0110_0000;
const FLAG_BLOCK_CHECKSUMS: u8 = 0b0001_0000;
const FLAG_CONTENT_SIZE: u8 = 0b0000_1000;
const FLAG_CONTENT_CHECKSUM: u8 = 0b0000_0100;
/// Marks a block as stored without compression, in the field for its size.
const STORED: u32 = 1 << 31;
/// The maximum compression ratio of LZ4.
const RATIO_MAX: usize = 255;

/// Reads an LZ4 frame as Kafka does: its blocks must be independent, and its content is not compared with the size and
/// the checksum that the frame declares. Bytes after the frame are ignored.
pub(crate) struct Lz4Reader<'a> {
    /// The input after the current block.
    rest: &'a [u8],
    block_bytes_max: usize,
    has_block_checksums: bool,
    has_content_checksum: bool,
    /// The current block, if it is stored without compression.
    stored: Option<&'a [u8]>,
    /// The decompressed content of the current block, up to `filled`.
    buffer: Vec<u8>,
    filled: usize,
    position: usize,
    has_ended: bool,
}

impl<'a> Lz4Reader<'a> {
    pub(crate) fn new(compressed: &'a [u8]) -> io::Result<Self> {
        let mut rest = compressed
            .strip_prefix(&MAGIC)
            .ok_or_else(|| damaged("not an LZ4 frame"))?;
        let descriptor = rest;

        let [flags, block_size] = take(&mut rest)?;
        let optional = FLAG_BLOCK_CHECKSUMS | FLAG_CONTENT_SIZE | FLAG_CONTENT_CHECKSUM;
        if flags & !optional != FLAGS {
            return Err(damaged(
                "the LZ4 frame has linked blocks, a dictionary, or an unknown version",
            ));
        }

        if !matches!(block_size, 0x40 | 0x50 | 0x60 | 0x70) {
            return Err(damaged("the LZ4 frame has an unknown block size"));
        }

        if flags & FLAG_CONTENT_SIZE != 0 {
            take::<8>(&mut rest)?;
        }

        let hash = XxHash32::oneshot(0, &descriptor[..descriptor.len() - rest.len()]);
        if take(&mut rest)? != [hash.to_le_bytes()[1]] {
            return Err(damaged("the checksum of the LZ4 frame's header is wrong"));
        }

        Ok(Self {
            rest,
            block_bytes_max: 1 << (8 + 2 * (block_size >> 4)),
            has_block_checksums: flags & FLAG_BLOCK_CHECKSUMS != 0,
            has_content_checksum: flags & FLAG_CONTENT_CHECKSUM != 0,
            stored: None,
            buffer: Vec::new(),
            filled: 0,
            position: 0,
            has_ended: false,
        })
    }

    fn block(&self) -> &[u8] {
        self.stored.unwrap_or(&self.buffer[..self.filled])
    }

    fn next_block(&mut self) -> io::Result<()> {
        self.stored = None;
        self.filled = 0;
        self.position = 0;

        let head = u32::from_le_bytes(take(&mut self.rest)?);
        let size = (head & !STORED) as usize;
        if size == 0 {
            return self.end();
        }

        let block = self
            .rest
            .get(..size)
            .ok_or_else(|| damaged("an LZ4 block is truncated"))?;
        self.rest = &self.rest[size..];

        if size > self.block_bytes_max {
            return Err(damaged("an LZ4 block exceeds the frame's block size"));
        }

        if self.has_block_checksums
            && take(&mut self.rest)? != XxHash32::oneshot(0, block).to_le_bytes()
        {
            return Err(damaged("the checksum of an LZ4 block is wrong"));
        }

        if head & STORED != 0 {
            self.stored = Some(block);
        } else {
            // Some clients declare large blocks for small batches. Allocate no more than the block can fill.
            let size_max = self.block_bytes_max.min(size * RATIO_MAX);
            if self.buffer.len() < size_max {
                self.buffer.resize(size_max, 0);
            }

            let room = i32::try_from(size_max).expect("a block has at most 4 MiB");
            self.filled = lz4::block::decompress_to_buffer(block, Some(room), &mut self.buffer)
                .map_err(|_| {
                    damaged(
                        "an LZ4 block is damaged, or its content exceeds the frame's block size",
                    )
                })?;
        }

        // Java treats the end of the input as the end of the frame after a block without content.
        self.has_ended = self.block().is_empty() && self.rest.is_empty();
        Ok(())
    }

    fn end(&mut self) -> io::Result<()> {
        self.has_ended = true;
        if self.has_content_checksum {
            take::<4>(&mut self.rest)?;
        }

        Ok(())
    }
}

impl Read for Lz4Reader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        read_buffered(self, buffer)
    }
}

impl BufRead for Lz4Reader<'_> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.position == self.block().len() && !self.has_ended {
            self.next_block()?;
        }

        Ok(&self.block()[self.position..])
    }

    fn consume(&mut self, amount: usize) {
        self.position += amount;
    }
}

/// Takes bytes from the front of the frame.
fn take<const N: usize>(rest: &mut &[u8]) -> io::Result<[u8; N]> {
    let (bytes, remaining) = rest
        .split_first_chunk()
        .ok_or_else(|| damaged("an LZ4 frame is truncated"))?;
    *rest = remaining;
    Ok(*bytes)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
    use proptest::prelude::*;

    use super::*;

    fn read(frame: &[u8]) -> io::Result<Vec<u8>> {
        let mut content = Vec::new();
        Lz4Reader::new(frame)?.read_to_end(&mut content)?;
        Ok(content)
    }

    /// Whether a byte of a frame with block checksums is in the header of a block. No checksum covers those, so damage
    /// there may end the frame early, or mark a compressed block as stored. Only the checksum of the batch shows that.
    fn is_in_block_header(frame: &[u8], has_size: bool, at: usize) -> bool {
        let mut start = if has_size { 15 } else { 7 };
        while start + 4 <= at {
            let head = u32::from_le_bytes(*frame[start..].first_chunk().unwrap());
            start += 4 + (head & !STORED) as usize + 4;
        }

        start <= at
    }

    proptest! {
        #[test]
        fn frames_round_trip_and_checksums_detect_damage(
            pieces in prop::collection::vec((any::<u8>(), 1_usize..40_000), 0..8),
            noise in prop::collection::vec(any::<u8>(), 0..200),
            block_size in prop::sample::select(vec![BlockSize::Max64KB, BlockSize::Max256KB, BlockSize::Max4MB]),
            has_checksums in any::<bool>(),
            has_size in any::<bool>(),
            damage in (any::<prop::sample::Index>(), 1_u8..),
        ) {
            let mut content: Vec<u8> = pieces.iter().flat_map(|&(byte, count)| vec![byte; count]).collect();
            content.extend(noise);
            let info = FrameInfo::new()
                .block_mode(BlockMode::Independent)
                .block_size(block_size)
                .block_checksums(has_checksums)
                .content_checksum(has_checksums)
                .content_size(has_size.then_some(content.len() as u64));
            let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
            encoder.write_all(&content).unwrap();
            let mut frame = encoder.finish().unwrap();
            prop_assert_eq!(&read(&frame).unwrap(), &content);

            let at = damage.0.index(frame.len());
            let is_covered = has_checksums && !is_in_block_header(&frame, has_size, at);
            frame[at] ^= damage.1;

            if let Ok(damaged) = read(&frame) {
                prop_assert!(!is_covered || damaged == content);
            }
        }
    }
}
