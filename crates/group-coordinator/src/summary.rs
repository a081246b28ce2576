//! Summaries of groups, for metrics.

use dohle_model::{TopicId, TopicName};

use crate::cluster_view::ClusterView;
use crate::group::Group;
use crate::groups::Groups;
use crate::offsets::OffsetManager;
use crate::share::describe::initialized_partitions;

/// A group at one point in time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupSummary {
    /// Its id.
    pub group_id: String,
    /// Its type: `classic`, `consumer` or `share`.
    pub kind: &'static str,
    /// Kafka's name of its state.
    pub state: String,
    /// The number of members.
    pub members: usize,
    /// Why it has rebalanced last, and when, in milliseconds since 1970. `None` if it has not since it was loaded.
    pub last_rebalance: Option<(&'static str, i64)>,
    /// The committed offsets, by topic and partition.
    pub offsets: Vec<(TopicName, i32, i64)>,
    /// The initialized partitions of a share group, whose offsets the share coordinator has.
    pub share_partitions: Vec<(TopicId, i32)>,
}

pub(crate) fn summarize(groups: &Groups, offsets: &OffsetManager, cluster: &dyn ClusterView) -> Vec<GroupSummary> {
    let summary = |group: &Group| {
        let offsets = offsets.of_existing_topics(group.id(), cluster).flat_map(|(topic, partitions)| {
            partitions.into_iter().map(|(partition, committed)| (topic.clone(), partition, committed.offset))
        });
        GroupSummary {
            group_id: group.id().as_ref().to_owned(),
            kind: group.group_type(),
            state: group.state(),
            members: group.member_count(),
            last_rebalance: group.last_rebalance(),
            offsets: offsets.collect(),
            share_partitions: initialized_partitions(Some(group))
                .into_iter()
                .map(|(id, index)| (id, index.0))
                .collect(),
        }
    };
    groups.iter().map(summary).collect()
}
