//! Errors for requests that a coordinator does not answer.

use dohle_protocol::ErrorCode;

use crate::LogAccessError;

/// The reason why a shard did not reply to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CoordinatorError {
    /// This broker does not lead the partition, has lost its leadership, or failed to load it.
    #[error("this broker does not coordinate the partition")]
    NotCoordinator,
    /// The shard is still reading its log.
    #[error("the coordinator is loading")]
    LoadInProgress,
    /// The records cannot be appended or committed at the moment: too few replicas are in sync, or the timeout expired.
    #[error("the coordinator cannot commit at the moment")]
    NotAvailable,
    /// The records of a single request exceed the maximum batch size.
    #[error("the records of the request are too large")]
    RecordsTooLarge,
    /// The records belong to a transaction, whose state in the log does not permit them.
    #[error("the transaction does not permit the write: {0:?}")]
    Refused(ErrorCode),
    /// The runtime is shutting down.
    #[error("the coordinator is shutting down")]
    ShuttingDown,
}

impl CoordinatorError {
    /// The error code for clients. Only OffsetFetch replaces `COORDINATOR_NOT_AVAILABLE`; see its handler.
    #[must_use]
    pub fn error_code(self) -> ErrorCode {
        match self {
            Self::NotCoordinator => ErrorCode::NotCoordinator,
            Self::LoadInProgress => ErrorCode::CoordinatorLoadInProgress,
            Self::NotAvailable | Self::ShuttingDown => ErrorCode::CoordinatorNotAvailable,
            Self::RecordsTooLarge => ErrorCode::UnknownServerError,
            Self::Refused(code) => code,
        }
    }
}

impl From<LogAccessError> for CoordinatorError {
    fn from(error: LogAccessError) -> Self {
        match error {
            LogAccessError::NotLeader | LogAccessError::Storage(_) => Self::NotCoordinator,
            LogAccessError::UnknownPartition
            | LogAccessError::NotEnoughReplicas
            | LogAccessError::TimedOut => Self::NotAvailable,
            LogAccessError::TooLarge => Self::RecordsTooLarge,
            LogAccessError::Refused(code) => Self::Refused(code),
        }
    }
}
