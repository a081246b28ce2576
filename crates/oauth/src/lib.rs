//! SASL OAUTHBEARER (KIP-255, KIP-768) with Kafka's settings: a [`Validator`] for listeners, and a [`TokenSource`] for
//! nodes and tools that log in.
//!
//! # The way of a login
//! [`TokenSource::message`] makes the client's message from its current token. The node passes it to
//! [`Validator::validate`], which checks the claims (`claims.rs`) and the signature (`keys.rs`), and returns a
//! [`ValidatedToken`] with the user and the lifetime of the session.
//!
//! Keys and tokens are fetched by tasks of their own. A login waits for them only if it cannot do with the previous
//! ones, so a slow service delays no other connection.
//!
//! # What this crate may not do
//! No error or log line contains a token or a secret. The network, the disk and the clock come from an
//! [`OAuthContext`], so that a simulation can replace them.

mod assertion;
#[cfg(test)]
mod assertion_tests;
mod claims;
mod endpoint;
mod error;
mod grant;
mod jwt;
mod keys;
mod plain_urls;
#[cfg(test)]
mod provider_tests;
mod refreshed;
mod sasl;
mod settings;
#[cfg(test)]
mod tests;
mod token_source;
mod unsigned;
mod validator;

pub use claims::{TokenError, ValidatedToken, ValidationError};
pub use endpoint::OAuthContext;
pub use error::{AssertionError, FetchError, RedirectionError, RefreshError, SettingsError};
pub use keys::KeyError;
pub use plain_urls::{check_keys_url, check_token_url};
pub use sasl::encode as encode_token;
pub use settings::Settings;
pub use token_source::TokenSource;
pub use validator::Validator;

/// The name of the mechanism.
pub const MECHANISM: &str = dohle_security::SaslMechanism::OAuthBearer.name();
