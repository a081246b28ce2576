//! Refuses a claim of the bucket that would hide records.
//!
//! After a claim, the leaders set aside the remote records that they lack. Those that continue a log are the cluster's
//! own if it has come back from older disks, or else a copy's. Nothing distinguishes them, so the operator has to take
//! them over or leave them out first.

use std::collections::BTreeMap;
use std::sync::Arc;

use dohle_metadata::joining::is_tiered;
use futures_util::future::try_join_all;

use super::ReplicaTask;
use crate::error::TieringError;
use crate::manifest::LocalLog;
use crate::services::{Services, TieredReplica};
use crate::store::retrying;
use crate::tails::continuation;

/// The most partitions that a refusal names.
const NAMES_MAX: usize = 10;

/// Checks the partitions that this broker leads, given its replicas.
pub(crate) async fn check_claim(
    services: &Services,
    replicas: &[Arc<TieredReplica>],
) -> Result<(), TieringError> {
    let leaders = leaders(services, replicas)?;
    // All at once, so that one pass over the tails serves them.
    let answers: Vec<_> = leaders
        .iter()
        .map(ReplicaTask::is_continued_in_bucket)
        .collect();
    let answers = try_join_all(answers).await?;

    let continued = leaders
        .iter()
        .zip(answers)
        .filter(|(_, is_continued)| *is_continued);
    let mut names: Vec<_> = continued
        .map(|(leader, _)| leader.partition.topic_partition().to_string())
        .collect();
    if names.len() > NAMES_MAX {
        let other_count = names.split_off(NAMES_MAX).len();
        names.push(format!("and {other_count} more"));
    }

    if names.is_empty() {
        Ok(())
    } else {
        Err(TieringError::LaterRecords(names.join(", ")))
    }
}

/// The replicas that lead and use the bucket. Fails if a partition has no leader that could be asked.
fn leaders(
    services: &Services,
    replicas: &[Arc<TieredReplica>],
) -> Result<Vec<ReplicaTask>, TieringError> {
    let image = services.image.load_full();
    let replicas: BTreeMap<_, _> = replicas
        .iter()
        .map(|replica| (replica.key, replica))
        .collect();

    let mut leaders = Vec::new();
    for topic in image.topics() {
        if !is_tiered(&image, &topic.name) && services.has_backup(&image, &topic.name) != Some(true)
        {
            continue;
        }

        let led_or_offline = topic
            .partitions()
            .filter(|(_, it)| it.leader.is_none_or(|id| id == services.node_id));
        for (index, _) in led_or_offline {
            let leader = replicas.get(&(topic.id, index)).and_then(|&replica| {
                let partition = replica
                    .partition
                    .upgrade()
                    .filter(|partition| partition.leader_epoch().is_some())?;

                Some(ReplicaTask {
                    replica: Arc::clone(replica),
                    partition,
                })
            });

            leaders.push(
                leader.ok_or_else(|| TieringError::Offline(format!("{}-{index}", topic.name)))?,
            );
        }
    }

    Ok(leaders)
}

impl ReplicaTask {
    /// Whether tails or segments share the history of all of this log, and have later records.
    async fn is_continued_in_bucket(&self) -> Result<bool, TieringError> {
        // Its leader neither continues after its backup, nor sets that aside.
        if self.replica.is_left_out(&self.partition) {
            return Ok(false);
        }

        let services = &self.replica.services;
        let remote = self.replica.remote()?;

        let end = self.log_end();
        let tails = services
            .tail_requests
            .gather(self.replica.key, end.offset)
            .await?;
        if !continuation(&tails, end).is_empty() {
            return Ok(true);
        }
        drop(tails);

        let _permit = services.manifests.acquire().await;

        match retrying(|| remote.manifest()).await {
            Ok(Some((manifest, _))) if manifest.is_backup => Ok(manifest.is_longer_backup(end)),
            Ok(Some((manifest, _))) => {
                Ok(manifest.continues(&LocalLog::of(self.partition.reader())))
            }
            Err(error) if !error.is_damage() => Err(error),
            // No leader replaces a damaged manifest.
            Ok(None) | Err(_) => Ok(false),
        }
    }
}
