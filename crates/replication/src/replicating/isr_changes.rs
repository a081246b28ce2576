//! Sends the ISR changes that leaders propose to the controller.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dohle_model::{BrokerId, LeaderEpoch, PartitionEpoch, PartitionIndex, TopicId};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::alter_partition_request::{BrokerState, PartitionData, TopicData};
use dohle_protocol::messages::{
    AlterPartitionRequest, AlterPartitionResponse, alter_partition_response,
};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::partition::leading::leader_state::IsrProposal;
use crate::partition::{Partition, PartitionKey};
use crate::peers::Peers;

/// The delay before unanswered proposals are sent again.
const RETRY: Duration = Duration::from_millis(50);

type PartitionProposal = (Arc<Partition>, IsrProposal);

/// Proposals for the controller. Proposals made while a request is in flight are sent together in the next one.
#[derive(Debug, Default)]
pub(crate) struct IsrChanges {
    waiting: Mutex<BTreeMap<PartitionKey, PartitionProposal>>,
    ready: Notify,
}

impl IsrChanges {
    pub(crate) fn propose(&self, partition: &Arc<Partition>, proposal: IsrProposal) {
        let key = partition.key();
        self.waiting
            .lock()
            .insert(key, (Arc::clone(partition), proposal));
        self.ready.notify_one();
    }

    /// Sends proposals to the controller. Never returns.
    pub(crate) async fn run(self: Arc<Self>, peers: Arc<dyn Peers>) {
        loop {
            self.ready.notified().await;

            let mut proposed = std::mem::take(&mut *self.waiting.lock());
            while !proposed.is_empty() {
                match peers.alter_partition(request(&proposed)).await {
                    Ok(response) if response.error_code == ErrorCode::None.code() => {
                        settle(&mut proposed, &response)
                    }
                    Ok(response) => {
                        let error = ErrorCode::from_code(response.error_code);
                        tracing::warn!(
                            ?error,
                            "the controller rejects ISR changes from this broker; retrying"
                        );
                    }
                    Err(error) => {
                        tracing::debug!(%error, "cannot reach the controller to change ISRs; retrying")
                    }
                }

                if !proposed.is_empty() {
                    sleep(RETRY).await;
                    // Proposals from leader epochs that have ended are obsolete.
                    proposed.retain(|_, (partition, proposal)| {
                        partition.leader_epoch() == Some(proposal.leader_epoch)
                    });
                }

                proposed.append(&mut self.waiting.lock());
            }
        }
    }
}

fn request(proposed: &BTreeMap<PartitionKey, PartitionProposal>) -> AlterPartitionRequest {
    let mut request = AlterPartitionRequest::default();
    for ((topic, index), (_, proposal)) in proposed {
        let member = |(id, epoch): &(BrokerId, Option<_>)| BrokerState {
            broker_id: id.0,
            broker_epoch: epoch.map_or(-1, |epoch: dohle_model::BrokerEpoch| epoch.0),
        };
        let partition = PartitionData {
            partition_index: index.0,
            leader_epoch: proposal.leader_epoch.0,
            partition_epoch: proposal.partition_epoch.0,
            new_isr_with_epochs: proposal.isr.iter().map(member).collect(),
            ..PartitionData::default()
        };

        match request.topics.last_mut() {
            Some(last) if last.topic_id == topic.0 => last.partitions.push(partition),
            _ => request.topics.push(TopicData {
                topic_id: topic.0,
                partitions: vec![partition],
            }),
        }
    }

    request
}

/// Applies the controller's responses. Proposals without a decision remain in `proposed`.
fn settle(
    proposed: &mut BTreeMap<PartitionKey, PartitionProposal>,
    response: &AlterPartitionResponse,
) {
    for topic in &response.topics {
        for answer in &topic.partitions {
            let key = (
                TopicId(topic.topic_id),
                PartitionIndex(answer.partition_index),
            );
            if let Some((partition, proposal)) = proposed.get(&key)
                && settle_one(partition, proposal, answer)
            {
                proposed.remove(&key);
            }
        }
    }
}

/// Applies the controller's answer to one proposal. Returns false if it is no decision: an earlier request with the
/// same proposal may have been accepted, so its members count until the controller has decided.
fn settle_one(
    partition: &Partition,
    proposal: &IsrProposal,
    answer: &alter_partition_response::PartitionData,
) -> bool {
    let topic_partition = partition.topic_partition();
    match ErrorCode::from_code(answer.error_code) {
        Some(ErrorCode::None) => {
            let isr: Vec<BrokerId> = answer.isr.iter().copied().map(BrokerId).collect();
            tracing::info!(%topic_partition, isr = ?answer.isr, "the in-sync replicas have changed");
            partition.on_isr_changed(
                LeaderEpoch(answer.leader_epoch),
                PartitionEpoch(answer.partition_epoch),
                &isr,
            );
        }
        // The proposal is outdated. Newer metadata is on its way and replaces it.
        Some(
            ErrorCode::FencedLeaderEpoch
            | ErrorCode::InvalidRequest
            | ErrorCode::InvalidUpdateVersion
            | ErrorCode::NewLeaderElected
            | ErrorCode::UnknownTopicId
            | ErrorCode::UnknownTopicOrPartition,
        ) => {
            tracing::debug!(%topic_partition, code = answer.error_code, "the proposed ISR change is outdated")
        }
        error @ Some(ErrorCode::IneligibleReplica | ErrorCode::OperationNotAttempted) => {
            tracing::info!(%topic_partition, ?error, "the controller rejected a change of the in-sync replicas");
            partition.on_isr_refused(proposal);
        }
        error => {
            tracing::debug!(%topic_partition, ?error, "the controller has not decided on the in-sync replicas; retrying");
            return false;
        }
    }

    true
}
