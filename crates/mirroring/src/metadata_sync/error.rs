//! Why a part of the source's metadata is not copied. Each text can follow a colon.

use dohle_protocol::ErrorCode;
use dohle_protocol::mirrors::MirrorFailureCause;

use super::COPIES_MAX;
use crate::{DestinationError, SourceError};

/// Why a round, or its part for one kind of metadata, has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SyncError {
    #[error(transparent)]
    Source(#[from] SourceError),
    #[error(transparent)]
    Destination(#[from] DestinationError),
    #[error("the mirror's user lacks {operation} on the {resource} at the source")]
    Denied {
        operation: &'static str,
        resource: &'static str,
    },
    #[error("the source leaves them out")]
    Omitted,
    #[error("the source lists none")]
    NoSettings,
    #[error("Kafka describes them only from 2.6 on")]
    QuotasUnsupported,
    #[error("one has an unknown permission")]
    UnknownPermission,
    #[error("there are more than {COPIES_MAX}, or they have more than {text_bytes_max} bytes")]
    TooManyAcls { text_bytes_max: usize },
    #[error("there are more than {COPIES_MAX} groups")]
    TooManyGroups,
    #[error("they have more than {bytes_max} bytes")]
    SettingsTooLarge { bytes_max: usize },
    #[error("the source has too many")]
    TooManyQuotas,
}

impl SyncError {
    /// Checks the error code of a response to a request that needs the right to `operation`.
    pub(super) fn check(code: i16, operation: &'static str) -> Result<(), Self> {
        let resource = match ErrorCode::from_code(code) {
            Some(ErrorCode::ClusterAuthorizationFailed) => "cluster",
            Some(ErrorCode::TopicAuthorizationFailed) => "topic",
            Some(ErrorCode::GroupAuthorizationFailed) => "group",
            _ => return Ok(SourceError::check(code)?),
        };

        Err(Self::Denied {
            operation,
            resource,
        })
    }

    /// The sentence for a whole round that has failed.
    pub(crate) fn as_finding(&self) -> String {
        format!("Topics, settings and ACLs cannot be copied at the moment ({self}).")
    }
}

/// Why a topic cannot follow the source.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum TopicObstacle {
    #[error(
        "this cluster has another topic of that name. Delete that, or add the name to topics.exclude"
    )]
    NameTaken,
    #[error("it belongs to the mirror {0} here. Add it to topics.exclude")]
    OtherMirror(String),
    #[error("it has been replaced there. {}", MirrorFailureCause::Replaced.remedy().trim_end_matches('.'))]
    Replaced,
    #[error("it has only {0} partitions there")]
    FewerPartitions(usize),
    #[error(transparent)]
    Unreadable(#[from] SyncError),
}
