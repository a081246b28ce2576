//! The records of the topic, in Confluent's form.
//!
//! Our own notes have a key of the type `NOOP` with the extra member `dohle`, which other registries ignore.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use dohle_schemas::SchemaType;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use uuid::Uuid;

use crate::content::{Content, Metadata, Reference};
use crate::lenient::or_default;
use crate::subject::Subject;

/// What a record is about.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Key {
    Schema(Subject, i32),
    Config(Subject),
    Mode(Subject),
    /// The deletion of a subject. Its value has the version up to which all are softly deleted.
    DeleteSubject(Subject),
    /// A note whose value has the highest id of a context, whose schema compaction may have removed.
    HighestId(String),
    /// A note whose value has the id below which no context gives out any, and the log start offset at which an
    /// operator has chosen it.
    NextId,
    /// A note whose value has the offset before which an operator has accepted the records of other registries.
    TakeOver,
    /// The guard topic was created for this topic, and not for an earlier one of its name.
    Guard,
    /// Follows each commit, because Karapace is not ready while the topic ends in a marker.
    End,
    /// Anything else of another registry. It stays in the topic.
    Other,
}

#[derive(Deserialize)]
struct KeyMembers {
    keytype: String,
    #[serde(default, deserialize_with = "or_default")]
    subject: String,
    version: Option<i32>,
    /// Redpanda writes the offset that it expects. If the record has another one, it has lost a race.
    seq: Option<i64>,
    dohle: Option<String>,
    context: Option<String>,
}

impl Key {
    /// Returns the key, and the offset at which alone its value is valid. `None` if it is no key of a registry.
    pub(crate) fn decode(bytes: &[u8]) -> Option<(Self, Option<i64>)> {
        let members: KeyMembers = serde_json::from_slice(bytes).ok()?;
        let subject = Subject::new(&members.subject);
        let key = match (members.keytype.as_str(), members.dohle.as_deref()) {
            ("SCHEMA", _) => Self::Schema(subject, members.version?),
            ("CONFIG", _) => Self::Config(subject),
            ("MODE", _) => Self::Mode(subject),
            ("DELETE_SUBJECT", _) => Self::DeleteSubject(subject),
            ("NOOP", Some("highest-id")) => Self::HighestId(members.context?),
            ("NOOP", Some("next-id")) => Self::NextId,
            ("NOOP", Some("take-over")) => Self::TakeOver,
            ("NOOP", Some("guard")) => Self::Guard,
            ("NOOP", Some("end")) => Self::End,
            _ => Self::Other,
        };

        Some((key, members.seq))
    }

    /// Encodes the key. Compaction compares bytes, so the members have Confluent's order.
    pub(crate) fn encode(&self) -> Bytes {
        let named = |subject: &Subject| match subject.as_str() {
            "" => String::new(),
            name => format!(r#","subject":{}"#, json!(name)),
        };
        let (key_type, middle, magic, note) = match self {
            Self::Schema(subject, version) => (
                "SCHEMA",
                format!(r#"{},"version":{version}"#, named(subject)),
                1,
                None,
            ),
            Self::Config(subject) => ("CONFIG", named(subject), 0, None),
            Self::Mode(subject) => ("MODE", named(subject), 0, None),
            Self::DeleteSubject(subject) => ("DELETE_SUBJECT", named(subject), 0, None),
            Self::HighestId(context) => (
                "NOOP",
                String::new(),
                0,
                Some(format!(r#""highest-id","context":{}"#, json!(context))),
            ),
            Self::NextId => ("NOOP", String::new(), 0, Some(r#""next-id""#.to_owned())),
            Self::TakeOver => ("NOOP", String::new(), 0, Some(r#""take-over""#.to_owned())),
            Self::Guard => ("NOOP", String::new(), 0, Some(r#""guard""#.to_owned())),
            Self::End => ("NOOP", String::new(), 0, Some(r#""end""#.to_owned())),
            Self::Other => ("NOOP", String::new(), 0, None),
        };

        let note = note
            .map(|note| format!(r#","dohle":{note}"#))
            .unwrap_or_default();
        format!(r#"{{"keytype":"{key_type}"{middle},"magic":{magic}{note}}}"#).into()
    }

    /// A record with this key.
    pub(crate) fn with(&self, value: &Value) -> Record {
        Record {
            key: self.encode(),
            value: Some(value.to_string().into()),
        }
    }
}

/// A record that is to be appended, or that was read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) key: Bytes,
    /// The value, or `None` for a tombstone.
    pub(crate) value: Option<Bytes>,
}

/// What is known about the message indexes of a Protobuf schema, from the producer that has registered it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Indexes {
    /// Its records count the entries that it declares.
    CountEntries,
    /// The registry has moved its messages before its maps, so the file itself has another order.
    Moved,
}

/// The value of a record of the type `SCHEMA`.
#[derive(Debug)]
pub(crate) struct SchemaValue {
    pub(crate) id: i32,
    pub(crate) is_deleted: bool,
    /// Whether the schema is the Protobuf file of an earlier version, for clients that count its messages differently.
    pub(crate) is_variant: bool,
    pub(crate) indexes: Option<Indexes>,
    pub(crate) content: Content,
    /// The members that only other registries know. They are kept when the record is written again.
    pub(crate) unknown: Map<String, Value>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SchemaMembers {
    id: i32,
    schema: String,
    #[serde(default, deserialize_with = "or_default")]
    deleted: bool,
    #[serde(default, deserialize_with = "or_default")]
    dohle_variant: bool,
    #[serde(default)]
    dohle_indexes: Option<Indexes>,
    schema_type: Option<String>,
    #[serde(default, deserialize_with = "or_default")]
    references: Vec<Reference>,
    metadata: Option<Box<Metadata>>,
    rule_set: Option<Box<Value>>,
    #[serde(flatten)]
    unknown: Map<String, Value>,
}

impl SchemaValue {
    /// The value of a live version that is no variant.
    pub(crate) fn new(id: i32, content: Content) -> Self {
        Self {
            id,
            is_deleted: false,
            is_variant: false,
            indexes: None,
            content,
            unknown: Map::new(),
        }
    }

    pub(crate) fn decode(value: Value) -> Option<Self> {
        let members: SchemaMembers = serde_json::from_value(value).ok()?;
        let content = Content {
            type_name: members
                .schema_type
                .unwrap_or_else(|| SchemaType::Avro.name().to_owned()),
            text: members.schema,
            references: members.references,
            metadata: members.metadata,
            rule_set: members.rule_set,
        };

        let is_unknown =
            |(name, _): &(String, Value)| !matches!(name.as_str(), "subject" | "version");
        let unknown = members.unknown.into_iter().filter(is_unknown).collect();
        Some(Self {
            id: members.id,
            is_deleted: members.deleted,
            is_variant: members.dohle_variant,
            indexes: members.dohle_indexes,
            content,
            unknown,
        })
    }

    /// The GUID that clients have got. Confluent's covers more than ours, such as rules.
    pub(crate) fn guid(&self) -> Uuid {
        let stored = self
            .unknown
            .get("md5")
            .and_then(Value::as_str)
            .and_then(|text| STANDARD.decode(text).ok());

        stored
            .and_then(|bytes| Uuid::from_slice(&bytes).ok())
            .unwrap_or_else(|| self.content.guid())
    }

    pub(crate) fn into_record(self, subject: &Subject, version: i32) -> Record {
        let mut members = self.unknown;
        members.extend(self.content.members());
        members.insert("subject".to_owned(), json!(subject.as_str()));
        members.insert("version".to_owned(), json!(version));
        members.insert("id".to_owned(), json!(self.id));
        members.insert("deleted".to_owned(), json!(self.is_deleted));

        if self.is_variant {
            members.insert("dohleVariant".to_owned(), json!(true));
        }
        if let Some(indexes) = self.indexes {
            members.insert("dohleIndexes".to_owned(), json!(indexes));
        }

        Key::Schema(subject.clone(), version).with(&members.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_have_confluents_bytes_and_are_read_back() {
        let subject = Subject::new("a\"b");
        for (key, text) in [
            (
                Key::Schema(subject.clone(), 2),
                r#"{"keytype":"SCHEMA","subject":"a\"b","version":2,"magic":1}"#,
            ),
            (
                Key::Config(Subject::global()),
                r#"{"keytype":"CONFIG","magic":0}"#,
            ),
            (
                Key::Mode(subject.clone()),
                r#"{"keytype":"MODE","subject":"a\"b","magic":0}"#,
            ),
            (
                Key::DeleteSubject(subject),
                r#"{"keytype":"DELETE_SUBJECT","subject":"a\"b","magic":0}"#,
            ),
            (
                Key::HighestId(".".into()),
                r#"{"keytype":"NOOP","magic":0,"dohle":"highest-id","context":"."}"#,
            ),
            (
                Key::NextId,
                r#"{"keytype":"NOOP","magic":0,"dohle":"next-id"}"#,
            ),
            (
                Key::TakeOver,
                r#"{"keytype":"NOOP","magic":0,"dohle":"take-over"}"#,
            ),
            (
                Key::Guard,
                r#"{"keytype":"NOOP","magic":0,"dohle":"guard"}"#,
            ),
            (Key::End, r#"{"keytype":"NOOP","magic":0,"dohle":"end"}"#),
        ] {
            assert_eq!(key.encode(), text);
            assert_eq!(Key::decode(text.as_bytes()), Some((key, None)));
        }
    }
}
