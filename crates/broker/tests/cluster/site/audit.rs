//! Compares what the leaders serve, and what all replicas have on their disks, with the models.

use dohle_protocol::messages::{DescribeRemoteStorageRequest, DescribeRemoteStorageResponse};
use dohle_tiering::Manifest;

use super::records::Log;
use super::{Partition, Site, until, wait_for};

impl Site<'_> {
    /// An empty one if the partition has none.
    pub(crate) async fn manifest(&self, (topic, index): Partition) -> Manifest {
        let Some(objects) = &self.objects else {
            return Manifest::default();
        };
        objects.manifest(self.topic_id(topic).await, index)
    }

    /// What a node says about its bucket, and about all topics or the partitions of one.
    pub(crate) async fn bucket_status(
        &self,
        node: u8,
        topic: Option<&str>,
    ) -> DescribeRemoteStorageResponse {
        let request = DescribeRemoteStorageRequest {
            topic_name: topic.map(str::to_owned),
        };
        until(async || self.call(node, 0, &request).await).await
    }

    /// Waits until the leader says that the bucket has all its records.
    pub(crate) async fn wait_until_uploaded(&self, partition: Partition) {
        until(async || {
            let leader = self
                .placement(partition)
                .await
                .ok()
                .and_then(|it| u8::try_from(it.leader_id).ok());
            let entries = self
                .bucket_status(leader.ok_or(None)?, Some(partition.0))
                .await
                .entries;
            let entry = entries
                .into_iter()
                .find(|entry| entry.partition_index == partition.1)
                .ok_or(None)?;

            let is_known = entry.partition_count == 1 && entry.unknown_partitions == 0;
            if is_known && entry.pending_bytes == 0 {
                Ok(())
            } else {
                Err(Some(entry))
            }
        })
        .await;
    }

    fn check_against_model(&self, place: &str, partition: Partition, log: &Log, uploaded_end: i64) {
        let place = format!("{place} of cluster {}", self.index);
        for reason in self.model(partition, |model| model.check(&place, log, uploaded_end)) {
            self.count(reason.case(), 1);
        }
    }

    /// Waits for a leader that serves all that is known, and checks its log. Faults and clients may be at work.
    pub(crate) async fn check_log(&self, partition: Partition) -> Log {
        let known_end = self.model(partition, |model| model.known_end());
        let log = until(async || {
            let log = self.read(partition).await;
            if log.end >= known_end {
                Ok(log)
            } else {
                Err(format!("{partition:?} ends at {} of {known_end}", log.end))
            }
        });

        let log = log.await;
        self.check_against_model("at the leader", partition, &log, 0);
        log
    }

    /// Checks the leader and each disk, once the faults and the clients have ended. Returns what consumers get.
    pub(crate) async fn check_replicas(&self, partition: Partition) -> Log {
        let (log, replicas) = until(async || {
            let nodes = self.wait_until_in_sync(partition).await;
            let log = self.check_log(partition).await;

            // A replaced leader may have been the only one to get a DeleteRecords request. The model checks its start.
            let stored = |node| {
                (
                    node,
                    self.stored(
                        node,
                        partition,
                        log.start.max(self.first_segment(node, partition)),
                    ),
                )
            };

            let replicas: Vec<_> = nodes.into_iter().map(stored).collect();
            match replicas.iter().find(|(_, replica)| replica.end != log.end) {
                Some((node, Log { end, .. })) => Err(format!(
                    "{partition:?} ends at {end} of {} on {node}",
                    log.end
                )),
                None => Ok((log, replicas)),
            }
        })
        .await;

        let uploaded_end = self.manifest(partition).await.offsets.end.0;
        for (node, replica) in &replicas {
            self.check_against_model(&format!("on disk {node}"), partition, replica, uploaded_end);
        }

        log
    }

    /// Waits until all nodes run. From then on, a node that fails is a violation again.
    pub(crate) async fn wait_until_running(&self) {
        let is_down = |machine: &u8| {
            let world = self.world();
            !world.is_running(*machine) || world.failure(*machine).is_some()
        };
        wait_for(
            async || self.machines().into_iter().find(is_down),
            Option::is_none,
        )
        .await;

        self.machines()
            .into_iter()
            .for_each(|machine| self.world().may_fail(machine, false));
    }
}
