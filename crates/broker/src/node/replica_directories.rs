//! Reports to the controller which log directory holds each replica of this broker. [`ReplicaManager::misplaced`]
//! decides what to report.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use dohle_metadata::Image;
use dohle_model::{BrokerEpoch, BrokerId, DirectoryId, PartitionIndex, TopicId};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::AssignReplicasToDirsRequest;
use dohle_protocol::messages::assign_replicas_to_dirs_request::{
    DirectoryData, PartitionData, TopicData,
};
use dohle_quorum::ControllerHandle;
use dohle_replication::ReplicaManager;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::sleep;

/// The largest number of replicas in one request, as in Kafka.
const REPLICAS_MAX: usize = 2250;
/// The delay before a failed report is sent again.
const RETRY: Duration = Duration::from_millis(500);

/// The topics whose replicas may be in other directories than the metadata says.
#[derive(Debug, Default)]
pub(crate) struct ReplicaDirectories {
    unchecked: Mutex<BTreeSet<TopicId>>,
    ready: Notify,
}

/// A replica, and the directory to report for it.
type DirectoryAssignment = (DirectoryId, TopicId, PartitionIndex);

impl ReplicaDirectories {
    /// Checks topics after a change of the metadata. The published image must contain the change.
    pub(crate) fn check(&self, topics: impl Iterator<Item = TopicId>) {
        let mut unchecked = self.unchecked.lock();
        unchecked.extend(topics);
        if !unchecked.is_empty() {
            self.ready.notify_one();
        }
    }

    /// Sends reports. Never returns.
    pub(crate) async fn run(
        self: Arc<Self>,
        controller: ControllerHandle,
        broker_epoch: BrokerEpoch,
        replicas: Arc<ReplicaManager>,
        image: Arc<ArcSwap<Image>>,
    ) {
        let mut changes = replicas.directory_changes();
        loop {
            tokio::select! {
                () = self.ready.notified() => {}
                // A directory has lost its room, or has room again, or a replica has lost its files.
                Ok(()) = changes.changed() => self.unchecked.lock().extend(replicas.hosted_topics()),
                moved = replicas.moved_topics() => self.unchecked.lock().extend(moved),
            }

            let topics = std::mem::take(&mut *self.unchecked.lock());
            let misplaced = replicas.misplaced(&topics, &image.load());
            for replicas_of_request in misplaced.chunks(REPLICAS_MAX) {
                let request = request(replicas.node_id(), broker_epoch, replicas_of_request);
                let error = match controller.ask(request).await {
                    // A partition that was deleted or moved away in the meantime needs no directory.
                    Ok(response) if response.error_code == ErrorCode::None.code() => continue,
                    Ok(response) => format!("{:?}", ErrorCode::from_code(response.error_code)),
                    Err(error) => error.to_string(),
                };

                tracing::debug!(
                    error,
                    "cannot report the log directories of replicas yet; retrying"
                );
                sleep(RETRY).await;
                self.check(replicas_of_request.iter().map(|(_, topic, _)| *topic));
            }
        }
    }
}

/// Tells the controller which replicas have lost synced records at their end, and waits until it knows. They would
/// otherwise be elected once this broker is unfenced, and the complete replicas would truncate their logs.
pub(crate) async fn report_shortened(
    controller: &ControllerHandle,
    broker_epoch: BrokerEpoch,
    replicas: &ReplicaManager,
    image: &Image,
) {
    let shortened = replicas.shortened_replicas(image);
    let lost: Vec<_> = shortened
        .into_iter()
        .map(|(topic, index)| (DirectoryId::LOST, topic, index))
        .collect();
    if !lost.is_empty() {
        tracing::warn!(
            count = lost.len(),
            "replicas have lost the end of their logs; where one was the last in sync, the partition has no leader until \
             all its replicas run, and in some clusters until an unclean election"
        );
    }

    for chunk in lost.chunks(REPLICAS_MAX) {
        let request = AssignReplicasToDirsRequest {
            has_lost_end: true,
            ..request(replicas.node_id(), broker_epoch, chunk)
        };

        // A controller that knows no log directories can do nothing about it.
        let final_codes = [ErrorCode::None, ErrorCode::UnsupportedVersion].map(ErrorCode::code);
        while !controller
            .ask(request.clone())
            .await
            .is_ok_and(|it| final_codes.contains(&it.error_code))
        {
            tracing::debug!("cannot report replicas that have lost records yet; retrying");
            sleep(RETRY).await;
        }
    }
}

fn request(
    broker: BrokerId,
    epoch: BrokerEpoch,
    replicas: &[DirectoryAssignment],
) -> AssignReplicasToDirsRequest {
    let mut directories: BTreeMap<DirectoryId, BTreeMap<TopicId, Vec<PartitionData>>> =
        BTreeMap::new();
    for (directory, topic, index) in replicas {
        let partitions = directories
            .entry(*directory)
            .or_default()
            .entry(*topic)
            .or_default();
        partitions.push(PartitionData {
            partition_index: index.0,
        });
    }

    let topic = |(id, partitions): (TopicId, _)| TopicData {
        topic_id: id.0,
        partitions,
    };
    let directories = directories.into_iter().map(|(id, topics)| DirectoryData {
        id: id.0,
        topics: topics.into_iter().map(topic).collect(),
    });
    let directories = directories.collect();

    AssignReplicasToDirsRequest {
        broker_id: broker.0,
        broker_epoch: epoch.0,
        directories,
        has_lost_end: false,
    }
}
