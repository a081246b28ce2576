//! Reads the options in the text of a `.proto` file. Their values are in Protobuf's text format.

use super::constant::{self, Constant, Setting};
use super::model::Options;
use super::names::is_identifier;
use super::options::{OPTION_DEPTH_MAX, too_deep};
use super::source::Parser;
use crate::SchemaError;

impl Parser<'_> {
    /// Reads the rest of a statement after the keyword `option`.
    pub(super) fn option(
        &mut self,
        options: &mut Options,
        target: &'static str,
        scope: &str,
    ) -> Result<(), SchemaError> {
        let setting = self.setting()?;
        self.add_setting(options, target, scope, setting);
        self.tokens.expect(";")
    }

    pub(super) fn add_setting(
        &mut self,
        options: &mut Options,
        target: &'static str,
        scope: &str,
        setting: Setting,
    ) {
        let id = *options.get_or_insert_with(|| self.schema.add_options(target, scope));
        self.schema.option_lists[id].settings.push(setting);
    }

    /// Reads the options in brackets, if any follow.
    pub(super) fn bracketed_settings(&mut self) -> Result<Vec<Setting>, SchemaError> {
        let mut settings = Vec::new();

        if self.tokens.consume("[") {
            settings.push(self.setting()?);
            while self.tokens.consume(",") {
                settings.push(self.setting()?);
            }

            self.tokens.expect("]")?;
        }

        Ok(settings)
    }

    pub(super) fn bracketed_options(
        &mut self,
        target: &'static str,
        scope: &str,
    ) -> Result<Options, SchemaError> {
        let mut options = None;
        for setting in self.bracketed_settings()? {
            self.add_setting(&mut options, target, scope, setting);
        }

        Ok(options)
    }

    fn setting(&mut self) -> Result<Setting, SchemaError> {
        let mut path = Vec::new();
        while path.is_empty() || self.tokens.consume(".") {
            if path.len() > OPTION_DEPTH_MAX {
                return Err(too_deep());
            }

            if self.tokens.consume("(") {
                path.push(format!("({})", self.tokens.type_name()?));
                self.tokens.expect(")")?;
            } else {
                path.push(self.tokens.identifier()?);
            }
        }

        self.tokens.expect("=")?;
        self.schema.count(path.len() - 1)?;

        let value = self.value(path.len() - 1)?;
        Ok(Setting { path, value })
    }

    fn value(&mut self, depth: usize) -> Result<Constant, SchemaError> {
        if !self.tokens.consume("[") {
            return self.single_value(depth);
        }

        let mut items = Vec::new();
        while !self.tokens.consume("]") {
            if !items.is_empty() {
                self.tokens.expect(",")?;
            }

            items.push(self.single_value(depth)?);
        }

        self.schema.count(usize::from(items.is_empty()))?;
        Ok(Constant::List(items))
    }

    fn single_value(&mut self, depth: usize) -> Result<Constant, SchemaError> {
        self.schema.count(1)?;

        if self.tokens.consume("{") {
            return self.members("}", depth + 1);
        }
        if self.tokens.consume("<") {
            return self.members(">", depth + 1);
        }
        if self.tokens.is_at_string() {
            return self.tokens.bytes().map(Constant::String);
        }

        let sign = if self.tokens.consume("-") { "-" } else { "" };
        self.tokens.read("a value", |token| {
            let is_word = is_identifier(token) || constant::float(token).is_some();
            is_word.then(|| Constant::Word(format!("{sign}{token}")))
        })
    }

    fn members(&mut self, end: &str, depth: usize) -> Result<Constant, SchemaError> {
        if depth > OPTION_DEPTH_MAX {
            return Err(too_deep());
        }

        let mut members = Vec::new();
        while !self.tokens.consume(end) {
            let name = self.member_name()?;
            let has_colon = self.tokens.consume(":");
            if !has_colon && !matches!(self.tokens.peek(0), "{" | "<" | "[") {
                return Err(self.tokens.error("a colon"));
            }

            members.push((name, self.value(depth)?));

            let _has_separator = self.tokens.consume(",") || self.tokens.consume(";");
        }

        Ok(Constant::Message(members))
    }

    fn member_name(&mut self) -> Result<String, SchemaError> {
        if !self.tokens.consume("[") {
            return self.tokens.identifier();
        }

        let mut name = self.tokens.type_name()?;

        // This is the type URL of an `Any`.
        if self.tokens.consume("/") {
            name = format!("{name}/{}", self.tokens.dotted_name()?);
        }

        self.tokens.expect("]")?;
        Ok(format!("[{name}]"))
    }
}
