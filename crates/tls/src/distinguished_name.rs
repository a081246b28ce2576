//! Distinguished names as Java writes them in the form of RFC 2253. ACLs and mapping rules contain these texts.
//! Certificates refer to each other by a second, canonical form.

use std::collections::BTreeSet;

use x509_parser::asn1_rs::{Any, Tag, ToDer};
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

/// The attributes that the RFC names, by their ids.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("2.5.4.9", "STREET"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("0.9.2342.19200300.100.1.1", "UID"),
];
/// The kinds of strings that are written as text: UTF8String, PrintableString, T61String, IA5String, GeneralString,
/// BMPString.
const TEXT_TAGS: [u8; 6] = [12, 19, 20, 22, 27, 30];

/// The name, its last attribute first. Attributes that the RFC does not name have their id, and their value as
/// hexadecimal digits.
pub(crate) fn text(name: &X509Name<'_>) -> String {
    let mut parts: Vec<_> = name
        .iter_rdn()
        .map(|part| part.iter().map(attribute).collect::<Vec<_>>().join("+"))
        .collect();
    parts.reverse();
    parts.join(",")
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> String {
    let id = attribute.attr_type().to_id_string();
    let value = attribute.attr_value();

    // No kind of value has a larger one.
    let tag = u8::try_from(value.tag().0).unwrap_or_default();

    match KEYWORDS.iter().find(|(known, _)| *known == id) {
        // Java decodes all of them as UTF-8, also those that are not.
        Some((_, keyword)) if TEXT_TAGS.contains(&tag) => {
            format!(
                "{keyword}={}",
                escaped(&String::from_utf8_lossy(value.data))
            )
        }
        Some((_, keyword)) => format!("{keyword}=#{}", encoded(value)),
        None => format!("{id}=#{}", encoded(value)),
    }
}

/// The encoding of a value in hexadecimal digits.
fn encoded(value: &Any<'_>) -> String {
    // Writing to memory cannot fail.
    hex::encode(value.to_der_vec().unwrap_or_default())
}

/// The text of an attribute, in whichever encoding it is. `None` if it is no text.
pub(crate) fn decoded(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let value = attribute.attr_value();
    match value.tag() {
        Tag::BmpString => {
            let units = value
                .data
                .as_chunks()
                .0
                .iter()
                .map(|unit| u16::from_be_bytes(*unit));

            char::decode_utf16(units).collect::<Result<_, _>>().ok()
        }
        Tag::T61String => Some(value.data.iter().copied().map(char::from).collect()),
        Tag::GeneralString => str::from_utf8(value.data).ok().map(str::to_owned),
        _ => attribute.as_str().ok().map(str::to_owned),
    }
}

/// A name in the form in which Java compares it: case, repeated blanks and the choice between the two usual kinds of
/// strings do not matter. A CA that is renewed with another program often differs from its predecessor in these.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct CanonicalName(Vec<Vec<(Vec<u8>, CanonicalValue)>>);

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum CanonicalValue {
    Text(String),
    /// Java compares these bytes. The text, if they are one, only matters to name constraints.
    Encoded {
        bytes: String,
        text: Option<String>,
    },
}

impl CanonicalName {
    pub(crate) fn of(name: &X509Name<'_>) -> Self {
        let canonical = |attribute: &AttributeTypeAndValue<'_>| {
            let value = attribute.attr_value();
            let value = match (value.tag(), attribute.as_str()) {
                (Tag::Utf8String | Tag::PrintableString, Ok(text)) => {
                    CanonicalValue::Text(normalized(text))
                }
                _ => CanonicalValue::Encoded {
                    bytes: encoded(value),
                    text: decoded(attribute).map(|text| normalized(&text)),
                },
            };

            (attribute.attr_type().as_bytes().to_vec(), value)
        };

        let mut parts: Vec<Vec<_>> = name
            .iter_rdn()
            .map(|part| part.iter().map(canonical).collect())
            .collect();
        parts.iter_mut().for_each(|part| part.sort());

        Self(parts)
    }

    /// Whether the name is in the subtree of another. `None` if they may read the same although they are not equal: if
    /// they differ only in the types of their strings, or in texts with unusual characters, which Java normalises.
    /// Otherwise a CA could evade an exclusion.
    pub(crate) fn begins_with(&self, base: &Self) -> Option<bool> {
        if self.0.starts_with(&base.0) {
            return Some(true);
        }

        let mut parts = self.0.iter().zip(&base.0);
        let differs = parts.any(|(own, base)| {
            ascii_texts(own)
                .zip(ascii_texts(base))
                .is_some_and(|(own, base)| own != base)
        });
        (differs || self.0.len() < base.0.len()).then_some(false)
    }
}

/// The attributes in one part of a name, whatever the types of their strings. `None` unless all are printable ASCII.
fn ascii_texts(part: &[(Vec<u8>, CanonicalValue)]) -> Option<BTreeSet<(&[u8], &str)>> {
    let mut texts = BTreeSet::new();
    for (id, value) in part {
        let text = match value {
            CanonicalValue::Text(text) => text,
            CanonicalValue::Encoded { text, .. } => text.as_ref()?,
        };
        if text.contains(|character| !(' '..='~').contains(&character)) {
            return None;
        }

        texts.insert((id.as_slice(), text.as_str()));
    }

    Some(texts)
}

/// The text in lower case, with single blanks between its words.
fn normalized(text: &str) -> String {
    text.split(' ')
        .filter(|word| !word.is_empty())
        .collect::<Vec<_>>()
        .join(" ")
        .to_lowercase()
}

fn escaped(value: &str) -> String {
    let is_blank = |character| matches!(character, ' ' | '\r');
    let first = value.len() - value.trim_start_matches(is_blank).len();
    let last = value.trim_end_matches(is_blank).len();
    let mut text = String::with_capacity(value.len());
    for (at, character) in value.char_indices() {
        match character {
            '\0' => text.push_str("\\00"),
            ',' | '=' | '+' | '<' | '>' | '#' | ';' | '"' | '\\' => text.extend(['\\', character]),
            _ if at < first || at >= last => text.extend(['\\', character]),
            _ => text.push(character),
        }
    }

    text
}
