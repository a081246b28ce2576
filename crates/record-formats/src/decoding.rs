//! Chooses the format of a payload, applies it, and falls back to another one if the bytes do not fit.

use bytes::Bytes;
use uuid::Uuid;

use crate::detection::{detect, is_json_document};
use crate::error::FormatError;
use crate::format::Format;
use crate::framing::{Frame, SchemaId};
use crate::internal::{self, CoordinatorLog};
use crate::output::{Output, Written};
use crate::payload::{Part, Payload};
use crate::schema::SchemaLookup;
use crate::{java, json, protobuf};

/// A payload may always become this much text, and [`GROWTH_MAX`] more for each of its bytes. So a limit on the bytes
/// that a search reads also limits its time.
const TEXT_BYTES_FREE: usize = 16 * 1024;
/// One byte can stand for a field with a long name and the value null.
const GROWTH_MAX: usize = 256;

/// The text of a payload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decoded {
    /// The text. For text and JSON without a `problem`, these are the bytes of the payload.
    pub text: String,
    /// The format that was applied.
    pub format: Format,
    /// The format for people, such as "JSON" or "Avro, schema 7".
    pub label: String,
    /// Whether the text is a complete JSON value.
    pub is_json: bool,
    /// Whether the text is only the beginning.
    pub is_truncated: bool,
    /// A sentence that says why the bytes do not have the format that was asked for, or that their record announces.
    pub problem: Option<String>,
}

impl Payload<'_> {
    /// The schema that [`decode`] needs for this payload and format.
    #[must_use]
    pub fn schema_id(&self, format: Option<Format>) -> Option<SchemaId> {
        let is_needed = format.or_else(|| self.announced_format()) == Some(Format::SchemaRegistry);
        if !is_needed {
            return None;
        }

        Frame::of(self).map(|frame| frame.id)
    }

    /// The format that the topic, a header or a prefix names.
    fn announced_format(&self) -> Option<Format> {
        if CoordinatorLog::of_topic(self.topic).is_some() && !matches!(self.part, Part::Header(_)) {
            return Some(Format::Internal);
        }
        Frame::of(self)
            .filter(Frame::is_plausible)
            .map(|_| Format::SchemaRegistry)
    }
}

/// Turns a payload into at most `text_bytes_max` bytes of text. Without a `format`, it detects one. Returns `None` for
/// null.
#[must_use]
pub fn decode(
    payload: Payload<'_>,
    format: Option<Format>,
    schema: SchemaLookup<'_>,
    text_bytes_max: usize,
) -> Option<Decoded> {
    let bytes = payload.bytes()?;
    let text_bytes_max = text_bytes_max.min(
        bytes
            .len()
            .saturating_mul(GROWTH_MAX)
            .saturating_add(TEXT_BYTES_FREE),
    );

    let decoding = Decoding {
        payload,
        bytes,
        schema,
        text_bytes_max,
    };

    let Some(wanted) = format.or_else(|| payload.announced_format()) else {
        return Some(decoding.detected());
    };

    Some(decoding.apply(wanted).unwrap_or_else(|error| {
        let fallback = if wanted == Format::Text {
            decoding.lossy_text()
        } else {
            decoding.detected()
        };

        // A large integer begins like the id of a schema. It is a common key, but a rare value.
        let may_be_integer = match schema {
            SchemaLookup::Found(_) => payload.part == Part::Key,
            SchemaLookup::Failed(_) => false,
            SchemaLookup::Unknown | SchemaLookup::Skipped | SchemaLookup::NoRegistry => true,
        };
        let is_integer = may_be_integer
            && format.is_none()
            && wanted == Format::SchemaRegistry
            && fallback.format == Format::Int64;
        let problem = (!is_integer)
            .then(|| format!("Cannot be read as {}: {error}.", decoding.label(wanted)));

        Decoded {
            problem,
            ..fallback
        }
    }))
}

struct Decoding<'a> {
    payload: Payload<'a>,
    bytes: &'a Bytes,
    schema: SchemaLookup<'a>,
    text_bytes_max: usize,
}

impl Decoding<'_> {
    fn detected(&self) -> Decoded {
        self.apply(detect(self.bytes, self.payload.part))
            .or_else(|_| self.apply(Format::Hex))
            .unwrap_or_else(|_| self.lossy_text())
    }

    fn lossy_text(&self) -> Decoded {
        let mut output = Output::new(self.text_bytes_max);
        let is_truncated = output.push(&String::from_utf8_lossy(self.bytes)).is_err();
        self.decoded(Format::Text, output, is_truncated)
    }

    fn apply(&self, format: Format) -> Result<Decoded, FormatError> {
        let mut output = Output::new(self.text_bytes_max);
        match self.write(format, &mut output) {
            Ok(()) => Ok(self.decoded(format, output, false)),
            Err(FormatError::TooLong) => Ok(self.decoded(format, output, true)),
            Err(error) => Err(error),
        }
    }

    fn decoded(&self, format: Format, output: Output, is_truncated: bool) -> Decoded {
        let writes_json = matches!(
            format,
            Format::Json | Format::Internal | Format::SchemaRegistry | Format::Protobuf
        );
        let label = self.label(format);
        let is_json = writes_json && !is_truncated;

        Decoded {
            text: output.into_text(),
            format,
            label,
            is_json,
            is_truncated,
            problem: None,
        }
    }

    fn label(&self, format: Format) -> String {
        let frame = (format == Format::SchemaRegistry)
            .then(|| Frame::of(&self.payload))
            .flatten();
        match (frame, self.schema) {
            (Some(frame), SchemaLookup::Found(schema)) => {
                format!("{}, schema {}", schema.label(), frame.id)
            }
            (Some(frame), _) => format!("Schema {}", frame.id),
            (None, _) => format.label().to_owned(),
        }
    }

    fn write(&self, format: Format, output: &mut Output) -> Written {
        match format {
            Format::Text => output.push(str::from_utf8(self.bytes)?),
            Format::Json => {
                let text = str::from_utf8(self.bytes)?;
                json::validate(text)?;
                output.push(text)
            }
            Format::Hex => output.hex(self.bytes),
            Format::Int16 => output.literal(i16::from_be_bytes(self.sized()?)),
            Format::Int32 => output.literal(i32::from_be_bytes(self.sized()?)),
            Format::Int64 => output.literal(i64::from_be_bytes(self.sized()?)),
            Format::Float => output.push(&java::float(f32::from_be_bytes(self.sized()?))),
            Format::Double => output.push(&java::double(f64::from_be_bytes(self.sized()?))),
            // Kafka's own serializer writes a UUID as text.
            Format::Uuid => match Uuid::try_parse_ascii(self.bytes) {
                Ok(uuid) => output.literal(uuid),
                Err(_) => output.literal(Uuid::from_bytes(self.sized()?)),
            },
            Format::Internal => output.push(&internal::json(&self.payload)?),
            Format::SchemaRegistry => self.write_with_schema(output),
            Format::Protobuf => {
                let framed =
                    Frame::of(&self.payload).and_then(|frame| frame.protobuf_message().ok());
                protobuf::write_without_schema(
                    framed.map_or(&self.bytes[..], |(_, message)| message),
                    output,
                )
            }
        }
    }

    fn write_with_schema(&self, output: &mut Output) -> Written {
        let frame = Frame::of(&self.payload)
            .ok_or(FormatError::Malformed("the record has no id of a schema"))?;
        let reason = match self.schema {
            SchemaLookup::Found(schema) => return schema.write(&frame, output),
            // A payload of JSON Schema is readable without its schema.
            _ if is_json_document(frame.body) => return output.push(str::from_utf8(frame.body)?),
            SchemaLookup::Unknown => "the schema registry has no such schema",
            SchemaLookup::Failed(reason) => reason,
            SchemaLookup::Skipped => "these records name too many schemas to look them all up",
            SchemaLookup::NoRegistry => "no schema registry is configured",
        };

        Err(FormatError::NoSchema(reason.to_owned()))
    }

    fn sized<const SIZE: usize>(&self) -> Result<[u8; SIZE], FormatError> {
        self.bytes[..].try_into().map_err(|_| FormatError::Size {
            expected: SIZE,
            found: self.bytes.len(),
        })
    }
}
