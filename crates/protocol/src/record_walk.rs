//! Walks the records of a batch without building them: every byte is checked, and each record is reduced to a few
//! numbers.
//!
//! Nearly all records are contiguous in the reader's buffer and are walked there. A record that spans two buffers is
//! walked byte by byte, so even a huge declared length takes no memory.

use std::io::{self, BufRead};
use std::ops::ControlFlow;

/// The properties of a record that a walk reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecordOutline {
    /// Milliseconds after the batch's base timestamp.
    pub(crate) timestamp_delta: i64,
    /// The offset relative to the batch's base offset.
    pub(crate) offset_delta: i32,
    /// Whether the record has a key, which may be empty.
    pub(crate) has_key: bool,
    /// The size of the record without its length field.
    pub(crate) body_bytes: usize,
}

/// Walks `record_count` records and then expects the end of the input, unless `visit` stops the walk earlier.
///
/// # Errors
/// The errors of the reader, and [`io::ErrorKind::InvalidData`] if the input is not that many valid records.
pub(crate) fn walk_records<R: BufRead + ?Sized>(
    reader: &mut R,
    record_count: i32,
    mut visit: impl FnMut(RecordOutline) -> ControlFlow<()>,
) -> io::Result<()> {
    let mut left = record_count;
    while left > 0 {
        let window = reader.fill_buf()?;
        let mut rest = window;
        while left > 0 {
            let mut after_length = rest;
            // The slow walk distinguishes a truncated length from an overlong one.
            let Some(length) = varint(&mut after_length) else {
                break;
            };

            let length = usize::try_from(length).map_err(|_| malformed())?;
            let Some((body, next)) = after_length.split_at_checked(length) else {
                break;
            };

            let outline = walk_body(body).ok_or_else(malformed)?;
            rest = next;
            left -= 1;

            if visit(outline).is_break() {
                return Ok(());
            }
        }

        let consumed = window.len() - rest.len();
        reader.consume(consumed);

        if left > 0 {
            let outline = walk_straddling(reader)?;
            left -= 1;
            if visit(outline).is_break() {
                return Ok(());
            }
        }
    }

    if reader.fill_buf()?.is_empty() {
        Ok(())
    } else {
        Err(malformed())
    }
}

/// The input does not consist of valid records. All other errors come from the reader.
#[derive(Debug, thiserror::Error)]
#[error("a record is malformed, or the number of records is not the declared one")]
pub(crate) struct MalformedRecord;

fn malformed() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, MalformedRecord)
}

/// Walks one record, given the bytes after its length. Returns `None` if they are not a valid record.
#[expect(
    clippy::inline_always,
    reason = "a call costs an eighth of the time for a record, with several callers"
)]
#[inline(always)]
fn walk_body(body: &[u8]) -> Option<RecordOutline> {
    let mut rest = body.get(1..)?;
    let timestamp_delta = varlong(&mut rest)?;
    let offset_delta = varint(&mut rest)?;
    let has_key = skip_sized(&mut rest)?;
    skip_sized(&mut rest)?;

    let headers = varint(&mut rest)?;
    if headers < 0 {
        return None;
    }

    for _ in 0..headers {
        if !skip_sized(&mut rest)? {
            return None;
        }

        skip_sized(&mut rest)?;
    }

    rest.is_empty().then_some(RecordOutline {
        timestamp_delta,
        offset_delta,
        has_key,
        body_bytes: body.len(),
    })
}

/// Skips bytes preceded by their length. Returns whether they are present: any negative length means null.
#[inline]
fn skip_sized(bytes: &mut &[u8]) -> Option<bool> {
    let Ok(length) = usize::try_from(varint(bytes)?) else {
        return Some(false);
    };
    *bytes = bytes.get(length..)?;
    Some(true)
}

/// Takes a zigzag-encoded 32-bit integer from the front.
#[inline]
pub(crate) fn varint(bytes: &mut &[u8]) -> Option<i32> {
    // Nearly all lengths and deltas are this short.
    let (value, rest) = match **bytes {
        [a, ref rest @ ..] if a < 0x80 => (u32::from(a), rest),
        [a, b, ref rest @ ..] if b < 0x80 => (u32::from(a & 0x7f) | u32::from(b) << 7, rest),
        [a, b, c, ref rest @ ..] if c < 0x80 => (
            u32::from(a & 0x7f) | u32::from(b & 0x7f) << 7 | u32::from(c) << 14,
            rest,
        ),
        _ => return i32::try_from(long_varlong(bytes)?).ok(),
    };

    *bytes = rest;
    Some((value >> 1).cast_signed() ^ -(value & 1).cast_signed())
}

/// Takes a zigzag-encoded 64-bit integer from the front.
#[inline]
pub(crate) fn varlong(bytes: &mut &[u8]) -> Option<i64> {
    let (value, rest) = match **bytes {
        [a, ref rest @ ..] if a < 0x80 => (u64::from(a), rest),
        [a, b, ref rest @ ..] if b < 0x80 => (u64::from(a & 0x7f) | u64::from(b) << 7, rest),
        _ => return long_varlong(bytes),
    };
    *bytes = rest;

    Some(unzigzag(value))
}

fn long_varlong(bytes: &mut &[u8]) -> Option<i64> {
    let mut value = 0_u64;
    for (index, &byte) in bytes.iter().enumerate().take(10) {
        value |= u64::from(byte & 0x7f) << (7 * index);
        if byte < 0x80 {
            *bytes = &bytes[index + 1..];
            return Some(unzigzag(value));
        }
    }

    None
}

fn unzigzag(value: u64) -> i64 {
    (value >> 1).cast_signed() ^ -(value & 1).cast_signed()
}

/// Walks one record including its length, byte by byte.
fn walk_straddling<R: BufRead + ?Sized>(reader: &mut R) -> io::Result<RecordOutline> {
    let mut record = RecordBytes {
        reader,
        left: usize::MAX,
    };
    let length = record.varint()?;
    let body_bytes = usize::try_from(length).map_err(|_| malformed())?;
    record.left = body_bytes;
    record.byte()?;

    let timestamp_delta = record.varlong()?;
    let offset_delta = record.varint()?;
    let has_key = record.skip_sized()?;
    record.skip_sized()?;

    let headers = record.varint()?;
    if headers < 0 {
        return Err(malformed());
    }

    for _ in 0..headers {
        if !record.skip_sized()? {
            return Err(malformed());
        }

        record.skip_sized()?;
    }

    if record.left == 0 {
        Ok(RecordOutline {
            timestamp_delta,
            offset_delta,
            has_key,
            body_bytes,
        })
    } else {
        Err(malformed())
    }
}

/// The bytes of one record, which may span several buffers.
struct RecordBytes<'a, R: ?Sized> {
    reader: &'a mut R,
    /// The number of remaining bytes in the record.
    left: usize,
}

impl<R: BufRead + ?Sized> RecordBytes<'_, R> {
    fn byte(&mut self) -> io::Result<u8> {
        self.left = self.left.checked_sub(1).ok_or_else(malformed)?;
        let byte = *self.reader.fill_buf()?.first().ok_or_else(malformed)?;
        self.reader.consume(1);
        Ok(byte)
    }

    fn varlong(&mut self) -> io::Result<i64> {
        let mut value = 0_u64;
        for index in 0..10 {
            let byte = self.byte()?;
            value |= u64::from(byte & 0x7f) << (7 * index);
            if byte < 0x80 {
                return Ok(unzigzag(value));
            }
        }

        Err(malformed())
    }

    fn varint(&mut self) -> io::Result<i32> {
        i32::try_from(self.varlong()?).map_err(|_| malformed())
    }

    fn skip_sized(&mut self) -> io::Result<bool> {
        let Ok(mut count) = usize::try_from(self.varint()?) else {
            return Ok(false);
        };

        self.left = self.left.checked_sub(count).ok_or_else(malformed)?;

        while count > 0 {
            let available = self.reader.fill_buf()?.len().min(count);
            if available == 0 {
                return Err(malformed());
            }

            self.reader.consume(available);
            count -= available;
        }

        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use std::io::BufReader;

    use proptest::prelude::*;

    use super::*;
    use crate::record_batch::{BatchBuilder, BatchHeader};

    fn outlines<R: BufRead>(mut reader: R, count: i32) -> Option<Vec<RecordOutline>> {
        let mut outlines = Vec::new();
        let walked = walk_records(&mut reader, count, |outline| {
            outlines.push(outline);
            ControlFlow::Continue(())
        });
        walked.ok().map(|()| outlines)
    }

    proptest! {
        /// The result does not depend on the buffer boundaries, for valid and invalid records alike.
        #[test]
        fn result_does_not_depend_on_buffer_size(
            sizes in prop::collection::vec((0_usize..3, 0_usize..40), 1..12),
            damage in prop::option::of((any::<prop::sample::Index>(), any::<u8>())),
            capacity in 1_usize..40,
        ) {
            let mut builder = BatchBuilder::default();
            for (index, (headers, size)) in sizes.iter().enumerate() {
                let value = vec![1; *size];
                let key = (size % 3 != 0).then_some(&value[..]);
                builder.record(1000 + index as i64 * 77, key, Some(&value), &vec![("name", None); *headers]);
            }

            let count = builder.count();
            let mut payload = builder.build()[BatchHeader::SIZE_BYTES..].to_vec();
            if let Some((index, byte)) = damage {
                let at = index.index(payload.len());
                payload[at] = byte;
            }

            let whole = outlines(&payload[..], count);
            let pieces = outlines(BufReader::with_capacity(capacity, &payload[..]), count);
            prop_assert_eq!(&whole, &pieces);
            if damage.is_none() {
                let whole = whole.expect("the records are valid");
                prop_assert!(whole.iter().enumerate().all(|(index, outline)| outline.offset_delta == index as i32));
                prop_assert!(whole.iter().zip(&sizes).all(|(outline, (_, size))| outline.has_key == (size % 3 != 0)));
                prop_assert_eq!(outlines(&payload[..payload.len() - 1], count), None);
                prop_assert_eq!(outlines(&payload[..], count - 1).is_none(), true);
                prop_assert_eq!(outlines(&payload[..], count + 1), None);
            }
        }
    }
}
