//! JSON Schema, in the drafts 4, 6, 7, 2019-09 and 2020-12.
//!
//! `$schema` chooses the draft. Without it, or if it names a custom meta-schema, the draft is 7. A `$ref`
//! leads into the document or into one of its references, and nothing is fetched.

mod address;
mod combinators;
mod comparison;
mod containers;
mod decimal;
mod fault;
mod keywords;
mod loader;
mod model;
mod patterns;
mod sample;
mod shape;
mod validation;

use crate::json::{Json, Quoted};
use crate::{Effort, Incompatibility, Reference, SchemaError, Strictness, TooComplex};
use model::Model;

/// A schema with its references.
#[derive(Debug)]
pub struct Schema {
    document: Json,
    /// The names and the canonical texts of the references, a line for each, sorted.
    reference_lines: String,
    model: Model,
}

impl Schema {
    pub(crate) fn parse(
        text: &str,
        references: &[Reference<'_>],
        strictness: Strictness,
    ) -> Result<Self, SchemaError> {
        let document = Json::parse(text)?;
        let mut referenced = Vec::new();
        for Reference { name, text } in references {
            let parsed = Json::parse(text.trim_start_matches('\u{feff}')).map_err(|error| {
                SchemaError::Invalid(format!("the reference {name:.200} is no JSON: {error}"))
            })?;
            referenced.push((*name, parsed));
        }

        let model = loader::load(&document, &referenced, strictness)?;
        let mut lines: Vec<_> = referenced
            .iter()
            .map(|(name, it)| format!("\n{}:{it}", Quoted(name)))
            .collect();
        lines.sort();

        Ok(Self {
            document,
            reference_lines: lines.concat(),
            model,
        })
    }

    pub(crate) fn canonical_text(&self) -> String {
        self.document.to_string()
    }

    pub(crate) fn normalized_text(&self) -> String {
        let mut document = self.document.clone();
        document.sort_members();
        document.to_string()
    }

    pub(crate) fn lookup_text(&self) -> String {
        let mut document = self.document.clone();
        decimal::respell_numbers(&mut document);
        format!("{document}{}", self.reference_lines)
    }

    pub(crate) fn incompatibilities(
        &self,
        writer: &Self,
        effort: &mut Effort,
    ) -> Result<Vec<Incompatibility>, TooComplex> {
        comparison::incompatibilities(&self.model, &writer.model, effort)
    }

    /// A value with the properties of the schema, for a person to edit. It may break a pattern or a condition.
    #[must_use]
    pub fn sample(&self) -> Json {
        sample::sample(&self.model)
    }

    /// Checks a value. `format` and the keywords for encoded content are annotations, and demand nothing.
    ///
    /// # Errors
    /// A message with the place in the value, as a JSON pointer, and the rule that it breaks. The message says "cannot
    /// be checked" if the check reaches a [limit](crate::limits), a pattern that needs backtracking, a dynamic
    /// reference with several possible targets, or a malformed keyword or dangling `$ref` of a stored schema.
    pub fn validate(&self, value: &Json) -> Result<(), String> {
        validation::validate(&self.model, value)
    }
}
