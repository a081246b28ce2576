//! Parses, prints and compares the schemas of a registry: Avro, Protobuf and JSON Schema.
//!
//! [`Schema::parse`] reads the text of a schema of a [`SchemaType`], with its [`Reference`]s. Its [`Strictness`] says
//! whether the schema is new and must keep all rules, or is stored already. A registry then stores the
//! [canonical text](Schema::canonical_text), finds equal schemas by the [lookup text](Schema::lookup_text), and asks
//! for the [incompatibilities](Schema::incompatibilities) with other versions. The modules [`avro`] and [`protobuf`]
//! expose the declarations that a decoder of records needs, and [`json_schema`] validates values.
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
