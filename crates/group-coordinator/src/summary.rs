//! Summaries of groups, for metrics.

use dohle_model::TopicName;

use crate::group::Group;
use crate::shard::GroupShard;

/// A group at one point in time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupSummary {
    /// Its id.
    pub group_id: String,
    /// Its type: `classic` or `consumer`.
    pub kind: &'static str,
    /// Kafka's name of its state.
    pub state: String,
    /// The number of members.
    pub members: usize,
    /// Why it has rebalanced last, and when, in milliseconds since 1970. `None` if it has not since it was loaded.
    pub last_rebalance: Option<(&'static str, i64)>,
    /// The committed offsets, by topic and partition.
    pub offsets: Vec<(TopicName, i32, i64)>,
}

impl GroupShard {
    pub(crate) fn summarize(&self) -> Vec<GroupSummary> {
        self.groups.iter().map(|(id, group)| self.summarize_group(id, group)).collect()
    }

    fn summarize_group(&self, id: &str, group: &Group) -> GroupSummary {
        let offsets = self.offsets_of_existing_topics(id).flat_map(|(topic, partitions)| {
            partitions.into_iter().map(|(partition, committed)| (topic.clone(), partition, committed.offset))
        });
        GroupSummary {
            group_id: id.to_owned(),
            kind: group.group_type(),
            state: group.state(),
            members: group.member_count(),
            last_rebalance: group.last_rebalance(),
            offsets: offsets.collect(),
        }
    }
}
