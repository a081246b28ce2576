//! Describes why a classic group rebalances, for its history.

use std::collections::BTreeSet;

use dohle_protocol::rebalances::RebalanceReason;
use dohle_protocol::records::embedded::ConsumerProtocolSubscription;

use crate::classic::group::{ClassicGroup, GroupState};
use crate::classic::join::Join;
use crate::classic::member::Protocol;
use crate::cluster_view::ClusterView;
use crate::consumer::consumer_protocol;
use crate::rebalances::Cause;

impl Join {
    /// A cause for which the sender of the join is responsible. It has or gets the id `member_id`.
    pub(crate) fn cause(&self, reason: RebalanceReason, member_id: &str) -> Cause {
        Cause::new(reason)
            .by_member(
                member_id,
                self.instance_id.as_deref(),
                &self.client_id,
                &self.client_host,
            )
            .with_client_reason(self.reason.as_deref())
    }
}

impl ClassicGroup {
    /// A cause for which a member is responsible. If the member has not joined yet, only its id is known.
    pub(super) fn cause_of(&self, reason: RebalanceReason, member_id: &str) -> Cause {
        match self.members.get(member_id) {
            Some(it) => Cause::new(reason).by_member(
                &it.id,
                it.instance_id.as_deref(),
                &it.client_id,
                &it.client_host,
            ),
            None => Cause::new(reason).by_member(member_id, None, "", ""),
        }
    }

    /// Why a member has joined again, before the group has its new metadata. During a join phase, all members have to,
    /// so only another subscription is worth noting.
    pub(super) fn causes_of_rejoin(&self, join: &Join, cluster: &dyn ClusterView) -> Vec<Cause> {
        let cause = |reason| join.cause(reason, &join.member_id);
        let former = self
            .members
            .get(join.member_id.as_str())
            .map_or(&[][..], |member| &member.protocols);
        let is_changed = former != join.protocols.as_slice();

        if is_changed
            && self.uses_consumer_protocol()
            && let (Some(former), Some(topics)) =
                (subscription(former), subscription(&join.protocols))
            && former != topics
        {
            return vec![cause(RebalanceReason::SubscriptionChanged).with_topics(topics)];
        }

        let reason = match self.state {
            GroupState::PreparingRebalance => return Vec::new(),
            GroupState::Stable if self.is_leader(&join.member_id) => {
                RebalanceReason::LeaderRejoined
            }
            _ => RebalanceReason::MetadataChanged,
        };

        let mut causes = vec![cause(reason)];
        causes.extend(self.changes_of_topics(cluster));
        causes
    }

    /// The number of partitions of each subscribed topic, and 0 for one that does not exist.
    pub(super) fn count_partitions(&self, cluster: &dyn ClusterView) -> Vec<i32> {
        let topics = self.subscribed_topics.iter().flatten();
        topics
            .map(|name| cluster.topic(name).map_or(0, |topic| topic.partition_count))
            .collect()
    }

    /// What has happened to the subscribed topics since the generation began.
    fn changes_of_topics(&self, cluster: &dyn ClusterView) -> Vec<Cause> {
        let counts = self
            .partition_counts
            .iter()
            .copied()
            .zip(self.count_partitions(cluster));
        let changes = self
            .subscribed_topics
            .iter()
            .flatten()
            .zip(counts)
            .filter_map(|(name, counts)| {
                let reason = match counts {
                    (before, now) if before == now => return None,
                    (0, _) => RebalanceReason::TopicsCreated,
                    (_, 0) => RebalanceReason::TopicsDeleted,
                    (before, now) if before < now => RebalanceReason::TopicsGrew,
                    _ => RebalanceReason::TopicsChanged,
                };
                Some((reason, name.as_str()))
            });

        Cause::of_topics(&changes.collect::<Vec<_>>())
    }
}

fn subscription(protocols: &[Protocol]) -> Option<BTreeSet<String>> {
    let subscription: ConsumerProtocolSubscription =
        consumer_protocol::decode(&protocols.first()?.metadata)?;
    Some(subscription.topics.into_iter().collect())
}
