//! Errors in the settings of TLS.

use std::io;
use std::path::PathBuf;

use crate::principal_rules::MappingRuleError;
use crate::store_error::StoreError;
use crate::stream::reason;

/// Why settings cannot be used. The text is meant for the operator.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// The file of a store cannot be read.
    #[error("cannot read {}: {error}", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The system's error.
        error: io::Error,
    },
    /// The content of a store cannot be used.
    #[error("{store}: {reason}")]
    BadStore {
        /// The path of the file, or a description of the text.
        store: String,
        /// The problem.
        reason: StoreError,
    },
    /// The settings that name the stores cannot be read.
    #[error(transparent)]
    Settings(Box<dyn std::error::Error + Send + Sync>),
    /// A server has no private key.
    #[error("a TLS listener needs a key store")]
    NoKeys,
    /// A server requires certificates, and trusts none. Java would accept those of every public authority.
    #[error(
        "ssl.client.auth=required needs a trust store: set ssl.truststore.location to a file with the certificate that has signed \
         those of the clients"
    )]
    NoTrust,
    /// A client has no trust store, and the system has none either.
    #[error(
        "this system has no list of trusted certificates: set ssl.truststore.location to a store with the certificate that has signed \
         those of the servers"
    )]
    NoSystemRoots,
    /// None of the protocol versions is supported, or one is unknown.
    #[error("unsupported TLS protocol: {0}. Supported are TLSv1.2 and TLSv1.3")]
    Protocol(String),
    /// A cipher suite is unknown or not safe.
    #[error("unsupported cipher suite: {0}. Supported are {1}")]
    CipherSuite(String, String),
    /// New certificates have other names than the old ones.
    #[error("the names in the certificates of a listener must not change: {0}")]
    NameChange(NameChangeError),
    /// A client and a server do not accept each other.
    #[error("{}", reason(.0))]
    Handshake(rustls::Error),
    /// A host cannot be in a certificate.
    #[error("{0:?} is neither a host name nor an address")]
    Host(String),
    /// A rule of `ssl.principal.mapping.rules` is malformed.
    #[error("invalid rule for principals: {rules:?}: {reason}")]
    Rule {
        /// The text from this rule on.
        rules: String,
        /// The problem.
        reason: MappingRuleError,
    },
    /// The settings contradict each other.
    #[error("unusable TLS settings: {0}")]
    Unusable(#[from] rustls::Error),
}

/// How the new certificates of a listener differ from the old ones.
#[derive(Debug, thiserror::Error)]
#[expect(
    missing_docs,
    reason = "the messages explain the variants and their fields"
)]
pub enum NameChangeError {
    #[error("{new} keys instead of {old}")]
    KeyCount { old: usize, new: usize },
    #[error("{new} instead of {old}")]
    Subject { old: String, new: String },
    #[error("{0} is missing")]
    MissingAlternativeName(String),
}
