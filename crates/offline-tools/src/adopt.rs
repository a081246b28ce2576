//! `dohle storage adopt`: continues with the log directories of an Apache Kafka that consists of one node, or with
//! those of one voter of a running cluster.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, bail};
use dohle_config::{AdvertisedAddress, ServerConfig};
use dohle_log::LogDirectory;
use dohle_quorum::{
    AdoptedMetadata, Adoption, Finalization, MetadataLogStore, QuorumError, ReplicaKey,
    has_metadata_log,
};
use dohle_seams::Disk;

use crate::log_directories;

/// Creates the store of the metadata in a folder.
pub type OpenStore<'a> = &'a dyn Fn(&Path) -> std::io::Result<Arc<dyn MetadataLogStore>>;

/// Adopts the log directories of a node, or only prints what would happen.
///
/// # Errors
/// If they cannot be adopted, and then nothing has been changed. After an error of the disk, the command can be
/// repeated.
pub(crate) fn adopt(
    disk: &Arc<dyn Disk>,
    config: &ServerConfig,
    is_dry_run: bool,
    open_store: OpenStore<'_>,
    out: &mut dyn Write,
) -> anyhow::Result<()> {
    let directories = LockedDirectories::open(disk, config)?;
    let adoption = if config.roles.broker {
        // Otherwise, the log may have an end that only Apache Kafka can repair.
        if matches!(
            has_metadata_log(&**disk, &config.metadata_log_dir),
            Err(QuorumError::KafkasLog { .. })
        ) {
            directories.check_shutdown("Apache Kafka")?;
        }

        Adoption::plan(disk, &config.metadata_log_dir, directories.replica)?
    } else {
        check_own_address(config)?;
        Adoption::plan_voter(disk, &config.metadata_log_dir, directories.replica, config)?
    };

    match adoption.found() {
        Some(found) if !config.roles.broker => describe_voter(&found, &adoption.kept_in(), out)?,
        None => writeln!(
            out,
            "An earlier adoption was interrupted. Its last steps will be repeated."
        )?,
        Some(found) => {
            writeln!(
                out,
                "Found metadata up to offset {} in epoch {} (topics: {}, partitions: {}).",
                found.end_offset, found.epoch, found.topics, found.partitions
            )?;

            writeln!(out, "Dohle will continue there:")?;
            writeln!(
                out,
                "  Records, committed offsets and settings stay as they are, in their folders."
            )?;

            for (name, present, new) in &found.lowered {
                writeln!(
                    out,
                    "  {name} changes from {present} to {new}, the highest level that this release supports."
                )?;
            }

            writeln!(
                out,
                "  A copy of Apache Kafka's metadata stays in {}.",
                adoption.kept_in().display()
            )?;
            writeln!(
                out,
                "`dohle storage release` gives the log directories back to Apache Kafka."
            )?;
        }
    }

    if is_dry_run {
        writeln!(out, "Nothing was changed.")?;
        return Ok(());
    }

    out.flush()?;
    adoption.carry_out(open_store)?;
    writeln!(
        out,
        "Adopted. Start the node with `dohle server --config FILE`."
    )?;

    Ok(())
}

/// Checks that the controller's address is known. Otherwise Dohle would refuse to start, and the quorum would lack a
/// voter until it is released again.
pub(crate) fn check_own_address(config: &ServerConfig) -> anyhow::Result<()> {
    let has_host = config
        .controller_listeners
        .first()
        .is_some_and(|it| matches!(it.advertised, AdvertisedAddress::Address { .. }));
    let is_listed = config
        .static_voters
        .iter()
        .any(|(id, ..)| *id == config.node_id.0);
    if !has_host && !is_listed && config.controller_addresses.len() > 1 {
        bail!(
            "the address of this controller is not known: name its host in listeners or advertised.listeners"
        );
    }

    Ok(())
}

fn describe_voter(
    found: &AdoptedMetadata,
    kept_in: &Path,
    out: &mut dyn Write,
) -> std::io::Result<()> {
    let AdoptedMetadata {
        end_offset,
        epoch,
        topics,
        partitions,
        ..
    } = found;

    writeln!(
        out,
        "Found metadata up to offset {end_offset} in epoch {epoch} (topics: {topics}, partitions: {partitions})."
    )?;
    writeln!(out, "This voter will continue there with Dohle:")?;

    writeln!(
        out,
        "  It keeps its log and its vote. Dohle's voters elect a leader once they are the majority."
    )?;
    writeln!(
        out,
        "  Until all voters are converted, the quorum tolerates fewer failures. Convert them in one sitting."
    )?;

    writeln!(
        out,
        "  A copy of Apache Kafka's metadata stays in {}.",
        kept_in.display()
    )?;

    writeln!(
        out,
        "`dohle storage release` gives the voter back to Apache Kafka, until you run `dohle storage adopt --finalize`."
    )
}

/// Ends the way back of an adopted voter, or only prints what would happen.
///
/// # Errors
/// If it cannot be finalized, and then nothing has been changed. After an error of the disk, the command can be
/// repeated.
pub(crate) fn finalize(
    disk: &Arc<dyn Disk>,
    config: &ServerConfig,
    is_dry_run: bool,
    open_store: OpenStore<'_>,
    out: &mut dyn Write,
) -> anyhow::Result<()> {
    let _locked = LockedDirectories::lock(disk, config)?;
    let finalization = Finalization::plan(disk, &config.metadata_log_dir, open_store)?;
    if finalization.is_done() {
        writeln!(out, "This voter has been finalized before.")?;
    } else {
        writeln!(
            out,
            "This voter will no longer be able to return to Apache Kafka:"
        )?;
        writeln!(out, "  The copy of Apache Kafka's metadata is deleted.")?;
        writeln!(
            out,
            "  Once all voters are finalized, features can be raised to every level that Dohle supports."
        )?;
    }

    if is_dry_run {
        writeln!(out, "Nothing was changed.")?;
        return Ok(());
    }

    out.flush()?;
    finalization.carry_out()?;
    writeln!(
        out,
        "Finalized. Start the node with `dohle server --config FILE`."
    )?;

    Ok(())
}

/// The log directories of a node that is not running, locked until this is dropped.
pub(crate) struct LockedDirectories {
    /// The node with the id of its metadata log directory.
    pub(crate) replica: ReplicaKey,
    /// The directories in `log.dirs` that were not closed cleanly.
    unclean: Vec<PathBuf>,
    pub(crate) locked: Vec<LogDirectory>,
}

impl LockedDirectories {
    /// Opens the log directories of a node that can change between Apache Kafka and Dohle.
    ///
    /// # Errors
    /// If the node has both roles and is one of several voters, and as [`lock`](Self::lock).
    pub(crate) fn open(disk: &Arc<dyn Disk>, config: &ServerConfig) -> anyhow::Result<Self> {
        if config.roles.broker && config.roles.controller && config.static_voters.len() > 1 {
            bail!(
                "controller.quorum.voters lists several voters, and a node with both roles can change between Apache Kafka and \
                 Dohle only if it is the whole cluster: separate its roles with `dohle storage split` first"
            );
        }

        Self::lock(disk, config)
    }

    /// Opens the log directories that a node with the role of a controller uses.
    ///
    /// # Errors
    /// If the node is only a broker, or a directory is in use, not formatted, or belongs to another node or cluster.
    fn lock(disk: &Arc<dyn Disk>, config: &ServerConfig) -> anyhow::Result<Self> {
        if !config.roles.controller {
            bail!(
                "process.roles is broker, and a broker needs no conversion: stop one program and start the other with the same \
                 configuration. On a split node, run `dohle storage merge` first: Kafka must never start with the broker's file"
            );
        }

        // The other directories of a mere controller may be those of a running broker.
        let paths = if config.roles.broker {
            log_directories::paths(config)
        } else {
            vec![config.metadata_log_dir.clone()]
        };
        let open = |path: &PathBuf| LogDirectory::open_among(Arc::clone(disk), path, &paths);

        let locked: Vec<LogDirectory> = paths.iter().map(open).collect::<Result<_, _>>()?;
        let metadata = locked
            .iter()
            .find(|directory| directory.path() == config.metadata_log_dir);
        let metadata = metadata
            .context("the metadata log directory is missing")?
            .meta();
        for directory in &locked {
            let path = directory.path().display();
            let meta = directory.meta();
            if meta.node_id != config.node_id.0 {
                bail!(
                    "{path} belongs to node {}, but node.id is {}",
                    meta.node_id,
                    config.node_id.0
                );
            }

            if meta.cluster_id != metadata.cluster_id {
                bail!(
                    "{path} belongs to cluster {}, and the metadata to {}",
                    meta.cluster_id,
                    metadata.cluster_id
                );
            }
        }

        let replica = ReplicaKey {
            id: config.node_id.0,
            directory: metadata.directory_id,
        };

        // A directory with nothing but metadata has no mark.
        let unclean = locked.iter().filter(|directory| {
            config.log_dirs.iter().any(|path| path == directory.path())
                && !directory.was_cleanly_shut_down()
        });
        let unclean = unclean
            .map(|directory| directory.path().to_owned())
            .collect();

        Ok(Self {
            replica,
            unclean,
            locked,
        })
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
        let listeners = if roles == "broker" {
            "PLAINTEXT://:9092"
        } else {
            "PLAINTEXT://:9092,CONTROLLER://:9093"
        };
        let text = format!(
            "process.roles={roles}\nnode.id=1\nlisteners={listeners}\ncontroller.listener.names=CONTROLLER\n\
             log.dirs=/d1,/d2\ncontroller.quorum.{quorum}\n"
        );

        ServerConfig::resolve(&Settings::from_properties("s", text.as_bytes()).unwrap())
            .unwrap()
            .0
    }

    fn format(disk: &SimulatedDisk, path: &str, node_id: i32, cluster_id: &str) {
        let _ = disk.remove_file(&Path::new(path).join("meta.properties"));
        let directory_id = DirectoryId(Uuid([7; 16]));
        let meta = MetaProperties {
            cluster_id: cluster_id.to_owned(),
            node_id,
            directory_id,
        };
        LogDirectory::format(disk, Path::new(path), &meta).unwrap();
    }

    #[test]
    fn node_with_both_roles_is_adopted_only_if_it_is_stopped_and_alone() {
        let shared = SimulatedDisk::new(1);
        let disk: Arc<dyn Disk> = Arc::clone(&shared) as Arc<dyn Disk>;
        let single = config("broker,controller", "bootstrap.servers=localhost:9093");

        let refusal = |config: &ServerConfig| {
            let opened = LockedDirectories::open(&disk, config)
                .and_then(|found| found.check_shutdown("Apache Kafka"));
            opened
                .err()
                .map(|error| error.to_string())
                .unwrap_or_default()
        };

        let adopted = |config: &ServerConfig| {
            let open_store = |_: &Path| Err(std::io::Error::other("not reached"));
            adopt(&disk, config, false, &open_store, &mut Vec::new())
                .unwrap_err()
                .to_string()
        };

        assert!(
            refusal(&config("broker", "bootstrap.servers=localhost:9093"))
                .contains("process.roles")
        );

        let several = config(
            "broker,controller",
            "voters=1@localhost:9093,2@localhost:9094",
        );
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
            shared
                .replace_file(&mark, br#"{"version":0,"brokerEpoch":7}"#)
                .unwrap();
            assert!(refusal(&single).contains(next));
        }

        assert_eq!(refusal(&single), "");
        assert!(adopted(&single).contains("holds no metadata of an Apache Kafka"));

        let running = disk.lock(Path::new("/d2/.lock")).unwrap();
        assert!(refusal(&single).contains("Failed to acquire lock on file .lock in /d2"));
        drop(running);
    }
}
