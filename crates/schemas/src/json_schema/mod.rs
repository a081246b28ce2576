//! JSON Schema.

use crate::{Effort, Incompatibility, Reference, SchemaError, Strictness, TooComplex};

/// A schema with its references.
#[derive(Debug)]
pub struct Schema(String);

impl Schema {
    pub(crate) fn parse(text: &str, _: &[Reference<'_>], _: Strictness) -> Result<Self, SchemaError> {
        Ok(Self(crate::json::Json::parse(text)?.to_string()))
    }

    pub(crate) fn canonical_text(&self) -> String {
        self.0.clone()
    }

    pub(crate) fn normalized_text(&self) -> String {
        self.0.clone()
    }

    pub(crate) fn lookup_text(&self) -> String {
        self.0.clone()
    }

    pub(crate) fn incompatibilities(&self, _: &Self, effort: &mut Effort) -> Result<Vec<Incompatibility>, TooComplex> {
        effort.step(0).map(|()| Vec::new())
    }
}
