//! Splits a message into its fields.

use dohle_schemas::protobuf::wire::{self, Entry, Value, WireError};

use crate::error::FormatError;

/// Random bytes that happen to be a valid message mostly have higher numbers than real messages.
const LIKELY_FIELD_NUMBER_MAX: u64 = 1000;

impl From<WireError> for FormatError {
    fn from(error: WireError) -> Self {
        match error {
            WireError::Short => Self::Short,
            WireError::TooDeep => Self::TooDeep,
            WireError::Malformed(problem) => Self::Malformed(problem),
        }
    }
}

/// The fields of a message, in the order of its bytes.
///
/// # Errors
/// If the bytes are no message, or one with more than a million fields.
pub(crate) fn entries(input: &[u8]) -> Result<Vec<Entry<'_>>, FormatError> {
    Ok(wire::fields(input)?)
}

/// Whether the bytes look like the work of a serializer: it writes fields in ascending order, and hardly ever groups.
pub(crate) fn is_likely_message(bytes: &[u8]) -> bool {
    let is_likely = |(number, value): &Entry<'_>| {
        *number <= LIKELY_FIELD_NUMBER_MAX && !matches!(value, Value::Group(_))
    };
    entries(bytes).is_ok_and(|all| {
        !all.is_empty() && all.iter().all(is_likely) && all.is_sorted_by_key(|it| it.0)
    })
}
