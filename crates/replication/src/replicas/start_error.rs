//! Why a partition could not be hosted.

use std::io;
use std::path::PathBuf;

use dohle_log::LogError;
use dohle_model::{TopicName, TopicPartition};
use dohle_seams::Fault;

use crate::directories::hosted_directory::HostedDirectory;

/// Why a partition could not be hosted.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A log could not be opened.
    #[error("cannot open the log of {topic_partition}")]
    Log {
        /// The partition.
        topic_partition: TopicPartition,
        /// The cause.
        #[source]
        source: LogError,
    },
    /// The log directory itself could not be read or written.
    #[error("log directory {path}")]
    Directory {
        /// The path of the directory.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// A log directory holds partitions that the metadata neither places there nor is known to have dropped.
    #[error(
        "{directory} holds partitions that the cluster's metadata does not explain: {partitions}. They are another \
         cluster's, or newer than the metadata. Nothing was changed: put the right metadata back, or move these folders out \
         of the log directory"
    )]
    Unexplained {
        /// The log directory.
        directory: PathBuf,
        /// The partitions, or the first of many.
        partitions: String,
    },
    /// Two log directories hold the same partition.
    #[error(
        "{topic_partition} lies in {} and in {}. Nothing was changed: move the folder that does not hold the partition's \
         records out of its log directory", .directories[0].display(), .directories[1].display()
    )]
    Duplicate {
        /// The partition.
        topic_partition: TopicPartition,
        /// The log directories.
        directories: [PathBuf; 2],
    },
    /// The folder with the partition's name holds the log of another topic that exists.
    #[error(
        "the folder of {topic_partition} in {} holds the log of the topic {owner}, and stays as it is. A disk that \
         ignores case cannot have two topics whose names differ only in case: delete the one that you do not need, and \
         restart the node if this partition stays offline",
        .directory.display()
    )]
    FolderTaken {
        /// The partition.
        topic_partition: TopicPartition,
        /// The log directory.
        directory: PathBuf,
        /// The other topic.
        owner: TopicName,
    },
    /// The folder with the partition's name may still be in use for a deleted topic whose name differs only in case.
    #[error("the folder of {0} is still in use for a deleted topic")]
    FolderInUse(TopicPartition),
    /// The log directory that holds the partition is offline, or all of them are.
    #[error("the log directory of {0} is offline")]
    NoDirectory(TopicPartition),
    /// No log directory that may hold the partition answers at the moment.
    #[error("no log directory answers that may hold {0}")]
    Unanswered(TopicPartition),
}

impl StartError {
    /// Whether a later attempt may succeed: the process or the system ran out of open files or memory, a disk is
    /// slow, or a folder is about to become free.
    pub(crate) fn is_shortage(&self) -> bool {
        match self {
            Self::Log {
                source: LogError::Storage { source, .. },
                ..
            }
            | Self::Directory { source, .. } => Fault::of(source) == Fault::Shortage,
            Self::Unanswered(_) | Self::FolderInUse(_) => true,
            _ => false,
        }
    }

    /// Reports the error of a disk to its log directory.
    pub(crate) fn storage(directory: &HostedDirectory, source: io::Error) -> Self {
        directory.fail(&source);
        Self::Directory {
            path: directory.log_directory().path().to_owned(),
            source,
        }
    }
}
