//! Names and namespaces. The empty string stands for the null namespace.

use super::model::Type;
use crate::SchemaError;
use crate::limits::NAME_BYTES_MAX;

/// The namespace and the simple name.
pub(super) fn split(full_name: &str) -> (&str, &str) {
    full_name.rsplit_once('.').unwrap_or(("", full_name))
}

pub(super) fn simple(full_name: &str) -> &str {
    split(full_name).1
}

/// The full name for a name that is written within a namespace.
pub(super) fn full(name: &str, enclosing: &str) -> Result<String, SchemaError> {
    let (namespace, simple_name) = name.rsplit_once('.').unwrap_or((enclosing, name));
    let full_name = if namespace.is_empty() {
        simple_name.to_owned()
    } else {
        format!("{namespace}.{simple_name}")
    };
    check_length(&full_name)?;

    Ok(full_name)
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

/// How Java writes a full name within a namespace.
pub(super) fn relative<'a>(full_name: &'a str, enclosing: &str) -> &'a str {
    let (namespace, name) = split(full_name);
    let is_complex_type = matches!(
        name,
        "record" | "enum" | "array" | "map" | "union" | "fixed"
    );
    let is_keyword = is_complex_type || Type::primitive(name).is_some();
    if namespace == enclosing && !is_keyword {
        name
    } else {
        full_name
    }
}

/// Whether a simple name is valid. Unlike the specification, Java allows the letters and digits of all scripts.
pub(super) fn is_valid(name: &str) -> bool {
    let begins_well = name.starts_with(|it: char| it.is_alphabetic() || it == '_');
    begins_well && name.chars().all(|it| it.is_alphanumeric() || it == '_')
}
