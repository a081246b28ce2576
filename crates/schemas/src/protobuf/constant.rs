//! The values of options and defaults, as a text has them.

use std::fmt::Write as _;

use super::model::Schema;
use super::types::Type;
use super::wire::Value;

/// An option with its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Setting {
    /// The parts of the option's name. The name of an extension has its parentheses.
    pub(super) path: Vec<String>,
    pub(super) value: Constant,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Constant {
    /// A number or an identifier as it is written, with its sign.
    Word(String),
    String(Vec<u8>),
    /// The members of a message. The name of an extension has its brackets.
    Message(Vec<(String, Constant)>),
    List(Vec<Constant>),
}

impl Constant {
    pub(super) fn as_word(&self) -> Option<&str> {
        if let Self::Word(word) = self {
            Some(word)
        } else {
            None
        }
    }

    /// Encodes the constant as a value of a scalar type or an enum. `None` if it is no such value.
    pub(super) fn encode(&self, schema: &Schema, kind: Type) -> Option<Value<'_>> {
        let word = match (self, kind) {
            (Self::String(bytes), Type::Bytes | Type::String) => return Some(Value::Bytes(bytes)),
            _ => self.as_word()?,
        };

        match kind {
            Type::Double => Some(Value::Fixed64(float(word)?.to_le_bytes())),
            Type::Float => Some(Value::Fixed32((float(word)? as f32).to_le_bytes())),
            Type::Bool if matches!(word, "true" | "True" | "t" | "1") => Some(Value::Varint(1)),
            Type::Bool if matches!(word, "false" | "False" | "f" | "0") => Some(Value::Varint(0)),
            Type::Enum(id) => {
                let named = schema.enums[id].number_of(word).map(i128::from);
                kind.encode_integer(named.or_else(|| integer(word))?)
            }
            _ => kind.encode_integer(integer(word)?),
        }
    }

    /// The inverse of [`Self::encode`]. Each value has one spelling.
    pub(super) fn decode(schema: &Schema, kind: Type, value: Value<'_>) -> Option<Self> {
        Some(Self::Word(match (kind, value) {
            (Type::Bytes | Type::String, Value::Bytes(bytes)) => {
                return Some(Self::String(bytes.to_vec()));
            }
            (Type::Double, Value::Fixed64(bytes)) => {
                format!("{:?}", f64::from_le_bytes(bytes)).to_lowercase()
            }
            (Type::Float, Value::Fixed32(bytes)) => {
                format!("{:?}", f32::from_le_bytes(bytes)).to_lowercase()
            }
            (Type::Bool, Value::Varint(number)) => (number != 0).to_string(),
            (Type::Enum(id), Value::Varint(number)) => {
                let number = number as i32;
                schema.enums[id]
                    .name_of(number)
                    .map_or_else(|| number.to_string(), str::to_owned)
            }
            _ => kind.decode_integer(value)?.to_string(),
        }))
    }

    /// The one spelling of a default value.
    pub(super) fn normalized(&self, schema: &Schema, kind: Type) -> Self {
        // An alias in an enum is kept, because a descriptor keeps it.
        if matches!(kind, Type::Enum(_)) {
            return self.clone();
        }

        self.encode(schema, kind)
            .and_then(|value| Self::decode(schema, kind, value))
            .unwrap_or_else(|| self.clone())
    }
}

/// The value of a decimal, octal or hexadecimal integer.
pub(super) fn integer(word: &str) -> Option<i128> {
    let (sign, digits) = word
        .strip_prefix('-')
        .map_or((1, word), |digits| (-1, digits));
    let (radix, digits) = match digits.as_bytes() {
        [b'0', b'x' | b'X', ..] => (16, &digits[2..]),
        [b'0', _, ..] => (8, digits),
        _ => (10, digits),
    };
    if digits.starts_with('+') {
        return None;
    }

    let magnitude = u64::from_str_radix(digits, radix).ok()?;
    Some(sign * i128::from(magnitude))
}

pub(super) fn float(word: &str) -> Option<f64> {
    // Zero is left to the parser of floats, which keeps its sign.
    let whole = integer(word).filter(|it| *it != 0).map(|it| it as f64);
    let without_suffix = || word.strip_suffix(['f', 'F'])?.parse().ok();
    whole
        .or_else(|| word.parse().ok())
        .or_else(without_suffix)
        .or_else(|| integer(word).map(|_| 0.0))
}

/// A string literal. Characters beyond ASCII stay readable.
pub(super) fn quoted(bytes: &[u8]) -> String {
    let mut text = String::from('"');
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            if character.is_ascii() && character != '\'' {
                text.push_str(&escaped(&[character as u8]));
            } else {
                text.push(character);
            }
        }

        text.push_str(&escaped(chunk.invalid()));
    }

    text + "\""
}

/// Bytes in ASCII with the escapes of C, as a descriptor has the default of `bytes`.
pub(super) fn escaped(bytes: &[u8]) -> String {
    let mut text = String::new();
    for byte in bytes {
        match byte {
            b'\n' | b'\r' | b'\t' | b' '..=b'~' => write!(text, "{}", byte.escape_ascii()),
            _ => write!(text, "\\{byte:03o}"),
        }
        .expect("a string takes any text");
    }

    text
}

/// The bytes that the inside of a string literal means. `None` if an escape sequence is invalid.
pub(super) fn unescaped(text: &str) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut rest = text;
    while let Some((plain, escape)) = rest.split_once('\\') {
        bytes.extend(plain.bytes());

        let letter = escape.chars().next()?;
        rest = &escape[letter.len_utf8()..];

        match letter {
            '0'..='7' => {
                rest = escape;
                bytes.push(digits(&mut rest, 8, 1, 3)? as u8);
            }
            'x' | 'X' => bytes.push(digits(&mut rest, 16, 1, 2)? as u8),
            'u' => bytes.extend(utf16_escape(&mut rest)?.to_string().bytes()),
            'U' => bytes.extend(
                char::from_u32(digits(&mut rest, 16, 8, 8)?)?
                    .to_string()
                    .bytes(),
            ),
            _ => bytes.push(b"\x07\x08\x0c\n\r\t\x0b\\'\"?"["abfnrtv\\'\"?".find(letter)?]),
        }
    }

    bytes.extend(rest.bytes());
    Some(bytes)
}

fn utf16_escape(rest: &mut &str) -> Option<char> {
    let mut units = vec![digits(rest, 16, 4, 4)? as u16];
    let is_first_half = (0xd800..0xdc00).contains(&units[0]);
    if is_first_half {
        *rest = rest.strip_prefix("\\u")?;
        units.push(digits(rest, 16, 4, 4)? as u16);
    }

    char::decode_utf16(units).next()?.ok()
}

fn digits(rest: &mut &str, radix: u32, count_min: usize, count_max: usize) -> Option<u32> {
    let count = rest
        .chars()
        .take(count_max)
        .take_while(|it| it.is_digit(radix))
        .count();
    let (digits, after) = rest.split_at(count);
    *rest = after;
    if count < count_min {
        return None;
    }

    u32::from_str_radix(digits, radix).ok()
}
