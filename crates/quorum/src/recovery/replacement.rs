//! Replaces the metadata of a stopped node, by the metadata of a rebuilt quorum or by none. Nothing is deleted.
//!
//! Steps, each of which can be repeated:
//!
//! 1. The new files are written to `unfinished-recovery/new/`. The node ignores that folder, and can still start.
//! 2. The folder gets the name of the command. This decides: the node does not start until the command has finished.
//! 3. The former files move to its `old/`, and `new/` becomes `ready/`.
//! 4. The files in `ready/` take their places, and `old/` becomes `before-recovery-N/`.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dohle_config::ServerConfig;
use dohle_controller::{RebuildOptions, rebuilt_image};
use dohle_metadata::{Image, features};
use dohle_model::{DirectoryId, Uuid};
use dohle_seams::Disk;

use super::{RecoveryError, StoppedNode, StoredMetadata};
use crate::consensus::codec;
use crate::consensus::new_cluster::{self, NewCluster};
use crate::consensus::replica::{Member, ReplicaKey};
use crate::consensus::types::{LogId, Membership, StoredMembership, Vote, log_id};
use crate::error::QuorumError;
use crate::store::folder::{
    BEFORE_RECOVERY, JOIN, KAFKAS_VOTE, OWNED, REBUILD, STORE_FOLDER, has_metadata_log,
    last_recovery, list, remove_folder,
};
use crate::store::log_store::position;
use crate::store::own_log::Opener;
use crate::store::snapshot::{self, SnapshotContents};
use crate::store::{Change, StoredValue, synced_end, write_store};

const UNFINISHED: &str = "unfinished-recovery";
const OLD: &str = "old";
const NEW: &str = "new";
const READY: &str = "ready";

/// A planned replacement of a node's metadata. Nothing has been changed yet. All methods block.
#[derive(Debug)]
pub struct Recovery {
    node: StoppedNode,
    work: Work,
}

#[derive(Debug)]
enum Work {
    /// An earlier run of this command has decided.
    Complete(&'static str),
    Rebuild {
        bootstrap: NewCluster,
        voter: ReplicaKey,
        last: LogId,
        contents: SnapshotContents,
    },
    Join {
        bootstrap: NewCluster,
    },
    JoinAsBroker,
}

impl Recovery {
    /// The rest of an interrupted rebuild. `None` if there is none.
    ///
    /// # Errors
    /// If the folder belongs to Apache Kafka or to another command, or the disk's error.
    pub fn interrupted_rebuild(node: &StoppedNode) -> Result<Option<Self>, RecoveryError> {
        Self::interrupted(node, REBUILD)
    }

    fn interrupted(node: &StoppedNode, own: &'static str) -> Result<Option<Self>, RecoveryError> {
        match has_metadata_log(&*node.disk, &node.directory) {
            Ok(_) | Err(QuorumError::StoreMissing { .. }) => Ok(None),
            Err(QuorumError::RecoveryInterrupted { command, .. }) if command == own => {
                Ok(Some(Self {
                    node: node.clone(),
                    work: Work::Complete(command),
                }))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Plans to make a controller the only voter of a new quorum, which continues from `stale` as the founding `id`.
    /// `directory` is the `directory.id` of the node's folder.
    ///
    /// # Errors
    /// See [`interrupted_rebuild`](Self::interrupted_rebuild), or if the metadata cannot be rebuilt.
    pub fn rebuild(
        (node, config, directory): (&StoppedNode, &ServerConfig, DirectoryId),
        stale: &StoredMetadata,
        id: Uuid,
        now_ms: i64,
    ) -> Result<Self, RecoveryError> {
        if let Some(interrupted) = Self::interrupted_rebuild(node)? {
            return Ok(interrupted);
        }

        let options = RebuildOptions {
            id,
            node_id: config.node_id.0,
            quorum_epoch: i32::try_from(stale.epoch).unwrap_or(i32::MAX),
            changed_at_ms: stale.decided_at_ms,
            now_ms,
        };

        let image = rebuilt_image(&stale.image, options)?;
        Ok(Self::found((node, config, directory), image, now_ms))
    }

    /// Like [`rebuild`](Self::rebuild), for an image that has its rebuilt founding already.
    #[must_use]
    pub fn found(
        (node, config, directory): (&StoppedNode, &ServerConfig, DirectoryId),
        image: Image,
        now_ms: i64,
    ) -> Self {
        let epoch = image
            .founding()
            .and_then(|it| it.rebuild())
            .map_or(0, |rebuild| rebuild.leader_epoch.0);
        let last = log_id(
            epoch.unsigned_abs().into(),
            image.metadata_offset().unsigned_abs(),
        );

        let is_static = config.static_voters.len() > 1 && !features::has_upgraded_quorum(&image);
        let voter = ReplicaKey {
            id: config.node_id.0,
            directory: if is_static {
                DirectoryId::UNASSIGNED
            } else {
                directory
            },
        };

        let members = Membership::new(
            vec![BTreeSet::from([voter])],
            BTreeMap::from([(voter, Member::default())]),
        );
        let membership =
            StoredMembership::new(Some(last), members.expect("the only voter is a member"));
        let contents = SnapshotContents {
            image: Arc::new(image),
            membership,
            last_decided_at_ms: now_ms,
        };

        let bootstrap = bootstrap(node, config, is_static);
        Self {
            node: node.clone(),
            work: Work::Rebuild {
                bootstrap,
                voter,
                last,
                contents,
            },
        }
    }

    /// Plans to set the metadata of a node aside, so that the node joins whichever quorum it finds, and founds none.
    ///
    /// # Errors
    /// See [`interrupted_rebuild`](Self::interrupted_rebuild).
    pub fn join(node: &StoppedNode, config: &ServerConfig) -> Result<Self, RecoveryError> {
        if !config.roles.controller {
            return Ok(Self {
                node: node.clone(),
                work: Work::JoinAsBroker,
            });
        }

        let work = || Work::Join {
            bootstrap: bootstrap(node, config, config.static_voters.len() > 1),
        };
        Ok(Self::interrupted(node, JOIN)?.unwrap_or_else(|| Self {
            node: node.clone(),
            work: work(),
        }))
    }

    /// Whether only the last steps of an earlier run are left.
    #[must_use]
    pub fn is_interrupted(&self) -> bool {
        matches!(self.work, Work::Complete(_))
    }

    /// Replaces the metadata, and returns the folder in which the former one is kept.
    ///
    /// # Errors
    /// The disk's error. The recovery can be planned again: it starts over or continues, depending on how far it was.
    pub fn carry_out(&self, open_store: Opener<'_>) -> Result<PathBuf, RecoveryError> {
        let node = &self.node;
        let folder = self.node.folder();

        let done = match &self.work {
            Work::Complete(command) => self.complete(command),
            Work::Rebuild {
                bootstrap,
                voter,
                last,
                contents,
            } => self.replace(REBUILD, bootstrap, &|new| {
                write_log(&node.disk, new, (*voter, last, contents), open_store)
            }),
            Work::Join { bootstrap } => self.replace(JOIN, bootstrap, &|_| Ok(())),
            Work::JoinAsBroker => node
                .broker_files()
                .set_aside()
                .map(|()| node.directory.clone()),
        };

        done.map_err(RecoveryError::storage(folder))
    }

    fn replace(
        &self,
        command: &str,
        bootstrap: &NewCluster,
        write: &dyn Fn(&Path) -> io::Result<()>,
    ) -> io::Result<PathBuf> {
        let disk = &*self.node.disk;
        let folder = self.node.folder();
        let unfinished = folder.join(UNFINISHED);
        remove_folder(disk, &unfinished)?;

        let old = unfinished.join(OLD);
        let new = unfinished.join(NEW);
        disk.create_directories(&old)?;
        disk.create_directories(&new)?;
        write(&new)?;
        bootstrap.write(disk, &unfinished)?;

        for path in [&old, &new, &unfinished, &folder, &self.node.directory] {
            disk.sync_directory(path)?;
        }

        disk.rename(&unfinished, &folder.join(command))?;
        disk.sync_directory(&folder)?;
        self.complete(command)
    }

    /// The last two steps. Every part of them may have happened already.
    fn complete(&self, command: &str) -> io::Result<PathBuf> {
        let disk = &*self.node.disk;
        let directory = &self.node.directory;
        let folder = self.node.folder();
        let work = folder.join(command);
        let old = work.join(OLD);
        let new = work.join(NEW);
        let ready = work.join(READY);

        if disk.facts(&new)?.is_some() {
            let former = list(disk, &folder)?.into_iter().map(|entry| entry.name);
            for name in former.filter(|name| name != command && !name.starts_with(BEFORE_RECOVERY))
            {
                move_entry(disk, &folder.join(&name), &old.join(&name))?;
            }

            move_entry(disk, &new, &ready)?;
        }

        for entry in list(disk, &ready)? {
            move_entry(disk, &ready.join(&entry.name), &folder.join(&entry.name))?;
        }

        if disk.facts(&work.join(new_cluster::FILE))?.is_some() {
            move_entry(
                disk,
                &work.join(new_cluster::FILE),
                &directory.join(new_cluster::FILE),
            )?;
        }

        self.node.broker_files().set_aside()?;

        let kept = |number: u32| folder.join(format!("{BEFORE_RECOVERY}{number}"));

        if disk.facts(&old)?.is_some() {
            move_entry(disk, &old, &kept(last_recovery(disk, &folder)? + 1))?;
        }

        remove_folder(disk, &work)?;
        disk.sync_directory(&folder)?;
        Ok(kept(last_recovery(disk, &folder)?))
    }
}

/// The node's `bootstrap.checkpoint`, changed so that it founds no quorum alone. A static voter takes its key from the
/// list of voters in there.
fn bootstrap(node: &StoppedNode, config: &ServerConfig, is_static: bool) -> NewCluster {
    let mut bootstrap = NewCluster::read(&node.disk, &node.directory).unwrap_or_default();

    if is_static {
        bootstrap.found_with_static_voters(config);
    } else {
        bootstrap.set_founders(Vec::new());
    }

    bootstrap
}

/// Writes a metadata log that consists of a snapshot.
fn write_log(
    disk: &Arc<dyn Disk>,
    folder: &Path,
    (voter, last, contents): (ReplicaKey, &LogId, &SnapshotContents),
    open_store: Opener<'_>,
) -> io::Result<()> {
    snapshot::write(disk, folder, Some(last), contents)?;
    disk.replace_file(
        &folder.join(synced_end::FILE),
        synced_end::encode(Some(position(last))).as_bytes(),
    )?;
    disk.replace_file(&folder.join(KAFKAS_VOTE), OWNED)?;

    let store_folder = folder.join(STORE_FOLDER);
    disk.create_directories(&store_folder)?;

    let vote = codec::encode_vote(&Vote::new(last.leader_id.term, voter));
    let values = vec![
        (StoredValue::Vote, vote),
        (StoredValue::Purged, codec::encode_log_id(last)),
    ];
    write_store(
        &*open_store(&store_folder)?,
        Change {
            values,
            ..Change::default()
        },
    )?;

    disk.sync_directory(&store_folder)
}

/// Moves a file or a folder durably. A file is copied first, because after a power failure some file systems have only
/// one half of a rename between folders.
fn move_entry(disk: &dyn Disk, from: &Path, to: &Path) -> io::Result<()> {
    if disk.facts(from)?.is_some_and(|facts| facts.is_directory) {
        disk.rename(from, to)?;
    } else {
        disk.replace_file(to, &disk.read_to_end(from)?)?;
        disk.remove_file(from)?;
    }

    [to, from]
        .into_iter()
        .filter_map(Path::parent)
        .try_for_each(|parent| disk.sync_directory(parent))
}
