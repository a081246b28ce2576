//! AlterPartition: a leader proposes a new ISR (KIP-497, KIP-841, KIP-903).

use dohle_metadata::{LeaderRecoveryState, PartitionImage, TopicImage};
use dohle_model::{BrokerId, PartitionIndex, TopicId};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::alter_partition_request::PartitionData as Proposed;
use dohle_protocol::messages::alter_partition_response::{PartitionData, TopicData};
use dohle_protocol::messages::{AlterPartitionRequest, AlterPartitionResponse};
use dohle_protocol::records::metadata::PartitionChangeRecord;

use crate::decision::{Context, Decision};
use crate::leadership::allowed_election;
use crate::partition_change::PartitionChange;
use crate::registration::check_epoch;

/// Changes the ISR of each partition as proposed, if the leader has the current epochs and all members are eligible.
/// This may also complete a reassignment.
pub(crate) fn alter_partition(
    context: &Context<'_>,
    request: &AlterPartitionRequest,
) -> Decision<AlterPartitionResponse> {
    let leader = BrokerId(request.broker_id);
    if let Err(error) = check_epoch(context.image, leader, request.broker_epoch) {
        return Decision::unchanged(AlterPartitionResponse {
            error_code: error.code(),
            ..Default::default()
        });
    }

    let mut records = Vec::new();
    let topics = request.topics.iter().map(|topic| {
        let image = context.image.topic_by_id(TopicId(topic.topic_id));

        let mut alter = |proposed: &Proposed| {
            let decided = image
                .ok_or(ErrorCode::UnknownTopicId)
                .and_then(|image| alter_one(context, leader, image, proposed));
            let error = match decided {
                Ok((answer, record)) => {
                    let moves_leader = record
                        .as_ref()
                        .is_some_and(|record| record.leader != LEADER_UNCHANGED);
                    records.extend(record.map(Into::into));

                    if !moves_leader {
                        return answer;
                    }
                    ErrorCode::NewLeaderElected
                }
                Err(error) => error,
            };

            PartitionData {
                partition_index: proposed.partition_index,
                error_code: error.code(),
                ..Default::default()
            }
        };

        TopicData {
            topic_id: topic.topic_id,
            partitions: topic.partitions.iter().map(&mut alter).collect(),
        }
    });

    let topics = topics.collect();
    Decision {
        records,
        response: AlterPartitionResponse {
            topics,
            ..Default::default()
        },
    }
}

/// The value of a record's `leader` field that leaves the leader unchanged.
const LEADER_UNCHANGED: i32 = -2;

fn alter_one(
    context: &Context<'_>,
    leader: BrokerId,
    topic: &TopicImage,
    proposed: &Proposed,
) -> Result<(PartitionData, Option<PartitionChangeRecord>), ErrorCode> {
    let index = PartitionIndex(proposed.partition_index);
    let partition = topic
        .partition(index)
        .ok_or(ErrorCode::UnknownTopicOrPartition)?;
    let recovery_state = check(context, leader, partition, proposed)?;

    let isr: Vec<BrokerId> = proposed
        .new_isr_with_epochs
        .iter()
        .map(|member| BrokerId(member.broker_id))
        .collect();

    let record = PartitionChange::new(context, topic, partition)
        .elect(allowed_election(context, topic))
        .in_sync(isr)
        .recovery_state(recovery_state)
        .record(topic.id, index);

    let changed = i32::from(record.is_some());
    let isr = record.as_ref().and_then(|record| record.isr.clone());
    let answer = PartitionData {
        partition_index: index.0,
        error_code: ErrorCode::None.code(),
        leader_id: partition.leader.map_or(-1, |leader| leader.0),
        leader_epoch: partition.leader_epoch.0,
        isr: isr.unwrap_or_else(|| partition.isr.iter().map(|id| id.0).collect()),
        leader_recovery_state: proposed.leader_recovery_state,
        partition_epoch: partition.partition_epoch.0 + changed,
    };

    Ok((answer, record))
}

/// Checks a proposal and returns the proposed recovery state.
fn check(
    context: &Context<'_>,
    leader: BrokerId,
    partition: &PartitionImage,
    proposed: &Proposed,
) -> Result<LeaderRecoveryState, ErrorCode> {
    let leader_epoch = partition.leader_epoch.0;
    let partition_epoch = partition.partition_epoch.0;
    if proposed.leader_epoch > leader_epoch || proposed.partition_epoch > partition_epoch {
        // The leader has newer metadata than this controller, which must have lost its leadership.
        return Err(ErrorCode::NotController);
    }

    if proposed.leader_epoch < leader_epoch {
        return Err(ErrorCode::FencedLeaderEpoch);
    }
    if partition.leader != Some(leader) {
        return Err(ErrorCode::InvalidRequest);
    }
    if proposed.partition_epoch < partition_epoch {
        return Err(ErrorCode::InvalidUpdateVersion);
    }

    let members: Vec<BrokerId> = proposed
        .new_isr_with_epochs
        .iter()
        .map(|member| BrokerId(member.broker_id))
        .collect();
    let is_repeated = |(at, id): (usize, &BrokerId)| members[..at].contains(id);

    let recovery_state = LeaderRecoveryState::from_code(proposed.leader_recovery_state)
        .ok_or(ErrorCode::InvalidRequest)?;
    let recovers_again = recovery_state == LeaderRecoveryState::Recovering
        && (members.len() > 1 || partition.leader_recovery_state == LeaderRecoveryState::Recovered);
    if !members.contains(&leader)
        || members.iter().any(|id| !partition.replicas.contains(id))
        || members.iter().enumerate().any(is_repeated)
        || recovers_again
    {
        return Err(ErrorCode::InvalidRequest);
    }

    let is_eligible = |(id, epoch): (i32, i64)| {
        let broker = context.image.broker(BrokerId(id));
        broker.is_some_and(|broker| broker.is_active() && (epoch == -1 || broker.epoch.0 == epoch))
    };

    let mut members = proposed
        .new_isr_with_epochs
        .iter()
        .map(|member| (member.broker_id, member.broker_epoch));
    if members.all(is_eligible) {
        Ok(recovery_state)
    } else {
        Err(ErrorCode::IneligibleReplica)
    }
}
