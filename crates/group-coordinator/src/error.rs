//! Errors that have a message for the client.

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::ConsumerGroupHeartbeatResponse;

/// An error code with Kafka's message, which clients show to their users.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupError {
    /// The error code of a response.
    pub code: ErrorCode,
    /// The message, if the response has one.
    pub message: Option<String>,
}

impl GroupError {
    pub(crate) fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self {
            code,
            message: Some(message.into()),
        }
    }

    /// Adds Kafka's default message for the code, unless the error has a message. The APIs that administer share groups
    /// send these messages.
    #[must_use]
    pub fn with_default_message(self) -> Self {
        let default = match self.code {
            ErrorCode::CoordinatorLoadInProgress => {
                "The coordinator is loading and hence can't process requests."
            }
            ErrorCode::CoordinatorNotAvailable => "The coordinator is not available.",
            ErrorCode::InvalidGroupId => "The group id is invalid.",
            ErrorCode::NonEmptyGroup => "The group is not empty.",
            ErrorCode::NotCoordinator => "This is not the correct coordinator.",
            ErrorCode::UnknownTopicOrPartition => "This server does not host this topic-partition.",
            ErrorCode::UnsupportedVersion => "The version of API is not supported.",
            _ => return self,
        };

        Self::new(
            self.code,
            self.message.unwrap_or_else(|| default.to_owned()),
        )
    }

    pub(crate) fn into_response(self) -> ConsumerGroupHeartbeatResponse {
        ConsumerGroupHeartbeatResponse {
            error_code: self.code.code(),
            error_message: self.message,
            ..Default::default()
        }
    }
}

impl From<ErrorCode> for GroupError {
    fn from(code: ErrorCode) -> Self {
        Self {
            code,
            message: None,
        }
    }
}

impl From<GroupError> for ErrorCode {
    fn from(error: GroupError) -> Self {
        error.code
    }
}
