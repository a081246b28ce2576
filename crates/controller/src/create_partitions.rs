//! CreatePartitions: adds partitions to topics. Their number can only grow (KIP-195).

use std::collections::BTreeSet;

use dohle_config::TopicState;
use dohle_metadata::TopicImage;
use dohle_model::BrokerId;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use dohle_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use dohle_protocol::messages::{CreatePartitionsRequest, CreatePartitionsResponse};
use dohle_protocol::records::metadata::MetadataRecord;

use crate::decision::{ApiError, Context, Decision, RECORDS_MAX, TOO_MANY_RECORDS};
use crate::mirrors::check_new_partitions;
use crate::mutation_quota::MutationQuota;
use crate::new_partition::{NewPartition, check_replicas};
use crate::partition_budget::Headroom;
use crate::replica_placement::{candidates, place};
use crate::topic_gate::{self, Origin};

/// Adds all partitions that can be added. Each topic has its own result.
pub(crate) fn create_partitions(
    context: &Context<'_>,
    request: &CreatePartitionsRequest,
    quota: &mut MutationQuota<'_>,
    headroom: &mut Headroom<'_>,
) -> Decision<CreatePartitionsResponse> {
    let mut seen = BTreeSet::new();
    let twice: BTreeSet<&str> = request
        .topics
        .iter()
        .map(|topic| topic.name.as_str())
        .filter(|name| !seen.insert(*name))
        .collect();

    let duplicate = || ApiError::new(ErrorCode::InvalidRequest, "Duplicate topic name.");
    let mut results: Vec<_> = twice
        .iter()
        .map(|name| result(name, Err(duplicate())))
        .collect();

    let mut records = Vec::new();
    // Partitions that do not fit have been placed, too. If they did not count, one request could occupy the controller
    // for long.
    let mut unfit_count = 0;
    let wanted = request
        .topics
        .iter()
        .filter(|topic| !twice.contains(topic.name.as_str()));
    for topic in wanted {
        let added = check_new_partitions(context.image, &topic.name).and_then(|()| {
            let records_max = RECORDS_MAX - records.len() - unfit_count;
            let added = new_partitions(context, topic, Origin::Client, records_max)?;

            if let Err(error) = headroom.check(&added) {
                unfit_count += added.len();
                return Err(error);
            }
            quota.take(added.len())?;
            headroom.take(&added);

            records.extend(added);
            Ok(())
        });

        results.push(result(&topic.name, added));
    }

    if request.validate_only {
        records.clear();
    }

    Decision {
        records,
        response: CreatePartitionsResponse {
            results,
            throttle_time_ms: quota.throttle_time_ms(),
        },
    }
}

fn result(name: &str, outcome: Result<(), ApiError>) -> CreatePartitionsTopicResult {
    let (error_code, error_message) = ApiError::parts(outcome.err());
    CreatePartitionsTopicResult {
        name: name.to_owned(),
        error_code,
        error_message,
    }
}

/// The new partitions of a topic, at most `records_max`.
pub(crate) fn new_partitions(
    context: &Context<'_>,
    asked: &CreatePartitionsTopic,
    origin: Origin,
    records_max: usize,
) -> Result<Vec<MetadataRecord>, ApiError> {
    let topic = context
        .image
        .topic(&asked.name)
        .ok_or_else(|| ApiError::without_message(ErrorCode::UnknownTopicOrPartition))?;

    let additional = additional_partitions(topic, asked)?;
    if let Some(assignments) = &asked.assignments
        && assignments.len() != additional
    {
        return Err(ApiError::new(
            ErrorCode::InvalidReplicaAssignment,
            format!(
                "Attempted to add {additional} additional partition(s), but only {} assignment(s) were specified.",
                assignments.len()
            ),
        ));
    }

    // As in Kafka, this includes the replicas that a reassignment is about to remove.
    let replication_factor = topic
        .partitions()
        .next()
        .map_or(0, |(_, partition)| partition.replicas.len());

    let overrides = context.image.topic_overrides(&topic.name);
    let before = topic_gate::state_of(topic, &overrides);
    let after = TopicState {
        partitions: before.partitions + additional,
        replicas: replication_factor,
        ..before
    };
    topic_gate::check(
        context.config,
        origin,
        &topic.name,
        Some(&before),
        Some(&after),
    )?;

    // Check before placing the partitions: otherwise a request could demand any amount of time and memory.
    if additional > records_max {
        return Err(ApiError::new(ErrorCode::PolicyViolation, TOO_MANY_RECORDS));
    }

    let first = topic.partition_count();
    let placed = match &asked.assignments {
        Some(assignments) => (first..)
            .zip(assignments)
            .map(|(index, assignment)| {
                place_as_assigned(context, index, &assignment.broker_ids, replication_factor)
            })
            .collect::<Result<Vec<_>, _>>()?,
        None => place_automatically(context, additional, replication_factor)?,
    };

    Ok((first..)
        .zip(placed)
        .map(|(index, partition)| partition.record(context, topic.id.0, index).into())
        .collect())
}

/// The number of partitions to add to the topic, at least 1.
fn additional_partitions(
    topic: &TopicImage,
    asked: &CreatePartitionsTopic,
) -> Result<usize, ApiError> {
    let current = topic.partition_count();
    let refuse = |message| Err(ApiError::new(ErrorCode::InvalidPartitions, message));

    match usize::try_from(asked.count) {
        Ok(count) if count == current => {
            refuse(format!("Topic already has {current} partition(s)."))
        }
        Ok(count) if count > current => Ok(count - current),
        _ => refuse(format!(
            "The topic {} currently has {current} partition(s); {} would not be an increase.",
            topic.name, asked.count
        )),
    }
}

fn place_as_assigned(
    context: &Context<'_>,
    index: usize,
    brokers: &[i32],
    replication_factor: usize,
) -> Result<NewPartition, ApiError> {
    let refuse = |message| ApiError::new(ErrorCode::InvalidReplicaAssignment, message);
    let replicas: Vec<BrokerId> = brokers.iter().copied().map(BrokerId).collect();
    check_replicas(context.image, &replicas, Some(replication_factor))?;

    NewPartition::new(context, replicas).ok_or_else(|| {
        refuse(format!(
            "All brokers specified in the manual partition assignment for partition {index} are fenced or in controlled \
             shutdown."
        ))
    })
}

fn place_automatically(
    context: &Context<'_>,
    partitions: usize,
    replication_factor: usize,
) -> Result<Vec<NewPartition>, ApiError> {
    let impossible = |message: String| ApiError::new(ErrorCode::InvalidReplicationFactor, message);
    let placed = place(
        &candidates(context.image),
        partitions,
        replication_factor,
        context.randomness,
    );

    placed
        .map_err(|error| impossible(error.to_string()))?
        .into_iter()
        .map(|replicas| {
            NewPartition::new(context, replicas).ok_or_else(|| {
                impossible(format!(
                    "Unable to replicate the partition {replication_factor} time(s): All brokers are currently fenced \
                     or in controlled shutdown."
                ))
            })
        })
        .collect()
}
