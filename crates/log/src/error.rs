//! Errors of a partition's log.

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use dohle_model::{Offset, TopicId};
use dohle_protocol::ErrorCode;
use dohle_seams::{Fault, with_path};

use crate::producers::state::ProducerStateError;
use crate::remote::RemoteError;
use crate::segment::Segment;

/// The reason why a log cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The disk failed.
    #[error("{}", with_path(path, source))]
    Storage {
        /// The file or folder.
        path: PathBuf,
        /// The disk's error.
        #[source]
        source: io::Error,
    },
    /// The folder belongs to another topic with the same name.
    #[error("{path} belongs to topic id {found}, not to {expected}")]
    TopicId {
        /// The folder.
        path: PathBuf,
        /// The id in `partition.metadata`.
        found: TopicId,
        /// The requested id.
        expected: TopicId,
    },
    /// A required file has unexpected content.
    #[error("{path}: {reason}")]
    Malformed {
        /// The file.
        path: PathBuf,
        /// The problem.
        reason: String,
    },
}

impl LogError {
    pub(crate) fn storage(path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| Self::Storage { path, source }
    }
}

/// The reason why a batch was not appended. The log contains no part of it.
#[derive(Clone, Debug, thiserror::Error)]
pub enum AppendError {
    /// The producer's epoch or sequence is not the expected one (KIP-98).
    #[error(transparent)]
    Producer(#[from] ProducerStateError),
    /// The disk failed or is full.
    #[error("cannot write the log: {0}")]
    Storage(Arc<io::Error>),
}

impl AppendError {
    /// The error code returned to the producer.
    #[must_use]
    pub fn error_code(&self) -> ErrorCode {
        match self {
            Self::Producer(error) => error.error_code(),
            Self::Storage(_) => ErrorCode::KafkaStorageError,
        }
    }
}

/// The reason why a log cannot be read at an offset.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The offset is outside the log.
    #[error(
        "offset {requested} is outside the log, which ranges from {log_start_offset} to {log_end_offset}"
    )]
    OutOfRange {
        /// The requested offset.
        requested: Offset,
        /// The first readable offset.
        log_start_offset: Offset,
        /// The offset after the last record.
        log_end_offset: Offset,
    },
    /// The disk failed, or a segment is missing or damaged.
    #[error("cannot read {}", with_path(path, source))]
    Storage {
        /// The `.log` file of the segment.
        path: PathBuf,
        /// The disk's error.
        #[source]
        source: io::Error,
    },
    /// The records are known to be damaged, or one that decides about their transaction may be.
    #[error("the records from offset {} to {} are damaged", .0.start, .0.end.0 - 1)]
    Damaged(Range<Offset>),
    /// The data is not in memory, and the caller does not wait for the disk.
    #[error("not in memory")]
    NotInMemory,
    /// The log is between two log directories, whose disks are slow. This is a transient error.
    #[error("the log is moving to another log directory")]
    Moving,
    /// The records are in remote storage, and not at hand.
    #[error(transparent)]
    Remote(#[from] RemoteError),
}

impl ReadError {
    /// The error of reading a segment.
    pub(crate) fn of(segment: &Segment) -> impl Fn(io::Error) -> Self {
        |source| match source.kind() {
            io::ErrorKind::WouldBlock => Self::NotInMemory,
            _ => Self::Storage {
                path: segment.path("log"),
                source,
            },
        }
    }

    /// The error of reading the file of downloaded records.
    pub(crate) fn of_chunk(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::WouldBlock => Self::NotInMemory,
            _ => {
                RemoteError::Unavailable(format!("cannot read downloaded records: {error}").into())
                    .into()
            }
        }
    }

    /// The error code returned to the reader.
    #[must_use]
    pub fn error_code(&self) -> ErrorCode {
        match self {
            Self::OutOfRange { .. } => ErrorCode::OffsetOutOfRange,
            // Unlike errors that clients retry without a word, this one reaches the application.
            Self::Storage { source, .. } if Fault::of(source) == Fault::File => {
                ErrorCode::CorruptMessage
            }
            Self::Damaged(_) => ErrorCode::CorruptMessage,
            Self::Storage { .. } | Self::NotInMemory | Self::Moving => ErrorCode::KafkaStorageError,
            Self::Remote(error) => error.error_code(),
        }
    }
}
