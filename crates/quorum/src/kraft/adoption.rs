//! Takes over the metadata of an Apache Kafka in its own folder, for a single node or for one voter of a running
//! quorum.
//!
//! The partitions need no change, because both write the same format. The quorum continues at the offset and epoch at
//! which Apache Kafka has stopped, so all epochs that are derived from them keep growing. The log of a single node is
//! committed to its end, and becomes a snapshot. A voter keeps its log and its vote (`voter.rs`), for the reasons in
//! `docs/decisions/joining-kafka.md`.
//!
//! Steps, each of which can be repeated:
//!
//! 1. Apache Kafka's files are copied to `kafka/`, and those of this broker written to `adoption/`. Apache Kafka
//!    ignores both folders, and can still continue.
//! 2. `quorum-state` is replaced. This decides: Apache Kafka refuses the folder from now on.
//! 3. Apache Kafka's files give way to those of this broker. The store moves last: with it, this broker can start.

mod adopted_voter;
mod error;
mod finalization;
mod kafkas_log;
mod quorum_state;
mod release;
mod voter;
mod voter_release;
mod way_back;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use dohle_config::ServerConfig;
use dohle_metadata::{Image, TopicImage};
use dohle_model::BrokerId;
use dohle_seams::{Disk, OpenMode};

pub(crate) use self::adopted_voter::AdoptedVoter;
pub use self::error::{AdoptionError, ReleaseError};
pub use self::finalization::Finalization;
use self::kafkas_log::KafkaMetadata;
#[cfg(test)]
pub(crate) use self::kafkas_log::read as read_kafkas;
use self::quorum_state::KafkaVote;
pub use self::release::{Release, ReleaseTarget, ReleasedLog, ReleasedMetadata};
pub(crate) use self::voter::voter_key;
pub use self::way_back::WayBack;
pub(crate) use self::way_back::{AcceptedEntries, KafkaWatch};
use crate::consensus::codec;
use crate::consensus::replica::{Member, ReplicaKey};
use crate::consensus::types::{LogId, Membership, StoredMembership, Vote};
use crate::error::QuorumError;
use crate::store::folder::{
    ADOPTION_FOLDER, KAFKAS_VOTE, KEPT_FOLDER, METADATA_FOLDER, OWNED, Owner, RELEASE_FOLDER,
    STORE_FOLDER, list, owner, remove_folder,
};
use crate::store::log_store::position;
use crate::store::own_log::{Opener, OwnLog};
use crate::store::snapshot::{self, SnapshotContents};
use crate::store::synced_end;
use crate::store::{Change, MetadataLogStore, StoredValue, write_store};

/// The property of topics whose older segments are moved to remote storage.
const REMOTE_STORAGE: &str = "remote.storage.enable";
/// How much of a file is copied at a time.
const COPIED_BYTES: usize = 1024 * 1024;

/// A planned adoption. Nothing has been changed yet.
#[derive(Debug)]
pub struct Adoption {
    disk: Arc<dyn Disk>,
    folder: PathBuf,
    /// What is to be adopted. `None` if an earlier attempt has already decided, and only has to be completed.
    found: Option<AdoptionSource>,
}

#[derive(Debug)]
struct AdoptionSource {
    metadata: KafkaMetadata,
    /// The last epoch of Apache Kafka's quorum.
    epoch: u64,
    /// The key by which the quorum knows this replica.
    key: ReplicaKey,
    converted: ConvertedLog,
    /// What a voter remembers of Apache Kafka. `None` for a single node.
    adopted: Option<AdoptedVoter>,
}

/// The log of Apache Kafka in the form of this broker.
#[derive(Debug, Default)]
struct ConvertedLog {
    /// What is known to be committed, and its last position.
    snapshot: Option<(LogId, SnapshotContents)>,
    /// The encoded entries after the snapshot, with their indexes.
    entries: Vec<(u64, Bytes)>,
}

/// What an adoption finds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdoptedMetadata {
    /// The offset at which the metadata log continues.
    pub end_offset: u64,
    /// The last epoch of the metadata quorum.
    pub epoch: u64,
    /// The number of topics.
    pub topics: usize,
    /// The number of partitions.
    pub partitions: usize,
    /// The features whose levels are lowered: name, present level, new level.
    pub lowered: Vec<(String, i16, i16)>,
}

impl Adoption {
    /// Reads the metadata of a single node of Apache Kafka in a metadata log directory, which the caller has locked.
    /// `replica` is the node with the id of that directory. Changes nothing. Blocks.
    ///
    /// # Errors
    /// If it cannot be adopted; see [`AdoptionError`].
    pub fn plan(
        disk: &Arc<dyn Disk>,
        metadata_directory: &Path,
        replica: ReplicaKey,
    ) -> Result<Self, AdoptionError> {
        Self::plan_with(disk, metadata_directory, &|folder| {
            find(disk, folder, replica)
        })
    }

    /// Like [`plan`](Self::plan), for one voter of a quorum whose other voters and brokers may be running.
    ///
    /// # Errors
    /// If it cannot be adopted; see [`AdoptionError`].
    pub fn plan_voter(
        disk: &Arc<dyn Disk>,
        metadata_directory: &Path,
        replica: ReplicaKey,
        config: &ServerConfig,
    ) -> Result<Self, AdoptionError> {
        Self::plan_with(disk, metadata_directory, &|folder| {
            voter::find(disk, folder, replica, config)
        })
    }

    /// Checks that the controller in a metadata log directory, which the caller has locked, can serve a broker in its
    /// own process. An adopted voter cannot before a leader of this broker has reached it, or after Apache Kafka
    /// has led again. Changes no metadata. Blocks.
    ///
    /// # Errors
    /// [`AdoptionError::NotTakenOver`], or the disk's error.
    pub fn check_taken_over(
        disk: &Arc<dyn Disk>,
        metadata_directory: &Path,
        open_store: Opener<'_>,
    ) -> Result<(), ReleaseError> {
        let folder = metadata_directory.join(METADATA_FOLDER);
        let adopted =
            AdoptedVoter::read(&**disk, &folder).map_err(QuorumError::storage(&folder))?;
        let Some(adopted) = adopted.filter(|adopted| !adopted.is_finalized) else {
            return Ok(());
        };

        let OwnLog { end, .. } = OwnLog::read(disk, &folder, open_store)?;
        let is_alone = end.contents.membership.voter_ids().count() == 1;

        // Only a leader of this broker adds entries. Its term may be one that Apache Kafka's last voter has reached in
        // vain.
        let has_followed = end.last.leader_id.term > adopted.last.leader_id.term
            && !adopted.is_superseded(&end.last);
        if is_alone || has_followed {
            Ok(())
        } else {
            Err(AdoptionError::NotTakenOver.into())
        }
    }

    fn plan_with(
        disk: &Arc<dyn Disk>,
        metadata_directory: &Path,
        find: &dyn Fn(&Path) -> Result<AdoptionSource, AdoptionError>,
    ) -> Result<Self, AdoptionError> {
        let folder = metadata_directory.join(METADATA_FOLDER);
        let found = match owner(&**disk, metadata_directory) {
            Ok(Owner::Kafka) => Some(find(&folder)?),
            Ok(Owner::Adopting) => None,
            Ok(Owner::Dohle) => return Err(AdoptionError::Dohles(folder)),
            Ok(Owner::Releasing) => return Err(AdoptionError::Releasing(folder)),
            Ok(Owner::Unowned | Owner::StoreMissing) => {
                return Err(AdoptionError::NotKafkas(folder));
            }
            Err(QuorumError::Storage { path, source }) => {
                return Err(AdoptionError::Storage { path, source });
            }
            Err(other) => return Err(AdoptionError::Damaged(other.to_string())),
        };

        Ok(Self {
            disk: Arc::clone(disk),
            folder,
            found,
        })
    }

    /// What was found. `None` if an earlier attempt was interrupted after it had decided: only its last steps are left.
    #[must_use]
    pub fn found(&self) -> Option<AdoptedMetadata> {
        let AdoptionSource {
            metadata, epoch, ..
        } = self.found.as_ref()?;
        let image = &metadata.image;
        let new_level = |name: &str| image.feature_level(name).unwrap_or(0);

        Some(AdoptedMetadata {
            end_offset: metadata.last.index + 1,
            epoch: *epoch,
            topics: image.topic_count(),
            partitions: image.partitions().count(),
            lowered: metadata
                .lowered
                .iter()
                .map(|(name, level)| (name.clone(), *level, new_level(name)))
                .collect(),
        })
    }

    /// The folder in which Apache Kafka's own files are kept.
    #[must_use]
    pub fn kept_in(&self) -> PathBuf {
        self.folder.join(KEPT_FOLDER)
    }

    /// Adopts the metadata. `open_store` creates the store in a folder. Blocks.
    ///
    /// # Errors
    /// The disk's error. The adoption can be planned again: it starts over or continues, depending on how far it was.
    pub fn carry_out(
        &self,
        open_store: &dyn Fn(&Path) -> io::Result<Arc<dyn MetadataLogStore>>,
    ) -> Result<(), AdoptionError> {
        let storage = AdoptionError::storage(&self.folder);

        if let Some(found) = &self.found {
            self.prepare(found, open_store).map_err(&storage)?;
            self.disk
                .replace_file(&self.folder.join(KAFKAS_VOTE), OWNED)
                .map_err(&storage)?;
        }

        self.complete().map_err(&storage)
    }

    fn prepare(
        &self,
        AdoptionSource {
            metadata,
            epoch,
            key,
            converted,
            adopted,
        }: &AdoptionSource,
        open_store: &dyn Fn(&Path) -> io::Result<Arc<dyn MetadataLogStore>>,
    ) -> io::Result<()> {
        let disk = &self.disk;
        let folder = &self.folder;
        let kept = folder.join(KEPT_FOLDER);
        let adoption = folder.join(ADOPTION_FOLDER);
        let store_folder = adoption.join(STORE_FOLDER);

        // Earlier attempts, and an earlier release, may have left a part of these.
        for path in [&folder.join(RELEASE_FOLDER), &kept, &adoption] {
            remove_folder(&**disk, path)?;
        }

        disk.create_directories(&kept)?;
        copy_files(&**disk, folder, &kept)?;
        copy(&**disk, &folder.join(KAFKAS_VOTE), &kept.join(KAFKAS_VOTE))?;
        disk.sync_directory(&kept)?;

        disk.create_directories(&store_folder)?;

        // The vote is spent, because Apache Kafka may have given it.
        let mut values = vec![(
            StoredValue::Vote,
            codec::encode_vote(&Vote::new(*epoch, *key)),
        )];

        if let Some((last, contents)) = &converted.snapshot {
            snapshot::write(disk, &adoption, Some(last), contents)?;
            values.push((StoredValue::Purged, codec::encode_log_id(last)));
        }

        let end = synced_end::encode(Some(position(&metadata.last)));
        disk.replace_file(&adoption.join(synced_end::FILE), end.as_bytes())?;

        if let Some(adopted) = adopted {
            adopted.write(&**disk, &adoption)?;
        }

        write_store(
            &*open_store(&store_folder)?,
            Change {
                removed: None,
                appended: converted.entries.clone(),
                values,
            },
        )?;

        for path in [&store_folder, &adoption, folder] {
            disk.sync_directory(path)?;
        }

        Ok(())
    }

    /// The last step. Every part of it may have happened already.
    fn complete(&self) -> io::Result<()> {
        let disk = &self.disk;
        let folder = &self.folder;
        let adoption = folder.join(ADOPTION_FOLDER);

        // Without a snapshot, the store of a voter has the whole log.
        if snapshot::newest(disk, &adoption, true)?.is_none()
            && AdoptedVoter::read(&**disk, &adoption)?.is_none()
        {
            let reason = format!("the snapshot in {} is missing", adoption.display());
            return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
        }

        replace_files(&**disk, &adoption, folder)?;
        disk.rename(&adoption.join(STORE_FOLDER), &folder.join(STORE_FOLDER))?;
        disk.sync_directory(folder)?;
        remove_folder(&**disk, &adoption)
    }
}

/// The networks that are hosts of ACLs.
fn networks(image: &Image) -> BTreeSet<String> {
    image
        .acls()
        .for_networks()
        .map(|acl| acl.host.clone())
        .collect()
}

fn find(
    disk: &Arc<dyn Disk>,
    folder: &Path,
    replica: ReplicaKey,
) -> Result<AdoptionSource, AdoptionError> {
    let vote = read_vote(&**disk, folder)?;
    let metadata = kafkas_log::read(disk, folder)?;
    let logged = metadata
        .quorum
        .voters
        .iter()
        .flat_map(|record| &record.voters)
        .map(|voter| voter.voter_id);

    let voters: BTreeSet<i32> = vote.voters.iter().copied().chain(logged).collect();
    // The list is empty if only the configuration names the voters.
    if voters.iter().any(|voter| *voter != replica.id) {
        return Err(AdoptionError::Voters(voters.into_iter().collect()));
    }

    let others = metadata
        .image
        .brokers()
        .map(|broker| broker.id)
        .filter(|id| *id != BrokerId(replica.id));
    let others: Vec<i32> = others.map(|id| id.0).collect();
    if !others.is_empty() {
        return Err(AdoptionError::OtherBrokers(others));
    }

    check_no_topic_is_tiered(&metadata.image)?;

    let members = BTreeMap::from([(replica, Member::default())]);
    let membership = Membership::new(vec![BTreeSet::from([replica])], members)
        .expect("the only voter is a member");
    let contents = SnapshotContents {
        image: Arc::clone(&metadata.image),
        membership: StoredMembership::new(Some(metadata.last), membership),
        last_decided_at_ms: metadata.last_written_at_ms,
    };
    let converted = ConvertedLog {
        snapshot: Some((metadata.last, contents)),
        entries: Vec::new(),
    };

    let epoch = vote.epoch.max(metadata.last.leader_id.term);
    Ok(AdoptionSource {
        metadata,
        epoch,
        key: replica,
        converted,
        adopted: None,
    })
}

fn read_vote(disk: &dyn Disk, folder: &Path) -> Result<KafkaVote, AdoptionError> {
    let path = folder.join(KAFKAS_VOTE);
    let vote = disk
        .read_to_end(&path)
        .map_err(AdoptionError::storage(&path))?;
    quorum_state::parse(&vote).ok_or_else(|| AdoptionError::damaged(&path, "the file is malformed"))
}

/// Refuses metadata with a tiered topic. Some of its records are in another system, which this broker does not read.
fn check_no_topic_is_tiered(image: &Image) -> Result<(), AdoptionError> {
    let is_tiered =
        |topic: &&Arc<TopicImage>| dohle_metadata::joining::is_tiered(image, &topic.name);
    let Some(topic) = image.topics().find(is_tiered) else {
        return Ok(());
    };

    Err(AdoptionError::Unserved {
        found: format!("tiered storage ({REMOTE_STORAGE} of {})", topic.name),
    })
}

/// The names of the files in a folder, without `quorum-state`, which decides who owns them.
fn files(disk: &dyn Disk, folder: &Path) -> io::Result<Vec<String>> {
    let files = list(disk, folder)?
        .into_iter()
        .filter(|entry| !entry.is_directory && entry.name != KAFKAS_VOTE);
    Ok(files.map(|file| file.name).collect())
}

/// Copies and syncs the [`files`] of a folder. Their names are not synced.
fn copy_files(disk: &dyn Disk, from: &Path, to: &Path) -> io::Result<()> {
    files(disk, from)?
        .iter()
        .try_for_each(|name| copy(disk, &from.join(name), &to.join(name)))
}

/// Durably replaces the [`files`] of `folder` by copies of the `prepared` ones. Neither broker may be able to start
/// meanwhile.
fn replace_files(disk: &dyn Disk, prepared: &Path, folder: &Path) -> io::Result<()> {
    files(disk, folder)?
        .iter()
        .try_for_each(|name| disk.remove_file(&folder.join(name)))?;
    copy_files(disk, prepared, folder)?;
    disk.sync_directory(folder)
}

/// Copies and syncs a file. Its name is not synced.
fn copy(disk: &dyn Disk, from: &Path, to: &Path) -> io::Result<()> {
    let source = disk.open(from, OpenMode::Read)?;
    let target = disk.open(to, OpenMode::CreateNew)?;
    let mut position = 0;
    loop {
        let bytes = source.read_region(position, COPIED_BYTES)?;
        if bytes.is_empty() {
            return target.sync();
        }

        target.write_vectored_at(&[IoSlice::new(&bytes)], position)?;
        position += bytes.len() as u64;
    }
}
