//! Why bytes or schemas cannot be read.

use dohle_protocol::DecodeError;

use crate::output::DEPTH_MAX;

/// Why bytes do not have a format, or why a text is no value of one.
#[derive(Debug, thiserror::Error)]
pub enum FormatError {
    /// A value needs more bytes than there are.
    #[error("the bytes end in the middle of a value")]
    Short,
    /// This number of bytes follows the value.
    #[error("bytes are left after the value: {0}")]
    TrailingBytes(usize),
    /// The format has a fixed size.
    #[error("it takes {expected} bytes, not {found}")]
    Size {
        /// The size of the format.
        expected: usize,
        /// The size of the payload.
        found: usize,
    },
    /// The bytes break a rule of the format.
    #[error("{0}")]
    Malformed(&'static str),
    /// Values are nested too deeply.
    #[error("values are nested more than {DEPTH_MAX} levels deep")]
    TooDeep,
    /// The text has reached its limit. This ends the decoding, and the result is the text so far.
    #[error("the text is too long")]
    TooLong,
    /// The bytes are no UTF-8.
    #[error("byte {} is not valid UTF-8", .0.valid_up_to())]
    Utf8(#[from] std::str::Utf8Error),
    /// The text is no JSON.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    /// The record of an internal topic is malformed.
    #[error(transparent)]
    Internal(#[from] DecodeError),
    /// The schema is not available, for this reason.
    #[error("{0}")]
    NoSchema(String),
    /// A text that is to be encoded is not what this describes.
    #[error("expected {0}")]
    Expected(&'static str),
}

/// Why a JSON text is no value of a schema.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{path}{}{problem}", if path.is_empty() { "" } else { ": " })]
pub struct EncodeError {
    /// The field, such as `items[2].price`. It is empty if the problem concerns the whole value.
    pub path: String,
    /// What is wrong, such as `expected a string`.
    pub problem: String,
}

impl EncodeError {
    pub(crate) fn of_whole_value(problem: String) -> Self {
        Self {
            path: String::new(),
            problem,
        }
    }
}
