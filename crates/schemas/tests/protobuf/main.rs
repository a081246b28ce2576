//! Protobuf schemas through the interface of the crate.

#![expect(clippy::unwrap_used, reason = "a failure ends the test")]

mod compatibility;
mod identity;
mod refusals;

use dohle_schemas::{Schema, SchemaError, SchemaType, Strictness, protobuf};

fn parse(text: &str, strictness: Strictness) -> Result<Schema, SchemaError> {
    Schema::parse(SchemaType::Protobuf, text, &[], strictness)
}

fn new(text: &str) -> Schema {
    parse(text, Strictness::New)
        .map_err(|error| format!("{error}: {text}"))
        .unwrap()
}

fn proto3(declarations: &str) -> String {
    format!("syntax = \"proto3\"; {declarations}")
}

fn model(schema: &Schema) -> &protobuf::Schema {
    let Schema::Protobuf(model) = schema else {
        panic!("{schema:?}")
    };
    model
}

fn serialized(schema: &Schema) -> String {
    model(schema).serialized()
}
