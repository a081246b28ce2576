//! Reads the metadata of a stopped node, from wherever it has the most.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use dohle_config::ServerConfig;
use dohle_metadata::founding::Founding;
use dohle_metadata::{Image, features};
use dohle_seams::Disk;

use super::RecoveryError;
use crate::consensus::moved_voters::{Address, MovedVoters};
use crate::consensus::replica::StaticVoters;
use crate::consensus::types::has_recorded_directories;
use crate::error::QuorumError;
use crate::following::subscription::MetadataProvenance;
use crate::store::folder::{
    METADATA_FOLDER, Owner, STORE_FOLDER, has_metadata_log, list, owner, recovery_number,
};
use crate::store::metadata_copy::BrokerFiles;
use crate::store::own_log::{Opener, OwnLog, Prefix};
use crate::store::snapshot;

/// The `metadata.log.dir` of a node that does not run. The caller has locked it. All methods block.
#[derive(Clone, Debug)]
pub struct StoppedNode {
    /// The node's disk.
    pub disk: Arc<dyn Disk>,
    /// The directory.
    pub directory: PathBuf,
    /// The cluster id in the directory's `meta.properties`.
    pub cluster_id: String,
}

/// Where metadata was found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MetadataOrigin {
    /// In the log of a controller, including the entries that it does not know to be committed.
    Log,
    /// In the snapshot of a controller whose log cannot be read, for this reason.
    Snapshot(String),
    /// In the copy of a broker.
    BrokerCopy,
}

/// The metadata of a stopped node.
#[derive(Clone, Debug)]
pub struct StoredMetadata {
    /// Where the metadata was found.
    pub origin: MetadataOrigin,
    /// The metadata.
    pub image: Arc<Image>,
    /// The epoch of the last entry. Of two nodes of one founding, the one with the later epoch has the later metadata,
    /// and within an epoch the one with the higher offset.
    pub epoch: i64,
    /// When the last change was decided, in milliseconds since 1970.
    pub decided_at_ms: i64,
    /// The `node.id` of each voter. A broker knows none.
    pub voters: Vec<i32>,
}

impl StoredMetadata {
    fn of(origin: MetadataOrigin, Prefix { last, contents }: Prefix) -> Self {
        Self {
            origin,
            voters: contents
                .membership
                .voter_ids()
                .map(|voter| voter.id)
                .collect(),
            image: contents.image,
            epoch: i64::try_from(last.leader_id.term).unwrap_or(i64::MAX),
            decided_at_ms: contents.last_decided_at_ms,
        }
    }

    fn of_copy((image, point): (Image, MetadataProvenance)) -> Self {
        Self {
            origin: MetadataOrigin::BrokerCopy,
            image: Arc::new(image),
            epoch: point.epoch,
            decided_at_ms: point.decided_at_ms,
            voters: Vec::new(),
        }
    }

    /// Whether this is the result of a rebuild whose quorum has never run, so that no other node can have it.
    #[must_use]
    pub fn is_unstarted_rebuild(&self) -> bool {
        let rebuild = self.image.founding().and_then(Founding::rebuild);
        rebuild.is_some_and(|rebuild| rebuild.offset == self.image.metadata_offset())
    }

    /// The position of the metadata in its history. A greater value is later metadata.
    #[must_use]
    pub fn position(&self) -> (i64, i64) {
        (self.epoch, self.image.metadata_offset())
    }
}

impl StoppedNode {
    pub(super) fn folder(&self) -> PathBuf {
        self.directory.join(METADATA_FOLDER)
    }

    pub(super) fn broker_files(&self) -> BrokerFiles {
        let Self {
            disk,
            directory,
            cluster_id,
        } = self.clone();

        BrokerFiles {
            disk,
            directory,
            cluster_id,
        }
    }

    /// Reads the latest metadata that the node has. `None` if it has none. Changes no metadata.
    ///
    /// # Errors
    /// If there is metadata, and none of it can be read.
    pub fn metadata(
        &self,
        open_store: Opener<'_>,
    ) -> Result<Option<StoredMetadata>, RecoveryError> {
        let copy = self
            .broker_files()
            .read_copy()
            .map_err(RecoveryError::storage(&self.directory));
        let copy = copy.map(|copy| copy.map(StoredMetadata::of_copy));

        // A node that has changed its roles may have both.
        match (
            self.of_controller(open_store)
                .map(|found| found.filter(|it| !it.image.is_empty())),
            copy,
        ) {
            (Ok(Some(log)), Ok(Some(copy))) => Ok(Some(if copy.position() > log.position() {
                copy
            } else {
                log
            })),
            (Err(error @ QuorumError::RecoveryInterrupted { .. }), _) => Err(error.into()),
            (Ok(Some(found)), _) | (_, Ok(Some(found))) => Ok(Some(found)),
            (Err(error), _) => Err(error.into()),
            (Ok(None), copy) => copy,
        }
    }

    /// The folders of a controller and the copies of a broker that recoveries have set aside, each kind from the
    /// oldest on. Some may hold no metadata.
    ///
    /// # Errors
    /// The disk's error.
    pub fn set_aside_paths(&self) -> Result<Vec<PathBuf>, RecoveryError> {
        let mut paths = Vec::new();
        for folder in [self.folder(), self.directory.clone()] {
            let mut entries =
                list(&*self.disk, &folder).map_err(RecoveryError::storage(&folder))?;
            entries.retain(|entry| recovery_number(&entry.name).is_some());
            entries.sort_by_key(|entry| recovery_number(&entry.name));
            paths.extend(entries.iter().map(|entry| folder.join(&entry.name)));
        }

        Ok(paths)
    }

    /// The directory of the node that has `path` among its [`set_aside_paths`](Self::set_aside_paths). `None` if the
    /// path has no such name.
    #[must_use]
    pub fn directory_of_set_aside(path: &Path) -> Option<&Path> {
        recovery_number(path.file_name()?.to_str()?)?;

        let parent = path.parent()?;
        if parent.ends_with(METADATA_FOLDER) {
            parent.parent()
        } else {
            Some(parent)
        }
    }

    /// Like [`metadata`](Self::metadata), for one of the [`set_aside_paths`](Self::set_aside_paths).
    ///
    /// # Errors
    /// If there is metadata, and it cannot be read.
    pub fn set_aside_metadata(
        &self,
        path: &Path,
        open_store: Opener<'_>,
    ) -> Result<Option<StoredMetadata>, RecoveryError> {
        let facts = self
            .disk
            .facts(path)
            .map_err(RecoveryError::storage(path))?;
        if facts.is_none_or(|facts| !facts.is_directory) {
            let copy = self
                .broker_files()
                .read_copy_at(path)
                .map_err(RecoveryError::storage(&self.directory))?;
            return Ok(copy.map(StoredMetadata::of_copy));
        }

        let store =
            list(&*self.disk, &path.join(STORE_FOLDER)).map_err(RecoveryError::storage(path))?;
        let found = if store.is_empty() {
            // A new disk leaves an empty folder.
            self.of_snapshot(
                path,
                QuorumError::StoreMissing {
                    path: path.to_owned(),
                },
            )
            .ok()
        } else {
            self.of_log(path, open_store)?
        };

        Ok(found.filter(|found| !found.image.is_empty()))
    }

    fn of_controller(&self, open_store: Opener<'_>) -> Result<Option<StoredMetadata>, QuorumError> {
        let folder = self.folder();

        match owner(&*self.disk, &self.directory)? {
            Owner::Dohle => self.of_log(&folder, open_store),
            Owner::StoreMissing => self
                .of_snapshot(
                    &folder,
                    QuorumError::StoreMissing {
                        path: folder.clone(),
                    },
                )
                .map(Some),
            _ => has_metadata_log(&*self.disk, &self.directory).map(|_| None),
        }
    }

    fn of_log(
        &self,
        folder: &Path,
        open_store: Opener<'_>,
    ) -> Result<Option<StoredMetadata>, QuorumError> {
        match OwnLog::read_if_any(&self.disk, folder, open_store) {
            Ok(log) => Ok(log.map(|log| StoredMetadata::of(MetadataOrigin::Log, log.end))),
            Err(error) => self.of_snapshot(folder, error).map(Some),
        }
    }

    /// Reads the snapshot in a folder whose log has failed with `error`, which is returned if there is none.
    fn of_snapshot(
        &self,
        folder: &Path,
        error: QuorumError,
    ) -> Result<StoredMetadata, QuorumError> {
        let snapshot = snapshot::newest(&self.disk, folder, true)
            .ok()
            .flatten()
            .and_then(|(meta, file)| {
                let last = meta.last_log_id?;
                Some(Prefix {
                    contents: file.read(&last).ok()?,
                    last,
                })
            });

        let reason = match &error {
            QuorumError::StoreMissing { .. } => "it is missing".to_owned(),
            other => other.to_string(),
        };

        snapshot
            .map(|snapshot| StoredMetadata::of(MetadataOrigin::Snapshot(reason), snapshot))
            .ok_or(error)
    }

    /// Compares new addresses of voters with those in the metadata log. Returns each voter's `node.id`, its recorded
    /// address and its new one. Changes no metadata.
    ///
    /// # Errors
    /// If the log does not decide where the voters are, or lacks one of them.
    pub fn plan_moves(
        &self,
        config: &ServerConfig,
        addresses: &[(i32, Address)],
        open_store: Opener<'_>,
    ) -> Result<Vec<(i32, Address, Address)>, RecoveryError> {
        let has_log = has_metadata_log(&*self.disk, &self.directory)?;
        let log = has_log
            .then(|| OwnLog::read_if_any(&self.disk, &self.folder(), open_store))
            .transpose()?;
        let contents = log
            .flatten()
            .ok_or_else(|| RecoveryError::NoLog(self.directory.clone()))?
            .end
            .contents;

        let members = contents.membership.membership();
        let is_upgraded =
            has_recorded_directories(members) || features::has_upgraded_quorum(&contents.image);
        let listed = StaticVoters::new(config);
        if !is_upgraded && !listed.is_empty() {
            return Err(RecoveryError::StaticQuorum);
        }

        let mut moves = Vec::new();
        for (id, new) in addresses {
            let Some(voter) = members.voter_ids().find(|voter| voter.id == *id) else {
                return Err(RecoveryError::UnknownVoter {
                    id: *id,
                    voters: members.voter_ids().map(|it| it.id).collect(),
                });
            };

            // A voter that has always been alone has no address, and needs none.
            let recorded = listed
                .endpoints_of(voter, members.get_node(&voter), is_upgraded)
                .0
                .into_iter()
                .next();
            moves.extend(
                recorded
                    .map(|old| (*id, (old.host, old.port), new.clone()))
                    .filter(|it| it.1 != it.2),
            );
        }

        Ok(moves)
    }

    /// Makes the controller use the addresses of [`plan_moves`](Self::plan_moves) until its quorum has recorded them.
    ///
    /// # Errors
    /// The disk's error. The call can be repeated.
    pub fn move_voters(&self, moves: &[(i32, Address, Address)]) -> Result<(), RecoveryError> {
        MovedVoters::write(&*self.disk, &self.folder(), moves)
            .map_err(RecoveryError::storage(self.folder()))
    }
}
