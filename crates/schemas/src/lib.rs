//! Parses, prints and compares the schemas of a registry: Avro, Protobuf and JSON Schema.
//!
//! The crate does no I/O, and never follows an address in a schema. The caller passes the texts of all references.
//! Size, depth and the work of a comparison have [limits], so any text gets a quick answer.

pub mod avro;
mod comparison;
mod error;
pub mod json;
pub mod json_schema;
pub mod limits;
pub mod protobuf;
mod schema;

pub use comparison::{Effort, Incompatibility, TooComplex};
pub use error::SchemaError;
pub use schema::{Reference, Schema, SchemaType, Strictness};
