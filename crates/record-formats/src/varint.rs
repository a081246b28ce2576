//! The integers and lengths that Avro and Protobuf have in common. Each function advances its input.

use crate::error::FormatError;

/// Reads an integer of up to 64 bits, 7 in each byte.
pub(crate) fn unsigned(input: &mut &[u8]) -> Result<u64, FormatError> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let [byte] = fixed(input)?;
        if shift == 63 && byte > 1 {
            break;
        }
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(value);
        }
    }
    Err(FormatError::Malformed("an integer has more than 64 bits"))
}

/// Reads an integer whose lowest bit is its sign.
pub(crate) fn signed(input: &mut &[u8]) -> Result<i64, FormatError> {
    unsigned(input).map(from_zigzag)
}

pub(crate) fn from_zigzag(value: u64) -> i64 {
    (value >> 1).cast_signed() ^ -(value & 1).cast_signed()
}

pub(crate) fn fixed<const SIZE: usize>(input: &mut &[u8]) -> Result<[u8; SIZE], FormatError> {
    let (bytes, rest) = input.split_first_chunk().ok_or(FormatError::Short)?;
    *input = rest;
    Ok(*bytes)
}

pub(crate) fn take<'a>(input: &mut &'a [u8], length: impl TryInto<usize>) -> Result<&'a [u8], FormatError> {
    let length: usize = length.try_into().map_err(|_| FormatError::Malformed("a length is out of range"))?;
    input.split_off(..length).ok_or(FormatError::Short)
}
