//! Asks the brokers of this cluster how far their partitions are.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dohle_metadata::Image;
use dohle_metadata::dohle_state::PartitionKey;
use dohle_model::{BrokerId, PartitionIndex, TopicId};
use dohle_protocol::messages::sync_mirror_response::PartitionProgress;
use dohle_protocol::messages::{SyncMirrorRequest, SyncMirrorResponse};
use futures_util::future::join_all;
use tokio::time::Instant;

use super::ends::{End, UnknownEnd};
use crate::DestinationError;
use crate::local_mirror::LocalMirror;

/// Why a partition is not known to have the records before an end. The text continues a sentence about it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Shortfall {
    #[error("has not been created here yet")]
    Missing,
    #[error("has failed")]
    Failed,
    #[error("no longer exists at the source")]
    Deleted,
    #[error("has no leader here that answers")]
    Leaderless,
    #[error("has no known end at the source ({0})")]
    UnknownEnd(UnknownEnd),
    #[error("is at offset {0}, while the source is at {1}")]
    Elsewhere(i64, i64),
    #[error("has not been compared with the source again yet")]
    Unconfirmed,
    #[error("has an open transaction from offset {0} on")]
    OpenTransaction(i64),
    #[error(
        "has damaged records here, which the source may still have. Wait for their repair, or delete the topic here to \
         copy it again"
    )]
    Damaged,
}

/// The answers of the leaders that an image names.
#[derive(Debug)]
pub(super) struct Progress {
    pub(super) image: Arc<Image>,
    pub(super) asked_at: Instant,
    pub(super) partitions: BTreeMap<PartitionKey, PartitionProgress>,
    /// The unfenced brokers that may not have the image, with the reasons.
    pub(super) silent: Vec<(BrokerId, DestinationError)>,
}

impl Progress {
    pub(super) async fn read(
        local: &Arc<LocalMirror>,
        image: Arc<Image>,
        topics: &[TopicId],
    ) -> Self {
        let asked_at = Instant::now();
        let brokers = unfenced_brokers(&image);
        let request = SyncMirrorRequest {
            metadata_offset: image.metadata_offset(),
            topics: topics.iter().map(|id| id.0).collect(),
            ..Default::default()
        };
        let calls: Vec<_> = brokers
            .iter()
            .map(|broker| ask(local, *broker, request.clone()))
            .collect();
        let responses = join_all(calls).await;

        let mut progress = Self {
            image,
            asked_at,
            partitions: BTreeMap::new(),
            silent: Vec::new(),
        };

        for (broker, response) in brokers.into_iter().zip(responses) {
            match response {
                Ok(response) => {
                    for reported in response.partitions {
                        progress.add(reported);
                    }
                }
                Err(reason) => progress.silent.push((broker, reason)),
            }
        }

        progress
    }

    pub(super) fn add(&mut self, reported: PartitionProgress) {
        let topic = TopicId(reported.topic_id);
        let index = PartitionIndex(reported.partition_index);
        let partition = self
            .image
            .topic_by_id(topic)
            .and_then(|topic| topic.partition(index));
        if partition.is_some_and(|partition| partition.leader_epoch.0 == reported.leader_epoch) {
            self.partitions.insert((topic, index), reported);
        }
    }

    /// Checks that a partition has committed the source's records before an end, and returns that offset.
    pub(super) fn reaches(
        &self,
        key: PartitionKey,
        end: &Result<End, UnknownEnd>,
    ) -> Result<(&PartitionProgress, i64), Shortfall> {
        self.image
            .topic_by_id(key.0)
            .and_then(|topic| topic.partition(key.1))
            .ok_or(Shortfall::Missing)?;

        if self.image.mirrors().failure(key.0, key.1).is_some() {
            return Err(Shortfall::Failed);
        }

        let reported = self.partitions.get(&key).ok_or(Shortfall::Leaderless)?;
        if reported.is_topic_deleted {
            return Err(Shortfall::Deleted);
        }

        let end = end.clone().map_err(Shortfall::UnknownEnd)?;
        if reported.mirrored_end < end.offset {
            return Err(Shortfall::Elsewhere(reported.mirrored_end, end.offset));
        }

        // Otherwise its records may be some that the source has lost and replaced.
        let confirmed_age =
            u64::try_from(reported.confirmed_age_ms).map_or(Duration::MAX, Duration::from_millis);
        if confirmed_age >= self.asked_at.saturating_duration_since(end.read_at) {
            return Err(Shortfall::Unconfirmed);
        }

        Ok((reported, end.offset))
    }
}

pub(super) fn unfenced_brokers(image: &Image) -> Vec<BrokerId> {
    image
        .brokers()
        .filter(|broker| !broker.fenced)
        .map(|broker| broker.id)
        .collect()
}

/// Sends a request to a broker, which may be this one. It answers once it has the metadata that the request names.
pub(super) async fn ask(
    local: &Arc<LocalMirror>,
    broker: BrokerId,
    request: SyncMirrorRequest,
) -> Result<SyncMirrorResponse, DestinationError> {
    let image = local.broker.image.load_full();
    let own_id = local.broker.id();
    let request = SyncMirrorRequest {
        name: local.name.clone(),
        coordinator_epoch: image.broker(own_id).map_or(-1, |own| own.epoch.0),
        ..request
    };

    let response = if broker == own_id {
        local.sync(request).await
    } else {
        local.broker.destination.sync(broker, request).await?
    };
    DestinationError::check(response.error_code, None).map(|()| response)
}
