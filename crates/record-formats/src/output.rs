//! The text that a decoder writes, with a limit on its size.
//!
//! Every value that a decoder reads adds to the text, so the limit also bounds the time of values that take no bytes,
//! such as the elements of an Avro array of nulls.

use std::fmt::{Display, Write as _};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::error::FormatError;
use crate::java;

/// How deeply values and declarations may be nested. Protobuf's own libraries have the same limit.
pub(crate) const DEPTH_MAX: usize = 100;
/// The conversion of a decimal takes quadratic time. These bytes hold more than 300 digits.
const DECIMAL_BYTES_MAX: usize = 128;
/// A decimal with more places gets an exponent.
const DECIMAL_PLACES_MAX: usize = 100;

/// The result of writing. [`FormatError::TooLong`] says that the text is full.
pub(crate) type Written = Result<(), FormatError>;

/// The depth of the values within one at `depth`.
pub(crate) fn deeper(depth: usize) -> Result<usize, FormatError> {
    if depth < DEPTH_MAX {
        Ok(depth + 1)
    } else {
        Err(FormatError::TooDeep)
    }
}

pub(crate) struct Output {
    text: String,
    bytes_max: usize,
}

impl Output {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self {
            text: String::new(),
            bytes_max,
        }
    }

    pub(crate) fn into_text(self) -> String {
        self.text
    }

    fn room(&self) -> usize {
        self.bytes_max - self.text.len()
    }

    /// Appends as much of the text as fits.
    pub(crate) fn push(&mut self, text: &str) -> Written {
        let end = text.floor_char_boundary(self.room());
        self.text.push_str(&text[..end]);

        if end == text.len() {
            Ok(())
        } else {
            Err(FormatError::TooLong)
        }
    }

    /// Appends a comma, unless an object or an array has just begun.
    pub(crate) fn separator(&mut self) -> Written {
        if self.text.ends_with(['{', '[']) {
            Ok(())
        } else {
            self.push(",")
        }
    }

    /// Begins a member of an object.
    pub(crate) fn name(&mut self, name: &str) -> Written {
        self.separator()?;
        self.string(name)?;
        self.push(":")
    }

    pub(crate) fn string(&mut self, text: &str) -> Written {
        // If this cuts the text, the quotes make it overflow.
        let visible = &text[..text.ceil_char_boundary(self.room().min(text.len()))];
        self.push(&serde_json::to_string(visible)?)
    }

    /// Appends an integer or a boolean.
    pub(crate) fn literal(&mut self, value: impl Display) -> Written {
        self.push(&value.to_string())
    }

    pub(crate) fn base64(&mut self, bytes: &[u8]) -> Written {
        self.string(&STANDARD.encode(&bytes[..bytes.len().min(self.room())]))
    }

    pub(crate) fn hex(&mut self, bytes: &[u8]) -> Written {
        let mut text = String::new();
        for byte in bytes.iter().take(self.room() / 3 + 2) {
            write!(text, " {byte:02x}").expect("a string takes any text");
        }

        self.push(text.trim_start())
    }

    /// JSON has no numbers for infinity and NaN, so they become strings.
    pub(crate) fn double(&mut self, value: f64) -> Written {
        if value.is_finite() {
            self.push(&java::double(value))
        } else {
            self.string(&java::double(value))
        }
    }

    pub(crate) fn float(&mut self, value: f32) -> Written {
        if value.is_finite() {
            self.push(&java::float(value))
        } else {
            self.double(value.into())
        }
    }

    /// Appends all digits of a number: a big-endian integer in two's complement, divided by ten to the power of
    /// `scale`.
    pub(crate) fn decimal(&mut self, unscaled: &[u8], scale: i64) -> Written {
        if unscaled.len() > DECIMAL_BYTES_MAX {
            return Err(FormatError::Malformed("a decimal has more than 300 digits"));
        }

        let is_negative = unscaled.first().is_some_and(|byte| *byte >= 0x80);
        let sign = if is_negative { "-" } else { "" };
        let digits = magnitude_digits(unscaled, is_negative);

        match usize::try_from(scale) {
            Ok(0) => self.push(&format!("{sign}{digits}")),
            Ok(places @ ..=DECIMAL_PLACES_MAX) => {
                let padded = format!("{digits:0>width$}", width = places + 1);
                let (whole, fraction) = padded.split_at(padded.len() - places);
                self.push(&format!("{sign}{whole}.{fraction}"))
            }
            _ => self.push(&format!("{sign}{digits}E{}", -i128::from(scale))),
        }
    }
}

fn magnitude_digits(bytes: &[u8], is_negative: bool) -> String {
    // The least significant digit comes first.
    let mut digits = vec![0];
    let mut multiply_and_add = |factor: u32, mut carry: u32| {
        for digit in &mut digits {
            carry += *digit * factor;
            *digit = carry % 10;
            carry /= 10;
        }

        while carry > 0 {
            digits.push(carry % 10);
            carry /= 10;
        }
    };

    for &byte in bytes {
        multiply_and_add(256, u32::from(if is_negative { !byte } else { byte }));
    }

    multiply_and_add(1, u32::from(is_negative));
    digits
        .iter()
        .rev()
        .filter_map(|digit| char::from_digit(*digit, 10))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_decimal_keeps_all_its_digits() {
        let text = |unscaled: &[u8], scale| {
            let mut output = Output::new(1000);
            output.decimal(unscaled, scale).unwrap();
            output.into_text()
        };

        for value in [0, 1, -1, 255, -256, i128::MAX, i128::MIN] {
            assert_eq!(text(&value.to_be_bytes(), 0), value.to_string());
        }

        assert_eq!(text(&[0xfb], 3), "-0.005");
        assert_eq!(text(&[0x30, 0x39], 2), "123.45");
        assert_eq!(text(&[7], -3), "7E3");
        assert_eq!(text(&[7], i64::MAX), "7E-9223372036854775807");
    }
}
