//! JSON Schema: what is read, what is compatible, and which values are valid.

#![cfg(test)]

mod compatibility;
mod limits;
mod parsing;
mod properties;
mod samples;
mod validation;

use dohle_schemas::json::Json;
use dohle_schemas::{
    Effort, Incompatibility, Reference, Schema, SchemaError, SchemaType, Strictness,
};

const DRAFT_4: &str = "'$schema':'http://json-schema.org/draft-04/schema#'";
const DRAFT_2019: &str = "'$schema':'https://json-schema.org/draft/2019-09/schema'";
const DRAFT_2020: &str = "'$schema':'https://json-schema.org/draft/2020-12/schema'";

/// The tests write single quotes, which need no escapes.
fn json(text: &str) -> String {
    text.replace('\'', "\"")
}

fn parse_with(
    text: &str,
    references: &[(&str, &str)],
    strictness: Strictness,
) -> Result<Schema, SchemaError> {
    let texts: Vec<_> = references
        .iter()
        .map(|(name, text)| (*name, json(text)))
        .collect();
    let references: Vec<_> = texts
        .iter()
        .map(|(name, text)| Reference { name, text })
        .collect();
    Schema::parse(SchemaType::Json, &json(text), &references, strictness)
}

#[track_caller]
fn schema(text: &str) -> Schema {
    parse_with(text, &[], Strictness::New).unwrap()
}

/// What speaks against a change from `old` to `new` at the level `BACKWARD`.
#[track_caller]
fn faults(old: &str, new: &str) -> Vec<Incompatibility> {
    schema(new)
        .incompatibilities(&schema(old), &mut Effort::default())
        .unwrap()
}

fn validate(schema: &Schema, value: &str) -> Result<(), String> {
    let Schema::Json(schema) = schema else {
        panic!("the schema has another type")
    };
    schema.validate(&Json::parse(&json(value)).unwrap())
}
