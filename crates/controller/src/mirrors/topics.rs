//! Makes topics follow a source, and keeps their partitions, epochs and settings in step with it.

use std::collections::BTreeSet;

use dohle_config::TopicConfig;
use dohle_metadata::mirrors::{EPOCH_DISTANCE, MirrorTopic, moved_record};
use dohle_metadata::{ConfigResource, Image, TopicImage};
use dohle_model::{LeaderEpoch, TopicId, Uuid};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::alter_mirror_request::AlteredTopic;
use dohle_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use dohle_protocol::messages::create_topics_request::CreatableTopic;
use dohle_protocol::messages::update_mirror_request::{CopiedConfig, CopiedTopic};
use dohle_protocol::mirrors::{MirrorSeverity, MirrorState};
use dohle_protocol::records::metadata::MetadataRecord;

use super::states::{raising_record, set_read_only, topic_record};
use super::{Change, Mirror, invalid, narrow_grants};
use crate::config_changes::checked_records;
use crate::create_partitions::new_partitions;
use crate::create_topics::NewTopic;
use crate::decision::{ApiError, Context, RECORDS_MAX};
use crate::partition_budget::Headroom;
use crate::replica_placement::candidates;
use crate::topic_gate::Origin;

/// The highest base epoch. A rebuild of the quorum jumps above the epochs of all topics, so a source must not be able
/// to use them up.
const BASE_EPOCH_MAX: i32 = i32::MAX - 10_000_000;

/// The settings that decide which records a topic keeps.
pub const RETENTION_SETTINGS: [&str; 4] = [
    "cleanup.policy",
    "delete.retention.ms",
    "retention.bytes",
    "retention.ms",
];

/// How much it matters that a setting of a topic does not follow the source. An error prevents a planned cut-over.
#[must_use]
pub fn severity_of_uncopied(setting: &str) -> MirrorSeverity {
    if RETENTION_SETTINGS.contains(&setting) {
        MirrorSeverity::Error
    } else {
        MirrorSeverity::Warning
    }
}

fn base_epoch_above(source_epoch: i32) -> Result<LeaderEpoch, ApiError> {
    let base = source_epoch
        .max(0)
        .checked_add(EPOCH_DISTANCE)
        .filter(|base| *base <= BASE_EPOCH_MAX);

    base.map(LeaderEpoch).ok_or_else(|| {
        invalid(format!(
            "The source's leader epoch {source_epoch} is too high."
        ))
    })
}

/// The entry of a topic that begins to follow the source now.
fn new_entry(
    mirror: &Mirror,
    name: &str,
    source: (Uuid, i32),
    now_ms: i64,
) -> Result<MirrorTopic, ApiError> {
    if !mirror.config.includes_topic(name) {
        return Err(invalid("The mirror does not include this topic."));
    }

    let (source_topic_id, source_epoch) = source;
    Ok(MirrorTopic {
        mirror_name: mirror.stored.name.clone(),
        state: MirrorState::Mirroring,
        changed_at_ms: now_ms,
        source_cluster_id: mirror.stored.source_cluster_id.clone(),
        source_topic_id: TopicId(source_topic_id),
        base_epoch: base_epoch_above(source_epoch)?,
        complete_at_ms: now_ms,
        has_caught_up: false,
        caught_up_partitions: BTreeSet::new(),
        may_truncate: false,
        is_reversed: false,
        has_own_retention: mirror.config.has_own_retention(),
        mirrored_end_sum: -1,
    })
}

/// Creates a topic without its settings, or checks that the existing one is the copy and keeps its epochs ahead.
pub(super) fn follow(
    context: &Context<'_>,
    headroom: &mut Headroom<'_>,
    mirror: &Mirror,
    copied: &CopiedTopic,
    now_ms: i64,
) -> Change {
    let Some(topic) = context.image.topic(&copied.name) else {
        return create(context, headroom, mirror, copied, now_ms);
    };

    let mirrored = context.image.mirrors().topic(topic.id).filter(|mirrored| {
        mirrored.mirror_name == mirror.stored.name
            && mirrored.source_topic_id.0 == copied.source_topic_id
            && (copied.topic_id.is_zero() || copied.topic_id == topic.id.0)
    });
    let mirrored =
        mirrored.ok_or_else(|| invalid("This cluster has another topic of that name."))?;
    if mirrored.state != MirrorState::Mirroring {
        return Err(invalid(format!("The topic is {}.", mirrored.state.name())));
    }

    if copied.source_leader_epoch < mirrored.base_epoch.0 - EPOCH_DISTANCE / 2 {
        return Ok(Vec::new());
    }

    check_elected(context.image, topic)?;

    let raised = MirrorTopic {
        base_epoch: base_epoch_above(copied.source_leader_epoch)?,
        ..mirrored.clone()
    };
    Ok(vec![raising_record(topic.id, &raised)])
}

/// Refuses a topic with a partition that awaits its first election after a rebuild. Only its epoch shows that it does.
fn check_elected(image: &Image, topic: &TopicImage) -> Result<(), ApiError> {
    let waiting = topic
        .partitions()
        .find(|(_, partition)| image.awaits_first_election(partition));
    match waiting {
        Some((index, _)) => Err(invalid(format!(
            "Partition {index} has had no leader since the quorum was rebuilt."
        ))),
        None => Ok(()),
    }
}

fn create(
    context: &Context<'_>,
    headroom: &mut Headroom<'_>,
    mirror: &Mirror,
    copied: &CopiedTopic,
    now_ms: i64,
) -> Change {
    if !copied.topic_id.is_zero() {
        return Err(invalid("The topic has just been deleted here."));
    }

    if mirror.stored.state != MirrorState::Mirroring {
        return Err(invalid(format!(
            "The mirror is {}.",
            mirror.stored.state.name()
        )));
    }

    let mirrors = context.image.mirrors();
    if mirrors.has_moved(&mirror.stored.name, &copied.name) {
        return Err(invalid("The topic was stopped, and has been deleted here."));
    }

    if !usize::try_from(copied.partition_count).is_ok_and(|count| count <= RECORDS_MAX) {
        return Err(invalid(format!(
            "A new topic can have up to {RECORDS_MAX} partitions."
        )));
    }

    let entry = new_entry(
        mirror,
        &copied.name,
        (copied.source_topic_id, copied.source_leader_epoch),
        now_ms,
    )?;

    // Brokers that are down count, too.
    let brokers = i16::try_from(candidates(context.image).len()).unwrap_or(i16::MAX);
    let creatable = CreatableTopic {
        name: copied.name.clone(),
        num_partitions: copied.partition_count,
        replication_factor: mirror
            .config
            .replication_factor
            .unwrap_or(copied.replication_factor.min(brokers).max(1)),
        ..Default::default()
    };

    let NewTopic {
        id, mut records, ..
    } = NewTopic::decide(context, &creatable, Origin::Mirror)?;
    for record in &mut records {
        if let MetadataRecord::Partition(partition) = record {
            partition.leader_epoch = entry.base_epoch.0;
        }
    }

    records.push(topic_record(TopicId(id), &entry));
    headroom.check(&records)?;

    records.extend(narrow_grants(
        context,
        &[&copied.name],
        Some(&mirror.stored.name),
    )?);
    tracing::info!(mirror = mirror.stored.name, topic = copied.name, topic_id = %id, "creating a mirror topic");

    Ok(records)
}

/// Adds the partitions that a topic lacks, once [`follow`] has accepted it.
pub(super) fn grow(
    context: &Context<'_>,
    headroom: &mut Headroom<'_>,
    copied: &CopiedTopic,
) -> Change {
    let count = usize::try_from(copied.partition_count).unwrap_or(0);
    let topic = context.image.topic(&copied.name);
    if topic.is_some_and(|topic| topic.partition_count() >= count) {
        return Ok(Vec::new());
    }

    let asked = CreatePartitionsTopic {
        name: copied.name.clone(),
        count: copied.partition_count,
        assignments: None,
    };
    let records = new_partitions(context, &asked, Origin::Mirror, RECORDS_MAX)?;
    headroom.check(&records)?;

    Ok(records)
}

/// Changes all of these settings or none, once [`follow`] has accepted the topic.
pub(super) fn configure(
    context: &Context<'_>,
    mirror: &Mirror,
    topic: &str,
    configs: &[CopiedConfig],
) -> Change {
    let is_copied = |config: &CopiedConfig| mirror.config.copies_topic_config(&config.name);
    if !configs.iter().all(is_copied) {
        return Err(invalid("The mirror excludes this setting."));
    }

    // An operator may have raised the retention of a reversed topic since the coordinator has compared it.
    let entry = context
        .image
        .topic(topic)
        .and_then(|topic| context.image.mirrors().topic(topic.id));
    let stored = context.image.topic_overrides(&topic.into());
    let own = TopicConfig::resolve(&context.config.topic_defaults, &stored);
    let configs = configs.iter().filter(|CopiedConfig { name, value }| {
        // Only the brokers know their defaults.
        let may_raise = |value: &String| {
            !stored.contains_key(name) || own.compare_retention(name, value).is_gt()
        };
        !entry.is_some_and(|entry| entry.keeps_setting(name))
            || value.as_ref().is_some_and(may_raise)
    });

    let values = configs
        .map(|config| (config.name.clone(), config.value.clone()))
        .collect();
    checked_records(context, &ConfigResource::Topic(topic.into()), values)
}

/// Makes a topic follow the cluster that has once mirrored it.
pub(super) fn reverse(
    image: &Image,
    mirror: &Mirror,
    topic: &TopicImage,
    asked: &AlteredTopic,
    may_truncate: bool,
    now_ms: i64,
) -> Change {
    const REMEDY: &str = "Delete the topic here to copy it again.";

    if asked.topic_id != topic.id.0 {
        let message =
            format!("The other cluster has mirrored another topic of this name. {REMEDY}");
        return Err(ApiError::new(ErrorCode::InconsistentTopicId, message));
    }

    let is_done = |it: &MirrorTopic| {
        it.state.follows_source()
            && it.mirror_name == mirror.stored.name
            && it.source_topic_id.0 == asked.source_topic_id
    };
    if image.mirrors().topic(topic.id).is_some_and(is_done) {
        return Ok(Vec::new());
    }

    let mut records = set_read_only(image, topic, false)?;

    let overlapping = topic
        .partitions()
        .find(|(_, it)| it.leader_epoch.0 >= asked.source_base_epoch);
    if let Some((index, _)) = overlapping {
        return Err(invalid(format!(
            "Partition {index} has reached the leader epochs of the other cluster, so their records cannot be told \
             apart. {REMEDY}"
        )));
    }

    check_elected(image, topic)?;

    let source = (
        asked.source_topic_id,
        asked.source_leader_epoch.max(asked.source_base_epoch),
    );
    let entry = new_entry(mirror, &topic.name, source, now_ms)?;
    let complete_at_ms = asked.stopped_at_ms.min(now_ms);

    // This cluster may have a longer history than the other one.
    let has_own_retention = entry.has_own_retention || !asked.follows_retention;
    let entry = MirrorTopic {
        complete_at_ms,
        may_truncate,
        is_reversed: true,
        has_own_retention,
        ..entry
    };

    records.push(raising_record(topic.id, &entry));

    if image.mirrors().has_moved(&mirror.stored.name, &topic.name) {
        records.push(moved_record(&mirror.stored.name, &topic.name, false).into());
    }

    Ok(records)
}

/// Notes that a topic which is being deleted must not be copied again, if it was stopped.
pub(crate) fn deletion_record(image: &Image, id: TopicId) -> Option<MetadataRecord> {
    let stopped = image
        .mirrors()
        .topic(id)
        .filter(|topic| !topic.state.follows_source())?;
    let mirror = image.mirrors().get(&stopped.mirror_name)?;
    Some(moved_record(&mirror.name, &image.topic_by_id(id)?.name, true).into())
}
