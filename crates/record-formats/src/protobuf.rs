//! Reads Protobuf messages, with a schema or without one, and writes them from their JSON.

mod encoding;
mod sample;
mod shape;
#[cfg(test)]
mod tests;
mod values;
mod well_known;
pub(crate) mod wire;

pub(crate) use dohle_schemas::protobuf::Schema;
pub(crate) use encoding::{encode, with_indexes};
pub(crate) use sample::sample;
pub(crate) use values::{write, write_without_schema};
pub(crate) use wire::is_likely_message;
