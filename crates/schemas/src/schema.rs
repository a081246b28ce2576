//! A schema of any format.

use crate::comparison::{Effort, Incompatibility, TooComplex};
use crate::error::SchemaError;
use crate::limits::{REFERENCES_MAX, TEXT_BYTES_MAX, TOTAL_BYTES_MAX};
use crate::{avro, json_schema, protobuf};

/// The language of a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SchemaType {
    /// Avro.
    Avro,
    /// Protobuf: the text of a `.proto` file, or its serialized descriptor in Base64.
    Protobuf,
    /// JSON Schema.
    Json,
}

impl SchemaType {
    /// All types, in the order in which a registry lists them.
    pub const ALL: [Self; 3] = [Self::Json, Self::Protobuf, Self::Avro];

    /// The value of `schemaType` in the API of a registry.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Avro => "AVRO",
            Self::Protobuf => "PROTOBUF",
            Self::Json => "JSON",
        }
    }

    /// The type with a [name](Self::name).
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.name() == name)
    }
}

/// A schema that another one uses.
#[derive(Clone, Copy, Debug)]
pub struct Reference<'a> {
    /// The name of an Avro type, the path of a Protobuf import, or the address in a `$ref`.
    pub name: &'a str,
    /// The schema.
    pub text: &'a str,
}

/// How much a parser demands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strictness {
    /// A client wants to register the schema, so it must keep the rules that Confluent's parsers have.
    New,
    /// Like `New`, but the default of an Avro field need not fit its type. Confluent demands that only to normalize it.
    NewWithAnyDefaults,
    /// A registry has accepted the schema already. The parser accepts whatever it can understand.
    Stored,
}

/// A parsed schema with its references.
#[derive(Debug)]
pub enum Schema {
    /// Avro.
    Avro(avro::Schema),
    /// Protobuf.
    Protobuf(protobuf::Schema),
    /// JSON Schema.
    Json(json_schema::Schema),
}

impl Schema {
    /// Reads a schema. `references` has the direct and the indirect ones, each after those that it uses.
    ///
    /// # Errors
    /// If a text is malformed or too large, or if something that it uses is missing.
    pub fn parse(
        schema_type: SchemaType,
        text: &str,
        references: &[Reference<'_>],
        strictness: Strictness,
    ) -> Result<Self, SchemaError> {
        check_size(text, references)?;

        // Some editors begin a file with a byte order mark.
        let text = text.trim_start_matches('\u{feff}');
        Ok(match schema_type {
            SchemaType::Avro => Self::Avro(avro::Schema::parse(text, references, strictness)?),
            SchemaType::Protobuf => {
                Self::Protobuf(protobuf::Schema::parse(text, references, strictness)?)
            }
            SchemaType::Json => {
                Self::Json(json_schema::Schema::parse(text, references, strictness)?)
            }
        })
    }

    /// The language of the schema.
    #[must_use]
    pub fn schema_type(&self) -> SchemaType {
        match self {
            Self::Avro(_) => SchemaType::Avro,
            Self::Protobuf(_) => SchemaType::Protobuf,
            Self::Json(_) => SchemaType::Json,
        }
    }

    /// The text that a registry stores, and that determines the id. It does not contain the references.
    #[must_use]
    pub fn canonical_text(&self) -> String {
        match self {
            Self::Avro(schema) => schema.canonical_text(),
            Self::Protobuf(schema) => schema.canonical_text(),
            Self::Json(schema) => schema.canonical_text(),
        }
    }

    /// The text that a registry stores with `normalize=true`.
    #[must_use]
    pub fn normalized_text(&self) -> String {
        match self {
            Self::Avro(schema) => schema.normalized_text(),
            Self::Protobuf(schema) => schema.normalized_text(),
            Self::Json(schema) => schema.normalized_text(),
        }
    }

    /// A text that two schemas share if a lookup within a subject treats them as the same, although their canonical
    /// texts differ. It covers the references, but of Protobuf's only the names: several versions may be forms of one
    /// file, which only the registry can tell.
    #[must_use]
    pub fn lookup_text(&self) -> String {
        match self {
            Self::Avro(schema) => schema.lookup_text(),
            Self::Protobuf(schema) => schema.lookup_text(),
            Self::Json(schema) => schema.lookup_text(),
        }
    }

    /// The reasons why this schema cannot read all data of `writer`, up to a [limit](crate::limits). None if it can.
    ///
    /// # Errors
    /// If the comparison takes too long.
    pub fn incompatibilities(
        &self,
        writer: &Self,
        effort: &mut Effort,
    ) -> Result<Vec<Incompatibility>, TooComplex> {
        match (self, writer) {
            (Self::Avro(reader), Self::Avro(writer)) => reader.incompatibilities(writer, effort),
            (Self::Protobuf(reader), Self::Protobuf(writer)) => {
                reader.incompatibilities(writer, effort)
            }
            (Self::Json(reader), Self::Json(writer)) => reader.incompatibilities(writer, effort),
            _ => Ok(vec![Incompatibility {
                kind: "SCHEMA_TYPE_CHANGED",
                path: "schemaType".to_owned(),
                problem: format!(
                    "The reader has the type {}, and the writer {}.",
                    self.schema_type().name(),
                    writer.schema_type().name()
                ),
                remedy: "Use another subject, or set its compatibility to NONE for this change."
                    .to_owned(),
            }]),
        }
    }
}

fn check_size(text: &str, references: &[Reference<'_>]) -> Result<(), SchemaError> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(SchemaError::TooLarge {
            limit: TEXT_BYTES_MAX,
            unit: "bytes",
        });
    }

    if references.len() > REFERENCES_MAX {
        return Err(SchemaError::TooLarge {
            limit: REFERENCES_MAX,
            unit: "direct and indirect references",
        });
    }

    if text.len() + references.iter().map(|it| it.text.len()).sum::<usize>() > TOTAL_BYTES_MAX {
        return Err(SchemaError::TooLarge {
            limit: TOTAL_BYTES_MAX,
            unit: "bytes with its references",
        });
    }

    Ok(())
}
