//! Converts between Avro's binary encoding and JSON, with the schema of the writer.
//!
//! A few bytes of Avro can stand for billions of values, and libraries build all values before they return one. This
//! reader writes each value as it goes, and stops at the limit of the text.

mod decimal;
mod encoder;
mod presentation;
mod sample;
mod temporal;
#[cfg(test)]
mod tests;
mod values;

pub(crate) use encoder::encode;
pub(crate) use presentation::Schema;
pub(crate) use sample::sample;
pub(crate) use values::write;
