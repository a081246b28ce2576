//! The feature levels, the voters and the users with which a new cluster starts. The storage tool writes them to
//! `bootstrap.checkpoint` in the metadata log directory, in Kafka's format, and the first controller reads them from
//! there. Apache Kafka's tool writes them to an initial snapshot instead, which the first start converts.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use dohle_config::ServerConfig;
use dohle_metadata::{features, metadata_versions};
use dohle_model::DirectoryId;
use dohle_protocol::records::metadata::{
    FeatureLevelRecord, MetadataRecord, UserScramCredentialRecord,
};
use dohle_seams::Disk;

use crate::consensus::replica::{Endpoints, ReplicaKey, StaticVoters};
use crate::store::folder::{INITIAL_SNAPSHOT, METADATA_FOLDER};
use crate::store::snapshot::{self, InitialVoters, SnapshotFile};

pub(crate) const FILE: &str = "bootstrap.checkpoint";
/// The name of that file on a node that is only a broker, which Apache Kafka may replace. Kafka reads
/// `bootstrap.checkpoint` at every start, and fails if it has a list of voters or a level that Kafka does not know.
const BROKER_FILE: &str = "broker-bootstrap.checkpoint";

/// The feature levels of a new cluster, by default those of this release, and the voters of its metadata quorum, by
/// default only the node itself.
#[derive(Clone, Debug, PartialEq)]
pub struct NewCluster {
    levels: Vec<(String, i16)>,
    founders: Option<InitialVoters>,
    accounts: Vec<UserScramCredentialRecord>,
}

impl Default for NewCluster {
    fn default() -> Self {
        Self::at(features::METADATA_VERSION_LEVEL)
    }
}

impl NewCluster {
    /// The levels for a supported level of `metadata.version`.
    fn at(metadata_version: i16) -> Self {
        let levels =
            features::new_cluster(metadata_version).map(|(name, level)| (name.to_owned(), level));
        Self {
            levels: levels.to_vec(),
            founders: None,
            accounts: Vec::new(),
        }
    }

    /// The levels of a new cluster with this level of `metadata.version`. `None` if it is not supported.
    #[must_use]
    pub fn of_metadata_version(level: i16) -> Option<Self> {
        features::is_supported(features::METADATA_VERSION, level).then(|| Self::at(level))
    }

    /// The levels of a new cluster of a release, such as `3.9` or `4.0-IV1`. `None` if this one does not support them.
    #[must_use]
    pub fn of_release(release: &str) -> Option<Self> {
        metadata_versions::level_of(release).map(Self::at)
    }

    /// The name of the level of `metadata.version`, such as `4.4-IV2`.
    #[must_use]
    pub fn release(&self) -> &'static str {
        metadata_versions::level_name(self.metadata_version()).unwrap_or_default()
    }

    fn metadata_version(&self) -> i16 {
        let level = self
            .levels
            .iter()
            .find(|(name, _)| name == features::METADATA_VERSION);
        level.map_or(features::METADATA_VERSION_LEVEL, |(_, level)| *level)
    }

    /// Checks that the levels can be combined.
    ///
    /// # Errors
    /// If a level needs a higher `metadata.version`.
    pub fn check(&self) -> Result<(), features::DependencyError> {
        let check = |(name, level): &(String, i16)| {
            features::check_dependency(name, *level, self.metadata_version())
        };
        self.levels.iter().try_for_each(check)
    }

    /// Sets the level of a feature; 0 means off. Returns whether this release supports the level. If not, nothing
    /// changes. `kraft.version` cannot be set, because it follows from the voters.
    #[must_use]
    pub fn set_level(&mut self, feature: &str, level: i16) -> bool {
        if feature == features::KRAFT_VERSION || !features::is_supported(feature, level) {
            return false;
        }

        self.levels.retain(|(name, _)| name != feature);
        self.levels.push((feature.to_owned(), level));
        true
    }

    /// Adds a user with whom the cluster starts.
    pub fn add_account(&mut self, account: UserScramCredentialRecord) {
        self.accounts.push(account);
    }

    /// The users with whom the cluster starts.
    pub(crate) fn accounts(&self) -> &[UserScramCredentialRecord] {
        &self.accounts
    }

    /// Lets the quorum begin with the voters in `controller.quorum.voters`, if there are several. They have no
    /// directory ids.
    pub fn found_with_static_voters(&mut self, config: &ServerConfig) {
        if config.static_voters.len() < 2 {
            return;
        }

        let founder = |(id, endpoints): (i32, &Endpoints)| {
            (
                ReplicaKey {
                    id,
                    directory: DirectoryId::UNASSIGNED,
                },
                endpoints.clone(),
            )
        };

        self.set_founders(StaticVoters::new(config).iter().map(founder).collect());
    }

    /// Sets the voters with which the quorum begins. They must be the same on all of them. A node that is not among
    /// them waits until it is added.
    pub fn set_founders(&mut self, founders: Vec<(ReplicaKey, Endpoints)>) {
        self.founders = Some(founders);
    }

    /// The voters with which the quorum begins. `None` if this node founds it alone.
    pub(crate) fn founders(&self) -> Option<&[(ReplicaKey, Endpoints)]> {
        self.founders.as_deref()
    }

    /// Returns whether a node without metadata would found a quorum of its own, and thus an empty cluster. Blocks.
    ///
    /// # Errors
    /// The disk's error.
    pub fn is_founded_alone(disk: &Arc<dyn Disk>, metadata_directory: &Path) -> io::Result<bool> {
        Ok(Self::read(disk, metadata_directory)?
            .founders()
            .is_none_or(|founders| founders.len() == 1))
    }

    /// Writes the contents to a metadata log directory, which may be new. Blocks.
    ///
    /// # Errors
    /// The disk's error.
    pub fn write(&self, disk: &dyn Disk, metadata_directory: &Path) -> io::Result<()> {
        self.write_as(FILE, disk, metadata_directory)
    }

    /// Like [`write`](Self::write), for a node that reads the contents only if it gets the role of a controller later.
    ///
    /// # Errors
    /// The disk's error.
    pub fn write_for_broker(&self, disk: &dyn Disk, metadata_directory: &Path) -> io::Result<()> {
        self.write_as(BROKER_FILE, disk, metadata_directory)?;
        Self::remove(disk, metadata_directory)
    }

    fn write_as(&self, name: &str, disk: &dyn Disk, metadata_directory: &Path) -> io::Result<()> {
        disk.create_directories(metadata_directory)?;

        let enabled = self.levels.iter().filter(|(_, level)| *level > 0);
        let records = enabled.map(|(name, feature_level)| {
            MetadataRecord::from(FeatureLevelRecord {
                name: name.clone(),
                feature_level: *feature_level,
            })
        });

        let records = records.chain(self.accounts.iter().cloned().map(MetadataRecord::from));
        snapshot::write_bootstrap(
            disk,
            &metadata_directory.join(name),
            records,
            self.founders(),
        )?;

        let folder = metadata_directory.join(METADATA_FOLDER);
        if disk.facts(&folder.join(INITIAL_SNAPSHOT))?.is_some() {
            disk.remove_file(&folder.join(INITIAL_SNAPSHOT))?;
            disk.sync_directory(&folder)?;
        }

        Ok(())
    }

    /// Converts a metadata log directory that Apache Kafka's tool has formatted, and in which no broker has run yet.
    /// Does nothing to others. The snapshot has no static voters, and they must be recorded: the configuration may
    /// lose them later. Blocks.
    pub(crate) fn convert_initial_snapshot(
        disk: &Arc<dyn Disk>,
        metadata_directory: &Path,
        config: &ServerConfig,
    ) -> io::Result<()> {
        let path = metadata_directory
            .join(METADATA_FOLDER)
            .join(INITIAL_SNAPSHOT);
        if disk.facts(&path)?.is_none() {
            return Ok(());
        }

        let (records, founders) = SnapshotFile {
            disk: Arc::clone(disk),
            path,
        }
        .read_bootstrap()?;

        // Before 4.4, the snapshot has nothing but the voters.
        let mut cluster = if records.is_empty() {
            Self::read(disk, metadata_directory)?
        } else {
            Self::of_records(records)
        };

        match founders {
            Some(founders) => cluster.set_founders(founders),
            // The node was formatted with --no-initial-controllers.
            None if config.static_voters.is_empty() => cluster.set_founders(Vec::new()),
            None => cluster.found_with_static_voters(config),
        }

        cluster.write(&**disk, metadata_directory)
    }

    /// Removes the contents from a metadata log directory, if it has any. Blocks.
    pub(crate) fn remove(disk: &dyn Disk, metadata_directory: &Path) -> io::Result<()> {
        let path = metadata_directory.join(FILE);
        if disk.facts(&path)?.is_some() {
            disk.remove_file(&path)?;
        }

        disk.sync_directory(metadata_directory)
    }

    /// Reads the contents from a metadata log directory. Returns the default if it was formatted without any. Blocks.
    pub(crate) fn read(disk: &Arc<dyn Disk>, metadata_directory: &Path) -> io::Result<Self> {
        for path in [FILE, BROKER_FILE].map(|name| metadata_directory.join(name)) {
            if disk.facts(&path)?.is_some() {
                let (records, founders) = SnapshotFile {
                    disk: Arc::clone(disk),
                    path,
                }
                .read_bootstrap()?;
                return Ok(Self {
                    founders,
                    ..Self::of_records(records)
                });
            }
        }

        Ok(Self::default())
    }

    /// Ignores levels that this release does not support: those of the tool of a later Apache Kafka.
    fn of_records(records: Vec<MetadataRecord>) -> Self {
        // Features at level 0 have no record.
        let mut cluster = Self::default();
        cluster
            .levels
            .retain(|(name, _)| name == features::METADATA_VERSION);

        for record in records {
            if let MetadataRecord::UserScramCredential(account) = record {
                cluster.add_account(account);
            } else if let MetadataRecord::FeatureLevel(FeatureLevelRecord {
                name,
                feature_level,
            }) = record
                && name != features::KRAFT_VERSION
                && !cluster.set_level(&name, feature_level)
            {
                tracing::warn!(
                    feature = name,
                    level = feature_level,
                    "the initial level of a feature is not supported"
                );
            }
        }

        cluster
    }

    pub(crate) fn into_levels(self) -> Vec<(String, i16)> {
        self.levels
    }
}

/// Lowers `levels` to the highest ones that another voter supports. A feature that it does not list is turned off,
/// except for `metadata.version`, which every release has.
pub(crate) fn lower_to_supported(
    levels: &mut [(String, i16)],
    voter: i32,
    supported: &BTreeMap<String, i16>,
) {
    for (feature, level) in levels {
        let unlisted = if feature == features::METADATA_VERSION {
            features::KAFKA_4_3_LEVEL
        } else {
            0
        };
        let highest = supported.get(feature).copied().unwrap_or(unlisted);
        if *level > highest {
            tracing::warn!(
                feature,
                level = highest,
                voter,
                "the new cluster starts at a lower level, because a voter runs an earlier release"
            );

            *level = highest;
        }
    }
}

#[cfg(test)]
mod tests {
    use dohle_seams::simulated::SimulatedDisk;

    use super::*;
    use crate::consensus::replica::Endpoint;

    #[test]
    fn share_version_follows_the_release() {
        let level = |release| {
            let levels = NewCluster::of_release(release).unwrap().into_levels();
            levels
                .into_iter()
                .find(|(name, _)| name == features::SHARE_VERSION)
                .unwrap()
                .1
        };

        assert_eq!(
            ["4.1", "4.2-IV0", "4.3", "4.4-IV0"].map(level),
            [0, 1, 1, 2]
        );
    }

    #[test]
    fn chosen_levels_are_read_again() {
        let disk: Arc<dyn Disk> = SimulatedDisk::new(1);
        let folder = Path::new("/data");
        let levels = || NewCluster::read(&disk, folder).unwrap().into_levels();

        let new = [
            ("metadata.version", 33),
            ("eligible.leader.replicas.version", 1),
            ("group.version", 1),
            ("share.version", 2),
            ("streams.version", 1),
            ("transaction.version", 2),
        ];

        let new = new.map(|(name, level)| (name.to_owned(), level));
        assert_eq!(levels(), new, "a directory without the file");

        let mut cluster = NewCluster::default();
        cluster.write(&*disk, folder).unwrap();
        assert_eq!(levels(), new);
        assert!(
            !cluster.set_level("eligible.leader.replicas.version", 2)
                && !cluster.set_level("share.version", 3)
        );
        assert!(
            cluster.set_level("eligible.leader.replicas.version", 0)
                && cluster.set_level("share.version", 0)
        );

        cluster.write(&*disk, folder).unwrap();

        assert_eq!(
            levels(),
            [
                new[0].clone(),
                new[2].clone(),
                new[4].clone(),
                new[5].clone()
            ]
        );

        let endpoint = Endpoint {
            listener: "CONTROLLER".to_owned(),
            host: "controller-2".to_owned(),
            port: 9093,
        };
        let founders = vec![
            (ReplicaKey::from(1), Endpoints::default()),
            (ReplicaKey::from(2), Endpoints(vec![endpoint])),
        ];
        cluster.set_founders(founders);

        let account = UserScramCredentialRecord {
            name: "alice".to_owned(),
            mechanism: 1,
            ..Default::default()
        };
        cluster.add_account(account.clone());
        cluster.write(&*disk, folder).unwrap();

        assert_eq!(
            NewCluster::read(&disk, folder).unwrap().accounts(),
            [account]
        );
        assert_eq!(
            NewCluster::read(&disk, folder).unwrap().founders(),
            cluster.founders()
        );

        disk.replace_file(&folder.join(FILE), b"x").unwrap();
        assert_eq!(
            NewCluster::read(&disk, folder).unwrap_err().kind(),
            io::ErrorKind::InvalidData
        );
    }
}
