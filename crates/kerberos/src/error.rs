//! The errors of settings and logins. None contains a key or a ticket.

/// Why Kerberos cannot be used with some settings, or why this side cannot log in.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct KerberosError(pub(crate) String);

/// Why this side has no ticket for a node.
#[derive(Debug, thiserror::Error)]
pub enum InitiateError {
    /// The account has never worked, or the KDC does not know the node.
    #[error(transparent)]
    Fatal(KerberosError),
    /// The account has worked before, so the KDC may come back, or another program may renew the ticket cache.
    #[error(transparent)]
    Transient(KerberosError),
}

/// Why a listener does not accept a client.
#[derive(Debug, thiserror::Error)]
pub enum AcceptError {
    /// The token is not valid. The reason is for the log, since it may reveal the node's keys and names.
    #[error("{0}")]
    Invalid(String),
    /// Another attempt may succeed, for example because the token has been taken for a replay.
    #[error("{0}")]
    Transient(String),
    /// The client has proven its principal, but the rules give it no name. The client may learn the reason.
    #[error("{0}")]
    Unmapped(String),
}
