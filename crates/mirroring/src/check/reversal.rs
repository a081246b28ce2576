//! Decides which topics of this cluster can follow the cluster that has once mirrored them, and finds what the plan of
//! that reversal has to know of the other cluster.

use std::collections::BTreeMap;

use dohle_config::TopicConfig;
use dohle_metadata::mirrors::{CLEANUP_POLICY, RETENTION_LIMITS};
use dohle_model::{BrokerId, TopicId};
use dohle_protocol::messages::check_mirror_response::ReversiblePartition;
pub(super) use dohle_protocol::messages::check_mirror_response::ReversibleTopic;
use dohle_protocol::messages::describe_mirrors_response::DescribedTopic;
use dohle_protocol::messages::fetch_response::PartitionData;
use dohle_protocol::messages::metadata_response::MetadataResponseTopic;
use dohle_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use dohle_protocol::messages::{FetchRequest, FetchResponse, OffsetForLeaderEpochRequest};
use dohle_protocol::mirrors::MirrorSeverity::Warning;
use dohle_protocol::mirrors::{MirrorState, UNKNOWN_OFFSET, is_repartition_topic};

use super::formats::{
    FETCH_VERSION_MAX, LedPartitions, LogStart, PARTITIONS_PER_FETCH, fetch_topic, log_starts,
};
use super::report::{StepError, require_success};
use super::settings::{TOPIC_RESOURCE, request, value};
use super::{Check, NAMES_PER_REQUEST, Selection};
use crate::metadata_sync::{SyncTarget, keeps_more, removes_more};
use crate::source::{SourceCluster, SourceConnection};

const READ_COMMITTED: i8 = 1;

/// Whether a topic can be reversed. The reason for a refusal consists of whole sentences.
type Verdict = Result<ReversibleTopic, &'static str>;

/// Judges the selected topics that the other cluster has copied from this one, unless they are deleted here or follow
/// a mirror already.
pub(super) fn judge<'a>(
    here: &SyncTarget<'_>,
    copies: &'a [DescribedTopic],
    topics: &Selection<'_>,
) -> BTreeMap<&'a str, Verdict> {
    let judged = copies
        .iter()
        .filter(|copy| copy.source_cluster_id == here.cluster_id)
        .filter_map(|copy| {
            let own = here.image.topic(&copy.name)?;
            let there = topics.get(copy.name.as_str())?;
            let follows = here
                .image
                .mirrors()
                .topic(own.id)
                .is_some_and(|topic| topic.state.follows_source());

            let epochs: Vec<_> = own
                .partitions()
                .map(|(_, partition)| partition.leader_epoch.0)
                .collect();

            if follows {
                return None;
            }

            Some((
                copy.name.as_str(),
                judge_topic(own.id, &epochs, copy, there),
            ))
        });

    judged.collect()
}

/// Judges one topic. `id` and `leader_epochs` are those of the topic in this cluster.
pub(super) fn judge_topic(
    id: TopicId,
    leader_epochs: &[i32],
    copy: &DescribedTopic,
    there: &MetadataResponseTopic,
) -> Verdict {
    if copy.state != MirrorState::Stopped.code() {
        return Err("The other cluster still mirrors it. Stop it there, or leave it out.");
    }

    if copy.source_topic_id != id.0 || copy.topic_id != there.topic_id {
        return Err(
            "The other cluster has mirrored another topic of this name. Delete it here to copy it again.",
        );
    }

    if leader_epochs.iter().any(|epoch| *epoch >= copy.base_epoch) {
        return Err(
            "It has reached the leader epochs of the other cluster. Delete it here to copy it again.",
        );
    }

    if leader_epochs.len() > there.partitions.len() {
        return Err("It has more partitions here than in the other cluster. Add them there.");
    }

    Ok(ReversibleTopic {
        name: copy.name.clone(),
        topic_id: id.0,
        source_topic_id: copy.topic_id,
        source_leader_epoch: there
            .partitions
            .iter()
            .map(|it| it.leader_epoch)
            .fold(copy.base_epoch, i32::max),
        source_base_epoch: copy.base_epoch,
        stopped_at_ms: copy.changed_at_ms,
        mirrored_end_sum: copy.mirrored_end_sum,
        ..Default::default()
    })
}

/// Asks the leaders of the other cluster where their logs begin, where its copies end, and what its stop has aborted.
pub(super) async fn describe_partitions(
    source: &SourceCluster,
    topics: &Selection<'_>,
    reversible: &mut [ReversibleTopic],
) -> Result<(), StepError> {
    let mut leaders = BTreeMap::<i32, LedPartitions<'_>>::new();
    let mut base_epochs = BTreeMap::new();
    for topic in reversible.iter() {
        let Some((name, there)) = topics.get_key_value(topic.name.as_str()) else {
            continue;
        };

        base_epochs.insert(*name, topic.source_base_epoch);

        for partition in &there.partitions {
            if partition.leader_id < 0 {
                return Err(
                    format!("{name}-{} has no leader there", partition.partition_index).into(),
                );
            }

            leaders
                .entry(partition.leader_id)
                .or_default()
                .entry(name)
                .or_default()
                .push(partition.partition_index);
        }
    }

    let mut found = BTreeMap::<&str, Vec<_>>::new();
    for (leader, led) in &leaders {
        let connection = source.connect(BrokerId(*leader)).await?;
        let starts = log_starts(&connection, led).await?;
        if starts.len() < led.values().map(Vec::len).sum() {
            return Err(format!("broker {leader} does not report where its logs begin").into());
        }

        for starts in starts.chunks(PARTITIONS_PER_FETCH) {
            let ends = mirrored_ends(&connection, starts, &base_epochs).await?;
            let request = FetchRequest {
                isolation_level: READ_COMMITTED,
                topics: ends.iter().map(fetch_topic).collect(),
                ..Default::default()
            };
            let fetched = connection
                .request_at_most(FETCH_VERSION_MAX, &request)
                .await?;

            for (start, end) in starts.iter().zip(&ends) {
                found
                    .entry(start.topic)
                    .or_default()
                    .push(ReversiblePartition {
                        partition_index: start.index,
                        log_start_offset: start.offset,
                        mirrored_end: end.offset,
                        aborted_from: aborted_from(end, &fetched),
                    });
            }
        }
    }

    for topic in reversible {
        topic.partitions = found.remove(topic.name.as_str()).unwrap_or_default();
    }

    Ok(())
}

/// Returns the partitions in the same order, with the offsets at which their copied epochs end. A log that has
/// forgotten these epochs names its start.
async fn mirrored_ends<'a>(
    connection: &SourceConnection,
    partitions: &[LogStart<'a>],
    base_epochs: &BTreeMap<&str, i32>,
) -> Result<Vec<LogStart<'a>>, StepError> {
    let mut asked = BTreeMap::<&str, Vec<_>>::new();
    for LogStart { topic, index, .. } in partitions {
        let partition = *index;
        let leader_epoch = base_epochs[topic] - 1;
        asked
            .entry(topic)
            .or_default()
            .push(OffsetForLeaderPartition {
                partition,
                current_leader_epoch: -1,
                leader_epoch,
            });
    }

    let topics = asked
        .into_iter()
        .map(|(topic, partitions)| OffsetForLeaderTopic {
            topic: topic.to_owned(),
            partitions,
        });

    let response = connection
        .request(&OffsetForLeaderEpochRequest {
            replica_id: -1,
            topics: topics.collect(),
        })
        .await?;

    let end_of = |start: &LogStart<'a>| {
        let mut of_topic = response
            .topics
            .iter()
            .filter(|it| it.topic == start.topic)
            .flat_map(|it| &it.partitions);
        let found = of_topic
            .find(|it| it.partition == start.index)
            .ok_or("the response lacks a partition")?;
        require_success(found.error_code)?;

        Ok(LogStart {
            offset: found.end_offset.max(start.offset),
            ..*start
        })
    };

    partitions.iter().map(end_of).collect()
}

/// The start of the oldest transaction before `end` that the markers from there on abort, or -1 if there is none.
fn aborted_from(end: &LogStart<'_>, fetched: &FetchResponse) -> i64 {
    let mut of_topic = fetched
        .responses
        .iter()
        .filter(|it| it.topic == end.topic)
        .flat_map(|it| &it.partitions);
    let found = of_topic.find(|it| it.partition_index == end.index && it.error_code == 0);

    let has_read = |it: &&PartitionData| {
        it.high_watermark <= end.offset || it.records.as_ref().is_some_and(|it| !it.is_empty())
    };
    let Some(found) = found.filter(has_read) else {
        return UNKNOWN_OFFSET;
    };

    let starts = found
        .aborted_transactions
        .iter()
        .flatten()
        .map(|aborted| aborted.first_offset);

    starts
        .filter(|start| *start < end.offset)
        .min()
        .unwrap_or(-1)
}

/// Warns of the topics whose retention differs between the clusters. A reversed topic keeps the higher limits of
/// retention, and takes no `cleanup.policy` that removes more.
pub(super) async fn compare_retention(
    check: &Check,
    reversible: &mut [ReversibleTopic],
) -> Result<(), StepError> {
    let Check {
        here,
        source,
        report,
        ..
    } = check;

    let mut differing = Vec::new();
    let mut longer = Vec::new();
    for topics in reversible.chunks_mut(NAMES_PER_REQUEST) {
        let names: Vec<_> = topics.iter().map(|topic| topic.name.as_str()).collect();
        let asked = request(
            TOPIC_RESOURCE,
            &names,
            &[&[CLEANUP_POLICY][..], &RETENTION_LIMITS].concat(),
        );
        let described = source.ask(None, &asked).await?.results;
        for topic in topics {
            let there = described
                .iter()
                .find(|it| it.resource_name == topic.name)
                .ok_or("the response lacks a topic")?;
            require_success(there.error_code)?;

            let own = TopicConfig::resolve(
                &here.config.topic_defaults,
                &here.image.topic_overrides(&topic.name.as_str().into()),
            );
            let policy = value(there, CLEANUP_POLICY).unwrap_or_default();
            if removes_more(policy, &own) {
                policy.clone_into(&mut topic.new_cleanup_policy);
            }

            topic.is_compacted = own.cleanup_policy.compact;
            topic.is_repartition_topic = is_repartition_topic(&topic.name, own.segment_bytes);

            let is_lower = |name| {
                value(there, name).is_some_and(|there| own.compare_retention(name, there).is_lt())
            };
            if RETENTION_LIMITS.into_iter().any(is_lower) && !topic.is_repartition_topic {
                differing.push(topic.name.clone());
            }

            let is_longer =
                |name| value(there, name).is_some_and(|there| keeps_more(name, there, &own));
            if RETENTION_LIMITS
                .into_iter()
                .chain([CLEANUP_POLICY])
                .any(is_longer)
            {
                longer.push(topic.name.clone());
            }
        }
    }

    let remedy = "They keep the limits that they have here, unless you add --follow-retention.";
    report.add_list(
        Warning,
        "These topics have a shorter retention in the other cluster",
        &differing,
        remedy,
    );

    let remedy = "What they have already removed here is not fetched again. If you need it, save the records that only \
                  this cluster has, and delete the topic here. The mirror then copies it again.";
    report.add_list(
        Warning,
        "These topics keep more records in the other cluster",
        &longer,
        remedy,
    );

    Ok(())
}
