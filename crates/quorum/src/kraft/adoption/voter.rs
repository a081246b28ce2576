//! Converts the log of one voter of an Apache Kafka, whose other voters may be running.
//!
//! Only the checkpoint is known to be committed. Each later offset becomes an entry with that index, and with its epoch
//! as the term, so that voters which are converted at different times agree wherever their logs did.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;

use dohle_config::ServerConfig;
use dohle_metadata::features::{self, KRAFT_VERSION, METADATA_VERSION, READABLE_RECORDS};
use dohle_metadata::{Image, Replay, ReplayError};
use dohle_model::DirectoryId;
use dohle_protocol::records::control::VotersRecord;
use dohle_protocol::records::metadata::FeatureLevelRecord;
use dohle_seams::Disk;

use super::adopted_voter::AdoptedVoter;
use super::error::AdoptionError;
use super::kafkas_log::{self, KafkaLog, KafkaMetadata};
use super::{AdoptionSource, ConvertedLog, check_no_topic_is_tiered, read_vote};
use crate::consensus::batch::Batch;
use crate::consensus::codec;
use crate::consensus::history_check::UNKNOWN_TIME;
use crate::consensus::replica::{Member, ReplicaKey, StaticVoters};
use crate::consensus::types::{Entry, Membership, Payload, StoredMembership, log_id};
use crate::store::snapshot::{self, SnapshotContents};

/// The level of `metadata.version` of Kafka 3.9. Earlier ones have other rules for directories and epochs.
const KAFKA_3_9_LEVEL: i16 = 21;

/// The key of an adopted voter. It has no directory id in either kind of quorum, because a voter whose log ends before
/// the quorum became dynamic must have the same key for itself as the others have for it.
pub(crate) fn voter_key(id: i32) -> ReplicaKey {
    ReplicaKey {
        id,
        directory: DirectoryId::UNASSIGNED,
    }
}

/// Reads and checks the metadata in `folder`. Blocks.
pub(super) fn find(
    disk: &Arc<dyn Disk>,
    folder: &Path,
    replica: ReplicaKey,
    config: &ServerConfig,
) -> Result<AdoptionSource, AdoptionError> {
    let vote = read_vote(&**disk, folder)?;
    let log = kafkas_log::read_log(disk, folder)?;
    check_voters(&log.end, &vote.voters, replica, config)?;
    check_image(&log.end)?;

    let epoch = vote.epoch.max(log.end.last.leader_id.term);
    let adopted = AdoptedVoter {
        last: log.end.last,
        last_written_at_ms: log.end.last_written_at_ms,
        checkpoint_end: log
            .checkpoint
            .as_ref()
            .map_or(0, |checkpoint| checkpoint.last.index + 1),
        epoch,
        highest_levels: highest_levels(&log.end, replica.id),
        kafka_committed_in: 0,
        is_finalized: false,
    };

    let metadata = log.end.clone();
    let converted =
        convert(log, config).map_err(|error| AdoptionError::damaged(folder, &error.to_string()))?;
    Ok(AdoptionSource {
        metadata,
        epoch,
        key: voter_key(replica.id),
        converted,
        adopted: Some(adopted),
    })
}

/// Checks that both sides count the same voters. Otherwise each could have a majority.
fn check_voters(
    end: &KafkaMetadata,
    last_used: &[i32],
    replica: ReplicaKey,
    config: &ServerConfig,
) -> Result<(), AdoptionError> {
    let is_voter = if let Some(record) = &end.quorum.voters {
        record
            .voters
            .iter()
            .any(|it| it.voter_id == replica.id && it.voter_directory_id == replica.directory.0)
    } else {
        let configured: BTreeSet<i32> = config.static_voters.iter().map(|(id, ..)| *id).collect();
        let last_used: BTreeSet<i32> = last_used.iter().copied().collect();
        if !last_used.is_empty() && last_used != configured {
            let configured = Vec::from_iter(configured);
            let last_used = Vec::from_iter(last_used);
            return Err(AdoptionError::OtherVoters {
                configured,
                last_used,
            });
        }

        configured.contains(&replica.id)
    };

    if is_voter {
        Ok(())
    } else {
        Err(AdoptionError::NotVoter(replica.id))
    }
}

fn check_image(end: &KafkaMetadata) -> Result<(), AdoptionError> {
    // One voter cannot lower a level for the others.
    if let Some((feature, level)) = end.lowered.first_key_value() {
        return Err(AdoptionError::Level(ReplayError::FeatureLevel {
            feature: feature.clone(),
            level: *level,
        }));
    }

    let level = end.image.feature_level(METADATA_VERSION).unwrap_or(0);
    if level < KAFKA_3_9_LEVEL {
        return Err(AdoptionError::EarlyMetadataVersion(level));
    }

    let kafkas = end
        .image
        .brokers()
        .filter(|broker| !broker.features.contains_key(READABLE_RECORDS.0));
    let kafkas: Vec<i32> = kafkas.map(|broker| broker.id.0).collect();
    if !kafkas.is_empty() {
        return Err(AdoptionError::KafkaBrokers(kafkas));
    }

    check_no_topic_is_tiered(&end.image)
}

/// The levels that Apache Kafka has registered for this controller. Without a registration, only the present ones are
/// known to work.
fn highest_levels(end: &KafkaMetadata, id: i32) -> BTreeMap<String, i16> {
    let registered = |name: &str| Some(end.image.controller(id)?.features.get(name)?.max);

    let present = |name: &str| {
        if name == KRAFT_VERSION {
            Some(end.quorum.kraft_version)
        } else {
            end.image.feature_level(name)
        }
    };

    let highest = |name: &str| registered(name).max(present(name)).unwrap_or(0);
    features::SUPPORTED
        .iter()
        .map(|(name, own)| ((*name).to_owned(), highest(name).min(own.max)))
        .collect()
}

/// Converts the log. The result has no times. Voters with different checkpoints would not agree on them, and nodes
/// conclude from different times at one offset that their histories differ.
fn convert(
    KafkaLog {
        checkpoint,
        batches,
        ..
    }: KafkaLog,
    config: &ServerConfig,
) -> io::Result<ConvertedLog> {
    let mut converted = ConvertedLog::default();
    let mut next = 0;

    if let Some(KafkaMetadata {
        image,
        last,
        quorum,
        ..
    }) = checkpoint
    {
        let (image, membership) = match &quorum.voters {
            Some(voters) => (with_dynamic_quorum(image)?, logged_membership(voters)?),
            None => (image, configured_membership(config)?.unwrap_or_default()),
        };
        let membership = StoredMembership::new(Some(last), membership);
        converted.snapshot = Some((
            last,
            SnapshotContents {
                image,
                membership,
                last_decided_at_ms: UNKNOWN_TIME,
            },
        ));

        next = last.index + 1;
    }

    for batch in batches {
        let term = u64::try_from(batch.epoch).map_err(io::Error::other)?;
        let last = u64::try_from(batch.last_offset).map_err(io::Error::other)?;

        // A log begins with a control batch, which has room for the voters of the configuration.
        let membership = match &batch.voters {
            Some(voters) => Some(logged_membership(voters)?),
            None if next == 0 => configured_membership(config)?,
            None => None,
        };
        let payload = match (membership, batch.records) {
            (Some(membership), records) if records.is_empty() => Payload::Membership(membership),
            (Some(_), _) => {
                return Err(io::Error::other(
                    "the log does not begin with the election of a leader",
                ));
            }
            (None, records) if records.is_empty() => Payload::Blank,
            (None, records) => Payload::Normal(Batch {
                decided_in: term,
                decided_at_ms: UNKNOWN_TIME,
                records,
            }),
        };

        let blanks = (next..last).map(|index| (index, Payload::Blank));
        for (index, payload) in blanks.chain([(last, payload)]) {
            converted.entries.push((
                index,
                codec::encode_entry(&Entry {
                    log_id: log_id(term, index),
                    payload,
                }),
            ));
        }

        next = last + 1;
    }

    Ok(converted)
}

/// Adds the level that a replica derives from an entry with the directory ids of the voters.
fn with_dynamic_quorum(image: Arc<Image>) -> io::Result<Arc<Image>> {
    let offset = image.metadata_offset();
    let mut replay = Replay::new(image, offset);
    replay
        .apply(
            &FeatureLevelRecord {
                name: KRAFT_VERSION.to_owned(),
                feature_level: 1,
            }
            .into(),
        )
        .map_err(io::Error::other)?;

    Ok(replay.finish().to)
}

fn logged_membership(record: &VotersRecord) -> io::Result<Membership> {
    let voters = record.voters.iter().cloned().map(snapshot::founder);

    let member = |(key, endpoints): (ReplicaKey, _)| {
        (
            voter_key(key.id),
            Member {
                endpoints,
                directory: Some(key.directory),
            },
        )
    };

    membership(voters.map(member).collect())
}

/// The membership that the configuration lists. `None` if it lists no voters.
fn configured_membership(config: &ServerConfig) -> io::Result<Option<Membership>> {
    let voters = StaticVoters::new(config);
    let members = voters
        .iter()
        .map(|(id, endpoints)| (voter_key(id), Member::from(endpoints.clone())))
        .collect();

    (!voters.is_empty())
        .then(|| membership(members))
        .transpose()
}

fn membership(members: BTreeMap<ReplicaKey, Member>) -> io::Result<Membership> {
    Membership::new(vec![members.keys().copied().collect()], members).map_err(io::Error::other)
}
