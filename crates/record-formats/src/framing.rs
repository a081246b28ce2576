//! How the serializers of Confluent's schema registry name a schema.
//!
//! A zero byte and an id of 4 bytes precede the payload. Newer clients can put a byte with the value 1 and a GUID of 16
//! bytes into a header instead. With Protobuf, the indexes of the message in its schema follow the id, wherever that
//! is.

use std::fmt;

use uuid::Uuid;

use crate::error::FormatError;
use crate::output::DEPTH_MAX;
use crate::payload::{Part, Payload};
use crate::varint;

/// Identifies a schema in a registry. It is displayed as the registry's addresses have it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SchemaId {
    /// The number of the schema.
    Id(u32),
    /// The GUID of the schema.
    Guid([u8; 16]),
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id(id) => id.fmt(f),
            Self::Guid(guid) => Uuid::from_bytes(*guid).fmt(f),
        }
    }
}

impl SchemaId {
    fn read(input: &mut &[u8]) -> Option<Self> {
        match varint::fixed(input).ok()? {
            [0] => varint::fixed(input)
                .ok()
                .map(|id| Self::Id(u32::from_be_bytes(id))),
            [1] => varint::fixed(input).ok().map(Self::Guid),
            _ => None,
        }
    }
}

/// A payload that names its schema.
#[derive(Clone, Copy)]
pub(crate) struct Frame<'a> {
    pub(crate) id: SchemaId,
    /// The rest of the header, if the id is in one.
    header: Option<&'a [u8]>,
    pub(crate) body: &'a [u8],
}

impl<'a> Frame<'a> {
    pub(crate) fn of(payload: &Payload<'a>) -> Option<Self> {
        let mut body: &[u8] = payload.bytes()?;
        let wanted = match payload.part {
            Part::Key => "__key_schema_id",
            Part::Value => "__value_schema_id",
            Part::Header(_) => return None,
        };
        let header = payload.headers.iter().rfind(|(name, _)| name == wanted);
        match header.and_then(|(_, value)| value.as_deref()) {
            Some(mut header) => Some(Self {
                id: SchemaId::read(&mut header)?,
                header: Some(header),
                body,
            }),
            None => Some(Self {
                id: SchemaId::read(&mut body)?,
                header: None,
                body,
            }),
        }
    }

    /// Whether the frame is more likely than other bytes that begin in the same way. Registries count from 1, whereas
    /// small integers begin with five zeros; and serializers write GUIDs only into headers.
    pub(crate) fn is_plausible(&self) -> bool {
        self.header.is_some() || matches!(self.id, SchemaId::Id(1..))
    }

    /// The path of a Protobuf message in its schema, and the bytes of the message.
    pub(crate) fn protobuf_message(&self) -> Result<(Vec<usize>, &'a [u8]), FormatError> {
        let mut body = self.body;
        let indexes = match self.header {
            Some(mut header) => message_indexes(&mut header)?,
            None => message_indexes(&mut body)?,
        };
        Ok((indexes, body))
    }
}

fn message_indexes(input: &mut &[u8]) -> Result<Vec<usize>, FormatError> {
    let mut next = || {
        usize::try_from(varint::signed(input)?)
            .map_err(|_| FormatError::Malformed("a message index is negative"))
    };
    match next()? {
        // The abbreviation for the first message.
        0 => Ok(vec![0]),
        count @ ..=DEPTH_MAX => (0..count).map(|_| next()).collect(),
        _ => Err(FormatError::TooDeep),
    }
}
