//! The rules for names.

use crate::SchemaError;
use crate::limits::NAME_BYTES_MAX;

/// A name is looked up once for each part of its scope. This also limits the nesting of messages.
pub(super) const NAME_PARTS_MAX: usize = 32;

pub(super) fn is_identifier(text: &str) -> bool {
    let has_valid_start = text.starts_with(|it: char| !it.is_ascii_digit());
    has_valid_start
        && text
            .bytes()
            .all(|it| it.is_ascii_alphanumeric() || it == b'_')
}

/// Whether a text is a package, or the name of a type without a leading dot. Kafka Connect makes packages of prefixes
/// and databases, so their parts may have hyphens and begin with digits.
pub(super) fn is_dotted_name(text: &str) -> bool {
    text.bytes().all(is_in_dotted_name) && text.split('.').all(|part| !part.is_empty())
}

pub(super) fn is_in_dotted_name(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-' | b'.')
}

pub(super) fn check_length(name: &str) -> Result<(), SchemaError> {
    if name.len() > NAME_BYTES_MAX {
        return Err(SchemaError::TooLarge {
            limit: NAME_BYTES_MAX,
            unit: "bytes in a name",
        });
    }

    Ok(())
}

pub(super) fn joined(scope: &str, name: &str) -> String {
    if scope.is_empty() {
        name.to_owned()
    } else {
        format!("{scope}.{name}")
    }
}

/// The name of a declaration in a scope, if it is within the limits.
pub(super) fn full_name(scope: &str, name: &str) -> Result<String, SchemaError> {
    let full_name = joined(scope, name);
    check_length(&full_name)?;

    if full_name.split('.').count() > NAME_PARTS_MAX {
        return Err(SchemaError::TooLarge {
            limit: NAME_PARTS_MAX,
            unit: "levels of packages and messages",
        });
    }

    Ok(full_name)
}

/// A full name without its last part.
pub(super) fn parent(full_name: &str) -> &str {
    full_name.rsplit_once('.').map_or("", |(parent, _)| parent)
}

/// The last part of a full name.
pub(super) fn simple(full_name: &str) -> &str {
    full_name
        .rsplit_once('.')
        .map_or(full_name, |(_, name)| name)
}

/// Looks for a name from the innermost scope outwards.
///
/// `protoc` gives up in the first scope that has the first part of the name. This goes on, because Confluent's registry
/// accepts `(confluent.field_meta)` in the package `io.confluent`.
pub(super) fn resolve<T>(scope: &str, name: &str, find: impl Fn(&str) -> Option<T>) -> Option<T> {
    if let Some(full_name) = name.strip_prefix('.') {
        return find(full_name);
    }

    let mut scopes = std::iter::successors(Some(scope), |scope| {
        (!scope.is_empty()).then(|| parent(scope))
    });
    scopes.find_map(|scope| find(&joined(scope, name)))
}

/// The name that a field has in JSON by default.
#[must_use]
pub fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let mut text = words.next().unwrap_or_default().to_owned();
    for mut characters in words.map(str::chars) {
        text.extend(characters.next().map(|first| first.to_ascii_uppercase()));
        text.push_str(characters.as_str());
    }

    text
}

/// The name of the message that holds the entries of a map.
pub(super) fn map_entry_name(field_name: &str) -> String {
    camel_case(&format!("_{field_name}")) + "Entry"
}
