//! Reads Protobuf messages, with a schema or without one.
//!
//! Unlike a compiler of schemas, this module needs only the names, numbers, types and presence of fields. So it
//! accepts every edition and option, and does without imports that a registry leaves out.

mod built_in;
mod declarations;
mod descriptor;
mod schema;
mod source;
mod values;
pub(crate) mod wire;

pub(crate) use schema::Schema;
pub(crate) use values::{write, write_without_schema};
pub(crate) use wire::is_likely_message;
