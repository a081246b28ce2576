//! The records of the coordinators' topics. A key begins with the type of its record, and a value with its version.

use bytes::Bytes;
use dohle_protocol::{DecodeError, Reader};

use super::schemas::{Embedded, RecordSchema};
use crate::error::FormatError;
use crate::payload::{Part, Payload};

/// The topic of a coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CoordinatorLog {
    /// `__consumer_offsets`.
    Group,
    /// `__transaction_state`.
    Transaction,
    /// `__share_group_state`.
    Share,
}

/// The schemas of a key and its value.
#[derive(Clone, Copy)]
pub struct RecordType {
    key: &'static RecordSchema,
    value: &'static RecordSchema,
}

impl CoordinatorLog {
    const ALL: [Self; 3] = [Self::Group, Self::Transaction, Self::Share];

    /// The log that a topic is.
    #[must_use]
    pub fn of_topic(topic: &str) -> Option<Self> {
        match topic {
            "__consumer_offsets" => Some(Self::Group),
            "__transaction_state" => Some(Self::Transaction),
            "__share_group_state" => Some(Self::Share),
            _ => None,
        }
    }

    /// The type with a number, unless this release does not know it.
    #[must_use]
    pub fn record_type(self, number: i16) -> Option<RecordType> {
        let [key, value] = match self {
            Self::Group => ["group-key", "group-value"],
            Self::Transaction => ["transaction-key", "transaction-value"],
            Self::Share => ["share-key", "share-value"],
        };

        Some(RecordType {
            key: RecordSchema::find(key, number.into())?,
            value: RecordSchema::find(value, number.into())?,
        })
    }
}

impl RecordType {
    /// Reads the fields of a key, which follow the number of its type.
    ///
    /// # Errors
    /// If the key is malformed.
    pub fn key_json(self, key: &mut Reader<'_>) -> Result<String, DecodeError> {
        self.key.json(key, 0, Embedded::Json)
    }

    /// Reads the version and the fields of a value.
    ///
    /// # Errors
    /// If the value is malformed, or its version is unknown.
    pub fn value_json(
        self,
        value: &Bytes,
        embedded: Embedded,
    ) -> Result<(i16, String), DecodeError> {
        let mut value = Reader::new(value);
        let version = value.int16()?;
        Ok((version, self.value.json(&mut value, version, embedded)?))
    }
}

/// The JSON of a key or a value, with the name of its type. A copy of an internal topic has another name, so for other
/// topics, the first log counts in which the record is valid.
pub(crate) fn json(payload: &Payload<'_>) -> Result<String, FormatError> {
    match CoordinatorLog::of_topic(payload.topic) {
        Some(log) => json_in(log, payload),
        None => (CoordinatorLog::ALL
            .into_iter()
            .find_map(|log| json_in(log, payload).ok()))
        .ok_or(FormatError::Malformed(
            "no coordinator writes such a record",
        )),
    }
}

fn json_in(log: CoordinatorLog, payload: &Payload<'_>) -> Result<String, FormatError> {
    let mut key = Reader::new(
        payload
            .key
            .ok_or(FormatError::Malformed("the record has no key"))?,
    );
    let unknown = FormatError::Malformed("this release does not know the type of the record");
    let record_type = log.record_type(key.int16()?).ok_or(unknown)?;
    let key_json = record_type.key_json(&mut key)?;

    match (payload.part, payload.value) {
        _ if key.remaining() > 0 => Err(FormatError::TrailingBytes(key.remaining())),
        (Part::Key, _) => Ok(format!(
            r#"{{"type":"{}","data":{key_json}}}"#,
            record_type.key.name()
        )),
        (Part::Value, Some(value)) => {
            let (version, data) = record_type.value_json(value, Embedded::Json)?;
            Ok(format!(
                r#"{{"type":"{}","version":{version},"data":{data}}}"#,
                record_type.value.name()
            ))
        }
        _ => Err(FormatError::Malformed("coordinators write no headers")),
    }
}
