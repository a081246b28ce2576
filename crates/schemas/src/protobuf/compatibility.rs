//! Whether one schema reads the messages of another one, by the rules of Confluent's registry.
//!
//! Messages match by name, and fields by number. Options, services and reservations do not matter. Beyond these rules,
//! a reader must get the value that was written, under the name that it was written with.

use std::collections::{HashMap, HashSet, VecDeque};

use super::constant::Constant;
use super::model::{Field, Message, OWN_FILE, Schema, Scope};
use super::names::{joined, simple};
use super::types::Type;
use crate::limits::INCOMPATIBILITIES_MAX;
use crate::{Effort, Incompatibility, TooComplex};

const NEW_NUMBER: &str =
    "Keep the field as it was, or reserve its number and add a field with a new one.";

const KEEP_NUMBERS: &str =
    "Keep the numbers of the existing names. A field may give up a number that you reserve.";
const KEEP_DEFAULT: &str =
    "Keep the default. If no record relies on it, set the compatibility to NONE for this change.";
const KEEP_TYPE: &str = "Keep the type, and add a field with a new number. If no value is affected, set the \
                         compatibility to NONE for this change.";

pub(super) fn compare(
    reader: &Schema,
    writer: &Schema,
    effort: &mut Effort,
) -> Result<Vec<Incompatibility>, TooComplex> {
    let mut comparison = Comparison {
        reader,
        writer,
        effort,
        pending: VecDeque::new(),
        met: HashSet::new(),
        met_enums: HashSet::new(),
        found: Vec::new(),
    };

    comparison.files()?;

    // A queue takes the place of recursion, because a chain of messages may be as long as the schema.
    while let Some((reader_id, writer_id)) = comparison.pending.pop_front() {
        if comparison.found.len() == INCOMPATIBILITIES_MAX {
            break;
        }

        comparison.messages(&reader.messages[reader_id], &writer.messages[writer_id])?;
    }

    Ok(comparison.found)
}

/// The name of a message without its package.
fn local_name<'a>(schema: &Schema, message: &'a Message) -> &'a str {
    message.full_name[schema.files[message.file].package.len()..].trim_start_matches('.')
}

/// One type that stands for all scalar types that can replace each other.
fn scalar_group(kind: Type) -> Type {
    match kind {
        Type::Int64 | Type::Uint32 | Type::Uint64 | Type::Bool | Type::Enum(_) => Type::Int32,
        Type::Sint64 => Type::Sint32,
        Type::Sfixed32 => Type::Fixed32,
        Type::Sfixed64 => Type::Fixed64,
        Type::Bytes => Type::String,
        other => other,
    }
}

/// The value of a field that a record lacks.
fn default_of(schema: &Schema, field: &Field) -> Constant {
    match (&field.default, field.kind) {
        (Some(declared), _) => declared.clone(),
        (None, Type::String | Type::Bytes) => Constant::String(Vec::new()),
        (None, Type::Enum(id)) => {
            let first = schema.enumeration(id).values.first();
            Constant::Word(first.map_or(0, |it| it.number).to_string())
        }
        (None, _) => Constant::Word("0".to_owned()),
    }
}

/// A message that reserves a number has given up its values on purpose.
fn reserves(message: &Message, number: u64) -> bool {
    let mut ranges = message.reserved.ranges.iter();
    i64::try_from(number).is_ok_and(|number| ranges.any(|range| range.contains(&number)))
}

/// Whether a scalar type holds every value of another one in its group.
fn holds(reader: Type, writer: Type) -> bool {
    reader == writer
        || matches!(
            (writer, reader),
            (Type::Bool, _)
                | (
                    Type::Int32 | Type::Enum(_),
                    Type::Int32 | Type::Int64 | Type::Enum(_)
                )
                | (Type::Uint32, Type::Int64 | Type::Uint64)
                | (Type::Sint32, Type::Sint64)
                | (Type::String, Type::Bytes)
        )
}

fn map_entry<'a>(schema: &'a Schema, field: &Field) -> Option<&'a Message> {
    schema.message_of(field.kind).filter(|it| it.is_map_entry)
}

fn type_text(schema: &Schema, field: &Field) -> String {
    let name = |field: &Field| {
        schema
            .full_name_of(field.kind)
            .unwrap_or(&field.type_name)
            .to_owned()
    };

    let Some(entry) = map_entry(schema, field) else {
        return name(field);
    };

    let [key, value] = [1, 2].map(|number| entry.field(number).map(name).unwrap_or_default());
    format!("map<{key}, {value}>")
}

struct Comparison<'a> {
    reader: &'a Schema,
    writer: &'a Schema,
    effort: &'a mut Effort,
    /// The ids of a reader's and a writer's message.
    pending: VecDeque<(usize, usize)>,
    met: HashSet<(usize, usize)>,
    met_enums: HashSet<(usize, usize)>,
    found: Vec<Incompatibility>,
}

impl Comparison<'_> {
    fn report(&mut self, kind: &'static str, path: &str, problem: String, remedy: &str) {
        if self.found.len() < INCOMPATIBILITIES_MAX {
            self.found.push(Incompatibility {
                kind,
                path: path.to_owned(),
                problem,
                remedy: remedy.to_owned(),
            });
        }
    }

    fn enqueue(&mut self, reader_id: usize, writer_id: usize) {
        if self.met.insert((reader_id, writer_id)) {
            self.pending.push_back((reader_id, writer_id));
        }
    }

    fn files(&mut self) -> Result<(), TooComplex> {
        let reader = &self.reader.files[OWN_FILE];
        let writer = &self.writer.files[OWN_FILE];
        if reader.package != writer.package {
            let problem = format!(
                "The reader has the package \"{}\", and the writer \"{}\".",
                reader.package, writer.package
            );
            self.report(
                "PACKAGE_CHANGED",
                "package",
                problem,
                "Keep the package, or use another subject.",
            );
        }

        self.scopes(&reader.scope, &writer.scope)
    }

    fn scopes(&mut self, reader: &Scope, writer: &Scope) -> Result<(), TooComplex> {
        let mut by_name = HashMap::new();
        for id in &reader.messages {
            self.effort.step(0)?;
            by_name.insert(simple(&self.reader.messages[*id].full_name), *id);
        }

        for writer_id in &writer.messages {
            self.effort.step(0)?;

            let message = &self.writer.messages[*writer_id];
            // Entries are compared with their fields, whose names may change.
            if message.is_map_entry {
                continue;
            }

            if let Some(reader_id) = by_name.get(simple(&message.full_name)) {
                self.enqueue(*reader_id, *writer_id);
            } else {
                let path = local_name(self.writer, message);
                let problem =
                    format!("The writer has the message {path}, and the reader lacks it.");
                self.report(
                    "MESSAGE_REMOVED",
                    path,
                    problem,
                    "Keep the message in both, even if nothing uses it.",
                );
            }
        }

        Ok(())
    }

    fn messages(&mut self, reader: &Message, writer: &Message) -> Result<(), TooComplex> {
        let name = local_name(self.reader, reader);
        for field in &reader.fields {
            self.effort.step(0)?;

            let path = joined(name, &field.name);

            if let Some(written) = writer.field_named(&field.name)
                && written.number != field.number
                && !reserves(reader, written.number)
                && !reserves(writer, field.number)
            {
                let problem = format!(
                    "The field has the number {} in the reader, and {} in the writer.",
                    field.number, written.number
                );
                self.report(Incompatibility::VALUE_CHANGED, &path, problem, KEEP_NUMBERS);
            }

            if let Some(written) = writer.field(field.number) {
                self.fields(&path, field, written);
                self.enums(&path, field, written)?;
            } else if field.is_required {
                let problem = format!(
                    "The reader requires the field {}, and the writer lacks it.",
                    field.number
                );
                self.report(
                    "REQUIRED_FIELD_ADDED",
                    &path,
                    problem,
                    "Make the field optional, or have it in both.",
                );
            }
        }

        self.missing_fields(name, reader, writer)?;
        self.filled_oneofs(name, reader, writer)?;
        self.scopes(&reader.scope, &writer.scope)
    }

    fn missing_fields(
        &mut self,
        name: &str,
        reader: &Message,
        writer: &Message,
    ) -> Result<(), TooComplex> {
        // A oneof that is renamed is known by its other members.
        let is_in_oneof = |written: &&Field| {
            reader
                .field(written.number)
                .is_some_and(|it| it.oneof.is_some())
        };
        let shared = writer.fields.iter().filter(is_in_oneof);
        let by_member = shared.filter_map(|it| Some(&writer.oneofs[it.oneof?].name));
        let by_name = reader.oneofs.iter().map(|it| &it.name);
        let oneofs: HashSet<&String> = by_name.chain(by_member).collect();

        for field in &writer.fields {
            self.effort.step(0)?;

            if reader.field(field.number).is_some() {
                continue;
            }

            let path = joined(name, &field.name);
            let number = field.number;

            if field.is_required {
                let problem =
                    format!("The writer requires the field {number}, and the reader lacks it.");
                self.report(
                    "REQUIRED_FIELD_REMOVED",
                    &path,
                    problem,
                    "Keep the required field in both.",
                );
            }

            if let Some(oneof) = field
                .oneof
                .map(|it| &writer.oneofs[it].name)
                .filter(|it| oneofs.contains(it))
            {
                let problem = format!(
                    "The writer's oneof {oneof} has the field {number}, and the reader lacks it."
                );
                let remedy =
                    "Keep the field in both, and mark it as deprecated if it is no longer used.";
                self.report("ONEOF_FIELD_REMOVED", &path, problem, remedy);
            }
        }

        Ok(())
    }

    /// A oneof keeps one value, so its members must exclude each other for the writer, too.
    fn filled_oneofs(
        &mut self,
        name: &str,
        reader: &Message,
        writer: &Message,
    ) -> Result<(), TooComplex> {
        let mut written_members = vec![Vec::new(); reader.oneofs.len()];
        for field in &reader.fields {
            if let (Some(oneof), Some(written)) = (field.oneof, writer.field(field.number)) {
                written_members[oneof].push(written);
            }
        }

        for (oneof, members) in reader.oneofs.iter().zip(written_members) {
            self.effort.step(0)?;

            let Some((first, others)) = members.split_first() else {
                continue;
            };

            let Some(other) = others
                .iter()
                .find(|it| it.oneof.is_none() || it.oneof != first.oneof)
            else {
                continue;
            };

            let existed = members
                .iter()
                .filter_map(|it| it.oneof)
                .any(|it| writer.oneofs[it].name == oneof.name);
            let kind = if existed {
                "FIELD_MOVED_TO_EXISTING_ONEOF"
            } else {
                "MULTIPLE_FIELDS_MOVED_TO_ONEOF"
            };

            let problem = format!(
                "The writer may set both {} and {}, and the reader's oneof keeps only one of them.",
                first.name, other.name
            );
            let remedy = "Leave the fields outside the oneof, and give it new fields instead.";
            self.report(kind, &joined(name, &oneof.name), problem, remedy);
        }

        Ok(())
    }

    /// Compares the enums of two fields, or of the values of two maps.
    fn enums(&mut self, path: &str, reader: &Field, writer: &Field) -> Result<(), TooComplex> {
        let value_type = |schema, field: &Field| {
            let value = map_entry(schema, field).and_then(|entry| entry.field(2));
            value.map_or(field.kind, |value| value.kind)
        };
        let (Type::Enum(reader_id), Type::Enum(writer_id)) = (
            value_type(self.reader, reader),
            value_type(self.writer, writer),
        ) else {
            return Ok(());
        };
        if !self.met_enums.insert((reader_id, writer_id)) {
            return Ok(());
        }

        let read = self.reader.enumeration(reader_id);
        let written = self.writer.enumeration(writer_id);
        for value in &written.values {
            self.effort.step(0)?;

            if let Some(number) = read.number_of(&value.name).filter(|it| *it != value.number) {
                let problem = format!(
                    "The value {} has the number {number} in the reader, and {} in the writer.",
                    value.name, value.number
                );
                self.report(Incompatibility::VALUE_CHANGED, path, problem, KEEP_NUMBERS);
                break;
            }
        }

        Ok(())
    }

    fn fields(&mut self, path: &str, reader: &Field, writer: &Field) {
        let change = match (
            map_entry(self.reader, reader),
            map_entry(self.writer, writer),
        ) {
            (Some(reader), Some(writer)) => {
                let changes = [1, 2]
                    .map(|number| self.type_change(reader.field(number)?, writer.field(number)?));
                let changes = changes.into_iter().flatten();
                changes.min_by_key(|kind| *kind == Incompatibility::VALUE_CHANGED)
            }
            (None, None) => self.type_change(reader, writer),
            _ => Some("FIELD_KIND_CHANGED"),
        };

        let number = reader.number;

        if let Some(kind) = change {
            let read = type_text(self.reader, reader);
            let written = type_text(self.writer, writer);
            let problem = format!(
                "The field {number} has the type {read} in the reader, and {written} in the writer."
            );
            if kind != Incompatibility::VALUE_CHANGED {
                return self.report(kind, path, problem, NEW_NUMBER);
            }

            let problem = format!("{problem} The reader's does not hold all of these values.");
            self.report(kind, path, problem, KEEP_TYPE);
        } else if self.changes_default(reader, writer) {
            let problem = format!(
                "The field {number} has another default in the reader, which gets it from records without the field."
            );
            self.report(Incompatibility::VALUE_CHANGED, path, problem, KEEP_DEFAULT);
        }

        if let (Some(read), Some(written)) = (reader.label, writer.label)
            && read != written
            && reader.kind.is_packable()
        {
            let read = read.keyword();
            let written = written.keyword();
            let problem =
                format!("The field {number} is {read} in the reader, and {written} in the writer.");
            self.report("FIELD_NUMERIC_LABEL_CHANGED", path, problem, NEW_NUMBER);
        } else if writer.is_repeated() && !reader.is_repeated() {
            let problem =
                format!("The writer repeats the field {number}, and the reader keeps one value.");
            self.report(Incompatibility::VALUE_CHANGED, path, problem, KEEP_TYPE);
        }
    }

    /// Whether a record without the field means another value to the reader, because one of them declares a default.
    fn changes_default(&self, reader: &Field, writer: &Field) -> bool {
        if writer.is_required || (reader.default.is_none() && writer.default.is_none()) {
            return false;
        }

        let read = default_of(self.reader, reader);
        let written = default_of(self.writer, writer);
        let read = read.encode(self.reader, reader.kind);
        let written = written.encode(self.writer, writer.kind);

        read.zip(written)
            .is_some_and(|(read, written)| read != written)
    }

    /// The kind of incompatibility between two types. The contents of messages are compared later.
    fn type_change(&mut self, reader: &Field, writer: &Field) -> Option<&'static str> {
        match (reader.kind, writer.kind) {
            // Only the name is known of a type whose file is missing.
            (Type::Unknown, _) | (_, Type::Unknown) => (simple(&reader.type_name)
                != simple(&writer.type_name))
            .then_some("FIELD_NAMED_TYPE_CHANGED"),
            (Type::Message(reader_id), Type::Message(writer_id)) => {
                let read = local_name(self.reader, &self.reader.messages[reader_id]);
                if read != local_name(self.writer, &self.writer.messages[writer_id]) {
                    return Some("FIELD_NAMED_TYPE_CHANGED");
                }

                self.enqueue(reader_id, writer_id);
                None
            }
            (Type::Message(_), _) | (_, Type::Message(_)) => Some("FIELD_KIND_CHANGED"),
            (read, written) if scalar_group(read) != scalar_group(written) => {
                Some("FIELD_SCALAR_KIND_CHANGED")
            }
            (read, written) => (!holds(read, written)).then_some(Incompatibility::VALUE_CHANGED),
        }
    }
}
