//! Decompression of gzip members.

use std::io::{self, BufRead, Read};

use flate2::{Crc, Decompress, FlushDecompress, Status};

use crate::compression::{damaged, read_buffered};

/// The size of the output buffer: large enough that nearly all records are contiguous in the buffer.
const BUFFER_BYTES: usize = 64 * 1024;
/// The magic number of gzip, and its only compression method.
const START: [u8; 3] = [0x1f, 0x8b, 8];
/// The size of a header without optional fields.
const HEADER_BYTES: usize = 10;
/// Checksum and size of the content.
const TRAILER_BYTES: usize = 8;
const FLAG_HEADER_CHECKSUM: u8 = 0b0000_0010;
const FLAG_EXTRA: u8 = 0b0000_0100;
const FLAG_NAME: u8 = 0b0000_1000;
const FLAG_COMMENT: u8 = 0b0001_0000;

/// Reads gzip members like Java: one after the other, and ignores what follows them. librdkafka reads only the first.
pub(crate) struct GzipReader<'a> {
    rest: &'a [u8],
    inflate: Decompress,
    checksum: Crc,
    buffer: Vec<u8>,
    filled: usize,
    position: usize,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Content,
    Trailer,
    End,
}

impl<'a> GzipReader<'a> {
    pub(crate) fn new(compressed: &'a [u8]) -> io::Result<Self> {
        Ok(Self {
            rest: after_header(compressed).ok_or_else(|| damaged("a gzip header is invalid"))?,
            inflate: Decompress::new(false),
            checksum: Crc::new(),
            buffer: vec![0; BUFFER_BYTES],
            filled: 0,
            position: 0,
            state: State::Content,
        })
    }

    fn inflate(&mut self) -> io::Result<()> {
        let read_before = self.inflate.total_in();
        let written_before = self.inflate.total_out();
        let status = self
            .inflate
            .decompress(self.rest, &mut self.buffer, FlushDecompress::None)
            .map_err(|error| damaged(&error.to_string()))?;

        // Both are at most the lengths of the slices.
        let read = (self.inflate.total_in() - read_before) as usize;
        self.filled = (self.inflate.total_out() - written_before) as usize;
        self.position = 0;
        self.rest = &self.rest[read..];
        self.checksum.update(&self.buffer[..self.filled]);

        if status == Status::StreamEnd {
            self.state = State::Trailer;
        } else if read == 0 && self.filled == 0 {
            return Err(damaged("a gzip member is truncated"));
        }

        Ok(())
    }

    /// Checks the trailer of a member, and begins the next one if there is one.
    fn end_member(&mut self) -> io::Result<()> {
        let (trailer, rest) = self
            .rest
            .split_first_chunk::<TRAILER_BYTES>()
            .ok_or_else(|| damaged("the trailer of a gzip member is truncated"))?;
        let expected = u64::from(self.checksum.sum()) | u64::from(self.checksum.amount()) << 32;
        if u64::from_le_bytes(*trailer) != expected {
            return Err(damaged("the checksum or size of a gzip member is wrong"));
        }

        // Java does not look for a header if there is no room for a member.
        let has_room = rest.len() > HEADER_BYTES + TRAILER_BYTES;
        match after_header(rest) {
            Some(content) if has_room => {
                self.rest = content;
                self.inflate.reset(false);
                self.checksum.reset();
                self.state = State::Content;
            }
            _ => self.state = State::End,
        }

        Ok(())
    }
}

/// Returns what follows the header of a member, or `None` if the header is invalid.
fn after_header(member: &[u8]) -> Option<&[u8]> {
    let (fixed, mut rest) = member.split_first_chunk::<HEADER_BYTES>()?;
    if !fixed.starts_with(&START) {
        return None;
    }

    let flags = fixed[START.len()];
    if flags & FLAG_EXTRA != 0 {
        let (length, after_length) = rest.split_first_chunk()?;
        rest = after_length.get(usize::from(u16::from_le_bytes(*length))..)?;
    }

    for flag in [FLAG_NAME, FLAG_COMMENT] {
        if flags & flag != 0 {
            let end = rest.iter().position(|byte| *byte == 0)?;
            rest = &rest[end + 1..];
        }
    }

    if flags & FLAG_HEADER_CHECKSUM != 0 {
        let mut checksum = Crc::new();
        checksum.update(&member[..member.len() - rest.len()]);

        let (expected, after_checksum) = rest.split_first_chunk::<2>()?;
        if checksum.sum().to_le_bytes()[..2] != *expected {
            return None;
        }

        rest = after_checksum;
    }

    Some(rest)
}

impl Read for GzipReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        read_buffered(self, buffer)
    }
}

impl BufRead for GzipReader<'_> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.position == self.filled {
            match self.state {
                State::Content => self.inflate()?,
                State::Trailer => self.end_member()?,
                State::End => break,
            }
        }

        Ok(&self.buffer[self.position..self.filled])
    }

    fn consume(&mut self, amount: usize) {
        self.position += amount;
    }
}
