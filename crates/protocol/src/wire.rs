//! Kafka's primitive types: a bounded reader and a writer.
//!
//! Frames are untrusted: the reader never reserves more memory than the remaining bytes could fill. It rejects messages
//! whose arrays have more than 1,000,000 elements in total, however they are nested, and sections with more than 10,000
//! tagged fields.

use bytes::{BufMut, Bytes, BytesMut};
use dohle_model::Uuid;

/// The maximum total number of elements in the arrays of one message, including nested arrays.
pub const ARRAY_ELEMENTS_MAX: usize = 1_000_000;
/// The maximum length of a string in bytes.
const STRING_BYTES_MAX: usize = i16::MAX as usize;
/// The maximum number of fields in a tagged section.
pub const TAGGED_FIELDS_MAX: u32 = 10_000;

/// Why bytes could not be decoded as a message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The message is truncated.
    #[error("the message ends {missing} bytes early")]
    Short {
        /// The minimum number of missing bytes.
        missing: usize,
    },
    /// The arrays of the message have more than [`ARRAY_ELEMENTS_MAX`] elements in total, or more than the reader's
    /// lower limit.
    #[error(
        "the arrays of the message have more than {ARRAY_ELEMENTS_MAX} elements in total, or more than memory.limit.bytes allows"
    )]
    Elements,
    /// A length is negative where it must not be, or exceeds a limit.
    #[error("length {0} is out of bounds")]
    Length(i64),
    /// A field is null although it is not nullable in this version.
    #[error("field {0} must not be null in this version")]
    Null(&'static str),
    /// A variable-length integer is longer than its maximum encoding.
    #[error("a variable-length integer is too long")]
    Varint,
    /// The message has no such version.
    #[error("unknown version {0}")]
    Version(i16),
    /// This release does not know the type or version of a metadata record.
    #[error("unknown metadata record type {kind} version {version}")]
    UnknownRecord {
        /// The type of the record.
        kind: u32,
        /// The version of the record.
        version: i16,
    },
    /// Bytes remain after the end of the message.
    #[error("{0} trailing bytes after the message")]
    Trailing(usize),
    /// A value is not valid at its position.
    #[error("{0}")]
    Malformed(&'static str),
}

/// A message or record of the schema tables.
pub trait Message: Sized {
    /// The lowest version.
    const MIN_VERSION: i16;
    /// The highest version.
    const MAX_VERSION: i16;

    /// Decodes one message. Fields that do not exist in `version` get their default values.
    ///
    /// # Errors
    /// If the bytes are not a valid message, or the version does not exist.
    fn decode(reader: &mut Reader<'_>, version: i16) -> Result<Self, DecodeError>;

    /// Encodes the message. Fields that do not exist in `version` are omitted.
    fn encode(&self, writer: &mut Writer, version: i16);

    /// Passes every error code of a response to `visit`, including 0 for success.
    fn visit_errors(&self, _visit: &mut dyn FnMut(i16)) {}

    /// The field in which a response tells its client how many milliseconds to wait, if it has one.
    fn throttle_time_ms_mut(&mut self) -> Option<&mut i32> {
        None
    }
}

/// Reads primitive types sequentially from a frame. Byte fields are slices of the frame, not copies.
#[derive(Debug)]
pub struct Reader<'a> {
    bytes: &'a Bytes,
    position: usize,
    end: usize,
    /// The maximum total number of elements in the remaining arrays.
    elements_left: usize,
}

impl<'a> Reader<'a> {
    /// Creates a reader for one message, starting at the first of `bytes`.
    #[must_use]
    pub fn new(bytes: &'a Bytes) -> Self {
        Self {
            bytes,
            position: 0,
            end: bytes.len(),
            elements_left: ARRAY_ELEMENTS_MAX,
        }
    }

    /// Lowers the number of elements that the remaining arrays may have in total.
    #[must_use]
    pub fn with_elements_max(self, elements_max: usize) -> Self {
        Self {
            elements_left: self.elements_left.min(elements_max),
            ..self
        }
    }

    /// The number of elements that the remaining arrays may have in total.
    #[must_use]
    pub fn elements_left(&self) -> usize {
        self.elements_left
    }

    /// The number of remaining bytes.
    #[must_use]
    pub fn remaining(&self) -> usize {
        self.end - self.position
    }

    /// The number of bytes read so far.
    #[must_use]
    pub fn position(&self) -> usize {
        self.position
    }

    /// Checks that no bytes remain.
    ///
    /// # Errors
    /// [`DecodeError::Trailing`].
    pub fn finish(&self) -> Result<(), DecodeError> {
        match self.remaining() {
            0 => Ok(()),
            left => Err(DecodeError::Trailing(left)),
        }
    }

    /// Reads `length` bytes.
    ///
    /// # Errors
    /// [`DecodeError::Short`].
    pub fn take(&mut self, length: usize) -> Result<&'a [u8], DecodeError> {
        if length > self.remaining() {
            return Err(DecodeError::Short {
                missing: length - self.remaining(),
            });
        }

        let start = self.position;
        self.position += length;
        Ok(&self.bytes[start..self.position])
    }

    /// Reads `length` bytes as a slice that shares the memory of the frame.
    ///
    /// # Errors
    /// [`DecodeError::Short`].
    pub fn take_bytes(&mut self, length: usize) -> Result<Bytes, DecodeError> {
        let start = self.position;
        self.take(length)?;
        Ok(self.bytes.slice(start..self.position))
    }

    fn fixed<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        Ok(self
            .take(N)?
            .try_into()
            .expect("take returns the requested number of bytes"))
    }
}

macro_rules! fixed_width {
    ($($(#[$doc:meta])* $name:ident: $type:ty;)*) => {
        impl Reader<'_> {
            $($(#[$doc])*
            ///
            /// # Errors
            /// [`DecodeError::Short`].
            pub fn $name(&mut self) -> Result<$type, DecodeError> {
                Ok(<$type>::from_be_bytes(self.fixed()?))
            })*
        }

        impl Writer {
            $($(#[$doc])*
            pub fn $name(&mut self, value: $type) {
                self.buffer.put_slice(&value.to_be_bytes());
            })*
        }
    };
}

fixed_width! {
    /// A signed 8-bit integer.
    int8: i8;
    /// A signed 16-bit integer, big-endian.
    int16: i16;
    /// A signed 32-bit integer, big-endian.
    int32: i32;
    /// A signed 64-bit integer, big-endian.
    int64: i64;
    /// An unsigned 16-bit integer, big-endian.
    uint16: u16;
    /// An unsigned 32-bit integer, big-endian.
    uint32: u32;
    /// A double-precision floating-point number, big-endian.
    float64: f64;
}

impl Reader<'_> {
    /// A boolean: a byte that is 0 for false.
    ///
    /// # Errors
    /// [`DecodeError::Short`].
    pub fn bool(&mut self) -> Result<bool, DecodeError> {
        Ok(self.int8()? != 0)
    }

    /// A UUID of sixteen bytes.
    ///
    /// # Errors
    /// [`DecodeError::Short`].
    pub fn uuid(&mut self) -> Result<Uuid, DecodeError> {
        Ok(Uuid(self.fixed()?))
    }

    /// An unsigned variable-length integer: groups of seven bits, least significant first.
    ///
    /// # Errors
    /// [`DecodeError::Short`], [`DecodeError::Varint`].
    pub fn unsigned_varint(&mut self) -> Result<u32, DecodeError> {
        let mut value = 0_u32;
        for shift in (0..35).step_by(7) {
            let byte = self.fixed::<1>()?[0];
            if shift == 28 && byte > 0x0f {
                return Err(DecodeError::Varint);
            }

            value |= u32::from(byte & 0x7f) << shift;

            if byte < 0x80 {
                return Ok(value);
            }
        }

        Err(DecodeError::Varint)
    }

    /// A length; `None` for null.
    fn length(&mut self, flexible: bool, short: bool) -> Result<Option<usize>, DecodeError> {
        let length = if flexible {
            i64::from(self.unsigned_varint()?) - 1
        } else if short {
            i64::from(self.int16()?)
        } else {
            i64::from(self.int32()?)
        };

        if length == -1 {
            return Ok(None);
        }

        usize::try_from(length)
            .map(Some)
            .map_err(|_| DecodeError::Length(length))
    }

    /// A nullable string. Invalid UTF-8 sequences are replaced, as in Java. A string that would be too long to send
    /// back is rejected.
    ///
    /// # Errors
    /// [`DecodeError::Short`], [`DecodeError::Length`].
    pub fn nullable_string(&mut self, flexible: bool) -> Result<Option<String>, DecodeError> {
        let Some(length) = self.length(flexible, true)? else {
            return Ok(None);
        };

        if length > STRING_BYTES_MAX {
            return Err(DecodeError::Length(
                i64::try_from(length).unwrap_or(i64::MAX),
            ));
        }

        let text = String::from_utf8_lossy(self.take(length)?).into_owned();
        if text.len() > STRING_BYTES_MAX {
            return Err(DecodeError::Length(
                i64::try_from(text.len()).unwrap_or(i64::MAX),
            ));
        }

        Ok(Some(text))
    }

    /// A string.
    ///
    /// # Errors
    /// The errors of [`Self::nullable_string`], and [`DecodeError::Null`].
    pub fn string(&mut self, flexible: bool) -> Result<String, DecodeError> {
        self.nullable_string(flexible)?
            .ok_or(DecodeError::Null("string"))
    }

    /// Nullable bytes that share the memory of the frame.
    ///
    /// # Errors
    /// [`DecodeError::Short`], [`DecodeError::Length`].
    pub fn nullable_bytes(&mut self, flexible: bool) -> Result<Option<Bytes>, DecodeError> {
        match self.length(flexible, false)? {
            Some(length) => self.take_bytes(length).map(Some),
            None => Ok(None),
        }
    }

    /// Bytes that share the memory of the frame.
    ///
    /// # Errors
    /// The errors of [`Self::nullable_bytes`], and [`DecodeError::Null`].
    pub fn bytes(&mut self, flexible: bool) -> Result<Bytes, DecodeError> {
        self.nullable_bytes(flexible)?
            .ok_or(DecodeError::Null("bytes"))
    }

    /// The number of elements of an array; `None` for a null array.
    ///
    /// # Errors
    /// [`DecodeError::Length`] if the number is negative, [`DecodeError::Elements`] if it exceeds the limit, and
    /// [`DecodeError::Short`] if it exceeds the number of remaining bytes.
    pub fn array_length(&mut self, flexible: bool) -> Result<Option<usize>, DecodeError> {
        let Some(length) = self.length(flexible, false)? else {
            return Ok(None);
        };

        self.elements_left = self
            .elements_left
            .checked_sub(length)
            .ok_or(DecodeError::Elements)?;

        // Each element takes at least one byte in every schema.
        if length > self.remaining() {
            return Err(DecodeError::Short {
                missing: length - self.remaining(),
            });
        }

        Ok(Some(length))
    }

    /// A nullable array. `read` decodes each element.
    ///
    /// # Errors
    /// The errors of [`Self::array_length`] and of `read`.
    pub fn array<T>(
        &mut self,
        flexible: bool,
        mut read: impl FnMut(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<Option<Vec<T>>, DecodeError> {
        let Some(length) = self.array_length(flexible)? else {
            return Ok(None);
        };

        // Reserve no more memory than the frame itself takes. Longer arrays grow as their elements are decoded.
        let affordable = 1 + self.remaining() / size_of::<T>().max(1);
        let mut items = Vec::with_capacity(length.min(affordable));
        for _ in 0..length {
            items.push(read(self)?);
        }

        Ok(Some(items))
    }

    /// The presence marker of a nullable struct that is not a tagged field.
    ///
    /// # Errors
    /// [`DecodeError::Malformed`] if the marker is neither -1 nor 1.
    pub fn presence(&mut self) -> Result<bool, DecodeError> {
        match self.int8()? {
            -1 => Ok(false),
            1 => Ok(true),
            _ => Err(DecodeError::Malformed(
                "the marker of a nullable struct is neither -1 nor 1",
            )),
        }
    }

    /// The presence marker of a nullable struct in a tagged field.
    ///
    /// # Errors
    /// [`DecodeError::Malformed`] if the marker is neither 0 nor 1.
    pub fn tagged_presence(&mut self) -> Result<bool, DecodeError> {
        match self.unsigned_varint()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(DecodeError::Malformed(
                "the marker of a tagged nullable struct is neither 0 nor 1",
            )),
        }
    }

    /// A section of tagged fields. `field` receives each tag with a reader for its content, and returns whether it
    /// knows the tag. Unknown fields are skipped.
    ///
    /// # Errors
    /// [`DecodeError::Malformed`] if tags are out of order or a known field has trailing bytes, and the errors of
    /// `field`.
    pub fn tagged_fields(
        &mut self,
        mut field: impl FnMut(u32, &mut Reader<'_>) -> Result<bool, DecodeError>,
    ) -> Result<(), DecodeError> {
        let count = self.unsigned_varint()?;
        if count > TAGGED_FIELDS_MAX {
            return Err(DecodeError::Length(i64::from(count)));
        }

        let mut previous = None;
        for _ in 0..count {
            let tag = self.unsigned_varint()?;
            if previous.is_some_and(|previous| tag <= previous) {
                return Err(DecodeError::Malformed(
                    "tagged fields are not in ascending order",
                ));
            }

            previous = Some(tag);
            let size = self.unsigned_varint()? as usize;
            if size > self.remaining() {
                return Err(DecodeError::Short {
                    missing: size - self.remaining(),
                });
            }

            let mut inner = Reader {
                end: self.position + size,
                ..*self
            };
            if field(tag, &mut inner)? && inner.remaining() > 0 {
                return Err(DecodeError::Malformed(
                    "a tagged field is longer than its content",
                ));
            }

            self.elements_left = inner.elements_left;
            self.position += size;
        }

        Ok(())
    }

    /// Skips a section of tagged fields.
    ///
    /// # Errors
    /// The errors of [`Self::tagged_fields`].
    pub fn skip_tagged_fields(&mut self) -> Result<(), DecodeError> {
        self.tagged_fields(|_, _| Ok(false))
    }
}

/// Appends primitive types to a buffer.
#[derive(Debug, Default)]
pub struct Writer {
    buffer: BytesMut,
}

impl Writer {
    /// Creates an empty buffer.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates an empty buffer with room for `capacity` bytes.
    #[must_use]
    pub fn with_capacity(capacity: usize) -> Self {
        Self {
            buffer: BytesMut::with_capacity(capacity),
        }
    }

    /// Returns the written bytes.
    #[must_use]
    pub fn into_bytes(self) -> Bytes {
        self.buffer.freeze()
    }

    /// The bytes written so far.
    #[must_use]
    pub fn as_slice(&self) -> &[u8] {
        &self.buffer
    }

    /// The bytes written so far, for patching in place.
    pub fn as_mut_slice(&mut self) -> &mut [u8] {
        &mut self.buffer
    }

    /// Discards the written bytes and keeps the allocated memory.
    pub fn clear(&mut self) {
        self.buffer.clear();
    }

    /// The number of bytes written so far.
    #[must_use]
    pub fn len(&self) -> usize {
        self.buffer.len()
    }

    /// Whether nothing has been written yet.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.buffer.is_empty()
    }

    /// Raw bytes without a length.
    pub fn raw(&mut self, bytes: &[u8]) {
        self.buffer.put_slice(bytes);
    }

    /// A boolean: a byte that is 0 for false.
    pub fn bool(&mut self, value: bool) {
        self.int8(i8::from(value));
    }

    /// A UUID of sixteen bytes.
    pub fn uuid(&mut self, value: Uuid) {
        self.raw(&value.0);
    }

    /// An unsigned variable-length integer: groups of seven bits, least significant first.
    pub fn unsigned_varint(&mut self, mut value: u32) {
        while value >= 0x80 {
            self.buffer.put_u8(value.to_le_bytes()[0] | 0x80);
            value >>= 7;
        }

        self.buffer.put_u8(value.to_le_bytes()[0]);
    }

    /// A string, truncated to 32,767 bytes. Only human-readable messages that quote a client's input can be longer.
    pub fn string(&mut self, value: &str, flexible: bool) {
        let value = &value[..value.floor_char_boundary(STRING_BYTES_MAX)];

        if flexible {
            self.compact_length(value.len());
        } else {
            self.int16(i16::try_from(value.len()).expect("the string was truncated"));
        }

        self.raw(value.as_bytes());
    }

    /// A null string.
    pub fn null_string(&mut self, flexible: bool) {
        if flexible {
            self.unsigned_varint(0)
        } else {
            self.int16(-1)
        }
    }

    /// Bytes, preceded by their length.
    pub fn bytes(&mut self, value: &[u8], flexible: bool) {
        self.bytes_length(value.len(), flexible);
        self.raw(value);
    }

    /// The length of bytes that are sent from elsewhere.
    pub fn bytes_length(&mut self, length: usize, flexible: bool) {
        self.array_length(length, flexible);
    }

    /// Null bytes.
    pub fn null_bytes(&mut self, flexible: bool) {
        self.null_array(flexible);
    }

    /// The length of an array whose elements follow.
    ///
    /// # Panics
    /// If the length does not fit in 31 bits.
    pub fn array_length(&mut self, length: usize, flexible: bool) {
        if flexible {
            self.compact_length(length);
        } else {
            self.int32(i32::try_from(length).expect("lengths on the wire fit in 31 bits"));
        }
    }

    /// A null array.
    pub fn null_array(&mut self, flexible: bool) {
        if flexible {
            self.unsigned_varint(0)
        } else {
            self.int32(-1)
        }
    }

    fn compact_length(&mut self, length: usize) {
        self.unsigned_varint(
            u32::try_from(length + 1).expect("lengths on the wire fit in 31 bits"),
        );
    }

    /// A tagged field. `write` writes its content.
    pub fn tagged_field(&mut self, tag: u32, write: impl FnOnce(&mut Self)) {
        let mut content = Self::new();
        write(&mut content);
        self.unsigned_varint(tag);
        self.unsigned_varint(
            u32::try_from(content.len()).expect("lengths on the wire fit in 31 bits"),
        );
        self.raw(&content.buffer);
    }
}
