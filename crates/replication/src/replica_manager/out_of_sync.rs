//! Explains why replicas are not in the ISR. Nothing is recorded for this: the answers come from the state that
//! replication has anyway.
//!
//! A leader knows how far its followers are behind, and what the metadata says about their brokers. Only a follower
//! knows whether its disk or its connection holds it back. So both report a replica, and the client joins their
//! answers.

use std::time::Duration;

use dohle_metadata::{Image, PartitionImage, TopicImage};
use dohle_model::{BrokerId, DirectoryId, PartitionIndex, TopicPartition};
use dohle_protocol::OutOfSyncCause;
use tokio::time::Instant;

use crate::partition::Partition;
use crate::partition::leading::leader_state::FollowerLag;
use crate::replica_manager::ReplicaManager;
use crate::replica_manager::reported_directories::without_room;
use crate::replicating::replica_fetcher::awaits_disk;
use crate::replicating::throttle::Throttle;

/// A follower that works fetches more often than this, unless `replica.fetch.wait.max.ms` is far above its default.
const FETCH_INTERVAL_MAX: Duration = Duration::from_secs(5);

/// What this broker knows about a replica that is not in the ISR.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutOfSyncReplica {
    /// The index of the replica's partition.
    pub index: PartitionIndex,
    /// The replica's broker.
    pub broker: BrokerId,
    /// The leader of the replica's partition.
    pub leader: Option<BrokerId>,
    /// Whether a reassignment is adding the replica.
    pub is_being_added: bool,
    /// The cause, as far as this broker knows it.
    pub cause: OutOfSyncCause,
    /// The error that explains the cause. It may contain paths and addresses.
    pub detail: Option<String>,
    /// How far the replica lags. `None` unless this broker leads, and the replica has fetched from it.
    pub lag: Option<FollowerLag>,
}

impl ReplicaManager {
    /// The replicas of a topic that are out of sync: this broker's own, and those of the partitions that it leads. The
    /// live broker with the lowest id also reports those of partitions without a leader.
    #[must_use]
    pub fn out_of_sync_replicas(&self, image: &Image, topic: &TopicImage) -> Vec<OutOfSyncReplica> {
        let own = self.node_id();
        let first_live = || {
            image
                .brokers()
                .filter(|broker| !broker.fenced)
                .map(|broker| broker.id)
                .min()
        };

        let mut found = Vec::new();
        for (index, placed) in topic.partitions() {
            if placed.isr.len() >= placed.replicas.len() {
                continue;
            }

            let hosted = self
                .topic_by_id(topic.id)
                .and_then(|hosted| hosted.partition(index).cloned());
            let reports_all = placed.leader.or_else(first_live) == Some(own);
            let is_reported =
                |id: &&BrokerId| !placed.isr.contains(id) && (reports_all || **id == own);
            for &broker in placed.replicas.iter().filter(is_reported) {
                let lag = hosted.as_ref().and_then(|partition| {
                    partition.with_leader(|leader| {
                        leader.lag_of(broker, partition.reader().log_end_offset(), Instant::now())
                    })?
                });

                let (cause, detail) = match &hosted {
                    Some(partition) if broker == own => self.own_cause(partition, placed),
                    None if broker == own && self.is_opening(topic.name.as_str(), index) => {
                        (OutOfSyncCause::DiskBusy, None)
                    }
                    None if broker == own => (OutOfSyncCause::DirectoryOffline, None),
                    _ => {
                        let is_throttled = hosted
                            .as_ref()
                            .is_some_and(|it| limits(self.leader_throttle(), it));
                        let cause = cause_in_metadata(image, placed, broker)
                            .unwrap_or_else(|| cause_in_fetches(lag, is_throttled));
                        (cause, None)
                    }
                };

                let leader = placed.leader;
                let is_being_added = placed.adding_replicas.contains(&broker);
                found.push(OutOfSyncReplica {
                    index,
                    broker,
                    leader,
                    is_being_added,
                    cause,
                    detail,
                    lag,
                });
            }
        }

        found
    }

    /// This broker's replicas that are offline although their log directories work. The last one of an ISR stays there.
    #[must_use]
    pub fn offline_replicas(&self, image: &Image) -> Vec<TopicPartition> {
        let mut found = Vec::new();
        for hosted in image
            .topics()
            .filter_map(|topic| self.topic_by_id(topic.id))
        {
            let offline = hosted.partitions().filter(|it| it.has_lost_files());
            found.extend(offline.map(|it| it.topic_partition().clone()));
        }

        found
    }

    /// What holds this broker's own replica back.
    fn own_cause(
        &self,
        partition: &Partition,
        placed: &PartitionImage,
    ) -> (OutOfSyncCause, Option<String>) {
        if let Some(failure) = partition.directory().failure() {
            return (OutOfSyncCause::DirectoryOffline, Some(failure.to_string()));
        }
        if partition.has_lost_files() {
            return (OutOfSyncCause::FilesLost, None);
        }
        if partition.waits_for_space() {
            return (
                OutOfSyncCause::DiskFull,
                Some(partition.directory().path().display().to_string()),
            );
        }

        let Some(leader) = placed.leader else {
            return (OutOfSyncCause::NoLeader, None);
        };

        let failure = self.hosting.fetchers().lock().failure(partition, leader);
        match failure {
            Some((cause, error)) => (cause, Some(error)),
            None if partition.lags() && limits(&self.follower_throttle, partition) => {
                (OutOfSyncCause::Throttled, None)
            }
            None if partition.is_resyncing() => (
                OutOfSyncCause::CatchingUp,
                Some("it copies the compacted partition again".to_owned()),
            ),
            // The metadata would suggest a full disk.
            None if partition.reader().has_unreadable_records() => {
                (OutOfSyncCause::CatchingUp, None)
            }
            None if awaits_disk(partition) => (OutOfSyncCause::DiskBusy, None),
            None => (OutOfSyncCause::Unknown, None),
        }
    }
}

fn limits(throttle: &Throttle, partition: &Partition) -> bool {
    throttle.is_limited() && throttle.covers(partition)
}

/// What keeps the replica on `broker` out of the ISR, however well it fetches.
fn cause_in_metadata(
    image: &Image,
    placed: &PartitionImage,
    broker: BrokerId,
) -> Option<OutOfSyncCause> {
    let Some(registered) = image.broker(broker).filter(|registered| !registered.fenced) else {
        return Some(OutOfSyncCause::BrokerDown);
    };

    match placed.directory_of(broker) {
        _ if registered.in_controlled_shutdown => Some(OutOfSyncCause::BrokerShuttingDown),
        Some(DirectoryId::LOST) => Some(OutOfSyncCause::FilesLost),
        Some(directory)
            if registered
                .log_directories
                .iter()
                .any(|id| without_room(*id) == directory) =>
        {
            Some(OutOfSyncCause::DiskFull)
        }
        Some(directory)
            if !directory.is_reserved() && !registered.log_directories.contains(&directory) =>
        {
            Some(OutOfSyncCause::DirectoryOffline)
        }
        _ => placed.leader.is_none().then_some(OutOfSyncCause::NoLeader),
    }
}

/// What a leader concludes from the fetches of a follower.
fn cause_in_fetches(lag: Option<FollowerLag>, is_throttled: bool) -> OutOfSyncCause {
    match lag.filter(|lag| lag.since_fetch <= FETCH_INTERVAL_MAX) {
        None => OutOfSyncCause::NotFetching,
        Some(FollowerLag { records: 0, .. }) => OutOfSyncCause::Joining,
        Some(_) if is_throttled => OutOfSyncCause::Throttled,
        Some(_) => OutOfSyncCause::CatchingUp,
    }
}
