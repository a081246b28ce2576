//! Groups and their members.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use dohle_protocol::messages::consumer_group_describe_response::{self, Assignment};
use dohle_protocol::messages::leave_group_request::MemberIdentity;
pub use dohle_protocol::messages::list_groups_response::ListedGroup as GroupListing;
use dohle_protocol::messages::{
    ConsumerGroupDescribeRequest, DeleteGroupsRequest, DescribeGroupsRequest, LeaveGroupRequest,
    LeaveGroupResponse, ListGroupsRequest, describe_groups_response,
};
use dohle_protocol::records::embedded::ConsumerProtocolAssignment;
use dohle_protocol::{ErrorCode, Message, Reader};
use futures_util::future::try_join_all;

use super::{Admin, Results};
use crate::cluster::{Cluster, CoordinatorKind, Node, Route};
use crate::coordinators::ask_coordinators;
use crate::errors::ClientError;
use crate::fetcher::PartitionName;

/// The first version of ListGroups with the types of groups.
const TYPES_FROM: i16 = 5;

/// A consumer group of either protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerGroupDescription {
    /// The broker that coordinates the group.
    pub coordinator: Node,
    /// The state, such as `Stable` or `Empty`.
    pub state: String,
    /// The name of the assignor, which may be empty.
    pub assignor: String,
    /// The group epoch. Classic groups have none.
    pub group_epoch: Option<i32>,
    /// The epoch of the target assignment. Classic groups have none.
    pub assignment_epoch: Option<i32>,
    /// The members.
    pub members: Vec<MemberDescription>,
}

impl ConsumerGroupDescription {
    /// Whether members use the group, so that no other client can change its offsets.
    #[must_use]
    pub fn is_active(&self) -> bool {
        !["Empty", "Dead"].contains(&self.state.as_str())
    }
}

/// A consumer in a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberDescription {
    /// The member id.
    pub id: String,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// The address that the member has connected from.
    pub host: String,
    /// The member's `client.id`.
    pub client_id: String,
    /// The member epoch. Members of classic groups have none.
    pub epoch: Option<i32>,
    /// Whether the member speaks the consumer protocol. Known only in a group of that type.
    pub is_upgraded: Option<bool>,
    /// The partitions that the member reads.
    pub assignment: BTreeSet<PartitionName>,
    /// The partitions that the member will read after the rebalance. Empty in classic groups.
    pub target_assignment: BTreeSet<PartitionName>,
}

impl Admin {
    /// The groups in one of these states and of one of these types, ordered by id. An empty list stands for all. Before
    /// Kafka 3.8, types without `Classic` fail with [`ClientError::TooOld`].
    pub async fn list_groups(
        &self,
        states: &[String],
        types: &[String],
    ) -> Result<Vec<GroupListing>, ClientError> {
        let nodes = self.cluster.operation("findAllBrokers").nodes().await?;
        let listed = try_join_all(
            nodes
                .into_iter()
                .map(|node| self.list_groups_of(node.id, states, types)),
        )
        .await?;

        // While a group moves to another coordinator, both may list it.
        let by_id: BTreeMap<_, _> = listed
            .into_iter()
            .flatten()
            .map(|it| (it.group_id.clone(), it))
            .collect();
        Ok(by_id.into_values().collect())
    }

    /// Like [`list_groups`](Self::list_groups), for the groups that one broker coordinates, in its order.
    pub async fn list_groups_of(
        &self,
        broker: i32,
        states: &[String],
        types: &[String],
    ) -> Result<Vec<GroupListing>, ClientError> {
        let cluster = self.cluster.operation("listGroups");
        let route = Route::Node(broker);

        // A broker without the filter ignores it, and has classic groups only.
        if !types.is_empty()
            && !types
                .iter()
                .any(|kind| kind.eq_ignore_ascii_case("classic"))
        {
            cluster
                .require::<ListGroupsRequest>(route, TYPES_FROM, "a filter by type")
                .await?;
        }

        let request = ListGroupsRequest {
            states_filter: states.to_vec(),
            types_filter: types.to_vec(),
        };

        Ok(cluster
            .ask(route, &request, |it| {
                ClientError::check(it.error_code, None)
            })
            .await?
            .groups)
    }

    /// Like [`list_groups`](Self::list_groups), without share groups, streams groups and those of programs such as
    /// Kafka Connect.
    pub async fn list_consumer_groups(
        &self,
        states: &[String],
        types: &[String],
    ) -> Result<Vec<GroupListing>, ClientError> {
        let mut groups = self.list_groups(states, types).await?;
        groups.retain(|group| {
            ["", "consumer"].contains(&group.protocol_type.as_str())
                && !["share", "streams"].contains(&group.group_type.to_ascii_lowercase().as_str())
        });
        Ok(groups)
    }

    /// Describes groups of either protocol, with up to two requests for each broker. A group that does not exist fails
    /// with `GROUP_ID_NOT_FOUND`; before Kafka 4.0, it is `Dead` instead.
    pub async fn describe_consumer_groups(
        &self,
        ids: &[String],
    ) -> Results<String, ConsumerGroupDescription> {
        let cluster = &self.cluster.operation("describeConsumerGroups");
        ask_coordinators(cluster, CoordinatorKind::Group, ids, |node, ids| {
            describe(cluster, node, ids)
        })
        .await
    }

    /// Deletes groups without members, and their offsets.
    pub async fn delete_consumer_groups(&self, ids: &[String]) -> Results<String, ()> {
        let cluster = &self.cluster.operation("deleteConsumerGroups");
        ask_coordinators(
            cluster,
            CoordinatorKind::Group,
            ids,
            |node, groups_names| async move {
                let deleted = cluster
                    .call_once(
                        Route::Node(node),
                        i16::MAX,
                        &DeleteGroupsRequest { groups_names },
                    )
                    .await?;

                Ok(deleted
                    .results
                    .into_iter()
                    .map(|it| (it.group_id, ClientError::check(it.error_code, None)))
                    .collect())
            },
        )
        .await
    }

    /// Removes members without waiting for their sessions to expire. The coordinator logs the `reason`. A member that
    /// has left already is no error.
    pub async fn remove_members_from_consumer_group(
        &self,
        group: &str,
        members: &[MemberDescription],
        reason: &str,
    ) -> Result<(), ClientError> {
        let members = members.iter().map(|member| MemberIdentity {
            member_id: member.id.clone(),
            group_instance_id: member.instance_id.clone(),
            reason: Some(reason.to_owned()),
        });
        let request = LeaveGroupRequest {
            group_id: group.to_owned(),
            members: members.collect(),
            ..Default::default()
        };

        let check = |left: &LeaveGroupResponse| {
            let codes = left
                .members
                .iter()
                .map(|member| member.error_code)
                .chain([left.error_code]);

            codes
                .filter(|code| *code != ErrorCode::UnknownMemberId.code())
                .try_for_each(|code| ClientError::check(code, None))
        };

        let cluster = self.cluster.operation("leaveGroup");
        cluster
            .ask_coordinator((CoordinatorKind::Group, group), i16::MAX, &request, check)
            .await
            .map(drop)
    }
}

/// Describes groups at their coordinator: first as groups of the consumer protocol, and the rest as classic ones.
async fn describe(
    cluster: &Cluster,
    node: i32,
    ids: Vec<String>,
) -> Result<Results<String, ConsumerGroupDescription>, ClientError> {
    let route = Route::Node(node);
    let coordinator = cluster.node(node).await?;
    let mut results = Results::new();
    let request = ConsumerGroupDescribeRequest {
        group_ids: ids,
        ..Default::default()
    };
    let described = match cluster.call_once(route, i16::MAX, &request).await {
        Err(ClientError::Unsupported(_)) => Vec::new(),
        described => described?.groups,
    };

    // The group has the classic protocol, or the broker knows no other.
    let signs_of_classic =
        [ErrorCode::GroupIdNotFound, ErrorCode::UnsupportedVersion].map(ErrorCode::code);
    for group in described
        .into_iter()
        .filter(|group| !signs_of_classic.contains(&group.error_code))
    {
        let checked = ClientError::check(group.error_code, group.error_message.as_deref());

        let description = ConsumerGroupDescription {
            coordinator: coordinator.clone(),
            state: group.group_state,
            assignor: group.assignor_name,
            group_epoch: Some(group.group_epoch),
            assignment_epoch: Some(group.assignment_epoch),
            members: group.members.into_iter().map(consumer_member).collect(),
        };

        results.insert(group.group_id, checked.map(|()| description));
    }

    let groups: Vec<String> = request
        .group_ids
        .into_iter()
        .filter(|id| !results.contains_key(id))
        .collect();

    if groups.is_empty() {
        return Ok(results);
    }

    let request = DescribeGroupsRequest {
        groups,
        ..Default::default()
    };
    for group in cluster.call_once(route, i16::MAX, &request).await?.groups {
        let checked = ClientError::check(group.error_code, group.error_message.as_deref());

        let description = ConsumerGroupDescription {
            coordinator: coordinator.clone(),
            state: group.group_state,
            assignor: group.protocol_data,
            group_epoch: None,
            assignment_epoch: None,
            members: group.members.into_iter().map(classic_member).collect(),
        };

        results.insert(group.group_id, checked.map(|()| description));
    }

    Ok(results)
}

fn consumer_member(member: consumer_group_describe_response::Member) -> MemberDescription {
    let partitions = |assignment: Assignment| {
        let topics = assignment.topic_partitions.into_iter();
        topics
            .flat_map(|topic| {
                topic
                    .partitions
                    .into_iter()
                    .map(move |it| (topic.topic_name.clone(), it))
            })
            .collect()
    };

    MemberDescription {
        id: member.member_id,
        instance_id: member.instance_id.filter(|id| !id.is_empty()),
        host: member.client_host,
        client_id: member.client_id,
        epoch: Some(member.member_epoch),
        is_upgraded: (member.member_type >= 0).then_some(member.member_type == 1),
        assignment: partitions(member.assignment),
        target_assignment: partitions(member.target_assignment),
    }
}

fn classic_member(member: describe_groups_response::DescribedGroupMember) -> MemberDescription {
    MemberDescription {
        id: member.member_id,
        instance_id: member.group_instance_id.filter(|id| !id.is_empty()),
        host: member.client_host,
        client_id: member.client_id,
        assignment: classic_assignment(&member.member_assignment),
        ..MemberDescription::default()
    }
}

/// The partitions in the assignment of a classic member. None if its client writes them in another way.
fn classic_assignment(assignment: &Bytes) -> BTreeSet<PartitionName> {
    let mut reader = Reader::new(assignment);
    let decoded = reader.int16().and_then(|version| {
        let min = ConsumerProtocolAssignment::MIN_VERSION;
        let max = ConsumerProtocolAssignment::MAX_VERSION;
        ConsumerProtocolAssignment::decode(&mut reader, version.clamp(min, max))
    });
    let topics = decoded
        .map(|assignment| assignment.assigned_partitions)
        .unwrap_or_default();

    topics
        .into_iter()
        .flat_map(|topic| {
            topic
                .partitions
                .into_iter()
                .map(move |it| (topic.topic.clone(), it))
        })
        .collect()
}
