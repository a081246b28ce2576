//! Hands the metadata over to Apache Kafka: the current metadata as one of its checkpoints, at the offset and epoch at
//! which this broker has stopped, and a `quorum-state`. There are no segments; Apache Kafka starts its log at the
//! checkpoint. A voter of a running quorum may get its former files instead (`voter_release.rs`).
//!
//! Steps, each of which can be repeated:
//!
//! 1. Apache Kafka's new files are written to `release/`. This broker can still continue.
//! 2. The store moves there. This decides: this broker refuses the folder from now on.
//! 3. Apache Kafka's files replace those of this broker. `quorum-state` comes last: with it, Apache Kafka can start.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use dohle_config::property::own_setting;
use dohle_config::{ServerConfig, is_unknown_to_kafka_4_3};
use dohle_controller::scope_of;
use dohle_metadata::features::{
    DOHLE_VERSION, KAFKA_4_3_LEVEL, KRAFT_VERSION, METADATA_VERSION, SHARE_VERSION, STREAMS_VERSION,
};
use dohle_metadata::founding::FOUNDING_RESOURCE;
use dohle_metadata::joining::is_tiered;
use dohle_metadata::remote_storage::REMOTE_STORAGE_RESOURCE;
use dohle_metadata::{ConfigResource, Image, features};
use dohle_model::BrokerId;
use dohle_protocol::records::control::VotersRecord;
use dohle_protocol::records::metadata::{FeatureLevelRecord, MetadataRecord};
use dohle_protocol::{Message, Writer};
use dohle_seams::Disk;

use super::adopted_voter::AdoptedVoter;
use super::error::{AdoptionError, ReleaseError};
use super::kafkas_log::{self, KafkaMetadata};
use super::{
    copy_files, files, networks, quorum_state, remove_folder, replace_files, voter_release,
};
use crate::consensus::new_cluster::NewCluster;
use crate::consensus::replica::{Endpoints, ReplicaKey};
use crate::consensus::types::{LogId, log_id};
use crate::error::QuorumError;
use crate::kraft::translation::KafkaQuorum;
use crate::store::folder::{
    ADOPTION_FOLDER, KAFKAS_VOTE, KEPT_FOLDER, METADATA_FOLDER, OWNED, Owner, RELEASE_FOLDER,
    STORE_FOLDER, owner,
};
use crate::store::own_log::{Opener, OwnLog, Prefix};
use crate::store::snapshot;

/// The Apache Kafka that continues with the metadata.
#[derive(Clone, Debug, Default)]
pub struct ReleaseTarget {
    /// Whether Apache Kafka is 4.4 or later. With `None`, it is if `metadata.version` needs that, or if the folders
    /// were adopted from such a release.
    pub is_at_least_4_4: Option<bool>,
    /// Whether Apache Kafka's settings lack `controller.quorum.voters`, so that the metadata must name the voter.
    pub has_dynamic_quorum: bool,
    /// Apache Kafka's controller listeners.
    pub endpoints: Endpoints,
}

/// A planned release. Nothing has been changed yet.
#[derive(Debug)]
pub struct Release {
    disk: Arc<dyn Disk>,
    folder: PathBuf,
    /// What is to be released. `None` if an earlier attempt has already decided, and only has to be completed.
    found: Option<ReleaseSource>,
}

#[derive(Debug)]
pub(super) struct ReleaseSource {
    /// The checkpoint to write. `None` if Apache Kafka gets its former files.
    pub(super) checkpoint: Option<Checkpoint>,
    /// The content of `quorum-state`.
    pub(super) vote: Vec<u8>,
    pub(super) summary: ReleasedMetadata,
}

#[derive(Debug)]
pub(super) struct Checkpoint {
    pub(super) records: Vec<Bytes>,
    pub(super) last: LogId,
    pub(super) last_decided_at_ms: i64,
    pub(super) quorum: KafkaQuorum,
}

/// What Apache Kafka gets of the log. `dropped` counts the entries at its end that a leader of Apache Kafka has made
/// obsolete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReleasedLog {
    /// The files that Apache Kafka had before the adoption.
    Restored {
        /// The number of entries that Apache Kafka does not get.
        dropped: u64,
    },
    /// A checkpoint with the committed metadata.
    Checkpoint {
        /// The number of entries that Apache Kafka does not get.
        dropped: u64,
    },
}

/// What a release finds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReleasedMetadata {
    /// The offset at which Apache Kafka's metadata log will begin.
    pub end_offset: u64,
    /// The last epoch of the metadata quorum.
    pub epoch: u64,
    /// The number of topics.
    pub topics: usize,
    /// The number of partitions.
    pub partitions: usize,
    /// What Apache Kafka gets of the log.
    pub log: ReleasedLog,
    /// The features whose levels are restored, or lowered to those that Apache Kafka has: name, present level, new
    /// level.
    pub changed_levels: Vec<(String, i16, i16)>,
    /// Whether Apache Kafka is taken to be 4.4 or later.
    pub is_at_least_4_4: bool,
    /// The settings of Kafka 4.4 that are removed otherwise: resource, name, value.
    pub removed_settings: Vec<(ConfigResource, String, String)>,
    /// Whether the cluster has `dohle.version`, which is removed together with Dohle's own record.
    pub has_dohle_state: bool,
    /// The dynamic settings that no Apache Kafka has, which are removed: resource, name, value.
    pub own_settings: Vec<(ConfigResource, String, String)>,
}

impl Release {
    /// Reads the metadata of a single node in a metadata log directory, which the caller has locked. `replica` is the
    /// node with the id of that directory. Opens the store as a start does, but changes no metadata. Blocks.
    ///
    /// # Errors
    /// If it cannot be released; see [`ReleaseError`].
    pub fn plan(
        disk: &Arc<dyn Disk>,
        metadata_directory: &Path,
        replica: ReplicaKey,
        target: &ReleaseTarget,
        open_store: Opener<'_>,
    ) -> Result<Self, ReleaseError> {
        Self::plan_with(disk, metadata_directory, &|folder| {
            find(disk, folder, replica, target, open_store)
        })
    }

    /// Like [`plan`](Self::plan), for a voter that was adopted as one, while the other voters and the brokers may be
    /// running.
    ///
    /// # Errors
    /// If it cannot be released; see [`ReleaseError`].
    pub fn plan_voter(
        disk: &Arc<dyn Disk>,
        metadata_directory: &Path,
        config: &ServerConfig,
        open_store: Opener<'_>,
    ) -> Result<Self, ReleaseError> {
        Self::plan_with(disk, metadata_directory, &|folder| {
            voter_release::find(disk, folder, config, open_store)
        })
    }

    fn plan_with(
        disk: &Arc<dyn Disk>,
        metadata_directory: &Path,
        find: &dyn Fn(&Path) -> Result<ReleaseSource, ReleaseError>,
    ) -> Result<Self, ReleaseError> {
        let folder = metadata_directory.join(METADATA_FOLDER);
        let is_there = |name: &str| disk.facts(&folder.join(name)).map(|facts| facts.is_some());
        let found = match owner(&**disk, metadata_directory)? {
            Owner::Dohle => Some(find(&folder)?),
            Owner::Releasing => None,
            // Only the last clean-up is missing.
            Owner::Kafka if is_there(RELEASE_FOLDER).map_err(QuorumError::storage(&folder))? => {
                None
            }
            Owner::Kafka => return Err(ReleaseError::Kafkas(folder)),
            Owner::Adopting => {
                return Err(QuorumError::Interrupted {
                    path: folder,
                    command: "adopt",
                }
                .into());
            }
            Owner::StoreMissing => {
                return Err(QuorumError::StoreMissing {
                    path: folder.join(STORE_FOLDER),
                }
                .into());
            }
            Owner::Unowned => return Err(ReleaseError::Empty(folder)),
        };

        Ok(Self {
            disk: Arc::clone(disk),
            folder,
            found,
        })
    }

    /// What was found. `None` if an earlier attempt was interrupted after it had decided: only its last steps are left.
    #[must_use]
    pub fn found(&self) -> Option<&ReleasedMetadata> {
        self.found.as_ref().map(|found| &found.summary)
    }

    /// Gives the metadata back. Blocks.
    ///
    /// # Errors
    /// The disk's error. The release can be planned again: it starts over or continues, depending on how far it was.
    pub fn carry_out(&self) -> Result<(), ReleaseError> {
        let steps = || {
            if let Some(found) = &self.found {
                self.prepare(found)?;

                let release = self.folder.join(RELEASE_FOLDER);
                self.disk
                    .rename(&self.folder.join(STORE_FOLDER), &release.join(STORE_FOLDER))?;
                self.disk.sync_directory(&release)?;
                self.disk.sync_directory(&self.folder)?;
            }

            self.complete()
        };

        steps().map_err(|source| {
            QuorumError::Storage {
                path: self.folder.clone(),
                source,
            }
            .into()
        })
    }

    fn prepare(&self, found: &ReleaseSource) -> io::Result<()> {
        let disk = &self.disk;
        let release = self.folder.join(RELEASE_FOLDER);
        for leftover in [&release, &self.folder.join(ADOPTION_FOLDER)] {
            remove_folder(&**disk, leftover)?;
        }

        disk.create_directories(&release)?;

        match &found.checkpoint {
            Some(Checkpoint {
                records,
                last,
                last_decided_at_ms,
                quorum,
            }) => {
                snapshot::write_for_kafka(
                    &**disk,
                    &release,
                    last,
                    *last_decided_at_ms,
                    quorum,
                    records,
                )?;
            }
            None => copy_files(&**disk, &self.folder.join(KEPT_FOLDER), &release)?,
        }

        disk.replace_file(&release.join(KAFKAS_VOTE), &found.vote)?;

        // Without this mark, which earlier releases wrote only at an adoption, nothing would show that the next step
        // was interrupted.
        disk.replace_file(&self.folder.join(KAFKAS_VOTE), OWNED)?;
        disk.sync_directory(&self.folder)
    }

    /// The last step. Every part of it may have happened already.
    fn complete(&self) -> io::Result<()> {
        let disk = &self.disk;
        let folder = &self.folder;
        let release = folder.join(RELEASE_FOLDER);

        let vote = folder.join(KAFKAS_VOTE);
        let has_vote = quorum_state::parse(&disk.read_to_end(&vote)?).is_some();
        if !has_vote {
            if files(&**disk, &release)?.is_empty() {
                let reason = format!("the checkpoint in {} is missing", release.display());
                return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
            }

            replace_files(&**disk, &release, folder)?;

            // Apache Kafka 4.3 reads this file at every start and fails at the voters in it. It needs the file only for
            // an empty log.
            if let (None, Some(metadata_directory)) =
                (disk.facts(&folder.join(KEPT_FOLDER))?, folder.parent())
            {
                NewCluster::remove(&**disk, metadata_directory)?;
            }

            disk.replace_file(&vote, &disk.read_to_end(&release.join(KAFKAS_VOTE))?)?;
        }

        // The folder of this release goes last, because it shows that something is left to do.
        for path in [folder.join(KEPT_FOLDER), release] {
            remove_folder(&**disk, &path)?;
        }

        Ok(())
    }
}

fn find(
    disk: &Arc<dyn Disk>,
    folder: &Path,
    replica: ReplicaKey,
    target: &ReleaseTarget,
    open_store: Opener<'_>,
) -> Result<ReleaseSource, ReleaseError> {
    match AdoptedVoter::read(&**disk, folder).map_err(QuorumError::storage(folder))? {
        Some(adopted) if adopted.is_finalized => {
            return Err(ReleaseError::Finalized(folder.to_owned()));
        }
        Some(_) => return Err(ReleaseError::CombinedNodes(vec![replica.id])),
        None => {}
    }

    // The metadata as it was adopted, unless this broker has founded the cluster.
    let kept = folder.join(KEPT_FOLDER);
    let kafkas = disk
        .facts(&kept)
        .map_err(QuorumError::storage(folder))?
        .map(|_| kafkas_log::read(disk, &kept))
        .transpose()?;

    // The log of the only voter is committed to its end.
    let OwnLog {
        end: Prefix { last, contents },
        term: epoch,
        ..
    } = OwnLog::read(disk, folder, open_store)?;
    let identify = |voter| {
        contents
            .membership
            .get_node(&voter)
            .map_or(voter, |member| member.identify(voter))
    };

    let voters: BTreeSet<ReplicaKey> = contents.membership.voter_ids().map(identify).collect();
    if voters != BTreeSet::from([replica]) {
        return Err(
            AdoptionError::Voters(voters.into_iter().map(|voter| voter.id).collect()).into(),
        );
    }

    let image = &*contents.image;
    let others: Vec<i32> = image
        .brokers()
        .map(|broker| broker.id.0)
        .filter(|id| *id != replica.id)
        .collect();

    if !others.is_empty() {
        return Err(AdoptionError::OtherBrokers(others).into());
    }
    if let Some(topic) = image.topics().find(|topic| is_tiered(image, &topic.name)) {
        return Err(ReleaseError::TieredTopic(topic.name.to_string()));
    }
    if let Some(mirror) = image.mirrors().all().next() {
        return Err(ReleaseError::Mirror(mirror.name.clone()));
    }

    if let Some(topic) = image
        .topics()
        .find(|topic| image.mirrors().is_read_only(topic.id))
    {
        return Err(ReleaseError::ReadOnlyTopic(topic.name.to_string()));
    }

    // Apache Kafka takes broker epochs from offsets, and they must grow.
    let end_offset = (last.index + 1).max(u64::try_from(image.next_broker_epoch()).unwrap_or(0));
    let is_at_least_4_4 = target.is_at_least_4_4.unwrap_or_else(|| {
        image.feature_level(METADATA_VERSION) > Some(KAFKA_4_3_LEVEL)
            || kafkas
                .as_ref()
                .is_some_and(|kafkas| was_written_by_4_4(&kafkas.image))
    });

    let networks = networks(image);
    if !is_at_least_4_4 && !networks.is_empty() {
        return Err(ReleaseError::Networks(networks.into_iter().collect()));
    }

    let summary = ReleasedMetadata {
        end_offset,
        epoch,
        topics: image.topic_count(),
        partitions: image.partitions().count(),
        log: ReleasedLog::Checkpoint { dropped: 0 },
        changed_levels: changed_levels(kafkas.as_ref(), image, is_at_least_4_4),
        is_at_least_4_4,
        removed_settings: settings(image, |_, name| {
            !is_at_least_4_4 && is_unknown_to_kafka_4_3(name)
        }),
        has_dohle_state: features::has_dohle_state(image),
        own_settings: settings(image, |resource, name| {
            own_setting(scope_of(resource), name).is_some()
        }),
    };

    let quorum = match kafkas {
        Some(kafkas) if kafkas.quorum.kraft_version > 0 => kafkas.quorum,
        _ if target.has_dynamic_quorum || features::has_upgraded_quorum(image) => {
            dynamic_quorum(replica, target)
        }
        _ => KafkaQuorum::default(),
    };

    let vote = quorum_state::of_former_leader(replica.id, epoch, quorum.kraft_version).into_bytes();
    let checkpoint = Checkpoint {
        records: records(image, &summary),
        last: log_id(last.leader_id.term, end_offset - 1),
        last_decided_at_ms: contents.last_decided_at_ms,
        quorum,
    };

    Ok(ReleaseSource {
        checkpoint: Some(checkpoint),
        vote,
        summary,
    })
}

/// Whether Kafka 4.4 or later has written this metadata last, as its registration or its features show.
fn was_written_by_4_4(image: &Image) -> bool {
    let mut supported = image
        .brokers()
        .filter_map(|broker| broker.features.get(METADATA_VERSION));
    supported.any(|range| range.max > KAFKA_4_3_LEVEL) || features::has_dead_letter_queues(image)
}

/// The quorum that Apache Kafka would have, had it formatted the folder with `--standalone`.
fn dynamic_quorum(replica: ReplicaKey, target: &ReleaseTarget) -> KafkaQuorum {
    let voters = VotersRecord {
        version: 0,
        voters: vec![snapshot::voter(&replica, &target.endpoints)],
    };

    KafkaQuorum {
        kraft_version: 1,
        voters: Some(voters),
    }
}

/// The features whose levels change: name, present level, new level. Levels that the adoption has lowered are restored,
/// unless they were changed in the meantime.
fn changed_levels(
    kafkas: Option<&KafkaMetadata>,
    image: &Image,
    is_at_least_4_4: bool,
) -> Vec<(String, i16, i16)> {
    let level = |image: &Image, name: &str| image.feature_level(name).unwrap_or(0);
    let mut levels: BTreeMap<&str, i16> = image.features().collect();

    if let Some(kafkas) = kafkas {
        // Earlier releases turned these off when they adopted a folder.
        for name in [SHARE_VERSION, STREAMS_VERSION] {
            levels
                .entry(name)
                .or_insert_with(|| level(&kafkas.image, name));
        }

        let unchanged = kafkas
            .lowered
            .iter()
            .filter(|(name, _)| level(image, name) == level(&kafkas.image, name));
        levels.extend(unchanged.map(|(name, before)| (name.as_str(), *before)));
    }

    if !is_at_least_4_4 {
        // The levels above these add nothing else to a checkpoint than ACLs for networks and settings.
        for (name, highest) in [(METADATA_VERSION, KAFKA_4_3_LEVEL), (SHARE_VERSION, 1)] {
            levels
                .entry(name)
                .and_modify(|level| *level = (*level).min(highest));
        }
    }

    let changes = levels
        .into_iter()
        .map(|(name, new)| (name.to_owned(), level(image, name), new));
    changes.filter(|(_, present, new)| present != new).collect()
}

/// Some of the stored settings: resource, name, value.
fn settings(
    image: &Image,
    is_wanted: impl Fn(&ConfigResource, &str) -> bool,
) -> Vec<(ConfigResource, String, String)> {
    let settings = image.configured().flat_map(|resource| {
        image
            .overrides(resource)
            .into_iter()
            .map(|(name, value)| (resource.clone(), name, value))
    });

    settings
        .filter(|(resource, name, _)| is_wanted(resource, name))
        .collect()
}

/// The records of a checkpoint, in the versions that belong to the level of `metadata.version`.
pub(super) fn records(image: &Image, summary: &ReleasedMetadata) -> Vec<Bytes> {
    let ReleasedMetadata {
        changed_levels,
        removed_settings,
        own_settings,
        ..
    } = summary;

    let removed: BTreeSet<_> = removed_settings
        .iter()
        .chain(own_settings)
        .map(|(resource, name, _)| (resource.type_and_name(), name))
        .collect();

    let level = |(name, _, level): &(String, i16, i16)| FeatureLevelRecord {
        name: name.clone(),
        feature_level: *level,
    };
    let is_changed = |name: &str| changed_levels.iter().any(|(changed, ..)| changed == name);

    let reserved = [
        FOUNDING_RESOURCE.type_and_name(),
        REMOTE_STORAGE_RESOURCE.type_and_name(),
    ];
    let is_part = |record: &MetadataRecord| match record {
        // Apache Kafka has the level of `kraft.version` in a control record.
        MetadataRecord::FeatureLevel(record) => {
            !is_changed(&record.name) && ![KRAFT_VERSION, DOHLE_VERSION].contains(&&*record.name)
        }
        // A quorum that returns from Apache Kafka gets a new identity, and so a new folder in the bucket.
        MetadataRecord::Config(it)
            if reserved.contains(&(it.resource_type, it.resource_name.clone())) =>
        {
            false
        }
        MetadataRecord::Config(it) => {
            !removed.contains(&((it.resource_type, it.resource_name.clone()), &it.name))
        }
        // Only a single node is released with this record. It moves no replicas, and the rest ends with its process.
        MetadataRecord::DohleState(_) => false,
        // Only the entries of stopped topics are left.
        MetadataRecord::Mirror(_) => false,
        MetadataRecord::Bucket(_) => false,
        // Keeps the next broker epoch in a snapshot of this broker. Apache Kafka takes it from the offset.
        MetadataRecord::RegisterBroker(record) => {
            image.broker(BrokerId(record.broker_id)).is_some()
        }
        MetadataRecord::UnregisterBroker(_) => false,
        MetadataRecord::RegisterController(_) => features::describes_controllers(image),
        _ => true,
    };

    let mut records: Vec<MetadataRecord> = image.to_records().into_iter().filter(is_part).collect();
    records.extend(changed_levels.iter().map(|changed| level(changed).into()));

    // The meaning of all others depends on metadata.version.
    records.sort_by_key(|record| match record {
        MetadataRecord::FeatureLevel(record) if record.name == METADATA_VERSION => 0,
        MetadataRecord::FeatureLevel(_) => 1,
        _ => 2,
    });

    records.iter().map(|record| frame(record, image)).collect()
}

fn frame(record: &MetadataRecord, image: &Image) -> Bytes {
    let mut writer = Writer::new();

    match record {
        MetadataRecord::RegisterBroker(body) => {
            write_frame(
                &mut writer,
                record,
                features::register_broker_version(image),
                body,
            );
        }
        MetadataRecord::Partition(body) => {
            write_frame(
                &mut writer,
                record,
                features::partition_version(image),
                body,
            );
        }
        // All others in a checkpoint have a single version.
        _ => record.encode_frame(&mut writer),
    }

    writer.into_bytes()
}

fn write_frame(writer: &mut Writer, record: &MetadataRecord, version: i16, body: &impl Message) {
    writer.unsigned_varint(1);
    writer.unsigned_varint(record.type_and_version().0);
    writer.unsigned_varint(u32::from(version.unsigned_abs()));
    body.encode(writer, version);
}
