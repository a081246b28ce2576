//! The fields of a query or a form.

use std::str::Utf8Error;

/// Reads `application/x-www-form-urlencoded` text, and returns its names and values in their order.
///
/// # Errors
/// A name or a value is not UTF-8. A replacement character in its place could name another topic or subject.
pub fn form_fields(encoded: &[u8]) -> Result<Vec<(String, String)>, Utf8Error> {
    percent_encoding::percent_decode(encoded).decode_utf8()?;

    Ok(form_urlencoded::parse(encoded).into_owned().collect())
}
