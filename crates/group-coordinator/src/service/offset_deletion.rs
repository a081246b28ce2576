//! OffsetDelete, and the removal of the offsets of deleted topics.

use std::sync::Arc;
use std::time::Duration;

use dohle_coordinator_runtime::{CoordinatorError, join_all};
use dohle_model::{TopicId, TopicName, Uuid};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{OffsetDeleteRequest, OffsetDeleteResponse};
use tokio::time::sleep;

use super::{GroupCoordinator, RequestInfo};
use crate::inputs::GroupRequest;

/// The delay before another attempt to remove the offsets of deleted topics from a partition that is loading.
const DELETE_AGAIN_AFTER: Duration = Duration::from_millis(100);

impl GroupCoordinator {
    /// Removes the offsets of deleted topics and waits until the removal is committed. If a topic was created again
    /// under the same name, offsets committed for its new id are kept.
    pub async fn on_topics_deleted(&self, topics: &[(TopicName, TopicId)]) {
        if topics.is_empty() {
            return;
        }

        let topics: Arc<[(TopicName, Uuid)]> = topics
            .iter()
            .map(|(name, id)| (name.clone(), id.0))
            .collect();
        let partitions = self.0.runtime.partitions().into_iter();
        join_all(partitions.map(|partition| self.delete_offsets_of(partition, &topics))).await;
    }

    async fn delete_offsets_of(&self, partition: i32, topics: &Arc<[(TopicName, Uuid)]>) {
        loop {
            let request = |responder| GroupRequest::TopicsDeleted(Arc::clone(topics), responder);
            match self.0.runtime.request(partition, request).await {
                // The log may have offsets of these topics.
                Err(CoordinatorError::LoadInProgress) => sleep(DELETE_AGAIN_AFTER).await,
                // The next coordinator ignores them, because the topics are gone or have other ids.
                Err(error) => {
                    tracing::warn!(partition, %error, "cannot remove the offsets of deleted topics; they will expire");
                    return;
                }
                Ok(()) => return,
            }
        }
    }

    /// OffsetDelete, version 0: removes offsets of topics that no member is subscribed to.
    pub async fn offset_delete(
        &self,
        _info: &RequestInfo,
        request: OffsetDeleteRequest,
    ) -> OffsetDeleteResponse {
        let refuse = |code: ErrorCode| OffsetDeleteResponse {
            error_code: code.code(),
            ..OffsetDeleteResponse::default()
        };
        if request.group_id.is_empty() {
            return refuse(ErrorCode::InvalidGroupId);
        }

        let partition = self.partition_for(&request.group_id);
        let reply = self.0.runtime.request(partition, |responder| {
            GroupRequest::DeleteOffsets(request, responder)
        });
        reply
            .await
            .unwrap_or_else(|error| refuse(error.error_code()))
    }
}
