//! The consumer protocol of groups (KIP-848): the coordinator assigns partitions, and the member confirms them in its
//! heartbeats.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dohle_model::Uuid;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::ConsumerGroupHeartbeatRequest;
use dohle_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use dohle_seams::RandomnessExt;
use dohle_seams::live::LiveRandomness;
use tokio::time::Instant;

use super::{Membership, milliseconds};
use crate::errors::ClientError;
use crate::fetcher::PartitionName;
use crate::properties::Properties;

/// The epochs with which a member leaves: for good, or as a static one that will return.
const LEAVE: i32 = -1;
const LEAVE_FOR_NOW: i32 = -2;

type Partitions = BTreeMap<Uuid, BTreeSet<i32>>;

/// The partitions of a member, and its wishes for them.
#[derive(Debug, Default)]
pub(super) struct Assignment {
    assignor: Option<String>,
    topics: Vec<String>,
    /// The partitions that the member reads.
    owned: Partitions,
    /// The partitions that the coordinator named last.
    target: Partitions,
    /// The names of the topics in `target`. They are kept, so that a broker whose metadata lags costs the member no
    /// partition.
    names: BTreeMap<Uuid, String>,
}

impl Assignment {
    pub(super) fn new(properties: &Properties) -> Self {
        Self {
            assignor: properties.text("group.remote.assignor").map(str::to_owned),
            ..Self::default()
        }
    }

    /// Gives up all partitions, because the group has expelled the member.
    pub(super) fn lose(&mut self) {
        self.owned.clear();
        self.target.clear();
    }
}

impl Membership {
    fn assignment(&mut self) -> &mut Assignment {
        self.assignment
            .as_mut()
            .expect("the member has the consumer protocol")
    }

    /// Subscribes, and confirms the partitions that the coordinator assigns. The caller has stopped reading and has
    /// committed.
    pub(super) async fn take_assignment(
        &mut self,
        topics: &[String],
    ) -> Result<BTreeSet<PartitionName>, ClientError> {
        if self.member_id.is_empty() {
            self.member_id = LiveRandomness.uuid().to_string();
            self.generation = 0;
        }

        self.assignment().topics = topics.to_vec();

        loop {
            self.report_assignment().await?;

            // The member has a session now, even if it was expelled before.
            self.is_expelled = false;
            self.find_names(topics).await?;

            if self.is_expelled {
                continue;
            }

            let Assignment {
                owned,
                target,
                names,
                ..
            } = self.assignment();

            names.retain(|id, _| target.contains_key(id));

            // A topic that the metadata lacks stays unconfirmed, so the next heartbeat leads here again.
            let mut readable = target.clone();
            readable.retain(|id, _| names.contains_key(id));

            if readable == *owned {
                let names = &*names;
                let named = readable.iter().flat_map(|(id, indexes)| {
                    indexes.iter().map(|index| (names[id].clone(), *index))
                });
                return Ok(named.collect());
            }

            *owned = readable;
        }
    }

    /// Looks up the ids of the subscribed topics, if the coordinator has named one that is new.
    async fn find_names(&mut self, topics: &[String]) -> Result<(), ClientError> {
        let Assignment { target, names, .. } = self.assignment();
        if target.keys().all(|id| names.contains_key(id)) {
            return Ok(());
        }

        let operation = self.cluster.clone();
        let known = self
            .with_heartbeats(operation.metadata(Some(topics)))
            .await??
            .topics;
        self.assignment().names.extend(
            known
                .into_iter()
                .filter_map(|topic| Some((topic.topic_id, topic.name?))),
        );

        Ok(())
    }

    /// Sends a heartbeat with all fields, so that a lost one needs no special care. Returns whether the partitions must
    /// change.
    pub(super) async fn report_assignment(&mut self) -> Result<bool, ClientError> {
        let identity = self.bare_heartbeat(self.generation);
        let rebalance_timeout_ms = milliseconds(self.rebalance_timeout);
        let rack_id = self.rack.clone();
        let assignment = self.assignment();
        let owned = assignment
            .owned
            .iter()
            .map(|(id, indexes)| TopicPartitions {
                topic_id: *id,
                partitions: indexes.iter().copied().collect(),
            });

        let request = ConsumerGroupHeartbeatRequest {
            rack_id,
            rebalance_timeout_ms,
            subscribed_topic_names: Some(assignment.topics.clone()),
            server_assignor: assignment.assignor.clone(),
            topic_partitions: Some(owned.collect()),
            ..identity
        };

        let answer = self.call(i16::MAX, &request).await.and_then(|answer| {
            ClientError::check(answer.error_code, answer.error_message.as_deref()).map(|()| answer)
        });
        let answer = answer.map_err(with_remedy)?;
        self.generation = answer.member_epoch;
        self.last_heartbeat = Instant::now();
        self.heartbeat_interval =
            Duration::from_millis(answer.heartbeat_interval_ms.unsigned_abs().into());

        let assignment = self.assignment();
        if let Some(assigned) = answer.assignment {
            let topics = assigned.topic_partitions.into_iter();
            assignment.target = topics
                .map(|topic| (topic.topic_id, topic.partitions.into_iter().collect()))
                .collect();
        }

        Ok(assignment.target != assignment.owned)
    }

    pub(super) async fn give_up_assignment(&mut self) -> Result<(), ClientError> {
        if self.member_id.is_empty() {
            return Ok(());
        }

        let request = self.bare_heartbeat(if self.instance.is_some() {
            LEAVE_FOR_NOW
        } else {
            LEAVE
        });
        self.generation = 0;
        self.assignment().lose();

        self.call(i16::MAX, &request).await.map(drop)
    }

    fn bare_heartbeat(&self, member_epoch: i32) -> ConsumerGroupHeartbeatRequest {
        ConsumerGroupHeartbeatRequest {
            group_id: self.group.clone(),
            member_id: self.member_id.clone(),
            member_epoch,
            instance_id: self.instance.clone(),
            ..Default::default()
        }
    }
}

/// Names the property to change if the cluster lacks the protocol, or has turned it off.
fn with_remedy(error: ClientError) -> ClientError {
    if matches!(error, ClientError::Unsupported(_))
        || error.code() == Some(ErrorCode::UnsupportedVersion)
    {
        let text =
            "The cluster does not support the CONSUMER group protocol. Set group.protocol=classic.";
        return ClientError::Unsupported(text.to_owned());
    }

    error
}
