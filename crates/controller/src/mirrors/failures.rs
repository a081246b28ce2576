//! Failed partitions, and their recovery.

use std::collections::BTreeSet;

use dohle_metadata::mirrors::{MirrorFailure, MirrorTopic, truncation_record};
use dohle_metadata::{Image, TopicImage};
use dohle_model::{BrokerId, LeaderEpoch, Offset, PartitionIndex, TopicId};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::alter_mirror_request::AlteredTopic;
use dohle_protocol::messages::update_mirror_request::FailedPartition;
use dohle_protocol::mirrors::{MirrorFailureCause, MirrorState, Truncation};
use dohle_protocol::records::metadata::mirror_record::FailureEntry;
use dohle_protocol::records::metadata::{MetadataRecord, MirrorRecord, PartitionChangeRecord};

use super::states::topic_record;
use super::{Change, Mirror, invalid};
use crate::decision::ApiError;

/// The maximum length of the message of a failed partition. Every node keeps each message in its memory.
const MESSAGE_BYTES_MAX: usize = 512;

fn failure_record(entry: FailureEntry) -> MetadataRecord {
    MirrorRecord {
        failures: vec![entry],
        ..Default::default()
    }
    .into()
}

/// The failed partitions of a topic.
pub(super) fn failed(
    image: &Image,
    id: TopicId,
) -> impl Iterator<Item = (PartitionIndex, &MirrorFailure)> {
    image
        .mirrors()
        .last_failures(id)
        .filter(|(_, failure)| failure.recovery_epoch.is_none())
}

/// Stores the report of a leader, together with the recovery if that is permitted in advance.
pub(super) fn store(
    image: &Image,
    mirror: &Mirror,
    sender: BrokerId,
    report: &FailedPartition,
    now_ms: i64,
) -> Change {
    let id = TopicId(report.topic_id);
    let index = PartitionIndex(report.partition_index);

    let mirrored = image.mirrors().topic(id);
    let mirrored =
        mirrored.filter(|it| it.mirror_name == mirror.stored.name && it.state.follows_source());
    let led = image.topic_by_id(id).filter(|topic| {
        topic
            .partition(index)
            .is_some_and(|it| it.leader == Some(sender) && it.leader_epoch.0 == report.leader_epoch)
    });
    let (Some(mirrored), Some(topic)) = (mirrored, led) else {
        return Err(invalid(format!(
            "Broker {sender} does not copy partition {index} in this leader epoch."
        )));
    };

    let cause = MirrorFailureCause::from_stored(report.cause, report.is_damaged);
    let cause =
        cause.ok_or_else(|| invalid(format!("The cause {} cannot be stored.", report.cause)))?;
    let failure = MirrorFailure {
        cause,
        recovery_offset: Offset(report.recovery_offset),
        recovery_epoch: None,
        message: report.message[..report.message.floor_char_boundary(MESSAGE_BYTES_MAX)].to_owned(),
    };
    if image.mirrors().failure(id, index) == Some(&failure) {
        return Ok(Vec::new());
    }

    tracing::error!(
        mirror = mirror.stored.name, topic = %topic.name, partition = index.0, cause = cause.name(),
        reason = failure.message, "a mirror partition has failed"
    );

    let may_truncate = mirror.config.unclean_leader_election_enable
        || (mirrored.may_truncate && !mirrored.has_caught_up);
    if cause == MirrorFailureCause::Diverged
        && mirrored.state == MirrorState::Mirroring
        && may_truncate
    {
        tracing::warn!(topic = %topic.name, partition = index.0, offset = report.recovery_offset, "truncating as permitted");
        return recover_partition(topic, index, &failure, now_ms);
    }

    Ok(vec![failure_record(failure.to_entry(id, index))])
}

/// Lets the failed partitions with certain causes compare their logs with the source's again.
pub(super) fn retry(
    image: &Image,
    id: TopicId,
    is_meant: impl Fn(MirrorFailureCause) -> bool,
) -> Vec<MetadataRecord> {
    let removal = |index: PartitionIndex| FailureEntry {
        topic_id: id.0,
        partition_index: index.0,
        ..Default::default()
    };

    failed(image, id)
        .filter(|(_, it)| is_meant(it.cause))
        .map(|(index, _)| failure_record(removal(index)))
        .collect()
}

/// Recovers the named partitions, or else all failed ones of the topic. It recovers none if one of them cannot.
pub(super) fn recover(
    image: &Image,
    topic: &TopicImage,
    asked: &AlteredTopic,
    now_ms: i64,
) -> Change {
    let named = asked.partitions.as_deref();
    let planned_offsets = named
        .unwrap_or_default()
        .iter()
        .zip(&asked.recovery_offsets);
    for (index, planned) in planned_offsets {
        if let Some(failure) = image.mirrors().failure(topic.id, PartitionIndex(*index))
            && failure.recovery_offset.0 != *planned
        {
            let recovery_offset = failure.recovery_offset;
            let name = &topic.name;
            return Err(invalid(format!(
                "{name}-{index} would continue at {recovery_offset}, and the plan has {planned}."
            )));
        }
    }

    let indexes: BTreeSet<PartitionIndex> = match named {
        Some(named) => named.iter().copied().map(PartitionIndex).collect(),
        None => image
            .mirrors()
            .last_failures(topic.id)
            .map(|(index, _)| index)
            .collect(),
    };
    if indexes.is_empty() {
        return Err(invalid(format!(
            "The topic {} has no failed partition.",
            topic.name
        )));
    }

    let mut records = Vec::new();
    // A replica that returns during the new copy keeps its old records until it meets a gap. So a later leader must
    // accept none before the topic has caught up again, even if `delete.retention.ms` has been raised.
    let has_compacted = failed(image, topic.id)
        .any(|(index, it)| it.cause == MirrorFailureCause::Compacted && indexes.contains(&index));
    if has_compacted && let Some(mirrored) = image.mirrors().topic(topic.id) {
        let changed = MirrorTopic {
            complete_at_ms: 0,
            ..mirrored.clone()
        };
        records.push(topic_record(topic.id, &changed));
    }

    for index in indexes {
        match image.mirrors().last_failure(topic.id, index) {
            None => {
                return Err(invalid(format!(
                    "{}-{index} is not a failed partition.",
                    topic.name
                )));
            }
            Some(failure) if failure.recovery_epoch.is_some() => {}
            Some(failure) => records.extend(recover_partition(topic, index, failure, now_ms)?),
        }
    }

    Ok(records)
}

/// The records that recover a partition. The high watermark may go back, so no other replica counts as complete until
/// it has followed the new epoch.
fn recover_partition(
    topic: &TopicImage,
    index: PartitionIndex,
    failure: &MirrorFailure,
    now_ms: i64,
) -> Change {
    let name = &topic.name;
    let cause = failure.cause;
    if !cause.is_recoverable() {
        return Err(invalid(format!(
            "{name}-{index} cannot recover. {}",
            cause.remedy()
        )));
    }

    let Some((partition, leader)) = topic.partition(index).and_then(|it| Some((it, it.leader?)))
    else {
        return Err(ApiError::new(
            ErrorCode::LeaderNotAvailable,
            format!("{name}-{index} needs a leader to recover."),
        ));
    };

    let cleared = |brokers: &[BrokerId]| (!brokers.is_empty()).then(Vec::new);
    let change = PartitionChangeRecord {
        partition_id: index.0,
        topic_id: topic.id.0,
        leader: leader.0,
        isr: Some(vec![leader.0]),
        eligible_leader_replicas: cleared(&partition.eligible_leader_replicas),
        last_known_elr: cleared(&partition.last_known_elr),
        ..Default::default()
    };

    let leader_epoch = LeaderEpoch(partition.leader_epoch.0.wrapping_add(1));
    let recovery = MirrorFailure {
        recovery_epoch: Some(leader_epoch),
        ..failure.clone()
    };
    let mut records = vec![
        change.into(),
        failure_record(recovery.to_entry(topic.id, index)),
    ];

    if matches!(
        cause,
        MirrorFailureCause::Diverged | MirrorFailureCause::Compacted
    ) {
        let truncation = Truncation {
            end: failure.recovery_offset,
            at_ms: now_ms,
            leader_epoch,
        };
        records.push(truncation_record(topic.id, index, truncation).into());
    }

    Ok(records)
}
