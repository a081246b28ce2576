//! Topics and their partitions.

use std::collections::BTreeMap;

use dohle_model::Uuid;
use dohle_protocol::messages::create_partitions_request::{
    CreatePartitionsAssignment, CreatePartitionsTopic,
};
use dohle_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use dohle_protocol::messages::delete_topics_request::DeleteTopicState;
use dohle_protocol::messages::describe_topic_partitions_request::{Cursor, TopicRequest};
use dohle_protocol::messages::{
    CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest,
    DescribeTopicPartitionsRequest, MetadataResponse,
};
use dohle_protocol::{DecodeError, ErrorCode};

use super::{Admin, Execution, PartitionReassignment, Results, only};
use crate::cluster::Route;
use crate::errors::ClientError;
use crate::fetcher::PartitionName;
use crate::scatter::results_for;

/// The partitions to ask for at a time if all are wanted. Brokers reduce that to `max.request.partition.size.limit`.
const PAGE_SIZE: i32 = 10_000;

/// The brokers of each partition. The first one is its preferred leader.
pub type Replicas = BTreeMap<PartitionName, Vec<i32>>;

/// A topic to create.
#[derive(Clone, Debug, Default)]
pub struct NewTopic {
    /// The name of the topic.
    pub name: String,
    /// The number of partitions. `None` leaves it to the cluster, or to `assignment`.
    pub partitions: Option<i32>,
    /// The number of replicas of each partition. `None` leaves it to the cluster, or to `assignment`.
    pub replication_factor: Option<i16>,
    /// The brokers of each partition. If it is empty, the controller chooses them.
    pub assignment: Vec<Vec<i32>>,
    /// The names and values of the topic's settings.
    pub configs: Vec<(String, String)>,
}

/// Partitions to add to a topic.
#[derive(Clone, Debug)]
pub struct NewPartitions {
    /// The number of partitions afterwards.
    pub total_count: i32,
    /// The brokers of each new partition. Without them, the controller chooses.
    pub assignment: Option<Vec<Vec<i32>>>,
}

/// A topic with its partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicDescription {
    /// The id, which is zero in old clusters.
    pub id: Uuid,
    /// Whether the topic belongs to a coordinator, as `__consumer_offsets` does.
    pub is_internal: bool,
    /// The partitions, ordered by index.
    pub partitions: Vec<PartitionInfo>,
}

/// The leader and the replicas of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionInfo {
    /// The index of the partition.
    pub index: i32,
    /// The broker that leads the partition.
    pub leader: Option<i32>,
    /// The brokers that have the partition, the preferred leader first.
    pub replicas: Vec<i32>,
    /// The in-sync replicas.
    pub isr: Vec<i32>,
    /// The eligible leader replicas and the last known ones (KIP-966). Only [`Admin::describe_topic_partitions`]
    /// is sure to report them.
    pub eligible: Option<(Vec<i32>, Vec<i32>)>,
}

impl PartitionInfo {
    /// The number of replicas, without those that its reassignment is adding.
    #[must_use]
    pub fn replication_factor(&self, reassignment: Option<&PartitionReassignment>) -> usize {
        // The reassignment may have begun or ended since the partition was described.
        let is_reflected = |it: &&PartitionReassignment| {
            self.replicas
                .iter()
                .any(|id| it.adding_replicas.contains(id) || it.removing_replicas.contains(id))
        };

        let before =
            |it: &PartitionReassignment| it.replicas.len().saturating_sub(it.adding_replicas.len());
        reassignment
            .filter(is_reflected)
            .map_or(self.replicas.len(), before)
    }
}

impl Admin {
    /// All topics that the client may describe.
    pub async fn list_topics(&self) -> Result<BTreeMap<String, TopicDescription>, ClientError> {
        match self.cluster.operation("listTopics").metadata(None).await {
            Ok(metadata) => Ok(descriptions(metadata)
                .map(|(name, _, topic)| (name, topic))
                .collect()),
            // With three replicas, from about 140,000 partitions on.
            Err(ClientError::Malformed(DecodeError::Elements)) => {
                let topics = self.read_pages(&[], PAGE_SIZE).await?;
                topics
                    .into_iter()
                    .map(|(name, topic)| Ok((name, topic?)))
                    .collect()
            }
            Err(error) => Err(error),
        }
    }

    /// The number of a topic's partitions that have no leader. For an internal topic, that many coordinators are
    /// missing from lists of groups or transactions, without an error. It is zero if the topic does not exist, or
    /// cannot be described.
    pub async fn count_leaderless_partitions(&self, topic: &str) -> usize {
        let described = only(self.describe_topics(&[topic.to_owned()]).await);
        described.map_or(0, |it| {
            it.partitions
                .iter()
                .filter(|partition| partition.leader.is_none())
                .count()
        })
    }

    /// Describes topics. It never creates one.
    pub async fn describe_topics(&self, names: &[String]) -> Results<String, TopicDescription> {
        let described = self
            .cluster
            .operation("describeTopics")
            .metadata(Some(names))
            .await
            .map(|metadata| {
                descriptions(metadata)
                    .map(|(name, code, it)| (name, ClientError::check(code, None).map(|()| it)))
                    .collect()
            });

        results_for(names.to_vec(), described)
    }

    /// Like [`describe_topics`](Self::describe_topics), with the eligible leader replicas if the broker knows them.
    /// Sends a request for each `page_size` partitions; brokers reduce that to their
    /// `max.request.partition.size.limit`.
    pub async fn describe_topic_partitions(
        &self,
        names: &[String],
        page_size: i32,
    ) -> Results<String, TopicDescription> {
        if names.is_empty() {
            return Results::new();
        }

        match self.read_pages(names, page_size).await {
            // Before Kafka 3.8.
            Err(ClientError::Unsupported(_)) => self.describe_topics(names).await,
            described => results_for(names.to_vec(), described),
        }
    }

    /// Describes topics page by page. Without any names, it describes all topics.
    async fn read_pages(
        &self,
        names: &[String],
        page_size: i32,
    ) -> Result<Results<String, TopicDescription>, ClientError> {
        let cluster = self.cluster.operation("describeTopics");
        let mut topics = Results::new();
        let mut request = DescribeTopicPartitionsRequest {
            topics: names
                .iter()
                .map(|name| TopicRequest { name: name.clone() })
                .collect(),
            response_partition_limit: page_size,
            cursor: None,
        };

        while names.is_empty() || !request.topics.is_empty() {
            let page = cluster.call(Route::Any, &request).await?;
            for topic in page.topics {
                let empty = TopicDescription {
                    id: topic.topic_id,
                    is_internal: topic.is_internal,
                    partitions: vec![],
                };
                let result = topics
                    .entry(topic.name.unwrap_or_default())
                    .or_insert(Ok(empty));

                if let Err(error) = ClientError::check(topic.error_code, None) {
                    *result = Err(error);
                }

                let Ok(description) = result else { continue };
                description
                    .partitions
                    .extend(topic.partitions.into_iter().map(|it| PartitionInfo {
                        index: it.partition_index,
                        leader: Some(it.leader_id).filter(|id| *id >= 0),
                        replicas: it.replica_nodes,
                        isr: it.isr_nodes,
                        eligible: Some((
                            it.eligible_leader_replicas.unwrap_or_default(),
                            it.last_known_elr.unwrap_or_default(),
                        )),
                    }));

                description
                    .partitions
                    .sort_by_key(|partition| partition.index);
            }

            let Some(next) = page.next_cursor else { break };
            request.topics.retain(|topic| topic.name >= next.topic_name);
            request.cursor = Some(Cursor {
                topic_name: next.topic_name,
                partition_index: next.partition_index,
            });
        }

        Ok(topics)
    }

    /// The replicas of all partitions of these topics. Topics that do not exist have none.
    pub async fn list_replicas(&self, topics: &[String]) -> Result<Replicas, ClientError> {
        let mut replicas = Replicas::new();
        for (name, described) in self.describe_topics(topics).await {
            match described {
                Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {}
                topic => replicas.extend(
                    topic?
                        .partitions
                        .into_iter()
                        .map(|it| ((name.clone(), it.index), it.replicas)),
                ),
            }
        }

        Ok(replicas)
    }

    /// Creates topics.
    pub async fn create_topics(
        &self,
        topics: &[NewTopic],
        execution: Execution,
    ) -> Results<String, ()> {
        let cluster = self.cluster.operation("createTopics");
        let request = CreateTopicsRequest {
            topics: topics.iter().cloned().map(creatable).collect(),
            timeout_ms: cluster.remaining_ms(),
            validate_only: execution == Execution::ValidateOnly,
        };
        let created = cluster.call(Route::Any, &request).await.map(|created| {
            let results = created.topics.into_iter();
            results
                .map(|it| {
                    (
                        it.name,
                        ClientError::check(it.error_code, it.error_message.as_deref()),
                    )
                })
                .collect()
        });

        results_for(topics.iter().map(|topic| topic.name.clone()), created)
    }

    /// Adds partitions to topics.
    pub async fn create_partitions(
        &self,
        topics: &BTreeMap<String, NewPartitions>,
        execution: Execution,
    ) -> Results<String, ()> {
        let cluster = self.cluster.operation("createPartitions");
        let assignment = |broker_ids| CreatePartitionsAssignment { broker_ids };
        let grown = topics
            .clone()
            .into_iter()
            .map(|(name, new)| CreatePartitionsTopic {
                name,
                count: new.total_count,
                assignments: new
                    .assignment
                    .map(|partitions| partitions.into_iter().map(assignment).collect()),
            });

        let request = CreatePartitionsRequest {
            topics: grown.collect(),
            timeout_ms: cluster.remaining_ms(),
            validate_only: execution == Execution::ValidateOnly,
        };
        let created = cluster.call(Route::Any, &request).await.map(|created| {
            let results = created.results.into_iter();
            results
                .map(|it| {
                    (
                        it.name,
                        ClientError::check(it.error_code, it.error_message.as_deref()),
                    )
                })
                .collect()
        });

        results_for(topics.keys().cloned(), created)
    }

    /// Deletes topics.
    pub async fn delete_topics(&self, names: &[String]) -> Results<String, ()> {
        let cluster = self.cluster.operation("deleteTopics");
        let request = DeleteTopicsRequest {
            topics: names
                .iter()
                .map(|it| DeleteTopicState {
                    name: Some(it.clone()),
                    topic_id: Uuid::ZERO,
                })
                .collect(),
            topic_names: names.to_vec(),
            timeout_ms: cluster.remaining_ms(),
        };

        let deleted = cluster.call(Route::Any, &request).await.map(|deleted| {
            let results = deleted.responses.into_iter();
            results
                .map(|it| {
                    (
                        it.name.unwrap_or_default(),
                        ClientError::check(it.error_code, it.error_message.as_deref()),
                    )
                })
                .collect()
        });

        results_for(names.to_vec(), deleted)
    }
}

/// The name, the error code and the description of each topic.
fn descriptions(
    metadata: MetadataResponse,
) -> impl Iterator<Item = (String, i16, TopicDescription)> {
    metadata.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().map(|it| PartitionInfo {
            index: it.partition_index,
            leader: Some(it.leader_id).filter(|id| *id >= 0),
            replicas: it.replica_nodes,
            isr: it.isr_nodes,
            eligible: None,
        });

        let mut partitions: Vec<_> = partitions.collect();
        partitions.sort_by_key(|partition| partition.index);

        let description = TopicDescription {
            id: topic.topic_id,
            is_internal: topic.is_internal,
            partitions,
        };

        (
            topic.name.unwrap_or_default(),
            topic.error_code,
            description,
        )
    })
}

fn creatable(topic: NewTopic) -> CreatableTopic {
    let assignments = (0..).zip(topic.assignment);

    let configs = topic
        .configs
        .into_iter()
        .map(|(name, value)| CreatableTopicConfig {
            name,
            value: Some(value),
        });

    CreatableTopic {
        name: topic.name,
        num_partitions: topic.partitions.unwrap_or(-1),
        replication_factor: topic.replication_factor.unwrap_or(-1),
        assignments: assignments
            .map(|(partition_index, broker_ids)| CreatableReplicaAssignment {
                partition_index,
                broker_ids,
            })
            .collect(),
        configs: configs.collect(),
    }
}

#[cfg(test)]
mod tests {
    use dohle_protocol::ApiKey;
    use dohle_protocol::messages::describe_topic_partitions_response::{
        self as page, DescribeTopicPartitionsResponsePartition,
        DescribeTopicPartitionsResponseTopic,
    };
    use dohle_protocol::messages::metadata_response::{
        MetadataResponsePartition, MetadataResponseTopic,
    };
    use dohle_protocol::messages::{DescribeTopicPartitionsResponse, MetadataRequest};
    use dohle_protocol::wire::ARRAY_ELEMENTS_MAX;

    use super::*;
    use crate::Cluster;
    use crate::scripted_broker::ScriptedBroker;

    #[tokio::test]
    async fn topics_that_are_too_many_for_one_response_are_listed_in_pages() {
        let mut broker = ScriptedBroker::start().await;
        let admin = Admin::new(Cluster::new(&broker.properties(""), "test", |_| {}).unwrap());

        let answering = async {
            let all = loop {
                match broker.next(ApiKey::Metadata).await {
                    exchange if exchange.request::<MetadataRequest>().topics.is_none() => {
                        break exchange;
                    }
                    other => broker.answer(other),
                }
            };

            let huge = MetadataResponsePartition {
                replica_nodes: vec![1; ARRAY_ELEMENTS_MAX],
                ..Default::default()
            };
            let topics = vec![MetadataResponseTopic {
                partitions: vec![huge],
                ..Default::default()
            }];
            all.answer(&MetadataResponse {
                topics,
                ..Default::default()
            });

            for partition_index in 0..2 {
                let exchange = broker.next(ApiKey::DescribeTopicPartitions).await;
                let request: DescribeTopicPartitionsRequest = exchange.request();
                assert_eq!(
                    (request.topics.len(), request.cursor.is_some()),
                    (0, partition_index > 0)
                );

                let partitions = vec![DescribeTopicPartitionsResponsePartition {
                    partition_index,
                    ..Default::default()
                }];
                let name = Some("orders".to_owned());
                let topics = vec![DescribeTopicPartitionsResponseTopic {
                    name,
                    partitions,
                    ..Default::default()
                }];

                let next = page::Cursor {
                    topic_name: "orders".to_owned(),
                    partition_index: 1,
                };
                let next_cursor = (partition_index == 0).then_some(next);
                exchange.answer(&DescribeTopicPartitionsResponse {
                    topics,
                    next_cursor,
                    ..Default::default()
                });
            }
        };

        let (listed, ()) = tokio::join!(admin.list_topics(), answering);
        assert_eq!(listed.unwrap()["orders"].partitions.len(), 2);
    }
}
