//! Checks the log directories before a node starts or the storage tool writes.
//!
//! All log directories must be formatted and belong to the same node and cluster. Only the first start of a node
//! without a configuration file formats its own. Folders that may be the mount point of a missing disk, or that contain
//! unexpected data, are rejected and remain unchanged: otherwise the node would serve their topics as empty, or treat
//! them as deleted.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, bail};
use dohle_config::ServerConfig;
use dohle_log::{LogDirectory, LogDirectoryError, MetaProperties, is_partition_folder};
use dohle_model::DirectoryId;
use dohle_quorum::{METADATA_FOLDER, NewCluster, QuorumError, has_metadata_log};
use dohle_seams::{DirectoryEntry, Disk, Randomness, RandomnessExt};

/// Names in an otherwise empty folder: left by an interrupted start or by `rm -rf FOLDER/*`, or created by the file system.
const UNUSED_NAMES: [&str; 5] = [".lock", ".kafka_cleanshutdown", ".spare-space", "meta.properties.tmp", "lost+found"];
/// The folder in `./data` in which `make cluster` keeps its nodes, and the file by which it is recognised.
const SAMPLE_CLUSTER: (&str, &str) = ("cluster", "cluster-id");

/// Returns all log directories of a node without duplicates, sorted by name.
pub(crate) fn paths(config: &ServerConfig) -> Vec<PathBuf> {
    let mut paths = config.log_dirs.clone();
    paths.push(config.metadata_log_dir.clone());
    paths.sort();
    paths.dedup();
    paths
}

/// Reads the owner of a log directory. Returns `None` if it is not formatted.
pub(crate) fn owner(disk: &dyn Disk, path: &Path) -> Result<Option<MetaProperties>, LogDirectoryError> {
    match LogDirectory::read_meta(disk, path) {
        Ok(meta) => Ok(Some(meta)),
        Err(LogDirectoryError::NotFormatted(_)) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns whether the node has metadata. Changes nothing.
///
/// # Errors
/// If the metadata belongs to an Apache Kafka, is not in the configured log directory, or is incomplete.
pub(crate) fn has_metadata(disk: &dyn Disk, config: &ServerConfig) -> anyhow::Result<bool> {
    for path in paths(config).into_iter().filter(|path| *path != config.metadata_log_dir) {
        let is_there = has_metadata_log(disk, &path);
        if !matches!(is_there, Ok(false) | Err(QuorumError::Storage { .. })) {
            is_there?;
            bail!(
                "Found unexpected metadata location in data directory `{}` (the configured metadata directory is {}).",
                path.join(METADATA_FOLDER).display(),
                config.metadata_log_dir.display()
            );
        }
    }
    Ok(has_metadata_log(disk, &config.metadata_log_dir)?)
}

/// Checks that an unformatted folder contains no data.
///
/// # Errors
/// If it contains a partition or metadata.
pub(crate) fn check_unowned(disk: &dyn Disk, path: &Path) -> anyhow::Result<()> {
    if let Some(name) = data_in(disk, path)? {
        bail!(
            "{path} holds data ({name}) but no meta.properties, which identifies the owner: restore that file, or set \
             log.dirs to another folder",
            path = path.display()
        );
    }
    Ok(())
}

/// Checks the log directories of a node that is starting, formats new ones if allowed, and returns the cluster id.
///
/// # Errors
/// If a folder is not formatted and must not be formatted now, belongs to another node or cluster, or contains data
/// without an owner or without metadata. Nothing has been changed in these cases.
pub(crate) fn settle(
    shared_disk: Arc<dyn Disk>,
    randomness: &dyn Randomness,
    config: &ServerConfig,
    may_format: bool,
) -> anyhow::Result<String> {
    let disk = &*shared_disk;
    let has_metadata = has_metadata(disk, config)?;
    let mut cluster_id: Option<(String, PathBuf)> = None;
    let mut new = Vec::new();
    let paths = paths(config);
    for path in &paths {
        let owner = match owner(disk, path) {
            // The node can start without it if there is another one.
            Err(error @ LogDirectoryError::Storage { .. }) if *path != config.metadata_log_dir => {
                tracing::error!(directory = %path.display(), %error, "cannot read the owner of a log directory");
                continue;
            }
            other => other?,
        };
        let Some(meta) = owner else {
            check_unowned(disk, path)?;
            new.push(path);
            continue;
        };
        if meta.node_id != config.node_id.0 {
            bail!(
                "{} belongs to node {}, but node.id is {}: correct node.id, or set log.dirs to other folders",
                path.display(),
                meta.node_id,
                config.node_id.0
            );
        }
        match &cluster_id {
            Some((id, other)) if *id != meta.cluster_id => bail!(
                "{} belongs to cluster {}, and {} to cluster {id}: the folders in log.dirs must belong to one cluster",
                path.display(),
                meta.cluster_id,
                other.display()
            ),
            Some(_) => {}
            None => cluster_id = Some((meta.cluster_id, path.clone())),
        }
    }
    for path in &new {
        if !may_format || has_metadata || !is_unused(disk, path, paths.len() == 1)? {
            let error = LogDirectoryError::NotFormatted((*path).clone());
            if new.len() == paths.len() {
                return Err(error.into());
            }
            bail!(
                "{error} Other log directories of this node are formatted: if this is a disk that is not mounted, mount \
                 it; format a new disk with `dohle storage format --ignore-formatted`"
            );
        }
    }
    // Brokers, and controllers that join a quorum, receive the metadata from other nodes.
    if !has_metadata && config.roles.controller && founds_alone(&shared_disk, config)? {
        for path in &config.log_dirs {
            if let Some(name) = data_in(disk, path)? {
                bail!(
                    "{path} holds partitions ({name}), but the metadata that knows them is missing: there is none in \
                     {metadata}; restore it, or set log.dirs to another folder",
                    path = path.display(),
                    metadata = config.metadata_log_dir.join(METADATA_FOLDER).display()
                );
            }
        }
    }
    let cluster_id = cluster_id.map_or_else(|| randomness.uuid().to_string(), |(id, _)| id);
    for path in new {
        let directory_id = DirectoryId(randomness.uuid());
        let meta = MetaProperties { cluster_id: cluster_id.clone(), node_id: config.node_id.0, directory_id };
        LogDirectory::format(disk, path, &meta).with_context(|| format!("cannot format {}", path.display()))?;
        tracing::info!(directory = %path.display(), cluster_id, "formatted a log directory");
    }
    Ok(cluster_id)
}

fn founds_alone(disk: &Arc<dyn Disk>, config: &ServerConfig) -> anyhow::Result<bool> {
    let folder = &config.metadata_log_dir;
    NewCluster::is_founded_alone(disk, folder).with_context(|| format!("cannot read {}", folder.display()))
}

/// Whether a folder may be formatted automatically: it does not exist, or it is empty and the only one. An empty folder
/// among several may be the mount point of a missing disk.
fn is_unused(disk: &dyn Disk, path: &Path, is_only: bool) -> anyhow::Result<bool> {
    let is_harmless = |entry: &DirectoryEntry| {
        let (folder, file) = SAMPLE_CLUSTER;
        UNUSED_NAMES.contains(&entry.name.as_str())
            || entry.name == folder && matches!(disk.facts(&path.join(folder).join(file)), Ok(Some(_)))
    };
    match disk.list(path) {
        Ok(entries) => Ok(is_only && entries.iter().all(is_harmless)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(true),
        Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
    }
}

/// Returns the name of a folder in a log directory that contains a partition or metadata. `None` if there is none.
fn data_in(disk: &dyn Disk, path: &Path) -> anyhow::Result<Option<String>> {
    let entries = match disk.list(path) {
        Ok(entries) => entries,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error).with_context(|| format!("cannot read {}", path.display())),
    };
    for entry in entries.into_iter().filter(|entry| entry.is_directory) {
        // An interrupted start may have left an empty metadata folder.
        let is_metadata = entry.name == METADATA_FOLDER && !matches!(has_metadata_log(disk, path), Ok(false));
        // Ignore unreadable folders.
        if is_metadata || is_partition_folder(disk, &path.join(&entry.name)).unwrap_or(false) {
            return Ok(Some(entry.name));
        }
    }
    Ok(None)
}
