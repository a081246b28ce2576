//! The HTTP client of OAuth, client telemetry, buckets and the console, and our [`server`]. Both speak HTTP/1.1.
//!
//! An [`HttpClient`] has the [`ClientSettings`] for one scheme. [`HttpClient::exchange`] reads a whole response within
//! its [`Limits`], and [`HttpClient::send`] streams both bodies.
//!
//! hyper does the protocol and keeps the connections. When a request finds none, this crate opens one (`connector.rs`),
//! through [`dohle_network::Connector`], our TLS and the proxies in `KAFKA_OPTS`, so that it behaves like all others
//! and works in a simulation.
//!
//! The caller decides which URLs are allowed, what a status means, whether to follow a redirection, and how long and
//! how large a response may be. No error contains a path, a query, a header or a body, because they may have secrets.

mod client;
mod connector;
mod error;
mod proxies;
pub mod server;
mod settings;
mod stream;
#[cfg(test)]
mod tests;

pub use client::{HttpClient, Limits};
pub use error::{HttpError, SettingsError};
pub use settings::{ClientSettings, port};
