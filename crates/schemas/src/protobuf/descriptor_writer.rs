//! Writes the schema's own file as a `FileDescriptorProto`. The numbers of the fields are those of `descriptor.proto`.

use std::collections::HashSet;
use std::ops::RangeInclusive;

use super::constant::{self, Constant};
use super::model::{
    Enum, Field, ImportKind, Label, Message, OWN_FILE, Options, Reserved, Schema, Scope, Service,
    Syntax, Visibility,
};
use super::names::simple;
use super::options;
use super::types::{SCALARS, TYPE_ENUM, TYPE_GROUP, TYPE_MESSAGE, Type};
use super::wire::{self, Value};

/// A pool of descriptors needs a name for each file. Clients replace it.
const DEFAULT_FILE_NAME: &str = "default";
const MAP_ENTRY_OPTION: u64 = 7;

/// The messages that a descriptor has besides those of its schema.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Placeholders {
    None,
    ForEntries,
}

pub(super) fn write(schema: &Schema, placeholders: Placeholders) -> Vec<u8> {
    Writer {
        schema,
        placeholders,
        syntax: schema.syntax(OWN_FILE),
    }
    .file()
    .0
}

/// One of the messages of `descriptor.proto`.
#[derive(Default)]
struct Descriptor(Vec<u8>);

impl Descriptor {
    fn named(name: &str) -> Self {
        let mut descriptor = Self::default();
        descriptor.bytes(1, name);
        descriptor
    }

    /// The ranges of a message end after their last number, so `excess` is 1 for them, and 0 for an enum.
    fn range(range: &RangeInclusive<i64>, excess: i64) -> Self {
        let mut descriptor = Self::default();
        descriptor.integer(1, range.start().cast_unsigned());
        descriptor.integer(2, (range.end() + excess).cast_unsigned());
        descriptor
    }

    fn bytes(&mut self, number: u64, bytes: impl AsRef<[u8]>) {
        wire::put(&mut self.0, number, Value::Bytes(bytes.as_ref()));
    }

    fn integer(&mut self, number: u64, value: u64) {
        wire::put(&mut self.0, number, Value::Varint(value));
    }

    fn reserved(&mut self, [ranges, names]: [u64; 2], reserved: &Reserved, excess: i64) {
        reserved
            .ranges
            .iter()
            .for_each(|range| self.bytes(ranges, Self::range(range, excess).0));
        reserved
            .names
            .iter()
            .for_each(|name| self.bytes(names, name));
    }

    fn visibility(&mut self, number: u64, visibility: Visibility) {
        if visibility != Visibility::Unset {
            self.integer(number, visibility as u64);
        }
    }
}

/// `protoc` puts one X after another before a name that is taken. The tries are limited here, because a stored schema
/// may have thousands of fields with one name.
fn hidden_oneof_name(field: &Field, taken: &mut HashSet<String>) -> String {
    let base = field.name.strip_prefix('_').unwrap_or(&field.name);
    let mut candidates = (0..8).map(|count| format!("{}_{base}", "X".repeat(count)));
    candidates
        .find(|name| taken.insert(name.clone()))
        .unwrap_or_else(|| format!("X{}_{base}", field.number))
}

struct Writer<'a> {
    schema: &'a Schema,
    placeholders: Placeholders,
    syntax: Syntax,
}

impl Writer<'_> {
    fn file(&self) -> Descriptor {
        let file = &self.schema.files[OWN_FILE];
        let mut descriptor = Descriptor::named(if file.name.is_empty() {
            DEFAULT_FILE_NAME
        } else {
            &file.name
        });

        if !file.package.is_empty() {
            descriptor.bytes(2, &file.package);
        }

        let mut dependency_count = 0;
        for (kind, path) in &file.imports {
            if self.schema.missing_imports.contains(path) {
                continue;
            }

            descriptor.bytes(if *kind == ImportKind::Option { 15 } else { 3 }, path);

            match kind {
                ImportKind::Plain => {}
                ImportKind::Public => descriptor.integer(10, dependency_count),
                ImportKind::Weak => descriptor.integer(11, dependency_count),
                ImportKind::Option => continue,
            }

            dependency_count += 1;
        }

        self.scope(&mut descriptor, [4, 5, 7], &file.scope);
        file.services
            .iter()
            .for_each(|service| descriptor.bytes(6, self.service(service).0));
        self.options(&mut descriptor, 8, file.options);

        match self.syntax {
            Syntax::Proto2 => {}
            Syntax::Proto3 => descriptor.bytes(12, "proto3"),
            Syntax::Edition(_, number) => {
                descriptor.bytes(12, "editions");
                descriptor.integer(14, number);
            }
        }

        descriptor
    }

    fn options(&self, descriptor: &mut Descriptor, number: u64, options: Options) {
        if let Some(id) = options {
            descriptor.bytes(
                number,
                options::encode(self.schema, &self.schema.option_lists[id]).bytes,
            );
        }
    }

    fn type_name(&self, kind: Type, written: &str) -> String {
        self.schema
            .full_name_of(kind)
            .map_or_else(|| written.to_owned(), |name| format!(".{name}"))
    }

    fn scope(
        &self,
        descriptor: &mut Descriptor,
        [messages, enums, extensions]: [u64; 3],
        scope: &Scope,
    ) {
        for message in self.schema.messages_in(scope) {
            descriptor.bytes(messages, self.message(message).0);

            if message.shifts_indexes && self.placeholders == Placeholders::ForEntries {
                let name = format!("{}_placeholder", simple(&message.full_name));
                descriptor.bytes(messages, Descriptor::named(&name).0);
            }
        }

        scope
            .enums
            .iter()
            .for_each(|id| descriptor.bytes(enums, self.enumeration(&self.schema.enums[*id]).0));

        for extension in scope
            .extensions
            .iter()
            .map(|id| &self.schema.extensions[*id])
        {
            let mut field = self.field(&extension.field);
            field.bytes(
                2,
                self.type_name(extension.extendee.kind, &extension.extendee.written),
            );
            descriptor.bytes(extensions, field.0);
        }
    }

    fn message(&self, message: &Message) -> Descriptor {
        let mut descriptor = Descriptor::named(simple(&message.full_name));
        self.fields_and_oneofs(&mut descriptor, message);
        self.scope(&mut descriptor, [3, 4, 6], &message.scope);

        for (range, options) in &message.extension_ranges {
            let mut range = Descriptor::range(range, 1);
            self.options(&mut range, 3, *options);
            descriptor.bytes(5, range.0);
        }

        self.options(&mut descriptor, 7, message.options);

        if message.is_implicit {
            let mut options = Descriptor::default();
            options.integer(MAP_ENTRY_OPTION, 1);
            descriptor.bytes(7, options.0);
        }

        descriptor.reserved([9, 10], &message.reserved, 1);
        descriptor.visibility(11, message.visibility);
        descriptor
    }

    fn fields_and_oneofs(&self, descriptor: &mut Descriptor, message: &Message) {
        for oneof in &message.oneofs {
            let mut declared = Descriptor::named(&oneof.name);
            self.options(&mut declared, 2, oneof.options);
            descriptor.bytes(8, declared.0);
        }

        let names = message
            .fields
            .iter()
            .map(|it| &it.name)
            .chain(message.oneofs.iter().map(|it| &it.name));
        let mut names: HashSet<String> = names.cloned().collect();
        let mut oneof_count = message.oneofs.len();
        for field in &message.fields {
            let mut declared = self.field(field);

            if let Some(index) = field.oneof {
                declared.integer(9, index as u64);
            } else if self.is_proto3_optional(field) {
                // Such a field is the only member of a hidden oneof. Hidden oneofs follow the written ones.
                let name = hidden_oneof_name(field, &mut names);
                descriptor.bytes(8, Descriptor::named(&name).0);
                declared.integer(9, oneof_count as u64);
                oneof_count += 1;
            }

            descriptor.bytes(2, declared.0);
        }
    }

    fn is_proto3_optional(&self, field: &Field) -> bool {
        self.syntax == Syntax::Proto3
            && field.label == Some(Label::Optional)
            && field.oneof.is_none()
    }

    fn field(&self, field: &Field) -> Descriptor {
        let mut descriptor = Descriptor::named(&field.name);
        descriptor.integer(3, field.number);
        descriptor.integer(4, field.label.unwrap_or(Label::Optional) as u64);

        if let Some((_, number, _)) = SCALARS.iter().find(|(.., kind)| *kind == field.kind) {
            descriptor.integer(5, *number);
        } else {
            match field.kind {
                Type::Message(_) if field.is_group => descriptor.integer(5, TYPE_GROUP),
                Type::Message(_) => descriptor.integer(5, TYPE_MESSAGE),
                Type::Enum(_) => descriptor.integer(5, TYPE_ENUM),
                // A pool finds out what the name means, if it has the missing file.
                _ => {}
            }

            descriptor.bytes(6, self.type_name(field.kind, &field.type_name));
        }

        match field
            .default
            .as_ref()
            .map(|it| it.normalized(self.schema, field.kind))
        {
            Some(Constant::String(bytes)) if field.kind == Type::Bytes => {
                descriptor.bytes(7, constant::escaped(&bytes))
            }
            Some(Constant::String(bytes)) => descriptor.bytes(7, bytes),
            Some(Constant::Word(word)) => descriptor.bytes(7, word),
            Some(Constant::Message(_) | Constant::List(_)) | None => {}
        }

        self.options(&mut descriptor, 8, field.options);
        descriptor.bytes(10, field.json_name());

        if self.is_proto3_optional(field) {
            descriptor.integer(17, 1);
        }

        descriptor
    }

    fn enumeration(&self, declared: &Enum) -> Descriptor {
        let mut descriptor = Descriptor::named(simple(&declared.full_name));
        for value in &declared.values {
            let mut constant = Descriptor::named(&value.name);
            constant.integer(2, i64::from(value.number).cast_unsigned());
            self.options(&mut constant, 3, value.options);
            descriptor.bytes(2, constant.0);
        }

        self.options(&mut descriptor, 3, declared.options);
        descriptor.reserved([4, 5], &declared.reserved, 0);
        descriptor.visibility(6, declared.visibility);
        descriptor
    }

    fn service(&self, service: &Service) -> Descriptor {
        let mut descriptor = Descriptor::named(&service.name);
        for method in &service.methods {
            let mut declared = Descriptor::named(&method.name);
            for ((name, is_stream), [type_number, stream_number]) in
                method.messages.iter().zip([[2, 5], [3, 6]])
            {
                declared.bytes(type_number, self.type_name(name.kind, &name.written));
                if *is_stream {
                    declared.integer(stream_number, 1);
                }
            }

            self.options(&mut declared, 4, method.options);
            descriptor.bytes(2, declared.0);
        }

        self.options(&mut descriptor, 3, service.options);
        descriptor
    }
}
