//! The errors of settings and logins. None contains a key or a ticket.

use std::io;

use dohle_java_regex::SubstitutionError;

use crate::LOGIN_MODULE;
use crate::java_options::{FILE_PROPERTY, FILE_VARIABLE, KDC_PROPERTY, REALM_PROPERTY};
use crate::library::GssError;
use crate::principal_rules::RULES;
use crate::settings::SERVICE_NAME;

/// Why Kerberos cannot be used with some settings.
#[derive(Debug, thiserror::Error)]
#[expect(
    missing_docs,
    reason = "the messages explain the variants and their fields"
)]
pub enum KerberosError {
    #[error("GSSAPI needs the login module com.sun.security.auth.module.{LOGIN_MODULE}, not {0}")]
    OtherLoginModule(String),
    #[error("the login module needs useKeyTab=true with keyTab and principal")]
    NoKeytab,
    #[error(
        "the login module needs useTicketCache=true, or useKeyTab=true with keyTab and principal"
    )]
    NoCredentials,
    #[error("keyTab is missing, and krb5.conf cannot be read")]
    NoDefaultKeytab,
    #[error("cannot use the keytab {path} for {}: {error}", principal.as_deref().unwrap_or("any principal"))]
    UnusableKeytab {
        path: String,
        principal: Option<String>,
        error: GssError,
    },
    #[error(
        "No serviceName defined in either JAAS or Kafka config: set {SERVICE_NAME}, usually to kafka"
    )]
    NoServiceName,
    #[error("serviceName={option} in the login module conflicts with {SERVICE_NAME}={property}")]
    ConflictingServiceNames { option: String, property: String },
    #[error("{name}={value} is not a number from {min} to {max}")]
    InvalidNumber {
        name: String,
        value: String,
        min: String,
        max: String,
    },
    #[error("{name}={value} refers to a system property that is not set")]
    UnresolvedOption { name: String, value: String },
    #[error("{RULES}: invalid rule {rule}: {reason}")]
    InvalidRule { rule: String, reason: RuleError },
    #[error(
        "{RULES}={0} gives no client a name: write a rule, or DEFAULT with a default_realm in krb5.conf"
    )]
    NoRules(String),
    #[error("KAFKA_OPTS must have both -D{REALM_PROPERTY} and -D{KDC_PROPERTY}, or neither")]
    RealmWithoutKdc,
    #[error(
        "-D{REALM_PROPERTY} cannot be applied here: write the realm and its KDC into a krb5.conf"
    )]
    RealmNotApplied,
    #[error(
        "{0} has Java's syntax for krb5.conf, which cannot be translated here: mount /proc, or use MIT's syntax"
    )]
    NotTranslated(String),
    #[error("the library of MIT Kerberos cannot use {path} as its krb5.conf: {error}")]
    MalformedConfiguration { path: String, error: GssError },
    #[error("-D{FILE_PROPERTY} cannot be applied here: set {FILE_VARIABLE}={0}")]
    ConfigurationNotApplied(String),
    #[error("cannot read {path}, which {origin} names: {error}")]
    UnreadableConfiguration {
        path: String,
        origin: String,
        error: io::Error,
    },
    #[error(
        "{0} begins with a byte order mark, which the library of MIT Kerberos cannot read: save it as UTF-8 without one"
    )]
    ByteOrderMark(String),
    #[error(
        "GSSAPI needs the library of MIT Kerberos: install the package libgssapi-krb5-2 (Debian, Ubuntu) or krb5-libs \
         (Red Hat, Fedora). {0}"
    )]
    NoLibrary(&'static libloading::Error),
}

/// Why a rule of `sasl.kerberos.principal.to.local.rules` is malformed.
#[derive(Debug, thiserror::Error)]
#[expect(
    missing_docs,
    reason = "the messages explain the variants and their fields"
)]
pub enum RuleError {
    #[error("expected DEFAULT or RULE:[components:format](pattern)s/pattern/replacement/")]
    Syntax,
    #[error("a ) is missing; a rule cannot contain a comma")]
    UnclosedFilter,
    #[error(transparent)]
    Pattern(#[from] SubstitutionError),
    #[error("unexpected {0} at the end")]
    TrailingText(String),
    #[error("${digits} is none of $0 to ${components}")]
    UnknownParameter { digits: String, components: usize },
}

/// The rules give a principal no short name.
#[derive(Debug, thiserror::Error)]
#[error("{RULES} gives {principal} no name: {reason}")]
pub struct MappingError {
    pub(crate) principal: String,
    pub(crate) reason: MappingFailure,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum MappingFailure {
    #[error("it is neither name@REALM nor name/host@REALM")]
    OtherForm,
    #[error("no rule applies")]
    NoRule,
    /// Such a pattern might have matched, so no later rule may decide.
    #[error("a pattern takes too long")]
    SlowPattern,
    #[error("the result of a rule contains / or @")]
    Separator,
    #[error("the result of a rule is empty")]
    Empty,
}

/// Why this side has no ticket.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(
    missing_docs,
    reason = "the messages explain the variants and their fields"
)]
pub enum TicketError {
    #[error("the ticket cache has no valid ticket, so run kinit: {0}")]
    Cache(GssError),
    #[error("cannot log in as {principal} with the keytab {keytab}: {error}")]
    Keytab {
        principal: String,
        keytab: String,
        error: GssError,
    },
    #[error("cannot get a ticket for {service}/{host}: {error}")]
    Service {
        service: String,
        host: String,
        error: GssError,
    },
}

/// Whether a login that has got no ticket for a node may be repeated.
#[derive(Debug, thiserror::Error)]
pub enum InitiateError {
    /// The account has never worked, or the KDC does not know the node.
    #[error(transparent)]
    Fatal(TicketError),
    /// The account has worked before, so the KDC may come back, or another program may renew the ticket cache.
    #[error(transparent)]
    Transient(TicketError),
}

/// Why a listener does not accept a client.
#[derive(Debug, thiserror::Error)]
pub enum AcceptError {
    /// The token is not valid. The reason is for the log, since it may reveal the node's keys and names.
    #[error(transparent)]
    Invalid(TokenError),
    /// Another attempt may succeed, for example because the token has been mistaken for a replay.
    #[error(transparent)]
    Transient(TokenError),
    /// The client has proven its principal, but the rules give it no name. The client may learn the reason.
    #[error(transparent)]
    Unmapped(MappingError),
}

/// Why a token of a client has not passed.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    /// The library refuses the token.
    #[error(transparent)]
    Refused(GssError),
    /// The client with this principal wants Kerberos to protect its requests, which Kafka leaves to TLS.
    #[error("{0} asks for a security layer of SASL")]
    SecurityLayer(String),
    /// The node's keytab can no longer be used.
    #[error(transparent)]
    Keytab(KerberosError),
    /// A call of the system has failed.
    #[error("{0}; if the replay cache fails, set KRB5RCACHEDIR to a writable folder")]
    System(GssError),
}
