//! The codecs of record batches: streaming decompression, which allows walking the records without building them, and
//! compression for batches that Dohle builds or rebuilds.
//!
//! The readers accept the streams that Kafka accepts: more than the formats allow in places, and less in others.
//! `tests/compressed_streams.tsv` lists the cases, and the clients that cannot read some of them.

use std::cell::Cell;
use std::io::{self, BufRead, Read, Write};

use bytes::Bytes;
use zstd::zstd_safe::zstd_sys::ZSTD_EndDirective;
use zstd::zstd_safe::{CCtx, CParameter, DCtx, InBuffer, OutBuffer, ResetDirective};

use crate::gzip_reader::GzipReader;
use crate::lz4_reader::Lz4Reader;

/// The default of `compression.lz4.level`.
const LZ4_LEVEL_DEFAULT: i32 = 9;
/// Below this level, the library uses its fast compressor.
const LZ4_THOROUGH_LEVEL_MIN: u32 = 3;

/// The codec of a batch, stored in the lowest three bits of its attributes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    /// No compression.
    None,
    /// Gzip.
    Gzip,
    /// Snappy with xerial's framing.
    Snappy,
    /// LZ4 frames.
    Lz4,
    /// Zstandard (KIP-110).
    Zstd,
}

impl Compression {
    /// Returns the codec with this number, if there is one.
    #[must_use]
    pub const fn from_code(code: i16) -> Option<Self> {
        Some(match code {
            0 => Self::None,
            1 => Self::Gzip,
            2 => Self::Snappy,
            3 => Self::Lz4,
            4 => Self::Zstd,
            _ => return None,
        })
    }

    /// The number in the attributes of a batch.
    #[must_use]
    pub const fn code(self) -> i16 {
        match self {
            Self::None => 0,
            Self::Gzip => 1,
            Self::Snappy => 2,
            Self::Lz4 => 3,
            Self::Zstd => 4,
        }
    }
}

/// Returns a reader for the decompressed content of `compressed`. If the codec allows it, the reader exposes the
/// codec's own output buffer, so that records can be inspected without copying them.
///
/// # Errors
/// If the start of the stream is invalid. Damage further on causes errors when reading.
pub fn decompressor(
    compression: Compression,
    compressed: &[u8],
) -> io::Result<Box<dyn BufRead + '_>> {
    Ok(match compression {
        Compression::None => Box::new(compressed),
        Compression::Gzip => Box::new(GzipReader::new(compressed)?),
        Compression::Snappy => Box::new(SnappyReader::new(compressed)?),
        Compression::Lz4 => Box::new(Lz4Reader::new(compressed)?),
        Compression::Zstd => Box::new(ZstdReader::new(compressed)),
    })
}

/// Decompresses all of `compressed`.
///
/// # Errors
/// If the stream is damaged, or its content exceeds `size_bytes_max` ([`io::ErrorKind::FileTooLarge`]).
pub fn decompress(
    compression: Compression,
    compressed: &[u8],
    size_bytes_max: usize,
) -> io::Result<Vec<u8>> {
    let mut plain = BoundedBuffer {
        written: Vec::new(),
        size_bytes_max,
    };
    io::copy(&mut decompressor(compression, compressed)?, &mut plain)?;
    Ok(plain.written)
}

/// Compresses `plain`. The meaning of `level` depends on the codec: `None` selects its default, and codecs without
/// levels ignore it.
///
/// # Errors
/// If the codec does not support the level.
pub fn compress(compression: Compression, plain: &[u8], level: Option<i32>) -> io::Result<Bytes> {
    compress_from(compression, &mut &plain[..], level, usize::MAX).map(Bytes::from)
}

/// Compresses the content of `plain`, keeping only the result in memory.
///
/// # Errors
/// The errors of `plain`, and [`io::ErrorKind::FileTooLarge`] as soon as the result exceeds `size_bytes_max`.
pub fn compress_from(
    compression: Compression,
    plain: &mut dyn BufRead,
    level: Option<i32>,
    size_bytes_max: usize,
) -> io::Result<Vec<u8>> {
    let mut out = BoundedBuffer {
        written: Vec::new(),
        size_bytes_max,
    };

    match compression {
        Compression::None => {
            io::copy(plain, &mut out)?;
        }
        Compression::Gzip => {
            let level = match level.and_then(|level| u32::try_from(level).ok()) {
                Some(level) => flate2::Compression::new(level.min(9)),
                None => flate2::Compression::default(),
            };
            let mut encoder = flate2::write::GzEncoder::new(&mut out, level);
            io::copy(plain, &mut encoder)?;
            encoder.finish()?;
        }
        Compression::Snappy => compress_snappy(plain, &mut out)?,
        Compression::Lz4 => {
            // As in Kafka, the default level selects the fast compressor, and any other the thorough one.
            let thorough = level.filter(|level| *level != LZ4_LEVEL_DEFAULT);
            // Java's consumers support only independent blocks.
            let mut encoder = lz4::EncoderBuilder::new()
                .level(thorough.map_or(0, |level| level.unsigned_abs().max(LZ4_THOROUGH_LEVEL_MIN)))
                .block_size(lz4::BlockSize::Max64KB)
                .block_mode(lz4::BlockMode::Independent)
                .block_checksum(lz4::liblz4::BlockChecksum::NoBlockChecksum)
                .checksum(lz4::ContentChecksum::NoChecksum)
                .build(&mut out)?;

            io::copy(plain, &mut encoder)?;
            encoder.finish().1?;
        }
        Compression::Zstd => compress_zstd(plain, level, &mut out)?,
    }

    Ok(out.written)
}

/// A buffer with a maximum size.
struct BoundedBuffer {
    written: Vec<u8>,
    size_bytes_max: usize,
}

impl Write for BoundedBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if bytes.len() > self.size_bytes_max - self.written.len() {
            return Err(io::Error::new(
                io::ErrorKind::FileTooLarge,
                "the records exceed the limit",
            ));
        }

        self.written.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Contexts up to this size are kept for the next batch. Contexts that grew for a large window are dropped.
const ZSTD_KEPT_BYTES_MAX: usize = 8 * 1024 * 1024;

/// A zstd decompression context with its output buffer. Creating one takes as long as decompressing a small batch.
struct ZstdDecompression {
    context: DCtx<'static>,
    buffer: Vec<u8>,
}

thread_local! {
    static ZSTD_DECOMPRESSION: Cell<Option<Box<ZstdDecompression>>> = const { Cell::new(None) };
    static ZSTD_COMPRESSION: Cell<Option<CCtx<'static>>> = const { Cell::new(None) };
}

/// Reads zstd frames, using the context of the thread or, if that is in use, a new one.
struct ZstdReader<'a> {
    /// `None` only while the reader is being dropped.
    state: Option<Box<ZstdDecompression>>,
    rest: &'a [u8],
    position: usize,
    filled: usize,
    between_frames: bool,
    /// Whether the first frame has ended.
    is_after_first: bool,
}

impl<'a> ZstdReader<'a> {
    fn new(compressed: &'a [u8]) -> Self {
        let state = ZSTD_DECOMPRESSION.take().unwrap_or_else(|| {
            Box::new(ZstdDecompression {
                context: DCtx::create(),
                buffer: vec![0; DCtx::out_size()],
            })
        });

        Self {
            state: Some(state),
            rest: compressed,
            position: 0,
            filled: 0,
            between_frames: true,
            is_after_first: false,
        }
    }

    fn state(&mut self) -> &mut ZstdDecompression {
        self.state.as_mut().expect("only dropping takes the state")
    }
}

impl Drop for ZstdReader<'_> {
    fn drop(&mut self) {
        if let Some(mut state) = self.state.take()
            && state.context.sizeof() <= ZSTD_KEPT_BYTES_MAX
            && state.context.reset(ResetDirective::SessionOnly).is_ok()
        {
            // Fails if the thread is terminating.
            let _ = ZSTD_DECOMPRESSION.try_with(|place| place.set(Some(state)));
        }
    }
}

impl Read for ZstdReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        read_buffered(self, buffer)
    }
}

impl BufRead for ZstdReader<'_> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.position == self.filled {
            if self.rest.is_empty() && self.between_frames {
                return Ok(&[]);
            }

            let rest = self.rest;
            let state = self.state();
            let mut input = InBuffer::around(rest);
            let mut output = OutBuffer::around(&mut state.buffer[..]);

            let hint = state
                .context
                .decompress_stream(&mut output, &mut input)
                .map_err(zstd_error)?;
            let written = output.pos();
            let read = input.pos();
            if written == 0 && read == 0 && hint != 0 {
                // Kafka ignores the truncation of a further frame.
                return if self.is_after_first {
                    Ok(&[])
                } else {
                    Err(damaged("a zstd frame is truncated"))
                };
            }

            self.rest = &rest[read..];
            self.position = 0;
            self.filled = written;
            self.between_frames = hint == 0;
            self.is_after_first |= hint == 0;
        }

        let position = self.position;
        let filled = self.filled;
        Ok(&self.state().buffer[position..filled])
    }

    fn consume(&mut self, amount: usize) {
        self.position += amount;
    }
}

fn zstd_error(code: zstd::zstd_safe::ErrorCode) -> io::Error {
    damaged(zstd::zstd_safe::get_error_name(code))
}

fn compress_zstd(
    plain: &mut dyn BufRead,
    level: Option<i32>,
    out: &mut BoundedBuffer,
) -> io::Result<()> {
    let mut context = ZSTD_COMPRESSION.take().unwrap_or_else(CCtx::create);
    context
        .set_parameter(CParameter::CompressionLevel(level.unwrap_or(3)))
        .map_err(zstd_error)?;

    let mut buffer = vec![0; CCtx::out_size()];
    loop {
        let available = plain.fill_buf()?;
        let last = available.is_empty();
        let directive = if last {
            ZSTD_EndDirective::ZSTD_e_end
        } else {
            ZSTD_EndDirective::ZSTD_e_continue
        };

        let mut input = InBuffer::around(available);
        let mut output = OutBuffer::around(&mut buffer[..]);
        let left = context
            .compress_stream2(&mut output, &mut input, directive)
            .map_err(zstd_error)?;
        let written = output.pos();
        let read = input.pos();
        out.write_all(&buffer[..written])?;
        plain.consume(read);

        if last && left == 0 {
            break;
        }
    }

    if context.sizeof() <= ZSTD_KEPT_BYTES_MAX {
        context
            .reset(ResetDirective::SessionOnly)
            .map_err(zstd_error)?;
        ZSTD_COMPRESSION.set(Some(context));
    }

    Ok(())
}

/// The header of xerial's framing: magic number, version 1, and oldest compatible version 1.
const XERIAL_HEADER: [u8; 16] = [
    0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0, 0, 0, 0, 1, 0, 0, 0, 1,
];
const XERIAL_MAGIC_BYTES: usize = 8;
/// The uncompressed size of the blocks that we write with xerial's framing.
const XERIAL_BLOCK_BYTES: usize = 32 * 1024;
/// The maximum uncompressed size that a block may declare. The blocks of real clients are much smaller.
const SNAPPY_BLOCK_BYTES_MAX: usize = 64 * 1024 * 1024;

fn compress_snappy(plain: &mut dyn BufRead, out: &mut BoundedBuffer) -> io::Result<()> {
    out.write_all(&XERIAL_HEADER)?;

    let mut encoder = snap::raw::Encoder::new();
    let mut block = Vec::with_capacity(XERIAL_BLOCK_BYTES);
    let mut compressed = vec![0; snap::raw::max_compress_len(XERIAL_BLOCK_BYTES)];
    loop {
        block.clear();
        Read::take(&mut *plain, XERIAL_BLOCK_BYTES as u64).read_to_end(&mut block)?;

        if block.is_empty() {
            return Ok(());
        }

        let size = encoder
            .compress(&block, &mut compressed)
            .map_err(io::Error::other)?;
        out.write_all(&u32::try_from(size).map_err(io::Error::other)?.to_be_bytes())?;
        out.write_all(&compressed[..size])?;
    }
}

/// Reads snappy blocks with xerial's framing, or a single raw block.
struct SnappyReader<'a> {
    /// The remaining blocks, each preceded by its length. A raw block has no length.
    rest: &'a [u8],
    framed: bool,
    block: Vec<u8>,
    position: usize,
}

impl<'a> SnappyReader<'a> {
    fn new(compressed: &'a [u8]) -> io::Result<Self> {
        if compressed.is_empty() {
            return Err(damaged("there is no snappy block"));
        }

        let framed = compressed.starts_with(&XERIAL_HEADER[..XERIAL_MAGIC_BYTES]);
        let rest = if framed {
            compressed
                .get(XERIAL_HEADER.len()..)
                .ok_or_else(|| damaged("the snappy header is truncated"))?
        } else {
            compressed
        };

        Ok(Self {
            rest,
            framed,
            block: Vec::new(),
            position: 0,
        })
    }

    fn next_block(&mut self) -> io::Result<()> {
        let compressed = if self.framed {
            while self.rest.starts_with(&XERIAL_HEADER[..XERIAL_MAGIC_BYTES]) {
                // Another stream.
                self.rest = self.rest.get(XERIAL_HEADER.len()..).unwrap_or_default();
            }

            let Some((length, rest)) = self.rest.split_first_chunk::<4>() else {
                // Java ignores trailing bytes that are too few for the length of a block.
                self.rest = &[];
                return Ok(());
            };

            let length = u32::from_be_bytes(*length) as usize;
            let block = rest
                .get(..length)
                .ok_or_else(|| damaged("a snappy block is truncated"))?;
            self.rest = &rest[length..];

            block
        } else {
            std::mem::take(&mut self.rest)
        };

        let size =
            snap::raw::decompress_len(compressed).map_err(|error| damaged(&error.to_string()))?;

        // No snappy block compresses better than this, so a larger size would only waste memory.
        if size > SNAPPY_BLOCK_BYTES_MAX || size / 64 > compressed.len() {
            return Err(damaged("a snappy block declares an impossible size"));
        }

        self.block.resize(size, 0);
        self.position = 0;
        snap::raw::Decoder::new()
            .decompress(compressed, &mut self.block)
            .map_err(|error| damaged(&error.to_string()))?;

        Ok(())
    }
}

pub(crate) fn damaged(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.to_owned())
}

pub(crate) fn read_buffered(reader: &mut impl BufRead, buffer: &mut [u8]) -> io::Result<usize> {
    let available = reader.fill_buf()?;
    let count = available.len().min(buffer.len());
    buffer[..count].copy_from_slice(&available[..count]);
    reader.consume(count);
    Ok(count)
}

impl Read for SnappyReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        read_buffered(self, buffer)
    }
}

impl BufRead for SnappyReader<'_> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.position == self.block.len() && !self.rest.is_empty() {
            self.next_block()?;
        }

        Ok(&self.block[self.position..])
    }

    fn consume(&mut self, amount: usize) {
        self.position += amount;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_codec_round_trips() {
        let plain: Vec<u8> = (0..200_000_u32)
            .flat_map(|n| (n / 7).to_le_bytes())
            .collect();
        for code in 0..5 {
            let codec = Compression::from_code(code).unwrap();
            let compressed = compress(codec, &plain, None).unwrap();
            assert_eq!(
                decompress(codec, &compressed, plain.len()).unwrap(),
                plain,
                "{codec:?}"
            );
            assert!(
                decompress(codec, &compressed, plain.len() - 1).is_err(),
                "{codec:?} ignores the limit"
            );
        }
    }

    #[test]
    fn damaged_streams_leave_the_contexts_of_the_thread_usable() {
        let plain = vec![5; 100_000];
        let compressed = compress(Compression::Zstd, &plain, Some(19)).unwrap();
        assert!(
            decompress(
                Compression::Zstd,
                &compressed[..compressed.len() - 2],
                1 << 20
            )
            .is_err()
        );
        assert!(decompress(Compression::Zstd, b"not zstd at all", 1 << 20).is_err());
        assert!(compress_from(Compression::Zstd, &mut &plain[..], None, 3).is_err());
        assert_eq!(
            decompress(Compression::Zstd, &compressed, 1 << 20).unwrap(),
            plain
        );
        assert_eq!(
            compress(Compression::Zstd, &plain, Some(19)).unwrap(),
            compressed
        );
    }

    #[test]
    fn snappy_blocks_that_declare_an_impossible_size_are_rejected() {
        assert!(decompress(Compression::Snappy, &[0xff, 0xff, 0xff, 0x0f, 0], 1 << 30).is_err());
    }
}
