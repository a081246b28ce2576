//! JSON as schemas need it: members keep their order, and numbers their digits. `serde_json` keeps neither.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::fmt::{self, Write as _};

use crate::error::SchemaError;
use crate::limits::DEPTH_MAX;

/// A value. It is displayed without white space, and with the escapes of Java's Jackson.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Json {
    /// `null`.
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// A number as it was written.
    Number(String),
    /// A string.
    String(String),
    /// An array.
    Array(Vec<Json>),
    /// An object. Its names are distinct.
    Object(Vec<(String, Json)>),
}

impl Json {
    /// Reads a text with one value. As in Java's Avro, it may have comments, and a repeated member replaces the value
    /// of the first one.
    ///
    /// # Errors
    /// If the text is malformed, or nested too deeply.
    pub fn parse(text: &str) -> Result<Self, SchemaError> {
        let mut parser = Parser { text, position: 0 };
        let value = parser.value(0)?;
        parser.skip_space()?;

        if parser.rest().is_empty() {
            Ok(value)
        } else {
            Err(parser.error("the end of the text"))
        }
    }

    /// The member of an object with a name. The time is linear in the number of members.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&Self> {
        self.as_object()?
            .iter()
            .find(|(it, _)| it == name)
            .map(|(_, value)| value)
    }

    /// The text of a string.
    #[must_use]
    pub fn as_str(&self) -> Option<&str> {
        if let Self::String(text) = self {
            Some(text)
        } else {
            None
        }
    }

    /// The items of an array.
    #[must_use]
    pub fn as_array(&self) -> Option<&[Self]> {
        if let Self::Array(items) = self {
            Some(items)
        } else {
            None
        }
    }

    /// The members of an object.
    #[must_use]
    pub fn as_object(&self) -> Option<&[(String, Self)]> {
        if let Self::Object(members) = self {
            Some(members)
        } else {
            None
        }
    }

    /// The value of a number that is written as an integer and fits.
    #[must_use]
    pub fn as_i64(&self) -> Option<i64> {
        if let Self::Number(digits) = self {
            digits.parse().ok()
        } else {
            None
        }
    }

    /// The nearest value of a number.
    #[must_use]
    pub fn as_f64(&self) -> Option<f64> {
        if let Self::Number(digits) = self {
            digits.parse().ok()
        } else {
            None
        }
    }

    /// Sorts the members of all objects, in the order of Java's strings.
    pub fn sort_members(&mut self) {
        match self {
            Self::Array(items) => items.iter_mut().for_each(Self::sort_members),
            Self::Object(members) => {
                members
                    .sort_by(|(left, _), (right, _)| left.encode_utf16().cmp(right.encode_utf16()));
                members
                    .iter_mut()
                    .for_each(|(_, value)| value.sort_members());
            }
            Self::Null | Self::Bool(_) | Self::Number(_) | Self::String(_) => {}
        }
    }
}

impl From<&str> for Json {
    fn from(text: &str) -> Self {
        Self::String(text.to_owned())
    }
}

impl fmt::Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = |index| if index == 0 { "" } else { "," };

        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(value) => write!(f, "{value}"),
            Self::Number(digits) => f.write_str(digits),
            Self::String(text) => write!(f, "{}", Quoted(text)),
            Self::Array(items) => {
                f.write_char('[')?;
                for (index, item) in items.iter().enumerate() {
                    write!(f, "{}{item}", separator(index))?;
                }

                f.write_char(']')
            }
            Self::Object(members) => {
                f.write_char('{')?;
                for (index, (name, value)) in members.iter().enumerate() {
                    write!(f, "{}{}:{value}", separator(index), Quoted(name))?;
                }

                f.write_char('}')
            }
        }
    }
}

/// Displays a text as a JSON string.
#[derive(Clone, Copy, Debug)]
pub struct Quoted<'a>(pub &'a str);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_char('"')?;

        for character in self.0.chars() {
            match character {
                '"' => f.write_str("\\\""),
                '\\' => f.write_str("\\\\"),
                '\u{8}' => f.write_str("\\b"),
                '\u{c}' => f.write_str("\\f"),
                '\n' => f.write_str("\\n"),
                '\r' => f.write_str("\\r"),
                '\t' => f.write_str("\\t"),
                '\0'..' ' => write!(f, "\\u{:04X}", u32::from(character)),
                _ => f.write_char(character),
            }?;
        }

        f.write_char('"')
    }
}

struct Parser<'a> {
    text: &'a str,
    /// The position in the text, in bytes.
    position: usize,
}

impl<'a> Parser<'a> {
    fn rest(&self) -> &'a str {
        &self.text[self.position..]
    }

    fn error(&self, expected: &'static str) -> SchemaError {
        SchemaError::syntax(expected, self.text, self.position)
    }

    /// Moves past `token` if the rest begins with it.
    fn consume(&mut self, token: &str) -> bool {
        let is_next = self.rest().starts_with(token);
        self.position += if is_next { token.len() } else { 0 };
        is_next
    }

    fn take_while(&mut self, belongs: impl Fn(char) -> bool) -> &'a str {
        let rest = self.rest();
        let length = rest.find(|it| !belongs(it)).unwrap_or(rest.len());
        self.position += length;
        &rest[..length]
    }

    fn skip_space(&mut self) -> Result<(), SchemaError> {
        loop {
            self.take_while(|it| matches!(it, ' ' | '\t' | '\n' | '\r'));

            if self.consume("//") {
                self.take_while(|it| !matches!(it, '\n' | '\r'));
            } else if self.consume("/*") {
                self.position += self
                    .rest()
                    .find("*/")
                    .ok_or_else(|| self.error("the end of this comment"))?
                    + 2;
            } else {
                return Ok(());
            }
        }
    }

    fn value(&mut self, depth: usize) -> Result<Json, SchemaError> {
        if depth > DEPTH_MAX {
            return Err(SchemaError::TooLarge {
                limit: DEPTH_MAX,
                unit: "levels of nesting",
            });
        }

        self.skip_space()?;

        if self.consume("{") {
            self.members(depth + 1).map(Json::Object)
        } else if self.consume("[") {
            self.items(depth + 1).map(Json::Array)
        } else if self.consume("\"") {
            self.string().map(Json::String)
        } else if self.consume("null") {
            Ok(Json::Null)
        } else if self.consume("true") {
            Ok(Json::Bool(true))
        } else if self.consume("false") {
            Ok(Json::Bool(false))
        } else {
            self.number()
        }
    }

    /// Moves past the comma before the next item, or past `end`. Returns whether an item follows.
    fn continues(
        &mut self,
        is_first: bool,
        end: &str,
        expected: &'static str,
    ) -> Result<bool, SchemaError> {
        self.skip_space()?;

        if self.consume(end) {
            return Ok(false);
        }

        if is_first || self.consume(",") {
            Ok(true)
        } else {
            Err(self.error(expected))
        }
    }

    fn items(&mut self, depth: usize) -> Result<Vec<Json>, SchemaError> {
        let mut items = Vec::new();
        while self.continues(items.is_empty(), "]", "a comma or ]")? {
            items.push(self.value(depth)?);
        }

        Ok(items)
    }

    fn members(&mut self, depth: usize) -> Result<Vec<(String, Json)>, SchemaError> {
        let mut members: Vec<(String, Json)> = Vec::new();
        let mut places: HashMap<String, usize> = HashMap::new();
        while self.continues(members.is_empty(), "}", "a comma or }")? {
            let name = self.name()?;
            let value = self.value(depth)?;

            match places.entry(name.clone()) {
                Entry::Occupied(place) => members[*place.get()].1 = value,
                Entry::Vacant(place) => {
                    place.insert(members.len());
                    members.push((name, value));
                }
            }
        }

        Ok(members)
    }

    /// Reads the name of a member, and its colon.
    fn name(&mut self) -> Result<String, SchemaError> {
        self.skip_space()?;

        if !self.consume("\"") {
            return Err(self.error("a name in double quotes"));
        }

        let name = self.string()?;
        self.skip_space()?;

        if self.consume(":") {
            Ok(name)
        } else {
            Err(self.error("a colon"))
        }
    }

    /// Reads a string whose first quote has been read.
    fn string(&mut self) -> Result<String, SchemaError> {
        let mut text = String::new();
        loop {
            text.push_str(self.take_while(|it| it >= ' ' && !matches!(it, '"' | '\\')));

            if self.consume("\"") {
                return Ok(text);
            }
            if !self.consume("\\") {
                return Err(self.error("the double quote that ends the string"));
            }

            text.push(
                self.escape()
                    .ok_or_else(|| self.error("a valid escape sequence"))?,
            );
        }
    }

    fn escape(&mut self) -> Option<char> {
        let letter = self.rest().chars().next()?;
        self.position += letter.len_utf8();

        Some(match letter {
            '"' | '\\' | '/' => letter,
            'b' => '\u{8}',
            'f' => '\u{c}',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'u' => {
                let first = self.code_unit()?;
                let is_first_half = (0xd800..0xdc00).contains(&first);
                let second = if is_first_half && self.consume("\\u") {
                    self.code_unit()
                } else {
                    None
                };

                char::decode_utf16([first].into_iter().chain(second))
                    .next()?
                    .ok()?
            }
            _ => return None,
        })
    }

    fn code_unit(&mut self) -> Option<u16> {
        let digits = self
            .rest()
            .get(..4)
            .filter(|it| it.bytes().all(|digit| digit.is_ascii_hexdigit()))?;
        self.position += 4;
        u16::from_str_radix(digits, 16).ok()
    }

    fn number(&mut self) -> Result<Json, SchemaError> {
        let start = self.position;
        let digits = |parser: &mut Self| parser.take_while(|it| it.is_ascii_digit());
        self.consume("-");

        let whole = digits(self);
        let mut is_valid = whole == "0" || whole.starts_with(|it| it != '0');

        if self.consume(".") {
            is_valid &= !digits(self).is_empty();
        }

        if self.consume("e") || self.consume("E") {
            let _has_sign = self.consume("+") || self.consume("-");
            is_valid &= !digits(self).is_empty();
        }

        if !is_valid {
            return Err(SchemaError::syntax("a JSON value", self.text, start));
        }

        Ok(Json::Number(self.text[start..self.position].to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_and_digits_are_kept() {
        let text = "{ \"b\": [1.50, -0, 2E+3, null], // why\n \"a\": {}, /* */ \"c\": true, \"a\": \"\\ud83d\\ude00\\u001f\\/\" }";
        let printed = Json::parse(text).unwrap().to_string();
        assert_eq!(
            printed,
            "{\"b\":[1.50,-0,2E+3,null],\"a\":\"\u{1f600}\\u001F/\",\"c\":true}"
        );
    }

    #[test]
    fn errors_name_their_place() {
        let error = |text: &str| Json::parse(text).unwrap_err().to_string();
        assert_eq!(
            error("{\"ä\": 1,\n \"ö\": 2,}"),
            "expected a name in double quotes in line 2, column 9"
        );
        assert_eq!(
            error(&"[".repeat(100_000)),
            "the schema has more than 200 levels of nesting"
        );

        for text in [
            "",
            "01",
            "1.",
            "-",
            "[1,]",
            "[1 2]",
            "\"\\ud83d\"",
            "\"a\nb\"",
            "{} {}",
            "/* 1",
        ] {
            assert!(error(text).starts_with("expected"), "{text}");
        }
    }
}
