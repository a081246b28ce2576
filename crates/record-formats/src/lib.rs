//! Turns the keys, values and headers of records into text.
//!
//! [`decode`] detects the [`Format`] of a [`Payload`], or applies the one that it is given. It never fails: bytes that
//! do not fit come back in another format, with the reason in their [`Decoded`]. No integer passes through a float. The
//! time and the memory of a decoder are linear in the size of its input and in the limit on its output, whatever the
//! bytes and their schema say.
//!
//! The crate fetches nothing. If [`Payload::schema_id`] names a schema, the caller gets it from the registry and passes
//! it in. With that, [`Schema::encode`] also turns the JSON of a value back into a payload.

mod avro;
mod decoding;
mod detection;
mod encoding;
mod error;
mod format;
mod framing;
pub mod internal;
pub mod java;
pub mod json;
mod output;
mod payload;
mod protobuf;
mod sample;
mod schema;
#[cfg(test)]
mod tests;
mod varint;

pub use decoding::{Decoded, decode};
pub use dohle_schemas::{Reference, SchemaError, SchemaType};
pub use error::{EncodeError, FormatError};
pub use format::Format;
pub use framing::SchemaId;
pub use payload::{Header, Part, Payload};
pub use schema::{Schema, SchemaLookup};
