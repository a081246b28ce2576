//! Decides what one voter gives back to Apache Kafka, while the other voters may be running.
//!
//! The entries of this broker have no offsets for their records, so Apache Kafka can get them only as a checkpoint. It
//! treats a checkpoint as committed, and never truncates it. A voter must not drop entries either, because a leader may
//! have counted them.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use dohle_config::ServerConfig;
use dohle_metadata::Image;
use dohle_metadata::features::{
    self, COMBINED_NODE, KRAFT_VERSION, READABLE_RECORDS, REMOTE_STORAGE, WAY_BACK,
};
use dohle_protocol::records::control::VotersRecord;
use dohle_seams::Disk;

use super::adopted_voter::AdoptedVoter;
use super::error::{AdoptionError, ReleaseError};
use super::release::{Checkpoint, ReleaseSource, ReleasedLog, ReleasedMetadata, records};
use super::voter::voter_key;
use super::{kafkas_log, quorum_state};
use crate::consensus::lost_entries;
use crate::consensus::types::{LogId, StoredMembership, log_id};
use crate::error::QuorumError;
use crate::kraft::translation::KafkaQuorum;
use crate::store::folder::{KAFKAS_VOTE, KEPT_FOLDER};
use crate::store::own_log::{Opener, OwnLog, Prefix};
use crate::store::{snapshot, synced_end};

/// Reads and checks the metadata of a voter in `folder`. Blocks.
pub(super) fn find(
    disk: &Arc<dyn Disk>,
    folder: &Path,
    config: &ServerConfig,
    open_store: Opener<'_>,
) -> Result<ReleaseSource, ReleaseError> {
    let id = config.node_id.0;
    let adopted = AdoptedVoter::read(&**disk, folder).map_err(QuorumError::storage(folder))?;
    let adopted = adopted.ok_or_else(|| ReleaseError::NotAdoptedVoter(folder.to_owned()))?;
    if adopted.is_finalized {
        return Err(ReleaseError::Finalized(folder.to_owned()));
    }

    let OwnLog {
        end,
        committed,
        term,
    } = OwnLog::read(disk, folder, open_store)?;
    let confirmed = confirmed_end(&**disk, folder)?
        .unwrap_or(end.last)
        .max(end.last);
    let is_superseded = adopted.is_superseded(&confirmed);
    if confirmed > end.last && !is_superseded {
        return Err(ReleaseError::LostEntries);
    }

    if end.last == adopted.last {
        return restore(disk, folder, config, &adopted, term, 0);
    }

    let voters = end.contents.membership.membership().get_joint_config();
    let is_alone = voters.iter().flatten().all(|voter| *voter == voter_key(id));

    if is_superseded {
        let kept = committed.filter(|committed| committed.last.index >= adopted.checkpoint_end);
        let kept_end = kept
            .as_ref()
            .map_or(adopted.checkpoint_end, |kept| kept.last.index + 1);
        let dropped = (end.last.index + 1).saturating_sub(kept_end);
        return match kept {
            Some(kept) => checkpoint(&kept, config, &adopted, term, dropped),
            None => restore(disk, folder, config, &adopted, term, dropped),
        };
    }

    let committed_end = committed.map_or(0, |committed| committed.last.index + 1);
    if committed_end <= end.last.index && !is_alone {
        return Err(ReleaseError::Uncommitted {
            from: committed_end,
            to: end.last.index,
        });
    }

    // Apache Kafka cannot count two sets of voters.
    if voters.len() > 1 {
        return Err(ReleaseError::ChangingVoters);
    }

    check_no_node_is_combined(&end.contents)?;
    check_no_broker_has_a_bucket(&end.contents.image)?;
    check_others_can_follow(&end.contents, id)?;
    checkpoint(&end, config, &adopted, term, 0)
}

/// The last entry that the replica is known to have had. Its log ends earlier if it was restored from a backup.
fn confirmed_end(disk: &dyn Disk, folder: &Path) -> Result<Option<LogId>, QuorumError> {
    let read = |name: &str| {
        synced_end::read(disk, &folder.join(name)).map_err(QuorumError::storage(folder))
    };
    Ok(read(synced_end::FILE)?
        .max(read(lost_entries::FILE)?)
        .map(|(term, index)| log_id(term, index)))
}

fn check_no_node_is_combined(contents: &snapshot::SnapshotContents) -> Result<(), ReleaseError> {
    let is_combined = |id: &i32| {
        contents
            .image
            .controller(*id)
            .is_some_and(|it| it.features.contains_key(COMBINED_NODE.0))
    };

    let combined: Vec<i32> = contents
        .membership
        .voter_ids()
        .map(|voter| voter.id)
        .filter(is_combined)
        .collect();

    if combined.is_empty() {
        Ok(())
    } else {
        Err(ReleaseError::CombinedNodes(combined))
    }
}

/// Refuses metadata in which a broker has a bucket. Such a broker would keep running when Apache Kafka takes over.
fn check_no_broker_has_a_bucket(image: &Image) -> Result<(), ReleaseError> {
    let marked = image
        .brokers()
        .filter(|broker| broker.features.contains_key(REMOTE_STORAGE.0));
    let brokers: Vec<i32> = marked.map(|broker| broker.id.0).collect();
    if brokers.is_empty() {
        Ok(())
    } else {
        Err(ReleaseError::BrokersWithBucket(brokers))
    }
}

/// Checks that the other voters can return, too. One without a way back could neither follow Apache Kafka's leader nor
/// be released.
fn check_others_can_follow(
    contents: &snapshot::SnapshotContents,
    own_id: i32,
) -> Result<(), ReleaseError> {
    let is_final = |id: &i32| {
        let has = |name: &str| {
            contents
                .image
                .controller(*id)
                .is_some_and(|it| it.features.contains_key(name))
        };

        *id != own_id && has(READABLE_RECORDS.0) && !has(WAY_BACK.0)
    };

    let voters: Vec<i32> = contents
        .membership
        .voter_ids()
        .map(|voter| voter.id)
        .filter(is_final)
        .collect();

    if voters.is_empty() {
        Ok(())
    } else {
        Err(ReleaseError::FinalVoters(voters))
    }
}

/// Checks that the configuration lists the voters of the log. Apache Kafka takes fixed voters from the configuration
/// alone, whereas this broker has them in its log.
fn check_fixed_voters(config: &ServerConfig, voters: &[i32]) -> Result<(), ReleaseError> {
    let configured: BTreeSet<i32> = config.static_voters.iter().map(|(id, ..)| *id).collect();
    let voters: BTreeSet<i32> = voters.iter().copied().collect();
    if configured == voters {
        return Ok(());
    }

    Err(ReleaseError::OtherVoters {
        configured: Vec::from_iter(configured),
        voters: Vec::from_iter(voters),
    })
}

/// Apache Kafka gets its own files again, and also its own vote unless the term has risen.
fn restore(
    disk: &Arc<dyn Disk>,
    folder: &Path,
    config: &ServerConfig,
    adopted: &AdoptedVoter,
    term: u64,
    dropped: u64,
) -> Result<ReleaseSource, ReleaseError> {
    let kept = folder.join(KEPT_FOLDER);
    let kafkas = kafkas_log::read(disk, &kept)?;
    if kafkas.last != adopted.last {
        return Err(
            AdoptionError::damaged(&kept, "the log is not the one that was adopted").into(),
        );
    }

    let voters = super::read_vote(&**disk, &kept)?.voters;
    if kafkas.quorum.voters.is_none() && !voters.is_empty() {
        check_fixed_voters(config, &voters)?;
    }

    let (epoch, vote) = if term == adopted.epoch {
        (
            term,
            disk.read_to_end(&kept.join(KAFKAS_VOTE))
                .map_err(QuorumError::storage(&kept))?,
        )
    } else {
        (
            term + 1,
            quorum_state::without_vote(&voters, term + 1, kafkas.quorum.kraft_version).into_bytes(),
        )
    };

    let summary = summary(
        &kafkas.image,
        &kafkas.last,
        epoch,
        ReleasedLog::Restored { dropped },
    );

    Ok(ReleaseSource {
        checkpoint: None,
        vote,
        summary,
    })
}

/// Apache Kafka gets exactly the committed metadata: the other voters and the running brokers have the same.
fn checkpoint(
    prefix: &Prefix,
    config: &ServerConfig,
    adopted: &AdoptedVoter,
    term: u64,
    dropped: u64,
) -> Result<ReleaseSource, ReleaseError> {
    let Prefix { last, contents } = prefix;
    let image = &*contents.image;
    let highest = |name: &str| adopted.highest_levels.get(name).copied().unwrap_or(0);
    if let Some((name, level)) = image
        .features()
        .find(|(name, level)| *level > highest(name) && *name != KRAFT_VERSION)
    {
        return Err(ReleaseError::RaisedLevel {
            feature: name.to_owned(),
            level,
            highest: highest(name),
        });
    }

    // Apache Kafka takes the next broker epoch from the end offset, and the controller keeps the epochs at or below
    // their entries.
    if u64::try_from(image.next_broker_epoch()).is_ok_and(|next| next > last.index + 1) {
        return Err(ReleaseError::BrokerEpochs);
    }

    let quorum = if features::has_upgraded_quorum(image) {
        KafkaQuorum {
            kraft_version: 1,
            voters: Some(voters_record(&contents.membership)),
        }
    } else {
        KafkaQuorum::default()
    };

    let voters: Vec<i32> = contents
        .membership
        .voter_ids()
        .map(|voter| voter.id)
        .collect();

    if quorum.voters.is_none() {
        check_fixed_voters(config, &voters)?;
    }

    // Its vote in `term` may be spent, and Apache Kafka must not regard any voter as the leader of that epoch.
    let vote = quorum_state::without_vote(&voters, term + 1, quorum.kraft_version).into_bytes();
    let summary = summary(image, last, term + 1, ReleasedLog::Checkpoint { dropped });
    let last_decided_at_ms = contents.last_decided_at_ms.max(adopted.last_written_at_ms);
    let checkpoint = Checkpoint {
        records: records(image, &summary),
        last: *last,
        last_decided_at_ms,
        quorum,
    };

    Ok(ReleaseSource {
        checkpoint: Some(checkpoint),
        vote,
        summary,
    })
}

/// Kafka's record for the voters. In the middle of a change, these are the voters before it. Apache Kafka's leader has
/// a later checkpoint then.
fn voters_record(membership: &StoredMembership) -> VotersRecord {
    let keys = membership
        .membership()
        .get_joint_config()
        .first()
        .into_iter()
        .flatten();

    let voter = |key| {
        membership
            .get_node(key)
            .map(|member| snapshot::voter(&member.identify(*key), &member.endpoints))
    };

    VotersRecord {
        version: 0,
        voters: keys.filter_map(voter).collect(),
    }
}

fn summary(image: &Image, last: &LogId, epoch: u64, log: ReleasedLog) -> ReleasedMetadata {
    ReleasedMetadata {
        end_offset: last.index + 1,
        epoch,
        topics: image.topic_count(),
        partitions: image.partitions().count(),
        log,
        changed_levels: Vec::new(),
        // No setting is removed: the controller has refused those that Apache Kafka does not know.
        is_at_least_4_4: true,
        removed_settings: Vec::new(),
        has_dohle_state: false,
        own_settings: Vec::new(),
    }
}
