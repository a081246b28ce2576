//! Kafka's wire protocol: frames, headers, generated messages and records, and record batches.
//!
//! The [`messages`] of all APIs and the [`records`] of the metadata log and of internal topics are generated at build
//! time from the tables in `schema/` (see `build.rs`). Each implements [`Message`], which decodes from a [`Reader`] and
//! encodes to a [`Writer`]. [`Request`] pairs a request with its [`ApiKey`] and its response.
//!
//! # The way of one request
//! [`header::RequestHeader`] decodes the start of a frame, which names the API and the version of the body. The body is
//! decoded in that version, and the response is encoded in it after [`header::encode_response_header`].
//!
//! Produce and Fetch carry record batches, so they also have hand-written codecs that avoid copying.
//! [`produce::ProduceView`] leaves the batches in the frame, [`validation`] checks them without building their records,
//! and [`fetch::FetchEncoder`] writes only what stands between the records of a response. [`record_batch`] has the
//! format of a batch.
//!
//! # What this crate may not do
//! It uses no socket, file or clock. A frame is untrusted until it is decoded: decoding must not panic or hang, and
//! must not reserve more memory than the remaining bytes could fill.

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
