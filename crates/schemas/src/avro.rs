//! Avro, as Java's library reads, prints and compares it, because Confluent's registry is built on that.
//!
//! A schema is a list of [declarations](Declaration) that refer to each other by their indexes. So no chain of named
//! types, however long, becomes a chain of pointers.

mod compatibility;
mod defaults;
mod definitions;
mod logical_types;
mod model;
mod names;
mod numbers;
mod parser;
mod printer;
mod values;

pub use defaults::DefaultValue;
pub use model::{Declaration, Enum, Field, Record, Type};

use crate::{Reference, SchemaError, Strictness};

/// A schema with its references.
#[derive(Debug)]
pub struct Schema {
    declarations: Vec<Declaration>,
    root: usize,
}

impl Schema {
    pub(crate) fn parse(
        text: &str,
        references: &[Reference<'_>],
        strictness: Strictness,
    ) -> Result<Self, SchemaError> {
        parser::parse(text, references, strictness)
    }

    /// The index of the type that the schema describes.
    #[must_use]
    pub fn root(&self) -> usize {
        self.root
    }

    /// All types of the schema and of its references, in the order of their indexes.
    #[must_use]
    pub fn declarations(&self) -> &[Declaration] {
        &self.declarations
    }

    /// The index of the definition that an index stands for. It differs for a [`Type::Reference`].
    ///
    /// # Panics
    /// If the index is not from this schema.
    #[must_use]
    pub fn resolve(&self, index: usize) -> usize {
        match self.declarations[index].kind {
            Type::Reference(target) => target,
            _ => index,
        }
    }

    /// The definition that an index stands for, which is never a [`Type::Reference`].
    ///
    /// # Panics
    /// If the index is not from this schema.
    #[must_use]
    pub fn definition(&self, index: usize) -> &Declaration {
        &self.declarations[self.resolve(index)]
    }

    pub(crate) fn canonical_text(&self) -> String {
        printer::canonical_text(self)
    }

    pub(crate) fn normalized_text(&self) -> String {
        printer::normalized_text(self)
    }

    pub(crate) fn lookup_text(&self) -> String {
        printer::lookup_text(self)
    }
}
