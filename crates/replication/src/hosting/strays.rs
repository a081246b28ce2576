//! Logs that the metadata of a rebuilt quorum lacks. A start renames them as strays, and they return if the operator
//! restores their topic.

use std::collections::BTreeMap;
use std::sync::Arc;

use dohle_log::StrayPartition;
use dohle_metadata::founding::Rebuild;
use dohle_model::{PartitionIndex, TopicId};
use dohle_seams::OffloadExt;

use crate::directories::hosted_directory::HostedDirectory;
use crate::hosting::Hosting;
use crate::hosting::log_opening::{Placement, signed_metadata};

/// Stray logs by the topic id in their folder and their index, each with its log directory.
type Strays = BTreeMap<(TopicId, PartitionIndex), (Arc<HostedDirectory>, StrayPartition)>;

impl Hosting {
    /// See [`ReplicaManager::stray_partitions`](crate::ReplicaManager::stray_partitions).
    pub(crate) async fn stray_partitions(
        self: &Arc<Self>,
        rebuild: Rebuild,
    ) -> Vec<StrayPartition> {
        self.find_strays(rebuild)
            .await
            .into_values()
            .map(|(_, stray)| stray)
            .collect()
    }

    /// Finds the stray logs. A partition that has left this broker twice has two folders, of which the later one
    /// counts.
    async fn find_strays(self: &Arc<Self>, rebuild: Rebuild) -> Strays {
        let listed = self.replicas.ask_directories(None, |_, directory| {
            directory.log_directory().stray_partitions().unwrap_or_else(|error| {
                tracing::warn!(directory = %directory.path().display(), %error, "cannot list the stray partitions");
                Vec::new()
            })
        });

        let mut found = Vec::new();
        for (directory, strays) in listed.await {
            // A log with a later epoch could not continue in the epoch of the rebuild.
            let strays = strays
                .into_iter()
                .flatten()
                .filter(|it| it.latest_epoch < Some(rebuild.leader_epoch));
            found.extend(strays.map(|stray| (Arc::clone(&directory), stray)));
        }

        found.sort_by_key(|(_, stray)| (stray.latest_epoch, stray.size_bytes));
        found
            .into_iter()
            .map(|it| ((it.1.metadata.topic_id, it.1.partition.partition), it))
            .collect()
    }

    /// Gives the partitions of restored topics their stray logs, before they are opened.
    pub(crate) async fn restore_strays(self: &Arc<Self>, placements: &[Placement]) {
        let awaited = placements
            .iter()
            .find_map(|placement| placement.awaited_founding);
        let Some(founding) = awaited else {
            return;
        };
        let Some(rebuild) = founding.rebuild() else {
            return;
        };

        let mut strays = self.find_strays(rebuild).await;
        for placement in placements
            .iter()
            .filter(|placement| placement.awaited_founding.is_some())
        {
            let id = placement.topic.id;
            let topic_partition = placement.topic_partition.clone();

            // The topic has another id than the folder only if the stale metadata uses that one.
            let ids = [founding.restored_topic_id(id), id];
            let found = ids
                .iter()
                .find_map(|id| strays.remove(&(*id, topic_partition.partition)));
            let Some((directory, stray)) = found else {
                continue;
            };

            let asked = topic_partition.clone();
            let answers = self
                .replicas
                .ask_directories(None, move |_, it| it.log_directory().has_partition(&asked))
                .await;
            let may_have_log = answers
                .iter()
                .any(|(_, has_log)| !matches!(has_log, Some(Ok(false))));
            if may_have_log {
                continue;
            }

            let metadata = signed_metadata(&directory, id, placement.metadata_offset);
            let at = Arc::clone(&directory);
            let restore = move || match at.log_directory().restore(
                &stray.path,
                &topic_partition,
                &metadata,
            ) {
                Ok(()) => {
                    tracing::info!(%topic_partition, from = %stray.path.display(), "restored a stray partition")
                }
                Err(error) => {
                    tracing::error!(%topic_partition, from = %stray.path.display(), %error, "cannot restore a partition");
                    at.fail(&error);
                }
            };

            directory.pools().upkeep.run(restore).await;
        }
    }
}
