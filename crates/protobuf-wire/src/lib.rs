//! The binary format of Protobuf's messages, as far as it is known without a schema.
//!
//! [`entries`] splits a message into the numbers and [`Value`]s of its fields, and [`put`] appends a field to one. The
//! input is hostile: nothing here panics, and the number of fields and their depth are limited.
//!
//! The crate depends on no other one of Dohle. So the broker can read the metrics of clients without the parsers of
//! schemas, which `make run` does not optimise.

/// The highest number of a field.
pub const FIELD_NUMBER_MAX: u64 = (1 << 29) - 1;
const END_GROUP: u64 = 4;
/// A field of two bytes takes 32 in memory, and compression makes it even cheaper to send.
const FIELDS_MAX: usize = 1_000_000;
/// Protobuf's own libraries have the same limit.
const GROUP_DEPTH_MAX: usize = 100;

/// Why bytes are no message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    /// A value needs more bytes than there are.
    #[error("the bytes end in the middle of a value")]
    Short,
    /// Groups are nested too deeply.
    #[error("values are nested more than {GROUP_DEPTH_MAX} levels deep")]
    TooDeep,
    /// The bytes break a rule of the format.
    #[error("{0}")]
    Malformed(&'static str),
}

/// The value of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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

impl Value<'_> {
    fn wire_type(self) -> u64 {
        match self {
            Self::Varint(_) => 0,
            Self::Fixed64(_) => 1,
            Self::Bytes(_) => 2,
            Self::Group(_) => 3,
            Self::Fixed32(_) => 5,
        }
    }
}

/// The number of a field, and a value of it.
pub type Entry<'a> = (u64, Value<'a>);

/// The number of fields that were read from a message, on all its levels.
#[derive(Debug, Default)]
pub struct FieldCount(usize);

/// The fields of a message, in the order of its bytes.
///
/// # Errors
/// If the bytes are no message, or if `count` passes a million fields.
pub fn entries<'a>(
    mut input: &'a [u8],
    count: &mut FieldCount,
) -> Result<Vec<Entry<'a>>, WireError> {
    let mut entries = Vec::new();
    while !input.is_empty() {
        let tag = varint(&mut input)?;
        entries.push((tag >> 3, value(tag, &mut input, 0, count)?));
    }

    Ok(entries)
}

/// Like [`entries`], for a message whose fields are counted apart from those of others.
///
/// # Errors
/// If the bytes are no message, or one with more than a million fields.
pub fn fields(input: &[u8]) -> Result<Vec<Entry<'_>>, WireError> {
    entries(input, &mut FieldCount::default())
}

/// Reads the next number of a packed field. It has the same wire type as `like`.
///
/// # Errors
/// If the bytes end too early, or hold too many bits.
pub fn packed_element(like: Value<'_>, input: &mut &[u8]) -> Result<Value<'static>, WireError> {
    Ok(match like {
        Value::Fixed32(_) => Value::Fixed32(fixed(input)?),
        Value::Fixed64(_) => Value::Fixed64(fixed(input)?),
        _ => Value::Varint(varint(input)?),
    })
}

fn value<'a>(
    tag: u64,
    input: &mut &'a [u8],
    depth: usize,
    count: &mut FieldCount,
) -> Result<Value<'a>, WireError> {
    count.0 += 1;

    if count.0 > FIELDS_MAX {
        return Err(WireError::Malformed(
            "the message has more than a million fields, which is the limit",
        ));
    }

    if !(1..=FIELD_NUMBER_MAX).contains(&(tag >> 3)) {
        return Err(WireError::Malformed(
            "the number of a field is out of range",
        ));
    }

    Ok(match tag & 7 {
        0 => Value::Varint(varint(input)?),
        1 => Value::Fixed64(fixed(input)?),
        2 => {
            let length = usize::try_from(varint(input)?).map_err(|_| WireError::Short)?;
            Value::Bytes(input.split_off(..length).ok_or(WireError::Short)?)
        }
        3 if depth >= GROUP_DEPTH_MAX => return Err(WireError::TooDeep),
        3 => Value::Group(group((tag & !7) | END_GROUP, input, depth + 1, count)?),
        5 => Value::Fixed32(fixed(input)?),
        _ => return Err(WireError::Malformed("a field has an invalid wire type")),
    })
}

fn group<'a>(
    end_tag: u64,
    input: &mut &'a [u8],
    depth: usize,
    count: &mut FieldCount,
) -> Result<&'a [u8], WireError> {
    let start = *input;
    loop {
        let length = start.len() - input.len();
        match varint(input)? {
            tag if tag == end_tag => return Ok(&start[..length]),
            tag => value(tag, input, depth, count)?,
        };
    }
}

/// Reads an integer of up to 64 bits, 7 in each byte, and advances the input.
///
/// # Errors
/// If the bytes end too early, or hold too many bits.
pub fn varint(input: &mut &[u8]) -> Result<u64, WireError> {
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

    Err(WireError::Malformed("an integer has more than 64 bits"))
}

/// Reads `SIZE` bytes, and advances the input.
///
/// # Errors
/// If there are fewer.
pub fn fixed<const SIZE: usize>(input: &mut &[u8]) -> Result<[u8; SIZE], WireError> {
    let (bytes, rest) = input.split_first_chunk().ok_or(WireError::Short)?;
    *input = rest;
    Ok(*bytes)
}

/// Appends a field to a message.
pub fn put(output: &mut Vec<u8>, number: u64, value: Value<'_>) {
    put_varint(output, (number << 3) | value.wire_type());
    put_untagged(output, value);
    if let Value::Group(_) = value {
        put_varint(output, (number << 3) | END_GROUP);
    }
}

/// Appends a value without a tag, as a packed field has it.
pub fn put_untagged(output: &mut Vec<u8>, value: Value<'_>) {
    match value {
        Value::Varint(number) => put_varint(output, number),
        Value::Fixed64(bytes) => output.extend(bytes),
        Value::Fixed32(bytes) => output.extend(bytes),
        Value::Bytes(bytes) => {
            put_varint(output, bytes.len() as u64);
            output.extend_from_slice(bytes);
        }
        Value::Group(bytes) => output.extend_from_slice(bytes),
    }
}

fn put_varint(output: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        output.push(number as u8 | 0x80);
        number >>= 7;
    }

    output.push(number as u8);
}
