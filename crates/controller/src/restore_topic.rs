//! RestoreTopic: makes a topic of partitions that brokers have, and that the metadata of a rebuilt quorum lacks.
//!
//! The topic is created without leaders. Each broker takes its stray folder for the replica, and the best log leads.

use dohle_model::{BrokerId, TopicId};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use dohle_protocol::messages::{RestoreTopicRequest, RestoreTopicResponse};
use dohle_protocol::records::metadata::MetadataRecord;

use crate::create_topics::{CLUSTER_METADATA, NewTopic};
use crate::decision::{ApiError, Context, Decision, RECORDS_MAX, TOO_MANY_RECORDS};
use crate::mirrors::narrow_grants;
use crate::mutation_quota::MutationQuota;
use crate::partition_budget::Headroom;
use crate::rebuild::await_first_election;
use crate::topic_gate::Origin;

/// Creates the topic, with the same checks as CreateTopics.
pub(crate) fn restore_topic(
    context: &Context<'_>,
    request: &RestoreTopicRequest,
    quota: &mut MutationQuota<'_>,
    headroom: &mut Headroom<'_>,
) -> Decision<RestoreTopicResponse> {
    match try_restore(context, request, quota, headroom) {
        Ok(records) => Decision {
            records,
            response: RestoreTopicResponse::default(),
        },
        Err(error) => Decision::unchanged(RestoreTopicResponse {
            error_code: error.code.code(),
            error_message: error.message,
        }),
    }
}

fn try_restore(
    context: &Context<'_>,
    request: &RestoreTopicRequest,
    quota: &mut MutationQuota<'_>,
    headroom: &mut Headroom<'_>,
) -> Result<Vec<MetadataRecord>, ApiError> {
    let refuse = |message: String| Err(ApiError::new(ErrorCode::InvalidRequest, message));
    let founding = context.image.founding();
    let Some((founding, rebuild)) = founding.and_then(|it| Some((it, it.rebuild()?))) else {
        return refuse("Only a rebuilt quorum restores topics.".to_owned());
    };

    // With its former id, the topic keeps the committed offsets of its consumers.
    let former = TopicId(request.stray_topic_id);
    let id = if context.image.topic_by_id(former).is_some() {
        founding.restored_topic_id(former)
    } else {
        former
    };

    if let Some(restored) = context.image.topic_by_id(id) {
        return refuse(format!(
            "These partitions have been restored as the topic {}.",
            restored.name
        ));
    }

    if request.partitions.is_empty() || id.0.is_zero() || request.name == CLUSTER_METADATA {
        return refuse("The request names no partitions that can be restored.".to_owned());
    }
    if request.partitions.len() > RECORDS_MAX {
        return Err(ApiError::new(ErrorCode::PolicyViolation, TOO_MANY_RECORDS));
    }

    let configs = request.configs.iter();
    let configs = configs.map(|it| CreatableTopicConfig {
        name: it.name.clone(),
        value: Some(it.value.clone()),
    });
    let topic = CreatableTopic {
        name: request.name.clone(),
        num_partitions: -1,
        replication_factor: -1,
        assignments: assignments(context, request),
        configs: configs.collect(),
    };

    let mut topic = NewTopic::decide(context, &topic, Origin::Restore)?;
    topic.admit(quota, headroom)?;

    for record in &mut topic.records {
        match record {
            MetadataRecord::Topic(topic) => topic.topic_id = id.0,
            MetadataRecord::Partition(partition) => {
                partition.topic_id = id.0;
                await_first_election(partition, rebuild.leader_epoch);
            }
            _ => {}
        }
    }

    topic
        .records
        .extend(narrow_grants(context, &[&request.name], None)?);
    tracing::warn!(topic = request.name, topic_id = %id, "restoring a topic from stray partitions");

    Ok(topic.records)
}

/// The brokers with the folders, and further ones in turn, up to `default.replication.factor`.
fn assignments(
    context: &Context<'_>,
    request: &RestoreTopicRequest,
) -> Vec<CreatableReplicaAssignment> {
    let usable = context
        .image
        .brokers()
        .filter(|broker| broker.is_active() && !broker.is_cordoned());
    let usable: Vec<BrokerId> = usable.map(|broker| broker.id).collect();

    let default = usize::try_from(context.config.default_replication_factor)
        .unwrap_or(1)
        .min(usable.len());
    let factor = request
        .partitions
        .iter()
        .map(|it| it.broker_ids.len())
        .fold(default, usize::max);

    let numbered = request.partitions.iter().zip(0..).enumerate();
    let assignments = numbered.map(|(turn, (partition, partition_index))| {
        let others = usable
            .iter()
            .cycle()
            .skip(turn % usable.len().max(1))
            .take(usable.len())
            .map(|id| id.0)
            .filter(|id| !partition.broker_ids.contains(id));
        let broker_ids = partition
            .broker_ids
            .iter()
            .copied()
            .chain(others)
            .take(factor)
            .collect();

        CreatableReplicaAssignment {
            partition_index,
            broker_ids,
        }
    });

    assignments.collect()
}
