//! Reads the text of a `.proto` file. The rules that depend on its syntax or on other files are checked later.

use std::ops::RangeInclusive;

use super::constant::Constant;
use super::model::{
    EDITIONS, Enum, EnumValue, Field, File, ImportKind, Label, Message, Method, Oneof, Reserved,
    Schema, Scope, Service, Syntax, TypeName, Visibility,
};
use super::names::{full_name, is_identifier, map_entry_name, parent};
use super::tokens::Tokens;
use super::types::Type;
use super::wire::FIELD_NUMBER_MAX;
use crate::SchemaError;

/// The options of `extensions` are written for each of its ranges, which without a limit takes quadratic memory.
const SHARING_RANGES_MAX: usize = 8;

/// Adds the declarations of a file to a schema. The caller adds the file itself.
pub(super) fn parse(schema: &mut Schema, text: &str) -> Result<File, SchemaError> {
    Parser {
        tokens: Tokens::new(text)?,
        schema,
    }
    .file()
}

pub(super) struct Parser<'a> {
    pub(super) tokens: Tokens<'a>,
    pub(super) schema: &'a mut Schema,
}

impl Parser<'_> {
    fn file(&mut self) -> Result<File, SchemaError> {
        let package = full_name("", &self.tokens.package()?)?;
        let mut file = File {
            syntax: self.syntax()?,
            ..File::default()
        };
        while !self.tokens.peek(0).is_empty() {
            if self.tokens.consume(";") {
                continue;
            }

            if file.package.is_empty() && self.tokens.consume("package") {
                file.package = self.tokens.dotted_name()?;
                self.tokens.expect(";")?;
            } else if self.tokens.consume("import") {
                file.imports.push(self.import()?);
            } else if self.tokens.consume("option") {
                self.option(&mut file.options, "FileOptions", &package)?;
            } else if self.tokens.consume("service") {
                file.services.push(self.service(&package)?);
            } else if self.is_at_declaration() {
                self.declaration(&package, &mut file.scope)?;
            } else {
                return Err(self
                    .tokens
                    .error("a message, an enum, a service, an extension, an import or an option"));
            }
        }

        Ok(file)
    }

    fn syntax(&mut self) -> Result<Option<Syntax>, SchemaError> {
        let is_edition = self.tokens.consume("edition");
        if !is_edition && !self.tokens.consume("syntax") {
            return Ok(None);
        }

        self.tokens.expect("=")?;

        let name = self.tokens.string()?;
        self.tokens.expect(";")?;

        let edition = EDITIONS.into_iter().find(|(year, _)| *year == name);
        match (is_edition, name.as_str(), edition) {
            (false, "proto2", _) => Ok(Some(Syntax::Proto2)),
            (false, "proto3", _) => Ok(Some(Syntax::Proto3)),
            (true, _, Some((year, number))) => Ok(Some(Syntax::Edition(year, number))),
            _ => Err(Syntax::unsupported(&name)),
        }
    }

    fn import(&mut self) -> Result<(ImportKind, String), SchemaError> {
        self.schema.count(1)?;

        let kinds = [
            ("public", ImportKind::Public),
            ("weak", ImportKind::Weak),
            ("option", ImportKind::Option),
        ];
        let kind = kinds
            .into_iter()
            .find(|(keyword, _)| self.tokens.consume(keyword));

        let path = self.tokens.string()?;
        self.tokens.expect(";")?;
        Ok((kind.map_or(ImportKind::Plain, |(_, kind)| kind), path))
    }

    /// Moves to the next statement of a block. Returns false once it has passed the end of the block.
    fn has_statement(&mut self) -> bool {
        while self.tokens.consume(";") {}
        !self.tokens.consume("}")
    }

    fn is_at_declaration(&self) -> bool {
        match [0, 1, 2].map(|distance| self.tokens.peek(distance)) {
            ["export" | "local", "message" | "enum", name] => is_identifier(name),
            [keyword, ..] => matches!(keyword, "message" | "enum" | "extend"),
        }
    }

    /// Reads a message, an enum, or a block of extensions.
    fn declaration(&mut self, scope_name: &str, scope: &mut Scope) -> Result<(), SchemaError> {
        if self.tokens.consume("extend") {
            let extendee = self.tokens.type_name()?;
            self.tokens.expect("{")?;

            while self.has_statement() {
                let field = self.field(scope_name, scope)?;
                scope
                    .extensions
                    .push(self.schema.add_extension(scope_name, &extendee, field)?);
            }

            return Ok(());
        }

        let keywords = [("export", Visibility::Export), ("local", Visibility::Local)];
        let keyword = keywords
            .into_iter()
            .find(|(keyword, _)| self.tokens.consume(keyword));
        let visibility = keyword.map_or(Visibility::Unset, |(_, visibility)| visibility);
        let is_message = self.tokens.identifier()? == "message";
        let full_name = full_name(scope_name, &self.tokens.identifier()?)?;

        if is_message {
            scope.messages.push(self.message(Message {
                full_name,
                visibility,
                ..Message::default()
            })?);
        } else {
            scope.enums.push(self.enumeration(Enum {
                full_name,
                visibility,
                ..Enum::default()
            })?);
        }

        Ok(())
    }

    /// Reads the body of a message or a group, and returns its id.
    fn message(&mut self, mut message: Message) -> Result<usize, SchemaError> {
        self.tokens.expect("{")?;

        while self.has_statement() {
            if self.tokens.consume("option") {
                self.option(
                    &mut message.options,
                    "MessageOptions",
                    parent(&message.full_name),
                )?;
            } else if self.tokens.consume("oneof") {
                self.oneof(&mut message)?;
            } else if self.tokens.consume("reserved") {
                self.reserved(&mut message.reserved, FIELD_NUMBER_MAX.cast_signed())?;
            } else if self.tokens.consume("extensions") {
                self.extension_ranges(&mut message)?;
            } else if self.is_at_declaration() {
                self.declaration(&message.full_name, &mut message.scope)?;
            } else {
                let field = self.field(&message.full_name, &mut message.scope)?;
                message.fields.push(field);
            }
        }

        self.schema.add_message(message)
    }

    fn extension_ranges(&mut self, message: &mut Message) -> Result<(), SchemaError> {
        let ranges = self.ranges(FIELD_NUMBER_MAX.cast_signed())?;
        let options =
            self.bracketed_options("ExtensionRangeOptions", parent(&message.full_name))?;
        if options.is_some() && ranges.len() > SHARING_RANGES_MAX {
            return Err(SchemaError::TooLarge {
                limit: SHARING_RANGES_MAX,
                unit: "ranges that share their options",
            });
        }

        message
            .extension_ranges
            .extend(ranges.into_iter().map(|range| (range, options)));
        self.tokens.expect(";")
    }

    fn oneof(&mut self, message: &mut Message) -> Result<(), SchemaError> {
        self.schema.count(1)?;

        let mut oneof = Oneof {
            name: self.tokens.identifier()?,
            options: None,
        };
        self.tokens.expect("{")?;

        while self.has_statement() {
            if self.tokens.consume("option") {
                self.option(&mut oneof.options, "OneofOptions", &message.full_name)?;
            } else {
                let field = self.field(&message.full_name, &mut message.scope)?;
                message.fields.push(Field {
                    oneof: Some(message.oneofs.len()),
                    ..field
                });
            }
        }

        message.oneofs.push(oneof);
        Ok(())
    }

    /// Reads a field. The message of a group or a map is added to `scope`.
    fn field(&mut self, scope_name: &str, scope: &mut Scope) -> Result<Field, SchemaError> {
        self.schema.count(1)?;

        let label = Label::ALL
            .into_iter()
            .find(|label| self.tokens.consume(label.keyword()));
        let mut field = Field {
            label,
            type_name: self.tokens.type_name()?,
            ..Field::default()
        };
        let is_map = field.type_name == "map" && label.is_none() && self.tokens.consume("<");
        let entry_types = if is_map {
            Some(self.entry_types()?)
        } else {
            None
        };
        field.name = self.tokens.identifier()?;
        self.tokens.expect("=")?;

        let number = self.tokens.int32()?;
        field.number = u64::try_from(number)
            .map_err(|_| self.tokens.error("a positive number before this"))?;
        self.field_options(&mut field, scope_name)?;
        field.is_group = field.type_name == "group" && self.tokens.peek(0) == "{";

        let id = if field.is_group {
            field.type_name = field.name.clone();
            field.name.make_ascii_lowercase();
            self.message(Message {
                full_name: full_name(scope_name, &field.type_name)?,
                ..Message::default()
            })?
        } else {
            self.tokens.expect(";")?;

            let Some(types) = entry_types else {
                return Ok(field);
            };

            field.label = Some(Label::Repeated);
            field.type_name = map_entry_name(&field.name);
            self.map_entry(&field, types, scope_name)?
        };

        field.kind = Type::Message(id);
        scope.messages.push(id);
        Ok(field)
    }

    fn entry_types(&mut self) -> Result<[String; 2], SchemaError> {
        let key = self.tokens.type_name()?;
        self.tokens.expect(",")?;
        let value = self.tokens.type_name()?;
        self.tokens.expect(">")?;
        Ok([key, value])
    }

    fn map_entry(
        &mut self,
        map: &Field,
        types: [String; 2],
        scope_name: &str,
    ) -> Result<usize, SchemaError> {
        let full_name = full_name(scope_name, &map.type_name)?;
        let mut entry = Message {
            full_name,
            is_map_entry: true,
            is_implicit: true,
            ..Message::default()
        };

        // The key and the value take the features of the map.
        let features = self
            .schema
            .settings(map.options)
            .iter()
            .filter(|it| it.path[0] == "features");
        let mut options = None;
        for setting in features.cloned().collect::<Vec<_>>() {
            self.add_setting(&mut options, "FieldOptions", scope_name, setting);
        }

        for ((name, number), type_name) in [("key", 1), ("value", 2)].into_iter().zip(types) {
            entry.fields.push(Field {
                name: name.to_owned(),
                number,
                type_name,
                options,
                ..Field::default()
            });
        }

        self.schema.add_message(entry)
    }

    fn field_options(&mut self, field: &mut Field, scope_name: &str) -> Result<(), SchemaError> {
        for setting in self.bracketed_settings()? {
            // These two look like options, but a descriptor has them in the field itself.
            match (setting.path.join(".").as_str(), &setting.value) {
                ("default", _) if field.default.is_none() => field.default = Some(setting.value),
                ("json_name", Constant::String(name)) if field.json_name.is_none() => {
                    let name = String::from_utf8(name.clone());
                    field.json_name = Some(
                        name.map_err(|_| self.tokens.error("a JSON name in UTF-8 before this"))?,
                    );
                }
                _ => self.add_setting(&mut field.options, "FieldOptions", scope_name, setting),
            }
        }

        Ok(())
    }

    fn reserved(&mut self, reserved: &mut Reserved, number_max: i64) -> Result<(), SchemaError> {
        let has_names = self.tokens.is_at_string() || is_identifier(self.tokens.peek(0));
        if !has_names {
            reserved.ranges.extend(self.ranges(number_max)?);
            return self.tokens.expect(";");
        }

        loop {
            self.schema.count(1)?;

            let name = if self.tokens.is_at_string() {
                self.tokens.string()?
            } else {
                self.tokens.identifier()?
            };
            reserved.names.push(name);

            if !self.tokens.consume(",") {
                return self.tokens.expect(";");
            }
        }
    }

    fn ranges(&mut self, number_max: i64) -> Result<Vec<RangeInclusive<i64>>, SchemaError> {
        let mut ranges = Vec::new();
        while ranges.is_empty() || self.tokens.consume(",") {
            self.schema.count(1)?;

            let start = self.tokens.int32()?.into();
            let mut end = start;

            if self.tokens.consume("to") {
                end = if self.tokens.consume("max") {
                    number_max
                } else {
                    self.tokens.int32()?.into()
                };
            }

            ranges.push(start..=end);
        }

        Ok(ranges)
    }

    fn enumeration(&mut self, mut declared: Enum) -> Result<usize, SchemaError> {
        let scope_name = parent(&declared.full_name);
        self.tokens.expect("{")?;

        while self.has_statement() {
            if self.tokens.consume("option") {
                self.option(&mut declared.options, "EnumOptions", scope_name)?;
            } else if self.tokens.consume("reserved") {
                self.reserved(&mut declared.reserved, i32::MAX.into())?;
            } else {
                self.schema.count(1)?;

                let name = self.tokens.identifier()?;
                self.tokens.expect("=")?;

                let number = self.tokens.int32()?;
                let options = self.bracketed_options("EnumValueOptions", scope_name)?;
                self.tokens.expect(";")?;
                declared.values.push(EnumValue {
                    name,
                    number,
                    options,
                });
            }
        }

        self.schema.add_enum(declared)
    }

    fn service(&mut self, package: &str) -> Result<Service, SchemaError> {
        self.schema.count(1)?;

        let mut service = Service {
            name: self.tokens.identifier()?,
            methods: Vec::new(),
            options: None,
        };
        self.tokens.expect("{")?;

        while self.has_statement() {
            if self.tokens.consume("option") {
                self.option(&mut service.options, "ServiceOptions", package)?;
            } else {
                service.methods.push(self.method(package)?);
            }
        }

        Ok(service)
    }

    fn method(&mut self, package: &str) -> Result<Method, SchemaError> {
        self.schema.count(1)?;
        self.tokens.expect("rpc")?;

        let name = self.tokens.identifier()?;
        let request = self.method_message()?;
        self.tokens.expect("returns")?;

        let mut method = Method {
            name,
            messages: [request, self.method_message()?],
            options: None,
        };

        if !self.tokens.consume("{") {
            return self.tokens.expect(";").map(|()| method);
        }

        while self.has_statement() {
            self.tokens.expect("option")?;
            self.option(&mut method.options, "MethodOptions", package)?;
        }

        Ok(method)
    }

    fn method_message(&mut self) -> Result<(TypeName, bool), SchemaError> {
        self.tokens.expect("(")?;
        let is_stream = self.tokens.consume("stream");
        let name = self.tokens.type_name()?;
        self.tokens.expect(")")?;
        Ok((name.into(), is_stream))
    }
}
