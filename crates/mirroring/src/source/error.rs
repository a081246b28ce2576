//! Why the source has not done what it was asked.

use std::io::ErrorKind;

use dohle_model::BrokerId;
use dohle_network::{CallError, LoginError};
use dohle_protocol::ErrorCode;

use super::security::Protection;

const REASON_CHARACTERS_MAX: usize = 600;

/// Why a request to the source has no result. A message is a single short line without secrets.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SourceError {
    /// This broker cannot use the security settings, or the files that they name.
    #[error("{0}")]
    Settings(String),
    /// There is no connection, or it has ended or fallen silent.
    #[error("{0}")]
    Unreachable(String),
    /// The login has failed, now or a short time ago.
    #[error("{0}")]
    Login(String),
    /// The broker has no version of the API that could be used. Nothing was sent.
    #[error("{0}")]
    Unsupported(String),
    /// The response cannot be decoded, or exceeds a limit.
    #[error("a response of the source cannot be used: {0}")]
    Malformed(String),
    /// The response has more bytes than this node ever takes, and has ended its connection.
    #[error("{0}")]
    TooLarge(String),
    /// The response has this error code.
    #[error("the source answers {}", error_name(*.0))]
    Refused(i16),
    /// The metadata of the source does not list this broker.
    #[error("broker {0} of the source is not available")]
    UnknownBroker(BrokerId),
    /// The address leads to another cluster than the source.
    #[error(
        "{address} belongs to the cluster {found}, but the source has the cluster id {expected}"
    )]
    OtherCluster {
        /// The host and port.
        address: String,
        /// The cluster id that the broker at this address reports.
        found: String,
        /// The id of the source.
        expected: String,
    },
}

fn error_name(code: i16) -> String {
    ErrorCode::from_code(code).map_or_else(
        || format!("with the error {code}"),
        |error| error.name().to_owned(),
    )
}

impl SourceError {
    /// Checks the error code of a response.
    pub(crate) fn check(code: i16) -> Result<(), Self> {
        if code == ErrorCode::None.code() {
            Ok(())
        } else {
            Err(Self::Refused(code))
        }
    }

    pub(super) fn of_call(error: &CallError, address: &str, protection: &dyn Protection) -> Self {
        let reason = single_line(&protection.redact(&error.to_string()));

        match error {
            CallError::Login(LoginError::Handshake { code, .. })
                if *code == ErrorCode::IllegalSaslState.code() =>
            {
                Self::Login(format!(
                    "{address} expects no SASL: set security.protocol to PLAINTEXT or SSL"
                ))
            }
            CallError::Login(_) => Self::Login(format!("cannot log in at {address}: {reason}")),
            CallError::Unsupported(_) => Self::Unsupported(format!("{address}: {reason}")),
            CallError::Malformed(_) => Self::Malformed(format!("{address}: {reason}")),
            CallError::Closed(cause) if cause.kind() == ErrorKind::InvalidData => {
                Self::Unreachable(format!("{address} does not agree on TLS: {reason}"))
            }
            CallError::Closed(cause) if cause.kind() == ErrorKind::FileTooLarge => {
                Self::TooLarge(format!("{address}: {cause}"))
            }
            _ => Self::Unreachable(format!("{address}: {reason}")),
        }
    }
}

/// The beginning of a text, in one line.
pub(super) fn single_line(text: &str) -> String {
    text.chars()
        .take(REASON_CHARACTERS_MAX)
        .map(|it| if it.is_control() { ' ' } else { it })
        .collect()
}
