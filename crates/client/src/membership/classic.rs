//! The classic protocol of groups.
//!
//! A member with the cooperative protocol claims its partitions when it joins. Any other gives them up first, which is
//! safe in a cooperative group, too.

use std::collections::BTreeSet;
use std::time::Duration;

use dohle_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use dohle_protocol::messages::join_group_response::JoinGroupResponseMember;
use dohle_protocol::messages::leave_group_request::MemberIdentity;
use dohle_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use dohle_protocol::messages::{
    HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest, SyncGroupRequest,
};
use dohle_protocol::{ErrorCode, Request};
use tokio::time::Instant;

use super::assignors::Assignor;
use super::embedded::{self, Ownership};
use super::{Membership, milliseconds};
use crate::errors::ClientError;
use crate::fetcher::PartitionName;

const PROTOCOL_TYPE: &str = "consumer";

impl Membership {
    pub(super) async fn classic_join(
        &mut self,
        topics: &[String],
    ) -> Result<BTreeSet<PartitionName>, ClientError> {
        let (partitions, generation) = &self.owned;
        let ownership = Ownership {
            partitions,
            generation: *generation,
            is_claimed: self.reads_while_joining(),
        };
        let protocol = |assignor: &Assignor| JoinGroupRequestProtocol {
            name: assignor.name().to_owned(),
            metadata: embedded::subscription(*assignor, topics, self.rack.clone(), &ownership),
        };
        let request = JoinGroupRequest {
            group_id: self.group.clone(),
            session_timeout_ms: milliseconds(self.session_timeout),
            rebalance_timeout_ms: milliseconds(self.rebalance_timeout),
            member_id: self.member_id.clone(),
            group_instance_id: self.instance.clone(),
            protocol_type: PROTOCOL_TYPE.to_owned(),
            protocols: self.assignors.iter().map(protocol).collect(),
            reason: None,
        };

        let joined = self.call_in_rebalance(&request).await?;
        if joined.error_code == ErrorCode::MemberIdRequired.code() {
            self.member_id = joined.member_id;
            return Err(ClientError::refused(joined.error_code, None));
        }

        ClientError::check(joined.error_code, None)?;
        self.member_id = joined.member_id;
        self.generation = joined.generation_id;
        self.is_expelled = false;
        self.last_heartbeat = Instant::now();
        self.group_topics.clear();

        let chosen = self
            .assignors
            .iter()
            .find(|assignor| Some(assignor.name()) == joined.protocol_name.as_deref());
        let assignor = chosen.copied().unwrap_or(Assignor::Range);
        let is_leader = joined.leader == self.member_id;
        let assignments = if is_leader {
            self.assign(assignor, &joined.members).await?
        } else {
            Vec::new()
        };
        let request = SyncGroupRequest {
            group_id: self.group.clone(),
            generation_id: self.generation,
            member_id: self.member_id.clone(),
            group_instance_id: self.instance.clone(),
            protocol_type: Some(PROTOCOL_TYPE.to_owned()),
            protocol_name: joined.protocol_name,
            // A static leader that has returned only watches the topics.
            assignments: if joined.skip_assignment {
                Vec::new()
            } else {
                assignments
            },
        };

        let synced = self.call_in_rebalance(&request).await?;
        ClientError::check(synced.error_code, None)?;
        embedded::assigned(&synced.assignment)
    }

    /// Sends a request that the coordinator answers only once the other members have joined.
    async fn call_in_rebalance<Q: Request>(
        &mut self,
        request: &Q,
    ) -> Result<Q::Response, ClientError> {
        let mut connection = self.take_connection().await?;
        let response = connection
            .call_within(self.rebalance_timeout + Duration::from_secs(5), request)
            .await?;
        self.coordinator = Some(connection);
        Ok(response)
    }

    pub(super) async fn classic_heartbeat(&mut self) -> Result<(), ClientError> {
        let request = HeartbeatRequest {
            group_id: self.group.clone(),
            generation_id: self.generation,
            member_id: self.member_id.clone(),
            group_instance_id: self.instance.clone(),
        };

        ClientError::check(self.call(i16::MAX, &request).await?.error_code, None)
    }

    pub(super) async fn classic_leave(&mut self) -> Result<(), ClientError> {
        if self.member_id.is_empty() || self.instance.is_some() {
            return Ok(());
        }

        let member = MemberIdentity {
            member_id: self.member_id.clone(),
            ..Default::default()
        };
        let request = LeaveGroupRequest {
            group_id: self.group.clone(),
            member_id: std::mem::take(&mut self.member_id),
            members: vec![member],
        };
        self.call(i16::MAX, &request).await.map(drop)
    }

    /// Divides the partitions among the members, as the leader of the group.
    async fn assign(
        &mut self,
        assignor: Assignor,
        members: &[JoinGroupResponseMember],
    ) -> Result<Vec<SyncGroupRequestAssignment>, ClientError> {
        // Static members keep their places in this order when they return with another id.
        let mut members: Vec<_> = members.iter().collect();
        members.sort_by_key(|it| {
            (
                it.group_instance_id.is_none(),
                it.group_instance_id.as_ref(),
                &it.member_id,
            )
        });

        let subscribers = members
            .iter()
            .map(|member| embedded::subscriber(assignor, &member.metadata));
        let subscribers = subscribers.collect::<Result<Vec<_>, _>>()?;
        let topics: BTreeSet<&String> = subscribers
            .iter()
            .flat_map(|subscriber| &subscriber.topics)
            .collect();
        let topics: Vec<String> = topics.into_iter().cloned().collect();

        // The wait for the other members may have used up the time of the join.
        self.cluster.begin("metadata");

        let operation = self.cluster.clone();
        for topic in self
            .with_heartbeats(operation.metadata(Some(&topics)))
            .await??
            .topics
        {
            let name = topic.name.unwrap_or_default();
            match ClientError::check_topic(topic.error_code, &name) {
                // As in Java, a leader that may not see a topic of the group makes room for another one.
                Err(error) if !error.is_transient() => return Err(error),
                _ => {
                    self.group_topics.insert(name, topic.partitions.len());
                }
            }
        }

        let assignment =
            |(member, partitions): (&JoinGroupResponseMember, BTreeSet<PartitionName>)| {
                SyncGroupRequestAssignment {
                    member_id: member.member_id.clone(),
                    assignment: embedded::assignment(&partitions),
                }
            };

        Ok(members
            .into_iter()
            .zip(assignor.divide(&subscribers, &self.group_topics))
            .map(assignment)
            .collect())
    }
}
