//! What an id stands for.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use dohle_schemas::SchemaType;
use md5::{Digest as _, Md5};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use uuid::Uuid;

use crate::lenient;

/// A SHA-256.
pub(crate) type Digest = [u8; 32];

pub(crate) fn digest(bytes: &[u8]) -> Digest {
    ring::digest::digest(&ring::digest::SHA256, bytes)
        .as_ref()
        .try_into()
        .expect("SHA-256 has 32 bytes")
}

/// The property of the metadata in which Confluent's clients expect the number of the version.
pub(crate) const VERSION_PROPERTY: &str = "confluent:version";

/// A version that a schema uses.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
pub(crate) struct Reference {
    /// The name by which the schema knows it.
    #[serde(deserialize_with = "lenient::text")]
    pub(crate) name: String,
    /// The subject of the version. Unless it names a context, it is in the context of the schema.
    #[serde(deserialize_with = "lenient::text")]
    pub(crate) subject: String,
    #[serde(deserialize_with = "lenient::integer")]
    pub(crate) version: i32,
}

/// What users have attached to a schema. The registry only stores it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Metadata {
    #[serde(
        deserialize_with = "lenient::named_texts",
        skip_serializing_if = "BTreeMap::is_empty"
    )]
    tags: BTreeMap<String, BTreeSet<String>>,
    #[serde(
        deserialize_with = "lenient::named_text",
        skip_serializing_if = "BTreeMap::is_empty"
    )]
    pub(crate) properties: BTreeMap<String, String>,
    #[serde(
        deserialize_with = "lenient::texts",
        skip_serializing_if = "BTreeSet::is_empty"
    )]
    sensitive: BTreeSet<String>,
}

impl Metadata {
    /// Whether this metadata of a request names the version `number`, which has `stored`. Only the registry knows the
    /// number, so a request may leave out its property.
    pub(crate) fn matches(&self, stored: Option<&Self>, number: i32) -> bool {
        let mut wanted = self.clone();
        let mut stored = stored.cloned().unwrap_or_default();
        let wanted_version = wanted.properties.remove(VERSION_PROPERTY);
        let stored_version = stored.properties.remove(VERSION_PROPERTY);

        let version = stored_version.unwrap_or_else(|| number.to_string());
        wanted == stored && wanted_version.is_none_or(|it| it == version)
    }
}

/// A schema with all that determines its id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Content {
    /// The name of the type. Another registry may have stored a type that we do not know.
    pub(crate) type_name: String,
    pub(crate) text: String,
    pub(crate) references: Vec<Reference>,
    pub(crate) metadata: Option<Box<Metadata>>,
    /// The rule set. Only another registry can have stored one. Clients that apply its rules still get it.
    pub(crate) rule_set: Option<Box<Value>>,
}

impl Content {
    pub(crate) fn guid(&self) -> Uuid {
        let mut hash = Md5::new();
        hash.update(&self.text);

        for reference in &self.references {
            hash.update(&reference.name);
            hash.update(&reference.subject);
            hash.update(reference.version.to_be_bytes());
        }

        if let Some(metadata) = &self.metadata {
            hash.update([1]);

            for (path, tags) in &metadata.tags {
                hash.update(path);
                tags.iter().for_each(|tag| hash.update(tag));
            }

            for (name, value) in &metadata.properties {
                hash.update(name);
                hash.update(value);
            }

            metadata.sensitive.iter().for_each(|name| hash.update(name));
        }

        Uuid::from_bytes(hash.finalize().into())
    }

    /// The schema's members in answers and records. Old clients fail on members that they do not know, so empty ones
    /// are left out.
    pub(crate) fn members(&self) -> Map<String, Value> {
        let members = [
            ("schema", Some(json!(self.text))),
            (
                "schemaType",
                (self.type_name != SchemaType::Avro.name()).then(|| json!(self.type_name)),
            ),
            (
                "references",
                (!self.references.is_empty()).then(|| json!(self.references)),
            ),
            ("metadata", self.metadata.as_ref().map(|it| json!(it))),
            ("ruleSet", self.rule_set.as_deref().cloned()),
        ];

        members
            .into_iter()
            .filter_map(|(name, value)| Some((name.to_owned(), value?)))
            .collect()
    }
}

/// A schema that is in the topic. The versions that have its id share it.
#[derive(Debug)]
pub(crate) struct StoredSchema {
    pub(crate) content: Content,
    pub(crate) guid: Uuid,
    /// The digest of each [`LookupForm`], once a lookup has needed it. `None` if the schema does not parse.
    pub(crate) lookup_digests: [OnceCell<Option<Digest>>; 5],
    /// Whether clients disagree on a message index, once the status has needed that.
    pub(crate) has_ambiguous_index: OnceCell<bool>,
}

/// The text of a stored schema with which a lookup compares.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LookupForm {
    Whole,
    Normalized,
    /// What Confluent's registry would have stored of a Protobuf descriptor.
    Reduced,
    /// The normalized text with a `map<>` for each map of a Protobuf schema.
    Folded,
    /// The folded text without custom options.
    FoldedAndReduced,
}
