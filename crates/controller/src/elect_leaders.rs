//! ElectLeaders: restores the preferred leader, or elects the live replica with the best log at the risk of losing
//! records (KIP-183, KIP-460).

use std::time::Duration;

use dohle_metadata::{PartitionImage, TopicImage};
use dohle_model::PartitionIndex;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use dohle_protocol::messages::{ElectLeadersRequest, ElectLeadersResponse};
use dohle_protocol::records::metadata::{MetadataRecord, PartitionChangeRecord};

use crate::decision::{ApiError, Context, Decision, RECORDS_MAX, TOO_MANY_RECORDS, quoted_topic};
use crate::partition_change::{Election, PartitionChange};
use crate::sessions::Sessions;
use crate::unclean_election::ReplicaLogs;

const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;

/// Holds all elections of a request that are possible. Each partition has its own result. If the request is for all
/// partitions, the response omits those that did not need an election. While one of them waits for a replica,
/// none is held, so that the request can be decided again: see [`awaits_logs`].
pub(crate) fn elect_leaders(
    context: &Context<'_>,
    sessions: &Sessions,
    logs: &mut ReplicaLogs,
    request: &ElectLeadersRequest,
    now: Duration,
) -> Decision<ElectLeadersResponse> {
    if request.topic_partitions.as_ref().is_some_and(Vec::is_empty) {
        return Decision::unchanged(ElectLeadersResponse::default());
    }

    let election = match request.election_type {
        PREFERRED => Election::Preferred,
        UNCLEAN => Election::Unclean,
        other => {
            let error = ApiError::new(
                ErrorCode::InvalidRequest,
                format!("Unknown election type {other}"),
            );
            return refuse_all(request, &error);
        }
    };

    let mut records: Vec<MetadataRecord> = Vec::new();
    let mut awaited = None;
    let mut elect = |topic: &TopicImage, index, partition: &PartitionImage| {
        let mut change = PartitionChange::new(context, topic, partition)
            .elect(election)
            .requested();

        if election == Election::Unclean && partition.leader.is_none() {
            match logs.rank(context, sessions, ((topic.id, index), &change), now) {
                Ok(ranking) => change = change.by_logs(ranking),
                Err(broker) => awaited = Some(broker),
            }
        }

        elect_leader(change, election, topic, index).map(|change| records.push(change.into()))
    };

    let replica_election_results = match &request.topic_partitions {
        None => context
            .image
            .topics()
            .map(|topic| ReplicaElectionResult {
                topic: topic.name.as_str().to_owned(),
                partition_result: topic
                    .partitions()
                    .map(|(index, partition)| (index, elect(topic, index, partition)))
                    .filter(|(_, elected)| !is_not_needed(elected))
                    .map(|(index, elected)| result(index.0, elected))
                    .collect(),
            })
            .collect(),
        Some(asked) => asked
            .iter()
            .map(|asked| ReplicaElectionResult {
                topic: asked.topic.clone(),
                partition_result: asked
                    .partitions
                    .iter()
                    .map(|index| {
                        let found = find(context, &asked.topic, PartitionIndex(*index));
                        let elected = found.and_then(|(topic, partition)| {
                            elect(topic, PartitionIndex(*index), partition)
                        });
                        result(*index, elected)
                    })
                    .collect(),
            })
            .collect(),
    };

    if let Some(broker) = awaited {
        let message = format!(
            "The election still waits for the log of broker {broker}, which may be starting."
        );
        return refuse_all(request, &ApiError::new(ErrorCode::RequestTimedOut, message));
    }

    if records.len() > RECORDS_MAX {
        return refuse_all(
            request,
            &ApiError::new(ErrorCode::PolicyViolation, TOO_MANY_RECORDS),
        );
    }

    Decision {
        records,
        response: ElectLeadersResponse {
            replica_election_results,
            ..Default::default()
        },
    }
}

/// Whether nothing was elected because a replica is awaited. The request is to be decided again until its timeout.
#[must_use]
pub fn awaits_logs(response: &ElectLeadersResponse) -> bool {
    response.error_code == ErrorCode::RequestTimedOut.code()
}

fn is_not_needed(elected: &Result<(), ApiError>) -> bool {
    matches!(elected, Err(error) if error.code == ErrorCode::ElectionNotNeeded)
}

fn result(partition_id: i32, elected: Result<(), ApiError>) -> PartitionResult {
    let (error_code, error_message) = ApiError::parts(elected.err());
    PartitionResult {
        partition_id,
        error_code,
        error_message,
    }
}

fn refuse_all(request: &ElectLeadersRequest, error: &ApiError) -> Decision<ElectLeadersResponse> {
    let asked = request.topic_partitions.iter().flatten();
    let refuse = |partition: &i32| result(*partition, Err(error.clone()));
    Decision::unchanged(ElectLeadersResponse {
        error_code: error.code.code(),
        replica_election_results: asked
            .map(|asked| ReplicaElectionResult {
                topic: asked.topic.clone(),
                partition_result: asked.partitions.iter().map(refuse).collect(),
            })
            .collect(),
        ..Default::default()
    })
}

fn find<'a>(
    context: &Context<'a>,
    name: &str,
    index: PartitionIndex,
) -> Result<(&'a TopicImage, &'a PartitionImage), ApiError> {
    let unknown = |message| ApiError::new(ErrorCode::UnknownTopicOrPartition, message);
    let topic = context
        .image
        .topic(name)
        .ok_or_else(|| unknown(format!("No such topic as {}", quoted_topic(name))))?;
    let partition = topic
        .partition(index)
        .ok_or_else(|| unknown(format!("No such partition as {name}-{index}")))?;
    Ok((topic, partition))
}

fn elect_leader(
    change: PartitionChange<'_>,
    election: Election,
    topic: &TopicImage,
    index: PartitionIndex,
) -> Result<PartitionChangeRecord, ApiError> {
    let partition = change.partition();

    let is_preferred = election == Election::Preferred;
    let is_needed = match partition.leader {
        None => true,
        leader => is_preferred && leader != partition.replicas.first().copied(),
    };
    if !is_needed {
        let message = "Leader election not needed for topic partition.";
        return Err(ApiError::new(ErrorCode::ElectionNotNeeded, message));
    }

    change.record(topic.id, index).ok_or_else(|| {
        if is_preferred {
            ApiError::new(
                ErrorCode::PreferredLeaderNotAvailable,
                "The preferred leader was not available.",
            )
        } else {
            let message = "Eligible topic partition leaders are not available.";
            ApiError::new(ErrorCode::EligibleLeadersNotAvailable, message)
        }
    })
}
