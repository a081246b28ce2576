//! Counts what the active controller in this process has decided.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use dohle_metadata::{Image, LeaderRecoveryState};
use dohle_model::{BrokerId, PartitionIndex, TopicId};
use dohle_protocol::records::metadata::MetadataRecord;

/// The decisions of a controller since its process started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DecisionStatistics {
    /// The number of committed entries.
    pub commits: u64,
    /// The sum of the times from the proposal of an entry until it was applied.
    pub commit_time: Duration,
    /// The number of leaders that may lack committed records, because no replica that has them was available.
    pub unclean_elections: u64,
    /// The number of leaders that had left the ISR, but have every committed record.
    pub elections_of_eligible: u64,
}

/// [`DecisionStatistics`] while they are counted.
#[derive(Debug, Default)]
pub(crate) struct DecisionCounts {
    commits: AtomicU64,
    commit_us: AtomicU64,
    unclean_elections: AtomicU64,
    elections_of_eligible: AtomicU64,
}

impl DecisionCounts {
    /// Counts an entry with these records, which were decided on `before`.
    pub(crate) fn committed(&self, before: &Image, records: &[MetadataRecord], took: Duration) {
        self.commits.fetch_add(1, Ordering::Relaxed);
        self.commit_us.fetch_add(
            u64::try_from(took.as_micros()).unwrap_or(u64::MAX),
            Ordering::Relaxed,
        );

        for record in records {
            let MetadataRecord::PartitionChange(change) = record else {
                continue;
            };
            if change.leader < 0 {
                continue;
            }

            if change.leader_recovery_state == LeaderRecoveryState::Recovering.code() {
                self.unclean_elections.fetch_add(1, Ordering::Relaxed);
                continue;
            }

            let topic = before.topic_by_id(TopicId(change.topic_id));
            let partition =
                topic.and_then(|topic| topic.partition(PartitionIndex(change.partition_id)));
            let leader = BrokerId(change.leader);
            if partition.is_some_and(|it| {
                !it.isr.contains(&leader) && it.eligible_leader_replicas.contains(&leader)
            }) {
                self.elections_of_eligible.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    pub(crate) fn load(&self) -> DecisionStatistics {
        DecisionStatistics {
            commits: self.commits.load(Ordering::Relaxed),
            commit_time: Duration::from_micros(self.commit_us.load(Ordering::Relaxed)),
            unclean_elections: self.unclean_elections.load(Ordering::Relaxed),
            elections_of_eligible: self.elections_of_eligible.load(Ordering::Relaxed),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use dohle_metadata::Replay;
    use dohle_protocol::records::metadata::{PartitionChangeRecord, PartitionRecord, TopicRecord};

    use super::*;

    #[test]
    fn elections_outside_the_isr_are_counted_by_their_kind() {
        let topic = TopicId(dohle_model::Uuid([1; 16]));
        let mut replay = Replay::new(Arc::default(), 1);

        let created: [MetadataRecord; 2] = [
            TopicRecord {
                name: "t".to_owned(),
                topic_id: topic.0,
            }
            .into(),
            PartitionRecord {
                topic_id: topic.0,
                partition_id: 0,
                leader_epoch: 0,
                partition_epoch: 0,
                replicas: vec![1, 2, 3],
                isr: vec![1],
                eligible_leader_replicas: Some(vec![2]),
                leader: 1,
                ..Default::default()
            }
            .into(),
        ];

        for record in &created {
            replay.apply(record).unwrap();
        }

        let change = |leader, leader_recovery_state| {
            let change = PartitionChangeRecord {
                topic_id: topic.0,
                partition_id: 0,
                leader,
                leader_recovery_state,
                ..Default::default()
            };

            change.into()
        };

        let counts = DecisionCounts::default();
        let unclean = LeaderRecoveryState::Recovering.code();
        let records = [
            change(1, -1),
            change(2, -1),
            change(3, unclean),
            change(-2, -1),
        ];

        counts.committed(replay.image(), &records, Duration::from_millis(3));

        let expected = DecisionStatistics {
            commits: 1,
            commit_time: Duration::from_millis(3),
            unclean_elections: 1,
            elections_of_eligible: 1,
        };

        assert_eq!(counts.load(), expected);
    }
}
