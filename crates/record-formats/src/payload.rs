//! The bytes to decode, with the parts of their record that say how to read them.

use bytes::Bytes;

/// The name and the value of a header.
pub type Header = (String, Option<Bytes>);

/// Which part of a record a payload is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// The key.
    Key,
    /// The value.
    Value,
    /// The value of the header with this index.
    Header(usize),
}

/// A key, a value, or the value of a header.
#[derive(Clone, Copy, Debug)]
pub struct Payload<'a> {
    /// The part that is decoded.
    pub part: Part,
    /// The name of the topic, by which internal topics are recognised.
    pub topic: &'a str,
    /// The key of the record. In an internal topic, it also names the type of the value.
    pub key: Option<&'a Bytes>,
    /// The value of the record.
    pub value: Option<&'a Bytes>,
    /// The headers of the record, in which newer clients name the schemas.
    pub headers: &'a [Header],
}

impl<'a> Payload<'a> {
    /// The bytes of the part, or `None` if it is null.
    #[must_use]
    pub fn bytes(&self) -> Option<&'a Bytes> {
        match self.part {
            Part::Key => self.key,
            Part::Value => self.value,
            Part::Header(index) => self.headers.get(index)?.1.as_ref(),
        }
    }
}
