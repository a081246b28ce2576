//! Reads the metadata of a stopped node, from wherever it has the most.

use std::path::PathBuf;
use std::sync::Arc;

use dohle_config::ServerConfig;
use dohle_metadata::{Image, features};
use dohle_seams::Disk;

use super::RecoveryError;
use crate::consensus::moved_voters::{Address, MovedVoters};
use crate::consensus::replica::StaticVoters;
use crate::consensus::types::has_recorded_directories;
use crate::error::QuorumError;
use crate::store::folder::{METADATA_FOLDER, Owner, has_metadata_log, owner};
use crate::store::metadata_copy::BrokerFiles;
use crate::store::own_log::{Opener, OwnLog, Prefix};
use crate::store::snapshot;

/// The `metadata.log.dir` of a node that does not run. The caller has locked it. All methods block.
#[derive(Clone, Debug)]
pub struct StoppedNode {
    /// Its disk.
    pub disk: Arc<dyn Disk>,
    /// The directory.
    pub directory: PathBuf,
    /// The cluster id in its `meta.properties`.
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
    /// Where it was found.
    pub origin: MetadataOrigin,
    /// The metadata.
    pub image: Arc<Image>,
    /// The epoch of its last entry. Of two nodes of one founding, that with the later epoch has the later metadata,
    /// and within an epoch that with the higher offset.
    pub epoch: i64,
    /// When its last change was decided, in milliseconds since 1970.
    pub decided_at_ms: i64,
    /// The `node.id` of each voter. A broker knows none.
    pub voters: Vec<i32>,
}

impl StoredMetadata {
    fn of(origin: MetadataOrigin, Prefix { last, contents }: Prefix) -> Self {
        Self {
            origin,
            voters: contents.membership.voter_ids().map(|voter| voter.id).collect(),
            image: contents.image,
            epoch: i64::try_from(last.leader_id.term).unwrap_or(i64::MAX),
            decided_at_ms: contents.last_decided_at_ms,
        }
    }

    /// A greater value is later metadata.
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
        let Self { disk, directory, cluster_id } = self.clone();
        BrokerFiles { disk, directory, cluster_id }
    }

    /// Reads the latest metadata that the node has. `None` if it has none. Changes no metadata.
    ///
    /// # Errors
    /// If there is metadata, and none of it can be read.
    pub fn metadata(&self, open_store: Opener<'_>) -> Result<Option<StoredMetadata>, RecoveryError> {
        let copy = self.broker_files().read_copy().map_err(RecoveryError::storage(&self.directory)).map(|copy| {
            copy.map(|(image, point)| StoredMetadata {
                origin: MetadataOrigin::BrokerCopy,
                image: Arc::new(image),
                epoch: point.epoch,
                decided_at_ms: point.decided_at_ms,
                voters: Vec::new(),
            })
        });
        // A node that has changed its roles may have both.
        match (self.of_controller(open_store).map(|found| found.filter(|it| !it.image.is_empty())), copy) {
            (Ok(Some(log)), Ok(Some(copy))) => Ok(Some(if copy.position() > log.position() { copy } else { log })),
            (Err(error @ QuorumError::RecoveryInterrupted { .. }), _) => Err(error.into()),
            (Ok(Some(found)), _) | (_, Ok(Some(found))) => Ok(Some(found)),
            (Err(error), _) => Err(error.into()),
            (Ok(None), copy) => copy,
        }
    }

    fn of_controller(&self, open_store: Opener<'_>) -> Result<Option<StoredMetadata>, QuorumError> {
        let folder = self.folder();
        let error = match owner(&*self.disk, &self.directory)? {
            Owner::Dohle => match OwnLog::read_if_any(&self.disk, &folder, open_store) {
                Ok(log) => return Ok(log.map(|log| StoredMetadata::of(MetadataOrigin::Log, log.end))),
                Err(error) => error,
            },
            Owner::StoreMissing => QuorumError::StoreMissing { path: folder.clone() },
            _ => return has_metadata_log(&*self.disk, &self.directory).map(|_| None),
        };
        let snapshot = snapshot::newest(&self.disk, &folder, true).ok().flatten().and_then(|(meta, file)| {
            let last = meta.last_log_id?;
            Some(Prefix { contents: file.read(&last).ok()?, last })
        });
        let reason = match &error {
            QuorumError::StoreMissing { .. } => "it is missing".to_owned(),
            other => other.to_string(),
        };
        snapshot.map(|snapshot| Some(StoredMetadata::of(MetadataOrigin::Snapshot(reason), snapshot))).ok_or(error)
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
        let log = has_log.then(|| OwnLog::read_if_any(&self.disk, &self.folder(), open_store)).transpose()?;
        let contents = log.flatten().ok_or_else(|| RecoveryError::NoLog(self.directory.clone()))?.end.contents;
        let members = contents.membership.membership();
        let is_upgraded = has_recorded_directories(members) || features::has_upgraded_quorum(&contents.image);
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
            let recorded = listed.endpoints_of(voter, members.get_node(&voter), is_upgraded).0.into_iter().next();
            moves.extend(recorded.map(|old| (*id, (old.host, old.port), new.clone())).filter(|it| it.1 != it.2));
        }
        Ok(moves)
    }

    /// Makes the controller use the addresses of [`plan_moves`](Self::plan_moves) until its quorum has recorded them.
    ///
    /// # Errors
    /// The disk's error. The call can be repeated.
    pub fn move_voters(&self, moves: &[(i32, Address, Address)]) -> Result<(), RecoveryError> {
        MovedVoters::write(&*self.disk, &self.folder(), moves).map_err(RecoveryError::storage(self.folder()))
    }
}
