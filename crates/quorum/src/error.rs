//! Errors of the metadata quorum.

use std::io;
use std::path::PathBuf;

use dohle_protocol::ErrorCode;
use tokio::sync::watch;

use crate::consensus::replica::ReplicaKey;

/// What an operator can do about a node that has more metadata than its quorum.
pub(crate) const KEEP_OR_GIVE_UP: &str = "The data of this node is unchanged. To keep its metadata, stop all nodes, and \
    rebuild the quorum from it with `dohle recover rebuild`. To give it up instead, run `dohle recover join` for this node";

/// What an operator can do about a controller whose own metadata is damaged or incomplete.
pub(crate) const JOIN_OR_RECOVER: &str = "If the other controllers have a majority without this one, run `dohle recover \
    join` for this node, which then copies their metadata. Otherwise, find the latest metadata with `dohle recover \
    inspect`, or restore a backup";

/// Why the controller did not answer, or the quorum did not start.
#[derive(Debug, thiserror::Error)]
pub enum QuorumError {
    /// This replica does not lead the quorum, or no longer does. The change of a client was not made. One that a node
    /// has asked for itself may have been.
    #[error("this node is not the active controller")]
    NotController {
        /// The current leader, if known.
        leader: Option<i32>,
    },
    /// The answer did not arrive in time. The requested change may still happen.
    #[error("the controller did not answer in time")]
    TimedOut,
    /// The controller has lost its leadership or its connection before the change was confirmed. Repeating it could
    /// make it twice.
    #[error(
        "the active controller was lost before it confirmed the change, which may have been made: check before you repeat it"
    )]
    OutcomeUnknown,
    /// The controller's process cannot be reached, or did not answer as it should. The requested change may have
    /// happened nevertheless.
    #[error("cannot reach the controller: {0}")]
    Unreachable(String),
    /// The controller rejected the request.
    #[error("the controller rejected the request: {0}")]
    Refused(ErrorCode),
    /// The quorum has stopped or is about to stop.
    #[error("the metadata quorum has stopped")]
    Stopped,
    /// The disk failed while the quorum was starting.
    #[error("{}", dohle_seams::with_path(path, source))]
    Storage {
        /// The file or folder.
        path: PathBuf,
        /// The disk's error.
        #[source]
        source: io::Error,
    },
    /// A file of the metadata log is damaged, so the quorum does not start.
    #[error("{path}: {reason}. {JOIN_OR_RECOVER}")]
    Damaged {
        /// The file or folder.
        path: PathBuf,
        /// What is wrong with the file or folder.
        reason: String,
    },
    /// The log has lost entries that had been durable.
    #[error(
        "{path} has lost metadata: its log ends at {found} but was durable up to {expected}. {JOIN_OR_RECOVER}"
    )]
    LogLost {
        /// The folder.
        path: PathBuf,
        /// Where the log ends.
        found: String,
        /// Where the log should end at the earliest.
        expected: String,
    },
    /// The folder holds the metadata log of an Apache Kafka.
    #[error(
        "{path} holds the metadata of an Apache Kafka. Nothing was changed. If this node is broker and controller in a \
         cluster of several nodes, run `dohle storage split --config FILE --metadata-dir FOLDER`. If it is the only node, \
         or only a controller, run `dohle storage adopt --config FILE`. To leave the topics \
         to Apache Kafka, set log.dirs to other folders"
    )]
    KafkasLog {
        /// The folder.
        path: PathBuf,
    },
    /// The folder changes hands between an Apache Kafka and this broker.
    #[error(
        "{path}: `dohle storage {command}` was interrupted. Run it again: it continues where it stopped"
    )]
    Interrupted {
        /// The folder.
        path: PathBuf,
        /// The command of the storage tool.
        command: &'static str,
    },
    /// The metadata in the folder is being replaced.
    #[error(
        "{path}: `dohle recover {command}` was interrupted. Run it again: it continues where it stopped"
    )]
    RecoveryInterrupted {
        /// The folder.
        path: PathBuf,
        /// The command.
        command: &'static str,
    },
    /// The log is gone, but files beside it show that there was one.
    #[error(
        "{path} is missing or empty, but the files beside it show that it held the cluster's metadata. Nothing was changed: \
         put the folder back if you have it. {JOIN_OR_RECOVER}"
    )]
    StoreMissing {
        /// The store's folder.
        path: PathBuf,
    },
    /// The log belongs to a quorum whose only voter was this node with another directory ID.
    #[error(
        "{path} contains the metadata log of {voter}, its only voter, but this replica is {replica}"
    )]
    ForeignLog {
        /// The folder.
        path: PathBuf,
        /// The voter.
        voter: ReplicaKey,
        /// This replica.
        replica: ReplicaKey,
    },
    /// The directory was formatted by an earlier release for a broker, or for a quorum of one.
    #[error(
        "{path}: the log directory was not formatted for a quorum of several controllers, so this node cannot tell whether it \
         founds one or joins one. Format it again (`dohle storage format`)"
    )]
    NoFounders {
        /// The folder.
        path: PathBuf,
    },
    /// The controller does not have the API, or no version of it that this node can send. Nothing was sent.
    #[error("A controller runs an earlier release, and has to be upgraded first. {0}.")]
    EarlierRelease(String),
    /// The quorum stopped while it was starting.
    #[error("the metadata quorum has stopped: {0}")]
    Failed(QuorumFailure),
    /// Recovery failed, or the consensus library could not start.
    #[error("{path}: {reason}")]
    Start {
        /// The folder.
        path: PathBuf,
        /// The reason for the failure.
        reason: String,
    },
}

impl QuorumError {
    pub(crate) fn storage(path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| Self::Storage { path, source }
    }

    /// Like [`storage`](Self::storage), for the files of a starting replica, whose damage has a remedy.
    pub(crate) fn opening(path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| match source.kind() {
            io::ErrorKind::InvalidData => Self::Damaged {
                path,
                reason: source.to_string(),
            },
            _ => Self::Storage { path, source },
        }
    }

    /// The error code returned to clients.
    #[must_use]
    pub fn error_code(&self) -> ErrorCode {
        match self {
            Self::NotController { .. } | Self::Stopped => ErrorCode::NotController,
            // Clients try again after these.
            Self::TimedOut | Self::OutcomeUnknown | Self::Unreachable(_) => {
                ErrorCode::RequestTimedOut
            }
            Self::Refused(error) => *error,
            Self::EarlierRelease(_) => ErrorCode::UnsupportedVersion,
            Self::Failed(_)
            | Self::Storage { .. }
            | Self::Damaged { .. }
            | Self::LogLost { .. }
            | Self::KafkasLog { .. }
            | Self::Interrupted { .. }
            | Self::RecoveryInterrupted { .. }
            | Self::StoreMissing { .. }
            | Self::ForeignLog { .. }
            | Self::NoFounders { .. }
            | Self::Start { .. } => ErrorCode::UnknownServerError,
        }
    }
}

/// Why a running quorum has stopped. The node must shut down, because its state may differ from
/// that of the other nodes.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct QuorumFailure(pub(crate) String);

/// Resolves with the failure once there is one.
pub(crate) async fn failure(mut failure: watch::Receiver<Option<QuorumFailure>>) -> QuorumFailure {
    loop {
        if let Some(failure) = failure.borrow_and_update().clone() {
            return failure;
        }
        if failure.changed().await.is_err() {
            // The sender was dropped together with the replica, so no failure will be reported.
            return std::future::pending().await;
        }
    }
}
