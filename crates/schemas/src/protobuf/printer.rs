//! Prints a file in the layout of Confluent's registry: the statements of a block are grouped by their kind.
//!
//! There is one difference. Records address messages by their place in a descriptor, where groups and the entries of
//! maps count, too. So a message that precedes such a field is printed before it, and not at the end of its block.
//!
//! Java counts the messages that a text declares. So a declared entry becomes `map<>` only if that changes no index.

use std::borrow::Cow;
use std::collections::{HashMap, VecDeque};
use std::ops::RangeInclusive;

use super::constant::{Constant, Setting, quoted};
use super::model::{
    Enum, Field, File, ImportKind, Message, Options, Reserved, Schema, Scope, Service, Syntax,
    TypeName, Visibility,
};
use super::names::{camel_case, is_identifier, simple};
use super::option_printer::{INDENT, assignment, bracketed};
use super::options;
use super::types::Type;
use super::wire::FIELD_NUMBER_MAX;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    /// Names, options and the order within each kind of statement are as they were written.
    Canonical,
    /// Like `Canonical`, but every map is a `map<>`, as in the file that `protoc` has read.
    Source,
    /// Like `Source`, with the other nested messages before the maps.
    MessagesFirst,
    /// Types have their full names, options have one spelling, and all but messages and enums is sorted.
    Normalized,
    /// Normalized, and every map is a `map<>`, even if that changes indexes.
    Folded,
    /// Normalized, and ignores the places of groups and of `map<>` fields, and the order of enums, which other
    /// registries do not keep. It also ignores the order of adjacent entries of maps, which normalizing has changed.
    Lookup,
    /// Like `Lookup`, without what Confluent's registry drops from a descriptor.
    Reduced,
}

impl Style {
    fn is_as_written(self) -> bool {
        matches!(self, Self::Canonical | Self::Source | Self::MessagesFirst)
    }

    fn is_for_lookup(self) -> bool {
        matches!(self, Self::Lookup | Self::Reduced)
    }
}

pub(super) fn print(schema: &Schema, file: usize, style: Style) -> String {
    let syntax = schema.syntax(file);
    let mut printer = Printer {
        schema,
        style,
        syntax,
        text: String::new(),
        indent: String::new(),
        has_gap: false,
    };

    printer.file(&schema.files[file]);
    printer.text
}

/// The messages of a scope that are yet to be printed.
struct PendingMessages {
    /// The place of each message in its scope, by its id.
    places: HashMap<usize, usize>,
    /// The ids of the messages that are no part of a field.
    ids: VecDeque<usize>,
}

struct Printer<'a> {
    schema: &'a Schema,
    style: Style,
    syntax: Syntax,
    text: String,
    indent: String,
    /// Whether an empty line precedes the next statement.
    has_gap: bool,
}

impl<'a> Printer<'a> {
    fn line(&mut self, line: &str) {
        if std::mem::take(&mut self.has_gap) && !self.text.ends_with("{\n") {
            self.text.push('\n');
        }

        self.text.extend([&self.indent, line, "\n"]);
    }

    /// Begins another kind of statement.
    fn section(&mut self) {
        self.has_gap = true;
    }

    fn open(&mut self, head: &str) {
        self.line(&format!("{head} {{"));
        self.indent.push_str(INDENT);
    }

    fn close(&mut self, end: &str) {
        self.has_gap = false;
        self.indent.truncate(self.indent.len() - INDENT.len());

        if self.text.ends_with("{\n") {
            self.text.pop();
            self.text.extend([end, "\n"]);
        } else {
            self.line(end);
        }
    }

    /// The items in the order of their keys, unless the style keeps their order.
    fn sorted<T, K: Ord>(
        &self,
        items: impl IntoIterator<Item = T>,
        key: impl FnMut(&T) -> K,
    ) -> Vec<T> {
        let mut items: Vec<T> = items.into_iter().collect();
        if !self.style.is_as_written() {
            items.sort_by_key(key);
        }
        items
    }

    fn type_name(&self, kind: Type, written: &str) -> String {
        match self.schema.full_name_of(kind) {
            Some(full_name) if !self.style.is_as_written() => format!(".{full_name}"),
            _ => written.to_owned(),
        }
    }

    fn settings(&self, options: Options) -> Cow<'a, [Setting]> {
        match self.style {
            Style::Canonical | Style::Source | Style::MessagesFirst => {
                Cow::Borrowed(self.schema.settings(options))
            }
            Style::Normalized | Style::Folded | Style::Lookup => {
                options::normalized(self.schema, options)
            }
            Style::Reduced => Cow::Owned(options::reduced(self.schema, options)),
        }
    }

    /// Whether a message is printed as a part of its field.
    fn is_inline(&self, message: &Message) -> bool {
        let is_folded = matches!(
            self.style,
            Style::Folded | Style::Source | Style::MessagesFirst
        );
        let keeps_place = message.shifts_indexes && !message.is_implicit && !is_folded;
        message.is_inline && !keeps_place
    }

    /// The message that is printed as a part of a field.
    fn inline_message(&self, field: &Field) -> Option<&'a Message> {
        let message = self.schema.message_of(field.kind)?;
        (field.is_inline && self.is_inline(message)).then_some(message)
    }

    fn options(&mut self, options: Options) {
        for setting in self.settings(options).iter() {
            self.line(&format!("option {};", assignment(setting, &self.indent)));
        }
    }

    fn file(&mut self, file: &'a File) {
        // A descriptor does not say whether the text named proto2.
        let shows_proto2 = match self.style {
            Style::Canonical | Style::Source | Style::MessagesFirst => file.syntax.is_some(),
            Style::Normalized | Style::Folded => true,
            Style::Lookup | Style::Reduced => false,
        };

        match self.syntax {
            Syntax::Proto2 if shows_proto2 => self.line("syntax = \"proto2\";"),
            Syntax::Proto2 => {}
            Syntax::Proto3 => self.line("syntax = \"proto3\";"),
            Syntax::Edition(year, _) => self.line(&format!("edition = \"{year}\";")),
        }

        if !file.package.is_empty() {
            self.line(&format!("package {};", file.package));
        }

        self.section();
        let imports = file.imports.iter().map(|(kind, path)| match kind {
            ImportKind::Weak if self.style == Style::Reduced => (ImportKind::Plain, path),
            _ => (*kind, path),
        });
        let mut imports = self.sorted(imports, |import| *import);
        imports.sort_by_key(|(kind, _)| *kind);

        for (kind, path) in imports {
            let keyword = match kind {
                ImportKind::Plain => "",
                ImportKind::Public => "public ",
                ImportKind::Weak => "weak ",
                ImportKind::Option => "option ",
            };

            self.line(&format!("import {keyword}{};", quoted(path.as_bytes())));
        }

        self.section();
        self.options(file.options);
        self.scope(&file.scope, &mut self.pending_messages(&file.scope));
        self.section();
        file.services
            .iter()
            .for_each(|service| self.service(service));
    }

    fn pending_messages(&self, scope: &Scope) -> PendingMessages {
        let messages = &self.schema.messages;
        let mut ids = scope.messages.clone();
        ids.retain(|id| !self.is_inline(&messages[*id]));

        if self.style.is_for_lookup() {
            let are_entries =
                |a: &usize, b: &usize| messages[*a].is_map_entry && messages[*b].is_map_entry;
            for entries in ids.chunk_by_mut(are_entries) {
                entries.sort_by_key(|id| &messages[*id].full_name);
            }
        }

        let mut order = scope.messages.clone();
        if self.style == Style::MessagesFirst {
            order.sort_by_key(|id| messages[*id].is_map_entry);
        }

        PendingMessages {
            places: order
                .iter()
                .enumerate()
                .map(|(place, id)| (*id, place))
                .collect(),
            ids: ids.into(),
        }
    }

    /// The place of the first message that is printed as a part of one of these fields.
    fn inline_place(&self, fields: &[&Field], pending: &PendingMessages) -> Option<usize> {
        let place = |field: &&Field| match field.kind {
            Type::Message(id)
                if self.inline_message(field).is_some() && !self.style.is_for_lookup() =>
            {
                pending.places.get(&id).copied()
            }
            _ => None,
        };

        fields.iter().filter_map(place).min()
    }

    /// Gives maps and groups the order of their messages, which normalizing keeps while it sorts the fields.
    fn restore_order_of_maps(&self, fields: &mut [&Field], pending: &PendingMessages) {
        let place = |field: &Field| self.inline_place(&[field], pending);

        let mut inline = fields.to_vec();
        inline.retain(|field| place(field).is_some());
        inline.sort_by_key(|field| place(field));

        let slots = fields.iter_mut().filter(|field| place(field).is_some());
        for (slot, field) in slots.zip(inline) {
            *slot = field;
        }
    }

    /// Prints the messages that must precede these fields.
    fn messages_before_fields(&mut self, fields: &[&Field], pending: &mut PendingMessages) {
        let Some(place) = self.inline_place(fields, pending) else {
            return;
        };

        if pending
            .ids
            .front()
            .is_some_and(|id| pending.places[id] < place)
        {
            self.section();
            self.messages_before(place, pending);
            self.section();
        }
    }

    fn messages_before(&mut self, place: usize, pending: &mut PendingMessages) {
        while let Some(id) = pending.ids.pop_front_if(|id| pending.places[id] < place) {
            let message = &self.schema.messages[id];
            self.open(&format!(
                "{}message {}",
                keyword(message.visibility),
                simple(&message.full_name)
            ));
            self.body(message);
        }
    }

    fn scope(&mut self, scope: &Scope, pending: &mut PendingMessages) {
        let schema = self.schema;
        let extendee = |name: &TypeName| self.type_name(name.kind, &name.written);
        let extensions = scope.extensions.iter().map(|id| &schema.extensions[*id]);
        let extensions = extensions.map(|it| (extendee(&it.extendee), &it.field));
        let extensions = self.sorted(extensions, |(extendee, field)| {
            (extendee.clone(), field.number)
        });
        let fields: Vec<&Field> = extensions.iter().map(|(_, field)| *field).collect();

        self.section();
        self.messages_before(
            self.inline_place(&fields, pending).unwrap_or(usize::MAX),
            pending,
        );

        let mut enums: Vec<&Enum> = scope.enums.iter().map(|id| &schema.enums[*id]).collect();

        if self.style.is_for_lookup() {
            enums.sort_by_key(|it| &it.full_name);
        }

        enums
            .into_iter()
            .for_each(|declared| self.enumeration(declared));
        self.section();

        // A group begins a block, so that messages can precede it.
        for block in extensions.chunk_by(|left, right| left.0 == right.0 && !right.1.is_inline) {
            self.messages_before_fields(&[block[0].1], pending);
            self.open(&format!("extend {}", block[0].0));
            block.iter().for_each(|(_, field)| self.field(field));
            self.close("}");
        }

        self.messages_before(usize::MAX, pending);
    }

    /// Prints the rest of a message or a group after its first brace.
    fn body(&mut self, message: &'a Message) {
        let mut pending = self.pending_messages(&message.scope);
        self.reserved(&message.reserved, FIELD_NUMBER_MAX.cast_signed());
        self.section();
        self.options(message.options);
        self.section();

        let mut fields = self.sorted(&message.fields, |field| field.number);
        if matches!(self.style, Style::Source | Style::MessagesFirst) {
            self.restore_order_of_maps(&mut fields, &pending);
        }

        self.messages_before_fields(&fields, &mut pending);

        let mut members = vec![Vec::new(); message.oneofs.len()];
        for field in fields {
            if let Some(oneof) = field.oneof {
                members[oneof].push(field);
            } else {
                self.messages_before_fields(&[field], &mut pending);
                self.field(field);
            }
        }

        self.section();
        let oneofs = message.oneofs.iter().zip(members);
        for (oneof, fields) in self.sorted(oneofs, |(_, fields)| fields.first().map(|it| it.number))
        {
            self.messages_before_fields(&fields, &mut pending);
            self.open(&format!("oneof {}", oneof.name));
            self.options(oneof.options);
            self.section();
            for field in fields {
                self.field(field);
            }

            self.close("}");
        }

        self.section();

        for (range, options) in self.sorted(&message.extension_ranges, |(range, _)| *range.start())
        {
            let options = bracketed(&self.settings(*options), &self.indent);
            self.line(&format!(
                "extensions {}{options};",
                range_text(range, FIELD_NUMBER_MAX.cast_signed())
            ));
        }

        self.scope(&message.scope, &mut pending);
        self.close("}");
    }

    fn field(&mut self, field: &Field) {
        let label = field
            .label
            .map_or(String::new(), |label| format!("{} ", label.keyword()));
        let rest = format!(
            "= {}{}",
            field.number,
            bracketed(&self.field_settings(field), &self.indent)
        );
        let type_name = |field: &Field| self.type_name(field.kind, &field.type_name);

        match self.inline_message(field) {
            Some(group) if field.is_group => {
                self.open(&format!("{label}group {} {rest}", simple(&group.full_name)));
                self.body(group);
            }
            Some(entry) => {
                let [key, value] =
                    [1, 2].map(|number| entry.field(number).map(type_name).unwrap_or_default());
                self.line(&format!("map<{key}, {value}> {} {rest};", field.name));
            }
            None => self.line(&format!(
                "{label}{} {} {rest};",
                type_name(field),
                field.name
            )),
        }
    }

    fn field_settings(&self, field: &Field) -> Vec<Setting> {
        let is_canonical = self.style.is_as_written();
        let mut settings = self.settings(field.options).into_owned();

        if let Some(default) = &field.default {
            let value = if is_canonical {
                default.clone()
            } else {
                default.normalized(self.schema, field.kind)
            };
            settings.push(Setting {
                path: vec!["default".to_owned()],
                value,
            });
        }

        if let Some(name) = field
            .json_name
            .as_ref()
            .filter(|it| is_canonical || **it != camel_case(&field.name))
        {
            settings.push(Setting {
                path: vec!["json_name".to_owned()],
                value: Constant::String(name.clone().into()),
            });
        }

        settings
    }

    fn reserved(&mut self, reserved: &Reserved, number_max: i64) {
        for range in self.sorted(&reserved.ranges, |range| *range.start()) {
            self.line(&format!("reserved {};", range_text(range, number_max)));
        }

        for name in self.sorted(&reserved.names, |name| *name) {
            let is_bare = self.syntax.is_edition() && is_identifier(name);
            self.line(&format!(
                "reserved {};",
                if is_bare {
                    name.clone()
                } else {
                    quoted(name.as_bytes())
                }
            ));
        }
    }

    fn enumeration(&mut self, declared: &Enum) {
        self.open(&format!(
            "{}enum {}",
            keyword(declared.visibility),
            simple(&declared.full_name)
        ));
        self.reserved(&declared.reserved, i32::MAX.into());
        self.section();
        self.options(declared.options);

        // The first value is the default, and the first of several aliases is the name in JSON. So both stay first.
        let default = declared.values.first().map(|it| it.number);
        for value in self.sorted(&declared.values, |it| {
            (Some(it.number) != default, it.number)
        }) {
            let options = bracketed(&self.settings(value.options), &self.indent);
            self.line(&format!("{} = {}{options};", value.name, value.number));
        }

        self.close("}");
    }

    fn service(&mut self, service: &Service) {
        self.open(&format!("service {}", service.name));
        self.options(service.options);
        self.section();

        for method in &service.methods {
            let [request, response] = method.messages.each_ref().map(|(name, is_stream)| {
                let stream = if *is_stream { "stream " } else { "" };
                format!("{stream}{}", self.type_name(name.kind, &name.written))
            });
            let head = format!("rpc {} ({request}) returns ({response})", method.name);

            if self.settings(method.options).is_empty() {
                self.line(&format!("{head};"));
            } else {
                self.open(&head);
                self.options(method.options);
                self.close("};");
            }
        }

        self.close("}");
    }
}

fn keyword(visibility: Visibility) -> &'static str {
    match visibility {
        Visibility::Unset => "",
        Visibility::Local => "local ",
        Visibility::Export => "export ",
    }
}

fn range_text(range: &RangeInclusive<i64>, number_max: i64) -> String {
    match (*range.start(), *range.end()) {
        (start, end) if start == end => start.to_string(),
        (start, end) if end == number_max => format!("{start} to max"),
        (start, end) => format!("{start} to {end}"),
    }
}
