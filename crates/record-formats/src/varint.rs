//! The integers and lengths that Avro and Protobuf have in common. Each reader advances its input.

pub(crate) use dohle_schemas::protobuf::wire::fixed;
use dohle_schemas::protobuf::wire::{self, Value};

use crate::error::FormatError;

/// Reads an integer whose lowest bit is its sign.
pub(crate) fn signed(input: &mut &[u8]) -> Result<i64, FormatError> {
    Ok(from_zigzag(wire::varint(input)?))
}

pub(crate) fn from_zigzag(value: u64) -> i64 {
    (value >> 1).cast_signed() ^ -(value & 1).cast_signed()
}

/// Appends an integer with its sign in the lowest bit.
pub(crate) fn push_signed(bytes: &mut Vec<u8>, value: i64) {
    wire::put_untagged(
        bytes,
        Value::Varint(((value << 1) ^ (value >> 63)).cast_unsigned()),
    );
}

pub(crate) fn take<'a>(
    input: &mut &'a [u8],
    length: impl TryInto<usize>,
) -> Result<&'a [u8], FormatError> {
    let length: usize = length
        .try_into()
        .map_err(|_| FormatError::Malformed("a length is out of range"))?;
    input.split_off(..length).ok_or(FormatError::Short)
}
