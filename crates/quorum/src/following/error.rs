//! Why a broker can no longer follow the metadata.

use std::io;

use dohle_metadata::ReplayError;

use crate::error::KEEP_OR_GIVE_UP;
use crate::kraft::observer::error::{KafkaResponseError, ObserverError};

/// Why the follower ends. The broker must stop then.
#[derive(Debug, thiserror::Error)]
pub(super) enum FollowError {
    /// Dohle's controller lacks metadata that the broker has. The text is the controller's message.
    #[error("{0}. If the quorum has been rebuilt, start this broker again. {KEEP_OR_GIVE_UP}")]
    MetadataLost(String),
    /// Dohle's controller lacks metadata that is in the copy on the disk of a broker that is starting.
    #[error("{0}. {KEEP_OR_GIVE_UP}")]
    CopyIsAhead(String),
    #[error(transparent)]
    FormerFounding(io::Error),
    #[error(transparent)]
    Replay(#[from] ResponseReplayError),
    #[error(transparent)]
    Observer(#[from] ObserverError),
    #[error("it has not arrived within initial.broker.registration.timeout.ms: {0}")]
    StartTimedOut(StartDelay),
    #[error(
        "the leader of Apache Kafka's controllers has an earlier epoch than the metadata of this broker: they were \
         probably restored from an older backup. Start this broker again to continue with their metadata"
    )]
    OutdatedLeader,
}

/// Why a broker that is starting has no metadata from Apache Kafka's controllers yet.
#[derive(Debug, thiserror::Error)]
pub(super) enum StartDelay {
    #[error(transparent)]
    Failed(KafkaResponseError),
    #[error("Apache Kafka's controller was still sending it")]
    StillSending,
    #[error("Apache Kafka's controllers have no leader")]
    NoLeader,
}

/// Why this release cannot replay a response to FollowMetadata.
#[derive(Debug, thiserror::Error)]
pub enum ResponseReplayError {
    /// Records cannot be decoded.
    #[error(transparent)]
    Undecodable(#[from] io::Error),
    /// The records of the snapshot make no image.
    #[error("the snapshot of the metadata at {offset} cannot be replayed: {error}")]
    Snapshot {
        /// The offset of the snapshot.
        offset: i64,
        /// The cause.
        error: ReplayError,
    },
    /// A record of an entry does not apply to the image.
    #[error("entry {offset} of the metadata cannot be replayed: {error}")]
    Entry {
        /// The offset of the entry.
        offset: i64,
        /// The cause.
        error: ReplayError,
    },
}
