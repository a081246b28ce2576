//! Splits a message into its fields.

use crate::error::FormatError;
use crate::output::deeper;
use crate::varint;

const FIELD_NUMBER_MAX: u64 = (1 << 29) - 1;
/// Random bytes that happen to be a valid message mostly have higher numbers than real messages.
const LIKELY_FIELD_NUMBER_MAX: u64 = 1000;
const END_GROUP: u64 = 4;
/// A field of two bytes takes 32 in memory, and compression makes it even cheaper to send.
const FIELDS_MAX: usize = 1_000_000;

/// The value of a field, as far as it is known without a schema.
#[derive(Clone, Copy)]
pub enum Value<'a> {
    /// An integer of variable length, a boolean, or a constant of an enum.
    Varint(u64),
    /// A number of eight bytes, with the least significant one first.
    Fixed64([u8; 8]),
    /// A number of four bytes, with the least significant one first.
    Fixed32([u8; 4]),
    /// A string, bytes, a message, or packed numbers.
    Bytes(&'a [u8]),
    /// A message between two tags.
    Group(&'a [u8]),
}

/// The number of a field, and a value of it.
pub type Entry<'a> = (u64, Value<'a>);

/// The number of fields that were read from a payload, on all its levels.
#[derive(Default)]
pub(super) struct FieldCount(usize);

/// The fields of a message, in the order of its bytes.
///
/// # Errors
/// If the bytes are no message, or one with more than a million fields.
pub fn entries(input: &[u8]) -> Result<Vec<Entry<'_>>, FormatError> {
    counted_entries(input, &mut FieldCount::default())
}

/// The same for one of several messages that share the limit on fields.
pub(super) fn counted_entries<'a>(mut input: &'a [u8], count: &mut FieldCount) -> Result<Vec<Entry<'a>>, FormatError> {
    let mut entries = Vec::new();
    while !input.is_empty() {
        let tag = varint::unsigned(&mut input)?;
        entries.push((tag >> 3, value(tag, &mut input, 0, count)?));
    }
    Ok(entries)
}

fn value<'a>(tag: u64, input: &mut &'a [u8], depth: usize, count: &mut FieldCount) -> Result<Value<'a>, FormatError> {
    count.0 += 1;
    if count.0 > FIELDS_MAX {
        return Err(FormatError::Malformed("the message has more than a million fields, which is the limit"));
    }
    if !(1..=FIELD_NUMBER_MAX).contains(&(tag >> 3)) {
        return Err(FormatError::Malformed("the number of a field is out of range"));
    }
    Ok(match tag & 7 {
        0 => Value::Varint(varint::unsigned(input)?),
        1 => Value::Fixed64(varint::fixed(input)?),
        2 => Value::Bytes(varint::unsigned(input).and_then(|length| varint::take(input, length))?),
        3 => Value::Group(group((tag & !7) | END_GROUP, input, deeper(depth)?, count)?),
        5 => Value::Fixed32(varint::fixed(input)?),
        _ => return Err(FormatError::Malformed("a field has an invalid wire type")),
    })
}

fn group<'a>(
    end_tag: u64,
    input: &mut &'a [u8],
    depth: usize,
    count: &mut FieldCount,
) -> Result<&'a [u8], FormatError> {
    let start = *input;
    loop {
        let length = start.len() - input.len();
        match varint::unsigned(input)? {
            tag if tag == end_tag => return Ok(&start[..length]),
            tag => value(tag, input, depth, count)?,
        };
    }
}

/// Whether the bytes look like the work of a serializer: it writes fields in ascending order, and hardly ever groups.
pub(crate) fn is_likely_message(bytes: &[u8]) -> bool {
    let is_likely =
        |(number, value): &Entry<'_>| *number <= LIKELY_FIELD_NUMBER_MAX && !matches!(value, Value::Group(_));
    entries(bytes).is_ok_and(|all| !all.is_empty() && all.iter().all(is_likely) && all.is_sorted_by_key(|it| it.0))
}
