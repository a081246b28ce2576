//! The disk space that partitions take.

use std::collections::{BTreeMap, BTreeSet};

use dohle_protocol::messages::DescribeLogDirsRequest;
use dohle_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use futures_util::future::join_all;

use super::{Admin, UnansweredBrokers};
use crate::cluster::Route;
use crate::errors::ClientError;
use crate::fetcher::PartitionName;
use crate::leaders::by_topic;

/// The size of one partition, or the sum of several.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PartitionSize {
    /// The size of the largest replica.
    pub bytes: i64,
    /// The size of all replicas together.
    pub replicated_bytes: i64,
}

/// The sizes of partitions, as far as their brokers are alive.
#[derive(Clone, Debug, Default)]
pub struct PartitionSizes {
    /// The sizes, by topic and partition index.
    pub topics: BTreeMap<String, BTreeMap<i32, PartitionSize>>,
    /// The brokers whose replicas are not counted.
    pub unanswered: UnansweredBrokers,
}

impl PartitionSizes {
    /// The sum over the partitions of a topic. `None` if no broker has reported any.
    #[must_use]
    pub fn of_topic(&self, name: &str) -> Option<PartitionSize> {
        self.topics
            .get(name)?
            .values()
            .copied()
            .reduce(|sum, size| PartitionSize {
                bytes: sum.bytes + size.bytes,
                replicated_bytes: sum.replicated_bytes + size.replicated_bytes,
            })
    }
}

impl Admin {
    /// The sizes of these partitions, or of all with `None`. Asks each broker once. Needs Describe on the cluster.
    pub async fn describe_partition_sizes(
        &self,
        partitions: Option<&BTreeSet<PartitionName>>,
    ) -> Result<PartitionSizes, ClientError> {
        let topics = |partitions| {
            by_topic(partitions)
                .map(|(topic, partitions)| DescribableLogDirTopic { topic, partitions })
        };
        let request = &DescribeLogDirsRequest {
            topics: partitions.map(|it| topics(it).collect()),
            ..Default::default()
        };

        let brokers = self.list_node_ids().await?;
        let cluster = &self.cluster.without_retries().operation("describeLogDirs");
        let calls = brokers.into_iter().map(|id| async move {
            (
                id,
                cluster
                    .ask(Route::Node(id), request, |it| {
                        ClientError::check(it.error_code, None)
                    })
                    .await,
            )
        });

        let mut sizes = PartitionSizes::default();
        for (broker, response) in join_all(calls).await {
            let directories = match response {
                Ok(response) => response.results,
                Err(error) if error.is_authorization_failure() => return Err(error),
                Err(error) => {
                    sizes.unanswered.push((broker, error));
                    continue;
                }
            };

            for topic in directories
                .into_iter()
                .flat_map(|directory| directory.topics)
            {
                let partitions = sizes.topics.entry(topic.name).or_default();
                for replica in topic
                    .partitions
                    .iter()
                    .filter(|replica| !replica.is_future_key)
                {
                    let size = partitions.entry(replica.partition_index).or_default();
                    size.bytes = size.bytes.max(replica.partition_size);
                    size.replicated_bytes += replica.partition_size.max(0);
                }
            }
        }

        Ok(sizes)
    }
}
