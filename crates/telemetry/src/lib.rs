//! Client telemetry (KIP-714): tells clients which of their metrics to push, and passes these on to an OTLP/HTTP
//! collector.
//!
//! [`ClientTelemetry`] owns the state of the client instances, and a bounded queue from which one task exports.
//!
//! # The way of a push
//! 1. A client asks for its subscription, which is the union of those that match it (`subscriptions`).
//! 2. Its push is checked against the interval and the subscription, and then against OpenTelemetry's schema.
//! 3. The metrics get the client's labels (`otlp`), and join the queue. The client is answered at that point.
//! 4. The task sends them to the collector in batches, and repeats what OTLP lets it repeat (`export`, `collector`).
//!
//! # What it may not do
//! No request waits for the collector, and no metric is changed apart from its labels. The rules for subscriptions and
//! requests are pure.

mod client;
mod collector;
mod export;
mod instance;
pub mod otlp;
mod schema;
mod service;
mod settings;
mod subscriptions;

pub use client::Client;
pub use service::{ClientTelemetry, Statistics};
pub use settings::SettingsError;
