//! Turns the JSON that the decoder writes back into an Avro value.

use std::collections::HashMap;
use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dohle_schemas::avro::{DefaultValue, Field, Record, Type};
use dohle_schemas::json::Json;
use uuid::Uuid;

use super::decimal;
use super::presentation::{Presentation, Schema};
use crate::error::EncodeError;
use crate::output::DEPTH_MAX;
use crate::varint::push_signed;

/// Defaults can contain further defaults, so a short text can stand for any number of values and bytes.
const STEPS_MAX: usize = 5_000_000;
const BYTES_MAX: usize = 64 * 1024 * 1024;
/// How many symbols or branches an error names.
const CHOICES_SHOWN_MAX: usize = 20;

/// The bytes of a value, without any framing.
pub(crate) fn encode(schema: &Schema, json: &Json) -> Result<Vec<u8>, EncodeError> {
    if schema.is_mere_bytes() {
        return base64(json).map_err(EncodeError::of_whole_value);
    }

    let mut encoder = Encoder {
        schema,
        bytes: Vec::new(),
        path: Vec::new(),
        step_count: 0,
    };

    match encoder.value(schema.model.root(), json, 0) {
        Ok(()) => Ok(encoder.bytes),
        Err(problem) => Err(EncodeError {
            path: path_text(&encoder.path),
            problem,
        }),
    }
}

/// The result of encoding. An error describes the problem, and the encoder's path then stays at its place.
type Encoded<T = ()> = Result<T, String>;

enum Segment<'a> {
    Member(&'a str),
    Item(usize),
}

struct Encoder<'a> {
    schema: &'a Schema,
    bytes: Vec<u8>,
    path: Vec<Segment<'a>>,
    step_count: usize,
}

impl<'a> Encoder<'a> {
    fn step(&mut self, depth: usize) -> Encoded {
        self.step_count += 1;

        if depth >= DEPTH_MAX {
            Err(format!(
                "values are nested more than {DEPTH_MAX} levels deep"
            ))
        } else if self.step_count > STEPS_MAX || self.bytes.len() > BYTES_MAX {
            Err("the value is too large".to_owned())
        } else {
            Ok(())
        }
    }

    fn within(
        &mut self,
        segment: Segment<'a>,
        encode: impl FnOnce(&mut Self) -> Encoded,
    ) -> Encoded {
        self.path.push(segment);
        encode(self)?;
        self.path.pop();
        Ok(())
    }

    fn count(&mut self, count: usize) {
        push_signed(&mut self.bytes, count as i64);
    }

    fn with_length(&mut self, bytes: &[u8]) {
        self.count(bytes.len());
        self.bytes.extend_from_slice(bytes);
    }

    /// Writes the items of an array or a map as one block.
    fn block<T>(
        &mut self,
        items: &'a [T],
        mut encode: impl FnMut(&mut Self, usize, &'a T) -> Encoded,
    ) -> Encoded {
        if !items.is_empty() {
            self.count(items.len());
        }

        for (position, item) in items.iter().enumerate() {
            encode(self, position, item)?;
        }

        self.count(0);
        Ok(())
    }

    fn value(&mut self, index: usize, json: &'a Json, depth: usize) -> Encoded {
        self.step(depth)?;

        let (kind, presentation) = self.schema.get(index);
        let depth = depth + 1;

        match (kind, json) {
            (Type::Null, Json::Null) => {}
            (Type::Boolean, Json::Bool(value)) => self.bytes.push(u8::from(*value)),
            (Type::Int | Type::Long, _) => {
                push_signed(&mut self.bytes, integer(kind, presentation, json)?)
            }
            (Type::Float, _) => self
                .bytes
                .extend(floating(json, f32::is_finite)?.to_le_bytes()),
            (Type::Double, _) => self
                .bytes
                .extend(floating(json, f64::is_finite)?.to_le_bytes()),
            (Type::String | Type::Enum(_), Json::String(text)) => self.text(kind, text)?,
            (Type::Bytes | Type::Fixed(_), _) => {
                self.binary(kind, &binary(kind, presentation, json)?)?
            }
            (Type::Array(item_type), Json::Array(items)) => {
                self.block(items, |encoder, position, item| {
                    encoder.within(Segment::Item(position), |encoder| {
                        encoder.value(*item_type, item, depth)
                    })
                })?
            }
            (Type::Map(value_type), Json::Object(members)) => {
                self.block(members, |encoder, _, (name, value)| {
                    encoder.with_length(name.as_bytes());
                    encoder.within(Segment::Member(name), |encoder| {
                        encoder.value(*value_type, value, depth)
                    })
                })?
            }
            (Type::Record(record), Json::Object(members)) => {
                self.record(record, members, depth, |encoder, index, value| {
                    encoder.value(index, value, depth)
                })?;
            }
            (Type::Union(branches), _) => self.union(branches, presentation, json, depth)?,
            (Type::Null, _) => return Err("expected null".to_owned()),
            (Type::Boolean, _) => return Err("expected true or false".to_owned()),
            (Type::String | Type::Enum(_), _) => return Err("expected a string".to_owned()),
            (Type::Array(_), _) => return Err("expected an array".to_owned()),
            (Type::Map(_) | Type::Record(_), _) => return Err("expected an object".to_owned()),
            (Type::Reference(target), _) => self.value(*target, json, depth)?,
        }

        Ok(())
    }

    /// Writes a string, or the symbol of an enum.
    fn text(&mut self, kind: &Type, text: &str) -> Encoded {
        let Type::Enum(symbols) = kind else {
            self.with_length(text.as_bytes());
            return Ok(());
        };

        let unknown = || {
            format!(
                "expected one of the symbols {}",
                choices(symbols.symbols.iter())
            )
        };

        self.count(symbols.position(text).ok_or_else(unknown)?);
        Ok(())
    }

    /// Writes bytes, or a fixed.
    fn binary(&mut self, kind: &Type, bytes: &[u8]) -> Encoded {
        match kind {
            Type::Fixed(size) if bytes.len() == *size as usize => {
                self.bytes.extend_from_slice(bytes)
            }
            Type::Fixed(size) => return Err(format!("expected {size} bytes, not {}", bytes.len())),
            _ => self.with_length(bytes),
        }

        Ok(())
    }

    /// Writes the fields in their order. `encode` gets the index of a field's type, and its member.
    fn record<T>(
        &mut self,
        record: &'a Record,
        members: &'a [(String, T)],
        depth: usize,
        encode: impl Fn(&mut Self, usize, &'a T) -> Encoded,
    ) -> Encoded {
        if let Some((unknown, _)) = members
            .iter()
            .find(|(name, _)| record.field(name).is_none())
        {
            self.path.push(Segment::Member(unknown));
            return Err("the schema has no such field".to_owned());
        }

        let values: HashMap<&str, &T> = members
            .iter()
            .map(|(name, value)| (name.as_str(), value))
            .collect();
        for field in &record.fields {
            self.within(Segment::Member(&field.name), |encoder| {
                match values.get(field.name.as_str()) {
                    Some(value) => encode(encoder, field.type_index, value),
                    None => encoder.omitted(field, depth),
                }
            })?;
        }

        Ok(())
    }

    fn union(
        &mut self,
        branches: &[usize],
        presentation: Presentation,
        json: &'a Json,
        depth: usize,
    ) -> Encoded {
        let schema = self.schema;
        let name_of = |branch: usize| &schema.model.definition(branch).name;
        let needs_name = matches!(presentation, Presentation::NamedBranch);
        let (position, name, value) = match json {
            Json::Null => (
                branches.iter().position(|it| schema.is_null(*it)),
                None,
                json,
            ),
            _ if !needs_name => (
                branches.iter().position(|it| !schema.is_null(*it)),
                None,
                json,
            ),
            Json::Object(members) if members.len() == 1 => {
                let (name, value) = &members[0];
                (
                    branches.iter().position(|it| name_of(*it) == name),
                    Some(name),
                    value,
                )
            }
            _ => (None, None, json),
        };

        let Some(position) = position else {
            let names = choices(branches.iter().map(|it| name_of(*it)));
            let form = if needs_name {
                "an object with one member, which is named after"
            } else {
                "a value of"
            };
            return Err(format!(
                "expected {form} one of the union's branches: {names}"
            ));
        };

        self.step_count += position;
        self.count(position);

        match name {
            Some(name) => self.within(Segment::Member(name), |encoder| {
                encoder.value(branches[position], value, depth)
            }),
            None => self.value(branches[position], value, depth),
        }
    }

    fn omitted(&mut self, field: &'a Field, depth: usize) -> Encoded {
        let default = field
            .default
            .as_ref()
            .ok_or("the field is missing, and has no valid default")?;
        self.default(field.type_index, default, depth)
    }

    /// Unlike the decoder, a schema writes its defaults without Base64, logical types or the names of branches.
    fn default(&mut self, index: usize, default: &'a DefaultValue, depth: usize) -> Encoded {
        self.step(depth)?;

        let kind = self.schema.get(index).0;
        let depth = depth + 1;
        let unusable =
            |problem| format!("the field is missing, and its default is not valid: {problem}");

        match (kind, default) {
            (_, DefaultValue::Null) => {}
            (_, DefaultValue::Boolean(value)) => self.bytes.push(u8::from(*value)),
            (_, DefaultValue::Integer(value)) => push_signed(&mut self.bytes, *value),
            (_, DefaultValue::Float(value)) => self.bytes.extend(value.to_le_bytes()),
            (Type::Double, DefaultValue::Double(value)) => self.bytes.extend(value.to_le_bytes()),
            (Type::Bytes | Type::Fixed(_), DefaultValue::Text(text)) => {
                let bytes: Result<Vec<u8>, _> = text.chars().map(u8::try_from).collect();
                let bytes = bytes.map_err(|_| unusable("a character is no byte".to_owned()))?;
                self.binary(kind, &bytes).map_err(unusable)?;
            }
            (_, DefaultValue::Text(text)) => self.text(kind, text).map_err(unusable)?,
            (Type::Array(item_type), DefaultValue::Items(items)) => {
                self.block(items, |encoder, _, item| {
                    encoder.default(*item_type, item, depth)
                })?;
            }
            (Type::Map(value_type), DefaultValue::Members(members)) => {
                self.block(members, |encoder, _, (name, value)| {
                    encoder.with_length(name.as_bytes());
                    encoder.default(*value_type, value, depth)
                })?
            }
            (Type::Record(record), DefaultValue::Members(members)) => {
                self.record(record, members, depth, |encoder, index, value| {
                    encoder.default(index, value, depth)
                })?;
            }
            (Type::Union(branches), DefaultValue::Branch(position, value)) => {
                self.count(*position);
                self.default(branches[*position], value, depth)?;
            }
            _ => return Err(unusable("it does not fit the type".to_owned())),
        }

        Ok(())
    }
}

fn integer(kind: &Type, presentation: Presentation, json: &Json) -> Encoded<i64> {
    let value = match (presentation, json) {
        (Presentation::Temporal(temporal), Json::String(text)) => Some(
            temporal
                .value(text)
                .ok_or_else(|| format!("expected {}", temporal.expected()))?,
        ),
        _ => json.as_i64(),
    };

    let range = if matches!(kind, Type::Int) {
        i32::MIN.into()..=i32::MAX.into()
    } else {
        i64::MIN..=i64::MAX
    };
    let out_of_range = || {
        format!(
            "expected an integer from {} to {}",
            range.start(),
            range.end()
        )
    };

    value
        .filter(|it| range.contains(it))
        .ok_or_else(out_of_range)
}

fn floating<T: std::str::FromStr + Copy>(json: &Json, is_finite: fn(T) -> bool) -> Encoded<T> {
    let value = match json {
        Json::Number(digits) => digits.parse().ok().filter(|it| is_finite(*it)),
        Json::String(text) if matches!(text.as_str(), "NaN" | "Infinity" | "-Infinity") => {
            text.parse().ok()
        }
        _ => None,
    };

    value.ok_or_else(|| "expected a number within the range of its type".to_owned())
}

fn binary(kind: &Type, presentation: Presentation, json: &Json) -> Encoded<Vec<u8>> {
    match (presentation, json) {
        (Presentation::Decimal { precision, scale }, Json::Number(digits)) => {
            let unscaled = decimal::unscaled(digits, precision, scale)?;
            let size = if let Type::Fixed(size) = kind {
                *size as usize
            } else {
                0
            };

            if size > BYTES_MAX {
                return Err("the value is too large".to_owned());
            }

            let padding =
                vec![decimal::sign_extension(&unscaled); size.saturating_sub(unscaled.len())];
            Ok([padding, unscaled].concat())
        }
        (Presentation::Decimal { .. }, _) => Err("expected a number".to_owned()),
        (Presentation::Uuid, _) => {
            // The decoder writes Base64 for bytes of another length.
            let uuid = json
                .as_str()
                .filter(|it| it.contains('-'))
                .and_then(|it| Uuid::try_parse(it).ok());
            let bytes = uuid
                .map(|it| it.as_bytes().to_vec())
                .or_else(|| base64(json).ok());
            bytes.ok_or_else(|| "expected a UUID".to_owned())
        }
        _ => base64(json),
    }
}

fn base64(json: &Json) -> Encoded<Vec<u8>> {
    json.as_str()
        .and_then(|it| STANDARD.decode(it).ok())
        .ok_or_else(|| "expected a string in Base64".to_owned())
}

fn choices<'a>(names: impl ExactSizeIterator<Item = &'a String>) -> String {
    let more = if names.len() > CHOICES_SHOWN_MAX {
        " and more"
    } else {
        ""
    };
    let shown: Vec<&str> = names.take(CHOICES_SHOWN_MAX).map(String::as_str).collect();
    shown.join(", ") + more
}

fn path_text(path: &[Segment<'_>]) -> String {
    let mut text = String::new();
    for segment in path {
        let separator = if text.is_empty() { "" } else { "." };
        match segment {
            Segment::Member(name) => write!(text, "{separator}{name:.200}"),
            Segment::Item(position) => write!(text, "[{position}]"),
        }
        .expect("a string takes any text");
    }

    text
}
