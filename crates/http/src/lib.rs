//! The HTTP client of OAuth, client telemetry and the console, and our [`server`]. Both speak HTTP/1.1.
//!
//! hyper does the protocol and keeps the connections. This crate opens them, through [`dohle_network::Connector`], our
//! TLS and the proxies in `KAFKA_OPTS`, so that they behave like all others and work in a simulation.
//!
//! The caller decides which URLs are allowed, what a status means, whether to follow a redirection, and how long and
//! how large a response may be.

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
