//! Kafka's wire protocol: frames, headers, generated messages and records, and record batches.
//!
//! Messages and records are generated at build time from the tables in `schema/` (see `build.rs`). Produce and Fetch
//! carry record batches, so they also have hand-written codecs that avoid copying.

pub mod api_key;
mod batch_builder;
pub mod compression;
pub mod error_code;
pub mod fetch;
mod gzip_reader;
pub mod header;
mod lz4_reader;
#[cfg(test)]
mod message_checks;
pub mod messages;
pub mod mirrors;
mod node_endpoint;
mod out_of_sync_cause;
pub mod produce;
pub mod rebalances;
pub mod record_batch;
pub mod record_filter;
mod record_walk;
pub mod records;
mod refusal_cause;
mod request;
pub mod share_groups;
pub mod stored_batch;
pub mod transactions;
pub mod validation;
pub mod wire;

pub use api_key::{ApiKey, VersionRange};
pub use error_code::ErrorCode;
pub use node_endpoint::NodeEndpoint;
pub use out_of_sync_cause::OutOfSyncCause;
pub use refusal_cause::RefusalCause;
pub use request::Request;
pub use wire::{DecodeError, Message, Reader, Writer};
