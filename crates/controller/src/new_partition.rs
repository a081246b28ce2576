//! A partition to be created: its replicas, and which of them are live.

use dohle_metadata::Image;
use dohle_model::{BrokerId, DirectoryId, LeaderEpoch, TopicId, Uuid};
use dohle_protocol::ErrorCode;
use dohle_protocol::records::metadata::PartitionRecord;

use crate::decision::{ApiError, Context};

/// The replicas of a new partition, and the live ones among them. Neither list is empty.
pub(crate) struct NewPartition {
    replicas: Vec<BrokerId>,
    isr: Vec<BrokerId>,
}

impl NewPartition {
    /// Returns `None` if no replica is live.
    pub(crate) fn new(context: &Context<'_>, replicas: Vec<BrokerId>) -> Option<Self> {
        let isr: Vec<BrokerId> = replicas
            .iter()
            .copied()
            .filter(|id| context.image.is_active(*id))
            .collect();
        (!isr.is_empty()).then_some(Self { replicas, isr })
    }

    /// The number of replicas.
    pub(crate) fn replication_factor(&self) -> usize {
        self.replicas.len()
    }

    /// The record that creates the partition with index `index` in a topic. The index must be less than 2^31.
    pub(crate) fn record(
        &self,
        context: &Context<'_>,
        topic_id: Uuid,
        index: usize,
    ) -> PartitionRecord {
        let ids = |brokers: &[BrokerId]| brokers.iter().map(|id| id.0).collect::<Vec<_>>();
        PartitionRecord {
            partition_id: i32::try_from(index)
                .expect("the number of partitions per request is limited"),
            topic_id,
            replicas: ids(&self.replicas),
            isr: ids(&self.isr),
            leader: self.isr[0].0,
            leader_epoch: first_leader_epoch(context.image, TopicId(topic_id)).0,
            partition_epoch: 0,
            directories: self
                .replicas
                .iter()
                .map(|id| default_directory(context.image, *id).0)
                .collect(),
            ..Default::default()
        }
    }
}

/// The leader epoch in which a new partition of this topic begins.
fn first_leader_epoch(image: &Image, topic_id: TopicId) -> LeaderEpoch {
    // Lower epochs belong to the source, even after the stop: a reversal distinguishes the records by that.
    let of_mirror = image
        .mirrors()
        .topic(topic_id)
        .map(|topic| topic.base_epoch);

    // The partition may have existed before, and the bucket may have its records of any earlier epoch.
    let of_rebuild = image
        .topic_by_id(topic_id)
        .and_then(|topic| image.rebuild_after(topic))
        .map(|rebuild| LeaderEpoch(rebuild.leader_epoch.0 + 1));

    of_mirror.max(of_rebuild).unwrap_or(LeaderEpoch(0))
}

/// The log directory for a new replica: the broker's only one, or a placeholder that lets the broker choose.
pub(crate) fn default_directory(image: &Image, broker: BrokerId) -> DirectoryId {
    let directories = image
        .broker(broker)
        .map(|broker| broker.log_directories.as_slice());
    match directories {
        Some([only]) => *only,
        Some([]) | None => DirectoryId::MIGRATING,
        Some(_) => DirectoryId::UNASSIGNED,
    }
}

/// Checks a manual assignment of replicas to a partition. `replication_factor` is the number of replicas of the topic's
/// other partitions, if there are any.
///
/// # Errors
/// INVALID_REPLICA_ASSIGNMENT, with Kafka's message.
pub(crate) fn check_replicas(
    image: &Image,
    replicas: &[BrokerId],
    replication_factor: Option<usize>,
) -> Result<(), ApiError> {
    let refuse = |message: String| Err(ApiError::new(ErrorCode::InvalidReplicaAssignment, message));

    if replicas.is_empty() {
        return refuse(
            "The manual partition assignment includes an empty replica list.".to_owned(),
        );
    }

    let mut sorted = replicas.to_vec();
    sorted.sort_unstable();

    let mut previous = None;
    for id in sorted {
        let unusable = match image.broker(id) {
            None => Some("no such broker is registered"),
            Some(broker) if broker.is_cordoned() => Some("all its log directories are cordoned"),
            Some(_) => None,
        };
        if let Some(reason) = unusable {
            return refuse(format!(
                "The manual partition assignment includes broker {id}, but {reason}."
            ));
        }

        if previous == Some(id) {
            return refuse(format!(
                "The manual partition assignment includes the broker {id} more than once."
            ));
        }

        previous = Some(id);
    }

    match replication_factor {
        Some(expected) if expected != replicas.len() => refuse(format!(
            "The manual partition assignment includes a partition with {} replica(s), but this is not consistent with \
             previous partitions, which have {expected} replica(s).",
            replicas.len()
        )),
        _ => Ok(()),
    }
}
