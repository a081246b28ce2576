//! Pairs each request with its API key and its response.

use crate::{ApiKey, Message};

/// The request of an API. All implementations are generated from the schema tables.
pub trait Request: Message + Clone + Send + Sync + 'static {
    /// The API key.
    const KEY: ApiKey;

    /// The message that answers this one.
    type Response: Message + Send + 'static;
}
