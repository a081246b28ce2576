//! The part of `dohle check-join` that reads a node's files. The node may be running, so it takes no lock and changes
//! nothing.
//!
//! Every node of a Kafka in KRaft mode has a copy of the cluster's metadata. The check reads that instead of asking the
//! cluster, so it needs no account, and works on a controller as on a broker.

mod earlier_settings;
mod running_log;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::Path;

use dohle_config::{DynamicLayers, ServerConfig};
use dohle_log::{LogDirectory, LogDirectoryError, OLD_MESSAGES_REMEDY, first_old_segment};
pub use dohle_metadata::joining::Obstacle;
use dohle_metadata::joining::{
    feature_obstacles, is_dohle_broker, is_tiered, remote_storage_obstacle, tiering_obstacle,
};
use dohle_quorum::{METADATA_FOLDER, QuorumError, TranslationError, Translator, has_metadata_log};
use dohle_seams::Disk;

use self::running_log::ReadError;
use crate::{adopt, log_directories, split};

/// The number of topics or partitions that an obstacle names.
const NAMED_MAX: usize = 10;
/// A running Kafka writes a record twice a second, so a copy of this age no longer follows the cluster.
const STALE_MS: i64 = 60_000;
/// How often the metadata is read while it cannot be read or ends within a transaction, which are both normal for a
/// moment.
const ATTEMPTS: usize = 3;

/// What a check has found.
#[derive(Debug, Default)]
pub struct JoinReport {
    /// What was examined, one line each.
    pub checked: Vec<String>,
    /// What stands in the way, or could not be examined.
    pub obstacles: Vec<Obstacle>,
    /// What an operator should know, but does not stand in the way.
    pub notes: Vec<String>,
}

impl JoinReport {
    /// Adds an obstacle.
    pub fn refuse(&mut self, problem: impl Into<String>, remedy: impl Into<String>) {
        self.obstacles.push(Obstacle {
            problem: problem.into(),
            remedy: remedy.into(),
        });
    }

    /// Examines the settings that only work under Dohle's controllers.
    pub fn check_settings(&mut self, config: &ServerConfig) {
        self.obstacles.extend(
            (config.roles.broker && config.remote_log().system_enable)
                .then(remote_storage_obstacle),
        );
    }

    /// Examines the identities and the segments of a node's log directories. Blocks.
    pub fn check_directories(&mut self, disk: &dyn Disk, config: &ServerConfig) {
        let mut cluster_id = None;
        for path in log_directories::paths(config) {
            let shown = path.display();
            let meta = match LogDirectory::read_meta(disk, &path) {
                Ok(meta) => meta,
                Err(LogDirectoryError::NotFormatted(_)) => {
                    let remedy = "Run this command on the node itself, and mount its disks. Format a new broker with `dohle \
                                  storage format --cluster-id ID`.";
                    self.refuse(format!("{shown} has no meta.properties."), remedy);
                    continue;
                }
                Err(error) => {
                    self.refuse(
                        format!("{error}."),
                        "Run this command as Kafka's user, on a node in KRaft mode.",
                    );
                    continue;
                }
            };

            if meta.node_id != config.node_id.0
                || *cluster_id.get_or_insert(meta.cluster_id.clone()) != meta.cluster_id
            {
                let problem = format!(
                    "{shown} belongs to node {} of cluster {}.",
                    meta.node_id, meta.cluster_id
                );
                self.refuse(
                    problem,
                    "Correct node.id or log.dirs: all directories must belong to this node.",
                );
            }

            if config.roles.broker && config.log_dirs.contains(&path) {
                self.check_segments(disk, &path);
            }
        }
    }

    fn check_segments(&mut self, disk: &dyn Disk, directory: &Path) {
        let mut count = 0;
        let mut old = Vec::new();
        let scanned = disk.list(directory).and_then(|entries| {
            // Neither program reads these folders again.
            let is_unused = |name: &str| {
                ["-delete", "-stray", "lost+found"]
                    .iter()
                    .any(|end| name.ends_with(end))
            };

            for entry in entries
                .into_iter()
                .filter(|it| it.is_directory && it.name != METADATA_FOLDER && !is_unused(&it.name))
            {
                count += 1;
                let found = first_old_segment(disk, &directory.join(&entry.name));
                let found = found
                    .map_err(|error| std::io::Error::other(format!("{}: {error}", entry.name)))?;
                old.extend(found.map(|_| entry.name));
            }

            Ok(())
        });

        let shown = directory.display();

        match scanned {
            Ok(()) => self
                .checked
                .push(format!("the segments in {shown} (partitions: {count})")),
            Err(error) => self.refuse(
                format!("{shown} cannot be read: {error}."),
                "Run this command as Kafka's user.",
            ),
        }

        if !old.is_empty() {
            let named = named(&old);
            self.refuse(
                format!("{shown} has records in the message formats 0 or 1: {named}."),
                OLD_MESSAGES_REMEDY,
            );
        }
    }

    /// Examines the cluster in the node's copy of the metadata. `pause` waits for Kafka to go on. Returns the
    /// configuration with the node's dynamic settings, if those are known and valid. Blocks.
    pub fn check_cluster(
        &mut self,
        disk: &dyn Disk,
        config: &ServerConfig,
        now_ms: i64,
        pause: &dyn Fn(),
    ) -> Option<ServerConfig> {
        let metadata = self.read_metadata(disk, config, pause)?;
        let image = metadata.image();
        let offset = metadata.end_offset();
        self.checked.push(format!(
            "the cluster, in this node's copy of the metadata up to offset {offset}"
        ));

        let age_ms = now_ms.saturating_sub(metadata.last_written_at_ms());
        if age_ms > STALE_MS {
            self.notes.push(format!(
                "This copy of the metadata is {} min old. To check later changes, run this command where Kafka runs.",
                age_ms / 60_000
            ));
        }

        let mut levels: BTreeMap<&str, i16> = image.features().collect();
        levels.extend(
            metadata
                .lowered()
                .iter()
                .map(|(name, level)| (name.as_str(), *level)),
        );

        self.obstacles.extend(feature_obstacles(levels.into_iter()));

        let tiered = image.topics().filter(|topic| is_tiered(image, &topic.name));
        self.obstacles.extend(tiering_obstacle(
            &tiered.map(|topic| &*topic.name).collect::<Vec<&str>>(),
        ));

        if metadata.is_migrating() {
            let remedy = "Let Kafka finish it: restart the controllers without zookeeper.metadata.migration.enable once all \
                          brokers are in KRaft mode.";
            self.refuse("The migration from ZooKeeper is not finished.", remedy);
        }

        if metadata.is_in_transaction() {
            let remedy =
                "Let Kafka run with a majority of its controllers, which completes or aborts it.";
            self.refuse("A metadata transaction is open.", remedy);
        }

        for id in image
            .brokers()
            .filter(|broker| broker.fenced && broker.id != config.node_id)
            .map(|it| it.id)
        {
            let remedy = format!(
                "Start it. If it is gone for good, move its replicas, and run `kafka-cluster.sh unregister --id {id}`."
            );
            self.refuse(format!("Broker {id} is registered, but down."), remedy);
        }

        let kafkas: Vec<_> = image
            .brokers()
            .filter(|it| !is_dohle_broker(it))
            .map(|it| it.id.to_string())
            .collect();

        if config.roles.controller
            && !kafkas.is_empty()
            && image.brokers().any(|it| it.id != config.node_id)
        {
            let ids = kafkas.join(", ");
            self.notes.push(format!(
                "Controllers are converted once all brokers are Dohle. These are not yet: {ids}."
            ));
        }

        let is_observer = metadata
            .quorum()
            .voters
            .as_ref()
            .is_some_and(|it| it.voters.iter().all(|it| it.voter_id != config.node_id.0));

        if config.roles.controller && is_observer {
            let note = "This controller is not a voter, so it cannot be converted. Make it one, or format it again once the voters run Dohle.";
            self.notes.push(note.to_owned());
        } else if config.roles.controller && adopt::check_own_address(config).is_err() {
            let remedy = "Name its host in listeners or advertised.listeners.";
            self.refuse(
                "The settings do not say at which address the other controllers reach this one.",
                remedy,
            );
        }

        earlier_settings::check_topics(image, self);

        let (layers, left_out) = DynamicLayers::of_stored(
            image.broker_overrides(None),
            image.broker_overrides(Some(config.node_id)),
        );
        let remedy = "Change or delete it with `kafka-configs.sh --alter --entity-type brokers`.";
        for reason in left_out {
            self.refuse(format!("Under Dohle, the {reason}"), remedy);
        }

        match config.with_layers(&layers) {
            Ok((effective, warnings)) => {
                self.notes.extend(warnings);
                earlier_settings::check_node(image, &effective, self);
                Some(effective)
            }
            Err(errors) => {
                errors
                    .0
                    .iter()
                    .for_each(|error| self.refuse(error.to_string(), remedy));
                None
            }
        }
    }

    fn read_metadata(
        &mut self,
        disk: &dyn Disk,
        config: &ServerConfig,
        pause: &dyn Fn(),
    ) -> Option<Translator> {
        let home = &config.metadata_log_dir;
        let directory = split::moved_to(disk, home)
            .ok()
            .flatten()
            .unwrap_or_else(|| home.clone());
        let shown = directory.display();

        match has_metadata_log(disk, &directory) {
            Err(QuorumError::KafkasLog { .. }) => {}
            Ok(true) => {
                self.notes.push(format!(
                    "The metadata in {shown} belongs to Dohle already: see `dohle status`."
                ));
                return None;
            }
            Ok(false) => {
                let problem = format!(
                    "The cluster was not checked, because {shown} has no copy of its metadata."
                );
                self.refuse(
                    problem,
                    "Run this command on a node on which Kafka runs. That also answers for a new broker.",
                );
                return None;
            }
            Err(error) => {
                self.refuse(
                    format!("The cluster was not checked: {error}."),
                    "Mend that, and run this command again.",
                );
                return None;
            }
        }

        let folder = directory.join(METADATA_FOLDER);
        let mut read = running_log::read(disk, &folder);
        for _ in 1..ATTEMPTS {
            if read
                .as_ref()
                .is_ok_and(|metadata| !metadata.is_in_transaction())
            {
                break;
            }

            pause();
            read = running_log::read(disk, &folder);
        }

        let remedy = |error: &ReadError| match error {
            ReadError::Storage(_) => "Run this command as Kafka's user.",
            ReadError::Translation(
                TranslationError::UnknownRecord { .. } | TranslationError::Record { .. },
            ) => "Use a later release of Dohle, or copy the cluster with MirrorMaker.",
            ReadError::Translation(TranslationError::Damaged(_))
            | ReadError::DamagedBatch { .. }
            | ReadError::Empty => {
                "Restart Kafka on this node, which repairs its copy, and run this command again."
            }
        };

        let problem = |error: &ReadError| {
            format!(
                "The metadata in {} cannot be read: {error}.",
                folder.display()
            )
        };

        read.inspect_err(|error| self.refuse(problem(error), remedy(error)))
            .ok()
    }
}

/// Lists the first names, and counts the others.
fn named(names: &[String]) -> String {
    let (first, others) = names.split_at(names.len().min(NAMED_MAX));
    if others.is_empty() {
        first.join(", ")
    } else {
        format!("{} and {} more", first.join(", "), others.len())
    }
}
