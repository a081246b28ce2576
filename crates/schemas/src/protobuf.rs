//! Protobuf: `.proto` files of proto2, proto3 and the editions, as text or as a `FileDescriptorProto` in Base64.
//!
//! Both forms are read into the same declarations, whose names are then resolved. So either form can be written from
//! the other one.

mod built_in;
mod compatibility;
mod constant;
mod descriptor_reader;
mod descriptor_writer;
mod indexes;
mod linker;
mod model;
mod names;
mod option_printer;
mod option_source;
mod options;
mod printer;
mod source;
mod tokens;
mod types;
mod validation;

pub use dohle_protobuf_wire as wire;

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

pub use built_in::text as built_in_file;
pub use model::{Enum, Field, Message, Schema};
pub use names::camel_case;
pub use types::Type;

use self::descriptor_writer::Placeholders;
use self::model::OWN_FILE;
use self::printer::Style;
use crate::limits::TEXT_BYTES_MAX;
use crate::{Effort, Incompatibility, Reference, SchemaError, Strictness, TooComplex};

impl Schema {
    pub(crate) fn parse(
        text: &str,
        references: &[Reference<'_>],
        strictness: Strictness,
    ) -> Result<Self, SchemaError> {
        if text.trim().is_empty() && strictness != Strictness::Stored {
            return Err(SchemaError::Invalid("the schema is empty".to_owned()));
        }

        let schema = linker::link(text, references)?;

        if strictness != Strictness::Stored {
            validation::check(&schema)?;
            schema.check_printed_texts()?;
        }

        Ok(schema)
    }

    /// A registry stores a printed text, and must be able to read it again. But that may be longer than the original,
    /// and a descriptor may use a keyword as a name.
    fn check_printed_texts(&self) -> Result<(), SchemaError> {
        for text in [self.canonical_text(), self.normalized_text()] {
            if text.len() > TEXT_BYTES_MAX {
                return Err(SchemaError::TooLarge {
                    limit: TEXT_BYTES_MAX,
                    unit: "bytes when it is printed",
                });
            }

            source::parse(&mut Self::default(), &text).map_err(|error| {
                SchemaError::Invalid(format!("the schema cannot be printed as text: {error}"))
            })?;
        }

        Ok(())
    }

    pub(crate) fn canonical_text(&self) -> String {
        printer::print(self, OWN_FILE, Style::Canonical)
    }

    pub(crate) fn normalized_text(&self) -> String {
        printer::print(self, OWN_FILE, Style::Normalized)
    }

    /// The normalized text with a `map<>` for each map, for a producer that does not count the entries which it has
    /// sent. `None` if no index depends on that.
    #[must_use]
    pub fn folded_text(&self) -> Option<String> {
        self.declares_shifting_entry()
            .then(|| printer::print(self, OWN_FILE, Style::Folded))
    }

    /// The canonical text with a `map<>` for each map, because parsers like `protoc` refuse a declared entry. `None` if
    /// the canonical text has none. Check [its indexes](Self::has_indexes_of), because a text cannot have every order
    /// of a descriptor.
    #[must_use]
    pub fn source_text(&self) -> Option<String> {
        self.declares_shifting_entry()
            .then(|| printer::print(self, OWN_FILE, Style::Source))
    }

    /// The canonical text with all nested messages before the maps, so that it does not matter whether entries count.
    #[must_use]
    pub fn text_with_messages_first(&self) -> String {
        printer::print(self, OWN_FILE, Style::MessagesFirst)
    }

    /// Whether the schema declares the entry of a map, which no file does that `protoc` has read.
    #[must_use]
    pub fn declares_entry(&self) -> bool {
        let mut own = self.messages.iter().filter(|it| it.file == OWN_FILE);
        own.any(|it| it.is_map_entry && !it.is_implicit)
    }

    /// Whether the schema declares the entry of a map before another message, as serializers send it.
    #[must_use]
    pub fn declares_shifting_entry(&self) -> bool {
        let mut own = self.messages.iter().filter(|it| it.file == OWN_FILE);
        own.any(|it| it.shifts_indexes && !it.is_implicit)
    }

    /// Whether the schema came as a descriptor, and not as text.
    #[must_use]
    pub fn is_descriptor(&self) -> bool {
        self.files[OWN_FILE].is_descriptor
    }

    /// The [lookup text](crate::Schema::lookup_text) of what Confluent's registry makes of the schema's descriptor. It
    /// drops custom options, some standard ones, and the mark of a weak import.
    #[must_use]
    pub fn reduced_lookup_text(&self) -> String {
        self.with_references(Style::Reduced)
    }

    pub(crate) fn lookup_text(&self) -> String {
        self.with_references(Style::Lookup)
    }

    /// The schema's own file in a style, and the names of its references.
    fn with_references(&self, style: Style) -> String {
        // Some clients register Google's files as references, and others rely on the built-in ones.
        let names: BTreeSet<&str> = self.files[OWN_FILE + 1..]
            .iter()
            .map(|file| file.name.as_str())
            .filter(|name| built_in::text(name).is_none())
            .collect();

        let own = printer::print(self, OWN_FILE, style);
        let parts: Vec<&str> = [own.as_str()].into_iter().chain(names).collect();
        parts.join("\0")
    }

    /// The `FileDescriptorProto` in Base64, which clients ask for with `format=serialized`.
    ///
    /// It leaves out options whose declarations are missing, which have no number, and imports whose files are
    /// missing, which a client could not load.
    #[must_use]
    pub fn serialized(&self) -> String {
        STANDARD.encode(descriptor_writer::write(self, Placeholders::None))
    }

    /// Like [`Self::serialized`], for a reader that never counts the entries of maps. Each entry that precedes another
    /// message is followed by an empty one, which takes its place.
    #[must_use]
    pub fn serialized_with_placeholders(&self) -> String {
        STANDARD.encode(descriptor_writer::write(self, Placeholders::ForEntries))
    }

    pub(crate) fn incompatibilities(
        &self,
        writer: &Self,
        effort: &mut Effort,
    ) -> Result<Vec<Incompatibility>, TooComplex> {
        compatibility::compare(self, writer, effort)
    }
}
