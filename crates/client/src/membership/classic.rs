//! The classic protocol of groups.
//!
//! This member gives up all its partitions before it joins, and so claims none. That is safe in a cooperative group, too.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use dohle_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use dohle_protocol::messages::join_group_response::JoinGroupResponseMember;
use dohle_protocol::messages::leave_group_request::MemberIdentity;
use dohle_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use dohle_protocol::messages::{HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest, SyncGroupRequest};
use dohle_protocol::records::embedded::consumer_protocol_assignment::TopicPartition;
use dohle_protocol::records::embedded::{ConsumerProtocolAssignment, ConsumerProtocolSubscription};
use dohle_protocol::{ErrorCode, Message, Reader, Writer};

use super::assignors::{Assignor, Subscriber};
use super::{Membership, milliseconds};
use crate::cluster::Cluster;
use crate::errors::ClientError;
use crate::fetcher::PartitionName;
use crate::leaders::by_topic;

const PROTOCOL_TYPE: &str = "consumer";
/// The version of subscriptions and assignments: the first one with owned partitions. A librdkafka that leads a cooperative group
/// crashes if a subscription lacks that list.
const EMBEDDED_VERSION: i16 = 1;

impl Membership {
    pub(super) async fn classic_join(
        &mut self,
        cluster: &mut Cluster,
        topics: &[String],
    ) -> Result<BTreeSet<PartitionName>, ClientError> {
        let subscription = ConsumerProtocolSubscription { topics: topics.to_vec(), ..Default::default() };
        let protocol = |assignor: &Assignor| JoinGroupRequestProtocol {
            name: assignor.name().to_owned(),
            metadata: embedded(&subscription),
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
        // The coordinator answers once all members have joined.
        let patience = self.rebalance_timeout + Duration::from_secs(5);
        let joined = self.coordinator(cluster).await?.call_within(patience, &request).await?;
        if joined.error_code == ErrorCode::MemberIdRequired.code() {
            self.member_id = joined.member_id;
            return Err(ClientError::refused(joined.error_code, None));
        }
        ClientError::check(joined.error_code, None)?;
        self.member_id = joined.member_id;
        self.generation = joined.generation_id;
        let is_leader = joined.leader == self.member_id && !joined.skip_assignment;
        let chosen = self.assignors.iter().find(|assignor| Some(assignor.name()) == joined.protocol_name.as_deref());
        let assignor = chosen.copied().unwrap_or(Assignor::Range);
        let assignments = if is_leader { assignments(cluster, assignor, &joined.members).await? } else { Vec::new() };
        let request = SyncGroupRequest {
            group_id: self.group.clone(),
            generation_id: self.generation,
            member_id: self.member_id.clone(),
            group_instance_id: self.instance.clone(),
            protocol_type: Some(PROTOCOL_TYPE.to_owned()),
            protocol_name: joined.protocol_name,
            assignments,
        };
        let synced = self.coordinator(cluster).await?.call_within(patience, &request).await?;
        ClientError::check(synced.error_code, None)?;
        assigned(&synced.assignment)
    }

    pub(super) async fn classic_heartbeat(&mut self, cluster: &mut Cluster) -> Result<(), ClientError> {
        let request = HeartbeatRequest {
            group_id: self.group.clone(),
            generation_id: self.generation,
            member_id: self.member_id.clone(),
            group_instance_id: self.instance.clone(),
        };
        ClientError::check(self.coordinator(cluster).await?.call(&request).await?.error_code, None)
    }

    pub(super) async fn classic_leave(&mut self, cluster: &mut Cluster) -> Result<(), ClientError> {
        if self.member_id.is_empty() || self.instance.is_some() {
            return Ok(());
        }
        let member = MemberIdentity { member_id: self.member_id.clone(), ..Default::default() };
        let request = LeaveGroupRequest {
            group_id: self.group.clone(),
            member_id: self.member_id.clone(),
            members: vec![member],
        };
        self.coordinator(cluster).await?.call(&request).await.map(drop)
    }
}

/// Encodes a subscription or assignment with its version in front.
fn embedded(message: &impl Message) -> Bytes {
    let mut writer = Writer::new();
    writer.int16(EMBEDDED_VERSION);
    message.encode(&mut writer, EMBEDDED_VERSION);
    writer.into_bytes()
}

/// Decodes a subscription or assignment. Later versions only add fields at the end.
fn decode<M: Message>(bytes: &Bytes) -> Result<M, ClientError> {
    let mut reader = Reader::new(bytes);
    let version = reader.int16()?;
    Ok(M::decode(&mut reader, version.clamp(M::MIN_VERSION, M::MAX_VERSION))?)
}

fn assigned(assignment: &Bytes) -> Result<BTreeSet<PartitionName>, ClientError> {
    if assignment.is_empty() {
        return Ok(BTreeSet::new());
    }
    let assignment: ConsumerProtocolAssignment = decode(assignment)?;
    let topics = assignment.assigned_partitions.into_iter();
    Ok(topics.flat_map(|topic| topic.partitions.into_iter().map(move |index| (topic.topic.clone(), index))).collect())
}

/// Divides the partitions among the members, as the leader of the group.
async fn assignments(
    cluster: &mut Cluster,
    assignor: Assignor,
    members: &[JoinGroupResponseMember],
) -> Result<Vec<SyncGroupRequestAssignment>, ClientError> {
    // Static members keep their places in this order when they return with another id.
    let mut members: Vec<_> = members.iter().collect();
    members.sort_by_key(|it| (it.group_instance_id.is_none(), it.group_instance_id.as_ref(), &it.member_id));
    let mut subscribers = Vec::new();
    for member in &members {
        let subscription: ConsumerProtocolSubscription = decode(&member.metadata)?;
        let owned = subscription.owned_partitions.into_iter();
        let owned = owned.flat_map(|it| it.partitions.into_iter().map(move |index| (it.topic.clone(), index)));
        subscribers.push(Subscriber { topics: subscription.topics.into_iter().collect(), owned: owned.collect() });
    }
    let topics: BTreeSet<&String> = subscribers.iter().flat_map(|subscriber| &subscriber.topics).collect();
    let topics: Vec<String> = topics.into_iter().cloned().collect();
    // The wait for the other members may have used up the time of the join.
    cluster.begin("metadata");
    let metadata = cluster.metadata(Some(&topics)).await?;
    let counts: BTreeMap<String, usize> =
        metadata.topics.into_iter().filter_map(|topic| Some((topic.name?, topic.partitions.len()))).collect();
    let assignment = |(member, partitions): (&JoinGroupResponseMember, BTreeSet<PartitionName>)| {
        let assigned_partitions =
            by_topic(&partitions).map(|(topic, partitions)| TopicPartition { topic, partitions }).collect();
        let assignment = ConsumerProtocolAssignment { assigned_partitions, user_data: None };
        SyncGroupRequestAssignment { member_id: member.member_id.clone(), assignment: embedded(&assignment) }
    };
    Ok(members.into_iter().zip(assignor.divide(&subscribers, &counts)).map(assignment).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subscription_has_a_list_of_owned_partitions() {
        let owned = embedded(&ConsumerProtocolSubscription::default()).split_off(2 + 4 + 4);
        assert_eq!(owned, 0i32.to_be_bytes()[..]);
    }

    #[test]
    fn assignment_is_read_again() {
        let partition = TopicPartition { topic: "t".to_owned(), partitions: vec![0, 2] };
        let assignment = ConsumerProtocolAssignment { assigned_partitions: vec![partition], user_data: None };
        let expected = BTreeSet::from([("t".to_owned(), 0), ("t".to_owned(), 2)]);
        assert_eq!(assigned(&embedded(&assignment)).unwrap(), expected);
        assert_eq!(assigned(&Bytes::new()).unwrap(), BTreeSet::new());
    }
}
