//! Parses the text of a `.proto` file.

use super::declarations::{Enum, Field, Scope};
use crate::error::SchemaError;
use crate::output::deeper;

/// Begins the name of the message that stands for the entries of a map. No declared name can have it.
const MAP_ENTRY_PREFIX: char = '#';

pub(super) fn parse(text: &str) -> Result<Scope, SchemaError> {
    let mut file = Scope::default();
    Parser { text, rest: text.trim_start_matches('\u{feff}') }.statements(&mut file, 0)?;
    Ok(file)
}

#[derive(Clone, Copy)]
struct Parser<'a> {
    text: &'a str,
    rest: &'a str,
}

impl<'a> Parser<'a> {
    /// Reads the statements of a file, or those of a message or a oneof up to its closing brace.
    fn statements(&mut self, scope: &mut Scope, depth: usize) -> Result<(), SchemaError> {
        let is_file = depth == 0;
        loop {
            match self.token() {
                "" if is_file => return Ok(()),
                "}" if !is_file => return Ok(()),
                ";" | "export" | "local" => {}
                "package" if is_file => self.word("the name of a package")?.clone_into(&mut scope.name),
                "message" => {
                    let name = self.word("the name of a message")?;
                    self.expect("{")?;
                    scope.messages.push(self.message(name, depth)?);
                }
                "enum" => scope.enums.push(self.enumeration()?),
                "oneof" if !is_file => {
                    self.word("the name of a oneof")?;
                    self.expect("{")?;
                    let first = scope.fields.len();
                    self.statements(scope, deeper(depth)?)?;
                    scope.fields[first..].iter_mut().for_each(|field| field.has_implicit_presence = Some(false));
                }
                "option" => {
                    let mut ahead = *self;
                    scope.is_map_entry |= [ahead.token(), ahead.token(), ahead.token()] == ["map_entry", "=", "true"];
                    scope.has_implicit_presence |= self.presence_in_statement()? == Some(true);
                }
                "syntax" if is_file => {
                    self.expect("=")?;
                    scope.has_implicit_presence = self.peek().trim_matches(['"', '\'']) == "proto3";
                    self.skip_statement()?;
                }
                "edition" | "import" | "service" if is_file => self.skip_statement()?,
                "extend" | "extensions" | "reserved" => self.skip_statement()?,
                first if !is_file && is_word(first) => self.field(first, scope, depth)?,
                _ => return Err(self.error(if is_file { "a declaration" } else { "a field or }" })),
            }
        }
    }

    /// Reads a message after its opening brace.
    fn message(&mut self, name: &str, depth: usize) -> Result<Scope, SchemaError> {
        let mut message = Scope { name: name.to_owned(), ..Scope::default() };
        self.statements(&mut message, deeper(depth)?)?;
        // Message indexes count only the messages that the text declares, so the entries of its maps come last.
        message.messages.sort_by_key(|nested| nested.name.starts_with(MAP_ENTRY_PREFIX));
        Ok(message)
    }

    fn field(&mut self, first: &'a str, scope: &mut Scope, depth: usize) -> Result<(), SchemaError> {
        let has_label = matches!(first, "optional" | "required" | "repeated");
        let type_name = if has_label { self.word("the type of a field")? } else { first };
        let mut field = Field { type_name: type_name.to_owned(), is_repeated: first == "repeated", ..Field::default() };
        if type_name == "map" && self.accept("<") {
            let entry = self.map_entry(format!("{MAP_ENTRY_PREFIX}{}", scope.messages.len()))?;
            (field.type_name, field.is_repeated) = (entry.name.clone(), true);
            scope.messages.push(entry);
        }
        self.word("the name of a field")?.clone_into(&mut field.name);
        let (number, is_implicit) = self.assigned_number()?;
        field.number = number.try_into().map_err(|_| self.error("a positive number"))?;
        field.has_implicit_presence = if has_label { Some(false) } else { is_implicit };
        if type_name == "group" && self.accept("{") {
            scope.messages.push(self.message(&field.name, depth)?);
            field.type_name = field.name.clone();
            field.name.make_ascii_lowercase();
        } else {
            self.expect(";")?;
        }
        scope.fields.push(field);
        Ok(())
    }

    /// Reads the types of a map after its `<`.
    fn map_entry(&mut self, name: String) -> Result<Scope, SchemaError> {
        let mut fields = Vec::new();
        for (name, number, end) in [("key", 1, ","), ("value", 2, ">")] {
            let type_name = self.word("a type")?.to_owned();
            self.expect(end)?;
            fields.push(Field { name: name.to_owned(), number, type_name, ..Field::default() });
        }
        Ok(Scope { name, fields, is_map_entry: true, ..Scope::default() })
    }

    fn enumeration(&mut self) -> Result<Enum, SchemaError> {
        let name = self.word("the name of an enum")?.to_owned();
        self.expect("{")?;
        let mut values = Vec::new();
        loop {
            match self.token() {
                "}" => return Ok(Enum { name, values }),
                ";" => {}
                "option" | "reserved" => self.skip_statement()?,
                value if is_word(value) => values.push((self.assigned_number()?.0, value.to_owned())),
                _ => return Err(self.error("a value or }")),
            }
        }
    }

    /// Reads `= number`, and what the options after it say about presence.
    fn assigned_number(&mut self) -> Result<(i64, Option<bool>), SchemaError> {
        self.expect("=")?;
        let sign = if self.accept("-") { -1 } else { 1 };
        let digits = self.word("a number")?;
        let number = match digits.strip_prefix("0x").or_else(|| digits.strip_prefix("0X")) {
            Some(digits) => u32::from_str_radix(digits, 16),
            None => u32::from_str_radix(digits, if digits.starts_with('0') { 8 } else { 10 }),
        };
        let number = number.map_err(|_| self.error("a number"))?;
        let is_implicit = if self.peek() == "[" { self.presence_in_statement()? } else { None };
        Ok((sign * i64::from(number), is_implicit))
    }

    /// Skips options, and returns whether they make the presence of fields implicit, if they mention it.
    fn presence_in_statement(&mut self) -> Result<Option<bool>, SchemaError> {
        let mut within = *self;
        self.skip_statement()?;
        while within.rest.len() > self.rest.len() {
            if matches!(within.token(), "features.field_presence" | "field_presence")
                && matches!(within.token(), "=" | ":")
            {
                return Ok(Some(within.token() == "IMPLICIT"));
            }
        }
        Ok(None)
    }

    /// Skips up to a semicolon, or up to the end of the first block or list.
    fn skip_statement(&mut self) -> Result<(), SchemaError> {
        let mut depth = 0_usize;
        loop {
            match (self.token(), depth) {
                (";", 0) | ("}" | "]", 1) => return Ok(()),
                ("", _) | ("}" | "]", 0) => return Err(self.error("the end of the statement")),
                ("{" | "[", _) => depth += 1,
                ("}" | "]", _) => depth -= 1,
                _ => {}
            }
        }
    }

    fn word(&mut self, expected: &'static str) -> Result<&'a str, SchemaError> {
        Some(self.token()).filter(|token| is_word(token)).ok_or_else(|| self.error(expected))
    }

    fn expect(&mut self, expected: &'static str) -> Result<(), SchemaError> {
        if self.token() == expected { Ok(()) } else { Err(self.error(expected)) }
    }

    fn accept(&mut self, token: &str) -> bool {
        self.peek() == token && self.token() == token
    }

    fn peek(mut self) -> &'a str {
        self.token()
    }

    /// Takes a word with its dots, a string with its quotes, or a single other character. At the end, it is empty.
    fn token(&mut self) -> &'a str {
        self.skip_comments();
        let rest = self.rest;
        let length = match rest.chars().next() {
            None => 0,
            Some(quote @ ('"' | '\'')) => string_length(rest, quote),
            Some(first) if is_in_word(first) => rest.find(|it| !is_in_word(it)).unwrap_or(rest.len()),
            Some(first) => first.len_utf8(),
        };
        self.rest = &rest[length..];
        &rest[..length]
    }

    fn skip_comments(&mut self) {
        loop {
            self.rest = self.rest.trim_start();
            let end = match self.rest.as_bytes() {
                [b'/', b'/', ..] => "\n",
                [b'/', b'*', ..] => "*/",
                _ => return,
            };
            self.rest = self.rest[2..].split_once(end).map_or("", |(_, rest)| rest);
        }
    }

    fn error(&self, expected: &'static str) -> SchemaError {
        let line = self.text[..self.text.len() - self.rest.len()].matches('\n').count() + 1;
        SchemaError::Syntax { expected, line }
    }
}

fn is_in_word(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '_' | '.')
}

fn is_word(token: &str) -> bool {
    token.starts_with(is_in_word)
}

fn string_length(text: &str, quote: char) -> usize {
    let mut characters = text.char_indices().skip(1);
    while let Some((index, character)) = characters.next() {
        if character == quote {
            return index + 1;
        }
        if character == '\\' {
            characters.next();
        }
    }
    text.len()
}
