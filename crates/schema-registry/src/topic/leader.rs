//! Notices a broker that has lost touch with the controller. It goes on naming itself as the topic's leader, and says
//! that there is nothing new.

use std::convert::Infallible;
use std::time::Duration;

use dohle_client::{ClientError, Route};
use dohle_protocol::messages::MetadataRequest;
use dohle_protocol::messages::metadata_request::MetadataRequestTopic;
use dohle_protocol::messages::metadata_response::MetadataResponsePartition;
use tokio::time::sleep;

use super::Topic;

/// The pause between two comparisons, and the time that a broker has to answer.
const INTERVAL: Duration = Duration::from_secs(2);

impl Topic {
    /// Turns to a replica that knows a later leader than the broker that is usually asked.
    pub(crate) async fn watch_leader(&self) -> Infallible {
        loop {
            sleep(INTERVAL).await;
            // The follower reports failures.
            let Ok(Some(usual)) = self.partition_at(Route::Any).await else { continue };
            for &id in usual.replica_nodes.iter().filter(|id| **id != usual.leader_id) {
                if matches!(self.partition_at(Route::Node(id)).await, Ok(Some(it)) if it.leader_epoch > usual.leader_epoch)
                {
                    self.cluster.turn_to(id);
                }
            }
        }
    }

    /// `None` if the topic does not exist.
    async fn partition_at(&self, route: Route) -> Result<Option<MetadataResponsePartition>, ClientError> {
        let request = MetadataRequest {
            topics: Some(vec![MetadataRequestTopic { name: Some(self.name.clone()), ..Default::default() }]),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let metadata =
            self.cluster.without_retries().operation_within("metadata", INTERVAL).call(route, &request).await?;
        Ok(metadata.topics.into_iter().flat_map(|topic| topic.partitions).next())
    }
}
