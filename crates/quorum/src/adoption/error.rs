//! Reasons why metadata cannot change hands between an Apache Kafka and this broker.

use std::io;
use std::path::{Path, PathBuf};

use dohle_metadata::ReplayError;

use crate::error::QuorumError;

/// Why the metadata of an Apache Kafka cannot be adopted. Unless the disk failed, nothing has been changed.
#[derive(Debug, thiserror::Error)]
pub enum AdoptionError {
    /// There is nothing to adopt.
    #[error("{0} holds no metadata of an Apache Kafka. Folders that are only formatted need no adoption")]
    NotKafkas(PathBuf),
    /// It has been adopted already, or has never belonged to an Apache Kafka.
    #[error("{0} belongs to Dohle already: start the node with `dohle server --config FILE`")]
    Dohles(PathBuf),
    /// It is on its way back to an Apache Kafka.
    #[error("{0}: `dohle storage release` was interrupted. Run it again first: it continues where it stopped")]
    Releasing(PathBuf),
    /// The metadata is incomplete or damaged, for example because Apache Kafka is still to recover it.
    #[error("{0}. If Apache Kafka can read its metadata, start it once, shut it down cleanly, and try again")]
    Damaged(String),
    /// Other controllers have a vote.
    #[error(
        "the metadata quorum has the voters {0:?}, but only a single node can change between Apache Kafka and Dohle: remove the other controllers first"
    )]
    Voters(Vec<i32>),
    /// Other brokers are registered.
    #[error(
        "the cluster has other brokers ({0:?}), but only a single node can change between Apache Kafka and Dohle: \
         unregister them with `kafka-cluster.sh unregister` first"
    )]
    OtherBrokers(Vec<i32>),
    /// A change of the metadata has not been completed.
    #[error(
        "a metadata transaction is open: start Apache Kafka once, which completes or aborts it, and shut it down cleanly"
    )]
    OpenTransaction,
    /// There is metadata that this release does not serve.
    #[error("this release does not support what the cluster uses: {found}. Remove it with Apache Kafka's tools first")]
    Unserved {
        /// What was found.
        found: String,
    },
    /// A record belongs to a newer Apache Kafka.
    #[error(
        "the metadata record at offset {offset} (type {kind}, version {version}) is unknown: it is newer than this release"
    )]
    UnknownRecord {
        /// The offset of the record.
        offset: i64,
        /// Its type.
        kind: u32,
        /// The version of the type.
        version: i16,
    },
    /// A record cannot be applied.
    #[error("the metadata record at offset {offset} cannot be applied: {source}")]
    Record {
        /// The offset of the record.
        offset: i64,
        /// Why.
        #[source]
        source: ReplayError,
    },
    /// The disk failed. The command can be repeated.
    #[error("{path}: {source}")]
    Storage {
        /// The file or folder.
        path: PathBuf,
        /// The disk's error.
        #[source]
        source: io::Error,
    },
}

impl AdoptionError {
    pub(crate) fn damaged(path: &Path, reason: &str) -> Self {
        Self::Damaged(format!("{}: {reason}", path.display()))
    }

    pub(crate) fn storage(path: &Path) -> impl Fn(io::Error) -> Self {
        move |source| match source.kind() {
            io::ErrorKind::InvalidData => Self::Damaged(source.to_string()),
            _ => Self::Storage { path: path.to_owned(), source },
        }
    }
}

/// Why metadata cannot be given back to an Apache Kafka. Unless the disk failed, nothing has been changed.
#[derive(Debug, thiserror::Error)]
pub enum ReleaseError {
    /// It has been given back already, or never been adopted.
    #[error("{0} holds the metadata of an Apache Kafka already")]
    Kafkas(PathBuf),
    /// The node has never run.
    #[error("{0} holds no metadata, so there is nothing to release")]
    Empty(PathBuf),
    /// The Apache Kafka would store ACLs for these networks, but neither allow nor deny anything by them.
    #[error(
        "Kafka 4.3 would ignore the ACLs for these networks: {}. Replace them by ACLs for single addresses, or use --kafka-version 4.4",
        .0.join(", ")
    )]
    Networks(Vec<String>),
    /// The same conditions apply as to an adoption, and Apache Kafka's former metadata must be readable.
    #[error(transparent)]
    Condition(#[from] AdoptionError),
    /// This broker's metadata cannot be read, or the disk failed. The command can be repeated.
    #[error(transparent)]
    Quorum(#[from] QuorumError),
}
