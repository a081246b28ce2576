//! Converts options between the settings of a text and the bytes of a descriptor.
//!
//! Options are fields or extensions of a message such as `google.protobuf.FieldOptions`. Encoding and decoding them
//! gives each list of options one spelling.

use std::borrow::Cow;

use super::constant::{Constant, Setting};
use super::model::{Field, OptionList, Options, Schema};
use super::names::{resolve, simple};
use super::types::Type;
use super::wire::{self, Entry, FieldCount, Value};
use crate::SchemaError;
use crate::limits::DECLARATIONS_MAX;

/// The levels of messages in the value of an option.
pub(super) const OPTION_DEPTH_MAX: usize = 32;

/// The standard options that Confluent's registry does not take from a descriptor.
const DROPPED_BY_CONFLUENT: [&str; 4] = [
    "deprecated_legacy_json_field_conflicts",
    "lazy",
    "unverified_lazy",
    "weak",
];

pub(super) fn too_deep() -> SchemaError {
    SchemaError::TooLarge {
        limit: OPTION_DEPTH_MAX,
        unit: "levels of nesting in an option",
    }
}

/// The bytes of a list of options.
pub(super) struct Encoded<'a> {
    pub(super) bytes: Vec<u8>,
    /// The settings that the bytes lack, because nothing declares them, or with another type.
    pub(super) unknown: Vec<&'a Setting>,
}

pub(super) fn encode<'a>(schema: &Schema, list: &'a OptionList) -> Encoded<'a> {
    let encoder = Encoder {
        schema,
        scope: &list.scope,
    };
    let target = target(schema, list);

    let mut encoded = Encoded {
        bytes: Vec::new(),
        unknown: Vec::new(),
    };
    for setting in &list.settings {
        match encoder.setting(target, &setting.path, &setting.value) {
            Some(bytes) => encoded.bytes.extend(bytes),
            None => encoded.unknown.push(setting),
        }
    }

    encoded
}

/// The settings that bytes hold, and the count of their values. Unknown fields are dropped, as Confluent's
/// registry drops them.
pub(super) fn decode(
    schema: &Schema,
    list: &OptionList,
    bytes: &[u8],
) -> Result<(Vec<Setting>, usize), SchemaError> {
    let mut decoder = Decoder {
        schema,
        value_count: 0,
    };

    let mut settings = Vec::new();
    for (name, value) in decoder.members(target(schema, list), bytes, 0)? {
        let name = match name.strip_prefix('[').and_then(|it| it.strip_suffix(']')) {
            Some(extension) if is_shadowed(schema, &list.scope, extension) => {
                format!("(.{extension})")
            }
            Some(extension) => format!("({extension})"),
            None => name,
        };

        match value {
            // Only the text format within braces has lists.
            Constant::List(items) => {
                settings.extend(items.into_iter().map(|value| Setting {
                    path: vec![name.clone()],
                    value,
                }));
            }
            // Features are usually written one by one.
            Constant::Message(members) if name == "features" && !members.is_empty() => {
                let path =
                    |member: String| vec![name.clone(), member.replace('[', "(").replace(']', ")")];
                settings.extend(members.into_iter().map(|(member, value)| Setting {
                    path: path(member),
                    value,
                }));
            }
            value => settings.push(Setting {
                path: vec![name],
                value,
            }),
        }
    }

    Ok((settings, decoder.value_count))
}

/// Whether `protoc` would mistake a full name for a relative one in this scope.
fn is_shadowed(schema: &Schema, scope: &str, full_name: &str) -> bool {
    let first_part = full_name.split('.').next();
    let extension = |name: &str| schema.extensions_by_name.get(name);
    scope
        .split('.')
        .skip(1)
        .any(|part| Some(part) == first_part)
        || resolve(scope, full_name, extension) != extension(full_name)
}

/// The options in their one spelling, sorted by their names.
pub(super) fn normalized(schema: &Schema, options: Options) -> Cow<'_, [Setting]> {
    let Some(list) = options.map(|id| &schema.option_lists[id]) else {
        return Cow::Borrowed(&[]);
    };

    let encoded = encode(schema, list);
    let Ok((mut settings, _)) = decode(schema, list, &encoded.bytes) else {
        return Cow::Borrowed(&list.settings);
    };

    settings.extend(encoded.unknown.into_iter().cloned());
    settings.sort_by(|left, right| left.path.cmp(&right.path));
    Cow::Owned(settings)
}

/// The [normalized] options without those that Confluent's registry drops from a descriptor.
pub(super) fn reduced(schema: &Schema, options: Options) -> Vec<Setting> {
    let target = options.map(|id| schema.option_lists[id].target);
    if matches!(target, Some("OneofOptions" | "ExtensionRangeOptions")) {
        return Vec::new();
    }

    let is_kept = |name: &str| match name.strip_prefix('(') {
        Some(extension) => extension.trim_start_matches('.').starts_with("confluent."),
        None => !DROPPED_BY_CONFLUENT.contains(&name),
    };

    let mut settings = normalized(schema, options).into_owned();
    settings.retain(|it| is_kept(&it.path[0]));
    settings
}

/// The word that a standard option such as `packed` is set to.
pub(super) fn word<'a>(settings: &'a [Setting], name: &str) -> Option<&'a str> {
    settings
        .iter()
        .rfind(|it| it.path == [name])?
        .value
        .as_word()
}

/// The word that a feature of the editions is set to.
pub(super) fn feature<'a>(settings: &'a [Setting], name: &str) -> Option<&'a str> {
    settings.iter().find_map(|setting| match &setting.value {
        Constant::Message(members) if setting.path == ["features"] => members
            .iter()
            .find(|(member, _)| member == name)?
            .1
            .as_word(),
        value if setting.path == ["features", name] => value.as_word(),
        _ => None,
    })
}

fn target(schema: &Schema, list: &OptionList) -> Type {
    schema
        .types
        .get(&format!("google.protobuf.{}", list.target))
        .copied()
        .unwrap_or_default()
}

fn nested<'a>(field: &Field, bytes: &'a [u8]) -> Value<'a> {
    if field.is_delimited {
        Value::Group(bytes)
    } else {
        Value::Bytes(bytes)
    }
}

struct Encoder<'a> {
    schema: &'a Schema,
    scope: &'a str,
}

impl<'a> Encoder<'a> {
    fn field(&self, owner: Type, name: &str) -> Option<&'a Field> {
        let message = self.schema.message_of(owner)?;

        if !name.starts_with(['(', '[']) {
            // The text format calls a group by the name of its message.
            let group = || {
                message
                    .field_named(&name.to_lowercase())
                    .filter(|it| it.is_delimited)
            };
            return message.field_named(name).or_else(group);
        }

        let find = |full_name: &str| {
            let extension =
                &self.schema.extensions[*self.schema.extensions_by_name.get(full_name)?];
            (extension.extendee.kind == owner).then_some(&extension.field)
        };

        resolve(self.scope, &name[1..name.len() - 1], find)
    }

    fn setting(&self, owner: Type, path: &[String], value: &Constant) -> Option<Vec<u8>> {
        let field = self.field(owner, &path[0])?;
        let mut bytes = Vec::new();

        if path.len() == 1 {
            self.value(&mut bytes, field, value)?;
        } else {
            let inner = self.setting(field.kind, &path[1..], value)?;
            wire::put(&mut bytes, field.number, nested(field, &inner));
        }

        Some(bytes)
    }

    fn value(&self, bytes: &mut Vec<u8>, field: &Field, value: &Constant) -> Option<()> {
        match (value, field.kind) {
            (Constant::List(items), _) if field.is_repeated() => {
                items
                    .iter()
                    .try_for_each(|item| self.value(bytes, field, item))?;
            }
            (Constant::Message(members), Type::Message(_)) => {
                let mut inner = Vec::new();
                for (name, value) in members {
                    self.value(&mut inner, self.field(field.kind, name)?, value)?;
                }
                wire::put(bytes, field.number, nested(field, &inner));
            }
            _ => wire::put(bytes, field.number, value.encode(self.schema, field.kind)?),
        }

        Some(())
    }
}

struct Decoder<'a> {
    schema: &'a Schema,
    value_count: usize,
}

impl<'a> Decoder<'a> {
    /// The field or the extension with a number, and its name in the text format.
    fn field(&self, owner: Type, number: u64) -> Option<(String, &'a Field)> {
        let Type::Message(id) = owner else {
            return None;
        };

        if let Some(field) = self.schema.messages[id].field(number) {
            let name = if field.is_group {
                simple(&field.type_name)
            } else {
                &field.name
            };
            return Some((name.to_owned(), field));
        }

        let extension =
            &self.schema.extensions[*self.schema.extensions_by_number.get(&(id, number))?];
        Some((format!("[{}]", extension.full_name), &extension.field))
    }

    fn members(
        &mut self,
        owner: Type,
        bytes: &[u8],
        depth: usize,
    ) -> Result<Vec<(String, Constant)>, SchemaError> {
        if depth > OPTION_DEPTH_MAX {
            return Err(too_deep());
        }

        let mut entries = wire::entries(bytes, &mut FieldCount::default()).map_err(invalid)?;
        entries.sort_by_key(|(number, _)| *number);

        let mut members = Vec::new();
        for values in entries.chunk_by(|left, right| left.0 == right.0) {
            let (number, last) = values[values.len() - 1];
            let known = self
                .field(owner, number)
                .filter(|(_, field)| field.kind != Type::Unknown);
            let Some((name, field)) = known else {
                continue;
            };

            // Some serializers write a default value of proto3, and others leave it out.
            let is_default =
                !field.has_presence && !field.is_repeated() && last == field.kind.zero();

            if field.is_repeated() {
                members.push((name, self.list(field, values, depth)?));
            } else if !is_default {
                members.push((name, self.single(field, values, depth)?));
            }
        }

        Ok(members)
    }

    fn list(
        &mut self,
        field: &Field,
        values: &[Entry<'_>],
        depth: usize,
    ) -> Result<Constant, SchemaError> {
        let mut items = Vec::new();
        for entry in values {
            match entry.1 {
                Value::Bytes(mut packed) if field.kind.is_packable() => {
                    while !packed.is_empty() {
                        let element = wire::packed_element(field.kind.zero(), &mut packed)
                            .map_err(invalid)?;
                        items.push(self.single(field, &[(field.number, element)], depth)?);
                    }
                }
                _ => items.push(self.single(field, &[*entry], depth)?),
            }
        }

        // The entries of a map have no order.
        if self
            .schema
            .message_of(field.kind)
            .is_some_and(|it| it.is_map_entry)
        {
            items.sort();
        }

        Ok(Constant::List(items))
    }

    fn single(
        &mut self,
        field: &Field,
        values: &[Entry<'_>],
        depth: usize,
    ) -> Result<Constant, SchemaError> {
        self.value_count += 1;

        if self.value_count > DECLARATIONS_MAX {
            return Err(SchemaError::TooLarge {
                limit: DECLARATIONS_MAX,
                unit: "values of options",
            });
        }

        let mismatch = || {
            invalid(format_args!(
                "{} needs a value of the type {}",
                field.name, field.type_name
            ))
        };

        if let Type::Message(_) = field.kind {
            let mut merged = Vec::new();
            for (_, value) in values {
                let (Value::Bytes(bytes) | Value::Group(bytes)) = value else {
                    return Err(mismatch());
                };
                merged.extend_from_slice(bytes);
            }

            return self
                .members(field.kind, &merged, depth + 1)
                .map(Constant::Message);
        }

        Constant::decode(self.schema, field.kind, values[values.len() - 1].1).ok_or_else(mismatch)
    }
}

fn invalid(problem: impl std::fmt::Display) -> SchemaError {
    SchemaError::Invalid(format!("an option is invalid: {problem}"))
}
