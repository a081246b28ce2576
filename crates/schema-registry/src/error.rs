//! The errors of the API. Clients depend on their codes.

use dohle_client::ClientError;
use dohle_schemas::SchemaError;

/// The value of `error_code`. Its first three digits are the status of the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Code {
    BadRequest = 400,
    Unauthorized = 401,
    Forbidden = 40301,
    NoRoute = 404,
    NoSubject = 40401,
    NoVersion = 40402,
    NoSchema = 40403,
    SubjectSoftDeleted = 40404,
    SubjectNotSoftDeleted = 40405,
    VersionSoftDeleted = 40406,
    VersionNotSoftDeleted = 40407,
    NoSubjectConfig = 40408,
    NoSubjectMode = 40409,
    RequestTimeout = 408,
    Incompatible = 409,
    Unsupported = 422,
    InvalidSchema = 42201,
    InvalidVersion = 42202,
    InvalidCompatibility = 42203,
    InvalidMode = 42204,
    NotPermitted = 42205,
    Referenced = 42206,
    IdMismatch = 42207,
    InvalidSubject = 42208,
    TooLarge = 42209,
    TooManyRequests = 429,
    StoreFailed = 50001,
    StoreTimedOut = 50002,
}

impl Code {
    pub(crate) fn status(self) -> u16 {
        let code = self as u16;
        if code < 1000 { code } else { code / 100 }
    }

    pub(crate) fn because(self, message: impl Into<String>) -> ApiError {
        ApiError {
            code: self,
            message: message.into(),
        }
    }
}

/// The body of a response that reports an error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(crate) struct ApiError {
    pub(crate) code: Code,
    pub(crate) message: String,
}

impl ApiError {
    /// The caller has asked for something of Confluent's that we leave out.
    pub(crate) fn unsupported(feature: &str) -> Self {
        Code::Unsupported.because(format!(
            "Dohle's schema registry does not support {feature}."
        ))
    }

    /// Whether the request may succeed a moment later.
    pub(crate) fn is_temporary(&self) -> bool {
        self.code == Code::StoreTimedOut
    }
}

impl From<SchemaError> for ApiError {
    fn from(error: SchemaError) -> Self {
        let code = if matches!(error, SchemaError::TooLarge { .. }) {
            Code::TooLarge
        } else {
            Code::InvalidSchema
        };
        code.because(format!("Invalid schema: {error}"))
    }
}

impl From<ClientError> for ApiError {
    fn from(error: ClientError) -> Self {
        let message = error.message();
        if error.is_temporary() {
            Code::StoreTimedOut.because(format!("The registry's topic is not available: {message}"))
        } else {
            Code::StoreFailed.because(format!("The registry cannot use the cluster: {message}"))
        }
    }
}
