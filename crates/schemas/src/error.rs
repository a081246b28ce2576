//! Why a text is no schema.

/// Why the text of a schema cannot be used. The messages are for its author, and quote only short parts of it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SchemaError {
    /// The text is no JSON, or no Protobuf.
    #[error("expected {expected} in line {line}, column {column}")]
    Syntax {
        /// What would be valid.
        expected: &'static str,
        /// The line, counted from 1.
        line: usize,
        /// The column in characters, counted from 1.
        column: usize,
    },
    /// Neither the schema nor its references define the type with this name.
    #[error("the type {0:.200} is not defined, neither in the schema nor in its references")]
    UndefinedType(String),
    /// The schema breaks a rule of its language.
    #[error("{0:.1000}")]
    Invalid(String),
    /// The schema exceeds one of the [limits](crate::limits).
    #[error("the schema has more than {limit} {unit}")]
    TooLarge {
        /// The most that is allowed.
        limit: usize,
        /// What is counted, in the plural.
        unit: &'static str,
    },
}

impl SchemaError {
    /// A syntax error at the byte `position` of `text`.
    pub(crate) fn syntax(expected: &'static str, text: &str, position: usize) -> Self {
        let before = &text[..text.floor_char_boundary(position)];
        let line_start = before.rfind('\n').map_or(0, |at| at + 1);
        let line = before.matches('\n').count() + 1;
        Self::Syntax {
            expected,
            line,
            column: before[line_start..].chars().count() + 1,
        }
    }
}
