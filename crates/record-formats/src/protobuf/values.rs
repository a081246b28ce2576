//! Writes a Protobuf message in Protobuf's own JSON, with the options that keep the names of the schema and print
//! default values. The fields are in the order of their numbers. One that the schema lacks has its number for a name.

use chrono::{DateTime, SecondsFormat};
use dohle_schemas::protobuf::wire::{self, Entry, FieldCount, Value};
use dohle_schemas::protobuf::{Field, Message, Schema, Type, camel_case};

use super::shape::{Shape, is_null, message_of_url};
use super::wire::{entries, is_likely_message};
use crate::error::FormatError;
use crate::output::{DEPTH_MAX, Output, Written, deeper};
use crate::varint;

const WRONG_TYPE: FormatError =
    FormatError::Malformed("a field does not have the type that the schema gives it");
/// A trial shows whether bytes are a message of a type, as far as its text has this length.
const TRIAL_BYTES_MAX: usize = 64 * 1024;

/// Writes a message whose type is at a path of message indexes in the schema. If the path may mean several types, it
/// takes the first one that the bytes fit.
pub(crate) fn write(
    schema: &Schema,
    indexes: &[usize],
    bytes: &[u8],
    output: &mut Output,
) -> Written {
    let message = match schema.messages_at(indexes)[..] {
        [] => {
            return Err(FormatError::Malformed(
                "the schema has no message with this index",
            ));
        }
        [only] => only,
        ref all @ [first, ..] => all
            .iter()
            .copied()
            .find(|message| fits(schema, message, bytes))
            .unwrap_or(first),
    };

    write_as(schema, message, bytes, output)
}

/// Whether a type has all fields of the bytes, and can read them.
fn fits(schema: &Schema, message: &Message, bytes: &[u8]) -> bool {
    let is_known = |(number, _): &Entry<'_>| message.field(*number).is_some();
    let trial = || write_as(schema, message, bytes, &mut Output::new(TRIAL_BYTES_MAX));
    entries(bytes).is_ok_and(|all| all.iter().all(is_known))
        && matches!(trial(), Ok(()) | Err(FormatError::TooLong))
}

fn write_as(schema: &Schema, message: &Message, bytes: &[u8], output: &mut Output) -> Written {
    let mut field_count = FieldCount::default();
    let entries = wire::entries(bytes, &mut field_count)?;
    Writer {
        schema,
        output,
        field_count,
    }
    .message(message, entries, 0)
}

pub(crate) fn write_without_schema(bytes: &[u8], output: &mut Output) -> Written {
    let mut field_count = FieldCount::default();
    let entries = wire::entries(bytes, &mut field_count)?;
    Writer {
        schema: &Schema::default(),
        output,
        field_count,
    }
    .object(None, entries, 0)
}

struct Writer<'a> {
    schema: &'a Schema,
    output: &'a mut Output,
    field_count: FieldCount,
}

impl Writer<'_> {
    fn message(&mut self, message: &Message, entries: Vec<Entry<'_>>, depth: usize) -> Written {
        let depth = deeper(depth)?;

        match Shape::of(message) {
            Shape::Any => {
                if let (Some(Value::Bytes(url)), value) = (last(&entries, 1), last(&entries, 2)) {
                    return self.any(
                        &String::from_utf8_lossy(url),
                        value.unwrap_or(Value::Bytes(&[])),
                        depth,
                    );
                }

                if entries.is_empty() {
                    return self.output.push("{}");
                }
            }
            Shape::Duration => {
                if let Some(text) = duration_text(integer(&entries, 1), integer(&entries, 2)) {
                    return self.output.string(&text);
                }
            }
            Shape::FieldMask => {
                let path = |entry: &Entry<'_>| match entry {
                    (1, Value::Bytes(path)) => Some(camel_case(&String::from_utf8_lossy(path))),
                    _ => None,
                };
                if let Some(paths) = entries.iter().map(path).collect::<Option<Vec<_>>>() {
                    return self.output.string(&paths.join(","));
                }
            }
            Shape::Timestamp => {
                let nanoseconds = u32::try_from(integer(&entries, 2))
                    .ok()
                    .filter(|it| *it < 1_000_000_000);
                if let Some(time) =
                    nanoseconds.and_then(|it| DateTime::from_timestamp(integer(&entries, 1), it))
                {
                    return self
                        .output
                        .string(&time.to_rfc3339_opts(SecondsFormat::AutoSi, true));
                }
            }
            Shape::Decimal => {
                if let Value::Bytes(unscaled) = last(&entries, 1).unwrap_or(Value::Bytes(&[])) {
                    return self.output.decimal(unscaled, integer(&entries, 3));
                }
            }
            Shape::Wrapper(empty) => {
                let Some((number, _)) = entries.first() else {
                    return self.output.push(empty);
                };

                if let Some(field) = message.field(*number)
                    && entries.iter().all(|it| it.0 == *number)
                {
                    return self.field(field, &entries, depth);
                }
            }
            Shape::Object => {}
        }

        self.object(Some(message), entries, depth)
    }

    /// Writes the message in an `Any`. If the schema lacks its type, its fields have their numbers.
    fn any(&mut self, url: &str, value: Value<'_>, depth: usize) -> Written {
        self.output.push("{")?;
        self.output.name("@type")?;
        self.output.string(url)?;

        match message_of_url(self.schema, url) {
            Some(message) if Shape::of(message) == Shape::Object => {
                let entries = self.nested_entries(value)?;
                self.members(Some(message), entries, depth)?;
            }
            Some(message) => {
                let entries = self.nested_entries(value)?;
                self.output.name("value")?;
                self.message(message, entries, depth)?;
            }
            None => {
                self.output.name("value")?;
                self.unknown(value, depth)?;
            }
        }

        self.output.push("}")
    }

    fn object(
        &mut self,
        message: Option<&Message>,
        entries: Vec<Entry<'_>>,
        depth: usize,
    ) -> Written {
        self.output.push("{")?;
        self.members(message, entries, depth)?;
        self.output.push("}")
    }

    fn members(
        &mut self,
        message: Option<&Message>,
        mut entries: Vec<Entry<'_>>,
        depth: usize,
    ) -> Written {
        entries.sort_by_key(|(number, _)| *number);

        let mut defaults = message
            .into_iter()
            .flat_map(Message::fields_without_presence)
            .peekable();
        for values in entries.chunk_by(|left, right| left.0 == right.0) {
            let number = values[0].0;
            while let Some(field) = defaults.next_if(|field| field.number <= number) {
                if field.number < number {
                    self.default(field, depth)?;
                }
            }

            if let Some(field) = message.and_then(|message| message.field(number)) {
                self.output.name(&field.name)?;
                self.field(field, values, depth)?;
            } else {
                self.output.name(&number.to_string())?;
                match values {
                    [(_, value)] => self.unknown(*value, depth)?,
                    _ => self.array(Type::Unknown, values, depth)?,
                }
            }
        }

        defaults.try_for_each(|field| self.default(field, depth))
    }

    /// Writes a field that a message leaves out.
    fn default(&mut self, field: &Field, depth: usize) -> Written {
        self.output.name(&field.name)?;
        if field.is_repeated() {
            self.field(field, &[], depth)
        } else {
            self.value(field.kind, field.kind.zero(), depth)
        }
    }

    /// Writes all values that a message has for a field.
    fn field(&mut self, field: &Field, values: &[Entry<'_>], depth: usize) -> Written {
        match (self.schema.message_of(field.kind), field.is_repeated()) {
            (Some(entry), true) if entry.is_map_entry => self.map(entry, values, depth),
            (_, true) => self.array(field.kind, values, depth),
            // Several values of a single field are merged if they are messages. Otherwise the last one counts.
            (Some(message), false) => {
                let mut merged = Vec::new();
                for (_, value) in values {
                    merged.extend(self.nested_entries(*value)?);
                }

                self.message(message, merged, depth)
            }
            (None, false) => self.value(field.kind, values[values.len() - 1].1, depth),
        }
    }

    fn array(&mut self, kind: Type, values: &[Entry<'_>], depth: usize) -> Written {
        self.output.push("[")?;

        for (_, value) in values {
            match (*value, kind.zero()) {
                (
                    Value::Bytes(mut packed),
                    like @ (Value::Varint(_) | Value::Fixed32(_) | Value::Fixed64(_)),
                ) => {
                    while !packed.is_empty() {
                        let element = wire::packed_element(like, &mut packed)?;
                        self.output.separator()?;
                        self.value(kind, element, depth)?;
                    }
                }
                (element, _) => {
                    self.output.separator()?;
                    self.value(kind, element, depth)?;
                }
            }
        }

        self.output.push("]")
    }

    fn map(&mut self, entry: &Message, values: &[Entry<'_>], depth: usize) -> Written {
        let [key_type, value_type] =
            [1, 2].map(|number| entry.field(number).map_or(Type::Unknown, |it| it.kind));
        let quote = match key_type {
            Type::String
            | Type::Int64
            | Type::Uint64
            | Type::Sint64
            | Type::Fixed64
            | Type::Sfixed64 => "",
            Type::Double
            | Type::Float
            | Type::Bytes
            | Type::Enum(_)
            | Type::Message(_)
            | Type::Unknown => {
                return Err(FormatError::Malformed(
                    "the keys of a map have an invalid type",
                ));
            }
            _ => "\"",
        };

        self.output.push("{")?;

        for (_, pair) in values {
            let pair = self.nested_entries(*pair)?;
            self.output.separator()?;
            self.output.push(quote)?;
            self.value(key_type, last(&pair, 1).unwrap_or(key_type.zero()), depth)?;
            self.output.push(quote)?;
            self.output.push(":")?;

            self.value(
                value_type,
                last(&pair, 2).unwrap_or(value_type.zero()),
                depth,
            )?;
        }

        self.output.push("}")
    }

    fn value(&mut self, kind: Type, value: Value<'_>, depth: usize) -> Written {
        let schema = self.schema;
        let output = &mut *self.output;

        match (kind, value) {
            (Type::Double, Value::Fixed64(bytes)) => output.double(f64::from_le_bytes(bytes)),
            (Type::Float, Value::Fixed32(bytes)) => output.float(f32::from_le_bytes(bytes)),
            (Type::Int32, Value::Varint(number)) => output.literal(number as i32),
            (Type::Uint32, Value::Varint(number)) => output.literal(number as u32),
            (Type::Sint32, Value::Varint(number)) => {
                output.literal(varint::from_zigzag((number as u32).into()))
            }
            (Type::Fixed32, Value::Fixed32(bytes)) => output.literal(u32::from_le_bytes(bytes)),
            (Type::Sfixed32, Value::Fixed32(bytes)) => output.literal(i32::from_le_bytes(bytes)),
            // Many readers of JSON would round these.
            (Type::Int64, Value::Varint(number)) => {
                output.string(&number.cast_signed().to_string())
            }
            (Type::Uint64, Value::Varint(number)) => output.string(&number.to_string()),
            (Type::Sint64, Value::Varint(number)) => {
                output.string(&varint::from_zigzag(number).to_string())
            }
            (Type::Fixed64, Value::Fixed64(bytes)) => {
                output.string(&u64::from_le_bytes(bytes).to_string())
            }
            (Type::Sfixed64, Value::Fixed64(bytes)) => {
                output.string(&i64::from_le_bytes(bytes).to_string())
            }
            (Type::Bool, Value::Varint(number)) => output.literal(number != 0),
            (_, Value::Varint(_)) if is_null(schema, kind) => output.push("null"),
            // Only proto3 demands UTF-8.
            (Type::String, Value::Bytes(bytes)) => output.string(&String::from_utf8_lossy(bytes)),
            (Type::Bytes, Value::Bytes(bytes)) => output.base64(bytes),
            (Type::Enum(index), Value::Varint(number)) => {
                match schema.enumeration(index).name_of(number as i32) {
                    Some(name) => output.string(name),
                    None => output.literal(number as i32),
                }
            }
            (Type::Message(index), _) => {
                let entries = self.nested_entries(value)?;
                self.message(schema.message(index), entries, depth)
            }
            (Type::Unknown, _) => self.unknown(value, depth),
            _ => Err(WRONG_TYPE),
        }
    }

    /// Writes a value whose type is not known. This fails only at the limits on text and fields.
    fn unknown(&mut self, value: Value<'_>, depth: usize) -> Written {
        let bytes = match value {
            Value::Varint(number) => return self.output.literal(number.cast_signed()),
            Value::Fixed32(_) => {
                return self.readings([("fixed32", Type::Fixed32), ("float", Type::Float)], value);
            }
            Value::Fixed64(_) => {
                return self.readings(
                    [("fixed64", Type::Fixed64), ("double", Type::Double)],
                    value,
                );
            }
            Value::Bytes(bytes) | Value::Group(bytes) => bytes,
        };

        let text = str::from_utf8(bytes).ok();
        let is_message = matches!(value, Value::Group(_))
            || (text.is_none_or(|text| text.contains(char::is_control))
                && is_likely_message(bytes));

        match text {
            _ if is_message && depth < DEPTH_MAX => {
                let entries = self.nested_entries(value)?;
                self.object(None, entries, depth + 1)
            }
            Some(text) => self.output.string(text),
            None => self.output.base64(bytes),
        }
    }

    /// Writes a value as each of the types that it may have.
    fn readings(&mut self, types: [(&str, Type); 2], value: Value<'_>) -> Written {
        self.output.push("{")?;
        for (name, kind) in types {
            self.output.name(name)?;
            self.value(kind, value, 0)?;
        }

        self.output.push("}")
    }

    fn nested_entries<'b>(&mut self, value: Value<'b>) -> Result<Vec<Entry<'b>>, FormatError> {
        match value {
            Value::Bytes(bytes) | Value::Group(bytes) => {
                Ok(wire::entries(bytes, &mut self.field_count)?)
            }
            _ => Err(WRONG_TYPE),
        }
    }
}

/// Seconds with 0, 3, 6 or 9 decimal places. `None` if the parts do not fit together.
fn duration_text(seconds: i64, nanoseconds: i64) -> Option<String> {
    if nanoseconds.unsigned_abs() >= 1_000_000_000 || seconds.signum() * nanoseconds.signum() < 0 {
        return None;
    }

    let sign = if seconds < 0 || nanoseconds < 0 {
        "-"
    } else {
        ""
    };

    let places = format!("{:09}", nanoseconds.unsigned_abs());
    let places = places.trim_end_matches("000");
    Some(format!(
        "{sign}{}{}{places}s",
        seconds.unsigned_abs(),
        if places.is_empty() { "" } else { "." }
    ))
}

fn last<'a>(entries: &[Entry<'a>], number: u64) -> Option<Value<'a>> {
    entries
        .iter()
        .rfind(|entry| entry.0 == number)
        .map(|(_, value)| *value)
}

fn integer(entries: &[Entry<'_>], number: u64) -> i64 {
    if let Some(Value::Varint(value)) = last(entries, number) {
        value.cast_signed()
    } else {
        0
    }
}
