//! The errors of settings and requests. No text contains a path, a query, a header or a body, because they may have
//! secrets.

use std::error::Error;

use dohle_tls::TlsError;
use hyper_util::client::legacy;

/// Why the settings of a client cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    /// The port of a proxy cannot be parsed.
    #[error("{property} in KAFKA_OPTS is no port: {value}")]
    InvalidProxyPort {
        /// The system property.
        property: String,
        /// The property's value.
        value: String,
    },
    /// A URL with this scheme would need a proxy for SOCKS.
    #[error("socksProxyHost in KAFKA_OPTS is not supported: remove it, or set {0}.proxyHost")]
    SocksProxy(String),
    /// The settings for HTTPS cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
}

/// Why a request has no complete response.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    /// The URL or a header cannot be sent.
    #[error(transparent)]
    Malformed(#[from] hyper::http::Error),
    /// The URL has another scheme than the one for which the client has its settings.
    #[error("the URL does not start with {0}://")]
    OtherScheme(&'static str),
    /// There is no connection, so the server has not seen the request.
    #[error("{}", cause(.0))]
    Connect(legacy::Error),
    /// The connection has failed before the head of a response, or that is malformed. The server may have seen the
    /// request.
    #[error("{}", cause(.0))]
    NoResponse(legacy::Error),
    /// The body of the response has broken off, or is malformed.
    #[error("{}", with_cause(.0))]
    Body(hyper::Error),
    /// The response has taken longer than [`Limits::time`](crate::Limits::time).
    #[error("timed out")]
    TimedOut,
    /// The body of the response has more than this number of bytes.
    #[error("length limit exceeded: the response has more than {0} bytes")]
    TooLong(usize),
}

/// The text of the pool's own error names only the step that has failed.
fn cause(error: &legacy::Error) -> String {
    match error.source() {
        Some(cause) => cause
            .downcast_ref()
            .map_or_else(|| cause.to_string(), with_cause),
        None => error.to_string(),
    }
}

/// hyper's text for every error of the network or of TLS is "connection error".
fn with_cause(error: &hyper::Error) -> String {
    error
        .source()
        .map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}"))
}
