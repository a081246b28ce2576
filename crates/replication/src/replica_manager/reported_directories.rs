//! The log directory that this broker reports to the controller for each of its replicas (KIP-858).
//!
//! The controller knows the directory of a new replica only if the broker has a single one. Otherwise the broker
//! chooses, and reports its choice, and later moves. The report is also how a broker withdraws a single replica that it
//! cannot serve, so that the controller removes it from the ISR at once, and another one leads:
//!
//! - A replica without its files is in [`DirectoryId::LOST`].
//! - A replica without room for records is in a directory that the broker does not have, which the controller mistakes
//!   for an offline one. Unlike a lost one, it keeps the records that it has, and remains eligible. So is a replica of
//!   a tiered topic on a broker without a bucket, and a damaged one that is being copied again.
//! - A damaged leader reports that directory, too, if a healthy replica is in sync. It joins the ISR again, but is not
//!   elected until it is repaired.
//! - A last leader that has lost records stays in [`DirectoryId::LOST`] for as long as the
//!   [table of completeness](crate::completeness) lets it wait.
//!
//! Otherwise, a replica is withdrawn only while others are in sync. The last one can still serve what it has.

use std::collections::BTreeSet;

use dohle_metadata::{Image, PartitionImage};
use dohle_model::{BrokerId, DirectoryId, Offset, PartitionIndex, TopicId, Uuid};
use tokio::sync::watch;

use crate::completeness::{Conduct, Situation, conduct};
use crate::partition::Partition;
use crate::repair::can_leave_isr;
use crate::repair::waiting::wait_after_loss;
use crate::replica_manager::ReplicaManager;

/// The id that stands for a directory without room. No broker has it, and it is never reserved.
pub(crate) fn without_room(directory: DirectoryId) -> DirectoryId {
    DirectoryId(Uuid(directory.0.0.map(|byte| !byte)))
}

/// Whether a replica cannot take part in commits.
fn must_leave_isr(partition: &Partition, image: &PartitionImage) -> bool {
    let is_copied_again = partition.reader().has_unreadable_records()
        && partition.is_resyncing()
        && can_leave_isr(partition, image);
    partition.has_lost_files()
        || partition.waits_for_space()
        || partition.lacks_remote_storage()
        || is_copied_again
}

impl ReplicaManager {
    /// Reports each change after which the directories of replicas have to be compared with the metadata again, as a
    /// channel.
    #[must_use]
    pub fn directory_changes(&self) -> watch::Receiver<usize> {
        self.directory_failures()
    }

    /// The topics with partitions on this broker.
    pub fn hosted_topics(&self) -> impl Iterator<Item = TopicId> {
        self.partitions()
            .into_iter()
            .map(|partition| partition.topic_id())
    }

    /// The replicas of `topics` for which the metadata does not have the right directory, with that directory.
    #[must_use]
    pub fn misplaced(
        &self,
        topics: &BTreeSet<TopicId>,
        image: &Image,
    ) -> Vec<(DirectoryId, TopicId, PartitionIndex)> {
        let mut found = Vec::new();
        for id in topics {
            let (Some(topic), Some(hosted)) = (image.topic_by_id(*id), self.topic_by_id(*id))
            else {
                continue;
            };

            for partition in hosted.partitions() {
                let Some(placed) = topic.partition(partition.index()) else {
                    continue;
                };
                let Some(recorded) = placed.directory_of(self.node_id()) else {
                    continue;
                };

                if wait_after_loss(partition, self.node_id(), placed, image).is_some() {
                    continue;
                }

                let directory = self.reported_directory(partition, placed, image);
                // A leader may have added it again just before it learned of the report.
                let is_withdrawn = directory != partition.directory().id();
                let must_leave = is_withdrawn
                    && placed.isr.contains(&self.node_id())
                    && must_leave_isr(partition, placed);

                if recorded != directory || must_leave {
                    let reported = if self.has_lost_records(partition, recorded) {
                        DirectoryId::LOST
                    } else {
                        directory
                    };
                    found.push((reported, *id, partition.index()));
                }
            }
        }

        // Without this, the controller would mistake such a replica for one in a directory that is online.
        for (id, index, directory) in self.moved_offline() {
            let partition = image
                .topic_by_id(id)
                .and_then(|topic| topic.partition(index));
            let recorded = partition.and_then(|partition| partition.directory_of(self.node_id()));
            if topics.contains(&id) && recorded.is_some_and(|recorded| recorded != directory) {
                found.push((directory, id, index));
            }
        }

        found
    }

    /// The replicas that the start has found shortened, and that could be elected. The controller has to learn of them
    /// before this broker is unfenced. A sole replica has to lead as it is.
    #[must_use]
    pub fn shortened_replicas(&self, image: &Image) -> Vec<(TopicId, PartitionIndex)> {
        let own = self.node_id();
        let may_be_elected = |(topic, index): &(TopicId, PartitionIndex)| {
            let topic = image.topic_by_id(*topic);
            let Some(placed) = topic.and_then(|topic| topic.partition(*index)) else {
                return false;
            };

            let candidates = [
                &placed.isr,
                &placed.eligible_leader_replicas,
                &placed.last_known_elr,
            ];
            let is_candidate = candidates.iter().any(|brokers| brokers.contains(&own));
            is_candidate && placed.replicas.len() > 1
        };

        self.partitions()
            .into_iter()
            .filter(|it| conduct(it.completeness(), Situation::Starting) == Conduct::ReportsLoss)
            .map(|partition| partition.key())
            .filter(may_be_elected)
            .collect()
    }

    /// Whether the log was in a directory that this broker no longer has, and its records are gone. The controller must
    /// know before it elects this replica. If the directory only has a new id, the log is not empty.
    fn has_lost_records(&self, partition: &Partition, recorded: DirectoryId) -> bool {
        let is_known = self
            .directories()
            .iter()
            .any(|it| recorded == it.id() || recorded == without_room(it.id()));
        !recorded.is_reserved() && !is_known && partition.reader().log_end_offset() == Offset(0)
    }

    /// Whether a replica is damaged, has led, and leaves that to another one.
    fn yields_leadership(
        &self,
        partition: &Partition,
        image: &PartitionImage,
        cluster: &Image,
    ) -> bool {
        let local = self.node_id();
        let withdrawn = without_room(partition.directory().id());
        let has_led = image.leader == Some(local) || image.directory_of(local) == Some(withdrawn);

        // The other one may have yielded as well since it was asked.
        let may_lead = |id: &BrokerId| match (image.directory_of(*id), cluster.broker(*id)) {
            (Some(directory), Some(broker)) => {
                directory.is_reserved() || broker.log_directories.contains(&directory)
            }
            (None, broker) => broker.is_some(),
            (Some(_), None) => false,
        };

        has_led
            && image.leader.is_some()
            && self
                .repairs
                .better_leaders(partition, image)
                .iter()
                .any(may_lead)
    }

    /// The directory to report for a replica.
    fn reported_directory(
        &self,
        partition: &Partition,
        image: &PartitionImage,
        cluster: &Image,
    ) -> DirectoryId {
        let directory = partition.directory().id();
        if !image.isr.iter().any(|id| *id != self.node_id()) {
            return directory;
        }

        if partition.has_lost_files() {
            DirectoryId::LOST
        } else if must_leave_isr(partition, image)
            || self.yields_leadership(partition, image, cluster)
        {
            without_room(directory)
        } else {
            directory
        }
    }
}
