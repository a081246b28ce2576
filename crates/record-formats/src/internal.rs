//! The records that Kafka itself writes, as JSON: those of the coordinators, of the metadata, and of control batches.

mod coordinator;
mod schemas;

pub(crate) use coordinator::json;
pub use coordinator::{CoordinatorLog, RecordType};
pub use schemas::{Embedded, RecordSchema};
