//! TLS for connections, as Apache Kafka's brokers and clients speak it.
//!
//! [`ServerTls`] and [`ClientTls`] wrap a [`ByteStream`](dohle_network::ByteStream) in another one that encrypts. Both
//! are made from [`TlsOptions`], and read keys and certificates from the formats that Java's tools write. This crate
//! opens no connections, and knows nothing of the requests in them.
//!
//! Whatever runs for long is made with `renewing`. It then follows its files (`renewal.rs`), and [`stores_in_use`] says
//! when its certificates end.
//!
//! # The way of a connection
//! A [`TlsAcceptor`] wraps each stream that its listener accepts. The handshake runs in the connection's task, when
//! the stream is first polled (`stream.rs`). rustls speaks the protocol, and asks `trust.rs` about the peer's
//! certificate, for which `path.rs` finds a certification path. [`PrincipalRules`] then turn the name in a client's
//! certificate into its principal.
//!
//! # Which certificates are accepted
//! Both ends decide as Java does where that is safe:
//! - A certificate that is itself in the trust store is accepted as it is, whatever it says about its use or its dates.
//! - Any other needs a valid certification path (RFC 5280). It may be of X.509 version 1, which `openssl x509 -req`
//!   makes unless it is given extensions.
//! - A host is compared with the common name only if the certificate has no alternative name for hosts.
//!
//! Unlike Java, no version below TLS 1.2 is spoken, no cipher suite without forward secrecy, RSA keys have at least
//! 2048 bits, and signatures with SHA-1, DSA or the curve P-521 are not accepted.

mod acceptor;
mod ber;
mod certified_hosts;
mod certified_keys;
mod cipher_suites;
mod client_options;
mod distinguished_name;
mod endpoint;
mod error;
mod host_name;
mod jks;
mod options;
mod path;
mod pem;
mod pkcs12;
mod principal_rules;
mod renewal;
mod signatures;
mod signing_key;
mod store_error;
mod stores;
mod stream;
#[cfg(test)]
mod tests;
mod trust;
mod validity;
mod verifiers;

pub use acceptor::TlsAcceptor;
pub use certified_hosts::CertifiedHosts;
pub use endpoint::{
    ClientTls, ServerTls, check_client_certificate, check_server_certificate, try_handshake,
};
pub use error::{NameChangeError, TlsError};
pub use options::{ClientAuth, NameChanges, Store, TlsOptions};
pub use principal_rules::{MappingRuleError, PrincipalRules};
pub use renewal::{StoreVersion, TlsSettings, stores_in_use};
pub use signing_key::{SigningError, SigningKey};
pub use store_error::{JksError, PemError, Pkcs12Error, StoreError};
pub use validity::StoreValidity;
