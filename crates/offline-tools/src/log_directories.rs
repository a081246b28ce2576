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

/// Names in an otherwise empty folder: left by an interrupted start or by `rm -rf FOLDER/*`, or created by the file
/// system.
const UNUSED_NAMES: [&str; 5] = [
    ".lock",
    ".kafka_cleanshutdown",
    ".spare-space",
    "meta.properties.tmp",
    "lost+found",
];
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
pub(crate) fn owner(
    disk: &dyn Disk,
    path: &Path,
) -> Result<Option<MetaProperties>, LogDirectoryError> {
    match LogDirectory::read_meta(disk, path) {
        Ok(meta) => Ok(Some(meta)),
        Err(LogDirectoryError::NotFormatted(_)) => Ok(None),
        Err(error) => Err(error),
    }
}

/// The id of the cluster that a node belongs to, or that it will format its log directories for. Changes nothing.
#[must_use]
pub fn cluster_id(disk: &dyn Disk, config: &ServerConfig) -> Option<String> {
    let stored = LogDirectory::read_meta(disk, &config.metadata_log_dir).ok();
    let founded = || config.id_of_founded_cluster().map(str::to_owned);

    stored.map(|meta| meta.cluster_id).or_else(founded)
}

/// Returns whether the node has metadata. Changes nothing.
///
/// # Errors
/// If the metadata of a controller belongs to an Apache Kafka, or if it is not in the configured log directory, or is
/// incomplete.
pub(crate) fn has_metadata(disk: &dyn Disk, config: &ServerConfig) -> anyhow::Result<bool> {
    match find_metadata(disk, config) {
        // A broker takes the metadata from the controllers, and leaves the copy of Kafka's broker as it is.
        Err(error)
            if !config.roles.controller
                && matches!(error.downcast_ref(), Some(QuorumError::KafkasLog { .. })) =>
        {
            Ok(true)
        }
        other => other,
    }
}

fn find_metadata(disk: &dyn Disk, config: &ServerConfig) -> anyhow::Result<bool> {
    crate::split::check_not_split(disk, config)?;

    for path in paths(config)
        .into_iter()
        .filter(|path| *path != config.metadata_log_dir)
    {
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
pub fn settle(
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
            // `./data` is often a project's own folder, which the user must not be told to format.
            if may_format && !has_metadata && paths.len() == 1 {
                bail!(
                    "No `meta.properties` found in {}, which holds other files: name a new or empty folder with --data",
                    path.display()
                );
            }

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
        let meta = MetaProperties {
            cluster_id: cluster_id.clone(),
            node_id: config.node_id.0,
            directory_id,
        };
        LogDirectory::format(disk, path, &meta)
            .with_context(|| format!("cannot format {}", path.display()))?;
        tracing::info!(directory = %path.display(), cluster_id, "formatted a log directory");
    }

    Ok(cluster_id)
}

fn founds_alone(disk: &Arc<dyn Disk>, config: &ServerConfig) -> anyhow::Result<bool> {
    let folder = &config.metadata_log_dir;
    NewCluster::is_founded_alone(disk, folder)
        .with_context(|| format!("cannot read {}", folder.display()))
}

/// Whether a folder may be formatted automatically: it does not exist, or it is empty and the only one. An empty folder
/// among several may be the mount point of a missing disk.
fn is_unused(disk: &dyn Disk, path: &Path, is_only: bool) -> anyhow::Result<bool> {
    let is_harmless = |entry: &DirectoryEntry| {
        let (folder, file) = SAMPLE_CLUSTER;
        UNUSED_NAMES.contains(&entry.name.as_str())
            || entry.name == folder
                && matches!(disk.facts(&path.join(folder).join(file)), Ok(Some(_)))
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
        let is_metadata =
            entry.name == METADATA_FOLDER && !matches!(has_metadata_log(disk, path), Ok(false));

        // Ignore unreadable folders.
        if is_metadata || is_partition_folder(disk, &path.join(&entry.name)).unwrap_or(false) {
            return Ok(Some(entry.name));
        }
    }

    Ok(None)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use dohle_model::Uuid;
    use dohle_seams::simulated::{SeededRandomness, SimulatedDisk};

    use super::*;
    use crate::fixtures::{CLUSTER, config, run_format};

    #[test]
    fn node_starts_only_in_its_own_log_directories() {
        let disk = SimulatedDisk::new(1);
        let config = config("");
        let settle = |may_format| {
            settle(disk.clone(), &SeededRandomness::new(2), &config, may_format)
                .map_err(|error| format!("{error:#}"))
        };
        assert_eq!(
            settle(false).unwrap_err(),
            "No `meta.properties` found in /d1 (have you run `dohle storage format` to format the directory?)"
        );

        let meta = |cluster_id: &str, node_id| MetaProperties {
            cluster_id: cluster_id.to_owned(),
            node_id,
            directory_id: DirectoryId(Uuid::ONE),
        };
        LogDirectory::format(&*disk, Path::new("/d1"), &meta("a", 1)).unwrap();

        let error = settle(false).unwrap_err();
        assert!(
            error.starts_with("No `meta.properties` found in /d2 ")
                && error.contains("not mounted"),
            "{error}"
        );

        LogDirectory::format(&*disk, Path::new("/d2"), &meta("a", 1)).unwrap();
        assert_eq!(settle(false), Ok("a".to_owned()));

        for (other, words) in [
            (meta("b", 1), "belongs to cluster b"),
            (meta("a", 2), "belongs to node 2"),
        ] {
            disk.remove_file(Path::new("/d2/meta.properties")).unwrap();
            LogDirectory::format(&*disk, Path::new("/d2"), &other).unwrap();
            let error = settle(true).unwrap_err();
            assert!(error.contains(words), "{error}");
        }
    }

    #[test]
    fn node_does_not_start_with_missing_metadata_or_owner() {
        let disk = SimulatedDisk::new(7);
        let randomness = SeededRandomness::new(7);
        let config = config("");
        run_format(&disk, &config, &format!("-t {CLUSTER} -s")).unwrap();

        let settle =
            || settle(disk.clone(), &randomness, &config, false).map_err(|error| error.to_string());
        let partition = Path::new("/d2/orders-0");
        disk.create_directories(partition).unwrap();
        settle().expect("an empty folder contains no data");
        disk.replace_file(&partition.join("partition.metadata"), b"version: 0\n")
            .unwrap();

        let error = settle().unwrap_err();
        assert!(
            error.contains(
                "/d2 holds partitions (orders-0), but the metadata that knows them is missing"
            ),
            "{error}"
        );

        disk.create_directories(Path::new("/d1/__cluster_metadata-0/quorum"))
            .unwrap();
        settle().expect_err("the store is empty");
        disk.replace_file(Path::new("/d1/__cluster_metadata-0/quorum/CURRENT"), b"x")
            .unwrap();
        settle().unwrap();
        disk.remove_file(Path::new("/d2/meta.properties")).unwrap();

        let error = settle().unwrap_err();
        assert!(
            error.contains("/d2 holds data (orders-0) but no meta.properties"),
            "{error}"
        );

        let error = run_format(&disk, &config, &format!("-t {CLUSTER} -s -g")).unwrap_err();
        assert!(
            error.contains("/d2 holds data (orders-0) but no meta.properties"),
            "{error}"
        );
    }

    /// Returns all files below a folder, with their content.
    fn files(disk: &SimulatedDisk, folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
        let mut found = BTreeMap::new();
        for entry in disk.list(folder).unwrap() {
            let path = folder.join(&entry.name);

            if entry.is_directory {
                found.extend(files(disk, &path));
            } else {
                found.insert(path.clone(), disk.read_to_end(&path).unwrap());
            }
        }

        found
    }

    #[test]
    fn log_directories_of_apache_kafka_are_rejected_and_unchanged() {
        let disk = SimulatedDisk::new(1);

        // A node with everything in `log.dirs`, and one with a separate disk for the metadata.
        let combined = config("");
        let separate =
            config("controller.quorum.bootstrap.servers=localhost:9093\nmetadata.log.dir=/m\n");
        let meta = format!(
            "#\n#Fri Dec 18\nnode.id=1\ndirectory.id=Gw2_cqkdtVJ2RRyiRGsSag\nversion=1\ncluster.id={CLUSTER}\n"
        );

        for file in [
            "/d1/orders-0/00000000000000000000.log",
            "/d1/.kafka_cleanshutdown",
            "/d1/.lock",
        ] {
            disk.create_directories(Path::new(file).parent().unwrap())
                .unwrap();
            disk.replace_file(Path::new(file), b"x").unwrap();
        }

        for (config, metadata) in [(&combined, "/d1"), (&separate, "/m")] {
            let folder = Path::new(metadata).join("__cluster_metadata-0");
            disk.create_directories(&folder).unwrap();
            disk.replace_file(&folder.join("quorum-state"), b"{}")
                .unwrap();

            for path in paths(config) {
                disk.create_directories(&path).unwrap();
                disk.replace_file(&path.join("meta.properties"), meta.as_bytes())
                    .unwrap();
            }

            let before = files(&disk, Path::new("/"));
            let settled = settle(disk.clone(), &SeededRandomness::new(2), config, true);
            let formatted = run_format(&disk, config, &format!("-t {CLUSTER} -s -g"));
            for error in [settled.unwrap_err().to_string(), formatted.unwrap_err()] {
                assert!(
                    error.contains("holds the metadata of an Apache Kafka"),
                    "{error}"
                );
                assert!(
                    error.contains("a cluster of several nodes, run `dohle storage split"),
                    "{error}"
                );
            }

            assert_eq!(files(&disk, Path::new("/")), before);

            disk.remove_directory_all(&folder).unwrap();
        }

        // Kafka's partitions without its metadata.
        let error = settle(disk.clone(), &SeededRandomness::new(2), &combined, true).unwrap_err();
        assert!(
            error
                .to_string()
                .contains("/d1 holds partitions (orders-0)"),
            "{error}"
        );
    }

    #[test]
    fn broker_starts_beside_kafkas_copy_of_the_metadata_and_leaves_it_unchanged() {
        let disk = SimulatedDisk::new(1);
        let config = config(
            "process.roles=broker\nlisteners=PLAINTEXT://:9092\ncontroller.quorum.voters=7@c:9093\n",
        );
        for path in paths(&config) {
            let meta = MetaProperties {
                cluster_id: "a".to_owned(),
                node_id: 1,
                directory_id: DirectoryId(Uuid::ONE),
            };
            LogDirectory::format(&*disk, &path, &meta).unwrap();
        }

        disk.create_directories(Path::new("/d1/__cluster_metadata-0"))
            .unwrap();
        disk.replace_file(Path::new("/d1/__cluster_metadata-0/quorum-state"), b"{}")
            .unwrap();

        let before = files(&disk, Path::new("/"));
        assert_eq!(
            settle(disk.clone(), &SeededRandomness::new(2), &config, false).unwrap(),
            "a"
        );
        assert_eq!(files(&disk, Path::new("/")), before);

        disk.remove_directory_all(Path::new("/d2")).unwrap();

        let added = run_format(&disk, &config, "-t a --ignore-formatted").unwrap();
        assert!(
            added.starts_with("Formatting data directory /d2"),
            "it can get a new disk: {added}"
        );
    }

    #[test]
    fn first_start_without_a_configuration_file_formats_the_folder() {
        let disk = SimulatedDisk::new(1);
        let config = ServerConfig::zero_config(None).unwrap();
        let settle = || settle(disk.clone(), &SeededRandomness::new(3), &config, true).unwrap();
        let cluster_id = settle();
        assert_eq!(settle(), cluster_id);
        assert!(cluster_id.parse::<Uuid>().is_ok());
    }

    #[test]
    fn start_without_a_configuration_file_formats_only_new_folders() {
        let settle = |disk: &Arc<SimulatedDisk>| {
            settle(disk.clone(), &SeededRandomness::new(3), &config(""), true)
                .map_err(|error| error.to_string())
        };
        let disk = SimulatedDisk::new(1);
        disk.create_directories(Path::new("/d2")).unwrap();

        let error = settle(&disk).unwrap_err();
        assert!(
            error.starts_with("No `meta.properties` found in /d2 "),
            "it may be a mount point: {error}"
        );

        let disk = SimulatedDisk::new(1);
        settle(&disk).unwrap();
        disk.remove_directory_all(Path::new("/d2")).unwrap();
        settle(&disk).expect("the node has not run yet");
        disk.create_directories(Path::new("/d1/__cluster_metadata-0/quorum"))
            .unwrap();

        disk.replace_file(Path::new("/d1/__cluster_metadata-0/quorum/CURRENT"), b"x")
            .unwrap();
        disk.remove_directory_all(Path::new("/d2")).unwrap();
        settle(&disk).unwrap_err();

        let only = ServerConfig::zero_config(None).unwrap();
        let settle = |disk: &Arc<SimulatedDisk>| {
            super::settle(disk.clone(), &SeededRandomness::new(3), &only, true).is_ok()
        };
        for (name, may_be_formatted) in [
            (".lock", true),
            (".kafka_cleanshutdown", true),
            (".spare-space", true),
            ("notes.txt", false),
        ] {
            let disk = SimulatedDisk::new(1);
            disk.create_directories(&only.metadata_log_dir).unwrap();
            disk.replace_file(&only.metadata_log_dir.join(name), b"")
                .unwrap();
            assert_eq!(settle(&disk), may_be_formatted, "{name}");
        }
    }

    #[test]
    fn start_without_a_configuration_file_advises_another_folder_for_one_with_other_files() {
        let disk = SimulatedDisk::new(1);
        let config = ServerConfig::zero_config(None).unwrap();
        disk.create_directories(&config.metadata_log_dir).unwrap();
        disk.replace_file(&config.metadata_log_dir.join("users.csv"), b"")
            .unwrap();

        let error = settle(disk, &SeededRandomness::new(3), &config, true)
            .unwrap_err()
            .to_string();
        assert!(
            error.ends_with("name a new or empty folder with --data"),
            "{error}"
        );
    }
}
