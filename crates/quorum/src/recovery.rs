//! What `dohle recover` does with the metadata of a stopped node: it reads it, rebuilds a quorum from it, sets it aside
//! so that the node can join another quorum, or gives the voters new addresses.

mod replacement;
mod stored_metadata;

use std::io;
use std::path::PathBuf;

use dohle_controller::RebuildError;

pub use self::replacement::Recovery;
pub use self::stored_metadata::{MetadataOrigin, StoppedNode, StoredMetadata};
use crate::error::QuorumError;

/// Why a recovery is refused, or has failed.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The folder cannot be read or written, or belongs to another command or program.
    #[error(transparent)]
    Folder(#[from] QuorumError),
    /// The metadata cannot be rebuilt.
    #[error(transparent)]
    Rebuild(#[from] RebuildError),
    /// The folder has no metadata log with voters.
    #[error(
        "{0} has no metadata log, so it knows no addresses: set controller.quorum.bootstrap.servers instead"
    )]
    NoLog(PathBuf),
    /// The addresses of a static quorum are in the configuration.
    #[error("the quorum is static: change controller.quorum.voters on all nodes instead")]
    StaticQuorum,
    /// An address was given for a node without a vote.
    #[error("node {id} is not among the voters of this metadata log, which are {voters:?}")]
    UnknownVoter {
        /// The node.
        id: i32,
        /// The voters.
        voters: Vec<i32>,
    },
}

impl RecoveryError {
    fn storage(path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        move |error| QuorumError::storage(path)(error).into()
    }
}
