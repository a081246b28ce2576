//! Writes the records of internal topics as JSON.
//!
//! It follows the table of their schemas at run time. The generated structs do not know which fields a version has or a
//! record has left out, and generated writers would make every build longer.

use std::ops::RangeInclusive;
use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use dohle_protocol::{DecodeError, Reader};

use crate::java;

static SCHEMAS: LazyLock<Vec<RecordSchema>> = LazyLock::new(|| {
    let tables = [
        include_str!("../../../protocol/schema/records.tsv"),
        include_str!("../../../protocol/schema/own-records.tsv"),
    ];
    let [mut all, own] = tables.map(schemas);
    // Kafka's formatters do not show the tagged fields that our table adds to their records.
    all.extend(own.into_iter().filter(|schema| schema.log == "metadata"));
    all
});

/// A type of record.
pub struct RecordSchema {
    log: &'static str,
    kind: Option<i64>,
    name: &'static str,
    versions: RangeInclusive<i16>,
    flexible_from: Option<i16>,
    fields: Vec<Field>,
}

/// How the subscriptions and assignments of classic consumer groups are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Embedded {
    /// As objects.
    Json,
    /// Like all other bytes.
    Base64,
}

struct Field {
    name: String,
    kind: &'static str,
    versions: RangeInclusive<i16>,
    is_nullable: bool,
    tag: Option<u32>,
    /// The fields of a struct.
    fields: Vec<Field>,
}

fn schemas(table: &'static str) -> Vec<RecordSchema> {
    let mut schemas: Vec<RecordSchema> = Vec::new();
    for row in table.lines().skip(1) {
        let cells: Vec<&str> = row.split('\t').collect();
        let [
            log,
            id,
            name,
            versions,
            flexible,
            path,
            kind,
            field_versions,
            nullable,
            tag,
            _,
        ] = cells[..]
        else {
            continue;
        };

        if schemas.last().is_none_or(|last| last.name != name) {
            let kind = id.parse().ok();
            let versions = range(versions);
            let flexible_from = flexible.parse().ok();
            schemas.push(RecordSchema {
                log,
                kind,
                name,
                versions,
                flexible_from,
                fields: Vec::new(),
            });
        }

        let mut fields = &mut schemas.last_mut().expect("there is one now").fields;
        for _ in path.matches('.') {
            fields = &mut fields
                .last_mut()
                .expect("a struct precedes its fields")
                .fields;
        }

        let (initial, rest) = path.rsplit('.').next().unwrap_or(path).split_at(1);
        // A record without fields has one row without a type.
        if kind != "-" {
            fields.push(Field {
                name: initial.to_ascii_lowercase() + rest,
                kind,
                versions: range(field_versions),
                is_nullable: nullable != "-",
                tag: tag.split('@').next().and_then(|tag| tag.parse().ok()),
                fields: Vec::new(),
            });
        }
    }

    schemas
}

/// Reads `1`, `1-3` or `1+`.
fn range(text: &str) -> RangeInclusive<i16> {
    let (first, last) = text.split_once(['-', '+']).unwrap_or((text, text));
    first.parse().unwrap_or(0)..=last.parse().unwrap_or(i16::MAX)
}

impl RecordSchema {
    /// The type with a number in a log of the table, such as `metadata` or `control`.
    #[must_use]
    pub fn find(log: &str, kind: i64) -> Option<&'static Self> {
        SCHEMAS
            .iter()
            .find(|schema| schema.kind == Some(kind) && schema.log == log)
    }

    /// Kafka's name of the type.
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// Reads a record of this type. Tagged fields appear only if the record has them.
    ///
    /// # Errors
    /// If the record is malformed, or its version is unknown.
    pub fn json(
        &self,
        reader: &mut Reader<'_>,
        version: i16,
        embedded: Embedded,
    ) -> Result<String, DecodeError> {
        if !self.versions.contains(&version) {
            return Err(DecodeError::Malformed(
                "this release does not know the version of the record",
            ));
        }

        let is_flexible = self.flexible_from.is_some_and(|first| version >= first);
        Translation {
            version,
            is_flexible,
            embedded,
            has_consumers: false,
        }
        .object(&self.fields, reader)
    }
}

struct Translation {
    version: i16,
    is_flexible: bool,
    embedded: Embedded,
    /// Whether the record is a classic group of consumers, whose subscriptions and assignments have known schemas.
    has_consumers: bool,
}

impl Translation {
    fn object(&mut self, fields: &[Field], reader: &mut Reader<'_>) -> Result<String, DecodeError> {
        let mut members: Vec<_> = fields
            .iter()
            .filter(|it| it.versions.contains(&self.version))
            .map(|it| (it, None))
            .collect();

        for (field, value) in members.iter_mut().filter(|(field, _)| field.tag.is_none()) {
            *value = Some(self.value(field, field.kind, reader)?);
        }

        if self.is_flexible {
            reader.tagged_fields(|tag, reader| {
                let Some((field, value)) =
                    members.iter_mut().find(|(field, _)| field.tag == Some(tag))
                else {
                    return Ok(false);
                };

                *value = Some(self.value(field, field.kind, reader)?);
                Ok(true)
            })?;
        }

        let members = members
            .into_iter()
            .filter_map(|(field, value)| Some(format!("\"{}\":{}", field.name, value?)));
        Ok(format!("{{{}}}", members.collect::<Vec<_>>().join(",")))
    }

    /// `kind` is the type of the field, or of its elements.
    fn value(
        &mut self,
        field: &Field,
        kind: &str,
        reader: &mut Reader<'_>,
    ) -> Result<String, DecodeError> {
        let null = || "null".to_owned();

        if let Some(element) = kind.strip_prefix("[]") {
            let Some(count) = reader.array_length(self.is_flexible)? else {
                return Ok(null());
            };

            let elements: Result<Vec<_>, _> = (0..count)
                .map(|_| self.value(field, element, reader))
                .collect();
            return Ok(format!("[{}]", elements?.join(",")));
        }

        Ok(match kind {
            "bool" => reader.bool()?.to_string(),
            "int8" => reader.int8()?.to_string(),
            "int16" => reader.int16()?.to_string(),
            "uint16" => reader.uint16()?.to_string(),
            "int32" => reader.int32()?.to_string(),
            "int64" => reader.int64()?.to_string(),
            "float64" => java::double(reader.float64()?),
            "uuid" => format!("\"{}\"", reader.uuid()?),
            "string" => {
                let text = reader.nullable_string(self.is_flexible)?;
                self.has_consumers |=
                    field.name == "protocolType" && text.as_deref() == Some("consumer");
                serde_json::Value::from(text).to_string()
            }
            "bytes" => reader
                .nullable_bytes(self.is_flexible)?
                .map_or_else(null, |bytes| {
                    self.embedded(field, &bytes)
                        .unwrap_or_else(|| format!("\"{}\"", STANDARD.encode(bytes)))
                }),
            _ => {
                let presence = if field.tag.is_some() {
                    Reader::tagged_presence
                } else {
                    Reader::presence
                };

                if field.is_nullable && kind == field.kind && !presence(reader)? {
                    null()
                } else {
                    self.object(&field.fields, reader)?
                }
            }
        })
    }

    fn embedded(&self, field: &Field, bytes: &Bytes) -> Option<String> {
        let name = match field.name.as_str() {
            _ if self.embedded == Embedded::Base64 => return None,
            "subscription" if self.has_consumers => "ConsumerProtocolSubscription",
            "assignment" if self.has_consumers => "ConsumerProtocolAssignment",
            _ => return None,
        };

        let mut reader = Reader::new(bytes);
        let version = reader.int16().ok()?;
        SCHEMAS
            .iter()
            .find(|schema| schema.name == name)?
            .json(&mut reader, version, Embedded::Json)
            .ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_type_in_the_table_is_a_known_one_or_a_struct() {
        let known = [
            "bool", "int8", "int16", "uint16", "int32", "int64", "float64", "uuid", "string",
            "bytes",
        ];
        let mut fields: Vec<&Field> = SCHEMAS.iter().flat_map(|schema| &schema.fields).collect();
        assert!(!fields.is_empty());

        while let Some(field) = fields.pop() {
            assert_eq!(
                known.contains(&field.kind.trim_start_matches("[]")),
                field.fields.is_empty(),
                "{}",
                field.name
            );

            fields.extend(&field.fields);
        }
    }
}
