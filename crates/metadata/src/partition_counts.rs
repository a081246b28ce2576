//! Sums over all partitions. Replay keeps them, so that no caller has to walk the whole cluster to learn that there is
//! nothing to do.

use std::collections::BTreeMap;

use dohle_model::BrokerId;

use crate::topic_image::PartitionImage;

/// The number of partitions in an image, by their state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionCounts {
    /// All partitions.
    pub all: usize,
    /// The partitions without a leader.
    pub leaderless: usize,
    /// The partitions that their first replica does not lead, including those without a leader.
    pub imbalanced: usize,
    /// The partitions that each broker leads.
    pub leaders: BrokerCounts,
    /// The replicas of each broker.
    pub replicas: BrokerCounts,
    /// The replicas of each broker that are in an ISR, or eligible for leadership.
    pub complete_replicas: BrokerCounts,
}

/// A number for each broker. Brokers for which it is zero are missing.
pub type BrokerCounts = BTreeMap<BrokerId, usize>;

impl PartitionCounts {
    pub(crate) fn add(&mut self, partition: &PartitionImage) {
        self.change(partition, |count| *count += 1);
    }

    pub(crate) fn remove(&mut self, partition: &PartitionImage) {
        self.change(partition, |count| *count -= 1);
    }

    fn change(&mut self, partition: &PartitionImage, step: impl Fn(&mut usize)) {
        step(&mut self.all);

        if partition.leader.is_none() {
            step(&mut self.leaderless);
        }

        if partition.leader.as_ref() != partition.replicas.first() {
            step(&mut self.imbalanced);
        }

        let step_each = |counts: &mut BrokerCounts, brokers: &[BrokerId]| {
            for broker in brokers {
                let count = counts.entry(*broker).or_default();
                step(count);
                if *count == 0 {
                    counts.remove(broker);
                }
            }
        };

        step_each(&mut self.leaders, partition.leader.as_slice());
        step_each(&mut self.replicas, &partition.replicas);
        step_each(&mut self.complete_replicas, &partition.isr);
        step_each(
            &mut self.complete_replicas,
            &partition.eligible_leader_replicas,
        );
    }
}
