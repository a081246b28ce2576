//! What several tools ask about groups.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use dohle_client::{ClientError, Cluster, CoordinatorKind, PartitionName, Route};
use dohle_protocol::messages::consumer_group_describe_response::Assignment;
use dohle_protocol::messages::list_groups_response::ListedGroup;
use dohle_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use dohle_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use dohle_protocol::messages::{
    ConsumerGroupDescribeRequest, DescribeGroupsRequest, ListGroupsRequest, OffsetCommitRequest, OffsetFetchRequest,
};
use dohle_protocol::records::embedded::ConsumerProtocolAssignment;
use dohle_protocol::{ErrorCode, Message, Reader};

use crate::tool::Failure;

/// The first version of ListGroups with the types of groups.
const TYPES_FROM: i16 = 5;

/// All groups in one of these states and of one of these types; empty lists stand for all. Each broker lists those that it
/// coordinates.
pub(crate) async fn list(
    cluster: &mut Cluster,
    states: &[String],
    types: &[String],
) -> Result<Vec<ListedGroup>, Failure> {
    let request = ListGroupsRequest { states_filter: states.to_vec(), types_filter: types.to_vec() };
    cluster.begin("findAllBrokers");
    let mut groups = BTreeMap::new();
    for node in cluster.nodes().await? {
        // A broker without the filter ignores it, and has classic groups only.
        if !types.is_empty() && !types.iter().any(|kind| kind == "Classic") {
            cluster.require::<ListGroupsRequest>(Route::Node(node.id), TYPES_FROM, "--type").await?;
        }
        let listed = cluster.ask(Route::Node(node.id), &request, |it| ClientError::check(it.error_code, None)).await?;
        groups.extend(listed.groups.into_iter().map(|group| (group.group_id.clone(), group)));
    }
    Ok(groups.into_values().collect())
}

/// The last version of OffsetCommit with names of topics.
const COMMIT_VERSION_MAX: i16 = 9;

/// An offset for each partition.
pub(crate) type Offsets = BTreeMap<PartitionName, i64>;

/// The last version of OffsetFetch with names of topics.
const OFFSETS_VERSION_MAX: i16 = 9;

/// A consumer group of either protocol.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) state: String,
    pub(crate) assignor: String,
    pub(crate) epochs: Option<(i32, i32)>,
    pub(crate) members: Vec<Member>,
}

/// A consumer in a group.
#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) id: String,
    pub(crate) instance: String,
    pub(crate) host: String,
    pub(crate) client_id: String,
    pub(crate) epoch: Option<i32>,
    /// Whether it speaks the consumer protocol. Known only in a group of that type.
    pub(crate) is_upgraded: Option<bool>,
    pub(crate) assigned: BTreeSet<PartitionName>,
    pub(crate) target: BTreeSet<PartitionName>,
}

/// A committed offset and the leader epoch of its record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Committed {
    pub(crate) offset: i64,
    pub(crate) leader_epoch: Option<i32>,
}

/// Describes a group, of either protocol. Before Kafka 4.0, a group that does not exist is `Dead` instead of an error.
pub(crate) async fn group(cluster: &mut Cluster, id: &str) -> Result<(Route, Group), Failure> {
    cluster.begin("describeConsumerGroups");
    loop {
        let route = cluster.coordinator(CoordinatorKind::Group, id).await?;
        match try_group(cluster, route, id).await {
            Ok(group) => return Ok((route, group)),
            Err(error) if error.is_transient() => cluster.wait_after(&error).await?,
            Err(error) => return Err(error.into()),
        }
    }
}

async fn try_group(cluster: &mut Cluster, route: Route, id: &str) -> Result<Group, ClientError> {
    let modern = ConsumerGroupDescribeRequest { group_ids: vec![id.to_owned()], ..Default::default() };
    if let Ok(described) = cluster.call(route, &modern).await
        && let Some(group) = described.groups.into_iter().next()
        // The group has the classic protocol, or the broker knows no other.
        && ![ErrorCode::GroupIdNotFound, ErrorCode::UnsupportedVersion].map(ErrorCode::code).contains(&group.error_code)
    {
        ClientError::check(group.error_code, group.error_message.as_deref())?;
        let partitions = |assignment: Assignment| {
            let topics = assignment.topic_partitions.into_iter();
            topics
                .flat_map(|topic| topic.partitions.into_iter().map(move |it| (topic.topic_name.clone(), it)))
                .collect()
        };
        let members = group.members.into_iter().map(|member| Member {
            id: member.member_id,
            instance: member.instance_id.unwrap_or_default(),
            host: member.client_host,
            client_id: member.client_id,
            epoch: Some(member.member_epoch),
            is_upgraded: (member.member_type >= 0).then_some(member.member_type == 1),
            assigned: partitions(member.assignment),
            target: partitions(member.target_assignment),
        });
        return Ok(Group {
            state: group.group_state,
            assignor: group.assignor_name,
            epochs: Some((group.group_epoch, group.assignment_epoch)),
            members: members.collect(),
        });
    }
    let request = DescribeGroupsRequest { groups: vec![id.to_owned()], ..Default::default() };
    let described = cluster.call(route, &request).await?;
    let Some(group) = described.groups.into_iter().next() else {
        return Err(ClientError::refused(ErrorCode::GroupIdNotFound.code(), None));
    };
    ClientError::check(group.error_code, group.error_message.as_deref())?;
    let member = |member: dohle_protocol::messages::describe_groups_response::DescribedGroupMember| Member {
        id: member.member_id,
        instance: member.group_instance_id.unwrap_or_default(),
        host: member.client_host,
        client_id: member.client_id,
        epoch: None,
        is_upgraded: None,
        assigned: classic_assignment(&member.member_assignment),
        target: BTreeSet::new(),
    };
    let members = group.members.into_iter().map(member).collect();
    Ok(Group { state: group.group_state, assignor: group.protocol_data, epochs: None, members })
}

/// The partitions in the assignment of a classic member. None if its client writes them in another way.
fn classic_assignment(assignment: &Bytes) -> BTreeSet<PartitionName> {
    let mut reader = Reader::new(assignment);
    let decoded = reader.int16().and_then(|version| {
        let (min, max) = (ConsumerProtocolAssignment::MIN_VERSION, ConsumerProtocolAssignment::MAX_VERSION);
        ConsumerProtocolAssignment::decode(&mut reader, version.clamp(min, max))
    });
    let topics = decoded.map(|assignment| assignment.assigned_partitions).unwrap_or_default();
    topics.into_iter().flat_map(|topic| topic.partitions.into_iter().map(move |it| (topic.topic.clone(), it))).collect()
}

/// All committed offsets of a group.
pub(crate) async fn committed(
    cluster: &mut Cluster,
    route: Route,
    id: &str,
) -> Result<BTreeMap<PartitionName, Committed>, Failure> {
    cluster.begin("listConsumerGroupOffsets");
    let request = OffsetFetchRequest {
        group_id: id.to_owned(),
        topics: None,
        groups: vec![OffsetFetchRequestGroup {
            group_id: id.to_owned(),
            member_epoch: -1,
            topics: None,
            ..Default::default()
        }],
        require_stable: false,
    };
    let fetched = cluster.call_at_most(route, OFFSETS_VERSION_MAX, &request).await?;
    ClientError::check(fetched.error_code, None)?;
    let mut committed = BTreeMap::new();
    let mut add = |topic: &str, index, offset, leader_epoch: i32| {
        if offset >= 0 {
            let leader_epoch = Some(leader_epoch).filter(|epoch| *epoch >= 0);
            committed.insert((topic.to_owned(), index), Committed { offset, leader_epoch });
        }
    };
    for topic in &fetched.topics {
        for it in &topic.partitions {
            add(&topic.name, it.partition_index, it.committed_offset, it.committed_leader_epoch);
        }
    }
    for group in &fetched.groups {
        ClientError::check(group.error_code, None)?;
        for topic in &group.topics {
            for it in &topic.partitions {
                add(&topic.name, it.partition_index, it.committed_offset, it.committed_leader_epoch);
            }
        }
    }
    Ok(committed)
}

/// Sets the offsets of a group without members.
pub(crate) async fn commit(cluster: &mut Cluster, route: Route, id: &str, offsets: &Offsets) -> Result<(), Failure> {
    let mut topics: BTreeMap<&str, Vec<OffsetCommitRequestPartition>> = BTreeMap::new();
    for ((topic, index), offset) in offsets {
        topics.entry(topic).or_default().push(OffsetCommitRequestPartition {
            partition_index: *index,
            committed_offset: *offset,
            committed_leader_epoch: -1,
            committed_metadata: Some(String::new()),
        });
    }
    let topics = topics.into_iter().map(|(name, partitions)| OffsetCommitRequestTopic {
        name: name.to_owned(),
        partitions,
        ..Default::default()
    });
    let request = OffsetCommitRequest {
        group_id: id.to_owned(),
        generation_id_or_member_epoch: -1,
        retention_time_ms: -1,
        topics: topics.collect(),
        ..Default::default()
    };
    cluster.begin("alterConsumerGroupOffsets");
    let committed = cluster.call_at_most(route, COMMIT_VERSION_MAX, &request).await?;
    for partition in committed.topics.iter().flat_map(|topic| &topic.partitions) {
        ClientError::check(partition.error_code, None)?;
    }
    Ok(())
}
