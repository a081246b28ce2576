//! Splits the text of a `.proto` file into words, strings and symbols.

use super::constant;
use super::names::{check_length, is_dotted_name, is_identifier, is_in_dotted_name};
use crate::SchemaError;

/// The tokens of a text, and a place among them.
pub(super) struct Tokens<'a> {
    text: &'a str,
    /// The tokens, each with its position in bytes. A string has its quotes.
    tokens: Vec<(usize, &'a str)>,
    next: usize,
}

impl<'a> Tokens<'a> {
    pub(super) fn new(text: &'a str) -> Result<Self, SchemaError> {
        let mut tokens = Vec::new();
        let mut position = 0;
        while position < text.len() {
            let rest = &text[position..];
            let missing = |expected| SchemaError::syntax(expected, text, position);
            let (length, is_token) = match rest.as_bytes() {
                [b' ' | b'\t'..=b'\r', ..] => (1, false),
                [b'/', b'/', ..] => (rest.find(['\n', '\r']).unwrap_or(rest.len()), false),
                [b'/', b'*', ..] => (
                    rest[2..]
                        .find("*/")
                        .ok_or_else(|| missing("the end of this comment"))?
                        + 4,
                    false,
                ),
                [b'"' | b'\'', ..] => (
                    string_length(rest).ok_or_else(|| missing("the end of this string"))?,
                    true,
                ),
                [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => (number_length(rest), true),
                [b'a'..=b'z' | b'A'..=b'Z' | b'_', ..] => (
                    rest.bytes()
                        .take_while(|it| it.is_ascii_alphanumeric() || *it == b'_')
                        .count(),
                    true,
                ),
                _ => (rest.ceil_char_boundary(1), true),
            };

            if is_token {
                tokens.push((position, &rest[..length]));
            }

            position += length;
        }

        Ok(Self {
            text,
            tokens,
            next: 0,
        })
    }

    /// The package of the file, which may follow the declarations that are in it.
    pub(super) fn package(&mut self) -> Result<String, SchemaError> {
        let mut depth = 0_isize;
        let mut previous = ";";
        let place = self.tokens.iter().position(|(_, token)| {
            let begins_statement = depth == 0 && matches!(previous, ";" | "}");
            depth += isize::from(*token == "{") - isize::from(*token == "}");
            previous = token;
            begins_statement && *token == "package"
        });

        let Some(place) = place else {
            return Ok(String::new());
        };

        self.next = place + 1;
        let package = self.dotted_name()?;
        self.next = 0;
        Ok(package)
    }

    /// The token `distance` places after the next one. It is empty at the end of the text.
    pub(super) fn peek(&self, distance: usize) -> &'a str {
        self.tokens
            .get(self.next + distance)
            .map_or("", |(_, token)| token)
    }

    pub(super) fn error(&self, expected: &'static str) -> SchemaError {
        let position = self
            .tokens
            .get(self.next)
            .map_or(self.text.len(), |(position, _)| *position);
        SchemaError::syntax(expected, self.text, position)
    }

    /// Moves past `token` if it is next.
    pub(super) fn consume(&mut self, token: &str) -> bool {
        let is_next = self.peek(0) == token;
        self.next += usize::from(is_next);
        is_next
    }

    pub(super) fn expect(&mut self, token: &'static str) -> Result<(), SchemaError> {
        if self.consume(token) {
            return Ok(());
        }

        Err(self.error(match token {
            ";" => "a semicolon",
            "," => "a comma",
            "=" => "an equals sign",
            _ => token,
        }))
    }

    /// Moves past the next token if `read` understands it.
    pub(super) fn read<T>(
        &mut self,
        expected: &'static str,
        read: impl FnOnce(&'a str) -> Option<T>,
    ) -> Result<T, SchemaError> {
        let value = read(self.peek(0)).ok_or_else(|| self.error(expected))?;
        self.next += 1;
        Ok(value)
    }

    pub(super) fn identifier(&mut self) -> Result<String, SchemaError> {
        check_length(self.peek(0))?;
        self.read("a name", |token| {
            is_identifier(token).then(|| token.to_owned())
        })
    }

    pub(super) fn dotted_name(&mut self) -> Result<String, SchemaError> {
        if self.peek(0).starts_with('.') {
            return Err(self.error("a name"));
        }

        self.type_name()
    }

    /// A name that may begin with a dot. A part such as `shop-db` or `2024_archive` consists of several tokens.
    pub(super) fn type_name(&mut self) -> Result<String, SchemaError> {
        let first = self.next;
        let mut name = String::new();
        let mut end = 0;
        while let Some(&(position, token)) = self.tokens.get(self.next) {
            let is_at_dot = name.ends_with('.') || token.starts_with('.');
            let continues = name.is_empty() || position == end || is_at_dot;
            if !continues || !token.bytes().all(is_in_dotted_name) {
                break;
            }

            name.push_str(token);
            check_length(name.trim_start_matches('.'))?;
            end = position + token.len();
            self.next += 1;
        }

        if is_dotted_name(name.strip_prefix('.').unwrap_or(&name)) {
            Ok(name)
        } else {
            self.next = first;
            Err(self.error("a name"))
        }
    }

    pub(super) fn int32(&mut self) -> Result<i32, SchemaError> {
        let sign = if self.consume("-") { -1 } else { 1 };
        self.read("an integer of at most 32 bits", |token| {
            i32::try_from(sign * constant::integer(token)?).ok()
        })
    }

    pub(super) fn is_at_string(&self) -> bool {
        self.peek(0).starts_with(['"', '\''])
    }

    /// Reads the bytes of a string. Adjacent strings are one.
    pub(super) fn bytes(&mut self) -> Result<Vec<u8>, SchemaError> {
        if !self.is_at_string() {
            return Err(self.error("a string"));
        }

        let mut bytes = Vec::new();
        while self.is_at_string() {
            let inside = |token: &str| constant::unescaped(&token[1..token.len() - 1]);
            bytes.extend(self.read("a string with valid escape sequences", inside)?);
        }

        Ok(bytes)
    }

    pub(super) fn string(&mut self) -> Result<String, SchemaError> {
        String::from_utf8(self.bytes()?).map_err(|_| self.error("a string in UTF-8 before this"))
    }
}

fn string_length(text: &str) -> Option<usize> {
    let bytes = text.as_bytes();
    let mut length = 1;
    loop {
        match *bytes.get(length)? {
            b'\n' => return None,
            b'\\' => length += 2,
            byte if byte == bytes[0] => return Some(length + 1),
            _ => length += 1,
        }
    }
}

fn number_length(text: &str) -> usize {
    let is_hexadecimal = text.starts_with("0x") || text.starts_with("0X");
    let mut previous = 0;
    let belongs = |byte: &u8| {
        let is_sign_of_exponent =
            matches!((previous, byte), (b'e' | b'E', b'+' | b'-')) && !is_hexadecimal;
        previous = *byte;
        byte.is_ascii_alphanumeric() || *byte == b'.' || is_sign_of_exponent
    };

    text.bytes().take_while(belongs).count()
}
