//! The schemas of a registry.

use dohle_schemas::json::Json;
use dohle_schemas::{Reference, SchemaError, SchemaType, Strictness, json_schema};

use crate::error::EncodeError;
use crate::framing::Frame;
use crate::output::{Output, Written};
use crate::{avro, json, protobuf};

/// A schema that is ready for decoding and encoding.
#[derive(Debug)]
pub struct Schema(Parsed);

#[derive(Debug)]
enum Parsed {
    Avro(avro::Schema),
    Protobuf(protobuf::Schema),
    /// Only encoding needs the schema, since the payloads are readable as they are.
    Json(Result<json_schema::Schema, SchemaError>),
}

/// What the registry has said about the [id in a payload](crate::Payload::schema_id).
#[derive(Clone, Copy, Debug)]
pub enum SchemaLookup<'a> {
    /// The registry has the schema.
    Found(&'a Schema),
    /// The registry has no such schema.
    Unknown,
    /// The registry could not be asked, or its schema cannot be used, for this reason.
    Failed(&'a str),
    /// The registry was not asked, because too many lookups have preceded this one.
    Skipped,
    /// There is no registry, or the payload has no id.
    NoRegistry,
}

impl Schema {
    /// Reads a schema that a registry has stored. `references` has the direct and the indirect ones, each after those
    /// that it uses.
    ///
    /// # Errors
    /// If a text of Avro or Protobuf is malformed or too large, or if an Avro type is missing. Messages of a missing
    /// Protobuf type are decoded without it, because registries leave out the files that they take for built in. The
    /// faults of a JSON Schema only keep it from [encoding](Self::encode).
    pub fn parse(
        schema_type: SchemaType,
        text: &str,
        references: &[Reference<'_>],
    ) -> Result<Self, SchemaError> {
        Ok(Self(
            match dohle_schemas::Schema::parse(schema_type, text, references, Strictness::Stored) {
                Ok(dohle_schemas::Schema::Avro(model)) => Parsed::Avro(avro::Schema::new(model)),
                Ok(dohle_schemas::Schema::Protobuf(schema)) => Parsed::Protobuf(schema),
                Ok(dohle_schemas::Schema::Json(schema)) => Parsed::Json(Ok(schema)),
                Err(error) if schema_type == SchemaType::Json => Parsed::Json(Err(error)),
                Err(error) => return Err(error),
            },
        ))
    }

    /// The payload for a value, as Confluent's serializers frame it: a zero byte and `id` come first.
    ///
    /// The value is JSON in the form that [`decode`](crate::decode) gives. Avro fields with a default may be left out.
    /// `message_name` chooses a message of a Protobuf schema in place of the first one.
    ///
    /// # Errors
    /// If the text is no JSON or no value of the schema, if it is nested too deeply, or if a schema that is not
    /// Protobuf gets a `message_name`. The defaults of an Avro value can make it too large, at 64 MiB.
    pub fn encode(
        &self,
        id: u32,
        json_text: &str,
        message_name: Option<&str>,
    ) -> Result<Vec<u8>, EncodeError> {
        let value = parse_value(json_text)?;
        let body = match (&self.0, message_name) {
            (Parsed::Protobuf(schema), _) => {
                protobuf::encode(schema, message_name, &value).map(protobuf::with_indexes)
            }
            (_, Some(_)) => Err(EncodeError::of_whole_value(
                "only a Protobuf schema has messages".to_owned(),
            )),
            (Parsed::Avro(schema), None) => avro::encode(schema, &value),
            (Parsed::Json(Ok(schema)), None) => encode_json(schema, &value),
            (Parsed::Json(Err(error)), None) => Err(EncodeError::of_whole_value(format!(
                "the schema cannot be used: {error}"
            ))),
        }?;

        Ok([&[0][..], &id.to_be_bytes(), &body].concat())
    }

    /// A value in the form that [`encode`](Self::encode) takes, for a person to edit. It may break a rule
    /// beyond the types, such as a pattern. `None` if the schema is broken, or has no message.
    #[must_use]
    pub fn sample(&self) -> Option<String> {
        let value = match &self.0 {
            Parsed::Avro(schema) => avro::sample(schema),
            Parsed::Protobuf(schema) => protobuf::sample(schema)?,
            Parsed::Json(schema) => schema.as_ref().ok()?.sample(),
        };

        Some(json::pretty(&value.to_string()))
    }

    pub(crate) fn label(&self) -> &'static str {
        match self.0 {
            Parsed::Avro(_) => "Avro",
            Parsed::Protobuf(_) => "Protobuf",
            Parsed::Json(_) => "JSON Schema",
        }
    }

    pub(crate) fn write(&self, frame: &Frame<'_>, output: &mut Output) -> Written {
        match &self.0 {
            Parsed::Avro(schema) => avro::write(schema, frame.body, output),
            Parsed::Protobuf(schema) => {
                let (indexes, message) = frame.protobuf_message()?;
                protobuf::write(schema, &indexes, message, output)
            }
            Parsed::Json(_) => {
                let text = str::from_utf8(frame.body)?;
                json::validate(text)?;
                output.push(text)
            }
        }
    }
}

fn parse_value(text: &str) -> Result<Json, EncodeError> {
    Json::parse(text).map_err(|error| {
        EncodeError::of_whole_value(match error {
            SchemaError::TooLarge { limit, unit } => {
                format!("the value has more than {limit} {unit}")
            }
            _ => format!("the value is no JSON: {error}"),
        })
    })
}

fn encode_json(schema: &json_schema::Schema, value: &Json) -> Result<Vec<u8>, EncodeError> {
    schema
        .validate(value)
        .map_err(EncodeError::of_whole_value)?;
    // The text may have comments and repeated members, so the payload is printed from the value that was checked.
    Ok(value.to_string().into_bytes())
}
