//! Guesses the format of bytes that name no schema.

use uuid::{Uuid, Variant};

use crate::format::Format;
use crate::payload::Part;
use crate::{json, protobuf};

/// The most likely format. The bytes are valid in it, but may exceed its limits.
pub(crate) fn detect(bytes: &[u8], part: Part) -> Format {
    let text = str::from_utf8(bytes).ok();

    if is_json_document(bytes) {
        return Format::Json;
    }

    if text.is_some_and(|text| {
        text.chars()
            .all(|it| !it.is_control() || matches!(it, '\t' | '\n' | '\r'))
    }) {
        return Format::Text;
    }

    let by_size = match bytes.len() {
        4 => Some(Format::Int32),
        8 => Some(Format::Int64),
        _ => is_uuid(bytes).then_some(Format::Uuid),
    };

    // Some numbers are valid Protobuf, too. Keys and headers are more often numbers, and values more often messages.
    if (by_size.is_none() || part == Part::Value) && protobuf::is_likely_message(bytes) {
        return Format::Protobuf;
    }

    // Logs have escape sequences, and some protocols separate their fields with control characters.
    let is_mostly_text =
        text.is_some_and(|text| text.matches(char::is_control).count() * 4 < text.len());
    by_size.unwrap_or(if is_mostly_text && !bytes.contains(&0) {
        Format::Text
    } else {
        Format::Hex
    })
}

/// Whether the bytes are a JSON object or array. A lone number or word is more likely meant as text.
pub(crate) fn is_json_document(bytes: &[u8]) -> bool {
    matches!(bytes.trim_ascii_start(), [b'{' | b'[', ..])
        && str::from_utf8(bytes).is_ok_and(json::is_valid)
}

fn is_uuid(bytes: &[u8]) -> bool {
    Uuid::from_slice(bytes).is_ok_and(|it| {
        it.get_variant() == Variant::RFC4122 && matches!(it.get_version_num(), 1..=8)
    })
}
