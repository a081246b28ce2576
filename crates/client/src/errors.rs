//! Why a call failed, under the names that scripts look for: those of the Java client's exceptions.

use dohle_protocol::{DecodeError, ErrorCode};

/// Why a call has no result.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ClientError {
    /// The broker answered with an error.
    #[error("{}: {message}", exception_of(*code))]
    Refused {
        /// The error's code, which this release may not know.
        code: i16,
        /// The broker's message, or the usual one for the code.
        message: String,
    },
    /// No broker could be asked in time.
    #[error("org.apache.kafka.common.errors.TimeoutException: {0}")]
    TimedOut(String),
    /// The broker was not asked, because it has just failed to answer.
    #[error("org.apache.kafka.common.errors.TimeoutException: {}", self.message())]
    Skipped {
        /// The id of the broker.
        broker: i32,
    },
    /// The broker does not have the API, or no version of it that this release speaks.
    #[error("org.apache.kafka.common.errors.UnsupportedVersionException: {0}")]
    Unsupported(String),
    /// The node has the API, but only in versions that would drop a field of the request.
    #[error("org.apache.kafka.common.errors.UnsupportedVersionException: {}", self.message())]
    TooOld {
        /// What the caller has asked for.
        feature: String,
        /// The name of the API.
        api: &'static str,
        /// The first version with the field.
        version: i16,
    },
    /// The connection could not be made or has ended.
    #[error("org.apache.kafka.common.errors.DisconnectException: {0}")]
    Disconnected(String),
    /// The two sides do not agree on TLS: mostly because one does not trust the other's certificate.
    #[error("org.apache.kafka.common.errors.SslAuthenticationException: {0}")]
    Handshake(String),
    /// The response cannot be decoded.
    #[error("org.apache.kafka.common.protocol.types.SchemaException: {0}")]
    Malformed(#[from] DecodeError),
}

impl ClientError {
    /// The error for a code, with the broker's message if there is one.
    #[must_use]
    pub fn refused(code: i16, message: Option<&str>) -> Self {
        let message = message
            .filter(|message| !message.is_empty())
            .map_or_else(|| usual_message(code), str::to_owned);
        Self::Refused { code, message }
    }

    /// Returns an error unless `code` is 0.
    ///
    /// # Errors
    /// [`ClientError::Refused`]
    pub fn check(code: i16, message: Option<&str>) -> Result<(), Self> {
        if code == ErrorCode::None.code() {
            Ok(())
        } else {
            Err(Self::refused(code, message))
        }
    }

    /// Like [`check`](Self::check) for a topic in the metadata, with the messages of a Java producer or consumer.
    ///
    /// # Errors
    /// [`ClientError::Refused`]
    pub fn check_topic(code: i16, topic: &str) -> Result<(), Self> {
        let message = match ErrorCode::from_code(code) {
            Some(ErrorCode::InvalidTopicException) => Some(format!("Invalid topics: [{topic}]")),
            Some(ErrorCode::TopicAuthorizationFailed) => {
                Some(format!("Not authorized to access topics: [{topic}]"))
            }
            _ => None,
        };

        Self::check(code, message.as_deref())
    }

    /// The code with which the broker answered.
    #[must_use]
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Refused { code, .. } => ErrorCode::from_code(*code),
            _ => None,
        }
    }

    /// The message without the name of the exception.
    #[must_use]
    pub fn message(&self) -> String {
        match self {
            Self::Refused { message, .. } => message.clone(),
            Self::TimedOut(text)
            | Self::Unsupported(text)
            | Self::Disconnected(text)
            | Self::Handshake(text) => text.clone(),
            Self::TooOld {
                feature,
                api,
                version,
            } => {
                format!("The node is too old for {feature}, which needs version {version} of {api}")
            }
            Self::Skipped { broker } => format!("Broker {broker} does not answer."),
            Self::Malformed(error) => error.to_string(),
        }
    }

    /// Gives the feature in [`TooOld`](Self::TooOld) the name by which the user knows it, such as that of an option.
    #[must_use]
    pub fn naming_feature(mut self, name: &str) -> Self {
        if let Self::TooOld { feature, .. } = &mut self {
            name.clone_into(feature);
        }
        self
    }

    /// Whether the client lacks a permission.
    #[must_use]
    pub fn is_authorization_failure(&self) -> bool {
        matches!(
            self.code(),
            Some(
                ErrorCode::ClusterAuthorizationFailed
                    | ErrorCode::TopicAuthorizationFailed
                    | ErrorCode::GroupAuthorizationFailed
                    | ErrorCode::TransactionalIdAuthorizationFailed
                    | ErrorCode::DelegationTokenAuthorizationFailed
            )
        )
    }

    /// Whether a partition has no leader, or does not exist.
    #[must_use]
    pub fn is_missing_leader(&self) -> bool {
        matches!(
            self.code(),
            Some(ErrorCode::LeaderNotAvailable | ErrorCode::UnknownTopicOrPartition)
        )
    }

    /// Whether a caller without a time limit should try again: the error is transient, or such errors have used up the
    /// time.
    #[must_use]
    pub fn is_temporary(&self) -> bool {
        self.is_transient() || matches!(self, Self::TimedOut(_) | Self::Skipped { .. })
    }

    /// Whether the same call may succeed a moment later.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Disconnected(_) => true,
            Self::Refused { .. } => self.code().is_some_and(is_retriable),
            Self::TimedOut(_)
            | Self::Skipped { .. }
            | Self::Unsupported(_)
            | Self::TooOld { .. }
            | Self::Handshake(_)
            | Self::Malformed(_) => false,
        }
    }
}

/// Whether the Java client tries again after this error.
fn is_retriable(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::CorruptMessage
            | ErrorCode::UnknownTopicOrPartition
            | ErrorCode::LeaderNotAvailable
            | ErrorCode::NotLeaderOrFollower
            | ErrorCode::RequestTimedOut
            | ErrorCode::ReplicaNotAvailable
            | ErrorCode::NetworkException
            | ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::NotCoordinator
            | ErrorCode::NotEnoughReplicas
            | ErrorCode::NotEnoughReplicasAfterAppend
            | ErrorCode::NotController
            | ErrorCode::ConcurrentTransactions
            | ErrorCode::KafkaStorageError
            | ErrorCode::FetchSessionIdNotFound
            | ErrorCode::InvalidFetchSessionEpoch
            | ErrorCode::ListenerNotFound
            | ErrorCode::FencedLeaderEpoch
            | ErrorCode::UnknownLeaderEpoch
            | ErrorCode::OffsetNotAvailable
            | ErrorCode::PreferredLeaderNotAvailable
            | ErrorCode::EligibleLeadersNotAvailable
            | ErrorCode::ElectionNotNeeded
            | ErrorCode::UnstableOffsetCommit
            | ErrorCode::ThrottlingQuotaExceeded
            | ErrorCode::UnknownTopicId
            | ErrorCode::InconsistentTopicId
            | ErrorCode::FetchSessionTopicIdError
            | ErrorCode::ShareSessionNotFound
            | ErrorCode::InvalidShareSessionEpoch
            | ErrorCode::ShareSessionLimitReached
    )
}

/// The full name of the Java exception for an error code.
#[must_use]
pub fn exception_of(code: i16) -> String {
    format!(
        "org.apache.kafka.common.errors.{}",
        exception_name(ErrorCode::from_code(code))
    )
}

/// The name of the Java exception for an error: mostly that of the code, in another spelling. `None` is a code that
/// this release does not know.
#[must_use]
pub fn exception_name(error: Option<ErrorCode>) -> String {
    let name = match error {
        None | Some(ErrorCode::UnknownServerError) => "UnknownServer",
        Some(ErrorCode::CorruptMessage) => "CorruptRecord",
        Some(ErrorCode::RequestTimedOut) => "Timeout",
        Some(ErrorCode::MessageTooLarge) => "RecordTooLarge",
        Some(ErrorCode::StaleControllerEpoch) => "ControllerMoved",
        Some(ErrorCode::RecordListTooLarge) => "RecordBatchTooLarge",
        Some(ErrorCode::TopicAuthorizationFailed) => "TopicAuthorization",
        Some(ErrorCode::GroupAuthorizationFailed) => "GroupAuthorization",
        Some(ErrorCode::ClusterAuthorizationFailed) => "ClusterAuthorization",
        Some(ErrorCode::TransactionalIdAuthorizationFailed) => "TransactionalIdAuthorization",
        Some(ErrorCode::TopicAlreadyExists) => "TopicExists",
        Some(ErrorCode::InvalidConfig) => "InvalidConfiguration",
        Some(ErrorCode::OutOfOrderSequenceNumber) => "OutOfOrderSequence",
        Some(ErrorCode::DuplicateSequenceNumber) => "DuplicateSequence",
        Some(ErrorCode::InvalidProducerIdMapping) => "InvalidPidMapping",
        Some(ErrorCode::InvalidTransactionTimeout) => "InvalidTxnTimeout",
        Some(ErrorCode::KafkaStorageError) => "KafkaStorage",
        Some(ErrorCode::SaslAuthenticationFailed) => "SaslAuthentication",
        Some(ErrorCode::DelegationTokenAuthDisabled) => "DelegationTokenDisabled",
        Some(ErrorCode::DelegationTokenRequestNotAllowed) => "UnsupportedByAuthentication",
        Some(ErrorCode::DelegationTokenAuthorizationFailed) => "DelegationTokenAuthorization",
        Some(ErrorCode::NonEmptyGroup) => "GroupNotEmpty",
        Some(ErrorCode::PrincipalDeserializationFailure) => "PrincipalDeserialization",
        Some(ErrorCode::FetchSessionTopicIdError) => "FetchSessionTopicId",
        // These two do not end in `Exception`.
        Some(ErrorCode::OffsetMetadataTooLarge) => return "OffsetMetadataTooLarge".to_owned(),
        Some(ErrorCode::InvalidRegularExpression) => return "InvalidRegularExpression".to_owned(),
        Some(other) => {
            let words = other.name().trim_end_matches("_EXCEPTION").split('_');
            let capitalised =
                words.map(|word| format!("{}{}", &word[..1], word[1..].to_ascii_lowercase()));
            return capitalised.collect::<String>() + "Exception";
        }
    };

    format!("{name}Exception")
}

/// What the Java client says if the broker sends no message. Scripts look for some of these texts.
fn usual_message(code: i16) -> String {
    let text = match ErrorCode::from_code(code) {
        Some(ErrorCode::GroupIdNotFound) => "The group id does not exist.",
        Some(ErrorCode::UnsupportedVersion) => "The version of API is not supported.",
        Some(ErrorCode::InvalidGroupId) => "The group id is invalid.",
        Some(ErrorCode::NonEmptyGroup) => "The group is not empty.",
        Some(ErrorCode::UnknownTopicOrPartition) => {
            "This server does not host this topic-partition."
        }
        Some(ErrorCode::InvalidTopicException) => {
            "The request attempted to perform an operation on an invalid topic."
        }
        Some(ErrorCode::TopicAlreadyExists) => "Topic with this name already exists.",
        Some(ErrorCode::CoordinatorNotAvailable) => "The coordinator is not available.",
        Some(ErrorCode::GroupSubscribedToTopic) => {
            "Deleting offsets of a topic is forbidden while the consumer group is actively subscribed to it."
        }
        Some(ErrorCode::ClusterAuthorizationFailed) => "Cluster authorization failed.",
        Some(ErrorCode::TopicAuthorizationFailed) => "Topic authorization failed.",
        Some(ErrorCode::GroupAuthorizationFailed) => "Group authorization failed.",
        Some(ErrorCode::TransactionalIdAuthorizationFailed) => {
            "Transactional Id authorization failed."
        }
        Some(ErrorCode::SaslAuthenticationFailed) => "SASL Authentication failed.",
        Some(ErrorCode::OffsetOutOfRange) => {
            "The requested offset is not within the range of offsets maintained by the server."
        }
        Some(ErrorCode::InvalidRecord) => {
            "This record has failed the validation on broker and hence will be rejected."
        }
        Some(ErrorCode::PolicyViolation) => {
            "Request parameters do not satisfy the configured policy."
        }
        Some(ErrorCode::DelegationTokenAuthDisabled) => "Delegation Token feature is not enabled.",
        Some(ErrorCode::DelegationTokenNotFound) => "Delegation Token is not found on server.",
        Some(ErrorCode::DelegationTokenOwnerMismatch) => {
            "Specified Principal is not valid Owner/Renewer."
        }
        Some(ErrorCode::DelegationTokenRequestNotAllowed) => {
            "Delegation Token requests are not allowed on PLAINTEXT/1-way SSL channels and on delegation token \
             authenticated channels."
        }
        Some(ErrorCode::DelegationTokenAuthorizationFailed) => {
            "Delegation Token authorization failed."
        }
        Some(ErrorCode::DelegationTokenExpired) => "Delegation Token is expired.",
        Some(ErrorCode::InvalidPrincipalType) => "Supplied principalType is not supported.",
        Some(ErrorCode::DuplicateVoter) => "The voter is already part of the set of voters.",
        Some(ErrorCode::VoterNotFound) => "The voter is not part of the set of voters.",
        Some(ErrorCode::InvalidRegularExpression) => "The regular expression is not valid.",
        Some(ErrorCode::LogDirNotFound) => {
            "The path is not in log.dirs of the broker; kafka-log-dirs shows those."
        }
        Some(known) => return known.name().to_owned(),
        None => return format!("error {code}"),
    };

    text.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exceptions_have_javas_names() {
        for (code, name) in [
            (
                ErrorCode::UnknownTopicOrPartition,
                "UnknownTopicOrPartitionException",
            ),
            (ErrorCode::InvalidTopicException, "InvalidTopicException"),
            (ErrorCode::NetworkException, "NetworkException"),
            (ErrorCode::GroupIdNotFound, "GroupIdNotFoundException"),
            (ErrorCode::TopicAlreadyExists, "TopicExistsException"),
            (ErrorCode::SecurityDisabled, "SecurityDisabledException"),
        ] {
            assert_eq!(exception_name(Some(code)), name);
        }

        let error = ClientError::refused(
            ErrorCode::GroupIdNotFound.code(),
            Some("Group g not found."),
        );
        assert_eq!(
            error.to_string(),
            "org.apache.kafka.common.errors.GroupIdNotFoundException: Group g not found."
        );
        assert_eq!(ClientError::refused(999, None).message(), "error 999");
    }
}
