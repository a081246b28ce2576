//! Describes the log directories: the replicas in each, their sizes, and the free space.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use dohle_model::TopicPartition;
use dohle_protocol::ErrorCode;

use crate::directories::UnopenedDirectory;
use crate::directories::disk_reserve::DirectorySpace;
use crate::directories::hosted_directory::HostedDirectory;
use crate::partition::Partition;
use crate::replica_manager::ReplicaManager;
use crate::replicas::HostedReplicas;
use crate::replicas::moving::Move;

/// How long a disk may take to report its free space.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// One log directory.
#[derive(Clone, Debug)]
pub struct DirectoryDescription {
    /// The absolute path.
    pub path: PathBuf,
    /// Whether the directory accepts no new partitions.
    pub is_cordoned: bool,
    /// The content, or the error if the directory is offline.
    pub content: Result<DirectoryContent, DescribeDirectoryError>,
}

/// The content of a log directory that is online.
#[derive(Clone, Debug)]
pub struct DirectoryContent {
    /// The size and free space of the directory's file system.
    pub space: DirectorySpace,
    /// Whether records of producers are refused. That lasts until more than the reserve is free again.
    pub is_almost_full: bool,
    /// The size of what the directory has set aside, and gives up for a move.
    pub disposable_bytes: u64,
    /// The replicas, ordered by topic and partition.
    pub replicas: Vec<ReplicaDescription>,
}

/// Why a log directory is described as offline.
#[derive(Clone, Debug, thiserror::Error)]
pub enum DescribeDirectoryError {
    /// The directory has failed or could not be opened, for this reason.
    #[error("{0}")]
    Offline(Arc<str>),
    /// The disk has not reported its free space in time.
    #[error("the disk does not answer")]
    NoAnswer,
    /// The free space cannot be read.
    #[error("{0}")]
    Space(Arc<io::Error>),
}

/// Why a path has no usable log directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DirectoryError {
    /// No log directory is configured at this path.
    #[error("no log directory is configured there")]
    Unknown,
    /// The log directory is offline.
    #[error("the log directory is offline")]
    Offline,
}

impl DirectoryError {
    /// The error code returned to the client.
    #[must_use]
    pub fn error_code(self) -> ErrorCode {
        match self {
            Self::Unknown => ErrorCode::LogDirNotFound,
            Self::Offline => ErrorCode::KafkaStorageError,
        }
    }
}

/// One replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaDescription {
    /// The partition.
    pub topic_partition: TopicPartition,
    /// The size of all the replica's segments, in bytes.
    pub size_bytes: u64,
    /// The number of committed records that the replica lacks, or of all records if it is a future replica.
    pub offset_lag: i64,
    /// Whether this is a copy that will replace the replica in another directory of this broker.
    pub is_future: bool,
}

impl ReplicaManager {
    /// Describes every log directory, in configuration order. One whose disk does not answer counts as offline.
    pub async fn describe_directories(self: &Arc<Self>) -> Vec<DirectoryDescription> {
        let contents = self
            .replicas
            .ask_directories(Some(ANSWER_MAX), content_of)
            .await;

        let mut described: Vec<_> = self
            .directories()
            .iter()
            .map(|directory| {
                let answer = contents
                    .iter()
                    .find(|(asked, _)| Arc::ptr_eq(asked, directory));
                let content = match (directory.failure(), answer) {
                    (Some(reason), _) => Err(DescribeDirectoryError::Offline(Arc::clone(reason))),
                    (None, Some((_, Some(content)))) => content.clone(),
                    (None, _) => Err(DescribeDirectoryError::NoAnswer),
                };

                let path = self.absolute(directory.path());
                DirectoryDescription {
                    path,
                    is_cordoned: self.is_cordoned(directory),
                    content,
                }
            })
            .collect();

        // Inserted in ascending order of position, so that each ends up in its configured place.
        for UnopenedDirectory {
            position,
            path,
            reason,
        } in self.unopened_directories()
        {
            let path = self.absolute(path);
            let content = Err(DescribeDirectoryError::Offline(Arc::clone(reason)));
            let offline = DirectoryDescription {
                path,
                is_cordoned: false,
                content,
            };
            described.insert((*position).min(described.len()), offline);
        }

        described
    }

    /// Makes a path absolute. As in Kafka, it has no slash at its end.
    fn absolute(&self, path: &Path) -> PathBuf {
        let absolute = self.replicas.environment().disk.absolute(path);
        absolute.as_deref().unwrap_or(path).components().collect()
    }

    /// Finds the log directory at `path`, which must be spelled as in its description.
    ///
    /// # Errors
    /// See [`DirectoryError`].
    pub fn directory_at(&self, path: &str) -> Result<&Arc<HostedDirectory>, DirectoryError> {
        let is_it = |known: &Path| self.absolute(known).to_str() == Some(path);
        let found = self
            .directories()
            .iter()
            .find(|directory| is_it(directory.path()));

        match found {
            Some(directory) if directory.failure().is_some() => Err(DirectoryError::Offline),
            Some(directory) => Ok(directory),
            None if self
                .unopened_directories()
                .iter()
                .any(|unopened| is_it(&unopened.path)) =>
            {
                Err(DirectoryError::Offline)
            }
            None => Err(DirectoryError::Unknown),
        }
    }
}

fn describe_replica(partition: &Partition) -> ReplicaDescription {
    let reader = partition.reader();
    ReplicaDescription {
        topic_partition: partition.topic_partition().clone(),
        size_bytes: reader.size_bytes(),
        offset_lag: (partition.high_watermark().0 - reader.log_end_offset().0).max(0),
        is_future: false,
    }
}

/// Describes a copy that grows in another directory than its replica.
fn describe_future(it: &Move) -> ReplicaDescription {
    ReplicaDescription {
        topic_partition: it.partition.topic_partition().clone(),
        size_bytes: it.copied_bytes.load(Ordering::Relaxed),
        offset_lag: it.lag(),
        is_future: true,
    }
}

fn content_of(
    replicas: &HostedReplicas,
    directory: &Arc<HostedDirectory>,
) -> Result<DirectoryContent, DescribeDirectoryError> {
    let space = directory.read_space(&*replicas.environment().disk);
    // A failure to read the free space does not take the directory offline: the next write will show whether the
    // disk works.
    let space = space.map_err(|error| DescribeDirectoryError::Space(Arc::new(error)));
    if let Some(reason) = directory.failure() {
        return Err(DescribeDirectoryError::Offline(Arc::clone(reason)));
    }

    let mut described: Vec<_> = replicas
        .partitions_in(directory)
        .iter()
        .map(|it| describe_replica(it))
        .collect();

    let future = replicas.moving().to(directory);
    if !future.is_empty() {
        described.extend(future.iter().map(|it| describe_future(it)));
        described.sort_by(|a, b| a.topic_partition.cmp(&b.topic_partition));
    }

    Ok(DirectoryContent {
        space: space?,
        is_almost_full: directory.is_almost_full(),
        disposable_bytes: directory.read_disposable_bytes(),
        replicas: described,
    })
}
