//! The classic protocol of groups, with the range assignor that all members of Java's default have in common.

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

use super::{Membership, milliseconds};
use crate::cluster::Cluster;
use crate::errors::ClientError;
use crate::fetcher::PartitionName;

const PROTOCOL_TYPE: &str = "consumer";
const ASSIGNOR: &str = "range";
/// The version of subscriptions and assignments: the first one, because nothing of the later ones is used.
const EMBEDDED_VERSION: i16 = 0;

impl Membership {
    pub(super) async fn classic_join(
        &mut self,
        cluster: &mut Cluster,
        topics: &[String],
    ) -> Result<BTreeSet<PartitionName>, ClientError> {
        let subscription = ConsumerProtocolSubscription { topics: topics.to_vec(), ..Default::default() };
        let protocol = JoinGroupRequestProtocol { name: ASSIGNOR.to_owned(), metadata: embedded(&subscription) };
        let request = JoinGroupRequest {
            group_id: self.group.clone(),
            session_timeout_ms: milliseconds(self.session_timeout),
            rebalance_timeout_ms: milliseconds(self.rebalance_timeout),
            member_id: self.member_id.clone(),
            group_instance_id: self.instance.clone(),
            protocol_type: PROTOCOL_TYPE.to_owned(),
            protocols: vec![protocol],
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
        let assignments = if is_leader { assignments(cluster, &joined.members).await? } else { Vec::new() };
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
    members: &[JoinGroupResponseMember],
) -> Result<Vec<SyncGroupRequestAssignment>, ClientError> {
    let mut subscribers: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
    for member in members {
        let subscription: ConsumerProtocolSubscription = decode(&member.metadata)?;
        for topic in subscription.topics {
            subscribers.entry(topic).or_default().insert(&member.member_id);
        }
    }
    let topics: Vec<String> = subscribers.keys().cloned().collect();
    let metadata = cluster.metadata(Some(&topics)).await?;
    let counts: BTreeMap<String, usize> =
        metadata.topics.into_iter().filter_map(|topic| Some((topic.name?, topic.partitions.len()))).collect();
    let divided = divide(&subscribers, &counts);
    let assignment = |member: &JoinGroupResponseMember| {
        let topics = divided.get(member.member_id.as_str()).into_iter().flatten();
        let assigned_partitions = topics
            .map(|(topic, partitions)| TopicPartition { topic: topic.clone(), partitions: partitions.clone() })
            .collect();
        let assignment = ConsumerProtocolAssignment { assigned_partitions, user_data: None };
        SyncGroupRequestAssignment { member_id: member.member_id.clone(), assignment: embedded(&assignment) }
    };
    Ok(members.iter().map(assignment).collect())
}

/// The partitions of each member, by topic.
type Division<'a> = BTreeMap<&'a str, BTreeMap<String, Vec<i32>>>;

/// Gives each subscriber of a topic a range of its partitions. The first ones get one more if they do not divide evenly.
fn divide<'a>(subscribers: &BTreeMap<String, BTreeSet<&'a str>>, counts: &BTreeMap<String, usize>) -> Division<'a> {
    let mut divided = Division::new();
    for (topic, members) in subscribers {
        let count = counts.get(topic).copied().unwrap_or(0);
        let (each, more) = (count / members.len(), count % members.len());
        let mut next = 0;
        for (at, member) in members.iter().enumerate() {
            let end = next + each + usize::from(at < more);
            let partitions: Vec<i32> = (next..end).filter_map(|index| i32::try_from(index).ok()).collect();
            if !partitions.is_empty() {
                divided.entry(*member).or_default().insert(topic.clone(), partitions);
            }
            next = end;
        }
    }
    divided
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_are_divided_into_ranges() {
        let subscribers = BTreeMap::from([
            ("a".to_owned(), BTreeSet::from(["m1", "m2"])),
            ("b".to_owned(), BTreeSet::from(["m2"])),
            ("missing".to_owned(), BTreeSet::from(["m1"])),
        ]);
        let counts = BTreeMap::from([("a".to_owned(), 3), ("b".to_owned(), 1)]);
        let divided = divide(&subscribers, &counts);
        assert_eq!(divided["m1"], BTreeMap::from([("a".to_owned(), vec![0, 1])]));
        assert_eq!(divided["m2"], BTreeMap::from([("a".to_owned(), vec![2]), ("b".to_owned(), vec![0])]));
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
