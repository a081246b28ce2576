//! The requests of Dohle's own that are needed during and after a disaster.

use std::collections::BTreeMap;

use dohle_model::Uuid;
use dohle_protocol::messages::restore_topic_request::{RestoredConfig, RestoredPartition};
use dohle_protocol::messages::{
    DescribeQuorumOutageRequest, DescribeStrayPartitionsRequest, RestoreTopicRequest,
};
use futures_util::future::{select_ok, try_join_all};

use super::Admin;
use crate::cluster::Route;
use crate::errors::ClientError;

/// More partitions than a controller creates at once.
const PARTITIONS_MAX: i32 = 10_001;

/// Partitions of one topic that brokers have, and that the metadata of a rebuilt quorum lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StrayTopic {
    /// The name of the topic in the names of the folders. A long one may have been cut.
    pub name: String,
    /// The id that the topic had.
    pub id: Uuid,
    /// By partition index, the brokers that have a folder, each with its size in bytes.
    pub partitions: BTreeMap<i32, BTreeMap<i32, i64>>,
}

/// Why no controller is active, in the words of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumOutage {
    /// Which voters are missing, or have no vote.
    pub cause: String,
    /// What still works, and whether to wait or to recover.
    pub advice: String,
}

impl Admin {
    /// Asks the nodes at the bootstrap addresses, which may be brokers or controllers. `None` if the first one that
    /// answers has a controller, or if none can or may say.
    pub async fn describe_quorum_outage(&self) -> Option<QuorumOutage> {
        let cluster = &self
            .cluster
            .without_retries()
            .operation("describeQuorumOutage");
        let asking = cluster.bootstrap_addresses().iter().map(|(host, port)| {
            Box::pin(async move {
                cluster
                    .open_address(host, *port)
                    .await?
                    .call(&DescribeQuorumOutageRequest::default())
                    .await
            })
        });

        // The configuration has at least one address.
        let (response, _) = select_ok(asking).await.ok()?;
        Some(QuorumOutage {
            cause: response.cause?,
            advice: response.advice,
        })
    }

    /// Asks all brokers that are alive for their stray partitions. The result is ordered by name.
    pub async fn describe_stray_topics(&self) -> Result<Vec<StrayTopic>, ClientError> {
        let cluster = &self.cluster.operation("describeStrayPartitions");
        let asking = self
            .list_node_ids()
            .await?
            .into_iter()
            .map(|id| async move {
                let response = cluster
                    .call(Route::Node(id), &DescribeStrayPartitionsRequest::default())
                    .await?;
                ClientError::check(response.error_code, response.error_message.as_deref())
                    .map(|()| (id, response.partitions))
            });

        let mut topics = BTreeMap::<_, BTreeMap<i32, BTreeMap<i32, i64>>>::new();
        for (broker, strays) in try_join_all(asking).await? {
            for stray in strays {
                let partitions = topics
                    .entry((stray.topic_name, stray.topic_id))
                    .or_default();
                partitions
                    .entry(stray.partition_index)
                    .or_default()
                    .insert(broker, stray.size_bytes);
            }
        }

        Ok(topics
            .into_iter()
            .map(|((name, id), partitions)| StrayTopic {
                name,
                id,
                partitions,
            })
            .collect())
    }

    /// Makes the topic `name` of stray partitions. One that no broker has is empty.
    pub async fn restore_topic(
        &self,
        stray: &StrayTopic,
        name: &str,
        configs: &BTreeMap<String, String>,
    ) -> Result<(), ClientError> {
        let last = stray
            .partitions
            .keys()
            .next_back()
            .map_or(-1, |last| PARTITIONS_MAX.min(*last));

        let brokers = |index| {
            stray
                .partitions
                .get(&index)
                .into_iter()
                .flat_map(BTreeMap::keys)
                .copied()
                .collect()
        };

        let configs = configs.iter().map(|(name, value)| RestoredConfig {
            name: name.clone(),
            value: value.clone(),
        });
        let request = RestoreTopicRequest {
            name: name.to_owned(),
            stray_topic_id: stray.id,
            partitions: (0..=last)
                .map(|index| RestoredPartition {
                    broker_ids: brokers(index),
                })
                .collect(),
            configs: configs.collect(),
        };

        let response = self
            .cluster
            .operation("restoreTopic")
            .call(Route::Any, &request)
            .await?;
        ClientError::check(response.error_code, response.error_message.as_deref())
    }
}
