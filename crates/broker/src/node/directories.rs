//! Locks the log directories of a node, and checks that they belong to it.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;

use dohle_config::ServerConfig;
use dohle_log::{LogDirectory, LogDirectoryError, MetaProperties, is_partition_folder};
use dohle_model::DirectoryId;
use dohle_quorum::METADATA_FOLDER;
use dohle_replication::{UnopenedDirectory, release_spare_space};
use dohle_seams::{Environment, OffloadExt};

/// The reason why the log directories of a node cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DirectoriesError {
    /// A log directory cannot be used.
    #[error(transparent)]
    LogDirectory(#[from] LogDirectoryError),
    /// A log directory belongs to another cluster or node.
    #[error("{path} belongs to node {node_id} of cluster {cluster_id}")]
    Foreign {
        /// The directory.
        path: PathBuf,
        /// The node in the directory's `meta.properties`.
        node_id: i32,
        /// The cluster in the directory's `meta.properties`.
        cluster_id: String,
    },
}

/// The locked log directories of a node.
pub(crate) struct Directories {
    /// The directories with partitions.
    pub(crate) logs: Vec<LogDirectory>,
    /// The directories in `log.dirs` that cannot be opened because of their disk.
    pub(crate) unopened: Vec<UnopenedDirectory>,
    /// The directory of the metadata log, if it is not in `logs`.
    pub(crate) metadata: Option<LogDirectory>,
    /// The `directory.id` of the directory with the metadata log.
    pub(crate) metadata_id: DirectoryId,
}

/// Locks and opens the node's log directories. If the disk of one fails, it is left out, provided that others remain
/// and that it does not contain the metadata. A node that is only a controller opens only the one with the metadata.
pub(crate) async fn open_directories(
    environment: &Environment,
    config: &Arc<ServerConfig>,
    cluster_id: &str,
) -> Result<Directories, DirectoriesError> {
    let disk = Arc::clone(&environment.disk);
    let config = Arc::clone(config);
    let cluster_id = cluster_id.to_owned();
    let open = move || {
        let open_one = |path: &PathBuf| {
            let open = || LogDirectory::open_among(Arc::clone(&disk), path, &config.log_dirs);
            let directory = match open() {
                // The replay of the journal needs room.
                Err(LogDirectoryError::Storage { source, .. })
                    if source.kind() == ErrorKind::StorageFull =>
                {
                    release_spare_space(&*disk, path);
                    open()?
                }
                opened => opened?,
            };
            release_spare_space(&*disk, path);

            let meta = directory.meta();
            if meta.cluster_id != cluster_id || meta.node_id != config.node_id.0 {
                let MetaProperties {
                    node_id,
                    cluster_id,
                    ..
                } = meta.clone();
                return Err(DirectoriesError::Foreign {
                    path: path.clone(),
                    node_id,
                    cluster_id,
                });
            }

            Ok(directory)
        };

        let mut failure = None;
        let mut logs = Vec::new();
        let mut unopened = Vec::new();
        let log_dirs = if config.roles.broker {
            &config.log_dirs[..]
        } else {
            &[]
        };

        for (position, path) in log_dirs.iter().enumerate() {
            match open_one(path) {
                Ok(directory) => logs.push(directory),
                Err(DirectoriesError::LogDirectory(error))
                    if error.is_of_the_disk() && *path != config.metadata_log_dir =>
                {
                    tracing::error!(directory = %path.display(), %error, "a log directory cannot be opened; it is offline");
                    unopened.push(UnopenedDirectory {
                        position,
                        path: path.clone(),
                        reason: error.to_string().into(),
                    });
                    failure.get_or_insert(error);
                }
                Err(error) => return Err(error),
            }
        }

        if let Some(error) = failure
            && logs.is_empty()
        {
            return Err(error.into());
        }

        let shared = logs
            .iter()
            .find(|directory| directory.path() == config.metadata_log_dir);
        let (metadata, metadata_id) = match shared {
            Some(directory) => (None, directory.meta().directory_id),
            None => {
                let directory = open_one(&config.metadata_log_dir)?;
                let id = directory.meta().directory_id;
                (Some(directory), id)
            }
        };

        Ok(Directories {
            logs,
            unopened,
            metadata,
            metadata_id,
        })
    };

    environment.offload.run(open).await
}

/// Whether a log directory holds a partition.
pub(crate) async fn has_partitions(environment: &Environment, config: &ServerConfig) -> bool {
    let disk = Arc::clone(&environment.disk);
    let log_dirs = config.log_dirs.clone();

    // A directory that cannot be read may hold some. Voters that were formatted together do not wait for it: they ask
    // each other.
    let may_be_hidden = !config.founders().is_empty();
    let search = move || {
        log_dirs.iter().any(|path| match disk.list(path) {
            Ok(entries) => entries.iter().any(|entry| {
                let is_candidate = entry.is_directory && entry.name != METADATA_FOLDER;
                // `lost+found` cannot be read without root.
                is_candidate
                    && is_partition_folder(&*disk, &path.join(&entry.name)).unwrap_or(false)
            }),
            Err(error) => may_be_hidden && error.kind() != ErrorKind::NotFound,
        })
    };

    environment.offload.run(search).await
}
