//! The types of fields, and how their values are encoded.

use super::wire::Value;

/// The type of a field.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Type {
    /// `double`.
    Double,
    /// `float`.
    Float,
    /// `int32`.
    Int32,
    /// `int64`.
    Int64,
    /// `uint32`.
    Uint32,
    /// `uint64`.
    Uint64,
    /// `sint32`.
    Sint32,
    /// `sint64`.
    Sint64,
    /// `fixed32`.
    Fixed32,
    /// `fixed64`.
    Fixed64,
    /// `sfixed32`.
    Sfixed32,
    /// `sfixed64`.
    Sfixed64,
    /// `bool`.
    Bool,
    /// `string`.
    String,
    /// `bytes`.
    Bytes,
    /// An enum, with its id for [`Schema::enumeration`](super::Schema::enumeration).
    Enum(usize),
    /// A message, with its id for [`Schema::message`](super::Schema::message).
    Message(usize),
    /// A type that no file declares. Only stored schemas have these.
    #[default]
    Unknown,
}

/// The name of each scalar type, and its number in descriptors.
pub(super) const SCALARS: [(&str, u64, Type); 15] = [
    ("double", 1, Type::Double),
    ("float", 2, Type::Float),
    ("int64", 3, Type::Int64),
    ("uint64", 4, Type::Uint64),
    ("int32", 5, Type::Int32),
    ("fixed64", 6, Type::Fixed64),
    ("fixed32", 7, Type::Fixed32),
    ("bool", 8, Type::Bool),
    ("string", 9, Type::String),
    ("bytes", 12, Type::Bytes),
    ("uint32", 13, Type::Uint32),
    ("sfixed32", 15, Type::Sfixed32),
    ("sfixed64", 16, Type::Sfixed64),
    ("sint32", 17, Type::Sint32),
    ("sint64", 18, Type::Sint64),
];
/// The numbers of the other types in descriptors.
pub(super) const TYPE_GROUP: u64 = 10;
pub(super) const TYPE_MESSAGE: u64 = 11;
pub(super) const TYPE_ENUM: u64 = 14;

impl Type {
    /// The value that a missing field has.
    #[must_use]
    pub fn zero(self) -> Value<'static> {
        match self {
            Self::Double | Self::Fixed64 | Self::Sfixed64 => Value::Fixed64([0; 8]),
            Self::Float | Self::Fixed32 | Self::Sfixed32 => Value::Fixed32([0; 4]),
            Self::String | Self::Bytes | Self::Message(_) | Self::Unknown => Value::Bytes(&[]),
            Self::Int32
            | Self::Int64
            | Self::Uint32
            | Self::Uint64
            | Self::Sint32
            | Self::Sint64 => Value::Varint(0),
            Self::Bool | Self::Enum(_) => Value::Varint(0),
        }
    }

    /// Whether a repeated field may have all its values after one tag.
    #[must_use]
    pub fn is_packable(self) -> bool {
        !matches!(self.zero(), Value::Bytes(_))
    }

    /// Whether the keys of a map may have this type.
    #[must_use]
    pub fn is_map_key(self) -> bool {
        !matches!(
            self,
            Self::Double
                | Self::Float
                | Self::Bytes
                | Self::Enum(_)
                | Self::Message(_)
                | Self::Unknown
        )
    }

    /// Encodes an integer. `None` if the type does not have it.
    #[must_use]
    pub fn encode_integer(self, number: i128) -> Option<Value<'static>> {
        let zigzag = |number: i64| ((number << 1) ^ (number >> 63)).cast_unsigned();
        Some(match self {
            Self::Int32 | Self::Enum(_) => {
                Value::Varint(i64::from(i32::try_from(number).ok()?).cast_unsigned())
            }
            Self::Int64 => Value::Varint(i64::try_from(number).ok()?.cast_unsigned()),
            Self::Uint32 => Value::Varint(u32::try_from(number).ok()?.into()),
            Self::Uint64 => Value::Varint(u64::try_from(number).ok()?),
            Self::Sint32 => Value::Varint(zigzag(i32::try_from(number).ok()?.into())),
            Self::Sint64 => Value::Varint(zigzag(i64::try_from(number).ok()?)),
            Self::Fixed32 => Value::Fixed32(u32::try_from(number).ok()?.to_le_bytes()),
            Self::Fixed64 => Value::Fixed64(u64::try_from(number).ok()?.to_le_bytes()),
            Self::Sfixed32 => Value::Fixed32(i32::try_from(number).ok()?.to_le_bytes()),
            Self::Sfixed64 => Value::Fixed64(i64::try_from(number).ok()?.to_le_bytes()),
            _ => return None,
        })
    }

    /// Decodes an integer. `None` if the type has no integers, or another wire type.
    #[must_use]
    pub fn decode_integer(self, value: Value<'_>) -> Option<i128> {
        let from_zigzag = |number: u64| (number >> 1).cast_signed() ^ -(number & 1).cast_signed();
        Some(match (self, value) {
            (Self::Int32 | Self::Enum(_), Value::Varint(number)) => (number as i32).into(),
            (Self::Int64, Value::Varint(number)) => number.cast_signed().into(),
            (Self::Uint32, Value::Varint(number)) => (number as u32).into(),
            (Self::Uint64, Value::Varint(number)) => number.into(),
            (Self::Sint32, Value::Varint(number)) => from_zigzag((number as u32).into()).into(),
            (Self::Sint64, Value::Varint(number)) => from_zigzag(number).into(),
            (Self::Fixed32, Value::Fixed32(bytes)) => u32::from_le_bytes(bytes).into(),
            (Self::Fixed64, Value::Fixed64(bytes)) => u64::from_le_bytes(bytes).into(),
            (Self::Sfixed32, Value::Fixed32(bytes)) => i32::from_le_bytes(bytes).into(),
            (Self::Sfixed64, Value::Fixed64(bytes)) => i64::from_le_bytes(bytes).into(),
            _ => return None,
        })
    }
}
