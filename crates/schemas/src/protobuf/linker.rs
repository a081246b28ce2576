//! Joins the files of a schema, resolves the names of their types, and works out what their options mean for fields.

use std::collections::HashMap;
use std::mem;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::model::{Field, ImportKind, Label, Message, OWN_FILE, Schema, Syntax};
use super::names::{joined, map_entry_name, parent, resolve, simple};
use super::types::{SCALARS, Type};
use super::{built_in, descriptor_reader, options, source};
use crate::{Reference, SchemaError};

pub(super) fn link(text: &str, references: &[Reference<'_>]) -> Result<Schema, SchemaError> {
    let mut linker = Linker::default();
    linker.add_file(text)?;

    for reference in references {
        linker
            .add_import(reference.name, reference.text)
            .map_err(|error| match error {
                SchemaError::TooLarge { .. } => error,
                _ => SchemaError::Invalid(format!(
                    "the reference {:.200} is invalid: {error}",
                    reference.name
                )),
            })?;
    }

    linker.add_built_in_files()?;
    linker.mark_visible_files();
    linker.note_missing_imports();

    let mut schema = linker.schema;
    resolve_names(&mut schema);
    index_members(&mut schema);

    // Decoding options needs to know about presence and maps, which options in turn can change.
    apply_options(&mut schema);

    if schema
        .option_lists
        .iter()
        .any(|list| !list.encoded.is_empty())
    {
        decode_options(&mut schema)?;
        apply_options(&mut schema);
    }

    mark_inline_messages(&mut schema);
    mark_shifting_entries(&mut schema);
    Ok(schema)
}

#[derive(Default)]
struct Linker {
    schema: Schema,
    files_by_path: HashMap<String, usize>,
}

impl Linker {
    fn add_file(&mut self, text: &str) -> Result<(), SchemaError> {
        let text = text.trim_start_matches('\u{feff}');
        // No text is valid Base64, because each statement has a brace or a semicolon. Only a comment could be.
        let file = match STANDARD.decode(text.trim()) {
            Ok(bytes) if !text.starts_with("//") => {
                descriptor_reader::parse(&mut self.schema, &bytes)?
            }
            _ => source::parse(&mut self.schema, text)?,
        };
        self.schema.files.push(file);

        Ok(())
    }

    fn add_import(&mut self, path: &str, text: &str) -> Result<(), SchemaError> {
        let id = self.schema.files.len();
        self.add_file(text)?;
        self.schema.files[id].name = path.to_owned();
        self.files_by_path.entry(path.to_owned()).or_insert(id);
        Ok(())
    }

    /// Adds a built-in file with its imports, unless a reference has taken its place.
    fn add_built_in(&mut self, path: &str) -> Result<(), SchemaError> {
        let Some(text) = built_in::text(path) else {
            return Ok(());
        };
        if self.files_by_path.contains_key(path) {
            return Ok(());
        }

        let id = self.schema.files.len();

        // Built-in files do not count towards the limit.
        let count = mem::take(&mut self.schema.declaration_count);
        self.add_import(path, &text)?;
        self.schema.declaration_count = count;
        self.schema.files[id]
            .imports
            .clone()
            .iter()
            .try_for_each(|(_, path)| self.add_built_in(path))
    }

    /// Most schemas need few of the built-in files, and all of them take longer to read than a common schema.
    fn add_built_in_files(&mut self) -> Result<(), SchemaError> {
        let imports: Vec<_> = self
            .schema
            .files
            .iter()
            .flat_map(|file| file.imports.clone())
            .collect();

        imports
            .iter()
            .try_for_each(|(_, path)| self.add_built_in(path))?;

        if !self.schema.option_lists.is_empty() {
            // Confluent's registry knows its own options without an import. This file imports the standard ones.
            self.add_built_in(built_in::META)?;
            self.add_built_in(built_in::DESCRIPTOR)?;
        }

        let is_missing = |field: &Field| {
            let name = field.type_name.trim_start_matches('.');
            (name.starts_with("google.") || name.starts_with("confluent."))
                && !self.schema.types.contains_key(name)
        };
        let lacks_import = self
            .schema
            .messages
            .iter()
            .flat_map(|it| &it.fields)
            .any(is_missing);

        let may_hold_any_type = self.schema.types.contains_key("google.protobuf.Any");
        if lacks_import || may_hold_any_type {
            built_in::paths_of_common_types().try_for_each(|path| self.add_built_in(&path))?;
        }

        Ok(())
    }

    fn mark_visible_files(&mut self) {
        self.schema.files[OWN_FILE].is_visible = true;

        let mut pending = vec![OWN_FILE];
        while let Some(importer) = pending.pop() {
            for (kind, path) in self.schema.files[importer].imports.clone() {
                let passes_on = kind == ImportKind::Public
                    || (importer == OWN_FILE && kind != ImportKind::Option);
                if !passes_on {
                    continue;
                }

                let Some(id) = self.files_by_path.get(&path) else {
                    continue;
                };

                if !mem::replace(&mut self.schema.files[*id].is_visible, true) {
                    pending.push(*id);
                }
            }
        }
    }

    fn note_missing_imports(&mut self) {
        let imports = &self.schema.files[OWN_FILE].imports;
        let paths = imports.iter().map(|(_, path)| path);
        let missing = paths.filter(|path| !self.files_by_path.contains_key(*path));
        self.schema.missing_imports = missing.cloned().collect();
    }
}

/// What a name means in a scope of a file.
fn type_named(schema: &Schema, file: usize, scope: &str, name: &str) -> Type {
    if let Some((.., scalar)) = SCALARS.iter().find(|(scalar, ..)| *scalar == name) {
        return *scalar;
    }

    let any = |full_name: &str| schema.types.get(full_name).copied();
    let visible = |full_name: &str| any(full_name).filter(|kind| is_visible(schema, *kind));
    let preferred = if file == OWN_FILE {
        resolve(scope, name, visible)
    } else {
        None
    };

    preferred
        .or_else(|| resolve(scope, name, any))
        .unwrap_or_default()
}

/// The file that declares a message or an enum.
pub(super) fn file_of(schema: &Schema, kind: Type) -> Option<usize> {
    match kind {
        Type::Message(id) => Some(schema.messages[id].file),
        Type::Enum(id) => Some(schema.enums[id].file),
        _ => None,
    }
}

fn is_visible(schema: &Schema, kind: Type) -> bool {
    file_of(schema, kind).is_some_and(|file| schema.files[file].is_visible)
}

fn resolve_names(schema: &mut Schema) {
    let resolve_field = |schema: &Schema, file, scope: &str, field: &mut Field| {
        if field.kind == Type::Unknown {
            field.kind = type_named(schema, file, scope, &field.type_name);
        }
    };

    for id in 0..schema.messages.len() {
        let mut fields = mem::take(&mut schema.messages[id].fields);
        let message = &schema.messages[id];
        fields
            .iter_mut()
            .for_each(|field| resolve_field(schema, message.file, &message.full_name, field));
        schema.messages[id].fields = fields;
    }

    let mut extensions = mem::take(&mut schema.extensions);
    for (id, extension) in extensions.iter_mut().enumerate() {
        let scope = parent(&extension.full_name);
        resolve_field(schema, extension.file, scope, &mut extension.field);
        extension.extendee.kind =
            type_named(schema, extension.file, scope, &extension.extendee.written);

        if let Type::Message(extendee) = extension.extendee.kind {
            schema
                .extensions_by_number
                .entry((extendee, extension.field.number))
                .or_insert(id);
        }
    }

    schema.extensions = extensions;

    for file in 0..schema.files.len() {
        let mut services = mem::take(&mut schema.files[file].services);
        for (name, _) in services
            .iter_mut()
            .flat_map(|it| &mut it.methods)
            .flat_map(|it| &mut it.messages)
        {
            name.kind = type_named(schema, file, &schema.files[file].package, &name.written);
        }

        schema.files[file].services = services;
    }
}

fn index_members(schema: &mut Schema) {
    for message in &mut schema.messages {
        for (place, field) in message.fields.iter().enumerate() {
            message.by_number.insert(field.number, place);
            message.by_name.insert(field.name.clone(), place);
            message.by_json_name.insert(field.json_name(), place);
        }
    }

    for declared in &mut schema.enums {
        for (place, value) in declared.values.iter().enumerate() {
            declared.by_number.entry(value.number).or_insert(place);
            declared.by_name.insert(value.name.clone(), place);
        }
    }
}

fn decode_options(schema: &mut Schema) -> Result<(), SchemaError> {
    for id in 0..schema.option_lists.len() {
        let bytes = mem::take(&mut schema.option_lists[id].encoded);
        if !bytes.is_empty() {
            let list = &schema.option_lists[id];
            let (settings, value_count) = options::decode(schema, list, &bytes)?;
            schema.count(value_count)?;
            schema.option_lists[id].settings = settings;
        }
    }

    Ok(())
}

/// What the fields of a file are like, unless their own options say otherwise.
struct FileFeatures {
    has_presence: bool,
    is_packed: bool,
    is_delimited: bool,
}

impl FileFeatures {
    fn of(schema: &Schema, file: usize) -> Self {
        let feature = |name| options::feature(schema.settings(schema.files[file].options), name);
        let syntax = schema.syntax(file);
        Self {
            has_presence: syntax != Syntax::Proto3 && feature("field_presence") != Some("IMPLICIT"),
            is_packed: syntax != Syntax::Proto2
                && feature("repeated_field_encoding") != Some("EXPANDED"),
            is_delimited: feature("message_encoding") == Some("DELIMITED"),
        }
    }

    fn apply(&self, schema: &Schema, field: &mut Field) {
        let settings = schema.settings(field.options);
        let feature = |name| options::feature(settings, name);
        let presence = feature("field_presence");

        // A type that is not declared may be a message.
        let is_message = matches!(field.kind, Type::Message(_) | Type::Unknown);
        let is_explicit = is_message || field.label.is_some() || field.oneof.is_some();
        let has_presence = is_explicit || presence.map_or(self.has_presence, |it| it != "IMPLICIT");
        field.has_presence = has_presence && !field.is_repeated();
        field.is_required =
            field.label == Some(Label::Required) || presence == Some("LEGACY_REQUIRED");

        let packing = options::word(settings, "packed").or(feature("repeated_field_encoding"));
        let is_packed = packing.map_or(self.is_packed, |it| matches!(it, "true" | "PACKED"));
        field.is_packed = is_packed && field.is_repeated() && field.kind.is_packable();

        let is_delimited =
            feature("message_encoding").map_or(self.is_delimited, |it| it == "DELIMITED");
        let can_be_delimited = schema
            .message_of(field.kind)
            .is_some_and(|it| !it.is_map_entry);
        field.is_delimited = field.is_group || (is_delimited && can_be_delimited);
    }
}

fn apply_options(schema: &mut Schema) {
    let features: Vec<_> = (0..schema.files.len())
        .map(|file| FileFeatures::of(schema, file))
        .collect();

    for id in 0..schema.messages.len() {
        let settings = schema.settings(schema.messages[id].options);
        let has_option = options::word(settings, "map_entry") == Some("true");
        schema.messages[id].is_map_entry |= has_option;
    }

    for id in 0..schema.messages.len() {
        let mut fields = mem::take(&mut schema.messages[id].fields);
        for field in &mut fields {
            features[schema.messages[id].file].apply(schema, field);
            field.is_delimited &= !schema.messages[id].is_map_entry;
        }

        let message = &mut schema.messages[id];
        message.without_presence = message
            .by_number
            .values()
            .copied()
            .filter(|it| !fields[*it].has_presence)
            .collect();

        message.required = (0..fields.len())
            .filter(|it| fields[*it].is_required)
            .collect();
        message.fields = fields;
    }

    let mut extensions = mem::take(&mut schema.extensions);
    for extension in &mut extensions {
        features[extension.file].apply(schema, &mut extension.field);
        extension.field.has_presence = !extension.field.is_repeated();
    }

    schema.extensions = extensions;
}

/// Finds the messages that a text can have as a part of a field. Each belongs to one field, so it is printed once.
fn mark_inline_messages(schema: &mut Schema) {
    for id in 0..schema.messages.len() {
        let scope = schema.messages[id].full_name.clone();
        let file = schema.messages[id].file;
        for place in 0..schema.messages[id].fields.len() {
            if let Some(inline) =
                inline_message(schema, file, &scope, &schema.messages[id].fields[place])
            {
                schema.messages[inline].is_inline = true;
                schema.messages[id].fields[place].is_inline = true;
            }
        }
    }

    for id in 0..schema.extensions.len() {
        let extension = &schema.extensions[id];
        if let Some(inline) = inline_message(
            schema,
            extension.file,
            parent(&extension.full_name),
            &extension.field,
        ) {
            schema.messages[inline].is_inline = true;
            schema.extensions[id].field.is_inline = true;
        }
    }
}

/// Finds the entries of maps that precede another kind of message.
fn mark_shifting_entries(schema: &mut Schema) {
    for id in 0..schema.messages.len() {
        let nested = schema.messages[id].scope.messages.clone();
        let is_entry = |id: &usize| schema.messages[*id].is_map_entry;
        let last_other = nested.iter().rposition(|id| !is_entry(id)).unwrap_or(0);

        for id in &nested[..last_other] {
            let message = &mut schema.messages[*id];
            message.shifts_indexes = message.is_map_entry;
        }
    }
}

fn inline_message(schema: &Schema, file: usize, scope: &str, field: &Field) -> Option<usize> {
    let Type::Message(id) = field.kind else {
        return None;
    };

    let message = &schema.messages[id];
    let name = simple(&message.full_name);
    let is_group = field.is_group && name.to_lowercase() == field.name;
    let is_map = field.is_repeated()
        && is_plain_map_entry(schema, message)
        && name == map_entry_name(&field.name);
    let is_free = !message.is_inline && message.file == file;
    ((is_group || is_map) && is_free && message.full_name == joined(scope, name)).then_some(id)
}

/// Whether `map<>` says all that there is to say about a message.
pub(super) fn is_plain_map_entry(schema: &Schema, message: &Message) -> bool {
    let is_plain = |number, name| {
        let field = message
            .field(number)
            .filter(|it| it.name == name && it.oneof.is_none() && !it.is_group);
        field.is_some_and(|it| !it.is_repeated() && !it.is_required)
    };

    let scope = &message.scope;
    let has_nested =
        !(scope.messages.is_empty() && scope.enums.is_empty() && scope.extensions.is_empty());
    let has_more =
        has_nested || message.fields.len() > 2 || schema.settings(message.options).len() > 1;
    message.is_map_entry && is_plain(1, "key") && is_plain(2, "value") && !has_more
}
