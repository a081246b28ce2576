//! Notices a broker that has lost touch with the controller. It goes on naming the former leader of the topic, which
//! says that there is nothing new, and it knows of no account or right that has been removed since.

use std::convert::Infallible;
use std::time::Duration;

use dohle_client::{ClientError, Route};
use dohle_protocol::messages::metadata_request::MetadataRequestTopic;
use dohle_protocol::messages::{MetadataRequest, MetadataResponse};
use tokio::time::sleep;

use super::Topic;

/// The time between two comparisons, and the time that a broker has to answer.
const INTERVAL: Duration = Duration::from_secs(2);

impl Topic {
    /// Compares the broker that is usually asked with one broker after the other, and turns to one that knows more.
    pub(crate) async fn watch_leader(&self) -> Infallible {
        let mut round = 0_usize;
        loop {
            sleep(INTERVAL).await;
            round = round.wrapping_add(1);

            // The follower reports failures.
            let Ok(mut usual) = self.metadata_at(Route::Any).await else {
                continue;
            };

            // Kafka shuffles them.
            usual.brokers.sort_by_key(|broker| broker.node_id);

            let Some(index) = round.checked_rem(usual.brokers.len()) else {
                continue;
            };

            let id = usual.brokers[index].node_id;
            let Ok(other) = self.metadata_at(Route::Node(id)).await else {
                continue;
            };

            // Each login of a caller is a new connection, which a bootstrap address may lead to a cut-off broker.
            let may_lead_astray = !self.cluster.prefers_one_of(&usual);
            if is_later(&other, &usual) || (may_lead_astray && epoch(&other) == epoch(&usual)) {
                self.cluster.turn_to(id);
            }
        }
    }

    async fn metadata_at(&self, route: Route) -> Result<MetadataResponse, ClientError> {
        let request = MetadataRequest {
            topics: Some(vec![MetadataRequestTopic {
                name: Some(self.name.clone()),
                ..Default::default()
            }]),
            allow_auto_topic_creation: false,
            ..Default::default()
        };

        self.cluster
            .without_retries()
            .operation_within("metadata", INTERVAL)
            .call(route, &request)
            .await
    }
}

/// Whether `other` has seen a broker leave, or a later leader. A broker that is cut off still lists itself, while the
/// others stop listing it, and so the registry never turns to it.
fn is_later(other: &MetadataResponse, usual: &MetadataResponse) -> bool {
    let has_left = |id| other.brokers.iter().all(|broker| broker.node_id != id);
    usual.brokers.iter().any(|broker| has_left(broker.node_id))
        || epoch(other)
            .zip(epoch(usual))
            .is_some_and(|(other, usual)| other > usual)
}

/// The leader epoch of the topic, if the broker knows it.
fn epoch(metadata: &MetadataResponse) -> Option<i32> {
    Some(metadata.topics.first()?.partitions.first()?.leader_epoch)
}
