//! What several tools ask about topics.

use std::collections::{BTreeMap, BTreeSet};

use dohle_client::{ClientError, Cluster, PartitionName, Route};
use dohle_model::Uuid;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::delete_topics_request::DeleteTopicState;
use dohle_protocol::messages::{DeleteTopicsRequest, MetadataResponse};
use fancy_regex::Regex;

use crate::tool::Failure;

/// The type of topics in DescribeConfigs.
pub(crate) const TOPIC: i8 = 2;
/// The source of a value that nobody has set.
pub(crate) const DEFAULT_CONFIG: i8 = 5;

/// The brokers of each partition. The first one is its preferred leader.
pub(crate) type Replicas = BTreeMap<PartitionName, Vec<i32>>;

/// Names of topics, as Kafka's tools take them: a regular expression for the whole name, in which commas separate alternatives.
#[derive(Debug)]
pub(crate) struct TopicFilter(Regex);

impl TopicFilter {
    pub(crate) fn new(text: &str) -> Result<Self, Failure> {
        // Property files may bring quotes.
        let plain = text.trim().replace(',', "|").replace(' ', "");
        let plain = plain.trim_matches(['"', '\'']);
        let whole = Regex::new(&format!("^(?:{plain})$"));
        whole.map(Self).map_err(|_| Failure::text(format!("{plain} is an invalid regex.")))
    }

    pub(crate) fn matches(&self, topic: &str) -> bool {
        // An expression that takes too many steps matches nothing.
        self.0.is_match(topic).unwrap_or(false)
    }
}

/// The names of all topics that match, in order.
pub(crate) async fn names(
    cluster: &mut Cluster,
    filter: Option<&TopicFilter>,
    without_internal: bool,
) -> Result<Vec<String>, Failure> {
    cluster.begin("listTopics");
    let metadata: MetadataResponse = cluster.metadata(None).await?;
    let topics = metadata.topics.into_iter().filter(|topic| !(without_internal && topic.is_internal));
    let names: BTreeSet<String> = topics.filter_map(|topic| topic.name).collect();
    Ok(names.into_iter().filter(|name| filter.is_none_or(|filter| filter.matches(name))).collect())
}

/// Deletes topics.
pub(crate) async fn delete(cluster: &mut Cluster, topics: Vec<String>) -> Result<(), Failure> {
    cluster.begin("deleteTopics");
    let request = DeleteTopicsRequest {
        topics: topics.iter().map(|name| DeleteTopicState { name: Some(name.clone()), topic_id: Uuid::ZERO }).collect(),
        topic_names: topics,
        timeout_ms: cluster.remaining_ms(),
    };
    let deleted = cluster.call(Route::Any, &request).await?;
    for result in deleted.responses {
        ClientError::check(result.error_code, result.error_message.as_deref())?;
    }
    Ok(())
}

/// The replicas of all partitions of these topics. Topics that do not exist have none.
pub(crate) async fn replicas(cluster: &mut Cluster, topics: &[String]) -> Result<Replicas, ClientError> {
    cluster.begin("describeTopics");
    let mut replicas = Replicas::new();
    for topic in cluster.metadata(Some(topics)).await?.topics {
        if topic.error_code != ErrorCode::UnknownTopicOrPartition.code() {
            ClientError::check(topic.error_code, None)?;
        }
        let name = topic.name.unwrap_or_default();
        replicas.extend(topic.partitions.into_iter().map(|it| ((name.clone(), it.partition_index), it.replica_nodes)));
    }
    Ok(replicas)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filter_matches_whole_names() {
        let matches = |filter: &str, topic: &str| TopicFilter::new(filter).unwrap().matches(topic);
        assert!(matches("orders", "orders") && !matches("orders", "orders-2"));
        assert!(matches("a, b", "b") && matches("ord.*", "orders") && matches("'a'", "a"));
        assert!(TopicFilter::new("(").is_err());
    }
}
