//! SASL GSSAPI (RFC 4752) with Kafka's settings: an [`Acceptor`] for listeners, and an [`Initiator`] for nodes and
//! tools that log in.
//!
//! MIT's library speaks Kerberos and does all cryptography. It is loaded when the first of the two is created, so a
//! process without Kerberos does not need it. `docs/decisions/kerberos.md` gives the reasons. During a login, the calls
//! that use a keytab, a cache or the KDC run in a pool of threads.
//!
//! # The way of a login
//! [`Initiator::begin`] gets a ticket for the node, and makes the first token. The node passes each token to
//! [`Acceptor::evaluate`], which needs the keytab but never the KDC, and returns the next [`Step`]. In the end,
//! [`PrincipalRules`] give the client its short name.
//!
//! # What this crate may not do
//! Only `library.rs` has `unsafe` code. No error contains a key or a ticket. Kerberos does not protect requests: as in
//! Kafka, that is left to TLS.

mod acceptor;
mod configuration;
mod error;
mod host_names;
mod initiator;
mod java_options;
mod keytab;
#[expect(unsafe_code, reason = "calls a C library")]
mod library;
mod principal_rules;
mod rejections;
mod renewal;
mod settings;
mod translation;

pub use acceptor::{AcceptedContext, Acceptor, Step};
pub use error::{
    AcceptError, InitiateError, KerberosError, MappingError, RuleError, TicketError, TokenError,
};
pub use host_names::canonical_names;
pub use initiator::Initiator;
pub use java_options::apply_java_options;
pub use library::GssError;
pub use principal_rules::PrincipalRules;
pub use settings::Settings;

/// The name of the mechanism.
pub const MECHANISM: &str = dohle_security::SaslMechanism::Gssapi.name();

/// The last part of the class name of the mechanism's login module.
pub const LOGIN_MODULE: &str = "Krb5LoginModule";

/// The library's code for error 0 of RFC 4120.
const PROTOCOL_ERRORS: i32 = -1_765_328_384;

/// The bit for "no security layer", and a maximum message size of 0. Kafka leaves the protection of requests to TLS.
const NO_SECURITY_LAYER: [u8; 4] = [1, 0, 0, 0];
