//! The assignors that compute the target of a group.

mod range;
#[cfg(test)]
mod tests;
mod uniform;

use std::collections::{BTreeMap, BTreeSet};

use dohle_model::TopicId;

use super::group::ConsumerGroup;
use crate::cluster_view::ClusterView;
use crate::modern::partitions::Partitions;

/// A server-side assignor (`group.consumer.assignors`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Assignor {
    /// Evens out the numbers of partitions, and moves as few as possible.
    Uniform,
    /// Gives a member the partitions with the same numbers of all topics.
    Range,
}

/// A member as an assignor sees it.
struct MemberSpec<'a> {
    instance_id: Option<&'a str>,
    previous: &'a Partitions,
}

/// Topics with the same subscribers. Most groups have one pool.
struct TopicPool {
    /// The id and the number of partitions of each topic.
    topics: Vec<(TopicId, i32)>,
    /// The indexes of the subscribing members, ascending. Never empty.
    subscribers: Vec<usize>,
}

impl Assignor {
    /// The name by which members ask for the assignor.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    /// The assignor with this name, if there is one.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        [Self::Uniform, Self::Range]
            .into_iter()
            .find(|assignor| assignor.name() == name)
    }

    /// The assignor that most members ask for. Of several, the first in `configured` wins.
    pub(crate) fn elected(configured: &[Self], group: &ConsumerGroup) -> Self {
        let votes = |assignor: &Self| {
            group
                .members
                .values()
                .filter(|member| member.server_assignor.as_deref() == Some(assignor.name()))
                .count()
        };

        // `max_by_key` returns the last of several maximums.
        configured
            .iter()
            .copied()
            .rev()
            .max_by_key(votes)
            .unwrap_or(Self::Uniform)
    }

    /// The new target of each member, in the order of their ids.
    pub(crate) fn assign(
        self,
        group: &ConsumerGroup,
        cluster: &dyn ClusterView,
    ) -> Vec<Partitions> {
        let members: Vec<_> = (group.members.iter())
            .map(|(id, member)| MemberSpec {
                instance_id: member.instance_id.as_deref(),
                previous: group.target(id),
            })
            .collect();

        let pools = pools(group, cluster);
        match self {
            Self::Uniform => uniform::assign(&members, &pools),
            Self::Range => range::assign(&members, &pools),
        }
    }
}

/// Groups the subscribed topics into pools.
///
/// Members with equal subscriptions form a cohort, so that each subscription is looked at once.
fn pools(group: &ConsumerGroup, cluster: &dyn ClusterView) -> Vec<TopicPool> {
    let mut cohorts = BTreeMap::<_, Vec<usize>>::new();
    for (index, member) in group.members.values().enumerate() {
        cohorts
            .entry(group.subscription(member))
            .or_default()
            .push(index);
    }

    let mut cohorts_of_topic = BTreeMap::<&str, BTreeSet<usize>>::new();
    for (cohort, subscription) in cohorts.keys().enumerate() {
        for name in subscription.iter().copied().flatten() {
            cohorts_of_topic.entry(name).or_default().insert(cohort);
        }
    }

    let mut topics_of_cohorts = BTreeMap::<_, Vec<_>>::new();
    for (name, cohorts) in cohorts_of_topic {
        if let Some(topic) = cluster.topic(name) {
            topics_of_cohorts
                .entry(cohorts)
                .or_default()
                .push((topic.id, topic.partition_count));
        }
    }

    let members: Vec<_> = cohorts.values().collect();
    let pools = topics_of_cohorts.into_iter().map(|(cohorts, topics)| {
        let mut subscribers: Vec<usize> = cohorts
            .into_iter()
            .flat_map(|cohort| members[cohort])
            .copied()
            .collect();
        subscribers.sort_unstable();
        TopicPool {
            topics,
            subscribers,
        }
    });
    pools.collect()
}
