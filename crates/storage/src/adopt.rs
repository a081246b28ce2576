//! `dohle storage adopt`: continues with the log directories of an Apache Kafka that consists of one node.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, bail};
use dohle_config::ServerConfig;
use dohle_log::LogDirectory;
use dohle_quorum::{Adoption, MetadataLogStore, QuorumError, ReplicaKey, has_metadata_log};
use dohle_seams::Disk;

use crate::log_directories;

/// Creates the store of the metadata in a folder.
pub type OpenStore<'a> = &'a dyn Fn(&Path) -> std::io::Result<Arc<dyn MetadataLogStore>>;

/// Adopts the log directories of a node, or only prints what would happen.
///
/// # Errors
/// If they cannot be adopted, and then nothing has been changed. After an error of the disk, the command can be repeated.
pub(crate) fn adopt(
    disk: &Arc<dyn Disk>,
    config: &ServerConfig,
    is_dry_run: bool,
    open_store: OpenStore<'_>,
    out: &mut dyn Write,
) -> anyhow::Result<()> {
    let directories = LockedDirectories::open(disk, config)?;
    // Otherwise, the log may have an end that only Apache Kafka can repair.
    if matches!(has_metadata_log(&**disk, &config.metadata_log_dir), Err(QuorumError::KafkasLog { .. })) {
        directories.check_shutdown("Apache Kafka")?;
    }
    let adoption = Adoption::plan(disk, &config.metadata_log_dir, directories.replica)?;
    match adoption.found() {
        None => writeln!(out, "An earlier adoption was interrupted. Its last steps will be repeated.")?,
        Some(found) => {
            writeln!(
                out,
                "Found metadata up to offset {} in epoch {} (topics: {}, partitions: {}).",
                found.end_offset, found.epoch, found.topics, found.partitions
            )?;
            writeln!(out, "Dohle will continue there:")?;
            writeln!(out, "  Records, committed offsets and settings stay as they are, in their folders.")?;
            for (name, present, new) in &found.lowered {
                writeln!(
                    out,
                    "  {name} changes from {present} to {new}, the highest level that this release supports."
                )?;
            }
            for network in &found.ineffective_networks {
                writeln!(out, "  The ACLs for {network} have no effect until you raise metadata.version to 4.4-IV1.")?;
            }
            writeln!(out, "  A copy of Apache Kafka's metadata stays in {}.", adoption.kept_in().display())?;
            writeln!(out, "`dohle storage release` gives the log directories back to Apache Kafka.")?;
        }
    }
    if is_dry_run {
        writeln!(out, "Nothing was changed.")?;
        return Ok(());
    }
    out.flush()?;
    adoption.carry_out(open_store)?;
    writeln!(out, "Adopted. Start the node with `dohle server --config FILE`.")?;
    Ok(())
}

/// The log directories of a node that is not running, locked until this is dropped.
pub(crate) struct LockedDirectories {
    /// The node with the id of its metadata log directory.
    pub(crate) replica: ReplicaKey,
    /// Those in `log.dirs` that were not closed cleanly.
    unclean: Vec<PathBuf>,
    pub(crate) locked: Vec<LogDirectory>,
}

impl LockedDirectories {
    /// Opens all log directories of a node with both roles.
    ///
    /// # Errors
    /// If the node has only one role, or a directory is in use, not formatted, or belongs to another node or cluster.
    pub(crate) fn open(disk: &Arc<dyn Disk>, config: &ServerConfig) -> anyhow::Result<Self> {
        if !config.roles.broker || !config.roles.controller {
            bail!(
                "only a single node can change between Apache Kafka and Dohle: process.roles must be broker,controller"
            );
        }
        if config.static_voters.len() > 1 {
            bail!(
                "only a single node can change between Apache Kafka and Dohle: controller.quorum.voters lists several"
            );
        }
        let paths = log_directories::paths(config);
        let open = |path: &PathBuf| LogDirectory::open(Arc::clone(disk), path);
        let locked: Vec<LogDirectory> = paths.iter().map(open).collect::<Result<_, _>>()?;
        let metadata = locked.iter().find(|directory| directory.path() == config.metadata_log_dir);
        let metadata = metadata.context("the metadata log directory is missing")?.meta();
        for directory in &locked {
            let (path, meta) = (directory.path().display(), directory.meta());
            if meta.node_id != config.node_id.0 {
                bail!("{path} belongs to node {}, but node.id is {}", meta.node_id, config.node_id.0);
            }
            if meta.cluster_id != metadata.cluster_id {
                bail!("{path} belongs to cluster {}, and the metadata to {}", meta.cluster_id, metadata.cluster_id);
            }
        }
        let replica = ReplicaKey { id: config.node_id.0, directory: metadata.directory_id };
        // A directory with nothing but metadata has no mark.
        let unclean = locked.iter().filter(|directory| {
            config.log_dirs.iter().any(|path| path == directory.path()) && !directory.was_cleanly_shut_down()
        });
        let unclean = unclean.map(|directory| directory.path().to_owned()).collect();
        Ok(Self { replica, unclean, locked })
    }

    /// Checks that the last process of `broker` has closed all logs.
    ///
    /// # Errors
    /// If it was killed, or has never run.
    pub(crate) fn check_shutdown(&self, broker: &str) -> anyhow::Result<()> {
        match self.unclean.first() {
            None => Ok(()),
            Some(path) => bail!(
                "{broker} was not shut down cleanly: {} has no .kafka_cleanshutdown. Start {broker} once, stop it with \
                 SIGTERM, and try again",
                path.display()
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use dohle_config::Settings;
    use dohle_log::MetaProperties;
    use dohle_model::{DirectoryId, Uuid};
    use dohle_seams::simulated::SimulatedDisk;

    use super::*;

    fn config(roles: &str, quorum: &str) -> ServerConfig {
        let listeners = if roles == "broker" { "PLAINTEXT://:9092" } else { "PLAINTEXT://:9092,CONTROLLER://:9093" };
        let text = format!(
            "process.roles={roles}\nnode.id=1\nlisteners={listeners}\ncontroller.listener.names=CONTROLLER\n\
             log.dirs=/d1,/d2\ncontroller.quorum.{quorum}\n"
        );
        ServerConfig::resolve(&Settings::from_properties("s", text.as_bytes()).unwrap()).unwrap().0
    }

    fn format(disk: &SimulatedDisk, path: &str, node_id: i32, cluster_id: &str) {
        let _ = disk.remove_file(&Path::new(path).join("meta.properties"));
        let directory_id = DirectoryId(Uuid([7; 16]));
        let meta = MetaProperties { cluster_id: cluster_id.to_owned(), node_id, directory_id };
        LogDirectory::format(disk, Path::new(path), &meta).unwrap();
    }

    #[test]
    fn only_a_stopped_single_node_is_adopted() {
        let shared = SimulatedDisk::new(1);
        let disk: Arc<dyn Disk> = Arc::clone(&shared) as Arc<dyn Disk>;
        let single = config("broker,controller", "bootstrap.servers=localhost:9093");
        let refusal = |config: &ServerConfig| {
            let opened = LockedDirectories::open(&disk, config).and_then(|found| found.check_shutdown("Apache Kafka"));
            opened.err().map(|error| error.to_string()).unwrap_or_default()
        };
        let adopted = |config: &ServerConfig| {
            let open_store = |_: &Path| Err(std::io::Error::other("not reached"));
            adopt(&disk, config, false, &open_store, &mut Vec::new()).unwrap_err().to_string()
        };
        assert!(refusal(&config("broker", "bootstrap.servers=localhost:9093")).contains("process.roles"));
        let several = config("broker,controller", "voters=1@localhost:9093,2@localhost:9094");
        assert!(refusal(&several).contains("controller.quorum.voters lists several"));
        assert!(refusal(&single).contains("No `meta.properties` found in /d1"));
        format(&shared, "/d1", 1, "one");
        format(&shared, "/d2", 2, "one");
        assert!(refusal(&single).contains("/d2 belongs to node 2"));
        format(&shared, "/d2", 1, "other");
        assert!(refusal(&single).contains("/d2 belongs to cluster other"));
        format(&shared, "/d2", 1, "one");
        for (path, next) in [("/d1", "/d2 has no .kafka_cleanshutdown"), ("/d2", "")] {
            assert!(refusal(&single).contains(&format!("{path} has no .kafka_cleanshutdown")));
            let mark = Path::new(path).join(".kafka_cleanshutdown");
            shared.replace_file(&mark, br#"{"version":0,"brokerEpoch":7}"#).unwrap();
            assert!(refusal(&single).contains(next));
        }
        assert_eq!(refusal(&single), "");
        assert!(adopted(&single).contains("holds no metadata of an Apache Kafka"));
        let running = disk.lock(Path::new("/d2/.lock")).unwrap();
        assert!(refusal(&single).contains("Failed to acquire lock on file .lock in /d2"));
        drop(running);
    }
}
