//! Parses a schema with the versions that it refers to.

use std::collections::HashSet;

use dohle_schemas::limits::REFERENCES_MAX;
use dohle_schemas::{Reference, Schema, SchemaError, SchemaType, Strictness};

use crate::content::Content;
use crate::error::{ApiError, Code};
use crate::state::{Entry, State};
use crate::subject::Subject;

/// A schema's direct and indirect references, each after those that it uses.
pub(crate) struct Dependencies<'a> {
    state: &'a State,
    references: Vec<Reference<'a>>,
    /// The references so far. A version may be known by several names.
    seen: HashSet<(&'a str, &'a Subject, i32)>,
}

impl<'a> Dependencies<'a> {
    /// The references of a schema of `subject`. They may be softly deleted.
    pub(crate) fn of(
        state: &'a State,
        subject: &Subject,
        content: &'a Content,
    ) -> Result<Self, ApiError> {
        let mut dependencies = Self {
            state,
            references: Vec::new(),
            seen: HashSet::new(),
        };
        dependencies.add(subject, content)?;

        Ok(dependencies)
    }

    fn add(&mut self, subject: &Subject, content: &'a Content) -> Result<(), ApiError> {
        for reference in &content.references {
            let target = Subject::within(subject.context(), &reference.subject);
            let entry = self.state.version(&target, reference.version);
            let entry = entry.ok_or_else(|| missing_reference(&target, reference.version))?;
            if !self
                .seen
                .insert((&reference.name, entry.subject, entry.number))
            {
                continue;
            }

            // This also limits the recursion.
            if self.seen.len() > REFERENCES_MAX {
                let unit = "direct and indirect references";
                return Err(SchemaError::TooLarge {
                    limit: REFERENCES_MAX,
                    unit,
                }
                .into());
            }

            let used = &entry.version.schema.content;
            self.add(entry.subject, used)?;
            self.references.push(Reference {
                name: &reference.name,
                text: &used.text,
            });
        }

        Ok(())
    }

    pub(crate) fn texts(&self) -> Vec<&'a str> {
        self.references
            .iter()
            .map(|reference| reference.text)
            .collect()
    }

    pub(crate) fn size_bytes(&self) -> usize {
        self.references
            .iter()
            .map(|reference| reference.text.len())
            .sum()
    }

    pub(crate) fn parse(
        &self,
        type_name: &str,
        text: &str,
        strictness: Strictness,
    ) -> Result<Schema, ApiError> {
        let schema_type = SchemaType::named(type_name).ok_or_else(|| {
            let message =
                format!("Invalid schema type {type_name:.50}: it must be AVRO, PROTOBUF or JSON.");
            Code::InvalidSchema.because(message)
        })?;

        Ok(Schema::parse(
            schema_type,
            text,
            &self.references,
            strictness,
        )?)
    }
}

pub(crate) fn missing_reference(subject: &Subject, version: i32) -> ApiError {
    let subject = subject.as_str();
    let message = format!(
        "Invalid schema: it refers to version {version} of '{subject:.300}', which does not exist."
    );
    Code::InvalidSchema.because(message)
}

/// Parses a version. Another registry may have accepted one that we cannot read.
pub(crate) fn parse_stored(state: &State, entry: Entry<'_>) -> Result<Schema, ApiError> {
    let content = &entry.version.schema.content;
    Dependencies::of(state, entry.subject, content)?.parse(
        &content.type_name,
        &content.text,
        Strictness::Stored,
    )
}

/// The normalized text of a schema of `subject`. `None` if it does not parse.
pub(crate) fn normalized_text(
    state: &State,
    subject: &Subject,
    content: &Content,
) -> Option<String> {
    let dependencies = Dependencies::of(state, subject, content).ok()?;
    Some(
        dependencies
            .parse(&content.type_name, &content.text, Strictness::Stored)
            .ok()?
            .normalized_text(),
    )
}
