//! Summaries of groups, for metrics and for reports of their lag.

use std::collections::{BTreeMap, BTreeSet};

use dohle_model::{TopicId, TopicName};

use crate::cluster_view::ClusterView;
use crate::group::Group;
use crate::groups::Groups;
use crate::offsets::OffsetManager;
use crate::share::describe::initialized_partitions;

/// A group at one point in time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupSummary {
    /// The id of the group.
    pub group_id: String,
    /// The type of the group: `classic`, `consumer`, `share` or `streams`.
    pub kind: &'static str,
    /// The protocol of the members, such as `consumer` or `connect`. Empty if the group only has offsets.
    pub protocol_type: String,
    /// Kafka's name of the group's state.
    pub state: String,
    /// The number of members.
    pub members: usize,
    /// Why the group has rebalanced last, and when, in milliseconds since 1970. `None` if it has not since it was
    /// loaded.
    pub last_rebalance: Option<(&'static str, i64)>,
    /// The committed offsets, by topic and partition.
    pub offsets: Vec<(TopicName, i32, i64)>,
    /// The partitions without a committed offset in the topics that members subscribe to. Empty for a share group.
    pub uncommitted: Vec<UncommittedPartitions>,
    /// The initialized partitions of a share group, whose offsets the share coordinator has.
    pub share_partitions: Vec<(TopicId, i32)>,
}

/// The partitions of a topic in which a group has no offset, although a member reads the topic. They are counted and
/// not listed, because thousands of groups may subscribe to a topic with thousands of partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UncommittedPartitions {
    /// The topic.
    pub topic: TopicName,
    /// The number of partitions without an offset, at least 1.
    pub count: usize,
}

impl GroupSummary {
    /// The number of partitions in which the group has a lag.
    #[must_use]
    pub fn partition_count(&self) -> usize {
        self.offsets.len()
            + self.share_partitions.len()
            + self.uncommitted.iter().map(|it| it.count).sum::<usize>()
    }
}

fn uncommitted(
    group: &Group,
    offsets: &[(TopicName, i32, i64)],
    cluster: &dyn ClusterView,
) -> Vec<UncommittedPartitions> {
    if group.member_count() == 0 || matches!(group, Group::Share(_)) {
        return Vec::new();
    }

    let mut committed = BTreeMap::<&str, usize>::new();
    for (topic, ..) in offsets {
        *committed.entry(topic.as_str()).or_default() += 1;
    }

    let missing = |name: &str| {
        let topic = cluster.topic(name)?;
        let count = usize::try_from(topic.partition_count)
            .ok()?
            .checked_sub(committed.get(name).copied().unwrap_or(0))?;
        (count > 0).then_some(UncommittedPartitions {
            topic: topic.name,
            count,
        })
    };

    BTreeSet::from_iter(group.subscribed_topics())
        .into_iter()
        .filter_map(missing)
        .collect()
}

pub(crate) fn summarize(
    group: &Group,
    offsets: &OffsetManager,
    cluster: &dyn ClusterView,
) -> GroupSummary {
    let offsets =
        offsets
            .of_existing_topics(group.id(), cluster)
            .flat_map(|(topic, partitions)| {
                partitions
                    .into_iter()
                    .map(|(partition, committed)| (topic.clone(), partition, committed.offset))
            });

    // A client may commit a negative offset, which stands for none.
    let offsets: Vec<_> = offsets.filter(|(.., offset)| *offset >= 0).collect();

    GroupSummary {
        group_id: group.id().as_ref().to_owned(),
        kind: group.group_type(),
        protocol_type: group.protocol_type().to_owned(),
        state: group.state(),
        members: group.member_count(),
        last_rebalance: group.rebalances().latest(),
        uncommitted: uncommitted(group, &offsets, cluster),
        offsets,
        share_partitions: initialized_partitions(Some(group))
            .into_iter()
            .map(|(id, index)| (id, index.0))
            .collect(),
    }
}

/// Summarizes the groups that have offsets in one of the `topics`, or a member that subscribes to one. Leaves out their
/// other topics.
pub(crate) fn summarize_readers(
    groups: &Groups,
    offsets: &OffsetManager,
    cluster: &dyn ClusterView,
    topics: &BTreeSet<String>,
) -> Vec<GroupSummary> {
    let ids: BTreeSet<TopicId> = topics
        .iter()
        .filter_map(|name| Some(cluster.topic(name)?.id))
        .collect();
    let reader = |group: &Group| {
        let is_subscribed = group.subscribed_topics().any(|name| topics.contains(name));
        let has_offsets = offsets
            .topic_names(group.id())
            .any(|name| topics.contains(name));
        if !is_subscribed && !has_offsets && !group.has_share_state() {
            return None;
        }

        let mut summary = summarize(group, offsets, cluster);
        summary
            .offsets
            .retain(|(topic, ..)| topics.contains(topic.as_str()));
        summary
            .uncommitted
            .retain(|it| topics.contains(it.topic.as_str()));
        summary.share_partitions.retain(|(id, _)| ids.contains(id));

        (is_subscribed || !summary.offsets.is_empty() || !summary.share_partitions.is_empty())
            .then_some(summary)
    };

    groups.iter().filter_map(reader).collect()
}
