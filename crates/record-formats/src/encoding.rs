//! Turns typed text into the bytes of a format.

use std::str::FromStr;

use uuid::Uuid;

use crate::error::FormatError;
use crate::format::Format;
use crate::json;

impl Format {
    /// The formats that [`encode`](Self::encode) writes.
    pub const WRITABLE: [Self; 9] = [
        Self::Text,
        Self::Json,
        Self::Hex,
        Self::Int16,
        Self::Int32,
        Self::Int64,
        Self::Float,
        Self::Double,
        Self::Uuid,
    ];

    /// The bytes for a text. Text and JSON stay as they are. The other formats allow white space around the value, and
    /// hex also between the digits.
    ///
    /// # Errors
    /// If the text is no value of the format, or the format is not [writable](Self::WRITABLE).
    pub fn encode(self, text: &str) -> Result<Vec<u8>, FormatError> {
        Ok(match self {
            Self::Text => text.into(),
            Self::Json => json::validate(text).map(|()| text.into())?,
            Self::Hex => {
                let digits: String = text
                    .split_whitespace()
                    .map(|word| word.strip_prefix("0x").unwrap_or(word))
                    .collect();

                hex::decode(digits).map_err(|_| {
                    FormatError::Expected("pairs of hexadecimal digits, such as 00 ff 1a")
                })?
            }
            Self::Int16 => parse::<i16>(text, "an integer from -32768 to 32767")?
                .to_be_bytes()
                .into(),
            Self::Int32 => parse::<i32>(text, "an integer from -2147483648 to 2147483647")?
                .to_be_bytes()
                .into(),
            Self::Int64 => parse::<i64>(text, "an integer of at most 64 bits with its sign")?
                .to_be_bytes()
                .into(),
            Self::Float => parse_float(text, f32::is_finite)?.to_be_bytes().into(),
            Self::Double => parse_float(text, f64::is_finite)?.to_be_bytes().into(),
            Self::Uuid => parse::<Uuid>(text, "a UUID of 32 hexadecimal digits")?
                .into_bytes()
                .into(),
            Self::Internal | Self::SchemaRegistry | Self::Protobuf => {
                return Err(FormatError::Expected(
                    "a format that can be written, such as hex",
                ));
            }
        })
    }
}

fn parse<T: FromStr>(text: &str, expected: &'static str) -> Result<T, FormatError> {
    text.trim()
        .parse()
        .map_err(|_| FormatError::Expected(expected))
}

/// Refuses digits that would become infinity.
fn parse_float<T: FromStr + Copy>(text: &str, is_finite: fn(T) -> bool) -> Result<T, FormatError> {
    let value = parse(text, "a number such as 1.5 or 2e-3")?;
    if is_finite(value) || !text.contains(|it: char| it.is_ascii_digit()) {
        Ok(value)
    } else {
        Err(FormatError::Expected(
            "a number within the range of the format",
        ))
    }
}
