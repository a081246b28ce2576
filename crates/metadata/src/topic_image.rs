//! A topic and its partitions.

use dohle_model::{
    BrokerId, DirectoryId, LeaderEpoch, PartitionEpoch, PartitionIndex, TopicId, TopicName,
};
use rpds::RedBlackTreeMapSync;

/// Whether a partition's leader was elected cleanly.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LeaderRecoveryState {
    /// The leader has every committed record.
    #[default]
    Recovered,
    /// The leader was elected from outside the ISR and has not recovered yet (KIP-704).
    Recovering,
}

impl LeaderRecoveryState {
    /// Converts Kafka's code. Returns `None` if it is unknown.
    #[must_use]
    pub fn from_code(code: i8) -> Option<Self> {
        match code {
            0 => Some(Self::Recovered),
            1 => Some(Self::Recovering),
            _ => None,
        }
    }

    /// Kafka's code for this state.
    #[must_use]
    pub fn code(self) -> i8 {
        match self {
            Self::Recovered => 0,
            Self::Recovering => 1,
        }
    }
}

/// A partition: its replicas and its leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionImage {
    /// The brokers that host the partition, the preferred leader first. Never empty.
    pub replicas: Vec<BrokerId>,
    /// The log directory of each replica, in the order of `replicas` (KIP-858).
    pub directories: Vec<DirectoryId>,
    /// The in-sync replicas. Empty only if the feature `eligible.leader.replicas.version` is on; without it, the last
    /// remaining one stays in the ISR even while it is fenced.
    pub isr: Vec<BrokerId>,
    /// The replicas that a reassignment is removing.
    pub removing_replicas: Vec<BrokerId>,
    /// The replicas that a reassignment is adding.
    pub adding_replicas: Vec<BrokerId>,
    /// The leader, or `None` while no in-sync replica is live.
    pub leader: Option<BrokerId>,
    /// Whether the leader still has to recover.
    pub leader_recovery_state: LeaderRecoveryState,
    /// The leader epoch, incremented at every election.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch, incremented at every change of the partition.
    pub partition_epoch: PartitionEpoch,
    /// Replicas outside the ISR that have every committed record, and lead if the ISR is empty (KIP-966).
    pub eligible_leader_replicas: Vec<BrokerId>,
    /// The last leader, while there is none (KIP-966). It leads again if no replica is known to have every record.
    pub last_known_elr: Vec<BrokerId>,
}

impl PartitionImage {
    /// The log directory of the replica on `broker`, or `None` if it has no replica.
    #[must_use]
    pub fn directory_of(&self, broker: BrokerId) -> Option<DirectoryId> {
        let at = self
            .replicas
            .iter()
            .position(|replica| *replica == broker)?;
        self.directories.get(at).copied()
    }
}

/// A topic.
#[derive(Clone, Debug, PartialEq)]
pub struct TopicImage {
    /// The topic's id.
    pub id: TopicId,
    /// The topic's name.
    pub name: TopicName,
    pub(crate) partitions: RedBlackTreeMapSync<PartitionIndex, PartitionImage>,
}

impl TopicImage {
    /// The number of partitions.
    #[must_use]
    pub fn partition_count(&self) -> usize {
        self.partitions.size()
    }

    /// Finds a partition by index.
    #[must_use]
    pub fn partition(&self, index: PartitionIndex) -> Option<&PartitionImage> {
        self.partitions.get(&index)
    }

    /// The partitions, ordered by index.
    pub fn partitions(&self) -> impl Iterator<Item = (PartitionIndex, &PartitionImage)> {
        self.partitions
            .iter()
            .map(|(index, partition)| (*index, partition))
    }
}
