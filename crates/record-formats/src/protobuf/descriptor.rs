//! Parses a serialized `FileDescriptorProto`. Several clients register their schemas in this form, and some registries
//! return it.

use super::declarations::{Enum, Field, Scope};
use super::schema::SCALARS;
use super::wire::{Value, entries};
use crate::error::FormatError;
use crate::output::deeper;

const LABEL_REPEATED: u64 = 3;
const OPTION_MAP_ENTRY: u64 = 7;
/// The numbers of `features` in the options of a file and of a field.
const FILE_FEATURES: u64 = 50;
const FIELD_FEATURES: u64 = 21;
const PRESENCE_IMPLICIT: u64 = 2;

pub(super) fn parse(bytes: &[u8]) -> Result<Scope, FormatError> {
    let mut file = Scope::default();
    for entry in entries(bytes)? {
        match entry {
            (2, Value::Bytes(package)) => file.name = text(package)?,
            (4, Value::Bytes(bytes)) => file.messages.push(message(bytes, deeper(0)?)?),
            (5, Value::Bytes(bytes)) => file.enums.push(enumeration(bytes)?),
            (8, Value::Bytes(options)) => file.has_implicit_presence |= presence(options, FILE_FEATURES)? == Some(true),
            (12, Value::Bytes(syntax)) => file.has_implicit_presence |= syntax == b"proto3",
            _ => {}
        }
    }
    Ok(file)
}

fn message(bytes: &[u8], depth: usize) -> Result<Scope, FormatError> {
    let mut scope = Scope::default();
    for entry in entries(bytes)? {
        match entry {
            (1, Value::Bytes(name)) => scope.name = text(name)?,
            (2, Value::Bytes(bytes)) => scope.fields.push(field(bytes)?),
            (3, Value::Bytes(bytes)) => scope.messages.push(message(bytes, deeper(depth)?)?),
            (4, Value::Bytes(bytes)) => scope.enums.push(enumeration(bytes)?),
            (7, Value::Bytes(options)) => {
                scope.is_map_entry =
                    entries(options)?.iter().any(|it| matches!(it, (OPTION_MAP_ENTRY, Value::Varint(1))));
            }
            _ => {}
        }
    }
    Ok(scope)
}

fn field(bytes: &[u8]) -> Result<Field, FormatError> {
    let mut field = Field::default();
    for entry in entries(bytes)? {
        match entry {
            (1, Value::Bytes(name)) => field.name = text(name)?,
            (3, Value::Varint(number)) => field.number = number,
            (4, Value::Varint(label)) => field.is_repeated = label == LABEL_REPEATED,
            (5, Value::Varint(code)) => {
                if let Some((name, ..)) = SCALARS.iter().find(|(_, scalar_code, _)| *scalar_code == code) {
                    (*name).clone_into(&mut field.type_name);
                }
            }
            (6, Value::Bytes(name)) => field.type_name = text(name)?,
            (8, Value::Bytes(options)) => {
                field.has_implicit_presence = field.has_implicit_presence.or(presence(options, FIELD_FEATURES)?);
            }
            // The field is in a oneof, which is also how `optional` is stored.
            (9, Value::Varint(_)) => field.has_implicit_presence = Some(false),
            _ => {}
        }
    }
    Ok(field)
}

/// Whether the features in these options make the presence of fields implicit, if they mention it.
fn presence(options: &[u8], features_number: u64) -> Result<Option<bool>, FormatError> {
    let mut is_implicit = None;
    for entry in entries(options)? {
        let (true, Value::Bytes(features)) = (entry.0 == features_number, entry.1) else { continue };
        for feature in entries(features)? {
            if let (1, Value::Varint(presence)) = feature {
                is_implicit = Some(presence == PRESENCE_IMPLICIT);
            }
        }
    }
    Ok(is_implicit)
}

fn enumeration(bytes: &[u8]) -> Result<Enum, FormatError> {
    let mut declared = Enum::default();
    for entry in entries(bytes)? {
        match entry {
            (1, Value::Bytes(name)) => declared.name = text(name)?,
            (2, Value::Bytes(bytes)) => declared.values.push(enum_value(bytes)?),
            _ => {}
        }
    }
    Ok(declared)
}

fn enum_value(bytes: &[u8]) -> Result<(i64, String), FormatError> {
    let mut value = (0, String::new());
    for entry in entries(bytes)? {
        match entry {
            (1, Value::Bytes(name)) => value.1 = text(name)?,
            (2, Value::Varint(number)) => value.0 = number.cast_signed(),
            _ => {}
        }
    }
    Ok(value)
}

fn text(bytes: &[u8]) -> Result<String, FormatError> {
    Ok(str::from_utf8(bytes)?.to_owned())
}
