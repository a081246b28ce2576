//! Streams groups: their topologies, their members and the tasks of these. Their offsets are those of consumer groups.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::streams_group_describe_response::{
    self as described, DescribedGroup,
};
pub use dohle_protocol::messages::streams_group_describe_response::{
    TopologyDescription, TopologyDescriptionNode as TopologyNode,
};
use dohle_protocol::messages::{
    StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
};

use super::{
    Admin, GroupListing, MemberDescription, OffsetResetPlan, ResetScope, ResetTarget, Results,
};
use crate::cluster::{CoordinatorKind, Node, Route};
use crate::coordinators::ask_coordinators;
use crate::errors::ClientError;
use crate::fetcher::PartitionName;

/// The first version of StreamsGroupDescribe with topology descriptions.
const DESCRIPTIONS_FROM: i16 = 1;
/// The member epoch with which a member leaves its group for good.
const LEAVE_EPOCH: i32 = -1;

/// A streams group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamsGroupDescription {
    /// The broker that coordinates the group.
    pub coordinator: Node,
    /// The state, such as `Stable`, `NotReady` or `Empty`.
    pub state: String,
    /// The name of the assignor. Empty before Kafka 4.4.
    pub assignor: String,
    /// The group epoch.
    pub group_epoch: i32,
    /// The epoch of the target assignment.
    pub assignment_epoch: i32,
    /// The epoch of the topology, if the group has one.
    pub topology_epoch: Option<i32>,
    /// The subtopologies by id.
    pub subtopologies: BTreeMap<String, Subtopology>,
    /// The members.
    pub members: Vec<StreamsMemberDescription>,
}

/// The topics of a subtopology. It has a task for each partition of the largest topic that it reads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subtopology {
    /// The input topics that the subtopology reads.
    pub source_topics: BTreeSet<String>,
    /// The internal topics that the subtopology reads.
    pub repartition_source_topics: BTreeSet<String>,
    /// The internal topics that the subtopology writes for other subtopologies.
    pub repartition_sink_topics: BTreeSet<String>,
    /// The topics from which the subtopology's state is restored. A source topic may serve as one.
    pub changelog_topics: BTreeSet<String>,
}

/// A stream thread in a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamsMemberDescription {
    /// The member id.
    pub id: String,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// The address that the member has connected from.
    pub host: String,
    /// The member's `client.id`.
    pub client_id: String,
    /// The id that all threads of one instance of the application have in common.
    pub process_id: String,
    /// The member's `application.server`, as `host:port`.
    pub endpoint: Option<String>,
    /// The member epoch.
    pub epoch: i32,
    /// Whether the member speaks the classic protocol.
    pub is_classic: bool,
    /// The tasks that the member has.
    pub assignment: StreamsAssignment,
    /// The tasks that the member will have after the rebalance.
    pub target_assignment: StreamsAssignment,
}

/// Tasks: the partitions of each subtopology, by its id.
pub type TaskIds = BTreeMap<String, BTreeSet<i32>>;

/// The tasks of a member, by their role.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamsAssignment {
    /// The tasks whose records the member processes.
    pub active: TaskIds,
    /// The tasks of whose state the member keeps a copy.
    pub standby: TaskIds,
    /// The tasks whose state the member restores before it takes them over.
    pub warmup: TaskIds,
}

/// What a coordinator has of the processors of a topology. Only a plug-in of Apache Kafka stores them.
#[derive(Clone, Debug)]
pub enum StoredTopology {
    /// The description.
    Available(TopologyDescription),
    /// The coordinator has no description.
    NotStored,
    /// The plug-in has failed.
    Failed,
    /// The coordinator has answered with this other status.
    Other(i8),
}

/// Why a group is in the state `NotReady`. It displays as a clause without a full stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NotReadyCause {
    /// These source topics do not exist.
    MissingSourceTopics(Vec<String>),
    /// These internal topics do not exist.
    MissingInternalTopics(Vec<String>),
    /// All topics exist, so their numbers of partitions do not fit the topology, or no member has sent a heartbeat
    /// since they do.
    IncorrectlyPartitionedTopics,
}

impl Subtopology {
    /// The source topics, and the repartition topics that the subtopology reads.
    pub fn consumed_topics(&self) -> impl Iterator<Item = &String> {
        self.source_topics
            .iter()
            .chain(&self.repartition_source_topics)
    }
}

impl StreamsGroupDescription {
    /// Whether members use the group, so that no other client can change its offsets.
    #[must_use]
    pub fn is_active(&self) -> bool {
        !["Empty", "Dead"].contains(&self.state.as_str())
    }

    /// The source topics of all subtopologies.
    #[must_use]
    pub fn input_topics(&self) -> BTreeSet<&String> {
        self.subtopologies
            .values()
            .flat_map(|it| &it.source_topics)
            .collect()
    }

    /// The repartition and changelog topics, except input topics that serve as changelogs.
    #[must_use]
    pub fn internal_topics(&self) -> BTreeSet<&String> {
        let input = self.input_topics();
        let all = self.subtopologies.values().flat_map(|it| {
            it.repartition_source_topics
                .iter()
                .chain(&it.changelog_topics)
        });
        all.filter(|topic| !input.contains(topic)).collect()
    }

    /// The partitions that these tasks read. If the topics of a subtopology differ in size, some of them do not exist.
    #[must_use]
    pub fn partitions_of(&self, tasks: &TaskIds) -> BTreeSet<PartitionName> {
        let mut partitions = BTreeSet::new();
        for (id, indexes) in tasks {
            for topic in self
                .subtopologies
                .get(id)
                .into_iter()
                .flat_map(Subtopology::consumed_topics)
            {
                partitions.extend(indexes.iter().map(|index| (topic.clone(), *index)));
            }
        }

        partitions
    }

    /// The members as consumers of the [partitions](Self::partitions_of) of their active tasks, in the same order.
    #[must_use]
    pub fn consumers(&self) -> Vec<MemberDescription> {
        let consumers = self.members.iter().map(|member| MemberDescription {
            id: member.id.clone(),
            instance_id: member.instance_id.clone(),
            host: member.host.clone(),
            client_id: member.client_id.clone(),
            epoch: Some(member.epoch),
            is_upgraded: Some(!member.is_classic),
            assignment: self.partitions_of(&member.assignment.active),
            target_assignment: self.partitions_of(&member.target_assignment.active),
        });

        consumers.collect()
    }

    /// Why the group has no tasks, as far as the topics that exist show it. `None` unless its state is `NotReady`. Only
    /// the members get the coordinator's own words.
    #[must_use]
    pub fn not_ready_cause(&self, exists: impl Fn(&str) -> bool) -> Option<NotReadyCause> {
        let missing = |topics: BTreeSet<&String>| {
            let missing: Vec<String> = topics
                .into_iter()
                .filter(|topic| !exists(topic))
                .cloned()
                .collect();
            (!missing.is_empty()).then_some(missing)
        };

        (self.state == "NotReady").then(|| {
            missing(self.input_topics())
                .map(NotReadyCause::MissingSourceTopics)
                .or_else(|| {
                    missing(self.internal_topics()).map(NotReadyCause::MissingInternalTopics)
                })
                .unwrap_or(NotReadyCause::IncorrectlyPartitionedTopics)
        })
    }
}

impl NotReadyCause {
    /// What an operator can do, in whole sentences.
    #[must_use]
    pub fn advice(&self) -> &'static str {
        match self {
            Self::MissingSourceTopics(_) => {
                "Create the source topics, and start the application again if it has given up."
            }
            Self::MissingInternalTopics(_) => {
                "If this lasts, the application may not create topics, asks for too many replicas, or joins topics of different sizes. \
                 Its log says which."
            }
            Self::IncorrectlyPartitionedTopics => {
                "The application's log names the topics. If a source topic has grown, stop and reset the application."
            }
        }
    }
}

impl fmt::Display for NotReadyCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, topics) = match self {
            Self::MissingSourceTopics(topics) => ("source", topics),
            Self::MissingInternalTopics(topics) => ("internal", topics),
            Self::IncorrectlyPartitionedTopics => {
                return f.write_str("the numbers of partitions do not fit the topology");
            }
        };

        match topics.as_slice() {
            [topic] => write!(f, "the {kind} topic {topic} does not exist"),
            topics => write!(f, "the {kind} topics {} do not exist", topics.join(", ")),
        }
    }
}

impl Admin {
    /// Like [`list_groups`](Self::list_groups), for streams groups.
    pub async fn list_streams_groups(
        &self,
        states: &[String],
    ) -> Result<Vec<GroupListing>, ClientError> {
        self.list_groups(states, &["Streams".to_owned()]).await
    }

    /// Describes streams groups. One that does not exist, or is of another type, fails with `GROUP_ID_NOT_FOUND`.
    pub async fn describe_streams_groups(
        &self,
        ids: &[String],
    ) -> Results<String, StreamsGroupDescription> {
        self.ask_for_streams_groups(ids, false, description).await
    }

    /// The stored topology descriptions of streams groups. Before Kafka 4.4, they fail with [`ClientError::TooOld`].
    pub async fn describe_streams_topologies(
        &self,
        ids: &[String],
    ) -> Results<String, StoredTopology> {
        self.ask_for_streams_groups(ids, true, |group, _| stored_topology(group))
            .await
    }

    async fn ask_for_streams_groups<T>(
        &self,
        ids: &[String],
        include_topology_description: bool,
        read: fn(DescribedGroup, &Node) -> T,
    ) -> Results<String, T> {
        let cluster = &self.cluster.operation("describeStreamsGroups");
        ask_coordinators(
            cluster,
            CoordinatorKind::Group,
            ids,
            |node, group_ids| async move {
                let route = Route::Node(node);
                let coordinator = cluster.node(node).await?;

                // Unlike `require`, this does not wait for a broker that has died and is no longer the coordinator.
                if include_topology_description
                    && cluster
                        .version_of::<StreamsGroupDescribeRequest>(route)
                        .await?
                        < DESCRIPTIONS_FROM
                {
                    let feature = "topology descriptions".to_owned();
                    let api = "StreamsGroupDescribe";
                    return Err(ClientError::TooOld {
                        feature,
                        api,
                        version: DESCRIPTIONS_FROM,
                    });
                }

                let request = StreamsGroupDescribeRequest {
                    group_ids,
                    include_topology_description,
                    ..Default::default()
                };
                let groups = cluster.call_once(route, i16::MAX, &request).await?.groups;
                let results = groups.into_iter().map(|group| {
                    let checked =
                        ClientError::check(group.error_code, group.error_message.as_deref());
                    (
                        group.group_id.clone(),
                        checked.map(|()| read(group, &coordinator)),
                    )
                });

                Ok(results.collect())
            },
        )
        .await
    }

    /// Like [`plan_offset_reset`](Self::plan_offset_reset), for the partitions of their input topics in which these
    /// groups have offsets. Those in repartition topics stay as they are.
    pub async fn plan_input_offset_reset(
        &self,
        groups: &BTreeMap<String, StreamsGroupDescription>,
        target: &ResetTarget,
    ) -> Results<String, OffsetResetPlan> {
        let mut committed = self
            .list_consumer_group_offsets(&Vec::from_iter(groups.keys().cloned()))
            .await;
        for (id, offsets) in &mut committed {
            let input = groups[id].input_topics();
            if let Ok(offsets) = offsets {
                offsets.retain(|(topic, _), _| input.contains(topic));
            }
        }

        self.plan_offset_reset_from(committed, &ResetScope::Committed, target)
            .await
    }

    /// Removes members without waiting for their sessions to expire, with a request for each. A member that has left
    /// already is no error, and one that is still running joins again.
    pub async fn remove_members_from_streams_group(
        &self,
        group: &str,
        members: &[MemberDescription],
    ) -> Result<(), ClientError> {
        let check = |left: &StreamsGroupHeartbeatResponse| {
            if left.error_code == ErrorCode::UnknownMemberId.code() {
                return Ok(());
            }
            ClientError::check(left.error_code, left.error_message.as_deref())
        };

        let cluster = self.cluster.operation("leaveGroup");
        for member in members {
            // LeaveGroup reaches only the members of classic groups and consumer groups.
            let request = StreamsGroupHeartbeatRequest {
                group_id: group.to_owned(),
                member_id: member.id.clone(),
                instance_id: member.instance_id.clone(),
                member_epoch: LEAVE_EPOCH,
                ..Default::default()
            };

            cluster
                .ask_coordinator((CoordinatorKind::Group, group), i16::MAX, &request, check)
                .await?;
        }

        Ok(())
    }
}

fn description(group: DescribedGroup, coordinator: &Node) -> StreamsGroupDescription {
    let topology_epoch = group.topology.as_ref().map(|topology| topology.epoch);
    let subtopologies = group
        .topology
        .and_then(|topology| topology.subtopologies)
        .unwrap_or_default();

    StreamsGroupDescription {
        coordinator: coordinator.clone(),
        state: group.group_state,
        assignor: group.assignor_name.unwrap_or_default(),
        group_epoch: group.group_epoch,
        assignment_epoch: group.assignment_epoch,
        topology_epoch,
        subtopologies: subtopologies.into_iter().map(subtopology).collect(),
        members: group.members.into_iter().map(member).collect(),
    }
}

fn subtopology(it: described::Subtopology) -> (String, Subtopology) {
    let subtopology = Subtopology {
        source_topics: it.source_topics.into_iter().collect(),
        repartition_source_topics: it
            .repartition_source_topics
            .into_iter()
            .map(|topic| topic.name)
            .collect(),
        repartition_sink_topics: it.repartition_sink_topics.into_iter().collect(),
        changelog_topics: it
            .state_changelog_topics
            .into_iter()
            .map(|topic| topic.name)
            .collect(),
    };

    (it.subtopology_id, subtopology)
}

fn member(member: described::Member) -> StreamsMemberDescription {
    StreamsMemberDescription {
        id: member.member_id,
        instance_id: member.instance_id.filter(|id| !id.is_empty()),
        host: member.client_host,
        client_id: member.client_id,
        process_id: member.process_id,
        endpoint: member
            .user_endpoint
            .map(|it| format!("{}:{}", it.host, it.port)),
        epoch: member.member_epoch,
        is_classic: member.is_classic,
        assignment: assignment(member.assignment),
        target_assignment: assignment(member.target_assignment),
    }
}

fn assignment(assignment: described::Assignment) -> StreamsAssignment {
    let task_ids = |tasks: Vec<described::TaskIds>| -> TaskIds {
        tasks
            .into_iter()
            .map(|it| (it.subtopology_id, it.partitions.into_iter().collect()))
            .collect()
    };

    StreamsAssignment {
        active: task_ids(assignment.active_tasks),
        standby: task_ids(assignment.standby_tasks),
        warmup: task_ids(assignment.warmup_tasks),
    }
}

fn stored_topology(group: DescribedGroup) -> StoredTopology {
    match (
        group.topology_description_status,
        group.topology_description,
    ) {
        (1, _) => StoredTopology::NotStored,
        (2, _) => StoredTopology::Failed,
        (3, Some(description)) => StoredTopology::Available(description),
        (status, _) => StoredTopology::Other(status),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names<const N: usize>(topics: [&str; N]) -> BTreeSet<String> {
        topics.map(str::to_owned).into()
    }

    /// The table `users` is restored from its own topic.
    fn group(state: &str) -> StreamsGroupDescription {
        let reading = Subtopology {
            source_topics: names(["clicks", "users"]),
            changelog_topics: names(["users"]),
            ..Subtopology::default()
        };

        let counting = Subtopology {
            repartition_source_topics: names(["app-repartition"]),
            changelog_topics: names(["app-changelog"]),
            ..Subtopology::default()
        };

        let coordinator = Node::new(1, "host".to_owned(), 9092, None);
        let described = DescribedGroup {
            group_state: state.to_owned(),
            ..DescribedGroup::default()
        };

        let subtopologies = [("0".to_owned(), reading), ("1".to_owned(), counting)].into();
        StreamsGroupDescription {
            subtopologies,
            ..description(described, &coordinator)
        }
    }

    #[test]
    fn input_topic_that_serves_as_a_changelog_is_not_internal() {
        assert_eq!(
            Vec::from_iter(group("Empty").internal_topics()),
            ["app-changelog", "app-repartition"]
        );
    }

    #[test]
    fn task_reads_its_partition_of_each_topic_of_its_subtopology() {
        let tasks = [("0".to_owned(), [2].into()), ("1".to_owned(), [0].into())].into();
        let expected = [("app-repartition", 0), ("clicks", 2), ("users", 2)]
            .map(|(name, at)| (name.to_owned(), at));
        assert_eq!(group("Stable").partitions_of(&tasks), expected.into());
    }

    #[test]
    fn missing_source_topics_are_named_before_internal_ones() {
        let cause = |state, existing: &[&str]| {
            group(state)
                .not_ready_cause(|topic| existing.contains(&topic))
                .map(|cause| cause.to_string())
        };
        assert_eq!(
            cause("NotReady", &["users"]).unwrap(),
            "the source topic clicks does not exist"
        );
        assert_eq!(
            cause("NotReady", &["users", "clicks"]).unwrap(),
            "the internal topics app-changelog, app-repartition do not exist"
        );
        assert_eq!(cause("Empty", &[]), None);
    }
}
