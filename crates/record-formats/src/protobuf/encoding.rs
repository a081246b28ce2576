//! Turns Protobuf's JSON into a message. Fields may have the names of the schema or their JSON names.

use std::collections::HashMap;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use dohle_schemas::json::Json;
use dohle_schemas::protobuf::wire::{self, Value};
use dohle_schemas::protobuf::{Field, Message, Schema, Type};

use super::shape::{Shape, is_null, message_of_url};
use super::well_known;
use crate::error::EncodeError;
use crate::output::deeper;

type Encoded = Result<Vec<u8>, EncodeError>;

/// The message indexes and the bytes of a message. Without a name, it is the first one of the schema.
pub(crate) fn encode(
    schema: &Schema,
    message_name: Option<&str>,
    json: &Json,
) -> Result<(Vec<usize>, Vec<u8>), EncodeError> {
    let missing = || match message_name {
        Some(name) => problem(format!("the schema has no message {name:.200}")),
        None => problem("the schema has no message"),
    };
    let indexes = message_name
        .map_or(Some(vec![0]), |name| schema.indexes_of(name))
        .ok_or_else(missing)?;
    let message = schema
        .messages_at(&indexes)
        .first()
        .copied()
        .ok_or_else(missing)?;
    Ok((indexes, Encoder { schema }.message(message, json, 0)?))
}

/// A message after its indexes, as it follows the id in a payload.
pub(crate) fn with_indexes((indexes, message): (Vec<usize>, Vec<u8>)) -> Vec<u8> {
    let mut bytes = Vec::new();

    // The first message has the abbreviation of an empty list.
    let indexes = if indexes == [0] { Vec::new() } else { indexes };
    for number in [indexes.len()].into_iter().chain(indexes) {
        // These are zigzag integers, and none is negative.
        wire::put_untagged(&mut bytes, Value::Varint(2 * number as u64));
    }

    bytes.extend(message);
    bytes
}

fn problem(text: impl Into<String>) -> EncodeError {
    EncodeError::of_whole_value(text.into())
}

/// Puts the name of a member, or an index in brackets, before the path of an error.
fn within(step: &str, mut error: EncodeError) -> EncodeError {
    let dot = if error.path.is_empty() || error.path.starts_with('[') {
        ""
    } else {
        "."
    };
    error.path = format!("{step:.200}{dot}{}", error.path);

    error
}

struct Encoder<'a> {
    schema: &'a Schema,
}

impl Encoder<'_> {
    fn message(&self, message: &Message, json: &Json, depth: usize) -> Encoded {
        let depth = deeper(depth).map_err(|error| problem(error.to_string()))?;

        match (Shape::of(message), json) {
            (Shape::Any, Json::Object(members)) if json.get("@type").is_some() => {
                self.any(members, depth)
            }
            (Shape::Wrapper(_), _) => {
                let field = wrapped_field(message, json)
                    .ok_or_else(|| problem("the wrapper has no field for this"))?;
                let mut bytes = Vec::new();
                self.field(&mut bytes, field, json, depth)?;
                Ok(bytes)
            }
            // The decoder prints the fields of a well-known type whose value has no other form.
            (_, Json::Object(members)) => self.members(message, members.iter(), depth),
            (Shape::Duration, _) => well_known::duration(json)
                .ok_or_else(|| problem("expected a duration like \"1.5s\"")),
            (Shape::Timestamp, _) => well_known::timestamp(json)
                .ok_or_else(|| problem("expected a time like \"2026-01-31T12:00:00Z\"")),
            (Shape::FieldMask, _) => {
                well_known::field_mask(json).ok_or_else(|| problem("expected a string of paths"))
            }
            (Shape::Decimal, _) => well_known::decimal(json)
                .ok_or_else(|| problem("expected a number with at most 300 digits")),
            (Shape::Object | Shape::Any, _) => Err(problem("expected an object")),
        }
    }

    fn any(&self, members: &[(String, Json)], depth: usize) -> Encoded {
        let url = members
            .iter()
            .find(|(name, _)| name == "@type")
            .and_then(|(_, url)| url.as_str());
        let url = url.ok_or_else(|| within("@type", problem("expected a string")))?;
        let message = message_of_url(self.schema, url);
        let message =
            message.ok_or_else(|| within("@type", problem("the schema has no such message")))?;

        let others: Vec<_> = members.iter().filter(|(name, _)| name != "@type").collect();
        let value = match (Shape::of(message), others.as_slice()) {
            (Shape::Object, _) => self.members(message, others.into_iter(), depth)?,
            (_, [(name, value)]) if name == "value" => self
                .message(message, value, depth)
                .map_err(|error| within(name, error))?,
            _ => return Err(problem("expected only the members @type and value")),
        };

        let mut bytes = Vec::new();
        wire::put(&mut bytes, 1, Value::Bytes(url.as_bytes()));
        wire::put(&mut bytes, 2, Value::Bytes(&value));
        Ok(bytes)
    }

    fn members<'j>(
        &self,
        message: &Message,
        members: impl Iterator<Item = &'j (String, Json)>,
        depth: usize,
    ) -> Encoded {
        let mut given: Vec<(&Field, &Json)> = Vec::new();
        let mut oneofs = HashMap::new();
        for (name, json) in members {
            let by_json_name = || message.field_with_json_name(name);
            let unknown = || {
                within(
                    name,
                    problem(format!("{} has no such field", message.full_name)),
                )
            };

            let field = message
                .field_named(name)
                .or_else(by_json_name)
                .ok_or_else(unknown)?;
            if *json == Json::Null && !self.takes_null(field) {
                continue;
            }

            if let Some(other) = field.oneof.and_then(|oneof| oneofs.insert(oneof, name)) {
                return Err(within(
                    name,
                    problem(format!("{other} is set, too, and they are in one oneof")),
                ));
            }

            given.push((field, json));
        }

        given.sort_by_key(|(field, _)| field.number);

        if let Some(pair) = given
            .windows(2)
            .find(|pair| pair[0].0.number == pair[1].0.number)
        {
            return Err(within(
                &pair[0].0.name,
                problem("the field is given by both of its names"),
            ));
        }

        let is_missing = |field: &Field| {
            given
                .binary_search_by_key(&field.number, |(it, _)| it.number)
                .is_err()
        };

        if let Some(field) = message.required_fields().find(|it| is_missing(it)) {
            return Err(within(
                &field.name,
                problem("the required field is missing"),
            ));
        }

        let mut bytes = Vec::new();
        for (field, json) in given {
            self.field(&mut bytes, field, json, depth)
                .map_err(|error| within(&field.name, error))?;
        }

        Ok(bytes)
    }

    /// Whether `null` is a value of a field. Otherwise it means that the field is not set.
    fn takes_null(&self, field: &Field) -> bool {
        let is_value = self
            .schema
            .message_of(field.kind)
            .is_some_and(|it| it.full_name == "google.protobuf.Value");
        !field.is_repeated() && (is_value || is_null(self.schema, field.kind))
    }

    fn field(
        &self,
        bytes: &mut Vec<u8>,
        field: &Field,
        json: &Json,
        depth: usize,
    ) -> Result<(), EncodeError> {
        if !field.is_repeated() {
            // As in all serializers, a default value takes no bytes. Equal keys must reach the same partition.
            let is_zero = || match json {
                Json::String(text) if matches!(field.kind, Type::String | Type::Bytes) => {
                    text.is_empty()
                }
                _ => self
                    .number(field, json)
                    .is_ok_and(|value| value == field.kind.zero()),
            };

            return if field.has_presence || !is_zero() {
                self.value(bytes, field, json, depth)
            } else {
                Ok(())
            };
        }

        if let Some(entry) = self
            .schema
            .message_of(field.kind)
            .filter(|it| it.is_map_entry)
        {
            for (key, value) in json
                .as_object()
                .ok_or_else(|| problem("expected an object"))?
            {
                let pair = self
                    .map_entry(entry, key, value, depth)
                    .map_err(|error| within(key, error))?;
                wire::put(bytes, field.number, Value::Bytes(&pair));
            }

            return Ok(());
        }

        let mut packed = Vec::new();
        for (index, item) in json
            .as_array()
            .ok_or_else(|| problem("expected an array"))?
            .iter()
            .enumerate()
        {
            let written = if field.is_packed {
                self.number(field, item)
                    .map(|value| wire::put_untagged(&mut packed, value))
            } else {
                self.value(bytes, field, item, depth)
            };

            written.map_err(|error| within(&format!("[{index}]"), error))?;
        }

        if !packed.is_empty() {
            wire::put(bytes, field.number, Value::Bytes(&packed));
        }

        Ok(())
    }

    fn map_entry(&self, entry: &Message, key: &str, value: &Json, depth: usize) -> Encoded {
        let (Some(key_field), Some(value_field)) = (entry.field(1), entry.field(2)) else {
            return Err(problem("the schema gives the map no key or no value"));
        };

        let key = match (key_field.kind, key.parse()) {
            (Type::Bool, Ok(key)) => Json::Bool(key),
            _ => Json::from(key),
        };
        let mut bytes = Vec::new();
        self.value(&mut bytes, key_field, &key, depth)?;
        self.value(&mut bytes, value_field, value, depth)?;

        Ok(bytes)
    }

    fn value(
        &self,
        bytes: &mut Vec<u8>,
        field: &Field,
        json: &Json,
        depth: usize,
    ) -> Result<(), EncodeError> {
        let content = match field.kind {
            Type::Message(id) => self.message(self.schema.message(id), json, depth)?,
            Type::String => json
                .as_str()
                .ok_or_else(|| problem("expected a string"))?
                .into(),
            Type::Bytes => json
                .as_str()
                .and_then(from_base64)
                .ok_or_else(|| problem("expected a string in Base64"))?,
            Type::Unknown => {
                return Err(problem(
                    "neither the schema nor its references declare the field's type",
                ));
            }
            _ => {
                return self
                    .number(field, json)
                    .map(|value| wire::put(bytes, field.number, value));
            }
        };

        let value = if field.is_delimited {
            Value::Group(&content)
        } else {
            Value::Bytes(&content)
        };
        wire::put(bytes, field.number, value);

        Ok(())
    }

    /// The value of a type that can be packed.
    fn number(&self, field: &Field, json: &Json) -> Result<Value<'static>, EncodeError> {
        let text = well_known::number_text(json).unwrap_or_default();
        // A number that is too large must not become infinite.
        let may_be_infinite = matches!(text, "Infinity" | "-Infinity" | "NaN");
        let integer = || field.kind.encode_integer(text.parse().ok()?);
        let (value, expected) = match (field.kind, json) {
            (Type::Double, _) => {
                let number = text
                    .parse::<f64>()
                    .ok()
                    .filter(|it| it.is_finite() || may_be_infinite);

                (
                    number.map(|it| Value::Fixed64(it.to_le_bytes())),
                    "a number in the range of a double",
                )
            }
            (Type::Float, _) => {
                let number = text
                    .parse::<f32>()
                    .ok()
                    .filter(|it| it.is_finite() || may_be_infinite);

                (
                    number.map(|it| Value::Fixed32(it.to_le_bytes())),
                    "a number in the range of a float",
                )
            }
            (Type::Bool, Json::Bool(value)) => return Ok(Value::Varint((*value).into())),
            (Type::Bool, _) => (None, "true or false"),
            (kind, Json::Null) if is_null(self.schema, kind) => return Ok(kind.zero()),
            (Type::Enum(id), _) => {
                let named = self.schema.enumeration(id).number_of(text);
                let value =
                    named.map_or_else(integer, |number| field.kind.encode_integer(number.into()));
                (value, "a name or a number of the enum")
            }
            _ => (integer(), "an integer in the range of the field's type"),
        };

        value.ok_or_else(|| problem(format!("expected {expected}")))
    }
}

/// The field of a wrapper that holds a value.
fn wrapped_field<'a>(wrapper: &'a Message, json: &Json) -> Option<&'a Field> {
    if wrapper.full_name != "google.protobuf.Value" {
        return wrapper.field(1);
    }

    wrapper.field_named(match json {
        Json::Null => "null_value",
        Json::Number(_) => "number_value",
        Json::String(_) => "string_value",
        Json::Bool(_) => "bool_value",
        Json::Object(_) => "struct_value",
        Json::Array(_) => "list_value",
    })
}

fn from_base64(text: &str) -> Option<Vec<u8>> {
    let text = text.trim_end_matches('=');
    STANDARD_NO_PAD
        .decode(text)
        .or_else(|_| URL_SAFE_NO_PAD.decode(text))
        .ok()
}
